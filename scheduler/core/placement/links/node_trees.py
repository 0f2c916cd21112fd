"""A node as a tree of sockets, PCIe switches, GPUs and NICs, with who holds each device."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Literal

import msgspec

from scheduler.core.model import devices, nodes, plugin_resources
from scheduler.core.placement.links import pod_links


class _Value(msgspec.Struct, frozen=True, kw_only=True, rename="camel", forbid_unknown_fields=True):
    pass


class DeviceHolder(_Value, frozen=True):
    """A pod that holds a device, the MIG `partition` of it with that name, or `milli` thousandths of it.

    `gang` is "namespace/name", and "" for a pod outside Muster's gangs. `workload` is the gang's name for people.
    `selected` is set for the pods that were asked about. A holder that the caller may not read is `hidden`, and has no
    names.
    """

    namespace: str = ""
    pod: str = ""
    gang: str = ""
    workload: str = ""
    partition: str = ""
    milli: int = devices.WHOLE_GPU_MILLI
    selected: bool = False
    hidden: bool = False


class TreeDevice(_Value, frozen=True):
    """A GPU or NIC, by its name in the ResourceSlices. `numa` is -1 if unknown. A `failed` one is tainted or down."""

    name: str
    kind: Literal["gpu", "nic"]
    model: str
    numa: int
    holders: tuple[DeviceHolder, ...] = ()
    failed: bool = False


class TreeBranch(_Value, frozen=True):
    """The devices below one PCIe switch, or directly below one PCIe root, or those whose place is unknown."""

    kind: Literal["switch", "root", "unknown"]
    devices: tuple[TreeDevice, ...]


class TreeSocket(_Value, frozen=True):
    """A socket, or a NUMA node where the node reports no sockets. `number` is -1 if both are unknown."""

    kind: Literal["socket", "numa", "unknown"]
    number: int
    branches: tuple[TreeBranch, ...]


class NodeTree(_Value, frozen=True):
    """The inside of a node.

    `nvlinks` has the largest groups of GPUs in which NVLink connects every pair, if those do not overlap, and else each
    connected pair. `fabric` names the NVLink domain that joins the node with others, or is "". With `byKubelet`, a device
    plugin chooses the GPUs, so the tree shows the machine model, and the holders are in `unlocated`, once for each GPU.
    """

    node: str
    machine: str
    source: pod_links.Source
    sockets: tuple[TreeSocket, ...]
    nvlinks: tuple[tuple[str, ...], ...] = ()
    fabric: str = ""
    by_kubelet: bool = False
    unlocated: tuple[DeviceHolder, ...] = ()

    def all_devices(self) -> list[TreeDevice]:
        return [device for socket in self.sockets for branch in socket.branches for device in branch.devices]


def build_node_tree(
    machine: nodes.NodeTopology,
    holders: Mapping[str, Sequence[DeviceHolder]] | None = None,
    failed_devices: Iterable[str] = (),
) -> NodeTree:
    """Return a node's GPUs and NICs as a tree for display, grouped by CPU socket and PCIe branch.

    `holders` says who uses each device, and `failed_devices` which are broken. Both name whole GPUs and NICs as the
    ResourceSlices do.
    """
    by_kubelet, holders, failed_devices = (
        plugin_resources.is_device_plugin_node(machine),
        holders or {},
        set(failed_devices),
    )
    located = {} if by_kubelet else holders
    parts: dict[int, dict[tuple[str, str], list[TreeDevice]]] = {}
    every: list[devices.Gpu | devices.Nic] = [*machine.gpus, *machine.nics]
    for device in every:
        branch = device.pcie_root, device.pcie_switch.partition("/")[0]
        leaf = _to_tree_device(device)
        has_failed = not by_kubelet and (leaf.failed or leaf.name in failed_devices)
        leaf = msgspec.structs.replace(leaf, holders=tuple(located.get(leaf.name, ())), failed=has_failed)
        parts.setdefault(pod_links.socket_of_device(machine, device), {}).setdefault(branch, []).append(leaf)
    kind: Literal["socket", "numa"] = "socket" if pod_links.has_complete_cpu_socket_data(machine) else "numa"
    return NodeTree(
        node=machine.name,
        machine=machine.machine,
        source=pod_links.SOURCES[machine.links],
        sockets=tuple(
            TreeSocket(
                kind=kind if number >= 0 else "unknown", number=number, branches=_build_pcie_branches(parts[number])
            )
            for number in sorted(parts)
        ),
        nvlinks=_nvlink_connected_gpu_groups(machine),
        fabric=next((gpu.fabric_id for gpu in machine.gpus if gpu.fabric_id), ""),
        by_kubelet=by_kubelet,
        unlocated=tuple(holder for own in holders.values() for holder in own) if by_kubelet else (),
    )


def selection_markers_by_device(names: Iterable[str]) -> dict[str, list[DeviceHolder]]:
    """Return `holders` for `build_node_tree` that mark the named GPUs, MIG partitions and NICs as selected."""
    holders: dict[str, list[DeviceHolder]] = {}
    for name in names:
        whole = devices.parent_device_name(name)
        holders.setdefault(whole, []).append(DeviceHolder(partition="" if name == whole else name, selected=True))
    return holders


def _to_tree_device(device: devices.Gpu | devices.Nic) -> TreeDevice:
    if isinstance(device, devices.Gpu):
        model = device.model.name.removeprefix(f"{plugin_resources.resource_prefix_of_model(device.model.name)}:")
        return TreeDevice(name=device.name, kind="gpu", model=model, numa=device.numa)
    model = f"{device.name}, {device.gbps} Gb/s" if device.gbps else device.name
    return TreeDevice(name=device.device_name, kind="nic", model=model, numa=device.numa, failed=device.link_down)


def _build_pcie_branches(
    devices_by_root_and_switch: Mapping[tuple[str, str], Sequence[TreeDevice]],
) -> tuple[TreeBranch, ...]:
    return tuple(
        TreeBranch(kind="switch" if switch else "root" if root else "unknown", devices=tuple(own))
        for (root, switch), own in devices_by_root_and_switch.items()
    )


def _nvlink_connected_gpu_groups(machine: nodes.NodeTopology) -> tuple[tuple[str, ...], ...]:
    """Return the names of the GPUs that NVLink joins: as groups if every group is fully linked, else as linked pairs."""
    links = pod_links.working_nvlinks_among(machine, machine.gpus)
    peers: dict[int, set[int]] = {}
    for link in links:
        peers.setdefault(link.a, {link.a}).add(link.b)
        peers.setdefault(link.b, {link.b}).add(link.a)
    are_cliques = all(peers[link.a] == peers[link.b] for link in links)
    groups = {tuple(sorted(own)) for own in peers.values()} if are_cliques else {(link.a, link.b) for link in links}
    return tuple(tuple(machine.gpus[index].name for index in group) for group in sorted(groups))
