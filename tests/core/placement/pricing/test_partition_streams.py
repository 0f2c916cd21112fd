"""How much of a stream of MIG requests 64 H100 refuse at 75 % load."""

import heapq
import math
import random
import statistics
from dataclasses import replace

import pytest

from scheduler.core.model import fabrics, gangs, requests
from scheduler.core.model.machine_models import catalog, gpu_models
from scheduler.core.placement import engine, learned_mixes, placements, scorings
from scheduler.core.snapshot import snapshots, topologies
from scheduler.inputs import policies

NAMES = ["1g.10gb", "1g.20gb", "2g.20gb", "3g.40gb", "4g.40gb", "7g.80gb"]
SLICES = {profile.name: profile.memory_slices for profile in gpu_models.H100_SXM5_80.mig}
PODS, BUSY_GPUS = 6000, 48


def node(name):
    plain = catalog.build_node_of_model("hgx-h100", name)
    return replace(plain, gpus=tuple(replace(gpu, mig_enabled=True, mig_on_demand=True) for gpu in plain.gpus))


def refused_percent(weights, seed):
    fleet = topologies.compile_topology(
        fabrics.build_from_domain_paths({f"n{i}": node(f"n{i}") for i in range(8)}, {}, ())
    )
    scoring, snapshot = scorings.compile_scoring(policies.load("muster"), fleet), snapshots.empty(fleet)
    learner, dice, ends, now, lost, asked = learned_mixes.PodMixLearner(), random.Random(seed), [], 0.0, 0, 0
    gpus_each = sum(weight * SLICES[name] for weight, name in zip(weights, NAMES, strict=True)) / sum(weights) / 8
    for number in range(PODS):
        now += dice.expovariate(BUSY_GPUS / gpus_each / math.exp(0.5))
        lasts, [name] = dice.lognormvariate(0, 1), dice.choices(NAMES, weights)
        while ends and ends[0][0] <= now:
            snapshot.release(heapq.heappop(ends)[2])
        gang = gangs.build_single_pod_gang(
            f"j{number}", requests.PodRequest(cpu_milli=2000 * SLICES[name], gpus=1, mig=name)
        )
        answer = engine.place(snapshot, gang, scoring)
        if fits := isinstance(answer, placements.Placement):
            snapshot.take(answer.grants[0])
            heapq.heappush(ends, (now + lasts, number, answer.grants[0]))
        if mix := learner.observe_submitted_gang(gang, fleet):
            scoring = scoring.with_learned_pod_mix(mix)
        if number > PODS // 5:
            asked, lost = asked + SLICES[name], lost + (0 if fits else SLICES[name])
    return 100 * lost / asked


@pytest.mark.slow
def test_little_of_the_demand_is_refused():
    mixes = [1] * 6, [30, 25, 20, 10, 10, 5], [5, 10, 10, 20, 25, 30], [30, 15, 5, 5, 15, 30], [35, 0, 25, 20, 10, 10]
    assert statistics.mean(refused_percent(weights, seed) for seed, weights in enumerate(mixes, 101)) <= 0.9
