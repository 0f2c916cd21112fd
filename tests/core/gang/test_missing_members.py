"""A running gang that can't go on without a pod gets room for it as a waiting gang would."""

from dataclasses import replace

import pytest

from scheduler.core.gang import effects, events
from scheduler.core.gang.parts.reserved_capacity import Purpose
from tests.support.small_core import NAMES, core, gang, only


@pytest.mark.parametrize(("priority", "leaves"), [(0, True), (9, False)])
def test_a_less_important_gang_leaves_for_a_missing_pod(priority: int, leaves: bool) -> None:
    machine = core(preempt=True)
    train = gang("train", 3, 4, priority=5)
    machine.handle(events.GangSubmitted(train), 0)
    machine.handle(events.GangSubmitted(gang("other", 3, 4, priority=priority)), 1)
    node = machine.scoring.topology.nodes[machine.placed_gangs["train"].placement.grants[0].node].name
    machine.handle(events.NodeCordoned(node), 2)
    answer = machine.handle(events.GangChanged(train, (-1, 1, 2)), 3)
    assert any(isinstance(effect, effects.Refill) for effect in answer) is leaves
    assert ("other" in machine.placed_gangs) is not leaves and "train" in machine.placed_gangs
    machine.check_invariants()


@pytest.mark.parametrize(("priority", "leaves"), [(5, "later"), (9, "first")])
def test_two_gangs_that_lack_pods_do_not_wait_for_each_other(priority: int, leaves: str) -> None:
    machine = core()
    gangs = {"first": gang("first", 3, 4, priority=5), "later": gang("later", 3, 4, priority=priority)}
    for name, made in gangs.items():
        machine.handle(events.GangSubmitted(made), 0)
    for placed in list(machine.placed_gangs):
        node = machine.scoring.topology.nodes[placed.placement.grants[0].node].name
        machine.handle(events.NodeCordoned(node), 1)
    stays = next(name for name in gangs if name != leaves)
    answers = [machine.handle(events.GangChanged(gangs[name], (-1, 1, 2)), 2) for name in gangs]
    assert [effect.gang.name for effect in answers[1] if isinstance(effect, effects.Evict)] == [leaves]
    answer = machine.handle(events.GangChanged(gangs[stays], (-1, 1, 2)), 3)
    assert any(isinstance(effect, effects.Refill) for effect in answer)
    assert leaves in machine.queue.waiting
    machine.check_invariants()


@pytest.mark.parametrize("at_start", [False, True])
def test_a_gang_that_waits_in_place_leaves_for_no_other_that_lacks_pods(at_start: bool) -> None:
    machine = core()
    first, later = gang("first", 3, 4), gang("later", 3, 4)
    for made in (first, replace(later, waits_in_place=at_start)):
        machine.handle(events.GangSubmitted(made), 0)
    for placed in list(machine.placed_gangs):
        machine.handle(events.NodeCordoned(machine.scoring.topology.nodes[placed.placement.grants[0].node].name), 1)
    for made in (first, replace(later, waits_in_place=True), first):
        machine.handle(events.GangChanged(made, (-1, 1, 2)), 2)
    assert (
        set(machine.reservations.with_purpose(Purpose.MISSING_PODS)) == {"first", "later"}
        and "later" in machine.placed_gangs
    )
    machine.handle(events.GangChanged(later, (-1, 1, 2)), 3)
    assert "later" in machine.queue.waiting
    machine.check_invariants()


def test_a_gang_that_requires_a_level_which_the_fleet_lacks_waits_for_a_lost_pod() -> None:
    machine = core()
    machine.handle(events.GangSubmitted(gang("g", 2)), 0)
    for node in NAMES:
        machine.handle(events.NodeCordoned(node), 0)
    waits = only(machine.handle(events.GangChanged(gang("g", 2, required="row"), (0, -1)), 1), effects.Wait)
    assert waits.gang.name == "g" and "g" in machine.placed_gangs
    machine.check_invariants()
