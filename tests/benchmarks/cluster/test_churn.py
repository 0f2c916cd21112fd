"""What the samples of an hour of churn come to."""

import pytest

from benchmarks import figure
from benchmarks.cluster import churn


@pytest.mark.parametrize(
    ("mib", "level"),
    [
        pytest.param(lambda minute: 200 + 10 * min(minute, 10), True, id="grows during the warm-up"),
        pytest.param(lambda minute: 600 if minute == 58 else 300, True, id="has one peak"),
        pytest.param(lambda minute: 300 + minute / 2, False, id="keeps growing"),
    ],
)
def test_memory_is_level_unless_it_grows_after_the_warm_up(mib, level):
    samples = [churn.Sample(60 * minute, {"leader": mib(minute), "standby": 100}) for minute in range(60)]
    run = churn.Run(3600, samples, ended=10, started=9)
    assert [each.ok for each in figure.take("churn", churn.measurements(run))] == [level, True, True]
