"""Hosts whose sysfs and /dev are laid out as each vendor's kernel driver does it.

`sysfs.render` writes a machine model; this writes what no model has. The layouts follow the sources named at each
function. Addresses are made up unless a topology file of the cloud has them. Device nodes are plain files.
"""

import os
from dataclasses import replace
from pathlib import Path

import pytest

from dra_driver.containers import function_nodes, host_files
from dra_driver.probe import host, pci, probes, roots
from scheduler.core.model.machine_models import catalog
from tests.driver.hardware import library, machine

VIRTUAL = "sys/devices/virtual"
type Place = tuple[str, int, str]
"""PCI address, NUMA node, and the folder above it; "" for a function directly on its host bridge."""


class Host:
    """A host below a folder."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.folder, self.root, self._monkeypatch = folder, folder / "root", monkeypatch
        self._has_gpus = False
        self.neurons: dict[str, str] = {}
        self.put("dev/null")
        self.put("proc/devices", "Character devices:\n195 nvidia\n\nBlock devices:")

    def put(self, path: str, text: object = "") -> None:
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(f"{text}\n")

    def link(self, path: str, target: str) -> None:
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / target).mkdir(parents=True, exist_ok=True)
        (self.root / path).symlink_to(os.path.relpath(self.root / target, (self.root / path).parent))

    def function(self, address: str, ids: str, numa: int = 0, above: str = "", kind: str = "0x120000") -> str:
        """Add a PCI function and return its folder."""
        own = f"sys/devices/{above or 'pci' + address.rpartition(':')[0]}/{address}"
        vendor, device = ids.split(":")
        for name, text in (("vendor", f"0x{vendor}"), ("device", f"0x{device}"), ("class", kind), ("numa_node", numa)):
            self.put(f"{own}/{name}", text)
        self.link(f"sys/bus/pci/devices/{address}", own)
        return own

    def node(self, parent: str, kind: str, name: str, path: str) -> None:
        """Register a character device of a class below a parent."""
        self.put(f"{parent}/{kind}/{name}/uevent", f"MAJOR=240\nMINOR=0\nDEVNAME={path}")
        self.put(f"dev/{path}")

    def count(self, pattern: str) -> int:
        return len(list((self.root / "dev").glob(pattern)))

    def _member(self, own: str, kind: str, name: str) -> str:
        self.link(f"{own}/{kind}/{name}/device", own)
        self.link(f"sys/class/{kind}/{name}", f"{own}/{kind}/{name}")
        return f"{own}/{kind}/{name}"

    def rdma(self, own: str, name: str, gbps: int, layer: str = "InfiniBand") -> None:
        """Add an RDMA device with one active port (drivers/infiniband/core/sysfs.c)."""
        self._member(own, "infiniband", name)
        self.port(name, "4: ACTIVE", gbps)
        self.put(f"sys/class/infiniband/{name}/ports/1/link_layer", layer)
        verbs = f"uverbs{self.count('infiniband/uverbs*')}"
        self.node(own, "infiniband_verbs", verbs, f"infiniband/{verbs}")

    def port(self, name: str, state: str = "1: DOWN", gbps: int = 10, number: int = 1) -> None:
        """Set a port; by default as an InfiniBand port without a cable reads."""
        self.put(f"sys/class/infiniband/{name}/ports/{number}/state", state)
        self.put(f"sys/class/infiniband/{name}/ports/{number}/rate", f"{gbps} Gb/sec (4X)")

    def ethernet(self, own: str, name: str, mbps: int, state: str = "up") -> None:
        folder = self._member(own, "net", name)
        for file, text in (("speed", mbps), ("operstate", state), ("type", 1)):
            self.put(f"{folder}/{file}", text)

    def connectx(self, place: Place, name: str, gbps: int, layer: str = "InfiniBand") -> str:
        own = self.function(place[0], "15b3:1021", *place[1:], "0x020700")
        self.rdma(own, name, gbps, layer)
        return own

    def onboard(self, place: Place, name: str, mbps: int = 1000, state: str = "up") -> None:
        self.ethernet(self.function(place[0], "8086:1521", *place[1:], "0x020000"), name, mbps, state)

    def gpus(self, kind: str, places: list[Place], uuids: dict[int, str] | None = None) -> None:
        """Add the GPUs of a machine model; the mock of NVML answers for them."""
        model = catalog.build_node_of_model(kind, "node")
        gpus = tuple(
            replace(gpu, pci_bus_id=place[0], uuid=(uuids or {}).get(gpu.index, gpu.uuid))
            for gpu, place in zip(model.gpus, places, strict=True)
        )
        self._monkeypatch.setenv("MUSTER_NVML_STATE", str(machine.render(replace(model, gpus=gpus), self.folder)))
        for address, numa, above in places:
            self.function(address, "10de:2330", numa, above, "0x030200")
        self._has_gpus = True

    def probe(self) -> probes.Probe:
        root = roots.Root(self.root)
        if self._has_gpus:
            return host.probe(root, "node", library.folder() / library.NAME)
        return pci.PciProbe(root, "node", pci.mapping())

    def discover(self) -> probes.Discovered:
        probe = self.probe()
        try:
            return probe.discover()
        finally:
            probe.close()

    def given(self, address: str) -> set[str]:
        """Return the nodes that a container gets with an accelerator, below /dev."""
        return {node.path.removeprefix("/dev/") for node in host_files.HostFiles(self.root).accelerator_nodes(address)}

    # Each of these adds one card, and returns the nodes that its programs open.

    def habana(self, address: str, ids: str) -> set[str]:
        """Linux, drivers/accel/habanalabs: the control node has no parent, and the function is a NIC too."""
        own, n = self.function(address, ids), self.count("accel/accel[0-9]*")
        self.node(own, "accel", f"accel{n}", f"accel/accel{n}")
        self.node(VIRTUAL, "accel", f"accel_controlD{n}", f"accel/accel_controlD{n}")
        verbs = f"infiniband/uverbs{self.count('infiniband/uverbs*')}"
        self.rdma(own, f"hbl_{n}", 100, "Ethernet")
        self.ethernet(own, f"ens{n}", 100_000)
        return {f"accel/accel{n}", f"accel/accel_controlD{n}", verbs}

    def neuron(self, address: str, ids: str) -> set[str]:
        """aws-neuron-driver, neuron_cdev.c: no parent, numbers in another order than addresses, an ioctl."""
        self.function(address, ids)
        name = f"neuron{15 - len(self.neurons)}"
        self.node(VIRTUAL, "neuron_device", name, name)
        self.neurons[name] = address
        self._monkeypatch.setattr(function_nodes, "neuron_address", lambda node: self.neurons.get(node.name, ""))
        return {name}

    def _drm(self, parent: str) -> int:
        minor = 128 + self.count("dri/renderD*")
        self.node(parent, "drm", f"card{minor - 128}", f"dri/card{minor - 128}")
        self.node(parent, "drm", f"renderD{minor}", f"dri/renderD{minor}")
        return minor

    def alveo(self, address: str, ids: str) -> set[str]:
        """XRT, devices.h: the function for management comes first, and has the ID before the user function's."""
        vendor, device = ids.split(":")
        managing = self.function(f"{address[:-1]}0", f"{vendor}:{int(device, 16) - 1:04x}")
        self.node(managing, "xrt_mgmt", f"xclmgmt{address[5:7]}", f"xclmgmt{address[5:7]}")
        return {f"dri/renderD{self._drm(self.function(address, ids))}"}

    def instinct(self, address: str, ids: str, partitions: int = 1) -> set[str]:
        """Linux, amdgpu_xcp.c and kfd_topology.c: seven platform devices for each card, whether in use or not."""
        minors = [self._drm(self.function(address, ids))]
        minors += [self._drm(f"sys/devices/platform/amdgpu_xcp_{minors[0] - 128 + i}") for i in range(7)]
        domain, bus, slot = (int(part, 16) for part in address[:-2].split(":"))
        if not (self.root / "dev/kfd").exists():
            self.node(VIRTUAL, "kfd", "kfd", "kfd")
            self.link("sys/class/kfd/kfd", f"{VIRTUAL}/kfd/kfd")
            self.put("sys/class/kfd/kfd/topology/nodes/0/properties", "location_id 0\ndomain 0\ndrm_render_minor 0")
        for number, minor in enumerate(minors[:partitions]):
            text = f"location_id {bus << 8 | slot << 3 | number}\ndomain {domain}\ndrm_render_minor {minor}"
            self.put(f"sys/class/kfd/kfd/topology/nodes/{minor}/properties", text)
        return {"kfd", *(f"dri/renderD{minor}" for minor in minors[:partitions])}

    def tenstorrent(self, address: str, ids: str) -> set[str]:
        """tt-kmd, chardev.c: the slash in the device's name is an exclamation mark in sysfs."""
        n = self.count("tenstorrent/*")
        self.node(self.function(address, ids), "tenstorrent", f"tenstorrent!{n}", f"tenstorrent/{n}")
        return {f"tenstorrent/{n}"}

    def tpu(self, address: str, ids: str, group: int | None = None) -> set[str]:
        """dra-driver-google-tpu, hardware.go: /dev/accelN up to v4, then vfio-pci with a group for each chip."""
        own = self.function(address, ids)
        if ids in ("1ae0:0027", "1ae0:005e"):
            name = f"accel{self.count('accel[0-9]*')}"
            self.node(own, "accel", name, name)
            return {name}
        group = self.count("vfio/[0-9]*") if group is None else group
        self.link(f"{own}/driver", "sys/bus/pci/drivers/vfio-pci")
        self.link(f"{own}/iommu_group", f"sys/kernel/iommu_groups/{group}")
        self.link(f"sys/kernel/iommu_groups/{group}/devices/{address}", own)
        self.put(f"{own}/vfio-dev/vfio{group}/uevent")  # without CONFIG_VFIO_DEVICE_CDEV it has no node
        self.put(f"dev/vfio/{group}")
        self.put("dev/vfio/vfio")
        return {f"vfio/{group}", "vfio/vfio"}


def switch(bus: int, port: int) -> str:
    """Return the folder of a downstream port of a PCIe switch."""
    return f"pci0000:{bus:02x}/0000:{bus:02x}:01.0/0000:{bus + 1:02x}:00.0/0000:{bus + 2:02x}:{port:02x}.0"


def hgx(node: Host, kind: str = "hgx-h100", uuids: dict[int, str] | None = None) -> Host:
    """Eight GPUs, each below a switch with its NIC."""
    buses = range(0x10, 0x90, 0x10)
    node.gpus(kind, [(f"0000:{bus + 3:02x}:00.0", i // 4, switch(bus, 0)) for i, bus in enumerate(buses)], uuids)
    for i, bus in enumerate(buses):
        node.connectx((f"0000:{bus + 4:02x}:00.0", i // 4, switch(bus, 1)), f"ib{i}", 400)
    return node


def azure(node: Host, front_end_gbps: int = 100) -> Host:
    """ND H100 v5 (azhpc-images, ndv5-topo.xml): a host bridge for each function. NIC names count backwards here."""
    domains = ("0001", "0002", "0003", "0008", "0009", "000a", "000b", "000c")
    node.gpus("hgx-h100", [(f"{domain}:00:00.0", i // 4, "") for i, domain in enumerate(domains)])
    for i in range(8):
        node.connectx((f"010{i + 1}:00:00.0", i // 4, ""), f"ib{7 - i}", 400)
    node.connectx(("00a3:00:02.0", 0, ""), "an0", front_end_gbps, "Ethernet")
    return node


def _aws_nics(node: Host, efa: Place, ena: Place, number: int) -> None:
    node.rdma(node.function(efa[0], "1d0f:efa1", *efa[1:], "0x020000"), f"efa{number}", 100, "Unknown")
    node.ethernet(node.function(ena[0], "1d0f:ec20", *ena[1:], "0x020000"), f"ena{number}", 100_000)


def p4d(node: Host) -> Host:
    """aws-ofi-nccl, p4d-24xl-topo.xml: an ENA, an EFA and two GPUs on each of four flat buses."""
    buses = ("10", "20", "90", "a0")
    node.gpus("aws-p4d", [(f"0000:{bus}:{slot}.0", i // 2, "") for i, bus in enumerate(buses) for slot in ("1c", "1d")])
    for i, bus in enumerate(buses):
        _aws_nics(node, (f"0000:{bus}:1b.0", i // 2, ""), (f"0000:{bus}:01.0", i // 2, ""), i)
    return node


def p5(node: Host, switches: bool = True) -> Host:
    """aws-ofi-nccl, p5.48xl-topo.xml: four EFAs with each GPU. Here each network card has an ENA too."""
    buses = range(0x10, 0x90, 0x10)

    def place(i: int, port: int) -> Place:
        return f"0000:{buses[i] + 3 + port:02x}:00.0", i // 4, switch(buses[i], port) if switches else ""

    node.gpus("hgx-h100", [place(i, 0) for i in range(8)])
    for number in range(32):
        _aws_nics(node, place(number // 4, 1 + number % 4), place(number // 4, 5 + number % 4), number)
    return node
