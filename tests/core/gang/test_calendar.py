"""Advance reservations in the decision machine."""

import itertools
import math
from dataclasses import replace

import pytest
from hypothesis import given, strategies

from scheduler.controller.messages import calendar_states, refusal_messages, wording
from scheduler.core.forecast import capacities, queue_simulations
from scheduler.core.gang import events
from scheduler.core.gang.reservations import calendars
from scheduler.core.model import gangs
from scheduler.core.model.advance_reservations import AdvanceReservation, Booking
from scheduler.core.model.time_limits import TimeLimits
from tests.core.gang.time_model import Days, Eviction
from tests.support.small_core import NAMES, compiled, core, gang, gpus

INF = math.inf
R0, R1 = NAMES[:3], NAMES[3:]
SERVICE = AdvanceReservation("service", 1000, 2000, domains=("r0",), drain_s=500)
BLOCK = AdvanceReservation("block", 1000, 2000, "ml", gpus=8, level="rack")

WANTED = strategies.lists(
    strategies.tuples(
        strategies.sampled_from([0, 100, 300]),
        strategies.sampled_from([50, 250]),
        strategies.fixed_dictionaries(
            {
                "tenant": strategies.sampled_from(["", "a", "b"]),
                "domains": strategies.sampled_from([(), ("r0",), ("r0n1", "r1n0")]),
                "gpus": strategies.sampled_from([0, 4, 10]),
                "level": strategies.sampled_from(["", "rack"]),
                "drain_s": strategies.sampled_from([0, 120]),
            }
        ),
    ),
    min_size=1,
    max_size=3,
)
GANGS = strategies.lists(
    strategies.tuples(
        strategies.integers(0, 80),
        strategies.sampled_from([30, 200, 600]),
        strategies.fixed_dictionaries(
            {
                "pods": strategies.sampled_from([1, 3, 6]),
                "priority": strategies.integers(0, 1),
                "tenant": strategies.sampled_from("ab"),
                "preemptible": strategies.booleans(),
                "expected_s": strategies.sampled_from([0, 40, 500]),
            }
        ),
    ),
    min_size=1,
    max_size=4,
)


def nodes(days, name):
    booking = days.machine.calendar.entries[name].booking
    return booking and booking.nodes


def refusal(days, name):
    cause = days.machine.calendar.entries[name].refusal
    return wording.describe([cause]) if cause else ""


@given(GANGS, WANTED, GANGS, strategies.sampled_from(["fifo", "skip", "easy", "quick"]), strategies.booleans())
def test_a_reservation_is_free_at_its_start(before, wanted, after, mode, evicts):
    days = Days(core(mode=mode, preempt=evicts, defragment=evicts, move_after_s=0.0))
    numbers, booked_at = itertools.count(), INF
    for arrivals in (before, after):
        for after_s, lasts_s, fields in arrivals:
            days.until(days.now + after_s)
            days.submit(gang(f"g{next(numbers)}", **fields), lasts_s)
        if booked_at == INF:
            booked_at, first = days.now, len(days.runs)
            times = [(booked_at + in_s, booked_at + in_s + for_s) for in_s, for_s, _ in wanted]
            days.book(*(AdvanceReservation(f"r{n}", *times[n], **wanted[n][2]) for n in range(len(wanted))))
            booked = {name: each for name, each in days.machine.calendar.entries.items() if each.booking}
    days.until(INF)
    assert not days.running and not days.waiting
    for one, other in itertools.combinations((each.booking for each in booked.values()), 2):
        if (one.tenant or other.tenant) and one.start < other.end and other.start < one.end:
            assert set(one.nodes).isdisjoint(other.nodes)
    for name, entry in booked.items():
        booking = entry.booking
        assert 4 * len(booking.nodes) >= entry.wanted.gpus
        assert not (entry.wanted.level and entry.wanted.gpus) or len({node[:2] for node in booking.nodes}) == 1
        for turn, run in enumerate(days.runs):
            if run.gang.tenant == booking.tenant or run.nodes.isdisjoint(booking.nodes):
                continue
            assert run.start >= booking.end or run.end <= booking.start
            if turn >= first and run.start < booking.end:
                assert run.start + run.gang.expected_s <= booking.start


@pytest.mark.parametrize(
    ("at", "fields", "starts"),
    [
        (0, {}, 0),
        (600, {}, 2000),
        (600, {"expected_s": 400}, 600),
        (600, {"time_limit_s": 400}, 600),
        (0, {"expected_s": 1001}, 2000),
        (0, {"time_limit_s": 5000}, 0),
        (1500, {"expected_s": 1}, 2000),
    ],
    ids=["unknown, far off", "unknown, draining", "declared", "limited", "too long", "a long limit", "started"],
)
def test_gangs_that_should_end_in_time_use_the_nodes(at, fields, starts):
    days = Days(core())
    days.book(SERVICE)
    days.until(at)
    days.submit(gang("all", 6, **fields), 300)
    days.until(INF)
    assert days.history() == [("all", starts, starts + 300, None)]


def test_a_short_gang_does_not_wait_behind_a_long_one_of_its_shape():
    days = Days(core())
    days.book(SERVICE)
    days.submit(gang("long", 6, expected_s=5000))
    days.submit(gang("short", 6, expected_s=50))
    assert list(days.running) == ["short"]


@pytest.mark.parametrize("mode", ["skip", "quick"])
def test_a_gang_that_waits_for_a_reservation_lets_no_other_one_starve(mode):
    days = Days(core(mode=mode, patience_s=10))
    days.submit(gang("small", 1, within="b0/r1"), 5000)
    days.submit(gang("all", 6, expected_s=9000))
    days.submit(gang("rack", 3, expected_s=9000, within="b0/r1"))
    days.until(100)
    days.send(events.QueueAged())
    assert days.machine.reservations.of_starving_gangs[0].owner.name == "all"
    days.book(SERVICE)
    assert days.machine.reservations.of_starving_gangs[0].owner.name == "rack"


def test_the_runs_of_a_template_stand_for_a_declaration():
    days = Days(core())
    for number in range(3):
        days.submit(gang(f"nightly-{number}", 6, template="nightly"), 200)
    days.book(SERVICE)
    days.until(700)
    days.submit(gang("new", 6, template="other"))
    days.submit(gang("nightly-3", 6, template="nightly"))
    assert list(days.running) == ["nightly-3"]


def test_cause_and_forecasts_know_the_end():
    days = Days(core())
    days.book(SERVICE)
    days.until(1200)
    assert capacities.forecast_capacity_for_copies(days.machine, gang("one", 1), 10).now == 3
    assert capacities.forecast_capacity_for_copies(days.machine.copy(1200), gang("four", 4), 10).wait_s == 800
    days.submit(gang("all", 6))
    text = refusal_messages.text(days.machine.wait_reason("all"))
    assert "Reservation service holds 3 nodes for maintenance until 1970-01-01T00:33:20Z" in text
    assert list(queue_simulations.QueueSimulation(days.machine.copy(), lambda *_: 60).simulate_gang_starts()) == [
        (2000, "all")
    ]


def test_a_protected_gang_is_evicted_once_it_may_be():
    days = Days(core(limits=TimeLimits(min_runtime_s=1100)))
    days.submit(gang("all", 6))
    days.send(events.BudgetsChanged("all", 1))
    days.book(SERVICE)
    days.until(1050)
    assert calendars.reason_gang_cannot_be_evicted(days.machine, days.machine.placed_gangs["all"]) == "MinRuntime"
    days.until(2500)
    assert days.history() == [("all", 0, 1100, Eviction.RESERVED), ("all", 2000, INF, None)]


@pytest.mark.parametrize("order", [("service", "job"), ("job", "service")])
def test_a_booking_takes_the_nodes_of_jobs_before_those_of_services(order):
    days = Days(core())
    for name in order:
        days.submit(gang(name, 3, required="rack", serves=name == "service"))
    days.book(BLOCK)
    assert set(nodes(days, "block")) <= days.running["job"].nodes


@pytest.mark.parametrize("turn", range(6))
@pytest.mark.parametrize("count", range(1, 7))
def test_a_booking_takes_the_nodes_that_cost_least_and_warns_of_the_others(turn, count):
    replica, overrunning, notebook = {"serves": True}, {"expected_s": 1.0}, {"preemptible": False}
    by_cost = [[], [overrunning] * 3, [replica], [replica] * 2, [replica, notebook], [overrunning]]
    order, days = [*NAMES[turn:], *NAMES[:turn]], Days(core())
    days.send(events.Occupied("pod/other", order[-1], gpus(1)))
    for node, occupants in zip(order, by_cost, strict=True):
        for number, fields in enumerate(occupants):
            days.submit(gangs.with_excluded_domains(gang(f"{node}-{number}", 1, 1, **fields), set(NAMES) - {node}))
    days.until(60)
    days.book(replace(BLOCK, gpus=4 * count, level=""))
    [state] = calendar_states.every(days.machine, days.now)
    assert set(state.nodes) == set(order[:count])
    assert {node for node in NAMES if node in state.message} == set(order[2:count])
    assert ("will not be evicted" in state.message) == (count == 6)


def test_a_tenant_gets_its_nodes_first_and_idle_ones_are_chosen():
    days = Days(core())
    days.submit(gang("stays", 2, required="rack", preemptible=False))
    days.book(BLOCK)
    assert days.running["stays"].nodes.isdisjoint(nodes(days, "block"))
    days.until(1000)
    days.submit(gang("own", 1, tenant="ml"))
    assert days.running["own"].nodes < set(nodes(days, "block"))


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        ({"gpus": 16}, "no rack has more than 12 of the 16 GPUs"),
        (
            {"gpus": 16, "level": ""},
            "only 12 of the 16 GPUs on matching schedulable nodes outside Reservation service",
        ),
        ({"gpus": 0}, "Reservation service already holds some of the nodes at that time"),
        ({"domains": ("r9",)}, "no node or domain r9"),
        ({"level": "row"}, "no level row"),
        ({"gpu_model": "B200"}, "no node with GPUs matches"),
    ],
)
def test_a_reservation_is_refused_with_the_reason(fields, words):
    days = Days(core())
    days.book(SERVICE, replace(BLOCK, **fields))
    assert words in refusal(days, "block") and not nodes(days, "block")


def test_a_refused_edit_leaves_the_booking_and_a_deletion_frees_it():
    days, early = Days(core()), replace(BLOCK, start=500, end=900, gpus=24, level="")
    days.book(early, SERVICE)
    days.book(replace(early, end=1500), SERVICE)
    assert days.machine.calendar.entries["block"].booking.end == 900 and refusal(days, "block")
    days.book(replace(early, end=1500))
    assert days.machine.calendar.entries["block"].booking.end == 1500 and not refusal(days, "block")
    days.until(600)
    days.submit(gang("other", 1))
    days.book()
    assert days.history() == [("other", 600, INF, None)]


def test_recorded_nodes_survive_a_restart_and_lost_ones_are_replaced():
    days = Days(core())
    days.book(replace(BLOCK, recorded=Booking(1000, 2000, "ml", R1[1:])))
    assert nodes(days, "block") == R1[1:]
    days.until(1000)
    days.send(events.TopologyChanged(compiled(NAMES[:-1])))
    assert nodes(days, "block") == R1[:2]
    days.send(events.NodeCordoned(R1[0]))
    assert nodes(days, "block") == R1[:2] and "only 4 of the 8 GPUs" in refusal(days, "block")
    days.send(events.NodeUncordoned(R1[0]))
    assert not refusal(days, "block")


def test_after_the_start_a_lost_node_is_replaced_only_by_an_idle_one():
    days = Days(core())
    days.book(replace(BLOCK, recorded=Booking(1000, 2000, "ml", R1[1:])))
    days.until(1000)
    days.submit(gang("bystander", 4), 300)
    days.submit(gang("next", 4), 300)
    days.send(events.NodeCordoned(R1[1]))
    days.until(1200)
    assert list(days.running) == ["bystander"] and "only 4 of the 8 GPUs" in refusal(days, "block")
    days.until(1400)
    assert nodes(days, "block") == (R1[0], R1[2]) and not refusal(days, "block")
    assert days.history() == [("bystander", 1000, 1300, None)]


def test_a_new_leader_replaces_no_node_before_it_knows_what_runs():
    days = Days(core(), now=1500)
    days.send(events.NodeCordoned(R1[1]))
    days.book(replace(BLOCK, recorded=Booking(1000, 2000, "ml", R1[1:])))
    assert nodes(days, "block") == R1[1:]


def test_maintenance_keeps_the_nodes_that_are_cordoned_for_it():
    days = Days(core())
    days.book(replace(BLOCK, tenant=""))
    booked = nodes(days, "block")
    days.until(1000)
    days.send(events.NodeCordoned(booked[0]))
    assert nodes(days, "block") == booked and not refusal(days, "block")


def test_no_move_to_reserved_nodes_is_offered():
    days = Days(core(offers=("defragment",), move_after_s=0.0))
    days.send(events.NodeCordoned(R1[0]))
    days.send(events.NodeCordoned(R1[1]))
    days.send(events.NodeCordoned(R1[2]))
    days.submit(gang("small", 1, movable=True))
    days.send(events.NodeUncordoned(R1[0]))
    days.submit(gang("rack", 3, required="rack"))
    days.until(1000)
    assert days.machine.propose_evictions_to_start_gang("rack", 1000).moves
    days.book(replace(SERVICE, domains=("r1",)))
    assert days.machine.propose_evictions_to_start_gang("rack", 1000) is None


def test_a_gang_loses_the_last_node_while_others_are_booked():
    machine = core()
    machine.handle(events.CalendarChanged((SERVICE,), 0.0), 0)
    machine.handle(events.GangSubmitted(gang("wide", 3)), 600)
    machine.handle(events.TopologyChanged(compiled(NAMES[:-1])), 601)
    machine.check_invariants()
    assert set(R1[:-1]) <= set(machine.capacity.node_names_of(machine.placed_gangs["wide"].placement.grants))
