"""Each node pool has its own reservation for a starving gang."""

import math
from types import SimpleNamespace

import msgspec
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from scheduler.controller.messages import reservation_advice, unavailable_nodes
from scheduler.core.forecast import queue_simulations
from scheduler.core.gang import decision_machine, events
from scheduler.core.gang.reservations import idle_budget, reserved_nodes
from scheduler.core.model.causes import Cause
from scheduler.programs.service.replica import debt_records
from tests.core.gang.small_sites import job_on_model
from tests.core.gang.tenants import teams
from tests.core.gang.tenants.teams import B200, L40S
from tests.core.gang.time_model import AgingDays
from tests.support import installed, small_core

pytestmark = pytest.mark.regression

HOUR = 3600.0
ANY = ""


class Pools(AgingDays):
    def add(self, name, model, pods, hours, gpus=4, **fields):
        self.submit(job_on_model(name, model, pods, hours, gpus, **fields), hours * HOUR)

    def causes(self, name, source):
        return list(source(SimpleNamespace(machine=self.machine, refusal=self.machine.wait_reason(name), epoch_s=0.0)))


def pools(l40s=2, b200=2, **config):
    config = installed.queue(**{"patience_s": HOUR, **config})
    return Pools(decision_machine.Machine(teams.cluster(l40s, b200), config))


def both_wait(**config):
    """One node of each pool is in use, until hour 100 and hour 10. The gangs starve from hours 1 and 3."""
    days = pools(**config)
    days.add("b-runs", B200, 1, 100)
    days.add("l-runs", L40S, 1, 10)
    days.add("b", B200, 2, 1)
    days.until(2 * HOUR)
    days.add("l", L40S, 2, 1)
    return days


@pytest.mark.parametrize("other_pool_starves", [False, True])
def test_a_starving_gang_does_not_depend_on_another_pool(other_pool_starves):
    days = pools(4, 4, patience_s=0.0)
    days.add("six-days", B200, 3, 144)
    if other_pool_starves:
        days.add("waits-for-b200", B200, 4, 1)
    for hour in range(30):
        days.add(f"small-{hour}", L40S, 1, 2.5)
        if hour == 2:
            days.add("large", L40S, 4, 1)
        days.until((hour + 1) * HOUR)
    assert days.start("large") == 27.5 * HOUR


JOBS = st.tuples(
    st.integers(1, 90),  # minutes since the last one
    st.sampled_from([L40S, B200]),
    st.sampled_from([(1, 1), (1, 4), (2, 4), (3, 4)]),
    st.sampled_from([0.7, 3.1, 7.3]),  # hours
    st.sampled_from([0.1, 1, 2]),  # the share of them that it declares
    st.integers(0, 1),  # priority
)
STARVING = [(40, model, (pods, 4), 7.3, 1, 0) for pods in (1, 3, 1) for model in (L40S, B200)]


@settings(max_examples=settings().max_examples // 10)
@given(st.lists(JOBS, min_size=10, max_size=18), st.sampled_from(["quick", "skip"]), st.sampled_from([1, 6]))
@example(STARVING, "quick", 1)
def test_disjoint_pools_decide_as_separate_clusters(jobs, mode, patience_h):
    def runs(l40s, b200):
        days = pools(l40s, b200, mode=mode, patience_s=patience_h * HOUR, reservation_idle_percent=20.0)
        for number, (minutes, model, (pods, gpus), hours, declared, priority) in enumerate(jobs):
            days.until(days.now + 60 * minutes + math.pi)
            if l40s if model == L40S else b200:
                fields = {"expected_s": hours * declared * HOUR, "priority": priority, "tenant": model}
                days.add(f"job-{number}", model, pods, hours, gpus, **fields)
        days.until(165 * HOUR)
        return {run.gang.name: (round(run.start, 2), run.nodes) for run in days.runs}

    together = runs(3, 3)
    assert len(together) == len(jobs) and together == runs(3, 0) | runs(0, 3)


@pytest.mark.parametrize("mode", ["quick", "skip"])
def test_a_gang_that_needs_both_pools_is_not_overtaken_for_ever(mode):
    """The pools' reservations end in turns, so there is always one that blocks `wide`."""
    days = pools(mode=mode)
    days.add("l-runs", L40S, 2, 3)
    days.add("b-runs", B200, 2, 5)
    days.add("l", L40S, 2, 4)
    days.add("wide", ANY, 4, 1)
    for number in range(10):
        days.add(f"later-{number}", (B200, L40S)[number % 2], 2, 4)
    days.until(2 * HOUR)
    assert days.reserved_for() == "l later-0"
    days.until(30 * HOUR)
    assert days.start("wide") == 9 * HOUR


def test_a_later_reservation_does_not_end_that_of_a_gang_which_can_use_both_pools():
    def cluster(drains=()):
        days = pools(patience_s=0.0)
        days.send(events.DrainsRestored(drains))
        days.add("l-runs", L40S, 2, 50)
        days.add("b-runs", B200, 2, 60)
        days.add("b", B200, 2, 1)
        days.add("either", ANY, 2, 0.5)
        days.until(30 * HOUR)
        days.send(events.QueueAged())
        return days

    days = cluster()
    assert days.reserved_for() == "b either" and reserved_nodes.are_node_reservations_up_to_date(days.machine, days.now)
    assert cluster(idle_budget.idle_time_records_as_of(days.machine, days.now)).reserved_for() == "b either"


def test_gangs_that_are_confined_to_different_racks_each_get_a_reservation():
    days = AgingDays(small_core.core(mode="quick", patience_s=10.0))
    days.job("runs", 6, HOUR)
    for name, rack in ("first", "b0/r0"), ("second", "b0/r0"), ("third", "b0/r1"):
        days.job(name, 1, HOUR, within=rack)
    days.until(20)
    assert days.reserved_for() == "first third"


@pytest.mark.parametrize("blocker", ["service", "missing node"])
def test_a_pool_without_a_prospect_loses_only_its_own_reservation(blocker):
    days = both_wait()
    days.until(4 * HOUR)
    assert days.reserved_for() == "b l"
    if blocker == "service":
        days.add("chat", B200, 1, math.inf, serves=True, priority=1, expected_s=0.0)
    else:
        days.send(events.NodeCordoned("b1"))
        days.send(events.QueueAged())
    assert days.reserved_for() == "l"


def test_a_status_names_the_reservations_of_the_nodes_that_the_gang_can_use():
    days = both_wait()
    days.until(4 * HOUR)
    for name, model in ("on-b", B200), ("on-l", L40S), ("anywhere", ANY):
        days.add(name, model, 1, 150)
    for name, owners in {"b": "", "l": "", "on-b": "b", "on-l": "l", "anywhere": "bl"}.items():
        expected = [Cause.from_facts("ReservedForGang", gang=each, nodes=(f"{each}0", f"{each}1")) for each in owners]
        assert days.causes(name, unavailable_nodes.reserved) == expected


def test_a_forecast_foresees_a_second_pools_reservation_and_its_debt():
    days = both_wait()
    coming = [
        (hour * HOUR, job_on_model(name, L40S, pods, 5))
        for hour, name, pods in [(12, "runs", 1), (13, "next", 2), (15, "last", 1)]
    ]
    future = queue_simulations.QueueSimulation(days.machine.copy(), lambda each, _: each.expected_s, iter(coming))
    for time, each in coming:
        days.until(time)
        days.submit(each, each.expected_s)
    days.until(120 * HOUR)
    assert days.start("last") == 15 * HOUR
    assert list(future.simulate_gang_starts()) == [(run.start, run.gang.name) for run in days.runs[2:]]


def test_a_debt_that_release_0_4_0_stored_postpones_only_its_own_pool():
    stored = b'[{"number":99,"nodes":["l0"],"gpus":8,"backfill_until":null,"debt_gpu_s":7200.0,"at":0.0,"tenant":""}]'
    days = both_wait()
    days.send(events.DrainsRestored(msgspec.json.decode(stored, type=debt_records.Drains)))
    days.until(4 * HOUR)
    assert days.reserved_for() == "b"
    assert days.causes("l", reservation_advice.not_reserved) == [
        Cause.from_facts("ReservationDebt", until=5 * HOUR, percent=5)
    ]
    days.until(5 * HOUR)
    assert days.reserved_for() == "b l"
