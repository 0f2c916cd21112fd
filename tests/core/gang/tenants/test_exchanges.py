"""An owner reclaims whole nodes from a stream of small jobs, and their tenant loses no more than it has borrowed."""

import random
from collections import Counter

import pytest

from scheduler.core.gang import effects, events
from tests.core.gang import time_model
from tests.core.gang.tenants.teams import quota, tenant
from tests.support import small_core

HOUR = 3600
NODE_GPUS = 4


def cluster(*tenants, **settings):
    return time_model.AgingDays(small_core.core(**{"mode": "quick", "preempt": True, **settings}, tenants=tenants))


def fill(days, rows, **fields):
    """Start jobs of one GPU column by column, so that every node gets some of the oldest. A letter names a tenant."""
    for column in range(NODE_GPUS):
        for node, row in zip(small_core.NAMES, rows.split(), strict=True):
            if row[column] != ".":
                own = {"tenant": row[column].lower(), "within": node} | (fields if row[column].isupper() else {})
                days.job(f"{node}-{column}", 1, 100 * HOUR, gpus=1, **own)
                days.until(days.now + 10)


def claim(days, pods=1, **fields):
    """Submit the owner's job, and return how many GPUs each tenant loses, or None if the job does not start."""
    days.job("owner", pods, HOUR, tenant="o", **fields)
    days.until(days.now + 60)
    lost = [run for run in days.runs if run.eviction]
    assert all(run.eviction is effects.Eviction.RECLAIMED for run in lost)
    if "owner" not in days.running:
        assert not lost
        return None
    return Counter(gpu for run in lost for gpu in run.gang.tenant * run.gang.gpus)


FULL = "aaaa aaaa aaaa aaaa aaaa aaaa"


@pytest.mark.regression
@pytest.mark.parametrize(("pods", "required"), [(1, ""), (3, ""), (3, "rack")])
def test_an_owner_gets_whole_nodes_although_each_runs_a_covered_job(pods, required):
    days = cluster(tenant("a", quota(12)), tenant("o", quota(12)))
    fill(days, FULL)
    assert claim(days, pods, required=required) == {"a": pods * NODE_GPUS}


def test_an_owner_with_small_pods_gets_a_whole_rack():
    days = cluster(tenant("a", quota(12)), tenant("o", quota(12)))
    fill(days, FULL)
    assert claim(days, 12, gpus=1, required="rack") == {"a": 12}


def test_no_covered_job_is_evicted_if_borrowers_suffice():
    days = cluster(tenant("a", quota(10)), tenant("b"), tenant("o", quota(12)))
    fill(days, "bbbb aaaa aaaa aaaa aaaa aaaa")
    assert claim(days) == {"b": NODE_GPUS}


@pytest.mark.parametrize(("nominal", "lost"), [(15, {"a": 3}), (16, None)])
def test_a_tenant_loses_no_more_than_it_has_borrowed(nominal, lost):
    days = cluster(tenant("a", quota(nominal)), tenant("o", quota(6)))
    fill(days, "aaa. aaa. aaa. aaa. aaa. aaa.")
    assert claim(days) == lost


@pytest.mark.parametrize(("department", "lost"), [(20, {"a": 4}), (21, None)])
def test_a_department_loses_no_more_than_it_has_borrowed(department, lost):
    teams = tenant("top", quota(department)), tenant("a", quota(12), parent="top"), tenant("o", quota(4))
    days = cluster(*teams)
    fill(days, FULL)
    assert claim(days) == lost


@pytest.mark.regression
@pytest.mark.parametrize("pods", [1, 3])
def test_rounded_charges_for_blocked_gpus_keep_no_owner_out(pods):
    """Three of these jobs fill a node's CPUs, so each counts as 1.333 GPUs."""
    days = cluster(tenant("a", quota(12)), tenant("o", quota(12)))
    cpu = int(days.machine.scoring.topology.cpu_milli[0] * 0.3)
    for column in range(3):
        for node in small_core.NAMES:
            days.job(f"{node}-{column}", 1, 100 * HOUR, gpus=1, cpu=cpu, tenant="a", within=node)
    assert days.machine.ledger.used["a"] == 18 * 1333
    assert claim(days, pods) == {"a": 3 * pods}


def test_the_search_turns_to_a_tenant_that_has_borrowed_enough():
    days = cluster(tenant("a", quota(6)), tenant("b", quota(10)), tenant("o", quota(8)))
    fill(days, "aaaa aaaa aaaa .... .... ....")
    days.until(HOUR)
    fill(days, ".... .... .... bbbb bbbb bbbb")
    assert claim(days) == {"a": 4}


def test_several_tenants_each_lose_what_they_have_borrowed():
    days = cluster(tenant("a", quota(8)), tenant("b", quota(8)), tenant("o", quota(8)))
    fill(days, "aaaa aaaa aaaa .... .... ....")
    days.until(HOUR)
    fill(days, ".... .... .... bbbb bbbb bbbb")
    assert claim(days, 2) == {"a": 4, "b": 4}


@pytest.mark.parametrize(
    "kept",
    [{"preemptible": False}, {"serves": True}, {"movable": False}, {"priority": 1}],
    ids=["protected", "service", "does not restart", "higher priority than the borrowers"],
)
def test_other_gangs_keep_their_guarantee(kept):
    days = cluster(tenant("a", quota(12)), tenant("o", quota(12)))
    fill(days, "Aaaa Aaaa Aaaa Aaaa Aaaa Aaaa", **kept)
    assert claim(days) is None


def test_a_job_of_a_whole_node_keeps_its_guarantee():
    days = cluster(tenant("a", quota(8)), tenant("o", quota(16)))
    for node in "r0n0", "r1n0":
        days.job(f"large-{node}", 1, 100 * HOUR, tenant="a", within=node)
    fill(days, ".... aaaa aaaa .... aaaa aaaa")
    assert claim(days, 3, required="rack") is None


def test_a_gang_that_must_borrow_takes_no_covered_job():
    days = cluster(tenant("a", quota(12)), tenant("o", quota(2)))
    fill(days, FULL)
    assert claim(days, priority=1000) is None


@pytest.mark.parametrize("seed", range(3))
def test_owners_start_at_once_in_a_stream_of_small_jobs(seed):
    dice, days = random.Random(seed), cluster(tenant("a", quota(12)), tenant("o", quota(12)))
    for number in range(60):
        days.job(f"small-{number}", 1, dice.uniform(4, 12) * HOUR, gpus=1, tenant="a")
    for number in range(4):
        days.until(days.now + dice.uniform(2, 4) * HOUR)
        days.job(name := f"owner-{number}", dice.randint(1, 3), HOUR, tenant="o")
        assert name in days.running
        assert sum(run.gang.tenant == "a" for run in days.running.values()) >= 12


def test_work_that_cannot_restart_is_the_last_victim_of_its_priority():
    def victim(**job):
        days = cluster(tenant("a"), tenant("b", quota(16)), tenant("o", quota(8)))
        days.job("covered", 4, 100 * HOUR, tenant="b")
        days.job("job", 1, 100 * HOUR, tenant="a", **job)
        days.until(50 * HOUR)
        days.job("task", 1, 100 * HOUR, tenant="a", movable=False)
        days.until(days.now + 60)
        owner = small_core.gang("owner", 1, tenant="o")
        decided = days.machine.handle(events.GangSubmitted(owner), days.now)
        return [(each.gang.name, each.spared) for each in decided if isinstance(each, effects.Evict)]

    assert victim() == [("job", "final")]
    assert victim(priority=1) == [("task", "")]


def test_work_that_cannot_restart_keeps_its_cover_beside_a_much_larger_job():
    days = cluster(tenant("a", quota(12)), tenant("b", quota(8)), tenant("o", quota(4)))
    days.job("task", 1, 100 * HOUR, tenant="a", movable=False)
    days.job("large", 3, 100 * HOUR, tenant="a")
    days.job("covered", 2, 100 * HOUR, tenant="b")
    days.until(HOUR)
    assert claim(days) == {"a": 12}
    assert "task" in days.running
