"""Assigns nominal GPU indices on device-plugin nodes, where only the kubelet knows which GPUs a pod really has.

On such a node only the size of a grant's mask matters. The engine chooses free indices for the pods that it places.
Pods that are already running arrive with an arbitrary mask of the right size, which this module remaps to free indices.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace

from scheduler.model import plugin_resources
from scheduler.snapshot import snapshots


def are_on_plugin_node(snapshot: snapshots.Snapshot, grant: snapshots.Grant) -> bool:
    """Return whether a grant has devices of a device plugin."""
    has_devices = grant.mask or grant.accelerators
    return bool(has_devices) and plugin_resources.is_plugin_node(snapshot.topology.nodes[grant.node])


def on_free(snapshot: snapshots.Snapshot, grant: snapshots.Grant) -> snapshots.Grant:
    """Remap a grant on a device-plugin node to free GPU indices. Return any other grant unchanged."""
    if not (grant.mask and are_on_plugin_node(snapshot, grant)):
        return grant
    return _moved(grant, _free(snapshot, grant.node))


def all_on_free(
    snapshot: snapshots.Snapshot, grants: Sequence[snapshots.Grant], yielding: Callable[[int], int]
) -> tuple[snapshots.Grant, ...]:
    """Remap the grants on device-plugin nodes to free GPU indices that do not overlap.

    Parameters
    ----------
    yielding : callable
        Given a node's row, returns the mask of allocated GPUs that count as free because their holders will give them
        up.
    """
    free: dict[int, int] = {}
    moved = list(grants)
    for rank, grant in enumerate(grants):
        if grant.mask and are_on_plugin_node(snapshot, grant):
            if grant.node not in free:
                free[grant.node] = _free(snapshot, grant.node) | yielding(grant.node)
            moved[rank] = _moved(grant, free[grant.node])
            free[grant.node] &= ~moved[rank].mask
    return tuple(moved)


def overlap(snapshot: snapshots.Snapshot, grants: Iterable[snapshots.Grant]) -> bool:
    """Return whether any grant on a device-plugin node uses GPU indices that are no longer free.

    That happens when other pods were remapped to the indices after the grants were chosen.
    """
    with_gpus = (grant for grant in grants if grant.mask and are_on_plugin_node(snapshot, grant))
    return any(grant.mask & ~int(snapshot.free_mask[grant.node]) for grant in with_gpus)


def _free(snapshot: snapshots.Snapshot, row: int) -> int:
    """Return the mask of a node's unallocated GPUs, even if the node is unschedulable."""
    return sum(1 << gpu for gpu, left in enumerate(snapshot.gpu_free[row].tolist()) if left == snapshots.FULL)


def _moved(grant: snapshots.Grant, free: int) -> snapshots.Grant:
    """Remap a grant to the lowest GPU indices in `free`. If too few are free, it keeps its size and will not fit."""
    count = grant.mask.bit_count()
    indices = sorted(range(max(count, free.bit_length())), key=lambda gpu: not free >> gpu & 1)
    return replace(grant, mask=sum(1 << gpu for gpu in indices[:count]), order=())
