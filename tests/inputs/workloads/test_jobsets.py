"""JobSets as gangs: roles, ranks, stages, restarts, what finished, exclusive topology."""

from dataclasses import replace
from typing import Any

import pytest

from scheduler.core.model import gangs, names, node_constraints, requests
from scheduler.inputs.objects import node_selection, pod_spreading
from scheduler.inputs.workloads import identities, observed_gangs, recognition, well_known
from scheduler.inputs.workloads.operators import jobsets, leader_worker_sets
from tests.support import bodies

RACK = "example.com/rack"


def test_roles_and_ranks_follow_the_spec_and_the_indices() -> None:
    cluster = bodies.Cluster(bodies.jobset({"driver": bodies.role(1, 1), "workers": bodies.role(2, 12)}))
    pods = [*bodies.jobset_pods("workers", range(2), 12), *bodies.jobset_pods("driver", [0], 1)]
    gang = cluster.gang(*pods)
    assert gang.complete and bodies.counts(gang) == {"driver": 1, "workers": 24}
    order = [f"train-workers-{job}-{index}-x" for job in range(2) for index in range(12)]
    assert bodies.names_by_rank(gang) == ["train-driver-0-0-x", *order]
    assert [member.rank for member in gang.members] == list(range(25))
    assert gang.owner.kind == "JobSet" and gang.owner.uid == "uid-train"
    assert gang.gang and gang.gang.name == "ml/jobset-train"


def test_pods_that_have_still_to_come_are_counted() -> None:
    cluster = bodies.Cluster(bodies.jobset({"workers": bodies.role(2, 4)}))
    gang = cluster.gang(*bodies.jobset_pods("workers", [1], 4))
    assert not gang.complete and gang.missing == 4 and gang.waiting_for == "4 of 8 pods"
    assert [member.rank for member in gang.members] == [4, 5, 6, 7]
    assert bodies.counts(gang) == {"workers": 8}


def test_a_role_without_a_pod_leaves_the_gang_unknown() -> None:
    cluster = bodies.Cluster(bodies.jobset({"driver": bodies.role(1, 1), "workers": bodies.role(1, 2)}))
    gang = cluster.gang(*bodies.jobset_pods("workers", [0], 2))
    assert gang.gang is None and gang.missing == 1 and not gang.problem


def test_an_owner_that_was_not_seen_yet_is_waited_for() -> None:
    gang = bodies.Cluster().gang(*bodies.jobset_pods("workers", [0], 2))
    assert gang.waiting_for == "JobSet ml/train" and gang.gang is None


def test_a_suspended_jobset_is_no_gang() -> None:
    cluster = bodies.Cluster(bodies.jobset({"workers": bodies.role(1, 2)}, suspend=True))
    gang = cluster.gang(*bodies.jobset_pods("workers", [0], 2))
    assert gang.gang is None and "spec.suspend" in gang.waiting_for


def test_pods_of_an_older_attempt_or_of_a_deleted_jobset_are_no_members() -> None:
    cluster = bodies.Cluster(bodies.jobset({"workers": bodies.role(1, 2)}))
    old = [
        replace(jobset_pod, name=f"{jobset_pod.name}-old", deleting=True, node="n")
        for jobset_pod in bodies.jobset_pods("workers", [0], 2)
    ]
    [new, *_] = bodies.jobset_pods("workers", [0], 1, attempt=1)
    stranger = replace(new, name="stranger", labels={**new.labels, "jobset.sigs.k8s.io/jobset-uid": "other"})
    gang = cluster.gang(*old, new, stranger)
    assert bodies.names_by_rank(gang) == [new.name] and gang.missing == 1


def test_jobs_whose_new_pods_have_still_to_come_are_not_filled_with_old_ones() -> None:
    cluster = bodies.Cluster(bodies.jobset({"workers": bodies.role(2, 1)}))
    [new, _], [_, old] = (
        bodies.jobset_pods("workers", range(2), 1, attempt=1),
        bodies.jobset_pods("workers", range(2), 1),
    )
    gang = cluster.gang(new, old)
    assert gang.missing == 1 and bodies.names_by_rank(gang) == [new.name]
    stranger = replace(
        old, labels={**new.labels, "jobset.sigs.k8s.io/job-index": "1", "jobset.sigs.k8s.io/jobset-uid": "x"}
    )
    assert cluster.gang(new, stranger).missing == 1, "a pod of the JobSet of that name before"


def test_a_single_restarted_job_drops_only_its_own_old_pods() -> None:
    cluster = bodies.Cluster(bodies.jobset({"workers": bodies.role(2, 1)}))
    other, old = bodies.jobset_pods("workers", range(2), 1)
    labels = {**old.labels, "jobset.sigs.k8s.io/job-restart-attempt": "1"}
    new = replace(old, name="train-workers-1-0-new", labels=labels, created="2026-11-23T00:00:00Z")  # a clock that lags
    gang = cluster.gang(other, old, new)
    assert bodies.names_by_rank(gang) == [other.name, new.name] and gang.complete


def test_finished_jobs_and_indices_no_longer_count() -> None:
    parts = {"workers": bodies.role(3, 4)}
    made = [
        bodies.job("train-workers-0", {}, {"conditions": [{"type": "Complete", "status": "True"}]}, **_of_train()),
        bodies.job("train-workers-1", {}, {"completedIndexes": "0,2-3"}, **_of_train()),
    ]
    pods = [*bodies.jobset_pods("workers", [1, 2], 4)]
    pods = [replace(pod, phase="Succeeded") if pod.name == "train-workers-2-1-x" else pod for pod in pods]
    gang = bodies.Cluster(bodies.jobset(parts), *made).gang(*pods)
    assert bodies.counts(gang) == {"workers": 4} and gang.complete
    assert bodies.names_by_rank(gang) == [f"train-workers-{n}-x" for n in ("1-1", "2-0", "2-2", "2-3")]


def test_the_finished_job_of_an_older_attempt_says_nothing() -> None:
    made = bodies.job("train-workers-0", {}, {"completedIndexes": "0-1"}, **_of_train(attempt=0))
    cluster = bodies.Cluster(bodies.jobset({"workers": bodies.role(1, 2)}), made)
    gang = cluster.gang(*bodies.jobset_pods("workers", [0], 2, attempt=1))
    assert bodies.counts(gang) == {"workers": 2} and gang.complete


def test_a_job_that_had_completed_before_a_restart_is_waited_for() -> None:
    made = bodies.job("train-workers-0", {}, {"conditions": [{"type": "Complete", "status": "True"}]}, **_of_train())
    cluster = bodies.Cluster(bodies.jobset({"workers": bodies.role(2, 2)}), made)
    assert cluster.gang(*bodies.jobset_pods("workers", [1], 2, attempt=1)).missing == 2


@pytest.mark.parametrize("condition", ["Failed", "FailureTarget"])
def test_what_is_left_beside_a_failed_job_is_no_whole_gang(condition: str) -> None:
    made = bodies.job("train-workers-0", {}, {"conditions": [{"type": condition, "status": "True"}]}, **_of_train())
    cluster = bodies.Cluster(bodies.jobset({"workers": bodies.role(2, 2)}), made)
    left = [replace(jobset_pod, phase="Failed") for jobset_pod in bodies.jobset_pods("workers", [0], 1)]
    gang = cluster.gang(*left, *bodies.jobset_pods("workers", [1], 2))
    assert not gang.complete and gang.missing == 2 and bodies.counts(gang) == {"workers": 4}


def test_an_ended_jobset_is_no_gang() -> None:
    ended = {**bodies.jobset({"workers": bodies.role(1, 2)}), "status": {"terminalState": "Failed"}}
    gang = bodies.Cluster(ended).gang(*bodies.jobset_pods("workers", [0], 2))
    assert gang.gang is None and gang.waiting_for.startswith("nothing")


def test_what_is_all_finished_is_no_gang() -> None:
    cluster = bodies.Cluster(bodies.jobset({"workers": bodies.role(1, 2)}))
    gang = cluster.gang(*bodies.jobset_pods("workers", [0], 2, phase="Succeeded"))
    assert gang.gang is None and gang.waiting_for.startswith("nothing") and not gang.members


def test_jobs_that_start_in_order_are_gangs_of_their_own() -> None:
    parts = {"driver": bodies.role(1, 1), "workers": bodies.role(1, 2)}
    cluster = bodies.Cluster(bodies.jobset(parts, startupPolicy={"startupPolicyOrder": "InOrder"}))
    first, second = cluster.gangs(*bodies.jobset_pods("driver", [0], 1))
    assert first.identity.name == "jobset-train" and first.complete and bodies.counts(first) == {"driver": 1}
    assert second.identity.name == "jobset-train.workers" and second.waiting_for == "2 of 2 pods"


def _later(gang: gangs.Gang) -> dict[str, int]:
    return {role.name: role.count for role in gang.later_stage_roles}


def _with_devices(**parts: Any) -> dict[str, Any]:
    for part in parts.values():
        part["template"]["spec"]["template"]["spec"]["resourceClaims"] = [{"name": "gpus"}]
    return parts


def _ungated(pod: Any) -> Any:
    return replace(pod, gates=(), node="n0", annotations={**pod.annotations, names.PLANNED_RANK: "0"})


def test_stages_whose_pods_were_all_made_again_start_in_their_order_and_with_capacity_for_all() -> None:
    parts = _with_devices(driver=bodies.role(1, 1), workers=bodies.role(1, 2))
    cluster = bodies.Cluster(bodies.jobset(parts, startupPolicy={"startupPolicyOrder": "InOrder"}))
    [driver], workers = bodies.jobset_pods("driver", [0], 1), bodies.jobset_pods("workers", [0], 2)
    first, later = cluster.gangs(driver, *workers)
    assert first.complete and first.gang and _later(first.gang) == {"workers": 2}
    assert later.waiting_for == "the start of the first stage, jobset-train"
    assert not cluster.gangs(*workers)[1].complete, "the next driver is still to be made"
    assert cluster.gangs(_ungated(driver), *workers)[1].complete
    assert cluster.gangs(driver, *map(_ungated, workers))[1].complete
    assert cluster.gangs(replace(_ungated(driver), phase="Succeeded"), *workers)[1].complete


def test_the_first_stage_needs_capacity_for_those_that_run_beside_it() -> None:
    def followers(*there: Any, **fields: Any) -> dict[str, int]:
        first = bodies.Cluster(bodies.jobset(parts, **fields)).gangs(*bodies.jobset_pods("driver", [0], 1), *there)[0]
        return _later(first.gang)

    parts = _with_devices(driver=bodies.role(1, 1), workers=bodies.role(2, 2), last=bodies.role(1, 3))
    in_order = {"startupPolicy": {"startupPolicyOrder": "InOrder"}}
    assert followers(**in_order) == {"workers": 4, "last": 3}
    [failed] = bodies.jobset_pods("driver", [0], 1, phase="Failed")
    failed = replace(failed, name="failed", uid="failed", annotations={**failed.annotations, names.PLANNED_RANK: "0"})
    workers = [_ungated(pod) for pod in bodies.jobset_pods("workers", [0], 2)]
    assert followers(failed, *workers, **in_order) == {}, "they run, and the driver is made again"
    parts["last"] |= {"dependsOn": [{"name": "workers", "status": "Complete"}]}
    parts["workers"] |= {"dependsOn": [{"name": "driver", "status": "Ready"}]}
    assert followers() == {"workers": 4}


def test_no_capacity_is_asked_for_followers_that_have_finished() -> None:
    parts = _with_devices(driver=bodies.role(1, 1), workers=bodies.role(1, 3))
    made = bodies.job("train-workers-0", {}, {"completedIndexes": "1"}, **_of_train())
    in_order = bodies.Cluster(bodies.jobset(parts, startupPolicy={"startupPolicyOrder": "InOrder"}), made)
    first = in_order.gangs(*bodies.jobset_pods("driver", [0], 1))[0].gang
    assert first and _later(first) == {"workers": 2}
    exclusive = bodies.Cluster(bodies.jobset({"workers": parts["workers"]}, {jobsets.EXCLUSIVE: RACK}), made)
    leaders = exclusive.gangs(*bodies.jobset_pods("workers", [0], 1))[0].gang
    assert leaders and leaders.roles[0].followers == gangs.Followers(RACK, 1)


def test_the_order_of_dependencies_makes_no_stage() -> None:
    on = [{"name": name, "status": "Ready"} for name in "ab"]
    parts = {
        name: bodies.role(1, 1, dependsOn=each) for name, each in {"a": [], "b": [], "c": on, "d": on[::-1]}.items()
    }
    assert len(bodies.Cluster(bodies.jobset(parts)).gangs(*bodies.jobset_pods("a", [0], 1))) == 2


def test_a_stage_below_the_minimum_starts_whole() -> None:
    def stages(least: int) -> tuple[observed_gangs.ObservedGang, ...]:
        item = bodies.jobset(parts, {names.MIN_MEMBER: str(least)}, startupPolicy={"startupPolicyOrder": "InOrder"})
        return bodies.Cluster(item).gangs(*bodies.jobset_pods("driver", [0], 1), *bodies.jobset_pods("workers", [0], 4))

    parts = {"driver": bodies.role(1, 1), "workers": bodies.role(1, 4)}
    assert [stage.gang and stage.gang.min_pods_to_start for stage in stages(3)] == [1, 3]
    assert all("5 pods" in stage.problem and "at most 5" in stage.problem for stage in stages(6))


def test_segments_across_a_leader_and_its_followers_are_refused_for_that_reason() -> None:
    notes = {jobsets.EXCLUSIVE: RACK, names.SEGMENT_SIZE: "2", names.SEGMENT_LEVEL: "node"}
    cluster = bodies.Cluster(bodies.jobset({"workers": bodies.role(1, 4)}, notes))
    assert "a leader that starts before" in cluster.gangs(*bodies.jobset_pods("workers", [0], 1))[0].problem


def test_the_identity_of_a_later_stage_leads_to_all_stages() -> None:
    parts = {"driver": bodies.role(1, 1), "workers": bodies.role(1, 2)}
    cluster = bodies.Cluster(bodies.jobset(parts, startupPolicy={"startupPolicyOrder": "InOrder"}))
    pods = bodies.jobset_pods("driver", [0], 1)
    later = identities.staged(jobsets.JobSet().gang_identity_of_owner("ml", "train"), "workers")
    assert recognition.recognize(later, pods, cluster.objects, cluster.request_of) == cluster.gangs(*pods)
    workers = identities.staged(leader_worker_sets.replica("ml", "decode", "3"), "workers")
    assert identities.base(workers) == leader_worker_sets.replica("ml", "decode", "3")


def test_a_dependency_makes_a_stage_and_equal_dependencies_make_one() -> None:
    on = [{"name": "store", "status": "Ready"}]
    parts = {
        "store": bodies.role(1, 1),
        "a": bodies.role(1, 2, dependsOn=on),
        "b": bodies.role(1, 3, dependsOn=on),
        "late": bodies.role(1, 1, dependsOn=[{"name": "store", "status": "Complete"}]),
        "free": bodies.role(1, 1),
    }
    pods = [*bodies.jobset_pods("store", [0], 1), *bodies.jobset_pods("free", [0], 1)]
    pods += [*bodies.jobset_pods("a", [0], 2), *bodies.jobset_pods("b", [0], 3)]
    stages = bodies.Cluster(bodies.jobset(parts)).gangs(*pods)
    assert [stage.identity.name for stage in stages] == ["jobset-train", "jobset-train.a", "jobset-train.late"]
    assert [stage.complete for stage in stages] == [True, True, False]
    assert bodies.counts(stages[0]) == {"store": 1, "free": 1} and bodies.counts(stages[1]) == {
        "a": 2,
        "b": 3,
    }


def test_leaders_of_an_exclusive_topology_go_first_one_to_a_domain_and_followers_join_them() -> None:
    notes = {"alpha.jobset.sigs.k8s.io/exclusive-topology": RACK}
    cluster = bodies.Cluster(bodies.jobset({"workers": bodies.role(2, 3)}, notes))
    pods = bodies.jobset_pods("workers", range(2), 3)
    leaders = [pod for pod in pods if "-0-x" in pod.name]
    first, *late = cluster.gangs(*leaders)
    assert first.complete and bodies.counts(first) == {"workers": 2}
    assert first.gang and first.gang.roles[0].spread == gangs.Spread(RACK, 1)
    assert [stage.identity.name for stage in late] == ["jobset-train.workers.0", "jobset-train.workers.1"]
    assert "a node for the leader" in late[0].waiting_for
    bound = [replace(pod, node="n7") if pod == leaders[0] else pod for pod in pods]
    _, followers, others = cluster.gangs(*bound)
    assert followers.complete and followers.within == (observed_gangs.AssignedDomain("workers", RACK, node="n7"),)
    assert not others.complete and others.waiting_for == "a node for the leader"
    next_leader = replace(leaders[0], name="train-workers-0-0-y", uid="uid-y", node="n8")
    _, followers, _ = cluster.gangs(*(replace(pod, deleting=pod.node == "n7") for pod in bound), next_leader)
    assert followers.within == (observed_gangs.AssignedDomain("workers", RACK, node="n8"),)


def test_followers_wait_for_no_leader_that_has_finished() -> None:
    cluster = bodies.Cluster(bodies.jobset({"workers": bodies.role(1, 2)}, {jobsets.EXCLUSIVE: RACK}))
    leader, follower = bodies.jobset_pods("workers", [0], 2)
    _, followers = cluster.gangs(replace(leader, node="n7", phase="Succeeded"), follower)
    assert followers.complete


def test_pods_are_no_contradiction_while_kueue_writes_their_hosts_into_them() -> None:
    notes = {well_known.KUEUE_REQUIRED: RACK}
    cluster = bodies.Cluster(bodies.jobset({"driver": bodies.role(1, 1), "workers": bodies.role(1, 2, notes)}))
    first, second = bodies.jobset_pods("workers", [0], 2, annotations=notes)
    host = node_constraints.NodeConstraints(node_selection.selector({"kubernetes.io/hostname": "n7"}))
    cluster.requests[first.name] = requests.PodRequest(gpus=8, nodes=host)
    workers = replace(first, nodes=host), replace(second, gates=(well_known.KUEUE_TOPOLOGY_GATE, names.GATE))
    gang = cluster.gang(*bodies.jobset_pods("driver", [0], 1), *workers)
    assert not gang.problem and well_known.KUEUE_TOPOLOGY_GATE in gang.waiting_for


@pytest.mark.parametrize("size", [1, 3])
def test_a_job_that_was_scaled_by_itself_has_its_own_size(size: int) -> None:
    scaled = bodies.job("train-workers-0", bodies.job_spec(size, size), **_of_train())
    cluster = bodies.Cluster(bodies.jobset({"workers": bodies.role(2, 2)}), scaled)
    pods = [*bodies.jobset_pods("workers", [0], size), *bodies.jobset_pods("workers", [1], 2)]
    gang = cluster.gang(*pods)
    assert gang.complete and bodies.names_by_rank(gang) == [pod.name for pod in pods]


@pytest.mark.parametrize("mode", ["Indexed", "NonIndexed"])
def test_a_pod_that_its_job_has_still_to_delete_takes_no_rank_of_the_next_job(mode: str) -> None:
    workers = {"replicas": 2, "template": {"spec": bodies.job_spec(2, completionMode=mode)}}
    *stay, extra = bodies.jobset_pods("workers", [0], 3, node="n", created="2026-11-25T00:00:00Z")
    others = bodies.jobset_pods("workers", [1], 2, node="n")
    gang = bodies.Cluster(bodies.jobset({"workers": workers})).gang(*stay, extra, *others)
    assert gang.complete and {pod.name for pod in (*stay, *others)} <= set(bodies.names_by_rank(gang))


def test_nodes_that_were_labelled_beforehand_are_refused() -> None:
    prefix = "alpha.jobset.sigs.k8s.io/"
    notes = {f"{prefix}exclusive-topology": RACK, f"{prefix}node-selector": "true"}
    cluster = bodies.Cluster(bodies.jobset({"workers": bodies.role(2, 3)}, notes))
    gang = cluster.gang(*bodies.jobset_pods("workers", range(2), 3))
    assert "JobSet ml/train" in gang.problem and "node-selector" in gang.problem and gang.gang is None


def test_the_gang_is_known_before_its_pods_and_is_the_same() -> None:
    notes = {"muster.dev/required-level": RACK, "muster.dev/segment-size": "2", "muster.dev/segment-level": "host"}
    parts = {"driver": bodies.role(1, 1), "workers": bodies.role(2, 4, notes)}
    pods = [
        *bodies.jobset_pods("driver", [0], 1),
        *bodies.jobset_pods("workers", range(2), 4, annotations=notes),
    ]
    owner = {"muster.dev/min-member": "3"}
    waiting = bodies.Cluster(bodies.jobset(parts, owner, suspend=True))
    assert waiting.gang(*pods).waiting_for == "JobSet ml/train to be resumed (spec.suspend)"
    [before] = recognition.expected(
        jobsets.JobSet().gang_identity_of_owner("ml", "train"), waiting.objects, waiting.request_of
    )
    after = bodies.Cluster(bodies.jobset(parts, owner)).gang(*pods)
    assert before.gang == after.gang and before.identity == after.identity and before.owner == after.owner
    assert not before.members


def test_a_driver_without_devices_counts_for_whom_the_gang_leaves() -> None:
    drivers = [replace(pod, priority=1000) for pod in bodies.jobset_pods("driver", [0], 1)]
    workers = [replace(pod, priority=10) for pod in bodies.jobset_pods("workers", range(2), 4)]
    cluster = bodies.Cluster(bodies.jobset({"driver": bodies.role(1, 1), "workers": bodies.role(2, 4)}))
    cluster.requests |= {pod.name: requests.PodRequest(cpu_milli=1000) for pod in drivers}
    gang = cluster.gang(*drivers, *workers).gang
    assert gang is not None and (gang.size, gang.priority, gang.priority_as_victim) == (8, 10, 1000)


def test_stages_are_known_before_their_pods() -> None:
    parts = {"driver": bodies.role(1, 1), "workers": bodies.role(1, 2)}
    cluster = bodies.Cluster(bodies.jobset(parts, startupPolicy={"startupPolicyOrder": "InOrder"}))
    stages = recognition.expected(
        jobsets.JobSet().gang_identity_of_owner("ml", "train"), cluster.objects, cluster.request_of
    )
    assert [stage.identity.name for stage in stages] == ["jobset-train", "jobset-train.workers"]
    with pytest.raises(bodies.NotYet, match="JobSet ml/train"):
        recognition.expected(
            jobsets.JobSet().gang_identity_of_owner("ml", "train"), bodies.Cluster().objects, cluster.request_of
        )


def test_a_scaled_jobset_is_another_gang() -> None:
    pods = bodies.jobset_pods("workers", range(3), 2)
    for replicas, size in ((3, 6), (2, 4), (4, 8)):
        gang = bodies.Cluster(bodies.jobset({"workers": bodies.role(replicas, 2)})).gang(*pods)
        assert bodies.counts(gang) == {"workers": size} and gang.missing == max(0, size - 6)
        assert len(gang.members) == min(size, 6)


@pytest.mark.parametrize("replicas", [-1, 100_001, "two", True])
def test_sizes_that_are_none_are_refused(replicas: object) -> None:
    cluster = bodies.Cluster(bodies.jobset({"workers": {**bodies.role(1, 2), "replicas": replicas}}))
    gang = cluster.gang(*bodies.jobset_pods("workers", [0], 2))
    assert "replicatedJob workers" in gang.problem and "replicas" in gang.problem and gang.gang is None


def test_a_product_above_the_limit_is_refused() -> None:
    cluster = bodies.Cluster(bodies.jobset({"workers": bodies.role(1000, 1000)}))
    gang = cluster.gang(*bodies.jobset_pods("workers", [0], 2))
    assert "replicas times parallelism" in gang.problem


def test_pods_of_one_template_may_ask_for_different_things() -> None:
    cluster = bodies.Cluster(bodies.jobset({"workers": bodies.role(1, 2)}))
    cluster.requests["train-workers-0-1-x"] = requests.PodRequest(gpus=4)
    gang = cluster.gang(*bodies.jobset_pods("workers", [0], 2))
    assert gang.complete and gang.gang
    assert [(role.name, role.count, role.request.gpus) for role in gang.gang.roles] == [
        ("workers", 1, 8),
        ("workers-from-1", 1, 4),
    ]
    assert bodies.names_by_rank(gang) == ["train-workers-0-0-x", "train-workers-0-1-x"]


def test_pods_that_keep_off_the_same_nodes_in_other_words_are_one_role() -> None:
    """The anti-affinity of each exclusive Job names its own key."""
    cluster = bodies.Cluster(bodies.jobset({"workers": bodies.role(2, 1)}))
    for job in range(2):
        off = node_constraints.Requirement(RACK, "NotIn", ("r0",), passing=f"pods of other Jobs than {job}")
        cluster.requests[f"train-workers-{job}-0-x"] = requests.PodRequest(
            gpus=8, nodes=node_constraints.NodeConstraints((off,))
        )
    assert bodies.counts(cluster.gang(*bodies.jobset_pods("workers", range(2), 1))) == {"workers": 2}


def test_a_level_on_a_template_holds_for_all_of_its_pods_whatever_they_ask_for() -> None:
    notes = {"muster.dev/required-level": "rack"}
    cluster = bodies.Cluster(bodies.jobset({"workers": bodies.role(1, 2, notes)}))
    cluster.requests["train-workers-0-1-x"] = requests.PodRequest(gpus=4)
    gang = cluster.gang(*bodies.jobset_pods("workers", [0], 2, annotations=notes))
    assert gang.gang and gang.gang.constraint.required == "rack"


@pytest.mark.parametrize("node", ["", "somewhere"])
def test_a_driver_without_devices_is_left_to_kube_scheduler(node: str) -> None:
    cluster = bodies.Cluster(bodies.jobset({"driver": bodies.role(1, 1), "workers": bodies.role(1, 2)}))
    cluster.requests["train-driver-0-0-x"] = requests.PodRequest(cpu_milli=1000)
    driver = [replace(pod, node=node, gates=()) for pod in bodies.jobset_pods("driver", [0], 1)]
    gang = cluster.gang(*driver, *bodies.jobset_pods("workers", [0], 2))
    assert gang.complete and bodies.counts(gang) == {"workers": 2}
    assert [(member.rank, member.pod.name) for member in gang.members] == [
        (0, "train-workers-0-0-x"),
        (1, "train-workers-0-1-x"),
    ]


@pytest.mark.parametrize(
    ("numbers", "pods"),
    [({}, 1), ({"completions": 3}, 1), ({"parallelism": 2, "completions": 2}, 2), ({"parallelism": 2}, 2)],
)
def test_numbers_that_a_template_leaves_out_are_those_that_the_api_server_writes(
    numbers: dict[str, int], pods: int
) -> None:
    spec = {"completionMode": "Indexed", "template": bodies.template(), **numbers}
    cluster = bodies.Cluster(bodies.jobset({"workers": {"replicas": 2, "template": {"spec": spec}}}))
    gang = cluster.gang(*bodies.jobset_pods("workers", [0, 1], pods))
    assert gang.complete and bodies.counts(gang) == {"workers": 2 * pods}


def test_leaders_of_exclusive_jobs_keep_away_from_those_of_other_jobsets_of_their_priority() -> None:
    notes = {"alpha.jobset.sigs.k8s.io/exclusive-topology": "example.com/rack"}
    cluster = bodies.Cluster(bodies.jobset({"workers": bodies.role(2, 2)}, notes))
    leaders, *_ = cluster.gangs(*(replace(pod, priority=7) for pod in bodies.jobset_pods("workers", [0, 1], 1)))
    assert leaders.gang and leaders.gang.apart == gangs.Apart("example.com/rack", "JobSets of priority 7")


def test_claims_that_were_not_made_yet_are_waited_for() -> None:
    cluster = bodies.Cluster(bodies.jobset({"workers": bodies.role(1, 2)}))
    cluster.requests["train-workers-0-1-x"] = bodies.NotYet("claims of pod ml/train-workers-0-1-x")
    gang = cluster.gang(*bodies.jobset_pods("workers", [0], 2))
    assert not gang.complete and gang.missing == 0 and gang.waiting_for == "claims of pod ml/train-workers-0-1-x"


def test_a_pod_that_is_being_deleted_makes_way_and_holds_the_gang_up_until_then() -> None:
    cluster = bodies.Cluster(bodies.jobset({"workers": bodies.role(1, 2)}))
    first, two = bodies.jobset_pods("workers", [0], 2)
    leaving = replace(two, name="old", uid="old", deleting=True, node="n")
    gang = cluster.gang(first, leaving)
    assert not gang.complete and "pod ml/old" in gang.waiting_for
    gang = cluster.gang(first, leaving, two)
    assert gang.complete and bodies.names_by_rank(gang) == [first.name, two.name]


def _of_train(attempt: int = 0) -> dict[str, object]:
    reference = {"apiVersion": "jobset.x-k8s.io/v1alpha2", "kind": "JobSet", "name": "train", "uid": "uid-train"}
    return {
        "labels": {"jobset.sigs.k8s.io/restart-attempt": str(attempt)},
        "ownerReferences": [{**reference, "controller": True}],
    }


@pytest.mark.parametrize(
    ("whole", "own", "order", "minimum"),
    [
        (5, (2, 3), [("b", 3), ("a", 6)], 5),
        (7, (2, 3), [("b", 3), ("a", 6)], 7),
        (0, (1, 0), [("b", 3), ("a", 6)], 4),
        (0, (2, 2), [("b", 2), ("a", 6), ("b-from-2", 1)], 4),
        (2, (2, 2), [("a", 6), ("b", 3)], 2),
    ],
)
def test_the_minimum_on_a_template_is_that_of_its_role(
    whole: int, own: tuple[int, int], order: list[tuple[str, int]], minimum: int
) -> None:
    above, first, second = ({names.MIN_MEMBER: str(least)} if least else {} for least in (whole, *own))
    parts = {"a": bodies.role(1, 6, first), "b": bodies.role(1, 3, second)}
    for part in parts.values():
        claims = [{"name": "devices", "resourceClaimTemplateName": "eight"}]
        part["template"]["spec"]["template"].setdefault("spec", {})["resourceClaims"] = claims
    cluster = bodies.Cluster(bodies.jobset(parts, above))
    pods = [*bodies.jobset_pods("a", [0], 6, annotations=first), *bodies.jobset_pods("b", [0], 3, annotations=second)]
    gang = cluster.gang(*pods).gang
    assert (
        gang is not None
        and [(role.name, role.count) for role in gang.roles] == order
        and gang.min_pods_to_start == minimum
    )
    [before] = recognition.expected(
        jobsets.JobSet().gang_identity_of_owner("ml", "train"), cluster.objects, cluster.request_of
    )
    assert before.gang == gang


@pytest.mark.parametrize(
    ("notes", "counts"),
    [({}, {"w": 2, "w-from-2": 2}), ({names.SPREAD_LEVEL: RACK, names.SPREAD_MAX: "2"}, {"w": 4})],
    ids=["free", "bound"],
)
def test_jobs_whose_pods_select_their_own_are_roles(notes: dict[str, str], counts: dict[str, int]) -> None:
    term = {"topologyKey": RACK, "labelSelector": {}, "matchLabelKeys": [jobsets.JOB_INDEX]}
    spec = {"affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}}
    role = bodies.role(2, 2, notes)
    role["template"]["spec"]["template"]["spec"] |= spec
    made = bodies.jobset_pods("w", range(2), 2, annotations=notes)
    pods = [replace(pod, affinity=pod_spreading.terms({"labels": pod.labels}, spec)) for pod in made]
    gang = bodies.Cluster(bodies.jobset({"w": role})).gang(*pods)
    assert bodies.counts(gang) == counts
    assert [member.written_rank for member in gang.members] == [0, 1, 2, 3]
