"""The nodes of device plugins: which devices the fleet gives them, and which pods use those.

A node keeps its devices while pods use them, whatever its kubelet reports meanwhile. An unhealthy GPU or a plugin that
restarts only makes some of them unallocatable, so no running gang loses its place.
"""

from collections import Counter
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field

from scheduler.model import plugin_resources
from scheduler.objects import node_devices, nodes, pods


@dataclass(frozen=True, slots=True)
class _Inventory:
    """The devices of a node by resource, and the resource that counts whole GPUs; "" for none."""

    counts: Counter[str]
    gpu_resource: str


@dataclass(slots=True, eq=False)
class PluginNodes:
    """Follows nodes, pods and plans.

    Attributes
    ----------
    competitors : dict of UID to Pod
        Pods that wait for such devices in the queue of another scheduler.
    ungating : set of UID
        Pods of plans that are being written.
    _retained : set of str
        Nodes that will have other devices once their pods are gone.
    """

    competitors: dict[str, pods.Pod] = field(default_factory=dict)
    ungating: set[str] = field(default_factory=set)
    _pods: dict[str, dict[str, pods.Pod]] = field(default_factory=dict)
    _node_of: dict[str, str] = field(default_factory=dict)
    _planned: dict[str, set[str]] = field(default_factory=dict)
    _inventories: dict[str, _Inventory] = field(default_factory=dict)
    _retained: set[str] = field(default_factory=set)

    def pods_on(self, node: str) -> Collection[pods.Pod]:
        """Return the pods with such devices that are bound to a node or were ungated for it, and have not finished."""
        return self._pods.get(node, {}).values()

    def planned_on(self, node: str) -> Collection[str]:
        """Return the UIDs of the pods that plans in force put on a node."""
        return self._planned.get(node, ())

    def change_pod(self, before: pods.Pod | None, after: pods.Pod | None) -> Iterator[str]:
        """Take a pod that came, changed or went; yield the nodes whose devices may be others now."""
        if before is not None:
            self.competitors.pop(before.uid, None)
            there = self._pods.get(before.place, {})
            if there.pop(before.uid, None) is not None and before.place in self._retained:
                yield before.place
            if not there:
                self._pods.pop(before.place, None)
        if after is None or after.gone or not after.plugin_devices:
            return
        if after.place:
            self._pods.setdefault(after.place, {})[after.uid] = after
        elif not after.gates:
            self.competitors[after.uid] = after

    def change_plan(self, uid: str, node: str) -> Iterator[str]:
        """Take the planned node of a pod, "" for none; yield the nodes whose devices may be others now."""
        if before := self._node_of.pop(uid, ""):
            self._planned[before].discard(uid)
            if not self._planned[before]:
                del self._planned[before]
            if before in self._retained:
                yield before
        if node in self._inventories:
            self._node_of[uid] = node
            self._planned.setdefault(node, set()).add(uid)
        else:
            self.ungating.discard(uid)

    def has_own_pods(self, node: nodes.Node) -> bool:
        """Return whether Muster has planned pods on the device plugin of a node."""
        return node.name in self._planned or any(pod.released for pod in self.pods_on(node.name))

    def is_known(self, node: nodes.Node) -> bool:
        """Return whether a node has had such devices, or pods there still have some."""
        return node.name in self._inventories or bool(self._first_seen(node))

    def devices(self, node: nodes.Node, contested: bool) -> node_devices.NodeDevices:
        """Return a node with its devices; none is allocatable where a DRA driver has `contested` them.

        Raises
        ------
        ValueError
        """
        labels, counts, last = dict(node.labels), advertised(node), self._inventories.get(node.name)
        reported = inventory = _Inventory(counts, plugin_resources.gpu_resource(labels, counts))
        if last is None:
            counts = counts | self._first_seen(node)
            inventory = _Inventory(counts, plugin_resources.gpu_resource(labels, counts))
        elif not counts or node.name in self._pods or node.name in self._planned:
            new = {name: count for name, count in counts.items() if name not in last.counts}
            inventory = _Inventory(
                counts | last.counts, last.gpu_resource or plugin_resources.gpu_resource(labels, new)
            )
        self._inventories[node.name] = inventory
        self._retained.discard(node.name)
        if contested or inventory != reported:
            self._retained.add(node.name)
        return node_devices.of_plugin(node, inventory.counts, inventory.gpu_resource, contested)

    def forget(self, name: str) -> None:
        """Take that a node has left, or has no device plugin any more."""
        self._inventories.pop(name, None)
        self._retained.discard(name)

    def _first_seen(self, node: nodes.Node) -> Counter[str]:
        """Return what the pods of a node prove that it has: its plugin may have been down since before this process began.

        A kubelet that never had the plugin does not name the resource, and starts pods without devices.
        """
        named, counts, used = dict(node.extended), advertised(node), Counter[str]()
        for pod in self.pods_on(node.name):
            # A pod that has not started may yet be rejected for a lack of devices.
            proven = ((name, count) for name, count in pod.plugin_devices if pod.phase == "Running" or not counts[name])
            used.update({name: count for name, count in proven if name in named or pod.released})
        return used


def advertised(node: nodes.Node) -> Counter[str]:
    """Return the accelerators that the kubelet of a node reports, the unhealthy ones too."""
    return Counter(dict(node.accelerators)) | Counter(dict(plugin_resources.accelerators(node.extended)))
