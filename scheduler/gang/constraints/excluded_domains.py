"""Domains that are closed to a gang while others are there: gangs that may not be near each other, and nodes that drain."""

import heapq
import math
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace

import numpy as np

from scheduler.gang import holdings, queues
from scheduler.gang.constraints import label_values
from scheduler.model import gangs, node_admission, reasons
from scheduler.placement import placements, searches
from scheduler.placement.evictions import preemption, victim_search
from scheduler.snapshot import admissions, snapshots, topologies, trees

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
    """Yield the domains that have as many pods of a gang's groups as its balances allow, or more.

    The pods of a gang come one after the other. A domain is closed that could not take even the last of them, when the
    others have filled up the emptiest domains.

    Parameters
    ----------
    soft : bool
        Ask for wishes instead of rules.
    """
    return (fleet.tree.names[vertex] for vertex, _ in excess(gang, held, fleet, soft))


def closed_by_role(gang: gangs.Gang, held: Iterable[holdings.Holding], fleet: topologies.Topology) -> gangs.Gang:
    """Return a gang whose roles keep out of the domains that are overfull by rules which only some roles have."""
    for rule in (rule for rule in gang.balances if rule.for_roles and not rule.soft):
        if roles := tuple(gangs.Role(r.name, r.count, r.request) for r in gang.roles if rule.is_for(r.name)):
            full = set(overfull(gangs.Gang(gang.name, roles, balances=(replace(rule, for_roles=()),)), held, fleet))
            for role in roles:
                gang = gangs.closed_to(gang, full, role.name)
    return gang


def excess(
    gang: gangs.Gang, held: Iterable[holdings.Holding], fleet: topologies.Topology, soft: bool
) -> Iterator[tuple[int, int]]:
    """Yield, balance by balance, each overfull domain and by how many pods one more would break the balance there."""
    for rule in (rule for rule in gang.balances if rule.soft is soft and not rule.for_roles):
        if fleet.tree.level_index(rule.level) is None:
            continue
        counts = pods_by_domain(gang, rule, held, fleet)
        least, most = _level_after(counts.values(), gang.size - 1), most_in_one(rule, len(counts))
        for vertex, pods in counts.items():
            above = max(most and pods + 1 - most, rule.skew and pods + 1 - least - rule.skew)
            if above > 0 and vertex >= 0:
                yield vertex, above


def pods_by_domain(
    gang: gangs.Gang, rule: gangs.Balance, held: Iterable[holdings.Holding], fleet: topologies.Topology
) -> dict[int, int]:
    """Count the pods of others that a rule counts, in each domain that the gang's pods may use."""
    above = fleet.tree.ancestor[fleet.tree.levels.index(rule.level)]
    first = next((role for role in gang.roles if rule.is_for(role.name)), gang.roles[0])
    [wanted] = rule.counted or (replace(first.request.nodes, closed=()),)
    able = counted_nodes(fleet, rule, wanted)
    counts = {int(vertex): 0 for vertex in np.unique(above[able]) if vertex >= 0}
    for name, pods in rule.there:
        vertex = trees.vertices(fleet.tree).get(name, -1)
        if vertex in counts:
            counts[vertex] += pods
    for holding in held:
        if holding.gang.name != gang.name and (its := _shared(holding.gang, rule)):
            # Topology spread does not see the pods on other nodes of a domain; anti-affinity does.
            nodes = (node for node in nodes_under(its, holding.gang, holding.placement) if able[node] or not rule.skew)
            for vertex in (int(above[node]) for node in nodes):
                if vertex in counts:
                    counts[vertex] += 1
    return counts


def most_in_one(rule: gangs.Balance, domains: int) -> int:
    """Return how many pods a rule allows in one of so many domains; 0 for any number."""
    return rule.skew if domains < rule.wanted else rule.most


def _shared(gang: gangs.Gang, rule: gangs.Balance) -> gangs.Balance | None:
    return next((other for other in gang.balances if (other.level, other.group) == (rule.level, rule.group)), None)


def nodes_under(rule: gangs.Balance, gang: gangs.Gang, answer: placements.Placement) -> list[int]:
    """Return the node of each pod that a rule of its gang counts."""
    if not rule.for_roles:
        return [grant.node for grant in answer.grants]
    placed = zip(gang.ranks(), answer.grants, strict=False)
    return [grant.node for (_, role, _), grant in placed if rule.is_for(role.name)]


def counted_nodes(fleet: topologies.Topology, rule: gangs.Balance, wanted: node_admission.Admission) -> admissions.Mask:
    """Return the nodes whose domains a rule compares, of those that its pods ask for."""
    nodes = admissions.admitted(fleet, wanted)
    return nodes.selected if rule.tainted else nodes.both


def _level_after(counts: Iterable[int], pods: int) -> int:
    """Return what the emptiest domain has when so many pods have each gone to the emptiest one."""
    heap = sorted(counts) or [0]
    for _ in range(pods):
        heapq.heapreplace(heap, heap[0] + 1)
    return heap[0]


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
