"""The pods of a sweep or a work queue run in turn, as they do under kube-scheduler."""

import asyncio

import pytest

from scheduler.core.model import names
from scheduler.inputs.workloads import identities, independent_pods, well_known
from tests.scenarios.device_plugin.plugin_clusters import fleet
from tests.support import bodies, fake_kueue, invariants, live, owner_objects, scenarios
from tests.support.fake_kueue import home
from tests.support.scenarios import machine, running_names

__all__ = ["home"]
pytestmark = pytest.mark.regression

SWEEP = {"parallelism": 8, "completions": 40, "completionMode": "Indexed"}


async def submit(cluster, spec=SWEEP, **metadata):
    cluster.create("jobs.batch", {"metadata": {"name": "sweep", **metadata}, "spec": dict(spec)})
    await create_pods(cluster, range(spec["parallelism"]))


async def create_pods(cluster, indices):
    uid = cluster.store.get("jobs.batch", "default", "sweep")["metadata"]["uid"]
    owner = {"apiVersion": "batch/v1", "kind": "Job", "name": "sweep", "uid": uid, "controller": True}
    for index in indices:
        cluster.create("pods", live.on_plugin(owner_objects.indexed(f"sweep-{index}", owner, index), 8))
    await asyncio.sleep(10)


def test_a_sweep_that_is_larger_than_the_cluster_runs_to_its_end(tmp_path, monkeypatch):
    async def play(cluster):
        await submit(cluster)
        waves = []
        while running := running_names(cluster):
            waves.append(len(running))
            for name in running:
                cluster.patch("pods", name, {"status": {"phase": "Succeeded"}}, "status")
            await create_pods(cluster, range(len(cluster.pods()), min(40, 8 + sum(waves))))
        assert waves == [6] * 6 + [4] and not invariants.records(cluster)

    scenarios.run(tmp_path, monkeypatch, play, fleet(6))


def test_the_pods_have_the_tenant_and_the_annotations_of_their_job(tmp_path, monkeypatch):
    async def play(cluster):
        await submit(cluster, {"parallelism": 3}, labels={names.TENANT: "a"})
        cluster.patch("jobs.batch", "sweep", {"metadata": {"annotations": {names.SOFT_TIME_LIMIT: "1h"}}})
        await asyncio.sleep(5)
        assert [(each.gang.tenant, each.gang.soft_limit_s) for each in machine(cluster).placed_gangs] == [
            ("a", 3600)
        ] * 2
        cluster.delete("jobs.batch", "sweep")
        await asyncio.sleep(10)
        assert not len(machine(cluster).placed_gangs) and not invariants.records(cluster)

    scenarios.run(tmp_path, monkeypatch, play, fleet(3), tenants=True)


@pytest.mark.parametrize(("parallelism", "upgrade"), [(2, True), (3, True), (2, False)])
def test_a_job_that_was_a_gang_loses_no_pod(tmp_path, monkeypatch, parallelism, upgrade):
    """With the annotation, the Job is the gang that earlier releases made of it."""

    async def play(cluster):
        await submit(cluster, SWEEP | {"parallelism": parallelism}, annotations={names.MIN_MEMBER: str(parallelism)})
        assert invariants.records(cluster)["job-sweep"][0] == ("Running" if parallelism == 2 else "Rejected")
        if upgrade:
            await cluster.home.stop()
        cluster.patch("jobs.batch", "sweep", {"metadata": {"annotations": None}})
        if upgrade:
            await cluster.home.start(**cluster.settings)
        await asyncio.sleep(90)
        assert running_names(cluster) == ["sweep-0", "sweep-1"] and len(cluster.pods()) == parallelism
        assert len(machine(cluster).placed_gangs) == 2 and not invariants.records(cluster)

    scenarios.run(tmp_path, monkeypatch, play, fleet(2))


async def test_kueue_admits_a_sweep_that_does_not_fit_at_once(home):
    owner = await fake_kueue.job(home, "sweep", 8, priority=7)
    await home.api.patch("/apis/batch/v1/namespaces/default/jobs/sweep", {"spec": {"completions": 40}})
    await home.start()
    await fake_kueue.admit(home, "sweep", 8)
    await fake_kueue.state(home, "sweep", "Ready")
    await home.create(owner_objects.indexed("sweep-0", owner, 0))
    await home.bound("sweep-0")
    [held] = fake_kueue.shell(home).machine.placed_gangs
    assert (held.gang.name, held.gang.priority) == (identities.standalone("default", "sweep-0").key, 7)


@pytest.mark.parametrize(
    ("spec", "start_alone", "standalone"),
    [
        ({}, True, True),
        ({"template": {"metadata": {"annotations": {names.TIME_LIMIT: "1h"}}}}, True, False),
        ({"completions": 8}, False, False),
        ({"scheduling": {"schedulingPolicy": {"basic": {}}}}, True, True),
        ({"scheduling": {"schedulingPolicy": {"gang": {}}}}, False, False),
        ({"template": {"spec": {"schedulingGroup": {"podGroupName": "g"}}}}, False, False),
        ({"template": {"metadata": {"labels": {"scheduling.x-k8s.io/pod-group": "g"}}}}, False, False),
        ({"template": {"metadata": {"annotations": {"scheduling.k8s.io/group-name": "g"}}}}, False, False),
        ({"template": {"metadata": {"annotations": {well_known.KUEUE_REQUIRED: "rack"}}}}, False, False),
        ({"template": {"metadata": {"annotations": {well_known.KUEUE_UNCONSTRAINED: "true"}}}}, True, True),
        ({"template": {"metadata": {"annotations": {names.PREFERRED_LEVEL: "rack"}}}}, True, False),
    ],
)
def test_what_makes_a_sweep_a_gang(spec, start_alone, standalone):
    job = {"spec": SWEEP | spec}
    assert (independent_pods.start_alone(job), independent_pods.are_standalone(job)) == (start_alone, standalone)


def test_a_sweep_in_a_jobset_needs_one_pod_beside_the_other_roles():
    item = bodies.jobset({"server": bodies.role(1, 2), "trials": {"template": {"spec": bodies.job_spec(8, 40)}}})
    seen = bodies.Cluster(item).gang(*bodies.jobset_pods("server", [0], 2), *bodies.jobset_pods("trials", [0], 8))
    assert (seen.gang.min_pods_to_start, seen.gang.size) == (3, 10)


def test_a_pod_at_the_time_limit_fails_alone_and_not_as_a_disruption(tmp_path, monkeypatch):
    async def play(cluster):
        await submit(cluster, {"parallelism": 3})
        cluster.patch("pods", "sweep-0", {"metadata": {"finalizers": ["batch.kubernetes.io/job-tracking"]}})
        await asyncio.sleep(30)
        cluster.patch("pods", "sweep-1", {"status": {"phase": "Succeeded"}}, "status")
        await asyncio.sleep(40)
        assert not cluster.of("jobs.batch")[0].get("status", {}).get("conditions")
        [deleted] = [pod for pod in cluster.pods() if "deletionTimestamp" in pod["metadata"]]
        reasons = {each["type"]: each.get("reason") for each in deleted["status"]["conditions"]}
        assert reasons[names.EVICTED] == "TimeLimitExceeded" and names.DISRUPTED not in reasons
        assert "sweep-2" in running_names(cluster)

    scenarios.run(tmp_path, monkeypatch, play, fleet(2), time_limit="1m")
