"""Between Workloads that Kueue has admitted, Muster preempts only as the ClusterQueue's policy allows.

The cluster has four nodes, and each pod fills one. The queues admit more than that.
"""

import asyncio
import time

import pytest

from scheduler.common.apiserver import client, paths, timestamps
from scheduler.core.gang.preemption import kueue_policies
from scheduler.core.model import gangs, names, requests
from scheduler.inputs.objects import kueue
from tests.support import fake_kueue, live
from tests.support.fake_kueue import VERSION, home

__all__ = ["home"]  # fixtures

GPU, LOWER = "nvidia.com/gpu", "LowerPriority"
WITHIN, RECLAIM, ANY = {"withinClusterQueue": LOWER}, {"reclaimWithinCohort": LOWER}, {"reclaimWithinCohort": "Any"}


def borrowing(**more):
    return ANY | {"borrowWithinCohort": {"policy": LOWER, **more}}


@pytest.mark.parametrize(
    ("preemption", "borrows", "victim", "priority", "allowed"),
    [
        ({}, False, None, 1, True),
        ({}, False, ("", "", False), 1, True),
        ({}, False, ("a", "all", False), 1, False),
        (ANY, False, ("a", "all", True), 1, False),
        (WITHIN, True, ("a", "all", False), 1, True),
        (WITHIN, False, ("a", "all", False), 5, False),
        ({"withinClusterQueue": "LowerOrNewerEqualPriority"}, False, ("a", "all", False), 1, True),
        (WITHIN, False, ("b", "all", True), 1, False),
        (RECLAIM, False, ("b", "all", True), 1, True),
        (RECLAIM, False, ("b", "all", True), 5, False),
        (ANY, False, ("b", "all", True), 9, True),
        (ANY, False, ("b", "all", False), 1, False),
        (ANY, False, ("b", "other", True), 1, False),
        (ANY, True, ("b", "all", True), 1, False),
        (borrowing(), True, ("b", "all", True), 1, True),
        (borrowing(), True, ("b", "all", True), 5, False),
        (borrowing(maxPriorityThreshold=0), True, ("b", "all", True), 0, True),
        (borrowing(maxPriorityThreshold=0), True, ("b", "all", True), 1, False),
    ],
)
def test_each_field_of_the_policy(preemption, borrows, victim, priority, allowed):
    """The preemptor has priority 5 in queue `a`. `victim` is the other's queue and cohort, and whether it borrows."""
    queue, pod = kueue.read_queue({"spec": {"cohort": "all", "preemption": preemption}}), requests.PodRequest(gpus=1)
    own = gangs.QueueAdmission("a", queue.cohort, queue.policy, borrows)
    theirs = victim and gangs.QueueAdmission(*victim[:2], borrows=victim[2])
    other = gangs.build_single_pod_gang("victim", pod, priority=priority, admitted_by=theirs)
    assert (
        kueue_policies.allows_preemption(gangs.build_single_pod_gang("new", pod, priority=5, admitted_by=own), other)
        is allowed
    )
    assert kueue_policies.allows_preemption(gangs.build_single_pod_gang("outside", pod, priority=5), other)


async def create_queue(home, name, preemption=None, gpus=64):
    flavors = [{"name": "plain", "resources": [{"name": GPU, "nominalQuota": gpus}]}]
    spec = {"cohortName": "all", "preemption": preemption or {}, "resourceGroups": [{"flavors": flavors}]}
    await fake_kueue.create(home, kueue.QUEUES, "ClusterQueue", name, spec)


async def set_policy(home, queue, preemption):
    await home.api.patch(paths.of(VERSION, kueue.QUEUES, "", queue), {"spec": {"preemption": preemption}}, client.MERGE)


async def admit(home, name, queue, pods, checked=False):
    assigned = {"name": "main", "count": pods, "flavors": {GPU: "plain"}, "resourceUsage": {GPU: str(8 * pods)}}
    true = {"status": "True", "lastTransitionTime": timestamps.timestamp(time.time())}
    status = {
        "conditions": [true | {"type": kind} for kind in ["QuotaReserved"] + ["Admitted"] * (not checked)],
        "admission": {"clusterQueue": queue, "podSetAssignments": [assigned]},
        "admissionChecks": [{"name": fake_kueue.CHECK, "state": "Pending", "message": ""}] * checked,
    }
    await home.api.patch(fake_kueue.workload_path(name, "status"), {"status": status}, client.MERGE)


async def submit(home, name, queue, pods, priority=0, checked=False):
    """Create a Job, give it quota unless `queue` is "", and create its pods unless the check holds them back."""
    owner = await fake_kueue.job(home, name, pods, priority)
    if queue:
        await admit(home, name, queue, pods, checked)
    if checked:
        if await fake_kueue.says(home, name, " ") == "Ready":
            await fake_kueue.come(home, owner, pods)
    else:
        await home.api.patch(paths.of("batch/v1", "jobs", "default", name), {"spec": {"suspend": False}}, client.MERGE)
        for index in range(pods):
            pod, indexed = live.pod(f"{name}-{index}"), {"batch.kubernetes.io/job-completion-index": str(index)}
            pod["metadata"] |= {"ownerReferences": [owner], "annotations": indexed}
            await home.create(pod)
    await asyncio.sleep(5)
    return owner


async def running(home):
    await asyncio.sleep(20)
    return {name.rpartition("-")[0] for name, pod in (await home.pods()).items() if pod["spec"].get("nodeName")}


async def message(home, name):
    return (await home.api.get(paths.of(names.API_VERSION, names.PLURAL, "default", f"job-{name}")))["status"][
        "message"
    ]


async def restart(home):
    await home.stop()
    await home.start()


@pytest.mark.slow
@pytest.mark.regression
@pytest.mark.parametrize("checked", [False, True])
async def test_a_queue_preempts_only_once_its_policy_says_so(home, checked):
    await fake_kueue.set_without_capacity(home.api, None)
    await create_queue(home, "a")
    await home.start()
    await submit(home, "low", "a", 4, checked=checked)
    owner = await submit(home, "high", "a", 4, 1000, checked)
    for _ in range(2):
        assert await running(home) == {"low"}
        assert "ClusterQueue a does not let it preempt Job default/low; wait, or set" in await message(home, "high")
        await restart(home)
    await set_policy(home, "a", WITHIN)
    if checked:
        await asyncio.sleep(30)
        await fake_kueue.state(home, "high", "Ready")
        await fake_kueue.come(home, owner, 4)
    assert await running(home) == {"high"}


@pytest.mark.slow
async def test_a_queue_that_cannot_be_read_preempts_only_gangs_outside_kueue(home):
    await home.start()
    await home.create(live.pod("outside-0", "outside", 1))
    await submit(home, "low", "a", 3)
    await submit(home, "first", "a", 1, 1000)
    await submit(home, "second", "a", 3, 1000)
    assert await running(home) == {"low", "first"}
    assert "cannot read ClusterQueue a" in await message(home, "second")
    await create_queue(home, "a", WITHIN)
    assert await running(home) == {"first", "second"}


@pytest.mark.slow
@pytest.mark.regression
async def test_an_equal_gang_of_another_queue_does_not_share_the_refusal(home):
    await create_queue(home, "a")
    await create_queue(home, "b", WITHIN)
    await home.start()
    await submit(home, "low", "b", 4)
    await submit(home, "stranger", "a", 2, 1000)
    assert await running(home) == {"low"}
    await submit(home, "high", "b", 2, 1000)
    assert "high" in await running(home)


@pytest.mark.slow
async def test_in_a_cohort_only_what_exceeds_the_nominal_quota_is_reclaimed(home):
    await create_queue(home, "a", gpus=16)
    await create_queue(home, "b", RECLAIM)
    await home.start()
    await submit(home, "within", "a", 2)
    await submit(home, "beyond", "a", 2, 5)
    await submit(home, "first", "b", 2, 1000)
    await submit(home, "second", "b", 2, 1000)
    assert await running(home) == {"within", "first"}


@pytest.mark.slow
async def test_a_running_gang_stops_borrowing_when_earlier_pods_have_succeeded(home):
    await create_queue(home, "a", gpus=32)
    await create_queue(home, "b", RECLAIM)
    await home.start()
    await fake_kueue.job(home, "earlier", 1)
    await admit(home, "earlier", "a", 1)
    await submit(home, "low", "a", 4)
    machine = fake_kueue.shell(home).machine
    before = machine.placed_gangs["default/job-low"]
    assert before.gang.admitted_by.borrows
    done = {"status": {"reclaimablePods": [{"name": "main", "count": 1}]}}
    await home.api.patch(fake_kueue.workload_path("earlier", "status"), done, client.MERGE)
    await submit(home, "high", "b", 4, 1000)
    assert await running(home) == {"low"}
    assert machine.placed_gangs["default/job-low"].decision == before.decision


@pytest.mark.slow
async def test_pods_that_are_seen_before_their_admission_wait_for_it(home):
    await create_queue(home, "a", WITHIN)
    await home.start()
    await submit(home, "low", "a", 4)
    await submit(home, "high", "", 4, 1000)
    assert await running(home) == {"low"}
    await admit(home, "high", "a", 4)
    assert await running(home) == {"high"}


@pytest.mark.slow
@pytest.mark.parametrize(("preemption", "priority"), [({}, 1000), (WITHIN, 5)])
async def test_an_invalid_gang_keeps_its_queue_and_priority_under_a_new_leader(home, preemption, priority):
    await create_queue(home, "a", preemption)
    await home.start()
    await submit(home, "old", "a", 4, 10)
    await submit(home, "new", "a", 4, priority)
    typo = {"metadata": {"annotations": {names.MIN_MEMBER: "two"}}}
    await home.api.patch(paths.of("batch/v1", "jobs", "default", "old"), typo, client.MERGE)
    await restart(home)
    assert await running(home) == {"old"}


@pytest.mark.slow
async def test_a_notice_is_withdrawn_when_the_policy_no_longer_allows_the_preemption(home):
    await create_queue(home, "a", WITHIN)
    await home.start()
    await submit(home, "low", "a", 4)
    notice = {"metadata": {"annotations": {names.NOTICE_PERIOD: "1m"}}}
    await home.api.patch(paths.of("batch/v1", "jobs", "default", "low"), notice, client.MERGE)
    await asyncio.sleep(5)
    await submit(home, "high", "a", 4, 1000)
    assert names.EVICTION_TIME in (await home.pods())["low-0"]["metadata"]["annotations"]
    await set_policy(home, "a", {"withinClusterQueue": "Never"})
    await asyncio.sleep(90)
    assert await running(home) == {"low"}
    assert names.EVICTION_TIME not in (await home.pods())["low-0"]["metadata"]["annotations"]


@pytest.mark.slow
@pytest.mark.parametrize("in_group", [False, True])
async def test_plain_pods_are_found_without_the_annotation_of_their_workload(home, in_group):
    """Kueue queues each replica of a Deployment as a pod that owns its Workload, and a StatefulSet as a pod group."""
    await create_queue(home, "a")
    await home.start()
    pod, metadata = live.pod("chat-0"), {"name": "job-chat"}
    if in_group:
        pod["metadata"]["labels"] = {f"{kueue.GROUP}/pod-group-name": "job-chat"}
        pod["metadata"]["annotations"] = {f"{kueue.GROUP}/pod-group-total-count": "1"}
    made = await home.api.create(paths.of("v1", "pods", "default"), pod)
    owner = {"apiVersion": "v1", "kind": "Pod", "name": "chat-0", "uid": made["metadata"]["uid"]}
    metadata["ownerReferences"] = [owner | {"controller": not in_group}]
    spec = {"podSets": [{"name": "main", "count": 1, "template": fake_kueue.template()}]}
    workload = {"apiVersion": VERSION, "kind": "Workload", "metadata": metadata, "spec": spec}
    await home.api.create(paths.of(VERSION, kueue.WORKLOADS, "default"), workload)
    await admit(home, "chat", "a", 1)
    await restart(home)
    await submit(home, "high", "a", 4, 1000)
    assert await running(home) == {"chat"}
