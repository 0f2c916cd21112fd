"""Successors on the nodes of the pods before them.

The search for missing pods packs them, and does not count the pods that run. So it would make 4 + 2 pods of 3 + 3, and the
node with the fewest GPUs bounds the bandwidth of all.
"""

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import replace

from scheduler.model import gangs
from scheduler.placement import placements
from scheduler.snapshot import snapshots, topologies


def bound(
    gang: gangs.Gang, kept: Mapping[int, snapshots.Grant], before: placements.Placement, fleet: topologies.Topology
) -> gangs.Gang | None:
    """Return a gang whose missing pods are bound to the nodes of the lost ones of their roles.

    None if more pods are missing than were lost, or if followers or another program decide where its pods go.
    """
    staying = {id(grant) for grant in kept.values()}
    left: dict[str, list[int]] = defaultdict(list)
    for (_, role, _), grant in zip(before.gang.ranks(), before.grants, strict=False):
        if id(grant) not in staying:
            left[role.name].append(grant.node)
    nodes: dict[str, list[str]] = defaultdict(list)
    for rank, role, _ in gang.ranks():
        if role.places or role.followers or not (rank in kept or left[role.name]):
            return None
        row = kept[rank].node if rank in kept else left[role.name].pop(0)
        nodes[role.name].append(fleet.nodes[row].name)
    return replace(gang, roles=tuple(replace(role, places=gangs.in_runs(nodes[role.name])) for role in gang.roles))
