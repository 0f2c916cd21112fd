"""A gang recovers from a dead node by itself, and Muster removes no pod that may be needed where it is."""

import pytest

from scheduler.inputs.objects import node_selection
from tests.controller.writer import crashes
from tests.scenarios.differential import cases, node_pools, service_controllers, sites
from tests.scenarios.differential.node_pools import name_of
from tests.support import custom_resources, mock_clusters, owner_objects
from tests.support.permissions import without_suspension  # noqa: F401  a fixture

LONG_AGO = "2020-01-01T00:00:00Z"
SETTINGS = {"force_delete": "all"}
UNREACHABLE = mock_clusters.UNREACHABLE | {"operator": "Exists"}
NOT_READY = UNREACHABLE | {"key": "node.kubernetes.io/not-ready"}
OUT_OF_SERVICE = {"key": "node.kubernetes.io/out-of-service", "value": "nodeshutdown", "effect": "NoExecute"}
DEFAULTS = [each | {"tolerationSeconds": 300} for each in (NOT_READY, UNREACHABLE)]

pytestmark = [pytest.mark.regression, pytest.mark.slow]


def run(play, nodes="aaa", **settings):
    sites.run(play, nodes, **SETTINGS | settings)


def kill(site, pod):
    """Let the node of a pod fall silent, and return its name."""
    site.cluster.ready(pod["spec"]["nodeName"], False)
    return pod["spec"]["nodeName"]


def exists(site, pod):
    return any(each["metadata"]["uid"] == pod["metadata"]["uid"] for each in site.cluster.pods())


def status(site, name="job-train"):
    return site.cluster.get(mock_clusters.RECORDS, name)["status"]


def tolerate(site, pod, tolerations):
    changed = {"metadata": dict(pod["metadata"]), "spec": pod["spec"] | {"tolerations": tolerations}}
    site.cluster.store.put("pods", pod | changed)


async def recovers(site, job, lost, within_s=10):
    """Check that all pods of a job soon run on other nodes than that of the `lost` pod, and that it has used no retry."""
    await site.wait(within_s)
    nodes = [pod["spec"]["nodeName"] for pod in job.running()]
    assert len(nodes) == sum(job.workload.stages) and lost["spec"]["nodeName"] not in nodes
    assert not exists(site, lost) and not any(each.failures for each in job.jobs)


@pytest.mark.parametrize("has_policy", [True, False])
def test_a_job_without_retries_runs_again_and_completes(has_policy):
    async def play(site):
        job = await site.train("train", 2, 8, retries=0, ignores_disruptions=has_policy, run_s=100)
        stays, lost = job.running()
        tolerate(site, lost, DEFAULTS)
        node = kill(site, lost)
        await site.wait(26)
        assert exists(site, lost)
        assert "unless the node returns, Muster will remove the pod at" in status(site)["message"]
        await recovers(site, job, lost)
        assert exists(site, stays) and status(site).get("reason") != "Unhealthy"
        [message] = set(site.events("PodsReplaced", "train"))
        assert f"node {node} is unreachable" in message
        await site.wait(100)
        assert job.end == "Completed"

    run(play)


@pytest.mark.usefixtures("without_suspension")
def test_it_needs_no_permission_for_jobs():
    async def play(site):
        job = await site.train("train", 2, 8, retries=0)
        kill(site, lost := job.running()[0])
        await recovers(site, job, lost, 40)

    run(play)


def test_a_gang_whose_domain_has_no_spare_node_restarts_in_another():
    async def play(site):
        job = await site.train("train", 2, 8, retries=0, topology=cases.IN_A_ZONE)
        kill(site, lost := job.running()[0])
        await recovers(site, job, lost, 70)

    run(play, "aabb")


def test_a_gang_at_its_quota_gets_its_replacement():
    async def play(site):
        site.quota(16)
        job = await site.train("train", 2, 8, retries=0)
        later = await site.train("later", 1, 8)
        kill(site, lost := job.running()[0])
        await recovers(site, job, lost, 40)
        assert not later.running()

    run(play)


def test_a_gang_that_is_preempted_meanwhile_does_not_hang():
    async def play(site):
        job = await site.train("train", 2, 8, retries=0, ignores_disruptions=True)
        kill(site, lost := job.running()[0])
        urgent = site.add_job(cases.Workload("urgent", (2,), priority=9, run_s=20))
        await recovers(site, job, lost, 120)
        assert urgent.end == "Completed"

    run(play)


@pytest.mark.parametrize("finalizers", [[], ["example.com/keep"]])
def test_the_last_pod_of_a_deleted_job_is_ended(finalizers):
    async def play(site):
        job = await site.train("train", 2, 8)
        lost, other = job.running()
        kill(site, lost)
        job.end = "Deleted"
        site.cluster.delete("jobs.batch", "train")
        for pod, kept in ((lost, finalizers), (other, None)):
            site.cluster.patch("pods", name_of(pod), {"metadata": {"finalizers": kept}})
            site.cluster.delete("pods", name_of(pod))
        await site.wait(40)
        assert [pod["status"]["phase"] for pod in site.cluster.pods("train")] == ["Failed"] * len(finalizers)

    run(play)


def test_a_jobset_is_rid_of_its_last_pod_although_that_has_no_gpu():
    async def play(site):
        await site.cluster.home.stop()
        await custom_resources.install(site.cluster.home, "jobset.x-k8s.io/v1alpha2", "JobSet")
        await site.cluster.home.start(**SETTINGS)
        job = site.add_job(cases.Workload("train", (1, 1), run_s=900))
        await site.wait(20)
        leader = job.running()[0]
        container = {"name": "main", "image": "pause"}
        for name, labels in (("launcher", leader["metadata"]["labels"]), ("bystander", {"gang": "none"})):
            owners = leader["metadata"]["ownerReferences"] * (name == "launcher")
            metadata = {"name": name, "labels": labels, "ownerReferences": owners}
            site.cluster.create("pods", {"metadata": metadata, "spec": {"nodeName": "a2", "containers": [container]}})
        assert "a2" not in [pod["spec"]["nodeName"] for pod in job.running()]
        site.cluster.ready("a2", False)
        job.stopped = True
        for each in job.jobs:
            each.stop()
        for name in ("launcher", "bystander"):
            site.cluster.delete("pods", name)
        await site.wait(40)
        assert site.cluster.get(owner_objects.JOBSETS, "train")
        assert list(map(name_of, site.cluster.pods())) == ["bystander"]

    run(play)


def test_a_node_that_returns_in_time_keeps_its_pod_and_the_wait_starts_again():
    async def play(site):
        job = await site.train("train", 2, 8)
        for _ in range(2):
            node = kill(site, lost := job.running()[0])
            await site.wait(24)
            site.cluster.ready(node, True)
            await site.wait(2)
        await site.wait(60)
        assert exists(site, lost) and not job.jobs[0].has_lost_pods and status(site).get("reason") != "Unhealthy"

    run(play)


def test_a_removal_that_is_delayed_until_the_node_has_returned_spares_the_pod():
    async def play(site):
        job = await site.train("train", 2, 8)
        node = kill(site, lost := job.running()[0])
        await site.wait(26)
        site.cluster.failing += [500] * 10_000
        await site.wait(20)
        site.cluster.ready(node, True)
        await site.wait(120)
        site.cluster.failing.clear()
        await site.wait(60)
        assert exists(site, lost) and not job.jobs[0].has_lost_pods
        kill(site, lost)
        await recovers(site, job, lost, 40)

    run(play)


def test_a_new_leader_keeps_the_deadline():
    async def play(site):
        job = await site.train("train", 2, 8, retries=0)
        kill(site, lost := job.running()[0])
        await site.wait(20)
        await site.cluster.restart()
        await site.wait(6)
        assert exists(site, lost)
        await recovers(site, job, lost)

    run(play)


@pytest.mark.parametrize("returns", [False, True])
def test_a_new_leader_completes_a_removal(returns):
    async def play(site):
        job = await site.train("train", 2, 8, retries=0, run_s=100)
        await site.cluster.home.stop()
        node = kill(site, lost := job.running()[0])
        await crashes.killed(site.cluster.home, "pod-untracked", **SETTINGS)
        if returns:
            site.cluster.ready(node, True)
        await site.cluster.home.start(**SETTINGS)
        await site.wait(4)
        assert exists(site, lost) is returns, "a kubelet that has returned gets the time to stop the pod"
        await site.wait(160)
        assert not exists(site, lost) and job.end == "Completed"

    run(play)


@pytest.mark.parametrize("seconds", [10, 200])
def test_the_pod_is_removed_just_before_its_own_toleration_ends(seconds):
    async def play(site):
        job = await site.train("train", 2, 8, retries=0)
        tolerate(site, lost := job.running()[0], [UNREACHABLE | {"tolerationSeconds": seconds}])
        kill(site, lost)
        await site.wait(seconds - 5)
        assert exists(site, lost) and "its own toleration" in status(site)["message"]
        await site.wait(4)
        assert not exists(site, lost)
        await recovers(site, job, lost)

    run(play)


@pytest.mark.parametrize(
    ("tolerations", "seconds"),
    [
        ([], None),
        (DEFAULTS, None),
        ([{"key": "nvidia.com/gpu", "operator": "Exists"}, *DEFAULTS], None),
        ([NOT_READY | {"tolerationSeconds": 900}, DEFAULTS[1]], None),
        (DEFAULTS[::-1], 300),
        ([UNREACHABLE | {"tolerationSeconds": 0}], 0),
        ([{"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300}], 300),
        ([UNREACHABLE | {"tolerationSeconds": 900}, UNREACHABLE | {"tolerationSeconds": 60}], 900),
        ([{"operator": "Exists"}], float("inf")),
        ([{"operator": "Exists", "effect": "NoSchedule"}, *DEFAULTS], None),
    ],
)
def test_the_default_toleration_is_not_the_pods_own(tolerations, seconds):
    assert node_selection.tolerates_unreachable_s(tolerations) == seconds


def test_a_statefulset_and_a_pod_that_tolerates_for_ever_are_spared():
    async def play(site):
        stateful = await site.serve("store", 1, 8, strategy=service_controllers.STATEFUL)
        plain = await site.serve("chat", 1, 8)
        job = await site.train("train", 1, 8)
        tolerate(site, job.running()[0], [{"operator": "Exists"}])
        every = [*stateful.ready(), *job.running(), *plain.ready()]
        for pod in every:
            kill(site, pod)
        await site.wait(400)
        assert [exists(site, pod) for pod in every] == [True, True, False]

    run(play, "aaaaaa")


@pytest.mark.parametrize("is_tainted_unreachable", [True, False])
def test_a_pod_that_tolerates_everything_is_removed_once_its_node_is_out_of_service(is_tainted_unreachable):
    async def play(site):
        job = await site.train("train", 2, 8, retries=0)
        tolerate(site, lost := job.running()[0], [{"operator": "Exists"}])
        node = kill(site, lost)
        site.cluster.taint(node, mock_clusters.UNREACHABLE | {"timeAdded": LONG_AGO}, is_tainted_unreachable)
        await site.wait(40)
        assert exists(site, lost) and status(site)["message"].endswith("out-of-service=nodeshutdown:NoExecute")
        site.cluster.taint(node, OUT_OF_SERVICE, True)
        await recovers(site, job, lost)

    run(play)


@pytest.mark.parametrize(
    ("toleration", "needs_deletion"), [({"operator": "Exists"}, True), (OUT_OF_SERVICE, True), (UNREACHABLE, False)]
)
def test_with_the_setting_off_a_pod_that_outlasts_the_taint_has_to_be_deleted_too(toleration, needs_deletion):
    async def play(site):
        job = await site.train("train", 2, 8)
        tolerate(site, lost := job.running()[0], [toleration])
        node = kill(site, lost)
        deletion = f"kubectl delete pod -n default {name_of(lost)}"
        await site.wait(20)
        assert status(site)["message"].endswith(f":NoExecute && {deletion}" if needs_deletion else ":NoExecute")
        site.cluster.taint(node, OUT_OF_SERVICE, True)
        await site.wait(20)
        assert exists(site, lost) and status(site)["message"].endswith(f"run: {deletion}") is needs_deletion

    run(play, dead_node_after="0")


def test_on_a_node_that_reports_a_fault_the_pod_stays_and_the_status_names_the_wait_and_the_remedy():
    async def play(site):
        job = await site.train("train", 2, 8, ignores_disruptions=True)
        node = (stranded := job.running()[0])["spec"]["nodeName"]
        site.cluster.patch("nodes", node, {"status": {"conditions": [{"type": "Ready", "status": "False"}]}}, "status")
        site.cluster.taint(node, {"key": NOT_READY["key"], "effect": "NoExecute", "timeAdded": LONG_AGO}, True)
        await site.wait(60)
        message = status(site)["message"]
        assert "waiting for the node to recover" in message and f"kubectl describe node {node}" in message
        site.cluster.taint(node, OUT_OF_SERVICE, True)
        await site.wait(20)
        assert exists(site, stranded), "its kubelet still reports"

    run(play)


def test_a_pod_without_a_controller_is_removed_only_after_kubernetes_has_evicted_it():
    async def play(site):
        site.cluster.submit(mock_clusters.Gang("task", "bare", 1, 8, resource=mock_clusters.GPU))
        await site.wait(10)
        kill(site, lost := site.cluster.pods("task")[0])
        await site.wait(290)
        assert exists(site, lost)
        await site.wait(20)
        assert not exists(site, lost)

    run(play)


@pytest.mark.parametrize("returns", [True, False])
def test_when_most_nodes_of_a_zone_fall_silent_it_removes_only_what_kubernetes_has_evicted(returns):
    async def play(site):
        job = await site.train("train", 4, 8, ignores_disruptions=True, topology=cases.IN_A_ZONE)
        await site.wait(600)
        every = job.running()
        nodes = [kill(site, pod) for pod in every]
        for node in nodes[2:]:  # Kubernetes stops tainting, and keeps the taints of the first nodes.
            site.cluster.taint(node, mock_clusters.UNREACHABLE, False)
        await site.wait(200)
        assert "many nodes are not ready" in status(site)["message"]
        for node in reversed(nodes) if returns else ():
            site.cluster.ready(node, True)
            await site.wait(10)
        await site.wait(110)
        assert [exists(site, pod) for pod in every] == [returns, returns, True, True]

    run(play, "aaaabbb")


def test_with_the_setting_off_the_status_names_the_wait_and_the_remedy():
    async def play(site):
        job = await site.train("train", 2, 8, ignores_disruptions=True)
        survivor, lost = job.running()
        site.cluster.patch("pods", name_of(survivor), {"status": {"phase": "Failed"}}, "status")
        node = kill(site, lost)
        for wait_s in (60, 270, 300):
            await site.wait(wait_s)
            message = status(site)["message"]
            assert status(site)["reason"] and node in message and "--dead-node-after" in message, message
            assert "node.kubernetes.io/out-of-service" in message
        assert node_pools.pods_on(site.cluster, node)

    run(play, dead_node_after="0")
