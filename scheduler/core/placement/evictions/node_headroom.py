"""Counts the pods that fit on a node after evictions, for many victim sets at once and without copying the snapshot."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from functools import cache

import numpy as np

from scheduler.core.model import requests
from scheduler.core.placement.evictions import victim_search
from scheduler.core.placement.feasibility import device_capacity, domain_capacity, partitions
from scheduler.core.snapshot import demands, snapshots

Ints = domain_capacity.Ints


@dataclass(frozen=True, slots=True, eq=False)
class NodeHeadroom:
    """One node's free resources and those held by each candidate victim, as far as one pod request needs them.

    Attributes
    ----------
    victim_indices : ndarray of int64, shape (H,)
        The gangs on this node, as indices into the list of all candidate victims.
    milli, slices : ndarray of int64, shape (H, G)
        Each gang's milli-GPUs and MIG slices on each GPU.
    amounts : ndarray of int64, shape (H, R)
        Each gang's use of the other requested resources: pod slots, CPU, memory and so on.
    free, each : ndarray of int64, shape (R,)
        The free amounts of those resources, and the amounts that one pod needs.
    most : int
        The pods that fit if all candidates are evicted. This covers constraints not counted here, such as taints.
    other_modes : ndarray of int64, shape (H, G), optional
        The part of `milli` whose sharing mode differs from the pod's.
    """

    snapshot: snapshots.Snapshot
    pod: demands.CompiledRequest
    row: int
    victim_indices: Ints
    milli: Ints
    slices: Ints
    amounts: Ints
    free: Ints
    each: Ints
    most: int
    other_modes: Ints | None = None

    def max_pods_after_evictions(self, victim_sets: Ints) -> Ints:
        """Return an upper bound on the pods that fit after evicting each set. A row of `victim_sets` has 1 for each victim."""
        others = ((self.free + victim_sets @ self.amounts) // self.each).min(axis=1)
        return np.asarray(np.maximum(0, np.minimum(self.pods_fitting_gpus_after_evictions(victim_sets), others)))

    def pods_fitting_gpus_after_evictions(self, victim_sets: Ints) -> Ints:
        """Return how many pods fit after evicting each victim set, considering only GPUs."""
        snapshot, pod, row = self.snapshot, self.pod, self.row
        if pod.kind is requests.RequestKind.CPU:
            return np.full(len(victim_sets), self.most)
        cut = snapshot.slices_used[row].astype(np.int64)
        used = cut - victim_sets @ self.slices
        free = np.where((cut > 0) & (used == 0), snapshots.FULL, snapshot.gpu_free[row] + victim_sets @ self.milli)
        if pod.kind is requests.RequestKind.SHARE and self.other_modes is not None:
            has_blocking_share = (
                snapshot.milli_used_by_other_modes(pod.request.sharing, row) > victim_sets @ self.other_modes
            )
            free = np.where(has_blocking_share & (free < snapshots.FULL), 0, free)
        if pod.parts:
            fit = device_capacity.count_fitting_multi_selector_pods(free // pod.gpu_milli, pod, slice(row, row + 1))
            return np.minimum(fit.astype(np.int64), self.most)
        usable = device_capacity.eligible_gpu_matrix(pod, snapshot.topology.width, slice(row, row + 1))
        if pod.kind is requests.RequestKind.MIG:
            tables = partitions.tabulate_fitting_instances_by_gpu(pod.layouts[snapshot.topology.shape[row]], len(cut))
            headroom = tables[np.arange(len(cut)), used]
            places = np.where((used > 0) | (free == snapshots.FULL), headroom, 0)
        else:
            places = free // pod.gpu_milli
        return np.asarray(np.minimum((places * usable).sum(axis=1) // pod.gpus, self.most))


@cache
def all_subsets_matrix(size: int) -> Ints:
    """Return all subsets of `size` items as a 0/1 matrix, in which row i holds the bits of i."""
    return np.arange(1 << size)[:, None] >> np.arange(size) & 1


def build_node_headrooms(
    snapshot: snapshots.Snapshot,
    pod: demands.CompiledRequest,
    candidates: Sequence[victim_search.CandidateVictim],
    node_indices: Collection[int],
    max_pods_by_node: device_capacity.Counts,
) -> list[NodeHeadroom]:
    """Tabulate the free resources, and those of each candidate victim, for each given node that runs a candidate.

    `max_pods_by_node` gives the pods that fit on each node if all those gangs are evicted.
    """
    grants_by_node: dict[int, dict[int, list[snapshots.Grant]]] = {row: {} for row in sorted(node_indices)}
    for turn, holder in enumerate(candidates):
        for grant in holder.grants:
            if grant.node in grants_by_node:
                grants_by_node[grant.node].setdefault(turn, []).append(grant)
    return [
        _build_headroom_of_node(snapshot, pod, row, there, int(max_pods_by_node[row]))
        for row, there in grants_by_node.items()
        if there
    ]


def _build_headroom_of_node(
    snapshot: snapshots.Snapshot,
    pod: demands.CompiledRequest,
    node_index: int,
    grants_by_victim: dict[int, list[snapshots.Grant]],
    max_pods: int,
) -> NodeHeadroom:
    """Tabulate one node's free resources and those of its candidate victims."""
    names = [name for name, _ in pod.request.resources]
    each = np.array([1, pod.cpu_milli, pod.memory_mib, pod.nics, *(amount for _, amount in pod.request.resources)])
    free = [snapshot.pods_free[node_index], snapshot.cpu_free[node_index], snapshot.memory_free[node_index]]
    free += [
        int(snapshot.nic_mask[node_index]).bit_count(),
        *(snapshot.free_extra_resource_by_node(name)[node_index] for name in names),
    ]
    milli, other_modes, slices = np.zeros((3, len(grants_by_victim), snapshot.topology.width), dtype=np.int64)
    amounts = np.zeros((len(grants_by_victim), len(each)), dtype=np.int64)
    for place, grants in enumerate(grants_by_victim.values()):
        for grant in grants:
            milli[place, list(grant.gpus)] += grant.milli
            if grant.sharing != pod.request.sharing:
                other_modes[place, list(grant.gpus)] += grant.milli
            for gpu, mask in grant.partitions:
                slices[place, gpu] |= mask
            more = (dict(grant.resources).get(name, 0) for name in names)
            amounts[place] += (grant.pods, grant.cpu_milli, grant.memory_mib, grant.nic_mask.bit_count(), *more)
    asked, turns = each > 0, np.array(list(grants_by_victim))
    return NodeHeadroom(
        snapshot,
        pod,
        node_index,
        turns,
        milli,
        slices,
        amounts[:, asked],
        np.array(free)[asked],
        each[asked],
        max_pods,
        other_modes,
    )
