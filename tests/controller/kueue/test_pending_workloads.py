"""By default, the check of a Workload that does not fit stays Pending, and its gang waits in Muster's queue without pods.

The cluster has four nodes, and each pod fills one.
"""

import asyncio
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import client, paths
from scheduler.controller.kueue import admission_check, quota_releases, waiting_workloads
from scheduler.core.model import names
from scheduler.inputs.objects import kueue
from scheduler.inputs.workloads import well_known
from tests.support import fake_kueue, live
from tests.support.cluster_nodes import change, nodes
from tests.support.fake_kueue import VERSION, admit, come, job, says, shell, state, template, workload_path
from tests.support.owner_objects import indexed

pytestmark = pytest.mark.regression

WAITS, YIELDS = "waits in Muster's queue", "releases its quota"
POOL = {"example.com/pool": "on-demand"}
REVIEW_S = waiting_workloads.REVIEW_S + 3


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path) as cluster:
        await fake_kueue.install(cluster)
        await fake_kueue.set_without_capacity(cluster.api, None)
        await fake_kueue.create(cluster, "resourceflavors", "ResourceFlavor", "empty", {"nodeLabels": POOL})
        yield cluster


async def be_strict(home: live.Cluster) -> None:
    await home.api.patch(paths.of(VERSION, kueue.QUEUES, "", "q"), {"spec": {"queueingStrategy": "StrictFIFO"}})


async def status(home: live.Cluster, name: str) -> dict[str, Any]:
    return dict((await home.api.get(workload_path(name)))["status"])


async def add_condition(home: live.Cluster, name: str, kind: str, **fields: str) -> None:
    conditions = [*(await status(home, name))["conditions"], {"type": kind, "status": "True", **fields}]
    await home.api.patch(workload_path(name, "status"), {"status": {"conditions": conditions}})


async def request(home: live.Cluster, name: str, pods: int, flavor: str = "plain") -> dict[str, Any]:
    owner = await job(home, name, pods)
    await admit(home, name, pods, flavor=flavor)
    await asyncio.sleep(2)
    return owner


async def start(home: live.Cluster, owner: dict[str, Any], pods: int, **spec: Any) -> None:
    await state(home, owner["name"], "Ready")
    await add_condition(home, owner["name"], "Admitted")
    await come(home, owner, pods, **spec)


async def run(home: live.Cluster, name: str, pods: int) -> None:
    await start(home, await request(home, name, pods), pods)
    await home.bound(*(f"{name}-{index}" for index in range(pods)))


async def end(home: live.Cluster, name: str) -> None:
    await home.api.delete(paths.of("batch/v1", "jobs", "default", name), propagation="Background")


async def copy(home: live.Cluster, name: str, pods: int, flavor: str = "plain", **notes: str) -> str:
    """Create what MultiKueue creates on a worker, give it quota, and return the name for `fake_kueue`."""
    podset = {"name": "main", "count": pods, "template": template() | {"metadata": {"annotations": notes}}}
    metadata = {"name": f"job-{name}-0a1b2", "labels": {kueue.ORIGIN: "multikueue"}}
    body = {"apiVersion": VERSION, "kind": "Workload", "metadata": metadata, "spec": {"podSets": [podset]}}
    await home.api.create(paths.of(VERSION, "workloads", "default"), body)
    await admit(home, f"{name}-0a1b2", pods, flavor=flavor)
    await asyncio.sleep(2)
    return f"{name}-0a1b2"


async def lack_quota(home: live.Cluster, why: str = "insufficient unused quota") -> None:
    await job(home, "outside", 1)
    refused = {"type": "QuotaReserved", "status": "False", "message": why}
    await home.api.patch(workload_path("outside", "status"), {"status": {"conditions": [refused]}})


async def restart(home: live.Cluster) -> None:
    await home.stop()
    await home.start(**home.settings)
    await asyncio.sleep(5)


async def cordon(home: live.Cluster, unschedulable: bool = True) -> None:
    await change(home, max(await nodes(home)), spec={"unschedulable": unschedulable})
    await asyncio.sleep(2)


async def asks_for_nodes(home: live.Cluster, name: str) -> bool:
    pod = await home.api.get(paths.of("v1", "pods", "default", name))
    return any(each.get("reason") == "Unschedulable" for each in pod["status"].get("conditions", ()))


@pytest.mark.parametrize("new_leader", [False, True])
async def test_the_check_is_ready_only_once_devices_are_reserved(home: live.Cluster, new_leader: bool) -> None:
    await home.start()
    await run(home, "first", 3)
    owner = await request(home, "second", 2)
    assert await says(home, "second", "lacks 8 GPUs") == "Pending"
    if new_leader:
        await restart(home)
    await asyncio.sleep(100)
    version = home.server.store.version
    await asyncio.sleep(400)
    assert await says(home, "second", WAITS) == "Pending"
    assert int((await home.api.get(workload_path("second")))["metadata"]["resourceVersion"]) <= version
    await end(home, "first")
    await start(home, owner, 2)
    await home.bound("second-0", "second-1")
    await asyncio.sleep(20)
    events, _ = await home.api.list(paths.of("events.k8s.io/v1", "events", "default"))
    assert events and not [each["note"] for each in events if "by Kueue yet" in each["note"]]


@pytest.mark.parametrize("strict", [False, True])
@pytest.mark.parametrize("autoscaler", ["none", "karpenter"])
async def test_only_a_strict_queue_holds_a_small_job_back_and_its_clock_does_not_run(
    home: live.Cluster, strict: bool, autoscaler: str
) -> None:
    if strict:
        await be_strict(home)
    await home.start(node_autoscaler=autoscaler)
    await run(home, "first", 1)
    await request(home, "large", 4)
    await request(home, "small", 1)
    await asyncio.sleep(2 * REVIEW_S)
    assert await says(home, "small", WAITS if strict else "1 pod on") == ("Pending" if strict else "Ready")


async def test_a_new_leader_keeps_the_order_of_pending_workloads(home: live.Cluster) -> None:
    await home.start()
    await run(home, "first", 4)
    for name in ("c", "b", "a"):
        await request(home, name, 3)
    await restart(home)
    await asyncio.sleep(REVIEW_S)
    await end(home, "first")
    await state(home, "c", "Ready")
    assert [await says(home, name, WAITS) for name in "ab"] == ["Pending"] * 2


async def test_a_raised_priority_reaches_a_pending_workload(home: live.Cluster) -> None:
    await home.start()
    await run(home, "first", 4)
    for name in ("early", "late"):
        await request(home, name, 3)
    await home.api.patch(workload_path("late"), {"spec": {"priority": 10}})
    await asyncio.sleep(2)
    await end(home, "first")
    await state(home, "late", "Ready")


async def test_a_hold_takes_a_pending_workload_out_of_the_queue(home: live.Cluster) -> None:
    await home.start()
    await run(home, "first", 4)
    await request(home, "held", 1)
    await home.api.patch(
        paths.of("batch/v1", "jobs", "default", "held"), {"metadata": {"annotations": {names.HOLD: "true"}}}
    )
    await state(home, "held", "Retry")
    await fake_kueue.forgotten(home, "held")


async def test_a_pending_workload_that_loses_its_quota_leaves_nothing_behind(home: live.Cluster) -> None:
    await be_strict(home)
    await home.start()
    await run(home, "first", 1)
    await request(home, "large", 4)
    await fake_kueue.evict(home, "large")
    await fake_kueue.forgotten(home, "large")
    await run(home, "next", 3)
    assert await home.placement("job-large") is None


@pytest.mark.parametrize("obstacle", ["too large", "cordoned", "cordoned later", "service"])
async def test_a_workload_without_a_prospect_gives_its_quota_back(home: live.Cluster, obstacle: str) -> None:
    await be_strict(home)
    await home.start()
    await home.create(live.pod("other", workload_type="service" if obstacle == "service" else "job"))
    await home.bound("other")
    if obstacle == "cordoned":
        await cordon(home)
    await request(home, "large", 5 if obstacle == "too large" else 4)
    if obstacle == "cordoned later":
        assert await says(home, "large", WAITS) == "Pending"
        await cordon(home)
        await asyncio.sleep(REVIEW_S)
    await home.until(lambda: is_evicted(home, "large"))
    await fake_kueue.forgotten(home, "large")


async def is_evicted(home: live.Cluster, name: str) -> bool:
    return any(each.get("message") == quota_releases.RELEASED for each in (await status(home, name))["conditions"])


@pytest.mark.parametrize(
    ("strict", "wanted", "yields"), [(False, True, True), (False, False, False), (True, True, False)]
)
async def test_after_half_an_hour_others_get_the_quota_unless_the_turn_is_fixed(
    home: live.Cluster, strict: bool, wanted: bool, yields: bool
) -> None:
    if strict:
        await be_strict(home)
    await home.start()
    await run(home, "first", 1)
    await request(home, "large", 4)
    position = shell(home).queued_at("default/job-large")
    if wanted:
        await lack_quota(home)
    await asyncio.sleep(waiting_workloads.HOLDS_QUOTA_S - 60)
    assert not await is_evicted(home, "large")
    await asyncio.sleep(65)
    assert await is_evicted(home, "large") == yields
    if yields:
        assert await says(home, "large", YIELDS) == "Retry"
        await fake_kueue.evict(home, "large")
        await asyncio.sleep(600)
        await admit(home, "large", 4)
    assert await says(home, "large", WAITS) == "Pending"
    assert shell(home).queued_at("default/job-large") == position


@pytest.mark.parametrize("blocked", ["stays", "deleted", "deleted before"])
async def test_a_wait_that_blocks_all_admissions_is_left_to_kueues_timeout(home: live.Cluster, blocked: str) -> None:
    await be_strict(home)
    await home.start()
    await run(home, "first", 1)
    if blocked != "deleted before":
        await request(home, "large", 4)
    await lack_quota(home, kueue.BLOCKED)
    await asyncio.sleep(2)
    if blocked != "stays":
        await home.api.delete(workload_path("outside"))
        await asyncio.sleep(2)
    if blocked == "deleted before":
        await request(home, "large", 4)
    await asyncio.sleep(REVIEW_S)
    assert await says(home, "large", "lacks 8 GPUs") == ("Pending" if blocked == "deleted before" else "Ready")


@pytest.mark.parametrize("new_leader", [False, True])
async def test_a_preempted_workload_no_longer_says_that_it_keeps_its_quota(
    home: live.Cluster, new_leader: bool
) -> None:
    await home.start()
    await run(home, "first", 1)
    await request(home, "large", 4)
    assert await says(home, "large", WAITS) == "Pending"
    if new_leader:
        await home.stop()
    evicted = {"type": "Evicted", "status": "True", "reason": "Preempted", "message": "for another"}
    await home.api.patch(workload_path("large", "status"), {"status": {"conditions": [evicted], "admission": None}})
    if new_leader:
        await home.start(**home.settings)
    assert await says(home, "large", admission_check.NO_QUOTA) == "Pending"


async def test_a_gang_beyond_its_tenants_quota_does_not_keep_kueues(home: live.Cluster) -> None:
    quotas = home.folder / "quotas.yaml"
    spec = {"tenants": [{"name": "default", "nominal": 16, "borrow": 0}]}
    quotas.write_text(json.dumps({"apiVersion": names.API_VERSION, "kind": "Quotas", "spec": spec}))
    await home.start(quotas=str(quotas))
    await run(home, "first", 2)
    await request(home, "second", 1)
    await state(home, "second", "Retry")


@pytest.mark.parametrize(("pods", "run_s"), [(2, "20"), (2, "9000"), (5, "20")], ids=["ends soon", "full", "too small"])
async def test_an_autoscaler_gets_its_pods_as_soon_as_without_kueue(home: live.Cluster, pods: int, run_s: str) -> None:
    await home.start(node_autoscaler="cluster-autoscaler")
    await home.create(*(live.pod(f"first-{rank}", "first", 3, expected_seconds=run_s) for rank in range(3)))
    await home.bound("first-0", "first-1", "first-2")
    owner = await request(home, "queued", pods)
    if (pods, run_s) == (2, "20"):
        await asyncio.sleep(20)
        assert await says(home, "queued", WAITS) == "Pending"
        await asyncio.sleep(10)
    assert await says(home, "queued", "does not fit yet") == "Ready"
    await start(home, owner, pods)
    await asyncio.sleep(8)
    assert await asks_for_nodes(home, "queued-0")


async def test_a_flavor_without_nodes_gets_pods_for_an_unknown_autoscaler(home: live.Cluster) -> None:
    await home.start()
    await start(home, await request(home, "queued", 2, "empty"), 2, nodeSelector=POOL)
    await asyncio.sleep(45)
    assert await asks_for_nodes(home, "queued-0")


async def test_a_gang_that_exceeds_the_nodes_is_told_how_to_name_an_unknown_autoscaler(home: live.Cluster) -> None:
    await home.start()
    await request(home, "large", 5)
    assert await says(home, "large", "set --node-autoscaler") == "Retry"


async def test_a_workload_that_an_earlier_release_admitted_stays_admitted(home: live.Cluster) -> None:
    await fake_kueue.set_without_capacity(home.api, kueue.ADMIT)
    await home.start()
    await run(home, "first", 3)
    await start(home, await request(home, "second", 2), 2)
    await fake_kueue.set_without_capacity(home.api, None)
    await restart(home)
    await asyncio.sleep(REVIEW_S)
    await state(home, "second", "Ready")
    await end(home, "first")
    await home.bound("second-0", "second-1")


async def test_a_plain_pod_group_waits_behind_kueues_gate(home: live.Cluster) -> None:
    await home.start()
    await run(home, "first", 3)
    await job(home, "group", 2)
    for name in "ab":
        pod = live.pod(name)
        pod["metadata"] |= {
            "labels": {well_known.KUEUE_GROUP: "job-group"},
            "annotations": {well_known.KUEUE_TOTAL: "2"},
        }
        pod["spec"]["schedulingGates"].append({"name": well_known.KUEUE_ADMISSION_GATE})
        await home.create(pod)
    owners = [{"apiVersion": "v1", "kind": "Pod", "name": name, "uid": name} for name in "ab"]
    await home.api.patch(workload_path("group"), {"metadata": {"ownerReferences": owners}})
    await admit(home, "group", 2)
    await asyncio.sleep(2)
    await request(home, "later", 2)
    await asyncio.sleep(900)
    assert await says(home, "group", WAITS) == "Pending"
    assert "lacks 8 GPUs" in (await home.placement("kueue-podgroup-job-group"))["status"]["message"]
    await change(
        home, next(iter(set(await nodes(home)) - set(fake_kueue.placed(home, "first")))), spec={"unschedulable": True}
    )
    await end(home, "first")
    await state(home, "group", "Ready")
    await add_condition(home, "group", "Admitted")
    for name in "ab":
        ungated = {"spec": {"schedulingGates": [{"name": names.GATE}]}}
        await home.api.patch(paths.of("v1", "pods", "default", name), ungated, client.MERGE)
    await home.bound("a", "b")


@pytest.mark.parametrize("setting", [None, kueue.RETRY])
async def test_a_copy_waits_for_capacity_whatever_the_setting(home: live.Cluster, setting: str | None) -> None:
    await fake_kueue.set_without_capacity(home.api, setting)
    await home.start()
    await home.create(live.pod("other"))
    await home.bound("other")
    name = await copy(home, "train", 4)
    await asyncio.sleep(2 * REVIEW_S)
    assert await says(home, name, WAITS) == "Pending"
    await home.api.delete(paths.of("v1", "pods", "default", "other"), grace_s=0)
    await state(home, name, "Ready")


@pytest.mark.parametrize("obstacle", ["cordoned", "empty flavor", "required level", "preempted"])
async def test_an_evicted_copy_has_no_job_so_muster_frees_its_quota(home: live.Cluster, obstacle: str) -> None:
    await home.start()
    if obstacle == "cordoned":
        await cordon(home)
    if obstacle == "preempted":
        await run(home, "first", 1)
    notes = {names.REQUIRED_LEVEL: "kubernetes.io/hostname"} if obstacle == "required level" else {}
    name = await copy(home, "train", 4, "empty" if obstacle == "empty flavor" else "plain", **notes)
    if obstacle == "preempted":
        await add_condition(home, name, "Evicted", reason="Preempted", message="for another")
    await asyncio.sleep(15)
    found = await status(home, name)
    conditions = {each["type"]: each["status"] for each in found["conditions"]}
    assert "admission" not in found and (conditions["QuotaReserved"], conditions["Evicted"]) == ("False", "True")
    assert conditions.get("Requeued") == (None if obstacle == "preempted" else "False")
    await asyncio.sleep(REVIEW_S)
    assert [each["state"] for each in (await status(home, name))["admissionChecks"]] == ["Pending"]


@pytest.mark.parametrize("pods", [2, 5], ids=["full", "too small"])
async def test_a_worker_with_an_autoscaler_lets_those_with_capacity_answer_first(home: live.Cluster, pods: int) -> None:
    await home.start(node_autoscaler="karpenter")
    await run(home, "first", 3)
    name = await copy(home, "train", pods)
    await asyncio.sleep(20)
    assert await says(home, name, WAITS) == "Pending"
    await asyncio.sleep(12)
    await state(home, name, "Ready")


async def test_a_required_level_that_the_copy_lacked_is_reported(home: live.Cluster) -> None:
    await home.start()
    await state(home, await copy(home, "train", 2), "Ready")
    owner = await job(home, "train", 2)
    metadata = {"labels": {kueue.ORIGIN: "multikueue"}, "annotations": {names.REQUIRED_LEVEL: "rack"}}
    await home.api.patch(paths.of("batch/v1", "jobs", "default", "train"), {"metadata": metadata})
    await home.create(*(indexed(f"train-{index}", owner, index) for index in range(2)))
    await home.api.patch(paths.of("batch/v1", "jobs", "default", "train"), {"spec": {"suspend": False}})

    async def warned() -> bool:
        events, _ = await home.api.list(paths.of("events.k8s.io/v1", "events", "default"))
        return any("MultiKueue" in each["note"] and names.REQUIRED_LEVEL in each["note"] for each in events)

    await home.until(warned)
