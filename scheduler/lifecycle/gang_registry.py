"""The gangs that a leader tracks, the stages of each, and when to look at which again."""

import math
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field

from scheduler.lifecycle import tracked_gangs
from scheduler.workloads import identities, observed_gangs, plans

Mark = Callable[[observed_gangs.Identity], None]


@dataclass(slots=True, eq=False)
class GangRegistry:
    """Tracked gangs.

    Parameters
    ----------
    mark : callable
        Has a gang, with all its stages, looked at in the next turn.

    Attributes
    ----------
    gangs : dict of key to TrackedGang
        Gangs that exist or hold something.
    short : set of key
        Gangs that run without all their pods: they ask again as soon as room appears.
    hidden : set of key
        Gangs with a pod on devices that are not published now: they are adopted when these are back.
    """

    mark: Mark
    gangs: dict[str, tracked_gangs.TrackedGang] = field(default_factory=dict)
    short: set[str] = field(default_factory=set)
    hidden: set[str] = field(default_factory=set)
    _due: dict[str, float] = field(default_factory=dict)
    _stages: dict[str, set[str]] = field(default_factory=dict)
    _postponed: set[str] = field(default_factory=set)
    _awaited: dict[observed_gangs.Identity, float] = field(default_factory=dict)

    def track(self, workload: observed_gangs.ObservedGang) -> tuple[tracked_gangs.TrackedGang, bool]:
        """Return the tracked gang of a workload, and whether it is new here."""
        key = workload.identity.key
        known = self.gangs.get(key)
        if known is not None:
            return known, False
        gang = tracked_gangs.TrackedGang(workload, lone=bool(workload.members) and workload.lone)
        self.gangs[key] = gang
        self._stages.setdefault(identities.base(workload.identity).key, set()).add(key)
        return gang, True

    def forget(self, gang: tracked_gangs.TrackedGang) -> None:
        """Track a gang no more."""
        self.gangs.pop(gang.key, None)
        first = identities.base(gang.workload.identity).key
        self._stages[first].discard(gang.key)
        if not self._stages[first]:
            del self._stages[first]
        self._due.pop(gang.key, None)
        self._postponed.discard(gang.key)
        self.short.discard(gang.key)
        self.hidden.discard(gang.key)

    def stages(self, key: str) -> list[tracked_gangs.TrackedGang]:
        """Return all stages of a gang, by the key of the first."""
        return [self.gangs[stage] for stage in sorted(self._stages.get(key, ()))]

    def ended_stages(self, identity: observed_gangs.Identity, seen: Iterable[str]) -> list[tracked_gangs.TrackedGang]:
        """Return the stages of a gang that are not among those seen."""
        present = set(seen)
        return [gang for gang in self.stages(identity.key) if gang.key not in present]

    def reserved_for(self, reserver: str) -> list[tracked_gangs.TrackedGang]:
        """Return the gangs that are kept for a Workload of Kueue."""
        return [gang for gang in self.gangs.values() if gang.reserver == reserver]

    # When to look again.

    def look_again(self, gang: tracked_gangs.TrackedGang) -> None:
        """Look at a gang in the next turn, with all its stages."""
        self.mark(identities.base(gang.workload.identity))

    def look_at(self, gang: tracked_gangs.TrackedGang, due: float) -> None:
        """Look at a gang at a time, or earlier if it is due earlier; infinite for never."""
        if due < self._due.get(gang.key, math.inf):
            self._due[gang.key] = due

    def look_for(self, identity: observed_gangs.Identity, due: float) -> None:
        """Look at a time at the pods of a gang that need not be tracked: none of them may have devices."""
        self._awaited[identity] = due

    def postpone(self, gang: tracked_gangs.TrackedGang, due: float) -> None:
        """Look at a gang at a time, and not before on its own account."""
        self._due[gang.key] = due
        self._postponed.add(gang.key)

    def postponed(self, gang: tracked_gangs.TrackedGang, now: float) -> bool:
        """Return whether a gang is to pause still. A time of `look_at` is no pause: it may be minutes away."""
        return gang.key in self._postponed and self._due.get(gang.key, now) > now

    def next_due(self) -> float:
        """Return when the next gang is due; infinite for never."""
        return min((*self._due.values(), *self._awaited.values()), default=math.inf)

    def wake(self, now: float) -> None:
        """Look again at the gangs that are due."""
        for key in [key for key, due in self._due.items() if due <= now]:
            del self._due[key]
            self._postponed.discard(key)
            if key in self.gangs:
                self.look_again(self.gangs[key])
        for identity in [identity for identity, due in self._awaited.items() if due <= now]:
            del self._awaited[identity]
            self.mark(identity)

    def room_appeared(self, now: float) -> None:
        """Have the gangs that run without all their pods ask again."""
        self._due.update(dict.fromkeys(self.short, now))

    def room_changed(self, due: float) -> None:
        """Have the gangs that run without all their pods learn by a time what they lack now."""
        for key in self.short & self.gangs.keys():
            self.look_at(self.gangs[key], due)

    def fleet_changed(self) -> None:
        """Reconsider what could never run, what was hidden, and what has lost a node."""
        hidden, self.hidden = self.hidden, set()
        for gang in self.gangs.values():
            if gang.state is tracked_gangs.State.REJECTED:
                gang.reopen()
                self.look_again(gang)
            elif gang.key in hidden or gang.nodeless:
                self.look_again(gang)

    def plans_but(self, gang: tracked_gangs.TrackedGang) -> Iterator[plans.Plan]:
        """Yield the plans in force of all other gangs."""
        return (other.plan for other in self.gangs.values() if other.plan is not None and other is not gang)
