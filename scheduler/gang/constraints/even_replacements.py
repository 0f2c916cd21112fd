"""Missing pods of a gang that has to be even over domains: its own pods that run count, and those of others."""

import itertools
import sys
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from scheduler.gang import holdings, replacements
from scheduler.gang.constraints import even_domains, excluded_domains, label_values
from scheduler.model import gangs, reasons
from scheduler.placement import placements, searches
from scheduler.snapshot import bulk, snapshots, topologies

Fill = Callable[[snapshots.Snapshot, gangs.Gang, replacements.Kept, Mapping[int, int]], label_values.Answer]
"""Finds the missing pods of a gang, given the grants of the others and which of their requests these have."""

MOVES = 16
"""Pods that are moved at most; each is one more search."""


def even(
    search: searches.Search,
    gang: gangs.Gang,
    kept: replacements.Kept,
    first: placements.Placement,
    held: Sequence[holdings.Holding],
) -> placements.Placement | reasons.Rejection:
    """Move a few new pods of a placement to domains that can take one more, or else share all of them out anew.

    Pods that stay uneven have to wait. kube-scheduler would bind them: by default it compares only the node to which a pod
    is pinned. It does check the other rules itself, and their counts may be too high, so these refuse nothing here.
    """
    fleet, fill = search.snapshot.topology, filling(search)
    answer = _levelled(search, gang, kept, first, held)
    spread = replace(gang, balances=tuple(rule for rule in gang.balances if rule.skew))
    if spread != gang:
        answer = _levelled(search, spread, kept, answer, held)
    chosen = {rank: pick for rank, pick in enumerate(first.choices) if rank in kept}
    others = (fill(search.snapshot, way, kept, chosen) for way in _shared_out(search, spread, kept, held))
    for other in itertools.chain((answer,), itertools.islice(others, MOVES)):
        if isinstance(other, placements.Placement) and _surplus(fleet, spread, kept, other, held) is None:
            return replace(other, gang=gang)
    broken = (rule for rule in spread.balances if _surplus(fleet, replace(gang, balances=(rule,)), kept, answer, held))
    return even_domains.refusal(gang, next(broken), len(first.grants) - len(kept))


def filling(search: searches.Search) -> Fill:
    """Return `replacements.fill` with the policy of a search."""

    def fill(
        room: snapshots.Snapshot, gang: gangs.Gang, kept: replacements.Kept, chosen: Mapping[int, int]
    ) -> label_values.Answer:
        return replacements.fill(room, gang, kept, search.score, search.tiers, chosen)

    return fill


def _levelled(
    search: searches.Search,
    gang: gangs.Gang,
    kept: replacements.Kept,
    answer: placements.Placement,
    held: Sequence[holdings.Holding],
) -> placements.Placement:
    """Move new pods until one can't be. They stay nearer to the others than where they are shared out."""
    room = search.snapshot
    for _move in range(MOVES):
        surplus = _surplus(room.topology, gang, kept, answer, held)
        if surplus is None:
            break
        rank, role, _ = surplus
        for moved in _units(gang, kept, rank):
            full = _full(room.topology, gang, role, _without(answer, moved), held)
            other = _moved(filling(search), room, gangs.closed_to(gang, full, role), kept, answer, moved)
            if isinstance(other, placements.Placement):
                answer = other
                break
        else:
            break
    return answer


def _shared_out(
    search: searches.Search, gang: gangs.Gang, kept: replacements.Kept, held: Sequence[holdings.Holding]
) -> Iterator[gangs.Gang]:
    """Yield a gang whose new pods are bound to domains as those of a gang of their own, for which the others are there."""
    fleet, tree = search.snapshot.topology, search.tree
    rules = (
        replace(rule, there=(*rule.there, *((tree.names[vertex], 1) for vertex in own.values())))
        for rule, _, own in _counts(fleet, gang, kept, held)
    )
    missing = Counter(role.name for rank, role, _ in gang.ranks() if rank not in kept)
    roles = tuple(gangs.Role(role.name, missing[role.name], role.request) for role in gang.roles if missing[role.name])
    new = gangs.Gang(gang.name, roles, balances=tuple(rules))
    level = tree.level_index(gang.constraint.required) or 0
    around = max(searches.ROOT, int(tree.ancestor[level][kept[min(kept)].node]))
    for way in even_domains.ways(search.inside(around), new, held):
        bound, whole = {role.name: role for role in way.roles if role.places}, []
        for role in gang.roles:
            if role.name in bound and not role.places:
                domains = (place.domain for place in bound[role.name].places for _ in range(place.count))
                ranks = (rank for rank, other, _ in gang.ranks() if other is role)
                places = (fleet.nodes[kept[rank].node].name if rank in kept else next(domains) for rank in ranks)
                role = replace(role, request=bound[role.name].request, places=gangs.in_runs(places))
            whole.append(role)
        yield replace(gang, roles=tuple(whole), min_member=0)


def is_as_even(
    fleet: topologies.Topology,
    kept: replacements.Kept,
    other: placements.Placement,
    answer: placements.Placement,
    held: Iterable[holdings.Holding],
) -> bool:
    """Return whether kube-scheduler would bind the new pods of another placement, or those of an answer neither."""
    if not (kept and answer.gang.balances):
        return True
    others = list(held)

    def is_even(placement: placements.Placement) -> bool:
        return _surplus(fleet, answer.gang, kept, placement, others) is None

    return is_even(other) or not is_even(answer)


def _units(gang: gangs.Gang, kept: replacements.Kept, rank: int) -> Iterator[range]:
    """Yield the ranks that may move for the sake of a pod: itself, then its segments of which no pod runs."""
    yield range(rank, rank + 1)
    role, index = next((role, index) for other, role, index in gang.ranks() if other == rank)
    for segment in reversed(role.segments):
        start = rank - index % segment.size
        ranks = range(start, min(start + segment.size, rank - index + role.count))
        if len(ranks) > 1 and not any(other in kept for other in ranks):
            yield ranks


def _without(answer: placements.Placement, moved: Collection[int]) -> replacements.Kept:
    return {rank: grant for rank, grant in enumerate(answer.grants) if rank not in moved}


def _moved(
    fill: Fill,
    room: snapshots.Snapshot,
    gang: gangs.Gang,
    kept: replacements.Kept,
    answer: placements.Placement,
    moved: Collection[int],
) -> label_values.Answer:
    """Place some new pods of an answer anew, beside all others."""
    others, left = _without(answer, moved), room.copy()
    bulk.take_all(left, [grant for rank, grant in others.items() if rank not in kept])
    return fill(left, gang, others, {rank: pick for rank, pick in enumerate(answer.choices) if rank not in moved})


def _counts(
    fleet: topologies.Topology, gang: gangs.Gang, grants: replacements.Kept, held: Sequence[holdings.Holding]
) -> Iterator[tuple[gangs.Balance, dict[int, int], dict[int, int]]]:
    """Yield each rule that binds with the pods in each of its domains, and with the domain of each rank that it counts."""
    for rule in (rule for rule in gang.balances if (rule.skew or rule.most) and not rule.soft):
        level = fleet.tree.level_index(rule.level)
        if level is None:
            continue
        counts, own = excluded_domains.pods_by_domain(gang, rule, held, fleet), {}
        for rank in (rank for rank, role, _ in gang.ranks() if rank in grants and rule.is_for(role.name)):
            if (vertex := int(fleet.tree.ancestor[level][grants[rank].node])) in counts:
                counts[vertex] += 1
                own[rank] = vertex
        yield rule, counts, own


def _most(rule: gangs.Balance, counts: Mapping[int, int]) -> int:
    """Return how many pods a rule allows in one domain, beside the emptiest."""
    limits = rule.skew and min(counts.values(), default=0) + rule.skew, excluded_domains.most_in_one(rule, len(counts))
    return min(filter(None, limits), default=sys.maxsize)


def _full(
    fleet: topologies.Topology, gang: gangs.Gang, role: str, grants: replacements.Kept, held: Sequence[holdings.Holding]
) -> set[str]:
    """Return the domains that can't take one more pod of a role."""
    full: set[str] = set()
    for rule, counts, _ in _counts(fleet, gang, grants, held):
        most = _most(rule, counts) if rule.is_for(role) else sys.maxsize
        full.update(fleet.tree.names[vertex] for vertex, pods in counts.items() if pods >= most)
    return full


def _surplus(
    fleet: topologies.Topology,
    gang: gangs.Gang,
    kept: replacements.Kept,
    answer: placements.Placement,
    held: Sequence[holdings.Holding],
) -> tuple[int, str, str] | None:
    """Return rank, role and domain of a new pod that breaks a rule; None for none."""
    for rule, counts, own in _counts(fleet, gang, dict(enumerate(answer.grants)), held):
        new = {vertex: rank for rank, vertex in own.items() if rank not in kept}
        fullest = max(new, key=counts.__getitem__, default=None)
        if fullest is not None and counts[fullest] > _most(rule, counts):
            role = next(role for rank, role, _ in gang.ranks() if rank == new[fullest])
            return new[fullest], role.name, fleet.tree.names[fullest]
    return None
