"""The model of Kueue in front of the simulator."""

import pytest

from benchmarks.queues import behind_kueue, waits
from scheduler.core.gang import queue_config
from scheduler.core.placement import scorings
from scheduler.inputs import policies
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


@pytest.mark.slow
def test_a_gang_that_has_waited_for_half_an_hour_gives_its_quota_to_the_next() -> None:
    def waits_s(run_s: list[int]) -> list[float]:
        shapes, names = [pods.training(328, pods.PodSize(8))], ["first", "long", "short"]
        trace = jobs.build(
            "three", shapes, names=names, submit_s=[0, 1, 2], duration_s=run_s, expected_s=run_s, shape=[0] * 3
        )
        scoring = scorings.compile_scoring(policies.load("muster"), waits.fleet())
        share = 2 * 328 / scoring.topology.total_gpus
        run = behind_kueue.BehindKueue(trace, scoring, queue_config.QueueConfig("quick"), quota_share=share)
        return list(run.run().jobs.wait_s.tolist())

    assert waits_s([100, 1000, 10]) == [0, 99, 1098]
    assert waits_s([2000, 1000, 10]) == [0, 2009, 1998]
