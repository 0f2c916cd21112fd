"""Compares the expected starts that a Job's status showed with its real start, and with each other."""

from collections import Counter
from dataclasses import dataclass
from typing import NamedTuple

from benchmarks.week.checker.states import Estimate, State

GRAIN_S = 60
"""Added to both waits of a ratio, because a change from five seconds to twenty surprises nobody."""

JUMP = 2
"""An estimate jumps if the remaining wait changes by more than this factor."""

ESTIMATED, EARLY, INSIDE, LATE = (
    "waits with an estimate",
    "earlier starts",
    "starts inside the interval",
    "later starts",
)
OPEN = "intervals without an upper limit"
REVISIONS, JUMPS = "revisions without a new cause", "jumps without a new cause"
COUNTS = (ESTIMATED, EARLY, INSIDE, LATE, OPEN, REVISIONS, JUMPS)


class Causes(NamedTuple):
    """What explains a new estimate to a user. The ends of other jobs do not, because an estimate is about those."""

    reason: str
    priority: int
    held: bool
    usable_nodes: frozenset[str]
    higher_priorities: frozenset[str]

    @classmethod
    def of(cls, state: State, key: str) -> Causes:
        priority = state.priority(key)
        higher = frozenset(other for other in state.jobs if state.priority(other) > priority)
        return cls(state.status(key).reason, priority, state.is_held(key), frozenset(state.free), higher)

    def are_new_since(self, before: Causes) -> bool:
        return self._replace(higher_priorities=self.higher_priorities | before.higher_priorities) != before


@dataclass
class _Wait:
    first: Estimate
    last: Estimate | None
    causes: Causes


class Estimates:
    """Times are those of the API's timestamps. A Job that is evicted begins a new wait."""

    def __init__(self) -> None:
        self.counts = Counter[str]()
        self._waits: dict[str, _Wait] = {}

    def shown(self, now: float, state: State, key: str, estimate: Estimate) -> None:
        causes = Causes.of(state, key)
        wait = self._waits.setdefault(key, _Wait(estimate, None, causes))
        if wait.last and not causes.are_new_since(wait.causes):
            shorter, longer = sorted(max(0, each.median - now) + GRAIN_S for each in (wait.last, estimate))
            self.counts.update({REVISIONS: 1, JUMPS: int(longer > JUMP * shorter)})
        wait.last, wait.causes = estimate, causes

    def withdrawn(self, key: str) -> None:
        if wait := self._waits.get(key):
            wait.last = None

    def started(self, now: float, key: str) -> None:
        """Evaluate the first estimate of a wait, by which its user has planned."""
        if wait := self._waits.pop(key, None):
            earliest, _, latest = wait.first
            self.counts.update((ESTIMATED, EARLY if now < earliest else LATE if latest and now > latest else INSIDE))
            self.counts[OPEN] += latest is None
