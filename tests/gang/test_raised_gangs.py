"""A gang whose priority an override has raised goes ahead of lower priorities, although it cannot preempt them."""

import random

import pytest

from tests.gang import time_model
from tests.gang.tenants.teams import quota, tenant
from tests.support import small_core

HOUR = 3600
RAISED = {"priority": 1000, "own_priority": 0}


@pytest.mark.parametrize(
    "tenants",
    [(), (tenant("a", quota(8)),), (tenant("a", quota(20, borrow=0)),), (tenant("b", quota(4, lend=0)),)],
    ids=["no quotas", "borrowing", "own ceiling", "lending limit"],
)
@pytest.mark.parametrize("pods", [1, 2, 4])
@pytest.mark.parametrize("declared", [{}, {"expected_s": 0}, {"expected_s": 9 * HOUR}], ids=["true", "none", "wrong"])
def test_it_starts_as_soon_as_enough_jobs_have_ended(tenants, pods, declared):
    rng, days = random.Random(pods), time_model.AgingDays(small_core.core(mode="quick", preempt=True, tenants=tenants))
    for number in range(16):
        days.job(f"job-{number}", 1, rng.uniform(1, 4) * HOUR, tenant="a", **declared)
    ends = sorted(days.lasts_s[name] for name in days.running)
    days.job("raised", pods, 6 * HOUR, tenant="a", **RAISED)
    days.until(5 * HOUR)
    assert days.start("raised") == ends[pods - 1]
    assert not any(run.eviction for run in days.runs)


def test_it_gets_what_the_victim_of_a_lower_priority_leaves_over():
    tenants = tenant("a", quota(4)), tenant("b", quota(20))
    days = time_model.AgingDays(small_core.core(mode="quick", preempt=True, tenants=tenants))
    days.job("covered", 4, HOUR, gpus=3, tenant="b")
    days.job("loan", 2, 9 * HOUR, tenant="a", notice_s=60)
    days.job("later", 1, 5 * HOUR, tenant="a")
    days.job("raised", 1, 5 * HOUR, tenant="a", **RAISED)
    days.job("owner", 1, 5 * HOUR, tenant="b")
    days.until(600)
    assert days.running.keys() == {"covered", "owner", "raised"}


def takes_what_is_left_over(**ahead):
    """Return who gets the node that a victim leaves over. The gangs `ahead` of its preemptor cannot preempt."""
    days = time_model.AgingDays(small_core.core(mode="skip", preempt=True))
    days.job("fixed", 3, HOUR, priority=5000)
    days.job("second victim", 1, 9 * HOUR, priority=5, notice_s=60)
    days.job("victim", 2, 9 * HOUR, notice_s=60)
    days.until(300)
    for name, (pods, fields) in ahead.items():
        days.job(name, pods, HOUR, **fields)
    days.job("preemptor", 1, HOUR, priority=10)
    days.job("behind", 2, HOUR, priority=10)
    days.until(600)
    return days.running.keys() - {"fixed", "preemptor", "second victim"}


def test_an_override_that_cannot_use_what_is_left_over_does_not_change_who_gets_it():
    other = 1, {"priority": 20, "preempts": False}
    assert takes_what_is_left_over(other=other, raised=(6, RAISED)) == takes_what_is_left_over(other=other)


def test_it_does_not_take_what_is_left_over_from_a_higher_priority():
    higher = 1, {"priority": 2000, "preempts": False}
    assert takes_what_is_left_over(higher=higher, raised=(1, RAISED)) == {"higher"}
