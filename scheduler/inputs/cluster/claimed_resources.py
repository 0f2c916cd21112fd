"""Which extended resources the webhook turns into claims, and of which DeviceClass."""

from collections.abc import Mapping

from scheduler.core.model import plugin_resources
from scheduler.inputs.claims import claim_drivers, joined_claims
from scheduler.inputs.cluster import fleet
from scheduler.inputs.objects import claims, device_classes, extended_claims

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
