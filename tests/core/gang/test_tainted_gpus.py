"""A GPU that failed without eviction stays with its gang, and fails when that is evicted: nobody else can count on it."""

import pytest

from scheduler.core.gang import effects, events
from scheduler.core.snapshot import snapshots
from tests.support.small_core import NAMES, core, gang


def full(**config):
    """Return a machine whose nodes each have one gang; the first is the cheapest victim, and has a tainted GPU."""
    machine = core(**config)
    for number in range(len(NAMES)):
        machine.handle(events.GangSubmitted(gang(f"g{number}", 1, 4, priority=min(number, 1))), 0)
    [row] = machine.placed_gangs["g0"].placement.nodes
    machine.handle(events.DeviceFailed(machine.scoring.topology.nodes[row].name, 0, evict=False), 1)
    return machine


@pytest.mark.parametrize(("gpus", "victim_is_tainted"), [(4, False), (3, True), (1, True)])
def test_a_victim_is_chosen_by_its_healthy_gpus(gpus, victim_is_tainted):
    machine = full(preempt=True)
    answer = machine.handle(events.GangSubmitted(gang("urgent", 1, gpus, priority=5)), 2)
    victims = [each.gang.name for each in answer if isinstance(each, effects.Evict)]
    assert "urgent" in machine.placed_gangs and (victims == ["g0"]) is victim_is_tainted
    machine.check_invariants()


def test_nobody_is_evicted_where_the_healthy_gpus_are_too_few():
    machine = full(preempt=True)
    answer = machine.handle(events.GangSubmitted(gang("urgent", 1, 4, priority=1)), 2)
    assert [type(each) for each in answer] == [effects.Wait]
    machine.check_invariants()


def test_no_gang_moves_away_from_a_tainted_gpu_that_another_one_needs():
    machine = core(defragment=True, move_after_s=0)
    for row, node in enumerate(machine.scoring.topology.nodes):
        machine.handle(events.Adopted(gang(f"g{row}", 1, 1), (snapshots.Grant(row, 0b1, snapshots.FULL, 1000),)), 0)
        machine.handle(events.DeviceFailed(node.name, 0, evict=False), 0)
    answer = machine.handle(events.GangSubmitted(gang("large", 1, 4)), 2)
    assert [type(each) for each in answer] == [effects.Wait]
    machine.check_invariants()
