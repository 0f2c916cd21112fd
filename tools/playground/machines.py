"""The playground's nodes: their hardware, their Node objects, and the settings of the driver on each."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from dra_driver import config
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import devices, nodes
from scheduler.core.model.machine_models import catalog
from tests.driver.hardware import sysfs
from tests.testbed.fleet import nodes as node_objects
from tests.testbed.fleet import presets

AMD = "mi300x-8"
"""The catalog has no such machine model, so the driver cannot simulate it. The driver discovers it in a mock of sysfs."""

BLOCKS = (
    *presets.blocks(1, 4, "hgx-h100", 4),
    (presets.Rack("hgx-h200", 2), presets.Rack("hgx-h200", 2), presets.Rack("h100-pcie-pairs", 2)),
)
"""The teams' workloads select the first block and fill it. The second is free for the user's own."""

MEMBERS = (
    *presets.Fleet("gpu", BLOCKS).members(),
    presets.Member("gpu-b01-r03-n00", AMD, presets.ZONES[1], "gpu-b01", "gpu-b01-r03"),
)

WORKING_FOLDER = Path("/proc/self/cwd")
"""A short name for the nodes' folder: the path of a socket has at most 107 bytes, and a clone can be anywhere."""


def hardware(member: presets.Member) -> nodes.NodeTopology:
    """Return the CPUs, memory and devices of a node."""
    if member.kind != AMD:
        return catalog.build_node_of_model(member.kind, member.name)
    host = catalog.build_node_of_model("hgx-h100", member.name)
    return replace(host, machine=AMD, gpus=(), nvlinks=(), nvswitches=0, accelerators=tuple(_amd_cards(host)))


def _amd_cards(host: nodes.NodeTopology) -> Iterator[devices.Accelerator]:
    for slot in host.gpus:
        yield devices.Accelerator(
            slot.index, "gpu-amd", "MI300X", slot.pci_bus_id, slot.pcie_switch, slot.pcie_root, slot.numa
        )


def node_object(member: presets.Member, kubelet_port: int) -> JsonDict:
    """Return the Node as a kubelet registers it, without conditions."""
    machine = hardware(member)
    labels = {
        "kubernetes.io/hostname": member.name,
        "kubernetes.io/os": "linux",
        "kubernetes.io/arch": "amd64",
        "node.kubernetes.io/instance-type": member.kind,
        "topology.kubernetes.io/zone": member.zone,
        node_objects.BLOCK_LABEL: member.block,
        node_objects.RACK_LABEL: member.rack,
        "muster.dev/gpu": "true",
    }
    capacity = {
        "cpu": f"{machine.cpu_milli}m",
        "memory": f"{machine.memory_mib}Mi",
        "ephemeral-storage": "3Ti",
        "pods": str(node_objects.MAX_PODS),
    }
    status = {
        "capacity": capacity,
        "allocatable": capacity,
        "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": kubelet_port}},
    }
    return {"apiVersion": "v1", "kind": "Node", "metadata": {"name": member.name, "labels": labels}, "status": status}


def set_up_host(member: presets.Member, kubeconfig: Path) -> config.Config:
    """Create a node's root folder in the working folder, and return settings that confine its driver to the node's files.

    The driver never sees this machine's own /sys, /dev or NVML, so real GPUs neither stop it nor are touched.
    """
    folder = WORKING_FOLDER / member.name
    root = (folder / "root").resolve()
    if member.kind == AMD:
        sysfs.render(hardware(member), root)
    else:
        (root / "sys/bus/pci/devices").mkdir(parents=True)
        (root / "proc/sys/kernel/random").mkdir(parents=True)
        (root / "proc/sys/kernel/random/boot_id").write_text(sysfs.BOOT_ID)
    return config.Config(
        node_name=member.name,
        kubeconfig=kubeconfig,
        registry=folder / "registry",
        plugins=folder / "plugins",
        pod_resources=folder / "pod-resources.sock",
        cdi=folder / "cdi",
        root=root,
        host_root=str(root),
        library=root / "no-nvml",
        simulate="" if member.kind == AMD else member.kind,
        mig_on_demand=True,
        health_s=30,  # Simulated GPUs have no faults, and checks would be most of the idle load.
    )
