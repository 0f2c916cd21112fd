"""A free node is lent while an owner waits for covered jobs to end, because the owner can reclaim it then."""

import pytest

from scheduler.core.gang import effects, events
from tests.core.gang import time_model
from tests.core.gang.small_sites import evicted, machine, run_on, submit
from tests.core.gang.tenants.teams import quota, tenant
from tests.support.small_core import core, gang

HOUR = 3600


@pytest.mark.regression
def test_the_covered_jobs_of_a_tenant_that_borrows_do_not_count_as_reclaimable():
    quotas = {"owner": 8, "a": 4, "web": 3, "guest": 0}
    core = machine(3, preempt=True, patience_s=0.0, tenants=tuple(tenant(name, quota(n)) for name, n in quotas.items()))
    run_on(core, 1, gang("covered", 1, tenant="a"))
    run_on(core, 2, gang("fixed", 1, 3, tenant="web"))
    run_on(core, 2, gang("borrows", 1, 1, tenant="a"), first_gpu=3, now=1)
    assert submit(core, gang("large", 2, tenant="owner"), 10) == []
    submit(core, gang("lent", 1, tenant="guest"), 20)
    assert "lent" in core.placed_gangs
    assert evicted(core.handle(events.GangFinished("covered"), 3000)) == [("lent", effects.Eviction.RECLAIMED)]
    assert "large" in core.placed_gangs


@pytest.mark.regression
def test_an_owner_withholds_no_nodes_that_are_reserved_against_it():
    days = time_model.AgingDays(core(tenants=(tenant("a", quota(4)), tenant("b", quota(20)))))
    days.job("covered", 5, 20 * HOUR, tenant="b")
    days.job("starving", 6, 60.0, tenant="a", priority=1)
    days.until(HOUR)
    days.job("owner", 1, 100 * HOUR, tenant="a")
    days.job("short", 1, 600.0, tenant="guest", notice_s=60)
    assert days.reserved_for() == "starving" and days.waiting == {"starving", "owner"}
