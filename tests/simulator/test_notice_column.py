"""A replay gives notice as the scheduler does, and a job keeps the work that it saves in time."""

import pytest

from scheduler.core.gang import queue_config
from simulator import faults, replay
from simulator.trace import traces
from tests.support import small_core


@pytest.mark.parametrize(("notice_s", "wait_s", "lost_s"), [(0, 0, 1000), (200, 40, 40), (30, 30, 1030)])
def test_a_notice_trades_a_short_wait_for_the_victim_s_work(tmp_path, notice_s, wait_s, lost_s):
    rows = f"name,submit_s,duration_s,pods,gpus,priority,notice_s\nlow,0,5000,6,4,0,{notice_s}\nhigh,1000,100,6,4,1,0\n"
    (tmp_path / "jobs.csv").write_text(rows)
    trace, queue = traces.read(tmp_path / "jobs.csv"), queue_config.QueueConfig(preempt=True)
    jobs = replay.Replay(trace, small_core.compiled(), queue, broken=faults.Faults(save_s=40), validate=True).run().jobs
    assert (jobs.wait_s[1], jobs.lost_s[0]) == (wait_s, lost_s)
