"""Finds the names of the non-GPU accelerators that are in use. The decision machine only tracks their number."""

from collections.abc import Container, Iterable, Mapping

from scheduler.cluster import caches
from scheduler.placement import placements
from scheduler.snapshot import topologies
from scheduler.workloads import plans


def accelerators(
    cache: caches.ClusterCache,
    placement: placements.Placement,
    fleet: topologies.Topology,
    in_force: Iterable[plans.Plan],
    leaving: Container[str],
) -> Mapping[str, set[str]]:
    """Return the names of allocated or planned devices on each node where `placement` uses non-GPU accelerators.

    Parameters
    ----------
    in_force : iterable of Plan
        Active plans, whether or not they have been written.
    leaving : container of str
        UIDs of claims to ignore. Their devices were reassigned, and will be free before the new plan is written.
    """
    nodes = {fleet.nodes[grant.node].name for grant in placement.grants if grant.accelerators}
    names: dict[str, set[str]] = {node: set() for node in nodes}
    for node in nodes:
        for claim in cache.claim_index.on_pool.get(node, {}).values():
            if claim.uid not in leaving:
                names[node].update(row.device for row in claim.rows or () if row.pool == node)
    for plan in in_force if nodes else ():
        for row in (row for pod in plan.pods if pod.node in nodes for claim in pod.claims for row in claim.rows):
            if row.pool in nodes:
                names[row.pool].add(row.device)
    return names
