"""The accounting files of PBS, LSF and Slurm are read, or named with a remedy."""

import random

import pytest

from simulator.trace import content, jobs, summary
from tests.simulator.trace.record_files import facts, read

T = 1_793_606_400


def pbs(kind, job, resources="Resource_List.ngpus=4", **hours):
    times = " ".join(f"{key}={T + 3600 * hour}" for key, hour in ({"ctime": 0} | hours).items())
    return f"11/02/2026 10:00:00;{kind};{job};user=u1 group=lab project=_pbs_project_default {times} {resources}\n"


PBS = pbs("E", "1.head", "Resource_List.ngpus=4 Resource_List.walltime=04:00:00", start=0, end=2)
PBS += pbs("E", "2.head", 'Resource_List.ngpus=8 account="a b"', etime=1, start=2, end=3)


def test_a_pbs_log_is_read(tmp_path, monkeypatch):
    monkeypatch.setattr(content, "HEAD_BYTES", 256)
    trace = read(tmp_path, PBS)
    assert facts(trace) == [("1.head", 0, 7200, 4, "lab"), ("2.head", 3600, 3600, 8, "a b")]
    assert (trace.expected_s.tolist(), trace.recorded_wait_s.tolist()) == ([14_400, 0], [0, 3600])
    assert read(tmp_path, PBS, columns={"tenant": "user"}).tenants == ("u1",)


@pytest.mark.parametrize(
    "resources",
    [
        "Resource_List.select=2:ncpus=8:ngpus=4+ngpus=1+3:ncpus=1",
        "Resource_List.nodes=2:ppn=8:gpus=4:shared+n7:gpus=1",
        "exec_vnode=(a:ngpus=4+a[1]:ngpus=4)+(7:ncpus=1:ngpus=1)",
    ],
)
def test_pbs_gpus_add_up_over_chunks(tmp_path, resources):
    assert read(tmp_path, pbs("E", "1", resources, start=0, end=1)).gpus().tolist() == [9]


@pytest.mark.parametrize("order", [1, -1])
def test_every_pbs_run_counts_once_or_is_named(tmp_path, order):
    lines = [pbs("S", "1", start=0), pbs("R", "1", start=0, end=1), *[pbs("E", "1", start=3, end=5)] * 2]
    lines += [pbs("E", "2[]", start=0, end=5), pbs("E", "2[1]", start=0, end=1), pbs("S", "3", start=4), pbs("Q", "4")]
    lines += [pbs("S", "5", start=0), pbs("A", "5"), pbs("E", "6", "Resource_List.ngpus_a100=2", start=0, end=1)]
    trace = read(tmp_path, "".join(lines[::order]))
    assert sorted(row[:3] for row in facts(trace)) == [
        ("1", 0, 3600),
        ("1#2", 3600, 7200),
        ("2[1]", 0, 3600),
        ("3", 0, 3600),
        ("4", 0, 3600),
    ]
    assert all(
        text in str(trace.notes) for text in ("run time so far (3)", "run time (4)", "missing (5)", "not counted (6)")
    )


@pytest.mark.parametrize("columns", [{}, {"submit": "time_submit", "start": "time_start", "end": "time_end"}])
def test_slurms_database_has_limits_in_minutes_and_computed_priorities(tmp_path, columns):
    rows = "".join(f"{job},720,{T},{T},{T + 60},8,{job}\n" for job in range(40))
    trace = read(tmp_path, f"id_job,timelimit,time_submit,time_start,time_end,gpus,priority\n{rows}", columns=columns)
    assert (set(trace.expected_s), set(trace.priority), "fair share" in str(trace.notes)) == ({43_200}, {0}, True)


DATABASE = f"""\
id_job,account,state,timelimit,time_submit,time_start,time_end,time_suspended,tres_alloc
1,lab,3,720,{T},{T},{T + 7200},3600,"1=8,4=1,1001=2"
2,NULL,1,4294967295,{T},{T + 5400},0,0,"1=8,1001=4"
3,lab,4,60,{T},0,{T + 60},0,
4,lab,2,60,{T},{T},0,{T + 600},"1=8,1001=1"
"""


def test_slurms_database_has_zeros_for_no_time_and_ids_for_resources(tmp_path):
    trace = read(tmp_path, DATABASE)
    assert facts(trace) == [("1", 0, 3600, 2, "lab"), ("2", 0, 1800, 4, "default"), ("4", 0, 600, 1, "lab")]
    assert trace.expected_s.tolist() == [43_200, 0, 3600] and "1001 of tres_alloc is assumed" in str(trace.notes)
    typed = DATABASE.replace("1001=4", "1002=4")
    with pytest.raises(jobs.TraceError, match=r"\(1001, 1002\).*--columns gpus=tres_alloc:ID"):
        read(tmp_path, typed)
    assert facts(read(tmp_path, typed, columns={"gpus": "tres_alloc:1001+1002"})) == facts(trace)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("7|7|lab|2026-11-02T08:00:00|2026-11-02T08:00:00|3600|cpu=8,gres/gpu=2\n", "without a header.*--noheader"),
        ("7      train   gpu    lab    8  COMPLETED   0:0\n", "without a header"),
        (f'"JOB_FINISH" "10.1" {T} 7 1000 0 1 {T} 0 0 {T} "u" "gpu" "" ""\n', "LSF.*job_id,submit,start,end"),
        ("Job Id: 7.head\n    Job_Name = a\n", "qstat.*server_priv"),
        ({"pbs_version": "23", "Jobs": {}}, "qstat.*server_priv"),
        (f"# Version: 8\nq:n1:lab:u:a:7:sge:0:{T}:{T}:{T}:0\n", "Grid Engine"),
        ("-- MySQL dump 10.13\n", "mysql --batch"),
        (PBS + "11/02/20", "line 3.*PBS"),
        (PBS.replace("\n", " "), "two records on one line"),
        (pbs("E", "1", start=0), "end: missing"),
    ],
)
def test_what_is_not_read_is_named_with_a_remedy(tmp_path, text, message):
    with pytest.raises(jobs.TraceError, match=message):
        read(tmp_path, text)


@pytest.mark.parametrize(
    "sample", [PBS + pbs("S", "3", "Resource_List.select=2:ngpus=4", start=1), DATABASE], ids=["pbs", "db"]
)
@pytest.mark.slow
@pytest.mark.regression
def test_a_damaged_file_is_read_or_refused(tmp_path, sample):
    draw, outcomes = random.Random(0), set()
    for _ in range(100):
        text = sample
        for _ in range(draw.randint(1, 3)):
            place = draw.randrange(len(text))
            text = (
                text[:place] + draw.choice([*'\n",;=:+- 0²٣x', "", "9" * 30, "nan"]) + text[place + draw.randrange(4) :]
            )
        try:
            outcomes.add(summary.summarise(read(tmp_path, text)).gpu_hours > 0)
        except jobs.TraceError:
            outcomes.add("refused")
    assert outcomes == {True, "refused"}
