"""Parses a Pod into its claims, and the requests of those that each container uses."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

type Container = frozenset[tuple[str, str]]
"""The names of the claims that a container uses, each with the name of a request, or with "" for all requests."""


@dataclass(frozen=True, slots=True)
class Pod:
    """The claims of a pod, by the names of their objects, and its containers, including init containers."""

    claims: frozenset[str] = frozenset()
    containers: tuple[Container, ...] = ()


def read(obj: Mapping[str, Any]) -> Pod:
    """Parse a Pod. Raises `KeyError`, `TypeError` or `AttributeError` if it is malformed."""
    spec, status = obj.get("spec") or {}, obj.get("status") or {}
    rows = (*(spec.get("resourceClaims") or ()), *(status.get("resourceClaimStatuses") or ()))
    claims = {row["name"]: row["resourceClaimName"] for row in rows if row.get("resourceClaimName")}
    # kube-scheduler makes one more claim for the extended resources that a DeviceClass serves.
    extended = status.get("extendedResourceClaimStatus") or {}
    containers = []
    for container in (*(spec.get("initContainers") or ()), *(spec.get("containers") or ())):
        named = (container.get("resources") or {}).get("claims") or ()
        used = {(claims[row["name"]], row.get("request") or "") for row in named if row["name"] in claims}
        used |= {
            (extended["resourceClaimName"], row["requestName"])
            for row in extended.get("requestMappings") or ()
            if row["containerName"] == container["name"]
        }
        containers.append(frozenset(used))
    return Pod(frozenset(filter(None, (*claims.values(), extended.get("resourceClaimName")))), tuple(containers))


def uses(container: Container, claim: str, request: str) -> bool:
    """Return whether a container gets the devices of a request. `request` may end in a subrequest."""
    return (claim, "") in container or (claim, request.partition("/")[0]) in container
