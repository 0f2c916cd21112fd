"""Kueue asks about a job that runs, or changes its Workload."""

import asyncio

import pytest

from scheduler.common.apiserver import client, paths
from scheduler.controller.messages import reservation_answer
from scheduler.controller.writer import devices_free
from scheduler.core.model import names
from scheduler.inputs.objects import kueue
from scheduler.inputs.workloads import well_known
from tests.controller.kueue.deadlines import check_time
from tests.patience import until
from tests.support import cluster_nodes, fake_kueue, live
from tests.support.fake_kueue import home
from tests.support.statuses import status

__all__ = ["check_time", "home"]

JOB = paths.of("batch/v1", "jobs", "default", "ring")
GANG = {"metadata": {"annotations": {names.REQUIRED_LEVEL: "cluster"}}}
ADMITTED = [{"type": name, "status": "True", "reason": "x", "message": ""} for name in ("QuotaReserved", "Admitted")]


async def runs(home: live.Cluster, name: str, pods: int, priority: int = 0) -> dict[str, object]:
    """Have Kueue admit a Job, and wait until its pods run."""
    owner = await fake_kueue.job(home, name, pods, priority)
    await fake_kueue.admit(home, name, pods)
    await fake_kueue.state(home, name, "Ready")
    await home.api.patch(fake_kueue.workload_path(name, "status"), {"status": {"conditions": ADMITTED}})
    await fake_kueue.come(home, owner, pods)
    await home.bound(*(f"{name}-{index}" for index in range(pods)))
    return owner


async def test_the_next_leader_looks_for_no_capacity_for_pods_that_have_succeeded(home: live.Cluster) -> None:
    """The admission keeps the count with which the Job began."""
    await home.start()
    await runs(home, "ring", 4)
    await home.stop()
    await home.api.patch(f"{JOB}/status", {"status": {"completedIndexes": "0"}}, client.MERGE)
    await home.api.delete(paths.of("v1", "pods", "default", "ring-0"), grace_s=0)
    await home.api.patch(paths.of("v1", "nodes", "", next(iter(await idle(home)))), {"spec": {"unschedulable": True}})
    await fake_kueue.job(home, "next", 1)
    await fake_kueue.admit(home, "next", 1)
    await home.start()
    await fake_kueue.state(home, "next", "Retry")
    assert "more" not in fake_kueue.shell(home).tracked["default/job-ring"].status.message


async def idle(home: live.Cluster) -> set[str]:
    used = {pod["spec"].get("nodeName") for pod in (await home.pods()).values()}
    return set(await cluster_nodes.nodes(home)) - used


async def test_a_job_that_grows_to_a_size_that_is_no_gang_runs_on(home: live.Cluster) -> None:
    """Kueue would stop all its pods on Rejected."""
    await home.start()
    owner = await runs(home, "ring", 2)
    notes = {names.SEGMENT_SIZE: "2", names.SEGMENT_LEVEL: "rack"}
    await home.api.patch(JOB, {"metadata": {"annotations": notes}, "spec": {"parallelism": 3, "completions": 3}})
    await fake_kueue.job(home, "larger", 3)
    await home.api.patch(fake_kueue.workload_path("larger"), {"metadata": {"ownerReferences": [owner]}})
    await fake_kueue.admit(home, "larger", 3)
    assert await fake_kueue.says(home, "larger", "does not divide") == "Pending"


async def test_a_gang_follows_the_priority_of_its_workload(home: live.Cluster) -> None:
    await home.start()
    await runs(home, "ring", 1)
    loop = fake_kueue.shell(home)
    for priority in (5, 1000):  # the first may come with the last change of a pod
        await home.api.patch(fake_kueue.workload_path("ring"), {"spec": {"priority": priority}})
        await until(lambda priority=priority: loop.machine.placed_gangs["default/job-ring"].gang.priority == priority)


async def test_a_job_that_has_grown_follows_the_priority_of_its_present_workload(home: live.Cluster) -> None:
    """Kueue makes a new Workload for the larger job and ends the first one, which the pods still name."""
    await home.start()
    owner = await runs(home, "ring", 1)
    await fake_kueue.job(home, "next", 1)
    await home.api.patch(fake_kueue.workload_path("next"), {"metadata": {"ownerReferences": [owner]}})
    ended = {"conditions": [{"type": "Finished", "status": "True"}]}
    await home.api.patch(fake_kueue.workload_path("ring", "status"), {"status": ended})
    await home.api.patch(fake_kueue.workload_path("next"), {"spec": {"priority": 7}})
    await until(lambda: fake_kueue.shell(home).machine.placed_gangs["default/job-ring"].gang.priority == 7)


@pytest.mark.parametrize("preempt", ["offer", "execute"])
async def test_the_capacity_of_a_job_that_kueue_has_evicted_is_waited_for(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch, preempt: str
) -> None:
    """Kueue gives its quota away while its pods still end. Nobody else has to leave, and the quota is kept."""
    monkeypatch.setattr(reservation_answer, "RETRY_S", (1.5, 600))
    await home.start(preempt=preempt)
    await runs(home, "minor", 2)
    await runs(home, "ring", 2, priority=10)
    await home.api.patch(JOB, {"spec": {"suspend": True}})
    ending = [paths.of("v1", "pods", "default", f"ring-{index}") for index in range(2)]
    for pod in ending:
        await home.api.delete(pod, grace_s=live.LONG_S)
    await fake_kueue.evict(home, "ring")
    await fake_kueue.job(home, "next", 2, priority=5)
    await fake_kueue.admit(home, "next", 2)
    assert await fake_kueue.says(home, "next", "held by terminating pods") == "Pending"
    for pod in ending:
        await home.api.delete(pod, grace_s=0)
    await fake_kueue.state(home, "next", "Ready")
    assert not any("deletionTimestamp" in pod["metadata"] for pod in (await home.pods()).values())


@pytest.mark.parametrize("leaving", [1, 2])
async def test_a_job_that_grows_waits_for_pods_that_end(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch, leaving: int
) -> None:
    """Kueue has preempted another Job for the next Workload of an elastic one; one pod less would be too little."""
    monkeypatch.setattr(reservation_answer, "RETRY_S", (1.5, 600))
    await home.start()
    await runs(home, "minor", 2)
    await runs(home, "ring", 2)
    await home.api.patch(paths.of("batch/v1", "jobs", "default", "minor"), {"spec": {"suspend": True}})
    ending = [paths.of("v1", "pods", "default", f"minor-{index}") for index in range(leaving)]
    for pod in ending:
        await home.api.delete(pod, grace_s=live.LONG_S)
    await fake_kueue.evict(home, "minor")
    await home.api.patch(JOB, {"spec": {"parallelism": 4, "completions": 4}})
    first = await home.api.get(fake_kueue.workload_path("ring"))
    metadata = {"name": "job-larger", "ownerReferences": first["metadata"]["ownerReferences"]}
    spec = first["spec"] | {"podSets": [first["spec"]["podSets"][0] | {"count": 4}]}
    larger = {"apiVersion": first["apiVersion"], "kind": "Workload", "metadata": metadata, "spec": spec}
    await home.api.create(paths.of(first["apiVersion"], "workloads", "default"), larger)
    await fake_kueue.admit(home, "larger", 4)
    assert await fake_kueue.says(home, "larger", "no capacity for 2 more") == "Pending"
    message = (await fake_kueue.state(home, "larger", "Pending"))["message"]
    assert ("still held by terminating pods" in message) == (leaving == 2)
    if leaving == 2:
        for pod in ending:
            await home.api.delete(pod, grace_s=0)
        await fake_kueue.state(home, "larger", "Ready")


async def test_a_run_that_was_suspended_says_nothing_of_later_ones(home: live.Cluster) -> None:
    await home.start()
    await runs(home, "ring", 1)
    machine = fake_kueue.shell(home).machine
    gang = machine.placed_gangs["default/job-ring"].gang
    await home.api.patch(JOB, {"spec": {"suspend": True}})
    await until(lambda: fake_kueue.shell(home).tracked[gang.name].workload.gang is None)
    await home.api.delete(paths.of("v1", "pods", "default", "ring-0"), grace_s=0)
    await fake_kueue.forgotten(home, "ring")
    assert machine.run_time_history.estimate_total_run_time_s(gang) is None


async def test_the_next_leader_requeues_the_workload_of_a_gang_that_it_evicts(home: live.Cluster) -> None:
    await home.start()
    await runs(home, "ring", 1)
    await home.stop()
    await home.start()
    await fake_kueue.job(home, "urgent", 4, 1000)
    await fake_kueue.admit(home, "urgent", 4)
    assert await fake_kueue.says(home, "ring", kueue.BY_MUSTER) == "Pending"


@pytest.mark.parametrize("end", ["smaller", "finished", "deleted"])
async def test_a_job_that_is_not_to_grow_any_more_lacks_nothing(home: live.Cluster, end: str) -> None:
    """The Job was scaled up and down again before Kueue asked about the larger Workload."""
    await home.start()
    await runs(home, "minor", 2)
    await runs(home, "ring", 2)
    first = await home.api.get(fake_kueue.workload_path("ring"))
    [podset], larger = first["spec"]["podSets"], fake_kueue.workload_path("larger")
    metadata = {"name": "job-larger", "ownerReferences": first["metadata"]["ownerReferences"]}
    body = {"apiVersion": first["apiVersion"], "kind": "Workload", "metadata": metadata}
    body["spec"] = first["spec"] | {"podSets": [podset | {"count": 4}]}
    await home.api.create(paths.of(first["apiVersion"], "workloads", "default"), body)
    await fake_kueue.admit(home, "larger", 4)
    await home.until(status(home, "job-ring", "no capacity for 2 more"))
    if end == "smaller":
        await home.api.patch(larger, {"spec": {"podSets": [podset]}})
    elif end == "finished":
        await home.api.patch(f"{larger}/status", {"status": {"conditions": [{"type": "Finished", "status": "True"}]}})
    else:
        await home.api.delete(larger)
    await asyncio.sleep(5)
    record = await home.placement("job-ring")
    assert record is not None and (record["status"]["phase"], record["status"].get("message", "")) == ("Running", "")


async def preempted(home: live.Cluster, monkeypatch: pytest.MonkeyPatch, less_important: bool) -> dict[str, object]:
    """Have Kueue evict a Job on all nodes for another one; one pod of it does not end."""
    monkeypatch.setattr(live, "LONG_S", 5)
    await home.start()
    await runs(home, "ring", 4)
    if less_important:
        await home.create(*(live.pod(f"waits-{rank}", "waits", 4) for rank in range(4)))
    await home.api.patch(JOB, {"spec": {"suspend": True}})
    hangs = paths.of("v1", "pods", "default", "ring-0")
    await home.api.delete(hangs, grace_s=live.LONG_S)
    for index in range(1, 4):
        await home.api.delete(paths.of("v1", "pods", "default", f"ring-{index}"), grace_s=0)
    await fake_kueue.evict(home, "ring")
    await asyncio.sleep(2)
    owner = await fake_kueue.job(home, "top", 4, priority=100)
    await fake_kueue.admit(home, "top", 4)
    return owner


async def test_a_workload_gives_up_its_quota_when_the_pod_of_a_victim_hangs(
    check_time: None, home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await preempted(home, monkeypatch, less_important=False)
    assert await fake_kueue.says(home, "top", "held by terminating pods") == "Pending"
    await asyncio.sleep(live.LONG_S + devices_free.TERMINATION_WAIT_S)
    assert "pod default/ring-0 should have terminated" in (await fake_kueue.state(home, "top", "Retry"))["message"]


async def test_the_capacity_of_a_victim_is_kept_at_once_from_less_important_gangs(
    check_time: None, home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They would take each node that gets free. Where a pod of the victim hangs, the free nodes serve others in the end."""
    owner = await preempted(home, monkeypatch, less_important=True)
    await fake_kueue.state(home, "top", "Ready")
    await home.api.patch(fake_kueue.workload_path("top", "status"), {"status": {"conditions": ADMITTED}})
    await fake_kueue.come(home, owner, 4)
    await home.until(status(home, "job-top", "have terminated: pod ring-0"))
    assert set(await home.claims()) == {"ring-0"}
    await asyncio.sleep(live.LONG_S + 2 * devices_free.TERMINATION_WAIT_S)
    await home.until(status(home, "job-top", "pod default/ring-0 should have terminated"))
    await home.create(live.pod("small"))
    await home.bound("small")


@pytest.mark.parametrize("then", ["another pod", "smaller workload"])
@pytest.mark.parametrize("mode", ["Indexed", "NonIndexed"])
async def test_the_next_pods_of_a_job_that_outgrew_its_quota_start_together_without_the_rest(
    home: live.Cluster, mode: str, then: str
) -> None:
    """The pods name its first Workload, which has finished. The second has quota for three pods, and the third none."""
    await home.start()
    owner = await fake_kueue.job(home, "ring", 1)
    spec = {"parallelism": 4, "completions": 9, "completionMode": mode, "suspend": False}
    await home.api.patch(JOB, {**GANG, "spec": spec})
    finished = [*ADMITTED, {"type": "Finished", "status": "True"}]
    for name, count, conditions in (("ring", 1, finished), ("second", 3, ADMITTED), ("third", 4, [])):
        if name != "ring":
            await fake_kueue.job(home, name, count)
        metadata = {"ownerReferences": [owner], "annotations": {well_known.KUEUE_ELASTIC: "true"}}
        await home.api.patch(fake_kueue.workload_path(name), {"metadata": metadata})
        await home.api.patch(fake_kueue.workload_path(name, "status"), {"status": {"conditions": conditions}})
    for index in range(4):
        pod = live.pod(f"ring-{index}")
        notes = {well_known.COMPLETION_INDEX: str(index), well_known.KUEUE_WORKLOAD: "job-ring"}
        pod["metadata"] |= {"ownerReferences": [owner], "annotations": notes}
        if index < 2:
            pod["spec"]["schedulingGates"].append({"name": well_known.KUEUE_ELASTIC})
        await home.create(pod)
    await asyncio.sleep(30)
    assert not await home.claims()
    let_in = {"spec": {"schedulingGates": [{"name": names.GATE}]}}
    started = {"ring-2", "ring-3"}
    if then == "another pod":
        await home.api.patch(paths.of("v1", "pods", "default", "ring-1"), let_in, client.MERGE)
        started.add("ring-1")
    else:
        podset = {"name": "main", "count": 2, "template": fake_kueue.template()}
        await home.api.patch(fake_kueue.workload_path("second"), {"spec": {"podSets": [podset]}})
    await home.bound(*started)
    await home.until(
        status(home, "job-ring", f"the gang is running, and is waiting for the gate {well_known.KUEUE_ELASTIC}")
    )
    assert set(await home.claims()) == started
    for name in sorted({"ring-0", "ring-1"} - started):
        await home.api.patch(paths.of("v1", "pods", "default", name), let_in, client.MERGE)
    await home.bound("ring-0", "ring-1")
    assert len({pod["metadata"]["annotations"][names.PLANNED_RANK] for pod in (await home.pods()).values()}) == 4


@pytest.mark.parametrize(("phase", "after_s"), [("Succeeded", 0), ("Failed", 20)])
@pytest.mark.parametrize("size", [4, 6])
async def test_the_check_of_a_job_that_could_not_grow_is_answered_when_no_pod_runs_any_more(
    check_time: None, home: live.Cluster, size: int, phase: str, after_s: float
) -> None:
    """Kueue lets the new pods in as soon as the larger Workload has quota, so they are there before the answer."""
    await home.start()
    await runs(home, "other", 2)
    owner = await runs(home, "ring", 2)
    await home.api.patch(JOB, {**GANG, "spec": {"parallelism": size, "completions": 20}})
    await fake_kueue.job(home, "larger", size)
    await home.api.patch(fake_kueue.workload_path("larger"), {"metadata": {"ownerReferences": [owner]}})
    await fake_kueue.admit(home, "larger", size)
    ended = {"conditions": [*ADMITTED, {"type": "Finished", "status": "True"}]}
    await home.api.patch(fake_kueue.workload_path("ring", "status"), {"status": ended})
    assert await fake_kueue.says(home, "larger", "2 pods are running") == "Pending"
    await asyncio.sleep(after_s)  # after 20 s, the next question finds the devices still kept
    for index in range(2):
        pod_status = paths.of("v1", "pods", "default", f"ring-{index}", "status")
        await home.api.patch(pod_status, {"status": {"phase": phase}})
    await asyncio.sleep(1)
    for index in range(2, 2 + size):
        pod = live.pod(f"ring-{index}")
        pod["metadata"] |= {"ownerReferences": [owner], "annotations": {well_known.COMPLETION_INDEX: str(index)}}
        await home.create(pod)
    await asyncio.sleep(90)
    [check] = (await home.api.get(fake_kueue.workload_path("larger")))["status"]["admissionChecks"]
    assert check["state"] == "Retry" and "lacks" in check["message"], check
