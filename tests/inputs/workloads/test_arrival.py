"""Whatever the order in which pods and claims arrive, a gang is complete only when it is whole, and always the same one."""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any

from hypothesis import given, settings, strategies

from scheduler.core.model import names, requests
from scheduler.inputs.objects.pods import Pod
from scheduler.inputs.workloads import observed_gangs
from tests.support import bodies


@dataclass(frozen=True)
class Story:
    """A cluster, the pods that its controllers make, and which pod has which rank in which stage in the end."""

    cluster: bodies.Cluster
    pods: list[Pod]
    whole: dict[str, list[str]]


@strategies.composite
def stories(draw: strategies.DrawFn) -> Story:
    return draw(strategies.sampled_from((_jobset, _staged, _job, _lws, _annotated)))(draw)


def _jobset(draw: strategies.DrawFn) -> Story:
    sizes = draw(
        strategies.lists(
            strategies.tuples(strategies.integers(0, 3), strategies.integers(1, 12)), min_size=1, max_size=3
        ).filter(_some)
    )
    roles = {f"r{number}": bodies.role(*size) for number, size in enumerate(sizes)}
    pods = [
        jobset_pod
        for name, size in zip(roles, sizes, strict=True)
        for jobset_pod in bodies.jobset_pods(name, range(size[0]), size[1])
    ]
    return Story(bodies.Cluster(bodies.jobset(roles)), pods, {"jobset-train": [pod.name for pod in pods]})


def _staged(draw: strategies.DrawFn) -> Story:
    sizes = draw(
        strategies.lists(
            strategies.tuples(strategies.integers(1, 2), strategies.integers(1, 4)), min_size=2, max_size=3
        )
    )
    roles = {f"r{number}": bodies.role(*size) for number, size in enumerate(sizes)}
    made = {name: bodies.jobset_pods(name, range(size[0]), size[1]) for name, size in zip(roles, sizes, strict=True)}
    whole = {
        f"jobset-train.{name}" if number else "jobset-train": [pod.name for pod in pods]
        for number, (name, pods) in enumerate(made.items())
    }
    jobset = bodies.jobset(roles, startupPolicy={"startupPolicyOrder": "InOrder"})
    return Story(bodies.Cluster(jobset), [pod for pods in made.values() for pod in pods], whole)


def _job(draw: strategies.DrawFn) -> Story:
    size = draw(strategies.integers(1, 14))
    pods = bodies.job_pods("j", range(size))
    return Story(
        bodies.Cluster(bodies.job("j", bodies.job_spec(size))),
        pods,
        {"job-j": [pod.name for pod in pods]},
    )


def _lws(draw: strategies.DrawFn) -> Story:
    size, late = draw(strategies.integers(2, 13)), draw(strategies.booleans())
    pods = bodies.lws_pods(0, range(size), size)
    called = [pod.name for pod in pods]
    whole = {"lws-decode-0": called[:1], "lws-decode-0.workers": called[1:]} if late else {"lws-decode-0": called}
    return Story(bodies.Cluster(bodies.lws(size, startup="LeaderReady" if late else "LeaderCreated")), pods, whole)


def _annotated(draw: strategies.DrawFn) -> Story:
    size = draw(strategies.integers(1, 8))
    kinds = draw(strategies.lists(strategies.integers(1, 3), min_size=size, max_size=size))
    cluster = bodies.Cluster()
    notes = {names.GANG_NAME: "g", names.GANG_SIZE: str(size)}
    pods = [bodies.pod(f"p{number}", annotations=notes) for number in range(size)]
    cluster.requests.update({f"p{number}": requests.PodRequest(gpus=kind) for number, kind in enumerate(kinds)})
    order = sorted(range(size), key=lambda number: (kinds[number], number))
    return Story(cluster, pods, {"gang-g": [f"p{number}" for number in order]})


def _some(sizes: list[tuple[int, int]]) -> bool:
    return any(replicas for replicas, _ in sizes)


@settings(max_examples=150, deadline=None)
@given(story=stories(), data=strategies.data())
def test_the_order_of_arrival_changes_nothing_and_only_a_whole_gang_is_complete(
    story: Story, data: strategies.DataObject
) -> None:
    order = data.draw(strategies.permutations(story.pods))
    for count in range(1, len(order) + 1):
        there = {pod.name for pod in order[:count]}
        for gang in story.cluster.gangs(*order[:count]):
            whole = story.whole[gang.identity.name]
            assert not gang.problem
            assert gang.complete == there.issuperset(whole), (gang, there)
            if gang.complete:
                assert bodies.names_by_rank(gang) == whole
                assert gang.gang and gang.gang.size == len(whole)
    assert {gang.identity.name for gang in story.cluster.gangs(*order)} == set(story.whole)
    assert story.cluster.gangs(*order) == story.cluster.gangs(*story.pods)


@settings(max_examples=100, deadline=None)
@given(story=stories(), data=strategies.data())
def test_a_gang_without_all_its_claims_is_never_complete(story: Story, data: strategies.DataObject) -> None:
    late = data.draw(strategies.sampled_from(story.pods))
    story.cluster.requests[late.name] = bodies.NotYet(f"claims of pod {late.key}")
    for gang in story.cluster.gangs(*story.pods):
        assert gang.complete != (late.name in story.whole[gang.identity.name])
        assert gang.complete or f"claims of pod {late.key}" in gang.waiting_for


@settings(max_examples=100, deadline=None)
@given(story=stories(), data=strategies.data())
def test_a_replaced_pod_leaves_the_ranks_of_the_others(story: Story, data: strategies.DataObject) -> None:
    """Placed pods carry their rank; one is lost, and its successor comes with another name."""
    placed = list(_placed(story.cluster.gangs(*story.pods)))
    lost = data.draw(strategies.sampled_from(placed))
    kept = [member.pod for member in placed if member != lost]
    gone = replace(
        lost.pod, **data.draw(strategies.sampled_from(({"phase": "Failed"}, {"deleting": True, "node": ""})))
    )
    new = replace(lost.pod, name=f"a-{lost.pod.name}", uid="new", node="", created="2026-11-25T00:00:00Z")
    new = replace(new, annotations={key: value for key, value in new.annotations.items() if key != names.PLANNED_RANK})
    story.cluster.requests[new.name] = story.cluster.request_of(lost.pod)
    before = [gang for gang in story.cluster.gangs(*kept, gone) if any(gang.members)] if kept else []
    assert all(
        member.rank == story.whole[observed.identity.name].index(member.pod.name)
        for observed in before
        for member in observed.members
    )
    missing = sum(gang.missing for gang in story.cluster.gangs(*kept, gone))
    after = list(_placed(story.cluster.gangs(*kept, gone, new)))
    expected = {member.pod.uid: member.rank for member in placed if member != lost} | {"new": lost.rank}
    assert {member.pod.uid: member.rank for member in after} == expected
    assert missing == 1


def _placed(stages: tuple[observed_gangs.ObservedGang, ...]) -> Iterator[observed_gangs.Member]:
    for stage in stages:
        for member in stage.members:
            notes: dict[str, Any] = {**member.pod.annotations, names.PLANNED_RANK: str(member.rank)}
            yield replace(
                member, pod=replace(member.pod, annotations=notes, node=member.pod.node or f"n-{member.pod.name}")
            )
