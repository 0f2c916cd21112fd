"""The narrow interface between the driver and the hardware of its node, and the values that cross it.

All calls block and belong in threads. A probe raises `mig_hardware.HardwareError`, whose message names device, call and reason.
"""

import enum
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal, Protocol, runtime_checkable

from dra_driver.device_sharing import mig_hardware
from scheduler.core.model import devices, nodes


class UncountedError(mig_hardware.HardwareError):
    """NVML reports no GPU although the kernel has some, as just after a boot. The GPUs do not count as lost."""


class SessionEnded(mig_hardware.HardwareError):
    """This process can no longer reach the hardware, so the driver must restart."""


@dataclass(frozen=True, slots=True)
class GpuFacts:
    """Facts about a GPU beyond its place in the topology.

    Attributes
    ----------
    minor : int
        Number of its device node; -1 when unknown.
    product : str
        As the vendor's library reports it.
    mig_pending : bool
        MIG mode after the next reset.
    virtual : bool
        It is a vGPU.
    """

    uuid: str
    minor: int = -1
    serial: str = ""
    product: str = ""
    mig_pending: bool = False
    virtual: bool = False


@dataclass(frozen=True, slots=True)
class NicFacts:
    """SR-IOV functions and network interfaces of a NIC; `functions` are PCI addresses."""

    name: str
    interfaces: tuple[str, ...] = ()
    total_functions: int = 0
    functions: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Nvme:
    """A local NVMe controller and where it is plugged in."""

    name: str
    pci_bus_id: str
    pcie_switch: str
    pcie_root: str
    numa: int


class Reason(enum.StrEnum):
    """Why a device is not published."""

    MANAGEMENT = "management"
    HOST_NETWORK = "host-network"
    TOO_MANY = "too-many"
    NO_DEVICE_NODES = "no-device-nodes"
    BAD_IDENTITY = "bad-identity"
    UNKNOWN_MODEL = "unknown-model"


@dataclass(frozen=True, slots=True)
class LeftOut:
    """A device that was found and is not published.

    Attributes
    ----------
    name : str
        For people: the interface, the model, or the GPU's number.
    cause : str
        `reason` in words.
    remedy : str
        "" where nothing is wrong: the device is not known to be meant for pods.
    nic : Nic or None
        A NIC as it would be published; a claim that was prepared earlier may have it.
    """

    kind: Literal["gpu", "nic", "accelerator"]
    name: str
    pci_bus_id: str
    reason: Reason
    cause: str
    remedy: str = ""
    nic: devices.Nic | None = None

    @property
    def message(self) -> str:
        """Which device it is and why it is left out, without the remedy."""
        kind = self.kind if self.kind == "accelerator" else self.kind.upper()
        return f"{kind} {self.name} at {self.pci_bus_id or 'an unknown address'} is not published: {self.cause}"


@dataclass(frozen=True, slots=True)
class Discovered:
    """The result of one discovery: the node's topology, and details of its devices.

    Attributes
    ----------
    driver_release : str
        The driver's own spelling, for example ``"580.65.06"``: names of library files have it.
    gpus, nics : mapping
        By UUID and by name.
    unlinked : tuple of str
        GPUs, by UUID, whose NVLinks could not be read.
    problems : tuple of str
        What could not be read, one sentence each; the devices concerned are left out or incomplete.
    remedies : mapping
        By problem, where it is not the device that has to be mended.
    left_out : tuple of LeftOut
        Those with a remedy are faults, which `problems` and `remedies` report too.
    unanswered : int
        How many GPUs NVML counts that do not say who they are; `problems` has the causes.
    """

    topology: nodes.NodeTopology
    driver_release: str = ""
    gpus: Mapping[str, GpuFacts] = field(default_factory=dict)
    nics: Mapping[str, NicFacts] = field(default_factory=dict)
    nvmes: tuple[Nvme, ...] = ()
    unlinked: tuple[str, ...] = ()
    problems: tuple[str, ...] = ()
    remedies: Mapping[str, str] = field(default_factory=dict)
    left_out: tuple[LeftOut, ...] = ()
    unanswered: int = 0


@dataclass(frozen=True, slots=True)
class Event:
    """An event that a GPU reported, such as an XID.

    Attributes
    ----------
    kind : str
        ``xid``, ``ecc-double-bit``, ``ecc-single-bit``, ``mig-config``, ``recovery-action``, ``unavailable`` or another
        word for a bit of the library.
    data : int
        The XID, or what else the kind carries.
    gpu_instance : int
        -1 for the whole GPU.
    """

    gpu_uuid: str
    kind: str
    data: int = 0
    gpu_instance: int = -1


WHOLE_GPU = -1
"""In place of the number of a GPU instance."""


@dataclass(frozen=True, slots=True)
class Activity:
    """What a device did between two readings: three ratios from 0 to 1, and PCIe traffic in bytes per second."""

    graphics: float | None = None
    tensor: float | None = None
    dram: float | None = None
    pcie_tx: float | None = None
    pcie_rx: float | None = None


@dataclass(frozen=True, slots=True)
class Reading:
    """Health and use of one GPU at one time; None where the GPU has no such fact.

    Attributes
    ----------
    lost : bool
        The GPU fell off the bus; nothing else is known then.
    failing : mapping of call to reason
        Calls that failed in an unexpected way; ``reading`` stands for the GPU itself, which then cannot be used.
    reset_required : bool
        It cannot be used before a reset.
    contains_errors : bool or None
        An uncorrectable memory error ends only the program that met it; the GPU stops using that memory.
    remap_pending, remap_failed : bool or None
        Row remapping that waits for a reset; one for which there were no spare rows.
    recovery_action : int or None
        0 none, 1 GPU reset, 2 node reboot, 3 drain P2P, 4 drain and reset, then as NVML numbers them.
    links_down : tuple of int
        NVLinks that are not active, and that other GPUs of the node or this one earlier had.
    links_active : tuple of int or None
        None where the states say nothing, as those of a node with a GPU in MIG mode.
    links_excused : tuple of int
        NVLinks that are not active because the GPU at the other end is lost.
    fabric_state : int or None
        0 unsupported, 1 not started, 2 in progress, 3 completed.
    fabric_health : int or None
        1 healthy, 2 unhealthy, 3 limited.
    fabric_of_peers : bool
        Another GPU of the node has its fabric completed.
    switched : bool
        Its NVLinks end at switches, so that no program can use it before its fabric is completed.
    mig_mode, mig_pending : bool or None
        Now, and after the next reset.
    memory_used, memory_reserved : int or None
        Bytes of programs, and of the GPU's own software.
    processes : tuple of (pid, bytes, GPU instance or -1)
    parts : tuple of (GPU instance, bytes used, bytes in all)
        Memory of each MIG device.
    pcie_tx, pcie_rx : int or None
        KiB per second over the last 20 ms; `pcie_tx_bytes` and `pcie_rx_bytes` count since the driver was loaded.
    nvlink_kib : int or None
        Data, without the protocol's own, that went over all NVLinks in both directions since the driver was loaded;
        `nvlink_at_us` is when that was so, in microseconds since 1970.
    vgpu_licensed : bool or None
        False too where no licence is asked for; None also where licences are, but none of vGPU.
    activity : mapping
        By GPU instance in MIG mode, and otherwise under `WHOLE_GPU`.
    """

    gpu_uuid: str
    lost: bool = False
    failing: Mapping[str, str] = field(default_factory=dict)
    ecc_corrected: int | None = None
    ecc_uncorrected: int | None = None
    contains_errors: bool | None = None
    remap_corrected: int | None = None
    remap_uncorrected: int | None = None
    remap_pending: bool | None = None
    remap_failed: bool | None = None
    retired_pages_pending: bool | None = None
    recovery_action: int | None = None
    links_down: tuple[int, ...] = ()
    fabric_state: int | None = None
    fabric_status: int | None = None
    fabric_health: int | None = None
    fabric_mask: int | None = None
    clock_reasons: int | None = None
    memory_total: int | None = None
    memory_used: int | None = None
    utilization: int | None = None
    memory_utilization: int | None = None
    power_mw: int | None = None
    temperature: int | None = None
    processes: tuple[tuple[int, int, int], ...] = ()
    parts: tuple[tuple[int, int, int], ...] = ()
    sm_mhz: int | None = None
    memory_mhz: int | None = None
    memory_temperature: int | None = None
    energy_mj: int | None = None
    pcie_replays: int | None = None
    pcie_tx: int | None = None
    pcie_rx: int | None = None
    pcie_tx_bytes: int | None = None
    pcie_rx_bytes: int | None = None
    encoder_utilization: int | None = None
    decoder_utilization: int | None = None
    nvlink_kib: int | None = None
    nvlink_at_us: int = 0
    vgpu_licensed: bool | None = None
    links_active: tuple[int, ...] | None = None
    links_excused: tuple[int, ...] = ()
    fabric_of_peers: bool = False
    mig_mode: bool | None = None
    mig_pending: bool | None = None
    memory_reserved: int | None = None
    reset_required: bool = False
    switched: bool = False
    activity: Mapping[int, Activity] = field(default_factory=dict)

    @property
    def usable(self) -> bool:
        """Whether the GPU is there and answers."""
        return not self.lost and "reading" not in self.failing


class Probe(mig_hardware.Hardware, Protocol):
    """One kind of hardware on a node; the MIG calls come from `mig_hardware.Hardware`."""

    def discover(self) -> Discovered:
        """Return the devices of the node and how they are wired."""

    def reading(self, gpu_uuid: str) -> Reading:
        """Return health and use of a GPU; a lost GPU is a reading, not an error."""

    def wait(self, timeout_s: float) -> Sequence[Event]:
        """Return what has happened, at the latest after `timeout_s` with nothing."""

    def close(self) -> None:
        """Let go of the hardware; calls after it fail."""


@runtime_checkable
class Remembering(Protocol):
    """A probe that remembers its devices, to compare them with each other."""

    def remember(self, bus_ids: Collection[str]) -> None:
        """Take over the PCI addresses of the GPUs that the node has, whether they answer or not."""


@runtime_checkable
class Detachable(Protocol):
    """A probe that keeps its devices open while it watches them, and can close them on request."""

    def detach(self, gpu_uuids: Collection[str]) -> None:
        """Hold no GPU between calls while an administrator needs any; hold all again once there is none."""

    def has_events_while_detached(self) -> bool:
        """Return whether `wait` then still reports XIDs."""
