"""What the three queue modes promise, seen from outside: no overtaking, no delay of the head, one log for one input."""

import itertools
import math
import os
import subprocess
import sys

import numpy as np
import pytest
from hypothesis import given, settings

from scheduler.core.gang import decision_machine, effects, events, queue_config
from scheduler.core.gang.queries import backfill
from tests.simulator import small


@settings(max_examples=60)
@given(small.jobs() | small.crowds(), small.FLEETS | small.CROWDED)
def test_nobody_overtakes_in_fifo(jobs: list[small.Job], sizes: list[list[int]]) -> None:
    """Of two jobs of one priority the later one never starts first; only jobs that can never run do not start."""
    made = small.run(jobs, small.scored(small.racks(sizes)), "fifo")
    starts = made.starts()
    for priority in (0, 1):
        times = [starts[job.name][0] for job in jobs if job.priority == priority and job.name in starts]
        assert times == sorted(times)
    assert {job.name for job in jobs} - set(starts) == made.rejected()


@settings(max_examples=30)
@given(small.jobs() | small.crowds(), small.FLEETS | small.CROWDED)
def test_which_jobs_run_at_all_does_not_depend_on_the_mode(jobs: list[small.Job], sizes: list[list[int]]) -> None:
    rejected = [small.run(jobs, small.scored(small.racks(sizes)), mode).rejected() for mode in ("fifo", "skip", "easy")]
    assert rejected[0] == rejected[1] == rejected[2]


@settings(max_examples=60)
@given(small.jobs() | small.crowds(), small.FLEETS | small.CROWDED, small.MODES)
def test_gpu_seconds_are_the_integral_of_what_is_held(
    jobs: list[small.Job], sizes: list[list[int]], mode: queue_config.Mode
) -> None:
    """S6: start >= submit, end - start = duration, and never more in use than there is."""
    made = small.run(jobs, small.scored(small.racks(sizes)), mode)
    table, trace = made.outcome.jobs, made.outcome.trace
    ran = np.isfinite(table.start_s)
    assert (table.start_s[ran] >= trace.submit_s[ran]).all()
    assert np.allclose((table.end_s - table.start_s)[ran], trace.duration_s[ran])
    assert np.allclose((table.start_s - trace.submit_s)[ran], table.wait_s[ran])
    assert np.allclose(table.run_s[ran], trace.duration_s[ran])
    milli = {job.name: job.pods * job.gpus * job.milli for job in jobs}
    held = [
        (float(at), float(end), milli[str(name)])
        for at, end, name in zip(table.start_s[ran], table.end_s[ran], trace.names[ran], strict=True)
    ]
    capacity = 1000 * sum(map(sum, sizes))
    for low, _ in itertools.pairwise(sorted({moment for at, end, _ in held for moment in (at, end)})):
        assert sum(size for at, end, size in held if at <= low < end) <= capacity


def watched(patch: pytest.MonkeyPatch) -> list[tuple[str, float, float]]:
    """Record after every event the head, when it could start had nobody gone before it just now, and when it can."""
    promises: list[tuple[str, float, float]] = []
    plain = decision_machine.Machine.handle

    def handle(core: decision_machine.Machine, event: events.Event, now: float) -> list[effects.Effect]:
        answer = plain(core, event, now)
        head = core.queue.first_entry()
        if head is None:
            return answer
        started = {effect.gang.name for effect in answer if isinstance(effect, effects.Start)}
        behind = [
            holder
            for holder in core.placed_gangs
            if holder.gang.name in started and holder.submission_number > head.submission_number
        ]
        without = core.snapshot.copy()
        for holder in behind:
            for grant in holder.placement.grants:
                without.release(grant)
        every = [(holder.declared_end_time, holder.placement.grants) for holder in core.placed_gangs]
        others = [
            (holder.declared_end_time, holder.placement.grants) for holder in core.placed_gangs if holder not in behind
        ]
        clean = backfill.compute_head_reservation(without, head.gang, others, core.scoring, core.tiers).time
        promises.append(
            (
                head.gang.name,
                clean,
                backfill.compute_head_reservation(core.snapshot, head.gang, every, core.scoring, core.tiers).time,
            )
        )
        return answer

    patch.setattr(decision_machine.Machine, "handle", handle)
    return promises


@settings(max_examples=100)
@given(small.crowds(), small.CROWDED)
def test_easy_never_delays_the_head(jobs: list[small.Job], sizes: list[list[int]]) -> None:
    """A promise to the head never moves back, and with true run times it is kept."""
    with pytest.MonkeyPatch.context() as patch:
        promises = watched(patch)
        made = small.run(jobs, small.scored(small.racks(sizes)), "easy")
    best: dict[str, float] = {}
    for head, clean, time in promises:
        assert time <= min(clean, best.get(head, math.inf)) + 1e-9
        best[head] = time
    for head, time in best.items():
        assert made.starts()[head][0] <= time + 1e-9


@pytest.mark.parametrize("short", [1.0, 8.0])
def test_easy_fills_the_hole_that_fifo_leaves(short: float) -> None:
    jobs = [
        small.Job("a", 0.0, 10.0, gpus=2),
        small.Job("wide", 1.0, 5.0, gpus=4),
        small.Job("short", 2.0, short, gpus=2),
        small.Job("long", 3.0, 50.0, gpus=2),
    ]
    fleet = small.racks([[4]])
    easy, fifo = (small.run(jobs, small.scored(fleet), mode).starts() for mode in ("easy", "fifo"))
    assert (easy["short"][0], easy["wide"][0], easy["long"][0]) == (2.0, 10.0, 15.0)
    assert (fifo["wide"][0], fifo["short"][0], fifo["long"][0]) == (10.0, 15.0, 15.0)


@pytest.mark.parametrize(("mode", "expected"), [("easy", (53.0, 3.0)), ("backfill", (15.0, 20.0))])
def test_backfill_delays_no_job_ahead_where_easy_protects_only_the_head(
    mode: str, expected: tuple[float, float]
) -> None:
    """The long job leaves the head its GPUs, but not the second job, which needs all four."""
    jobs = [
        small.Job("a", 0.0, 10.0, gpus=3),
        small.Job("head", 1.0, 5.0, gpus=2),
        small.Job("second", 2.0, 5.0, gpus=4),
        small.Job("short", 2.5, 0.25, gpus=1),
        small.Job("long", 3.0, 50.0, gpus=1),
    ]
    starts = small.run(jobs, small.scored(small.racks([[4]])), mode).starts()
    assert (starts["head"][0], starts["short"][0]) == (10.0, 2.5)
    assert (starts["second"][0], starts["long"][0]) == expected


def test_two_that_are_harmless_alone_are_not_so_together() -> None:
    """Five of eight GPUs are promised from 10 s on; three are left over, and not twice."""
    jobs = [
        small.Job("a", 0.0, 10.0, gpus=4),
        small.Job("b", 0.0, 5.0, gpus=4),
        small.Job("head", 1.0, 5.0, gpus=5),
        small.Job("x", 2.0, 90.0, gpus=2),
        small.Job("y", 3.0, 90.0, gpus=2),
    ]
    starts = small.run(jobs, small.scored(small.racks([[8]])), "easy").starts()
    assert (starts["x"][0], starts["head"][0], starts["y"][0]) == (5.0, 10.0, 15.0)


SCRIPT = """
import numpy as np
from simulator import faults
from tests.simulator import small
draws = np.random.default_rng(0)
jobs = [
    small.Job(f"j{i}", float(i // 2), float(draws.integers(1, 30)), int(draws.integers(1, 4)),
              int(draws.choice((1, 2, 4))), cpu=int(draws.integers(0, 4)), required=("", "rack")[i % 2],
              priority=int(draws.integers(0, 3)))
    for i in range(80)
]
scored = small.scored(small.racks([[4, 4, 2], [4, 1], [4, 4, 4]]), "opportunity-cost")
broken = faults.Faults(node_mtbf_s=200.0, repair_s=20.0, restart_s=1.0)
for mode in ("skip", "easy"):
    print("\\n".join(small.run(jobs, scored, mode, preempt=True, broken=broken, seed=4).log))
"""


@pytest.mark.slow
def test_logs_are_equal_under_any_hash_seed() -> None:
    logs = [
        subprocess.run(
            [sys.executable, "-c", SCRIPT], capture_output=True, check=True, env={**os.environ, "PYTHONHASHSEED": seed}
        ).stdout
        for seed in ("0", "4242")
    ]
    assert len(logs[0].splitlines()) > 200
    assert b"NodeFailed" in logs[0] and b"PreemptedByPriority" in logs[0]
    assert logs[0] == logs[1]
