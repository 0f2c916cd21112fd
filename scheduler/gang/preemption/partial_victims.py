"""Revises a preemption so that its victims lose only some of their pods."""

from collections.abc import Sequence

from scheduler.gang.preemption import eviction_search
from scheduler.gang.preemption.eviction_contexts import EvictionContext
from scheduler.model import gangs
from scheduler.placement import searches
from scheduler.placement.evictions import preemption, spare_pods, victim_search

MOST_SHRUNK = 32
"""The maximum number of elastic gangs that are considered for shrinking instead of the victims, lowest priority first."""

SETTLED_S = 1.0
"""The delay before preemption is retried when a victim can only shrink, and was allocated too recently to do so."""


def lessened(
    search: searches.Search,
    gang: gangs.Gang,
    plan: preemption.Preemption,
    weaker: Sequence[victim_search.Running],
    holders: EvictionContext,
) -> preemption.Preemption:
    """Revise a preemption to shrink elastic gangs instead of evicting whole gangs, where that frees enough capacity.

    Other candidates may shrink too, unless they outrank the chosen victims or a disruption budget protects them. The
    plan is unchanged if `gang` has inter-pod constraints.
    """
    if not plan.victims or gang.has_pod_rules:
        return plan
    priority = {victim.gang.name: holders.importance(victim.gang.name, gang) for victim in weaker}
    chosen = [victim.gang.name for victim in plan.victims]
    highest = max(priority[name] for name in chosen)
    able: list[spare_pods.Elastic] = []
    for victim in sorted(weaker, key=lambda each: (priority[each.gang.name], each.burden, each.gang.name)):
        name, elastic = victim.gang.name, holders.elastic(victim)
        if elastic is None or priority[name] > highest:
            continue
        asked = {name, *(each.whole.gang.name for each in able)}
        if name in chosen or not (victim.broken or len(able) >= MOST_SHRUNK or holders.shared.excess(asked)):
            able.append(elastic)
    less = spare_pods.lessen(search, gang, plan, able[::-1], holders.lacking(weaker)) if able else plan
    return plan if eviction_search.strands_companions(search, gang, less) else less
