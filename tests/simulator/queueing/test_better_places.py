"""Virtual time wakes the machine for a gang that waits for a better place."""

import dataclasses

import numpy as np
import pytest

from scheduler.core.gang import queue_config
from scheduler.core.gang.parts import deadlines
from scheduler.core.placement import bandwidths
from tests.core.placement import fleets
from tests.simulator import runs


@pytest.mark.parametrize(
    ("others_s", "expected_s", "starts_s"),
    [(1000, 1000, 1000), (50_000, 50_000, 10), (50_000, 1000, None)],
    ids=["a-better-one-comes", "none-is-expected", "none-comes"],
)
def test_a_gang_waits_for_a_better_place_until_it_is_due(
    others_s: float, expected_s: float, starts_s: float | None
) -> None:
    shapes = (runs.shape(gpus=4), runs.shape(2, gpus=4))
    # Two racks of two machines: one of each is free from 10 s on.
    jobs = runs.trace([0, 0, 0, 0, 5], [10, others_s, 10, others_s, 1000], shapes, shape=[0, 0, 0, 0, 1])
    jobs = dataclasses.replace(jobs, expected_s=np.array([10, expected_s, 10, expected_s, 1000.0]))
    queue = queue_config.QueueConfig(least_bandwidth=60)
    narrow = bandwidths.Tiers((("block", 400_000),))
    outcome = runs.made(jobs, fleets.racks(2, 2), queue, tiers=narrow).run()
    pair = jobs.gang(4)
    assert outcome.jobs.start_s[4] == (starts_s or deadlines.starvation_deadline(5, pair, 1000))
