"""The account of a replay agrees with the times of its jobs."""

import random
from dataclasses import replace

import pytest

from scheduler.core.gang import queue_config
from simulator import faults, replay
from simulator.report import usage
from simulator.trace import traces
from tests.support import small_core


def replayed(folder, **settings):
    draw, table = random.Random(1), folder / "jobs.csv"
    rows = (
        f"j{i},{500 + 300 * i},{draw.randint(900, 4000)},4,{draw.randint(1, 3)},{i % 3},=t{i % 2}" for i in range(24)
    )
    table.write_text("\n".join(("name,submit_s,duration_s,gpus,pods,priority,tenant", *rows)))
    return replay.Replay(traces.read(table), small_core.compiled(), accounted=True, **settings).run()


def test_failures_and_evictions_add_up(tmp_path):
    broken = faults.Faults(node_mtbf_s=20_000, gpu_mtbf_s=90_000, checkpoint_s=600, restart_s=60)
    outcome = replayed(tmp_path, queue=queue_config.QueueConfig(preempt=True), broken=broken)
    hours, jobs, gpus = usage.rows(outcome, [])[0]["hours"], outcome.jobs, outcome.trace.gpus()
    assert hours["total"] == pytest.approx(24 * (outcome.end_s - outcome.trace.submit_s[0]) / 3600)
    assert hours["used"] == pytest.approx(gpus @ outcome.trace.duration_s / 3600)
    assert hours["lostToFailures"] + hours["lostToEvictions"] == pytest.approx(gpus @ jobs.lost_s / 3600)
    assert min(hours["lostToFailures"], hours["lostToEvictions"], hours["unavailable"]) > 0 and hours["idle"] is None


def test_an_outcome_without_an_account_is_summed_from_its_jobs(tmp_path):
    outcome = replayed(tmp_path)
    kept, summed = (usage.rows(each, ["tenant", "model"]) for each in (outcome, replace(outcome, account=None)))
    assert summed == [row | {"hours": row["hours"] | {"reserved": None}} for row in kept]
