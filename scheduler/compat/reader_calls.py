"""Readers of claims and of Kueue's objects that the releases offered, and no program of Muster calls."""

from collections.abc import Mapping, Sequence
from typing import Any

from scheduler.claims import constraints, device_catalog, needs, pod_requests
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.objects import claims, device_classes

Values = list[Any]


def check(name: str, spec: claims.Spec, wanted: Sequence[needs.Need], catalog: device_catalog.Catalog) -> None:
    """Check that plans can fulfil the constraints of a claim.

    Raises
    ------
    RequestError
    """
    constraints.of({name: spec}, wanted, catalog)


def of_spec(
    name: str, spec: claims.Spec, classes: needs.Classes, catalog: device_catalog.Catalog
) -> tuple[needs.Need, ...]:
    """Return what a claim needs, request by request; of a prioritised list what is preferred.

    Raises
    ------
    RequestError
    """
    return tuple(choices[0] for choices in needs.choices_of(name, spec, classes, catalog))


def of_claims(
    specs: pod_requests.Specs, classes: Mapping[str, device_classes.DeviceClass], catalog: device_catalog.Catalog
) -> tuple[needs.Need, ...]:
    """Return what claims need, request by request; the alternative of a prioritised list is in the request's name.

    Raises
    ------
    RequestError
    """
    return pod_requests.choices(specs, classes, catalog)[0]


def read_topology(item: JsonObject) -> tuple[str, ...]:
    """Return the node labels of a Topology's levels, coarse to fine."""
    return tuple(level["nodeLabel"] for level in item["spec"]["levels"])
