"""Jobs that were running when a record began are the same in every redrawn demand."""

import numpy as np
import pytest

from simulator.planning import demands
from tests.simulator import runs

DAILY = [(day + 0.375, 0.125) for day in range(28)]


def trace_of(days):
    submit, duration = np.array(sorted(days)).T * demands.DAY_S
    return runs.trace(submit - submit[0], duration)


@pytest.mark.parametrize(
    "standing",
    [
        pytest.param([], id="none"),
        pytest.param([(0, 28)] * 4, id="throughout"),
        pytest.param([(0, 0.01), (0, 0.2), (0, 0.5)], id="cut at the first moment"),
        pytest.param([(-90, 95), (-30, 58), (-2, 2.25)], id="with their own submissions"),
        pytest.param([(0.625, 28)], id="after the first end"),
        pytest.param([(-100, 0.125), (-80, 108), (-50, 0.5), (-30, 58), (-8, 36)], id="beside old finished pods"),
    ],
)
def test_equal_weeks_give_equal_draws(standing):
    trace = trace_of([*standing, *DAILY])
    assert demands.standing(trace).sum() == len(standing)
    for seed in range(1, 9):
        drawn = demands.resampled(trace, seed)
        assert (list(drawn.submit_s), list(drawn.duration_s)) == (list(trace.submit_s), list(trace.duration_s))


def test_an_old_finished_pod_does_not_hide_a_thin_beginning():
    assert demands.lead_in(trace_of([(-100, 0.125), *DAILY])) == (2, 100.5 * demands.DAY_S)


def test_the_first_of_daily_batches_is_no_standing_load():
    assert not demands.standing(trace_of(DAILY * 3)).any()


@pytest.mark.parametrize(("factor", "services"), [(0.1, 0), (0.5, 2), (1.03, 4), (1.25, 5), (2.5, 10)])
def test_the_standing_load_grows_alike_in_every_draw(factor, services):
    trace = trace_of([(0, 28)] * 4 + DAILY)
    for seed in range(9):
        drawn = demands.varied(trace, seed, factor)
        assert drawn.submit_s[drawn.duration_s > demands.DAY_S].tolist() == [0] * services
