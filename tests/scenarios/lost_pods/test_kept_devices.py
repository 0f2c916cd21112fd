"""For how long the devices of lost pods are kept from others."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import client, paths
from scheduler.controller.lifecycle import overdue_pods, patience
from scheduler.inputs.workloads import well_known
from scheduler.inputs.workloads.operators import jobsets, leader_worker_sets
from tests.patience import until
from tests.support import fake_kueue, live
from tests.support.owner_objects import created, define_sets, member
from tests.support.statuses import status
from tools.demo import jobset

PODS = paths.of("v1", "pods", "default")


async def test_a_leader_worker_set_is_not_given_the_pause_of_a_job(tmp_path: Path) -> None:
    """Its group is made anew only when the last pod is gone, which one on a dead node never is."""
    async with live.cluster(tmp_path) as home:
        await define_sets(home)
        await home.start(reservation_s=2.0)
        owner = await created(
            home, leader_worker_sets.API, leader_worker_sets.KIND, {"leaderWorkerTemplate": {"size": 4}}
        )
        names = [f"first-0-{index}" for index in range(4)]
        for index, name in enumerate(names):
            labels = {
                leader_worker_sets.NAME: "first",
                leader_worker_sets.GROUP_INDEX: "0",
                leader_worker_sets.WORKER_INDEX: str(index),
            }
            await home.create(member(name, owner, labels))
        await home.bound(*names)
        for name in names:
            await home.api.delete(f"{PODS}/{name}", grace_s=live.LONG_S if name == names[-1] else 0)
        await home.create(live.pod("other"))
        await home.bound("other")


async def test_a_gang_of_which_no_pod_runs_waits_whole_and_holds_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its owner has made all pods anew, and there is no room for all of them any more."""
    monkeypatch.setattr(patience, "REMAKE_S", 2.0)
    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        await home.start()
        template = {"spec": live.pod("x", gated=False)["spec"]}
        spec = {"parallelism": 2, "completions": 2, "completionMode": "Indexed", "template": template}
        owner = await created(home, "batch/v1", "Job", spec)
        await home.create(*(member(f"old-{i}", owner, {well_known.COMPLETION_INDEX: str(i)}) for i in range(2)))
        closed = f"/api/v1/nodes/{(await home.bound('old-0', 'old-1'))['old-0']}"
        await home.api.patch(closed, {"spec": {"unschedulable": True}}, client.MERGE)
        for i in range(2):
            await home.api.delete(f"{PODS}/old-{i}", grace_s=0)
        await home.create(*(member(f"new-{i}", owner, {well_known.COMPLETION_INDEX: str(i)}) for i in range(2)))
        await home.create(live.pod("other"))
        await home.bound("other")

        async def waits() -> bool:
            record = await home.placement("job-first")
            return record is not None and record["status"]["phase"] == "Waiting" and not record["spec"].get("plan")

        await home.until(waits)
        await home.until(status(home, "job-first", "NodesClosed"))
        await home.api.delete(f"{PODS}/other", grace_s=0)
        await home.api.patch(closed, {"spec": {"unschedulable": False}}, client.MERGE)
        await home.bound("new-0", "new-1")


@pytest.mark.parametrize("end", ["failed", "deleted"])
async def test_a_gang_whose_owner_has_ended_is_not_reported_to_wait(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, end: str
) -> None:
    """Pods take their grace period, which is longer than Muster is silent."""
    monkeypatch.setattr(patience, "REPORT_S", 0.2)
    monkeypatch.setattr(patience, "TERMINATION_WAIT_S", 0.1)
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await home.start()
        spec = {"completionMode": "Indexed", "template": {"spec": live.pod("x", gated=False)["spec"]}}
        owner = await created(home, "batch/v1", "Job", spec)
        await home.create(member("last", owner, {well_known.COMPLETION_INDEX: "0"}))
        await home.bound("last")
        job = paths.of("batch/v1", "jobs", "default", "first")
        if end == "failed":
            failed = {"conditions": [{"type": "FailureTarget", "status": "True"}]}
            await home.api.patch(f"{job}/status", {"status": failed}, client.MERGE)
        await home.api.delete(f"{PODS}/last", grace_s=live.LONG_S)
        if end == "deleted":
            await home.api.delete(job)
        tracked = fake_kueue.shell(home).tracked
        await until(
            lambda: tracked["default/job-first"].status.message.startswith(
                "the gang is terminating: 1 pod still has its devices"
            )
        )


async def test_a_worker_that_outlives_its_replica_is_reported_to_end_once_it_is_deleted(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        await define_sets(home)
        await home.start()
        owner = await created(
            home, leader_worker_sets.API, leader_worker_sets.KIND, {"leaderWorkerTemplate": {"size": 2}}
        )
        labels = {leader_worker_sets.NAME: "first", leader_worker_sets.GROUP_INDEX: "0"}
        await home.create(
            *(member(f"first-{index}", owner, labels | {leader_worker_sets.WORKER_INDEX: index}) for index in "01")
        )
        await home.bound("first-0", "first-1")
        path = paths.of(leader_worker_sets.API, "leaderworkersets", "default", "first")
        await home.api.patch(path, {"spec": {"replicas": 0}}, client.MERGE)
        await home.api.delete(f"{PODS}/first-0", grace_s=0)
        await asyncio.sleep(patience.REPORT_S)
        await home.until(status(home, "lws-first-0", "has not deleted pod first-1"))
        await home.api.delete(f"{PODS}/first-1", grace_s=live.LONG_S)
        await asyncio.sleep(patience.REPORT_S / 2)
        assert await status(home, "lws-first-0", "the gang is terminating: 1 pod")()


async def test_pods_that_run_on_without_their_owner_do_not_wait_for_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(patience, "REPORT_S", 0.2)
    monkeypatch.setattr(patience, "TERMINATION_WAIT_S", 0.1)
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await define_sets(home)
        await home.start()
        await created(home, leader_worker_sets.API, leader_worker_sets.KIND, {"leaderWorkerTemplate": {"size": 1}})
        leader = live.pod("first-0")
        leader["metadata"]["labels"] = {leader_worker_sets.NAME: "first", leader_worker_sets.WORKER_INDEX: "0"}
        await home.create(leader)
        await home.bound("first-0")
        path = paths.of(leader_worker_sets.API, "leaderworkersets", "default", "first")
        await home.api.delete(path)
        await home.until(status(home, "lws-first-0", "the gang continues without LeaderWorkerSet default/first"))


@pytest.mark.parametrize("obstacle", ["a gate", "no template"])
async def test_nothing_is_kept_for_long_where_no_pod_runs_and_the_next_ones_cannot(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, obstacle: str
) -> None:
    """The pause of the Job is over, and no pod depends on the place."""
    monkeypatch.setattr(patience, "REMAKE_S", 1.0)
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await home.start()
        spec = {"completionMode": "Indexed", "template": {"spec": live.pod("x", gated=False)["spec"]}}
        owner = await created(home, "batch/v1", "Job", spec)
        old, new = (member(name, owner, {well_known.COMPLETION_INDEX: "0"}) for name in ("old", "new"))
        if obstacle == "a gate":
            new["spec"]["schedulingGates"].append({"name": "data"})
        else:
            new["spec"]["resourceClaims"][0]["resourceClaimTemplateName"] = "deleted"
        await home.create(old)
        await home.bound("old")
        await home.api.delete(f"{PODS}/old", grace_s=0)
        await home.create(new, live.pod("other"))
        await home.bound("other")


@pytest.mark.parametrize("ran", [True, False])
async def test_a_jobset_that_restarts_names_the_old_pods_for_which_it_waits(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, ran: bool
) -> None:
    """One Job is back, and the pod of the other ends slowly and then hangs. A new leader has not seen the gang run."""
    monkeypatch.setattr(overdue_pods, "LATE_S", 50.0 - live.LONG_S)
    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        await jobset.define(home.api)
        await home.start()
        each = {"completionMode": "Indexed", "template": {"spec": live.pod("x", gated=False)["spec"]}}
        roles = [{"name": "work", "replicas": 2, "template": {"spec": each}}]
        owner = await created(home, f"jobset.x-k8s.io/{jobset.VERSION}", jobsets.KIND, {"replicatedJobs": roles})

        def pod(job: int, attempt: int) -> dict[str, Any]:
            labels = {jobsets.NAME: "first", jobsets.REPLICATED_JOB: "work", well_known.COMPLETION_INDEX: "0"}
            labels |= {jobsets.JOB_INDEX: str(job), jobsets.ATTEMPT: str(attempt)}
            return member(f"job-{job}-attempt-{attempt}", owner, labels)

        await home.create(pod(0, 0), pod(1, 0))
        await home.bound("job-0-attempt-0", "job-1-attempt-0")
        if not ran:
            await home.stop()
        await home.api.delete(f"{PODS}/job-1-attempt-0", grace_s=live.LONG_S)
        await home.api.delete(f"{PODS}/job-0-attempt-0", grace_s=0)
        await home.create(pod(0, 1))
        if not ran:
            await home.start()

        async def says(words: str) -> bool:
            message = (await home.placement("jobset-first") or {}).get("status", {}).get("message", "")
            return words in message and "FailedCreate" not in message

        await home.until(lambda: says("1 pod from before the restart has not terminated (job-1-attempt-0): the JobSet"))
        await home.until(lambda: says("pod default/job-1-attempt-0 should have terminated at"), wait_s=120)
        await home.api.patch(f"{PODS}/job-1-attempt-0/status", {"status": {"phase": "Failed"}})
        await home.until(lambda: says("its old pods are gone: the kubelet has not yet removed job-1-attempt-0"))
