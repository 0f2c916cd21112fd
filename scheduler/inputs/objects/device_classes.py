"""Parses DeviceClasses, and maps extended resource names to them."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Protocol

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import names

IMPLICIT = "deviceclass.resource.kubernetes.io/"
"""The prefix of implicit extended resource names. The rest of the name is a DeviceClass."""

NAME = re.compile(r"[a-z0-9]([a-z0-9-]*[a-z0-9])?(\.[a-z0-9]([a-z0-9-]*[a-z0-9])?)*")
"""Matches valid DeviceClass names. Resource names may also contain capitals and underscores."""

DEVICES = ".deviceclass.resource.k8s.io/devices"
"""The suffix that turns a DeviceClass name into the ResourceQuota key for its devices."""


@dataclass(frozen=True, slots=True)
class DeviceClass:
    """A parsed DeviceClass.

    Attributes
    ----------
    selectors : tuple of str
        CEL expressions, all of which must match.
    config : tuple of dict
        Unparsed API objects, which are copied to allocations with source FromClass.
    extended : str
        The ``extendedResourceName``, or "".
    shares_by_memory : bool
        Whether it has the annotation `names.SHARE_BY_MEMORY`.
    """

    name: str
    selectors: tuple[str, ...] = ()
    config: tuple[JsonObject, ...] = ()
    extended: str = ""
    created: str = field(default="", compare=False)
    shares_by_memory: bool = False


class Selecting(Protocol):
    """An object with a DeviceClass name and its own CEL selectors, such as a device request."""

    @property
    def device_class(self) -> str:
        """Return the name of the class."""

    @property
    def selectors(self) -> tuple[str, ...]:
        """Return the CEL expressions."""


def selectors_of(request: Selecting, classes: Mapping[str, DeviceClass]) -> tuple[str, ...]:
    """Return the CEL selectors of a request's DeviceClass, if it exists, followed by the request's own."""
    device_class = classes.get(request.device_class)
    return (*(device_class.selectors if device_class else ()), *request.selectors)


def read(item: JsonObject) -> DeviceClass:
    spec = item.get("spec") or {}
    return DeviceClass(
        item["metadata"]["name"],
        tuple((selector.get("cel") or {}).get("expression", "") for selector in spec.get("selectors") or ()),
        tuple(spec.get("config") or ()),
        spec.get("extendedResourceName") or "",
        item["metadata"].get("creationTimestamp") or "",
        (item["metadata"].get("annotations") or {}).get(names.SHARE_BY_MEMORY) == "true",
    )


def implied(resource: str) -> str:
    """Return the DeviceClass name in an implicit extended resource name, or "" for other resources.

    The class need not exist.
    """
    name = resource.removeprefix(IMPLICIT)
    return name if name != resource and NAME.fullmatch(name) else ""


def of_resource(classes: Iterable[DeviceClass], resource: str) -> DeviceClass | None:
    """Return the DeviceClass that backs an extended resource, or None if no class does.

    If several classes declare the resource, the newest wins, and ties go to the first name.
    """
    suited = [c for c in classes if resource in (c.extended, f"{IMPLICIT}{c.name}")]
    return max(sorted(suited, key=lambda c: c.name), key=lambda c: c.created, default=None)


def quota_resources(name: str, extended: str) -> tuple[str, ...]:
    """Return the ResourceQuota keys that claims for a DeviceClass count against.

    Kubernetes counts them under the class's implicit resource only if the class also declares an extended resource.
    """
    resources = (f"{IMPLICIT}{name}", extended) if extended else ()
    return (*(f"requests.{resource}" for resource in resources), f"{name}{DEVICES}")
