"""The `status.allocation` of a claim, as kube-scheduler would have written it (KEP-4381)."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.model import names
from scheduler.model.claims import Allocation
from scheduler.objects import claims
from scheduler.workloads import plans

DeviceClass = Callable[[str], Mapping[str, Any] | None]
"""Finds a DeviceClass object by name."""

Conditions = Callable[[Allocation], Mapping[str, Any]]
"""Finds the binding conditions that a device was published with, as fields of its result."""


MOST_CONFIGS = 64
"""Entries of ``devices.config`` that the API server takes."""


def unconditional(_: Allocation) -> Mapping[str, Any]:
    """Return no condition: a pod can use the device at once."""
    return {}


def body(
    item: Mapping[str, Any],
    node: str,
    claim: plans.PlannedClaim,
    device_class: DeviceClass,
    now: str,
    conditions: Conditions = unconditional,
) -> JsonDict:
    """Return the allocation of a claim object.

    Configs of classes come before those of the claim, because the later one counts. The time is never left out:
    kube-scheduler 1.37 would set it, the API server refuses that change, and the pod would never be bound. It also bounds
    how long kube-scheduler waits for binding conditions. The selector is that of a device with `bindsToNode`, for all.

    Raises
    ------
    LookupError
        A DeviceClass is not there, so that its configs would be lost.
    """
    chosen = {row.request for row in claim.rows}
    asked = {name: exact for name, exact in _requests(item) if name in chosen}
    config = [*_of_classes(asked, device_class), *_of_claim(item, chosen)]
    devices: JsonDict = {
        "results": [{**_result(row, asked.get(row.request, {})), **conditions(row)} for row in claim.rows]
    }
    if config:
        devices["config"] = config
    selector = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}
    return {
        "devices": devices,
        "nodeSelector": {"nodeSelectorTerms": [selector]},
        "allocationTimestamp": now,
    }


def note_gpus(allocation: JsonDict, uuids: str) -> None:
    """Write into a new allocation which GPUs it has, as a config that is for no driver; nothing for no UUIDs.

    Users can change the annotations of their claims, but neither an allocation nor what a class configures.
    """
    config = allocation["devices"].get("config", [])
    if uuids and len(config) < MOST_CONFIGS:
        opaque = {"driver": names.NO_DRIVER, "parameters": {names.PLANNED_GPUS: uuids}}
        allocation["devices"]["config"] = [{"source": "FromClass", "opaque": opaque}, *config]


def given(item: Mapping[str, Any]) -> tuple[Allocation, ...]:
    """Return what a claim object has."""
    return claims.read(item).rows or ()


def _requests(item: Mapping[str, Any]) -> Iterator[tuple[str, Mapping[str, Any]]]:
    """Yield requests and alternatives under the names that results use."""
    for request in item["spec"]["devices"].get("requests") or ():
        for alternative in request.get("firstAvailable") or ():
            yield f"{request['name']}/{alternative['name']}", alternative
        if request.get("exactly"):
            yield request["name"], request["exactly"]


def _of_classes(asked: Mapping[str, Mapping[str, Any]], device_class: DeviceClass) -> Iterator[JsonDict]:
    """Yield the configs of each class once, for all its requests: an allocation has room for `MOST_CONFIGS`."""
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
    return result
