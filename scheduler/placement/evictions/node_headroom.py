"""How many pods one node holds without some of its gangs, for many sets of gangs at once and without a copy of the snapshot."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from functools import cache

import numpy as np

from scheduler.model import requests
from scheduler.placement.evictions import victim_search
from scheduler.placement.feasibility import device_capacity, domain_capacity, partitions
from scheduler.snapshot import demands, snapshots

Ints = domain_capacity.Ints


@dataclass(frozen=True, slots=True, eq=False)
class NodeRoom:
    """One node, as one request sees it.

    Attributes
    ----------
    turns : ndarray of int64, shape (H,)
        The gangs that hold something here, by their positions among all that may leave.
    milli, slices : ndarray of int64, shape (H, G)
        What each of them has of each GPU.
    amounts : ndarray of int64, shape (H, R)
        What each has of the other things that the request asks for: pod slots, CPU, memory and so on.
    free, each : ndarray of int64, shape (R,)
        How much of these is free, and how much one pod needs.
    most : int
        Pods that fit when all gangs have left. That covers what is not counted here, such as taints.
    """

    snapshot: snapshots.Snapshot
    pod: demands.Demand
    row: int
    turns: Ints
    milli: Ints
    slices: Ints
    amounts: Ints
    free: Ints
    each: Ints
    most: int

    def pods(self, sets: Ints) -> Ints:
        """Return at most how many pods fit without each set: a row of H numbers, 1 for a gang that leaves."""
        others = ((self.free + sets @ self.amounts) // self.each).min(axis=1)
        return np.asarray(np.maximum(0, np.minimum(self.by_gpus(sets), others)))

    def by_gpus(self, sets: Ints) -> Ints:
        """Return the pods that the GPUs alone allow without each set."""
        snapshot, pod, row = self.snapshot, self.pod, self.row
        if pod.kind is requests.RequestKind.CPU:
            return np.full(len(sets), self.most)
        cut = snapshot.slices_used[row].astype(np.int64)
        used = cut - sets @ self.slices
        free = np.where((cut > 0) & (used == 0), snapshots.FULL, snapshot.gpu_free[row] + sets @ self.milli)
        if pod.parts:
            fit = device_capacity.parts_that_fit(free // pod.gpu_milli, pod, slice(row, row + 1))
            return np.minimum(fit.astype(np.int64), self.most)
        usable = device_capacity.usable_gpus(pod, snapshot.topology.width, slice(row, row + 1))
        if pod.kind is requests.RequestKind.MIG:
            tables = partitions.room_by_gpu(pod.layouts[snapshot.topology.shape[row]], len(cut))
            room = tables[np.arange(len(cut)), used]
            places = np.where((used > 0) | (free == snapshots.FULL), room, 0)
        else:
            places = free // pod.gpu_milli
        return np.asarray(np.minimum((places * usable).sum(axis=1) // pod.gpus, self.most))


@cache
def every_set(size: int) -> Ints:
    """Return all sets of so many members; the bits of a row's number say who is in it."""
    return np.arange(1 << size)[:, None] >> np.arange(size) & 1


def of(
    snapshot: snapshots.Snapshot,
    pod: demands.Demand,
    movable: Sequence[victim_search.Running],
    rows: Collection[int],
    most: device_capacity.Counts,
) -> list[NodeRoom]:
    """Return those of some nodes on which gangs may leave; `most` has the pods of every node when all have left."""
    held: dict[int, dict[int, list[snapshots.Grant]]] = {row: {} for row in sorted(rows)}
    for turn, holder in enumerate(movable):
        for grant in holder.grants:
            if grant.node in held:
                held[grant.node].setdefault(turn, []).append(grant)
    return [_room(snapshot, pod, row, there, int(most[row])) for row, there in held.items() if there]


def _room(
    snapshot: snapshots.Snapshot, pod: demands.Demand, row: int, there: dict[int, list[snapshots.Grant]], most: int
) -> NodeRoom:
    names = [name for name, _ in pod.request.resources]
    each = np.array([1, pod.cpu_milli, pod.memory_mib, pod.nics, *(amount for _, amount in pod.request.resources)])
    free = [snapshot.pods_free[row], snapshot.cpu_free[row], snapshot.memory_free[row]]
    free += [int(snapshot.nic_mask[row]).bit_count(), *(snapshot.resource_free(name)[row] for name in names)]
    milli, slices = np.zeros((2, len(there), snapshot.topology.width), dtype=np.int64)
    amounts = np.zeros((len(there), len(each)), dtype=np.int64)
    for place, grants in enumerate(there.values()):
        for grant in grants:
            milli[place, list(grant.gpus)] += grant.milli
            for gpu, mask in grant.partitions:
                slices[place, gpu] |= mask
            more = (dict(grant.resources).get(name, 0) for name in names)
            amounts[place] += (grant.pods, grant.cpu_milli, grant.memory_mib, grant.nic_mask.bit_count(), *more)
    asked, turns = each > 0, np.array(list(there))
    return NodeRoom(
        snapshot, pod, row, turns, milli, slices, amounts[:, asked], np.array(free)[asked], each[asked], most
    )
