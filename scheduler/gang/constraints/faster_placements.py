"""Nodes and GPUs for missing pods with which their whole gang is faster.

The search for missing pods packs them, and does not count the pods that run. So it would make 4 + 2 pods of 3 + 3, or take
GPUs with slow links to those of the others. The places of the lost pods are no guide: an elastic gang has given them back,
and a new leader never knew them.
"""

import heapq
import itertools
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import replace

from scheduler.gang import replacements
from scheduler.model import gangs
from scheduler.placement import bandwidths, placements, searches
from scheduler.placement.feasibility import node_capacity
from scheduler.placement.packing import role_choice
from scheduler.snapshot import shapes, snapshots, subsets

Nodes = Mapping[int, int]
"""The node of each missing pod, by its rank."""

DEALS = 4
"""Ways to deal the pods out that are compared with the answer; each reads the whole gang."""

MISSING = 32
"""More missing pods than these are whole nodes, which the search fills well. Binding 500 to nodes would take a second."""


def trials(
    search: searches.Search, gang: gangs.Gang, kept: replacements.Kept, answer: placements.Placement
) -> Iterator[tuple[snapshots.Snapshot, gangs.Gang]]:
    """Yield a snapshot and a gang that leave the search no choice but one that may beat its answer, the fastest first.

    No role gets a node that it does not have in the answer. The pods of a gang with balances keep their nodes. There are
    no trials where followers or another program decide on the places.
    """
    decided = any(role.places or role.followers for role in gang.roles)
    if decided or not answer.bandwidth_mb_s or len(answer.grants) - len(kept) > MISSING:
        return
    free, faster = search.snapshot, []
    packed = {rank: grant.node for rank, grant in enumerate(answer.grants) if rank not in kept}
    turns = range(0 if gang.balances else DEALS)
    dealt = itertools.takewhile(bool, (_even(search, gang, kept, answer, turn) for turn in turns))
    for nodes in (packed, *(other for other in dealt if other != packed)):
        masks = _masks(search, gang, kept, answer, nodes)
        grants = [snapshots.Grant(node, mask, snapshots.FULL) for node, mask in masks.items()]
        speed = role_choice.predict(free.topology, grants, search.score, search.tiers) if grants else 0
        if speed > answer.bandwidth_mb_s:
            faster.append((speed, nodes, masks))
    for _, nodes, masks in sorted(faster, key=lambda each: -each[0]):
        yield _only(free, {node: masks[node] for node in nodes.values()}), _bound(free, gang, answer, nodes)


def _even(
    search: searches.Search, gang: gangs.Gang, kept: replacements.Kept, answer: placements.Placement, skip: int
) -> Nodes:
    """Deal the missing pods out, each to the node on which the gang has the fewest GPUs; empty if one does not fit so.

    The first one passes `skip` nodes over: on some, four GPUs are faster than two or six.
    """
    available, rows = search.snapshot, defaultdict[str, set[int]](set)
    for (_, role, _), grant in zip(gang.ranks(), answer.grants, strict=True):
        rows[role.name].add(grant.node)
    gpus: Counter[int] = Counter()
    for grant in kept.values():
        gpus[grant.node] += grant.mask.bit_count()
    free = {row: int(available.free_mask[row]).bit_count() for own in rows.values() for row in own}
    nodes, fitting = {}, {}
    for rank, role, _ in gang.ranks():
        if rank in kept:
            continue
        nodes[rank], size = answer.grants[rank].node, answer.grants[rank].mask.bit_count()
        if not size:
            continue
        if role.name not in fitting:
            fitting[role.name] = node_capacity.pods_at_most(available, role.request, search.score.demand).copy()
        able = [row for row in sorted(rows[role.name]) if fitting[role.name][row] > 0 and free[row] >= size]
        if len(able) <= skip:
            return {}
        row = nodes[rank] = heapq.nsmallest(skip + 1, able, key=gpus.__getitem__)[-1]
        skip = 0
        fitting[role.name][row] -= 1
        free[row] -= size
        gpus[row] += size
    return nodes


def _masks(
    search: searches.Search, gang: gangs.Gang, kept: replacements.Kept, answer: placements.Placement, nodes: Nodes
) -> dict[int, int]:
    """Return the GPUs of the whole gang on each node, with the best ones for the missing pods."""
    masks: Counter[int] = Counter()
    more: Counter[int] = Counter()
    for grant in kept.values():
        masks[grant.node] |= grant.mask
    available = search.snapshot
    free = {node: int(available.free_mask[node]) for node in nodes.values()}
    for rank, role, _ in gang.ranks():
        if rank in nodes and (size := answer.grants[rank].mask.bit_count()):
            more[nodes[rank]] += size
            free[nodes[rank]] &= int(search.score.demand(role.request).eligible[nodes[rank]])
    several = len(+masks + more) > 1
    for node, count in more.items():
        shape = available.topology.shapes[available.topology.shape[node]]
        masks[node] = _best(shape, masks[node], free[node], count, several)
    return masks


def _best(shape: shapes.NodeShape, own: int, free: int, count: int, several: bool) -> int:
    """Return some GPUs of a node and so many free ones; on a node too large for tables, the first ones."""

    def speed(mask: int) -> tuple[int, int]:
        ring = shape.bandwidth(mask) if mask.bit_count() > 1 else bandwidths.NO_LIMIT
        return min(ring, bandwidths.outward(shape, mask)) if several else ring, ring

    bits = [1 << gpu for gpu in range(shape.gpus) if free >> gpu & 1]
    choices = (own | sum(some) for some in itertools.combinations(bits, count))
    return max(choices, key=speed, default=own) if shape.gpus <= subsets.DENSE_GPUS else next(choices, own)


def _only(free: snapshots.Snapshot, masks: Mapping[int, int]) -> snapshots.Snapshot:
    """Return a snapshot in which some nodes have no other free GPUs than these."""
    free = free.copy()
    for node, mask in masks.items():
        others = int(free.free_mask[node]) & ~mask
        for gpu in (gpu for gpu in range(others.bit_length()) if others >> gpu & 1):
            free.set_gpu_failed(node, gpu, True)
    return free


def _bound(free: snapshots.Snapshot, gang: gangs.Gang, answer: placements.Placement, nodes: Nodes) -> gangs.Gang:
    """Return a gang whose pods are bound to their nodes."""
    names = (free.topology.nodes[nodes.get(rank, grant.node)].name for rank, grant in enumerate(answer.grants))
    roles = tuple(replace(role, places=gangs.in_runs(itertools.islice(names, role.count))) for role in gang.roles)
    return replace(gang, roles=roles)
