"""What is known of the nodes. The fleet keeps it up to date, and the other modules of this folder read it."""

from collections import Counter
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, field

from scheduler.cluster import plugin_nodes
from scheduler.model import node_admission
from scheduler.objects import node_devices, resource_slices, taint_rules
from scheduler.objects.nodes import Node


@dataclass(slots=True, eq=False)
class NodeFacts:
    """Objects of the API and the use of devices.

    Attributes
    ----------
    drivers : tuple of str
        Whose devices are planned.
    allocated, renamed, in_use, passed, plugins
        Those of `fleet.Fleet`.
    slices : dict of node to dict of name to ResourceSlice
        Those of no single node are under "".
    classes : dict of device class to its selectors
    attachable : dict of node to tuple of (storage driver, volumes)
    last_whole : dict of node to NodeDevices
        What its driver last published without a gap.
    labels, tolerations
        The labels that machines keep, and the tolerations by which they tell taints apart.
    """

    drivers: tuple[str, ...]
    allocated: Callable[[str], Iterable[tuple[str, str]]]
    renamed: dict[str, dict[tuple[str, str], str]]
    in_use: Counter[tuple[str, str]]
    passed: Counter[str]
    plugins: plugin_nodes.PluginNodes
    nodes: dict[str, Node] = field(default_factory=dict)
    slices: dict[str, dict[str, resource_slices.ResourceSlice]] = field(default_factory=dict)
    rules: dict[str, taint_rules.Rule] = field(default_factory=dict)
    classes: dict[str, tuple[str, ...]] = field(default_factory=dict)
    attachable: dict[str, tuple[tuple[str, int], ...]] = field(default_factory=dict)
    last_whole: dict[str, node_devices.NodeDevices] = field(default_factory=dict)
    labels: frozenset[str] = frozenset()
    tolerations: set[node_admission.Toleration] = field(default_factory=set)

    def slices_of(self, node: str) -> Collection[resource_slices.ResourceSlice]:
        """Return the slices of all drivers for a node."""
        return self.slices.get(node, {}).values()
