"""One machine: its devices and how they are wired, as values."""

import enum
from collections.abc import Iterable
from dataclasses import dataclass, replace

from scheduler.core.model import devices, distances, node_constraints, rails

MAX_GPUS = 16
"""The maximum number of GPUs in a node, because lookup tables cover all 2**G subsets."""


class Links(enum.StrEnum):
    """The source of a node's link information, which determines how reliable a predicted bandwidth is."""

    STATED = "stated"
    """Muster's driver discovered the links, or a simulated cluster names the machine model."""
    ASSUMED = "assumed"
    """The links come from the machine model with the same GPUs. Figures derived from them are shown as assumed."""
    UNKNOWN = "unknown"
    """No bandwidth is predicted. Placement still prefers devices and nodes that are close to each other."""


SMI, MPS_CONTROL, IMEX = "nvidia-smi", "nvidia-cuda-mps-control", "nvidia-imex"
"""The programs on a node's host without which Muster's driver refuses some claims."""

IMEX_CHANNEL = "imex-channel"
"""Among `NodeTopology.lacks`: the driver gives containers no IMEX channel, so they need a claim for one."""

WITHOUT_IMEX = (
    f"nodes on which {IMEX} does not work take no gang that spans nodes (start it, or set the driver's "
    "--imex-channel=never)"
)


@dataclass(frozen=True, slots=True, order=True)
class NvLink:
    """NVLinks between GPUs `a` and `b`, directly or through NVSwitches.

    `links` is the number of links usable between the two, `gbps` the GB/s of one link and direction.
    """

    a: int
    b: int
    links: int
    gbps: float


@dataclass(frozen=True, slots=True)
class NodeTopology:
    """Devices, links and NUMA layout of one node.

    Attributes
    ----------
    name : str
        Node name; the ResourceSlice pool has the same name.
    machine : str
        Kind of machine, for example ``"hgx-h100"``. Nodes of one kind with equal wiring share their shape tables.
    gpus, nics, accelerators : tuple
        The index of every device is its position here.
    nvlinks : tuple of NvLink
        One entry for each linked pair, sorted, with the lower GPU first.
    nvswitches : int
        NVSwitches inside the node; 0 when links are direct or absent, or the switches are elsewhere in the rack.
    numa_distances : tuple of tuple of int
        SLIT matrix, ``numa_distances[i][j]``; empty when unknown.
    sockets : tuple of int
        Socket of each NUMA node; empty when unknown.
    labels : tuple of (str, str)
        Kubernetes labels that placement reads, sorted by key.
    max_pods : int
    driver_version, cuda_version : str
        Of the GPUs' driver, as strict semantic versions; "" when unknown.
    taints : tuple of Taint
        The NoSchedule and NoExecute taints, sorted.
    resources : tuple of (str, int)
        Other allocatable resources, sorted by name: ephemeral storage, huge pages, extended resources.
    links : Links
    network_mb_s : int
        The assumed inter-node bandwidth of each GPU in MB/s, or 0 if it follows from `nics` or is unknown.
    lacks : tuple of str
        Those of `SMI`, `MPS_CONTROL` and `IMEX` that its driver reports as missing or not working, and `IMEX_CHANNEL`.

    Raises
    ------
    ValueError
        The parts contradict each other; the message names the node and the field.
    """

    name: str
    machine: str = ""
    cpu_milli: int = 0
    memory_mib: int = 0
    gpus: tuple[devices.Gpu, ...] = ()
    nics: tuple[devices.Nic, ...] = ()
    accelerators: tuple[devices.Accelerator, ...] = ()
    nvlinks: tuple[NvLink, ...] = ()
    nvswitches: int = 0
    numa_distances: tuple[tuple[int, ...], ...] = ()
    sockets: tuple[int, ...] = ()
    labels: tuple[tuple[str, str], ...] = ()
    max_pods: int = 1001
    driver_version: str = ""
    cuda_version: str = ""
    taints: tuple[node_constraints.Taint, ...] = ()
    resources: tuple[tuple[str, int], ...] = ()
    links: Links = Links.STATED
    network_mb_s: int = 0
    lacks: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        turned = (link if link.a <= link.b else NvLink(link.b, link.a, link.links, link.gbps) for link in self.nvlinks)
        object.__setattr__(self, "nvlinks", tuple(sorted(turned)))
        object.__setattr__(self, "labels", tuple(sorted(self.labels)))
        object.__setattr__(self, "taints", tuple(sorted(self.taints)))
        object.__setattr__(self, "resources", tuple(sorted(self.resources)))
        for problem in _node_validation_errors(self):
            raise ValueError(f"node {self.name!r}: {problem}")

    def nvlink_count_matrix(self) -> tuple[tuple[int, ...], ...]:
        """Return the number of NVLinks between each pair of GPUs, a row for each GPU."""
        counts = [[0] * len(self.gpus) for _ in self.gpus]
        for link in self.nvlinks:
            counts[link.a][link.b] = counts[link.b][link.a] = link.links
        return tuple(map(tuple, counts))

    def nvlink_bandwidth_matrix(self) -> tuple[tuple[float, ...], ...]:
        """Return NVLink bandwidth between each pair of GPUs, GB/s per direction, 0 if there is none."""
        gbps = [[0.0] * len(self.gpus) for _ in self.gpus]
        for link in self.nvlinks:
            gbps[link.a][link.b] = gbps[link.b][link.a] = link.links * link.gbps
        return tuple(map(tuple, gbps))

    def nvlink_connected_gpu_groups(self) -> tuple[tuple[int, ...], ...]:
        """Return the groups of two or more GPUs that are connected by NVLink, ordered by their lowest GPU index.

        Examples
        --------
        >>> gpus = tuple(devices.Gpu(i, devices.GpuModel("A100", "Ampere", 81920)) for i in range(4))
        >>> node = NodeTopology("n", gpus=gpus, nvlinks=(NvLink(0, 2, 12, 25.0), NvLink(1, 3, 12, 25.0)))
        >>> node.nvlink_connected_gpu_groups()
        ((0, 2), (1, 3))
        """
        island = list(range(len(self.gpus)))
        for link in self.nvlinks:
            old, new = sorted((island[link.a], island[link.b]), reverse=True)
            island = [new if i == old else i for i in island]
        groups = [tuple(g for g, i in enumerate(island) if i == lowest) for lowest in sorted(set(island))]
        return tuple(group for group in groups if len(group) > 1)

    def gpu_nic_distance(self, gpu: int, nic: int) -> distances.Distance:
        """Return how far apart a GPU and a NIC are on PCIe and NUMA, in the classes of ``nvidia-smi topo -m``."""
        return distances.pcie_distance(self.gpus[gpu], self.nics[nic])

    @property
    def has_nic_port_state(self) -> bool:
        """Whether the NICs' port state was discovered, so that the module `rails` can pair NICs with GPUs.

        Machine models, and the slices and decision logs of earlier releases, have no port state. They are paired by
        distance alone, to match the ``rail`` that such a driver publishes and to keep logs replayable.
        """
        return any(nic.link_layer or nic.link_down for nic in self.nics)

    def nic_paired_with_gpu(self, gpu: int) -> int | None:
        """Return the index of the NIC that is paired with a GPU (its ``rail``), or None if no NIC has a link.

        If the NICs' port state is unknown, this is the nearest NIC. Equally near NICs are assigned round-robin.
        """
        if self.has_nic_port_state:
            own = [nic for nic in self.nics if not nic.driver]
            return next((nic.index for nic in rails.nics_paired_with_gpu(self.gpus[gpu], self.gpus, own)), None)
        if not self.nics:
            return None
        apart = [self.gpu_nic_distance(gpu, nic) for nic in range(len(self.nics))]
        near = [nic for nic, far in enumerate(apart) if far == min(apart)]
        rivals = [g for g in range(gpu) if min(self.gpu_nic_distance(g, nic) for nic in near) == min(apart)]
        return near[len(rivals) % len(near)]

    def are_numa_neighbours(self, a: int, b: int) -> bool:
        """Return whether two NUMA nodes share a socket or, without socket data, are nearest neighbours by SLIT distance."""
        if max(a, b) < len(self.sockets):
            return self.sockets[a] == self.sockets[b]
        return self._is_nearest_numa_node(a, b) or self._is_nearest_numa_node(b, a)

    def _is_nearest_numa_node(self, a: int, b: int) -> bool:
        """Return whether NUMA node `b` has the lowest SLIT distance from `a`. Firmware tables can be asymmetric."""
        if max(a, b) >= len(self.numa_distances):
            return False
        row = self.numa_distances[a]
        return row[b] == min(far for other, far in enumerate(row) if other != a)


def _node_validation_errors(node: NodeTopology) -> Iterable[str]:
    """Yield a message for each validation error in a node."""
    if not node.name:
        yield "the name is empty"
    for field in ("cpu_milli", "memory_mib", "nvswitches", "max_pods"):
        if getattr(node, field) < 0:
            yield f"{field} must not be negative, got {getattr(node, field)}"
    if len(node.gpus) > MAX_GPUS:
        yield f"gpus: {len(node.gpus)} GPUs, at most {MAX_GPUS} are supported"
    for field in ("gpus", "nics", "accelerators"):
        indices = [d.index for d in getattr(node, field)]
        if indices != list(range(len(indices))):
            yield f"{field}: indices must be 0..{len(indices) - 1} in order, got {indices}"
    names = [gpu.name for gpu in node.gpus]
    if len(set(names)) != len(names):
        yield f"gpus: two are called {next(name for name in names if names.count(name) > 1)}"
    for field in ("nics", "accelerators"):
        if len({d.device_name for d in getattr(node, field)}) != len(getattr(node, field)):
            yield f"{field}: two have one name"
    models = {id(gpu.model): gpu.model for gpu in node.gpus}.values()  # Deduplicate by identity, which is cheap.
    # Each GPU with static partitions has a MIG table of its own.
    products = {replace(model, mig=(), compute_slices=0) for model in models}
    if len({model.name for model in products}) != len(products):
        yield "gpus: two models of one name differ"
    for field in ("labels", "resources"):
        if len({name for name, _ in getattr(node, field)}) != len(getattr(node, field)):
            yield f"{field}: a key occurs twice"
    if any(amount < 0 for _, amount in node.resources):
        yield "resources: an amount is negative"
    yield from _nvlink_validation_errors(node)
    yield from _numa_validation_errors(node)


def _nvlink_validation_errors(node: NodeTopology) -> Iterable[str]:
    """Yield a message for each validation error in a node's NVLinks."""
    pairs = [(link.a, link.b) for link in node.nvlinks]
    if len(set(pairs)) != len(pairs):
        yield "nvlinks: a pair of GPUs occurs twice"
    for link in node.nvlinks:
        if not 0 <= link.a < link.b < len(node.gpus):
            yield f"nvlinks: {link.a}-{link.b} does not join two of the {len(node.gpus)} GPUs"
        if link.links < 1 or link.gbps <= 0:
            yield f"nvlinks: {link.a}-{link.b}: links and gbps must be positive"


def _numa_validation_errors(node: NodeTopology) -> Iterable[str]:
    """Yield a message for each validation error in a node's NUMA layout."""
    size = len(node.numa_distances)
    if any(len(row) != size for row in node.numa_distances):
        yield f"numa_distances: not a square matrix of {size} rows"
    if node.sockets and size and len(node.sockets) != size:
        yield f"sockets: {len(node.sockets)} entries for {size} NUMA nodes"
