"""The data types of the checkpoint: the node's prepared claims and their devices.

Device nodes and other facts of the moment are not recorded; they are derived again whenever a CDI file is written,
because minor numbers may change with a reset or a boot.
"""

import enum
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace

from dra_driver.claims import allocated_claims
from dra_driver.claims.allocated_claims import ClaimUid
from scheduler.core.model.claims import NICS_PER_GPU
from scheduler.core.model.devices import WHOLE_GPU_MILLI
from scheduler.inputs.objects import sharing_configs


class Phase(enum.StrEnum):
    """How far the preparation of a claim has come."""

    STARTED = "PrepareStarted"  # the hardware may or may not be changed
    COMPLETED = "PrepareCompleted"


class Kind(enum.StrEnum):
    """The type of a prepared device."""

    GPU = "gpu"
    MIG = "mig"
    NIC = "nic"
    ACCELERATOR = "accelerator"


@dataclass(frozen=True, slots=True)
class Partition:
    """The position of a MIG device on its GPU, in memory slices."""

    profile: str
    profile_id: int
    start: int
    size: int

    def overlaps(self, other: Partition) -> bool:
        """Return whether two placements on one GPU share a memory slice."""
        return self.start < other.start + other.size and other.start < self.start + self.size


@dataclass(frozen=True, slots=True)
class TimeSlices:
    """The length of a GPU's time slices; 0 is the default."""

    interval: int


@dataclass(frozen=True, slots=True)
class Mps:
    """Settings of an MPS control daemon; for a share, the limits of its own containers.

    Attributes
    ----------
    daemon : str
        Name of the daemon: the claim's UID, or the UUID of a shared GPU, whose claims have one daemon together.
    active_thread_percentage : int
        0 leaves the default.
    pinned_mib : int
        Limit of pinned memory on each device; 0 sets none.
    pinned_mib_of : tuple of (str, int)
        The same for single devices, by UUID or position.
    """

    daemon: str
    active_thread_percentage: int = 0
    pinned_mib: int = 0
    pinned_mib_of: tuple[tuple[str, int], ...] = ()

    def limit_mib(self, uuid: str, position: int) -> int:
        """Return the configured memory limit of one device, or 0."""
        single = dict(self.pinned_mib_of)
        return single.get(uuid) or single.get(str(position), self.pinned_mib)


@dataclass(frozen=True, slots=True)
class Device:
    """One device of a prepared claim.

    Attributes
    ----------
    request : str
        With its subrequest, as in the allocation.
    gpu_uuid : str
        UUID of the physical GPU, for GPUs and MIG devices.
    uuid : str
        UUID of the device itself; that of a MIG device is known once it exists, and is "" before.
    pci_bus_id : str
        Identity of NICs and accelerators.
    milli : int
        Part of a shared GPU, in thousandths.
    mps : bool
        Served by the MPS control daemon of the claim.
    memory_mib : int
        The memory that a share requested; 0 if it follows from `milli`.
    """

    kind: Kind
    request: str
    pool: str
    name: str
    gpu_uuid: str = ""
    uuid: str = ""
    pci_bus_id: str = ""
    share_id: str = ""
    milli: int = 1000
    admin_access: bool = False
    partition: Partition | None = None
    time_slices: TimeSlices | None = None
    mps: bool = False
    memory_mib: int = 0

    @property
    def sharing_mode(self) -> str:
        """What all shares of its GPU must agree in."""
        return sharing_configs.sharing_mode_name(self.time_slices.interval if self.time_slices else 0, mps=self.mps)

    @property
    def base_request(self) -> str:
        """Name of the request without its subrequest."""
        return self.request.partition("/")[0]

    @property
    def key(self) -> str:
        """Name that is unique in the claim, also if one device is allocated several times."""
        return f"{self.name}-{self.share_id}" if self.share_id else self.name

    @property
    def is_share(self) -> bool:
        """Whether it is a fraction of a GPU: the consumed amount decides.

        The share id only identifies an allocation. With consumable capacity (on by default from Kubernetes 1.36) schedulers
        write one for every divisible GPU, also for a claim that consumes all of it.
        """
        return self.milli < WHOLE_GPU_MILLI

    @property
    def lock(self) -> str:
        """What has to be locked while the device is changed: its GPU, as all partitions of one GPU go together."""
        return self.gpu_uuid or self.pci_bus_id or self.name

    def excludes(self, other: Device) -> bool:
        """Return whether the two cannot be held by two claims at a time."""
        if self.admin_access or other.admin_access:
            return False
        if self.kind is Kind.NIC and NICS_PER_GPU in (self.request, other.request):
            return False  # The scheduler decides whether such a request shares its NICs.
        if self.gpu_uuid and self.gpu_uuid == other.gpu_uuid:
            if self.partition and other.partition:
                return self.partition.overlaps(other.partition)
            return not (self.is_share and other.is_share)
        return self.name == other.name and not (self.is_share and other.is_share)


@dataclass(frozen=True, slots=True)
class Claim:
    """One claim that is prepared, or about to be.

    Attributes
    ----------
    devices : tuple of Device
        In the order of the allocation.
    ordered : bool
        CUDA is to see the GPUs in this order.
    metadata_generation : int
        Grows with every rewrite of the device metadata files.
    place : Place or None
        Of the claim's pod in its gang.
    rebuilt : bool
        Found after the loss of the checkpoint; the kubelet may not know that it is prepared.
    mig_recorded : bool
        `mig_records` says which of its MIG instances the driver created. Earlier releases kept no such records, and drop this
        field when they rewrite the checkpoint: all instances of their claims are the driver's.
    imex_channel : int or None
        None if the claim needed none when it was prepared. Records without this field had channel 0.
    nic_variables : tuple of (str, str)
        The variables of `nic_pairs` as ``NAME=value``, each after the request that carries it. They are recorded because
        they depend on other objects of the API, and are computed again whenever the kubelet prepares the claim.
    """

    namespace: str
    name: str
    uid: ClaimUid
    generation: int
    pod_claim_name: str
    phase: Phase
    devices: tuple[Device, ...]
    mps: Mps | None = None
    ordered: bool = True
    metadata_generation: int = 1
    rebuilt: bool = False
    place: allocated_claims.Place | None = None
    mig_recorded: bool = False
    imex_channel: int | None = 0
    nic_variables: tuple[tuple[str, str], ...] = ()

    @property
    def reference(self) -> allocated_claims.Reference:
        """The claim as the kubelet names it."""
        return allocated_claims.Reference(self.namespace, self.name, self.uid)

    @property
    def requests(self) -> tuple[str, ...]:
        """Base names of its requests, each once, in order."""
        return tuple(dict.fromkeys(device.base_request for device in self.devices))

    @property
    def locks(self) -> tuple[str, ...]:
        """What to lock while its devices are changed, sorted, so that two claims never wait for each other."""
        return tuple(sorted({device.lock for device in self.devices}))


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """All claims of this node, by UID.

    Attributes
    ----------
    boot_id : str
        Boot of the node in which the hardware was found in order last.
    rebuilding : bool
        The file was lost and the claims of the API server are not all taken over yet.
    """

    boot_id: str = ""
    rebuilding: bool = False
    claims: Mapping[ClaimUid, Claim] = field(default_factory=dict)

    def having(self, entry: Claim) -> Checkpoint:
        """Return it with an entry added or replaced."""
        return replace(self, claims={**self.claims, entry.uid: entry})

    def lacking(self, uid: ClaimUid) -> Checkpoint:
        """Return it without a claim."""
        return replace(self, claims={known: entry for known, entry in self.claims.items() if known != uid})

    def conflicts(self, entry: Claim) -> Iterator[tuple[Device, Claim, Device]]:
        """Yield the devices of an entry that another claim holds, with that claim and the device that is in the way."""
        for other in self.claims.values():
            if other.uid == entry.uid:
                continue
            for mine in entry.devices:
                for theirs in other.devices:
                    if mine.excludes(theirs):
                        yield mine, other, theirs

    def taken_milli(self, gpu_uuid: str, without: ClaimUid) -> int:
        """Return how much of a shared GPU the other claims have, in thousandths."""
        return sum(
            device.milli
            for entry in self.claims.values()
            for device in entry.devices
            if entry.uid != without and device.gpu_uuid == gpu_uuid and device.is_share and not device.admin_access
        )
