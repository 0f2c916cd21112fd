"""The GPUs of a device plugin are interchangeable: a grant's mask says how many it holds, and the kubelet knows which.

The engine chooses free indices for the pods that it places. Pods that run already come with any mask of the right size, and
are moved to free indices here.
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
    """Return a grant with as many free GPUs as its node has for it; any other node's grant as it is."""
    if not (grant.mask and are_on_plugin_node(snapshot, grant)):
        return grant
    return _moved(grant, _free(snapshot, grant.node))


def all_on_free(
    snapshot: snapshots.Snapshot, grants: Sequence[snapshots.Grant], yielding: Callable[[int], int]
) -> tuple[snapshots.Grant, ...]:
    """Return grants with free GPUs, no two with the same.

    Parameters
    ----------
    yielding : callable
        Returns for the row of a node the mask of the GPUs whose holders will step aside.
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
    """Return whether some grants have indices that are held: other holders have moved there since these were chosen."""
    with_gpus = (grant for grant in grants if grant.mask and are_on_plugin_node(snapshot, grant))
    return any(grant.mask & ~int(snapshot.free_mask[grant.node]) for grant in with_gpus)


def _free(snapshot: snapshots.Snapshot, row: int) -> int:
    """Return the mask of the GPUs that nobody holds, also on a node that is down."""
    return sum(1 << gpu for gpu, left in enumerate(snapshot.gpu_free[row].tolist()) if left == snapshots.FULL)


def _moved(grant: snapshots.Grant, free: int) -> snapshots.Grant:
    """Return a grant with the first free indices. Where these are too few it keeps its size, and so does not fit."""
    count = grant.mask.bit_count()
    indices = sorted(range(max(count, free.bit_length())), key=lambda gpu: not free >> gpu & 1)
    return replace(grant, mask=sum(1 << gpu for gpu in indices[:count]), order=())
