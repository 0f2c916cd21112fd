"""What the programs that write records mean by them, where a plain reading gives another job."""

from pathlib import Path
from typing import Any

import pytest

from simulator.trace import jobs, summary
from tests.simulator.trace.record_files import JOB, JOB_SET, WORKLOAD, condition, facts, fixed_width, item, pod, read

HEADER = "JobID|JobName|Account|Submit|Elapsed|State|AllocTRES\n"


def sacct(*rows: tuple[str, str, str], account: str = "nlp") -> str:
    return HEADER + "".join(
        f"{job}|train|{account}|2026-11-02T09:00:00|{elapsed}|COMPLETED|{tres}\n" for job, elapsed, tres in rows
    )


def test_components_of_a_heterogeneous_job_are_one_gang(tmp_path: Path) -> None:
    rows = ("7+0", "01:00:00", "gres/gpu=8"), ("7+0.0", "01:00:00", "gres/gpu=8"), ("7+1", "01:00:00", "gres/gpu=4")
    assert facts(read(tmp_path, sacct(*rows, ("8", "01:00:00", "gres/gpu=1")))) == [
        ("7", 0, 3600, 12, "nlp"),
        ("8", 0, 3600, 1, "nlp"),
    ]


def test_a_job_insists_on_the_gpu_model_that_it_asked_for(tmp_path: Path) -> None:
    """What was allocated has a model also where any would have done."""
    header, *rows = sacct(*((name, "01:00:00", "gres/gpu:a100=4,gres/gpu=4") for name in "123")).splitlines()
    asked = ("gres/gpu:a100=4,gres/gpu=4", "gres/gpu=4", "gres/gpu:nvidia_h100_80gb_hbm3=4")
    text = "\n".join([f"{header}|ReqTRES", *map("|".join, zip(rows, asked, strict=True))])
    assert [each.gang.roles[0].request.gpu_models for each in read(tmp_path, text).shapes] == [
        ("A100-PCIE-80GB", "A100-SXM4-40GB", "A100-SXM4-80GB", "a100"),
        (),
        ("H100-SXM5-80GB",),
    ]


def test_long_run_times_push_the_columns_for_people(tmp_path: Path) -> None:
    """Slurm cuts words to the width of their column, and never times."""
    text = fixed_width(sacct(("1", "9-01:00:00", "gres/gpu=8"), ("2", "01:00:00", "gres/gpu=4")))
    text = text.replace("9-01:00:00", "109-01:00:00")
    assert [row[2:4] for row in facts(read(tmp_path, text))] == [(109 * 86_400 + 3600, 8), (3600, 4)]


@pytest.mark.parametrize(("cell", "cut"), [("gres/gpu=8", "gres/gpu=+"), ("12345678_12", "12345678_1+")])
def test_cells_that_are_cut_off_are_refused_wherever_they_are(tmp_path: Path, cell: str, cut: str) -> None:
    """A name that is cut off harms nobody, and is no reason to overlook the others."""
    text = fixed_width(sacct(("12345678_12", "01:00:00", "gres/gpu=8")).replace("train", "trai+"))
    with pytest.raises(jobs.TraceError, match="cells are cut off"):
        read(tmp_path, text.replace(cell, cut))


def test_records_for_people_have_the_job_in_any_column(tmp_path: Path) -> None:
    rows = [row.split("|") for row in sacct(("1", "01:00:00", "gres/gpu=8")).splitlines()]
    text = "".join("|".join([*row[2:], *row[:2]]) + "\n" for row in rows)
    assert facts(read(tmp_path, fixed_width(text))) == [("1", 0, 3600, 8, "nlp")]


def test_running_jobs_without_elapsed_time_run_until_the_newest_moment(tmp_path: Path) -> None:
    rows = "1|{0}09:00:00|{0}09:00:00|Unknown|RUNNING|gres/gpu=4\n2|{0}09:00:00|{0}09:10:00|{0}10:00:00|FAILED|gres/gpu=4\n"
    trace = read(tmp_path, "JobID|Submit|Start|End|State|AllocTRES\n" + rows.format("2026-11-02T"))
    assert [row[2] for row in facts(trace)] == [3600, 3000]


def test_accounts_that_are_cut_off_are_noted(tmp_path: Path) -> None:
    trace = read(tmp_path, fixed_width(sacct(("1", "01:00:00", "gres/gpu=8"), account="research+")))
    assert "Account: cells are cut off" in " ".join(trace.notes)


def test_partitions_of_gpus_are_no_whole_gpus(tmp_path: Path) -> None:
    whole, part = ("1", "01:00:00", "gres/gpu=8"), ("2", "01:00:00", "gres/gpu:a100_1g.10gb=1,gres/gpu=1")
    trace = read(tmp_path, sacct(whole, part))
    assert facts(trace) == [("1", 0, 3600, 8, "nlp")]
    assert "1 job had partitions of GPUs" in " ".join(trace.notes)


def test_a_job_has_as_many_pods_as_it_has_completions_left(tmp_path: Path) -> None:
    few = item("Job", "train", JOB["spec"] | {"parallelism": 8, "completions": 2}, JOB["status"])
    assert facts(read(tmp_path, few)) == [("train", 0, 14_400, 16, "nlp")]


def test_sidecars_and_required_products_count_as_in_kubernetes(tmp_path: Path) -> None:
    products = ["NVIDIA-A100-SXM4-80GB", "NVIDIA-H100-80GB-HBM3"]
    rule = {"key": "nvidia.com/gpu.product", "operator": "In", "values": products}
    required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [{"matchExpressions": [rule]}]}}
    gpu = {"resources": {"limits": {"nvidia.com/gpu": "1"}}}
    inits = [{"name": "sidecar", "restartPolicy": "Always"} | gpu, {"name": "check"} | gpu]
    spec = {"initContainers": inits, "containers": [{"name": "c"} | gpu], "affinity": {"nodeAffinity": required}}
    trace = read(tmp_path, item("Job", "train", {"template": {"spec": spec}}, JOB["status"]))
    assert facts(trace) == [("train", 0, 14_400, 2, "nlp")]
    assert trace.gang(0).roles[0].request.gpu_models == ("A100-SXM4-80GB", "H100-SXM5-80GB")
    assert trace.shapes[0].recorded_on == ""


def test_kueue_admits_fewer_pods_than_were_asked_for(tmp_path: Path) -> None:
    given = {"admission": {"clusterQueue": "queue", "podSetAssignments": [{"name": "main", "count": 1}]}}
    partial = item("Workload", "train", WORKLOAD["spec"], WORKLOAD["status"] | given)
    assert facts(read(tmp_path, partial)) == [("train", 0, 14_400, 8, "queue")]


def test_a_suspended_job_set_does_not_run(tmp_path: Path) -> None:
    waits = item("JobSet", "waits", JOB_SET["spec"], {"conditions": [condition("Suspended", "09:00")]})
    new = item("JobSet", "new", JOB_SET["spec"] | {"suspend": True}, {})
    assert facts(read(tmp_path, {"kind": "List", "items": [JOB, waits, new]})) == [("train", 0, 14_400, 16, "nlp")]


def pods_of(*times: tuple[str, str]) -> list[dict[str, Any]]:
    """Return pods of one job that ran at these times."""
    made = []
    for number, (start, end) in enumerate(times):
        made_pod = pod(f"train-{number}", **{"job-name": "train"})
        made_pod["status"] = {
            "phase": "Succeeded",
            "startTime": f"2026-11-02T{start}:00Z",
            "containerStatuses": [{"state": {"terminated": {"finishedAt": f"2026-11-02T{end}:00Z"}}}],
        }
        made.append(made_pod)
    return made


def test_pods_that_replace_others_are_no_larger_gang(tmp_path: Path) -> None:
    retried = pods_of(("09:05", "10:05"), ("09:06", "13:05"), ("10:10", "13:05"))
    assert facts(read(tmp_path, {"kind": "List", "items": retried})) == [("train", 0, 14_220, 16, "nlp")]


def test_pods_that_a_node_refused_never_ran(tmp_path: Path) -> None:
    refused = pod("refused")
    refused["status"] = {"phase": "Failed", "reason": "UnexpectedAdmissionError", "startTime": "2026-11-02T09:05:00Z"}
    trace = read(tmp_path, {"kind": "List", "items": [*pods_of(("09:05", "13:05")), refused]})
    assert facts(trace) == [("train", 0, 14_400, 8, "nlp")]


def test_pods_are_told_from_jobs_of_their_name_by_namespace(tmp_path: Path) -> None:
    """The pods of a Kueue workload are known by the job that owns both."""
    owned = item("Workload", "job-train-1a2b3", WORKLOAD["spec"], WORKLOAD["status"])
    owned["metadata"]["ownerReferences"] = [{"kind": "Job", "name": "train", "uid": "not in the dump"}]
    other = pods_of(("09:05", "13:05"))
    other[0]["metadata"] |= {"namespace": "vision", "uid": "other"}
    trace = read(tmp_path, {"kind": "List", "items": [owned, *pods_of(("09:05", "13:05"), ("09:05", "13:05")), *other]})
    assert [row[3:] for row in facts(trace)] == [(16, "nlp"), (8, "vision")]


def matrix(*series: tuple[dict[str, str], list[tuple[int, str]]]) -> dict[str, Any]:
    result = [{"metric": labels, "values": [list(value) for value in values]} for labels, values in series]
    return {"status": "success", "data": {"resultType": "matrix", "result": result}}


def test_series_of_a_pod_add_up_at_each_moment(tmp_path: Path) -> None:
    """Two containers with GPUs, one more resource, and the same again after the exporter restarted."""
    labels = {"namespace": "nlp", "pod": "a", "resource": "nvidia_com_gpu"}
    first, second = [(60, "4"), (120, "4")], [(180, "4"), (240, "4")]
    answer = matrix(
        *((labels | {"container": name, "instance": "old"}, first) for name in "xy"),
        *((labels | {"container": name, "instance": "new"}, second) for name in "xy"),
        (labels | {"container": "x", "resource": "cpu"}, [(60, "64")]),
    )
    assert facts(read(tmp_path, answer)) == [("a", 60, 240, 8, "nlp")]


@pytest.mark.parametrize("idle", [{}, {"pod": "dcgm-exporter-x", "namespace": "gpu-operator"}])
def test_idle_gpus_are_no_jobs(tmp_path: Path, idle: dict[str, str]) -> None:
    """Their series name no pod, or that of the exporter."""
    busy = {"exported_pod": "a", "exported_namespace": "nlp", "pod": "dcgm-exporter-x", "namespace": "gpu-operator"}
    times = [(60, "0"), (120, "97")]
    answer = matrix(*(({"UUID": f"GPU-{n}"} | (busy if n < 2 else idle), times) for n in range(4)))
    assert facts(read(tmp_path, answer)) == [("a", 60, 120, 2, "nlp")]


def attempt(start: str | None, end: str | None) -> dict[str, Any]:
    return {"start_time": start, "end_time": end, "detail": [{"ip": "m1", "gpus": ["gpu0"] * 8}]}


def test_jobs_of_philly_still_ran_at_the_end_or_have_no_submission(tmp_path: Path) -> None:
    day = "2017-10-07 "
    rows = {"a": (day + "01:00:00", day + "02:00:00", day + "09:00:00"), "b": ("None", day + "03:00:00", None)}
    log = [
        {"jobid": name, "vc": "v", "submitted_time": submit, "attempts": [attempt(start, end)]}
        for name, (submit, start, end) in rows.items()
    ]
    trace = read(tmp_path, log)
    assert facts(trace) == [("a", 0, 25_200, 8, "v"), ("b", 7200, 21_600, 8, "v")]
    assert "1 job still running" in " ".join(trace.notes)


KALOS = """\
job_id,user,gpu_num,state,submit_time,start_time,end_time,duration
a,u,64,FAILED,2023-05-17 11:00:58+00:00,2023-05-17 11:01:08+00:00,2023-05-17 11:01:16+00:00,18
b,u,64,CANCELLED,2023-05-17 11:28:42+00:00,2023-05-17 11:28:54+00:00,2023-05-17 11:30:04+00:00,82
c,u,64,CANCELLED,2023-05-17 11:28:42+00:00,,2023-05-17 11:30:04+00:00,82
"""


def test_durations_that_count_the_wait_are_not_run_times(tmp_path: Path) -> None:
    """Acme's cluster Kalos has them, whatever its description says; its jobs without a start never ran."""
    trace = read(tmp_path, KALOS)
    assert trace.duration_s[~trace.backlog()].tolist() == [8, 70]
    assert "duration counts the wait too" in " ".join(trace.notes)


def test_jobs_that_waited_when_the_table_was_written_never_ran(tmp_path: Path) -> None:
    """Programs have many words for a time that there is not."""
    rows = "a,Running,2026-01-01 00:00:00,3600,8\nb,PENDING,2026-01-01 00:00:00,3600,8\nc,Failed,NaT,NaN,8\n"
    trace = read(tmp_path, "job_id,state,submit_time,duration,gpu_num\n" + rows)
    assert (trace.names.tolist(), trace.backlog().tolist()) == (["a", "b"], [False, True])


def test_instances_of_alibaba_2025_run_from_their_scheduling(tmp_path: Path) -> None:
    rows = "a,HN,x,1,,,\nb,HN,x,1,100,400,1000\nc,HN,x,1,200,,900\n"
    trace = read(tmp_path, f"instance_sn,role,app_name,gpu_request,creation_time,scheduled_time,deletion_time\n{rows}")
    assert facts(trace) == [("a", 0, 1000, 1, "x"), ("b", 100, 600, 1, "x"), ("c", 200, 800, 1, "x")]
    assert trace.waited_s[2] == 700


def test_tasks_of_alibaba_2020_still_ran_at_the_end(tmp_path: Path) -> None:
    tasks = "a,t,1,Terminated,1000.0,2000.0,600.0,29.3,100.0,MISC\nb,t,1,Running,1500.0,,600.0,29.3,100.0,V100\n"
    trace = read(tmp_path, tasks)
    assert [row[1:3] for row in facts(trace)] == [(0, 1000), (500, 500)]
    assert "1 task still running" in " ".join(trace.notes)


def test_bursts_of_a_swapped_job_are_in_its_summary(tmp_path: Path) -> None:
    """The standard workload format lists them again below the job."""
    rest = "-1 -1 8 -1 -1 {} 1 1 -1 -1 -1 -1 -1"
    rows = ["1 0 5 300 8 " + rest.format(1), "1 -1 5 100 8 " + rest.format(2), "1 -1 9 200 8 " + rest.format(3)]
    trace = read(tmp_path, "; Version: 2.2\n" + "\n".join(rows) + "\n")
    assert facts(trace) == [("1", 0, 300, 8, "group-1")]


def test_pending_arrays_and_suspended_jobs_are_jobs(tmp_path: Path) -> None:
    """Ids of pending arrays are cut off in a list for people, and no step can have such a one."""
    rows = "123_[1-9+|{0}09:00:00|Unknown|Unknown|PENDING|\n7|{0}09:00:00|{0}09:00:00|Unknown|SUSPENDED|gres/gpu=4\n"
    rows += "8|{0}09:00:00|{0}09:00:00|{0}10:00:00|FAILED|gres/gpu=4\n"
    text = fixed_width("JobID|Submit|Start|End|State|AllocTRES\n" + rows.format("2026-11-02T"))
    assert [row[:3] for row in facts(read(tmp_path, text))] == [("7", 0, 3600), ("8", 0, 3600)]


@pytest.mark.parametrize(
    ("text", "said"),
    [
        (sacct(("1", "01:00:00", "cpu=8,gres/gpu=8")).replace("|", ","), "commas part the columns"),
        ("JobId=1 JobName=a\n   UserId=a(1) Account=nlp\n", "only the jobs of this moment"),
        ('{"jobs": [{"job_id": 1, "submit_time": {"number": 5}}]}', "only the jobs of this moment"),
        (
            "NAME    STATUS     COMPLETIONS   DURATION   AGE\ntrain   Complete   2/2   4h   2d\n",
            "kubectl get .* -o json",
        ),
    ],
)
def test_records_that_cannot_tell_jobs_name_those_that_can(tmp_path: Path, text: str, said: str) -> None:
    with pytest.raises(jobs.TraceError, match=said):
        read(tmp_path, text)


def test_sacct_writes_yaml_too(tmp_path: Path) -> None:
    tres = "tres:\n    allocated: [{type: gres, name: gpu, count: 8}]\n"
    text = f"jobs:\n- job_id: 7\n  account: nlp\n  time: {{submission: 1793610000, elapsed: 60}}\n  {tres}meta: {{}}\n"
    assert facts(read(tmp_path, text)) == [("7", 0, 60, 8, "nlp")]


STAYS = [("a", 0, 180, 8, "nlp"), ("b", 60, 120, 4, "nlp")]
SERIES = [("a", [(0, "8"), (60, "8"), (120, "8")]), ("b", [(60, "4"), (120, "4")])]


def test_series_of_promtool_are_an_answer(tmp_path: Path) -> None:
    result = matrix(*(({"namespace": "nlp", "pod": name}, values) for name, values in SERIES))["data"]["result"]
    assert facts(read(tmp_path, result)) == STAYS


@pytest.mark.parametrize("unit", ["", " %"])
def test_series_that_grafana_saved_are_an_answer(tmp_path: Path, unit: str) -> None:
    times = {time: f"2026-11-02 09:0{time // 60}:00" for time in (0, 60, 120)}
    names = ",".join(f'"{{namespace=""nlp"", pod=""{name}""}}"' for name, _ in SERIES)
    wide = "".join(f"{times[t]},8{unit},{f'4{unit}' if t else ''}\n" for t in times)
    assert facts(read(tmp_path, f'"Time",{names}\n{wide}')) == STAYS
    rows = "".join(f"{times[time]},nlp,{name},{value}{unit}\n" for name, values in SERIES for time, value in values)
    assert facts(read(tmp_path, f"TIME,namespace,Pod,value\n{rows}")) == STAYS


def test_jobs_of_alibaba_2026_have_their_pods_and_insist_on_their_gpus(tmp_path: Path) -> None:
    """Sixteen pods with a GPU each fit where two with eight do not."""
    header = "job_name,organization,gpu_model,cpu_request,gpu_request,worker_num,submit_time,duration,job_type\n"
    trace = read(tmp_path, header + "1,57,A10,15,1,16,0,60,Spot\n2,57,,15,0.5,1,0,60,HP\n")
    pods = [(role.count, role.request) for number in range(2) for role in trace.gang(number).roles]
    assert [(count, pod.total_gpu_milli, pod.gpu_models) for count, pod in pods] == [(16, 1000, ("A10",)), (1, 500, ())]
    demand = summary.demands(trace, {"A10": 8, "H800": 64})[0]
    assert demand.problem == "Jobs need up to 16 A10; the fleet has 8."


def test_jobs_of_other_tables_ran_on_their_gpus_and_may_run_on_others(tmp_path: Path) -> None:
    trace = read(tmp_path, "job_name,gpu_type,gpu_request,submit_time,duration\n1,A100,8,0,60\n")
    assert (trace.shapes[0].recorded_on, trace.gang(0).roles[0].request.gpu_models) == ("dgx-a100", ())


def test_tasks_of_alibaba_2020_may_have_their_header(tmp_path: Path) -> None:
    """It is published as a file of its own."""
    header = "job_name,task_name,inst_num,status,start_time,end_time,plan_cpu,plan_mem,plan_gpu,gpu_type\n"
    assert len(read(tmp_path, header + "a,t,1,Terminated,1000.0,2000.0,600.0,29.3,100.0,MISC\n")) == 1


@pytest.mark.parametrize(
    ("name", "unit_s"),
    {
        "duration_ms": 0.001,
        "duration_s": 1,
        "runtime_sec": 1,
        "elapsed_seconds": 1,
        "run_time_min": 60,
        "duration_minutes": 60,
        "Duration (h)": 3600,
        "duration_hours": 3600,
        "walltime_days": 86_400,
    }.items(),
)
def test_durations_have_their_unit_in_the_name(tmp_path: Path, name: str, unit_s: float) -> None:
    trace = read(tmp_path, f"job_id,submit_time,{name},gpu_num\na,0,2.5,8\n")
    assert facts(trace) == [("a", 0, 2.5 * unit_s, 8, "default")]


def test_a_refusal_names_whole_columns(tmp_path: Path) -> None:
    columns = [f"measured_{number}" for number in range(100)]
    with pytest.raises(jobs.TraceError) as refused:
        read(tmp_path, ",".join(["job_id", *columns]) + "\n" + ",".join(["a", *columns]) + "\n")
    named = str(refused.value).partition("there are ")[2].removesuffix(" …").rstrip(",").split(", ")
    assert named == ["job_id", *columns][: len(named)]
