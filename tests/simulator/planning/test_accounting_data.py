"""Plans from data as clusters export it: with a backlog, jobs that are too large, repeated records and bad rows."""

import json
import random
from pathlib import Path

import polars as pl
import pytest

from simulator.trace import jobs, summary, traces
from tests.simulator import command_line

DATA = Path(__file__).parents[2] / "data/purchases"
GOAL = "wait p90 < 1h"
BEGAN_S, HOUR_S = 1_800_000_000, 3600


def plan(trace, *options, fleet=DATA / "nodes.txt"):
    arguments = ("--fleet", fleet, "--goal", GOAL, "--grow", "hgx-h100", "--draws", 0, "--json", *options)
    code, out, err = command_line.call("plan", trace, *arguments)
    assert code == 0, err
    return json.loads(out)


def converted(source, target):
    assert command_line.call("trace", "convert", source, target)[0] == 0
    return target


def test_the_backlog_is_demand():
    got = plan(DATA / "backlog.txt")
    assert f"{GOAL}: 2 more hgx-h100" in got["answers"]
    assert got["calibration"]["trusted"] and got["calibration"]["recorded"]["mean"] == (0 + 119 + 72) * HOUR_S / 3
    assert "2 jobs that waited for up to 5.0 d" in got["answers"][-1] and "768 of its" in got["answers"][-1]


def test_the_answer_is_also_given_without_a_job_that_was_soon_withdrawn(tmp_path):
    (tmp_path / "jobs.csv").write_text("job_id,submit,start,end,gpus\na,0,0,900,8\ntypo,0,,120,16\n")
    named = "job typo (16 GPUs, waited 2 min and never started). Without it, the goal needs no more machines"
    assert named in str(plan(tmp_path / "jobs.csv")["answers"])


def test_nothing_assumed_is_written_as_a_fact(tmp_path):
    light = converted(DATA / "light.txt", tmp_path / "light.csv")
    assert not {"cpu_milli", "memory_mib", "communication_milli"} & set(pl.read_csv(light).columns)
    assert f"{GOAL}: 0 more hgx-h100" in plan(light)["answers"]
    for trace in (light, DATA / "light.txt"):
        policy = command_line.call("policy", "expect", trace)[1]
        assert "gpus: 2" in policy and "22000" not in policy and "180000" not in policy
    backlog = pl.read_csv(converted(DATA / "backlog.txt", tmp_path / "backlog.csv"))
    assert backlog["duration_s"].to_list() == [432_000, None, None]


@pytest.mark.parametrize(("file", "more"), [("too-large.csv", 2), ("too-large-last.csv", 1)])
def test_a_job_that_never_starts_fails_the_goal_and_is_named(file, more):
    got = plan(DATA / file)
    assert got["answers"][0] == f"{GOAL}: {more} more hgx-h100"
    assert "pretrain can never start, so the goal is missed. It needs 16 GPUs, on 2 nodes" in got["answers"][1]
    assert got["cases"]["today"]["recorded"]["goal: wait p90"] is None


def test_nothing_is_bought_for_a_goal_that_is_met_although_one_more_node_misses_it():
    got = plan(DATA / "too-large.csv", "--goal", "wait p90 of 1 GPU < 1h")
    assert got["answers"][0].endswith(": 0 more hgx-h100") and "pretrain can never start. It" in got["answers"][1]


def test_repeated_records_count_once():
    got = plan(DATA / "joined.txt")
    assert f"{GOAL}: 0 more hgx-h100" in got["answers"] and got["cases"]["today"]["recorded"]["GPU-hours"] == 880
    assert "the same run of the same job" in str(got["notes"])


def test_the_defects_of_accounting_data_are_named():
    with pytest.raises(jobs.TraceError, match="AccountingStorageTRES"):
        traces.read(DATA / "untracked.txt")
    got = summary.summarise(traces.read(DATA / "bad-row.swf"))
    assert (got.jobs, got.gpu_hours) == (1, 8) and "run time" in got.notes[0] and "(line 3)" in got.notes[0]


def export(seed, first_h, last_h):
    """Return what sacct writes at `last_h` about a drawn history, in which some jobs are requeued or cancelled."""
    draw, rows = random.Random(seed), ["JobID|Account|Submit|Eligible|Start|End|ElapsedRaw|Timelimit|State|ReqTRES"]
    for number, submit in enumerate([0, *sorted(draw.sample(range(1, 48), 11))]):
        start = submit + (number and draw.choice((0, 1, 9, 30)))
        end = start + (draw.choice((0, 2, 7, 40)) if number else 99)
        job = f"{number - (draw.random() < 0.2 and number > 1)}|{draw.choice('abc')}"
        tres = f"cpu=4,gres/gpu={draw.choice((1, 2, 6, 8, 11, 16))}"
        if submit > last_h or end < first_h:
            continue
        ran_h = max(0, min(end, last_h) - start)
        state = ("CANCELLED", "COMPLETED", "PENDING", "RUNNING")[2 * (end > last_h) + (ran_h > 0)]
        hours = (submit, submit, start if ran_h else None, end if end <= last_h else None)
        times = "|".join("Unknown" if hour is None else str(BEGAN_S + hour * HOUR_S + number) for hour in hours)
        rows.append(f"{job}|{times}|{ran_h * HOUR_S}|2-00:00:00|{state}|{tres}")
    return "\n".join(rows) + "\n"


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 8))])
def test_neither_converting_nor_joining_exports_changes_a_plan(tmp_path, seed):
    draw, whole, joined, fleet = random.Random(seed), *(tmp_path / name for name in ("a.txt", "b.txt", "nodes.txt"))
    whole.write_text(export(seed, 0, 50))
    parts = [export(seed, 0, draw.randint(20, 30)), export(seed, 15, draw.randint(35, 45)), export(seed, 30, 50)]
    joined.write_text("".join(draw.sample(parts, 3)))
    node = f"gpu:a100:{draw.choice((4, 8))}|{draw.choice((16, 128))}|256000|idle\n"
    fleet.write_text("NODELIST|GRES|CPUS|MEMORY|STATE\n" + "".join(f"n{number}|{node}" for number in range(4)))
    forms = whole, joined, converted(whole, tmp_path / draw.choice(("c.csv", "c.parquet")))
    first, *others = (plan(each, "--runtime", "collectives", fleet=fleet) | {"notes": []} for each in forms)
    assert others == [first, first]
