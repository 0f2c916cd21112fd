"""The method of the benchmark with resumable jobs."""

import pytest

from benchmarks import figure
from benchmarks.queues import resumable_waits, steady_arrivals, steady_waits
from simulator.trace import jobs, pods


def test_the_smallest_cells_are_chosen() -> None:
    a, b, c, *_ = steady_arrivals.cells([10])
    half = resumable_waits.JOBS // 2
    assert resumable_waits.chosen({a: half + 1, b: half, c: 1}) == [c, b]
    assert resumable_waits.chosen({a: 4 * half, b: 3 * half}) == [b]


def test_saving_and_restarting_count_as_waiting() -> None:
    """The fifth job waits 120 s for a move, which costs 420 s. The last one ends the replay."""
    trace = jobs.build(
        "moved",
        [pods.training(gpus) for gpus in (7, 1, 8)],
        names=list("abcdef"),
        submit_s=[10_000, 10_001, 10_002, 10_003, 12_000, 50_000],
        duration_s=[1000, 1000, 9000, 9000, 1000, 1],
        shape=[0, 0, 1, 1, 2, 1],
    )
    found = resumable_waits.replayed(trace, steady_arrivals.Cell("moved", 8, 50, 0.85), 100)
    assert found[steady_waits.MEAN] * 3600 == pytest.approx((120 + 420) / 5)
    assert found[resumable_waits.LOST] == pytest.approx(100 * 420 / 40_420)


def test_every_figure_with_60_percent_has_a_bound() -> None:
    known = figure.bounds("time")
    for name, _ in resumable_waits.measurements(resumable_waits.Bench()):
        assert (figure.bound_of(known, name).at_most is not None) == name.startswith("60 %")
