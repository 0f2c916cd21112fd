"""The body of an allocation: configs in order, tolerations, shares, alternatives."""

from typing import Any

import pytest

from scheduler.controller.writer import allocation_status
from scheduler.core.model import claims, names
from scheduler.inputs.objects.claims import read
from scheduler.inputs.workloads import plans

NOW = "2026-01-01T00:00:00Z"
KEPT = {"opaque": {"driver": "gpu.muster.dev", "parameters": {"of": "class"}}}
OWN = {"opaque": {"driver": "gpu.muster.dev", "parameters": {"of": "claim"}}}


def device_class(name: str) -> dict[str, Any] | None:
    return {"spec": {"config": [KEPT]}} if name in ("gpu", "mig") else None


def body(requests: list[dict[str, Any]], config: list[dict[str, Any]], *given: claims.Allocation) -> dict[str, Any]:
    item = {"spec": {"devices": {"requests": requests, "config": config}}}
    return allocation_status.body(item, "n0", plans.PlannedClaim("c", "u", given), device_class, NOW)


def device(request: str, name: str, **more: Any) -> claims.Allocation:
    return claims.Allocation("gpu.muster.dev", "n0", name, request, **more)


def test_configs_of_classes_come_first() -> None:
    requests = [{"name": "a", "exactly": {"deviceClassName": "gpu"}}]
    allocation = body(requests, [OWN], device("a", "gpu-0"))
    assert allocation["devices"]["config"] == [
        {"source": "FromClass", "requests": ["a"], **KEPT},
        {"source": "FromClaim", **OWN},
    ]
    assert allocation["allocationTimestamp"] == NOW


def test_the_uuids_of_an_allocation_are_not_those_that_its_claim_configures() -> None:
    forged = {"opaque": {"driver": names.NO_DRIVER, "parameters": {names.PLANNED_GPUS: "n0/gpu-0=other"}}}
    allocation = body([{"name": "a", "exactly": {"deviceClassName": "gpu"}}], [forged], device("a", "gpu-0"))
    item = {"metadata": {"name": "c"}, "status": {"allocation": allocation}}
    assert not read(item).planned_gpus()
    allocation_status.note_gpus(allocation, "n0/gpu-0=own")
    assert read(item).planned_gpus() == [(device("a", "gpu-0"), "own")]


def test_tolerations_and_shares_are_in_the_results() -> None:
    bears = [{"key": "muster.dev/broken", "operator": "Exists"}]
    requests = [{"name": "a", "exactly": {"deviceClassName": "gpu", "tolerations": bears}}]
    allocation = body(requests, [], device("a", "gpu-0", share_id="s", consumed=(("memory", 1024),)))
    assert allocation["devices"]["results"] == [
        {
            "request": "a",
            "driver": "gpu.muster.dev",
            "pool": "n0",
            "device": "gpu-0",
            "tolerations": bears,
            "shareID": "s",
            "consumedCapacity": {"memory": "1024"},
        }
    ]


def test_an_alternative_brings_its_own_class_and_configs() -> None:
    bears = [{"operator": "Exists"}]
    first = {"name": "big", "deviceClassName": "gone"}
    second = {"name": "small", "deviceClassName": "mig", "tolerations": bears}
    config = [OWN | {"requests": ["a/big"]}, OWN | {"requests": ["a/small"]}, OWN | {"requests": ["a"]}]
    allocated = body([{"name": "a", "firstAvailable": [first, second]}], config, device("a/small", "mig-0"))["devices"]
    assert [entry["requests"] for entry in allocated["config"]] == [["a/small"], ["a/small"], ["a"]]
    assert allocated["results"][0]["tolerations"] == bears


def test_a_class_that_is_gone_is_an_error_and_not_an_allocation_without_configs() -> None:
    with pytest.raises(LookupError, match="device class 'gone' does not exist"):
        body([{"name": "a", "exactly": {"deviceClassName": "gone"}}], [], device("a", "gpu-0"))


def test_the_configs_of_a_class_are_there_once_for_all_its_requests() -> None:
    requests = [{"name": name, "exactly": {"deviceClassName": "gpu"}} for name in "ab"]
    allocation = body(requests, [], device("a", "gpu-0"), device("b", "gpu-1"))
    assert allocation["devices"]["config"] == [{"source": "FromClass", "requests": ["a", "b"], **KEPT}]
