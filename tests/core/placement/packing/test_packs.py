"""Dealing pods to domains and nodes."""

from itertools import combinations

import numpy as np
import pytest
from hypothesis import assume, given, settings, strategies

from scheduler.core.model import gangs
from scheduler.core.placement.feasibility import domain_capacity
from scheduler.core.placement.packing import packs
from scheduler.core.snapshot import snapshots, topologies
from tests.core.placement import fleets

MANNERS = ("fewest", "even", "fullest", "in-order")


def array(values: list[int]) -> np.ndarray:
    return np.array(values, dtype=np.int64)


@pytest.mark.parametrize(
    ("room", "need", "expected"),
    [
        ([5, 3, 4], 3, [1]),
        ([32, 20, 20], 40, [1, 2]),
        ([8, 8, 8, 1], 17, [0, 1, 3]),
        ([4, 4, 4], 8, [0, 1]),
        ([2, 9, 7, 3], 10, [2, 3]),
        ([9, 9, 5, 4], 14, [0, 2]),
    ],
)
def test_fewest_domains_with_least_to_spare(room: list[int], need: int, expected: list[int]) -> None:
    assert sorted(packs.choose_fewest_domains(array(room), need, np.zeros(len(room), dtype=np.int64))) == expected


def test_ties_go_to_what_is_broken_into_already() -> None:
    assert packs.choose_fewest_domains(array([4, 4, 4]), 4, array([2, 1, 3])) == [1]


@settings(max_examples=300, deadline=None)
@given(room=strategies.lists(strategies.integers(0, 9), min_size=1, max_size=7), part=strategies.floats(0.01, 1.0))
def test_no_fewer_domains_hold_the_pods(room: list[int], part: float) -> None:
    need = max(1, int(sum(room) * part))
    assume(sum(room) >= need)
    chosen = packs.choose_fewest_domains(array(room), need, np.zeros(len(room), dtype=np.int64))
    assert sum(room[i] for i in chosen) >= need and len(set(chosen)) == len(chosen)
    assert not any(sum(some) >= need for some in combinations(room, len(chosen) - 1))


@settings(max_examples=300, deadline=None)
@given(
    room=strategies.lists(strategies.integers(0, 9), min_size=1, max_size=7),
    part=strategies.floats(0.01, 1.0),
    manner=strategies.sampled_from(MANNERS),
)
def test_every_manner_deals_all_pods_within_the_capacity(
    room: list[int], part: float, manner: packs.FillStrategy
) -> None:
    need = max(1, int(sum(room) * part))
    assume(sum(room) >= need)
    shares = packs.divide_pods_among_domains(array(room), need, manner, np.zeros(len(room), dtype=np.int64))
    assert shares.sum() == need and (shares >= 0).all() and (shares <= array(room)).all()


def test_even_levels_what_fewest_leaves_lopsided() -> None:
    dear = np.zeros(3, dtype=np.int64)
    assert sorted(packs.divide_pods_among_domains(array([8, 8, 8]), 17, "fewest", dear).tolist()) == [1, 8, 8]
    assert sorted(packs.divide_pods_among_domains(array([8, 8, 8]), 17, "even", dear).tolist()) == [5, 6, 6]
    assert sorted(packs.divide_pods_among_domains(array([8, 8, 8]), 18, "even", dear, unit=3).tolist()) == [6, 6, 6]
    assert sorted(packs.divide_pods_among_domains(array([2, 8, 8]), 17, "even", dear).tolist()) == [2, 7, 8]


def test_fullest_uses_up_the_least_dear_first() -> None:
    assert packs.divide_pods_among_domains(array([8, 2, 8]), 9, "fullest", array([8, 2, 7])).tolist() == [0, 2, 7]


@settings(max_examples=150, deadline=None)
@given(fleet=fleets.fleets(), gang=fleets.gangs(), data=strategies.data(), manner=strategies.sampled_from(MANNERS))
def test_a_filled_domain_obeys_every_constraint(
    fleet: topologies.Topology, gang: gangs.Gang, data: strategies.DataObject, manner: packs.FillStrategy
) -> None:
    role = gang.roles[0]
    counts = data.draw(
        strategies.lists(strategies.integers(0, 4), min_size=len(fleet.nodes), max_size=len(fleet.nodes))
    )
    limit = domain_capacity.resolve_role_constraints(fleet.tree, gang.constraint, role)
    held = domain_capacity.count_fitting_pods_by_domain(fleet.tree, np.array(counts, dtype=np.int32), limit)
    for vertex in domain_capacity.finest_fitting_domains(fleet.tree, held, role.count).tolist():
        filled = packs.distribute_pods_over_nodes(
            fleet.tree,
            held,
            vertex,
            role.count,
            manner,
            packs.free_gpus_or_empty_nodes_by_domain(snapshots.empty(fleet)),
        )
        every = [0] * len(counts)
        for node, pods in zip(filled.nodes.tolist(), filled.pods.tolist(), strict=True):
            every[node] = pods
        assert filled.nodes.tolist() == sorted(set(filled.nodes.tolist())) and min(filled.pods) > 0
        assert sum(every) == role.count
        assert all(pods <= most for pods, most in zip(every, counts, strict=True))
        assert fleets.obeys(fleet, gang, role, every)
        low, high = fleet.tree.first_node[vertex], fleet.tree.last_node[vertex]
        assert all(low <= node < high for node in filled.nodes)


def test_few_racks_are_used_and_the_last_one_is_the_tightest() -> None:
    fleet = fleets.racks(4, 3, 1, 2)
    held = domain_capacity.count_fitting_pods_by_domain(
        fleet.tree, np.full(10, 1, dtype=np.int32), domain_capacity.RoleConstraints()
    )
    filled = packs.distribute_pods_over_nodes(
        fleet.tree, held, 0, 6, "fewest", packs.free_gpus_or_empty_nodes_by_domain(snapshots.empty(fleet))
    )
    racks = {fleets.domain_of(fleet, node, "rack") for node in filled.nodes.tolist()}
    assert racks == {"b0/r0", "b0/r3"}
