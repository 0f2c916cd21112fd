"""Tracks the device inventory of device-plugin nodes, and the pods that use those devices.

A node keeps its devices while pods use them, whatever its kubelet reports. An unhealthy GPU or a restarting plugin only
makes devices unallocatable, so no running gang loses its placement.
"""

from collections import Counter
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field

from scheduler.core.model import plugin_resources
from scheduler.inputs.objects import node_devices, nodes, pods


@dataclass(frozen=True, slots=True)
class _Inventory:
    """A node's device counts by resource name, and the name of the resource for whole GPUs ("" if there is none)."""

    counts: Counter[str]
    gpu_resource: str


@dataclass(slots=True, eq=False)
class PluginNodes:
    """Tracks each node's device-plugin devices, and the running and planned pods that use them.

    Attributes
    ----------
    competitors : dict of UID to Pod
        Pods that wait for device-plugin devices in another scheduler's queue.
    ungating : set of UID
        Pods whose plans are being written.
    _retained : set of str
        Nodes whose inventory will change once their pods are gone.
    """

    competitors: dict[str, pods.Pod] = field(default_factory=dict)
    ungating: set[str] = field(default_factory=set)
    _pods: dict[str, dict[str, pods.Pod]] = field(default_factory=dict)
    _node_of: dict[str, str] = field(default_factory=dict)
    _planned: dict[str, set[str]] = field(default_factory=dict)
    _inventories: dict[str, _Inventory] = field(default_factory=dict)
    _retained: set[str] = field(default_factory=set)

    def pods_on(self, node: str) -> Collection[pods.Pod]:
        """Return the unfinished device-plugin pods that are bound to a node or were ungated for it."""
        return self._pods.get(node, {}).values()

    def planned_on(self, node: str) -> Collection[str]:
        """Return the UIDs of the pods that active plans assign to a node."""
        return self._planned.get(node, ())

    def change_pod(self, before: pods.Pod | None, after: pods.Pod | None) -> Iterator[str]:
        """Record an added, modified or deleted pod, and yield the nodes whose device inventory may change as a result."""
        if before is not None:
            self.competitors.pop(before.uid, None)
            there = self._pods.get(before.place, {})
            if there.pop(before.uid, None) is not None and before.place in self._retained:
                yield before.place
            if not there:
                self._pods.pop(before.place, None)
        if after is None or after.is_finished_or_abandoned or not after.plugin_devices:
            return
        if after.place:
            self._pods.setdefault(after.place, {})[after.uid] = after
        elif not after.gates:
            self.competitors[after.uid] = after

    def change_plan(self, uid: str, node: str) -> Iterator[str]:
        """Record a pod's planned node ("" clears it), and yield the nodes whose device inventory may change as a result."""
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

    def begin_ungating(self, uid: str, node: str) -> None:
        """Record that a pod's plan is being written, if the pod is still planned for that node."""
        if uid in self.planned_on(node):
            self.ungating.add(uid)

    def has_own_pods(self, node: nodes.Node) -> bool:
        """Return whether Muster has placed pods on a node's device-plugin devices."""
        return node.name in self._planned or any(pod.ungated for pod in self.pods_on(node.name))

    def is_known(self, node: nodes.Node) -> bool:
        """Return whether a node has a recorded device-plugin inventory, or runs pods that use such devices."""
        return node.name in self._inventories or bool(self._first_seen(node))

    def devices(self, node: nodes.Node, contested: bool) -> node_devices.NodeDevices:
        """Update and return a node's device-plugin inventory, retaining devices that pods may still use.

        If `contested` is true, a DRA driver also serves the devices, and none is allocatable. An invalid inventory
        raises ValueError.
        """
        labels, counts, last = dict(node.labels), advertised(node), self._inventories.get(node.name)
        reported = inventory = _Inventory(counts, plugin_resources.find_whole_gpu_resource(labels, counts))
        if last is None:
            counts = counts | self._first_seen(node)
            inventory = _Inventory(counts, plugin_resources.find_whole_gpu_resource(labels, counts))
        elif not counts or node.name in self._pods or node.name in self._planned:
            new = {name: count for name, count in counts.items() if name not in last.counts}
            # Once time slicing is on, the kubelet counts each GPU of a running pod as one slice.
            whole = "" if counts[last.gpu_resource] and not reported.gpu_resource else last.gpu_resource
            inventory = _Inventory(counts | last.counts, whole or plugin_resources.find_whole_gpu_resource(labels, new))
        self._inventories[node.name] = inventory
        self._retained.discard(node.name)
        if contested or inventory != reported:
            self._retained.add(node.name)
        return node_devices.of_plugin(node, inventory.counts, inventory.gpu_resource, contested)

    def forget(self, name: str) -> None:
        """Drop the inventory of a node that was deleted or no longer has a device plugin."""
        self._inventories.pop(name, None)
        self._retained.discard(name)

    def _first_seen(self, node: nodes.Node) -> Counter[str]:
        """Infer a node's minimum device counts from its pods, in case the plugin has been down since before startup.

        A kubelet that never had the plugin does not list the resource, and starts pods without devices.
        """
        named, counts, used = dict(node.extended), advertised(node), Counter[str]()
        for pod in self.pods_on(node.name):
            # A pod that has not started may yet be rejected for a lack of devices.
            proven = ((name, count) for name, count in pod.plugin_devices if pod.phase == "Running" or not counts[name])
            used.update({name: count for name, count in proven if name in named or pod.ungated})
        return used


def advertised(node: nodes.Node) -> Counter[str]:
    """Return the accelerator counts that a node's kubelet reports, including unhealthy devices."""
    return Counter(dict(node.accelerators)) | Counter(dict(plugin_resources.filter_accelerator_amounts(node.extended)))
