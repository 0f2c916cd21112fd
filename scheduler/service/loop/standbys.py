"""What a replica does while it stands by so that it can lead at once, and what its first term takes over.

The leader's loop, machine and decision log are new, and learn the cluster from the same events as after a cold start. It
only keeps results that it would compute alike: the mirror, the fleet, derivations, and what plain pods hold.
"""

import itertools
import math
from collections.abc import Iterator
from dataclasses import dataclass

from scheduler.cluster import foreign_usage, world
from scheduler.gang import events
from scheduler.objects import pods
from scheduler.service.loop import decisions

PAUSE_S = 1.0
"""Between two looks at the gangs that have changed: a gang that starts changes many times in that."""

AT_ONCE = 50
"""Gangs that one turn derives; the extender is answered in between."""


@dataclass(slots=True, eq=False)
class Preparation:
    """Keeps the derivations of gangs up to date. A leader checks each before it uses it, so a stale one only costs time."""

    core: decisions.Decisions
    _free_at: float = -math.inf

    @property
    def next_due(self) -> float:
        """Return when gangs are derived next; infinite for never."""
        return self._free_at if self.core.known.gangs.dirty else math.inf

    def step(self, now: float) -> None:
        """Derive some of the gangs that have changed, if it is time."""
        core, gangs = self.core, self.core.known.gangs
        gangs.starting.clear()
        if now < self.next_due:
            return
        for key in list(itertools.islice(gangs.dirty, AT_ONCE)):
            gangs.unsubscribe_started(key)
            list(core.view.see(gangs.dirty.pop(key), core.compiled))
        self._free_at = now if gangs.dirty else now + PAUSE_S


def take_over(known: world.World, counted: foreign_usage.ForeignUsage) -> list[list[events.Occupied]]:
    """Make a standby's world ready for a new loop; return what its plain pods hold, grouped by the amounts.

    A plain pod runs, is of no gang, has no devices or volumes, and has not changed since the standby counted it. What it
    holds follows from the pod alone. All other pods are counted anew.
    """
    of_gangs = (pod.uid for gang in known.gangs.heeded() for pod in known.gangs.members(gang.key))
    special = {*of_gangs, *known.moved_pods}
    plain: dict[tuple[int, int | None], list[events.Occupied]] = {}
    others: dict[str, pods.Pod] = {}
    for pod in known.store["pods"].values():
        holder = f"pod/{pod.uid}"
        held = counted.reported.get(holder)
        is_plain = pod.node and not (pod.uid in special or pod.volumes or pod.disks or pod.deleting or pod.evicted)
        if is_plain and held is not None and held.holder == holder:
            plain.setdefault((id(held.use), held.yields), []).append(held)  # equal amounts mostly are one object
        else:
            others[pod.uid] = pod
    known.rewind(others)
    return list(plain.values())


def count_plain(core: decisions.Decisions, plain: list[list[events.Occupied]], now: float) -> Iterator[None]:
    """Report what `take_over` has returned, in steps between which the cluster may change."""
    for group in plain:
        core.decide(core.foreign.inherit(group), now)
        yield
