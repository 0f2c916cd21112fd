"""Pods that elastic gangs give up for a more important gang, instead of leaving whole: the last ones by rank."""

import bisect
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from scheduler.model import gangs
from scheduler.placement import engine, placements, searches
from scheduler.placement.evictions import preemption, victim_search


@dataclass(frozen=True, slots=True)
class Elastic:
    """A gang that may be taken away, and can run on with fewer pods.

    Attributes
    ----------
    sizes : tuple of int
        Those with which it can, ascending.
    quotas : tuple of int
        What it gives back at each of these, as `Running.quota`.
    """

    whole: victim_search.Running
    sizes: tuple[int, ...]
    quotas: tuple[int, ...]

    def beyond(self, step: int) -> victim_search.Running:
        """Return what it gives up to have one of its sizes; nothing for the step after the last."""
        if step == len(self.sizes):
            return replace(self.whole, grants=(), quota=0)
        return replace(self.whole, grants=self.whole.grants[self.sizes[step] :], quota=self.quotas[step])


def lessen(
    search: searches.Search,
    gang: gangs.Gang,
    plan: preemption.Preemption,
    elastic: Sequence[Elastic],
    quota: int,
) -> preemption.Preemption:
    """Return a plan in which elastic gangs keep as many pods as they can; its victims have only the grants that they lose.

    No gang leaves whole where the spare pods of all elastic ones suffice. Otherwise the victims are those of the plan.

    Parameters
    ----------
    elastic : sequence of Elastic
        Victims of the plan, and others that may give up pods in their place; the first ones keep theirs first.
    quota : int
        GPU milli that the victims have to give back.
    """

    def suffice(victims: Mapping[str, victim_search.Running]) -> bool:
        leaving = list(victims.values())
        room = victim_search.without(search.snapshot, leaving)
        return victim_search.quota(leaving) >= quota and engine.fits(room, gang, search.score, search.tiers)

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
