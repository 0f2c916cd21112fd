"""Looks for nodes and GPUs for a running gang's missing pods that give the whole gang more bandwidth.

The normal search packs the missing pods and ignores the running ones. It can turn a 3 + 3 split into 4 + 2, or choose
GPUs with slow links to the rest. The previous placement cannot be reused: an elastic gang has freed it, and a new
leader never saw it.
"""

import heapq
import itertools
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import replace

from scheduler.core.gang.constraints import replacements
from scheduler.core.model import gangs
from scheduler.core.placement import bandwidths, placements, searches
from scheduler.core.placement.feasibility import node_capacity
from scheduler.core.placement.packing import role_choice
from scheduler.core.snapshot import shapes, snapshots, subsets

type NodeByRank = Mapping[int, int]
"""The node of each missing pod, by its rank."""

MAX_DISTRIBUTIONS = 4
"""How many alternative distributions of the missing pods are evaluated. Each takes a pass over the whole gang."""

MAX_MISSING_PODS = 32
"""The maximum number of missing pods for which faster placements are tried.

More pods fill whole nodes, which the normal search does well. Pinning 500 pods would take a second.
"""


def propose_inputs_for_more_bandwidth(
    search: searches.PlacementSearch,
    gang: gangs.Gang,
    running_grants: replacements.RunningGrants,
    placement: placements.Placement,
) -> Iterator[tuple[snapshots.Snapshot, gangs.Gang]]:
    """Yield inputs that place a running gang's missing pods with more predicted bandwidth than `placement`, fastest first.

    Each is a snapshot with fewer free GPUs and a gang whose pods are assigned to nodes, which together force one
    placement. A role only uses nodes that it has in `placement`, and pods with spread constraints do not change nodes.
    Nothing is yielded if a role already has assigned domains, or has followers (pods that are created later).
    """
    decided = any(role.places or role.followers for role in gang.roles)
    if decided or not placement.bandwidth_mb_s or len(placement.grants) - len(running_grants) > MAX_MISSING_PODS:
        return
    free, present, faster = search.snapshot, _link_bandwidth(search, placement), []
    packed = {rank: grant.node for rank, grant in enumerate(placement.grants) if rank not in running_grants}
    turns = range(0 if gang.balances else MAX_DISTRIBUTIONS)
    dealt = itertools.takewhile(
        bool, (_distribute_missing_pods_evenly(search, gang, running_grants, placement, turn) for turn in turns)
    )
    for nodes in (packed, *(other for other in dealt if other != packed)):
        masks = _choose_gpu_masks_by_node(search, gang, running_grants, placement, nodes)
        grants = [snapshots.Grant(node, mask, snapshots.FULL) for node, mask in masks.items()]
        speed = (
            role_choice.bandwidth_ignoring_pod_isolation(free.topology, grants, search.score, search.tiers)
            if grants
            else 0
        )
        if speed > present:
            faster.append((speed, nodes, masks))
    for _, nodes, masks in sorted(faster, key=lambda each: -each[0]):
        yield (
            _restrict_snapshot_to_gpus(free, {node: masks[node] for node in nodes.values()}),
            _pin_pods_to_nodes(free, gang, placement, nodes),
        )


def has_more_link_bandwidth(
    search: searches.PlacementSearch, placement: placements.Placement, other: placements.Placement
) -> bool:
    """Return whether `placement` has more link bandwidth than `other`. First placements are ranked by this too."""
    return _link_bandwidth(search, placement) > _link_bandwidth(search, other)


def _link_bandwidth(search: searches.PlacementSearch, placement: placements.Placement) -> int:
    fleet, grants = search.snapshot.topology, placement.grants
    return role_choice.bandwidth_ignoring_pod_isolation(fleet, grants, search.score, search.tiers) if grants else 0


def _distribute_missing_pods_evenly(
    search: searches.PlacementSearch,
    gang: gangs.Gang,
    running_grants: replacements.RunningGrants,
    placement: placements.Placement,
    best_nodes_to_skip: int,
) -> NodeByRank:
    """Assign each missing pod to the node where the gang has the fewest GPUs; return {} if a pod does not fit.

    The first pod skips as many of the best nodes as `best_nodes_to_skip` says, because on some machines four GPUs are
    faster than two or six.
    """
    available, rows = search.snapshot, defaultdict[str, set[int]](set)
    for (_, role, _), grant in zip(gang.pods_in_rank_order(), placement.grants, strict=True):
        rows[role.name].add(grant.node)
    gpus: Counter[int] = Counter()
    for grant in running_grants.values():
        gpus[grant.node] += grant.mask.bit_count()
    free = {row: int(available.free_mask[row]).bit_count() for own in rows.values() for row in own}
    nodes, fitting = {}, {}
    for rank, role, _ in gang.pods_in_rank_order():
        if rank in running_grants:
            continue
        nodes[rank], size = placement.grants[rank].node, placement.grants[rank].mask.bit_count()
        if not size:
            continue
        if role.name not in fitting:
            fitting[role.name] = node_capacity.pod_count_upper_bound_by_node(
                available, role.request, search.score.compile_request
            ).copy()
        able = [row for row in sorted(rows[role.name]) if fitting[role.name][row] > 0 and free[row] >= size]
        if len(able) <= best_nodes_to_skip:
            return {}
        row = nodes[rank] = heapq.nsmallest(best_nodes_to_skip + 1, able, key=gpus.__getitem__)[-1]
        best_nodes_to_skip = 0
        fitting[role.name][row] -= 1
        free[row] -= size
        gpus[row] += size
    return nodes


def _choose_gpu_masks_by_node(
    search: searches.PlacementSearch,
    gang: gangs.Gang,
    running_grants: replacements.RunningGrants,
    placement: placements.Placement,
    node_by_missing_rank: NodeByRank,
) -> dict[int, int]:
    """Return the gang's GPU bitmask on each node, after choosing the best-connected free GPUs for the missing pods."""
    masks: Counter[int] = Counter()
    more: Counter[int] = Counter()
    for grant in running_grants.values():
        masks[grant.node] |= grant.mask
    available = search.snapshot
    free = {node: int(available.free_mask[node]) for node in node_by_missing_rank.values()}
    for rank, role, _ in gang.pods_in_rank_order():
        if rank in node_by_missing_rank and (size := placement.grants[rank].mask.bit_count()):
            more[node_by_missing_rank[rank]] += size
            free[node_by_missing_rank[rank]] &= int(
                search.score.compile_request(role.request).eligible[node_by_missing_rank[rank]]
            )
    several = len(+masks + more) > 1
    for node, count in more.items():
        shape = available.topology.shapes[available.topology.shape[node]]
        masks[node] = _add_best_connected_gpus(shape, masks[node], free[node], count, several)
    return masks


def _add_best_connected_gpus(
    node_shape: shapes.NodeShape, held_mask: int, free_mask: int, count: int, spans_nodes: bool
) -> int:
    """Return the GPU bitmask `held_mask` extended by the `count` GPUs of `free_mask` that give the most bandwidth.

    On a node too large for lookup tables, the first free GPUs are taken.
    """

    def speed(mask: int) -> tuple[int, int]:
        ring = node_shape.all_reduce_mb_s(mask) if mask.bit_count() > 1 else bandwidths.NO_LIMIT
        return min(ring, bandwidths.network_bandwidth_of_gpus(node_shape, mask)) if spans_nodes else ring, ring

    bits = [1 << gpu for gpu in range(node_shape.gpus) if free_mask >> gpu & 1]
    choices = (held_mask | sum(some) for some in itertools.combinations(bits, count))
    return (
        max(choices, key=speed, default=held_mask)
        if node_shape.gpus <= subsets.DENSE_GPUS
        else next(choices, held_mask)
    )


def _restrict_snapshot_to_gpus(free: snapshots.Snapshot, masks: Mapping[int, int]) -> snapshots.Snapshot:
    """Return a copy of the snapshot in which each node in `masks` offers only the GPUs of its mask."""
    free = free.copy()
    for node, mask in masks.items():
        others = int(free.free_mask[node]) & ~mask
        for gpu in (gpu for gpu in range(others.bit_length()) if others >> gpu & 1):
            free.set_gpu_failed(node, gpu, True)
    return free


def _pin_pods_to_nodes(
    free: snapshots.Snapshot, gang: gangs.Gang, placement: placements.Placement, node_by_rank: NodeByRank
) -> gangs.Gang:
    """Return `gang` with each pod restricted to one node: its entry in `node_by_rank`, or else its node in `placement`."""
    names = (
        free.topology.nodes[node_by_rank.get(rank, grant.node)].name for rank, grant in enumerate(placement.grants)
    )
    roles = tuple(
        replace(role, places=gangs.run_length_encode_domains(itertools.islice(names, role.count)))
        for role in gang.roles
    )
    return replace(gang, roles=roles)
