"""The processor time of the decision machine's events on the busy cluster."""

import functools
import time
from collections.abc import Iterator
from typing import NamedTuple
from unittest import mock

import numpy as np

from benchmarks import figure
from benchmarks.busy import clusters
from scheduler.common import heap
from scheduler.core.gang.passes import scheduling_pass

EVENTS = 600
"""The number of events that are measured, after a tenth as many to warm up."""

WAITING = clusters.Size().waiting
PERCENTILES = {"median": 50, "p99": 99}


class Timed(NamedTuple):
    """One event. Confirmations and most ticks run no scheduling pass, and cost next to nothing."""

    ms: float
    has_pass: bool


def timed(waiting: int, events: int) -> list[Timed]:
    """Time each event on a new cluster with so many waiting gangs."""
    cluster, found = clusters.Cluster(clusters.Size(waiting=waiting)), []
    for _ in range(events // 10):
        cluster.step()
    heap.settle()
    for _ in range(events):
        event, now = cluster.next_event()
        with mock.patch.object(scheduling_pass, "SchedulingPass", wraps=scheduling_pass.SchedulingPass) as passes:
            began = time.thread_time()
            decided = cluster.machine.handle(event, now)
            found.append(Timed(1000 * (time.thread_time() - began), passes.called))
        cluster.follow(decided)
    cluster.machine.check_invariants()
    return found


def measurements(events: int = EVENTS) -> Iterator[tuple[str, figure.Measurement]]:
    """Yield the figures. They count only the events that run a pass, since the others would set the median."""
    run = functools.cache(lambda waiting: timed(waiting, events))

    def ms(waiting: int, percentile: int) -> float:
        return float(np.percentile([each.ms for each in run(waiting) if each.has_pass], percentile))

    def of_event(percentile: int) -> tuple[float, str]:
        every, has_pass = zip(*run(WAITING), strict=True)
        return ms(
            WAITING, percentile
        ), f"{sum(has_pass)} events; {np.percentile(every, percentile):.1f} ms over all {events}"

    def growth(percentile: int) -> tuple[float, str]:
        return ms(10 * WAITING, percentile) / ms(WAITING, percentile), f"{ms(10 * WAITING, percentile):.1f} ms"

    for label, measure in (("event with a pass", of_event), ("ten times the queue", growth)):
        for name, percentile in PERCENTILES.items():
            yield f"{label}, {name}", functools.partial(measure, percentile)
