"""Readers give jobs the templates that the live scheduler would."""

import json
from pathlib import Path

import pytest

from simulator.planning import demands
from simulator.trace import jobs, traces
from simulator.trace.formats import muster_columns


def read(folder: Path, text: str) -> jobs.Trace:
    (folder / "jobs").write_text(text)
    return traces.read(folder / "jobs")


def pod(**labels: str) -> str:
    began, ended = "2026-11-01T00:00:00Z", "2026-11-01T01:00:00Z"
    state = {"terminated": {"startedAt": began, "finishedAt": ended}}
    item = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "lab-x2k4p", "creationTimestamp": began, "labels": labels},
        "spec": {"containers": [{"resources": {"limits": {"nvidia.com/gpu": 1}}}]},
        "status": {"phase": "Succeeded", "startTime": began, "containerStatuses": [{"state": state}]},
    }
    return json.dumps({"kind": "List", "items": [item]})


PBS = "11/01/2026 01:00:00;E;7.pbs;jobname=train3 ctime=1793491200 start=1793491200 end=1793494800 Resource_List.ngpus=1\n"
FILES = {
    "own": ("name,submit_s,duration_s,gpus\ntrain-3,0,60,1\n", "Job/train"),
    "own id": ("name,submit_s,duration_s,gpus\n4711_2,0,60,1\n", ""),
    "own column": ("name,submit_s,duration_s,gpus,template\ntrain-3,0,60,1,sweep\n", "sweep"),
    "slurm": (
        "JobID|JobName|Submit|ElapsedRaw|AllocTRES\n7+0|Train_3|0|60|gres/gpu=2\n7+1|x|0|60|gres/gpu=1\n",
        "Job/train",
    ),
    "table": ("Job name,Submitted,Duration,GPUs\ntrain 3,0,60,1\n", "Job/train"),
    "table id": ("id,Submitted,Duration,GPUs\njob-3,0,60,1\n", ""),
    "table both": ("id,name,Submitted,Duration,GPUs\njob-3,train-3,0,60,1\n", "Job/train"),
    "pbs": (PBS, "Job/train"),
    "pod": (pod(), "Pod/lab"),
    "job": (pod(**{"job-name": "train-29384400"}), "Job/train"),
}


@pytest.mark.parametrize(("text", "template"), FILES.values(), ids=FILES)
def test_a_name_gives_the_template_and_a_converted_trace_keeps_it(tmp_path: Path, text: str, template: str) -> None:
    trace = read(tmp_path, text)
    converted = traces.read(muster_columns.write(trace, tmp_path / "converted.csv"))
    assert {each.gang(0).template for each in (trace, converted, trace.head(1), jobs.concat("all", [trace]))} == {
        template
    }


def test_a_job_that_is_drawn_twice_does_not_predict_itself(tmp_path: Path) -> None:
    rows = "".join(f"train-{day},{day * 86_400},{day + 1},1\n" for day in range(70))
    drawn = demands.resampled(read(tmp_path, f"name,submit_s,duration_s,gpus\n{rows}"), 1)
    templates, run_s = drawn.job_templates().tolist(), drawn.duration_s.tolist()
    assert templates.count("Job/train") == len(set(run_s)) < len(set(zip(templates, run_s, strict=True))) == len(drawn)
