"""DeviceClasses: what they select, copy to claims, and stand in for."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Protocol

from scheduler.common.apiserver.json_objects import JsonObject

IMPLICIT = "deviceclass.resource.kubernetes.io/"
"""Extended resources of this prefix mean the class of the name behind it."""

NAME = re.compile(r"[a-z0-9]([a-z0-9-]*[a-z0-9])?(\.[a-z0-9]([a-z0-9-]*[a-z0-9])?)*")
"""What a class can be called; the name of a resource may have capitals and underscores too."""

DEVICES = ".deviceclass.resource.k8s.io/devices"
"""Behind the name of a class, how a ResourceQuota names its devices."""


@dataclass(frozen=True, slots=True)
class DeviceClass:
    """A class.

    Attributes
    ----------
    selectors : tuple of str
        CEL expressions; all must hold.
    config : tuple of dict
        The API's own objects; copied to allocations with source FromClass.
    extended : str
        Extended resource that stands for one device of the class, "" for none.
    created : str
    """

    name: str
    selectors: tuple[str, ...] = ()
    config: tuple[JsonObject, ...] = ()
    extended: str = ""
    created: str = field(default="", compare=False)


class Selecting(Protocol):
    """What names a class and has selectors of its own, as a request does."""

    @property
    def device_class(self) -> str:
        """Return the name of the class."""

    @property
    def selectors(self) -> tuple[str, ...]:
        """Return the CEL expressions."""


def selectors_of(request: Selecting, classes: Mapping[str, DeviceClass]) -> tuple[str, ...]:
    """Return the selectors of a request after those of its class, if that is known."""
    device_class = classes.get(request.device_class)
    return (*(device_class.selectors if device_class else ()), *request.selectors)


def read(item: JsonObject) -> DeviceClass:
    """Project a DeviceClass of the API."""
    spec = item.get("spec") or {}
    return DeviceClass(
        item["metadata"]["name"],
        tuple((selector.get("cel") or {}).get("expression", "") for selector in spec.get("selectors") or ()),
        tuple(spec.get("config") or ()),
        spec.get("extendedResourceName") or "",
        item["metadata"].get("creationTimestamp") or "",
    )


def implied(resource: str) -> str:
    """Return the class of which a resource is the implicit name, whether it exists or not; "" for another resource."""
    name = resource.removeprefix(IMPLICIT)
    return name if name != resource and NAME.fullmatch(name) else ""


def of_resource(classes: Iterable[DeviceClass], resource: str) -> DeviceClass | None:
    """Return the class that an extended resource stands for, None for a resource of a device plugin.

    Where several claim the same resource, it is the newest, and of equally new ones the first by name.
    """
    suited = [c for c in classes if resource in (c.extended, f"{IMPLICIT}{c.name}")]
    return max(sorted(suited, key=lambda c: c.name), key=lambda c: c.created, default=None)


def quota_resources(name: str, extended: str) -> tuple[str, ...]:
    """Return the names under which a ResourceQuota counts the devices that claims ask of a class.

    Kubernetes counts claims under the implicit resource of a class only if the class names an extended one too.
    """
    resources = (f"{IMPLICIT}{name}", extended) if extended else ()
    return (*(f"requests.{resource}" for resource in resources), f"{name}{DEVICES}")
