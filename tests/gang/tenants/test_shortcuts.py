"""Passes with shortcuts have the same effects as passes that visit every gang and search for its victims."""

import contextlib
import heapq
import os
from collections import Counter
from dataclasses import replace
from unittest import mock

import pytest

from benchmarks.busy import clusters
from scheduler.gang import effects, queue_config, tenant_specs
from scheduler.gang.passes import queue_walks, scheduling_pass, victims
from scheduler.gang.preemption import candidates
from scheduler.gang.queries import gang_times, queue_order
from scheduler.gang.reservations import reserved_nodes
from scheduler.placement.evictions import pod_counts, victim_search

SIZE = clusters.Size(nodes=14, departments=2, teams=3, waiting=24)
SEEDS = [int(each) for each in os.environ.get("MUSTER_SEEDS", "1").split()]


def every_gang(walk):
    return queue_order.in_turn(walk.state, walk.state.queue.in_order())


def every_late_gang(state, now, shapes):
    queue = state.queue
    late = queue.past_deadline(now), queue.past_priority_deadline(now, queue.lowest_priority())
    quick = state.config.mode == "quick"
    others = (each for each in queue.in_order() if each.deadline <= now)
    every = heapq.merge(*late, key=lambda each: each.key[0]) if quick else others
    return queue_order.in_turn(state, (each for each in every if each.shape in shapes))


@contextlib.contextmanager
def without_shortcuts():
    is_hopeless = scheduling_pass.SchedulingPass._is_hopeless
    with (
        mock.patch.object(queue_walks.Walk, "__iter__", every_gang),
        mock.patch.object(reserved_nodes, "_in_turn", every_late_gang),
        # During a notice this is also a rule: only a gang that may have victims shares those of others.
        mock.patch.object(
            scheduling_pass.SchedulingPass,
            "_is_hopeless",
            lambda self, entry: bool(self.state.notices.postponed) and is_hopeless(self, entry),
        ),
        mock.patch.object(victims.Preemptor, "question", side_effect=object),
        mock.patch.object(candidates, "may_suffice_fairly", return_value=True),
        mock.patch.object(victim_search.LeastBurden, "reaches", return_value=False),
        mock.patch.object(pod_counts, "need", return_value=None),
        mock.patch.object(gang_times, "MANY", 10**6),
    ):
        yield


class Varied(clusters.Cluster):
    """Some gangs are protected, have time limits or request a notice."""

    def draw(self, tenant, priority=None):
        settings = [{"notice_s": 120.0}] * 3 + [
            {"preemptible": False},
            {"guaranteed": True},
            {"time_limit_s": 50_000.0, "soft_limit_s": 1800.0},
        ]
        return replace(super().draw(tenant), **self.dice.choice([*settings, *[{}] * 6]))


class Resumable(clusters.Cluster):
    def draw(self, tenant, priority=None):
        return replace(
            super().draw(tenant), resumable=self.dice.random() < 0.6, notice_s=self.dice.choice([0.0, 120.0])
        )


def with_teams(change):
    return {
        "tenants": tuple(change(row, each) if each.parent else each for row, each in enumerate(clusters.tenants(SIZE)))
    }


def with_quotas(**fields):
    return with_teams(lambda row, team: replace(team, weight=1 + row % 2, quotas=(replace(team.quotas[0], **fields),)))


CASES = {
    "benchmark": (clusters.Cluster, {}),
    "prompt fair share": (clusters.Cluster, {"fair_share_after_s": 0.0}),
    "settings of users": (Varied, {}),
    "resumable": (Resumable, {"awaits_pods": False, "patience_s": 3600.0}),
    "lending limits": (clusters.Cluster, with_quotas(lending_limit=tenant_specs.Amount(6))),
    "quotas by model": (clusters.Cluster, with_quotas(model="H100-SXM5-80GB")),
    "skip": (clusters.Cluster, {"mode": "skip", "patience_s": 3600.0, "shrink": False, "awaits_pods": False}),
    "quota file": (Varied, {"tenants": (), "quotas": tuple(queue_config.Quota(f"team-{n}", 18, 8) for n in range(6))}),
}


def compare(case, seed, count):
    kind, changes = CASES[case]
    cluster, seen = kind(SIZE, seed, replace(clusters.settings(SIZE), **changes)), Counter()
    for _ in range(count):
        event, now = cluster.next_event()
        with without_shortcuts():
            expected = cluster.machine.copy().handle(event, now)
        with mock.patch.object(gang_times, "MANY", 1):
            decided = cluster.machine.handle(event, now)
        assert decided == expected, event
        cluster.follow(decided)
        seen.update(map(type, decided))
    cluster.machine.check_invariants()
    assert seen[effects.Start] and seen[effects.Evict] and seen[effects.Wait], seen


@pytest.mark.slow
@pytest.mark.regression
def test_shortcuts_change_no_effect():
    compare("benchmark", 0, 60)


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("case", CASES)
def test_shortcuts_change_no_effect_with_any_settings(case, seed):
    compare(case, seed, 120)


@pytest.mark.slow
@pytest.mark.regression
def test_a_pass_visits_few_gangs_of_a_long_queue():
    cluster, visits = clusters.Cluster(replace(SIZE, waiting=600)), []
    held_back = scheduling_pass.SchedulingPass._held_back
    for _ in range(20):
        with mock.patch.object(
            scheduling_pass.SchedulingPass, "_held_back", autospec=True, side_effect=held_back
        ) as spy:
            cluster.step()
        visits += [spy.call_count] if spy.called else []
    assert sorted(visits)[len(visits) // 2] < 100, visits
