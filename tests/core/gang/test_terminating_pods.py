"""Pods that end one by one give the waiting gangs what they get if all end at once."""

import random

import pytest

from scheduler.core.gang import decision_machine, events
from scheduler.core.gang.parts import expected_terminations
from scheduler.core.model import gangs
from scheduler.core.placement import scorings
from scheduler.inputs import policies
from tests.core.gang.tenants import teams
from tests.core.placement import fleets
from tests.support import installed
from tests.support.small_core import gang

NODES = {f"{rack}{number}": ("block", rack) for rack in "abcd" for number in range(4)}
SCORING = scorings.compile_scoring(
    policies.load("muster"), fleets.fleet(NODES, {name: fleets.machine(name, 8, 128) for name in NODES})
)
TENANTS = (teams.tenant("default", teams.quota(64)), teams.tenant("web", teams.quota(64)))


def crowded(sizes, **settings):
    machine = decision_machine.Machine(SCORING, installed.queue(**settings))
    machine.handle(events.GangSubmitted(gang("large", 16, 8)), 0)
    for number, pods in enumerate(sizes):
        machine.handle(events.GangSubmitted(gang(f"g{number}", pods, 8, expected_s=3600.0 - 60 * number)), 1 + number)
    return machine


def complete(machine, ranks, now, gap_s=0.2):
    """Let pods of the large gang succeed, and return the time after the last."""
    left = list(range(16))
    for rank in ranks:
        now, stays = now + gap_s, tuple(index for index, each in enumerate(left) if each != rank)
        left.remove(rank)
        rest = (
            events.GangChanged(gangs.truncate_to_first_pods(machine.placed_gangs["large"].gang, len(left)), stays)
            if left
            else None
        )
        machine.handle(rest or events.GangFinished("large"), now)
        machine.check_invariants()
    return now


def terminate(machine, ranks, now):
    grants = machine.placed_gangs["large"].placement.grants
    for rank, grant in enumerate(grants):
        machine.handle(events.Occupied(f"pod/{rank}", SCORING.topology.nodes[grant.node].name, grant), now)
        machine.handle(events.Ending(f"pod/{rank}"), now)
    machine.handle(events.GangCancelled("large"), now)
    for turn, rank in enumerate(ranks):
        machine.handle(events.Vacated(f"pod/{rank}"), now + 0.2 * turn)
        machine.check_invariants()


def racks(machine):
    nodes = {each.gang.name: machine.capacity.node_names_of(each.placement.grants) for each in machine.placed_gangs}
    return {name: len({node[0] for node in own}) for name, own in nodes.items() if name != "large"}


@pytest.mark.parametrize("end", [complete, terminate])
@pytest.mark.parametrize("seed", range(20, 40))
def test_the_same_gangs_start_on_no_more_racks(seed, end):
    dice = random.Random(seed)
    sizes = dice.choices([1, 1, 2, 3, 4, 4, 4, 8, 16], k=dice.randint(1, 6))
    settings = {"mode": dice.choice(["quick", "skip", "easy", "fifo"]), "tenants": dice.choice([(), TENANTS])}
    at_once, in_turn = crowded(sizes, **settings), crowded(sizes, **settings)
    at_once.handle(events.GangFinished("large"), 100)
    end(in_turn, dice.sample(range(16), 16), 100)
    wanted, got = racks(at_once), racks(in_turn)
    assert got.keys() == wanted.keys() and all(got[name] <= wanted[name] for name in got), (sizes, settings)


def test_pods_that_keep_ending_delay_a_start_only_once():
    machine = crowded([2])
    now = complete(machine, [0, 4], 100, gap_s=20)
    assert not racks(machine)
    machine.handle(
        events.GangChanged(gangs.truncate_to_first_pods(machine.placed_gangs["large"].gang, 13), tuple(range(13))),
        now + 20,
    )
    machine.handle(events.Tick(), machine.next_timer_at() - 1)
    assert not racks(machine) and machine.next_timer_at() <= now + expected_terminations.WAIT_S
    machine.handle(events.Tick(), now + expected_terminations.WAIT_S)
    assert racks(machine) == {"g0": 2}


def test_a_wait_that_has_succeeded_does_not_shorten_the_next():
    machine = crowded([4, 4])
    now = complete(machine, [0, 4, 8, 12, 1, 2, 3], 100)
    assert racks(machine) == {"g1": 1}
    for left, at in ((8, now + 20), (7, now + 40)):
        machine.handle(
            events.GangChanged(
                gangs.truncate_to_first_pods(machine.placed_gangs["large"].gang, left), tuple(range(left))
            ),
            at,
        )
    assert racks(machine) == {"g1": 1}


def test_the_wait_counts_from_when_the_gang_fits():
    machine = crowded([4], preempt=True)
    complete(machine, [0], 100)
    for left, at in ((14, 125), (13, 126), (12, 127)):
        stays = tuple(each for each in range(left + 1) if each != 3 * (15 - left))
        machine.handle(
            events.GangChanged(gangs.truncate_to_first_pods(machine.placed_gangs["large"].gang, left), stays), at
        )
    machine.handle(events.Tick(), 150)
    assert not racks(machine) and machine.snapshot.free_gpu_count == 32


def test_nobody_is_evicted_while_a_gang_ends():
    machine = crowded([], preempt=True)
    now = complete(machine, [0], 100)
    machine.handle(events.GangSubmitted(gang("urgent", 4, 8, priority=1)), now)
    assert "large" in machine.placed_gangs and not racks(machine)
    machine.handle(events.Tick(), machine.next_timer_at())
    assert machine.now <= now + expected_terminations.WAIT_S and racks(machine) == {"urgent": 1}
