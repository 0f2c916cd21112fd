"""The model of Kueue in front of the simulator."""

import pytest

from benchmarks.queues import behind_kueue, waits
from scheduler import policies
from scheduler.gang import queue_config
from scheduler.placement import scorings
from simulator.trace import jobs, pods


@pytest.mark.slow
def test_the_oldest_job_within_the_quota_starts_however_short_the_others_are() -> None:
    run_s = [100, 1000, 10, 10]
    trace = jobs.build(
        "four",
        [pods.training(gpus, pods.PodSize(8)) for gpus in (328, 8)],
        names=["first", "long", "short", "small"],
        submit_s=[0, 1, 2, 3],
        duration_s=run_s,
        expected_s=run_s,
        shape=[0, 0, 0, 1],
    )
    scoring = scorings.compile_scoring(policies.load("muster"), waits.fleet())
    outcome = behind_kueue.BehindKueue(trace, scoring, queue_config.QueueConfig("quick")).run()
    assert outcome.jobs.wait_s.tolist() == [0, 99, 1098, 0]
