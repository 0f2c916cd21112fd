"""Jobs, LeaderWorkerSets, PodGroups, Kueue's pod groups, annotated gangs and lone pods as gangs."""

from dataclasses import replace
from typing import Any

import pytest

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import gangs, names, requests
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs, recognition, replacements, well_known
from scheduler.inputs.workloads.operators import coscheduling, koordinator, leader_worker_sets
from tests.support import bodies

RACK = "example.com/rack"
LWS = "leaderworkerset.sigs.k8s.io/"
ONE = requests.PodRequest(gpus=1)


# Jobs.


def test_a_job_has_its_completion_indices_as_ranks() -> None:
    gang = bodies.Cluster(bodies.job("j", bodies.job_spec(12))).gang(*bodies.job_pods("j", range(12)))
    assert gang.complete and bodies.names_by_rank(gang) == [f"j-{index}-x" for index in range(12)]
    assert gang.owner == pods.Owner("batch/v1", "Job", "j", "uid-j")


def test_a_job_with_more_completions_keeps_its_size_until_the_last_are_on_their_way() -> None:
    spec = bodies.job_spec(3, 5, notes=bodies.AS_GANG)
    pods = bodies.job_pods("j", range(5))
    done = [replace(pod, phase="Succeeded") for pod in pods]
    for finished, expected in (
        ([], "0 1 2"),
        ([1], "0 2 3"),
        ([1, 0], "2 3 4"),
        ([0, 1, 3], "2 4"),
        ([0, 1, 2, 3], "4"),
    ):
        there = [done[index] if index in finished else pods[index] for index in range(5)]
        there = [pod for pod in there if pod.finished or pod.name.split("-")[1] in expected.split()]
        gang = bodies.Cluster(bodies.job("j", spec)).gang(*there)
        assert gang.complete, gang
        assert [member.pod.name.split("-")[1] for member in gang.members] == expected.split()


def test_the_status_of_a_job_and_its_pods_count_alike() -> None:
    cluster = bodies.Cluster(bodies.job("j", bodies.job_spec(4), {"completedIndexes": "1", "failedIndexes": "3"}))
    gang = cluster.gang(*bodies.job_pods("j", [0, 2]))
    assert gang.complete and bodies.counts(gang) == {"pods": 2}


@pytest.mark.parametrize("first", [0, 1_999_999_000])
def test_a_job_may_have_more_completions_than_a_gang_has_pods(first: int) -> None:
    status = {"completedIndexes": f"0-{first},{first + 2}", "failedIndexes": str(first + 3)}
    running = [first + 1, first + 4, first + 5]
    gang = bodies.Cluster(bodies.job("j", bodies.job_spec(3, 2_000_000_000, notes=bodies.AS_GANG), status)).gang(
        *bodies.job_pods("j", running)
    )
    assert gang.complete and bodies.names_by_rank(gang) == [f"j-{index}-x" for index in running]


def test_what_a_job_says_about_its_scheduling_counts() -> None:
    wanted = {"schedulingPolicy": {"gang": {"minCount": 2}}, "schedulingConstraints": {"topology": [{"key": RACK}]}}
    cluster = bodies.Cluster(bodies.job("j", bodies.job_spec(3, scheduling=wanted)))
    gang = cluster.gang(*bodies.job_pods("j", range(3))).gang
    assert gang and (gang.min_member, gang.constraint.required) == (2, RACK)
    spec = {**bodies.job_spec(2), "scheduling": wanted}
    cluster = bodies.Cluster(bodies.jobset({"w": {"replicas": 2, "template": {"spec": spec}}}))
    gang = cluster.gang(*bodies.jobset_pods("w", range(2), 2)).gang
    assert gang and gang.roles[0].segment == gangs.Segment(2, RACK)
    two = {"schedulingConstraints": {"topology": [{"key": RACK}, {"key": "zone"}]}}
    cluster = bodies.Cluster(bodies.job("j", bodies.job_spec(3, scheduling=two)))
    assert "Job ml/j" in cluster.gang(*bodies.job_pods("j", range(3))).problem


def test_a_failed_pod_has_a_successor() -> None:
    cluster = bodies.Cluster(bodies.job("j", bodies.job_spec(2)))
    first, two = bodies.job_pods("j", range(2))
    lost = replace(two, name="j-1-lost", uid="lost", phase="Failed")
    assert cluster.gang(first, lost).missing == 1
    assert bodies.names_by_rank(cluster.gang(first, lost, two)) == [first.name, two.name]


def test_pods_of_a_job_of_the_same_name_that_is_gone_are_no_members() -> None:
    cluster = bodies.Cluster(bodies.job("j", bodies.job_spec(2), uid="newer"))
    assert cluster.gang(*bodies.job_pods("j", range(2))).missing == 2


def test_pods_without_index_are_ordered_by_name_and_a_new_one_takes_the_free_rank() -> None:
    spec = {"parallelism": 3, "completions": 3, "template": bodies.template()}
    cluster = bodies.Cluster(bodies.job("j", spec))
    pods = [bodies.pod(f"j-{name}", owner=bodies.owner("Job", "j")) for name in "bca"]
    assert bodies.names_by_rank(cluster.gang(*pods)) == ["j-a", "j-b", "j-c"]
    placed = [replace(pod, annotations={names.PLANNED_RANK: rank}) for pod, rank in zip(pods, "012", strict=True)]
    lost = replace(placed[1], phase="Failed")
    new = bodies.pod("j-0", owner=bodies.owner("Job", "j"))
    gang = cluster.gang(placed[0], lost, placed[2], new)
    assert bodies.names_by_rank(gang) == ["j-b", "j-0", "j-a"]


def test_a_pod_without_index_that_is_being_deleted_gives_way() -> None:
    spec = {"parallelism": 2, "completions": 2, "template": bodies.template()}
    pods = [bodies.pod(f"j-{name}", owner=bodies.owner("Job", "j")) for name in "abc"]
    gang = bodies.Cluster(bodies.job("j", spec)).gang(replace(pods[0], deleting=True, node="n"), *pods[1:])
    assert gang.complete and bodies.names_by_rank(gang) == ["j-b", "j-c"]


@pytest.mark.parametrize("mode", ["Indexed", "NonIndexed"])
def test_a_job_that_is_scaled_down_keeps_the_pods_that_its_controller_keeps(mode: str) -> None:
    """It deletes those that became ready last, whatever their index; until then all of them run."""
    spec = {**bodies.job_spec(2, 4, notes=bodies.AS_GANG), "completionMode": mode}
    pods = bodies.job_pods("j", range(4), node="n", gates=())
    cluster = bodies.Cluster(bodies.job("j", spec))
    assert len(cluster.gang(*pods).members) == 4
    gang = cluster.gang(*(replace(pod, deleting=True) for pod in pods[:2]), *pods[2:])
    assert gang.complete and bodies.names_by_rank(gang) == ["j-2-x", "j-3-x"]


def test_an_index_runs_again_that_had_succeeded_before_its_job_was_scaled_down_and_up() -> None:
    *others, again = bodies.job_pods("j", range(3))
    before = replace(again, name="before", uid="before", phase="Succeeded", created="2026-11-23T00:00:00Z")
    gang = bodies.Cluster(bodies.job("j", bodies.job_spec(3))).gang(*others, before, again)
    assert gang.complete and bodies.names_by_rank(gang)[-1] == again.name


def test_a_work_queue_that_runs_dry_asks_for_no_more_pods() -> None:
    spec = {"parallelism": 3, "template": bodies.template(bodies.AS_GANG)}
    pods = [bodies.pod(f"j-{name}", owner=bodies.owner("Job", "j")) for name in "abc"]
    cluster = bodies.Cluster(bodies.job("j", spec))
    assert cluster.gang(*pods[:2]).missing == 1
    gang = cluster.gang(*pods[:2], replace(pods[2], phase="Succeeded"))
    assert gang.complete and bodies.counts(gang) == {"pods": 2}


@pytest.mark.parametrize("state", [{"suspend": True}, {}])
def test_a_suspended_or_ended_job_is_no_gang(state: dict[str, Any]) -> None:
    status = {} if state else {"conditions": [{"type": "FailureTarget", "status": "True"}]}
    gang = bodies.Cluster(bodies.job("j", bodies.job_spec(2, **state), status)).gang(*bodies.job_pods("j", range(2)))
    assert gang.gang is None and gang.waiting_for and not gang.problem


def test_pods_that_live_are_reported_also_while_their_owner_is_unknown_suspended_wrong_or_ended() -> None:
    """They hold devices; whoever takes the gang for vanished gives those away."""
    pods = [*bodies.job_pods("j", [1, 0]), *bodies.job_pods("j", [2], phase="Failed")]
    ended = {"conditions": [{"type": "Failed", "status": "True"}]}
    owners = [
        [],
        [bodies.job("j", bodies.job_spec(2, suspend=True))],
        [bodies.job("j", {"parallelism": -1})],
        [bodies.job("j", bodies.job_spec(2), ended)],
    ]
    for items in owners:
        gang = bodies.Cluster(*items).gang(*pods)
        assert gang.gang is None and not gang.complete
        assert [(member.rank, member.pod.name) for member in gang.members] == [(0, "j-0-x"), (1, "j-1-x")]


def test_a_gate_of_somebody_else_holds_the_gang() -> None:
    cluster = bodies.Cluster(bodies.job("j", bodies.job_spec(2)))
    first, other = bodies.job_pods("j", range(2))
    for gate in ("kueue.x-k8s.io/admission", "kueue.x-k8s.io/topology"):
        gang = cluster.gang(first, replace(other, gates=(names.GATE, gate)))
        assert not gang.complete and f"{gate} of pod ml/j-1-x" in gang.waiting_for
    assert cluster.gang(first, replace(other, gates=())).complete


# LeaderWorkerSets.


def test_a_replica_is_a_gang_of_a_leader_and_workers() -> None:
    gang = bodies.Cluster(bodies.lws(12)).gang(*bodies.lws_pods(1, range(12), 12))
    assert gang.complete and bodies.counts(gang) == {"leader": 1, "worker": 11}
    assert bodies.names_by_rank(gang) == ["decode-1", *(f"decode-1-{index}" for index in range(1, 12))]
    assert gang.identity.name == "lws-decode-1"


@pytest.mark.parametrize("place", ["set", "template"])
def test_workers_that_come_after_a_ready_leader_are_a_gang_in_its_domain(place: str) -> None:
    notes = {names.REQUIRED_LEVEL: "rack"}
    template = bodies.template(notes if place == "template" else {})
    item = bodies.lws(3, notes if place == "set" else {}, startup="LeaderReady", workerTemplate=template)
    cluster = bodies.Cluster(item)
    [lead] = bodies.lws_pods(0, [0], 3)
    first, second = cluster.gangs(lead)
    assert first.complete and bodies.counts(first) == {"leader": 1}
    assert second.identity.name == "lws-decode-0.workers" and not second.complete
    pods = [replace(lead, node="n1"), *bodies.lws_pods(0, [1, 2], 3)]
    _, second = cluster.gangs(*pods)
    assert second.complete and bodies.counts(second) == {"worker": 2}
    assert second.within == (observed_gangs.AssignedDomain("worker", "rack", node="n1"),)
    assert [member.written_rank for member in second.members] == [1, 2]


def test_workers_of_an_exclusive_topology_wait_for_the_leaders_node() -> None:
    cluster = bodies.Cluster(bodies.lws(3, {f"{LWS}exclusive-topology": RACK}))
    first, second = cluster.gangs(*bodies.lws_pods(0, [0], 3))
    assert first.complete and "a node for the leader" in second.waiting_for
    assert second.within == (observed_gangs.AssignedDomain("worker", RACK),)


def test_a_leader_that_starts_first_is_not_refused_for_the_minimum_of_its_replica() -> None:
    cluster = bodies.Cluster(bodies.lws(4, {names.MIN_MEMBER: "2"}, startup="LeaderReady"))
    stages = cluster.gangs(*bodies.lws_pods(0, range(4), 4))
    assert [stage.gang and stage.gang.min_pods_to_start for stage in stages] == [1, 2]


@pytest.mark.parametrize("name", ["decode", "d" * 50])
def test_only_the_replicas_that_a_set_still_has_come_back(name: str) -> None:
    objects = bodies.Objects({(leader_worker_sets.KIND, "ml", name): bodies.lws(2)})
    replicas = (leader_worker_sets.replica("ml", name, str(group)) for group in range(3))
    assert [replacements.is_wanted(replica, objects) for replica in replicas] == [True, True, False]


def test_a_replica_of_one_pod_waits_for_no_workers() -> None:
    gang = bodies.Cluster(bodies.lws(1, startup="LeaderReady")).gang(*bodies.lws_pods(0, [0], 1))
    assert gang.complete and bodies.counts(gang) == {"leader": 1}


def test_subgroups_are_segments_where_they_have_a_topology() -> None:
    policy = {"subGroupSize": 2, "subGroupPolicyType": "LeaderExcluded"}
    notes = {f"{LWS}subgroup-exclusive-topology": RACK}
    gang = bodies.Cluster(bodies.lws(5, notes, subGroupPolicy=policy)).gang(*bodies.lws_pods(0, range(5), 5))
    assert gang.gang and [role.segment for role in gang.gang.roles] == [None, gangs.Segment(2, RACK)]
    free = bodies.Cluster(bodies.lws(5, subGroupPolicy=policy)).gang(*bodies.lws_pods(0, range(5), 5))
    assert free.gang and [role.segment for role in free.gang.roles] == [None, None]
    across = bodies.lws(4, notes, subGroupPolicy={"subGroupSize": 2, "subGroupPolicyType": "LeaderWorker"})
    gang = bodies.Cluster(across).gang(*bodies.lws_pods(0, range(4), 4))
    assert gang.gang and [(role.name, role.segment) for role in gang.gang.roles] == [("pods", gangs.Segment(2, RACK))]
    uneven = bodies.lws(5, notes, subGroupPolicy={"subGroupSize": 2})
    gang = bodies.Cluster(uneven).gang(*bodies.lws_pods(0, range(5), 5))
    assert bodies.counts(gang) == {"leader": 1, "worker-beside-leader": 2, "worker": 2}
    assert gang.gang and [role.segment for role in gang.gang.roles] == [None, None, gangs.Segment(2, RACK)]
    assert [[role.constraint.required for role in group] for group in gang.gang.colocated_role_groups] == [[RACK, RACK]]


def test_the_level_of_the_workers_holds_for_those_beside_the_leader_too() -> None:
    level = {"muster.dev/required-level": "block"}
    workers = {**bodies.template(), "metadata": {"annotations": level}}
    notes = {f"{LWS}subgroup-exclusive-topology": RACK}
    item = bodies.lws(5, notes, subGroupPolicy={"subGroupSize": 2}, workerTemplate=workers)
    gang = bodies.Cluster(item).gang(*bodies.lws_pods(0, range(5), 5, annotations=level))
    assert gang.gang and gang.gang.constraint.required == "block"


@pytest.mark.parametrize(
    "notes",
    [
        {names.REQUIRED_LEVEL: "rack"},
        {names.PREFERRED_LEVEL: "rack"},
        {names.SEGMENT_SIZE: "2", names.SEGMENT_LEVEL: "rack"},
        {names.SPREAD_MAX: "1", names.SPREAD_LEVEL: "rack"},
        {"kueue.x-k8s.io/podset-required-topology": RACK},
    ],
)
def test_the_topology_of_the_only_template_holds_for_leader_and_workers_as_one(notes: dict[str, str]) -> None:
    cluster = bodies.Cluster(bodies.lws(4, workerTemplate=bodies.template(notes)))
    gang = cluster.gang(*bodies.lws_pods(0, range(4), 4, annotations=notes))
    assert gang.complete and bodies.counts(gang) == {"pods": 4}
    [before] = recognition.expected(gang.identity, cluster.objects, cluster.request_of)
    assert before.gang == gang.gang


def test_an_old_group_keeps_its_roles_when_the_leader_template_is_taken_away() -> None:
    notes = {names.REQUIRED_LEVEL: "rack"}
    cluster = bodies.Cluster(bodies.lws(3, workerTemplate=bodies.template(notes)))
    gang = cluster.gang(*bodies.lws_pods(0, [0], 3), *bodies.lws_pods(0, [1, 2], 3, annotations=notes))
    assert gang.complete and bodies.counts(gang) == {"leader": 1, "worker": 2}


def test_an_old_group_keeps_its_segments_when_a_leader_template_is_added() -> None:
    notes = {names.SEGMENT_SIZE: "2", names.SEGMENT_LEVEL: "rack"}
    cluster = bodies.Cluster(bodies.lws(4, leaderTemplate=bodies.template()))
    gang = cluster.gang(*bodies.lws_pods(0, range(4), 4, annotations=notes))
    assert gang.complete and bodies.counts(gang) == {"pods": 4}


def test_the_level_of_the_only_template_holds_for_a_leader_outside_the_subgroups() -> None:
    level, policy = {names.REQUIRED_LEVEL: "block"}, {"subGroupSize": 2, "subGroupPolicyType": "LeaderExcluded"}
    notes = {f"{LWS}subgroup-exclusive-topology": RACK}
    item = bodies.lws(5, notes, subGroupPolicy=policy, workerTemplate=bodies.template(level))
    gang = bodies.Cluster(item).gang(*bodies.lws_pods(0, range(5), 5, annotations=level))
    assert gang.gang and gang.gang.constraint.required == "block"


def test_workers_that_end_stay_with_their_leader_under_another_startup_policy() -> None:
    placed = bodies.lws_pods(0, range(2), 2, gates=(), node="n", deleting=True, annotations={names.PLANNED_RANK: "0"})
    placed = [replace(pod, labels={**pod.labels, names.GANG: "lws-decode-0"}) for pod in placed]
    assert len(bodies.Cluster(bodies.lws(2, startup="LeaderReady")).gang(*placed).members) == 2


def test_an_old_size_and_an_old_revision_are_told_apart_by_the_leader() -> None:
    cluster = bodies.Cluster(bodies.lws(2))
    assert bodies.counts(cluster.gang(*bodies.lws_pods(0, range(4), 4))) == {"leader": 1, "worker": 3}
    new, old = bodies.lws_pods(0, [0], 2, revision="b"), bodies.lws_pods(0, [1], 4, node="n", deleting=True)
    gang = cluster.gang(*new, *old)
    assert bodies.names_by_rank(gang) == ["decode-0"] and gang.missing == 1


@pytest.mark.parametrize(("old", "new"), [(2, 3), (3, 2), (1, 2), (3, 1)])
def test_an_old_leader_that_is_made_again_has_the_workers_of_the_new_size(old: int, new: int) -> None:
    members = *bodies.lws_pods(0, [0], old), *bodies.lws_pods(0, range(1, new), new)
    gang = bodies.Cluster(bodies.lws(new)).gang(*members)
    assert sum(bodies.counts(gang).values()) == new and not gang.missing


# PodGroups.


def test_a_pod_group_is_what_exists_from_its_minimum_on() -> None:
    spec = {
        "schedulingPolicy": {"gang": {"minCount": 2}},
        "schedulingConstraints": {"topology": [{"key": RACK}]},
        "priority": 7,
    }
    cluster = bodies.Cluster({"kind": "PodGroup", "metadata": {"namespace": "ml", "name": "g"}, "spec": spec})
    pods = [bodies.pod(name, group="g", priority=7) for name in "abc"]
    assert cluster.gang(pods[0]).waiting_for == "1 of 2 pods"
    for count in (2, 3):
        gang = cluster.gang(*pods[:count])
        assert gang.complete and gang.gang and (gang.gang.size, gang.gang.min_member) == (count, 2)
        assert gang.gang.constraint.required == RACK and gang.gang.priority == 7


def pod_group(name: str, least: int, **spec: object) -> JsonDict:
    rule = {"schedulingPolicy": {"gang": {"minCount": least}}}
    return {"kind": "PodGroup", "metadata": {"namespace": "ml", "name": name}, "spec": rule | spec}


IN_RACK = {"topology": [{"key": RACK}]}


def test_pods_of_kubernetes_1_36_may_have_another_priority_than_their_group() -> None:
    item, pod = pod_group("g", 1, priority=7), bodies.pod("a", group="g")
    assert "spec.priority" in bodies.Cluster(item).gang(pod).problem
    assert bodies.Cluster({**item, "apiVersion": "scheduling.k8s.io/v1alpha2"}).gang(pod).complete


def test_a_pod_group_has_the_priority_of_the_topmost_group() -> None:
    above = {"kind": "CompositePodGroup", "metadata": {"namespace": "ml", "name": "all"}, "spec": {"priority": 7}}
    cluster = bodies.Cluster(above, pod_group("g", 1, priority=0, parentCompositePodGroupName="all"))
    gang = cluster.gang(bodies.pod("a", group="g", priority=7)).gang
    assert gang and gang.priority == 7


def test_a_job_that_names_a_pod_group_stays_a_job_and_keeps_its_topology() -> None:
    spec = bodies.job_spec(2)
    spec["template"]["spec"]["schedulingGroup"] = {"podGroupName": "g"}
    cluster = bodies.Cluster(bodies.job("j", spec), pod_group("g", 2, schedulingConstraints=IN_RACK))
    seen = cluster.gang(*bodies.job_pods("j", range(2), group="g"))
    assert seen.identity.name == "job-j" and seen.gang and seen.gang.constraint.required == RACK


def test_a_role_of_a_jobset_keeps_the_topology_of_its_own_pod_group() -> None:
    jobset = bodies.jobset({"a": bodies.role(1, 2), "b": bodies.role(1, 2)})
    cluster = bodies.Cluster(jobset, pod_group("a", 2, schedulingConstraints=IN_RACK), pod_group("b", 2))
    gang = cluster.gang(*(pod for name in "ab" for pod in bodies.jobset_pods(name, [0], 2, group=name))).gang
    assert gang and [each.constraint.required for each in (gang, *gang.roles)] == ["", RACK, ""]


def test_pods_of_an_earlier_stage_count_for_the_minimum_of_their_pod_group() -> None:
    later = bodies.role(1, 1, dependsOn=[{"name": "a", "status": "Ready"}])
    cluster = bodies.Cluster(bodies.jobset({"a": bodies.role(1, 2), "b": later}), pod_group("g", 2))
    first = bodies.jobset_pods("a", [0], 2, group="g", node="n1", gates=())
    _, second = cluster.gangs(*first, *bodies.jobset_pods("b", [0], 1, group="g"))
    assert second.complete


NATIVE = {"kind": "PodGroup", "spec": {"schedulingPolicy": {"gang": {"minCount": 3}}}}
SIGS = {"kind": "PodGroup", "apiVersion": "scheduling.x-k8s.io/v1alpha1", "spec": {"minMember": 3}}


def grouped(name: str, item: JsonDict, **more: Any) -> pods.Pod:
    member = {"group": "g"} if item is NATIVE else {"labels": {"scheduling.x-k8s.io/pod-group": "g"}}
    return bodies.pod(name, **member, **more)


@pytest.mark.parametrize(("item", "starts"), [(NATIVE, False), (SIGS, True)], ids=["kubernetes", "coscheduling"])
@pytest.mark.parametrize("deleted", [False, True])
def test_pods_that_have_ended_count_towards_a_minimum_unless_kube_scheduler_counts_it(
    item: JsonDict, starts: bool, deleted: bool
) -> None:
    """kube-scheduler binds no pod of a PodGroup of its own while fewer than ``minCount`` live."""
    cluster = bodies.Cluster({**item, "metadata": {"namespace": "ml", "name": "g"}})
    ended = grouped("a", item, phase="Succeeded")
    runs = grouped("b", item, node="n1", annotations={names.PLANNED_RANK: "1"})
    again = grouped("c-again", item)
    seen = cluster.gang(*([] if deleted else [ended]), runs, again)
    assert seen.complete is starts and seen.missing == (0 if starts else 1)
    assert cluster.gang(runs, again, grouped("d", item)).complete


@pytest.mark.parametrize("item", [NATIVE, SIGS], ids=["kubernetes", "coscheduling"])
def test_pods_that_come_to_a_group_that_runs_start_together_up_to_its_minimum(item: JsonDict) -> None:
    """Somebody raised it: one more pod alone would hold its devices for nothing."""
    cluster = bodies.Cluster({**item, "metadata": {"namespace": "ml", "name": "g"}})
    runs = grouped("a", item, node="n1", annotations={names.PLANNED_RANK: "0"})
    gang = cluster.gang(runs, grouped("b", item), grouped("c", item))
    assert gang.complete and gang.gang and (gang.gang.size, gang.gang.min_member) == (3, 3)


@pytest.mark.parametrize(
    ("generation", "ran", "waits"),
    [(2, 2, True), (2, 3, False), (1, 2, False), (2, 0, False)],
    ids=["raised", "smaller", "never-edited", "older-release"],
)
def test_pods_that_come_one_after_the_other_wait_for_a_minimum_that_was_raised(
    generation: int, ran: int, waits: bool
) -> None:
    """A group that ran with its minimum and was made smaller needs none any more."""
    cluster = bodies.Cluster({**SIGS, "metadata": {"namespace": "ml", "name": "g", "generation": generation}})
    notes = {names.PLANNED_RANK: "0"} | ({names.PLANNED_SIZE: str(ran)} if ran else {})
    gang = cluster.gang(grouped("a", SIGS, node="n1", annotations=notes), grouped("b", SIGS))
    assert gang.waiting_for == ("1 of 3 pods" if waits else "")
    assert gang.min_member == (3 if waits else 1)


def test_a_group_of_kubernetes_runs_on_whole_when_another_gang_has_left_it() -> None:
    """It has no generation, so nothing tells that its minimum was raised."""
    cluster = bodies.Cluster({**NATIVE, "metadata": {"namespace": "ml", "name": "g"}})
    runs = grouped("a", NATIVE, node="n1", gates=(), annotations={names.PLANNED_RANK: "0", names.PLANNED_SIZE: "1"})
    assert cluster.gang(runs).complete
    assert cluster.gang(runs, grouped("b", NATIVE)).waiting_for == "1 of 3 pods"


def test_claims_of_a_group_that_were_not_made_yet_are_waited_for() -> None:
    cluster = bodies.Cluster()
    cluster.requests["b"] = bodies.NotYet("claims of pod ml/b")
    gang = cluster.gang(*(_annotated(name, 3) for name in "abc"))
    assert not gang.problem and gang.waiting_for == "claims of pod ml/b" and len(gang.members) == 3


def test_a_pod_group_without_gang_starts_with_any_pod() -> None:
    spec = {"schedulingPolicy": {"basic": {}}}
    cluster = bodies.Cluster({"kind": "PodGroup", "metadata": {"namespace": "ml", "name": "g"}, "spec": spec})
    gang = cluster.gang(*(bodies.pod(name, group="g") for name in "ab"))
    assert gang.gang and (gang.gang.size, gang.gang.min_member) == (2, 1)


BLOCK = "example.com/block"


def group_of(name: str, parent: str = "", level: str = "", composite: bool = True, **gang: int) -> JsonDict:
    """Return a group of groups, or a PodGroup, with a gang rule or without."""
    spec: JsonDict = {"schedulingPolicy": {"gang": gang} if gang else {"basic": {}}}
    spec |= {"parentCompositePodGroupName": parent} if parent else {}
    spec |= {"schedulingConstraints": {"topology": [{"key": level}]}} if level else {}
    kind = "CompositePodGroup" if composite else "PodGroup"
    return {"kind": kind, "metadata": {"namespace": "ml", "name": name, "uid": name}, "spec": spec}


def rings(parent: str) -> list[JsonDict]:
    """Return two groups of two pods, each in one rack."""
    return [group_of(name, parent, RACK, composite=False, minCount=2) for name in ("ring-a", "ring-b")]


MEMBERS = tuple(bodies.pod(f"{ring}-{index}", group=ring) for ring in ("ring-a", "ring-b") for index in range(2))


def test_the_pod_groups_of_a_group_start_together() -> None:
    cluster = bodies.Cluster(group_of("train", "", BLOCK, minGroupCount=2), *rings("train"))
    assert cluster.gang(*MEMBERS[:2]).waiting_for == "1 of 2 groups of CompositePodGroup ml/train"
    assert cluster.gang(*MEMBERS[:3]).waiting_for == "1 of 4 pods"
    gang = cluster.gang(*MEMBERS)
    assert gang.complete and gang.gang and gang.identity.name == "compositepodgroup-train"
    assert (gang.owner.kind, gang.gang.min_pods_to_start, gang.gang.constraint.required) == (
        "CompositePodGroup",
        4,
        BLOCK,
    )
    assert [(role.name, role.count, role.constraint.required) for role in gang.gang.roles] == [
        ("ring-a", 2, RACK),
        ("ring-b", 2, RACK),
    ]


@pytest.mark.parametrize(
    ("levels", "asked", "least"),
    [
        (("", ""), [("b", 2), ("a", 5), ("b-from-2", 2)], 5),
        ((RACK, ""), [("b", 2), ("a", 5), ("b-from-2", 2)], 5),
        (("", RACK), [("a", 3), ("b", 4), ("a-from-3", 2)], 5),
        ((RACK, RACK), [("b", 4), ("a", 5)], 7),
    ],
    ids=["free", "first-bound", "second-bound", "both-bound"],
)
def test_each_pod_group_of_a_group_starts_with_its_own_minimum(
    levels: tuple[str, str], asked: list[tuple[str, int]], least: int
) -> None:
    """Group a needs 3 of its 5 pods, group b 2 of 4. Pods that may be left out have the last ranks."""
    groups = [
        group_of(name, "train", level, composite=False, minCount=count)
        for name, level, count in zip("ab", levels, (3, 2), strict=True)
    ]
    cluster = bodies.Cluster(group_of("train", minGroupCount=2), *groups)
    pods = [bodies.pod(f"{name}-{index}", group=name) for name, count in (("a", 5), ("b", 4)) for index in range(count)]
    gang = cluster.gang(*pods)
    assert gang.complete and gang.gang and gang.gang.min_pods_to_start == least
    assert [(role.name, role.count) for role in gang.gang.roles] == asked
    starts = [member.pod.group for member in gang.members[:least]]
    assert starts.count("a") >= 3 and starts.count("b") >= 2
    assert {member.pod.name: member.written_rank for member in gang.members} == {
        pod.name: rank for rank, pod in enumerate(pods)
    }


def test_groups_of_groups_are_one_gang_without_a_topology_between() -> None:
    middle = group_of("middle", "train", minGroupCount=1)
    cluster = bodies.Cluster(group_of("train", minGroupCount=1), middle, *rings("middle"))
    gang = cluster.gang(*MEMBERS)
    assert gang.complete and gang.identity.owner == "train"
    middle = group_of("middle", "train", BLOCK, minGroupCount=1)
    cluster = bodies.Cluster(group_of("train", minGroupCount=1), middle, *rings("middle"))
    assert "CompositePodGroup ml/middle, field spec.schedulingConstraints.topology" in cluster.gang(*MEMBERS).problem


def test_pod_groups_below_a_group_without_gang_rule_start_by_themselves() -> None:
    cluster = bodies.Cluster(group_of("train"), *rings("train"))
    gang = cluster.gang(*MEMBERS[:2])
    assert gang.complete and gang.identity.name == "podgroup-ring-a"
    cluster = bodies.Cluster(group_of("train", level=BLOCK), *rings("train"))
    assert (
        "CompositePodGroup ml/train, field spec.schedulingConstraints.topology: can't be"
        in cluster.gang(*MEMBERS[:2]).problem
    )
    assert bodies.Cluster(*rings("train")).gang(*MEMBERS[:2]).waiting_for == "CompositePodGroup ml/train"


def test_a_group_between_others_has_its_own_minimum() -> None:
    middle = group_of("middle", "train", minGroupCount=2)
    cluster = bodies.Cluster(group_of("train", minGroupCount=1), middle, *rings("middle"))
    assert cluster.gang(*MEMBERS[:2]).waiting_for == "1 of 2 groups of CompositePodGroup ml/middle"


@pytest.mark.parametrize(("mode", "least"), [("single", 1), ("all", 3)])
def test_a_job_that_is_only_disrupted_whole_needs_all_pods_that_run(mode: str, least: int) -> None:
    scheduling = {"schedulingPolicy": {"gang": {"minCount": 1}}, "disruptionMode": {mode: {}}}
    cluster = bodies.Cluster(bodies.job("j", bodies.job_spec(3, scheduling=scheduling)))
    gang = cluster.gang(*bodies.job_pods("j", range(3), node="n", gates=())).gang
    assert gang and gang.min_pods_to_start == least


def test_a_pod_group_of_the_other_api_has_its_own_minimum() -> None:
    item = {"apiVersion": "scheduling.x-k8s.io/v1alpha1", "kind": "PodGroup", "spec": {"minMember": 2}}
    cluster = bodies.Cluster({**item, "metadata": {"namespace": "ml", "name": "g"}})
    pods = [bodies.pod(name, labels={"scheduling.x-k8s.io/pod-group": "g"}) for name in "ab"]
    assert not cluster.gang(pods[0]).complete
    gang = cluster.gang(*pods)
    assert gang.complete and gang.gang and gang.gang.min_member == 2


@pytest.mark.parametrize("runs", [False, True], ids=["waits", "runs"])
@pytest.mark.parametrize(
    ("whole", "own", "needed"),
    [(5, (2, 2), "bbaaa"), (3, (2, 0), "bbbaa"), (0, (3, 1), "baaa"), (0, (2, 2), "aa"), (4, (4, 4), "aaaa")],
)
def test_minimums_on_plain_pods_are_those_of_their_roles_where_they_cannot_be_the_gangs(
    whole: int, own: tuple[int, int], needed: str, runs: bool
) -> None:
    cluster = bodies.Cluster({**SIGS, "metadata": {"namespace": "ml", "name": "g"}, "spec": {"minMember": whole}})
    made = []
    for role, count, least in zip("ab", (6, 3), own, strict=True):
        notes = {names.ROLE: role} | ({names.MIN_MEMBER: str(least)} if least else {})
        called = (f"{role}-{index}" for index in range(count))
        made += [grouped(name, SIGS, annotations=notes) if whole else _annotated(name, 9, **notes) for name in called]
    if runs:
        made[0] = replace(made[0], gates=(), node="n", annotations={**made[0].annotations, names.PLANNED_RANK: "0"})
    seen = cluster.gang(*made)
    assert seen.gang and "".join(member.pod.name[0] for member in seen.members[: seen.gang.min_pods_to_start]) == needed
    assert {member.pod.name: member.number for member in seen.members} == {pod.name: n for n, pod in enumerate(made)}


@pytest.mark.parametrize(("running", "waits"), [(0, True), (2, False), (3, True), (5, False)])
def test_pods_above_a_minimum_leave_the_capacity_to_a_role_that_lacks_pods_for_its_own(
    running: int, waits: bool
) -> None:
    cluster = bodies.Cluster({**SIGS, "metadata": {"namespace": "ml", "name": "g"}})
    made = [
        grouped(name, SIGS, annotations={names.ROLE: name[0], names.MIN_MEMBER: "2"})
        for name in ("b-0", "a-0", "a-1", "a-2", "a-3")
    ]
    for rank, pod in enumerate(made[:running]):
        made[rank] = replace(pod, gates=(), node="n", annotations={**pod.annotations, names.PLANNED_RANK: str(rank)})
    assert cluster.gang(*made).role_is_short == waits
    assert cluster.gang(*made).waiting_for == (f"1 of 2 pods of role b ({names.MIN_MEMBER})" if waits else "")


def test_the_first_role_of_a_group_is_not_only_told_to_drop_its_minimum() -> None:
    """An operator makes the roles one after the other."""
    cluster = bodies.Cluster({**SIGS, "metadata": {"namespace": "ml", "name": "g"}, "spec": {"minMember": 2}})
    made = [
        grouped(name, SIGS, annotations={names.ROLE: name[0], names.MIN_MEMBER: "1"}) for name in ("a0", "a1", "b0")
    ]
    assert "once pods of another role exist" in cluster.gang(*made[:2]).problem
    assert cluster.gang(*made).complete


def test_the_head_of_a_ray_job_is_not_moved() -> None:
    """KubeRay does not make it anew, or Ray has lost the job's state."""
    owner = bodies.owner("RayCluster", "c", "ray.io/v1")
    for node, movable in (("head", False), ("worker", True)):
        labels = {"ray.io/originated-from-crd": "RayJob", "ray.io/node-type": node}
        gang = bodies.Cluster().gang(bodies.pod(node, owner=owner, labels=labels))
        assert gang.gang and gang.gang.movable is movable


def test_a_sandbox_that_is_only_kept_warm_is_less_important_than_its_class() -> None:
    owner, pool = bodies.owner("Sandbox", "s", "agents.x-k8s.io/v1beta1"), "agents.x-k8s.io/warm-pool-sandbox"
    for labels, priority in (({pool: "8f2c91d0"}, 9), ({}, 10)):
        gang = bodies.Cluster().gang(bodies.pod("s", owner=owner, labels=labels, priority=10)).gang
        assert gang and (gang.priority, gang.priority_as_victim) == (priority, priority)
        assert gang.pod_priority == (None if priority == 10 else 10)


# Groups that say their size themselves.


def test_a_kueue_group_is_complete_with_its_total_and_ordered_by_its_index() -> None:
    pods = [_kueue(name, index) for name, index in (("b", 0), ("a", 11), *((f"c{i}", i) for i in range(1, 11)))]
    gang = bodies.Cluster().gang(*pods)
    assert gang.complete and [member.pod.name for member in gang.members][::11] == ["b", "a"]
    assert bodies.Cluster().gang(*pods[:3]).waiting_for == "9 of 12 pods"


def test_an_annotated_gang_has_roles_by_annotation_or_by_request() -> None:
    cluster = bodies.Cluster()
    cluster.requests["b"] = ONE
    pods = [_annotated(name, 3) for name in "abc"]
    gang = cluster.gang(*pods)
    assert bodies.counts(gang) == {"pods-0": 1, "pods-1": 2} and bodies.names_by_rank(gang) == [
        "b",
        "a",
        "c",
    ]
    pods = [
        _annotated("a", 3, **{names.ROLE: "big"}),
        _annotated("b", 3, **{names.ROLE: "small"}),
        _annotated("c", 3, **{names.ROLE: "big"}),
    ]
    assert bodies.counts(cluster.gang(*pods)) == {"big": 2, "small": 1}


@pytest.mark.parametrize("kinds", [2, 3])
def test_pods_of_one_role_may_ask_for_different_things_unless_it_has_a_topology(kinds: int) -> None:
    cluster, called = bodies.Cluster(), "abc"[:kinds]
    cluster.requests |= {name: replace(ONE, cpu_milli=1000 + index) for index, name in enumerate(called)}
    other = _annotated("A", kinds + 1, **{names.ROLE: "worker-1"})
    gang = cluster.gang(other, *(_annotated(name, kinds + 1, **{names.ROLE: "worker"}) for name in called))
    assert gang.complete and list(bodies.counts(gang).values()) == [1] * (kinds + 1)
    notes = {names.ROLE: "worker", names.REQUIRED_LEVEL: "rack"}
    problem = cluster.gang(other, *(_annotated(name, kinds + 1, **notes) for name in called)).problem
    assert names.ROLE in problem and "pod ml/a" in problem and "pod ml/b" in problem


def test_roles_may_ask_for_different_things_and_are_not_compared_before_all_are_there() -> None:
    pods = [_annotated(name, 3, **{names.ROLE: name, names.REQUIRED_LEVEL: name}) for name in "abc"]
    early = bodies.Cluster().gang(*pods[:2])
    assert not early.problem and early.gang is None and early.missing == 1
    gang = bodies.Cluster().gang(*pods)
    assert gang.gang and [role.constraint.required for role in gang.gang.roles] == ["a", "b", "c"]


def test_ranks_that_the_user_wrote_count() -> None:
    pods = [_annotated(name, 3, **{names.RANK: rank}) for name, rank in (("a", "2"), ("b", "0"), ("c", "1"))]
    assert bodies.names_by_rank(bodies.Cluster().gang(*pods)) == ["b", "c", "a"]
    some = [pods[0], _annotated("b", 3), _annotated("c", 3)]
    assert bodies.names_by_rank(bodies.Cluster().gang(*some)) == ["b", "c", "a"]


@pytest.mark.parametrize(
    ("ranks", "says"), [("011", "is also the rank of"), ("013", "not one of the role's"), ("01x", "whole number")]
)
def test_ranks_that_can_not_be_are_refused(ranks: str, says: str) -> None:
    pods = [_annotated(name, 3, **{names.RANK: rank}) for name, rank in zip("abc", ranks, strict=True)]
    gang = bodies.Cluster().gang(*pods)
    assert says in gang.problem and names.RANK in gang.problem and "pod ml/c" in gang.problem and gang.gang is None


def test_ranks_that_mix_two_roles_are_refused() -> None:
    roles = {"a": "x", "b": "y", "c": "x"}
    pods = [_annotated(name, 3, **{names.RANK: str(n), names.ROLE: roles[name]}) for n, name in enumerate("abc")]
    assert names.RANK in bodies.Cluster().gang(*pods).problem


def test_pods_above_the_size_of_a_gang_join_it_and_are_no_condition_of_its_start() -> None:
    """A rolling update has new pods before it deletes old ones, and an autoscaler adds some."""
    pods = [_annotated(name, 3) for name in "abcd"]
    gang = bodies.Cluster().gang(*pods)
    assert gang.complete and gang.gang and (gang.gang.size, gang.gang.min_pods_to_start) == (4, 3)
    head = bodies.Cluster()
    head.requests["a"] = requests.PodRequest(cpu_milli=1000)
    gang = head.gang(*pods)
    assert gang.gang and (gang.gang.size, gang.gang.min_pods_to_start) == (3, 2)
    leaving = [replace(pods[0], deleting=True, node="n"), *pods[1:]]
    gang = bodies.Cluster().gang(*leaving)
    assert gang.complete and bodies.names_by_rank(gang) == ["b", "c", "d"]


@pytest.mark.parametrize(
    "change",
    [
        {names.GANG_SIZE: "3"},
        {names.REQUIRED_LEVEL: "rack"},
        {names.MIN_MEMBER: "2"},
        {names.EXPECTED_S: "60"},
        {names.ROLE: "web"},
    ],
    ids=lambda change: next(iter(change)).rpartition("/")[2],
)
@pytest.mark.parametrize("other_request", [False, True], ids=["same-devices", "other-devices"])
def test_an_updated_template_is_no_contradiction_of_the_pods_that_run(
    change: dict[str, str], other_request: bool
) -> None:
    old = [
        replace(
            _annotated(name, 2, **{names.PLANNED_RANK: rank, names.MIN_MEMBER: "1", names.EXPECTED_S: "9"}), gates=()
        )
        for name, rank in zip("ab", "01", strict=True)
    ]
    new = _annotated("c", 2, **{names.EXPECTED_S: "9", names.MIN_MEMBER: "1", **change})
    cluster = bodies.Cluster()
    cluster.requests["c"] = ONE if other_request else bodies.EIGHT
    gang = cluster.gang(*old, replace(new, created="2026-11-25T00:00:00Z"))
    assert not gang.problem and gang.gang and gang.gang.size == 3
    assert gang.gang.expected_s == float(change.get(names.EXPECTED_S, 9))


@pytest.mark.parametrize("change", [{names.GANG_SIZE: "3"}, {names.REQUIRED_LEVEL: "rack"}])
def test_an_update_of_a_deployment_that_has_not_started_reports_what_to_do(change: dict[str, str]) -> None:
    """The Deployment keeps the old pods until the new ones run."""
    old, new, other = (bodies.owner("ReplicaSet", name, "apps/v1") for name in ("web-1", "web-2", "router-2"))
    pods = [replace(_annotated(name, 2), owner=old, labels={well_known.TEMPLATE_HASH: "1"}) for name in "ab"]
    changed = replace(_annotated("c", 2, **change), labels={well_known.TEMPLATE_HASH: "2"})
    assert "delete the older ReplicaSet" in bodies.Cluster().gang(*pods, replace(changed, owner=new)).problem
    assert "; set the same " in bodies.Cluster().gang(*pods, replace(changed, owner=other)).problem
    assert "ReplicaSet" not in bodies.Cluster().gang(*pods, _annotated("c", 2, **change)).problem


@pytest.mark.parametrize(("kind", "serves"), [("ReplicaSet", True), ("RayCluster", False)])
def test_the_pods_of_a_deployment_serve(kind: str, serves: bool) -> None:
    pods = [replace(_annotated(name, 2), owner=bodies.owner(kind, "web", "apps/v1")) for name in "ab"]
    assert bodies.Cluster().gang(*pods).gang.serves is serves


def test_a_role_whose_template_asks_for_something_else_now_has_both_kinds_of_pods() -> None:
    old = [replace(_annotated(name, 2, **{names.PLANNED_RANK: "0", names.ROLE: "web"}), gates=()) for name in "ab"]
    cluster = bodies.Cluster()
    cluster.requests["c"] = ONE
    gang = cluster.gang(*old, _annotated("c", 2, **{names.ROLE: "web"}))
    assert sorted(bodies.counts(gang).values()) == [1, 2]


def test_a_stateful_set_that_makes_its_pods_in_turn_is_told_how_to_make_them_at_once() -> None:
    """By default it makes the next pod when the last is ready, which waits for all others."""
    owner = bodies.owner("StatefulSet", "w", "apps/v1")
    first, second = (replace(_annotated(f"w-{index}", 3), owner=owner) for index in range(2))
    assert "2 of 3 pods (StatefulSet ml/w creates" in bodies.Cluster().gang(first).waiting_for
    assert bodies.Cluster().gang(first, second).waiting_for == "1 of 3 pods"
    other = replace(second, annotations={**second.annotations, names.GANG_SIZE: "2"})
    assert "delete the older pods" in bodies.Cluster().gang(first, other).problem


def test_sizes_that_differ_or_are_missing_are_refused() -> None:
    cluster = bodies.Cluster()
    assert "pod ml/a says 2, pod ml/b says 3" in cluster.gang(_annotated("a", 2), _annotated("b", 3)).problem
    bare = replace(_annotated("a", 2), annotations={names.GANG_NAME: "big"})
    assert names.GANG_SIZE in cluster.gang(bare).problem and "is missing" in cluster.gang(bare).problem
    for size in ("-3", "100001", "many", "0"):
        wrong = replace(bare, annotations={**bare.annotations, names.GANG_SIZE: size})
        assert size in cluster.gang(wrong).problem


def test_pods_that_succeeded_need_no_successor() -> None:
    pods = [_annotated(name, 3) for name in "abc"]
    gang = bodies.Cluster().gang(replace(pods[0], phase="Succeeded"), *pods[1:])
    assert gang.complete and bodies.names_by_rank(gang) == ["b", "c"]


@pytest.mark.parametrize("kind", ["ReplicaSet", "StatefulSet"])
def test_a_pod_of_a_service_that_exits_with_0_needs_a_successor(kind: str) -> None:
    """Its kubelet calls it Succeeded after a shutdown of the node, or an eviction."""
    placed = [_annotated(name, 3, **{names.PLANNED_RANK: str(rank)}) for rank, name in enumerate("abc")]
    first, *others, new = (replace(pod, owner=bodies.owner(kind, "web")) for pod in (*placed, _annotated("d", 3)))
    stopped = replace(first, phase="Succeeded")
    assert bodies.Cluster().gang(stopped, *others).missing == 1
    gang = bodies.Cluster().gang(stopped, *others, new)
    assert [(member.written_rank, member.pod.name) for member in gang.members] == [(0, "d"), (1, "b"), (2, "c")]
    assert gang.gang and gang.gang.min_pods_to_start == 3


def test_a_pod_that_is_deleted_and_exits_with_0_needs_a_successor() -> None:
    """Its kubelet calls it Succeeded until it is gone."""
    pods = [_annotated(name, 3, **{names.PLANNED_RANK: str(rank)}) for rank, name in enumerate("abc")]
    left = replace(pods[0], phase="Succeeded", deleting=True, node="n")
    assert bodies.Cluster().gang(left, *pods[1:]).missing == 1
    gang = bodies.Cluster().gang(left, *pods[1:], _annotated("d", 3))
    assert gang.complete and bodies.names_by_rank(gang) == ["d", "b", "c"]


LATER, MUCH_LATER = "2026-11-24T01:00:00Z", "2026-11-25T00:00:00Z"


@pytest.mark.parametrize("item", [None, {**SIGS, "spec": {"minMember": 2}}], ids=["annotated", "coscheduling"])
def test_pods_of_a_former_run_do_not_count_for_the_next(item: JsonDict | None) -> None:
    """Platforms keep completed pods, and give each run the same name."""
    cluster = bodies.Cluster(*([{**item, "metadata": {"namespace": "ml", "name": "g"}}] if item else []))

    def made(name: str, **more: Any) -> pods.Pod:
        return replace(grouped(name, item) if item else _annotated(name, 2), **more)

    planned = {names.PLANNED_RANK: "0"}
    done = [made(name, phase="Succeeded", ended=LATER, gates=(), node="n1") for name in "abcd"]
    done = [replace(pod, annotations={**pod.annotations, **planned}) for pod in done]
    first, second = (made(name, created=MUCH_LATER) for name in "ef")
    gang = cluster.gang(*done, first)
    assert not gang.complete and gang.missing == 1
    gang = cluster.gang(*done, first, second)
    assert gang.complete and [member.written_rank for member in gang.members] == [0, 1]
    assert cluster.gang(*done[:3], first).complete  # the fourth failed, and is made again


def test_the_next_run_of_a_gang_may_have_another_size() -> None:
    done = [replace(_annotated(name, 2), phase="Succeeded", ended=LATER) for name in "ab"]
    gang = bodies.Cluster().gang(*done, *(replace(_annotated(name, 3), created=MUCH_LATER) for name in "cd"))
    assert not gang.problem and gang.missing == 1


def test_a_label_and_an_annotation_that_name_two_gangs_are_refused() -> None:
    pod = replace(_annotated("a", 1), labels={names.GANG_NAME: "other"})
    assert names.GANG_NAME in bodies.Cluster().gang(pod).problem


def test_a_lone_pod_is_a_gang_of_one_that_belongs_to_it() -> None:
    gang = bodies.Cluster().gang(bodies.pod("a", priority=5))
    assert gang.complete and gang.gang and (gang.gang.name, gang.gang.priority) == ("ml/pod-a", 5)
    assert gang.owner == pods.Owner("v1", "Pod", "a", "uid-a")
    assert bodies.Cluster().gang(bodies.pod("a", phase="Succeeded")).gang is None


def _kueue(name: str, index: int) -> pods.Pod:
    labels = {"kueue.x-k8s.io/pod-group-name": "g", "kueue.x-k8s.io/pod-group-pod-index": str(index)}
    return bodies.pod(name, labels=labels, annotations={"kueue.x-k8s.io/pod-group-total-count": "12"})


def _annotated(name: str, size: int, **more: str) -> pods.Pod:
    return bodies.pod(name, annotations={names.GANG_NAME: "big", names.GANG_SIZE: str(size), **more})


@pytest.mark.parametrize(
    ("linked", "runs", "is_refused"),
    [('["ml/a", "far/b"]', False, True), ('["ml/a"]', False, False), ('["ml/a", "far/b"]', True, False)],
)
def test_a_pod_group_does_not_start_without_one_of_another_namespace_that_it_is_linked_to(
    linked: str, runs: bool, is_refused: bool
) -> None:
    metadata = {"namespace": "ml", "name": "a", "uid": "uid-a", "annotations": {koordinator.LINKED_GROUPS: linked}}
    item = {"apiVersion": "scheduling.x-k8s.io/v1alpha1", "kind": "PodGroup", "metadata": metadata}
    pod = bodies.pod("a-0", labels={coscheduling.GROUP: "a"})
    pod = replace(pod, gates=(), node="n", annotations={names.PLANNED_RANK: "0"}) if runs else pod
    seen = bodies.Cluster(item).gang(pod)
    assert ("together with far/b" in seen.problem, seen.complete) == (is_refused, not is_refused)
