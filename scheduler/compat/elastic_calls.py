"""The calls of release f5088670 that shrink a gang to its first ranks."""

import bisect
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from scheduler.core.gang import effects, machine_state
from scheduler.core.gang.parts import holdings
from scheduler.core.gang.preemption import eviction_contexts
from scheduler.core.model import gangs
from scheduler.core.placement import engine, placements, searches
from scheduler.core.placement.evictions import preemption, victim_search
from scheduler.core.placement.feasibility import refusals


@dataclass(frozen=True, slots=True)
class Elastic:
    """A candidate victim that can keep running with fewer pods.

    Attributes
    ----------
    sizes : tuple of int
        The sizes that it can shrink to, ascending.
    quotas : tuple of int
        The quota that it frees at each size, as in `Running.quota`.
    """

    whole: victim_search.Running
    sizes: tuple[int, ...]
    quotas: tuple[int, ...]

    def beyond(self, step: int) -> victim_search.Running:
        """Return the part of the gang that is evicted if it shrinks to `sizes[step]`. It is empty past the last step."""
        if step == len(self.sizes):
            return replace(self.whole, grants=(), quota=0)
        return replace(
            self.whole,
            grants=self.whole.grants[self.sizes[step] :],
            quota=self.quotas[step],
            keeps=tuple(range(self.sizes[step])),
        )


def lessen(
    search: searches.Search,
    gang: gangs.Gang,
    plan: preemption.Preemption,
    elastic: Sequence[Elastic],
    quota: int,
) -> preemption.Preemption:
    """Revise a preemption plan so that elastic gangs shrink as little as possible instead of being evicted entirely.

    The victims in the result list only the grants that they lose. If shrinking all elastic gangs suffices, no gang is
    evicted entirely. Otherwise the victims are those of `plan`.

    Parameters
    ----------
    elastic : sequence of Elastic
        The plan's elastic victims, and other gangs that may shrink instead. Earlier entries keep their pods first.
    quota : int
        The milli-GPUs of quota that the victims must free.
    """

    def suffice(victims: Mapping[str, victim_search.Running]) -> bool:
        leaving = list(victims.values())
        available = victim_search.without(search.snapshot, leaving)
        return victim_search.quota(leaving) >= quota and engine.fits(available, gang, search.score, search.tiers)

    smaller = {each.whole.gang.name: each for each in elastic}
    victims = {name: each.beyond(0) for name, each in smaller.items()}
    if not suffice(victims):
        victims = {victim.gang.name: victim for victim in plan.victims}
        for name, each in list(smaller.items()):
            if name in victims and suffice(victims | {name: each.beyond(0)}):
                victims[name] = each.beyond(0)
            else:
                del smaller[name]
    if not smaller:
        return plan

    def largest(name: str) -> victim_search.Running:
        each = smaller[name]
        steps = range(1, len(each.sizes) + 1)
        return each.beyond(bisect.bisect(steps, False, key=lambda to: not suffice(victims | {name: each.beyond(to)})))

    for name in smaller:
        victims[name] = largest(name)
    leaving = tuple(victim for victim in victims.values() if victim.grants)
    answer = engine.place(victim_search.without(search.snapshot, leaving), gang, search.score, search.tiers)
    if not leaving or not isinstance(answer, placements.Placement):
        return plan
    return preemption.Preemption(leaving, answer, sum(victim.price for victim in leaving))


def elastic(self: eviction_contexts.EvictionContext, victim: victim_search.Running) -> Elastic | None:
    if (each := self.divisible(victim)) is None:
        return None
    pods, quota = len(each.whole.grants), each.whole.quota
    sizes = tuple(size for size in map(sum, refusals.parts(each.gang)) if pods - each.spare <= size < pods)
    return Elastic(
        each.whole, sizes, tuple(quota and quota - each.quota_of(gangs.first(each.gang, size)) for size in sizes)
    )


def shrink(
    self: machine_state.MachineState, holding: holdings.Holding, pods: int, why: effects.Eviction, now: float
) -> None:
    self.keep_only(holding, tuple(range(pods)), why)


def unprotected(self: eviction_contexts.EvictionContext, gang: gangs.Gang) -> dict[str, victim_search.Running]:
    """Return, by gang name, the pods beyond each running gang's protected pod count, as a preemption candidate.

    The result is empty if `gang` has inter-pod constraints, because its placement then depends on which pods
    remain.
    """
    if gang.has_pod_rules:
        return {}
    partly = (
        holding.gang
        for holding in self.held
        if holding.gang.protected_pods and not (holding.hangs or holding.protected)
    )
    able = (self.divisible(self.running(replace(other, preemptible=True))) for other in partly)
    return {each.whole.gang.name: each.most() for each in able if each is not None}
