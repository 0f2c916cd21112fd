"""Counts the uses of each approval, so that it allows no more requests than its rule says.

An MCP call takes one use for all its rounds. A client can dress any request up as a later round, and a server that ignores
that would run the tool again. So each later round needs a *pause*: the gateway's report that the server requested input.
"""

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Literal, Protocol

from muster_gateway.policies import rate_limits
from muster_gateway.policies.approvals import Answer

type Use = Literal["taken", "used up", "not paused", "unknown"]

WAIT_S, POLL_S = 1.5, 0.1
"""A later round usually arrives before the report of its pause, and waits for it. Envoy's timeout has to be longer."""


class Uses(Protocol):
    """A counter of the uses of approvals."""

    def take(self, ticket: str, answer: Answer, taken: Callable[[Use], None], request_id: str = "") -> None:
        """Take one use of an approval, and call `taken` with what came of it. Retries of one request share a use."""

    def pause(self, ticket: str, answer: Answer) -> None:
        """Note that the server of an approved call has requested input."""

    def resume(self, ticket: str, answer: Answer, taken: Callable[[Use], None], request_id: str = "") -> None:
        """Take one pause for a later round, and call `taken` with what came of it."""


@dataclass(frozen=True, slots=True)
class TableUses:
    """Uses as one replica knows them, for trials without an API server."""

    table: rate_limits.RateTable

    def take(self, ticket: str, answer: Answer, taken: Callable[[Use], None], request_id: str = "") -> None:
        """Take one use; `taken` is called at once."""
        bucket = rate_limits.Bucket(size=answer.uses, per_s=0.0)
        taken("used up" if self.table.take(f"{ticket} {answer.until}", bucket, time.time(), request_id) else "taken")

    def pause(self, ticket: str, answer: Answer) -> None:
        """Note a pause."""
        self._add_pauses(ticket, answer, 1)

    def resume(self, ticket: str, answer: Answer, taken: Callable[[Use], None], request_id: str = "") -> None:
        """Take one pause, as soon as there is one."""
        until = time.monotonic() + WAIT_S

        def poll() -> None:
            if self._add_pauses(ticket, answer, -1, request_id):
                taken("taken")
            elif time.monotonic() < until:
                asyncio.get_running_loop().call_later(POLL_S, poll)
            else:
                taken("not paused")

        poll()

    def _add_pauses(self, ticket: str, answer: Answer, amount: int, request_id: str = "") -> bool:
        return self.table.add(f"{ticket} {answer.until} pauses", amount, time.time(), request_id)
