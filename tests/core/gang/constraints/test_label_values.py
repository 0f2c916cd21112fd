"""Rules over a label that cuts across the racks: kube-scheduler can bind every plan, and no gang waits that has one."""

import itertools
from collections import Counter
from collections.abc import Sequence
from typing import Any

import pytest
from hypothesis import given, settings, strategies

from scheduler.controller.messages import refusal_messages
from scheduler.core.gang import decision_machine, effects, events
from scheduler.core.model import gangs, requests
from tests.core.gang.constraints.node_pools import POOL, core, pools
from tests.core.gang.spread_checks import GPUS, binds
from tests.support.small_core import NAMES, gang, gpus, nodes_of, only

APART = gangs.LabelRule("pool", "apart", ("worker",))


def is_kept(asked: gangs.Gang, nodes: Sequence[str]) -> bool:
    [rule] = asked.label_rules
    pods = [(role.name, POOL[node]) for (_, role, _), node in zip(asked.pods_in_rank_order(), nodes, strict=False)]
    values = [value for role, value in pods if role in rule.roles]
    if rule.kind == "even":
        return binds(Counter(dict(rule.there)), Counter(values), gangs.Balance("", "", skew=rule.skew))
    if rule.kind == "together":
        return len(set(values)) <= 1
    if len(rule.roles) == 1:
        return len(set(values)) == len(values)
    return not any(pod[0] != other[0] and pod[1] == other[1] for pod, other in itertools.combinations(pods, 2))


def most_pods(asked: gangs.Gang, free: dict[str, int]) -> int:
    """Try every node for every pod."""
    for size in range(asked.size, asked.min_pods_to_start - 1, -1):
        for nodes in itertools.product(NAMES, repeat=size):
            used: Counter[str] = Counter()
            for (_, role, _), node in zip(asked.pods_in_rank_order(), nodes, strict=False):
                used[node] += role.request.gpus
            near = not asked.constraint.required or len({node[:2] for node in nodes}) == 1
            if near and all(count <= free[node] for node, count in used.items()) and is_kept(asked, nodes):
                return size
    return 0


@strategies.composite
def asked_gangs(draw: strategies.DrawFn) -> gangs.Gang:
    counts = draw(strategies.sampled_from(((2,), (3,), (4,), (1, 1), (1, 2), (2, 2))))
    sizes = strategies.integers(1, GPUS)
    roles = tuple(gangs.Role(f"r{n}", count, requests.PodRequest(gpus=draw(sizes))) for n, count in enumerate(counts))
    names = tuple(role.name for role in roles)
    there = tuple((value, draw(strategies.integers(0, 2))) for value in "abc")
    rules = [gangs.LabelRule("pool", "apart", names), gangs.LabelRule("pool", "together", names)]
    rules += [gangs.LabelRule("pool", "even", names, skew, there) for skew in (1, 2)]
    return gangs.Gang(
        "g",
        roles,
        constraint=gangs.TopologyConstraint(draw(strategies.sampled_from(("", "rack")))),
        min_member=draw(strategies.sampled_from((0, 1))) if len(roles) == 1 else 0,
        label_rules=(draw(strategies.sampled_from(rules)),),
    )


@settings(max_examples=100, deadline=None, derandomize=True)
@given(asked=asked_gangs(), taken=strategies.tuples(*(strategies.integers(0, GPUS) for _ in NAMES)))
def test_a_gang_starts_with_as_many_pods_as_can_keep_its_rule(asked: gangs.Gang, taken: tuple[int, ...]) -> None:
    machine = core()
    for name, count in zip(NAMES, taken, strict=True):
        machine.handle(events.Occupied(name, name, gpus((1 << count) - 1)), 0)
    machine.handle(events.GangSubmitted(asked), 0)
    machine.check_invariants()
    nodes = nodes_of(machine.placed_gangs["g"].placement, machine) if "g" in machine.placed_gangs else []
    assert is_kept(asked, nodes)
    assert len(nodes) == most_pods(asked, {name: GPUS - count for name, count in zip(NAMES, taken, strict=True)})
    assert not machine.snapshot.resources_used


def test_new_pods_keep_off_those_that_run() -> None:
    machine = core()
    machine.handle(events.GangSubmitted(gang("g", 1, 1, label_rules=(APART,))), 0)
    machine.handle(events.GangChanged(gang("g", 3, 1, label_rules=(APART,)), (0, -1, -1)), 1)
    assert pools(machine, "g") == "abc"
    machine.handle(events.GangChanged(gang("g", 4, 1, label_rules=(APART,)), (0, 1, 2, -1)), 2)
    assert pools(machine, "g") == "abc"


def with_full_pool(**fields: Any) -> decision_machine.Machine:
    machine = core(**fields)
    machine.handle(events.GangSubmitted(gang("low", 1, within="r1n1", expected_s=600.0)), 0)
    return machine


def test_the_gang_leaves_that_has_the_missing_value() -> None:
    machine = with_full_pool(preempt=True)
    machine.handle(events.GangSubmitted(gang("g", 3, 1, priority=1, label_rules=(APART,))), 1)
    assert pools(machine, "g") == "abc"


@pytest.mark.parametrize("mode", ["skip", "quick"])
@pytest.mark.parametrize("pods", [3, 4])
def test_only_nodes_are_kept_on_which_the_rule_can_hold(mode: str, pods: int) -> None:
    machine = with_full_pool(mode=mode, patience_s=5.0)
    waits = only(machine.handle(events.GangSubmitted(gang("g", pods, 1, label_rules=(APART,))), 1), effects.Wait)
    assert "more values of pool" in refusal_messages.summary(waits.rejection)
    machine.handle(events.GangSubmitted(gang("later", 1, 1)), 10)
    kept = machine.reservations.of_starving_gangs[0].nodes if machine.reservations.of_starving_gangs else ()
    assert sorted(POOL[node] for node in kept) == (["a", "b", "c"] if pods == 3 else [])


def test_the_capacity_of_a_value_goes_to_the_role_that_has_no_other_place() -> None:
    roles = (
        gangs.Role("small", 2, requests.PodRequest(gpus=1)),
        gangs.Role("large", 1, requests.PodRequest(gpus=GPUS)),
    )
    rule = gangs.LabelRule("pool", "even", ("small", "large"), 1, (("a", 0), ("b", 0), ("c", 0)))
    machine = core()
    for name, free in zip(NAMES, (2, GPUS, 1, 0, 1, 0), strict=True):
        machine.handle(events.Occupied(name, name, gpus((1 << GPUS - free) - 1)), 0)
    machine.handle(events.GangSubmitted(gangs.Gang("g", roles, label_rules=(rule,))), 0)
    assert "g" in machine.placed_gangs


def in_segments(size: int, exclusive: bool) -> tuple[gangs.LabelRule, ...]:
    kinds = ("apart", "segments") if exclusive else ("segments",)
    return tuple(gangs.LabelRule("pool", kind, ("worker",), size=size) for kind in kinds)


@settings(max_examples=100, deadline=None, derandomize=True)
@given(
    shape=strategies.tuples(strategies.integers(1, 3), strategies.integers(2, 3), strategies.integers(1, 2)),
    exclusive=strategies.booleans(),
    taken=strategies.tuples(*(strategies.integers(0, GPUS) for _ in NAMES)),
    lost=strategies.sets(strategies.integers(1, 8), max_size=3),
)
def test_segments_start_if_enough_values_hold_one_and_lost_pods_rejoin_theirs(shape, exclusive, taken, lost) -> None:
    (segments, size, each), machine, free = shape, core(), Counter()
    for name, count in zip(NAMES, taken, strict=True):
        machine.handle(events.Occupied(name, name, gpus((1 << count) - 1)), 0)
        free[POOL[name]] += (GPUS - count) // each
    asked = gang("g", segments * size, each, label_rules=in_segments(size, exclusive))
    machine.handle(events.GangSubmitted(asked), 0)
    possible = sum(min(pods // size, 1 if exclusive else segments) for pods in free.values())
    assert ("g" in machine.placed_gangs) == (possible >= segments)
    for gone in (set(), lost) if "g" in machine.placed_gangs else ():
        machine.handle(events.GangChanged(asked, tuple(-1 if rank in gone else rank for rank in range(asked.size))), 1)
        values = [POOL[node] for node in nodes_of(machine.placed_gangs["g"].placement, machine)]
        assert values == [value for value in values[::size] for _ in range(size)] and len(values) == asked.size
        assert not exclusive or len(set(values)) == segments
        machine.check_invariants()
