"""The cluster's free resources, as a few integer arrays.

Only this module and `bulk` change the arrays. Resources are allocated and freed as a `Grant`, so freeing exactly undoes
allocating. Every change stamps its node with a new version, so that caches reread only the changed nodes.
"""

from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any, cast

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import devices
from scheduler.core.snapshot import nic_masks, topologies

FULL = devices.WHOLE_GPU_MILLI


class InvariantError(AssertionError):
    """The accounting of free and allocated resources is inconsistent. This is always a scheduler bug, never bad input."""


@dataclass(frozen=True, slots=True)
class Grant:
    """The node, devices and other resources allocated to one pod.

    Attributes
    ----------
    node : int
        The node's row.
    mask : int
        One bit for each GPU used: whole GPUs, the shared GPU, or the GPUs that carry the partitions.
    milli : int
        The thousandths allocated of each GPU in `mask`, or 0 for partitions.
    partitions : tuple of (int, int)
        ``(GPU, slice mask)`` of every MIG partition.
    order : tuple of int
        The GPUs in rank order inside the pod, along the best ring. Empty means ascending.
    nic_mask : int
        One bit for each allocated NIC.
    pods : int
        Pod slots: 1, or 0 for extra resources of a pod that is counted elsewhere.
    resources : tuple of (str, int)
        Other countable node resources, such as extended resources.
    sharing : str
        The sharing mode of its shares, as in `PodRequest`.
    """

    node: int
    mask: int = 0
    milli: int = 0
    cpu_milli: int = 0
    memory_mib: int = 0
    partitions: tuple[tuple[int, int], ...] = ()
    order: tuple[int, ...] = ()
    nic_mask: int = 0
    accelerators: tuple[tuple[str, int], ...] = ()
    pods: int = 1
    resources: tuple[tuple[str, int], ...] = ()
    sharing: str = ""

    @property
    def gpus(self) -> tuple[int, ...]:
        """The indices of the pod's GPUs in the order of its local ranks, or ascending if no order was chosen."""
        return self.order or _bit_positions_in_mask(self.mask)

    @property
    def gpu_milli(self) -> int:
        """Return the allocated milli-GPUs. Each memory slice of a MIG partition counts as an eighth of a GPU."""
        milli = self.milli * self.mask.bit_count()
        return milli + 125 * sum(slices.bit_count() for _, slices in self.partitions) if self.partitions else milli

    def copy_for_node(self, node: int) -> Grant:
        """Return a copy of this pod allocation for another node.

        This bypasses the frozen constructor, which is six times slower and took a third of the time to place a large
        gang.
        """
        copy: Any = _UnfrozenGrant()
        copy.node, copy.mask, copy.milli, copy.partitions = node, self.mask, self.milli, self.partitions
        copy.cpu_milli, copy.memory_mib, copy.pods = self.cpu_milli, self.memory_mib, self.pods
        copy.order, copy.nic_mask = self.order, self.nic_mask
        copy.accelerators, copy.resources, copy.sharing = self.accelerators, self.resources, self.sharing
        copy.__class__ = Grant
        return cast(Grant, copy)

    def __str__(self) -> str:
        """Format the pod's allocation as decision logs have since 0.1.0, omitting newer fields that are empty."""
        return repr(self).replace(", resources=()", "").replace(", sharing=''", "")


@lru_cache(maxsize=1024)
def _bit_positions_in_mask(mask: int) -> tuple[int, ...]:
    return tuple(i for i in range(mask.bit_length()) if mask >> i & 1)


class _UnfrozenGrant:
    """A mutable class with the slots of `Grant`, so that an instance can be filled in and then turned into one."""

    __slots__ = Grant.__slots__


@dataclass(slots=True, eq=False)
class Snapshot:
    """The free and allocated resources of every node.

    Attributes
    ----------
    gpu_free : ndarray of int32, shape (N, G)
        The free thousandths of each GPU, or 0 for missing, failed and partitioned GPUs.
    free_mask : ndarray of uint32, shape (N,)
        Entirely free, usable GPUs. Bit g is set exactly when ``gpu_free[n, g] == 1000`` and the node is up.
    slices_used : ndarray of uint16, shape (N, G)
        MIG memory slices (and media engine) in use.
    cpu_free, memory_free, pods_free : ndarray of int64, shape (N,)
        Negative on an overcommitted node.
    nic_mask : NicMasks, shape (N,)
        Free NICs.
    up : ndarray of bool, shape (N,)
        False for unschedulable (cordoned or failed) nodes.
    failed_gpus : ndarray of uint32, shape (N,)
    tags : ndarray of int16, shape (N, 18)
        Pod counts: column 0 for pods with shares, column k for pods with k whole GPUs, column 17 for partitions.
    free_in : ndarray of int32, shape (V,)
        The number of entirely free GPUs in each domain, maintained by `take` and `release`.
    changed : ndarray of int64, shape (N,)
        The version at which each node last changed.
    version : int
        Incremented by every change.
    resources_used : dict of name to ndarray of int64, shape (N,)
        The allocated amounts of other resources. A resource that was never allocated has no entry.
    shared : dict of sharing mode to ndarray of int32, shape (N, G)
        The thousandths that shares of each mode hold. The default mode has no entry.
    """

    topology: topologies.Topology
    gpu_free: NDArray[np.int32]
    free_mask: NDArray[np.uint32]
    slices_used: NDArray[np.uint16]
    cpu_free: NDArray[np.int64]
    memory_free: NDArray[np.int64]
    pods_free: NDArray[np.int64]
    nic_mask: nic_masks.NicMasks
    accelerators_free: dict[str, NDArray[np.int64]]
    up: NDArray[np.bool_]
    failed_gpus: NDArray[np.uint32]
    tags: NDArray[np.int16]
    free_in: NDArray[np.int32]
    changed: NDArray[np.int64]
    version: int = 0
    resources_used: dict[str, NDArray[np.int64]] = field(default_factory=dict)
    shared: dict[str, NDArray[np.int32]] = field(default_factory=dict)

    def copy(self) -> Snapshot:
        """Return an independent copy; the topology is shared."""
        return Snapshot(
            self.topology,
            self.gpu_free.copy(),
            self.free_mask.copy(),
            self.slices_used.copy(),
            self.cpu_free.copy(),
            self.memory_free.copy(),
            self.pods_free.copy(),
            self.nic_mask.copy(),
            {kind: free.copy() for kind, free in self.accelerators_free.items()},
            self.up.copy(),
            self.failed_gpus.copy(),
            self.tags.copy(),
            self.free_in.copy(),
            self.changed.copy(),
            self.version,
            {name: used.copy() for name, used in self.resources_used.items()},
            {mode: milli.copy() for mode, milli in self.shared.items()},
        )

    def free_milli_for_sharing_mode(
        self, sharing_mode: str, nodes: int | slice | NDArray[np.int64] = slice(None)
    ) -> NDArray[np.int32]:
        """Return the thousandths of each GPU of `nodes` that a fractional request with this sharing mode can use.

        It is 0 for a GPU that has shares of another mode.
        """
        free: NDArray[np.int32] = self.gpu_free[nodes]
        return (
            np.where(self.milli_used_by_other_modes(sharing_mode, nodes), 0, free)
            if sharing_mode or self.shared
            else free
        )

    def milli_used_by_other_modes(self, sharing_mode: str, nodes: int | slice | NDArray[np.int64]) -> NDArray[np.int32]:
        """Return the thousandths of each GPU of `nodes` that are used by anything but shares of this sharing mode.

        They must be freed before a share of this mode can use the GPU.
        """
        used: NDArray[np.int32] = FULL - self.gpu_free[nodes]
        if not sharing_mode:
            return sum((milli[nodes] for milli in self.shared.values()), np.zeros_like(used))
        return used - self.shared[sharing_mode][nodes] if sharing_mode in self.shared else used

    def would_mix_sharing_modes(self, grant: Grant) -> bool:
        """Return whether `grant` is a fraction of a GPU that already has shares with another sharing mode.

        `take` accepts that, because other schedulers and earlier releases allocate such claims.
        """
        return 0 < grant.milli < FULL and bool(
            self.milli_used_by_other_modes(grant.sharing, grant.node)[list(grant.gpus)].any()
        )

    def free_extra_resource_by_node(self, name: str) -> NDArray[np.int64]:
        """Return each node's free amount of a resource other than CPU, memory, pod slots and devices."""
        amounts, used = self.topology.resource_capacity_by_node(name), self.resources_used.get(name)
        return amounts if used is None else amounts - used

    @property
    def free_gpu_count(self) -> int:
        """Return the number of wholly free GPUs."""
        return self.free_in.item(0)

    def take(self, grant: Grant) -> None:
        """Mark a pod's devices and other resources as allocated.

        Raises
        ------
        InvariantError
            Something in the grant is not free; the snapshot is unchanged then.
        """
        self._raise_unless_free(grant)
        self._adjust_free_resources(grant, -1)

    def take_allowing_overcommit(self, grant: Grant) -> None:
        """Account for a running pod's resources, even if its node is unschedulable or short of non-device resources.

        Free CPU, memory and similar amounts may become negative.

        Raises
        ------
        InvariantError
            A device in the grant is not free. The occupancy is left unchanged.
        """
        up = bool(self.up[grant.node])
        if not up:
            self.set_schedulable(grant.node, True)
        try:
            if not self._are_devices_free(grant):
                raise self._build_not_free_error(grant)
            self._adjust_free_resources(grant, -1)
        finally:
            if not up:
                self.set_schedulable(grant.node, False)

    def release(self, grant: Grant) -> None:
        """Mark a pod's devices and other resources as free, exactly undoing their allocation.

        Raises
        ------
        InvariantError
            The grant was not allocated. The snapshot is left unchanged.
        """
        self._raise_unless_allocated(grant)
        self._adjust_free_resources(grant, +1)

    def set_schedulable(self, node: int, is_schedulable: bool) -> None:
        """Mark a node schedulable or unschedulable. Existing allocations are not affected."""
        self.up[node] = is_schedulable
        self._recompute_free_gpus_of_node(node)

    def is_gpu_free(self, node: int, gpu: int) -> bool:
        """Return whether a GPU is healthy and entirely unallocated."""
        return bool(self.gpu_free[node, gpu] == FULL and not self.slices_used[node, gpu])

    def set_gpu_failed(self, node: int, gpu: int, failed: bool) -> None:
        """Mark a GPU failed or repaired. It must be empty: its pods are evicted first.

        Raises
        ------
        InvariantError
            A pod still holds part of the GPU.
        """
        bit = 1 << gpu
        was_failed = bool(int(self.failed_gpus[node]) & bit)
        if failed == was_failed:
            return
        if failed and (self.gpu_free[node, gpu] != FULL or self.slices_used[node, gpu]):
            raise InvariantError(f"GPU {gpu} of {self.topology.nodes[node].name} fails while a pod holds it")
        self.gpu_free[node, gpu] = 0 if failed else FULL
        self.failed_gpus[node] = int(self.failed_gpus[node]) ^ bit
        self._recompute_free_gpus_of_node(node)

    def _raise_unless_free(self, grant: Grant) -> None:
        """Raise `InvariantError` unless a pod's allocation fits. Zero CPU or memory fits even an overcommitted node."""
        n = grant.node
        free = (
            (self.cpu_free[n] >= grant.cpu_milli or not grant.cpu_milli)
            and (self.memory_free[n] >= grant.memory_mib or not grant.memory_mib)
            and self.pods_free[n] >= grant.pods
            and all(self.free_extra_resource_by_node(name)[n] >= amount for name, amount in grant.resources)
            and self._are_devices_free(grant)
        )
        if not free or not self.up[n]:
            raise self._build_not_free_error(grant)

    def _build_not_free_error(self, grant: Grant) -> InvariantError:
        return InvariantError(f"{grant} is not free on {self.topology.nodes[grant.node].name}")

    def _are_devices_free(self, grant: Grant) -> bool:
        """Return whether the grant's GPUs or GPU fractions, MIG slices, NICs and other accelerators are all free."""
        n, whole = grant.node, grant.milli == FULL
        return (
            grant.nic_mask & ~int(self.nic_mask[n]) == 0
            and all(self._free_accelerator_count(kind, n) >= count for kind, count in grant.accelerators)
            and (not whole or grant.mask & ~int(self.free_mask[n]) == 0)
            and (whole or not grant.milli or all(self.gpu_free[n, g] >= grant.milli for g in grant.gpus))
            and self._are_mig_partitions_free(grant)
        )

    def _are_mig_partitions_free(self, grant: Grant) -> bool:
        """Return whether the grant's MIG slices are all free, on GPUs that are empty or hold only partitions."""
        used: dict[int, int] = {}
        for gpu, slices in grant.partitions:
            before = used.setdefault(gpu, int(self.slices_used[grant.node, gpu]))
            if before & slices or (not before and self.gpu_free[grant.node, gpu] != FULL):
                return False
            used[gpu] = before | slices
        return True

    def _free_accelerator_count(self, kind: str, node: int) -> int:
        """Return the number of free accelerators of a kind on `node`, or 0 if the cluster has no such kind."""
        return int(self.accelerators_free[kind][node]) if kind in self.accelerators_free else 0

    def _raise_unless_allocated(self, grant: Grant) -> None:
        n = grant.node
        machine = self.topology.nodes[n]
        is_allocated = (
            self.cpu_free[n] + grant.cpu_milli <= machine.cpu_milli
            and self.memory_free[n] + grant.memory_mib <= machine.memory_mib
            and self.pods_free[n] + grant.pods <= machine.max_pods
            and grant.nic_mask & int(self.nic_mask[n]) == 0
            and grant.nic_mask >> len(machine.nics) == 0
            and all(
                self._free_accelerator_count(kind, n) + count <= self._total_accelerator_count(kind, n)
                for kind, count in grant.accelerators
            )
            and all(self._used_extra_resource_on_node(name, n) >= amount for name, amount in grant.resources)
            and (not grant.milli or self._are_gpus_allocated(grant))
            and all(int(self.slices_used[n, gpu]) & slices == slices for gpu, slices in grant.partitions)
        )
        if not is_allocated:
            raise InvariantError(f"{grant} is not held on {machine.name}")

    def _total_accelerator_count(self, kind: str, node: int) -> int:
        """Return how many accelerators of a kind a node has."""
        return sum(a.kind == kind for a in self.topology.nodes[node].accelerators)

    def _used_extra_resource_on_node(self, name: str, node: int) -> int:
        return int(self.resources_used[name][node]) if name in self.resources_used else 0

    def _are_gpus_allocated(self, grant: Grant) -> bool:
        """Return whether the grant's thousandths are allocated on its GPUs, none being missing, failed or partitioned."""
        n = grant.node
        free, slices = self.gpu_free[n].tolist(), self.slices_used[n].tolist()
        working = self.topology.all_gpus.item(n) & ~self.failed_gpus.item(n)
        return all(working >> g & 1 and not slices[g] and FULL - free[g] >= grant.milli for g in grant.gpus)

    def _adjust_free_resources(self, grant: Grant, sign: int) -> None:
        """Add a pod's allocation to the free resources if `sign` is +1, or subtract it if `sign` is -1."""
        n = grant.node
        self.cpu_free[n] += sign * grant.cpu_milli
        self.memory_free[n] += sign * grant.memory_mib
        self.pods_free[n] += sign * grant.pods
        if grant.nic_mask:
            self.nic_mask[n] ^= grant.nic_mask
        for kind, count in grant.accelerators:
            self.accelerators_free[kind][n] += sign * count
        for name, amount in grant.resources:
            if name not in self.resources_used:
                self.resources_used[name] = np.zeros(len(self.up), dtype=np.int64)
            self.resources_used[name][n] -= sign * amount
        if grant.milli:
            for g in grant.gpus:
                self.gpu_free[n, g] += sign * grant.milli
        if grant.sharing:
            if grant.sharing not in self.shared:
                self.shared[grant.sharing] = np.zeros_like(self.gpu_free)
            self.shared[grant.sharing][n, list(grant.gpus)] -= sign * grant.milli
        for gpu, slices in grant.partitions:
            self.slices_used[n, gpu] ^= np.uint16(slices)
            self.gpu_free[n, gpu] = 0 if self.slices_used[n, gpu] else FULL
        tag = _pod_size_bucket(grant)
        if tag >= 0:
            self.tags[n, tag] -= sign
        self._recompute_free_gpus_of_node(n)

    def _recompute_free_gpus_of_node(self, node: int) -> None:
        """Recompute a node's bitmask of free GPUs and its domains' free GPU counts, and mark it as changed for caches."""
        mask = 0
        if self.up[node]:
            for g, free in enumerate(self.gpu_free[node].tolist()):
                mask |= (free == FULL) << g
        difference = mask.bit_count() - self.free_mask.item(node).bit_count()
        self.free_mask[node] = mask
        if difference:
            parent = self.topology.tree.parent
            vertex = self.topology.tree.vertex.item(node)
            while vertex >= 0:
                self.free_in[vertex] += difference
                vertex = parent.item(vertex)
        self.version += 1
        self.changed[node] = self.version


TAG_COLUMNS = 18
TAG_PARTITION = 17


def _pod_size_bucket(grant: Grant) -> int:
    """Return the bucket in which a pod is counted on its node: its number of whole GPUs.

    It is 0 for a fraction of a GPU, `TAG_PARTITION` for MIG partitions, and -1 for a pod without GPUs.
    """
    if grant.partitions:
        return TAG_PARTITION
    if not grant.mask:
        return -1
    return grant.mask.bit_count() if grant.milli == FULL else 0


def empty(fleet: topologies.Topology) -> Snapshot:
    """Return a new snapshot in which all resources are free and all nodes are schedulable."""
    return _cached_empty_snapshot(fleet).copy()


@lru_cache(maxsize=4)
def _cached_empty_snapshot(fleet: topologies.Topology) -> Snapshot:
    nodes, width = len(fleet.nodes), fleet.width
    gpu_free = np.where(np.arange(width)[None, :] < fleet.gpus[:, None], FULL, 0).astype(np.int32)
    return Snapshot(
        topology=fleet,
        gpu_free=gpu_free,
        free_mask=fleet.all_gpus.copy(),
        slices_used=np.zeros((nodes, width), dtype=np.uint16),
        cpu_free=fleet.cpu_milli.copy(),
        memory_free=fleet.memory_mib.copy(),
        pods_free=fleet.max_pods.copy(),
        nic_mask=nic_masks.of_networks(fleet).copy(),
        accelerators_free={kind: count.copy() for kind, count in fleet.accelerators.items()},
        up=np.ones(nodes, dtype=np.bool_),
        failed_gpus=np.zeros(nodes, dtype=np.uint32),
        tags=np.zeros((nodes, TAG_COLUMNS), dtype=np.int16),
        free_in=fleet.tree.sum_by_domain(fleet.gpus.astype(np.int64)).astype(np.int32),
        changed=np.zeros(nodes, dtype=np.int64),
    )


def check_same_occupancy(snapshot: Snapshot, other: Snapshot) -> None:
    """Check that two snapshots of one topology have the same occupancy, ignoring their versions.

    Raises
    ------
    InvariantError
        The snapshots differ. The message names the first array and node that do.
    """
    for name in _ARRAYS:
        mine, theirs = getattr(snapshot, name), getattr(other, name)
        if not np.array_equal(mine, theirs):
            row = int(np.argwhere(mine != theirs)[0][0])
            raise InvariantError(f"{name}[{row}] is {mine[row]}, the gangs' grants make it {theirs[row]}")
    for kind, free in snapshot.accelerators_free.items():
        if not np.array_equal(free, other.accelerators_free[kind]):
            raise InvariantError(f"free {kind} accelerators are not what the gangs' grants leave")
    for name in sorted(snapshot.resources_used.keys() | other.resources_used.keys()):
        if not np.array_equal(snapshot.free_extra_resource_by_node(name), other.free_extra_resource_by_node(name)):
            raise InvariantError(f"free {name} is not what the gangs' grants leave")
    for mode in sorted(snapshot.shared.keys() | other.shared.keys()):
        if np.any(snapshot.shared.get(mode, 0) != other.shared.get(mode, 0)):
            raise InvariantError(f"the shares with {mode} are not those of the gangs' grants")


_ARRAYS = (
    "gpu_free",
    "free_mask",
    "slices_used",
    "cpu_free",
    "memory_free",
    "pods_free",
    "nic_mask",
    "up",
    "failed_gpus",
    "tags",
    "free_in",
)
