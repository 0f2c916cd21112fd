"""Whether an owner makes pods anew."""

from types import SimpleNamespace
from typing import Any, cast

import pytest

from scheduler.lifecycle.views import gang_views, recreated_gangs
from scheduler.objects import pods
from scheduler.workloads import identities
from scheduler.workloads.operators import jobsets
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
    view = cast(gang_views.GangView, SimpleNamespace(object=lambda *_: job))
    assert recreated_gangs.comes_back(view, identities.job("ml", "train")) is comes


def _rolling(surge: int | str, unavailable: int | str, old: int, *members: pods.Pod) -> Any:
    """Return a view of a set of four replicas, of which so many have still to be updated."""
    item = bodies.lws(2)
    rule = {"maxSurge": surge, "maxUnavailable": unavailable}
    item["spec"] |= {"replicas": 4, "rolloutStrategy": {"rollingUpdateConfiguration": rule}}
    item["status"] = {"replicas": 6, "updatedReplicas": 6 - old}
    index = SimpleNamespace(members=lambda _: members)
    return SimpleNamespace(object=lambda *_: item, known=SimpleNamespace(gangs=index))


@pytest.mark.parametrize(
    ("surge", "unavailable", "old", "wanted"),
    [(2, 1, 4, 6), (2, 1, 2, 5), (2, 1, 1, 4), ("30%", "30%", 3, 6), ("30%", "30%", 2, 5), (9, 0, 6, 8), (0, 1, 4, 4)],
)
def test_extra_replicas_come_back_while_a_rollout_needs_them(
    surge: int | str, unavailable: int | str, old: int, wanted: int
) -> None:
    view = _rolling(surge, unavailable, old)
    coming = [
        group for group in range(10) if recreated_gangs.comes_back(view, identities.lws("ml", "decode", str(group)))
    ]
    assert coming == list(range(wanted))


@pytest.mark.parametrize("deleting", [False, True])
def test_an_extra_replica_gets_new_workers_until_its_leader_is_deleted(deleting: bool) -> None:
    view = _rolling(1, 0, 0, *bodies.lws_pods(4, [0], 3, deleting=deleting), *bodies.lws_pods(4, [1], 3))
    assert recreated_gangs.comes_back(view, identities.lws("ml", "decode", "4")) is not deleting


@pytest.mark.parametrize(("condition", "comes"), [("SuccessCriteriaMet", False), ("FailureTarget", True)])
def test_a_stage_that_has_met_its_criteria_does_not_come_back(condition: str, comes: bool) -> None:
    later = bodies.role(1, 2, dependsOn=[{"name": "data", "status": "Complete"}])
    owners = [{"apiVersion": jobsets.API, "kind": "JobSet", "name": "train", "uid": "uid-train", "controller": True}]
    made = bodies.job(
        "train-data-0", {}, {"conditions": [{"type": condition, "status": "True"}]}, ownerReferences=owners
    )
    cluster = bodies.Cluster(bodies.jobset({"data": bodies.role(1, 2), "workers": later}), made)
    view: Any = SimpleNamespace(object=cluster.find, known=SimpleNamespace(gangs=SimpleNamespace(members=lambda _: [])))
    first = identities.jobset("ml", "train")
    assert recreated_gangs.comes_back(view, first) is comes
    assert recreated_gangs.comes_back(view, identities.staged(first, "workers")) is not comes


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
    view: Any = SimpleNamespace(object=cluster.find, known=SimpleNamespace(gangs=SimpleNamespace(members=lambda _: [])))
    for name in ("head", "workers"):
        assert recreated_gangs.comes_back(view, identities.staged(identities.jobset("ml", "train"), name)) is comes
