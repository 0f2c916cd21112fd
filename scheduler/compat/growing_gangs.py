"""The questions of release f5088670 about a gang that adds pods. Today they are about its `Demand`."""

from collections.abc import Sequence
from dataclasses import dataclass

from scheduler.core.gang import effects, state_views
from scheduler.core.gang.queries import demands
from scheduler.core.gang.ways import repairs
from scheduler.core.model import gangs
from scheduler.core.placement.evictions import victim_search

Victims = Sequence[victim_search.Running]


@dataclass(frozen=True, slots=True)
class Leaving:
    """A gang to preempt. It keeps `pods` pods, which have the ranks `keeps`."""

    name: str
    reason: effects.Eviction
    pods: int = 0
    keeps: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True, eq=False)
class Growth:
    """Read-only queries about adding pods to a running gang.

    `gang` has the new size, and `stays` has each pod's previous rank, or -1 for a new pod.
    """

    state: state_views.StateView
    gang: gangs.Gang
    stays: tuple[int, ...]

    def is_possible_soon(self) -> bool:
        return repairs.is_possible_soon(self.state, demands.of_running(self.state, self.gang, self.stays))

    def leaving(self, now: float) -> list[Leaving]:
        """Return the victims that let the gang grow, or [] if preemption is not allowed or would not help."""
        found = repairs.by_preemption(self.state, demands.of_running(self.state, self.gang, self.stays))
        if found is None:
            return []
        return [
            Leaving(each.gang.name, found.reason.between(each.gang, self.gang), len(each.keeps), each.keeps)
            for each in found.victims
        ]
