"""An elastic job loses the pods that a preemptor needs, works more slowly, and gets them back."""

import random
from dataclasses import replace

import pytest

from simulator import defaults, outcomes, replay
from simulator.trace import traces
from tests.support import small_core


def replayed(folder, rows):
    lines = ["name,submit_s,duration_s,pods,gpus,min_member,priority", *(",".join(map(str, row)) for row in rows)]
    (folder / "jobs.csv").write_text("\n".join(lines) + "\n")
    queue = replace(defaults.INSTALLED, preempt=True, least_bandwidth=0)
    return replay.Replay(traces.read(folder / "jobs.csv"), small_core.compiled(), queue, validate=True).run()


def test_a_job_that_lends_half_its_pods_is_late_by_half_that_time(tmp_path):
    low = "low", 0, 1000, 6, 4, 1, 0
    alone, shared = replayed(tmp_path, [low]), replayed(tmp_path, [low, ("high", 100, 200, 3, 4, 0, 9)])
    assert shared.jobs.starts.tolist() == [1, 1] and shared.jobs.start_s[1] == 100
    assert shared.jobs.end_s[0] == pytest.approx(alone.jobs.end_s[0] + shared.jobs.run_s[1] / 2)
    assert shared.jobs.run_s[0] == pytest.approx(shared.jobs.end_s[0])


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_all_jobs_finish_and_each_second_is_a_wait_or_a_run(tmp_path, seed):
    draw = random.Random(seed).randint
    rows = [(f"j{n}", 60 * n, draw(50, 600), draw(2, 6), draw(1, 4), draw(0, 2), draw(0, 3)) for n in range(40)]
    jobs = replayed(tmp_path, rows).jobs
    assert (jobs.state == outcomes.State.FINISHED).all()
    assert (jobs.end_s - jobs.wait_s - jobs.run_s).tolist() == pytest.approx([row[1] for row in rows], abs=1e-6)
