"""Facts about gangs that must outlive their `TrackedGang`. Each class limits how long its entries last."""

import math
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.inputs.workloads import observed_gangs

REMEMBERED = 10_000
"""The maximum size of `StoppedJobs`. Owners of gangs without pods vanish unnoticed, so the oldest entries are dropped."""


@dataclass(slots=True, eq=False)
class Pauses:
    """The time until which each gang must wait, even if its pods are recreated. An entry expires `linger_s` after that."""

    linger_s: float = 0.0
    _until: dict[str, float] = field(default_factory=dict)

    def start(self, key: str, until: float) -> None:
        self._until[key] = until

    def stop(self, key: str) -> None:
        self._until.pop(key, None)

    def until(self, key: str, now: float) -> float | None:
        """Return the end of a gang's pause, or None if it has no entry or the entry has expired."""
        until = self._until.get(key)
        return until if until is not None and now < until + self.linger_s else None

    def expire(self, now: float) -> None:
        self._until = {key: until for key, until in self._until.items() if now < until + self.linger_s}


class Stop(NamedTuple):
    """Why the owner of a gang may not start it again: the code of its eviction, and the time limit if it reached one."""

    owner_uid: str
    reason: str
    limit_s: float = math.inf


@dataclass(slots=True, eq=False)
class StoppedJobs:
    """The latest jobs that were evicted for good, so that their recreated pods do not start again."""

    _stops: dict[str, Stop] = field(default_factory=dict)

    def get(self, key: str, owner_uid: str) -> Stop | None:
        """Return why a gang was stopped, or None if it was not, or if its owner has been recreated since."""
        stop = self._stops.get(key)
        return stop if stop is not None and stop.owner_uid == owner_uid else None

    def add(self, key: str, stop: Stop) -> None:
        self._stops[key] = stop
        if len(self._stops) > REMEMBERED:
            del self._stops[next(iter(self._stops))]

    def restore(self, recorded: Mapping[str, Stop]) -> None:
        """Load the stops that a previous leader stored in GangPlacements."""
        self._stops.update(recorded)

    def remove(self, key: str) -> None:
        del self._stops[key]


@dataclass(slots=True, eq=False)
class DeclinedGangs:
    """Gangs whose Kueue admission check was declined. An entry lasts until Kueue retries or the Workload ends.

    Attributes
    ----------
    gangs : dict of gang key to (str, TrackedGang)
        The UID of the Workload, and the gang as it was when it was declined.
    _outdated_at : dict of gang key to float
        When to report that the reason for the refusal may no longer hold.
    """

    gangs: dict[str, tuple[str, TrackedGang]] = field(default_factory=dict)
    _outdated_at: dict[str, float] = field(default_factory=dict)

    def __contains__(self, key: str) -> bool:
        return key in self.gangs

    def add(self, gang: TrackedGang, outdated_at: float) -> None:
        self.gangs[gang.key] = gang.reserver, gang
        self._outdated_at[gang.key] = outdated_at

    def remove(self, key: str) -> bool:
        """Forget that a gang's admission check was declined, and return whether it was."""
        return self.gangs.pop(key, None) is not None

    def take(self, matches: Callable[[str, TrackedGang], bool]) -> list[TrackedGang]:
        """Remove and return the gangs for which `matches` is true, given the UID of the Kueue Workload and the gang."""
        keys = [key for key, entry in self.gangs.items() if matches(*entry)]
        return [self.gangs.pop(key)[1] for key in keys]

    def outdate(self, workload_uid: str) -> None:
        """Treat the refusal of a Kueue Workload as outdated from now on, unless that was already reported."""
        for key, (uid, _) in self.gangs.items():
            if uid == workload_uid and key in self._outdated_at:
                self._outdated_at[key] = 0.0

    def poll(self, now: float) -> Iterator[tuple[str, TrackedGang, float]]:
        """Yield the Workload UID and gang of each declined admission check, and the time when its reason is outdated.

        Once that time has passed, the entry is yielded for the last time.
        """
        for key, at in list(self._outdated_at.items()):
            if key not in self.gangs or now >= at:
                del self._outdated_at[key]
            if key in self.gangs:
                yield *self.gangs[key], at


@dataclass(frozen=True, slots=True)
class Recorded:
    """What a workload's GangPlacement showed when this leader began. Without a plan, it has no `nodes` and no `start`."""

    identity: observed_gangs.Identity
    nodes: tuple[str, ...]
    start: str
