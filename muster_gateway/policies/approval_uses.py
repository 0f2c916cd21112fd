"""How often an approved action was done."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Literal, Protocol

from muster_gateway.policies import rate_limits
from muster_gateway.policies.approvals import Answer

Use = Literal["taken", "used up", "unknown"]


class Uses(Protocol):
    """Counts them."""

    def take(self, ticket: str, answer: Answer, taken: Callable[[Use], None], request_id: str = "") -> None:
        """Take one use of an approval, and call `taken` with what came of it. Retries of one request share a use."""


@dataclass(frozen=True, slots=True)
class TableUses:
    """Uses as one replica knows them, for trials without an API server."""

    table: rate_limits.RateTable

    def take(self, ticket: str, answer: Answer, taken: Callable[[Use], None], request_id: str = "") -> None:
        """Take one use; `taken` is called at once."""
        bucket = rate_limits.Bucket(size=answer.uses, per_s=0.0)
        taken("used up" if self.table.take(f"{ticket} {answer.until}", bucket, time.time(), request_id) else "taken")
