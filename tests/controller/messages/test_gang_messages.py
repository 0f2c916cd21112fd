"""Sentences about gangs."""

from dataclasses import replace

import pytest

from scheduler.controller.lifecycle import tracked_gangs
from scheduler.controller.messages import (
    deciding_causes,
    eviction_messages,
    gang_messages,
    refusal_messages,
    reservation_answer,
)
from scheduler.core.gang import effects
from scheduler.core.model import reasons, requests
from scheduler.inputs.objects import kueue, pods
from scheduler.inputs.workloads import observed_gangs, plans

IDENTITY = observed_gangs.Identity("ml", "gang-train", "Annotated")


def member(rank: int, uid: str, phase: str = "Running") -> observed_gangs.Member:
    return observed_gangs.Member(rank, "worker", rank, pods.Pod("ml", f"w-{rank}", uid, "1", {}, {}, phase=phase))


@pytest.mark.parametrize(
    ("uids", "text"),
    [
        (("new", "newer"), "2 pods are waiting: "),
        (("a", "new"), "1 pod is running, 1 more is waiting: "),
        (("a", "b", "new"), "2 pods are running, 1 more is waiting: "),
        (("a", "b", "new", "newer"), "2 pods are running, 2 more are waiting: "),
    ],
)
def test_a_lost_pod_does_not_run(uids: tuple[str, ...], text: str) -> None:
    members = tuple(member(rank, uid) for rank, uid in enumerate(uids))
    planned = tuple(plans.PlannedPod(rank, "worker", f"w-{rank}", uid, "n") for rank, uid in enumerate("ab"))
    gang = tracked_gangs.TrackedGang(observed_gangs.ObservedGang(IDENTITY, pods.Owner(), None, members))
    assert gang_messages.running(gang) == ""
    gang.keeps(plans.Plan(IDENTITY, planned, 1))
    assert gang_messages.running(gang) == text
    ended = replace(gang.workload, members=(*members, member(len(uids), "done", "Succeeded")))
    gang.see(ended)
    assert gang_messages.running(gang) == text


@pytest.mark.parametrize(
    ("deleting", "text"), [(False, "the gang is running, and is waiting for"), (True, "the gang is waiting for")]
)
def test_a_gang_whose_last_pod_is_being_deleted_does_not_run(deleting: bool, text: str) -> None:
    """The group of a LeaderWorkerSet is recreated as a whole: the next leader comes while the old worker still ends."""
    old, leader = member(1, "b"), member(0, "new")
    workers = replace(old, pod=replace(old.pod, deleting=deleting, node="n"))
    planned = tuple(plans.PlannedPod(rank, "worker", f"w-{rank}", uid, "n") for rank, uid in enumerate("ab"))
    gang = tracked_gangs.TrackedGang(observed_gangs.ObservedGang(IDENTITY, pods.Owner(), None, (leader, workers)))
    gang.keeps(plans.Plan(IDENTITY, planned, 1))
    assert gang_messages.short(gang, ["w-0"], 60.0).startswith(text)
    assert gang_messages.short(gang, ["w-0"], 60.0).endswith(
        "while the last old pods terminate" if deleting else "up to 60 s"
    )


@pytest.mark.parametrize(
    ("uids", "lost", "text"),
    [
        ("ab", (), "the gang is running with 2 of 3 pods; more will join it when they are created"),
        ("ac", (), "the gang is running, and is waiting for 1 of 3 pods"),
        (
            "a",
            ("w-1",),
            "the gang is running, and is waiting for 1 of 3 pods; the devices of w-1 are reserved for a replacement "
            "for up to 60 s",
        ),
    ],
)
def test_a_gang_that_was_made_smaller_waits_for_nobody(uids: str, lost: tuple[str, ...], text: str) -> None:
    members = tuple(member(rank, uid) for rank, uid in enumerate(uids))
    planned = tuple(plans.PlannedPod(rank, "worker", f"w-{rank}", uid, "n") for rank, uid in enumerate("ab"))
    seen = observed_gangs.ObservedGang(IDENTITY, pods.Owner(), None, members, 1, "1 of 3 pods")
    gang = tracked_gangs.TrackedGang(seen)
    gang.keeps(plans.Plan(IDENTITY, planned, 1))
    assert gang_messages.short(gang, list(lost), 60.0) == text


def test_who_names_a_label_that_is_no_level_hears_of_the_option() -> None:
    refusal = reasons.Rejection("g", reasons.Reason.NO_SUCH_LEVEL, "cloud.google.com/gke-nodepool", permanent=True)
    assert "add it to the nodes as a label" in deciding_causes.remedy_for_rejection(refusal)
    assert "as a label" not in deciding_causes.remedy_for_rejection(
        reasons.Rejection("g", reasons.Reason.GPUS, permanent=True)
    )


def test_only_pods_of_a_controller_are_reported_to_be_made_anew() -> None:
    """Who reads that of a bare pod waits for ever."""
    plan = plans.Plan(IDENTITY, (plans.PlannedPod(0, "worker", "w-0", "a", "n"),), 1)
    for owner, bare in ((pods.Owner(), True), (pods.Owner("batch/v1", "Job", "train", "u"), False)):
        worker = member(0, "a")
        worker = replace(worker, pod=replace(worker.pod, owner=owner))
        gang = tracked_gangs.TrackedGang(observed_gangs.ObservedGang(IDENTITY, pods.Owner(), None, (worker,)))
        gang.keeps(plan)
        gang.evicted(1.0)
        text = eviction_messages.of_gang(eviction_messages.EvictionFacts(gang, effects.Eviction.PREEMPTED))
        assert ("apply them again" in text, "queued again" in text, gang.left) == (bare, not bare, bare)
        gang.see(replace(gang.workload, members=(member(0, "again"),)))
        assert not gang.left, "somebody has applied it again"


@pytest.mark.parametrize(
    ("missing", "resource", "words"),
    [
        (3, requests.host_port_resource_requests(80)[1][0], "a free port 80/TCP"),
        (500, "GPU milli", "0.5 GPUs"),
        (2, requests.inline_disk_resource_request("pd-1", False)[0], "the use of disk pd-1"),
        (1, "1g.10gb,4g.40gb partition sets", "capacity for 1 set of the partitions 1g.10gb + 4g.40gb on one GPU"),
        (1, "sets of devices that agree in numa", "1 set of devices that agree in numa"),
        (1, requests.device_class_resource_name("nic", 2), "1 device of class nic, of which a node has at most 2"),
    ],
)
def test_what_lacks_is_reported_in_the_words_of_users(missing: int, resource: str, words: str) -> None:
    refusal = reasons.Rejection("g", reasons.Reason.RESOURCE, "", refusal_messages.WHOLE_FLEET, missing, resource)
    assert f"gang g lacks {words} on the nodes" in refusal_messages.text(refusal)


def test_a_pod_by_itself_is_evicted_as_one() -> None:
    identity = observed_gangs.Identity("ml", "pod-w-0", "Pod")
    gang = tracked_gangs.TrackedGang(observed_gangs.ObservedGang(identity, pods.Owner(), None, (member(0, "a"),)))
    text = eviction_messages.of_gang(eviction_messages.EvictionFacts(gang, effects.Eviction.PREEMPTED))
    assert " is being evicted, because " in text and "pods" not in text and "them" not in text


@pytest.mark.parametrize(("soon", "advised"), [(False, True), (True, False)])
def test_nobody_is_to_deactivate_a_workload_that_is_about_to_start(soon: bool, advised: bool) -> None:
    workload = kueue.read_workload(
        {"metadata": {"namespace": "ml", "name": "w", "uid": "u", "resourceVersion": "1"}, "spec": {"podSets": []}}
    )
    said = reservation_answer.entry(reservation_answer.Wait("no room", soon=soon), workload, 0.0, retried=True)
    assert ("deactivate" in said["message"]) is advised
