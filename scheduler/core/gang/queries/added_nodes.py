"""What follows for a gang from the nodes that an autoscaler can add."""

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace

from scheduler.core.gang.parts.node_supplies import NodeGroup
from scheduler.core.gang.state_views import StateView
from scheduler.core.gang.tenants import cluster_models
from scheduler.core.model import gangs, requests
from scheduler.core.placement import placements
from scheduler.core.placement.feasibility import node_capacity
from scheduler.core.snapshot import snapshots


def can_autoscaler_add_nodes(state: StateView, gang: gangs.Gang) -> bool:
    """Return whether an autoscaler may add nodes for all roles of a gang."""
    supply = state.node_supply
    return supply.autoscaled and not (
        supply.full
        and any(
            supply.has_scale_up_failed_for(NodeGroup.from_pod_request(pod))
            for pod in _count_device_pods_by_request(gang)
        )
    )


def should_wait_for_new_nodes(state: StateView, pending: gangs.Gang) -> bool:
    """Return whether a gang waits for new nodes before it evicts another tenant's gangs. `pending` has its new pods.

    An autoscaled cluster is always full, and the victims would only request the same nodes.
    """
    if not can_autoscaler_add_nodes(state, pending) or has_stopped_waiting_for_nodes(state, pending.name):
        return False
    supply = state.node_supply
    return not (
        any(each.fits for each in supply.full)
        and any(map(supply.has_scale_up_failed_for, find_node_groups_to_request(state, pending)))
    )


def has_stopped_waiting_for_nodes(state: StateView, name: str) -> bool:
    """Return whether a gang no longer waits for the autoscaler, although equivalent gangs may.

    That is so if it got no nodes, or if its victims already have notice of eviction.
    """
    notices = state.notices
    return state.node_supply.autoscaled and (
        name in notices.postponed or name in notices.from_earlier_passes or name in state.node_supply.unserved
    )


def find_node_groups_to_request(state: StateView, pending: gangs.Gang) -> dict[NodeGroup, int]:
    """Return the node groups in which a gang needs new nodes, each with the devices that a new node must have at least.

    If none of its pods lack nodes, all their groups are returned, with `NodeGroup.fits` set.
    """
    lacking = list(find_requests_lacking_nodes(state, state.snapshot, pending))
    pods = sorted(lacking or _count_device_pods_by_request(pending), key=lambda pod: -pod.gpus)
    return {replace(NodeGroup.from_pod_request(pod), fits=not lacking): max(1, pod.gpus) for pod in pods}


def find_requests_lacking_nodes(
    state: StateView, free: snapshots.Snapshot, pending: gangs.Gang
) -> Iterator[requests.PodRequest]:
    """Yield the requests of which not all pods fit in `free`, even if each could take any node."""
    for pod, count in _count_device_pods_by_request(pending).items():
        if node_capacity.pod_count_upper_bound_by_node(free, pod, state.scoring.compile_request).sum() < count:
            yield pod


def uses_autoscaled_node_type(state: StateView, placement: placements.Placement) -> bool:
    """Return whether a placement has nodes of a kind that the autoscaler adds.

    A gang declines no such placement: the autoscaler takes it for enough, and keeps its nodes for the pending pods.
    """
    models = state.node_supply.elastic_models
    return bool(models) and any(
        model in models
        for model, _ in cluster_models.allocated_milli_by_model(state.scoring.topology, placement.grants)
    )


def _count_device_pods_by_request(gang: gangs.Gang) -> Counter[requests.PodRequest]:
    """Count a gang's pods with devices by their requests."""
    pods = Counter[requests.PodRequest]()
    for role in gang.roles:
        if role.request.gpus or role.request.accelerators:
            pods[role.request] += role.count
    return pods
