"""Converts requests for slices of GPUs: time slices, MPS clients, or MIG partitions that are advertised as whole GPUs.

Only the node says how large a slice is. Nodes come from the same dump or from the fleet.
"""

import collections
import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from scheduler.core.model import plugin_resources, requests

SHARED = plugin_resources.NVIDIA_GPU + plugin_resources.SHARED

type Item = Mapping[str, Any]

NOTES = {
    "share": "pods that asked for slices of a GPU count as their share of it",
    "unknown": "pods that asked for slices of an unknown size count as one whole GPU each; add the nodes to the dump",
    "nodeless": "some nodes have slices of GPUs; workloads that name no node count as if they had whole GPUs",
}


@dataclass(slots=True, eq=False)
class Slices:
    """Slices per GPU of each node with GPUs, and the `counting_methods` by which pods were counted.

    `usual` is the most common number among the nodes that have slices; 0 if there is none.
    """

    by_node: Mapping[str, int]
    counting_methods: set[str] = field(default_factory=set)
    usual: int = field(init=False)
    _has_whole: bool = field(init=False)

    def __post_init__(self) -> None:
        sizes = collections.Counter(self.by_node.values())
        self._has_whole = bool(sizes.pop(1, 0))
        self.usual = next((size for size, _ in sizes.most_common(1)), 0)

    def request(self, pod: requests.PodRequest, spec: Item, shared: int) -> requests.PodRequest:
        """Return the request of a pod that asks for whole GPUs or slices under their name, and for `shared` slices."""
        if pod.mig or not (pod.gpus or shared):
            return pod
        per_gpu = self._per_gpu(spec, bool(shared))
        if per_gpu == 1:
            return pod
        self.counting_methods.add("share" if per_gpu else "unknown")
        gpus = (shared or pod.gpus) / per_gpu if per_gpu else 1.0
        return replace(pod, gpus=math.ceil(gpus), gpu_milli=max(1, math.floor(1000 * min(gpus, 1.0))))

    def notes(self) -> list[str]:
        """Say how slices were counted."""
        return [words for method, words in NOTES.items() if method in self.counting_methods]

    def _per_gpu(self, spec: Item, is_shared: bool) -> int:
        """Return how many of a pod's units make a GPU; 0 if they are slices of unknown size."""
        selector = {str(key): str(value) for key, value in (spec.get("nodeSelector") or {}).items()}
        known = self.by_node.get(str(spec.get("nodeName")), 0)
        if known > 1 or (known and not is_shared):
            return known
        if (selected := plugin_resources.advertised_units_per_gpu(selector)) > 1:
            return selected
        sharing = selector.get("nvidia.com/gpu.sharing-strategy", "none") != "none"
        is_shared |= sharing or selector.get(plugin_resources.NVIDIA_PRODUCT, "").endswith("-SHARED")
        if is_shared or (self.usual and not self._has_whole):
            return self.usual
        if self.usual:
            self.counting_methods.add("nodeless")
        return 1


def of_dump(items: Iterable[Item], fleet: Iterable[tuple[str, int]]) -> Slices:
    """Return the slices of the nodes in a dump and in a fleet."""
    by_node = dict(fleet)
    for node in (item for item in items if item.get("kind") == "Node"):
        labels = {str(key): str(value) for key, value in (node["metadata"].get("labels") or {}).items()}
        offered = (node.get("status") or {}).get("allocatable") or {}
        if any(str(offered.get(resource, 0)) != "0" for resource in (plugin_resources.NVIDIA_GPU, SHARED)):
            by_node[str(node["metadata"]["name"])] = plugin_resources.advertised_units_per_gpu(labels)
    return Slices(by_node)
