"""Domains that are closed to a gang while others are there: gangs that may not be near each other, and nodes that drain."""

import math
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace

from scheduler.gang import holdings, queues
from scheduler.gang.constraints import domain_counts, label_values
from scheduler.model import gangs, reasons
from scheduler.placement import placements, searches
from scheduler.placement.evictions import preemption, victim_search
from scheduler.snapshot import snapshots, topologies, trees

NAMED = 4
"""Nodes that are named; the others are counted."""

TRIALS = 200
"""Questions whether a gang fits in one search for nodes to keep for it."""


@dataclass(frozen=True, slots=True)
class Drain:
    """Nodes that are kept for a gang which has waited too long: gangs behind it in the queue don't get them.

    Attributes
    ----------
    key : Key
        The gang's place in the queue.
    until : float
        When it is expected to start: who ends before may run on these nodes.
    """

    gang: str
    key: queues.Key
    nodes: frozenset[str]
    until: float = -math.inf

    def __str__(self) -> str:
        return reasons.some(sorted(self.nodes), NAMED)


def of_others(gang: gangs.Gang, held: Iterable[holdings.Holding], tree: trees.CompiledTree) -> Iterator[str]:
    """Yield the domains that hold pods of a gang from which this one has to stay apart."""
    if gang.apart is None:
        return
    for holding in held:
        other = holding.gang
        if other.apart is None or other.apart.group != gang.apart.group or other.name == gang.name:
            continue
        for level in {gang.apart.level, other.apart.level}:
            index = tree.level_index(level)
            if index is not None:
                above = {int(tree.ancestor[index][node]) for node in holding.placement.nodes}
                yield from (tree.names[vertex] for vertex in above if vertex >= 0)


def overfull(
    gang: gangs.Gang, held: Iterable[holdings.Holding], fleet: topologies.Topology, soft: bool = False
) -> Iterator[str]:
    """Yield the domains that a gang's hard constraints, or its soft ones, allow no further pod.

    A domain is excluded if it could not take even the gang's last pod, after the others have filled the emptiest domains.
    """
    return (fleet.tree.names[vertex] for vertex, _ in excess(gang, held, fleet, soft))


def exclude_by_role(gang: gangs.Gang, held: Iterable[holdings.Holding], fleet: topologies.Topology) -> gangs.Gang:
    """Return a gang whose roles exclude the domains that are full by constraints which only some roles have."""
    for rule in (rule for rule in gang.balances if rule.for_roles and not rule.soft):
        if roles := tuple(gangs.Role(r.name, r.count, r.request) for r in gang.roles if rule.is_for(r.name)):
            full = set(overfull(gangs.Gang(gang.name, roles, balances=(replace(rule, for_roles=()),)), held, fleet))
            for role in roles:
                gang = gangs.closed_to(gang, full, role.name)
    return gang


def excess(
    gang: gangs.Gang, held: Iterable[holdings.Holding], fleet: topologies.Topology, soft: bool
) -> Iterator[tuple[int, int]]:
    """Yield for each constraint its full domains, and how far one more pod would take each above the limit."""
    for rule in gang.balances:
        if rule.soft is soft and not rule.for_roles and fleet.tree.level_index(rule.level) is not None:
            counter = domain_counts.counter(gang, rule, held, fleet)
            limit = counter.filled(gang.size - 1).limit
            yield from ((vertex, pods + 1 - limit) for vertex, pods in counter.pods.items() if pods >= limit)


def drain(
    search: searches.Search,
    entry: queues.Waiting,
    held: Iterable[holdings.Holding],
    hidden: Iterable[tuple[gangs.Gang, tuple[snapshots.Grant, ...]]] = (),
    parted: Callable[[searches.Search, gangs.Gang, placements.Placement], label_values.Answer] | None = None,
) -> Drain | None:
    """Choose nodes for a gang as if the fewest GPUs' worth of gangs had ended that have to.

    Parameters
    ----------
    hidden : iterable of (Gang, tuple of Grant)
        Gangs that are not adopted yet, with what their end gives back.
    parted : callable, optional
        Returns a placement, or another one if it has roles in a domain that they may not share.

    Returns
    -------
    Drain or None
        None if no end of a gang makes room for it: it waits for a node, or for foreign pods.
    """
    weaker = entry.gang.priority - 1  # so that every gang may be thought away
    running = [
        victim_search.Running(replace(gang, priority=weaker, preemptible=True), grants, max(1, gang.gpus))
        for gang, grants in (*((holding.gang, holding.placement.grants) for holding in held), *hidden)
    ]
    plan = preemption.preempt(search.snapshot, entry.gang, search.score, running, search.tiers, TRIALS)
    if isinstance(plan, reasons.Rejection):
        return None
    fleet, answer = search.snapshot.topology, plan.placement
    if label_values.is_broken(fleet, entry.gang, answer):
        other = label_values.place(search.on(victim_search.without(search.snapshot, running)), entry.gang)
        if isinstance(other, reasons.Rejection):
            return None
        answer = other
    if parted is not None and entry.gang.roles_apart:
        other = parted(search.on(victim_search.without(search.snapshot, running)), entry.gang, answer)
        if isinstance(other, reasons.Rejection):
            return None
        answer = other
    return Drain(entry.gang.name, entry.key, frozenset(fleet.nodes[node].name for node in answer.nodes))
