"""Records that clusters keep of their jobs: Slurm, Kubernetes, Kueue, Prometheus, and published traces."""

import json
from pathlib import Path
from typing import Any

import pytest
import yaml

from simulator.commands import inputs
from simulator.trace import column_maps, jobs, traces
from tests.simulator import command_line
from tests.simulator.trace.record_files import JOB, JOB_SET, WORKLOAD, facts, fixed_width, item, pod, pod_spec, read

SACCT = """\
JobID|JobName|Account|Submit|Start|End|Elapsed|State|NNodes|AllocTRES
1001|pretrain|nlp|2026-11-02T09:00:00|2026-11-02T09:05:00|2026-11-02T13:05:00|04:00:00|COMPLETED|2|cpu=224,gres/gpu:h100=16,gres/gpu=16,node=2
1001.batch|batch|nlp|2026-11-02T09:05:00|2026-11-02T09:05:00|2026-11-02T13:05:00|04:00:00|COMPLETED|1|cpu=112,gres/gpu=8
1002_3|array|vision|2026-11-02T09:10:00|2026-11-02T09:10:05|Unknown|01:00|RUNNING|1|cpu=8,gres/gpu=1,node=1
1003|wait|nlp|2026-11-02T09:15:00|Unknown|Unknown|00:00:00|PENDING|1|
1004|cpu|nlp|2026-11-02T09:15:00|2026-11-02T09:15:00|2026-11-02T09:25:00|00:10:00|COMPLETED|1|cpu=8,node=1
"""


@pytest.mark.parametrize("form", [str, fixed_width, lambda text: text.replace("\n", "|\n")], ids=["P", "people", "p"])
def test_sacct_tells_jobs_in_all_its_forms(tmp_path: Path, form: Any) -> None:
    trace = read(tmp_path, form(SACCT))
    assert facts(trace) == [("1001", 0, 14_400, 16, "nlp"), ("1002_3", 600, 60, 1, "vision")]
    assert {shape.recorded_on for shape in trace.shapes} == {"hgx-h100", ""}
    assert "1 job left out: never ran" in " ".join(trace.notes)
    assert "1 job left out: had no GPUs" in " ".join(trace.notes)
    assert "1 job still running" in " ".join(trace.notes)


def test_a_summary_says_what_was_left_out(tmp_path: Path) -> None:
    (tmp_path / "jobs.txt").write_text(SACCT)
    code, out, _ = command_line.call("trace", "summary", tmp_path / "jobs.txt")
    assert (code, "1 job left out: never ran" in out, "1 job left out: had no GPUs" in out) == (0, True, True)


def test_sacct_json_is_read(tmp_path: Path) -> None:
    time = {"submission": 1793610000, "start": 1793610300, "elapsed": 14400}
    tres = {"allocated": [{"type": "gres", "name": "gpu", "count": 16}, {"type": "node", "name": "", "count": 2}]}
    job = {"job_id": 1001, "account": "nlp", "time": time, "state": {"current": ["COMPLETED"]}, "tres": tres}
    assert facts(read(tmp_path, {"jobs": [job], "meta": {}})) == [("1001", 0, 14_400, 16, "nlp")]


def test_records_without_gpus_name_the_command_that_writes_them(tmp_path: Path) -> None:
    with pytest.raises(jobs.TraceError, match="AllocTRES: the records do not have it; write them with sacct"):
        read(tmp_path, "JobID|JobName|Account|State\n1|a|b|COMPLETED\n")


def test_cells_that_sacct_cuts_off_are_refused_or_noted(tmp_path: Path) -> None:
    cut = SACCT.replace("COMPLETED", "CANCELLED+")
    assert read(tmp_path, fixed_width(cut)).names.tolist() == ["1001", "1002_3"]
    with pytest.raises(jobs.TraceError, match="field AllocTRES: cells are cut off"):
        read(tmp_path, fixed_width(cut.replace("gres/gpu=1,node=1", "gre+")))
    assert "those that begin alike count as one" in " ".join(
        read(tmp_path, fixed_width(cut.replace("nlp", "nl+"))).notes
    )


def test_tenants_of_sacct_may_come_from_another_column(tmp_path: Path) -> None:
    trace = read(tmp_path, SACCT, columns={"tenant": "JobName", "gpus": "NNodes"})
    assert facts(trace) == [("1001", 0, 14_400, 16, "pretrain"), ("1002_3", 600, 60, 1, "array")]
    assert "not used, as Slurm's records say it themselves: gpus=NNodes" in trace.notes


@pytest.mark.parametrize("columns", ["gpus", "gres;nodes", "gpus per node;nodes"])
def test_own_tables_may_begin_with_the_ids_of_jobs(tmp_path: Path, columns: str) -> None:
    cells = {"gpus": "16", "gres;nodes": "gpu:h100:8;2", "gpus per node;nodes": "8;2"}[columns]
    rows = [f"{job};2026-05-05 08:00;1:00:00;{cells};nlp\n" for job in ("1", "1.batch")]
    assert facts(read(tmp_path, f"JobID;submitted;runtime;{columns};team\n" + "".join(rows))) == [
        ("1", 0, 3600, 16, "nlp")
    ]


FORMS = [
    yaml.safe_dump,
    lambda top: yaml.safe_dump(top, default_flow_style=True),
    lambda top: "{{- /*\nOur jobs\n*/ -}}\n" + yaml.safe_dump(top),
    lambda top: "# Our jobs\n" + json.dumps(top),
    lambda top: yaml.safe_dump_all(top["items"]),
]
"""Ways to write the same objects; most begin otherwise than the format that they are in."""

PODS = [pod(f"train-{i}", **{"batch.kubernetes.io/job-name": "train"}) for i in range(2)]


@pytest.mark.parametrize(
    "items", [[JOB], [JOB_SET], [WORKLOAD], PODS, [JOB, *PODS]], ids=["job", "jobset", "kueue", "pods", "both"]
)
def test_objects_of_a_cluster_tell_the_job_that_they_were(tmp_path: Path, items: list[dict[str, Any]]) -> None:
    trace = read(tmp_path, {"apiVersion": "v1", "kind": "List", "items": items})
    assert facts(trace) == [("train", 0, 14_400, 16, "nlp")]
    assert trace.gang(0).size == 2
    assert trace.gang(0).roles[0].request.memory_mib == 8192


@pytest.mark.parametrize("name", ["jobs.json", "jobs.yaml"])
@pytest.mark.parametrize("form", FORMS)
def test_objects_are_read_in_whatever_form_they_are_written(tmp_path: Path, name: str, form: Any) -> None:
    file = tmp_path / name
    file.write_text(form({"apiVersion": "v1", "kind": "List", "items": [{"apiVersion": "batch/v1"} | JOB]}))
    assert not inputs.is_workload(file)
    assert facts(traces.read(file)) == [("train", 0, 14_400, 16, "nlp")]


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ('{"apiVersion": "v1",\n"items": [}', "line 2: not valid JSON: Expecting value"),
        ('{"apiVersion": "v1",\n"items": [', "line 2: not valid JSON: Expecting value"),
        ('{"apiVersion": "v1"\n"items": []}', "line 2: not valid JSON: Expecting ',' delimiter"),
        ("{apiVersion: v1,\nitems: [}", "line 2: not valid YAML"),
        ("{{ if .Values.jobs }}\napiVersion: v1\nitems: []", "render the template first"),
        ("apiVersion: muster.dev/v1alpha1\nkind: Workload\n", "got 'Workload'; muster-sim trace generate"),
    ],
)
def test_a_broken_document_is_refused_in_the_words_of_its_format(tmp_path: Path, text: str, said: str) -> None:
    with pytest.raises(jobs.TraceError) as refused:
        read(tmp_path, text)
    assert said in str(refused.value)


def test_what_still_runs_counts_with_its_time_so_far(tmp_path: Path) -> None:
    running = item("Job", "late", JOB["spec"], {"startTime": "2026-11-02T12:05:00Z"})
    trace = read(tmp_path, {"kind": "List", "items": [JOB, running]})
    assert dict(zip(trace.names.tolist(), trace.duration_s.tolist(), strict=True)) == {"train": 14_400, "late": 3600}
    assert "still running" in " ".join(trace.notes)


def test_a_node_selector_names_the_gpu_as_machines_do(tmp_path: Path) -> None:
    spec = {"template": {"spec": pod_spec(8, **{"nvidia.com_gpu.product": "NVIDIA-A100-SXM4-80GB"})}}
    trace = read(tmp_path, item("Job", "a", spec, JOB["status"]))
    assert trace.gang(0).roles[0].request.gpu_models == ("A100-SXM4-80GB",)


def test_prometheus_samples_are_stays_of_pods(tmp_path: Path) -> None:
    series = [
        {"metric": {"namespace": "nlp", "pod": "a"}, "values": [[60 * i, "8"] for i in range(60)]},
        {"metric": {"namespace": "nlp", "pod": "b"}, "values": [[600, "0"], [660, "2"], [720, "2"]]},
    ]
    trace = read(tmp_path, {"status": "success", "data": {"resultType": "matrix", "result": series}})
    assert facts(trace) == [("a", 0, 3600, 8, "nlp"), ("b", 660, 120, 2, "nlp")]
    series[0]["metric"] = {"node": "n1"}
    with pytest.raises(jobs.TraceError, match="a series names no pod"):
        read(tmp_path, {"data": {"resultType": "matrix", "result": series}})


PUBLISHED = {
    "helios": (
        "job_id,user,vc,gpu_num,cpu_num,node_num,state,submit_time,start_time,end_time,duration,queue\n"
        "201,u1,vc1,8,64,1,COMPLETED,2020-06-09 18:00:00,2020-06-09 18:01:00,2020-06-10 04:01:00,36000,60\n"
    ),
    "acme": (
        "job_id,user,node_num,gpu_num,cpu_num,type,state,submit_time,start_time,end_time,duration,queue,gpu_time\n"
        "201,vc1,1,8,128,Other,FAILED,2023-03-01 09:00:00+08:00,2023-03-01 09:00:30+08:00,2023-03-01 19:00:30+08:00,36000,30,1\n"
    ),
    "alibaba 2026": (
        "job_name,organization,gpu_model,cpu_request,gpu_request,worker_num,submit_time,duration,job_type\n"
        "201,vc1,H800,8,4,2,0,36000,HP\n"
    ),
    "philly": [
        {
            "jobid": "201",
            "vc": "vc1",
            "submitted_time": "2017-10-07 01:11:39",
            "attempts": [
                {
                    "start_time": "2017-10-07 01:12:09",
                    "end_time": "2017-10-07 11:12:09",
                    "detail": [{"ip": "m1", "gpus": ["gpu0"] * 8}],
                }
            ],
        }
    ],
}


@pytest.mark.parametrize("trace", PUBLISHED)
def test_published_traces_are_read_as_they_are(tmp_path: Path, trace: str) -> None:
    assert facts(read(tmp_path, PUBLISHED[trace])) == [("201", 0, 36_000, 8, "vc1")]


def test_records_that_programs_wrote_again_are_read_the_same(tmp_path: Path) -> None:
    assert facts(read(tmp_path, json.dumps(PUBLISHED["philly"]).replace("07 ", "07T"))) == [
        ("201", 0, 36_000, 8, "vc1")
    ]
    assert facts(read(tmp_path, SACCT.replace("=16", "=16.0")))[0] == ("1001", 0, 14_400, 16, "nlp")
    wide = "Job name,Submitted,Duration （h）,GPUs\na,0,4.5,16\n"
    assert facts(read(tmp_path, wide)) == [("a", 0, 16_200, 16, "default")]


def test_endless_numbers_in_a_dump_are_refused(tmp_path: Path) -> None:
    endless = item("Job", "a", JOB["spec"] | {"parallelism": float("inf")}, JOB["status"])
    with pytest.raises(jobs.TraceError, match="unexpected form"):
        read(tmp_path, endless)


def test_tasks_of_alibaba_2020_share_gpus(tmp_path: Path) -> None:
    tasks = (
        "a,tensorflow,1,Terminated,1000.0,2000.0,600.0,29.3,25.0,MISC\n"
        "b,worker,8,Terminated,1100.0,1200.0,600.0,29.3,100.0,V100\n"
    )
    assert [row[2:4] for row in facts(read(tmp_path, tasks))] == [(1000, 0.25), (100, 8)]
    quoted = "".join(f'"{line.replace(",", chr(34) + "," + chr(34))}"\n' for line in tasks.splitlines())
    for other in (tasks.replace(",", "\t"), tasks.replace(",", ";").replace(".", ","), quoted):
        assert facts(read(tmp_path, other)) == facts(read(tmp_path, tasks))


def test_a_kind_that_is_spelt_otherwise_is_named(tmp_path: Path) -> None:
    """Its objects would be missing in every figure."""
    with pytest.raises(jobs.TraceError, match="got 'job'; write Job"):
        read(tmp_path, {"kind": "List", "items": [JOB, JOB | {"kind": "job"}]})


def test_a_summary_names_the_gpus_of_which_a_fleet_has_too_few(tmp_path: Path) -> None:
    """Of 8 L40S a job wants 16, and nobody has a T4; two hours of work for all GPUs come within one."""
    rows = "a,0,3600,8,2,L40S\nb,1800,3600,1,1,T4\nc,3600,60,1,1,\n"
    (tmp_path / "jobs.csv").write_text(f"name,submit_s,duration_s,gpus,pods,gpu_models\n{rows}")
    (tmp_path / "fleet.csv").write_text("name,machine\nn0,l40s-8\n")
    code, out, err = command_line.call(
        "trace", "summary", tmp_path / "jobs.csv", "--fleet", tmp_path / "fleet.csv", "--json"
    )
    assert code == 0, err
    assert json.loads(out)["too_few"] == [
        "Jobs need up to 16 L40S; the fleet has 8.",
        "1 job needs T4, of which the fleet has none.",
        "Jobs need up to 16 GPUs; the fleet has 8.",
    ]


def test_columns_are_guessed_said_or_kept_in_a_document(tmp_path: Path) -> None:
    table = "Who;What;When;Hours;Cards\nnlp;a;28.11.2026 09:00;4,5;16\n"
    with pytest.raises(jobs.TraceError, match="--columns"):
        read(tmp_path, table)
    said = column_maps.parse(["name=What,tenant=Who", "submit=When", "duration=Hours", "gpus=Cards"])
    for column in ("run (h)", "Hours", "Laufzeit (Std.)", "runHours"):
        trace = read(tmp_path, table.replace("Hours", column), columns=said | {"duration": column})
        assert facts(trace) == [("a", 0, 16_200, 16, "nlp")]
    (tmp_path / "columns.yaml").write_text(column_maps.written(said))
    assert column_maps.parse([str(tmp_path / "columns.yaml")]) == said
    with pytest.raises(jobs.TraceError, match="no such field"):
        column_maps.parse(["colour=What"])
