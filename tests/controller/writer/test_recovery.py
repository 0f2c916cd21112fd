"""What a new leader does with the plan of the one before: decided from values, and carried out after further deaths."""

import dataclasses
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from scheduler.controller.writer import allocation_status, gang_placement, recovery
from scheduler.core.model import claims, names
from scheduler.inputs.workloads import observed_gangs, plans
from tests.controller.writer import crashes, writing
from tests.support import live

DEVICE = claims.Allocation("gpu.muster.dev", "n0", "gpu-0", "gpus")
CLAIMED = plans.PlannedClaim("c-a", "uid-c-a", (DEVICE,))
POD = plans.PlannedPod(0, "worker", "a", "uid-a", "n0", (CLAIMED,))
SECOND = plans.PlannedPod(
    1,
    "worker",
    "b",
    "uid-b",
    "n1",
    (plans.PlannedClaim("c-b", "uid-c-b", (dataclasses.replace(DEVICE, pool="n1"),)),),
)
PLAN = plans.Plan(observed_gangs.Identity("ml", "gang-x", "Annotated"), (POD, SECOND), 1)


def pod(planned: plans.PlannedPod, gated: bool = True, node: str = "", phase: str = "Pending") -> dict[str, Any]:
    spec: dict[str, Any] = {"containers": [], "nodeName": node}
    if gated:
        spec["schedulingGates"] = [{"name": names.GATE}]
    metadata = {"name": planned.name, "namespace": "ml", "uid": planned.uid}
    return {"metadata": metadata, "spec": spec, "status": {"phase": phase}}


def claim(planned: plans.PlannedPod, allocated: bool, reserved: bool = False, uid: str = "") -> dict[str, Any]:
    claim = planned.claims[0]
    item: dict[str, Any] = {
        "metadata": {"name": claim.name, "namespace": "ml", "uid": uid or claim.uid},
        "spec": {"devices": {"requests": [{"name": "gpus", "exactly": {"deviceClassName": "gpu.muster.dev"}}]}},
        "status": {},
    }
    if allocated:
        item["status"]["allocation"] = allocation_status.body(
            item, planned.node, claim, live.device_class, "2026-01-01T00:00:00Z"
        )
    if reserved:
        item["status"]["reservedFor"] = [{"resource": "pods", "name": planned.name, "uid": planned.uid}]
    return item


def compare(pods: list[dict[str, Any]], claims: list[dict[str, Any]]) -> recovery.RecordedPlan:
    return recovery.ClusterObjects(pods, claims, []).look_up_plan_objects(PLAN)


def test_a_plan_that_is_written_is_finished() -> None:
    compared = compare([pod(POD, False), pod(SECOND, False, "n1")], [claim(POD, True), claim(SECOND, True, True)])
    assert compared.needs_no_recovery and compared.has_all_pods_and_claims


def test_gates_and_claims_that_are_missing_are_pending() -> None:
    compared = compare([pod(POD), pod(SECOND)], [claim(POD, True), claim(SECOND, False)])
    assert (compared.pods_left_to_start, compared.has_all_pods_and_claims, compared.has_ungated_pod) == (
        [POD, SECOND],
        True,
        False,
    )
    assert [claim.uid for claim in compared.unallocated_claims] == ["uid-c-b"]
    later = compare([pod(POD, False), pod(SECOND)], [claim(POD, True), claim(SECOND, True)])
    assert (later.pods_left_to_start, later.has_ungated_pod) == ([SECOND], True)


def test_a_pod_that_is_done_gets_no_devices_again() -> None:
    compared = compare(
        [pod(POD, False, "n0", "Succeeded"), pod(SECOND, False, "n1")], [claim(POD, False), claim(SECOND, True)]
    )
    assert compared.needs_no_recovery and not compared.has_all_pods_and_claims


def test_what_a_pod_that_is_gone_left_is_taken_back_unless_it_is_used() -> None:
    compared = compare([pod(SECOND, False, "n1")], [claim(POD, True), claim(SECOND, True, True)])
    assert [claim.uid for claim in compared.pods_with_leftover_claims] == ["uid-a"] and not compared.needs_no_recovery
    reserved = compare([pod(SECOND, False, "n1")], [claim(POD, True, True), claim(SECOND, True, True)])
    assert [claim.uid for claim in reserved.pods_with_leftover_claims] == ["uid-a"], "reserved for the pod that is gone"
    stranger = dataclasses.replace(reserved.claims["uid-c-a"], reserved=("uid-x",))
    used = dataclasses.replace(reserved, claims=reserved.claims | {"uid-c-a": stranger})
    assert used.needs_no_recovery


def test_devices_that_went_to_others_are_seen() -> None:
    there = recovery.ClusterObjects([], [claim(POD, True, uid="other"), claim(SECOND, True)], [])
    assert there.find_conflicting_claims(PLAN) == ["ml/c-a"]
    assert recovery.ClusterObjects([], [claim(POD, True)], []).find_conflicting_claims(PLAN) == []


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[writing.Site]:
    async with writing.site(tmp_path) as site:
        yield site


@pytest.mark.slow
@pytest.mark.parametrize(
    "point",
    [
        "recovery-stamped",
        "claim-taken-back",
        "claim-taken-back:2",
        "claim-unprotected",
        "record-cleared",
        "status-written",
    ],
)
async def test_a_recovery_that_is_killed_is_begun_again(site: writing.Site, point: str) -> None:
    home = site.home
    await crashes.killed(home, "claim-allocated:2" if point == "recovery-stamped" else "claim-allocated:3")
    await home.api.delete("/api/v1/namespaces/default/pods/w-1", grace_s=0)
    await crashes.killed(home, point)
    await home.start()
    assert await home.claims() == {}
    record = await site.record()
    assert gang_placement.read_plan(record) is None
    await home.create(live.pod("w-1", "train", 3))
    await home.bound(*writing.MEMBERS)
    await site.whole()


async def test_configs_of_the_class_are_copied_by_a_leader_that_just_began(site: writing.Site) -> None:
    path = "/apis/resource.k8s.io/v1/deviceclasses/gpu.muster.dev"
    parameters = {"apiVersion": "gpu.muster.dev/v1alpha1", "kind": "GpuConfig", "sharing": {"strategy": "TimeSlicing"}}
    opaque = {"driver": "gpu.muster.dev", "parameters": parameters}
    item = await site.home.api.get(path)
    item["spec"]["config"] = [{"opaque": opaque}]
    await site.home.api.replace(path, item)
    site.api.before = stop_at_first_claim
    with pytest.raises(RuntimeError):
        await site.writer().start_gang(writing.GANG, site.plan, None)
    await site.home.start()
    await site.home.bound(*writing.MEMBERS)
    await site.whole()
    claims, _ = await site.home.api.list("/apis/resource.k8s.io/v1/namespaces/default/resourceclaims")
    given = [claim["status"]["allocation"]["devices"]["config"] for claim in claims]
    assert given == [[{"source": "FromClass", "requests": ["gpus"], "opaque": opaque}]] * 3


async def test_binding_conditions_are_copied_by_a_leader_that_just_began(site: writing.Site) -> None:
    """Else kube-scheduler would bind the pods before their devices are attached."""
    conditions = {"bindingConditions": ["attached"], "bindingFailureConditions": ["failed"]}
    path = "/apis/resource.k8s.io/v1/resourceslices"
    for item in (await site.home.api.list(path))[0]:
        for device in item["spec"].get("devices", []):
            device |= conditions
        await site.home.api.replace(f"{path}/{item['metadata']['name']}", item)
    site.api.before = stop_at_first_claim
    with pytest.raises(RuntimeError):
        await site.writer().start_gang(writing.GANG, site.plan, None)
    assert await site.recover() == 1
    claims, _ = await site.home.api.list("/apis/resource.k8s.io/v1/namespaces/default/resourceclaims")
    rows = [row for claim in claims for row in claim["status"]["allocation"]["devices"]["results"]]
    assert len(rows) == 24 and all(row.items() >= conditions.items() for row in rows)


async def stop_at_first_claim(_: int, __: str, path: str) -> None:
    if "resourceclaims" in path:
        raise RuntimeError("the process ends here")


async def test_a_pod_made_anew_while_no_scheduler_ran_gets_devices_beside_its_gang(site: writing.Site) -> None:
    home = site.home
    await home.create(*(live.pod(f"a-{i}", "first", 2, "one", rank=str(i)) for i in range(2)))
    await home.start()
    await home.bound(*writing.MEMBERS, "a-0", "a-1")
    before = await home.claims()
    await home.stop()
    await home.api.delete("/api/v1/namespaces/default/pods/a-1", grace_s=0)
    await home.create(live.pod("a-2", "first", 2, "one", rank="1"))
    await home.start()
    await home.bound("a-2")
    after = await home.claims()
    assert after["a-0"] == before["a-0"]
    devices = [device for claim in after.values() for device in claim]
    assert len(devices) == len(set(devices)) == 26


async def test_a_gang_whose_record_was_deleted_before_it_was_let_go_is_let_go(site: writing.Site) -> None:
    async def stop(_: int, __: str, path: str) -> None:
        if "/pods/" in path:
            raise RuntimeError("the process ends here")

    site.api.before = stop
    with pytest.raises(RuntimeError):
        await site.writer().start_gang(writing.GANG, site.plan, None)
    before = await site.home.claims()
    await site.home.api.delete("/apis/muster.dev/v1alpha1/namespaces/default/gangplacements/gang-train")
    await site.home.start()
    assert await site.home.bound(*writing.MEMBERS) == {pod.name: pod.node for pod in site.plan.pods}
    assert await site.home.claims() == before


async def test_a_plan_is_undone_whose_node_left_before_any_pod_was_ungated(site: writing.Site) -> None:
    """The pods would be released for it, and nobody makes them anew."""

    async def stop(_: int, __: str, path: str) -> None:
        if "/pods/" in path:
            raise RuntimeError("the process ends here")

    site.api.before = stop
    with pytest.raises(RuntimeError):
        await site.writer().start_gang(writing.GANG, site.plan, None)
    uids = {pod["metadata"]["uid"] for pod in (await site.home.pods()).values()}
    node, slices = site.plan.pods[0].node, "/apis/resource.k8s.io/v1/resourceslices"
    for item in (await site.home.api.list(slices, fieldSelector=f"spec.nodeName={node}"))[0]:
        await site.home.api.delete(f"{slices}/{item['metadata']['name']}")
    await site.home.api.delete(f"/api/v1/nodes/{node}")
    await site.home.start()
    assert node not in (await site.home.bound(*writing.MEMBERS)).values()
    assert {pod["metadata"]["uid"] for pod in (await site.home.pods()).values()} == uids


async def test_a_gang_that_was_let_go_is_reported_to_run_when_its_leader_could_not_say_it(site: writing.Site) -> None:
    async def stop(number: int, _: str, path: str) -> None:
        if path.endswith("gang-train/status") and number > 2:
            raise RuntimeError("the process ends here")

    site.api.before = stop
    with pytest.raises(RuntimeError):
        await site.writer().start_gang(writing.GANG, site.plan, None)
    assert await site.ungated() == set(writing.MEMBERS)
    assert (await site.record())["status"]["phase"] == "Allocating"
    assert await site.recover() == 0
    assert (await site.record())["status"]["phase"] == "Running"


async def test_the_record_of_a_gang_that_ended_while_nobody_led_is_deleted(site: writing.Site) -> None:
    await site.home.start()
    await site.home.bound(*writing.MEMBERS)
    await site.home.stop()
    for name in writing.MEMBERS:
        await site.home.api.delete(f"/api/v1/namespaces/default/pods/{name}", grace_s=0)
    await site.home.create(*(live.pod(f"a-{i}", "first", 2, "one") for i in range(2)))
    await site.home.start()
    await site.home.bound("a-0", "a-1")

    async def ended() -> bool:
        return await site.home.placement("gang-train") is None

    await site.home.until(ended)
    assert await site.home.placement("gang-first") is not None
