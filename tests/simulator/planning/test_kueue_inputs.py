"""Files that people have: samples of Kueue's manual, dumps of a cluster with changes beside them, and slips of the pen."""

import json
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.simulator import command_line
from tests.simulator.planning.kueue_objects import GPU, admitted, flavor, job, local, named, queue, run, workload

EARLY, LATE = (f"2026-12-01T0{hour}:00:00Z" for hour in (1, 2))


def dated(made: dict[str, Any], when: str = EARLY, **metadata: Any) -> dict[str, Any]:
    """Return an object as the API server gives it."""
    return made | {"metadata": made["metadata"] | {"creationTimestamp": when} | metadata}


def owned(made: dict[str, Any], kind: str, name: str, **owner: Any) -> dict[str, Any]:
    return dated(made, ownerReferences=[{"kind": kind, "name": name, "controller": True, **owner}])


def test_jobs_with_a_generated_name_are_jobs_of_their_own(tmp_path: Path) -> None:
    sample = job("", "q", 4)
    sample["metadata"] = {"generateName": "sample-job-", "labels": sample["metadata"]["labels"]}
    made = run(tmp_path, [queue("q", 8), sample, sample, sample])
    assert made["happened"] == ["admitted sample-job-1", "admitted sample-job-2"]
    assert "insufficient" in made["without_quota"]["default/sample-job-3"]


@pytest.mark.parametrize(
    "form",
    [
        lambda objects: yaml.safe_dump_all(objects, default_flow_style=True),
        lambda objects: "{{/* queues */}}\n" + yaml.safe_dump_all(objects),
        lambda objects: "---\n".join(json.dumps(each) + "\n" for each in objects),
        lambda objects: json.dumps({"kind": "List", "items": objects}, indent=1),
    ],
)
def test_objects_are_read_however_their_file_begins(tmp_path: Path, form: Any) -> None:
    (tmp_path / "queues.yaml").write_text(form([queue("q", 8), workload("a", "q", 6)]))
    code, out, err = command_line.call("kueue", tmp_path / "queues.yaml", "--json")
    assert (code, [each["workload"] for each in json.loads(out or "{}").get("happenings", ())]) == (0, ["default/a"]), (
        err
    )


def test_a_later_document_replaces_the_earlier_one_of_its_name(tmp_path: Path) -> None:
    """Nothing counts twice: neither the quota that `a` lends, nor what runs."""
    running = dated(admitted(workload("old", "b", 4), "b", 4), uid="1")
    before = [queue("a", 4, "all"), queue("b", 4, "all"), running]
    assert run(tmp_path, [*before, workload("new", "b", 4)])["happened"] == ["admitted new"]
    assert run(tmp_path, [*before, queue("a", 0, "all"), workload("new", "b", 4)])["happened"] == []
    assert run(tmp_path, [*before, workload("old", "b", 4), workload("new", "b", 4)])["happened"] == ["admitted new"]


def test_a_job_that_is_not_there_yet_is_the_newest(tmp_path: Path) -> None:
    """It goes behind who waits already, and evicts nobody of its priority."""
    rules = {"preemption": {"withinClusterQueue": "LowerOrNewerEqualPriority"}}
    running = dated(admitted(workload("running", "q", 8), "q", 8), uid="1")
    waiting = dated(workload("waiting", "q", 8), LATE, uid="2")
    made = run(tmp_path, [queue("q", 8, **rules), running, job("new", "q", 8), waiting])
    assert (made["happened"], set(made["without_quota"])) == ([], {"default/waiting", "default/new"})
    assert run(tmp_path, [queue("q", 8, **rules), job("new", "q", 8), waiting])["happened"] == ["admitted waiting"]


@pytest.mark.parametrize(
    ("owner", "of_job", "happened"),
    [
        ({"uid": "1"}, {"uid": "1"}, []),
        ({"uid": "1"}, {}, []),
        ({"uid": "1"}, {"uid": "2"}, ["admitted train"]),
        ({"uid": "1"}, {"namespace": "other"}, ["admitted other/train"]),
    ],
)
def test_a_job_counts_once(tmp_path: Path, owner: Any, of_job: Any, happened: list[str]) -> None:
    """Its Workload is there; a file of the Job from elsewhere has no uid."""
    counted = owned(admitted(workload("job-train", "q", 4), "q", 4), "Job", "train", **owner)
    again = job("train", "q", 4)
    again["metadata"] |= of_job
    assert run(tmp_path, [queue("q", 8), counted, again])["happened"] == happened


def test_parts_of_a_larger_job_do_not_count_beside_it(tmp_path: Path) -> None:
    whole = owned(admitted(workload("jobset", "q", 4), "q", 4), "JobSet", "all", uid="1")
    part = owned(job("all-0", "q", 4), "JobSet", "all", uid="1")
    assert run(tmp_path, [queue("q", 8), whole, part])["happened"] == []


def test_a_prebuilt_workload_counts_for_its_job(tmp_path: Path) -> None:
    ready = job("train", "q", 4)
    ready["metadata"]["labels"]["kueue.x-k8s.io/prebuilt-workload-name"] = "made"
    assert run(tmp_path, [queue("q", 8), workload("made", "q", 4), ready])["happened"] == ["admitted made"]
    assert run(tmp_path, [queue("q", 8), ready])["happened"] == []


def test_jobs_that_have_ended_need_no_quota(tmp_path: Path) -> None:
    ended = job("ended", "q", 8) | {"status": {"conditions": [{"type": "Complete", "status": "True"}]}}
    assert run(tmp_path, [queue("q", 8), ended, job("next", "q", 8)])["happened"] == ["admitted next"]


def test_new_jobs_without_a_queue_go_to_the_default_one(tmp_path: Path) -> None:
    plain = job("plain", "", 8)
    del plain["metadata"]["labels"]
    assert run(tmp_path, [queue("q", 8), local("default", "q"), plain])["happened"] == ["admitted plain"]
    existing = dated(plain, uid="1")
    assert run(tmp_path, [queue("q", 8), local("default", "q"), existing])["happened"] == []
    assert run(tmp_path, [queue("q", 8), local("other", "q"), plain])["happened"] == []


def test_a_local_queue_of_another_namespace_is_none(tmp_path: Path) -> None:
    """The ClusterQueue has the same name, which counts only where the files have no LocalQueues at all."""
    elsewhere = local("q", "q")
    elsewhere["metadata"]["namespace"] = "team"
    made = run(tmp_path, [queue("q", 8), elsewhere, job("a", "q", 1)])
    assert made["without_quota"] == {"default/a": "LocalQueue q doesn't exist in namespace default"}


def test_workloads_of_a_queue_that_is_not_there_are_left_out(tmp_path: Path) -> None:
    objects = [queue("q", 8), admitted(workload("a", "gone", 8), "gone", 8), workload("b", "q", 8)]
    assert run(tmp_path, objects)["happened"] == ["admitted b"]
    _, _, notes = command_line.call("kueue", tmp_path / "queues.yaml")
    assert "have quota in ClusterQueue gone, which isn't there" in notes


@pytest.mark.parametrize(
    ("condition", "why"),
    [
        ({"type": "QuotaReserved", "status": "False", "reason": "OnHold"}, "on hold"),
        (
            {"type": "Requeued", "status": "False", "reason": "Inadmissible", "message": "no DRA"},
            "inadmissible: no DRA",
        ),
    ],
)
def test_who_is_on_hold_bars_nobody(tmp_path: Path, condition: dict[str, str], why: str) -> None:
    held = workload("held", "q", 8) | {"status": {"conditions": [condition]}}
    made = run(tmp_path, [queue("q", 8), held, workload("next", "q", 8)])
    assert made["happened"] == ["admitted next"]
    assert why in made["without_quota"]["default/held"]


def test_a_job_whose_priority_class_is_missing_waits_for_it(tmp_path: Path) -> None:
    urgent = job("a", "q", 1)
    urgent["metadata"]["labels"]["kueue.x-k8s.io/priority-class"] = "high"
    low = {"kind": "WorkloadPriorityClass", "metadata": {"name": "low"}, "value": 1}
    made = run(tmp_path, [queue("q", 8), low, urgent])
    assert "WorkloadPriorityClass high doesn't exist" in made["without_quota"]["default/a"]
    assert run(tmp_path, [queue("q", 8), urgent])["happened"] == ["admitted a"]  # nobody showed the classes


def test_defaults_of_the_namespace_and_overheads_count(tmp_path: Path) -> None:
    limits = named("LimitRange", "l", limits=[{"type": "Container", "default": {"cpu": 1}}])
    sandbox = {"kind": "RuntimeClass", "metadata": {"name": "sandbox"}, "overhead": {"podFixed": {"memory": "1Gi"}}}
    boxed = job("boxed", "q", 1)
    boxed["spec"]["template"]["spec"]["runtimeClassName"] = "sandbox"
    plain = [queue("q", 8), job("a", "q", 1)]
    assert run(tmp_path, plain)["happened"] == ["admitted a"]
    assert run(tmp_path, [*plain, limits])["without_quota"]["default/a"] == "resource cpu unavailable in ClusterQueue"
    made = run(tmp_path, [queue("q", 8), sandbox, boxed])
    assert made["without_quota"]["default/boxed"] == "resource memory unavailable in ClusterQueue"


def limited(**limits: int) -> dict[str, Any]:
    made = queue("q", 4)
    made["spec"]["resourceGroups"][0]["flavors"][0]["resources"][0] |= limits
    return made


@pytest.mark.parametrize(
    ("wrong", "said"),
    [
        (queue("q", 8, queueingStrategy="strictFIFO"), "write StrictFIFO or BestEffortFIFO"),
        (queue("q", 8, preemption={"withinClusterQueue": "lowerPriority"}), "got 'lowerPriority'"),
        (queue("q", 8, preemption={"reclaimWithinCohorts": "Any"}), "write reclaimWithinCohort"),
        (queue("q", 8, flavorFungibility={"preference": "PreemptionOverBorrowing"}), "to be TryNextFlavor"),
        (limited(borowingLimit=0), "resources[0].borowingLimit: ClusterQueue q: no such field; write borrowingLimit"),
        (limited(borrowingLimit=0), "must be empty without a cohort"),
        (limited(lendingLimit=9) | {"spec": limited(lendingLimit=9)["spec"] | {"cohortName": "c"}}, "write 4 or less"),
        (flavor(nodeLabel={"a": "b"}), "write nodeLabels"),
    ],
)
def test_what_the_api_server_refuses_is_refused_with_its_place(tmp_path: Path, wrong: Any, said: str) -> None:
    run(tmp_path, [queue("q", 8)])
    file = tmp_path / "wrong.json"
    file.write_text(json.dumps(wrong))
    code, _, err = command_line.call("kueue", tmp_path / "queues.yaml", file)
    assert (code, said in err, "wrong.json, field spec." in err) == (2, True, True), err


def test_fields_of_a_later_kueue_are_named(tmp_path: Path) -> None:
    assert run(tmp_path, [queue("q", 8, zones=3), workload("a", "q", 8)])["happenings"][0]["flavors"] == [{GPU: "any"}]
    _, _, notes = command_line.call("kueue", tmp_path / "queues.yaml")
    assert "ClusterQueue q: Kueue 0.19 has no field spec.zones" in notes


def test_who_runs_already_ends_too(tmp_path: Path) -> None:
    """Two that have run for ever would end at the same moment; the third starts then."""
    running = [admitted(workload(name, "q", 4), "q", 4) for name in ("a", "b")]
    made = run(tmp_path, [queue("q", 8), *running, workload("next", "q", 8)], "--lasts", "1h")
    assert made["happened"] == ["finished a", "finished b", "admitted next", "finished next"]
    assert [each["time_s"] for each in made["happenings"]] == [3600, 3600, 3600, 7200]


def test_a_later_field_that_is_named_after_an_old_one_is_no_typo(tmp_path: Path) -> None:
    run(tmp_path, [queue("q", 8, stopPolicyMode="Later")])
    code, _, notes = command_line.call("kueue", tmp_path / "queues.yaml")
    assert code == 0 and "has no field spec.stopPolicyMode" in notes
