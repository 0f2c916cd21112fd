"""Pods that run together share one plan, one domain and one reservation, although they are created one after another."""

import asyncio
import copy

import pytest

from scheduler.controller.lifecycle import patience
from scheduler.controller.lifecycle.phases import pending_followers
from scheduler.core.gang.reservations import missing_pod_nodes
from scheduler.core.model import names
from scheduler.inputs.objects.pods import read
from scheduler.inputs.workloads import well_known
from scheduler.inputs.workloads.operators import jobsets, kubeflow, leader_worker_sets
from tests.scenarios.device_plugin.plugin_clusters import fleet, gang
from tests.support import custom_resources, episodes, invariants, live, mock_clusters, owner_objects, scenarios
from tests.support.cluster_nodes import ZONE
from tests.support.scenarios import count_running, nodes, nodes_of

pytestmark = pytest.mark.regression

IN_A_RACK = {names.REQUIRED_LEVEL: "rack"}


@pytest.fixture
async def racks(tmp_path, monkeypatch):
    """One zone with two racks of three nodes. The last node has a label of its own."""
    mock_clusters.quiet_scheduler(monkeypatch)
    async with episodes.running_cluster(tmp_path, fleet(6), {}) as cluster:
        await cluster.home.stop()
        for number, name in enumerate(nodes(cluster)):
            labels = {names.RACK: f"r{number // 3}", ZONE: "z", "pool": "heads" if number == 5 else "workers"}
            cluster.patch("nodes", name, {"metadata": {"labels": labels}})
        for kind in (
            (jobsets.API, "JobSet"),
            (leader_worker_sets.API, leader_worker_sets.KIND),
            ("kubeflow.org/v2beta1", "MPIJob"),
        ):
            await custom_resources.install(cluster.home, *kind)
        await cluster.home.start(**cluster.settings)
        yield cluster


def template(gpus=8, **spec):
    return {"spec": live.on_plugin(live.pod("x"), gpus)["spec"] | spec}


def job(name, pods, made=None, **depends):
    own = owner_objects.replicated(name, pods, dependsOn=[{"name": on, "status": depends[on]} for on in depends])
    own["template"]["spec"]["template"] = made or template()
    return own


def pod(name, made, labels, **metadata):
    return {"metadata": {"name": name, "labels": {"gang": name.partition("-")[0], **labels}, **metadata}, **made}


def jobset(cluster, name, annotations, *jobs, **spec):
    """Create a JobSet, and return the pods of each replicated job."""
    metadata = {"name": name, "annotations": annotations}
    cluster.create(owner_objects.JOBSETS, {"metadata": metadata, "spec": {"replicatedJobs": list(jobs), **spec}})

    def pods(role, own):
        labels = {jobsets.NAME: name, jobsets.REPLICATED_JOB: role, jobsets.JOB_INDEX: "0"}
        for index in range(own["parallelism"]):
            yield pod(f"{name}-{role}-{index}", own["template"], labels | {well_known.COMPLETION_INDEX: str(index)})

    return [list(pods(each["name"], each["template"]["spec"])) for each in jobs]


def deepspeed(cluster, name, annotations, workers=2, late=None):
    return jobset(cluster, name, annotations, job("node", workers), job("launcher", 1, late, node="Ready"))


def in_order(cluster, name, annotations, late):
    jobs = job("driver", 1, template(0)), job("node", 2), job("launcher", 1, late)
    return jobset(cluster, name, annotations, *jobs, startupPolicy={"startupPolicyOrder": "InOrder"})[1:]


def after_preparation(cluster, name, annotations, late):
    jobs = job("data", 1), job("node", 2, data="Complete"), job("launcher", 1, late, node="Ready")
    [done], *others = jobset(cluster, name, annotations, *jobs)
    cluster.create("pods", copy.deepcopy(done))
    cluster.patch("pods", done["metadata"]["name"], {"status": {"phase": "Succeeded"}}, "status")
    return others


def mpi_job(cluster, name, annotations, late):
    roles = {"Launcher": {"template": late}, "Worker": {"replicas": 2, "template": template()}}
    spec = {"launcherCreationPolicy": "WaitForWorkersReady", "mpiReplicaSpecs": roles}
    made = cluster.create(
        "mpijobs.kubeflow.org", {"metadata": {"name": name, "annotations": annotations}, "spec": spec}
    )
    owners = [cluster.controller("kubeflow.org/v2beta1", "MPIJob", name) | {"uid": made["metadata"]["uid"]}]
    return [
        [
            pod(f"{name}-{role}-{index}", own, {kubeflow.JOB_ROLE: role}, ownerReferences=owners)
            for index in range(count)
        ]
        for role, own, count in (("worker", template(), 2), ("launcher", late, 1))
    ]


def leader_ready(cluster, name, annotations, late):
    worker = template(nodeSelector={"pool": "workers"})
    group = {"size": 3, "leaderTemplate": late, "workerTemplate": worker}
    spec = {"startupPolicy": "LeaderReady", "leaderWorkerTemplate": group}
    metadata = {"name": name, "annotations": annotations}
    cluster.create("leaderworkersets.leaderworkerset.x-k8s.io", {"metadata": metadata, "spec": spec})
    leader, *workers = (
        pod(
            f"{name}-0-{index}",
            own,
            {
                leader_worker_sets.NAME: name,
                leader_worker_sets.GROUP_INDEX: "0",
                leader_worker_sets.WORKER_INDEX: str(index),
            },
        )
        for index, own in enumerate((late, worker, worker))
    )
    return [leader], workers


async def create(cluster, pods):
    for each in pods:
        cluster.create("pods", copy.deepcopy(each))
    await asyncio.sleep(5)


async def delete(cluster, pods):
    for each in pods:
        cluster.delete("pods", each["metadata"]["name"])
    await asyncio.sleep(3)


async def test_of_two_jobs_that_require_a_level_one_runs_and_one_waits(racks):
    first, second = (deepspeed(racks, name, {names.REQUIRED_LEVEL: "zone"}, 3) for name in "ab")
    for pods in (first[0], second[0], first[1]):
        await create(racks, pods)
    assert (count_running(racks, "a"), count_running(racks, "b")) == (4, 0)
    assert "later stages" in scenarios.message(racks, "jobset-b")
    racks.delete(owner_objects.JOBSETS, "a")
    await delete(racks, racks.pods("a"))
    await create(racks, second[1])
    assert count_running(racks, "b") == 4


@pytest.mark.parametrize("annotations", [{}, IN_A_RACK, {names.MIN_MEMBER: "1"}], ids=["plain", "rack", "elastic"])
async def test_the_launcher_runs_in_the_rack_of_its_workers(racks, annotations):
    racks.bind_foreign("holder", nodes(racks)[0], 8)
    for pods in deepspeed(racks, "a", annotations):
        await create(racks, pods)
    assert sorted(nodes_of(racks, "a")) == nodes(racks)[3:]


@pytest.mark.parametrize("workload", [deepspeed, in_order, after_preparation, mpi_job, leader_ready])
async def test_pods_with_other_requests_keep_their_nodes_through_a_failover(racks, workload):
    first, later = workload(racks, "a", IN_A_RACK, late=template(4, nodeSelector={"pool": "heads"}))
    await create(racks, first)
    racks.submit(gang("other", "job", 4))
    await asyncio.sleep(5)
    await racks.restart()
    await asyncio.sleep(5)
    await create(racks, later)
    assert sorted(nodes_of(racks, "a")) == nodes(racks)[3:] and not count_running(racks, "other")


async def test_later_pods_are_expected_to_get_the_tolerations_that_a_webhook_gave_the_first(racks):
    for node in nodes(racks):
        racks.taint(node, mock_clusters.SERVICE, True)
    injected = {"tolerations": [mock_clusters.SERVICE | {"operator": "Exists"}]}
    for pods in deepspeed(racks, "a", IN_A_RACK, late=template(4)):
        await create(racks, [each | {"spec": each["spec"] | injected} for each in pods])
    assert count_running(racks, "a") == 3


async def test_a_job_that_no_domain_could_hold_is_rejected_before_it_takes_devices(racks):
    await create(racks, deepspeed(racks, "a", IN_A_RACK, 3)[0])
    assert invariants.records(racks)["jobset-a"][0] == "Rejected" and not count_running(racks, "a")
    assert "later stages" in scenarios.message(racks, "jobset-a")
    assert ": every rack has too few usable GPUs for all its pods: restore" in scenarios.message(racks, "jobset-a")


async def test_a_replaced_launcher_stays_in_the_required_domain(racks):
    workers, launcher = deepspeed(racks, "a", IN_A_RACK)
    await create(racks, workers + launcher)
    racks.taint(scenarios.node_of(racks, "a-launcher-0"), mock_clusters.CORDONED, True)
    await delete(racks, launcher)
    await create(racks, launcher)
    assert count_running(racks, "a") == 2
    assert len(racks.pods("a")) == 3, "a waiting replacement is no failed start"
    assert "its rack has too few usable GPUs" in scenarios.message(racks, "jobset-a.launcher")


async def test_a_restarted_job_moves_to_a_domain_that_holds_all_stages(racks):
    workers, launcher = deepspeed(racks, "a", IN_A_RACK)
    await create(racks, workers + launcher)
    others = set(nodes(racks)) - set(nodes_of(racks, "a"))
    racks.taint(scenarios.node_of(racks, "a-launcher-0"), mock_clusters.CORDONED, True)
    await delete(racks, workers + launcher)
    await create(racks, workers)
    await create(racks, launcher)
    assert set(nodes_of(racks, "a")) == others


async def test_the_reservation_lasts_while_the_workers_are_not_ready_but_not_for_ever(racks, monkeypatch):
    monkeypatch.setattr(missing_pod_nodes, "LEADER_S", 30.0)
    monkeypatch.setattr(pending_followers, "STARTING_S", 120.0)
    await create(racks, deepspeed(racks, "a", {})[0])
    racks.patch("pods", "a-node-0", {"status": {"conditions": []}}, "status")
    racks.submit(gang("other", "job", 4))
    await asyncio.sleep(50)
    await racks.restart()
    await asyncio.sleep(50)
    assert not count_running(racks, "other")
    await asyncio.sleep(60)
    assert count_running(racks, "other") == 4


async def autoscale(cluster):
    cluster.settings["node_autoscaler"] = "karpenter"
    await cluster.restart()


def like_workers(cluster, name, annotations, late):
    """Return the pods of a LeaderWorkerSet whose leader has the template of its workers."""
    pods = leader_ready(cluster, name, annotations, template(nodeSelector={"pool": "workers"}))
    change = {"spec": {"leaderWorkerTemplate": {"leaderTemplate": None}}}
    cluster.patch("leaderworkersets.leaderworkerset.x-k8s.io", name, change)
    return pods


@pytest.mark.parametrize("workload", [deepspeed, mpi_job, like_workers])
async def test_in_too_small_a_pool_one_job_at_a_time_starts_early_and_its_later_pods_request_nodes(racks, workload):
    spare, *others = nodes(racks)[2:]
    for node in (spare, *others):
        racks.remove(node)
    await autoscale(racks)
    (first, later), (rival, _) = (workload(racks, name, IN_A_RACK, late=template()) for name in "ab")
    await create(racks, first)
    await asyncio.sleep(70)
    assert count_running(racks, "a") == len(first)
    for node in others[:2]:
        racks.bring_back(node)
    await create(racks, later + rival)
    await asyncio.sleep(patience.BIND_S)
    await racks.restart()
    await asyncio.sleep(100)
    assert (count_running(racks, "a"), count_running(racks, "b")) == (len(first), 0)
    pending = [each for each in map(read, racks.pods("a")) if each.unbound]
    assert len(pending) == len(later) and all(f"{names.RACK}=r0" in map(str, each.hints[0]) for each in pending)
    racks.bring_back(spare)
    await asyncio.sleep(100)
    assert (count_running(racks, "a"), count_running(racks, "b")) == (3, len(rival))


async def test_in_a_busy_pool_a_job_starts_early_only_in_a_domain_that_could_hold_it(racks):
    busy, *large, small, _, _ = nodes(racks)
    racks.remove(small)
    racks.bind_foreign("holder", busy, 8)
    await autoscale(racks)
    workers, launcher = deepspeed(racks, "a", IN_A_RACK)
    await create(racks, workers)
    await asyncio.sleep(200)
    assert not count_running(racks, "a")
    await asyncio.sleep(150)
    assert sorted(nodes_of(racks, "a")) == large
    await create(racks, launcher)
    await asyncio.sleep(700)
    assert any(
        "the scale-up has stalled" in each["status"].get("message", "") for each in racks.of(mock_clusters.RECORDS)
    )
