"""Released parsers for ResourceClaims and Kueue objects that Muster itself no longer uses."""

from collections.abc import Mapping, Sequence
from typing import Any

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.inputs.claims import constraints, device_catalog, needs, pod_requests
from scheduler.inputs.objects import claims, device_classes

Values = list[Any]

CLOSED = ("gpu", "mig", "nic")
"""The device kinds for which individual devices can be excluded."""


def check(name: str, spec: claims.Spec, wanted: Sequence[needs.Need], catalog: device_catalog.Catalog) -> None:
    """Raise `RequestError` if Muster cannot satisfy the constraints of a ResourceClaim."""
    constraints.of({name: spec}, wanted, catalog)


def of_exact(name: str, request: claims.Request, classes: needs.Classes, catalog: device_catalog.Catalog) -> needs.Need:
    """Resolve a request without alternatives into its preferred device kind, models and count."""
    return needs.exact_choices(name, request, classes, catalog)[0]


def of_spec(
    name: str, spec: claims.Spec, classes: needs.Classes, catalog: device_catalog.Catalog
) -> tuple[needs.Need, ...]:
    """Return the device requirement of each request in a claim, taking the first choice of a prioritised list.

    Raises `RequestError` for an unsupported request.
    """
    return tuple(choices[0] for choices in needs.choices_of(name, spec, classes, catalog))


def of_claims(
    specs: pod_requests.Specs, classes: Mapping[str, device_classes.DeviceClass], catalog: device_catalog.Catalog
) -> tuple[needs.Need, ...]:
    """Return the device requirement of each request in several claims.

    For a prioritised list, the request's name includes the chosen alternative. Raises `RequestError` for an unsupported
    request.
    """
    return pod_requests.choices(specs, classes, catalog)[0]


def read_topology(item: JsonObject) -> tuple[str, ...]:
    """Return the node labels of a Topology's levels, coarse to fine."""
    return tuple(level["nodeLabel"] for level in item["spec"]["levels"])
