"""Goals that weigh jobs, the submissions that decide a purchase, and the replays that a plan can spare."""

import json
import math
from pathlib import Path

import numpy as np
import pytest

from simulator import replay
from simulator.planning import calibrations, demands, goals
from simulator.trace import submissions, traces
from tests.simulator import command_line
from tests.simulator.planning.small_fleet import FLEET

LIGHT = [f"{job},lab,{job * 9000},{job * 9000},8000,8" for job in range(1, 21)]
"""Each of them uses one of the two nodes, and none waits."""


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("fleet.yaml").write_text(FLEET)


def written(rows, starts=False):
    Path("jobs.csv").write_text("\n".join([f"id,team,submit,{'start' if starts else 'x'},duration,gpus", *rows]))
    return Path("jobs.csv")


def plan(rows, *options, by="", starts=False):
    goal = ("--goal", f"wait p90 {by} < 1min", "--grow", "hgx-h100", "--draws", 0, "--workers", 1, "--json")
    code, out, err = command_line.call("plan", written(rows, starts), "--fleet", "fleet.yaml", *goal, *options)
    assert code == 0, err
    return json.loads(out)


def quotas():
    spec = "{quotas: [{nominal: 8, borrowingLimit: 0}]}"
    Path("q.yaml").write_text(f"apiVersion: muster.dev/v1alpha1\nkind: Tenant\nmetadata: {{name: lab}}\nspec: {spec}")
    return "q.yaml"


def array(number, at_s):
    return [f"{number}_{task},sweeps,{at_s},,100,8" for task in range(7)]


def test_an_array_that_decides_the_purchase_is_named():
    got = plan(LIGHT + array(900, 9100))
    assert got["answers"][0] == "wait p90 < 1min: 3 more hgx-h100"
    assert "0.4 % of the GPU-hours decides this answer: array 900 of 7 tasks (tenant sweeps" in got["answers"][1]
    assert "no more machines" in got["answers"][1] and '"wait p90 by submission < 1min"' in got["answers"][1]
    assert got["decided_by"]["purchase_without"] == {}


@pytest.mark.parametrize("by", ["by submission", "by GPU-hours"])
def test_a_small_array_does_not_decide_a_weighted_goal(by):
    got = plan(LIGHT + array(900, 9100), by=by)
    assert got["answers"][0].endswith(": 0 more hgx-h100") and got["decided_by"] is None


@pytest.mark.parametrize(
    ("more", "named"),
    [
        (array(900, 9100) + array(901, 45_100), {"900_0", "901_0"}),
        (["hog,lab,0,,200000,16"], {"hog"}),
        (["huge,lab,0,,100,64"], {"huge"}),
        ([f"x{job},lab,{job * 9000 + 10},,900,16" for job in range(1, 21)], set()),
    ],
    ids=["two arrays", "others wait for it", "too large", "steady demand"],
)
def test_only_the_submissions_that_matter_are_named(more, named):
    got = plan(LIGHT + more)
    assert ": 0 more" not in got["answers"][0]
    assert {each["jobs"][0] for each in (got["decided_by"] or {}).get("submissions", ())} == named


def test_a_plan_says_that_more_submissions_may_decide_it_than_it_names():
    light = [f"{job},lab,{job * 9000},,8000,8" for job in range(1, 41)]
    got = plan(light + [row for number in range(4) for row in array(900 + number, 9100 + 18_000 * number)])
    assert (len(got["decided_by"]["submissions"]), got["decided_by"]["further_submissions"]) == (3, 1)
    assert "That may be due to 1 further submission." in got["answers"][1]


@pytest.mark.parametrize("seed", range(5))
def test_a_weight_counts_like_so_many_equal_jobs(seed):
    draw = np.random.default_rng(seed)
    seconds, counts = draw.random(12), draw.integers(0, 6, 12)
    repeated = np.sort(np.repeat(seconds, counts))
    assert goals.measure("wait mean by GPU-hours").of(seconds, counts / 7) == pytest.approx(repeated.mean())
    for percent in range(1, 100):
        expected = repeated[math.ceil(percent * len(repeated) / 100) - 1]
        assert goals.measure(f"wait p{percent} by GPU-hours").of(seconds, counts / 7) == expected


def test_submissions_are_arrays_or_sweeps_and_stay_whole_when_demand_grows():
    rows = [
        "7_0,a,0",
        "8[1].pbs,a,0",
        "s1,a,1",
        "other,b,1",
        "s2,a,2",
        "s3,a,4",
        "late,a,9",
        "7_1,a,90",
        "8[2].pbs,a,99",
    ]
    trace = submissions.numbered(traces.read(written([f"{row},,50,1" for row in rows])))
    assert submissions.of(trace).tolist() == [0, 1, 2, 3, 2, 2, 6, 0, 1]
    grown, once = demands.scaled(trace, 3), goals.measure("wait by submission")
    weights = dict(zip(trace.names, once.weights(trace), strict=True))
    assert once.weights(grown).tolist() == [weights[name.partition("~")[0]] for name in grown.names]


@pytest.mark.parametrize(
    ("count", "gap_s", "span_s", "expected"),
    [(20, 3, 90_000, 1), (20, 60, 90_000, 1), (19, 3, 90_000, 19), (20, 61, 90_000, 20), (100, 3, 300, 100)],
)
def test_a_slow_sweep_is_one_submission_and_steady_demand_is_not(count, gap_s, span_s, expected):
    rows = [*(f"s{job},a,{job * gap_s},,50,1" for job in range(count)), f"last,b,{span_s},,50,1"]
    assert len(set(submissions.of(traces.read(written(rows)))[:-1])) == expected


@pytest.mark.slow
@pytest.mark.parametrize("preempts", [False, True])
def test_a_plan_with_quotas_says_if_it_preempts_nothing(preempts):
    got = plan(LIGHT[:2], "--quotas", quotas(), *["--no-preempt"] * (not preempts))
    assert ("add --preempt" in " ".join(got["assumptions"])) != preempts


@pytest.mark.parametrize(
    ("wait_s", "queue", "needed"), [(0, "quick", False), (0, "fitted", True), (400, "quick", True)]
)
def test_quotas_are_replayed_only_where_they_are_needed(monkeypatch, wait_s, queue, needed):
    """The second job of each pair waits only under the quota."""
    rows = [f"{job}{part},lab,{job * 900},{job * 900 + part * wait_s},400,8" for job in (1, 2, 3) for part in (0, 1)]
    run, with_quotas = replay.Replay.run, []
    monkeypatch.setattr(calibrations, "FEW_JOBS", 0)
    monkeypatch.setattr(replay.Replay, "run", lambda own, **kw: with_quotas.append(own.queue.tenants) or run(own, **kw))
    got = plan(rows, "--quotas", quotas(), "--queue", queue, "--goal", "wait max < 1h", starts=True)
    assert (got["calibration"]["without_quotas"], got["calibration"]["trusted"]) == (not needed, queue == "quick")
    assert got["cases"]["today"]["recorded"]["goal: wait max"] == 400
    assert sum(map(bool, with_quotas)) == 1 + needed * len(got["calibration"]["replayed"])


def test_a_plan_without_its_kind_is_told_so():
    Path("plan.yaml").write_text("apiVersion: muster.dev/v1alpha1\nspec: {trace: jobs.csv, fleet: fleet.yaml}\n")
    code, _, err = command_line.call("plan", "plan.yaml")
    assert code == 2 and "kind: Plan" in err and "--fleet" not in err
