"""Compiles a node's graph into matrices over its GPUs and NICs, which do not depend on their names.

Nodes with equal wiring share one set of tables. Names, UUIDs, labels, CPU and memory are not part of the wiring. Only
the order of bus IDs matters, and only which devices share a PCIe switch or root.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from scheduler.common import lazy_imports
from scheduler.core.model import devices, distances, node_graphs, nodes, rails
from scheduler.core.snapshot import distance_losses

with lazy_imports.deferred():
    import networkx as nx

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

type Matrix = tuple[tuple[int, ...], ...]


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
    sockets : tuple of int
        The mask of the GPUs on each socket. GPUs whose NUMA node is unknown count as one socket.
    nic_loss : Matrix
        The assumed loss of speed if a NIC serves a GPU, in thousandths, shape (G, K); see `distance_losses`.
    nic_grade : tuple of int, length K
        0 for the rails, higher for each worse grade of NIC; () for machines without `NodeTopology.has_nic_port_state`.
    paired_nics : Matrix
        The rails of each GPU in the order in which it takes them; () likewise.
    switched : bool
        Whether a GPU reaches all its peers over the same NVLinks, so that their bandwidths do not add up.
    """

    edge_mbps: Matrix
    nvlink_mbps: Matrix
    closeness: Matrix
    nic_distance: Matrix
    nic_closeness: tuple[int, ...]
    nic_mbps: tuple[int, ...]
    slot_mbps: tuple[int, ...]
    sockets: tuple[int, ...]
    nic_loss: Matrix
    nic_grade: tuple[int, ...] = ()
    paired_nics: Matrix = ()
    switched: bool = True

    def nic_quality_rank(self, nic: int) -> int:
        """Return a NIC's quality rank among its node's NICs, 0 for the best."""
        return self.nic_grade[nic] if self.nic_grade else 0

    def without_unneeded_worse_nics(self, nic_count: int, free_nic_mask: int) -> int:
        """Return `free_nic_mask` without the NICs of lower quality than all of its `nic_count` best NICs."""
        grades = sorted(grade for nic, grade in enumerate(self.nic_grade) if free_nic_mask >> nic & 1)[:nic_count]
        return free_nic_mask & ~sum(
            1 << nic for nic, grade in enumerate(self.nic_grade) if grade > max(grades, default=0)
        )

    def nic_preference_rank(self, gpu: int, nic: int) -> int:
        """Return a NIC's position among the NICs paired with a GPU, in order of preference. Any other NIC sorts last."""
        own = self.paired_nics[gpu] if self.paired_nics else ()
        return own.index(nic) if nic in own else len(self.nic_mbps)


def build_wiring(machine: nodes.NodeTopology) -> Wiring:
    """Build a node's graph, and tabulate the routes between its devices."""
    routes = node_graphs.DeviceRoutes(node_graphs.build_device_graph(machine))
    gpus, nics = routes.vertices_of_kind("gpu"), routes.vertices_of_kind("nic")
    graded = machine.nics if machine.has_nic_port_state else ()
    grades = sorted(set(map(rails.nic_quality_sort_key, graded)))
    aligned = [nics[nic.index] for nic in rails.nics_for_collectives(graded)] if graded else nics
    paired = [rails.nics_paired_with_gpu(gpu, machine.gpus, graded) for gpu in machine.gpus if graded]

    def points(a: str, b: str) -> int:
        apart, numas = routes.pcie_distance(a, b), (routes.numa_node_of(a), routes.numa_node_of(b))
        on_one_socket = apart is distances.Distance.SYS and min(numas) >= 0 and machine.are_numa_neighbours(*numas)
        return SAME_SOCKET if on_one_socket else CLOSENESS[apart]

    def nic_loss(gpu: str, nic: str) -> int:
        on_one_socket = distance_losses.NIC_ON_SAME_SOCKET[routes.pcie_distance(gpu, nic)]
        return on_one_socket if points(gpu, nic) else distance_losses.NIC_ON_OTHER_SOCKET

    sockets = nx.connected_components(
        nx.from_edgelist((i, j) for i, a in enumerate(gpus) for j, b in enumerate(gpus) if points(a, b))
    )
    return Wiring(
        edge_mbps=tuple(tuple(routes.gpu_to_gpu_mb_s(a, b) for b in gpus) for a in gpus),
        nvlink_mbps=tuple(tuple(routes.nvlink_mb_s(a, b) for b in gpus) for a in gpus),
        closeness=tuple(tuple(points(a, b) for b in gpus) for a in gpus),
        nic_distance=tuple(tuple(int(routes.pcie_distance(gpu, nic)) for nic in nics) for gpu in gpus),
        nic_closeness=tuple(max((points(gpu, nic) for nic in aligned), default=0) for gpu in gpus if nics),
        nic_mbps=tuple(map(routes.pcie_slot_mb_s, nics)),
        slot_mbps=tuple(map(routes.pcie_slot_mb_s, gpus)),
        sockets=tuple(sum(1 << gpu for gpu in socket) for socket in sockets),
        nic_loss=tuple(tuple(nic_loss(gpu, nic) for nic in nics) for gpu in gpus),
        nic_grade=tuple(grades.index(rails.nic_quality_sort_key(nic)) for nic in graded),
        paired_nics=tuple(tuple(nic.index for nic in own) for own in paired),
        switched=routes.switched,
    )


def hardware_layout_key(machine: nodes.NodeTopology) -> tuple[object, ...]:
    """Return a hashable key that is equal exactly for nodes with the same GPUs, NICs and interconnect layout."""
    places = _anonymized_pcie_paths(d for group in (machine.gpus, machine.nics) for d in group)
    gpus = tuple((g.model, g.numa, g.mig_enabled, g.mig_on_demand, g.shareable) for g in machine.gpus)
    nics = tuple((nic.gbps, nic.numa, nic.rdma, nic.link_layer, nic.link_down, nic.driver) for nic in machine.nics)
    paired = (
        (_indices_by_pci_address(machine.gpus), _indices_by_pci_address(machine.nics))
        if machine.has_nic_port_state
        else ()
    )
    links = tuple(sorted((min(x.a, x.b), max(x.a, x.b), x.links, x.gbps) for x in machine.nvlinks))
    whole = machine.nvswitches, machine.numa_distances, machine.sockets, machine.links, machine.network_mb_s
    return gpus, nics, paired, places, links, *whole


def _indices_by_pci_address(group: Iterable[devices.Gpu | devices.Nic]) -> tuple[int, ...]:
    return tuple(device.index for device in sorted(group, key=rails.pci_address_sort_key))


def _anonymized_pcie_paths(devices: Iterable[distances.Position]) -> tuple[object, ...]:
    """Describe each device's PCIe root and switches by numbers in order of first appearance, so that names do not matter."""
    seen: dict[tuple[str, str], int] = {}
    places: list[tuple[int, ...]] = []
    for d in devices:
        parts = d.pcie_switch.split("/") if d.pcie_switch else []
        names = [(d.pcie_root, "/".join(parts[: i + 1])) for i in range(len(parts))]
        root = seen.setdefault((d.pcie_root, ""), len(seen)) if d.pcie_root else -1
        places.append((root, *(seen.setdefault(name, len(seen)) for name in names)))
    return tuple(places)
