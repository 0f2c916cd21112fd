"""Which extended resources the webhook turns into claims, and of which DeviceClass."""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import node_constraints, plugin_resources
from scheduler.inputs.claims import claim_drivers, joined_claims
from scheduler.inputs.cluster import fleet
from scheduler.inputs.objects import claims, device_classes, extended_claims, node_selection, nodes

type Classes = Mapping[tuple[str, str], device_classes.DeviceClass]
"""DeviceClasses keyed by `("", name)`, as in the informer store."""


def listed(configured: Mapping[str, str], node: str, live: fleet.Fleet) -> dict[str, str]:
    """Return the configured resource-to-DeviceClass mapping, without resources that a device plugin serves on `node`.

    `node` is the pod's `spec.nodeName`. If it is empty, the whole mapping is returned.
    """
    machine = live.node(node) if node else None
    served = {resource for resource, count in machine.extended if count} if machine is not None else ()
    return {resource: name for resource, name in configured.items() if resource not in served}


def unlisted_class(resource: str, classes: Classes, live: fleet.Fleet) -> str:
    """Return the DeviceClass to claim for an extended resource that is not configured, or "" to leave it on the pod.

    No device plugin can offer the implicit resource name of a DeviceClass, so that name is converted even before the
    class exists. Resource names of device plugins must be configured, because the plugin's nodes may be scaled to zero.
    """

    if not (name := device_classes.implied(resource)):
        own = device_classes.of_resource(classes.values(), resource)
        if own is None or plugin_resources.is_accelerator_resource(resource) or live.anywhere(resource):
            return ""
        name = own.name
    request, named = claims.Request(resource, name), {name: classes["", name]} if ("", name) in classes else {}
    is_planned = claim_drivers.planned(request, named, live.catalog())
    if is_planned is False:
        return (
            name + extended_claims.BESIDE_GPUS
            if joined_claims.is_for_pci_devices(request, named, live.catalog())
            else ""
        )
    return name if is_planned or device_classes.implied(resource) else ""


def class_of(resource: str, node: str, classes: Classes, live: fleet.Fleet) -> str:
    """Return the DeviceClass of the claim that replaces a resource in a managed namespace, or "" if it is not replaced."""
    if resource in live.options.claimed:
        return listed(live.options.claimed, node, live).get(resource, "")
    return unlisted_class(resource, classes, live)


class PodFacts(NamedTuple):
    """The extended resources that a pod requests, whether it has claims, its node constraints and its ``nodeName``."""

    resources: frozenset[str]
    has_claims: bool
    nodes: node_constraints.NodeConstraints
    node: str = ""


def applicable_to_spec(live: fleet.Fleet | None, spec: JsonObject, classes: Mapping[str, str]) -> dict[str, str]:
    """Return the conversions that are `applicable` to a pod spec."""
    if not any(extended_claims.is_for_nics(*each) for each in classes.items()):
        return dict(classes)
    every = (each.get("resources") or {} for key in ("containers", "initContainers") for each in spec.get(key) or ())
    amounts = (each for own in every for part in ("limits", "requests") for each in (own.get(part) or {}).items())
    asked = frozenset(resource for resource, amount in amounts if "/" in resource and str(amount) != "0")
    pod = PodFacts(asked, bool(spec.get("resourceClaims")), node_selection.read(spec), spec.get("nodeName") or "")
    return applicable(live, pod, classes)


def applicable(live: fleet.Fleet | None, pod: PodFacts, classes: Mapping[str, str]) -> dict[str, str]:
    """Leave out the conversions of NICs unless the pod will run on a node whose NICs have a DRA driver.

    NICs follow the pod's accelerators. A pod without any keeps a resource that one of its nodes advertises. It also does
    if none of its nodes has a driver, because the plugin's nodes may be scaled to zero. `live` is None until the cache
    has synced.
    """
    of_nics = {resource for resource, target in classes.items() if extended_claims.is_for_nics(resource, target)}
    unconverted = pod.resources.difference(classes)
    if any(map(plugin_resources.is_accelerator_resource, unconverted)):
        kept = of_nics
    elif pod.has_claims or pod.resources & (classes.keys() - of_nics):
        kept = set()
    else:
        kept = {resource for resource in of_nics if classes[resource].endswith(extended_claims.BESIDE_GPUS)}
        if live is not None and pod.resources & (of_nics - kept):
            usable = list(_usable_nodes(live, pod, unconverted))
            advertised = {resource for node, _ in usable for resource, count in node.extended if count}
            kept |= of_nics & advertised if any(driver for _, driver in usable) else of_nics
    return {resource: target for resource, target in classes.items() if resource not in kept}


def _usable_nodes(live: fleet.Fleet, pod: PodFacts, resources: frozenset[str]) -> Iterator[tuple[nodes.Node, str]]:
    """Yield the nodes that a pod may use and that advertise `resources`, each with the DRA driver of its GPUs or ""."""
    terms = node_selection.asked_by(pod.nodes)
    for machine in live.machines():
        node = live.node(machine.topology.name)
        if node is None or not resources <= {resource for resource, count in node.extended if count}:
            continue
        taints = ((taint.key, taint.value, taint.effect) for taint in node.taints)
        lasting = (taint for taint in taints if not taint[0].startswith(node_constraints.LIFECYCLE_TAINT_PREFIX))
        is_selected = pod.nodes.tolerates(lasting) and node_selection.selects(terms, node.name, dict(node.labels))
        if node.name == pod.node if pod.node else is_selected:
            yield node, machine.driver
