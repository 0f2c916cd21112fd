"""Which workloads may not survive an eviction, for every operator."""

import pytest

from scheduler.controller.messages import risk_messages
from scheduler.core.model import gangs, requests
from scheduler.core.model.eviction_risks import Risk
from scheduler.inputs.objects import kueue, pods
from scheduler.inputs.workloads import gang_specs, operators, recognition, survival, well_known
from scheduler.inputs.workloads.operators import jobs, jobsets, leader_worker_sets
from tests.support import operator_manifests as manifests

IGNORE = {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]}
FAIL = {"action": "FailJob", "onExitCodes": {"operator": "NotIn", "values": [42]}}
DEADLINE = {"activeDeadlineSeconds": 150}
REQUEST = requests.PodRequest(gpus=8)
GANG = gangs.Gang("ml/train", (gangs.Role("pods", 2, REQUEST),))


class Cluster(gang_specs.Objects):
    def __init__(self, *items, suspends=True, requeues=False):
        self.items = {(item["kind"], item["metadata"]["name"]): item for item in items}
        self.suspends, self.requeues = suspends, requeues

    def get(self, kind, namespace, name):
        return self.items.get((kind, name))

    def may_suspend(self):
        return self.suspends

    def is_requeued_by_kueue(self, uid):
        return self.requeues


def made(api_version, kind, spec, **metadata):
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": "train", **metadata}, "spec": spec}


def created_by(owner, item, **metadata):
    reference = {key: owner[key] for key in ("apiVersion", "kind")} | {"name": "train", "uid": "3", "controller": True}
    return item | {"metadata": item["metadata"] | {"ownerReferences": [reference], **metadata}}


def pod_of(item, labels=None, annotations=None, **fields):
    owner = pods.Owner(item["apiVersion"], item["kind"], item["metadata"]["name"], "1")
    return pods.Pod("ml", "pod", "2", "", labels or {}, annotations or {}, owner, **fields)


def risk_of(item, *others, **cluster):
    """Return the risk of an owner's pods, and check that it is the same before they exist."""
    objects = Cluster(item, *others, **cluster)
    is_jobset = item["kind"] == jobsets.KIND
    pod = pod_of(job() if is_jobset else item, {jobsets.NAME: "train"} if is_jobset else {})
    risk = survival.find_risk(GANG, [pod], objects)
    identity = operators.registry().workloads[item["kind"]].gang_identity_of_owner("ml", "train")
    foreseen, *_ = next(recognition.with_templates(identity, objects, lambda _: REQUEST))
    assert (foreseen.gang.eviction_risk, foreseen.gang.avoids_borrowing) == (risk, bool(risk))
    return risk


def job(labels=None, gpus=8, **spec):
    return made("batch/v1", "Job", spec | {"template": manifests.template(gpus)}, labels=labels or {})


def policy(*rules):
    return {"podFailurePolicy": {"rules": list(rules)}}


def role(name, after="", status="Ready", **spec):
    depends = {"dependsOn": [{"name": after, "status": status}]} if after else {}
    return {"name": name, "template": {"spec": job(**spec)["spec"]}, **depends}


def jobset(*roles, **spec):
    return made(jobsets.API, jobsets.KIND, {"replicatedJobs": list(roles), **spec})


@pytest.mark.parametrize(
    ("item", "risk"),
    [
        (job(), Risk.NONE),
        (job(parallelism=16, completions=16, backoffLimit=0), Risk.NONE),
        (job(parallelism=2, completions=9, completionMode="Indexed", backoffLimitPerIndex=0), Risk.NONE),
        (job(parallelism=2, completionMode="Indexed", successPolicy={"rules": [{"succeededCount": 1}]}), Risk.NONE),
        (job(parallelism=1), Risk.NONE),
        (job(parallelism=2), Risk.WORK_QUEUE),
        (job(**policy(FAIL)), Risk.FAILURE_RULE),
        (job(**policy(FAIL, IGNORE)), Risk.FAILURE_RULE),
        (job(**policy(IGNORE | {"action": "FailJob"})), Risk.FAILURE_RULE),
        (job(**policy(IGNORE, FAIL)), Risk.NONE),
        (
            job(**policy(IGNORE | {"onPodConditions": [{"type": jobs.DISRUPTED, "status": "False"}]}, FAIL)),
            Risk.FAILURE_RULE,
        ),
        (job(backoffLimitPerIndex=1, **policy(FAIL | {"action": "FailIndex"})), Risk.NONE),
        (job(**DEADLINE), Risk.DEADLINE),
        (job({kueue.MAX_RUN_TIME: "60"}), Risk.RUN_TIME),
        (job({jobs.PREFECT_FLOW_RUN: "1"}, backoffLimit=0), Risk.RESUBMITTED),
        (job({jobs.PREFECT_FLOW_RUN: "1"}, backoffLimit=1), Risk.NONE),
    ],
)
def test_a_job(item, risk):
    assert risk_of(item) is risk


@pytest.mark.parametrize(
    ("item", "survives"),
    [
        (job(), True),
        (job(backoffLimit=1), False),
        (job(parallelism=3, completions=3), True),
        (job(parallelism=4, completions=4), False),
        (job(parallelism=5, completions=99), True),
        (job(parallelism=6, completions=99), False),
        (job() | {"status": {"failed": 5}}, False),
        (job(parallelism=9, completions=9, backoffLimitPerIndex=2), True),
        (job(backoffLimitPerIndex=1), False),
        (job(backoffLimitPerIndex=9, **policy(FAIL | {"action": "FailIndex"})), False),
        (job(backoffLimit=0, **policy(IGNORE)), True),
        (jobset(role("a", backoffLimit=0)), False),
        (jobset(role("a", backoffLimit=0), failurePolicy={"maxRestarts": 2}), True),
    ],
)
def test_a_job_that_counts_evictions_needs_the_retries_for_one_and_for_a_crash(item, survives):
    assert risk_of(item, suspends=False) is (Risk.NONE if survives else Risk.JOB_RETRIES)


def test_the_retries_that_an_index_or_the_job_of_a_jobset_has_used_count():
    item = job(backoffLimitPerIndex=2)
    pod = pod_of(item, annotations={jobs.INDEX_FAILURES: "1"})
    assert survival.find_risk(GANG, [pod], Cluster(item, suspends=False)) is Risk.JOB_RETRIES
    child = created_by(parent := jobset(role("a")), job(), name="train-a-0")
    assert risk_of(parent, child, suspends=False) is Risk.NONE
    assert risk_of(parent, child | {"status": {"failed": 5}}, suspends=False) is Risk.JOB_RETRIES


@pytest.mark.parametrize(
    ("item", "risk"),
    [
        (jobset(role("a", parallelism=2, backoffLimit=0)), Risk.NONE),
        (jobset(role("a", parallelism=2, completionMode="NonIndexed")), Risk.WORK_QUEUE),
        (jobset(role("a", **policy(FAIL))), Risk.FAILURE_RULE),
        (jobset(role("a", **policy(FAIL)), failurePolicy={"maxRestarts": 2}), Risk.NONE),
        (
            jobset(role("a", **policy(FAIL)), failurePolicy={"maxRestarts": 9, "rules": [{"action": "FailJobSet"}]}),
            Risk.FAILURE_RULE,
        ),
        (jobset(role("a"), **DEADLINE), Risk.DEADLINE),
        (jobset(role("a", **DEADLINE)), Risk.DEADLINE),
        (jobset(role("download", gpus=0, **DEADLINE), role("a", "download", "Complete")), Risk.NONE),
        (jobset(role("a"), role("b", "a", "Complete")), Risk.NONE),
        (jobset(role("a"), role("launcher", "a", gpus=0)), Risk.NONE),
        (jobset(role("a"), role("b", "a")), Risk.STAGES),
        (jobset(role("a", **policy(IGNORE)), role("b", "a", **policy(IGNORE))), Risk.STAGES),
        (jobset(role("a"), role("b"), startupPolicy={"startupPolicyOrder": "InOrder"}), Risk.STAGES),
        (jobset(role("a"), role("b", "a"), failurePolicy={"maxRestarts": 2}), Risk.NONE),
    ],
)
def test_a_jobset(item, risk):
    assert risk_of(item) is risk


@pytest.mark.parametrize(("spec", "risk"), [({}, Risk.NONE), (DEADLINE, Risk.DEADLINE)])
def test_a_trainjob(spec, risk):
    trainjob = made("trainer.kubeflow.org/v1alpha1", "TrainJob", spec)
    assert risk_of(created_by(trainjob, jobset(role("node"))), trainjob) is risk


@pytest.mark.parametrize(
    ("kind", "restart_policy", "run_policy", "risk"),
    [
        ("PyTorchJob", None, {}, Risk.NONE),
        ("PyTorchJob", "Never", {}, Risk.RESTART_POLICY),
        ("PyTorchJob", "ExitCode", {}, Risk.RESTART_POLICY),
        ("PyTorchJob", None, {"backoffLimit": 0}, Risk.RUN_POLICY_RETRIES),
        ("PyTorchJob", None, DEADLINE, Risk.DEADLINE),
        ("TFJob", None, {}, Risk.RESTART_POLICY),
        ("TFJob", "ExitCode", {}, Risk.NONE),
        ("JAXJob", "OnFailure", {}, Risk.NONE),
        ("PaddleJob", None, {}, Risk.NONE),
        ("XGBoostJob", "OnFailure", {}, Risk.RESTART_POLICY),
        ("XGBoostJob", "ExitCode", {}, Risk.NONE),
    ],
)
def test_a_job_of_the_training_operator(kind, restart_policy, run_policy, risk):
    replicas = {"Worker": {"restartPolicy": restart_policy, "template": manifests.template(8)}}
    spec = {operators.registry().workloads[kind].replica_specs: replicas, "runPolicy": run_policy}
    assert risk_of(made("kubeflow.org/v1", kind, spec)) is risk


@pytest.mark.parametrize(
    ("run_policy", "more", "risk"),
    [
        ({}, {}, Risk.NONE),
        ({"backoffLimit": 0}, {}, Risk.RUN_POLICY_RETRIES),
        ({}, {"status": {"replicaStatuses": {"Launcher": {"failed": 5}}}}, Risk.RUN_POLICY_RETRIES),
        (DEADLINE, {}, Risk.DEADLINE),
        ({}, {"apiVersion": "kubeflow.org/v1"}, Risk.NOT_RECREATED),
    ],
)
def test_an_mpijob_also_by_the_pod_of_its_launcher(run_policy, more, risk):
    item = manifests.mpi_job("train", 2, runPolicy=run_policy) | more
    launcher = created_by(item, job(**run_policy), name="train-launcher")
    assert risk_of(item) is survival.find_risk(GANG, [pod_of(launcher)], Cluster(item, launcher)) is risk


@pytest.mark.parametrize(
    ("spec", "failed", "risk"),
    [
        ({}, 0, Risk.RAY_JOB_RETRIES),
        ({"backoffLimit": 1}, 0, Risk.NONE),
        ({"backoffLimit": 1}, 1, Risk.RAY_JOB_RETRIES),
        ({"backoffLimit": 1} | DEADLINE, 0, Risk.DEADLINE),
    ],
)
def test_a_rayjob_and_not_a_cluster_without_one(spec, failed, risk):
    ray_job = manifests.ray_job("train", **spec) | {"status": {"failed": failed}}
    cluster = manifests.ray_cluster("train", manifests.worker_group("gpus", 2))
    assert (risk_of(created_by(ray_job, cluster), ray_job, requeues=True), risk_of(cluster)) == (risk, Risk.NONE)


def test_a_leaderworkerset_without_restarts():
    item = made(leader_worker_sets.API, leader_worker_sets.KIND, {"leaderWorkerTemplate": {"maxGroupRestarts": 0}})
    pod = pod_of(made("apps/v1", "StatefulSet", {}), {leader_worker_sets.NAME: "train"})
    assert survival.find_risk(GANG, [pod], Cluster(item)) is Risk.NONE


@pytest.mark.parametrize(
    ("kind", "labels", "risk"),
    [
        ("StatefulSet", {}, Risk.NONE),
        ("StatefulSet", {"notebook-name": "lab"}, Risk.SESSION),
        ("StatefulSet", {"notebooks.kubeflow.org/workspace-name": "lab"}, Risk.SESSION),
        ("Sandbox", {}, Risk.SESSION),
        ("Sandbox", {well_known.SANDBOX_POOL: "1"}, Risk.NONE),
    ],
)
def test_pods_whose_state_is_in_memory(kind, labels, risk):
    pod = pod_of(made("apps/v1", kind, {}), labels, restarts=True)
    assert survival.find_risk(GANG, [pod], Cluster()) is risk


@pytest.mark.parametrize(
    ("item", "risk"),
    [
        (job(**DEADLINE), Risk.NONE),
        (jobset(role("a"), **DEADLINE), Risk.NONE),
        (manifests.pytorch_job("train", 2, runPolicy=DEADLINE), Risk.NONE),
        (job(parallelism=2, completions=9, **DEADLINE), Risk.DEADLINE),
        (jobset(role("a"), role("b", "a"), failurePolicy={"maxRestarts": 2}, **DEADLINE), Risk.DEADLINE),
        (job({kueue.MAX_RUN_TIME: "60"}), Risk.RUN_TIME),
    ],
)
def test_kueue_stops_the_deadline_only_of_a_job_that_is_evicted_whole(item, risk):
    assert risk_of(item, requeues=True) is risk


def test_the_deadline_of_an_elastic_gang_runs_on_behind_kueue():
    elastic, item = gangs.Gang(GANG.name, GANG.roles, min_member=1), job(**DEADLINE)
    assert survival.find_risk(elastic, [pod_of(item)], Cluster(item, requeues=True)) is Risk.DEADLINE


def test_every_risk_has_advice():
    assert risk_messages.ADVICE.keys() == set(Risk) - {Risk.NONE}
