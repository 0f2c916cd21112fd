"""Reads from a NodeResourceTopology the kubelet's Topology Manager policy, and the devices in each NUMA node.

References
----------
k8stopologyawareschedwg/noderesourcetopology-api, ``v1alpha2``. Node Feature Discovery's topology updater and the
resource topology exporter write these objects, one for each node and with its name.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import plugin_resources, quantities

GROUP, KIND = "topology.node.k8s.io", "noderesourcetopologies"


@dataclass(frozen=True, slots=True)
class Zones:
    """The devices of one resource, with an entry for each NUMA node that has some."""

    capacity: tuple[int, ...]
    allocatable: tuple[int, ...]
    available: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class NodeZones:
    """How a kubelet aligns devices. `resources` is empty unless it `is_strict`, and rejects pods that it cannot align."""

    resources: Mapping[str, Zones]
    is_strict: bool = True
    is_single_zone: bool = False
    aligns_whole_pods: bool = False


def read(item: JsonObject) -> NodeZones:
    """Parse a NodeResourceTopology. Raise ValueError for an invalid quantity."""
    attributes = {each["name"]: each["value"] for each in item.get("attributes") or ()}
    # Older exporters write only the deprecated field, with values such as SingleNUMANodePodLevel.
    older = "".join(item.get("topologyPolicies") or ())
    policy = attributes.get("topologyManagerPolicy", older).replace("-", "").lower()
    if not policy.startswith(("singlenumanode", "restricted")):
        return NodeZones({}, is_strict=False)
    rows: dict[str, list[list[int]]] = {}
    for zone in (zone for zone in item.get("zones") or () if zone.get("type") == "Node"):
        for each in (
            each for each in zone.get("resources") or () if plugin_resources.is_accelerator_resource(each["name"])
        ):
            amounts = [int(quantities.parse(each[name])) for name in ("capacity", "allocatable", "available")]
            if amounts[0] > 0:
                rows.setdefault(each["name"], []).append(amounts)
    return NodeZones(
        {name: Zones(*zip(*amounts, strict=True)) for name, amounts in rows.items()},
        is_single_zone=policy.startswith("singlenumanode"),
        aligns_whole_pods=attributes.get("topologyManagerScope") == "pod" or older.endswith("PodLevel"),
    )
