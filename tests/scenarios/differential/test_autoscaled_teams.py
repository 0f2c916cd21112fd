"""On a pool that can grow, teams pay and wait about as much as with kube-scheduler alone, and lose no gangs.

A seed draws Tenants and 200 Jobs for a pool that can always grow, with a change of leader in every other case. Beside
the model of kube-scheduler, Muster may take 1.05 times the node-minutes and 1.2 times the mean wait, and evict one gang
for 100 Jobs.
"""

import os

import pytest

from scheduler.core.gang.queries import added_nodes
from tests.scenarios.differential import elastic_sites
from tests.scenarios.differential.elastic_sites import Costs

SEEDS = [int(seed) for seed in os.environ.get("MUSTER_SEEDS", "").split()] or range(8)

pytestmark = pytest.mark.slow


def test_teams_pay_and_wait_as_without_muster():
    without, managed = (sum((elastic_sites.costs(seed, each) for seed in SEEDS), Costs()) for each in (False, True))
    print(f"kube-scheduler: {without}\nMuster: {managed}")
    assert managed.node_s <= 1.05 * without.node_s
    assert managed.waited_s <= 1.2 * without.waited_s
    assert 100 * managed.evictions <= managed.jobs


@pytest.mark.parametrize("seed", SEEDS[:4])
def test_all_jobs_finish_in_a_pool_that_is_often_at_its_limit(seed):
    assert elastic_sites.costs(seed, managed=True, limit=5).jobs == 25


def test_the_comparison_notices_a_reclaim_before_the_purchase(monkeypatch):
    monkeypatch.setattr(added_nodes, "should_wait_for_new_nodes", lambda *_: False)
    managed = sum((elastic_sites.costs(seed, managed=True) for seed in SEEDS), Costs())
    print(f"Muster without the wait: {managed}")
    assert 100 * managed.evictions > managed.jobs
