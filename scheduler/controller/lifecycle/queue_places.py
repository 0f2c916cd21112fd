"""Queue positions. The time at which a gang was queued orders it among gangs of equal priority.

The time is stored in the GangPlacement for the next leader. Pod ages can't replace it, because an evicted gang keeps
its position but gets new pods.
"""

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace

from scheduler.common.apiserver import timestamps
from scheduler.core.gang.parts import sweeps
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs

MICROS = 1_000_000

HOLD_COUNTS_S = 86_400.0
"""How much of a hold counts as waiting. Otherwise users could store old positions, and use them when it suits them."""

UNRECORDED_US = MICROS // 4
LONE_US = MICROS // 2
"""The offset within a second, in microseconds, for the queue times of gangs that arrive after a standalone pod.

For a standalone pod, the next leader has only the second of its creation, and adds `UNRECORDED_US`. Gangs that arrived
before that second's first standalone pod therefore get times at the start of the second, and later gangs from `LONE_US`
on. All standalone pods lie in between, because a later leader could not recover their order relative to those gangs.
"""


@dataclass(frozen=True, slots=True)
class _Kept:
    """The saved queue position of a gang that is currently not in the decision machine.

    Attributes
    ----------
    until : float
        The loop time at which the entry expires.
    owners : frozenset of str
        The gang must have one of these UIDs, or it is a different workload of the same name. Empty once verified.
    lasts_s : float or None
        The expected run time from which a previous leader computed the gang's deadline.
    inherited : bool
        Whether the entry comes from a GangPlacement of a previous leader.
    held_at : float
        The Unix time at which the gang's hold began, or infinity.
    was_withheld : bool
        Whether a hold or a stop has taken the gang out of the queue. While that lasts, `until` is infinite.
    deadline_percent : int or None
        See `MachineState.deadline_delay_percent`. None if the gang has never been in the queue.
    """

    queued_us: int
    until: float
    owners: frozenset[str] = frozenset()
    lasts_s: float | None = None
    inherited: bool = False
    held_at: float = math.inf
    was_withheld: bool = False
    deadline_percent: int | None = None


@dataclass(slots=True, eq=False)
class QueuePlaces:
    """Assigns each gang a unique queue position, which is a Unix time in microseconds.

    Attributes
    ----------
    began : str
        When this replica became the leader. Gangs with older pods were already waiting then.
    _evictions : dict of int to int
        By position, how often Muster has evicted its gang. A new workload of the same name has another position.
    """

    began: str = field(default_factory=timestamps.timestamp)
    _taken: dict[str, int] = field(default_factory=dict)
    _kept: dict[str, _Kept] = field(default_factory=dict)
    _evictions: dict[int, int] = field(default_factory=dict, kw_only=True)
    _last_us: int = 0
    _last_lone_us: int = 0
    _unrecorded: int = 0
    wall_clock: Callable[[], float] = field(default=timestamps.now, kw_only=True)
    _percents: dict[str, int] = field(default_factory=dict, init=False)

    def restore(self, recorded: Mapping[str, tuple[float, frozenset[str], float | None]], until: float) -> None:
        """Load the queue positions that a previous leader recorded, for gangs that reappear before `until`."""
        for key, (at_s, owners, lasts_s) in recorded.items():
            self._kept[key] = _Kept(round(at_s * MICROS), until, owners, lasts_s, inherited=True)
            self._last_us = max(self._last_us, self._kept[key].queued_us)  # that leader's clock may have been ahead

    def restore_holds(self, held_at: Mapping[str, float]) -> None:
        """Add to the restored positions since when their gangs are held."""
        for key in held_at.keys() & self._kept.keys():
            self._kept[key] = replace(self._kept[key], held_at=held_at[key], until=math.inf)

    def store_evictions(self, counts: Mapping[str, int]) -> None:
        """Remember how often Muster has evicted some gangs, for as long as they keep their positions."""
        self._evictions |= {at_us: count for key, count in counts.items() if (at_us := self._position_us(key))}

    def evictions(self, key: str) -> int:
        """Return how often Muster has evicted a gang since it got its queue position."""
        return self._evictions.get(self._position_us(key) or 0, 0)

    def _position_us(self, key: str) -> int | None:
        return self._taken.get(key) or (self._kept[key].queued_us if key in self._kept else None)

    def restore_deadline_percents(self, percents: Mapping[str, int]) -> None:
        """Add to the restored positions how sweeps had changed the deadlines of their gangs."""
        for key in percents.keys() & self._kept.keys():
            self._kept[key] = replace(self._kept[key], deadline_percent=percents[key])

    def discard_if_stale(self, workload: observed_gangs.ObservedGang, now: float) -> None:
        """Discard the workload's saved queue position if it has expired or belongs to another workload of the same name."""
        key = workload.identity.key
        kept = self._kept.pop(key, None)
        if kept is None or now >= kept.until:
            return
        own = {workload.owner.uid, *(member.pod.uid for member in workload.members)}
        if not kept.owners or not kept.owners.isdisjoint(own):
            self._kept[key] = replace(kept, owners=frozenset())

    def take(self, workload: observed_gangs.ObservedGang, now: float) -> int:
        """Assign and return a gang's queue position.

        That is its saved position, else one by pod age if it predates this leader, else the end of the queue.
        """
        self.discard_if_stale(workload, now)
        key, created = workload.identity.key, pods.newest_created(member.pod for member in workload.members)
        if key in self._kept:
            kept = self._kept.pop(key)
            self._taken[key] = kept.queued_us
            if kept.deadline_percent is not None:
                self._percents[key] = kept.deadline_percent
        elif created and created < self.began:
            self._unrecorded += 1
            self._taken[key] = round(by_age_s(created) * MICROS) + self._unrecorded
        else:
            self._taken[key] = self._next(bool(workload.members) and workload.lone)
        return self._taken[key]

    def fix_deadline_percent(self, key: str, percent: int = sweeps.USUAL_PERCENT) -> int:
        """Store `percent` with the position that a gang has just taken, unless that came with one. Return the stored one."""
        return self._percents.setdefault(key, percent)

    def deadline_percent(self, key: str) -> int:
        """Return the `MachineState.deadline_delay_percent` that belongs to a gang's position."""
        percent = self._percents.get(key, self._kept[key].deadline_percent if key in self._kept else None)
        return sweeps.USUAL_PERCENT if percent is None else percent

    def _next(self, lone: bool) -> int:
        """Allocate the queue position for a gang, or a standalone pod if `lone`, that arrives now."""
        second_us = int(self.wall_clock()) * MICROS
        if not lone or self._last_us >= second_us + MICROS:  # a clock was ahead
            self._last_us = max(self._last_us + 1, second_us)
            return self._last_us
        self._last_lone_us = max(self._last_lone_us + 1, second_us + UNRECORDED_US)
        self._last_us = max(self._last_us, second_us + LONE_US)
        return self._last_lone_us

    def withhold(self, workload: observed_gangs.ObservedGang, now: float, lasts_s: float | None, is_hold: bool) -> None:
        """Save a gang's position, or give it one, until it is released or ends."""
        key = workload.identity.key
        self.discard_if_stale(workload, now)
        if key in self._taken or key not in self._kept:
            queued_us, percent = self._taken.get(key) or self.take(workload, now), self._percents.pop(key, None)
            self._kept[key] = _Kept(queued_us, math.inf, lasts_s=lasts_s, deadline_percent=percent)
            del self._taken[key]
        kept = replace(self._kept[key], until=math.inf, was_withheld=True)
        self._kept[key] = (
            replace(kept, held_at=min(kept.held_at, self.wall_clock())) if is_hold else self._after_hold(kept)
        )

    def release(self, key: str, until: float) -> None:
        """Let the position of a gang that was withheld, if it was, expire at `until`."""
        if (kept := self._kept.get(key)) and kept.until == math.inf:
            self._kept[key] = replace(self._after_hold(kept), until=until)

    def _after_hold(self, kept: _Kept) -> _Kept:
        lost_s = max(0.0, self.wall_clock() - kept.held_at - HOLD_COUNTS_S)
        queued_us = kept.queued_us + round(lost_s * MICROS)
        if kept.queued_us in self._evictions:
            self._evictions[queued_us] = self._evictions[kept.queued_us]
        return replace(kept, queued_us=queued_us, held_at=math.inf)

    def hold_start_time(self, key: str) -> float:
        """Return the Unix time at which a gang's hold began, or infinity."""
        return self._kept[key].held_at if key in self._kept else math.inf

    def was_withheld(self, key: str) -> bool:
        """Return whether a gang has not been queued since a hold or a stop."""
        return key in self._kept and self._kept[key].was_withheld

    def keep(self, key: str, now: float, until: float) -> None:
        """Save until `until` the queue position of a gang that is about to be removed from the decision machine."""
        self._kept = {other: kept for other, kept in self._kept.items() if now < kept.until}
        self.release(key, until)
        if key in self._taken:
            self._kept[key] = _Kept(self._taken[key], until, deadline_percent=self._percents.get(key))

    def keep_or_backdate(self, key: str, since_s: float, now: float, until: float) -> None:
        """Save a gang's position until `until`, unless one is saved. Without any, it gets the Unix time `since_s`."""
        if key not in self._kept or now >= self._kept[key].until:
            self._kept[key] = _Kept(self._taken.get(key) or round(since_s * MICROS), until)

    def expire(self, now: float, exists: Callable[[str], bool]) -> None:
        """Drop the expired saved queue positions of gangs that no longer exist."""
        self._kept = {key: kept for key, kept in self._kept.items() if now < kept.until < math.inf or exists(key)}
        if self._evictions:
            in_use = {*self._taken.values(), *(kept.queued_us for kept in self._kept.values())}
            self._evictions = {at_us: count for at_us, count in self._evictions.items() if at_us in in_use}

    def leave(self, key: str) -> None:
        """Forget the queue position of a gang that was removed from the decision machine."""
        self._taken.pop(key, None)
        self._percents.pop(key, None)
        if key in self._kept and self._kept[key].until == math.inf:
            del self._kept[key]

    def forget(self, key: str) -> None:
        """Drop the saved queue position of a gang that will not come back."""
        self._kept.pop(key, None)

    def since_s(self, key: str) -> float:
        """Return the Unix time at which a gang was queued, or infinity if it has no queue position."""
        queued_us = self._position_us(key)
        return math.inf if queued_us is None else queued_us / MICROS

    def lasts_s(self, key: str) -> float | None:
        """Return the expected run time that was saved with a gang's queue position, or None once it is queued again."""
        return self._kept[key].lasts_s if key in self._kept else None

    def is_inherited(self, key: str) -> bool:
        """Return whether the gang has a queue position from a previous leader that this leader has not used yet."""
        return key in self._kept and self._kept[key].inherited


def by_age_s(created: str) -> float:
    """Return the queue time, in Unix seconds, of a gang without a GangPlacement, given its newest pod's creation time."""
    return timestamps.seconds(created) + UNRECORDED_US / MICROS
