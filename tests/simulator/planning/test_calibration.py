"""Calibration finds the rule that made a trace, and warns where the waits have another cause.

The traces come from a scheduler of a few lines that counts GPUs, not from a replay.
"""

import json
import math
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

from scheduler.inputs import policies
from simulator.fleet import fleets
from simulator.planning import calibrations, cases
from simulator.trace import jobs, pods
from tests.simulator import command_line
from tests.simulator.planning.small_fleet import FLEET

pytestmark = pytest.mark.slow

JOBS, GPUS = 70, 32


def drawn(seed: int, gap_s: float = 2200.0) -> jobs.Trace:
    """Return jobs of one to four nodes, whose limits are up to three times too long."""
    random = np.random.default_rng(seed)
    duration = np.round(random.lognormal(7.8, 0.9, JOBS)) + 60
    return jobs.build(
        "cluster",
        [pods.training(gpus) for gpus in (8, 16, 24, 32)],
        names=[str(number) for number in range(JOBS)],
        submit_s=np.cumsum(np.round(random.exponential(gap_s, JOBS)) + 1),
        duration_s=duration,
        expected_s=np.round(duration * random.uniform(1, 3, JOBS)),
        shape=random.choice(4, JOBS, p=(0.5, 0.25, 0.15, 0.1)),
        tenant=random.integers(2, size=JOBS),
        tenants=("a", "b"),
    )


def earliest(booked: list[tuple[float, float, float]], now: float, job: tuple[float, float], gpus: int) -> float:
    """Return the first time from which a job has its GPUs until its limit, beside bookings of start, end and GPUs."""
    for start in sorted({now, *(end for _, end, _ in booked)}):
        moments = [start, *(begin for begin, _, _ in booked if start < begin < start + job[1])]
        if all(sum(size for begin, end, size in booked if begin <= at < end) + job[0] <= gpus for at in moments):
            return start
    return math.inf


def scheduled(trace: jobs.Trace, rule: str, ready=None, gpus: int = GPUS, limit_of_a: float = math.inf) -> jobs.Trace:
    """Return a trace with the starts that a rule gives; `ready` says when hidden causes let each job start."""
    ready = trace.submit_s if ready is None else ready
    size, start, now = trace.gpus(), np.full(len(trace), np.inf), -1.0
    reservations = {"skip": 0, "easy": 1}.get(rule, len(trace))
    while np.isinf(start).any():
        now = min(time for time in (*ready, *(start + trace.duration_s)) if time > now)
        running = np.flatnonzero((start <= now) & (now < start + trace.duration_s))
        booked, reserved = [(now, start[job] + trace.expected_s[job], size[job]) for job in running], 0
        for job in np.flatnonzero(np.isinf(start) & (ready <= now)):
            of_a = size[(start <= now) & (now < start + trace.duration_s) & (trace.tenant == 0)].sum()
            if trace.tenant[job] == 0 and of_a + size[job] > limit_of_a:
                continue
            at = earliest(booked, now, (size[job], trace.expected_s[job]), gpus)
            if at > now and rule == "fifo":
                break
            if at == now or reserved < reservations:
                booked.append((at, at + trace.expected_s[job], size[job]))
                reserved += at > now
            start[job] = now if at == now else np.inf
    return replace(trace, recorded_wait_s=start - trace.submit_s)


@pytest.fixture
def fleet(tmp_path: Path) -> Path:
    (tmp_path / "fleet.yaml").write_text(FLEET.replace("count: 2", "count: 4"))
    return tmp_path / "fleet.yaml"


def calibrated(trace: jobs.Trace, fleet: Path) -> calibrations.Calibration:
    made = calibrations.calibrate(cases.Case("today", trace, fleets.read(str(fleet)), policies.load("muster")))
    assert made is not None
    return made


@pytest.mark.parametrize("rule", ["fifo", "skip", "easy", "backfill"])
def test_the_rule_that_made_a_trace_is_found(fleet: Path, rule: str) -> None:
    made = calibrated(scheduled(drawn(1), rule), fleet)
    assert (made.best.rule, made.best.error, made.trusted) == (rule, 0, True)
    assert made.fits[1].error > 0


def one_node_each(trace: jobs.Trace) -> jobs.Trace:
    return replace(trace, shape=np.zeros(len(trace), dtype=np.int32))


def held(trace: jobs.Trace) -> jobs.Trace:
    return scheduled(trace, "skip", trace.submit_s + 20_000 * (np.arange(JOBS) % 3 == 0))


def paused(trace: jobs.Trace) -> jobs.Trace:
    down = (trace.submit_s > trace.submit_s[20]) & (trace.submit_s < trace.submit_s[35])
    return scheduled(trace, "skip", np.where(down, trace.submit_s[35], trace.submit_s))


CAUSES = {
    "dependencies, holds": lambda: held(drawn(2, 9000)),
    "an outage or maintenance": lambda: paused(drawn(2, 9000)),
    "limits per tenant. Jobs waited beside idle GPUs with a at 8 GPUs": lambda: scheduled(
        one_node_each(drawn(2)), "skip", limit_of_a=8
    ),
    "never held more than 16 of its 32 GPUs": lambda: scheduled(one_node_each(drawn(2)), "skip", gpus=16),
    "the fleet is smaller than the cluster": lambda: scheduled(drawn(2), "skip", gpus=64),
    "1 job ran there and can't start here": lambda: replace(
        scheduled(drawn(2), "skip"),
        shapes=(*drawn(2).shapes, pods.training(64)),
        shape=np.append(drawn(2).shape[1:], 4).astype(np.int32),
    ),
}


@pytest.mark.parametrize("cause", CAUSES)
def test_waits_with_another_cause_give_a_warning_that_names_it(fleet: Path, cause: str) -> None:
    made = calibrated(CAUSES[cause](), fleet)
    assert not made.trusted
    assert made.sentences()[1].startswith("This plan can't be trusted")
    assert cause in made.cause


def test_the_right_waits_for_the_wrong_jobs_are_no_agreement(fleet: Path) -> None:
    trace = scheduled(drawn(1), "skip")
    assert not calibrated(replace(trace, recorded_wait_s=trace.recorded_wait_s[::-1]), fleet).trusted


def test_agreement_within_the_slack_of_a_minute_is_said_to_show_little(fleet: Path) -> None:
    trace = one_node_each(drawn(2, 50_000))
    made = calibrated(replace(trace, recorded_wait_s=400.0 * (np.arange(JOBS) < 3)), fleet)
    assert "hardly any job waited" in made.sentences()[0]


def test_a_plan_opens_with_the_calibration_and_can_use_its_rule(fleet: Path) -> None:
    trace = scheduled(drawn(1).head(30), "fifo")
    columns = (trace.names, trace.submit_s, trace.submit_s + trace.recorded_wait_s, trace.duration_s, trace.gpus())
    rows = "".join(
        f"{name},{submit},{start},{lasts},{gpus}\n" for name, submit, start, lasts, gpus in zip(*columns, strict=True)
    )
    (fleet.parent / "jobs.csv").write_text(f"job,submitted,started,runtime,gpus\n{rows}")
    command = ("plan", fleet.parent / "jobs.csv", "--fleet", fleet, "--workers", 1, "--draws", 0)
    assert "uses the default queue rule, quick. To plan with fifo, add --queue fitted" in command_line.call(*command)[1]
    code, out, err = command_line.call(*command, "--queue", "fitted")
    assert (code, out.startswith("Recorded waits: mean ")) == (0, True), err
    assert out.index("replayed, fifo") < out.index("Today") < out.index("Today's queue rule is fifo")
    today = json.loads(command_line.call(*command, "--queue=fitted", "--json")[1])["cases"]["today"]["recorded"]
    assert today["wait, mean"] == pytest.approx(trace.recorded_wait_s.mean())
    assert "This plan uses skip as asked" in command_line.call(*command, "--queue", "skip")[1]
