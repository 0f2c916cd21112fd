"""By default, Muster starts no second copy of a pod that Kubernetes would not start, unless the node is known to be off."""

import pytest

from scheduler.core.model import names
from tests.scenarios.differential import cases, service_controllers, sites
from tests.scenarios.differential.node_pools import name_of
from tests.support import custom_resources, mock_clusters

KUEUE = "kueue.x-k8s.io/safe-to-forcefully-delete"
SHUTDOWN = {"key": "node.cloudprovider.kubernetes.io/shutdown", "effect": "NoSchedule"}
OUT_OF_SERVICE = {"key": "node.kubernetes.io/out-of-service", "value": "nodeshutdown", "effect": "NoExecute"}
POLICY = {"ignores_disruptions": True}

pytestmark = [pytest.mark.regression, pytest.mark.slow]


def exists(site, pod):
    return any(each["metadata"]["uid"] == pod["metadata"]["uid"] for each in site.cluster.pods())


async def is_removed(site, pod, notes=None):
    """Annotate a pod, let its node fall silent, and return whether the pod is gone after the timeout."""
    site.cluster.patch("pods", name_of(pod), {"metadata": {"annotations": notes or {}}})
    site.cluster.ready(pod["spec"]["nodeName"], False)
    await site.wait(40)
    return not exists(site, pod)


@pytest.mark.parametrize(
    ("job", "of_pod", "force_delete", "removed"),
    [
        ({}, {}, "safe", True),
        ({"retries": 0}, {}, "safe", False),
        (POLICY, {}, "safe", False),
        (POLICY, {}, "all", True),
        (POLICY | {"annotations": {names.SAFE_TO_FORCE_DELETE: "true"}}, {}, "safe", True),
        (POLICY | {"annotations": {names.SAFE_TO_FORCE_DELETE: "false"}}, {KUEUE: "true"}, "all", False),
        (
            POLICY | {"annotations": {names.SAFE_TO_FORCE_DELETE: "false"}},
            {names.SAFE_TO_FORCE_DELETE: "true"},
            "safe",
            True,
        ),
        (POLICY | {"annotations": {names.RESUMABLE: "true", names.REPLACE_UNHEALTHY: "true"}}, {}, "safe", False),
        (POLICY, {KUEUE: "true"}, "safe", True),
        (POLICY, {KUEUE: "false"}, "safe", False),
        (POLICY, {names.SAFE_TO_FORCE_DELETE: "yes"}, "all", False),
    ],
)
def test_which_pods_of_jobs_are_removed_from_a_silent_node(job, of_pod, force_delete, removed):
    async def play(site):
        made = await site.train("train", 2, 8, **job)
        assert await is_removed(site, made.running()[0], of_pod) is removed
        await site.wait(6)
        assert len(made.running()) == 2

    sites.run(play, "aaa", force_delete=force_delete)


def test_a_replacement_policy_alone_forbids_a_second_copy():
    async def play(site):
        job = await site.train("train", 2, 8)
        site.cluster.patch("jobs.batch", "train", {"spec": {"podReplacementPolicy": "Failed"}})
        assert not await is_removed(site, job.running()[0])

    sites.run(play, "aaa")


@pytest.mark.parametrize(
    ("retries", "conditions"),
    [(0, []), (6, [{"type": "FailureTarget", "status": "True", "reason": "DeadlineExceeded"}])],
)
def test_a_failing_job_keeps_its_terminating_pod_which_stops_a_jobset_from_restarting(retries, conditions):
    async def play(site):
        job = await site.train("train", 2, 8, retries=retries)
        pod = job.running()[0]
        site.jobs.clear()
        site.cluster.ready(pod["spec"]["nodeName"], False)
        site.cluster.patch("jobs.batch", "train", {"status": {"conditions": conditions}}, "status")
        job.jobs[0].stop()
        await site.wait(60)
        assert exists(site, pod)

    sites.run(play, "aaa")


@pytest.mark.parametrize("value", ["true", "false"])
def test_the_annotation_of_a_jobset_applies_to_the_pods_of_every_stage(value):
    async def play(site):
        await site.cluster.home.stop()
        await custom_resources.install(site.cluster.home, "jobset.x-k8s.io/v1alpha2", "JobSet")
        await site.cluster.home.start()
        job = site.add_job(
            cases.Workload("train", (1, 1), run_s=900, annotations={names.SAFE_TO_FORCE_DELETE: value}, **POLICY)
        )
        await site.wait(20)
        assert await is_removed(site, job.running()[1]) is (value == "true")

    sites.run(play, "aaa")


@pytest.mark.parametrize(
    ("is_stateful", "notes", "removed"), [(False, {}, True), (True, {}, False), (True, {KUEUE: "true"}, True)]
)
def test_which_replicas_are_removed_from_a_silent_node(is_stateful, notes, removed):
    async def play(site):
        service = await site.serve("chat", 1, 8, **{"strategy": service_controllers.STATEFUL} if is_stateful else {})
        assert await is_removed(site, service.ready()[0], notes) is removed

    sites.run(play, "aaa")


@pytest.mark.parametrize(
    ("strategy", "notes", "removed"),
    [
        (service_controllers.STATEFUL, {names.SAFE_TO_FORCE_DELETE: "true"}, True),
        (service_controllers.STATEFUL, {KUEUE: "true"}, True),
        (service_controllers.ROLLING, {names.SAFE_TO_FORCE_DELETE: "false"}, False),
    ],
)
def test_the_annotation_of_a_service_applies_to_its_replicas(strategy, notes, removed):
    async def play(site):
        service = await site.serve("chat", 1, 8, strategy=strategy, annotations=notes)
        assert await is_removed(site, service.ready()[0]) is removed

    sites.run(play, "aaa")


@pytest.mark.parametrize("taint", [SHUTDOWN, OUT_OF_SERVICE, None], ids=["shutdown", "out-of-service", "deleted"])
def test_the_pods_of_a_node_that_is_off_are_replaced_at_once_without_consent(taint):
    async def play(site):
        store = await site.serve("store", 1, 8, strategy=service_controllers.STATEFUL)
        job = await site.train("train", 2, 8, retries=0, **POLICY)
        lost = [store.ready()[0], job.running()[0]]
        nodes = [pod["spec"]["nodeName"] for pod in lost]
        for node in nodes:
            site.cluster.ready(node, False)
        await site.wait(2)
        for node in nodes:
            site.cluster.taint(node, taint, True) if taint else site.cluster.delete("nodes", node)
        await site.wait(2)
        assert not any(exists(site, pod) for pod in lost)
        await site.wait(12)
        assert len(job.running()) == 2 and store.ready() and not job.jobs[0].failures

    sites.run(play, "aaaaaa")


def test_a_shutdown_taint_on_a_node_that_still_reports_is_no_evidence():
    async def play(site):
        job = await site.train("train", 2, 8)
        site.cluster.taint((pod := job.running()[0])["spec"]["nodeName"], SHUTDOWN, True)
        await site.wait(60)
        assert exists(site, pod)

    sites.run(play, "aaa")


def with_volume(site, name, mode, **more):
    """Add a Job of one pod with a bound CSI volume."""
    spec = {"accessModes": [mode], "capacity": {"storage": "1Gi"}, "csi": {"driver": "disk", "volumeHandle": "1"}}
    site.cluster.create("persistentvolumes", {"metadata": {"name": "pv-1"}, "spec": spec | more})
    metadata = {"name": "data", "annotations": {"pv.kubernetes.io/bind-completed": "yes"}}
    site.cluster.create(
        "persistentvolumeclaims", {"metadata": metadata, "spec": {"accessModes": [mode], "volumeName": "pv-1"}}
    )
    site.cluster.patch("persistentvolumeclaims", "data", {"status": {"phase": "Bound"}}, "status")
    job = site.add_job(cases.Workload(name, (1,), run_s=900))
    plain = job._spec(0)
    plain["template"]["spec"]["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    job._spec = lambda _: plain
    return job


def test_a_pod_whose_volume_is_local_to_its_node_has_no_other_place():
    async def play(site):
        term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["a1"]}]}
        job = with_volume(site, "train", "ReadWriteOnce", nodeAffinity={"required": {"nodeSelectorTerms": [term]}})
        await site.wait(10)
        assert not await is_removed(site, job.running()[0], {KUEUE: "true"})

    sites.run(play, "aaa")


@pytest.mark.parametrize("mode", ["ReadWriteOnce", "ReadWriteOncePod", "ReadWriteMany"])
def test_a_pod_whose_replacement_would_wait_for_its_volume_needs_consent(mode):
    async def play(site):
        job = with_volume(site, "train", mode)
        await site.wait(10)
        assert await is_removed(site, job.running()[0]) is (mode == "ReadWriteMany")

    sites.run(play, "aaa")


@pytest.mark.parametrize("mode", ["ReadWriteOnce", "ReadWriteMany"])
def test_the_status_names_a_volume_that_is_still_attached_to_the_dead_node(mode, monkeypatch):
    def message(site):
        return site.cluster.get(mock_clusters.RECORDS, "job-train")["status"].get("message") or ""

    async def play(site):
        job = with_volume(site, "train", mode)
        await site.wait(10)
        node = (lost := job.running()[0])["spec"]["nodeName"]
        spec = {"attacher": "disk", "nodeName": node, "source": {"persistentVolumeName": "pv-1"}}
        site.cluster.create("volumeattachments.storage.k8s.io", {"metadata": {"name": "one"}, "spec": spec})
        monkeypatch.setattr(site.cluster, "control", lambda: None)  # No kubelet can start the replacement.
        assert await is_removed(site, lost, {KUEUE: "true"})
        await site.wait(20)
        remedy = f"kubectl taint node {node} node.kubernetes.io/out-of-service"
        assert ("PersistentVolumeClaim data" in message(site) and remedy in message(site)) is (mode == "ReadWriteOnce")
        site.cluster.delete("volumeattachments.storage.k8s.io", "one")
        await site.wait(20)
        assert "PersistentVolumeClaim" not in message(site)

    sites.run(play, "aaa")
