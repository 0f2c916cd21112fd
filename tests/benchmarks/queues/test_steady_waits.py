"""The method of the queue's benchmark."""

import numpy as np
import pytest

from benchmarks import figure
from benchmarks.queues import steady_arrivals, steady_waits, waits
from simulator import replay
from simulator.trace import jobs, pods


def trace_of(rows: list[tuple[float, float, int]]) -> jobs.Trace:
    """Return jobs by their hour of submission, hours of run time and GPUs."""
    submit_h, run_h, gpus = np.array(rows).T
    sizes, shape = np.unique(gpus.astype(int), return_inverse=True)
    return jobs.build(
        "rows",
        [pods.training(size) for size in sizes.tolist()],
        names=[f"job-{number}" for number in range(len(rows))],
        submit_s=submit_h * waits.HOUR,
        duration_s=run_h * waits.HOUR,
        shape=shape,
    )


@pytest.mark.parametrize("run_h", [1, 20], ids=["overlaid", "thinned"])
def test_a_draw_has_its_load_in_both_halves_and_no_larger_gang(run_h: int) -> None:
    recorded = trace_of([(hour, run_h, (1, 8, 32, 64)[hour % 4]) for hour in range(600)])
    drawn = steady_arrivals.draw(recorded, steady_arrivals.Cell("rows", 32, 50, 0.85), seed=1)
    work_s, _ = np.histogram(drawn.submit_s, bins=2, weights=drawn.gpus() * drawn.duration_s)
    assert work_s / (64 * drawn.submit_s[-1] / 2) == pytest.approx([0.85, 0.85], rel=0.05)
    assert set(drawn.gpus().tolist()) == {1, 8, 32}
    assert 25.9 < drawn.submit_s[-1] / steady_arrivals.WEEK_S < 104


def test_a_starved_gang_counts_with_its_wait_until_the_last_arrival() -> None:
    """Seven small jobs and the gang of hour 20 count. The gang of hour 90 comes too late."""
    trace = trace_of([*((hour, 15, 1) for hour in range(0, 101, 10)), (20, 1, 16), (90, 1, 16)])
    outcome = replay.Replay(trace, steady_waits.scoring(steady_waits.PEER_POLICY, 16), until_s=100 * waits.HOUR).run()
    found = steady_waits.measures(outcome, largest=16)
    assert (found[steady_waits.STUCK], found[steady_waits.LARGE], found[steady_waits.MEAN]) == (100, 80, 80 / 8)
    assert found[steady_waits.WEIGHTED] == pytest.approx(80 * 16 / (16 + 7 * 15))


def test_jobs_share_a_name_if_they_have_one_size_and_arrive_in_one_burst() -> None:
    minutes_and_gpus = [(0, 1), (1, 8), (1.5, 1), (3, 1), (4, 8), (6, 1)]
    names = waits.named(trace_of([(minute / 60, 1, gpus) for minute, gpus in minutes_and_gpus])).templates.tolist()
    assert [names.index(name) for name in names] == [0, 1, 0, 0, 4, 5]


def test_every_figure_has_an_entry_in_the_bounds() -> None:
    known = figure.bounds("time")
    assert all(figure.bound_of(known, name).unit for name, _ in steady_waits.measurements(steady_waits.Bench()))
