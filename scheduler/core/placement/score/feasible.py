"""The filter that precedes every scoring rule: which nodes can fit one pod."""

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import requests
from scheduler.core.placement.feasibility import device_capacity, partitions
from scheduler.core.snapshot import demands, snapshots


def feasible(s: snapshots.Snapshot, w: demands.Demand, nodes: NDArray[np.int64]) -> NDArray[np.bool_]:
    """Return for each of `nodes` whether one pod fits there now, devices and all, shape (n,).

    Whatever this reads for a pod of only whole GPUs, CPU and memory must be part of the keys of `known_costs`.
    """
    ok = s.up[nodes] & (s.pods_free[nodes] >= 1)
    if w.cpu_milli:  # Free CPU is negative on a node that resized pods have overcommitted.
        ok &= s.cpu_free[nodes] >= w.cpu_milli
    if w.memory_mib:
        ok &= s.memory_free[nodes] >= w.memory_mib
    if w.nics:
        ok &= np.bitwise_count(w.suiting_nics(s.nic_mask, nodes)) >= w.nics
    for kind, count in w.request.accelerators:
        free = s.accelerators_free.get(kind)
        ok &= np.zeros(len(nodes), np.bool_) if free is None else free[nodes] >= count
    for name, amount in w.request.resources:
        ok &= s.resource_free(name)[nodes] >= amount
    if w.groups is not None:
        ok &= device_capacity.sets_that_fit(s, w, nodes) >= 1
    if w.parts:
        ok &= device_capacity.devices_that_fit(s, w, nodes) >= 1
    match w.kind:
        case requests.RequestKind.CPU if w.admitted is not None:
            ok &= w.eligible[nodes] > 0
        case requests.RequestKind.WHOLE:
            ok &= np.bitwise_count(s.free_mask[nodes] & w.eligible[nodes]) >= w.gpus
        case requests.RequestKind.SHARE:
            ok &= fits_share(s, w, nodes).any(axis=1)
        case requests.RequestKind.MIG:
            ok &= _partitions(s, w, nodes) >= w.gpus
    return np.asarray(ok)


def fits_share(s: snapshots.Snapshot, w: demands.Demand, nodes: NDArray[np.int64]) -> NDArray[np.bool_]:
    """Return which GPUs of `nodes` can take the pod's share, shape (n, G)."""
    return usable(w, nodes, s.gpu_free.shape[1]) & (s.free_for(w.request.sharing, nodes) >= w.gpu_milli)


def usable(w: demands.Demand, nodes: NDArray[np.int64], width: int) -> NDArray[np.bool_]:
    """Expand the eligible-GPU masks of `nodes` into a Boolean matrix of shape (n, width)."""
    bits = w.eligible[nodes, None] >> np.arange(width, dtype=np.uint32)[None, :] & np.uint32(1)
    return bits.astype(np.bool_)


def _partitions(s: snapshots.Snapshot, w: demands.Demand, nodes: NDArray[np.int64]) -> NDArray[np.int64]:
    """Count the MIG instances that still fit, in the best order of placing them."""
    used = s.slices_used[nodes]
    able = usable(w, nodes, used.shape[1]) & ((s.gpu_free[nodes] == snapshots.FULL) | (used != 0))
    capacity = partitions.capacity_left(w, s.topology.shape[nodes], used)
    return np.asarray(np.where(able, capacity, 0).sum(axis=1, dtype=np.int64))
