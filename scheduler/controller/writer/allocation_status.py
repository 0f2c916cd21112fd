"""The `status.allocation` of a claim, as kube-scheduler would have written it (KEP-4381)."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Any

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import names, quantities
from scheduler.core.model.claims import NICS_PER_GPU, Allocation
from scheduler.inputs.objects import claims
from scheduler.inputs.workloads import plans

type DeviceClass = Callable[[str], Mapping[str, Any] | None]
"""Finds a DeviceClass object by name."""

type Conditions = Callable[[Allocation], Mapping[str, Any]]
"""Finds the binding conditions that a device was published with, as fields of its result."""


MOST_CONFIGS = 64
"""The API server's limit on the number of entries in ``devices.config``."""


def unconditional(_: Allocation) -> Mapping[str, Any]:
    """Return no binding conditions, which means that a pod can use the device at once."""
    return {}


def body(
    item: Mapping[str, Any],
    node: str,
    claim: plans.PlannedClaim,
    device_class: DeviceClass,
    now: str,
    conditions: Conditions = unconditional,
) -> JsonDict:
    """Build the `status.allocation` for the ResourceClaim `item` from its planned devices.

    Class configs precede the claim's own, because later entries win. The timestamp is always set: kube-scheduler 1.37
    would add it, the API server would refuse that change, and the pod would never be bound. It also starts the timeout
    for binding conditions. The node selector always names the one node, as for a device with `bindsToNode`.

    Raises
    ------
    LookupError
        A DeviceClass does not exist, so its configs would be lost.
    """
    rows = [replace(row, request=NICS_PER_GPU) if row.is_shared_nic else row for row in claim.rows]
    chosen = {row.request for row in rows}
    asked = {name: exact for name, exact in _requests(item) if name in chosen}
    config = [*_of_classes(asked, device_class), *_of_claim(item, chosen)]
    if shared := [row.device for row in claim.rows if row.is_shared_nic]:
        config.append(dict(claims.shared_nics_config(shared)))
    devices: JsonDict = {"results": [{**_result(row, asked.get(row.request, {})), **conditions(row)} for row in rows]}
    if config:
        devices["config"] = config
    selector = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}
    return {
        "devices": devices,
        "nodeSelector": {"nodeSelectorTerms": [selector]},
        "allocationTimestamp": now,
    }


def note_gpus(allocation: JsonDict, uuids: str) -> None:
    """Record the GPU UUIDs, if any, in a new allocation, as an opaque class config that addresses no real driver.

    Users can edit their claims' annotations, but not an allocation or a class's config.
    """
    config = allocation["devices"].get("config", [])
    if uuids and len(config) < MOST_CONFIGS:
        opaque = {"driver": names.NO_DRIVER, "parameters": {names.PLANNED_GPUS: uuids}}
        allocation["devices"]["config"] = [{"source": "FromClass", "opaque": opaque}, *config]


def given(item: Mapping[str, Any]) -> tuple[Allocation, ...]:
    """Return the allocated devices of a ResourceClaim object, or () if it is unallocated."""
    return claims.read(item).rows or ()


def _requests(item: Mapping[str, Any]) -> Iterator[tuple[str, Mapping[str, Any]]]:
    """Yield a ResourceClaim's requests and subrequests under the names that allocation results use."""
    for request in item["spec"]["devices"].get("requests") or ():
        for alternative in request.get("firstAvailable") or ():
            yield f"{request['name']}/{alternative['name']}", alternative
        if request.get("exactly"):
            yield request["name"], request["exactly"]


def _of_classes(asked: Mapping[str, Mapping[str, Any]], device_class: DeviceClass) -> Iterator[JsonDict]:
    """Yield each DeviceClass's configs once for all its requests, because an allocation holds at most `MOST_CONFIGS`."""
    requests: dict[str, list[str]] = {}
    for request, exact in asked.items():
        requests.setdefault(exact.get("deviceClassName", ""), []).append(request)
    for name, own in requests.items():
        item = device_class(name)
        if item is None:
            raise LookupError(f"device class {name!r} does not exist; create it")
        for entry in (item.get("spec") or {}).get("config") or ():
            yield {"source": "FromClass", "requests": own, **entry}


def _of_claim(item: Mapping[str, Any], chosen: Iterable[str]) -> Iterator[JsonDict]:
    """Yield the claim's own configs, without those that are for alternatives which were not taken."""
    known = {*chosen, *(name.partition("/")[0] for name in chosen)}
    for entry in item["spec"]["devices"].get("config") or ():
        if not entry.get("requests") or known.intersection(entry["requests"]):
            yield {"source": "FromClaim", **entry}


def _result(row: Allocation, exact: Mapping[str, Any]) -> JsonDict:
    result: JsonDict = {"request": row.request, "driver": row.driver, "pool": row.pool, "device": row.device}
    if exact.get("tolerations"):
        result["tolerations"] = exact["tolerations"]
    if row.share_id:
        result["shareID"] = row.share_id
        result["consumedCapacity"] = {name: str(value) for name, value in row.consumed}
        for name, part in row.fractions:
            result["consumedCapacity"][name] = f"{int((dict(row.consumed)[name] + part) / quantities.NANO)}n"
    return result
