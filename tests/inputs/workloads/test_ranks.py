"""Ranks that users see: a pod keeps its own when others finish, and its successor gets it."""

from dataclasses import replace
from typing import Any

import pytest

from scheduler.core.model import names
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs
from tests.support import bodies


def _written(observed_gang: observed_gangs.ObservedGang) -> dict[str, int]:
    return {member.pod.name: member.written_rank for member in observed_gang.members}


def test_the_completion_index_stays_the_rank_when_lower_indices_finish() -> None:
    first, *others = bodies.job_pods("j", range(3))
    cluster = bodies.Cluster(bodies.job("j", bodies.job_spec(3)))
    assert _written(cluster.gang(first, *others)) == {"j-0-x": 0, "j-1-x": 1, "j-2-x": 2}
    gang = cluster.gang(replace(first, phase="Succeeded"), *others)
    assert _written(gang) == {"j-1-x": 1, "j-2-x": 2}
    assert [member.rank for member in gang.members] == [0, 1]


def test_a_job_with_more_completions_than_pods_at_once_has_ranks_beyond_its_size() -> None:
    done = [replace(pod, phase="Succeeded") for pod in bodies.job_pods("j", range(2))]
    gang = bodies.Cluster(bodies.job("j", bodies.job_spec(2, 5, notes=bodies.AS_GANG))).gang(
        *done, *bodies.job_pods("j", [2, 3])
    )
    assert _written(gang) == {"j-2-x": 2, "j-3-x": 3}


def test_a_finished_role_leaves_the_ranks_of_the_next_alone() -> None:
    prepare = bodies.role(1, 2)
    prepare["template"]["spec"]["template"]["spec"]["resourceClaims"] = [{"name": "devices"}]
    cluster = bodies.Cluster(bodies.jobset({"prepare": prepare, "train": bodies.role(1, 2)}))
    before, after = bodies.jobset_pods("prepare", [0], 2), bodies.jobset_pods("train", [0], 2)
    ranks = {"train-train-0-0-x": 2, "train-train-0-1-x": 3}
    assert ranks.items() <= _written(cluster.gang(*before, *after)).items()
    assert _written(cluster.gang(*(replace(pod, phase="Succeeded") for pod in before), *after)) == ranks


def test_pods_without_an_index_keep_their_ranks_too() -> None:
    notes = {names.GANG_NAME: "ring", names.GANG_SIZE: "3"}
    planned = [
        bodies.pod(name, annotations={**notes, names.PLANNED_RANK: str(rank)}) for rank, name in enumerate("abc")
    ]
    successor = bodies.pod("a-again", annotations=notes)
    gang = bodies.Cluster().gang(replace(planned[0], phase="Succeeded"), planned[1], planned[2])
    assert _written(gang) == {"b": 1, "c": 2}
    gang = bodies.Cluster().gang(replace(planned[1], phase="Succeeded"), successor, planned[2])
    assert _written(gang) == {"a-again": 0, "c": 2}


def test_numbers_in_names_count_by_their_value() -> None:
    """The pods of a StatefulSet and the workers of a PyTorchJob have their rank in their name, and talk to the next one."""
    notes = {names.GANG_NAME: "ring", names.GANG_SIZE: "12"}
    gang = bodies.Cluster().gang(*(bodies.pod(f"w-{index}", annotations=notes) for index in range(12)))
    assert _written(gang) == {f"w-{index}": index for index in range(12)}


@pytest.mark.parametrize("kind", ["Job", "JobSet"])
def test_a_pod_that_ends_slowly_leaves_its_rank_to_its_successor(kind: str) -> None:
    def pod(name: str, rank: int | None = None, **more: Any) -> pods.Pod:
        notes = {} if rank is None else {names.PLANNED_RANK: str(rank)}
        if kind == "Job":
            return bodies.pod(name, owner=bodies.owner("Job", "j"), annotations=notes, **more)
        [made] = bodies.jobset_pods("work", [0], 1, annotations=notes, **more)
        labels = {key: value for key, value in made.labels.items() if "index" not in key or "job-index" in key}
        return replace(made, name=name, uid=name, labels=labels)

    spec = {**bodies.job_spec(3), "completionMode": "NonIndexed"}
    owner = (
        bodies.job("j", spec) if kind == "Job" else bodies.jobset({"work": {"replicas": 1, "template": {"spec": spec}}})
    )
    lost = pod("b", 1, deleting=True, node="n1")
    gang = bodies.Cluster(owner).gang(pod("a", 0, node="n0"), lost, pod("c", 2, node="n2"), pod("d"))
    assert gang.complete and _written(gang) == {"a": 0, "d": 1, "c": 2}


def test_leaders_and_followers_of_an_exclusive_topology_are_counted_together() -> None:
    notes = {"alpha.jobset.sigs.k8s.io/exclusive-topology": "rack"}
    cluster = bodies.Cluster(bodies.jobset({"workers": bodies.role(2, 2)}, notes))
    gangs = cluster.gangs(*bodies.jobset_pods("workers", [0, 1], 2, node="n0"))
    ranks = {name: rank for gang in gangs for name, rank in _written(gang).items()}
    assert [ranks[f"train-workers-{job}-{index}-x"] for job in range(2) for index in range(2)] == [0, 1, 2, 3]


def _run(cluster: bodies.Cluster, members: list[pods.Pod]) -> list[pods.Pod]:
    """Return pods as they are when they run with the ranks that they get now."""
    ranks = {name: rank for stage in cluster.gangs(*members) for name, rank in _written(stage).items()}
    return [
        replace(pod, gates=(), node="n", annotations={**pod.annotations, names.PLANNED_RANK: str(ranks[pod.name])})
        for pod in members
    ]


def _ranks(members: list[pods.Pod]) -> dict[str, int]:
    return {pod.name: int(pod.annotations[names.PLANNED_RANK]) for pod in members}


@pytest.mark.parametrize("notes", [{}, {"alpha.jobset.sigs.k8s.io/exclusive-topology": "rack"}])
def test_the_new_pods_of_a_jobset_that_grows_get_the_free_ranks(notes: dict[str, str]) -> None:
    small, large = (bodies.Cluster(bodies.jobset({"w": bodies.role(3, size)}, notes)) for size in (2, 3))
    old, new = _run(small, bodies.jobset_pods("w", range(3), 2)), bodies.jobset_pods("w", range(3), 3)[2::3]
    grown = _run(large, [*old, *new])
    assert _ranks(old).items() <= _ranks(grown).items()
    assert sorted(_ranks(grown).values()) == list(range(9))
    for pod in new:  # in whichever order they come
        assert _ranks(_run(large, [*old, pod])).items() <= _ranks(grown).items()
    for lost in bodies.jobset_pods("w", range(3), 3):
        assert _ranks(_run(large, [lost if pod.name == lost.name else pod for pod in grown])) == _ranks(grown)


def test_a_pod_that_runs_keeps_a_place_in_a_job_that_is_scaled_down_below_its_rank() -> None:
    cluster = bodies.Cluster(bodies.job("train", bodies.job_spec(2) | {"completionMode": "NonIndexed"}))
    first, waits, runs = bodies.job_pods("train", range(3))
    placed = [
        replace(pod, gates=(), node="n", annotations={**pod.annotations, names.PLANNED_RANK: str(rank)})
        for rank, pod in ((0, first), (2, runs))
    ]
    assert _written(cluster.gang(*placed, waits)) == {first.name: 0, runs.name: 2}


def test_a_new_pod_of_the_first_role_gets_no_rank_of_the_second() -> None:
    def member(name: str) -> pods.Pod:
        notes = {names.GANG_NAME: "g", names.GANG_SIZE: "2", names.ROLE: name[0]}
        return bodies.pod(name, annotations=notes)

    cluster = bodies.Cluster()
    old = _run(cluster, [member("a-0"), member("b-0")])
    assert _ranks(_run(cluster, [*old, member("a-1")])) == {"a-0": 0, "b-0": 1, "a-1": 2}
