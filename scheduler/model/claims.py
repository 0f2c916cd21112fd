"""Allocations in the terms of Dynamic Resource Allocation, as values.

An allocation says which devices a claim got: rows of driver, pool and device. The conversion to GPU masks lives here, so
that nothing else has to know how devices are named.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from fractions import Fraction
from typing import Protocol

from scheduler.model import nodes
from scheduler.model.devices import WHOLE_GPU_MILLI, Accelerator, Gpu, MigProfile, Nic

DRIVER = "gpu.muster.dev"
"""Our driver, the domain of its attributes, and the DeviceClass of whole and shared GPUs."""


MILLI = "milli"
"""Capacity by which shared GPUs are divided; a whole GPU has 1000."""

MAX_RESULTS = 32
"""Devices of one claim (AllocationResultsMaxSize of resource.k8s.io/v1)."""


class ClaimError(ValueError):
    """An allocation names what the machine does not have; the message names the device."""


@dataclass(frozen=True, slots=True, order=True)
class Allocation:
    """One allocated device: a row of ``status.allocation.devices.results``.

    Attributes
    ----------
    request : str
        Name of the request that it serves.
    share_id : str
        Identifies one allocation of a device that may be allocated several times; "" for exclusive devices. A whole
        GPU has one too: only `consumed` says whether it is a share.
    consumed : tuple of (str, int)
        Consumed capacity of such a device, in whole units.
    fractions : tuple of (str, Fraction)
        What it consumes beyond these, as of the cores of another driver.
    """

    driver: str
    pool: str
    device: str
    request: str
    share_id: str = ""
    consumed: tuple[tuple[str, int], ...] = ()
    fractions: tuple[tuple[str, Fraction], ...] = ()


@dataclass(frozen=True, slots=True)
class Partition:
    """A MIG partition of a GPU, by its profile and the memory slice where it starts."""

    gpu: Gpu
    profile: MigProfile
    start: int

    @property
    def name(self) -> str:
        """Return the device name."""
        return self.gpu.partition_name(self.profile, self.start)

    @property
    def names(self) -> tuple[str, str]:
        """Return the names under which it may be published: `name`, and that of NVIDIA's DRA driver before 25.12."""
        return self.name, f"{self.gpu.name}-mig-{self.profile.profile_id}-{self.start}-{self.profile.memory_slices}"

    @property
    def slices(self) -> int:
        """Return the memory slices (and the media engine) that it occupies."""
        return self.gpu.model.slices(self.profile, self.start)


Device = Gpu | Partition | Nic | Accelerator


class Holding(Protocol):
    """What a pod holds on one machine, as masks; ``snapshot.state.Grant`` is one."""

    @property
    def gpus(self) -> tuple[int, ...]:
        """GPUs in rank order."""

    @property
    def milli(self) -> int:
        """Milli-shares of each GPU, 0 for partitions."""

    @property
    def partitions(self) -> tuple[tuple[int, int], ...]:
        """``(GPU, slices)`` of every partition."""

    @property
    def nic_mask(self) -> int:
        """NICs, one bit each."""


@dataclass(frozen=True, slots=True)
class AllocatedHolding:
    """A `Holding` read back from allocations.

    Attributes
    ----------
    accelerators : tuple of int
        Indices of other accelerators.
    milli : int
        What is held of the fullest GPU.
    shares : tuple of int
        What is held of each of `gpus`; () for `milli` of each.
    """

    gpus: tuple[int, ...] = ()
    milli: int = 0
    partitions: tuple[tuple[int, int], ...] = ()
    nic_mask: int = 0
    accelerators: tuple[int, ...] = ()
    shares: tuple[int, ...] = field(default=(), compare=False)

    @property
    def by_gpu(self) -> dict[int, int]:
        """Return the milli-shares that are held of each GPU."""
        return dict(zip(self.gpus, self.shares or (self.milli,) * len(self.gpus), strict=True))

    @property
    def mask(self) -> int:
        """Return the GPUs touched, one bit each."""
        return sum(1 << gpu for gpu in {*self.gpus, *(gpu for gpu, _ in self.partitions)})


def held(machine: nodes.NodeTopology, rows: Sequence[Allocation]) -> AllocatedHolding:
    """Read allocation rows of one machine back into masks.

    Raises
    ------
    ClaimError
        A row names another pool or a device that the machine does not have.
    """
    by_name = published(machine)
    gpus: dict[int, int] = {}
    partitions: list[tuple[int, int]] = []
    nic_mask, accelerators = 0, []
    for row in rows:
        if row.pool != machine.name or row.device not in by_name:
            raise ClaimError(f"node {machine.name} has no device {row.pool}/{row.device}")
        match by_name[row.device]:
            case Gpu() as gpu:
                milli = dict(row.consumed).get(MILLI, WHOLE_GPU_MILLI)
                gpus[gpu.index] = min(gpus.get(gpu.index, 0) + milli, WHOLE_GPU_MILLI)
            case Partition() as part:
                partitions.append((part.gpu.index, part.slices))
            case Nic() as nic:
                nic_mask |= 1 << nic.index
            case Accelerator() as accelerator:
                accelerators.append(accelerator.index)
    shares = tuple(gpus.values())
    return AllocatedHolding(
        tuple(gpus), max(shares, default=0), tuple(partitions), nic_mask, tuple(accelerators), shares
    )


def devices(machine: nodes.NodeTopology) -> dict[str, Device]:
    """Return every allocatable device of a machine by its name."""
    named: dict[str, Device] = {gpu.name: gpu for gpu in machine.gpus}
    for gpu in machine.gpus:
        named.update((part.name, part) for part in partitions_of(gpu))
    named.update((nic.device_name, nic) for nic in machine.nics)
    named.update((accelerator.device_name, accelerator) for accelerator in machine.accelerators)
    return named


def published(machine: nodes.NodeTopology) -> dict[str, Device]:
    """Return every allocatable device of a machine by each name under which a driver may publish it."""
    named = devices(machine)
    return named | {name: part for part in named.values() if isinstance(part, Partition) for name in part.names}


def partitions_of(gpu: Gpu) -> Iterator[Partition]:
    """Yield the partitions that a GPU can be cut into, in the order in which first fit had better take them.

    Small profiles come first, each with its best start first; a GPU that is not in MIG mode has none.
    """
    if gpu.mig_enabled:
        for profile in sorted(gpu.model.mig, key=lambda p: (p.memory_slices, p.compute, p.profile_id)):
            for start in profile.starts_best_first():
                yield Partition(gpu, profile, start)


def find_partition(machine: nodes.NodeTopology, gpu: int, profile: str, slices: int) -> Partition:
    """Return the partition of a GPU with a profile that occupies exactly these memory slices and media engine.

    Raises
    ------
    ClaimError
        The GPU has no such partition.
    """
    for part in partitions_of(machine.gpus[gpu]):
        if part.profile.name == profile and part.slices == slices:
            return part
    raise ClaimError(f"GPU {gpu} of node {machine.name} has no partition {profile or '(no profile)'} at {slices:#x}")
