"""A trace tells a replay what a live scheduler would know, and keeps what was recorded apart."""

import json
from pathlib import Path

import numpy as np
import polars as pl
import pytest

from simulator.fleet import fleets
from simulator.trace import summary, synthetic, traces, tres, workloads
from tests.simulator import command_line
from tests.simulator.command_line import without_plots  # noqa: F401  a fixture
from tests.simulator.trace import record_files

GPUS = "cpu=8,gres/gpu=8,node=1"
SWF = "; log\n1 0 5 600 8 -1 -1 8 -1 -1 1 1 1 1 1 1 -1 -1\n"
UNDECLARED = {
    "own columns": "name,submit_s,duration_s,gpus\na,0,600,8\n",
    "an empty cell": "name,submit_s,duration_s,gpus,expected_s\na,0,600,8,\n",
    "any table": "job,submitted,runtime,gpus\na,0,600,8\n",
    "any table, no limit": "job,submitted,runtime,gpus,time limit\na,0,600,8,UNLIMITED\n",
    "sacct": f"JobID|Submit|ElapsedRaw|AllocTRES\n1|2026-11-02T08:00:00|600|{GPUS}\n",
    "sacct, no limit": f"JobID|Submit|ElapsedRaw|Timelimit|AllocTRES\n1|2026-11-02T08:00:00|600|UNLIMITED|{GPUS}\n",
    "elasticflow": "job_id,submission_time,duration,num_gpu\na,0,600,8\n",
    "gavel": "model,total_steps,arrival_s,gang_size\nA3C,100,0,1\n",
    "openb": "name,cpu_milli,memory_mib,num_gpu,gpu_milli\na,1,1,1,1000\n",
    "swf": SWF,
    "kubernetes": {"items": [record_files.JOB]},
}


@pytest.mark.parametrize("content", UNDECLARED.values(), ids=UNDECLARED)
def test_a_job_that_declares_nothing_has_no_expected_run_time(tmp_path: Path, content: object) -> None:
    trace = record_files.read(tmp_path, content)
    assert trace.expected_s.tolist() == [0]
    assert summary.declarations(trace).startswith("0 of 1 jobs declared a run time")
    assert command_line.call("trace", "convert", tmp_path / "records.txt", tmp_path / "own.csv")[0] == 0
    assert pl.read_csv(tmp_path / "own.csv")["expected_s"].to_list() == [0]


ANNOTATED = {"metadata": {"annotations": {"muster.dev/expected-seconds": "5400"}}, "spec": record_files.pod_spec(8)}


@pytest.mark.parametrize(
    "content",
    [
        "job,submitted,runtime,gpus,Time limit (h)\na,0,600,8,1.5\n",
        "job,submitted,runtime,gpus,time_limit_min\na,0,600,8,90\n",
        "job,submitted,runtime,gpus,Timelimit\na,0,600,8,90:00\n",
        {"items": [record_files.JOB | {"spec": {"template": ANNOTATED}}]},
    ],
)
def test_declared_run_times_are_read(tmp_path: Path, content: object) -> None:
    assert record_files.read(tmp_path, content).expected_s.tolist() == [5400]


@pytest.mark.parametrize(("given", "declared"), [({}, 0), ({"overestimate": 1.0}, 5)])
def test_generated_jobs_declare_run_times_only_on_request(given: dict[str, float], declared: int) -> None:
    spec = workloads.Spec(jobs=5, fleet_gpus=8, classes=[workloads.JobClass(name="a")], **given)
    source = workloads.Workload(metadata=workloads.Metadata(name="w"), spec=spec)
    assert summary.summarise(synthetic.generate(source, np.random.default_rng(0))).declared == declared


DAY = "2026-11-02T"
MORNING = 1_793_606_400
CHAIN = (
    "JobID|Submit|Eligible|Start|ElapsedRaw|AllocTRES\n"
    f"1|{DAY}08:00:00|{DAY}08:00:00|{DAY}08:00:00|3600|{GPUS}\n"
    f"2|{DAY}08:00:01|{DAY}09:00:00|{DAY}09:01:00|3600|{GPUS}\n"
)
TIMES = ((0, 0, 0), (1, 3600, 3660))


def slurm_job(number: int, submit: int, eligible: int, start: int) -> dict[str, object]:
    time = {
        "submission": MORNING + submit,
        "eligible": str(MORNING + eligible),
        "start": MORNING + start,
        "elapsed": 3600,
    }
    return {"job_id": number, "time": time, "tres": {"allocated": [{"type": "gres", "name": "gpu", "count": 8}]}}


ROWS = "a,0,0,0,3600,8\nb,1,3600,3660,3600,8\n"
CHAINS = {
    "sacct": CHAIN,
    "sacct for people": record_files.fixed_width(CHAIN),
    "sacct as JSON": {"jobs": [slurm_job(number, *times) for number, times in enumerate(TIMES, 1)]},
    "sacct with Planned": CHAIN.replace("Eligible", "Planned")
    .replace(f"|{DAY}09:00:00|", "|00:01:00|")
    .replace(f"|{DAY}08:00:00|{DAY}08:00:00|3600", f"|00:00:00|{DAY}08:00:00|3600"),
    "own columns": f"name,submit_s,eligible_s,start_s,duration_s,gpus\n{ROWS}",
    "any table": f"job,submitted,Eligible time,started,runtime,gpus\n{ROWS}",
    "swf": "; log\n1 0 0 3600 8 -1 -1 8 -1 -1 1 1 1 1 1 1 -1 -1\n2 1 3659 3600 8 -1 -1 8 -1 -1 1 1 1 1 1 1 1 0\n",
}


@pytest.mark.parametrize("content", CHAINS.values(), ids=CHAINS)
def test_a_job_arrives_when_it_becomes_eligible(tmp_path: Path, content: object) -> None:
    trace = record_files.read(tmp_path, content)
    assert (trace.submit_s.tolist(), trace.recorded_wait_s.tolist()) == ([0, 3600], [0, 60])
    assert "1 job could not start at submission" in " ".join(trace.notes)
    assert command_line.call("trace", "convert", tmp_path / "records.txt", tmp_path / "own.csv")[0] == 0
    converted = traces.read(tmp_path / "own.csv")
    assert (converted.submit_s.tolist(), converted.recorded_wait_s.tolist()) == ([0, 3600], [0, 60])


@pytest.mark.parametrize(("eligible", "arrives_s"), [("Unknown", 1), (f"{DAY}23:00:00", 3660)])
def test_an_eligible_time_that_is_missing_or_after_the_start(tmp_path: Path, eligible: str, arrives_s: int) -> None:
    assert record_files.read(tmp_path, CHAIN.replace(f"{DAY}09:00:00", eligible)).submit_s.tolist() == [0, arrives_s]


@pytest.mark.parametrize(("labels", "wait_s"), [({}, 0), ({"kueue.x-k8s.io/queue-name": "a"}, 300)])
def test_only_what_kueue_suspends_waits_for_gpus(tmp_path: Path, labels: dict[str, str], wait_s: int) -> None:
    job_set = record_files.JOB_SET | {"metadata": record_files.JOB_SET["metadata"] | {"labels": labels}}
    assert record_files.read(tmp_path, {"items": [job_set]}).recorded_wait_s.tolist() == [wait_s]


def test_a_gang_arrives_with_its_last_pod(tmp_path: Path) -> None:
    first, last = (record_files.pod(name, **{"job-name": "train"}) for name in "ab")
    last["metadata"]["creationTimestamp"] = f"{DAY}09:04:00Z"
    assert record_files.read(tmp_path, {"items": [first, last]}).recorded_wait_s.tolist() == [60]


@pytest.mark.parametrize(("classes", "distinct"), [(2, 2), (40, 1)])
def test_slurm_priorities_count_if_they_are_fixed_classes(tmp_path: Path, classes: int, distinct: int) -> None:
    rows = "".join(f"{number}|{DAY}08:00:00|60|{number % classes}|{GPUS}\n" for number in range(40))
    trace = record_files.read(tmp_path, f"JobID|Submit|ElapsedRaw|Priority|AllocTRES\n{rows}")
    assert (len(set(trace.priority.tolist())), "fair share" in " ".join(trace.notes)) == (distinct, distinct == 1)


@pytest.mark.parametrize(
    ("words", "count", "model"),
    [
        ("cpu=8,gres/gpu:2080ti=2,mem=64G", 2, "2080ti"),
        ("gres/gpu:3090=2,gres/gpu=2", 2, "3090"),
        ("gpu:3090:8(S:0-1)", 8, "3090"),
        ("gpu:4(S:0-1),shard:16", 4, ""),
        ("gpu:(null):4", 4, ""),
        ("gpu:mi250x+:no_consume:4", 4, "mi250x+"),
        ("gres/gpumem=8000,gres/gpu:1g.10gb=1", 0, ""),
    ],
)
def test_a_slurm_gpu_type_may_have_any_name(words: str, count: int, model: str) -> None:
    assert tres.gpus(words) == (count, model)


def test_slurm_files_with_gpu_types_of_digits_or_none(tmp_path: Path) -> None:
    rows = "".join(f"{n}|{DAY}09:00:00|3600|gres/gpu:{kind}=2\n" for n, kind in enumerate(("2080ti", "rtx2080ti")))
    made = summary.summarise(record_files.read(tmp_path, f"JobID|Submit|ElapsedRaw|AllocTRES\n{rows}"))
    assert (made.jobs, made.gpu_hours) == (2, 4)
    gres = ("a100:4(S:0-1)", "2080ti:4(S:0-1)", "3090:8(S:0-1)", "4090:2", "4(S:0-1)")
    path = tmp_path / "nodes.txt"
    path.write_text(
        "NODELIST|GRES|CPUS|MEMORY\n" + "".join(f"n{n}|gpu:{each}|64|512000\n" for n, each in enumerate(gres))
    )
    fleet = fleets.read(str(path))
    assert [len(node.gpus) for node in fleet.nodes()] == [4, 4, 8, 2, 4]
    assert "the GPUs of n4 are of an unknown model" in fleets.notes(fleet)[0]
    assert tres.is_cut("gpu:3090")


NAMES = ["@SUM(1)", "=1+1", "+a", "-b", "'=c", "d;=1", "it's", "\uff1d2"]


def test_names_stay_text_in_a_spreadsheet_and_are_read_back(tmp_path: Path) -> None:
    pl.DataFrame({"name": NAMES, "tenant": NAMES, "submit_s": 0, "duration_s": 60, "gpus": 1}).write_parquet(
        tmp_path / "in.parquet"
    )
    assert command_line.call("trace", "convert", tmp_path / "in.parquet", tmp_path / "own.csv")[0] == 0
    code, out, err = command_line.call(
        "replay", tmp_path / "own.csv", "--fleet", "demo", "--json", "--out", tmp_path / "o"
    )
    assert (code, json.loads(out)["jobs"]) == (0, len(NAMES)), err
    for path in (tmp_path / "own.csv", tmp_path / "o" / "jobs.csv"):
        written = pl.read_csv(path)
        escaped = ["'@SUM(1)", "'=1+1", "'+a", "'-b", "''=c", "d;'=1", "it's", "'\uff1d2"]
        assert written["name"].to_list() == written["tenant"].to_list() == escaped
        trace = traces.read(path)
        assert trace.names.tolist() == list(trace.tenants) == NAMES
