"""Draw a node's tree of sockets, PCIe switches, GPUs and NICs as lines of text."""

import string
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence

from scheduler.controller.messages import link_messages
from scheduler.core.model import devices, reasons
from scheduler.core.placement.links import node_trees

BRANCHES = {"switch": "PCIe switch", "root": "PCIe root", "unknown": "devices"}
SOCKETS = {"socket": "socket {}", "numa": "NUMA node {}", "unknown": "NUMA node unknown"}

HIDDEN = "another team"
"""What a holder is called whose namespace the caller may not read."""


def draw(tree: node_trees.NodeTree, with_holders: bool = False) -> list[str]:
    r"""Return the lines of a node's drawing. Selected devices are in brackets, and `with_holders` names who has each GPU.

    >>> from scheduler.core.model.machine_models import catalog
    >>> node = catalog.build_node_of_model("h100-pcie-pairs", "a")
    >>> tree = node_trees.build_node_tree(node, node_trees.selection_markers_by_device(["gpu-2", "gpu-3"]))
    >>> print(*draw(tree)[-6:], sep="\n")
    |  `- PCIe root   nic-0
    |- socket 1
    |  |- PCIe root  [gpu-2]
    |  |- PCIe root  [gpu-3]
    |  `- PCIe root   nic-1
    `- NVLink: gpu-0 + gpu-1, gpu-2 + gpu-3
    """
    rows = [(_title(tree), "")]
    for socket in tree.sockets:
        rows.append((f"|- {SOCKETS[socket.kind].format(socket.number)}", ""))
        for branch in socket.branches:
            fork = "`-" if branch is socket.branches[-1] else "|-"
            names = " ".join(map(_device, branch.devices))
            notes = "; ".join(_notes(branch, with_holders and not tree.by_kubelet))
            rows.append((f"|  {fork} {BRANCHES[branch.kind]}  {names}", notes))
    width = max((len(drawn) for drawn, notes in rows if notes), default=0)
    lines = [f"{drawn:<{width}}  {notes}".rstrip() for drawn, notes in rows]
    lines.append(f"`- NVLink: {_nvlinks(tree)}")
    if tree.by_kubelet:
        lines.append("The kubelet chooses the GPUs of this node, so Muster does not know which ones a pod has.")
        if with_holders and tree.unlocated:
            lines.append(f"In use: {holders_by_gpu(tree)}")
    return lines


def holders_by_gpu(tree: node_trees.NodeTree) -> str:
    """Say in one line who has each GPU of a node, or how many each has where the kubelet chooses them."""
    if tree.by_kubelet:
        counts = Counter(map(_holder, tree.unlocated))
        return "; ".join(f"{reasons.format_count(count, 'GPU')}: {who}" for who, count in counts.items())
    gpus: dict[str, list[str]] = {}
    for device in tree.all_devices():
        if device.kind == "gpu" and device.holders:
            gpus.setdefault(_holders(device.holders), []).append(device.name)
    count = sum(device.kind == "gpu" for device in tree.all_devices())
    return "; ".join(f"{'all' if len(own) == count > 1 else _short(own)}: {who}" for who, own in gpus.items())


def _short(names: Sequence[str]) -> str:
    """List devices without repeating their prefix, as in "gpu-0,1,4"."""
    prefix = names[0].rstrip(string.digits)
    return ",".join([names[0], *(name.removeprefix(prefix) for name in names[1:])])


def _title(tree: node_trees.NodeTree) -> str:
    models = Counter(device.model for device in tree.all_devices() if device.kind == "gpu")
    gpus = [f"{count} x {model}" for model, count in models.items()]
    return f"{tree.node} ({', '.join((*gpus, link_messages.SOURCES[tree.source]))})"


def _device(device: node_trees.TreeDevice) -> str:
    return f"[{device.name}]" if any(holder.selected for holder in device.holders) else f" {device.name} "


def _notes(branch: node_trees.TreeBranch, with_holders: bool) -> Iterator[str]:
    """Return what there is to say about each device of a branch: who has it, or which part of it is selected."""
    names: dict[str, list[str]] = {}
    for device in branch.devices:
        if with_holders:
            note = _holders(device.holders) or "free" * (device.kind == "gpu" and not device.failed)
        else:
            note = _listed(_part(holder) for holder in device.holders if holder.selected and _part(holder))
        if note := ", ".join(filter(None, ("unavailable" * device.failed, note))):
            names.setdefault(note, []).append(device.name)
    return (f"{', '.join(own)}: {note}" for note, own in names.items())


def _holders(holders: Sequence[node_trees.DeviceHolder]) -> str:
    return _listed(_holder(each) + (f" ({_part(each)})" if _part(each) else "") for each in holders)


def _listed(items: Iterable[str]) -> str:
    return ", ".join(item if count == 1 else f"{count} x {item}" for item, count in Counter(items).items())


def _holder(holder: node_trees.DeviceHolder) -> str:
    if holder.hidden:
        return HIDDEN
    return holder.workload or holder.gang or (f"pod {holder.namespace}/{holder.pod}" if holder.pod else "allocated")


def _part(holder: node_trees.DeviceHolder) -> str:
    """Name the MIG profile or the share that a holder has, or return "" for the whole device."""
    if holder.partition:
        profile = holder.partition.partition(devices.PARTITION_INFIX)[2].rsplit("-", 2)[0]
        return f"MIG {profile.replace('g', 'g.', 1)}" if profile[-1:].isalpha() else "MIG"
    return f"{holder.milli / 10:g} %" if holder.milli < devices.WHOLE_GPU_MILLI else ""


def _nvlinks(tree: node_trees.NodeTree) -> str:
    if tree.source == "unknown":
        return "unknown"
    gpus = sum(device.kind == "gpu" for device in tree.all_devices())
    fabric = ", and the other nodes of its NVLink domain" if tree.fabric else ""
    if [len(group) for group in tree.nvlinks] == [gpus]:
        return f"between all {gpus} GPUs{fabric}"
    if len({name for group in tree.nvlinks for name in group}) == sum(map(len, tree.nvlinks)):
        return (", ".join(" + ".join(group) for group in tree.nvlinks) + fabric) if tree.nvlinks else "none"
    peers: dict[str, list[str]] = {}
    for first, second in tree.nvlinks:
        peers.setdefault(first, []).append(second)
    return "; ".join(f"{gpu} to {_short(own)}" for gpu, own in peers.items()) + fabric
