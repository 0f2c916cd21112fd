"""A gang whose priority an override has raised is treated as if it had that PriorityClass."""

import random
from dataclasses import replace

import pytest

from scheduler.core.gang import events
from scheduler.core.model import gangs
from tests.core.gang import time_model
from tests.core.gang.tenants.teams import quota, tenant
from tests.support import small_core

HOUR = 3600
RAISED = {"priority": 1000, "own_priority": 0}
TENANTS = {
    "no quotas": (),
    "borrowing": (tenant("a", quota(8)), tenant("b", quota(16))),
    "own ceiling": (tenant("a", quota(20, borrow=0)), tenant("b", quota(4))),
    "lending limit": (tenant("a", quota(12)), tenant("b", quota(12, lend=8))),
}


def decisions(seed, tenants, preempt, raise_priority):
    """Play random jobs, of which `raise_priority` changes some, and return the effects of each event."""
    dice, now, found = random.Random(seed), 0.0, []
    machine = small_core.core(mode="quick", preempt=preempt, tenants=tenants)
    for number in range(40):
        now += dice.choice((60, 600, 2 * HOUR))
        shape = dice.choice([(1, 1), (1, 2), (1, 4), (2, 4), (4, 4)])
        gang = small_core.gang(f"g{number}", *shape, tenant=dice.choice("ab"), expected_s=dice.choice((0, HOUR)))
        event = events.GangSubmitted(raise_priority(gang) if dice.random() < 0.25 else gang)
        if machine.placed_gangs and dice.random() < 0.3:
            event = events.GangFinished(dice.choice(sorted(each.gang.name for each in machine.placed_gangs)))
        found.append([(type(each).__name__, each.gang.name) for each in machine.handle(event, now)])
    return found


@pytest.mark.parametrize("tenants", TENANTS.values(), ids=TENANTS)
@pytest.mark.parametrize("preempt", [True, False])
@pytest.mark.parametrize("seed", range(2))
def test_an_override_leads_to_the_same_decisions_as_a_priority_class(tenants, preempt, seed):
    by_override = decisions(seed, tenants, preempt, lambda gang: gangs.with_priority_override(gang, 1000))
    assert by_override == decisions(seed, tenants, preempt, lambda gang: replace(gang, priority=1000, pod_priority=0))


@pytest.mark.regression
def test_a_raised_job_starts_at_once_and_keeps_no_node_idle_for_a_short_job():
    days = time_model.AgingDays(small_core.core(mode="quick", preempt=True, tenants=(tenant("a", quota(24)),)))
    for number, hours in enumerate((1, 4, 4, 5, 5)):
        days.job(f"train-{number}", 1, hours * HOUR, tenant="a")
    days.until(600)
    days.job("raised", 4, HOUR, tenant="a", **RAISED)
    days.until(1.5 * HOUR)
    days.job("smoke", 1, 300, tenant="a")
    days.until(6 * HOUR)
    assert days.start("raised") == 600
    assert days.start("smoke") == 1.5 * HOUR
