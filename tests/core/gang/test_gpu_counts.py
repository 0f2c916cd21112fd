"""Counts of GPUs rule out only those candidates of which no permitted set lets a gang fit."""

import itertools
import random
from collections import Counter
from dataclasses import replace
from unittest import mock

import pytest

from scheduler.core.gang import events
from scheduler.core.gang.parts import gang_allocations
from scheduler.core.gang.preemption import eviction_search, gpu_counts
from scheduler.core.model import gangs, requests
from scheduler.core.model.machine_models import catalog
from scheduler.core.placement import engine, placements
from scheduler.core.snapshot import bulk, snapshots
from tests.core.placement import states
from tests.support import small_core

MACHINES = [catalog.build_node_of_model("hgx-h100-4", name) for name in ("n0", "n1")]
WITH_MIG = [tuple(replace(gpu, mig_enabled=True, mig_on_demand=True) for gpu in each.gpus) for each in MACHINES]
FLEET = states.fleet([replace(each, gpus=gpus) for each, gpus in zip(MACHINES, WITH_MIG, strict=True)])
WHOLE = [requests.PodRequest(gpus=gpus) for gpus in (1, 1, 2, 3, 4)]
PARTS = [requests.PodRequest(gpus=1, gpu_milli=600), requests.PodRequest(gpus=1, mig="3g.40gb")]


def draw(dice, name, pods):
    gang = gangs.Gang(name, (gangs.Role("worker", dice.choice([1, 1, 2]), dice.choice(pods)),), dice.choice("ab"))
    return replace(gang, min_member=dice.choice([0, 0, 1]))


def fill(dice, scoring, pods):
    free, running = snapshots.empty(FLEET), []
    for number in range(7):
        answer = engine.place(free, draw(dice, f"running-{number}", pods), scoring)
        if isinstance(answer, placements.Placement):
            bulk.take_all(free, answer.grants)
            running.append(gang_allocations.PlacedGang(answer.gang, answer, number, number, 0.0))
    return free, running


def is_permitted(victims, exchanged, most_loss):
    lost = Counter()
    for each in victims:
        lost[each.gang.tenant] += sum(grant.gpu_milli for grant in each.placement.grants)
    return all(lost[each.gang.tenant] <= most_loss[each.gang.tenant] for each in victims if each.gang.name in exchanged)


@pytest.mark.parametrize("pods", [WHOLE, WHOLE + PARTS], ids=["whole GPUs", "shares and partitions"])
def test_no_set_of_candidates_that_the_counts_rule_out_would_suffice(pods):
    dice, scoring, seen = random.Random(0), states.compiled("opportunity-cost", FLEET), Counter()
    for _ in range(150):
        free, running = fill(dice, scoring, pods)
        request = gangs.with_excluded_domains(draw(dice, "waiting", pods), dice.choice([(), (), ("n0",)]))
        able = [each for each in running if dice.random() < 0.8]
        exchanged = {each.gang.name for each in able if dice.random() < 0.5}
        most_loss = {tenant: dice.choice([999, 1999, 2999]) for tenant in "ab"}
        counts = gpu_counts.GpuCountCheck(request, free.copy, scoring, may_open_nodes=False)
        if counts.may_fit_after_evictions(able, exchanged, most_loss):
            continue
        seen["only by a limit" if counts.may_fit_after_evictions(able, (), {}) else "too few"] += 1
        for victims in (some for size in range(len(able) + 1) for some in itertools.combinations(able, size)):
            bulk.release_all(after := free.copy(), [grant for each in victims for grant in each.placement.grants])
            assert not (
                is_permitted(victims, exchanged, most_loss) and engine.minimum_size_fits(after, request, scoring)
            )
    assert seen["only by a limit"] and seen["too few"], seen


@pytest.mark.parametrize("yields", [None, -1], ids=["pods that stay", "preemptible pods"])
def test_no_search_runs_while_each_node_has_a_gang_that_stays(yields):
    machine = small_core.core()
    for row, node in enumerate(small_core.NAMES):
        machine.handle(events.Occupied(f"daemon-{row}", node, snapshots.Grant(0, cpu_milli=100), yields=yields), 0)
        for name, mask, priority in ((f"low-{row}", 0b0111, 0), (f"high-{row}", 0b1000, 100)):
            gang = small_core.gang(name, 1, mask.bit_count(), priority=priority)
            machine.handle(events.Adopted(gang, (small_core.gpus(mask, cpu_milli=1000).copy_for_node(row),)), 0)
    with mock.patch.object(eviction_search, "choose_victims", wraps=eviction_search.choose_victims) as search:
        machine.handle(events.GangSubmitted(small_core.gang("whole", 1, priority=50)), 10)
        assert not search.called
        machine.handle(events.GangFinished("high-2"), 20)
    assert "whole" in machine.placed_gangs and "low-2" not in machine.placed_gangs
