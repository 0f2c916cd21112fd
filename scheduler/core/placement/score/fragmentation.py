"""How much free GPU the target workload could not use: FGD's fragmentation, in exact integers.

F_n(m), the free GPU of node n that a pod like m can't use, is summed over the target weighted by integer counts rather
than probabilities, so that equal states have equal values on every machine and no rounding hides a difference.
Source: Weng et al., "Beware of Fragmentation", ATC'23, and its simulator's semantics.
"""

from dataclasses import dataclass, field, replace

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import requests
from scheduler.core.placement.pricing import targets
from scheduler.core.snapshot import topologies

type Ints = NDArray[np.int64]

CHUNK = 1 << 21
"""The maximum number of elements in a temporary array."""


@dataclass(frozen=True, slots=True, eq=False)
class FragmentationMeasure:
    """The expected workload as arrays, for computing how much of each node's free GPU capacity it cannot use.

    Attributes
    ----------
    cpu, milli, gpus, count : ndarray of int64, shape (M,)
        The request and the pod count of each kind of pod. MIG requests are omitted, because they have no milli-GPUs.
    access : ndarray of bool, shape (M, N)
        Whether that kind of pod requests GPUs and accepts the node's model.
    total : int
        The total pod count. Fragmentation values are milli-GPUs times this number.
    """

    cpu: Ints
    milli: Ints
    gpus: Ints
    count: Ints
    access: NDArray[np.bool_]
    total: int
    _sizes: tuple[Ints, Ints] = field(init=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "_sizes", np.unique(self.milli, return_inverse=True))

    def with_pods_reduced_to_one_gpu(self) -> FragmentationMeasure:
        """Return the measure for a workload in which each pod of several GPUs requests one, with its share of the CPU."""
        return replace(self, cpu=self.cpu // np.maximum(self.gpus, 1), gpus=np.minimum(self.gpus, 1))

    def unusable_gpu_capacity(self, gpu_free: Ints, cpu_free: Ints, nodes: Ints) -> Ints:
        """Return each node's free GPU capacity that the expected pods cannot use, in milli-GPUs times `total`.

        Parameters
        ----------
        gpu_free : ndarray of int64, shape (n, G)
        cpu_free, nodes : ndarray of int64, shape (n,)
            The node rows determine which expected pods may run there.
        """
        step = max(1, CHUNK // max(1, len(self.cpu) * gpu_free.shape[1]))
        if len(nodes) <= step:
            return self._unusable_capacity_of_chunk(gpu_free, cpu_free, nodes)
        values = np.zeros(len(nodes), dtype=np.int64)
        for low in range(0, len(nodes), step):
            part = slice(low, low + step)
            values[part] = self._unusable_capacity_of_chunk(gpu_free[part], cpu_free[part], nodes[part])
        return values

    def increase_after_allocation(
        self, gpu_free: Ints, cpu_free: Ints, gpu_after: Ints, cpu_after: Ints, nodes: Ints
    ) -> Ints:
        """Return by how much each candidate allocation increases a node's free GPU capacity that expected pods cannot use.

        Parameters
        ----------
        gpu_free : ndarray of int64, shape (n, G)
        gpu_after : ndarray of int64, shape (n, W, G)
            The GPUs after each of W candidate allocations.
        cpu_free, cpu_after, nodes : ndarray of int64, shape (n,)

        Returns
        -------
        ndarray of int64, shape (n, W)
        """
        states_per_node = gpu_after.shape[1] + 1
        states = np.concatenate([gpu_after, gpu_free[:, None, :]], axis=1).reshape(-1, gpu_free.shape[1])
        cpu = np.repeat(cpu_after, states_per_node)
        cpu[states_per_node - 1 :: states_per_node] = cpu_free
        unusable = self.unusable_gpu_capacity(states, cpu, np.repeat(nodes, states_per_node)).reshape(
            -1, states_per_node
        )
        return unusable[:, :-1] - unusable[:, -1:]

    def _unusable_capacity_of_chunk(self, gpu_free: Ints, cpu_free: Ints, nodes: Ints) -> Ints:
        """Compute `unusable_gpu_capacity` for few enough nodes that the temporary arrays stay small."""
        sizes, of_kind = self._sizes  # Most kinds differ only in CPU or in their number of GPUs.
        by_gpu = np.ascontiguousarray(gpu_free.T)
        enough = by_gpu >= sizes[:, None, None]
        slivers = (by_gpu * ~enough).sum(axis=1)[of_kind]
        fits = enough.sum(axis=1)[of_kind] >= self.gpus[:, None]
        fits &= self.access[:, nodes] & (self.cpu[:, None] <= cpu_free)
        wasted = np.where(fits, slivers, by_gpu.sum(axis=0))
        return np.asarray(self.count @ wasted)


def compile_fragmentation_measure(
    fleet: topologies.Topology, expected_workload: targets.TargetWorkload
) -> FragmentationMeasure:
    """Compile the expected workload for a topology, merging equal requests and omitting MIG requests."""
    counts: dict[requests.PodRequest, int] = {}
    for item in expected_workload.items:
        if item.pod.kind is not requests.RequestKind.MIG:
            counts[item.pod] = counts.get(item.pod, 0) + item.count
    pods = sorted(counts)
    models = [name or "" for name in topologies.first_gpu_model_by_node_shape(fleet)]
    access = [[name in p.gpu_models if p.gpu_models else p.gpus > 0 for name in models] for p in pods]
    return FragmentationMeasure(
        cpu=np.array([p.cpu_milli for p in pods], dtype=np.int64),
        milli=np.array([p.gpu_milli if p.gpus else 0 for p in pods], dtype=np.int64),
        gpus=np.array([p.gpus for p in pods], dtype=np.int64),
        count=np.array([counts[p] for p in pods], dtype=np.int64),
        access=np.array(access, dtype=np.bool_).reshape(len(pods), len(models))[:, fleet.shape],
        total=sum(counts.values()),
    )


def free_milli_after_whole_gpus(gpu_free: Ints, milli_per_gpu: int, gpus: int) -> Ints:
    """Return the free thousandths of each node's GPUs after a pod takes `gpus` whole GPUs there, lowest index first.

    Parameters
    ----------
    gpu_free : ndarray of int64, shape (n, G)

    Returns
    -------
    ndarray of int64, shape (n, G)
        Unchanged for pods without GPUs; nodes with too few free GPUs lose those that they have.
    """
    if not gpus:
        return gpu_free
    free = gpu_free == milli_per_gpu
    taken = free & (np.cumsum(free, axis=1) <= gpus)
    return np.where(taken, 0, gpu_free)


def free_milli_after_share(gpu_free: Ints, share_milli: int) -> Ints:
    """Return the free milli-GPUs that result from putting a share on each GPU of each node, shape (n, G, G)."""
    width = gpu_free.shape[1]
    return gpu_free[:, None, :] - share_milli * np.eye(width, dtype=np.int64)[None, :, :]
