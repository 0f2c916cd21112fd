"""The GangPlacement of a Workload without pods says what holds now, and goes when nothing waits any more."""

import asyncio
from typing import Any

import pytest

from scheduler.common.apiserver import client, paths
from scheduler.controller.lifecycle import patience
from scheduler.inputs.objects import kueue
from scheduler.inputs.workloads import well_known
from scheduler.programs.service.loop import reservation_requests
from tests.endpoints.explain import questions
from tests.patience import until
from tests.support import live
from tests.support.fake_kueue import admit, come, evict, forgotten, home, job, says, shell, state, workload_path
from tests.support.statuses import status

__all__ = ["home"]

KEPT = "devices are reserved for it, but its pods have not been started by Kueue yet"


async def declined(home: live.Cluster) -> dict[str, Any]:
    """Have a Workload sent away for lack of room, and return its Job."""
    await home.start()
    await home.create(live.pod("other"))
    await home.bound("other")
    owner = await job(home, "ring", 4)
    await admit(home, "ring", 4)
    await state(home, "ring", "Retry")
    await home.until(status(home, "job-ring", "lacks 8 GPUs"))
    await evict(home, "ring")
    await forgotten(home, "ring")
    return owner


async def test_a_gang_that_had_no_capacity_reports_it_no_longer_when_it_has(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(patience, "REPORT_S", live.LONG_S)
    owner = await declined(home)
    await home.api.delete("/api/v1/namespaces/default/pods/other", grace_s=0)
    await home.only()
    await admit(home, "ring", 4)
    await state(home, "ring", "Ready")
    await home.until(status(home, "job-ring", KEPT))
    await come(home, owner, 4)
    await home.bound(*(f"ring-{index}" for index in range(4)))

    async def runs() -> bool:
        record = await home.placement("job-ring")
        return record is not None and (record["status"]["phase"], record["status"].get("message", "")) == (
            "Running",
            "",
        )

    await home.until(runs)


async def test_devices_that_are_kept_for_long_are_told_of(home: live.Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """Another check may be pending for minutes."""
    monkeypatch.setattr(patience, "REPORT_S", 0.2)
    await home.start()
    await job(home, "ring", 2)
    await admit(home, "ring", 2)
    await home.until(status(home, "job-ring", KEPT))
    await evict(home, "ring")
    await no_record(home)


async def test_the_checks_are_named_for_which_devices_are_kept(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(patience, "REPORT_S", 0.2)
    await home.start()
    await job(home, "ring", 2)
    await admit(home, "ring", 2)
    own = await state(home, "ring", "Ready")
    for data, pending in (("Pending", "budget, data"), ("Ready", "budget")):
        checks = [own, {"name": "budget", "state": "Pending"}, {"name": "data", "state": data}]
        await home.api.patch(workload_path("ring", "status"), {"status": {"admissionChecks": checks}}, client.MERGE)
        said = f"{KEPT}: the Workload has quota, and is waiting for its admission checks: {pending}"

        async def names_them(said: str = said) -> bool:
            record = await home.placement("job-ring")
            return record is not None and record.get("status", {}).get("message") == said

        await home.until(names_them)


async def test_kueue_is_not_blamed_once_it_has_started_the_job(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(patience, "REPORT_S", 0.2)
    await home.start()
    owner = await job(home, "ring", 2)
    await admit(home, "ring", 2)
    await home.until(status(home, "job-ring", KEPT))
    await come(home, owner, 1)
    await home.until(status(home, "job-ring", "some of its pods or their claims have not been created yet"))


@pytest.mark.parametrize(
    ("conditions", "said"),
    [
        (["Admitted"], "but its pods have not been created yet: Kueue has admitted the job and not resumed it yet"),
        (
            ["Admitted", "WaitingForReplacementPods"],
            "its pods have to be recreated, by their owner or by hand: Kueue creates none",
        ),
    ],
)
async def test_nor_is_it_when_nobody_makes_the_pods_of_an_admitted_workload(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch, conditions: list[str], said: str
) -> None:
    monkeypatch.setattr(patience, "REPORT_S", 0.2)
    await home.start()
    await job(home, "ring", 2)
    await admit(home, "ring", 2)
    await home.until(status(home, "job-ring", KEPT))
    true = [{"type": condition, "status": "True"} for condition in ("QuotaReserved", *conditions)]
    await home.api.patch(workload_path("ring", "status"), {"status": {"conditions": true}}, client.MERGE)
    await home.until(status(home, "job-ring", said))
    await home.api.patch(paths.of("batch/v1", "jobs", "default", "ring"), {"spec": {"suspend": False}}, client.MERGE)

    async def resumed() -> bool:
        return not await status(home, "job-ring", "not resumed")()

    await home.until(resumed)


@pytest.mark.parametrize("end", ["deleted", "deactivated", "finished"])
async def test_nothing_is_reported_to_wait_whose_workload_has_ended(home: live.Cluster, end: str) -> None:
    """The owner of the record stays: a LeaderWorkerSet that needs its surge replica no longer, say."""
    await declined(home)
    if end == "deleted":
        await home.api.delete(workload_path("ring"))
    elif end == "deactivated":
        await home.api.patch(workload_path("ring"), {"spec": {"active": False}}, client.MERGE)
    else:
        finished = {"conditions": [{"type": "Finished", "status": "True"}]}
        await home.api.patch(workload_path("ring", "status"), {"status": finished}, client.MERGE)
    await no_record(home)


async def no_record(home: live.Cluster) -> None:
    async def gone() -> bool:
        return await home.placement("job-ring") is None

    await home.until(gone)


@pytest.mark.parametrize("asks", [False, True], ids=["evicted", "in-retry"])
async def test_nor_is_it_after_a_change_of_leader(home: live.Cluster, asks: bool) -> None:
    """The Workload ends before it has asked the new leader."""
    await declined(home)
    if asks:
        await admit(home, "ring", 4)
        await state(home, "ring", "Retry")
    await home.stop()
    assert await home.placement("job-ring") is not None
    await home.start()
    await home.api.delete(workload_path("ring"))
    await no_record(home)


async def test_a_refusal_is_not_reported_as_news_while_kueue_does_not_ask(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its queue was stopped, or others got the quota: there may be room by now."""
    monkeypatch.setattr(reservation_requests, "ASKS_AGAIN_S", 0.5)
    await declined(home)
    said = await home.until(status(home, "job-ring", "waiting for Kueue to retry the admission check"))
    assert "lacks 8 GPUs" in str(said)
    await admit(home, "ring", 4)
    await state(home, "ring", "Retry")
    await home.api.delete(workload_path("ring"))
    await no_record(home)


@pytest.mark.parametrize("what", ["count", "priority", "queue"])
async def test_a_refusal_is_an_old_one_as_soon_as_the_workload_asks_for_something_else(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch, what: str
) -> None:
    """Whoever makes a job smaller would read that it lacks as much as before."""
    monkeypatch.setattr(reservation_requests, "ASKS_AGAIN_S", 3600.0)
    await declined(home)
    [podset] = (await home.api.get(workload_path("ring")))["spec"]["podSets"]
    specs = {"count": {"podSets": [podset | {"count": 2}]}, "priority": {"priority": 1000}, "queue": {"queueName": "b"}}
    await home.api.patch(workload_path("ring"), {"spec": specs[what]}, client.MERGE)
    said = await home.until(status(home, "job-ring", "waiting for Kueue to retry the admission check"))
    assert "the last answer was" in str(said)


async def test_a_refusal_of_a_part_of_a_job_stands_when_the_quota_goes(home: live.Cluster) -> None:
    """Without its admission the Workload has its full count again, though nobody has changed it."""
    await home.start()
    await home.create(live.pod("other"))
    await home.bound("other")
    await job(home, "ring", 6)
    partial = {"metadata": {"annotations": {well_known.KUEUE_MIN_PARALLELISM: "4"}}}
    await home.api.patch(paths.of("batch/v1", "jobs", "default", "ring"), partial, client.MERGE)
    await admit(home, "ring", 4)
    await state(home, "ring", "Retry")
    await evict(home, "ring")
    loop = shell(home)
    await until(lambda: loop.cache.store[kueue.WORKLOADS]["default", "job-ring"].podsets[0].count == 6)
    assert loop.core.declines._outdated_at["default/job-ring"] > 0


async def test_nothing_is_reported_to_wait_for_kueue_whose_pods_were_all_deleted(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The Workload of a pod group outlasts its pods."""
    await declined(home)
    true = [{"type": "WaitingForReplacementPods", "status": "True"}]
    await home.api.patch(workload_path("ring", "status"), {"status": {"conditions": true}}, client.MERGE)
    loop = shell(home)
    await until(lambda: "WaitingForReplacementPods" in loop.cache.store[kueue.WORKLOADS]["default", "job-ring"].true)
    monkeypatch.setattr(loop.core.declines, "_outdated_at", dict.fromkeys(loop.core.declines.gangs, 0.0))
    loop.cache.pending.wake.set()
    await no_record(home)


async def test_an_important_workload_without_capacity_is_told_who_would_have_to_leave(home: live.Cluster) -> None:
    """Kueue preempts for quota and topology, not for devices, and the gang is queued for no longer than the question."""
    await home.start(preempt="offer")
    await home.create(live.pod("other"))
    await home.bound("other")
    await job(home, "ring", 4, priority=1000)
    await admit(home, "ring", 4)
    message = (await state(home, "ring", "Retry"))["message"]
    assert "Pod default/other (priority 0)" in message
    assert "can allow that with --preempt execute" in message
    await home.until(status(home, "job-ring", "can allow that with --preempt execute"))
    await forgotten(home, "ring")
    await evict(home, "ring")
    await admit(home, "ring", 4)
    assert await says(home, "ring", "can allow that with --preempt execute") == "Pending"
    await home.until(status(home, "job-ring", "can allow that with --preempt execute"))
    await shell(home).executor.recorder.flush(live.LONG_S)
    events, _ = await home.api.list(paths.of("events.k8s.io/v1", "events", "default"))
    assert [event.get("series") for event in events if event["reason"] == "RoomOffered"] == [None], "one for each offer"


async def test_a_full_host_that_kueue_may_assign_again_has_a_remedy_for_this_job(home: live.Cluster) -> None:
    await home.start()
    await home.create(live.pod("other"))
    busy = (await home.bound("other"))["other"]
    await job(home, "ring", 1)
    await admit(home, "ring", 1, {busy: 1})
    message = (await state(home, "ring", "Retry"))["message"]
    assert "may do so again" in message and "node affinity" in message


async def test_a_host_whose_pod_ends_needs_no_remedy(home: live.Cluster) -> None:
    await home.start()
    await home.create(live.pod("other"))
    busy = (await home.bound("other"))["other"]
    await home.api.delete(paths.of("v1", "pods", "default", "other"), grace_s=600)
    await home.until(lambda: asyncio.sleep(0, shell(home).machine.foreign.terminating))
    await job(home, "ring", 1)
    await admit(home, "ring", 1, {busy: 1})
    said = await home.until(status(home, "job-ring", "held by terminating pods"))
    assert "may do so again" not in str(said)


async def recorded(home: live.Cluster, reason: str) -> set[str]:
    events, _ = await home.api.list(paths.of("events.k8s.io/v1", "events", "default"))
    return {event["note"] for event in events if event["reason"] == reason}


async def test_only_an_obstacle_that_lasts_is_an_event(virtual_time: None, home: live.Cluster) -> None:
    owner = await declined(home)
    before = await recorded(home, "GangWaiting")
    await home.api.delete("/api/v1/namespaces/default/pods/other", grace_s=0)
    await admit(home, "ring", 4)
    await home.until(status(home, "job-ring", KEPT))
    await come(home, owner, 1)
    said = await home.until(status(home, "job-ring", "some of its pods or their claims have not been created yet"))
    assert await recorded(home, "GangWaiting") == before
    await asyncio.sleep(patience.REPORT_S + 1)
    assert await recorded(home, "GangWaiting") == {*before, said["message"]}


async def test_a_gated_group_reports_what_its_workload_waits_for(virtual_time: None, home: live.Cluster) -> None:
    await job(home, "group", 1)
    pod = live.pod("a")
    pod["metadata"]["labels"] = {well_known.KUEUE_GROUP: "job-group"}
    pod["metadata"]["annotations"] = {well_known.KUEUE_TOTAL: "1"}
    pod["spec"]["schedulingGates"].append({"name": well_known.KUEUE_ADMISSION_GATE})
    await home.create(pod)
    await home.start()
    for active, words in ((True, "has no quota"), (False, "is deactivated"), (True, "has no quota")):
        await home.api.patch(workload_path("group"), {"spec": {"active": active}}, client.MERGE)
        await home.until(status(home, "kueue-podgroup-job-group", f"Workload default/job-group {words}"))
    assert not await recorded(home, "GangIncomplete")


async def test_a_gated_group_is_explained_by_the_answer_to_kueue(home: live.Cluster) -> None:
    asker = questions.Asker(questions.free_port())
    await home.start(port=asker.port)
    await home.create(live.pod("other"))
    await home.bound("other")
    await job(home, "group", 4)
    members = [f"a-{number}" for number in range(4)]
    for name in members:
        pod = live.pod(name)
        pod["metadata"] |= {
            "labels": {well_known.KUEUE_GROUP: "job-group"},
            "annotations": {well_known.KUEUE_TOTAL: "4"},
        }
        pod["spec"]["schedulingGates"].append({"name": well_known.KUEUE_ADMISSION_GATE})
        await home.create(pod)
    owners = [{"apiVersion": "v1", "kind": "Pod", "name": name, "uid": name} for name in members]
    await home.api.patch(workload_path("group"), {"metadata": {"ownerReferences": owners}}, client.MERGE)
    await admit(home, "group", 4)
    await state(home, "group", "Retry")
    explained = await asker.ask("/explain/pods/default/a-0")
    assert explained["gang"]["state"] == "Waiting"
    assert explained["text"].startswith("InsufficientGPUs") and explained["gang"]["why"] == explained["text"]


async def test_a_gated_group_reports_that_it_has_no_workload_until_it_has(
    virtual_time: None, home: live.Cluster
) -> None:
    pod = live.pod("a")
    pod["metadata"] |= {"labels": {well_known.KUEUE_GROUP: "job-group"}, "annotations": {well_known.KUEUE_TOTAL: "1"}}
    pod["spec"]["schedulingGates"].append({"name": well_known.KUEUE_ADMISSION_GATE})
    await home.create(pod)
    await home.start()
    await home.until(status(home, "kueue-podgroup-job-group", "Workload default/job-group does not exist"))
    await job(home, "group", 1)
    await home.until(status(home, "kueue-podgroup-job-group", "Workload default/job-group has no quota"))
