"""Reconciles the requests that were allowed with those whose end the access log has reported.

One replica may allow a request and another hear of it, so this is part of the ledger. Most requests are only counted, by
pool and by the slot of time in which they were allowed. The gateway returns the slot with its report, so requests that
are still on their way can't hide a loss or look like one. Only long requests are kept by their decision.
"""

from collections import Counter
from dataclasses import dataclass, field

import msgspec

SLOT_S = 10
LOST_S = 60.0
"""A request is lost after this time without a report. Envoy reports a running request every few seconds."""

FRESH_S = 10.0
"""An older report of a running request is ignored, and an end is remembered for as long. So a replica that writes late
can't reopen a request."""

REFUND_S = 3600.0
MOST = 5000
"""Entries of each table by decision, so that the ledger fits into its ConfigMap."""


def slot(now: float) -> int:
    """Return the slot of a time. 0 stands for an unknown one."""
    return int(now // SLOT_S)


def parse_slot(text: str) -> int:
    """Return the slot that a report states, or 0 if the text is none."""
    return int(text) if text.isdecimal() and len(text) < 19 else 0


class Running(msgspec.Struct, array_like=True, frozen=True):
    """A request with the tokens that it had used when it was last reported, at `seen`. Its GPU time is counted up to `until`."""

    pool: str
    slot: int
    tenant: str
    input_tokens: int
    output_tokens: int
    seen: float
    until: float = 0.0

    @property
    def tokens(self) -> int:
        """Return the input and output tokens together."""
        return self.input_tokens + self.output_tokens


@dataclass(slots=True)
class Changes:
    """One replica's updates to `OpenRequests`, with the same fields."""

    balances: Counter[tuple[str, int]] = field(default_factory=Counter)
    running: dict[str, Running] = field(default_factory=dict)
    ended: set[str] = field(default_factory=set)


@dataclass(slots=True)
class Losses:
    """The number of lost requests by pool, and those of them that were reported while they ran."""

    counts: Counter[str] = field(default_factory=Counter)
    running: list[Running] = field(default_factory=list)


class OpenRequests(msgspec.Struct):
    """The requests whose end is awaited.

    Attributes
    ----------
    balances : dict
        By pool and slot, allowed requests less ended ones.
    running, lost : dict
        By decision. A lost request was charged as last reported, which is refunded if it is reported again.
    ended : dict
        By decision, when the end of a long request was added.
    """

    balances: dict[tuple[str, int], int] = {}
    running: dict[str, Running] = {}
    lost: dict[str, Running] = {}
    ended: dict[str, float] = {}

    def add(self, changes: Changes, now: float) -> Counter[str]:
        """Add what a replica has heard, and return the tokens to refund by tenant."""
        for key, count in changes.balances.items():
            self._count(key, count)
        self.ended = {decision: when for decision, when in self.ended.items() if now - when <= FRESH_S}
        for decision in changes.ended:
            self.running.pop(decision, None)
            if len(self.ended) < MOST:
                self.ended[decision] = now
        for decision, request in changes.running.items():
            if now - request.seen > FRESH_S or decision in self.ended or decision in changes.ended:
                continue
            if decision in self.running or len(self.running) < MOST:
                self.running[decision] = request
            else:  # it can't be followed, but it is not lost
                self._count((request.pool, request.slot), -1)
        refunds: Counter[str] = Counter()
        for decision in [each for each in self.lost if each in changes.ended or each in self.running]:
            request = self.lost.pop(decision)
            refunds[request.tenant] += request.tokens
        return refunds

    def expire(self, now: float) -> Losses:
        """Stop waiting for the requests whose report is overdue, and return them."""
        losses = Losses()
        self.lost = {decision: request for decision, request in self.lost.items() if now - request.seen < REFUND_S}
        for decision in [each for each, request in self.running.items() if now - request.seen > LOST_S]:
            request = self.running.pop(decision)
            self._count((request.pool, request.slot), -1)
            losses.counts[request.pool] += 1
            losses.running.append(request)
            if len(self.lost) < MOST:
                self.lost[decision] = request
        running = Counter((request.pool, request.slot) for request in self.running.values())
        for pool, number in [key for key in self.balances if key[1] < slot(now - LOST_S)]:
            if (count := self.balances.pop((pool, number)) - running[pool, number]) > 0:
                losses.counts[pool] += count
        return losses

    def _count(self, key: tuple[str, int], count: int) -> None:
        self.balances[key] = self.balances.get(key, 0) + count
