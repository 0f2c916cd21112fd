"""The forecast's input is pickled while the control loop goes on."""

import pickle

import pytest

from scheduler.programs.service.replica import forecast_workers


@pytest.mark.regression
async def test_a_cache_that_is_filled_meanwhile_does_not_end_the_scheduler():
    class FillsCache:
        def __reduce__(self):
            cache["third"] = 3
            return int, (1,)

    cache = {"first": FillsCache(), "second": 2}
    assert pickle.loads(await forecast_workers._serialized(cache, None)) == {"first": 1, "second": 2, "third": 3}
