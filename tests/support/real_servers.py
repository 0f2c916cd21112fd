"""Real GPU servers with all their network ports, as discovery finds them and as each DRA driver publishes them.

Machine models have only rails. These servers also have the ports of a front-end or storage network, and each port
records which network it is cabled to.

The layouts come from the presets of NVIDIA/k8s-launch-kit, the NCCL topology files of Azure, AWS and Oracle, and the
output of ``nvidia-smi topo -m`` in public issues. `CAPTURED` follows the ResourceSlices in the examples of
kubernetes-sigs/dranet. Speeds are those of the cards. The PCI addresses in `SERVERS` are made up.
"""

import os
import uuid
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from itertools import combinations
from pathlib import Path
from unittest import mock

from dra_driver.devices import known_devices, known_rails
from dra_driver.probe import host, probes, roots
from scheduler.core.model import devices, nic_networks, nodes
from scheduler.core.model.machine_models import gpu_models
from scheduler.core.model.resource_slices import node_slices
from tests.driver.hardware import library, machine, sysfs
from tests.testbed.fleet import vendor_slices
from tests.testbed.fleet.vendor_slices import BUS, DRANET, NVIDIA, ROOT, Json

SRIOV = "sriovnetwork.k8snetworkplumbingwg.io"


@dataclass(frozen=True)
class Slot:
    """Where a device is plugged in. Devices with the same `root` number share a host bridge."""

    root: int
    numa: int
    switch: str = ""


@dataclass(frozen=True)
class Port:
    """A network port with RDMA. `is_rail` is the truth about its cable, which no driver publishes."""

    name: str
    gbps: int
    slot: Slot
    is_rail: bool = True
    link_layer: str = "Ethernet"


@dataclass(frozen=True)
class Server:
    """A server's GPUs and ports. `islands` are the groups of GPUs with `links` NVLinks between each pair."""

    model: devices.GpuModel
    gpus: Sequence[Slot]
    ports: Sequence[Port]
    islands: Sequence[Iterable[int]] = ()
    links: int = 18
    nvswitches: int = 0
    sockets: tuple[int, ...] = (0, 1)
    is_tray: bool = False

    @property
    def rails(self) -> list[str]:
        """The names of the ports on the GPUs' network."""
        return [port.name for port in self.ports if port.is_rail]

    @property
    def rails_annotation(self) -> str:
        """The value with which an administrator names the rails."""
        return "rail*" if self.rails else "none"

    def topology(self, node: str = "node") -> nodes.NodeTopology:
        """Return the hardware, without anything that discovery concludes from it. A NIC's index is its port's."""

        def place(number: int, slot: Slot) -> tuple[str, str, str, int]:
            return f"0000:{number + 1:02x}:00.0", slot.switch, f"pci0000:{slot.root:02x}", slot.numa

        fabric = "a1b2c3d4-0000-4000-8000-00000000000f.1" if self.is_tray else ""
        gpus = (
            devices.Gpu(i, self.model, f"GPU-{uuid.uuid5(uuid.NAMESPACE_DNS, f'{node}-{i}')}", *place(i, slot), fabric)
            for i, slot in enumerate(self.gpus)
        )
        nics = (
            devices.Nic(i, port.name, port.gbps, *place(len(self.gpus) + i, port.slot), link_layer=port.link_layer)
            for i, port in enumerate(self.ports)
        )
        distances = (
            tuple(10 if a == b else 12 if own == other else 32 for b, other in enumerate(self.sockets))
            for a, own in enumerate(self.sockets)
        )
        pairs = (pair for island in self.islands for pair in combinations(island, 2))
        return nodes.NodeTopology(
            name=node,
            cpu_milli=16_000,
            memory_mib=1 << 20,
            gpus=tuple(gpus),
            nics=tuple(nics),
            nvlinks=tuple(nodes.NvLink(a, b, self.links, 25.0) for a, b in pairs),
            nvswitches=self.nvswitches,
            numa_distances=tuple(distances),
            sockets=self.sockets,
        )

    def discover(self, folder: Path, node: str = "node") -> probes.Discovered:
        """Write the server's sysfs into an empty folder, and run the driver's discovery on it and on the mock of NVML."""
        real = self.topology(node)
        without_mig = tuple(replace(gpu, model=replace(gpu.model, mig=())) for gpu in real.gpus)
        sysfs.render(replace(real, gpus=without_mig), folder / "root", virtual_functions=0)
        for port in self.ports:
            files = folder / "root/sys/class/infiniband" / port.name / "ports/1"
            (files / "state").write_text("4: ACTIVE\n")
            (files / "link_layer").write_text(f"{port.link_layer}\n")
        with mock.patch.dict(os.environ, MUSTER_NVML_STATE=str(machine.render(real, folder))):
            probe = host.probe(roots.Root(folder / "root"), node, library.folder() / library.NAME)
            try:
                return probe.discover()
            finally:
                probe.close()

    def published(self, node: str, rails: str = "") -> nodes.NodeTopology:
        """Return the node as Muster's driver publishes it. `rails` is the administrator's annotation."""
        known = known_devices.KnownNode(self.topology(node))
        return known_rails.with_networks(known, {}, nic_networks.parse_rail_patterns(rails)).machine

    def muster_slices(self, node: str, rails: str = "") -> list[Json]:
        """Return the ResourceSlices of Muster's driver. Port number `i` is the device ``nic-i``."""
        return node_slices.encode_node_as_slices(self.published(node, rails))

    def nvidia_devices(self, node: str) -> list[Json]:
        """Return the GPUs as NVIDIA's driver publishes them."""
        return vendor_slices.nvidia(self.topology(node))

    def dranet_devices(self, functions: int = 0) -> list[Json]:
        """Return the ports as dranet publishes them, each followed by `functions` virtual functions."""
        entries = []
        for nic in self.topology().nics:
            layer = {"encapsulation": "ether" if nic.link_layer == "Ethernet" else "infiniband"}
            entries.append(
                _dranet_device(nic.pci_bus_id, nic.pcie_root, nic.numa, nic.name, sriovVfs=functions, **layer)
            )
            entries += [
                _dranet_device(_function_address(nic, i), nic.pcie_root, nic.numa, f"{nic.name}v{i}", **layer)
                for i in range(functions)
            ]
        return entries

    def sriov_devices(self, functions: int) -> list[Json]:
        """Return `functions` virtual functions of each port, as the SR-IOV driver publishes them."""
        return [_sriov_device(nic, i) for nic in self.topology().nics for i in range(functions)]

    def port_of(self, device: str) -> Port:
        """Return the port behind a device name of any of the three drivers, also that of a virtual function."""
        if device.startswith("nic-"):
            return self.ports[int(device.removeprefix("nic-"))]
        return self.ports[int(device.split("-")[-3], 16) - 1 - len(self.gpus)]


def _function_address(nic: devices.Nic, number: int) -> str:
    """Return the address of a virtual function, which follows that of its port on the same bus."""
    return f"{nic.pci_bus_id[:8]}{(number + 2) // 8:02x}.{(number + 2) % 8}"


def _dns_label(address: str) -> str:
    return address.replace(":", "-").replace(".", "-")


def _dranet_device(address: str, root: str, numa: int, interface: str, **more: str | int | bool) -> Json:
    own = {"pciAddress": address, "rdma": True} | ({"numaNode": numa} if numa >= 0 else {})
    own |= {"ifName": interface, "state": "up", "virtual": False} if interface else {}
    attributes = {f"{DRANET}/{key}": value for key, value in (own | more).items()}
    return vendor_slices.device(f"pci-{_dns_label(address)}", attributes | {ROOT: root})


def _sriov_device(nic: devices.Nic, number: int) -> Json:
    address = _function_address(nic, number)
    own = {
        "pciAddress": address,
        "PFName": nic.name,
        "pfPciAddress": nic.pci_bus_id,
        "vfID": number,
        "vendor": "15b3",
        "linkType": nic.link_layer.lower(),
        "rdmaCapable": True,
    }
    attributes = {f"{SRIOV}/{key}": value for key, value in own.items()}
    standard = {BUS: address, ROOT: nic.pcie_root, f"{DRANET}/numaNode": nic.numa}
    return vendor_slices.device(_dns_label(address), attributes | standard)


def _rails(gbps: int, slots: Iterable[Slot], suffixes: Sequence[str] = ("",), layer: str = "Ethernet") -> list[Port]:
    return [Port(f"rail{i}{suffix}", gbps, slot, True, layer) for i, slot in enumerate(slots) for suffix in suffixes]


def _others(gbps: int, slot: Slot, *names: str) -> list[Port]:
    return [Port(name, gbps, slot, is_rail=False) for name in names]


def _own_roots(first: int, numa_nodes: Iterable[int]) -> list[Slot]:
    """Return slots that each have a host bridge to themselves."""
    return [Slot(root, numa) for root, numa in enumerate(numa_nodes, first)]


def _named(model: devices.GpuModel, product: str) -> devices.GpuModel:
    return replace(model, name=f"NVIDIA {product}")


_H100, _H200, _GB200 = gpu_models.H100_SXM5_80, gpu_models.H200_SXM_141, gpu_models.GB200_186
_HGX = [Slot(i, i // 4, f"s{i}") for i in range(8)]
_PAIRS = [Slot(i // 2, i // 4, f"s{i // 2}") for i in range(8)]
_FOUR = _own_roots(0, (0, 0, 1, 1))
_AZURE_NUMA_NODES = (1, 1, 0, 0, 3, 3, 2, 2)
_BOARD = {"islands": [range(8)], "nvswitches": 4}
_TRAY = {"islands": [range(4)], "is_tray": True}

SERVERS = {
    "dell-r760xa": Server(
        _named(gpu_models.H100_PCIE_80, "H100 NVL"),
        _FOUR,
        [
            *_others(200, Slot(16, 0), "dpu0", "dpu1"),
            *_others(25, Slot(17, 0), "ocp0", "ocp1"),
            *_rails(400, _own_roots(18, (0, 1))),
        ],
        islands=[(0, 1), (2, 3)],
        links=12,
    ),
    "lenovo-sr675-h200-nvl": Server(
        _named(_H200, "H200 NVL"),
        _PAIRS,
        [
            Port("rail0", 400, Slot(16, 0)),
            Port("rail1", 400, _PAIRS[2]),
            *_others(200, _PAIRS[4], "store0", "store1"),
            Port("rail2", 400, Slot(17, 1)),
            Port("rail3", 400, _PAIRS[6]),
        ],
        islands=[range(4), range(4, 8)],
        links=6,
    ),
    "dell-xe9680": Server(_H200, _HGX, [*_rails(400, _HGX), *_others(200, _HGX[4], "dpu0")], **_BOARD),
    "lenovo-sr680a": Server(
        _H200,
        _HGX,
        [*_rails(400, _HGX), *_others(25, Slot(16, 0), "lx0", "lx1"), *_others(200, Slot(17, 1), "dpu0")],
        **_BOARD,
    ),
    "gb300-tray": Server(
        _named(_GB200, "GB300"),
        _FOUR,
        [*_rails(800, _own_roots(16, (0, 0, 1, 1))), *_others(400, Slot(25, 1), "dpu0", "dpu1")],
        **_TRAY,
    ),
    "gb200-tray-with-dpus": Server(
        _GB200,
        _FOUR,
        [
            Port(name, 400, Slot(16 + i, i // 3), name.startswith("rail"))
            for i, name in enumerate(("rail0", "rail1", "dpu0", "rail2", "rail3", "dpu1"))
        ],
        **_TRAY,
    ),
    "oci-gb200-v3": Server(_GB200, _FOUR, _rails(400, _own_roots(16, (0, 0, 1, 1)), "ab"), **_TRAY),
    "oci-h100": Server(
        _H100,
        [replace(slot, switch=f"{slot.switch}/g") for slot in _HGX],
        [
            *_rails(200, (replace(slot, switch=f"{slot.switch}/n") for slot in _HGX), "ab"),
            *_others(100, Slot(16, 0), "front0"),
            *_others(100, Slot(17, 1), "front1"),
        ],
        **_BOARD,
    ),
    "h800-interleaved": Server(
        _named(_H100, "H800"),
        _HGX,
        [*_others(200, Slot(16, 0), "front"), *(_rails(200, _HGX)[i] for i in (4, 0, 5, 1, 6, 2, 7, 3))],
        links=8,
        **_BOARD,
    ),
    "h20-one-card": Server(
        _named(_H100, "H20"), _own_roots(0, (0, 0, 0, 0, 1, 1, 1, 1)), _rails(200, [Slot(6, 1)] * 2), **_BOARD
    ),
    "b200-one-gpu-unlinked": Server(
        gpu_models.B200_SXM_180, _HGX, _rails(400, _HGX), islands=[(0, 1, 3, 4, 5, 6, 7)], nvswitches=2
    ),
    "rtx4090-8": Server(
        _named(gpu_models.L40S, "GeForce RTX 4090"),
        [Slot(i // 4, i // 4, f"s{i // 4}") for i in range(8)],
        _rails(100, [Slot(16, 0)]),
    ),
    "azure-nd-a100-v4": Server(
        gpu_models.A100_SXM4_80,
        _own_roots(0, _AZURE_NUMA_NODES),
        [*_rails(200, _own_roots(16, _AZURE_NUMA_NODES), layer="InfiniBand"), *_others(100, Slot(25, 0), "front")],
        islands=[range(8)],
        links=12,
        nvswitches=6,
        sockets=(0, 0, 1, 1),
    ),
    "azure-nc-a100-v4": Server(
        gpu_models.A100_PCIE_80,
        _own_roots(0, range(4)),
        _others(100, Slot(16, 0), "front"),
        islands=[(0, 1), (2, 3)],
        links=12,
        sockets=(0, 0, 1, 1),
    ),
    "azure-nd-v7": Server(_named(_GB200, "VR200"), _FOUR, _rails(800, _own_roots(16, (0, 1) * 4)), links=36, **_TRAY),
    "aws-g5-48xl": Server(_named(gpu_models.L40S, "A10G"), [Slot(0, -1)] * 8, _rails(100, [Slot(0, -1)])),
    "flat-vm": Server(
        _H100, [Slot(0, 0)] * 4, _rails(400, [Slot(0, 0)] * 8), islands=[range(4)], nvswitches=4, sockets=(0,)
    ),
}

INDISTINGUISHABLE = ("gb200-tray-with-dpus", "azure-nc-a100-v4")
"""The servers whose front-end ports have the speed, link layer and place of rails."""

INDISTINGUISHABLE_WITHOUT_SPEEDS = (
    *INDISTINGUISHABLE,
    "dell-r760xa",
    "dell-xe9680",
    "lenovo-sr675-h200-nvl",
    "gb300-tray",
)
"""The same for dranet and the SR-IOV driver, which publish no speeds."""


def _captured_gpus(model: devices.GpuModel, node: str, places: Sequence[tuple[str, str]]) -> list[Json]:
    """Return GPUs by address and root, as releases of NVIDIA's driver without ``numaNode`` publish them."""
    mode = "ATS" if model is _GB200 else "HMM"
    gpus = (
        devices.Gpu(i, model, f"GPU-{node}-{i}", address, "", root, addressing_mode=mode)
        for i, (address, root) in enumerate(places)
    )
    return vendor_slices.nvidia(nodes.NodeTopology(node, gpus=tuple(gpus)), numa=False)


def captured_p4d(node: str) -> dict[str, list[Json]]:
    """Return the devices of an AWS p4d by driver: two GPUs and an EFA on each root, and an ENA without RDMA on three."""
    numa_by_bus = {"10": 0, "20": 0, "90": 1, "a0": 1}
    places = [(f"0000:{bus}:{slot}.0", f"pci0000:{bus}") for bus in numa_by_bus for slot in ("1c", "1d")]
    nics = []
    for i, (bus, numa) in enumerate(numa_by_bus.items()):
        if i:
            nics.append(_dranet_device(f"0000:{bus}:01.0", f"pci0000:{bus}", numa, f"ens{i}", rdma=False))
        rdma_device = f"rdmap{int(bus, 16)}s27"
        nics.append(_dranet_device(f"0000:{bus}:1b.0", f"pci0000:{bus}", numa, "", rdmaDevice=rdma_device))
    return {NVIDIA: _captured_gpus(gpu_models.A100_SXM4_40, node, places), DRANET: nics}


def captured_gb200(node: str) -> dict[str, list[Json]]:
    """Return the devices of an OCI GB200 tray by driver. GPUs 0 and 1 and the first four ports are on NUMA node 0."""
    places = [(f"{domain}:06:00.0", f"pci{domain}:00") for domain in ("0008", "0009", "0018", "0019")]
    nics = [
        _dranet_device(f"{domain}:03:00.{port}", f"pci{domain}:00", i // 2, f"rdma{2 * i + port}", sriovVfs=0)
        for i, domain in enumerate(("0000", "0002", "0010", "0012"))
        for port in range(2)
    ]
    return {NVIDIA: _captured_gpus(_GB200, node, places), DRANET: nics}


CAPTURED = {"aws-p4d": captured_p4d, "oci-gb200": captured_gb200}
