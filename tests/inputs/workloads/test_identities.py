"""Which gang a pod belongs to, told from the pod alone, and which gang a Kueue Workload is about."""

from dataclasses import replace
from typing import Any

import pytest

from scheduler.core.model import names
from scheduler.inputs.workloads import gang_names, identities, observed_gangs
from scheduler.inputs.workloads.operators import jobsets
from tests.support import bodies

JOBSET = {"jobset.sigs.k8s.io/jobset-name": "train", "jobset.sigs.k8s.io/replicatedjob-name": "w"}
LWS = {"leaderworkerset.sigs.k8s.io/name": "decode", "leaderworkerset.sigs.k8s.io/group-index": "3"}
SIGS = {"scheduling.x-k8s.io/pod-group": "pg"}
KUEUE = {"kueue.x-k8s.io/pod-group-name": "kg"}


def test_the_closest_word_counts() -> None:
    """Take the marks of a pod away one by one, the strongest first: each time the next one counts."""
    labels: dict[str, str] = {names.GANG_NAME: "lab", **JOBSET, **LWS, **SIGS, **KUEUE}
    pod = bodies.pod(
        "p", labels=labels, owner=bodies.owner("Job", "j"), group="g", annotations={names.GANG_NAME: "told"}
    )
    seen = [_name(pod)]
    for take in (
        lambda pod: replace(pod, annotations={}),
        lambda pod: _without(pod, names.GANG_NAME),
        lambda pod: _without(pod, *JOBSET),
        lambda pod: _without(pod, *LWS),
        lambda pod: replace(pod, labels={**pod.labels, "scheduling.x-k8s.io/pod-group": "j"}),
        lambda pod: replace(pod, owner=bodies.owner("ReplicaSet", "r", "apps/v1")),
        lambda pod: replace(pod, group=""),
        lambda pod: replace(pod, labels={**pod.labels, **SIGS}),
        lambda pod: _without(pod, *SIGS),
        lambda pod: _without(pod, *KUEUE),
    ):
        pod = take(pod)
        seen.append(_name(pod))
    assert seen == [
        "gang-told Annotated told",
        "gang-lab Annotated lab",
        "jobset-train JobSet train",
        "lws-decode-3 LeaderWorkerSet decode",
        "sigs-podgroup-pg SigsPodGroup pg",
        "job-j Job j",
        "podgroup-g PodGroup g",
        "sigs-podgroup-j SigsPodGroup j",
        "sigs-podgroup-pg SigsPodGroup pg",
        "kueue-podgroup-kg KueuePodGroup kg",
        "pod-p Pod p",
    ]


def test_pods_of_a_stateful_set_that_kueue_marked_as_a_group_are_lone() -> None:
    notes = {"kueue.x-k8s.io/pod-group-total-count": "3", "kueue.x-k8s.io/pod-group-fast-admission": "true"}
    pod = bodies.pod("web-0", labels=KUEUE, annotations=notes, owner=bodies.owner("StatefulSet", "web", "apps/v1"))
    assert _name(pod) == "pod-web-0 Pod web-0"


@pytest.mark.parametrize("kind", ["StatefulSet", "ReplicaSet"])
def test_a_group_that_kueue_admits_only_when_it_is_whole_has_the_pods_of_all_its_owners(kind: str) -> None:
    """Else the pods of the one start alone, and those of the other wait for them for ever."""
    notes = {"kueue.x-k8s.io/pod-group-total-count": "3"}
    pod = bodies.pod("web-0", labels=KUEUE, annotations=notes, owner=bodies.owner(kind, "web", "apps/v1"))
    assert _name(pod) == "kueue-podgroup-kg KueuePodGroup kg"


def test_a_kueue_group_is_named_by_annotation_before_label() -> None:
    pod = bodies.pod("p", labels=KUEUE, annotations={"kueue.x-k8s.io/pod-group-name": "note"})
    assert _name(pod) == "kueue-podgroup-note KueuePodGroup note"


def test_a_job_of_another_api_is_no_job() -> None:
    pod = bodies.pod("p", owner=bodies.owner("Job", "j", "batch.volcano.sh/v1alpha1"))
    assert _name(pod) == "pod-p Pod p"


def test_a_leader_is_known_by_its_name_before_its_group_is_written() -> None:
    pod = bodies.pod("decode-3", labels={"leaderworkerset.sigs.k8s.io/name": "decode"})
    assert _name(pod) == "lws-decode-3 LeaderWorkerSet decode"


def test_what_is_still_being_made_has_no_identity_yet() -> None:
    assert identities.of(bodies.pod("")) is None
    assert identities.of(bodies.pod("decode-3-1", labels={"leaderworkerset.sigs.k8s.io/name": "decode"})) is None
    labels = JOBSET
    assert identities.of(bodies.pod("", labels=labels)) == jobsets.JobSet().gang_identity_of_owner("ml", "train")


@pytest.mark.parametrize("name", ["a" * 253, "A_b", "x" * 57 + "-", "é", "a..b", "." * 300])
def test_every_name_fits_a_label_and_an_object(name: str) -> None:
    identity = identities.of(bodies.pod("p", annotations={names.GANG_NAME: name}))
    assert identity is not None
    assert gang_names.VALID.fullmatch(identity.name) and len(identity.name) <= 63
    assert identity.owner == name


def test_two_long_names_stay_two() -> None:
    first, other = (identities.of(bodies.pod(f"{'p' * 250}{number}")) for number in (1, 2))
    assert first and other and first.name != other.name


def test_a_later_stage_has_a_name_that_no_other_gang_has() -> None:
    base = jobsets.JobSet().gang_identity_of_owner("ml", "train")
    assert identities.staged(base, "w").name == "jobset-train.w"
    assert jobsets.JobSet().gang_identity_of_owner("ml", "train-w").name == "jobset-train-w"


@pytest.mark.parametrize(
    ("owners", "annotations", "expected"),
    [
        ([("JobSet", "train", True)], {}, "jobset-train JobSet train"),
        ([("Job", "j", True)], {}, "job-j Job j"),
        ([("Pod", "p", True)], {}, "pod-p Pod p"),
        ([("Pod", "p", False), ("Pod", "q", False)], {}, "kueue-podgroup-wl KueuePodGroup wl"),
        (
            [("LeaderWorkerSet", "decode", False), ("Pod", "decode-3", False)],
            {"kueue.x-k8s.io/component-workload-index": "3"},
            "lws-decode-3 LeaderWorkerSet decode",
        ),
        ([("LeaderWorkerSet", "decode", False)], {}, None),
        ([("StatefulSet", "web", False), ("Pod", "web-0", False)], {}, None),
        ([("RayCluster", "r", True)], {}, "gang-raycluster-r Annotated raycluster-r"),
        ([("RayCluster", "r", True)], {"kueue.x-k8s.io/elastic-job": "true"}, None),
        ([("RayService", "r", True)], {}, None),
        ([("TrainJob", "t", True)], {}, "jobset-t JobSet t"),
        ([("PyTorchJob", "t", True)], {}, "gang-pytorchjob-t Annotated pytorchjob-t"),
        ([], {}, "workload-wl Workload wl"),
    ],
)
def test_a_workload_names_the_gang_of_its_pods(
    owners: list[tuple[str, str, bool]], annotations: dict[str, str], expected: str | None
) -> None:
    identity = identities.of_workload(_workload(owners, annotations))
    assert (_text(identity) if identity else None) == expected


def test_a_workload_whose_templates_name_a_gang_is_about_that() -> None:
    item = _workload([("Job", "j", True)], {}, {names.GANG_NAME: "big"})
    assert _text(identities.of_workload(item)) == "gang-big Annotated big"


def _workload(
    owners: list[tuple[str, str, bool]], annotations: dict[str, str], template: dict[str, str] | None = None
) -> Any:
    references = [
        {"apiVersion": "x/v1", "kind": kind, "name": name, "uid": name, "controller": controls}
        for kind, name, controls in owners
    ]
    metadata = {"namespace": "ml", "name": "wl", "annotations": annotations, "ownerReferences": references}
    return {"metadata": metadata, "spec": {"podSets": [{"name": "main", "template": bodies.template(template)}]}}


def _without(pod: Any, *keys: str) -> Any:
    return replace(pod, labels={key: value for key, value in pod.labels.items() if key not in keys})


def _name(pod: Any) -> str:
    return _text(identities.of(pod))


def _text(identity: observed_gangs.Identity | None) -> str:
    assert identity is not None
    return f"{identity.name} {identity.kind} {identity.owner}"
