"""Plays one stream of pods under one contestant, and counts what the pods get."""

import heapq
import math
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Protocol

from benchmarks.devices import streams
from benchmarks.devices.cases import Case, Given, Pod

WARM_UP = 0.2
"""The share of a stream that fills the cluster, and is not counted."""

type Starts = Iterator[tuple[Pod, Given]]


class Placer(Protocol):
    def place(self, pod: Pod) -> Given | None: ...

    def release(self, given: Given) -> None: ...


class Queue(Protocol):
    """A scheduler. Each event yields the pods that start because of it."""

    def submit(self, pod: Pod) -> Starts: ...

    def end(self, pod: Pod, given: Given, now: float) -> Starts: ...

    def wakes_at(self) -> float: ...

    def wake(self, now: float) -> Starts: ...


class SameQueue:
    """Starts every pod that fits, oldest first, as kube-scheduler does. A MIG pod that does not fit is refused."""

    def __init__(self, placer: Placer) -> None:
        self._placer = placer
        self._waiting: list[Pod] = []

    def submit(self, pod: Pod) -> Starts:
        if given := self._placer.place(pod):
            yield pod, given
        elif not pod.mig:
            self._waiting.append(pod)

    def end(self, pod: Pod, given: Given, now: float) -> Starts:
        self._placer.release(given)
        unfit: set[tuple[int, int]] = set()
        for waiting in self._waiting[:]:
            if (waiting.gpus, waiting.nics) not in unfit and (placed := self._placer.place(waiting)):
                self._waiting.remove(waiting)
                yield waiting, placed
            else:
                unfit.add((waiting.gpus, waiting.nics))

    def wakes_at(self) -> float:
        return math.inf

    def wake(self, now: float) -> Starts:
        yield from ()


def replayed(case: Case, pods: Sequence[Pod], queue: Queue) -> Counter[str]:
    """Return the sums over the pods after the warm-up. The replay goes on until all pods have ended.

    Empty nodes are counted at each arrival. Arrivals are random, so that gives the mean over time.
    """
    started: dict[Pod, tuple[float, Given]] = {}
    running: list[tuple[float, Pod, Given]] = []
    coming, first, sums, now = list(reversed(pods)), pods[int(WARM_UP * len(pods))], Counter[str](), 0.0
    while coming or running:
        arrival, end = coming[-1].arrives_s if coming else math.inf, running[0][0] if running else math.inf
        now = max(now, min(arrival, end, queue.wakes_at()))
        if now == end:
            starts = queue.end(*heapq.heappop(running)[1:], now)
        elif now == arrival:
            if now >= first.arrives_s:
                sums["empty nodes"] += case.node_count - len({given.node for _, _, given in running})
            starts = queue.submit(coming.pop())
        else:
            starts = queue.wake(now)
        for pod, given in starts:
            _check_free(given, [other for _, _, other in running if other.node == given.node])
            started[pod] = now, given
            heapq.heappush(running, (now + pod.runs_s, pod, given))
    return sums + _outcomes(case, pods[pods.index(first) :], started)


def _check_free(given: Given, others: Sequence[Given]) -> None:
    for other in others:
        shares_gpu = set(given.gpus) & set(other.gpus) and (given.slices & other.slices or not given.slices)
        assert not shares_gpu and not set(given.nics) & set(other.nics), f"{given} overlaps {other}"


def _outcomes(case: Case, pods: Sequence[Pod], started: dict[Pod, tuple[float, Given]]) -> Counter[str]:
    machine, sums = case.machine(), Counter({"pods": len(pods)})
    for pod in pods:
        if case.is_poor is None:
            sums.update({"counted": streams.SLICES[pod.mig], "poor": streams.SLICES[pod.mig] * (pod not in started)})
            continue
        start_s, given = started[pod]
        wait_s, verdict = round(start_s - pod.arrives_s), case.is_poor(machine, pod, given)
        sums.update({"wait_s": wait_s, "counted": verdict is not None, "poor": bool(verdict)})
        if pod.gpus == len(machine.gpus):
            sums.update({"whole-node pods": 1, "whole-node wait_s": wait_s})
    return sums
