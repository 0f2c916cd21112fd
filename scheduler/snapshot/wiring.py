"""Describes how a node's GPUs and NICs are connected, independently of their names.

Nodes with equal wiring share one set of tables. Names, UUIDs, labels, CPU and memory are not part of the wiring. Only
the order of bus IDs matters, and only which devices share a PCIe switch or root.
"""

from collections.abc import Iterable
from dataclasses import dataclass, replace

from scheduler.model import devices, distances, nodes, rails

PCIE_MBPS = {"Kepler": 12_000, "Maxwell": 12_000, "Pascal": 12_000, "Volta": 12_000, "Turing": 12_000}
PCIE_MBPS |= {"Ampere": 24_000, "Ada Lovelace": 24_000, "Hopper": 48_000, "Blackwell": 48_000, "Rubin": 96_000}
"""Usable MB/s of the GPU's x16 slot. NCCL takes 12 GB/s for generation 3 (PCI_BW in its topo.h); each generation
doubles it. Ampere and Ada are generation 4, Hopper and Blackwell 5."""

UNKNOWN_PCIE_MBPS = 12_000
"""Architectures missing from `PCIE_MBPS` are assumed to have the slowest slot."""

EDGE_PERCENT = {
    distances.Distance.PIX: 100,
    distances.Distance.PXB: 95,
    distances.Distance.PHB: 80,
    distances.Distance.NODE: 70,
    distances.Distance.SYS: 50,
}
"""The percentage of the PCIe slot bandwidth available between two GPUs, by their distance.

The figures are assumptions, with two exceptions. SYS matches the socket links in NCCL's topo.h (6-10 GB/s with PCIe 3,
22 GB/s on Sapphire Rapids with PCIe 5), and PHB matches NCCL's 20% overhead for peer traffic through an Intel host
bridge. GPU selection depends only on the order. The figures affect the predicted bandwidth of machines without NVLink.
"""

CLOSENESS = {
    distances.Distance.PIX: 10,
    distances.Distance.PXB: 9,
    distances.Distance.PHB: 8,
    distances.Distance.NODE: 6,
    distances.Distance.SYS: 0,
}
"""The alignment score of two devices by their PCIe distance. Closer devices score higher."""

SAME_SOCKET = 4
"""The alignment score of devices on neighbouring NUMA nodes (by SLIT distance, or on one socket)."""

FULL_CLOSENESS = CLOSENESS[distances.Distance.PIX]

Matrix = tuple[tuple[int, ...], ...]


@dataclass(frozen=True, slots=True)
class Wiring:
    """The bandwidths and PCIe distances between a node's GPUs and NICs. It is the cache key of the GPU selection tables.

    Attributes
    ----------
    edge_mbps : Matrix
        Bandwidth between two GPUs: NVLinks, or else PCIe by distance, shape (G, G), 0 on the diagonal.
    nvlink_mbps : Matrix
        NVLinks alone.
    closeness : Matrix
        The PCIe and NUMA locality score of two GPUs.
    nic_distance : Matrix
        `Distance` of GPU and NIC, shape (G, K).
    nic_closeness : tuple of int, length G
        The PCIe and NUMA locality score of a GPU and its nearest NIC, or rail; () for machines without NICs.
    nic_mbps : tuple of int, length K
        Line rate; 0 for NICs that collectives don't use.
    slot_mbps : tuple of int, length G
        PCIe bandwidth of each GPU, the most that a NIC can feed it.
    nic_grade : tuple of int, length K
        0 for the rails, higher for each worse grade of NIC; () for machines without `has_rails`.
    paired_nics : Matrix
        The rails of each GPU in the order in which it takes them; () likewise.
    """

    edge_mbps: Matrix
    nvlink_mbps: Matrix
    closeness: Matrix
    nic_distance: Matrix
    nic_closeness: tuple[int, ...]
    nic_mbps: tuple[int, ...]
    slot_mbps: tuple[int, ...]
    nic_grade: tuple[int, ...] = ()
    paired_nics: Matrix = ()

    def grade(self, nic: int) -> int:
        """Return a NIC's quality rank among its node's NICs, 0 for the best."""
        return self.nic_grade[nic] if self.nic_grade else 0

    def turn(self, gpu: int, nic: int) -> int:
        """Return a NIC's position among the NICs paired with a GPU, in order of preference. Any other NIC sorts last."""
        own = self.paired_nics[gpu] if self.paired_nics else ()
        return own.index(nic) if nic in own else len(self.nic_mbps)


def wiring(machine: nodes.NodeTopology) -> Wiring:
    gpus, nics = machine.gpus, machine.nics
    nvlink = tuple(tuple(round(gbps * 1000) for gbps in row) for row in machine.link_gbps())
    slots = tuple(PCIE_MBPS.get(gpu.model.architecture, UNKNOWN_PCIE_MBPS) for gpu in gpus)
    if machine.links is nodes.Links.UNKNOWN:  # Only PCIe distances distinguish such machines.
        slots = (UNKNOWN_PCIE_MBPS,) * len(gpus)
    apart = [[distances.between(a, b) for b in gpus] for a in gpus]
    edges = tuple(
        tuple(
            0 if a == b else nvlink[a][b] or min(slots[a], slots[b]) * EDGE_PERCENT[apart[a][b]] // 100
            for b in range(len(gpus))
        )
        for a in range(len(gpus))
    )
    wires = Wiring(
        edge_mbps=edges,
        nvlink_mbps=nvlink,
        closeness=tuple(tuple(_points(machine, a, b) for b in gpus) for a in gpus),
        nic_distance=tuple(tuple(int(distances.between(gpu, nic)) for nic in nics) for gpu in gpus),
        nic_closeness=tuple(max(_points(machine, gpu, nic) for nic in nics) for gpu in gpus) if nics else (),
        nic_mbps=_nic_mbps(nics),
        slot_mbps=slots,
    )
    return _with_rails(wires, machine) if machine.has_rails else wires


def _with_rails(wires: Wiring, machine: nodes.NodeTopology) -> Wiring:
    """Return a node's interconnect data with only its best NICs (rails) counting for GPU-to-NIC locality and bandwidth."""
    gpus, nics = machine.gpus, machine.nics
    best, grades = rails.rails(nics), sorted(set(map(rails.grade, nics)))
    return replace(
        wires,
        nic_closeness=tuple(max((_points(machine, gpu, nic) for nic in best), default=0) for gpu in gpus),
        nic_mbps=tuple(nic.gbps * 125 if nic in best else 0 for nic in nics),
        nic_grade=tuple(grades.index(rails.grade(nic)) for nic in nics),
        paired_nics=tuple(tuple(nic.index for nic in rails.paired(gpu, gpus, nics)) for gpu in gpus),
    )


def _points(machine: nodes.NodeTopology, a: distances.Position, b: distances.Position) -> int:
    """Score how close two devices are on PCIe and NUMA. Closer devices score higher."""
    apart = distances.between(a, b)
    if apart is not distances.Distance.SYS or min(a.numa, b.numa) < 0:
        return CLOSENESS[apart]
    return SAME_SOCKET if machine.numa_neighbours(a.numa, b.numa) else CLOSENESS[apart]


def _nic_mbps(nics: tuple[devices.Nic, ...]) -> tuple[int, ...]:
    """Return each NIC's MB/s for collectives. If any NIC supports RDMA, those that do not get 0."""
    rdma = any(nic.rdma for nic in nics)
    return tuple(nic.gbps * 125 if nic.rdma or not rdma else 0 for nic in nics)


def identity(machine: nodes.NodeTopology) -> tuple[object, ...]:
    """Return a hashable key that is equal exactly for nodes with the same GPUs, NICs and interconnect layout."""
    places = _numbers(d for group in (machine.gpus, machine.nics) for d in group)
    gpus = tuple((g.model, g.numa, g.mig_enabled, g.mig_on_demand, g.shareable) for g in machine.gpus)
    nics = tuple((nic.gbps, nic.numa, nic.rdma, nic.link_layer, nic.link_down, nic.driver) for nic in machine.nics)
    paired = (_by_address(machine.gpus), _by_address(machine.nics)) if machine.has_rails else ()
    links = tuple(sorted((min(x.a, x.b), max(x.a, x.b), x.links, x.gbps) for x in machine.nvlinks))
    whole = machine.nvswitches, machine.numa_distances, machine.sockets, machine.links, machine.network_mb_s
    return gpus, nics, paired, places, links, *whole


def _by_address(group: Iterable[devices.Gpu | devices.Nic]) -> tuple[int, ...]:
    return tuple(device.index for device in sorted(group, key=rails.address_order))


def _numbers(devices: Iterable[distances.Position]) -> tuple[object, ...]:
    """Describe each device's PCIe root and switches by numbers in order of first appearance, so that names do not matter."""
    seen: dict[tuple[str, str], int] = {}
    places: list[tuple[int, ...]] = []
    for d in devices:
        parts = d.pcie_switch.split("/") if d.pcie_switch else []
        names = [(d.pcie_root, "/".join(parts[: i + 1])) for i in range(len(parts))]
        root = seen.setdefault((d.pcie_root, ""), len(seen)) if d.pcie_root else -1
        places.append((root, *(seen.setdefault(name, len(seen)) for name in names)))
    return tuple(places)
