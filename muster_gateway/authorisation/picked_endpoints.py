"""Confirms the endpoint that a picker chose for a request without a hint.

A request can wait in the picker's queue for pods that don't exist yet, and these may be another tenant's. Envoy asks
only about an endpoint that was not known when the request was allowed.
"""

import asyncio
import dataclasses
import time

from muster_gateway.authorisation.decisions import Decision
from muster_gateway.authorisation.knowledge import Knowledge

WAIT_S, POLL_S = 1.5, 0.05
"""The picker may see a pod become ready before Muster does. The wait is shorter than one of Envoy's attempts."""


async def refusal(known: Knowledge, allowed: Decision, picked: str) -> Decision | None:
    """Return why an allowed request may not go to the comma-separated endpoints, or None if it may."""
    wanted, until = {address.strip() for address in picked.split(",")}, time.monotonic() + WAIT_S
    while known.hint is None or not wanted.issubset(known.hint(allowed.pool, allowed.tenant).permitted):
        if time.monotonic() >= until:
            reason = (
                f"the picker chose no healthy endpoint of pool {allowed.pool} for tenant {allowed.tenant or 'none'}"
            )
            return dataclasses.replace(
                allowed, outcome="unavailable", reason=reason, retry_after_s=1.0, cause="unconfirmed-pick"
            )
        await asyncio.sleep(POLL_S)
    return None
