"""A Workload without room gives up its quota with the Retry, and may have it again after the delay."""

import copy
import dataclasses
from typing import Any

import pytest

from scheduler.common.apiserver.timestamps import timestamp
from scheduler.controller.kueue import admission_check
from scheduler.controller.messages import reservation_answer
from scheduler.inputs.objects import kueue
from tests.controller.kueue import check_objects
from tests.controller.kueue.check_objects import CHECK, QUOTA, WAIT, WORKLOAD, desk

__all__ = ["desk"]

Desk = admission_check.CheckedWorkloads


def workload(state: str = "Pending", **given: Any) -> kueue.Workload:
    """Return a Workload with no check but ours."""
    alone: dict[str, Any] = {"checks": (kueue.Check("place", state),)}
    return check_objects.workload(**alone | given)


def written(effects: list[admission_check.Effect]) -> kueue.Workload:
    """Return the Workload after the only write."""
    [write] = effects
    assert isinstance(write, admission_check.Report | admission_check.Reset)
    return kueue.read_workload(
        WORKLOAD | {"status": {"admissionChecks": write.entries, "conditions": write.conditions}}
    )


def refused(desk: Desk, now: float = 100, **given: Any) -> kueue.Workload:
    desk.changed(workload(**given), now)
    return written(desk.answered("u", WAIT, now))


def preempted(status: str = "True") -> kueue.Workload:
    item = copy.deepcopy(WORKLOAD)
    item["metadata"]["uid"] = "victim"
    item["status"] = {"conditions": [{"type": "Preempted", "status": status, "message": "for (UID: u, JobUID: j)"}]}
    return kueue.read_workload(item)


@pytest.mark.parametrize(("asked", "delay"), [(30, 30), (0, 5), (1e9, 600)])
def test_the_quota_is_free_for_the_delay_and_then_kueue_is_made_to_look(desk: Desk, asked: float, delay: int) -> None:
    desk.changed(workload(), 100)
    retry = written(desk.answered("u", reservation_answer.Wait("lacks 2", asked), 100))
    assert retry.eviction["reason"] == "AdmissionCheck"
    assert retry.checks == (kueue.Check("place", "Retry", "lacks 2", since_s=100),), "Kueue is told no delay"
    desk.changed(retry, 101)
    assert desk.tick(99 + delay) == []
    pending = written(desk.tick(100 + delay))
    assert (pending.checks[0].state, pending.eviction) == ("Pending", retry.eviction)
    desk.changed(pending, 100 + delay)
    queued = written(desk.tick(101 + delay))
    assert queued.eviction != retry.eviction and queued.eviction["lastTransitionTime"] == timestamp(100)
    assert "Requeued" in queued.true
    assert queued.checks[0].message.endswith("when the Workload has quota; the last answer was lacks 2")
    assert desk.changed(queued, 101 + delay) + desk.tick(9000) == []


def test_the_next_leader_ends_the_retry_once_the_quota_is_gone(desk: Desk) -> None:
    retry, successor = refused(desk), Desk()
    successor.changed(dataclasses.replace(retry, true=retry.true | QUOTA), 110)
    successor.check_changed(CHECK, 110)
    assert successor.tick(140) == []
    successor.changed(retry, 141)
    assert written(successor.tick(141)).checks[0].state == "Pending"
    successor.changed(retry, 142)  # the write has met a conflict
    assert written(successor.tick(142)).checks[0].state == "Pending"


def test_the_delay_of_an_earlier_retry_is_overwritten(desk: Desk) -> None:
    desk.changed(workload(checks=(kueue.Check("place", "Pending", retries=1, delay_s=30),)), 0)
    [report] = desk.answered("u", WAIT, 1)
    assert isinstance(report, admission_check.Report)
    assert (report.entries[0]["requeueAfterSeconds"], report.entries[0]["message"]) == (0, WAIT.message)


def test_a_workload_that_has_preempted_keeps_its_quota_until_it_is_admitted(desk: Desk) -> None:
    desk.changed(preempted(), 0)
    kept = refused(desk)
    assert not kept.eviction and not kept.checks[0].delay_s
    desk.forget_workload("victim")
    desk.changed(workload(true=frozenset()), 130)
    desk.tick(130)
    assert not refused(desk, 130).eviction
    desk.changed(workload("Ready", true=QUOTA | {"Admitted"}), 200)
    desk.changed(workload(true=frozenset()), 300)
    desk.changed(preempted("False"), 300)
    assert refused(desk, 300).eviction


def test_a_victim_that_still_waits_does_not_count_for_the_next_admission(desk: Desk) -> None:
    desk.changed(preempted(), 0)
    desk.changed(workload("Ready", true=QUOTA | {"Admitted"}), 10)
    desk.changed(workload(true=frozenset()), 20)
    desk.changed(preempted(), 30)
    assert refused(desk).eviction


def test_a_check_for_only_some_flavours_is_pending_until_it_frees_the_quota_again(desk: Desk) -> None:
    desk.changed(dataclasses.replace(refused(desk), checks=()), 100)
    desk.changed(workload(), 101)
    assert desk.answered("u", WAIT, 101) == []
    [check] = written(desk.tick(102)).checks
    assert (check.state, check.message) == ("Pending", WAIT.message + reservation_answer.KEEPS_QUOTA)
    assert desk.tick(130) == [admission_check.Reserve(workload())]
    assert written(desk.answered("u", WAIT, 130)).eviction


def test_beside_another_check_kueue_evicts(desk: Desk) -> None:
    kept = refused(desk, checks=(kueue.Check("place", "Pending"), kueue.Check("budget", "Ready")))
    assert not kept.eviction and kept.checks == (kueue.Check("place", "Retry", WAIT.message, since_s=100),)


@pytest.mark.parametrize(("name", "queued"), [("place", True), ("budget", False)])
def test_a_workload_that_kueue_has_evicted_for_our_retry_is_queued_again(desk: Desk, name: str, queued: bool) -> None:
    checks = (kueue.Check(name, "Pending", retries=1),)
    evicted = workload(checks=checks, true=frozenset({"Evicted"}), eviction={"reason": "AdmissionCheck"})
    desk.changed(evicted, 0)
    effects = desk.tick(0)
    assert written(effects).true == {"Requeued"} if queued else effects == []
    desk.changed(dataclasses.replace(evicted, true=evicted.true | {"Requeued"}), 1)
    assert desk.tick(1) == []


@pytest.mark.parametrize("requeued", [False, True])
@pytest.mark.parametrize("after", ["Pending", "Ready"])
def test_kueue_is_made_to_look_when_the_retry_of_another_check_ends(desk: Desk, requeued: bool, after: str) -> None:
    """That Retry comes while the Workload is evicted, so Kueue does not set it back."""

    def evicted(state: str, requeued: bool, since_s: float = 0) -> kueue.Workload:
        checks = (kueue.Check("place", "Pending", since_s=since_s, retries=1), kueue.Check("budget", state))
        true = frozenset({"Evicted", "Requeued"} if requeued else {"Evicted"})
        return workload(checks=checks, true=true, eviction={"reason": "AdmissionCheck"})

    desk.changed(evicted("Retry", requeued), 0)
    assert desk.tick(0) == [], "Kueue would look in vain"
    for now in (10, 11):  # the first write meets a conflict
        desk.changed(evicted(after, requeued), now)
        [write] = desk.tick(now)
        assert isinstance(write, admission_check.Reset)
        [condition] = write.conditions
        assert (condition["type"], condition["lastTransitionTime"]) == ("Requeued", timestamp(now))
    desk.changed(evicted(after, True, written([write]).checks[0].since_s), 12)
    assert desk.tick(12) == []


@pytest.mark.parametrize(
    ("runs", "true", "words"),
    [
        (True, frozenset(), "deactivate the Workload"),
        (False, frozenset(), "has lost its quota, and no devices are reserved"),
        (True, frozenset({"Evicted"}), ""),
    ],
)
def test_a_pending_check_reports_what_a_stopped_queue_has_done(
    desk: Desk, runs: bool, true: frozenset[str], words: str
) -> None:
    desk.changed(workload(checks=(kueue.Check("place", "Pending"), kueue.Check("budget", "Pending"))), 0)
    desk.pods_run("u", runs)
    desk.answered("u", WAIT, 0)
    stopped = workload(checks=written(desk.tick(1)).checks, true=true)
    desk.changed(stopped, 2)
    effects = desk.tick(2)
    assert bool(effects) == bool(words)
    if words:
        desk.changed(stopped, 3)  # the write has met a conflict
        [check] = written(desk.tick(3)).checks
        assert check.state == "Pending" and words in check.message
        assert desk.changed(workload(checks=(check,), true=true), 4) + desk.tick(4) == []
        again = workload(checks=(check,))
        assert desk.changed(again, 5) + desk.tick(5) == [admission_check.Reserve(again)]


@pytest.mark.parametrize("checks", [[], [{"name": "place", "state": "Pending", "message": "lacks 2"}]])
@pytest.mark.parametrize("reason", ["Deactivated", "ClusterQueueStopped", "PodsReadyTimeout"])
def test_requeued_is_left_to_kueue_once_it_has_turned_it_false(desk: Desk, reason: str, checks: list[Any]) -> None:
    """Kueue removes it with the next quota. The API server refuses that write if Muster's key would be left."""

    def evicted(requeued: str, manager: str) -> kueue.Workload:
        item = copy.deepcopy(WORKLOAD)
        fields: Any = {"f:status": {"f:conditions": {'k:{"type":"Requeued"}': {".": {}, "f:type": {}}}}}
        item["metadata"]["managedFields"] = [{"manager": manager, "fieldsV1": fields}]
        conditions = [{"type": "Evicted", "status": "True", "reason": reason}, {"type": "Requeued", "status": requeued}]
        return kueue.read_workload(item | {"status": {"admissionChecks": checks, "conditions": conditions}})

    assert desk.changed(evicted("True", "muster-admission-check"), 0) + desk.tick(0) == []
    for now in (1, 2):  # the first write meets a conflict
        desk.changed(overruled := evicted("False", "muster-admission-check"), now)
        [write] = desk.tick(now)
        assert isinstance(write, admission_check.Reset) and write.conditions == (overruled.eviction,)
        assert list(write.entries) == [check | {"lastTransitionTime": timestamp(now)} for check in checks]
    assert desk.changed(evicted("False", "kueue-admission"), 3) + desk.tick(3) == []
