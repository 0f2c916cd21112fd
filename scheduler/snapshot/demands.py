"""One pod request compiled against a topology: numbers instead of names."""

from collections.abc import Iterable
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from scheduler.model import devices, requests
from scheduler.snapshot import admissions, device_groups, topologies

ALL_GPUS = 0xFFFF_FFFF
"""For pods without GPUs every GPU suits; so does every NIC where none is closed."""

Layouts = tuple[tuple[int, tuple[int, ...]], ...]
"""Masks of GPUs of a node, each with the slice masks at which these have a MIG profile: static partitions may differ."""


@dataclass(frozen=True, slots=True, eq=False)
class Demand:
    """What a pod asks for, ready for array arithmetic.

    Attributes
    ----------
    eligible : ndarray of uint32, shape (N,)
        GPUs of each node whose model (and MIG mode, and sharing) suits the request; all bits for CPU-only pods. Nothing on
        nodes that do not take the pod.
    partitions : tuple of (int, ...), one entry per node shape
        For MIG requests the slice masks at which an instance may be put, best start first; else (). Those of the first
        GPU that has the profile: `layouts` has those of all.
    admitted : Admitted or None
        Which nodes take the pod; None if all do.
    groups : DeviceGroups or None
        Devices among which its constraints let it choose; None for all.
    eligible_nics : ndarray of uint32, shape (N,), or None
        NICs of each node that suit the request; None if all do.
    parts : tuple of (int, ndarray of uint32, shape (N,))
        For each of the request's `gpu_parts` its count and the GPUs that suit it, of which only the eligible count.
    layouts : tuple of Layouts, one entry per node shape
        For MIG requests; else ().
    """

    request: requests.PodRequest
    kind: requests.RequestKind
    cpu_milli: int
    memory_mib: int
    gpus: int
    gpu_milli: int
    nics: int
    eligible: NDArray[np.uint32]
    partitions: tuple[tuple[int, ...], ...] = ()
    admitted: admissions.Admitted | None = None
    groups: device_groups.DeviceGroups | None = None
    eligible_nics: NDArray[np.uint32] | None = None
    parts: tuple[tuple[int, NDArray[np.uint32]], ...] = ()
    layouts: tuple[Layouts, ...] = ()

    def suiting_nics(self, free: NDArray[np.uint32], nodes: slice | NDArray[np.int64]) -> NDArray[np.uint32]:
        """Return which NICs suit among those that are free, as masks of some nodes."""
        return free[nodes] if self.eligible_nics is None else free[nodes] & self.eligible_nics[nodes]

    @property
    def total_gpu_milli(self) -> int:
        """Return the GPU milli of one pod, 0 for MIG and CPU-only pods."""
        return self.request.total_gpu_milli


def compile_demand(fleet: topologies.Topology, pod: requests.PodRequest) -> Demand:
    """Compile `pod` for `fleet`; the caller caches it by request and generation."""
    compiled = [_compile(shape.machine.gpus, pod) for shape in fleet.shapes]
    eligible = np.array([mask for mask, _ in compiled], dtype=np.uint32)[fleet.shape]
    nics = _close(fleet, pod, pod.nodes.closed, eligible)
    parts = tuple((part.count, _suiting(fleet, part) & eligible) for part in pod.gpu_parts)
    if parts:
        masks = np.stack([mask for _, mask in parts])
        eligible = np.bitwise_or.reduce(masks) * masks.all(axis=0)
    nodes: admissions.Admitted | None = admissions.admitted(fleet, pod.nodes)
    if nodes is not None and nodes.both.all():
        nodes = None
    return Demand(
        request=pod,
        kind=pod.kind,
        cpu_milli=pod.cpu_milli,
        memory_mib=pod.memory_mib,
        gpus=pod.gpus,
        gpu_milli=pod.gpu_milli,
        nics=pod.nics,
        eligible=eligible if nodes is None else np.where(nodes.both, eligible, np.uint32(0)),
        partitions=tuple(layouts[0][1] if layouts else () for _, layouts in compiled) if pod.mig else (),
        admitted=nodes,
        groups=device_groups.groups(fleet, pod),
        eligible_nics=nics,
        parts=parts,
        layouts=tuple(layouts for _, layouts in compiled) if pod.mig else (),
    )


def _suiting(fleet: topologies.Topology, part: requests.GpuPart) -> NDArray[np.uint32]:
    """Return the GPUs of every node that suit a part of a pod."""
    single = requests.PodRequest(
        gpus=1, gpu_milli=1 if part.shared else devices.WHOLE_GPU_MILLI, gpu_models=part.models
    )
    masks = np.array([_compile(shape.machine.gpus, single)[0] for shape in fleet.shapes], dtype=np.uint32)[fleet.shape]
    _close(fleet, single, part.closed, masks)
    return masks


def _close(
    fleet: topologies.Topology, pod: requests.PodRequest, names: Iterable[str], eligible: NDArray[np.uint32]
) -> NDArray[np.uint32] | None:
    """Take the single GPUs that are closed to a pod out of the masks; return the masks of its NICs, None if none is closed."""
    nics: NDArray[np.uint32] | None = None
    for name in names if pod.gpus or pod.nics else ():
        node, _, closed = name.rpartition("/")
        row = fleet.row.get(node)
        if row is None:
            continue
        among, machine = closed.split(","), fleet.nodes[row]
        if pod.gpus:
            eligible[row] &= ~np.uint32(sum(1 << gpu.index for gpu in machine.gpus if gpu.name in among))
        others = sum(1 << nic.index for nic in machine.nics if nic.device_name in among)
        if pod.nics and others:
            nics = np.full(len(fleet.nodes), ALL_GPUS, dtype=np.uint32) if nics is None else nics
            nics[row] &= ~np.uint32(others)
    return nics


def _compile(gpus: tuple[devices.Gpu, ...], pod: requests.PodRequest) -> tuple[int, Layouts]:
    """Return the mask of GPUs that the request accepts on a shape, and the slice masks of its MIG profile."""
    if pod.kind is requests.RequestKind.CPU:
        return ALL_GPUS, ()
    suitable = [gpu for gpu in gpus if not pod.gpu_models or gpu.model.name in pod.gpu_models]
    if pod.kind is requests.RequestKind.SHARE:
        suitable = [gpu for gpu in suitable if gpu.shareable and not gpu.mig_enabled]
    if pod.kind is not requests.RequestKind.MIG:
        return sum(1 << gpu.index for gpu in suitable), ()
    placements = [(gpu, masks) for gpu in suitable if gpu.mig_enabled and (masks := tuple(gpu.model.layouts(pod.mig)))]
    # One name can mean two shapes (1g.10gb of A100-40 and of A100-80): a node with both offers only its first kind.
    offered = {gpu.model.name for gpu, masks in placements if masks == placements[0][1]}
    alike: dict[tuple[int, ...], int] = {}
    for gpu, masks in placements:
        if gpu.model.name in offered:
            alike[masks] = alike.get(masks, 0) | 1 << gpu.index
    return sum(alike.values()), tuple((among, masks) for masks, among in alike.items())
