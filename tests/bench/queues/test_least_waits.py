"""The least wait is one that the best schedule does not beat."""

import itertools

import numpy as np
import pytest

from scheduler.model import gangs, requests
from simulator.trace import jobs
from tests.bench.queues import least_waits

GPUS = 4


def trace_of(rows: list[tuple[int, int, int]]) -> jobs.Trace:
    submit_s, duration_s, gpus = np.array(sorted(rows)).T
    return jobs.build(
        "small",
        [jobs.JobShape(gangs.single(f"of-{size}", requests.PodRequest(gpus=size))) for size in range(1, GPUS + 1)],
        names=[f"job-{number}" for number in range(len(rows))],
        submit_s=submit_s.astype(float),
        duration_s=duration_s.astype(float),
        shape=(gpus - 1).astype(np.int32),
    )


def waits_in_order(rows: tuple[tuple[int, int, int], ...]) -> int:
    """Start each job as early as those before it allow; the best of all orders is the best schedule."""
    used, total = np.zeros(64, dtype=int), 0
    for submit, lasts, gpus in rows:
        start = next(time for time in itertools.count(submit) if used[time : time + lasts].max() + gpus <= GPUS)
        used[start : start + lasts] += gpus
        total += start - submit
    return total


def test_of_two_small_jobs_and_a_large_one_only_the_large_one_has_to_wait() -> None:
    assert least_waits.total_s(trace_of([(0, 10, 1), (0, 10, 1), (4, 10, 4)]), GPUS) == 6


@pytest.mark.parametrize("seed", range(20))
def test_no_schedule_waits_less(seed: int) -> None:
    rows = [tuple(row) for row in np.random.default_rng(seed).integers((0, 1, 1), (8, 7, GPUS + 1), (5, 3)).tolist()]
    least, best = least_waits.total_s(trace_of(rows), GPUS), min(map(waits_in_order, itertools.permutations(rows)))
    assert least <= best and bool(least) == bool(best)
