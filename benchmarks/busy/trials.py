"""One trial on the busy cluster, as a program that prints JSON.

    python -P trials.py PACKAGE day SEED
    python -P trials.py PACKAGE passes EVENTS

PACKAGE is the one that has the modules `clusters` and `event_times`.
"""

import importlib
import json
import sys
from collections import Counter

import numpy as np

from scheduler.common import heap
from scheduler.core.gang import effects, events

WARM_UP_S, DAY_S = 2 * 3600.0, 24 * 3600.0
BACKLOGGED = ("team-0", "team-1", "team-3", "team-4")


def day(package: str, seed: int) -> dict[str, float]:
    """Count what preemption discards in a day on 60 nodes with six teams, if no gang saves checkpoints."""
    clusters = importlib.import_module(f"{package}.clusters")
    size = clusters.Size(nodes=60, departments=2, teams=3, waiting=100)
    cluster = clusters.Cluster(size, seed)
    machine, begin = cluster.machine, clusters.START + WARM_UP_S
    started, held, finished, evicted, lost_gpu_s = dict[str, float](), Counter[str](), 0, 0, 0.0
    while machine.now < begin + DAY_S:
        event, now = cluster.next_event()
        for team in BACKLOGGED:
            held[team] += machine.ledger.use.used_milli(team) * max(0, now - max(begin, machine.now))
        decided = machine.handle(event, now)
        cluster.follow(decided)
        finished += now >= begin and isinstance(event, events.GangFinished)
        for each in decided:
            if isinstance(each, effects.Start):
                started[each.gang.name] = now
            elif isinstance(each, effects.Evict) and now >= begin and each.reason is not effects.Eviction.NODE_FAILED:
                evicted += 1
                gpus = sum(len(grant.gpus) for grant in each.placement.grants)
                lost_gpu_s += gpus * (now - started.get(each.gang.name, clusters.START))
    return {
        "evictions": 100 * evicted / finished,
        "discarded": 100 * lost_gpu_s / (8 * size.nodes * DAY_S),
        "off": 100 * max(abs(each * len(held) / held.total() - 1) for each in held.values()),
    }


def passes(package: str, count: int) -> dict[str, float]:
    """Return the processor time of a scheduling pass on the full cluster, in milliseconds."""
    event_times = importlib.import_module(f"{package}.event_times")
    times = [each.ms for each in event_times.timed(event_times.WAITING, count) if each.has_pass]
    return {"mean": float(np.mean(times)), "median": float(np.median(times)), "p99": float(np.percentile(times, 99))}


if __name__ == "__main__":
    heap.collect_seldom()
    json.dump({"day": day, "passes": passes}[sys.argv[2]](sys.argv[1], int(sys.argv[3])), sys.stdout)
