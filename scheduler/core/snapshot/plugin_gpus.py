"""Assigns nominal GPU indices on device-plugin nodes, where only the kubelet knows which GPUs a pod really has.

On such a node only the size of a grant's mask matters. The engine chooses free indices for the pods that it places.
Pods that are already running arrive with an arbitrary mask of the right size, which this module remaps to free indices.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace

from scheduler.core.model import plugin_resources
from scheduler.core.snapshot import snapshots


def uses_device_plugin_devices(snapshot: snapshots.Snapshot, grant: snapshots.Grant) -> bool:
    """Return whether the devices allocated to a pod come from a device plugin rather than a DRA driver."""
    has_devices = grant.mask or grant.accelerators
    return bool(has_devices) and plugin_resources.is_device_plugin_node(snapshot.topology.nodes[grant.node])


def renumber_device_plugin_gpus(snapshot: snapshots.Snapshot, grant: snapshots.Grant) -> snapshots.Grant:
    """Renumber a pod's GPUs to free indices on a device-plugin node, where only their count is known.

    An allocation on any other node is returned unchanged.
    """
    if not (grant.mask and uses_device_plugin_devices(snapshot, grant)):
        return grant
    return _renumber_to_lowest_free_gpus(grant, _unallocated_gpu_mask(snapshot, grant.node))


def renumber_all_device_plugin_gpus(
    snapshot: snapshots.Snapshot, grants: Sequence[snapshots.Grant], gpus_being_released: Callable[[int], int]
) -> tuple[snapshots.Grant, ...]:
    """Renumber the pods' GPUs on device-plugin nodes, where only their count is known, to distinct free indices.

    Parameters
    ----------
    gpus_being_released : callable
        Given a node's index, returns the mask of allocated GPUs that count as free because their pods will give them
        up.
    """
    free: dict[int, int] = {}
    moved = list(grants)
    for rank, grant in enumerate(grants):
        if grant.mask and uses_device_plugin_devices(snapshot, grant):
            if grant.node not in free:
                free[grant.node] = _unallocated_gpu_mask(snapshot, grant.node) | gpus_being_released(grant.node)
            moved[rank] = _renumber_to_lowest_free_gpus(grant, free[grant.node])
            free[grant.node] &= ~moved[rank].mask
    return tuple(moved)


def uses_taken_device_plugin_gpus(snapshot: snapshots.Snapshot, grants: Iterable[snapshots.Grant]) -> bool:
    """Return whether any of these pod allocations on a device-plugin node uses GPU indices that are no longer free.

    The indices are only nominal there, and other pods may have been renumbered to them in the meantime.
    """
    with_gpus = (grant for grant in grants if grant.mask and uses_device_plugin_devices(snapshot, grant))
    return any(grant.mask & ~int(snapshot.free_mask[grant.node]) for grant in with_gpus)


def _unallocated_gpu_mask(snapshot: snapshots.Snapshot, node: int) -> int:
    """Return the mask of a node's unallocated GPUs, even if the node is unschedulable."""
    return sum(1 << gpu for gpu, left in enumerate(snapshot.gpu_free[node].tolist()) if left == snapshots.FULL)


def _renumber_to_lowest_free_gpus(grant: snapshots.Grant, free_gpu_mask: int) -> snapshots.Grant:
    """Renumber a pod's GPUs to the lowest indices in `free_gpu_mask`. If too few are free, the result will not fit."""
    count = grant.mask.bit_count()
    indices = sorted(range(max(count, free_gpu_mask.bit_length())), key=lambda gpu: not free_gpu_mask >> gpu & 1)
    return replace(grant, mask=sum(1 << gpu for gpu in indices[:count]), order=())
