"""Determine from the API which program serves each node's GPUs: Muster's driver, a device plugin or another driver.

The driver decides this for its own node, using local files too. This module serves cluster-wide commands. It only
reads, page by page, and retains a few fields of each object.
"""

import sys
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Literal

from scheduler.common.apiserver import client, paths
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import claims, devices, names, other_owners, plugin_resources, quantities
from scheduler.core.model.resource_slices import nvidia_reader

NOT_FINISHED = "status.phase!=Succeeded,status.phase!=Failed"

MAX_POD_LISTS = 100
"""Up to this many nodes, pods are listed per node, because `spec.nodeName` is the only indexed selector."""


@dataclass(frozen=True, slots=True, order=True)
class OtherOwner:
    """Evidence that a program other than Muster serves a node.

    `name` is the extended resource for `device-plugin` and `pod`, the DRA driver for `driver` and `claim`, and the value of
    the GPU Operator's label for `paused`. `holder` is ``NAMESPACE/NAME`` of the pod or claim that remains.
    """

    kind: Literal["device-plugin", "paused", "driver", "pod", "claim"]
    name: str
    holder: str = ""

    def __str__(self) -> str:
        return {
            "device-plugin": f"a device plugin offers {self.name}",
            "paused": "the GPU Operator has paused its device plugin or DRA driver",
            "driver": f"the DRA driver {self.name} publishes GPUs",
            "pod": f"pods still hold {self.name} from a device plugin",
            "claim": f"claims still hold GPUs of {self.name}",
        }[self.kind]


@dataclass(frozen=True, slots=True)
class Slice:
    """A summary of a ResourceSlice of a GPU driver. `unowned` lists its devices that no taint reserves for Muster."""

    driver: str
    pool: str
    devices: int
    unowned: tuple[str, ...]
    has_gpus: bool
    simulated: bool = False


@dataclass(slots=True)
class Node:
    """A node and the programs that serve its GPUs. `resources` are the GPU resources in its status, even if zero."""

    name: str
    labels: Mapping[str, str] = field(default_factory=dict)
    kubelet: str = ""
    resources: tuple[str, ...] = ()
    slices: list[Slice] = field(default_factory=list)
    others: list[OtherOwner] = field(default_factory=list)

    @property
    def published(self) -> bool:
        """Return whether Muster's driver publishes slices for the node."""
        return any(part.driver == claims.DRIVER for part in self.slices)

    @property
    def served_by(self) -> str:
        """A description of the other programs that serve the node's GPUs, or ""."""
        return ", and ".join(dict.fromkeys(map(str, self.others)))

    @property
    def has_planned_plugin(self) -> bool:
        """Whether a device plugin on this node advertises accelerators of a kind that Muster schedules."""
        return any(
            each.kind == "device-plugin" and plugin_resources.is_accelerator_resource(each.name) for each in self.others
        )

    def devices_of(self, driver: str) -> int:
        """Count the devices that a driver publishes for the node."""
        return sum(part.devices for part in self.slices if part.driver == driver)

    @property
    def contested(self) -> bool:
        """Whether Muster's DRA driver publishes this node's GPUs although a device plugin or another driver has them too."""
        return bool(self.others) and any(part.driver == claims.DRIVER and part.has_gpus for part in self.slices)


async def survey(api: client.Client, suspect: Callable[[Node], bool] = lambda _: False) -> dict[str, Node]:
    """Return all nodes by name, each with the device plugins and DRA drivers that manage its GPUs.

    This needs `list` of nodes, resourceslices, resourceclaims and pods. Pods are read only where they can be the sole
    evidence: on nodes without another owner so far, whose status still names a GPU resource (the kubelet keeps the name
    when a plugin has gone) or for which `suspect` holds.

    Raises
    ------
    ApiError
    """
    listed, _ = await api.projected(paths.of("v1", "nodes"), _node)
    nodes = {node.name: node for node in sorted(listed, key=lambda node: node.name)}
    slices, _ = await api.projected(paths.of(paths.RESOURCE, "resourceslices"), _slice)
    for name, part in slices:
        # A slice can outlive its Node for a while, and kube-scheduler allocates nothing from it then.
        if node := nodes.get(name):
            node.slices.append(part)
            if part.driver != claims.DRIVER:
                node.others.append(OtherOwner("driver", part.driver))
    allocated_claims, _ = await api.projected(
        paths.of(paths.RESOURCE, "resourceclaims"), lambda item: [*_claim(item)] or None
    )
    _add(nodes, allocated_claims)
    unclear = [node.name for node in nodes.values() if not node.others and (node.resources or suspect(node))]
    _add(nodes, await _plugin_pods(api, set(unclear)))
    for node in nodes.values():
        node.others = sorted(set(node.others))
    return nodes


def _add(nodes: Mapping[str, Node], found: list[list[tuple[str, OtherOwner]]]) -> None:
    """Note on each node the pods or claims that still use GPUs of a former plugin or driver.

    Nodes already known to be managed by another program are skipped.
    """
    served = {name for name, node in nodes.items() if node.others}
    for name, owner in (entry for entries in found for entry in entries):
        if name in nodes and name not in served:
            nodes[name].others.append(owner)


async def _plugin_pods(api: client.Client, nodes: Collection[str]) -> list[list[tuple[str, OtherOwner]]]:
    def project(item: JsonObject) -> list[tuple[str, OtherOwner]] | None:
        return ([*_pod(item)] or None) if item["spec"].get("nodeName") in nodes else None

    places = [f"spec.nodeName={name}" for name in sorted(nodes)] if len(nodes) <= MAX_POD_LISTS else ["spec.nodeName!="]
    found = []
    for place in places:
        found += (await api.projected(paths.of("v1", "pods"), project, fieldSelector=f"{place},{NOT_FINISHED}"))[0]
    return found


def _node(item: JsonObject) -> Node:
    metadata, status = item["metadata"], item.get("status") or {}
    capacity, allocatable = (_gpu_amounts(status.get(key) or {}) for key in ("capacity", "allocatable"))
    labels = metadata.get("labels") or {}
    deploy = labels.get(other_owners.DEPLOY_PLUGIN, "")
    # When a plugin stops, the kubelet zeroes the allocatable amount at once and the capacity five minutes later.
    offered = (*allocatable.items(), *(() if deploy == "false" else capacity.items()))
    others = [OtherOwner("device-plugin", name) for name, some in offered if some]
    states = (deploy, labels.get(other_owners.DEPLOY_DRIVER, ""))
    others = others or [OtherOwner("paused", state) for state in states if state.startswith("paused-")]
    return Node(
        metadata["name"],
        labels,
        (status.get("nodeInfo") or {}).get("kubeletVersion", ""),
        tuple(sorted({*capacity, *allocatable})),
        others=others,
    )


def _gpu_amounts(amounts: Mapping[str, str]) -> dict[str, bool]:
    """Return the GPU resources among some amounts, and whether each is above zero."""
    return {name: quantities.is_positive(text) for name, text in amounts.items() if other_owners.is_gpu_resource(name)}


def _slice(item: JsonObject) -> tuple[str, Slice] | None:
    spec = item["spec"]
    driver, entries = spec["driver"], spec.get("devices") or ()
    # A driver that finds no hardware publishes an empty slice.
    if driver != claims.DRIVER and not (entries and other_owners.is_other_gpu_driver(driver)):
        return None
    unowned = (each for each in entries if all(taint["key"] != names.OWNED for taint in each.get("taints") or ()))
    # Muster never allocates GPUs for virtual machines, so they need no taint.
    unowned = (each for each in unowned if not nvidia_reader.is_vm_passthrough_device(driver, each["name"]))
    has_gpus = any((each.get("attributes") or {}).get("type") != {"string": "nic"} for each in entries)
    simulated = any(
        (each.get("attributes") or {}).get("brand") == {"string": devices.SIMULATED_BRAND} for each in entries
    )
    unowned_names = tuple(sys.intern(each["name"]) for each in unowned)
    part = Slice(driver, spec["pool"]["name"], len(entries), unowned_names, has_gpus, simulated)
    return spec.get("nodeName", ""), part


def _claim(item: JsonObject) -> Iterator[tuple[str, OtherOwner]]:
    """Yield (node, owner) for each GPU of another DRA driver that a ResourceClaim holds."""
    allocation = (item.get("status") or {}).get("allocation") or {}
    terms = (allocation.get("nodeSelector") or {}).get("nodeSelectorTerms") or ()
    pinned = [name for term in terms for each in term.get("matchFields") or () for name in each.get("values") or ()]
    for row in (allocation.get("devices") or {}).get("results") or ():
        if other_owners.is_other_gpu_driver(row["driver"]) and not row.get("adminAccess"):
            yield from ((name, OtherOwner("claim", row["driver"], _key(item))) for name in pinned or [row["pool"]])


def _pod(item: JsonObject) -> Iterator[tuple[str, OtherOwner]]:
    """Yield (node, owner) for each device plugin GPU resource that a pod holds, skipping resources backed by a claim."""
    spec, by_claim = item["spec"], (item.get("status") or {}).get("extendedResourceClaimStatus") or {}
    claimed = {mapping["resourceName"] for mapping in by_claim.get("requestMappings") or ()}
    for container in (*(spec.get("initContainers") or ()), *(spec.get("containers") or ())):
        for name, some in _gpu_amounts((container.get("resources") or {}).get("limits") or {}).items():
            if some and name not in claimed:
                yield spec["nodeName"], OtherOwner("pod", name, _key(item))


def _key(item: JsonObject) -> str:
    return f"{item['metadata']['namespace']}/{item['metadata']['name']}"
