"""DRA allocation results as values, and their conversion to device bitmasks.

An allocation lists a claim's devices by driver, pool and name. The conversion is here so that no other module depends
on how devices are named.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from fractions import Fraction
from typing import Protocol

from scheduler.core.model import nodes
from scheduler.core.model.devices import WHOLE_GPU_MILLI, Accelerator, Gpu, MigProfile, Nic

DRIVER = "gpu.muster.dev"
"""The name of Muster's DRA driver, of its attribute domain, and of the DeviceClass for whole and shared GPUs."""

COMPUTE_DOMAIN_DRIVER = "compute-domain.nvidia.com"
"""The name of NVIDIA's DRA driver for IMEX channels."""

MILLI = "milli"
"""The name of the consumable capacity by which GPUs are shared. A whole GPU has 1000."""

PREPARED = "Prepared"
"""The type of the condition in a claim's ``status.devices`` by which Muster's driver reports a prepare."""

REFUSED, INVALID_CONFIG = "Refused", "InvalidConfig"
"""The reasons of a failed prepare: another node may accept the claim, or none will."""

MAX_RESULTS = 32
"""The maximum number of devices in one claim (AllocationResultsMaxSize of resource.k8s.io/v1)."""

NIC_CLASS, HOST_NIC_CLASS = "nic.muster.dev", "host-nic.muster.dev"
"""The DeviceClasses of the rails of Muster's driver, and of its front-end and storage ports."""

NICS_PER_GPU = "muster-nics"
"""The name of the request for the NICs of a pod's GPUs, in the claim that replaces a resource such as ``rdma/ib``."""

SHARED_NICS = f"{NICS_PER_GPU}.shared"
"""Stands for that request in an `Allocation` of a NIC that other claims may have too. No real request has this name.

In the API, such results have the request's own name, and an entry in the allocation's configuration marks them.
"""


class ClaimError(ValueError):
    """Raised when an allocation names a device that the node does not have."""


@dataclass(frozen=True, slots=True, order=True)
class Allocation:
    """One allocated device: an entry of ``status.allocation.devices.results``.

    Attributes
    ----------
    request : str
        The name of the claim's request that the device satisfies.
    share_id : str
        Identifies one allocation of a shareable device, and is "" for exclusive devices. A whole GPU can have one too,
        so only `consumed` shows whether the allocation is partial.
    consumed : tuple of (str, int)
        The consumed capacity of a shareable device, in whole units.
    fractions : tuple of (str, Fraction)
        The fractional remainder of `consumed`, for example of another driver's CPU cores.
    sharing : str or None
        The sharing mode of a share, which follows from the claim's configuration. None if that is not known.
    """

    driver: str
    pool: str
    device: str
    request: str
    share_id: str = ""
    consumed: tuple[tuple[str, int], ...] = ()
    fractions: tuple[tuple[str, Fraction], ...] = ()
    sharing: str | None = field(default=None, compare=False)

    @property
    def is_shared_nic(self) -> bool:
        """Whether it gives access to a NIC without taking it from other claims."""
        return self.request == SHARED_NICS


@dataclass(frozen=True, slots=True)
class Partition:
    """A MIG partition of a GPU, by its profile and the memory slice where it starts."""

    gpu: Gpu
    profile: MigProfile
    start: int

    @property
    def device_name(self) -> str:
        """The partition's device name in ResourceSlices."""
        return self.gpu.partition_device_name(self.profile, self.start)

    @property
    def possible_device_names(self) -> tuple[str, str]:
        """The MIG partition's possible device names: the current one, and that of NVIDIA's DRA driver before 25.12."""
        return (
            self.device_name,
            f"{self.gpu.name}-mig-{self.profile.profile_id}-{self.start}-{self.profile.memory_slices}",
        )

    @property
    def slice_mask(self) -> int:
        """The bitmask of the memory slices and the media engine that the partition occupies."""
        return self.gpu.model.partition_slice_mask(self.profile, self.start)


type Device = Gpu | Partition | Nic | Accelerator


class PodDevices(Protocol):
    """The devices that are allocated to a pod on one node. `snapshots.Grant` implements this protocol."""

    @property
    def gpus(self) -> tuple[int, ...]:
        """The indexes of the pod's GPUs on its node, in rank order."""

    @property
    def milli(self) -> int:
        """The thousandths allocated of each GPU, or 0 for MIG partitions."""

    @property
    def partitions(self) -> tuple[tuple[int, int], ...]:
        """The GPU index and the bitmask of occupied slices for each of the pod's MIG partitions."""

    @property
    def nic_mask(self) -> int:
        """The bitmask of the allocated NICs."""


@dataclass(frozen=True, slots=True)
class AllocatedDevices:
    """The devices that a pod holds on one node, reconstructed from its claims' allocations.

    `accelerators` has the indexes of non-GPU accelerators. `shares` has the thousandths allocated of each of `gpus`,
    and `milli` is the largest of them. Empty `shares` means `milli` of each GPU. `sharing` is the mode of
    the shares; several modes make one that no request has.
    """

    gpus: tuple[int, ...] = ()
    milli: int = 0
    partitions: tuple[tuple[int, int], ...] = ()
    nic_mask: int = 0
    accelerators: tuple[int, ...] = ()
    shares: tuple[int, ...] = field(default=(), compare=False)
    sharing: str = field(default="", compare=False)

    @property
    def milli_by_gpu(self) -> dict[int, int]:
        """The thousandths of each GPU that the pod holds, by GPU index."""
        return dict(zip(self.gpus, self.shares or (self.milli,) * len(self.gpus), strict=True))

    @property
    def gpu_mask(self) -> int:
        """The bitmask of the GPUs that are allocated wholly or in part."""
        return sum(1 << gpu for gpu in {*self.gpus, *(gpu for gpu, _ in self.partitions)})


def devices_from_allocations(machine: nodes.NodeTopology, allocations: Sequence[Allocation]) -> AllocatedDevices:
    """Convert DRA allocation results on one node to device indexes and bitmasks.

    Raises `ClaimError` if a result names another pool, or a device that the node does not have.
    """
    by_name = devices_by_any_published_name(machine)
    gpus: dict[int, int] = {}
    partitions: list[tuple[int, int]] = []
    nic_mask, accelerators = 0, []
    for row in allocations:
        if row.pool != machine.name or row.device not in by_name:
            raise ClaimError(f"node {machine.name} has no device {row.pool}/{row.device}")
        match by_name[row.device]:
            case Gpu() as gpu:
                milli = dict(row.consumed).get(MILLI, WHOLE_GPU_MILLI)
                gpus[gpu.index] = min(gpus.get(gpu.index, 0) + milli, WHOLE_GPU_MILLI)
            case Partition() as part:
                partitions.append((part.gpu.index, part.slice_mask))
            case Nic() as nic:
                nic_mask |= (not row.is_shared_nic) << nic.index
            case Accelerator() as accelerator:
                accelerators.append(accelerator.index)
    shares = tuple(gpus.values())
    modes = {row.sharing for row in allocations if row.sharing is not None}
    sharing = " and ".join(sorted(modes)) if 0 < max(shares, default=0) < WHOLE_GPU_MILLI else ""
    return AllocatedDevices(
        tuple(gpus), max(shares, default=0), tuple(partitions), nic_mask, tuple(accelerators), shares, sharing
    )


def devices_by_name(machine: nodes.NodeTopology) -> dict[str, Device]:
    """Return every allocatable device of a machine by its name."""
    named: dict[str, Device] = {gpu.name: gpu for gpu in machine.gpus}
    for gpu in machine.gpus:
        named.update((part.device_name, part) for part in possible_mig_partitions(gpu))
    named.update((nic.device_name, nic) for nic in machine.nics)
    named.update((accelerator.device_name, accelerator) for accelerator in machine.accelerators)
    return named


def devices_by_any_published_name(machine: nodes.NodeTopology) -> dict[str, Device]:
    """Return every allocatable device of a machine by each name under which a driver may publish it."""
    named = devices_by_name(machine)
    return named | {
        name: part for part in named.values() if isinstance(part, Partition) for name in part.possible_device_names
    }


def possible_mig_partitions(gpu: Gpu) -> Iterator[Partition]:
    """Yield all possible MIG partitions of a GPU, in the order that suits a first-fit allocator.

    Small profiles come first, each with its best start first. A GPU that is not in MIG mode has none.
    """
    if gpu.mig_enabled:
        for profile in sorted(gpu.model.mig, key=lambda p: (p.memory_slices, p.compute, p.profile_id)):
            for start in profile.start_slices_best_first():
                yield Partition(gpu, profile, start)


def find_partition(machine: nodes.NodeTopology, gpu_index: int, profile: str, slice_mask: int) -> Partition:
    """Return the partition of a GPU with a profile that occupies exactly these memory slices and media engine.

    Raises
    ------
    ClaimError
        The GPU has no such partition.
    """
    for part in possible_mig_partitions(machine.gpus[gpu_index]):
        if part.profile.name == profile and part.slice_mask == slice_mask:
            return part
    raise ClaimError(
        f"GPU {gpu_index} of node {machine.name} has no partition {profile or '(no profile)'} at {slice_mask:#x}"
    )
