"""Gangs of which some roles may not share a domain: the leaders of exclusive Jobs, a server beside its workers."""

import itertools
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given, settings, strategies

from scheduler.controller.messages import refusal_messages
from scheduler.core.gang import effects, events
from scheduler.core.gang.constraints import separate_roles
from scheduler.core.model import gangs, reasons, requests
from scheduler.core.placement import engine, searches
from scheduler.core.snapshot import snapshots
from tests.core.gang.spread_checks import GPUS, domain
from tests.core.placement import fleets
from tests.support.small_core import NAMES, core, only


def can_start(asked: gangs.Gang, free: dict[str, int]) -> bool:
    """Try every node for every pod."""
    gpus = [role.request.gpus for _, role, _ in asked.pods_in_rank_order()]
    for nodes in itertools.product(sorted(free), repeat=asked.size):
        used: Counter[str] = Counter()
        for node, count in zip(nodes, gpus, strict=True):
            used[node] += count
        whole = not asked.constraint.required or len({node[:2] for node in nodes}) == 1
        if whole and all(count <= free[node] for node, count in used.items()) and are_apart(asked, nodes):
            return True
    return False


def are_apart(asked: gangs.Gang, nodes: tuple[str, ...]) -> bool:
    where: dict[str, set[str]] = {}
    for (_, role, _), node in zip(asked.pods_in_rank_order(), nodes, strict=True):
        where.setdefault(role.name, set()).add(node)
    return all(
        {domain(node, rule.level) for node in where[rule.roles[0]]}.isdisjoint(
            domain(node, rule.level) for node in where[rule.roles[1]]
        )
        for rule in asked.roles_apart
    )


@strategies.composite
def asked_gangs(draw: strategies.DrawFn) -> gangs.Gang:
    counts = draw(strategies.lists(strategies.integers(1, 2), min_size=2, max_size=3))
    roles = tuple(
        gangs.Role(f"r{number}", count, requests.PodRequest(gpus=draw(strategies.integers(1, GPUS))))
        for number, count in enumerate(counts)
    )
    pairs = list(itertools.combinations([role.name for role in roles], 2))
    chosen = draw(strategies.lists(strategies.sampled_from(pairs), min_size=1, unique=True))
    rules = tuple(gangs.RolesApart(draw(strategies.sampled_from(("rack", "node"))), pair) for pair in sorted(chosen))
    required = gangs.TopologyConstraint(draw(strategies.sampled_from(("", "", "rack"))))
    return gangs.Gang("any", roles, constraint=required, roles_apart=rules)


@settings(max_examples=60, deadline=None)
@given(wanted=strategies.lists(asked_gangs(), min_size=1, max_size=3))
def test_a_gang_starts_exactly_if_its_roles_can_be_apart(wanted: list[gangs.Gang]) -> None:
    machine, free = core(), dict.fromkeys(NAMES, GPUS)
    for number, each in enumerate(wanted):
        asked = replace(each, name=f"g{number}")
        machine.handle(events.GangSubmitted(asked), number)
        machine.check_invariants()
        if asked.name not in machine.placed_gangs:
            assert not can_start(asked, free), str(machine.wait_reason(asked.name))
            assert machine.permanent_rejection(asked) is None or not can_start(asked, dict.fromkeys(NAMES, GPUS))
            machine.handle(events.GangCancelled(asked.name), number)
            continue
        grants = machine.placed_gangs[asked.name].placement.grants
        nodes = tuple(machine.scoring.topology.nodes[grant.node].name for grant in grants)
        assert are_apart(asked, nodes), nodes
        for (_, role, _), node in zip(asked.pods_in_rank_order(), nodes, strict=True):
            free[node] -= role.request.gpus


def test_roles_with_few_nodes_left_come_first() -> None:
    """The server has to leave the rack of its workers, and the other rack has room on one node only."""
    machine = core()
    machine.handle(events.GangSubmitted(of("before", {"a": (1, 3), "b": (1, 3)}, ("node", "a", "b"))), 0)
    after = of("after", {"r0": (1, 2), "r1": (1, 3), "r2": (2, 2)}, ("rack", "r0", "r1"), ("rack", "r0", "r2"))
    machine.handle(events.GangSubmitted(after), 1)
    assert "after" in machine.placed_gangs


def of(name: str, roles: dict[str, tuple[int, int]], *apart: tuple[str, str, str]) -> gangs.Gang:
    parts = tuple(gangs.Role(role, count, requests.PodRequest(gpus=each)) for role, (count, each) in roles.items())
    return gangs.Gang(
        name, parts, roles_apart=tuple(gangs.RolesApart(level, (first, second)) for level, first, second in apart)
    )


def test_a_gang_that_cannot_keep_its_roles_apart_holds_up_none_that_need_not() -> None:
    machine = core()
    for name in NAMES[3:]:
        machine.handle(events.NodeCordoned(name), 0)
    roles = {"server": (1, 2), "worker": (1, 3)}
    machine.handle(events.GangSubmitted(of("apart", roles, ("rack", "server", "worker"))), 1)
    machine.handle(events.GangSubmitted(of("anywhere", roles)), 2)
    assert "anywhere" in machine.placed_gangs and "apart" in machine.queue.waiting


def exclusive_beside_others(leaders: int, rest: int = 1) -> gangs.Gang:
    """Return Jobs that each want a rack for themselves, and a role that may be in none of these."""
    spread, followers = gangs.Spread("rack", 1), gangs.Followers("rack", 1)
    jobs = gangs.Role("jobs", leaders, requests.PodRequest(gpus=2), spread=spread, followers=followers)
    roles = jobs, gangs.Role("rest", rest, requests.PodRequest(gpus=4))
    return gangs.Gang("mixed", roles, roles_apart=(gangs.RolesApart("rack", ("jobs", "rest")),))


@pytest.mark.parametrize(
    "asked",
    [
        exclusive_beside_others(2),
        exclusive_beside_others(2, rest=3),  # fills a rack, so that the engine proves nothing for both roles
        of("mixed", {"jobs": (4, 4), "rest": (1, 1)}, ("rack", "jobs", "rest")),
    ],
)
def test_roles_that_the_empty_fleet_cannot_keep_apart_are_rejected(asked: gangs.Gang) -> None:
    refusal = only(core().handle(events.GangSubmitted(asked), 0), effects.Reject).rejection
    words = "the cluster cannot hold gang mixed even when empty (its roles jobs and rest may not share one rack)"
    assert refusal_messages.summary(refusal) == f"SpreadLimit: {words}"


def test_roles_wait_that_only_closed_domains_keep_from_being_apart() -> None:
    machine = core()
    only(
        machine.handle(events.GangSubmitted(gangs.with_excluded_domains(exclusive_beside_others(1), NAMES[3:])), 0),
        effects.Wait,
    )
    only(machine.handle(events.GangSubmitted(replace(exclusive_beside_others(1), name="open")), 1), effects.Start)


@pytest.mark.parametrize("queue", [{"mode": "quick"}, {"mode": "skip", "patience_s": 60.0}])
def test_nodes_are_kept_where_the_roles_are_apart(queue: dict[str, Any]) -> None:
    """One node has room for both roles, and the gang could never start there."""
    machine = core(**queue)
    for name in NAMES:
        machine.handle(events.GangSubmitted(of(name, {"all": (1, 4)})), 0)
    machine.handle(events.GangSubmitted(of("apart", {"a": (1, 2), "b": (1, 2)}, ("rack", "a", "b"))), 1)
    machine.handle(events.GangSubmitted(of("later", {"all": (1, 4)})), 400_000)
    assert machine.reservations.of_starving_gangs and machine.reservations.of_starving_gangs[0].owner.name == "apart"
    assert sorted(node[:2] for node in machine.reservations.of_starving_gangs[0].nodes) == ["r0", "r1"]


@pytest.mark.parametrize(
    "question", [separate_roles.find_permanent_rejection, separate_roles.place_ignoring_other_gangs]
)
def test_roles_that_many_racks_could_hold_together_are_parted_in_few_searches(
    monkeypatch: pytest.MonkeyPatch, question: Callable[..., object]
) -> None:
    score, searched, place = fleets.compiled(fleets.racks(*[2] * 80)), [], engine.place
    search = searches.PlacementSearch(snapshots.empty(score.topology), score)
    monkeypatch.setattr(engine, "place", lambda *given: searched.append(given) or place(*given))
    answer = question(search, of("g", {"a": (1, 2), "b": (1, 2)}, ("rack", "a", "b")))
    assert not isinstance(answer, reasons.Rejection) and len(searched) == 2


def test_the_empty_fleet_is_searched_once_for_equal_gangs(monkeypatch: pytest.MonkeyPatch) -> None:
    machine = core()
    assert machine.permanent_rejection(exclusive_beside_others(2)) is not None
    monkeypatch.delattr(engine, "place")
    refusal = machine.permanent_rejection(replace(exclusive_beside_others(2), name="next", priority=3))
    assert refusal is not None and refusal.gang == "next"


@pytest.mark.parametrize(("jobs", "rest", "rejected"), [(80, 1, True), (79, 3, True), (79, 2, False)])
def test_roles_are_rejected_that_lack_one_of_many_racks(jobs: int, rest: int, rejected: bool) -> None:
    score = fleets.compiled(fleets.racks(*[2] * 80))
    search = searches.PlacementSearch(snapshots.empty(score.topology), score)
    assert (
        separate_roles.find_permanent_rejection(search, exclusive_beside_others(jobs, rest)) is not None
    ) == rejected
