"""Gangs under topology spread: kube-scheduler can bind every plan, and no gang waits that could be even."""

import itertools
from collections import Counter
from dataclasses import replace

import pytest
from hypothesis import given, settings, strategies

from scheduler.core.gang import effects, events
from scheduler.core.model import gangs
from tests.core.gang.spread_checks import GPUS, binds, domain, where
from tests.support.small_core import NAMES, core, gang


def is_held(rule: gangs.Balance, there: Counter[str], pods: Counter[str]) -> bool:
    few = not rule.most or all(there[name] + count <= rule.most for name, count in pods.items())
    return few and (not rule.skew or binds(there, pods, rule))


def can_start(asked: gangs.Gang, free: dict[str, int], there: dict[str, Counter[str]]) -> bool:
    """Try every node for every pod of a gang of one role."""
    [role] = asked.roles
    for nodes in itertools.product(sorted(free), repeat=role.count):
        if any(pods * role.request.gpus > free[node] for node, pods in Counter(nodes).items()):
            continue
        if asked.constraint.required and len({domain(node, asked.constraint.required) for node in nodes}) > 1:
            continue
        runs = [
            {domain(node, segment.level) for node in run}
            for segment in role.nested_segments
            for run in batched(nodes, segment.size)
        ]
        if any(len(run) > 1 for run in runs):
            continue
        if all(
            is_held(rule, there[rule.level], Counter(domain(node, rule.level) for node in nodes))
            for rule in asked.balances
        ):
            return True
    return False


def batched(nodes: tuple[str, ...], size: int) -> list[tuple[str, ...]]:
    return [nodes[start : start + size] for start in range(0, len(nodes), size)]


@strategies.composite
def asked_gangs(draw: strategies.DrawFn) -> gangs.Gang:
    """Draw a gang with up to two rules about its domains, one rack for all or not, and segments or none."""
    size = draw(strategies.integers(1, 4))
    levels = draw(strategies.sampled_from(((), ("rack",), ("node",), ("node", "rack"))))
    rules = tuple(
        gangs.Balance(
            level,
            "web",
            **draw(
                strategies.sampled_from(
                    (
                        {"skew": 1},
                        {"skew": 2},
                        {"skew": 1, "wanted": 2},
                        {"skew": 2, "wanted": 9},
                        {"most": 1},
                        {"most": 2},
                    )
                )
            ),
        )
        for level in levels
    )
    runs = [gangs.Segment(run, level) for run in (2, 4) if size % run == 0 for level in ("rack", "node")]
    runs += [gangs.build_nested_segment([("rack", size), ("node", 2)])] if size == 4 else []
    made = gang(
        "any", size, draw(strategies.integers(1, GPUS)), draw(strategies.sampled_from(("", "rack"))), balances=rules
    )
    role = replace(made.roles[0], segment=draw(strategies.sampled_from([None, *runs])))
    return replace(made, roles=(role,))


@settings(max_examples=100, deadline=None)
@given(wanted=strategies.lists(asked_gangs(), min_size=1, max_size=4), evicts=strategies.booleans())
def test_a_gang_starts_exactly_if_kube_scheduler_can_bind_all_its_pods(wanted: list[gangs.Gang], evicts: bool) -> None:
    machine, free = core(preempt=evicts, defragment=evicts, move_after_s=0.0), dict.fromkeys(NAMES, GPUS)
    there = {level: Counter(dict.fromkeys((domain(name, level) for name in NAMES), 0)) for level in ("rack", "node")}
    for number, each in enumerate(wanted):
        asked = replace(each, name=f"g{number}")
        machine.handle(events.GangSubmitted(asked), number)
        machine.check_invariants()
        if asked.name not in machine.placed_gangs:
            assert not can_start(asked, free, there), str(machine.wait_reason(asked.name))
            machine.handle(events.GangCancelled(asked.name), number)
            continue
        for rule in asked.balances:
            pods = where(machine, asked.name, rule.level)
            assert is_held(rule, there[rule.level], pods), (there, pods)
            there[rule.level].update(pods)
        for node, pods_there in where(machine, asked.name, "node").items():
            free[node] -= pods_there * asked.roles[0].request.gpus


def test_pods_that_are_of_no_gang_count_too() -> None:
    machine = core()
    rule = (gangs.Balance("rack", "app=x", skew=1, there=(("b0/r0", 3),)),)
    machine.handle(events.GangSubmitted(gang("lone", 1, 1, balances=rule)), 0)
    machine.handle(events.GangSubmitted(gang("new", 2, 1, balances=rule)), 1)
    assert where(machine, "lone", "rack") == {"r1": 1} and where(machine, "new", "rack") == {"r1": 2}


@pytest.mark.parametrize(("priority", "starts"), [(0, True), (9, False)])
def test_gangs_leave_only_where_the_next_one_is_even_then(priority: int, starts: bool) -> None:
    """One rack has room for three pods and the other for one, until a gang leaves that."""
    machine = core(preempt=True)
    for name, rank in (("low", 0), ("other", priority)):
        machine.handle(events.GangSubmitted(gang(name, 1, 4, priority=rank, within="b0/r1")), 0)
    machine.handle(events.GangSubmitted(gang("elsewhere", 1, 1, priority=0, within="b0/r0")), 0)
    rule = (gangs.Balance("rack", "app=x", skew=1),)
    size = 4 if starts else 6
    machine.handle(events.GangSubmitted(gang("new", size, 3, priority=5, balances=rule)), 1)
    machine.check_invariants()
    assert ("new" in machine.placed_gangs) is starts
    assert where(machine, "new", "rack") == {"r0": 2, "r1": 2} if starts else "low" in machine.placed_gangs
    assert "elsewhere" in machine.placed_gangs


@pytest.mark.parametrize(("size", "expected"), [(3, {"r1": 3}), (4, {"r1": 4})])
def test_a_gang_is_even_together_with_the_pods_that_run(size: int, expected: dict[str, int]) -> None:
    machine = core()
    rule = (gangs.Balance("rack", "app=x", skew=1),)
    for number in range(3):
        lone = gang(f"old-{number}", 1, 1, balances=(gangs.Balance("rack", "app=x", skew=9),), within="b0/r0")
        machine.handle(events.GangSubmitted(lone), 0)
    answer = machine.handle(events.GangSubmitted(gang("new", size, 1, balances=rule)), 1)
    assert [type(effect) for effect in answer] == [effects.Start]
    assert where(machine, "new", "rack") == expected


def test_pairs_on_nodes_in_a_larger_segment_stay_together_where_the_gang_is_even() -> None:
    machine, rule = core(), (gangs.Balance("rack", "app=x", skew=2),)
    asked = gang("new", 6, 1, balances=rule)
    role = replace(asked.roles[0], segment=gangs.build_nested_segment([("block", 6), ("node", 2)]))
    answer = machine.handle(events.GangSubmitted(replace(asked, roles=(role,))), 0)
    assert [type(effect) for effect in answer] == [effects.Start]
    assert not any(pods % 2 for pods in where(machine, "new", "node").values())


def test_roles_of_a_group_share_their_domain_where_the_gang_is_even() -> None:
    """The rack with the fewest free GPUs has two nodes for three pods, so that they go to the other."""
    machine, rule = core(), (gangs.Balance("node", "app=x", skew=1),)
    machine.handle(events.GangSubmitted(gang("old", 1, 4, within="r0n0")), 0)
    shared = gangs.TopologyConstraint("rack", together="g")
    roles = [
        replace(gang("any", pods, 1).roles[0], name=name, constraint=shared) for name, pods in (("head", 1), ("w", 2))
    ]
    answer = machine.handle(events.GangSubmitted(gangs.Gang("new", tuple(roles), balances=rule)), 1)
    assert [type(effect) for effect in answer] == [effects.Start]
    assert where(machine, "new", "node") == {"r1n0": 1, "r1n1": 1, "r1n2": 1}
