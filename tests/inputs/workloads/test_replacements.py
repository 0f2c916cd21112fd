"""Whether an owner makes pods anew."""

from typing import Any

import pytest

from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import identities, replacements
from scheduler.inputs.workloads.operators import jobs, jobsets, leader_worker_sets
from tests.support import bodies


@pytest.mark.parametrize(
    ("condition", "comes"),
    [("Suspended", True), ("SuccessCriteriaMet", False), ("FailureTarget", False), ("Complete", False)],
)
def test_a_job_that_has_met_its_criteria_makes_no_pod_while_others_of_it_still_end(condition: str, comes: bool) -> None:
    job: dict[str, Any] = {
        "metadata": {"name": "train"},
        "spec": {"parallelism": 4},
        "status": {"conditions": [{"type": condition, "status": "True"}]},
    }
    objects = bodies.Cluster({**job, "kind": jobs.KIND, "metadata": {"namespace": "ml", "name": "train"}}).objects
    assert replacements.is_wanted(jobs.Job().gang_identity_of_owner("ml", "train"), objects) is comes


def _rolling(surge: int | str, unavailable: int | str, old: int, *members: pods.Pod) -> Any:
    """Return a cluster with a set of four replicas, of which so many have still to be updated."""
    item = bodies.lws(2)
    rule = {"maxSurge": surge, "maxUnavailable": unavailable}
    item["spec"] |= {"replicas": 4, "rolloutStrategy": {"rollingUpdateConfiguration": rule}}
    item["status"] = {"replicas": 6, "updatedReplicas": 6 - old}
    return bodies.Objects(bodies.Cluster(item).items, pods=members)


@pytest.mark.parametrize(
    ("surge", "unavailable", "old", "wanted"),
    [(2, 1, 4, 6), (2, 1, 2, 5), (2, 1, 1, 4), ("30%", "30%", 3, 6), ("30%", "30%", 2, 5), (9, 0, 6, 8), (0, 1, 4, 4)],
)
def test_extra_replicas_come_back_while_a_rollout_needs_them(
    surge: int | str, unavailable: int | str, old: int, wanted: int
) -> None:
    objects = _rolling(surge, unavailable, old)
    coming = [
        group
        for group in range(10)
        if replacements.is_wanted(leader_worker_sets.replica("ml", "decode", str(group)), objects)
    ]
    assert coming == list(range(wanted))


@pytest.mark.parametrize("deleting", [False, True])
def test_an_extra_replica_gets_new_workers_until_its_leader_is_deleted(deleting: bool) -> None:
    objects = _rolling(1, 0, 0, *bodies.lws_pods(4, [0], 3, deleting=deleting), *bodies.lws_pods(4, [1], 3))
    assert replacements.is_wanted(leader_worker_sets.replica("ml", "decode", "4"), objects) is not deleting


@pytest.mark.parametrize(("condition", "comes"), [("SuccessCriteriaMet", False), ("FailureTarget", True)])
def test_a_stage_that_has_met_its_criteria_does_not_come_back(condition: str, comes: bool) -> None:
    later = bodies.role(1, 2, dependsOn=[{"name": "data", "status": "Complete"}])
    owners = [{"apiVersion": jobsets.API, "kind": "JobSet", "name": "train", "uid": "uid-train", "controller": True}]
    made = bodies.job(
        "train-data-0", {}, {"conditions": [{"type": condition, "status": "True"}]}, ownerReferences=owners
    )
    cluster = bodies.Cluster(bodies.jobset({"data": bodies.role(1, 2), "workers": later}), made)
    objects = cluster.objects
    first = jobsets.JobSet().gang_identity_of_owner("ml", "train")
    assert replacements.is_wanted(first, objects) is comes
    assert replacements.is_wanted(identities.staged(first, "workers"), objects) is not comes


@pytest.mark.parametrize(
    ("status", "job", "comes"),
    [
        ("Complete", None, False),
        ("Complete", {"deletionTimestamp": "x"}, False),
        ("Complete", {}, True),
        ("Ready", None, True),
    ],
)
def test_after_a_restart_no_stage_comes_back_before_the_one_that_has_to_complete(
    status: str, job: dict[str, str] | None, comes: bool
) -> None:
    """The first stage would wait beside the devices of the later ones."""
    head = bodies.role(1, 1, dependsOn=[{"name": "data", "status": status}])
    workers = bodies.role(1, 2, dependsOn=[{"name": "head", "status": "Ready"}])
    made = [] if job is None else [bodies.job(f"train-{name}-0", {}, None, **job) for name in ("head", "workers")]
    cluster = bodies.Cluster(bodies.jobset({"data": bodies.role(1, 2), "head": head, "workers": workers}), *made)
    objects = cluster.objects
    for name in ("head", "workers"):
        assert (
            replacements.is_wanted(
                identities.staged(jobsets.JobSet().gang_identity_of_owner("ml", "train"), name), objects
            )
            is comes
        )
