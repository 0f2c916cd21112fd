"""Missing pods of a gang that has to be even over domains: its own pods that run count, and those of others."""

import sys
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from scheduler.gang import holdings, replacements
from scheduler.gang.node_choice import closed_domains, even_domains, label_values
from scheduler.model import gangs, reasons
from scheduler.placement import placements
from scheduler.snapshot import bulk, snapshots, topologies

Fill = Callable[[snapshots.Snapshot, gangs.Gang, replacements.Kept, Mapping[int, int]], label_values.Answer]
"""Finds the missing pods of a gang, given the grants of the others and which of their requests these have."""

MOVES = 16
"""Pods that `evened` moves at most; each is one more search."""


def even(
    fill: Fill,
    room: snapshots.Snapshot,
    gang: gangs.Gang,
    kept: replacements.Kept,
    first: placements.Placement,
    held: Sequence[holdings.Holding],
) -> placements.Placement | reasons.Rejection:
    """Move the new pods of a placement from domains with too many pods to those that can take one more.

    Without room there the pods have to wait: kube-scheduler compares only the node to which a pod is pinned, and would
    bind them. It does check the other rules itself, and their counts may be too high, so these refuse nothing here.
    """
    spreads = tuple(rule for rule in gang.balances if rule.skew)
    answer = _levelled(fill, room, gang, kept, first, held)
    if spreads != gang.balances:
        answer = _levelled(fill, room, replace(gang, balances=spreads), kept, answer, held)
    for rule in spreads:
        if _surplus(room.topology, replace(gang, balances=(rule,)), kept, answer, held) is not None:
            return even_domains.refusal(gang, rule, len(first.grants) - len(kept))
    return replace(answer, gang=gang)


def _levelled(
    fill: Fill,
    room: snapshots.Snapshot,
    gang: gangs.Gang,
    kept: replacements.Kept,
    answer: placements.Placement,
    held: Sequence[holdings.Holding],
) -> placements.Placement:
    """Move new pods until one can't be. None has to move twice, since the emptiest domain gets no emptier."""
    for _move in range(len(answer.grants) - len(kept)):
        surplus = _surplus(room.topology, gang, kept, answer, held)
        if surplus is None:
            break
        rank, role, _ = surplus
        for moved in _units(gang, kept, rank):
            full = _full(room.topology, gang, role, _without(answer, moved), held)
            other = _moved(fill, room, gangs.closed_to(gang, full, role), kept, answer, moved)
            if isinstance(other, placements.Placement):
                answer = other
                break
        else:
            break
    return answer


def evened(
    fill: Fill,
    room: snapshots.Snapshot,
    gang: gangs.Gang,
    kept: replacements.Kept,
    first: placements.Placement,
    held: Sequence[holdings.Holding],
) -> placements.Placement:
    """Do as `even` did in edition 19: close one domain after the other, and keep the placement where that fails."""
    answer, narrow = first, gang
    for _ in range(MOVES + 1):
        surplus = _surplus(room.topology, gang, kept, answer, held)
        if surplus is None:
            return answer
        rank, role, domain = surplus
        narrow = gangs.closed_to(narrow, {domain}, role)
        other = _moved(fill, room, narrow, kept, answer, (rank,))
        if isinstance(other, reasons.Rejection):
            break
        answer = other
    return first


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
        counts, own = closed_domains.pods_by_domain(gang, rule, held, fleet), {}
        for rank in (rank for rank, role, _ in gang.ranks() if rank in grants and rule.is_for(role.name)):
            if (vertex := int(fleet.tree.ancestor[level][grants[rank].node])) in counts:
                counts[vertex] += 1
                own[rank] = vertex
        yield rule, counts, own


def _most(rule: gangs.Balance, counts: Mapping[int, int]) -> int:
    """Return how many pods a rule allows in one domain, beside the emptiest."""
    limits = rule.skew and min(counts.values(), default=0) + rule.skew, closed_domains.most_in_one(rule, len(counts))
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
