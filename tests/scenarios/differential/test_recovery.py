"""Plays random reboots, partitions, flapping nodes and dead nodes in a full cluster, with recovery and without it.

With recovery, a silence of less than five minutes restarts no job that has no other place, no job fails or hangs, and
in sum the jobs finish no later. `outages.Site` also checks consent, and that no GPU has two pods.
"""

import asyncio
import os
import random
from dataclasses import dataclass

import pytest

from tests.scenarios.node_failures import outages
from tests.scenarios.node_failures.outages import HOUR

SEEDS = [int(seed) for seed in os.environ.get("MUSTER_SEEDS", "").split()] or range(12)
NODES, SHORT_S, REPAIR_S = 6, 300, 6 * HOUR

pytestmark = pytest.mark.slow


@dataclass(frozen=True)
class Fault:
    """Each of `silences` lasts for so many seconds, and begins after a pause."""

    kind: str
    nodes: tuple[str, ...]
    silences: tuple[int, ...]


def draw_fault(dice: random.Random, kind: str) -> Fault:
    nodes = [f"n{number:02}" for number in range(NODES)]
    one = (dice.choice(nodes),)
    if kind == "partition":
        rack = dice.choice([nodes[: outages.RACK_NODES], nodes[outages.RACK_NODES :]])
        return Fault(kind, tuple(rack), (dice.randint(90, SHORT_S - 1),))
    if kind == "flapping":
        return Fault(kind, one, tuple(dice.randint(60, 200) for _ in range(3)))
    return Fault(kind, one, (dice.randint(240, 900) if kind == "reboot" else REPAIR_S,))


async def inject(site: outages.Site, fault: Fault, jobs: list[outages.Job], restarts: bool) -> None:
    """Cause a fault, and check that a short one restarts nothing while no GPU is free."""
    for seconds in fault.silences:
        await asyncio.sleep(120)
        running, began = [job for job in jobs if job.runs()], site.now
        is_full = sum(job.job.pods * job.job.pod_gpus for job in running) == 8 * NODES
        silence = asyncio.create_task(site.silence(fault.nodes, seconds, dead=fault.kind in ("reboot", "dead")))
        if restarts:
            await asyncio.sleep(seconds * 0.7)
            await site.cluster.restart()
        await silence
        await asyncio.sleep(30)
        if fault.kind in ("partition", "flapping") and is_full and not any(job.ended_s for job in running):
            site.checked += 1
            assert not [job.job.name for job in running if job.stops and job.stops[-1] >= began], fault


def completion_times(seed: int, recovers: bool) -> list[float]:
    """Return for each job of a seed how long it took from its submission to its end."""

    async def play(site: outages.Site) -> list[float]:
        dice, site.checked = random.Random(seed), 0
        quotas = dice.choice([{"ml": None}, {"ml": 32, "other": 16}])
        await site.start(NODES, quotas, dead_node_after="30s" if recovers else "0")
        sizes = [*dice.choice([(4, 2), (2, 2, 1, 1), (3, 2, 1), (4, 1, 1)]), *dice.choices((1, 1, 2), k=4)]
        jobs = []
        for number, pods in enumerate(sizes):
            team = (
                "ml" if sum(sizes[: number + 1]) <= 4 else dice.choice(list(quotas)) if number > 3 else list(quotas)[-1]
            )
            run_s, consents = dice.uniform(1.2, 3) * HOUR, dice.random() < 0.8
            jobs.append(await site.submit(f"job-{number}", run_s, pods, team=team, consents=consents))
        kinds = [*dice.sample(("partition", "flapping"), 2), *dice.sample(("reboot", "dead"), 2)]
        for fault, restarts in [(draw_fault(dice, kind), dice.random() < 0.3) for kind in kinds]:
            await inject(site, fault, jobs, restarts)
        async with asyncio.timeout(24 * HOUR):
            for job in jobs:
                await job.completed.wait()
        assert site.checked, "no short fault has met a full cluster"
        return [job.ended_s - job.job.submit_s for job in jobs]

    return outages.run(play)


def assert_no_later(seeds) -> None:
    hours = [[round(sum(completion_times(seed, recovers)) / HOUR, 2) for seed in seeds] for recovers in (True, False)]
    print("job-hours of each seed with recovery, and without:", *hours)
    assert sum(hours[0]) <= sum(hours[1]), hours


@pytest.mark.regression
def test_one_seed_finishes_no_later_with_recovery():
    assert_no_later(SEEDS[:1])


def test_many_seeds_finish_no_later_with_recovery():
    assert_no_later(SEEDS)
