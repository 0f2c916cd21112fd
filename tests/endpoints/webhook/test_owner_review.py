"""What whoever applies a Job or a JobSet reads about its annotations."""

from typing import Any

import pytest

from scheduler.controller.messages import risk_messages
from scheduler.core.model import names
from scheduler.core.model.eviction_risks import Risk
from scheduler.endpoints.webhook import owner_review
from tests.endpoints.webhook import reviews
from tests.endpoints.webhook.reviews import UID, asked_of_owner
from tests.support import operator_manifests

SLIP = {"muster.dev/requierd-level": "rack"}
MEANT = f"did you mean {names.REQUIRED_LEVEL}?"
HALF = {names.SEGMENT_SIZE: "4"}
IGNORED = {"rules": [{"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]}]}


def template(notes: dict[str, str], **metadata: Any) -> dict[str, Any]:
    spec = {"containers": [{"name": "main"}], "resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": "gpu"}]}
    return {"metadata": {"annotations": notes, **metadata}, "spec": spec}


def job(notes: dict[str, str], own: dict[str, str] | None = None, **metadata: Any) -> dict[str, Any]:
    spec = {"template": template(notes), "podFailurePolicy": IGNORED}
    return {"metadata": {"name": "train", "annotations": own, **metadata}, "spec": spec}


def jobset(notes: dict[str, str], between: dict[str, str] | None = None) -> dict[str, Any]:
    inner = {"metadata": {"annotations": between}, "spec": {"template": template(notes), "podFailurePolicy": IGNORED}}
    return {"metadata": {"name": "train"}, "spec": {"replicatedJobs": [{"name": "w", "template": inner}]}}


def workers(notes: dict[str, str]) -> dict[str, Any]:
    part = {"leaderTemplate": template({}), "workerTemplate": template(notes), "size": 4}
    return {"metadata": {"name": "train"}, "spec": {"leaderWorkerTemplate": part}}


@pytest.mark.parametrize(
    ("kind", "obj"),
    [
        ("Job", job(SLIP)),
        ("Job", job({}, SLIP)),
        ("JobSet", jobset(SLIP)),
        ("JobSet", jobset({}, SLIP)),
        ("LeaderWorkerSet", workers(SLIP)),
        ("CronJob", {"metadata": {"name": "c"}, "spec": {"jobTemplate": job(SLIP)}}),
    ],
)
def test_a_misspelt_annotation_is_refused_with_the_one_that_was_meant(kind: str, obj: dict[str, Any]) -> None:
    reply = asked_of_owner(kind, obj)
    assert not reply["allowed"] and reply["status"]["message"].count(MEANT) == 1
    changed = asked_of_owner(kind, obj, operation="UPDATE")
    assert changed["allowed"] and len(changed["warnings"]) == 1 and MEANT in changed["warnings"][0]


def test_somebody_elses_notes_are_only_warned_of() -> None:
    reply = asked_of_owner("Job", job({"muster.dev/colour": "red"}))
    assert reply["allowed"] and reply["warnings"] == ["annotation muster.dev/colour is not read by Muster"]


@pytest.mark.parametrize(
    ("label", "meant"),
    [("muster.dev/tennant", "the label muster.dev/tenant"), (names.MIN_MEMBER, f"the annotation {names.MIN_MEMBER}")],
)
def test_a_label_that_nobody_reads_is_refused_too(label: str, meant: str) -> None:
    obj = job({})
    obj["spec"]["template"]["metadata"]["labels"] = {label: "2"}
    assert f"did you mean {meant}?" in asked_of_owner("Job", obj)["status"]["message"]
    obj["spec"]["template"]["metadata"]["labels"] = {names.TENANT: "a", names.GANG: "b", "muster.dev/rack": "r1"}
    assert "warnings" not in asked_of_owner("Job", obj)


def test_a_place_for_pods_without_devices_is_refused_in_words() -> None:
    level = {names.REQUIRED_LEVEL: "rack"}
    obj = job({}, level)
    spec = obj["spec"]["template"]["spec"]
    assert asked_of_owner("Job", obj)["allowed"]
    del spec["resourceClaims"]
    assert "Muster only places pods that request GPUs" in asked_of_owner("Job", obj)["status"]["message"]
    spec["containers"][0]["resources"] = {"limits": {"muster.dev/gpu": "1"}}
    assert asked_of_owner("Job", obj)["allowed"]
    driver = jobset(level)
    driver["spec"]["replicatedJobs"].append({"name": "driver", "template": {"spec": {"template": template({})}}})
    del driver["spec"]["replicatedJobs"][1]["template"]["spec"]["template"]["spec"]["resourceClaims"]
    assert asked_of_owner("JobSet", driver)["allowed"]


@pytest.mark.parametrize(
    ("kind", "obj"), [("Job", job(HALF)), ("JobSet", jobset(HALF)), ("LeaderWorkerSet", workers(HALF))]
)
def test_a_contradiction_is_refused_when_the_object_is_applied(kind: str, obj: dict[str, Any]) -> None:
    reply = asked_of_owner(kind, obj)
    assert not reply["allowed"]
    assert f"{kind} ml/train, spec." in reply["status"]["message"] and names.SEGMENT_LEVEL in reply["status"]["message"]


def test_object_and_template_complete_each_other() -> None:
    level = {names.SEGMENT_LEVEL: "rack"}
    assert "warnings" not in asked_of_owner("Job", job(HALF, level))
    assert "warnings" not in asked_of_owner("JobSet", jobset(HALF, level))
    labelled = job({names.GANG_SIZE: "2"})
    labelled["spec"]["template"]["metadata"]["labels"] = {names.GANG_NAME: "ring"}
    assert asked_of_owner("Job", labelled)["allowed"]


def test_what_exists_or_is_made_by_a_controller_is_never_refused() -> None:
    owner = {"kind": "JobSet", "name": "s", "controller": True}
    for reply in (
        asked_of_owner("Job", job(HALF), operation="UPDATE"),
        asked_of_owner("Job", job(HALF, ownerReferences=[owner])),
    ):
        assert reply["allowed"] and names.SEGMENT_LEVEL in reply["warnings"][0]


def test_objects_without_our_annotations_pass_in_silence() -> None:
    assert asked_of_owner("Job", job({"app": "x"})) == {"uid": UID, "allowed": True}


@pytest.mark.parametrize("kind", ["Job", "JobSet", "CronJob"])
def test_who_creates_a_job_reads_what_keeps_an_eviction_from_ending_it(kind: str) -> None:
    spec = {"completionMode": "Indexed", "parallelism": 4, "template": template({})}
    inner: dict[str, Any] = {"metadata": {"name": "train"}, "spec": spec}
    objects = {
        "Job": inner,
        "CronJob": {"metadata": {"name": "c"}, "spec": {"jobTemplate": inner}},
        "JobSet": {"metadata": {"name": "s"}, "spec": {"replicatedJobs": [{"name": "w", "template": inner}]}},
    }
    text = " ".join(asked_of_owner(kind, objects[kind])["warnings"])
    assert "onPodConditions: [{type: DisruptionTarget}]}] and restartPolicy: Never" in text
    assert "warnings" not in asked_of_owner(kind, objects[kind], operation="UPDATE"), "the fields can't be changed"
    assert "warnings" not in asked_of_owner("Deployment", inner)
    del spec["template"]["spec"]["resourceClaims"]
    assert "warnings" not in asked_of_owner(kind, objects[kind])


@pytest.mark.parametrize(
    ("kind", "on_pods", "warned"), [("Deployment", False, 4), ("Deployment", True, 0), ("Job", False, 0)]
)
def test_marks_for_kai_that_would_not_reach_the_scheduler_are_warned_of(kind: str, on_pods: bool, warned: int) -> None:
    labels = {"kai.scheduler/queue": "q", "kai.scheduler/preemptibility": "non-preemptible"}
    labels |= {"kai.scheduler/preemption-delay": "5m", "kai.scheduler/staleness-grace-period": "5m"}
    item = job({}, labels=labels)
    item["spec"]["template"]["metadata"]["labels"] = labels if on_pods else None
    answer = asked_of_owner(kind, item)
    assert answer["allowed"] and sum("on the pod template" in text for text in answer.get("warnings", ())) == warned


FAILS_ON_SIGTERM = {"rules": [{"action": "FailJob", "onExitCodes": {"operator": "NotIn", "values": [42]}}]}


def warnings_about(item):
    review = reviews.body(item, kind={"group": "x", "version": "v1", "kind": item["kind"]})
    return list(owner_review.decided(review, may_suspend=True)[1].warnings)


def gpu_job(fields, **metadata):
    spec = fields | {"template": operator_manifests.template(8)}
    return {"kind": "Job", "metadata": {"name": "train", **metadata}, "spec": spec}


@pytest.mark.parametrize(
    ("item", "risks"),
    [
        (gpu_job({"backoffLimit": 0}), []),
        (gpu_job({"parallelism": 2, "completions": 2}), []),
        (gpu_job({"podFailurePolicy": FAILS_ON_SIGTERM}), [Risk.FAILURE_RULE]),
        (gpu_job({"parallelism": 2, "activeDeadlineSeconds": 150}), [Risk.WORK_QUEUE, Risk.DEADLINE]),
        (gpu_job({"activeDeadlineSeconds": 150}, labels={"kueue.x-k8s.io/queue-name": "q"}), []),
        (operator_manifests.mpi_job("train", 2), []),
        (operator_manifests.mpi_job("train", 2, runPolicy={"backoffLimit": 0}), [Risk.RUN_POLICY_RETRIES]),
        (operator_manifests.pytorch_job("train", 2, runPolicy={"activeDeadlineSeconds": 150}), [Risk.DEADLINE]),
    ],
)
def test_only_workloads_that_an_eviction_can_end_are_warned_and_told_that_they_do_not_borrow(item, risks):
    expected = [risk_messages.describe(f"this {item['kind']}", risk) for risk in risks]
    assert warnings_about(item) == expected + [risk_messages.WAITS_FOR_QUOTA] * bool(risks)
    assert warnings_about(operator_manifests.annotated(item, {names.MAY_BORROW: "true"})) == expected


@pytest.mark.regression
@pytest.mark.parametrize("may_suspend", [True, False])
@pytest.mark.parametrize(("order", "is_warned"), [("fail", True), ("fail ignore", True), ("ignore fail", False)])
def test_a_rule_that_fails_the_job_on_exit_code_1_is_warned_of(order, is_warned, may_suspend):
    rules = {
        "fail": {"action": "FailJob", "onExitCodes": {"operator": "In", "values": [1]}},
        "ignore": {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]},
    }
    container = {"name": "main", "resources": {"limits": {"nvidia.com/gpu": 8}}}
    policy = {"rules": [rules[name] for name in order.split()]}
    spec = {"podFailurePolicy": policy, "template": {"spec": {"containers": [container]}}}
    review = reviews.body({"metadata": {"name": "train"}, "spec": spec}, kind={"group": "batch", "kind": "Job"})
    _, verdict = owner_review.decided(review, may_suspend=may_suspend)
    assert [text.endswith("before its FailJob rule") for text in verdict.warnings] == [True, False] * is_warned
