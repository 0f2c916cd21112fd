"""Every format counts its waiting jobs, keeps them when it is converted or joined, and skips a few bad rows."""

import json

import numpy as np
import pytest

from scheduler.programs.observer import records
from simulator.trace import backlogs, jobs, pods, traces
from tests.programs.observer import clusters
from tests.simulator import command_line
from tests.simulator.trace.record_files import JOB, JOB_SET, WORKLOAD, item, pod_spec, ran, read

SACCT = "JobID|Submit|Eligible|Start|End|ElapsedRaw|State|ReqTRES\n1|10|10|10|Unknown|1000|RUNNING|gres/gpu=8\n"
PBS = "01/01/1970 01:{};{};{};ctime=10 qtime=10 Resource_List.ngpus=8 {}\n"
PENDING = {"phase": "Pending"}
DUMP = [
    ran("runs", 9, 10),
    item("Pod", "pod", pod_spec(16), PENDING),
    item("Pod", "gated", pod_spec(8) | {"schedulingGates": [{"name": "example.com/data"}]}, PENDING),
    item("Workload", "queued", WORKLOAD["spec"], {}),
    item("Workload", "inactive", WORKLOAD["spec"] | {"active": False}, {}),
    item("Job", "paused", JOB["spec"] | {"suspend": True}, {}),
    item("JobSet", "set", JOB_SET["spec"] | {"suspend": True}, {}, labels=JOB_SET["metadata"]["labels"]),
]
TIMES, GPU = {"submission": 10, "eligible": 10}, {"requested": [{"type": "gres", "name": "gpu", "count": 1}]}
JSON_JOBS = [
    {"job_id": 1, "time": TIMES | {"start": 10, "elapsed": 1000}, "tres": GPU},
    {"time": TIMES, "tres": GPU, "state": {"current": ["PENDING"]}, "array": {"job_id": 2, "task": "0xA"}},
]
FORMATS = {
    "sacct": (
        SACCT + "2|10|110|Unknown|Unknown|0|PENDING|gres/gpu=16\n"
        "3|10|Unknown|Unknown|Unknown|0|PENDING|gres/gpu=8\n"
        "4|10|9000|Unknown|Unknown|0|PENDING|gres/gpu=8\n"
        "5|10|10|510|510|0|CANCELLED by 7|gres/gpu=8\n"
        "6|10|10|None|15|0|CANCELLED by 7|gres/gpu=8\n"
        "7_[1,4-9%2]|10|10|Unknown|Unknown|0|PENDING|gres/gpu=1\n"
        "7_0|10|10|510|510|0|FAILED|gres/gpu=1\n"
        "9_[1,3,1...]|10|10|Unknown|Unknown|0|PENDING|gres/gpu=1\n"
        "8|10|10|510|510|0|FAILED|gres/gpu=8\n",
        {"2": 900, "5": 500, "7_1": 1000, "7_4": 1000, "9_1": 1000, "9_3": 1000},
    ),
    "database": (
        "id_job\ttime_submit\ttime_eligible\ttime_start\ttime_end\tstate\ttres_alloc\ttres_req\n"
        "1\t10\t10\t10\t1010\t3\t1001=8\t1001=8\n2\t10\t10\t0\t0\t0\t\t1001=8\n3\t10\t0\t0\t0\t0\t\t1001=8\n",
        {"2": 1000},
    ),
    "table": ("job_id,submit,start,end,gpus\na,0,0,1000,0.5\nb,100,,,12\nc,100,,600,8\n", {"b": 900, "c": 500}),
    "own": ("name,submit_s,start_s,duration_s,gpus\na,0,0,1000,1\nb,100,,,2\n", {"b": 900}),
    "json": (json.dumps({"jobs": JSON_JOBS}, indent=1), {"2_1": 1000, "2_3": 1000}),
    "requeued": (
        PBS.format("16:50", "R", 1, "etime=10 start=10 end=1010") + PBS.format("00:10", "Q", "2[]", ""),
        {"1#2": 0, "2[]": 1000},
    ),
    "database array": (
        "id_job,time_submit,time_start,time_end,state,tres_req,array_task_pending\n1,10,10,1010,3,1001=8,0\n2,10,0,0,0,1001=8,2\n",
        {"2": 1000, "2_1": 1000},
    ),
    "swf": (
        "1 0 0 900 8 -1 -1 8 -1 -1 1 1 1 -1 -1 1 -1 -1\n2 0 500 -1 -1 -1 -1 8 -1 -1 5 1 1 -1 -1 1 -1 -1\n",
        {"2": 500},
    ),
    "pbs": (
        PBS.format("16:50", "E", 1, "etime=10 start=10 end=1010")
        + "".join(PBS.format("00:10", "Q", job, f"etime={time}") for job, time in ((2, 10), (3, 10), (4, 0)))
        + PBS.format("05:10", "D", 3, ""),
        {"2": 1000, "3": 300},
    ),
    "dump": (json.dumps({"items": DUMP}, indent=1) + "\n", {"pod": 3600, "queued": 3600, "set": 3600}),
}


def waits(trace):
    return dict(zip(trace.names[trace.backlog()].tolist(), trace.waited_s[trace.backlog()].tolist(), strict=True))


def replayed(trace):
    shapes = [(trace.gang(job), trace.shapes[shape].communication_milli) for job, shape in enumerate(trace.shape)]
    return shapes, trace.submit_s.tolist(), trace.duration_s.tolist(), waits(trace), trace.began_s


@pytest.mark.parametrize("form", FORMATS)
def test_waiting_jobs_count_and_held_ones_do_not(tmp_path, form):
    (text, expected), size = FORMATS[form], pods.PodSize(4, 2000, 9000)
    trace = read(tmp_path, text, pod_size=size)
    assert waits(trace) == expected and len(trace) == len(expected) + 1 and backlogs.ESTIMATED in str(trace.notes)
    assert command_line.call("trace", "convert", tmp_path / "records.txt", tmp_path / "jobs.csv")[0] == 0
    for same in (text * 2, (tmp_path / "jobs.csv").read_text() * 2):
        assert replayed(read(tmp_path, same, pod_size=size)) == replayed(trace)


def test_the_observer_counts_pending_pods_and_the_queue_of_kueue(tmp_path):
    (tmp_path / "volume").mkdir()
    files = clusters.busy_hour(tmp_path / "volume").job("waits", 1).at(9000).files()
    state = json.loads(files[records.STATE]) | {"kueue_namespaces": ["queued"]}
    now, shape = state["observed"][-1][1], records.Shape(1, 8)
    suspended = [records.Job(name, name, now - 700, shape) for name in ("queued/a#1", "gated/b#2")]
    (tmp_path / records.STATE).write_text(json.dumps(state))
    (tmp_path / records.TRACE).write_bytes((files[records.TRACE] + records.rows(suspended, now)) * 2)
    found = waits(traces.read(tmp_path / records.TRACE))
    assert found.pop("queued/a#1") == 700 and [name.partition("#")[0] for name in found] == ["ml/job-waits"]


def test_an_estimate_comes_from_the_most_similar_jobs_and_keeps_the_limit():
    known = [(100, 0, 1, 0), (300, 0, 1, 1), (500, 0, 8, 0), (10, 0, 4, 0)] * 3
    waiting = [(np.nan, 0, 1, 0), (np.nan, 0, 1, 2), (np.nan, 0, 4, 0), (np.nan, 99, 8, 0)]
    assert backlogs.with_estimates(*np.array(waiting + known).T)[:4].tolist() == [100, 200, 300, 99]


@pytest.mark.parametrize(
    ("head", "good", "bad"),
    [
        (SACCT, "{}|10|10|10|20|10|COMPLETED|gres/gpu=8\n", "{}|10|10|10|20|-10|COMPLETED|gres/gpu=8\n"),
        (SACCT, "{}|10|10|10|20|10|COMPLETED|gres/gpu=8\n", "{}|10|10\n"),
        ("job_id,submit,start,end,gpus\n1,0,0,9,1\n", "{},0,5,9,1\n", "{},0,9,5,1\n"),
        ("name,submit_s,duration_s,gpus\n1,0,9,1\n", "{},0,9,1\n", "{},0,9,many\n"),
        tuple(
            "#\n" * (job == 1) + PBS.format("00:10", "E", job, f"start=10 end={end}")
            for job, end in ((1, 20), ("{}", 20), ("{}", 5))
        ),
    ],
)
def test_a_few_bad_rows_are_skipped_and_many_are_refused(tmp_path, head, good, bad):
    def text(count):
        return head + "".join((bad if job < count else good).format(job + 2) for job in range(30))

    trace = read(tmp_path, text(2))
    assert (
        len(trace) == 29 and "2 rows left out as invalid" in str(trace.notes) and "(line 3, line 4)" in str(trace.notes)
    )
    with pytest.raises(jobs.TraceError, match="line 3"):
        read(tmp_path, text(6))
