"""When each gang was queued. That time is its place among its equals, and stands in its record for the next leader.

The age of its pods does not tell it: an evicted gang keeps its place and gets new pods.
"""

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace

from scheduler.common.apiserver import timestamps
from scheduler.objects import pods
from scheduler.workloads import observed_gangs

MICROS = 1_000_000

UNRECORDED_US = MICROS // 4
LONE_US = MICROS // 2
"""Of a lone pod the next leader knows only the second in which it was made, and puts it `UNRECORDED_US` into that.

So the gangs of that second which came before the first lone pod have places at its start, and the others from `LONE_US` on.
All lone pods of the second stand between these: no leader could tell later which of them came after such a gang.
"""


@dataclass(frozen=True, slots=True)
class _Kept:
    """The place of a gang that the machine does not know now.

    Attributes
    ----------
    until : float
        By the loop's clock.
    owners : frozenset of str
        UIDs of which the gang has to have one, else it is other work of the same name; empty where that is settled.
    lasts_s : float or None
        The run time by which it was due under an earlier leader.
    inherited : bool
        Whether it stands in a record of an earlier leader.
    """

    queued_us: int
    until: float
    owners: frozenset[str] = frozenset()
    lasts_s: float | None = None
    inherited: bool = False


@dataclass(slots=True, eq=False)
class QueuePlaces:
    """The places of one leader's gangs, in microseconds since 1970; no two are the same.

    Attributes
    ----------
    began : str
        When this term did: gangs whose pods are older have waited since before it.
    """

    began: str = field(default_factory=timestamps.timestamp)
    _taken: dict[str, int] = field(default_factory=dict)
    _kept: dict[str, _Kept] = field(default_factory=dict)
    _last_us: int = 0
    _last_lone_us: int = 0
    _unrecorded: int = 0
    wall_clock: Callable[[], float] = field(default=timestamps.now, kw_only=True)

    def restore(self, recorded: Mapping[str, tuple[float, frozenset[str], float | None]], until: float) -> None:
        """Keep the places on the records of an earlier leader, each with their owners, for gangs that come until some time."""
        for key, (at_s, owners, lasts_s) in recorded.items():
            self._kept[key] = _Kept(round(at_s * MICROS), until, owners, lasts_s, inherited=True)
            self._last_us = max(self._last_us, self._kept[key].queued_us)  # its clock may have been ahead

    def meet(self, workload: observed_gangs.ObservedGang, now: float) -> None:
        """Drop the place that is kept under the name of a gang if it is too old, or that of other work."""
        key = workload.identity.key
        kept = self._kept.pop(key, None)
        if kept is None or now >= kept.until:
            return
        own = {workload.owner.uid, *(member.pod.uid for member in workload.members)}
        if not kept.owners or not kept.owners.isdisjoint(own):
            self._kept[key] = replace(kept, owners=frozenset())

    def take(self, workload: observed_gangs.ObservedGang, now: float) -> int:
        """Return the place of a gang that is submitted or adopted: the one that was kept for it, else the last."""
        self.meet(workload, now)
        key, created = workload.identity.key, pods.newest_created(member.pod for member in workload.members)
        if key in self._kept:
            self._taken[key] = self._kept.pop(key).queued_us
        elif created and created < self.began:
            self._unrecorded += 1
            self._taken[key] = round(by_age_s(created) * MICROS) + self._unrecorded
        else:
            self._taken[key] = self._next(bool(workload.members) and workload.lone)
        return self._taken[key]

    def _next(self, lone: bool) -> int:
        """Return the place of a gang or a lone pod that comes now."""
        second_us = int(self.wall_clock()) * MICROS
        if not lone or self._last_us >= second_us + MICROS:  # a clock was ahead
            self._last_us = max(self._last_us + 1, second_us)
            return self._last_us
        self._last_lone_us = max(self._last_lone_us + 1, second_us + UNRECORDED_US)
        self._last_us = max(self._last_us, second_us + LONE_US)
        return self._last_lone_us

    def keep(self, key: str, now: float, until: float) -> None:
        """Keep the place of a gang that is about to leave the machine."""
        self._kept = {other: kept for other, kept in self._kept.items() if now < kept.until}
        if key in self._taken:
            self._kept[key] = _Kept(self._taken[key], until)

    def leave(self, key: str) -> None:
        """Forget the place of a gang that the machine knows no more."""
        self._taken.pop(key, None)

    def since_s(self, key: str) -> float:
        """Return when a gang was queued, in seconds since 1970; infinite for one without a place."""
        if key in self._taken:
            return self._taken[key] / MICROS
        return self._kept[key].queued_us / MICROS if key in self._kept else math.inf

    def lasts_s(self, key: str) -> float | None:
        """Return the run time on the record of a gang that has not taken its place again yet."""
        return self._kept[key].lasts_s if key in self._kept else None

    def is_inherited(self, key: str) -> bool:
        """Return whether a gang has a record of an earlier leader, and this one has neither queued nor adopted it."""
        return key in self._kept and self._kept[key].inherited

    def waited_s(self, key: str) -> float:
        """Return how long ago a gang was queued."""
        return max(0.0, self.wall_clock() - self.since_s(key))


def by_age_s(created: str) -> float:
    """Return the place of a gang without a record by when its newest pod was made, in seconds since 1970."""
    return timestamps.seconds(created) + UNRECORDED_US / MICROS
