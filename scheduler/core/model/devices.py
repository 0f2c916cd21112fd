"""Devices of a node: GPU models with their MIG tables, GPUs, NICs and other accelerators."""

import math
from dataclasses import dataclass

MEMORY_BITS = 8
"""The number of bits for memory slices in a MIG slice mask; see `GpuModel.memory_slices_per_mask_bit`."""

MEDIA_BIT = 1 << MEMORY_BITS
"""The bit of a MIG slice mask for the GPU's single media engine, which ``+me`` and full-size partitions hold."""

ENGINES_SHIFT = 4
"""On GPUs whose memory needs only four mask bits, the offset of four more bits for per-slice media engines."""

WHOLE_GPU_MILLI = 1000
"""A whole GPU in milli-shares; shared GPUs are requested in this unit."""

PROFILE_SEPARATOR = ","
"""The separator between MIG profiles that are requested on the same GPU. No profile name contains it."""

PARTITION_INFIX = "-mig-"
"""The separator after the GPU's name in a MIG partition's device name."""

CARD_PREFIX = "accelerator-"
"""The start of the device name of each card in the class ``accelerator.muster.dev``."""

SIMULATED_BRAND = "Simulated"
"""The ``brand`` of simulated GPUs. They cannot get an attribute of their own, because the API's limit of 32 is reached."""

RAIL_NETWORK, HOST_NETWORK, GENERAL_NETWORK = "rail", "host", "general"
"""The networks of a NIC: that of the GPUs, a front-end or storage network beside it, or any on a node without rails."""

BLUEFIELD_DEVICE_IDS = ("a2d2", "a2d6", "a2dc")
"""The PCI device IDs of the network ports of NVIDIA's DPUs, BlueField 1 to 3."""


def parent_device_name(device: str) -> str:
    """Return the parent GPU's name for a MIG partition, and any other device name unchanged."""
    return device.partition(PARTITION_INFIX)[0]


@dataclass(frozen=True, slots=True)
class Engines:
    """The numbers of multiprocessors, copy engines and media engines in a MIG partition. All are zero if unknown."""

    multiprocessors: int = 0
    copy: int = 0
    decoders: int = 0
    encoders: int = 0
    jpeg: int = 0
    ofa: int = 0


@dataclass(frozen=True, slots=True)
class MigProfile:
    """One MIG profile of a GPU model: a partition size, and where on the GPU it can be.

    Attributes
    ----------
    name : str
        As users write it, for example ``"1g.10gb"``.
    profile_id : int
        GPU-instance profile id as NVML numbers it.
    compute : int
        Compute slices that one instance uses.
    memory_slices : int
        Memory slices that one instance uses: the width of its placement.
    starts : tuple of int
        Memory slices at which an instance may start.
    max_instances : int
        Instances that fit on one otherwise empty GPU.
    memory_mib : int
    """

    name: str
    profile_id: int
    compute: int
    memory_slices: int
    starts: tuple[int, ...]
    max_instances: int
    memory_mib: int
    engines: Engines = Engines()

    def memory_slice_mask(self, start_slice: int) -> int:
        """Return the memory slices that an instance at `start_slice` occupies, as a bit mask."""
        return ((1 << self.memory_slices) - 1) << start_slice

    def start_slices_best_first(self) -> tuple[int, ...]:
        """Return the memory slices at which this MIG profile may start, ordered to keep larger profiles possible longest.

        Notes
        -----
        Wide profiles go from the end of the GPU to its front. Single slices fill the pairs from the end to the front,
        each pair in ascending order (6, 4, 5, 2, 3, 0, 1): the third one still leaves a partition of four slices and
        two of two, whereas ascending order spoils 4g with the very first.
        """
        if self.memory_slices > 1:
            return tuple(sorted(self.starts, reverse=True))
        return tuple(sorted(self.starts, key=lambda start: (-(start // 2), start)))


VOLTA, AMPERE, HOPPER = 7, 8, 9
"""The major CUDA compute capability of each GPU generation."""


@dataclass(frozen=True, slots=True)
class GpuModel:
    """A GPU product: memory, architecture and the MIG partitions that it can be cut into.

    Attributes
    ----------
    name : str
        What requests name, for example ``"H100-SXM5-80GB"``.
    memory_mib : int
    compute_slices : int
        MIG compute budget (7 on datacentre parts, 4 on A30-class); 0 without MIG.
    mig : tuple of MigProfile
        Empty when the model has no MIG.
    brand : str
        As NVIDIA's driver publishes it, for example ``"Tesla"``; "" when unknown.
    compute_capability : str
        Of CUDA, as strict semantic version, ``"9.0.0"``; "" when unknown.
    """

    name: str
    architecture: str
    memory_mib: int
    compute_slices: int = 0
    mig: tuple[MigProfile, ...] = ()
    brand: str = ""
    compute_capability: str = ""

    def find_mig_profile(self, name: str) -> MigProfile | None:
        """Return the MIG profile called `name`, or None."""
        return next((p for p in self.mig if p.name == name), None)

    def mig_layouts_by_slice_mask(self, joined_profile_names: str) -> dict[int, tuple[int, ...]]:
        """Return the ways in which some MIG profiles fit together on one GPU, best first.

        The profiles' names are joined by `PROFILE_SEPARATOR`. The result maps each combined slice mask to the masks of
        the individual partitions.
        """
        layouts: dict[int, tuple[int, ...]] = {0: ()}
        for name in joined_profile_names.split(PROFILE_SEPARATOR):
            profile = self.find_mig_profile(name)
            places = (
                [self.partition_slice_mask(profile, start) for start in profile.start_slices_best_first()]
                if profile
                else []
            )
            layouts = {
                used | place: (*each, place) for used, each in layouts.items() for place in places if not used & place
            }
        return layouts

    def is_older_than(self, generation: int) -> bool:
        """Return whether the model is older than a GPU generation such as `AMPERE`. False if its generation is unknown."""
        return bool(self.compute_capability) and int(self.compute_capability.partition(".")[0]) < generation

    @property
    def switches_mig_mode_without_reset(self) -> bool:
        """Whether MIG mode changes without a reset of the GPU and ends with a reboot, as it does from Hopper on."""
        return bool(self.compute_capability) and not self.is_older_than(HOPPER)

    @property
    def memory_slices_per_mask_bit(self) -> int:
        """The number of MIG memory slices that one bit of a partition's slice mask stands for.

        It is 1 on GPUs of up to eight slices. An RTX PRO 6000 Blackwell has twelve, and its partitions start at every
        third.
        """
        end = self._memory_slice_count()
        if end <= MEMORY_BITS:
            return 1
        return max(math.gcd(*(start for profile in self.mig for start in profile.starts)), math.ceil(end / MEMORY_BITS))

    def _memory_slice_count(self) -> int:
        return max((max(profile.starts, default=0) + profile.memory_slices for profile in self.mig), default=0)

    def partition_memory_bit_positions(self, profile: MigProfile, start_slice: int) -> range:
        """Return the bits of a mask that stand for the memory slices of a partition."""
        step = self.memory_slices_per_mask_bit
        return range(start_slice // step, math.ceil((start_slice + profile.memory_slices) / step))

    @property
    def has_media_engine_per_slice(self) -> bool:
        """Whether each MIG slice has its own media engines, of which a profile may take its own, all or none.

        This is the case on graphics cards with four compute slices, where only ``-me`` profiles fit next to
        ``+me.all``.
        """
        varied = any("+me.all" in profile.name or "-me" in profile.name for profile in self.mig)
        return varied and self._memory_slice_count() <= ENGINES_SHIFT * self.memory_slices_per_mask_bit

    def partition_slice_mask(self, profile: MigProfile, start_slice: int) -> int:
        """Return the bitmask of the memory slices and media engines that a MIG partition at `start_slice` occupies.

        `MEDIA_BIT` is the shared media engine. Per-slice engines use the bits from `ENGINES_SHIFT` on.
        """
        own, whole = (
            sum(1 << bit for bit in self.partition_memory_bit_positions(profile, start_slice)),
            profile.compute == self.compute_slices,
        )
        media = MEDIA_BIT if "+me" in profile.name or whole else 0
        if not self.has_media_engine_per_slice:
            return own | media
        if "-me" in profile.name:
            return own
        engines = (1 << ENGINES_SHIFT) - 1 if whole or "+me.all" in profile.name else own
        return own | engines << ENGINES_SHIFT | media


@dataclass(frozen=True, slots=True)
class Gpu:
    """One physical GPU of a node.

    Attributes
    ----------
    index : int
        Position in the node; bit ``index`` of every GPU mask.
    numa : int
        NUMA node, -1 when unknown.
    pci_bus_id : str
        ``dddd:bb:dd.f`` in lower case; "" when unknown.
    pcie_switch : str
        Path of the switches above it from the root downwards, joined by ``/``; "" without or unknown.
    pcie_root : str
        Host bridge, for example ``"pci0000:10"``; "" when unknown.
    fabric_id : str
        ``clusterUUID.cliqueId`` of a multi-node NVLink fabric, "" without one.
    mig_enabled : bool
        May be cut into partitions: it is in MIG mode, or `mig_on_demand` is set too.
    shareable : bool
        May be given out in milli-shares (consumable capacity).
    device_name : str
        The name in ResourceSlices, if it does not follow from `index`: another driver chose it, or the index changed
        when other GPUs disappeared.
    addressing_mode : str
        ``HMM``, ``ATS`` or ``None``; "" when unknown.
    mig_on_demand : bool
        Its driver switches MIG mode on for a partition, and off for the whole GPU or a share.
    """

    index: int
    model: GpuModel
    uuid: str = ""
    pci_bus_id: str = ""
    pcie_switch: str = ""
    pcie_root: str = ""
    numa: int = -1
    fabric_id: str = ""
    mig_enabled: bool = False
    shareable: bool = True
    device_name: str = ""
    addressing_mode: str = ""
    mig_on_demand: bool = False

    @property
    def name(self) -> str:
        """Device name in ResourceSlices: a DNS label, unique in the node's pool."""
        return self.device_name or f"gpu-{self.index}"

    @property
    def is_accelerator_planned_as_gpu(self) -> bool:
        """Whether it is a non-GPU device of ``accelerator.muster.dev``, planned like a GPU; see `accelerator_cards`."""
        return self.device_name.startswith(CARD_PREFIX)

    @property
    def stays_in_mig_mode(self) -> bool:
        """Whether even a claim for the whole GPU gets a MIG device, which has no NVLink, peer access or time slices."""
        return self.mig_enabled and not self.mig_on_demand

    @property
    def can_be_shared(self) -> bool:
        """Whether several claims can share the GPU. A GPU in MIG mode is partitioned instead."""
        return self.shareable and not self.stays_in_mig_mode

    def partition_device_name(self, profile: MigProfile, start_slice: int) -> str:
        """Device name of the MIG partition that starts at a memory slice.

        Examples
        --------
        >>> profile = MigProfile("1g.10gb+me", 20, 1, 1, (0, 1, 2, 3, 4, 5, 6), 1, 9984)
        >>> Gpu(3, GpuModel("H100", "Hopper", 81559, 7, (profile,))).partition_device_name(profile, 6)
        'gpu-3-mig-1g10gb-me-20-6'
        """
        slug = profile.name.replace(".", "").replace("+", "-")
        return f"{self.name}{PARTITION_INFIX}{slug}-{profile.profile_id}-{start_slice}"


@dataclass(frozen=True, slots=True)
class Nic:
    """One network interface (or RDMA function) of a node.

    Attributes
    ----------
    name : str
        Name of the interface on the node, for example ``"mlx5_0"``.
    gbps : int
        Line rate in gigabits per second.
    rdma : bool
        Collectives can use it.
    kept_name : str
        Device name where it is not the one of `index`.
    link_layer : str
        As the kernel names it: ``InfiniBand``, ``Ethernet``, or ``Unknown`` (AWS EFA); "" if the port was not read.
    link_down : bool
        No port of it carries data.
    driver : str
        The DRA driver that publishes it, where that is not the driver of the node's GPUs.
    network : str
        `RAIL_NETWORK`, `HOST_NETWORK` or `GENERAL_NETWORK`, as `nic_networks` decides.
    port : str
        The same for all virtual functions of one physical port; "" if the NIC has its port to itself.
    is_dpu : bool
        It is a port of a DPU.
    """

    index: int
    name: str
    gbps: int
    pci_bus_id: str = ""
    pcie_switch: str = ""
    pcie_root: str = ""
    numa: int = -1
    rdma: bool = True
    kept_name: str = ""
    link_layer: str = ""
    link_down: bool = False
    driver: str = ""
    network: str = RAIL_NETWORK
    port: str = ""
    is_dpu: bool = False

    @property
    def device_name(self) -> str:
        """The NIC's device name in ResourceSlices. The interface name cannot be used, because it is not a DNS label."""
        return self.kept_name or f"nic-{self.index}"


@dataclass(frozen=True, slots=True)
class Accelerator:
    """A non-GPU PCI accelerator, such as an FPGA or TPU, requested by `kind`. `kept_name` overrides its device name."""

    index: int
    kind: str
    model: str
    pci_bus_id: str = ""
    pcie_switch: str = ""
    pcie_root: str = ""
    numa: int = -1
    kept_name: str = ""

    @property
    def device_name(self) -> str:
        """Device name in ResourceSlices."""
        return self.kept_name or f"{CARD_PREFIX}{self.index}"
