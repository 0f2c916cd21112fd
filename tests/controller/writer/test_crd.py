"""GangPlacement on a real API server: its schema, its table, its size, and plans written there."""

import asyncio
import contextlib
import dataclasses
import time
from collections.abc import AsyncIterator
from typing import Any

import orjson
import pytest
import yaml

from scheduler.common.apiserver import client, errors, paths
from scheduler.controller.writer import gang_placement, plan_writer
from scheduler.core.model import claims, names
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs, plans
from tests.patience import patient
from tests.support import live
from tests.testbed import clusters, fixtures

CRDS = paths.of("apiextensions.k8s.io/v1", "customresourcedefinitions")
BODY = yaml.safe_load(live.CRD.read_text())
STATUS = BODY["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["status"]["properties"]


def large(count: int = 512, space: str = "ml") -> plans.Plan:
    """Return a plan of pods with 8 GPUs each, with names as long as they get in practice."""
    unknown = []
    for i in range(count):
        node = f"gpu-node-{i:05}.rack-17.block-3.eu-north-1.compute.internal"
        given = tuple(claims.Allocation("gpu.muster.dev", node, f"gpu-{k}", "gpus") for k in range(8))
        claim = plans.PlannedClaim(
            f"pretraining-run-workers-0-{i}-x7k2p-gpus-9vq4m", f"{i:08}-b0c5-4d1e-9a3f-{i:012}", given
        )
        pod = f"pretraining-run-workers-0-{i}-x7k2p"
        unknown.append(plans.PlannedPod(i, "workers", pod, f"{i:08}-1c5e-4f7a-8b2d-{i:012}", node, (claim,)))
    return plans.Plan(
        observed_gangs.Identity(space, "gang-large", "JobSet"), tuple(unknown), 3, "d", "eu/block-3", "block", 391_000
    )


def test_a_plan_of_512_pods_is_far_below_what_etcd_takes() -> None:
    gang = observed_gangs.ObservedGang(large().identity, pods.Owner(), None)
    data = orjson.dumps(gang_placement.body(gang, large(), 1))
    assert len(data) < 512 * 1024, len(data)
    assert gang_placement.read_plan(orjson.loads(data)) == large()


def test_shares_and_what_they_consume_come_back() -> None:
    share = claims.Allocation("gpu.muster.dev", "n", "gpu-0", "a/b", "uid", (("compute", 30), ("memory", 4096)))
    pod = plans.PlannedPod(0, "r", "p", "u", "n", (plans.PlannedClaim("c", "uc", (share,)),))
    observed = dataclasses.replace(large(1), pods=(pod,))
    gang = observed_gangs.ObservedGang(observed.identity, pods.Owner(), None)
    assert gang_placement.read_plan(orjson.loads(orjson.dumps(gang_placement.body(gang, observed, 1)))) == observed


def test_every_phase_is_in_the_schema_and_no_message_is_too_long() -> None:
    assert set(STATUS["phase"]["enum"]) == {phase.value for phase in gang_placement.Phase}
    item = gang_placement.body(observed_gangs.ObservedGang(large(1).identity, pods.Owner(), None), large(1), 1)
    status = gang_placement.status(item, gang_placement.Phase.WAITING, "", "x" * 9999)
    assert len(status["message"]) <= STATUS["message"]["maxLength"]
    assert set(status) <= set(STATUS)


def test_a_condition_keeps_its_time_until_it_changes() -> None:
    item = gang_placement.body(observed_gangs.ObservedGang(large(1).identity, pods.Owner(), None), large(1), 1)
    first = gang_placement.status(item, gang_placement.Phase.ALLOCATING, "", "")
    old = "2020-01-01T00:00:00Z"
    before = first | {"conditions": [condition | {"lastTransitionTime": old} for condition in first["conditions"]]}
    later = gang_placement.status(item | {"status": before}, gang_placement.Phase.RUNNING, "", "")
    times = {condition["type"]: condition["lastTransitionTime"] == old for condition in later["conditions"]}
    assert times == {"Planned": True, "Allocated": False, "Released": False}


@pytest.fixture
async def api(cluster: clusters.Cluster) -> AsyncIterator[client.Client]:
    """The cluster with the CRD served."""
    async with await client.Client.connect(cluster.kubeconfig) as api:
        with contextlib.suppress(errors.ApiError):
            await api.create(CRDS, BODY)
        async with asyncio.timeout(patient(20)):
            while not await served(api):
                await asyncio.sleep(0.1)
        yield api


async def served(api: client.Client) -> bool:
    item = await api.get(f"{CRDS}/{BODY['metadata']['name']}")
    conditions = {condition["type"]: condition for condition in item.get("status", {}).get("conditions") or ()}
    assert "NonStructuralSchema" not in conditions, conditions["NonStructuralSchema"]
    try:
        await api.list(paths.of(names.API_VERSION, names.PLURAL))
    except errors.ApiError as error:
        if not error.missing:
            raise
        return False
    return conditions.get("Established", {}).get("status") == "True"


async def test_a_large_plan_is_taken_and_shown(api: client.Client, space: fixtures.Space) -> None:
    observed = dataclasses.replace(large(space=space.name), bandwidth_mb_s=956_000, links_assumed=True, policy="tight")
    gang = observed_gangs.ObservedGang(observed.identity, pods.Owner(), None)
    path = paths.of(names.API_VERSION, names.PLURAL, space.name)
    item = await api.create(path, gang_placement.body(gang, observed, 1))
    assert gang_placement.read_plan(item) == observed, "nothing was pruned"
    gone = {"gang": "ml/other", "priority": 1, "domain": "b-0/r-0", "movesTo": "b-0/r-1"}
    offer = {"way": "defragment", "level": "rack", "domain": "b-0/r-0", "gangs": [gone]}
    status = gang_placement.status(item, gang_placement.Phase.WAITING, "", "", offer)
    after = await api.patch(f"{path}/gang-large/status", {"status": status})
    assert after["status"] == status, "nothing was pruned"
    status = gang_placement.status(item, gang_placement.Phase.RUNNING, "", "")
    assert status["offer"] is None and status["starts"] is None
    after = await api.patch(f"{path}/gang-large/status", {"status": status})
    kept = {name: value for name, value in status.items() if value is not None}
    assert after["status"] == kept, "an offer and an expected start that do not hold are taken away"
    table = space.kubectl("get", "gp")
    assert table.split()[:3] == ["NAME", "PHASE", "PODS"] and "Running" in table and "512/512" in table
    assert "gang-large" in space.kubectl("get", "muster")
    with pytest.raises(errors.ApiError, match="Unsupported value"):
        await api.patch(f"{path}/gang-large/status", {"status": {"phase": "Dancing"}})


def member(name: str) -> dict[str, Any]:
    return live.pod(name, claim="eight") | {"metadata": {"name": name, "labels": {"of": "crd"}}}


async def gang_of(api: client.Client, space: str, count: int) -> plans.Plan:
    """Create gated pods with claims, and return a plan for them."""
    template = live.template("eight", 8, f"gpu-{space}")
    await api.create(paths.of(paths.RESOURCE, "resourceclaimtemplates", space), template)
    for i in range(count):
        await api.create(paths.of("v1", "pods", space), member(f"w-{i}"))
    async with asyncio.timeout(patient(60)):
        while True:
            items, _ = await api.list(paths.of("v1", "pods", space))
            made = {item["metadata"]["name"]: item.get("status", {}).get("resourceClaimStatuses") for item in items}
            if all(made.values()):
                break
            await asyncio.sleep(0.1)
    claimed, _ = await api.list(paths.of(paths.RESOURCE, "resourceclaims", space))
    uids = {item["metadata"]["name"]: item["metadata"]["uid"] for item in claimed}
    planned = []
    for rank, item in enumerate(sorted(items, key=lambda item: int(item["metadata"]["name"][2:]))):
        claim, node = made[item["metadata"]["name"]][0]["resourceClaimName"], f"n-{rank}"
        given = tuple(claims.Allocation("gpu.muster.dev", node, f"gpu-{k}", "gpus") for k in range(8))
        planned_claim = plans.PlannedClaim(claim, uids[claim], given)
        planned.append(
            plans.PlannedPod(rank, "w", item["metadata"]["name"], item["metadata"]["uid"], node, (planned_claim,))
        )
    return plans.Plan(observed_gangs.Identity(space, "gang-w", "Annotated"), tuple(planned), 1, level="rack")


@pytest.mark.parametrize("count", [4, 64])
async def test_a_plan_is_written_and_another_taken_back(
    api: client.Client, space: fixtures.Space, count: int, record_property: Any
) -> None:
    observed = await gang_of(api, space.name, count)
    gang = observed_gangs.ObservedGang(observed.identity, pods.Owner(), None)
    writer = plan_writer.PlanWriter(api, 1, live.device_class)
    await writer.claims.take_back(observed.identity.namespace, observed.pods)
    refused = dataclasses.replace(
        observed, pods=(*observed.pods[:-1], dataclasses.replace(observed.pods[-1], claims=(gone(),)))
    )
    with pytest.raises(plan_writer.StartFailed, match="was deleted"):
        await writer.start_gang(gang, refused, None)
    claims, _ = await api.list(paths.of(paths.RESOURCE, "resourceclaims", space.name))
    assert not any((item.get("status") or {}).get("allocation") for item in claims)
    assert not any(names.CLAIM_FINALIZER in item["metadata"].get("finalizers", ()) for item in claims)
    began = time.monotonic()
    await writer.start_gang(gang, observed, None)
    record_property("seconds", time.monotonic() - began)
    print(f"\n{count} pods written in {time.monotonic() - began:.3f} s")
    claims, _ = await api.list(paths.of(paths.RESOURCE, "resourceclaims", space.name))
    assert len([item for item in claims if item["status"].get("allocation")]) == count
    items, _ = await api.list(paths.of("v1", "pods", space.name))
    assert not any(item["spec"].get("schedulingGates") for item in items)
    assert {pods.read(item).pinned for item in items} == {f"n-{i}" for i in range(count)}
    with pytest.raises(plan_writer.StartFailed, match="field is immutable"):
        await writer.start_gang(gang, dataclasses.replace(observed, pods=(stranger(observed.pods[0]),)), None)
    await writer.claims.take_back(observed.identity.namespace, observed.pods)
    await api.delete(paths.of("v1", "pods", space.name), grace_s=0)


def gone() -> plans.PlannedClaim:
    return plans.PlannedClaim("nobody", "none", ())


def stranger(pod: plans.PlannedPod) -> plans.PlannedPod:
    """Return a pod whose claim was made anew under the same name."""
    return dataclasses.replace(pod, claims=(dataclasses.replace(pod.claims[0], uid="another"),))
