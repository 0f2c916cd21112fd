"""Reads the pod sets of workloads: their requests, node constraints and topology requests."""

import json
import math
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any

from scheduler.core.model import gangs, node_constraints, quantities
from simulator.planning.kueue import configurations, objects
from simulator.trace.formats import kubernetes

type Item = Mapping[str, Any]

ANNOTATION = "kueue.x-k8s.io/podset-"
LAYERS = "podsetSliceRequiredTopologyConstraints"
"""Slices within slices, the coarsest first."""

WHOLE_POD = ("cpu", "memory")
"""Resources that a pod can ask for as a whole, besides huge pages."""


def amount(resource: str, quantity: Any) -> int:
    """Return a quantity as quotas count it: CPU in thousandths, all else in whole numbers, both rounded up."""
    return math.ceil(quantities.parse(quantity) * configurations.unit(resource))


def pod_set(item: Item, counted: configurations.CountedResources) -> objects.PodSet:
    """Return a pod set of a Workload."""
    spec, count = item["template"]["spec"], int(item.get("count", 1))
    role = kubernetes.role(str(item.get("name") or "main"), count, spec)
    topology = item.get("topologyRequest") or {}
    constraint = gangs.TopologyConstraint(str(topology.get("required") or ""), str(topology.get("preferred") or ""))
    request = replace(role.request, nodes=_nodes(spec))
    role = replace(role, request=request, constraint=constraint, segment=_segment(topology))
    asked = tuple(sorted(counted.of(requests(spec)).items()))
    group = str(topology.get("podSetGroupName") or "")
    return objects.PodSet(role, int(item.get("minCount") or count), asked, group, _levels(topology))


def topology_request(template: Item) -> dict[str, Any]:
    """Return what the annotations of a Job's pods ask of a Topology, as Kueue writes it into their Workload."""
    annotations = (template.get("metadata") or {}).get("annotations") or {}
    own = {str(key).removeprefix(ANNOTATION): value for key, value in annotations.items() if key.startswith(ANNOTATION)}
    for name in ("required", "preferred"):
        if value := own.get(f"{name}-topology"):
            group = own.get("group-name")
            return {name: value} | ({"podSetGroupName": group} if group else {}) | _slices(own)
    if "unconstrained-topology" in own:
        return {"unconstrained": own["unconstrained-topology"] == "true"} | _slices(own)
    return _slices(own)


def _segment(topology: Item) -> gangs.Segment | None:
    """Return the slices of a pod set, each of which must share a domain, and the slices in them."""
    layers = [(each["topology"], each["size"]) for each in topology.get(LAYERS) or ()]
    size, level = topology.get("podSetSliceSize"), topology.get("podSetSliceRequiredTopology")
    if not layers and size and level:
        layers = [(level, size)]
    return gangs.build_nested_segment((str(level), int(size)) for level, size in layers)


def _slices(own: Mapping[str, Any]) -> dict[str, Any]:
    if layers := own.get("slice-required-topology-constraints"):
        return {LAYERS: json.loads(layers)}
    level, size = own.get("slice-required-topology"), own.get("slice-size")
    return {"podSetSliceRequiredTopology": level, "podSetSliceSize": size} if level and size else {}


def _levels(topology: Item) -> tuple[str, ...] | None:
    """Return the levels that a topology request names, None if it leaves the nodes to kube-scheduler."""
    layers = topology.get(LAYERS) or ()
    named = [topology.get(name) for name in ("required", "preferred", "podSetSliceRequiredTopology")]
    named += [each["topology"] for each in layers]
    if not any(named) and topology.get("unconstrained") is None:
        return None
    return tuple(str(name) for name in named if name)


def _nodes(spec: Item) -> node_constraints.NodeConstraints:
    """Return on which nodes a pod may be."""
    affinity = (spec.get("affinity") or {}).get("nodeAffinity") or {}
    required = affinity.get("requiredDuringSchedulingIgnoredDuringExecution") or {}
    selector = tuple(
        node_constraints.Requirement(str(key), "In", (str(value),))
        for key, value in sorted((spec.get("nodeSelector") or {}).items())
    )
    terms = tuple(tuple(expressions(term)) for term in required.get("nodeSelectorTerms") or ())
    return node_constraints.NodeConstraints(selector, terms, tolerations(spec.get("tolerations") or ()))


def expressions(term: Item) -> Iterator[node_constraints.Requirement]:
    """Yield the requirements of a label selector or of a term of a node affinity."""
    for each in term.get("matchExpressions") or ():
        values = tuple(sorted(str(value) for value in each.get("values") or ()))
        yield node_constraints.Requirement(str(each["key"]), str(each["operator"]), values)


def tolerations(items: Any) -> tuple[node_constraints.Toleration, ...]:
    """Return the taints that a pod or a flavor tolerates."""
    return tuple(
        node_constraints.Toleration(
            str(item.get("key") or ""),
            str(item.get("operator") or "Equal"),
            str(item.get("value") or ""),
            str(item.get("effect") or ""),
        )
        for item in items
    )


def requests(spec: Item) -> dict[str, int]:
    """Return what one pod asks for: of all containers together, of an init container that asks for more, or as a whole."""
    own: dict[str, int] = {}
    before: dict[str, int] = {}
    sidecars: dict[str, int] = {}
    for container in spec.get("initContainers") or ():
        asked = _asked(container)
        if container.get("restartPolicy") == "Always":
            sidecars = _sum(sidecars, asked)
            asked = {}
        for resource, value in _sum(asked, sidecars).items():
            before[resource] = max(before.get(resource, 0), value)
    for container in spec.get("containers") or ():
        own = _sum(own, _asked(container))
    own = _sum(own, sidecars)
    whole = {resource: max(own.get(resource, 0), before.get(resource, 0)) for resource in {**own, **before}}
    for resource, value in _asked(spec).items():
        if resource in WHOLE_POD or resource.startswith("hugepages-"):
            whole[resource] = value
    overhead = {str(name): amount(str(name), value) for name, value in (spec.get("overhead") or {}).items()}
    return _sum(whole, overhead)


def _asked(container: Item) -> dict[str, int]:
    resources = container.get("resources") or {}
    asked = (resources.get("limits") or {}) | (resources.get("requests") or {})
    return {str(name): amount(str(name), value) for name, value in asked.items()}


def _sum(some: Mapping[str, int], more: Mapping[str, int]) -> dict[str, int]:
    return {name: some.get(name, 0) + more.get(name, 0) for name in {**some, **more}}
