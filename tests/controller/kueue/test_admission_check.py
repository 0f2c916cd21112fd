"""Projections of Kueue's objects in both versions, and every turn that a Workload with our check can take."""

import copy
import dataclasses
from typing import Any

import pytest
from hypothesis import given, strategies

from scheduler.controller.kueue import admission_check
from scheduler.controller.messages import reservation_answer
from scheduler.core.model import names, node_constraints
from scheduler.inputs.objects import kueue, pods
from tests.controller.kueue.check_objects import (
    CHECK,
    PENDING,
    QUOTA,
    READY,
    REJECT,
    RETRY,
    WAIT,
    WORKLOAD,
    desk,
    workload,
)

__all__ = ["desk"]  # fixtures

START = reservation_answer.Start("job-ring", "7f3a", "rack r3", "rack r3")

NAMED = {"kueue.x-k8s.io/workload": workload().name}
"""What Kueue itself writes only with its feature gate for topology."""


def test_a_workload_is_read() -> None:
    read = kueue.read_workload(WORKLOAD)
    assert (read.key, read.owner.kind, read.queue, read.priority) == ("ml/job-ring", "Job", "main", 5)
    assert (
        read.reserved and not read.admitted and read.checks == (kueue.Check("place", "Pending", since_s=1_772_359_200),)
    )
    assert read.annotations == {"kueue.x-k8s.io/component-workload-index": "2"} and read.labels == {}
    [podset] = read.podsets
    assert (podset.count, podset.minimum, podset.flavors) == (3, 2, ("h100",))
    assert (podset.template.cpu_milli, podset.template.memory_mib) == (2000, 1024)
    assert podset.template.claims[0].template == "eight"
    assert podset.template.nodes.selector == (node_constraints.Requirement("zone", "In", ("a",)),)
    assert podset.template.annotations == {names.REQUIRED_LEVEL: "rack"}
    assert podset.request == kueue.TopologyRequest(
        required="example.com/rack",
        slice_level="example.com/nvlink",
        slice_size=2,
        index_label="batch.kubernetes.io/job-completion-index",
        layers=(("example.com/nvlink", 2),),
    )


def test_an_assignment_is_the_same_in_both_versions() -> None:
    item = WORKLOAD["status"]["admission"]["podSetAssignments"][0]["topologyAssignment"]
    expected = [(["r3", "n-0.a"], 2), (["r3", "n-1.a"], 1), (["r4", "n-9"], 1)]
    plain = {"levels": item["levels"], "domains": [{"values": values, "count": count} for values, count in expected]}
    decoded = kueue.read_assignment(item, "w")
    assert decoded == kueue.read_assignment(plain, "w")
    assert [(list(domain.values), domain.count) for domain in decoded.domains] == expected


@pytest.mark.parametrize(
    ("path", "value"),
    [
        (("slices", 0, "domainCount"), 3),
        (("slices", 0, "podCounts"), {"individual": [1]}),
        (("slices", 1, "podCounts"), {}),
        (("slices", 0, "domainCount"), 100_001),
    ],
)
def test_an_assignment_that_contradicts_itself_is_refused(path: tuple[Any, ...], value: object) -> None:
    item = copy.deepcopy(WORKLOAD["status"]["admission"]["podSetAssignments"][0]["topologyAssignment"])
    place: Any = item
    for step in path[:-1]:
        place = place[step]
    place[path[-1]] = value
    with pytest.raises(ValueError, match="ml/w, pod set main: the topology assignment"):
        kueue.read_assignment(item, "ml/w, pod set main")


def test_flavors_and_topologies_are_read() -> None:
    taint = {"key": "dedicated", "operator": "Exists", "effect": "NoSchedule"}
    spec = {"nodeLabels": {"gpu": "h100"}, "topologyName": "dc", "tolerations": [taint]}
    tolerations = (node_constraints.Toleration("dedicated", "Exists", "", "NoSchedule"),)
    nodes = node_constraints.NodeConstraints((node_constraints.Requirement("gpu", "In", ("h100",)),), (), tolerations)
    flavor = kueue.read_flavor({"metadata": {"name": "h100"}, "spec": spec})
    assert flavor == kueue.Flavor("h100", {"gpu": "h100"}, "dc", nodes)
    assert kueue.read_flavor({"metadata": {"name": "any"}}) == kueue.Flavor("any", {})


def entries(effects: list[admission_check.Effect]) -> list[dict[str, Any]]:
    [report] = effects
    assert isinstance(report, admission_check.Report)
    return [dict(entry) for entry in report.entries]


def test_our_checks_become_active_and_others_are_left_alone() -> None:
    desk = admission_check.CheckedWorkloads()
    [effect] = desk.check_changed(CHECK, 0)
    assert isinstance(effect, admission_check.Activate) and effect.active
    right = dataclasses.replace(CHECK, active=True, message=effect.message)
    assert desk.check_changed(right, 0) == []
    assert desk.check_changed(dataclasses.replace(CHECK, name="b", controller="example.com/other"), 0) == []
    assert set(desk.checks) == {"place"}


def test_a_pending_workload_is_asked_about_once(desk: admission_check.CheckedWorkloads) -> None:
    assert desk.changed(workload(), 0) == [admission_check.Reserve(workload())]
    assert desk.changed(workload(version="2"), 1) == []
    assert desk.open == ("u",)


def test_a_workload_that_was_read_before_its_check_is_asked_about() -> None:
    desk = admission_check.CheckedWorkloads()
    assert desk.changed(workload(), 0) == []
    assert admission_check.Reserve(workload()) in desk.check_changed(CHECK, 0)


@pytest.mark.parametrize(
    "not_ready",
    [
        {"true": frozenset()},
        {"true": QUOTA | {"Evicted"}},
        {"true": QUOTA | {"Finished"}},
        {"true": QUOTA | {"DeactivationTarget"}},
        {"active": False},
        {"deleting": True},
        {"state": ""},
    ],
)
def test_without_quota_nobody_is_asked(desk: admission_check.CheckedWorkloads, not_ready: dict[str, Any]) -> None:
    assert desk.changed(workload(**not_ready), 0) == []


def test_start_makes_the_check_ready_with_what_the_pods_get(desk: admission_check.CheckedWorkloads) -> None:
    desk.changed(workload(), 0)
    [entry] = entries(desk.answered("u", START, 1_700_000_000.9))
    assert entry == {
        "name": "place",
        "state": "Ready",
        "lastTransitionTime": "2023-11-14T22:13:20Z",
        "message": "rack r3",
        "podSetUpdates": [
            {
                "name": "main",
                "labels": {names.GANG: "job-ring"},
                "annotations": {names.DECISION: "7f3a", names.DOMAIN: "rack r3", **NAMED},
            }
        ],
    }
    assert desk.changed(workload(READY, version="2"), 2) == []


@pytest.mark.parametrize(
    "plain",
    [{"owner": pods.Owner("v1", "Pod", "p", "1")}, {"annotations": {"kueue.x-k8s.io/is-group-workload": "true"}}],
)
def test_plain_pods_get_nothing_that_the_webhook_may_have_written_otherwise(desk, plain) -> None:
    """The pods of two Deployments have two decision ids, and Kueue ends a Workload whose update contradicts a pod."""
    desk.changed(dataclasses.replace(workload(), **plain), 0)
    [entry] = entries(desk.answered("u", START, 1))
    assert entry["podSetUpdates"] == [{"name": "main", "labels": {}, "annotations": {names.DOMAIN: "rack r3", **NAMED}}]


def test_what_the_template_says_stays_and_nothing_is_said_emptily(desk: admission_check.CheckedWorkloads) -> None:
    pending = workload()
    [podset] = pending.podsets
    template = dataclasses.replace(podset.template, labels={names.GANG: "mine"}, annotations={names.DECISION: "gw-1"})
    desk.changed(dataclasses.replace(pending, podsets=(dataclasses.replace(podset, template=template),)), 0)
    [entry] = entries(desk.answered("u", START, 1))
    [update] = entry["podSetUpdates"]
    assert update["labels"] == {} and update["annotations"] == {names.DOMAIN: "rack r3", **NAMED}
    desk.changed(dataclasses.replace(pending, uid="v"), 0)
    [entry] = entries(desk.answered("v", dataclasses.replace(START, decision_id="", domain=""), 1))
    assert entry["podSetUpdates"][0]["annotations"] == NAMED


@pytest.mark.parametrize(("asked", "delay"), [(30, 30), (0, 5), (-1, 5), (1e9, 600), (7.9, 7)])
def test_wait_always_has_a_delay_within_bounds(
    desk: admission_check.CheckedWorkloads, asked: float, delay: int
) -> None:
    desk.changed(workload(), 0)
    [entry] = entries(desk.answered("u", reservation_answer.Wait("lacks 2", asked), 1))
    assert (entry["state"], entry["message"]) == ("Retry", "lacks 2")
    assert "podSetUpdates" not in entry and desk.open == ()
    assert "requeueAfterSeconds" not in entry, "after a delay Kueue would not count the devices of claims"
    desk.changed(workload(true=frozenset()), 2)
    desk.changed(workload(), 2)
    assert desk.answered("u", WAIT, 2) == []
    assert [entry["state"] for entry in entries(desk.tick(delay))] == ["Pending"]
    assert desk.tick(1 + delay) == [admission_check.Reserve(workload())]
    assert [entry["state"] for entry in entries(desk.answered("u", WAIT, 1 + delay))] == ["Retry"]


def test_an_old_copy_that_is_still_pending_is_no_new_question(desk: admission_check.CheckedWorkloads) -> None:
    desk.changed(workload(), 0)
    desk.answered("u", WAIT, 1)
    assert [entry["state"] for entry in entries(desk.changed(workload(version="2"), 2))] == ["Retry"]
    assert desk.changed(workload(RETRY, version="3"), 3) == []
    effects = desk.changed(workload(version="4"), 4)
    assert [type(effect) for effect in effects] == [admission_check.Cancel, admission_check.Reserve]


def test_after_the_eviction_of_a_retry_it_is_asked_anew(desk: admission_check.CheckedWorkloads) -> None:
    desk.changed(workload(), 0)
    desk.answered("u", WAIT, 1)
    desk.changed(workload(RETRY), 2)
    assert [type(effect) for effect in desk.changed(workload(PENDING, QUOTA | {"Evicted"}), 3)] == [
        admission_check.Cancel
    ]
    assert desk.changed(workload(PENDING, frozenset()), 4) == []
    assert desk.changed(workload(), 5) == [admission_check.Reserve(workload())]


def test_reject_reports_why(desk: admission_check.CheckedWorkloads) -> None:
    desk.changed(workload(), 0)
    [entry] = entries(desk.answered("u", REJECT, 1))
    assert (entry["state"], entry["message"]) == ("Rejected", "no such device")
    assert "requeueAfterSeconds" not in entry


@pytest.mark.parametrize(
    ("after", "words"),
    [
        (workload(READY, frozenset()), "no quota"),
        (workload(READY, QUOTA | {"Evicted"}), "Evicted"),
        (workload(READY, QUOTA | {"Finished"}), "Finished"),
        (workload(READY, active=False), "deactivated"),
        (workload(READY, deleting=True), "deleted"),
        (None, "deleted"),
    ],
)
@pytest.mark.parametrize("answered", [True, False])
def test_what_ends_a_workload_gives_its_devices_back_once(
    desk: admission_check.CheckedWorkloads, after: kueue.Workload | None, words: str, answered: bool
) -> None:
    desk.changed(workload(), 0)
    if answered:
        desk.answered("u", START, 1)
    [cancel] = desk.changed(after, 2) if after else desk.forget_workload("u")
    assert isinstance(cancel, admission_check.Cancel) and words in cancel.because and cancel.uid == "u"
    assert (desk.changed(after, 3) if after else desk.forget_workload("u")) == []


def test_a_relist_without_the_workload_gives_its_devices_back(desk: admission_check.CheckedWorkloads) -> None:
    desk.changed(workload(), 0)
    other = dataclasses.replace(workload(), uid="v")
    effects = desk.listed([other], 1)
    assert [type(effect) for effect in effects] == [admission_check.Cancel, admission_check.Reserve]


@pytest.mark.parametrize("refused", ["wait", "reject"])
def test_a_refused_question_is_taken_back_at_the_end_too(desk: admission_check.CheckedWorkloads, refused: str) -> None:
    desk.changed(workload(), 0)
    desk.answered("u", WAIT if refused == "wait" else REJECT, 1)
    assert [type(effect) for effect in desk.changed(workload(RETRY, frozenset()), 2)] == [admission_check.Cancel]
    assert desk.forget_workload("u") == []


def test_an_answer_that_comes_too_late_is_given_back(desk: admission_check.CheckedWorkloads) -> None:
    assert desk.answered("u", WAIT, 0) == []
    assert [type(effect) for effect in desk.answered("u", START, 0)] == [admission_check.Cancel]
    desk.changed(workload(), 0)
    desk.answered("u", WAIT, 1)
    assert [type(effect) for effect in desk.answered("u", START, 2)] == [admission_check.Cancel]


def test_a_reservation_may_be_withdrawn_before_the_job_is_admitted(desk: admission_check.CheckedWorkloads) -> None:
    desk.changed(workload(), 0)
    desk.answered("u", START, 1)
    desk.changed(workload(READY), 2)
    [entry] = entries(desk.answered("u", reservation_answer.Wait("node n-3 is gone"), 3))
    assert entry["state"] == "Retry" and desk.open == ()


def test_from_an_admitted_job_nothing_is_taken(desk: admission_check.CheckedWorkloads) -> None:
    running = workload(READY, QUOTA | {"Admitted"})
    assert desk.changed(running, 0) == [admission_check.Reserve(running)]  # after a restart
    assert [type(effect) for effect in desk.answered("u", WAIT, 1)] == [admission_check.Cancel]
    assert desk.answered("u", REJECT, 2) == []
    assert desk.tick(10_000) == []


def test_no_answer_and_no_pods_end_the_wait(desk: admission_check.CheckedWorkloads) -> None:
    desk.changed(workload(), 0)
    assert desk.tick(30) == []
    cancel, report = desk.tick(31)
    assert isinstance(cancel, admission_check.Cancel) and "no decision within 31 s" in cancel.because
    assert entries([report])[0]["state"] == "Retry"
    desk.changed(workload(RETRY), 32)
    desk.changed(workload(), 40)
    desk.answered("u", START, 41)
    assert desk.tick(341) == []
    cancel, report = desk.tick(342)
    assert "not all pods were created" in entries([report])[0]["message"]
    assert desk.tick(1000) == []


OTHER = "dws"


def both(own: str, other: str, since_s: float = 0.0, **given: Any) -> kueue.Workload:
    """Return a Workload that has another check beside ours."""
    checks = (kueue.Check("place", own), kueue.Check(OTHER, other, since_s=since_s))
    return dataclasses.replace(workload(**given), checks=checks)


def test_while_another_check_is_pending_ours_stays_pending(desk: admission_check.CheckedWorkloads) -> None:
    """A Retry would have Kueue evict the Workload, and with it give up the nodes that the other check is making."""
    desk.changed(both(PENDING, PENDING), 0)
    assert desk.answered("u", WAIT, 1) == [] and desk.open == ()
    [said] = entries(desk.tick(2))
    assert (said["state"], said["message"]) == (PENDING, WAIT.message)
    assert desk.tick(10_000) == []
    assert [type(effect) for effect in desk.changed(both(PENDING, READY), 10_001)] == [admission_check.Reserve]
    assert entries(desk.answered("u", START, 10_002))[0]["state"] == READY


def test_a_pending_check_reports_that_its_reason_is_an_old_one(desk: admission_check.CheckedWorkloads) -> None:
    desk.changed(both(PENDING, PENDING), 0)
    desk.answered("u", WAIT, 1)
    desk.tick(2)
    desk.changed(both(PENDING, PENDING, version="2"), 3)
    assert entries(desk.tick(100))[0]["message"].endswith(f"the last answer was {WAIT.message}")


def test_a_reservation_that_lapses_beside_a_pending_check_is_made_again_after_it(
    desk: admission_check.CheckedWorkloads,
) -> None:
    desk.changed(both(PENDING, PENDING), 0)
    desk.answered("u", START, 1)
    desk.changed(both(READY, PENDING), 2)
    assert [type(effect) for effect in desk.tick(400)] == [admission_check.Cancel]
    assert entries(desk.tick(401))[0]["state"] == PENDING
    assert [type(effect) for effect in desk.changed(both(PENDING, READY), 500)] == [admission_check.Reserve]


def test_nodes_that_were_just_made_get_time_to_publish_their_devices(desk: admission_check.CheckedWorkloads) -> None:
    desk.check_changed(kueue.AdmissionCheck(OTHER, admission_check.PROVISIONING, 1), 0)
    desk.changed(both(PENDING, READY, since_s=100), 100)
    assert desk.answered("u", WAIT, 101) == []
    assert [type(effect) for effect in desk.tick(131)] == [admission_check.Reserve]
    late = 100 + admission_check.SETTLE_S
    assert entries(desk.answered("u", WAIT, late))[0]["state"] == RETRY


def test_another_check_that_was_ready_long_ago_changes_nothing(desk: admission_check.CheckedWorkloads) -> None:
    desk.changed(both(PENDING, READY), 100)
    assert entries(desk.answered("u", WAIT, 101))[0]["state"] == RETRY


def test_pods_that_came_keep_what_they_have(desk: admission_check.CheckedWorkloads) -> None:
    desk.changed(workload(), 0)
    desk.answered("u", START, 1)
    desk.changed(workload(READY, QUOTA | {"Admitted"}), 2)
    desk.pods_came("u")
    assert desk.tick(1e6) == []
    assert [type(effect) for effect in desk.changed(workload(READY, frozenset()), 3)] == [admission_check.Cancel]


def test_messages_are_bounded(desk: admission_check.CheckedWorkloads) -> None:
    desk.changed(workload(), 0)
    assert len(entries(desk.answered("u", reservation_answer.Reject("x" * 5000), 1))[0]["message"]) == 1024


STEPS = strategies.one_of(
    strategies.tuples(strategies.just("answer"), strategies.sampled_from([START, WAIT, REJECT])),
    strategies.tuples(strategies.just("tick"), strategies.sampled_from([0.0, 20.0, 400.0])),
    strategies.tuples(strategies.just("pods"), strategies.none()),
    strategies.tuples(strategies.just("gone"), strategies.none()),
    strategies.tuples(
        strategies.just("changed"),
        strategies.tuples(
            strategies.sampled_from(["", PENDING, READY, RETRY, "Rejected"]),
            strategies.frozensets(strategies.sampled_from(["QuotaReserved", "Admitted", "Evicted", "Finished"])),
            strategies.booleans(),
            strategies.sampled_from(["", PENDING, READY]),
        ),
    ),
)


@given(strategies.lists(STEPS, max_size=30))
def test_whatever_happens_each_question_ends_and_nothing_is_held_unasked(steps: list[tuple[str, Any]]) -> None:
    """The planner's view: it holds from Reserve on until Cancel, or until its own Wait or Reject."""
    desk, now, holds = admission_check.CheckedWorkloads(), 0.0, False
    desk.check_changed(CHECK, 0)
    for what, value in steps:
        match what:
            case "answer":
                effects = desk.answered("u", value, now)
                holds = (
                    isinstance(value, reservation_answer.Start)
                    if holds or isinstance(value, reservation_answer.Start)
                    else False
                )
            case "tick":
                now += value
                effects = desk.tick(now)
            case "pods":
                effects = desk.pods_came("u")
            case "gone":
                effects = desk.forget_workload("u")
            case _:
                changed = workload(value[0], value[1], active=value[2])
                others = (kueue.Check(OTHER, value[3]),) if value[3] else ()
                effects = desk.changed(dataclasses.replace(changed, checks=changed.checks + others), now)
        for effect in effects:
            if isinstance(effect, admission_check.Reserve):
                assert not holds, "asked while something is held"
                holds = True
            elif isinstance(effect, admission_check.Cancel):
                holds = False
            elif isinstance(effect, admission_check.Report):
                assert effect.workload.reserved
    for effect in desk.forget_workload("u"):
        assert isinstance(effect, admission_check.Cancel)
        holds = False
    assert not holds and desk.open == ()


def test_a_workload_for_which_nothing_is_kept_stays_ready(desk: admission_check.CheckedWorkloads) -> None:
    desk.changed(both(PENDING, PENDING), 0)
    desk.answered("u", reservation_answer.Start("", "", "no devices"), 1)
    desk.changed(both(READY, PENDING), 2)
    assert desk.tick(1000) == []


def test_a_job_that_was_scaled_down_needs_no_more_pods_than_it_has() -> None:
    """Kueue lowers the count of an elastic job's pod set, and leaves that of the admission."""
    item = copy.deepcopy(WORKLOAD)
    item["spec"]["podSets"][0]["count"] = 2
    assert kueue.read_workload(item).podsets[0].count == 2


def test_a_new_leader_says_too_that_a_job_was_scaled(desk: admission_check.CheckedWorkloads) -> None:
    running = workload(true=QUOTA | {"Admitted"}, checks=(kueue.Check("place", READY, "3 pods"),))
    desk.changed(running, 0)
    desk.pods_run("u", True)
    assert desk.answered("u", reservation_answer.Start("", "", "its pods are running"), 1) == []
    smaller = dataclasses.replace(running, podsets=(dataclasses.replace(running.podsets[0], count=2),))
    assert entries(desk.changed(smaller, 2))[0]["message"] == admission_check.SCALED


def test_a_job_that_is_scaled_while_its_check_is_pending_is_asked_about_at_once(
    desk: admission_check.CheckedWorkloads,
) -> None:
    pending = both(PENDING, PENDING)
    desk.changed(pending, 0)
    desk.answered("u", WAIT, 1)
    smaller = dataclasses.replace(pending, podsets=(dataclasses.replace(pending.podsets[0], count=2),))
    assert desk.changed(smaller, 2) == [admission_check.Reserve(smaller)]


def test_an_admitted_job_that_is_asked_about_anew_names_no_devices_that_it_has_not(
    desk: admission_check.CheckedWorkloads,
) -> None:
    """So it is after a change of leader, and when Kueue has assigned hosts whose devices are taken."""
    desk.changed(workload(true=QUOTA | {"Admitted"}, checks=(kueue.Check("place", READY, "3 pods"),)), 0)
    [entry] = entries(desk.answered("u", reservation_answer.Wait("full"), 1)[1:])
    assert (entry["state"], entry["message"]) == (READY, reservation_answer.NOTHING_KEPT)


def test_a_repeated_retry_reports_that_the_quota_is_kept_from_others(desk: admission_check.CheckedWorkloads) -> None:
    desk.changed(workload(checks=(kueue.Check("place", PENDING, retries=1), kueue.Check("foreign", READY))), 0)
    [entry] = entries(desk.answered("u", reservation_answer.Wait("lacks 2" + "." * 2000), 1))
    assert entry["message"].startswith("lacks 2") and entry["message"].endswith("to let them start")
    assert len(entry["message"]) == reservation_answer.MESSAGE_LENGTH


@pytest.mark.parametrize(("succeeded", "reworded"), [(3, False), (4, True)])
def test_the_places_of_a_stage_are_not_named_when_it_has_completed(
    desk: admission_check.CheckedWorkloads, succeeded: int, reworded: bool
) -> None:
    item = copy.deepcopy(WORKLOAD)
    item["spec"]["podSets"].append(item["spec"]["podSets"][0] | {"name": "train"})
    desk.changed(kueue.read_workload(item), 0)
    desk.answered("u", START, 1)
    item["status"]["conditions"][1]["status"] = "True"
    item["status"]["admissionChecks"][0] |= {"state": READY, "message": START.message}
    item["status"]["reclaimablePods"] = [{"name": "main", "count": succeeded}]
    effects = desk.changed(kueue.read_workload(item), 2)
    said = [(entry["state"], entry["message"]) for entry in entries(effects)] if effects else []
    assert said == [(READY, admission_check.GOES_ON)] * reworded
