"""Forecasts in a replay: first said when a job waits, judged when it starts."""

import numpy as np

from simulator.planning import start_forecasts
from tests.simulator import runs


def test_most_jobs_start_when_it_was_said() -> None:
    draw = np.random.default_rng(3)
    count = 300
    submit_s, duration_s = np.cumsum(draw.exponential(36.0, count)), draw.lognormal(5.6, 0.5, count)
    trace = runs.trace(submit_s, duration_s, expected_s=np.zeros(count))
    judged = start_forecasts.Forecasts(runs.made(trace, validate=False), every_s=200.0, futures=9).run()
    assert len(judged) > 50 and all(start.started_s >= start.made_s for start in judged)
    assert 0.7 <= sum(start.is_inside for start in judged) / len(judged) <= 0.95
