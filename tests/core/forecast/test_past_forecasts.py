"""Intervals learn from how earlier ones ended."""

import math
import random
from dataclasses import replace

import pytest

from scheduler.core.forecast import past_forecasts, start_times
from scheduler.core.gang import events
from tests.support.small_core import core, gang

STARTS = 4000


@pytest.mark.parametrize(("longer", "spread"), [(1.0, 0.4), (1.0, 2.0), (3.0, 1.0), (0.5, 0.7)])
def test_four_starts_of_five_come_to_be_in_the_interval_whatever_the_futures_are_like(
    longer: float, spread: float
) -> None:
    draw, ended, inside = random.Random(7), past_forecasts.ForecastCalibrator(), []
    [start] = core().handle(events.GangSubmitted(gang("any", 1)), 0)
    for number in range(STARTS):
        name, now = f"g{number}", number * 1e5
        looks = sorted(1e4 * draw.lognormvariate(0, 1) for _ in range(12))
        futures = start_times.combine_simulations_into_forecasts([{name: now + look} for look in looks], now)
        said = ended.calibrate_and_record_forecasts(futures, now)[name]
        time = now + 1e4 * longer * draw.lognormvariate(0, spread)
        ended.learn_from_actual_starts(events.Tick(), [replace(start, gang=replace(start.gang, name=name))], time)
        inside.append(said.earliest <= time <= said.latest)
    assert 0.77 < sum(inside[STARTS // 2 :]) / len(inside[STARTS // 2 :]) < 0.83


def test_a_gang_that_leaves_teaches_nothing_and_an_open_end_stays_open() -> None:
    ended = past_forecasts.ForecastCalibrator(late=2.0)
    said = ended.calibrate_and_record_forecasts({"next": start_times.StartForecast(0.0, 1000.0, math.inf)}, 0.0)
    assert said["next"] == start_times.StartForecast(0.0, 1000.0, math.inf)
    ended.learn_from_actual_starts(events.GangCancelled("next"), (), 5.0)
    machine = core()
    ended.learn_from_actual_starts(events.Tick(), machine.handle(events.GangSubmitted(gang("next", 1)), 9.0), 9.0)
    assert (ended.early, ended.late) == (1.0, 2.0)
