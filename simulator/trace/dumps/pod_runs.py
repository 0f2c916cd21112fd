"""Turns the times in which the pods of a workload held GPUs into gangs with the same GPU time."""

import collections
import heapq
import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from scheduler.core.model import gangs, requests
from simulator.trace import jobs

LATE_S = 300.0
"""A pod that is created this long after the others have started is no part of their gang: the workload has grown."""


@dataclass(frozen=True, slots=True)
class Run:
    """The time in which one pod held GPUs."""

    request: requests.PodRequest
    created_s: float
    start_s: float
    end_s: float

    @property
    def gpus(self) -> float:
        return jobs.gpus_of_role(gangs.Role("pod", 1, self.request))

    @property
    def gpu_seconds(self) -> float:
        return self.gpus * (self.end_s - self.start_s)


type Slot = list[Run]
"""A pod and its replacements."""


def gangs_of(runs: Iterable[Run]) -> Iterator[list[Slot]]:
    """Yield the gangs that some pods formed, in order of their start. Each run is in exactly one."""
    for attempt in _attempts(runs):
        gang: list[Slot] = []
        deadline_s = math.inf
        for slot in _slots(attempt):
            if slot[0].created_s > deadline_s:
                yield gang
                gang = []
            gang.append(slot)
            deadline_s = slot[0].start_s + LATE_S
        yield gang


def roles(gang: Sequence[Slot]) -> tuple[gangs.Role, ...]:
    counts = collections.Counter(slot[0].request for slot in gang)
    return tuple(gangs.Role(f"worker-{number}", count, pod) for number, (pod, count) in enumerate(counts.items()))


def duration_s(gang: Sequence[Slot]) -> float:
    """Return the run time with which the whole gang has the GPU time of its pods."""
    return sum(run.gpu_seconds for slot in gang for run in slot) / sum(slot[0].gpus for slot in gang)


def _attempts(runs: Iterable[Run]) -> list[list[Run]]:
    """Split runs wherever the workload held no GPU, so that the wait of a retry stays a wait."""
    attempts: list[list[Run]] = []
    held_until = -math.inf
    for run in sorted(runs, key=lambda run: (run.start_s, run.created_s, run.end_s)):
        if run.start_s >= held_until:
            attempts.append([])
        attempts[-1].append(run)
        held_until = max(held_until, run.end_s)
    return attempts


def _slots(attempt: Iterable[Run]) -> list[Slot]:
    """Put each run behind an equal one that has ended, if there is one."""
    slots: list[Slot] = []
    ends: dict[requests.PodRequest, list[tuple[float, int]]] = collections.defaultdict(list)
    for run in attempt:
        equal = ends[run.request]
        if equal and equal[0][0] <= run.start_s:
            index = heapq.heappop(equal)[1]
        else:
            index = len(slots)
            slots.append([])
        slots[index].append(run)
        heapq.heappush(equal, (run.end_s, index))
    return slots
