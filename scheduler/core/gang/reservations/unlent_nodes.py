"""Adds nodes to a gang's reservation to make up for the idle GPUs that other tenants do not lend (unlent GPUs).

A lending limit only keeps a number of GPUs free, no matter which. If only the gang's own nodes were reserved, their
free GPUs would count as the unlent ones, other gangs would fill the rest of the cluster, and the gang would never
start. So further nodes are reserved for the unlent GPUs, as if the cluster did not have them.
`NearestNodes.choose_nodes_for_unlent_gpus` does the same for gangs within a nominal quota.
"""

import math

import numpy as np
from numpy.typing import NDArray

from scheduler.core.gang import state_views
from scheduler.core.gang.constraints import replacements
from scheduler.core.gang.queries import exclusions, gang_times
from scheduler.core.gang.tenant_specs import ANY
from scheduler.core.gang.tenants import cluster_models, quotas
from scheduler.core.model import gangs
from scheduler.core.snapshot import node_masks, snapshots


def with_extra_nodes_for_unlent_gpus(
    state: state_views.StateView, gang: gangs.Gang, nodes: frozenset[str], start: float, staying_gangs: frozenset[str]
) -> tuple[frozenset[str], float]:
    """Extend a gang's reserved `nodes` by enough nodes for the idle GPUs that other tenants do not lend.

    Returns all those nodes and the gang's expected start, which may be later than `start`.
    """
    if not state.ledger.tree.withheld_models:
        return nodes, start
    fleet, ledger = state.scoring.topology, state.ledger
    start = max(start, estimate_when_lent_gpus_suffice(state, gang, staying_gangs)) if start > -math.inf else start
    taken = exclusions.find_exclusions(state, gang).nodes.union(
        *(each.nodes for each in state.reservations.of_starving_gangs if not each.is_reserved_for(gang))
    )
    rows, usable = (
        [fleet.row[node] for node in nodes],
        node_masks.nodes_eligible_for_any_pod(fleet, gang).allowed_by_permanent_constraints,
    )
    requested = quotas.requested_gpu_milli(quotas.smallest_startable_gang(gang))
    at_once, soon, ever = (
        _expected_free_milli_by_node(state, gang, staying_gangs, time) for time in (-math.inf, start, math.inf)
    )
    for model in sorted(ledger.tree.withheld_models, reverse=True):  # The nodes for a model count for `ANY` too.
        suits = mask_nodes_with_gpu_model(state, model)
        if not suits[rows].any():
            continue
        lacking = requested + free_milli_other_tenants_withhold(state, gang, model) - int((ever * suits)[rows].sum())
        for row in np.lexsort((at_once, ~usable, -ever, -soon)).tolist():
            if lacking <= 0:
                break
            if suits[row] and ever[row] and row not in rows and fleet.nodes[row].name not in taken:
                rows.append(row)
                lacking -= int(ever[row])
    return frozenset(fleet.nodes[row].name for row in rows), start


def nodes_to_reserve_for_missing_pods(
    state: state_views.StateView,
    gang: gangs.Gang,
    running_grants: replacements.RunningGrants,
    chosen_nodes: frozenset[str],
) -> frozenset[str]:
    """Extend the free `chosen_nodes` for a running gang's missing pods by nodes for GPUs that other tenants do not lend.

    Returns no nodes if quota does not allow the missing pods.
    """
    if not (chosen_nodes and state.ledger.tree.withheld_models):
        return chosen_nodes
    if not state.ledger.has_quota_for(gang, state.placed_gangs[gang.name].gang_with_allocated_pods_only()):
        return frozenset()
    missing, running = (
        replacements.build_gang_of_missing_pods(state.scoring.topology, gang, running_grants),
        (each.gang.name for each in state.placed_gangs),
    )
    extended, _ = with_extra_nodes_for_unlent_gpus(state, missing, chosen_nodes, -math.inf, frozenset(running))
    return extended


def free_milli_other_tenants_withhold(state: state_views.StateView, gang: gangs.Gang, model: str = ANY) -> int:
    """Return how many free milli-GPUs a gang must leave unused, because other tenants do not lend them.

    Free GPUs on nodes that are down count as those first.
    """
    if model not in state.ledger.tree.withheld_models:
        return 0
    down = int(state.snapshot.gpu_free[~state.snapshot.up & mask_nodes_with_gpu_model(state, model)].sum())
    return max(
        0,
        state.ledger.use.idle_unlent_milli_after_adding(gang.tenant, model, quotas.minimum_size_cost_milli(gang))
        - down,
    )


def choose_gpus_to_leave_unlent(state: state_views.StateView, request: gangs.Gang) -> list[snapshots.Grant]:
    """Choose which free GPUs to set aside as the ones that other tenants do not lend.

    GPUs that cannot hold a pod of `request` are chosen first, and then those on the nodes with the fewest free GPUs.
    """
    free, grants = state.snapshot, list[snapshots.Grant]()
    masks, usable = (
        free.free_mask * free.up,
        node_masks.nodes_eligible_for_any_pod(free.topology, request).allowed_by_all_constraints,
    )
    pod_gpus = max(1, quotas.largest_pod_request_milli(request) // quotas.WHOLE)
    for model in sorted(state.ledger.tree.withheld_models, reverse=True):  # Those of a model count for `ANY` too.
        count = free_milli_other_tenants_withhold(state, request, model) // quotas.WHOLE - len(grants) * (model == ANY)
        ranked = []
        for row in np.flatnonzero(masks * mask_nodes_with_gpu_model(state, model)).tolist():
            gpus = snapshots.Grant(row, int(masks[row]), snapshots.FULL).gpus
            useless = len(gpus) % pod_gpus if usable[row] else len(gpus)
            ranked += [(turn >= useless, len(gpus), row, gpu) for turn, gpu in enumerate(gpus)]
        for *_, row, gpu in sorted(ranked)[: max(0, count)]:
            masks[row] ^= 1 << gpu
            grants.append(snapshots.Grant(row, 1 << gpu, snapshots.FULL))
    return grants


def estimate_when_lent_gpus_suffice(
    state: state_views.StateView, gang: gangs.Gang, staying_gangs: frozenset[str]
) -> float:
    """Estimate when enough gangs will have ended for `gang` to start without the GPUs that other tenants do not lend.

    Returns the current time if that is unknown.
    """
    trial, time = state.ledger.what_if_copy(), state.now
    for end, each in sorted(
        zip(gang_times.estimate_all_end_times(state), state.placed_gangs, strict=True), key=lambda each: each[0]
    ):
        if end == math.inf or trial.has_quota_for(gang):
            break
        if each.gang.name not in staying_gangs:
            trial.adjust_usage_by_gang(each.gang_with_allocated_pods_only(), -1)
            time = end
    return time if trial.has_quota_for(gang) else state.now


def _expected_free_milli_by_node(
    state: state_views.StateView, gang: gangs.Gang, staying_gangs: frozenset[str], at: float
) -> NDArray[np.int64]:
    """Return the milli-GPUs that each node is expected to have free at time `at`.

    GPUs whose tenant would not lend them after its gang ends are not counted.
    """
    free: NDArray[np.int64] = state.snapshot.gpu_free.sum(axis=1, dtype=np.int64)
    tree, use = state.ledger.tree, state.ledger.use
    keeping = {
        tenant
        for tenant in state.placed_gangs.tenants()
        if any(
            use.used_milli(name) <= tree[name].quota_limit().withheld
            for name in tree.paths_below_common_ancestor(gang.tenant, tenant).other
        )
    }
    for end, each in zip(gang_times.estimate_all_end_times(state), state.placed_gangs, strict=True):
        if end <= at and each.gang.name not in staying_gangs and each.gang.tenant not in keeping:
            for grant in each.placement.grants:
                free[grant.node] += grant.gpu_milli
    return free * state.snapshot.up


def mask_nodes_with_gpu_model(state: state_views.StateView, model: str) -> NDArray[np.bool_]:
    """Return the nodes that have GPUs of a model, or of `ANY`."""
    fleet = state.scoring.topology
    has = [
        any(model in (ANY, cluster_models.strip_resource_prefix(gpu.model.name)) for gpu in each.machine.gpus)
        for each in fleet.shapes
    ]
    return np.array(has, dtype=np.bool_)[fleet.shape]
