"""How long a gang is expected to run, learned from gangs that have ended."""

from dataclasses import replace

import msgspec
import pytest
from hypothesis import given, strategies

from scheduler.core.forecast import past_gangs
from scheduler.core.gang import events
from scheduler.core.gang.parts import run_times
from scheduler.core.gang.queries import gang_times
from scheduler.core.model import gangs
from tests.support.small_core import core, gang


def training(number: int = 0, size: int = 1, **fields: object) -> gangs.Gang:
    return replace(gang(f"train-{number}", size, 4), **({"template": "Job/train", "tenant": "ml"} | fields))


def learned(*seconds: float, **fields: object) -> run_times.RunTimes:
    known = run_times.RunTimes()
    for number, ran_s in enumerate(seconds):
        known.record_run_time(training(number, **fields), ran_s)
    return known


def test_the_median_of_the_same_template_is_expected():
    known = learned(100, 3600, 120)
    known.record_run_time(training(template="Job/other"), 9)
    assert known.estimate_total_run_time_s(training(9)) == 120


def test_the_nearest_likes_speak():
    """Own template and size, own template, what is declared, own tenant and about the size, everybody."""
    known = learned(100)
    known.record_run_time(training(size=2), 200)
    known.record_run_time(training(template="Job/other", size=3), 300)
    known.record_run_time(training(tenant="web", template="Job/other", size=8), 800)
    assert known.estimate_total_run_time_s(training(expected_s=5.0)) == 100
    assert known.estimate_total_run_time_s(training(size=4)) == 200
    assert known.estimate_total_run_time_s(training(size=4, expected_s=5.0)) == 5, (
        "only runs of its size lengthen a declaration"
    )
    assert known.estimate_total_run_time_s(training(template="", size=4, expected_s=5.0)) == 5
    assert known.estimate_total_run_time_s(training(template="", size=3)) == 300
    assert known.estimate_total_run_time_s(training(template="Job/new", size=9)) == 800, (
        "nobody of its tenant was as large"
    )
    assert known.estimate_total_run_time_s(training(tenant="new", template="", size=32)) == 300, "nobody at all was"
    assert run_times.RunTimes().estimate_total_run_time_s(training()) is None


def test_the_queue_goes_by_the_mean_of_the_latest_runs():
    known = learned(10**6, *[60] * 14, 9060)
    assert (known.run_time_for_queue_order_s(training()), known.estimate_total_run_time_s(training())) == (660, 60)
    assert known.run_time_for_queue_order_s(training(expected_s=100.0)) == 100


@pytest.mark.parametrize(
    ("fields", "own_s"),
    [
        ({}, 100),
        ({"tenant": "new"}, 500),
        ({"size": 32}, 500),
        ({"template": "Pod/notebook"}, 0),
        ({"serves": True}, 0),
        ({"resident": True}, 0),
    ],
)
def test_a_new_name_is_queued_by_the_runs_of_its_tenant_and_then_of_everybody(fields, own_s):
    known = learned(100)
    known.record_run_time(training(tenant="web"), 900)
    assert known.run_time_for_queue_order_s(training(**{"template": "Job/new"} | fields)) == own_s


@pytest.mark.parametrize(("tests", "pods", "apart_s"), [(3, 1, 30), (3, 6, 30), (6, 1, 7200)])
def test_smoke_tests_do_not_overrule_a_declaration(tests: int, pods: int, apart_s: int):
    machine, past, days_s = core(mode="quick"), past_gangs.GangHistory(0.0), 3 * 86_400.0

    def handle(event: events.Event, now: float) -> None:
        past.record_decision(event, machine.handle(event, now), now)

    for number in range(tests):
        handle(events.GangSubmitted(gang(f"test-{number}", pods, template="Job/train")), number * apart_s)
        handle(events.GangFinished(f"test-{number}"), number * apart_s + 20)
    now, real = tests * apart_s, gang("first", 6, template="Job/train", expected_s=days_s)
    for each in (real, gang("hour", 6, expected_s=3600.0), replace(real, name="second")):
        handle(events.GangSubmitted(each), now)
    assert [entry.gang.name for entry in machine.queue.entries_in_order()] == ["hour", "second"]
    assert gang_times.estimate_all_end_times(machine) == [now + days_s]
    assert (
        machine.starvation_deadline_and_run_time(real, now)[1]
        >= gang_times.longest_known_run_time_s(machine, real)
        == days_s
    )
    assert (
        past.sample_run_times_s(real, 0.0) == []
        and machine.run_time_history.run_time_at_quantile_s(real, 0.0, 0.5) == days_s
    )


def test_understating_does_not_fit_a_gang_before_a_reservation():
    machine = core()
    machine.run_time_history = learned(7000, 7200, 9000)
    assert gang_times.longest_known_run_time_s(machine, training(expected_s=60.0)) == 9000


def test_who_has_outlived_the_others_runs_on():
    known = learned(100, 200, 300)
    assert known.estimate_total_run_time_s(training(), ran_s=150) == 300
    assert known.estimate_total_run_time_s(training(), ran_s=400) == 800


def test_old_runs_are_forgotten():
    known = learned(*[1000.0] * 50, *[10.0] * 8)
    assert known.estimate_total_run_time_s(training()) == 10
    for number in range(2 * run_times.KINDS):
        known.record_run_time(training(template=f"Job/{number}"), 5)
    assert len(known.export_history()) == run_times.KINDS


@given(
    strategies.lists(
        strategies.tuples(strategies.integers(0, 3), strategies.integers(1, 9), strategies.floats(0, 1e6)), max_size=60
    )
)
def test_another_leader_knows_the_same(runs: list[tuple[int, int, float]]):
    known = run_times.RunTimes()
    for template, size, ran_s in runs:
        known.record_run_time(training(size=size, template=f"Job/{template}"), ran_s)
    stored = msgspec.json.decode(msgspec.json.encode(known.export_history()), type=tuple[run_times.KnownRuns, ...])
    next_leader = core()
    next_leader.handle(events.RunTimesRestored(stored), 0)
    assert next_leader.run_time_history.export_history() == known.export_history()


def test_a_machine_learns_from_what_ran_to_its_end():
    machine = core(reservation_s=30)
    known = machine.run_time_history
    machine.handle(events.GangSubmitted(training(1)), 0)
    machine.handle(events.GangFinished("train-1"), 5)
    assert known.estimate_total_run_time_s(training()) is None, "nobody said that it ran"
    machine.handle(events.GangSubmitted(training(2)), 10)
    machine.handle(events.Bound("train-2"), 11)
    machine.handle(events.GangCancelled("train-2"), 12)
    assert known.estimate_total_run_time_s(training()) is None, "it was taken back"
    machine.handle(events.GangSubmitted(training(3)), 20)
    machine.handle(events.Bound("train-3"), 21)
    machine.handle(events.GangFinished("train-3"), 120)
    assert known.estimate_total_run_time_s(training()) == 100


def test_time_under_another_leader_and_on_other_devices_counts():
    machine = core()
    ran = training(1, 2)
    machine.handle(events.GangSubmitted(ran), 0)
    placement = machine.placed_gangs["train-1"].placement
    machine = core()
    machine.handle(events.Adopted(ran, placement.grants, ran_s=500), 1000)
    machine.handle(events.GangChanged(ran, (0, -1)), 1100)
    machine.handle(events.GangFinished("train-1"), 1200)
    assert machine.run_time_history.estimate_total_run_time_s(ran) == 700


def test_servers_and_other_work_say_nothing_of_each_other():
    known, server = learned(2), training(template="Pod/web", serves=True)
    assert known.estimate_total_run_time_s(server) is None
    known.record_run_time(server, 86_400)
    assert (known.estimate_total_run_time_s(server), known.estimate_total_run_time_s(training(template="Job/new"))) == (
        86_400,
        2,
    )


def test_a_few_runs_tell_nothing_without_a_declaration() -> None:
    assert not learned(20).has_reliable_estimate(training()) and not learned(20, 30).has_reliable_estimate(training())
    assert learned(20, 30, 25).has_reliable_estimate(training())
    assert learned().has_reliable_estimate(training(expected_s=3600.0)) and learned(3000).has_reliable_estimate(
        training(expected_s=3600.0)
    )
    assert learned(20).has_reliable_estimate(training(expected_s=3600.0))
