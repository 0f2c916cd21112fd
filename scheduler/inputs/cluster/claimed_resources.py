"""Which extended resources the webhook turns into claims, and of which DeviceClass."""

from collections.abc import Mapping

from scheduler.core.model import plugin_resources
from scheduler.inputs.claims import claim_drivers
from scheduler.inputs.cluster import fleet
from scheduler.inputs.objects import claims, device_classes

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

    def is_planned(name: str) -> bool | None:
        named = {name: classes["", name]} if ("", name) in classes else {}
        return claim_drivers.planned(claims.Request(resource, name), named, live.catalog())

    if name := device_classes.implied(resource):
        return "" if is_planned(name) is False else name
    own = device_classes.of_resource(classes.values(), resource)
    if own is None or plugin_resources.is_accelerator_resource(resource) or not is_planned(own.name):
        return ""
    return "" if live.anywhere(resource) else own.name


def class_of(resource: str, node: str, classes: Classes, live: fleet.Fleet) -> str:
    """Return the DeviceClass of the claim that replaces a resource in a managed namespace, or "" if it is not replaced."""
    if resource in live.options.claimed:
        return listed(live.options.claimed, node, live).get(resource, "")
    return unlisted_class(resource, classes, live)
