"""What is kept for a Workload, what its check says and what its pods get stay the same thing while any of them changes."""

import asyncio
import contextlib
import time

import pytest

from scheduler.common.apiserver import client, errors, paths, timestamps
from scheduler.controller.lifecycle import patience, tracked_gangs
from scheduler.controller.messages import gang_messages, reservation_answer
from scheduler.core.model import names
from scheduler.inputs.workloads import well_known
from scheduler.inputs.workloads.operators import jobs, jobsets
from scheduler.programs.service.loop import reservation_requests
from tests.controller.kueue.deadlines import admitted, check_time
from tests.endpoints.explain import questions
from tests.patience import until
from tests.support import bodies, live
from tests.support.cluster_nodes import change, nodes
from tests.support.fake_kueue import (
    HOST,
    VERSION,
    admit,
    come,
    evict,
    forgotten,
    home,
    job,
    placed,
    says,
    shell,
    state,
    template,
    workload_path,
)
from tests.support.owner_objects import indexed
from tests.support.statuses import status

__all__ = ["check_time"]  # fixtures

__all__ = ["home"]

JOB = paths.of("batch/v1", "jobs", "default", "ring")


async def kept(home: live.Cluster, pods: int) -> dict[str, str]:
    """Have devices kept for a Job, and return it as an owner."""
    await home.start()
    owner = await job(home, "ring", pods)
    await admit(home, "ring", pods)
    await state(home, "ring", "Ready")
    return owner


async def scale(home: live.Cluster, pods: int) -> None:
    await home.api.patch(JOB, {"spec": {"parallelism": pods, "completions": pods}}, client.MERGE)
    podset = {"name": "main", "count": pods, "template": template()}
    await home.api.patch(workload_path("ring"), {"spec": {"podSets": [podset]}}, client.MERGE)


async def other(home: live.Cluster, host: str) -> str:
    return next(node for node in await nodes(home) if node != host)


async def test_a_job_that_shrinks_keeps_its_turn(home: live.Cluster) -> None:
    await kept(home, 4)
    waiting = [live.pod(f"next-{rank}") for rank in range(4)]
    for pod in waiting:
        pod["metadata"]["annotations"] = {names.GANG_NAME: "next", names.GANG_SIZE: "4"}
    await home.create(*waiting)
    await until(lambda: any(shell(home).why(key) for key in shell(home).tracked))
    await scale(home, 2)
    assert await says(home, "ring", "2 pods on 2 nodes") == "Ready"


async def test_a_job_that_is_scaled_while_it_runs_is_not_counted_as_before(home: live.Cluster) -> None:
    owner = await kept(home, 2)
    await admitted(home)
    await come(home, owner, 2)
    await home.bound("ring-0", "ring-1")
    await scale(home, 1)

    async def corrected() -> str:
        """Which of the two comes last depends on whether the Job or its Workload is seen first."""
        [check] = (await home.api.get(workload_path("ring")))["status"]["admissionChecks"]
        return check["state"] if "was scaled" in check["message"] or "1 pod on node" in check["message"] else ""

    assert await home.until(corrected) == "Ready"


async def test_what_is_kept_follows_the_flavor(home: live.Cluster) -> None:
    """Kueue refuses other updates of pod sets in a check that stays Ready."""
    await kept(home, 1)
    before = await state(home, "ring", "Ready")
    host = await other(home, *placed(home, "ring"))
    labels = {"spec": {"nodeLabels": {HOST: host}}}
    await home.api.patch(paths.of(VERSION, "resourceflavors", "", "plain"), labels, client.MERGE)
    assert await says(home, "ring", host) == "Ready"
    assert (await state(home, "ring", "Ready"))["podSetUpdates"] == before["podSetUpdates"]


async def test_what_is_kept_follows_the_runtime_class(home: live.Cluster) -> None:
    classes = paths.of("node.k8s.io/v1", "runtimeclasses")
    await home.api.create(classes, {"metadata": {"name": "kata"}, "handler": "kata"})
    await home.start()
    await job(home, "ring", 1, runtimeClassName="kata")
    await admit(home, "ring", 1)
    await state(home, "ring", "Ready")
    host = await other(home, *placed(home, "ring"))
    await home.api.patch(paths.of("v1", "nodes", "", host), {"metadata": {"labels": {"runtime": "kata"}}})
    await home.api.patch(f"{classes}/kata", {"scheduling": {"nodeSelector": {"runtime": "kata"}}}, client.MERGE)
    assert await says(home, "ring", host) == "Ready"


@pytest.mark.parametrize("kind", ["LimitRange", "ResourceClaimTemplate", "DeviceClass"])
async def test_a_workload_is_not_ready_any_more_if_its_pods_would_not_fit(home: live.Cluster, kind: str) -> None:
    await kept(home, 1)
    if kind == "LimitRange":
        limits = [{"type": "Container", "defaultRequest": {"hugepages-1Gi": "9000Gi"}}]
        item = {"metadata": {"name": "huge"}, "spec": {"limits": limits}}
        await home.api.create(paths.of("v1", "limitranges", "default"), item)
    elif kind == "ResourceClaimTemplate":
        await home.api.delete(paths.of(paths.RESOURCE, "resourceclaimtemplates", "default", "eight"))
        await home.create(live.template("eight", 9))
    else:
        path = paths.of(paths.RESOURCE, "deviceclasses", "", live.GPU_CLASS)
        await home.api.patch(path, live.device_class(kind="none"), client.MERGE)
    await state(home, "ring", "Retry")
    await until(lambda: not list(shell(home).machine.placed_gangs))


@pytest.mark.usefixtures("check_time")
async def test_changes_that_do_not_concern_its_pods_keep_devices_no_longer(home: live.Cluster) -> None:
    await kept(home, 1)
    await asyncio.sleep(reservation_answer.HOLD_S - 10)
    await home.create(live.template("three", 3))
    await asyncio.sleep(15)
    assert not list(shell(home).machine.placed_gangs)


async def test_what_is_kept_follows_the_priority(home: live.Cluster) -> None:
    await kept(home, 1)
    await home.api.patch(workload_path("ring"), {"spec": {"priority": 7}}, client.MERGE)
    await until(lambda: [holding.gang.priority for holding in shell(home).machine.placed_gangs] == [7])


async def test_pods_that_go_elsewhere_report_it_as_their_check_does(home: live.Cluster) -> None:
    owner = await kept(home, 1)
    host = await other(home, *placed(home, "ring"))
    await admitted(home)
    await come(home, owner, 1, nodeSelector={HOST: host})
    await home.bound("ring-0")
    pod = await home.api.get(paths.of("v1", "pods", "default", "ring-0"))
    assert pod["metadata"]["annotations"][names.DOMAIN] == f"node {host}"
    assert await says(home, "ring", host) == "Ready"


@pytest.mark.parametrize("comes", [True, False])
async def test_the_check_of_an_admitted_job_reports_that_its_devices_are_lost(home: live.Cluster, comes: bool) -> None:
    owner = await kept(home, 4)
    await admitted(home)
    if comes:
        await come(home, owner, 4, nodeSelector={"pool": "last"})
        await home.until(status(home, "job-ring", "NoNodeMatchesSelector"))
    else:
        await home.api.delete(paths.of("v1", "nodes", "", placed(home, "ring")[0]))
    assert await says(home, "ring", "no devices are reserved") == "Ready"


async def test_the_time_for_which_devices_were_kept_is_no_run_time(home: live.Cluster) -> None:
    """Only Jobs and JobSets are suspended while they wait, and elastic ones are not."""
    await kept(home, 1)
    await home.api.patch(JOB, {"spec": {"suspend": False}}, client.MERGE)
    await until(lambda: not shell(home).view.objects.get("Job", "default", "ring")["spec"]["suspend"])
    [holding] = shell(home).machine.placed_gangs
    await evict(home, "ring")
    await forgotten(home, "ring")
    assert shell(home).machine.run_time_history.estimate_total_run_time_s(holding.gang) is None


async def test_ready_does_not_outlast_the_quota(home: live.Cluster) -> None:
    """Kueue leaves the checks of a Workload that is not admitted as they are when its queue is stopped."""
    await kept(home, 1)
    await home.api.patch(workload_path("ring", "status"), {"status": {"conditions": [], "admission": None}})
    assert await says(home, "ring", "has lost its quota") == "Pending"


@pytest.mark.parametrize(
    ("pods", "gate", "words"),
    [
        (1, well_known.KUEUE_ADMISSION_GATE, "devices are reserved for it"),
        (1, "data", "devices are reserved for it"),
        (5, well_known.KUEUE_ADMISSION_GATE, "the last answer was"),
    ],
)
async def test_a_gate_does_not_hide_the_answer(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch, pods: int, gate: str, words: str
) -> None:
    """The pods of a LeaderWorkerSet or pod group exist while their Workload waits."""
    monkeypatch.setattr(patience, "REPORT_S", 0.0)
    monkeypatch.setattr(reservation_requests, "ASKS_AGAIN_S", 0.2)
    owner = await job(home, "ring", pods)
    await home.api.patch(JOB, {"spec": {"suspend": False}}, client.MERGE)
    for index in range(pods):
        pod = indexed(f"ring-{index}", owner, index)
        pod["spec"]["schedulingGates"].append({"name": gate})
        await home.create(pod)
    await home.start()
    await admit(home, "ring", pods)
    await home.until(status(home, "job-ring", words))
    changed = {"metadata": {"labels": {"seen": "again"}}}
    await home.api.patch(paths.of("v1", "pods", "default", "ring-0"), changed, client.MERGE)
    tracked = shell(home).tracked
    await until(lambda: any("seen" in each.pod.labels for gang in tracked.values() for each in gang.workload.members))
    assert "not scheduled yet" not in tracked["default/job-ring"].status.message


@pytest.mark.parametrize("late", [False, True])
async def test_what_another_check_writes_into_the_pods_counts(home: live.Cluster, late: bool) -> None:
    """A ProvisioningRequest ties the pods to the nodes that it has made, and lets them tolerate their taints."""
    host = (await nodes(home))[-1]
    await change(home, host, spec={"taints": [{"key": "made", "effect": "NoSchedule"}]})
    await job(home, "ring", 1)
    await admit(home, "ring", 1)
    if late:
        await home.start()
        await state(home, "ring", "Ready")
    update = {"name": "main", "nodeSelector": {HOST: host}, "tolerations": [{"key": "made", "operator": "Exists"}]}
    checks = (await home.api.get(workload_path("ring")))["status"]["admissionChecks"]
    checks.append({"name": "other", "state": "Ready", "message": "", "podSetUpdates": [update]})
    await home.api.patch(workload_path("ring", "status"), {"status": {"admissionChecks": checks}}, client.MERGE)
    if not late:
        await home.start()
    await until(lambda: "default/job-ring" in shell(home).machine.placed_gangs and placed(home, "ring") == [host])


async def test_an_eviction_is_reported_although_a_pod_has_succeeded(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The Job pauses before it makes the next pods, and the one that has succeeded stays."""
    monkeypatch.setattr(patience, "REPORT_S", 0.0)
    claims = live.pod("x", claim="one")["spec"]["resourceClaims"]
    owner = await job(home, "ring", 3, resourceClaims=claims)
    await home.api.patch(JOB, {"metadata": {"annotations": {names.REQUIRED_LEVEL: "node"}}}, client.MERGE)
    await home.start()
    await admit(home, "ring", 3)
    await state(home, "ring", "Ready")
    await come(home, owner, 3, resourceClaims=claims)
    host = (await home.bound("ring-0", "ring-1", "ring-2"))["ring-0"]
    pods = paths.of("v1", "pods", "default")
    await home.api.patch(f"{pods}/ring-0/status", {"status": {"phase": "Succeeded"}}, client.MERGE)
    await home.api.patch(f"{JOB}/status", {"status": {"completedIndexes": "0"}}, client.MERGE)
    gang = shell(home).tracked["default/job-ring"]
    await until(lambda: len(gang.ranked) == 2)
    await change(home, host, spec={"unschedulable": True})
    await home.api.delete(f"{pods}/ring-2", grace_s=0)
    successor = indexed("again", owner, 2)
    successor["spec"]["resourceClaims"] = claims
    await home.create(successor)
    await until(lambda: gang.evicted_at)
    for name in ("ring-1", "again"):
        with contextlib.suppress(errors.ApiError):
            await home.api.delete(f"{pods}/{name}", grace_s=0)
    await home.until(status(home, "job-ring", "its pods have not been recreated yet"))
    assert await says(home, "ring", "has evicted") == "Ready"


async def test_a_gang_that_lacks_pods_reports_that_devices_are_kept(home: live.Cluster) -> None:
    owner = await kept(home, 2)
    await come(home, owner, 1)
    gang = shell(home).tracked["default/job-ring"]
    await until(lambda: getattr(gang.phase, "incomplete_since", None))
    gang.phase.incomplete_since -= live.LONG_S
    await home.api.patch(paths.of("v1", "pods", "default", "ring-0"), {"metadata": {"labels": {"seen": "again"}}})
    said = await home.until(status(home, "job-ring", "waiting for 1 of 2 pods"))
    assert "devices are reserved" in said["message"]
    assert "Events FailedCreate" in said["message"]


def test_a_jobset_that_lacks_pods_names_the_event_of_its_own_controller_too() -> None:
    """Where a whole Job can't be made, nobody writes FailedCreate."""
    half = bodies.Cluster(bodies.jobset({"w": bodies.role(2, 2)})).gang(*bodies.jobset_pods("w", [0], 2))
    assert "JobCreationFailed" in gang_messages.unmade(tracked_gangs.TrackedGang(half))


@pytest.mark.parametrize("whole", [False, True])
def test_a_suspended_job_of_a_jobset_is_named_unless_the_jobset_is_suspended(whole: bool) -> None:
    objects = {
        (jobsets.KIND, "train"): {"spec": {"suspend": whole, "replicatedJobs": [{"name": "w", "replicas": 3}]}},
        (jobs.KIND, "train-w-0"): {"spec": {}},
        (jobs.KIND, "train-w-1"): {"spec": {"suspend": True}},
    }
    cluster = bodies.Objects({(kind, "default", name): item for (kind, name), item in objects.items()})
    said = jobsets.JobSet().describe_pod_creation_obstacle(
        jobsets.JobSet().gang_identity_of_owner("default", "train"), cluster
    )
    assert said == ("" if whole else "its Job train-w-1 is suspended, and creates no pods")


@pytest.mark.parametrize("lost", [["w-1"], []])
def test_a_jobset_that_has_lost_pods_reports_where_a_refusal_of_the_next_ones_is_reported(lost: list[str]) -> None:
    """JobSet's webhook may refuse the followers of an exclusive Job for good."""
    half = bodies.Cluster(bodies.jobset({"w": bodies.role(2, 2)})).gang(*bodies.jobset_pods("w", [0], 2))
    assert ("FailedCreate" in gang_messages.short(tracked_gangs.TrackedGang(half), lost, 600.0)) == bool(lost)


async def test_an_assignment_that_waits_for_the_check_is_followed_when_it_comes(home: live.Cluster) -> None:
    """Beside a ProvisioningRequest, Kueue assigns domains only when all checks are Ready, and admits in the same write."""

    async def assign(**more: object) -> None:
        admission = {"podSetAssignments": [{"name": "main", "count": 1, "flavors": {"cpu": "plain"}, **more}]}
        await home.api.patch(workload_path("ring", "status"), {"status": {"admission": admission}}, client.MERGE)

    await job(home, "ring", 1)
    await admit(home, "ring", 1)
    await assign(delayedTopologyRequest="Pending")
    await home.start()
    await state(home, "ring", "Ready")
    host = await other(home, *placed(home, "ring"))
    await admitted(home)
    domains = {"levels": [HOST], "domains": [{"values": [host], "count": 1}]}
    await assign(delayedTopologyRequest="Ready", topologyAssignment=domains)
    assert await says(home, "ring", host) == "Ready"
    assert placed(home, "ring") == [host]


async def test_a_gang_that_waits_reads_for_whom_devices_are_kept_and_until_when(home: live.Cluster) -> None:
    began = time.time()
    owner = await kept(home, 3)
    await home.create(*(live.pod(f"next-{rank}", "next", 2) for rank in range(2)))
    words = "24 GPUs are reserved for Job default/ring, which will lose them unless its pods start by "
    message = (await home.until(status(home, "gang-next", words)))["message"]
    until_s = timestamps.seconds(message.partition(words)[2][:20])
    assert began + reservation_answer.HOLD_S <= until_s <= time.time() + reservation_answer.HOLD_S + 1
    await admitted(home)
    await come(home, owner, 3)
    await home.bound("ring-0", "ring-1", "ring-2")

    async def renewed() -> bool:
        return not await status(home, "gang-next", "are reserved for")()

    await home.until(renewed)


@pytest.mark.parametrize("what", ["node", "count"])
async def test_devices_go_back_at_the_time_that_others_were_told(
    check_time: None, home: live.Cluster, what: str
) -> None:
    """Other devices for the same question do not prolong the time, and a new question does."""
    await kept(home, 2 if what == "node" else 3)
    await asyncio.sleep(20)
    if what == "node":
        closed = placed(home, "ring")[0]
        await home.api.patch(paths.of("v1", "nodes", "", closed), {"spec": {"unschedulable": True}})
        await until(
            lambda: "default/job-ring" in shell(home).machine.placed_gangs and closed not in placed(home, "ring")
        )
    else:
        await scale(home, 2)
        await says(home, "ring", "2 pods")
    await home.create(*(live.pod(f"next-{rank}", "next", 3) for rank in range(3)))
    words = "unless its pods start by "
    message = (await home.until(status(home, "gang-next", words)))["message"]
    await asyncio.sleep(timestamps.seconds(message.partition(words)[2][:20]) - time.time() - 3)
    assert await says(home, "ring", "pods") == "Ready"
    await asyncio.sleep(6)
    assert "default/job-ring" not in shell(home).machine.placed_gangs


async def test_a_reservation_says_at_once_where_it_is(home: live.Cluster) -> None:
    asker = questions.Asker(questions.free_port())
    await home.start(port=asker.port)
    await job(home, "ring", 3)
    await admit(home, "ring", 3)
    await state(home, "ring", "Ready")
    [listed] = (await asker.ask("/explain/gangs"))["gangs"]
    assert listed["why"].startswith("devices are reserved for it: 3 pods on 3 nodes")
