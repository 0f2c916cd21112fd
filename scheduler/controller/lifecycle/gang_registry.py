"""The gangs that the leader tracks, and the timers for reconciling them.

A stage is a part of a workload that is scheduled as a gang of its own, such as the followers of a leader pod.
"""

import math
from collections.abc import Callable, Iterable, Iterator
from dataclasses import KW_ONLY, dataclass, field

from scheduler.controller.lifecycle import tracked_gangs
from scheduler.inputs.workloads import identities, observed_gangs, plans

type Mark = Callable[[observed_gangs.Identity], None]

type GroupOrder = tuple[int, str, str]
"""The sort key of a PodGroup: higher priority first, then older first."""


@dataclass(eq=False)
class GangRegistry:
    """The tracked gangs, their reconciliation timers, and indexes that spare the loop a scan of all gangs.

    Parameters
    ----------
    mark : callable
        Queues a gang and all its stages for reconciliation in the next iteration.

    Attributes
    ----------
    gangs : dict of key to TrackedGang
        Gangs that exist or still hold resources.
    short : set of key
        Gangs that run without all their pods. They retry as soon as capacity is freed.
    displaced : set of key
        Gangs that the decision machine has put back into its queue since the last turn.
    """

    mark: Mark
    gangs: dict[str, tracked_gangs.TrackedGang] = field(default_factory=dict)
    short: set[str] = field(default_factory=set)
    _: KW_ONLY
    displaced: set[str] = field(default_factory=set)
    _group_holders: dict[str, GroupOrder] = field(default_factory=dict)
    _due: dict[str, float] = field(default_factory=dict)
    _stages: dict[str, set[str]] = field(default_factory=dict)
    _awaited: dict[observed_gangs.Identity, float] = field(default_factory=dict)
    _subscribers: dict[tuple[str, str], set[str]] = field(default_factory=dict)

    def track(self, workload: observed_gangs.ObservedGang) -> tuple[tracked_gangs.TrackedGang, bool]:
        """Get or create the tracked gang for a workload, and return it with whether it was created."""
        key = workload.identity.key
        known = self.gangs.get(key)
        if known is not None:
            return known, False
        gang = tracked_gangs.TrackedGang(workload, lone=bool(workload.members) and workload.lone)
        self.gangs[key] = gang
        self._stages.setdefault(identities.base(workload.identity).key, set()).add(key)
        return gang, True

    def forget(self, gang: tracked_gangs.TrackedGang) -> None:
        """Stop tracking a gang and cancel its timers."""
        self.gangs.pop(gang.key, None)
        first = identities.base(gang.workload.identity).key
        self._stages[first].discard(gang.key)
        if not self._stages[first]:
            del self._stages[first]
        self._due.pop(gang.key, None)
        self.short.discard(gang.key)
        self.displaced.discard(gang.key)
        self._group_holders.pop(gang.key, None)

    def stages(self, key: str) -> list[tracked_gangs.TrackedGang]:
        """Return the tracked gangs of a workload whose parts are scheduled separately, given the key of the first."""
        return [self.gangs[stage] for stage in sorted(self._stages.get(key, ()))]

    def ended_stages(self, identity: observed_gangs.Identity, seen: Iterable[str]) -> list[tracked_gangs.TrackedGang]:
        """Return the tracked gangs of a workload, one per separately scheduled part, whose keys are not in `seen`."""
        present = set(seen)
        return [gang for gang in self.stages(identity.key) if gang.key not in present]

    def reserved_for(self, reserver: str) -> list[tracked_gangs.TrackedGang]:
        """Return the gangs that hold a reservation for the Kueue Workload `reserver`."""
        return [gang for gang in self.gangs.values() if gang.reserver == reserver]

    def set_short(self, gang: tracked_gangs.TrackedGang, short: bool) -> None:
        """Record whether a gang runs without all its pods."""
        if short:
            self.short.add(gang.key)
        else:
            self.short.discard(gang.key)

    def mark_displaced(self, gang: tracked_gangs.TrackedGang) -> None:
        self.displaced.add(gang.key)

    def take_displaced(self) -> set[str]:
        keys, self.displaced = self.displaced, set()
        return keys

    def set_group_order(self, gang: tracked_gangs.TrackedGang, order: GroupOrder | None) -> None:
        """Record that a gang holds devices while other gangs of its PodGroup have none, or with None that it does not."""
        if order is None:
            self._group_holders.pop(gang.key, None)
        else:
            self._group_holders[gang.key] = order

    def partial_groups(self, holds_devices: Callable[[str], bool]) -> Iterable[GroupOrder]:
        """Return the sort keys (priority, age) of the PodGroups in which only some gangs have devices.

        Gangs that no longer hold devices are forgotten.
        """
        self._group_holders = {key: order for key, order in self._group_holders.items() if holds_devices(key)}
        return self._group_holders.values()

    # Scheduling of reconciliations.

    def look_again(self, gang: tracked_gangs.TrackedGang) -> None:
        """Queue a gang and the other gangs of its workload for reconciliation in the next iteration."""
        self.mark(identities.base(gang.workload.identity))

    def subscribe(self, gang: tracked_gangs.TrackedGang, workload: tuple[str, str]) -> None:
        """Record that a gang's status reports why the Kueue Workload with this namespace and name waits."""
        self._subscribers.setdefault(workload, set()).add(gang.key)

    def take_subscribers(self, workload: tuple[str, str]) -> list[tracked_gangs.TrackedGang]:
        """Return and unsubscribe the gangs whose status reports why a Kueue Workload waits."""
        return [self.gangs[key] for key in self._subscribers.pop(workload, ()) if key in self.gangs]

    def drop_ended_subscribers(self) -> None:
        """Unsubscribe ended gangs from Kueue Workloads. A Workload that is never created causes no event that would."""
        tracked = self.gangs.keys()
        self._subscribers = {name: left for name, keys in self._subscribers.items() if (left := tracked & keys)}

    def look_at(self, gang: tracked_gangs.TrackedGang, due: float) -> None:
        """Schedule a reconciliation at time `due` (infinity for never), unless an earlier one is scheduled."""
        if due < self._due.get(gang.key, math.inf):
            self._due[gang.key] = due

    def look_for(self, identity: observed_gangs.Identity, due: float) -> None:
        """Schedule a reconciliation at time `due` for a gang that may be untracked, as when no pod requests devices."""
        self._awaited[identity] = due

    def postpone(self, gang: tracked_gangs.TrackedGang, due: float) -> None:
        """Make a gang back off until time `due`, replacing any earlier timer."""
        self._due[gang.key] = due
        gang.backs_off = True

    def postponed(self, gang: tracked_gangs.TrackedGang, now: float) -> bool:
        """Return whether the gang is still backing off. An ordinary reconciliation timer does not count."""
        return gang.backs_off and self._due.get(gang.key, now) > now

    def next_due(self) -> float:
        """Return the time of the next scheduled reconciliation, or infinity."""
        return min((*self._due.values(), *self._awaited.values()), default=math.inf)

    def wake(self, now: float) -> None:
        """Queue the gangs whose timers have expired for reconciliation."""
        for key in [key for key, due in self._due.items() if due <= now]:
            del self._due[key]
            if key in self.gangs:
                self.gangs[key].backs_off = False
                self.look_again(self.gangs[key])
        for identity in [identity for identity, due in self._awaited.items() if due <= now]:
            del self._awaited[identity]
            self.mark(identity)

    def capacity_appeared(self, now: float) -> None:
        """Schedule an immediate retry for running gangs that lack pods, because capacity was freed."""
        self._due.update(dict.fromkeys(self.short, now))

    def capacity_changed(self, due: float) -> None:
        """Reconcile running gangs that lack pods by time `due`, to refresh the reason why those pods wait."""
        for key in self.short & self.gangs.keys():
            self.look_at(self.gangs[key], due)

    def fleet_changed(self) -> None:
        """After nodes have changed, requeue the gangs that were rejected, use unpublished devices or have lost a node."""
        for gang in self.gangs.values():
            hidden, gang.hidden = gang.hidden, False
            if gang.state is tracked_gangs.State.REJECTED:
                gang.reopen()
                self.look_again(gang)
            elif hidden or gang.nodeless:
                self.look_again(gang)

    def plans_but(self, gang: tracked_gangs.TrackedGang) -> Iterator[plans.Plan]:
        """Yield the current plans of all gangs except `gang`."""
        return (other.plan for other in self.gangs.values() if other.plan is not None and other is not gang)
