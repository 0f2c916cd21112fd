"""A catalog of real GPU servers with their NVLink wiring, for simulations and for nodes that publish no links.

CPU and memory are those of the vendor's reference system or instance: all hardware threads and all memory, with nothing
reserved for the operating system.

References
----------
NVIDIA DGX-1, DGX-2, DGX A100, DGX H100/H200 and DGX B200 user guides (NVLink and NVSwitch counts, CPU, memory, NICs);
NVIDIA NVLink and NVSwitch product pages (links per GPU); AWS EC2 P4d instance page; NVIDIA GB200 NVL72 reference
architecture (18 compute trays of four GPUs in one NVLink domain). Link speeds are what ``nvidia-smi nvlink -s``
reports.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from functools import cache, lru_cache
from itertools import combinations

from scheduler.core.model import devices, levels, names, nodes
from scheduler.core.model.machine_models import gpu_models, layouts

NVLINK_GBPS = {"Volta": 25.0, "Ampere": 25.0, "Hopper": 26.562, "Blackwell": 53.125}
"""GB/s of one link and direction."""

TRAYS_PER_RACK = 18
"""Compute trays of one NVL72 rack."""

TWO_SOCKETS = ((10, 21), (21, 10))
"""SLIT matrix of a machine with one NUMA node per socket."""


def _two_socket_numa_distances(numa_per_socket: int) -> tuple[tuple[int, ...], ...]:
    """Return the SLIT distance matrix of two sockets with several NUMA nodes each."""

    def distance(a: int, b: int) -> int:
        if a == b:
            return 10
        return 12 if a // numa_per_socket == b // numa_per_socket else 32

    numa_nodes = range(2 * numa_per_socket)
    return tuple(tuple(distance(a, b) for b in numa_nodes) for a in numa_nodes)


FOUR_PER_SOCKET = _two_socket_numa_distances(numa_per_socket=4)
"""SLIT matrix of two EPYC sockets with four NUMA nodes each."""

GIB = 1024

type Links = Iterable[tuple[int, int, int]]


def build_node_of_model(machine_model: str, name: str) -> nodes.NodeTopology:
    """Build a node called `name` from a machine model of the catalog.

    Raises
    ------
    KeyError
        `machine_model` is none of `KINDS`.

    Examples
    --------
    >>> machine = build_node_of_model("dgx-1v", "node-0")
    >>> len(machine.gpus), len(machine.nics), machine.nvlink_count_matrix()[0][3]
    (8, 4, 2)
    """
    if machine_model not in KINDS:
        raise KeyError(f"no machine {machine_model!r}; there are {', '.join(KINDS)}")
    return KINDS[machine_model](machine_model, name)


def build_node_without_links(
    name: str, gpus: int, model: devices.GpuModel | str, cpu_milli: int, memory_mib: int, machine_model: str = ""
) -> nodes.NodeTopology:
    """Build a node with identical GPUs and no link or PCIe information, as public traces describe nodes.

    A `model` name that is not in the catalog gives a GPU model of that name without MIG.
    """
    product = gpu_models.catalog_model_or_placeholder(model) if isinstance(model, str) else model
    return nodes.NodeTopology(
        name=name,
        machine=machine_model or f"plain-{gpus}x{product.name}" if gpus else machine_model or "plain-cpu",
        cpu_milli=cpu_milli,
        memory_mib=memory_mib,
        gpus=tuple(devices.Gpu(index, product, uuid=f"{name}/{index}") for index in range(gpus)),
    )


def build_nvl72_rack(rack: str, cluster_uuid: str, clique: int = 0) -> tuple[nodes.NodeTopology, ...]:
    """Return the 18 trays of a GB200 NVL72 rack, which share one NVLink domain.

    Parameters
    ----------
    cluster_uuid, clique
        Identity of the NVLink fabric as NVML reports it; with the clique they make `Gpu.fabric_id` and the node label.
    """
    tray = replace(_TRAY, fabric_id=f"{cluster_uuid}.{clique}")
    return tuple(tray.build_node("gb200-nvl72", f"{rack}-tray-{i:02d}") for i in range(TRAYS_PER_RACK))


def fill_in_assumed_nvlinks(machine: nodes.NodeTopology, labels: Mapping[str, str] | None = None) -> nodes.NodeTopology:
    """Fill in a node's unpublished NVLinks from the matching machine model, or mark them as `Links.UNKNOWN`.

    The label `names.MACHINE_MODEL` selects the model if the GPU counts agree. Otherwise the model with the same GPUs is
    used, unless several are wired differently. GPUs are matched by index, and the clique label sets the NVLink domain.
    The model's NICs are not added, because they cannot be allocated. A node with links or without GPUs is unchanged.

    Parameters
    ----------
    labels : mapping, optional
        Of the node; by default those of `machine`.

    Examples
    --------
    >>> node = fill_in_assumed_nvlinks(build_node_without_links("a", 8, gpu_models.H100_SXM5_80, 0, 0))
    >>> node.links.value, round(node.nvlink_bandwidth_matrix()[0][7]), node.network_mb_s
    ('assumed', 478, 50000)
    >>> fill_in_assumed_nvlinks(build_node_without_links("b", 4, "GB300", 0, 0)).links.value
    'unknown'
    """
    if machine.nvlinks or not machine.gpus:
        return machine
    labels = dict(machine.labels) if labels is None else labels
    gpus, clique = machine.gpus, labels.get(levels.CLIQUE, "")
    if clique and not clique.startswith(levels.NO_CLUSTER):
        gpus = tuple(replace(gpu, fabric_id=clique) for gpu in gpus)
    twin = _find_matching_machine_model(tuple(gpu.model.name for gpu in gpus), labels.get(names.MACHINE_MODEL, ""))
    if twin is None:
        return replace(machine, gpus=gpus, links=nodes.Links.UNKNOWN)
    return replace(
        machine,
        machine=machine.machine or twin.machine,
        gpus=gpus,
        nvlinks=twin.nvlinks,
        nvswitches=twin.nvswitches,
        links=nodes.Links.ASSUMED,
        network_mb_s=sum(nic.gbps for nic in twin.nics) * 125 // len(gpus),
    )


@lru_cache(maxsize=256)
def _find_matching_machine_model(
    gpu_model_names: tuple[str, ...], preferred_machine_model: str
) -> nodes.NodeTopology | None:
    """Return the preferred catalog machine if its GPU count matches, else the unambiguous one with these GPUs, or None."""
    if preferred_machine_model in KINDS and len(
        (named := build_node_of_model(preferred_machine_model, preferred_machine_model)).gpus
    ) == len(gpu_model_names):
        return named
    every = (build_node_of_model(each, each) for each in KINDS)
    twins = [twin for twin in every if tuple(gpu.model.name for gpu in twin.gpus) == gpu_model_names]
    return twins[0] if len({twin.nvlinks for twin in twins}) == 1 else None


def _all_to_all_nvlinks(gpus: int, links_per_pair: int) -> Links:
    """Return an all-to-all topology with `links_per_pair` NVLinks between every pair of GPUs."""
    return tuple((a, b, links_per_pair) for a, b in combinations(range(gpus), 2))


@dataclass(frozen=True, slots=True)
class _MachineDesign:
    """The hardware description from which nodes of one machine model are built. `links` has (GPU, GPU, NVLink count)."""

    model: devices.GpuModel
    layout: str
    links: Links = ()
    nvswitches: int = 0
    cpus: int = 0
    memory_gib: int = 0
    distances: tuple[tuple[int, ...], ...] = TWO_SOCKETS
    sockets: tuple[int, ...] = (0, 1)
    fabric_id: str = ""
    addressing: str = "None"

    def build_node(self, machine_model: str, name: str) -> nodes.NodeTopology:
        """Build a node called `name` with this hardware."""
        gpus, nics = _parse_device_layout(self.layout, self.model)
        fabric = self.fabric_id
        return nodes.NodeTopology(
            name=name,
            machine=machine_model,
            cpu_milli=self.cpus * 1000,
            memory_mib=self.memory_gib * GIB,
            gpus=tuple(
                replace(gpu, uuid=f"GPU-{name}-{gpu.index}", fabric_id=fabric, addressing_mode=self.addressing)
                for gpu in gpus
            ),
            nics=nics,
            nvlinks=_build_nvlinks(tuple(self.links), NVLINK_GBPS.get(self.model.architecture, 0.0)),
            nvswitches=self.nvswitches,
            numa_distances=self.distances,
            sockets=self.sockets,
            labels=(("nvidia.com/gpu.clique", fabric),) if fabric else (),
        )


@cache
def _parse_device_layout(
    layout: str, model: devices.GpuModel
) -> tuple[tuple[devices.Gpu, ...], tuple[devices.Nic, ...]]:
    """Parse a device table from `layouts` into GPUs and NICs."""
    gpus: list[devices.Gpu] = []
    nics: list[devices.Nic] = []
    for line in layout.split("\n"):
        match line.split():
            case ["gpu", bus, switch, root, numa]:
                gpus.append(devices.Gpu(len(gpus), model, "", bus, switch.strip("-"), root, int(numa)))
            case ["nic", nic, gbps, bus, switch, root, numa]:
                nics.append(devices.Nic(len(nics), nic, int(gbps), bus, switch.strip("-"), root, int(numa)))
    return tuple(gpus), tuple(nics)


@cache
def _build_nvlinks(links: tuple[tuple[int, int, int], ...], gbps: float) -> tuple[nodes.NvLink, ...]:
    return tuple(nodes.NvLink(a, b, count, gbps) for a, b, count in links)


# Two Xeon 8480C or 8570 with eight GPUs on an HGX board.
_HGX = _MachineDesign(
    gpu_models.H100_SXM5_80, layouts.HGX_8, _all_to_all_nvlinks(8, 18), nvswitches=4, cpus=224, memory_gib=2048
)
# Four PCIe cards, joined in pairs by NVLink bridges of twelve links.
_PAIRS = _MachineDesign(gpu_models.A100_PCIE_80, layouts.PCIE_4, ((0, 1, 12), (2, 3, 12)), cpus=128, memory_gib=1024)
# Compute tray of an NVL72 rack: two Grace CPUs with 72 cores and 480 GB each; the NVSwitches sit in other trays.
_TRAY = _MachineDesign(
    gpu_models.GB200_186,
    layouts.GB200_TRAY,
    _all_to_all_nvlinks(4, 18),
    cpus=144,
    memory_gib=894,
    distances=((10, 40), (40, 10)),
    fabric_id="00000000-0000-0000-0000-000000000000.0",
    addressing="ATS",
)

_DESIGNS = {
    # Two Xeon E5-2698 v4; hybrid cube mesh.
    "dgx-1v": _MachineDesign(gpu_models.V100_SXM2_32, layouts.DGX_1V, layouts.DGX_1V_LINKS, cpus=80, memory_gib=512),
    # Two Xeon Platinum 8168; all to all through twelve NVSwitches.
    "dgx-2": _MachineDesign(
        gpu_models.V100_SXM3_32, layouts.DGX_2, _all_to_all_nvlinks(16, 6), nvswitches=12, cpus=96, memory_gib=1536
    ),
    # Two EPYC 7742 with four NUMA nodes each.
    "dgx-a100": _MachineDesign(
        gpu_models.A100_SXM4_80,
        layouts.DGX_A100,
        _all_to_all_nvlinks(8, 12),
        nvswitches=6,
        cpus=256,
        memory_gib=2048,
        distances=FOUR_PER_SOCKET,
        sockets=(0, 0, 0, 0, 1, 1, 1, 1),
    ),
    "hgx-h100": _HGX,
    "hgx-h200": replace(_HGX, model=gpu_models.H200_SXM_141),
    "hgx-b200": replace(_HGX, model=gpu_models.B200_SXM_180, nvswitches=2),
    # Four GPUs with six direct links between any two, no switch; two NUMA nodes per socket.
    "hgx-h100-4": _MachineDesign(
        gpu_models.H100_SXM5_80,
        layouts.HGX_H100_4,
        _all_to_all_nvlinks(4, 6),
        cpus=128,
        memory_gib=1024,
        distances=_two_socket_numa_distances(numa_per_socket=2),
        sockets=(0, 0, 1, 1),
    ),
    "a100-pcie-pairs": _PAIRS,
    "a100-pcie-pairs-crossed": replace(_PAIRS, links=((0, 2, 12), (1, 3, 12))),
    "h100-pcie-pairs": replace(_PAIRS, model=gpu_models.H100_PCIE_80),
    # Eight PCIe cards without NVLink, two per switch.
    "l40s-8": _MachineDesign(gpu_models.L40S, layouts.L40S_8, cpus=128, memory_gib=1024),
    # AWS p4d.24xlarge: one EFA for two GPUs.
    "aws-p4d": _MachineDesign(
        gpu_models.A100_SXM4_40, layouts.P4D, _all_to_all_nvlinks(8, 12), nvswitches=6, cpus=96, memory_gib=1152
    ),
    "gb200-nvl72": _TRAY,
}

KINDS: dict[str, Callable[[str, str], nodes.NodeTopology]] = {
    kind: design.build_node for kind, design in _DESIGNS.items()
}
"""A factory for each machine model, called with the model's name and the node's name."""
