"""Records Kubernetes Events on the driver's Node."""

import asyncio
import re
from collections.abc import Callable
from typing import Any

import structlog

from dra_driver.claim_lifecycle import claim_owner, claims_api
from dra_driver.claims import allocated_claims
from scheduler.common.apiserver import backoffs, client, errors, timestamps

UNAUTHORIZED = 401  # passes with the next token

NAMES = re.compile(r'\b(claim|pod) [a-z0-9-]+/[a-z0-9.-]+(?= \()|\b(resourceclaims|pods|namespace) "[^"]*"')
"""Matches the name of a claim before its UID, and names that the API server quotes.

A node's Events are in the namespace ``default``, where a team may work. The driver's log has the names.
"""

log = structlog.get_logger()


class NodeEvents:
    """Events about the node, written in the background, in order; they wait while the API server is away."""

    def __init__(
        self,
        api: client.Client,
        driver: str,
        node_name: str,
        node_uid: Callable[[], str] = lambda: "",
        pause_s: float = claims_api.PAUSE_S,
    ) -> None:
        self._api = api
        self._driver = driver
        self._node_name = node_name
        self._node_uid = node_uid
        self._pauses = backoffs.Backoff(pause_s, claims_api.MAX_PAUSE_S)
        self._queue: asyncio.Queue[dict[str, Any]] = asyncio.Queue(maxsize=256)

    def warn(self, reason: str, message: str) -> None:
        """Record a warning soon; when too many wait, the log has it alone."""
        log.warning("event", reason=reason, message=message)
        self._put(reason, message, "Warning")

    def note(self, reason: str, message: str) -> None:
        """Record soon what is no trouble, as `warn`."""
        log.info("event", reason=reason, message=message)
        self._put(reason, message, "Normal")

    def _put(self, reason: str, message: str, kind: str) -> None:
        if not self._queue.full():
            self._queue.put_nowait(self._event(reason, message, kind))

    async def run(self) -> None:
        """Write until cancelled."""
        while True:
            event, failures = await self._queue.get(), 0
            while not await self._settled(event):
                failures += 1
                await asyncio.sleep(self._pauses.pause_s(failures))

    async def _settled(self, event: dict[str, Any]) -> bool:
        """Write an event; return whether that, or its refusal for good, is the end of it."""
        reason = event["reason"]
        try:
            await claims_api.asked(f"event {reason}", self._api.create("/api/v1/namespaces/default/events", event))
        except (allocated_claims.ClaimError, claim_owner.UnreachableError) as error:
            cause = error.__cause__
            if isinstance(cause, errors.ApiError) and not cause.passing and cause.status != UNAUTHORIZED:
                log.error("an event is refused", reason=reason, error=str(error))
                return True
            log.warning("an event is not written yet", reason=reason, error=str(error))
            return False
        return True

    def _event(self, reason: str, message: str, kind: str) -> dict[str, Any]:
        now = timestamps.timestamp()
        return {
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": {"generateName": f"{self._node_name}.", "namespace": "default"},
            "involvedObject": {"kind": "Node", "name": self._node_name, "uid": self._node_uid() or self._node_name},
            "reason": reason,
            "message": NAMES.sub(r"\1\2", message)[:1024],
            "type": kind,
            "firstTimestamp": now,
            "lastTimestamp": now,
            "count": 1,
            "source": {"component": self._driver, "host": self._node_name},
        }
