"""Which owners survive the eviction of two running pods with a retry to spare."""

import pytest

from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, replacements
from scheduler.inputs.workloads.operators import jobsets, kubeflow, ray, ray_clusters

IGNORE = {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]}


class Owners(gang_specs.Objects):
    def __init__(self, by_kind):
        self.by_kind = by_kind

    def get(self, kind, namespace, name):
        return self.by_kind.get(kind)


def survives(api_version, labels, node="n0", **by_kind):
    """The first of the objects owns the pods."""
    owner = pods.Owner(api_version, next(iter(by_kind)), "train", "1")
    evicted = [pods.Pod("ml", name, name, "", labels, {}, owner, node=node) for name in "ab"]
    return replacements.retry_limit(evicted, Owners(by_kind), spare=1) is None


def fails_on(operator, *values):
    return {"action": "FailJob", "onExitCodes": {"operator": operator, "values": values}}


@pytest.mark.parametrize(
    ("spec", "rules", "status", "expected"),
    [
        ({"backoffLimit": 6}, [], {"failed": 3}, True),
        ({"backoffLimit": 6}, [], {"failed": 4}, False),
        ({"backoffLimit": 3}, [], {"uncountedTerminatedPods": {"failed": ["a"]}}, True),
        ({"backoffLimit": 3}, [], {"uncountedTerminatedPods": {"failed": ["c"]}}, False),
        ({"backoffLimitPerIndex": 2}, [], {}, True),
        ({"backoffLimitPerIndex": 1}, [], {}, False),
        ({"backoffLimitPerIndex": 9}, [IGNORE | {"action": "FailIndex"}], {}, False),
        ({"backoffLimit": 0}, [IGNORE, fails_on("NotIn", 42)], {}, True),
        ({"backoffLimit": 9}, [fails_on("NotIn", 42), IGNORE], {}, False),
        ({"backoffLimit": 9}, [fails_on("In", 137), IGNORE], {}, False),
        ({"backoffLimit": 9}, [fails_on("In", 1), IGNORE], {}, False),
        ({"backoffLimit": 0}, [fails_on("In", 42), IGNORE], {}, True),
    ],
)
def test_a_job(spec, rules, status, expected):
    job = {"spec": spec | {"podFailurePolicy": {"rules": rules}}, "status": status}
    assert survives("batch/v1", {}, Job=job) is expected


@pytest.mark.parametrize(
    ("restarts", "rule", "expected"),
    [
        (4, {}, True),
        (3, {}, False),
        (0, {"action": "RestartJobSetAndIgnoreMaxRestarts"}, True),
        (0, {"action": "RestartJobSetAndIgnoreMaxRestarts", "onJobFailureMessagePatterns": ["x"]}, False),
        (4, {"action": "FailJobSet", "onJobFailureReasons": ["PodFailurePolicy"]}, True),
        (4, {"action": "FailJobSet", "onJobFailureReasons": ["BackoffLimitExceeded"]}, False),
        (4, {"action": "FailJobSet", "targetReplicatedJobs": ["driver"]}, True),
        (4, {"action": "FailJobSet", "targetReplicatedJobs": ["workers"]}, False),
        (5, {"action": "RestartJob"}, True),
        (4, {"action": "RestartJob"}, False),
    ],
)
def test_a_jobset_that_has_restarted_twice(restarts, rule, expected):
    policy = {"maxRestarts": restarts, "rules": [rule] if rule else []}
    status = {"restartsCountTowardsMax": 1, "replicatedJobsStatus": [{"jobRestartsCountTowardsMax": [0, 1]}]}
    jobset = {"spec": {"failurePolicy": policy, "replicatedJobs": [{"replicas": 2}]}, "status": status}
    labels = {jobsets.NAME: "set", jobsets.REPLICATED_JOB: "workers"}
    assert survives("batch/v1", labels, Job={"spec": {"backoffLimit": 0}}, JobSet=jobset) is expected


@pytest.mark.parametrize(
    ("kind", "role", "policy", "limit", "node", "expected"),
    [
        ("PyTorchJob", "Worker", None, None, "n0", True),
        ("PyTorchJob", "Worker", None, 0, "n0", False),
        ("PyTorchJob", "Worker", "Never", 6, "n0", False),
        ("PyTorchJob", "Worker", "Never", 0, "", True),
        ("TFJob", "Worker", None, None, "n0", False),
        ("MPIJob", "Worker", "Never", 0, "n0", True),
        ("MPIJob", "Launcher", "Never", None, "n0", False),
    ],
)
def test_a_kubeflow_job(kind, role, policy, limit, node, expected):
    field = f"{kind.removesuffix('Job').lower()}ReplicaSpecs"
    job = {"spec": {field: {role: {"restartPolicy": policy}}, "runPolicy": {"backoffLimit": limit}}}
    assert survives("kubeflow.org/v1", {kubeflow.REPLICA_TYPE: role.lower()}, node, **{kind: job}) is expected


@pytest.mark.parametrize(
    ("above", "group", "expected"),
    [("RayJob", ray_clusters.HEAD, False), ("RayJob", "workers", True), ("RayService", ray_clusters.HEAD, True)],
)
def test_a_ray_cluster(above, group, expected):
    assert (
        survives("ray.io/v1", {ray.GROUP: group}, RayCluster={"metadata": {"labels": {ray.OWNER: above}}}) is expected
    )


def test_owners_that_muster_does_not_read():
    assert survives("apps/v1", {}, StatefulSet=None) and not survives("argoproj.io/v1alpha1", {}, Workflow=None)
