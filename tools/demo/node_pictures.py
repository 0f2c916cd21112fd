"""Draws a node as SVG: NVLinks on top, then GPUs, PCIe switches with NICs, and the sockets at the bottom.

The route between the devices of each chosen pod is highlighted. `report.css` has the colours.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import combinations, pairwise
from string.templatelib import Template

from scheduler.core.model import claims, devices
from scheduler.core.placement.links import node_trees
from tools.demo.chapters import NodeState

WIDTH, HEIGHT, SOCKET_GAP, PADDING = 580, 216, 28, 3
NVLINK_Y, GPU_Y, NIC_Y, SOCKET_Y = 14, 42, 120, 180
GPU_HEIGHT, NIC_HEIGHT, NIC_WIDTH, SOCKET_HEIGHT = 56, 26, 44, 30
CHARACTER_WIDTH = 6.2
"""The mean width of a character in a pod's name. All sizes are in the units of the view box."""

LONE_NIC_WEIGHT = 0.6
"""The width of a column that has only a NIC, relative to one with a GPU."""


@dataclass(frozen=True, slots=True)
class _Column:
    """A PCIe branch with at most one GPU and one NIC, and where it is drawn."""

    socket: int
    is_switch: bool
    gpu: str
    nic: str
    left: float
    width: float

    @property
    def middle(self) -> float:
        return self.left + self.width / 2

    @property
    def trunk(self) -> float:
        """Where its PCIe link runs down to the socket. A GPU's link has to pass the NIC."""
        return self.left + 11 if self.gpu and self.nic else self.middle


def draw(state: NodeState) -> Template:
    tree = node_trees.build_node_tree(state.machine)
    columns = list(_columns(tree))
    places = {name: column for column in columns for name in (column.gpu, column.nic) if name}
    used = {link for own in state.chosen.values() for link in _route(tree, places, own)}
    parts = [
        _nvlinks(tree, places, used, is_switched=bool(state.machine.nvswitches)),
        [_pcie(column, used) for column in columns],
        _sockets(columns, used),
        [_gpu(state, column) for column in columns if column.gpu],
        [_nic(state, column) for column in columns if column.nic],
    ]
    label = f"Node {tree.node}. Chosen devices: {', '.join(state.chosen_devices()) or 'none'}"
    return t'<svg viewBox="0 0 {WIDTH} {HEIGHT}" role="img" aria-label="{label}">{parts}</svg>'


def _columns(tree: node_trees.NodeTree) -> Iterator[_Column]:
    width = (WIDTH - SOCKET_GAP * (len(tree.sockets) - 1)) / len(tree.sockets)
    for number, socket in enumerate(tree.sockets):
        names = [{device.kind: device.name for device in branch.devices} for branch in socket.branches]
        weights = [1 if "gpu" in own else LONE_NIC_WEIGHT for own in names]
        left = number * (width + SOCKET_GAP)
        for branch, own, weight in zip(socket.branches, names, weights, strict=True):
            assert len(own) == len(branch.devices), f"{tree.node} has several GPUs or NICs on one PCIe switch"
            share = width * weight / sum(weights)
            yield _Column(socket.number, branch.kind == "switch", own.get("gpu", ""), own.get("nic", ""), left, share)
            left += share


def _route(tree: node_trees.NodeTree, places: dict[str, _Column], names: Sequence[str]) -> Iterator[str]:
    """Yield the links that join a pod's GPUs with each other, and each of its NICs with the nearest of its GPUs."""
    gpus = [name for name in names if name in places and places[name].gpu == name]
    pairs = list(combinations(gpus, 2))
    for nic in (name for name in names if name in places and places[name].nic == name):
        own = places[nic]
        pairs.append((min(gpus, key=lambda gpu: (places[gpu] != own, places[gpu].socket != own.socket)), nic))
    for pair in pairs:
        first, second = (places[name] for name in pair)
        if any(set(pair) <= set(group) for group in tree.nvlinks):
            yield from (f"nvlink {name}" for name in pair)
            continue
        yield from (f"pcie {name}" for name in pair)
        if first != second:
            yield from (f"uplink {column.gpu or column.nic}" for column in (first, second))
            yield from (f"socket {column.socket}" for column in (first, second))
        if first.socket != second.socket:
            yield "interconnect"


def _link(name: str, used: set[str], path: str) -> Template:
    style = name.split()[0] + " used" * (name in used)
    return t'<path class="link {style}" data-link="{name}" d="{path}"/>'


def _nvlinks(
    tree: node_trees.NodeTree, places: dict[str, _Column], used: set[str], is_switched: bool
) -> Iterator[Template]:
    for group in tree.nvlinks:
        centres = [places[name].middle for name in group]
        middle = (min(centres) + max(centres)) / 2
        for name, x in zip(group, centres, strict=True):
            yield _link(f"nvlink {name}", used, f"M{x:.1f} {GPU_Y}V{NVLINK_Y}" + f"H{middle:.1f}" * (not is_switched))
        width, text = (max(centres) - min(centres) + 30, "NVLink switches") if is_switched else (70, "NVLink")
        style = "bridge" + " used" * any(f"nvlink {name}" in used for name in group)
        box = _box(middle - width / 2, NVLINK_Y - 10, width, 20, radius=10)
        yield t'<g class="{style}">{box}{_text(middle, NVLINK_Y + 4, text)}</g>'


def _pcie(column: _Column, used: set[str]) -> Iterator[Template]:
    x, fork = f"{column.trunk:.1f}", NIC_Y + NIC_HEIGHT / 2
    yield _link(f"uplink {column.gpu or column.nic}", used, f"M{x} {fork}V{SOCKET_Y}")
    if column.gpu:
        yield _link(f"pcie {column.gpu}", used, f"M{x} {GPU_Y + GPU_HEIGHT}V{fork}")
    if column.gpu and column.nic:
        yield _link(f"pcie {column.nic}", used, f"M{x} {fork}h20")
    if column.is_switch:
        style = "switch" + " used" * bool(used & {f"pcie {column.gpu}", f"pcie {column.nic}"})
        yield t'<circle class="{style}" cx="{x}" cy="{fork}" r="4.5"/>'


def _sockets(columns: Sequence[_Column], used: set[str]) -> Iterator[Template]:
    spans: dict[int, tuple[float, float]] = {}
    for column in columns:
        spans[column.socket] = (
            spans.get(column.socket, (column.left + PADDING,))[0],
            column.left + column.width - PADDING,
        )
    for (_, end), (start, _) in pairwise(spans.values()):
        yield _link("interconnect", used, f"M{end:.1f} {SOCKET_Y + SOCKET_HEIGHT / 2}H{start:.1f}")
    for number, (left, right) in spans.items():
        style = "socket" + " used" * (f"socket {number}" in used)
        label = _text((left + right) / 2, SOCKET_Y + 19.5, f"CPU socket {number}")
        yield t'<g class="{style}">{_box(left, SOCKET_Y, right - left, SOCKET_HEIGHT)}{label}</g>'


def _holders(state: NodeState, device: str) -> dict[str, str]:
    """Return the pods that have a device or a partition of it, by the name of what they have."""
    pods = {**state.others, **state.chosen}
    return {name: pod for pod, own in pods.items() for name in own if devices.parent_device_name(name) == device}


def _use(state: NodeState, pod: str) -> str:
    return "chosen" if pod in state.chosen else "taken" if pod else "free"


def _gpu(state: NodeState, column: _Column) -> Template:
    left, width = column.left + PADDING, column.width - 2 * PADDING
    holders = _holders(state, column.gpu)
    pod = holders.get(column.gpu, "")
    parts = [_box(left, GPU_Y, width, GPU_HEIGHT), _text(column.middle, GPU_Y + 21, column.gpu, "name")]
    if holders and not pod:
        parts += _partitions(state, holders, left + 4, width - 8)
    else:
        parts.append(_text(column.middle, GPU_Y + 41, _shortened(pod, width) or "free"))
    return t'<g class="device {_use(state, pod)}" data-device="{column.gpu}">{parts}</g>'


def _partitions(state: NodeState, holders: dict[str, str], left: float, width: float) -> Iterator[Template]:
    """Draw the memory of a GPU as a bar, with each MIG partition at its place."""
    top, height = GPU_Y + 29, GPU_HEIGHT - 33
    yield t'<g class="memory">{_box(left, top, width, height, radius=3)}</g>'
    published = claims.devices_by_any_published_name(state.machine)
    for name, pod in holders.items():
        part = published[name]
        assert isinstance(part, claims.Partition)
        step = width / max(profile.memory_slices for profile in part.gpu.model.mig)
        x, size = left + part.start * step, part.profile.memory_slices * step
        label = _text(x + size / 2, top + 15.5, f"{part.profile.compute}g")
        box = _box(x + 0.5, top, size - 1, height, radius=3)
        yield t'<g class="device {_use(state, pod)}" data-device="{name}"><title>{pod}</title>{box}{label}</g>'


def _nic(state: NodeState, column: _Column) -> Template:
    left = column.left + column.width - PADDING - NIC_WIDTH if column.gpu else column.middle - NIC_WIDTH / 2
    style = _use(state, _holders(state, column.nic).get(column.nic, ""))
    parts = _box(left, NIC_Y, NIC_WIDTH, NIC_HEIGHT), _text(left + NIC_WIDTH / 2, NIC_Y + 17, column.nic)
    return t'<g class="device {style}" data-device="{column.nic}">{parts}</g>'


def _shortened(pod: str, width: float) -> str:
    """Fit a pod's name into a box. A long one keeps its workload and its index, as in train…3."""
    return pod if len(pod) * CHARACTER_WIDTH < width else f"{pod.partition('-')[0]}…{pod.rpartition('-')[2]}"


def _box(left: float, top: float, width: float, height: float, radius: int = 6) -> Template:
    return t'<rect x="{left:.1f}" y="{top}" width="{width:.1f}" height="{height}" rx="{radius}"/>'


def _text(x: float, y: float, text: str, style: str = "") -> Template:
    return t'<text class="{style}" x="{x:.1f}" y="{y}">{text}</text>'
