"""Nodes with a present or recent fault are used last, and no gang waits because of that."""

import pytest

from scheduler.core.gang import effects, events
from scheduler.core.gang.parts import node_faults
from tests.support.small_core import NAMES, core, gang, nodes_of, only


def repair(machine, node, now=0):
    machine.handle(events.NodeSignalsChanged(node, ("xid",)), now)
    machine.handle(events.NodeSignalsChanged(node, (), ("xid",)), now)


def start(machine, asked, now=100):
    return set(nodes_of(only(machine.handle(events.GangSubmitted(asked), now), effects.Start).placement, machine))


def test_a_repaired_node_is_used_last_until_it_is_forgotten():
    machine = core()
    [first] = start(machine.copy(), gang("a", 1))
    repair(machine, first)
    assert first not in start(machine.copy(), gang("a", 1)) | start(machine.copy(), gang("a", 5))
    assert first in start(machine.copy(), gang("a", 6))
    assert start(machine, gang("a", 1), node_faults.REPAIR_MEMORY_S) == {first}


@pytest.mark.parametrize("order", [NAMES, NAMES[::-1]])
def test_the_latest_repair_is_avoided_first(order):
    machine = core()
    for now, node in enumerate(order):
        repair(machine, node, now)
    assert start(machine, gang("a", 4)) == set(order[:4])


def test_a_present_fault_outweighs_a_repair():
    machine = core()
    repair(machine, NAMES[0])
    machine.handle(events.NodeSignalsChanged(NAMES[1], ("xid",)), 0)
    assert NAMES[1] not in start(machine, gang("a", 5))


@pytest.mark.parametrize(("expected_s", "takes_it"), [(0, True), (600, True), (7 * 86_400, False)])
def test_small_short_gangs_take_the_repaired_nodes_of_a_busy_cluster(expected_s, takes_it):
    machine = core()
    repair(machine, NAMES[0])
    assert NAMES[0] not in start(machine, gang("a", 4)) | start(machine, gang("b", 1, 3))
    assert (NAMES[0] in start(machine, gang("c", 1, 1, expected_s=expected_s))) == takes_it


def test_a_copy_has_its_own_faults():
    machine = core()
    machine.handle(events.NodeSignalsChanged(NAMES[0], ("xid",)), 0)
    repair(machine.copy(), NAMES[0])
    assert machine.faults.faulty_nodes(machine.scoring.topology) == {NAMES[0]} and not machine.faults.repaired_at
