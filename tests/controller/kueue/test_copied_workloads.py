"""Workloads that are asked about before a job owns them.

MultiKueue copies a Workload to each cluster, and its job only to the first that admits it. A prebuilt one is made by its user.
"""

import asyncio
from typing import Any

import pytest

from scheduler.common.apiserver import paths
from scheduler.controller.messages import reservation_answer
from scheduler.core.model import names
from scheduler.inputs.objects import kueue
from scheduler.inputs.workloads import well_known
from scheduler.inputs.workloads.operators import leader_worker_sets
from tests.controller.kueue.deadlines import admitted, check_time
from tests.support import live
from tests.support.fake_kueue import (
    CHECK,
    VERSION,
    admit,
    create,
    evict,
    home,
    placed,
    says,
    shell,
    state,
    template,
    workload_path,
)
from tests.support.owner_objects import created, define_sets, indexed, member
from tests.support.statuses import status

__all__ = ["check_time", "home"]

SET = {
    well_known.KUEUE_OWNER_KIND: f"{leader_worker_sets.API}, Kind=LeaderWorkerSet",
    well_known.KUEUE_OWNER_NAME: "first",
    well_known.KUEUE_COMPONENT: "0",
}


async def answer(home: live.Cluster, name: str, pods: int, notes: dict[str, str] | None = None) -> dict[str, Any]:
    """Create a copy with quota, and return what the check says."""
    metadata = {"name": name, "labels": {well_known.KUEUE_ORIGIN: "multikueue"}, "annotations": notes or {}}
    spec = {"podSets": [{"name": "main", "count": pods, "template": template()}]}
    body = {"apiVersion": VERSION, "kind": "Workload", "metadata": metadata, "spec": spec}
    await home.api.create(paths.of(VERSION, "workloads", "default"), body)
    path = paths.of(VERSION, "workloads", "default", name, "status")
    quota = [{"type": "QuotaReserved", "status": "True"}]
    await home.api.patch(
        path, {"status": {"conditions": quota, "admissionChecks": [{"name": CHECK, "state": "Pending"}]}}
    )

    async def ask() -> dict[str, Any] | None:
        [check] = (await home.api.get(path))["status"]["admissionChecks"]
        return None if check["state"] == "Pending" else dict(check)

    return dict(await home.until(ask))


async def test_a_copy_of_any_gang_is_admitted_only_where_it_fits(home: live.Cluster) -> None:
    await home.start()
    for kind in ("pytorchjob", "rayjob", "trainjob"):
        assert (await answer(home, f"{kind}-large-0a1b2", 5))["state"] == "Retry"
    assert (await answer(home, "leaderworkerset-first-0-0a1b2", 5, SET))["state"] == "Retry"
    assert (await answer(home, "statefulset-web-0a1b2", 5))["state"] == "Ready"
    [update] = (await answer(home, "pytorchjob-small-0a1b2", 2))["podSetUpdates"]
    assert [update["annotations"][key] for key in (names.GANG_NAME, names.GANG_SIZE)] == ["pytorchjob-small", "2"]


@pytest.mark.parametrize("policy", ["LeaderCreated", "LeaderReady"])
async def test_a_leader_worker_set_gets_what_was_kept_for_its_copy(home: live.Cluster, policy: str) -> None:
    await define_sets(home)
    await home.start()
    assert "4 pods" in (await answer(home, "leaderworkerset-first-0-0a1b2", 4, SET))["message"]
    await home.create(live.pod("later"))
    spec = {"leaderWorkerTemplate": {"size": 4, "workerTemplate": template()}, "startupPolicy": policy}
    owner = await created(home, leader_worker_sets.API, leader_worker_sets.KIND, spec)
    labels = {leader_worker_sets.NAME: "first", leader_worker_sets.GROUP_INDEX: "0"}
    leader, *workers = (
        member(f"first-0-{index}", owner, labels | {leader_worker_sets.WORKER_INDEX: str(index)}) for index in range(4)
    )
    await home.create(leader)
    if policy == "LeaderReady":
        await home.bound("first-0-0")
    await home.create(*workers)
    await home.bound(*(f"first-0-{index}" for index in range(4)))


async def prebuilt(home: live.Cluster, pods: int) -> None:
    """Create a Workload without owner, and give it quota."""
    spec = {"podSets": [{"name": "main", "count": pods, "template": template()}], "queueName": "q"}
    await create(home, "workloads", "Workload", "job-ring", spec, "default")
    await admit(home, "ring", pods)


async def job(home: live.Cluster, pods: int, by: str = "labels") -> dict[str, Any]:
    """Create a suspended Job that names the Workload, and return the reference to it."""
    spec = {"parallelism": pods, "completions": pods, "completionMode": "Indexed", "suspend": True}
    metadata = {"name": "late", by: {kueue.PREBUILT: "job-ring"}}
    body = {"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": spec | {"template": template()}}
    uid = (await home.api.create(paths.of("batch/v1", "jobs", "default"), body))["metadata"]["uid"]
    return {"apiVersion": "batch/v1", "kind": "Job", "name": "late", "uid": uid, "controller": True}


async def claim(home: live.Cluster, owner: dict[str, Any]) -> None:
    await home.api.patch(workload_path("ring"), {"metadata": {"ownerReferences": [owner]}})
    await asyncio.sleep(2)


def holders(home: live.Cluster) -> set[str]:
    return {holding.gang.name.removeprefix("default/") for holding in shell(home).machine.placed_gangs}


@pytest.mark.usefixtures("check_time")
async def test_a_prebuilt_workload_is_admitted_only_with_capacity_and_its_refusal_goes_when_the_job_has_come(
    home: live.Cluster,
) -> None:
    await home.start()
    await home.create(live.pod("other"))
    await home.bound("other")
    await prebuilt(home, 4)
    assert "lacks 8 GPUs" in (await state(home, "ring", "Retry"))["message"]
    await home.until(status(home, "workload-job-ring", "lacks 8 GPUs"))
    await evict(home, "ring")
    await home.api.delete(paths.of("v1", "pods", "default", "other"), grace_s=0)
    await claim(home, await job(home, 4))
    await admit(home, "ring", 4)
    await state(home, "ring", "Ready")
    await asyncio.sleep(2)
    assert holders(home) == {"job-late"} and await home.placement("workload-job-ring") is None


@pytest.mark.parametrize("by", ["labels", "annotations"])
@pytest.mark.usefixtures("check_time")
async def test_a_job_that_names_it_counts_before_kueue_has_noticed(home: live.Cluster, by: str) -> None:
    owner = await job(home, 2, by)
    await home.start()
    await prebuilt(home, 2)
    [update] = (await state(home, "ring", "Ready"))["podSetUpdates"]
    assert update["labels"] == {names.GANG: "job-late"}
    kept = placed(home, "late")
    await claim(home, owner)
    assert holders(home) == {"job-late"} and placed(home, "late") == kept


@pytest.mark.parametrize("preempt", ["offer", "execute"])
@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.usefixtures("check_time")
async def test_a_job_that_comes_later_gets_the_devices_before_gangs_that_wait(
    home: live.Cluster, preempt: str, restarts: bool
) -> None:
    await home.start(preempt=preempt)
    await prebuilt(home, 3)
    assert not (await state(home, "ring", "Ready")).get("podSetUpdates")
    await admitted(home)
    await home.create(*(live.pod(f"next-{rank}", "next", 3) for rank in range(3)))
    if restarts:
        await home.stop()
        await home.start(preempt=preempt)
    await home.until(status(home, "gang-next", "24 GPUs are reserved for Workload default/job-ring"))
    await home.until(status(home, "workload-job-ring", "no job has named the Workload yet"))
    owner = await job(home, 3)
    await claim(home, owner)
    assert holders(home) == {"job-late"} and await home.placement("workload-job-ring") is None
    await home.api.patch(paths.of("batch/v1", "jobs", "default", "late"), {"spec": {"suspend": False}})
    await home.create(*(indexed(f"late-{index}", owner, index) for index in range(3)))
    await home.bound("late-0", "late-1", "late-2")


@pytest.mark.parametrize("kind", ["RayService", "PyTorchJob"])
@pytest.mark.usefixtures("check_time")
async def test_nothing_stays_kept_for_a_job_whose_pods_are_no_gang(home: live.Cluster, kind: str) -> None:
    """The pods of a PyTorchJob are one only by what the check has said with its Ready."""
    await home.start()
    await prebuilt(home, 2)
    await state(home, "ring", "Ready")
    uid = (await home.api.create(paths.of("v1", "configmaps", "default"), {"metadata": {"name": "late"}}))["metadata"][
        "uid"
    ]
    await claim(home, {"apiVersion": "example.com/v1", "kind": kind, "name": "late", "uid": uid, "controller": True})
    assert await says(home, "ring", "when they are created") == "Ready"
    assert holders(home) == set()


@pytest.mark.usefixtures("check_time")
async def test_kept_devices_go_back_when_no_job_comes_and_are_looked_for_when_one_does(home: live.Cluster) -> None:
    await home.start()
    await prebuilt(home, 2)
    await state(home, "ring", "Ready")
    await admitted(home)
    await asyncio.sleep(reservation_answer.HOLD_S + 5)
    assert holders(home) == set() and await home.placement("workload-job-ring") is None
    await claim(home, await job(home, 2))
    assert holders(home) == {"job-late"} and await says(home, "ring", "2 pods on") == "Ready"
