"""Requests with alternatives: the first that fits now, and only if none fits, pods of one role that differ."""

from dataclasses import replace

import pytest
from hypothesis import given, strategies

from scheduler.controller.messages import refusal_messages
from scheduler.core.model import gangs, node_constraints, reasons, requests
from scheduler.core.placement import engine, placements
from scheduler.core.placement.feasibility import role_pools
from scheduler.core.snapshot import bulk, snapshots
from tests.core.placement import fleets
from tests.core.placement.efforts import THOROUGH

PODS = strategies.builds(
    requests.PodRequest,
    gpus=strategies.sampled_from((1, 2, 4)),
    cpu_milli=strategies.sampled_from((0, 1000, 3000)),
    nics=strategies.sampled_from((0, 1)),
)


def flexible(count: int, *pods: requests.PodRequest) -> gangs.Gang:
    """Return a gang whose pods take any of some requests."""
    first, *rest = pods
    return gangs.Gang("g", (gangs.Role("worker", count, replace(first, alternatives=tuple(rest))),))


@THOROUGH
@given(
    snapshot=fleets.snapshots(), pods=strategies.lists(PODS, min_size=2, max_size=3), count=strategies.integers(1, 3)
)
def test_the_first_request_that_fits_is_taken(
    snapshot: snapshots.Snapshot, pods: list[requests.PodRequest], count: int
) -> None:
    gang, score = flexible(count, *pods), fleets.compiled(snapshot.topology)
    alone = [replace(gang, roles=(replace(gang.roles[0], request=pod),)) for pod in pods]
    fit = [fleets.possible(snapshot, plain) for plain in alone]
    answer = engine.place(snapshot, gang, score)
    assert engine.minimum_size_fits(snapshot, gang, score) == isinstance(answer, placements.Placement)
    if any(fit):
        assert isinstance(answer, placements.Placement) and answer.gang == gang
        assert (answer.choices or (0,) * count) == (fit.index(True),) * count
        fleets.check(snapshot, alone[fit.index(True)], answer)
    elif isinstance(answer, placements.Placement):
        assert len(set(answer.choices)) == 2 and len(answer.grants) == count
        fleets.take_all(snapshot, answer.grants)
        wanted = [pods[pick] for pick in answer.choices]
        assert [(grant.mask.bit_count(), grant.cpu_milli) for grant in answer.grants] == [
            (pod.gpus, pod.cpu_milli) for pod in wanted
        ]
    else:
        empty = snapshots.empty(snapshot.topology)
        assert not (answer.permanent and any(fleets.possible(empty, plain) for plain in alone))


def test_pods_of_one_role_differ_only_if_no_request_fits_all() -> None:
    fleet = fleets.racks(2)
    snapshot = snapshots.empty(fleet)
    snapshot.take(snapshots.Grant(0, 0b0011, 1000))
    big, small = requests.PodRequest(gpus=4), requests.PodRequest(gpus=2, cpu_milli=17_000)
    answer = engine.place(snapshot, flexible(2, big, small), fleets.compiled(fleet))
    assert isinstance(answer, placements.Placement) and answer.choices == (1, 1)
    snapshot.take(snapshots.Grant(1, 0, 0, 16_000))
    answer = engine.place(snapshot, flexible(2, big, small), fleets.compiled(fleet))
    assert isinstance(answer, placements.Placement) and answer.choices == (0, 1)
    assert [grant.node for grant in answer.grants] == [1, 0]


def test_a_request_that_no_machine_serves_does_not_refuse_its_alternative_for_good() -> None:
    fleet = fleets.racks(1)
    snapshot = snapshots.empty(fleet)
    snapshot.take(snapshots.Grant(0, 0b1111, 1000))
    gang = flexible(1, requests.PodRequest(gpus=16), requests.PodRequest(gpus=1))
    answer = engine.place(snapshot, gang, fleets.compiled(fleet))
    assert isinstance(answer, reasons.Rejection) and not answer.permanent
    assert engine.find_permanent_rejection(gang, fleets.compiled(fleet)) is None
    hopeless = flexible(1, requests.PodRequest(gpus=16), requests.PodRequest(gpus=5))
    assert engine.find_permanent_rejection(hopeless, fleets.compiled(fleet)) is not None


def either(name: str, count: int, *nodes: range) -> gangs.Role:
    """Return a role whose pods fill a node of `MANY`: one of some nodes, or else one of the next."""
    named = (tuple(sorted(MANY.nodes[row].name for row in rows)) for rows in nodes)
    chosen = (
        node_constraints.Requirement(node_constraints.NODE_NAME_FIELD, "In", names, field=True) for names in named
    )
    first, *rest = (requests.PodRequest(gpus=4, nodes=node_constraints.NodeConstraints((each,))) for each in chosen)
    return gangs.Role(name, count, replace(first, alternatives=tuple(rest), mixes=True))


MANY = fleets.racks(70)


@pytest.mark.parametrize(
    ("roles", "least", "choices"),
    [
        ([either("w", 4, range(2), range(2, 4))], 0, (0, 0, 1, 1)),
        ([either("w", 4, range(2), range(2, 4))], 4, (0, 0, 1, 1)),
        ([either("w", 6, range(2), range(2, 4))], 3, (0, 0, 1, 1)),
        ([either("w", 3, range(1), range(1, 2), range(2, 3))], 0, (0, 1, 2)),
        ([either("w", 70, range(35), range(35, 70))], 0, (0,) * 35 + (1,) * 35),
        ([either("a", 1, range(2), range(2, 4)), either("b", 3, range(2), range(2, 4))], 0, (0, 0, 1, 1)),
        ([either(name, 1, range(0), range(6)) for name in "abcdef"], 0, (1,) * 6),
    ],
)
def test_capacity_is_found_however_many_combinations_there_are(
    roles: list[gangs.Role], least: int, choices: tuple[int, ...]
) -> None:
    gang, score, snapshot = (
        gangs.Gang("g", tuple(roles), min_member=least),
        fleets.compiled(MANY),
        snapshots.empty(MANY),
    )
    assert engine.find_permanent_rejection(gang, score) is None and engine.minimum_size_fits(snapshot, gang, score)
    answer = engine.place(snapshot, gang, score)
    assert isinstance(answer, placements.Placement) and answer.choices == choices
    bulk.take_all(snapshot, answer.grants)
    refusal = engine.place(snapshot, gang, score)
    assert isinstance(refusal, reasons.Rejection) and not refusal.permanent


def test_more_pods_than_all_alternatives_hold_are_refused_for_good() -> None:
    gang = gangs.Gang("g", (either("w", 5, range(2), range(2, 4)),))
    assert engine.find_permanent_rejection(gang, fleets.compiled(MANY)) is not None
    assert "lacks 4 GPUs" in refusal_messages.summary(role_pools.find_permanent_rejection(MANY, gang))
