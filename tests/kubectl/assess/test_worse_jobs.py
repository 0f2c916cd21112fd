"""The assessment names each job that would fare worse under Muster, with a remedy."""

import pytest

from scheduler.core.model import names
from scheduler.kubectl.assess import runs
from tests.kubectl.assess import dumps


def worse(found):
    return {job.name: job.code for job in found.differences}


@pytest.mark.parametrize("on", [[], ["a1", "a2"]])
@pytest.mark.parametrize(("completions", "expected"), [(8, {"sweep": "NeverStarts"}), (40, {})])
def test_a_sweep_with_more_parallelism_than_gpus(tmp_path, on, completions, expected):
    dump = dumps.Dump().racks(a=2)
    dump.job("sweep", 8, 8, on)["spec"]["completions"] = completions
    found = dump.assess(tmp_path)
    assert worse(found) == expected and all(names.MIN_MEMBER in job.remedy for job in found.differences)
    assert ("1 job would stop working" in found.summary[-1]) == bool(expected)


@pytest.mark.parametrize(
    ("notes", "on", "expected"),
    [
        ({}, ["a1", "b1"], {}),
        ({names.REQUIRED_LEVEL: "rack"}, ["a1", "b1"], {"train": "NeverStarts"}),
        ({names.REQUIRED_LEVEL: "row"}, ["a1"], {"train": "NeverStarts"}),
        ({names.MIN_MEMBER: "many"}, ["a1"], {"train": "Invalid"}),
    ],
)
def test_a_running_job_with_annotations_that_kube_scheduler_ignores(tmp_path, notes, on, expected):
    dump = dumps.Dump().racks(a=1, b=1)
    dump.job("train", len(on), 8, on)["metadata"]["annotations"] = notes
    assert worse(dump.assess(tmp_path)) == expected


def test_half_started_and_urgent_jobs_are_named_but_not_those_that_nobody_could_run(tmp_path):
    dump = dumps.Dump().racks(a=3)
    dump.job("half", 2, 8, ["a1"])
    dump.job("low", 2, 8, ["a2", "a3"])
    dump.job("urgent", 3, 8, priority=100)
    dump.job("oversized", 1, 16)
    assert worse(dump.assess(tmp_path)) == {"half": "StaysPartlyStarted"}
    assert worse(runs.assess([dump.save(tmp_path)], preempts=False))["urgent"] == "DoesNotPreempt"


def test_a_note_names_the_jobs_whose_topology_cluster_autoscaler_would_ignore(tmp_path):
    dump = dumps.Dump().racks(a=4)
    dump.job("strict", 2, 8, ["a1", "a2"])["metadata"]["annotations"] = {names.REQUIRED_LEVEL: "rack"}
    dump.job("lenient", 2, 8, ["a3", "a4"])["metadata"]["annotations"] = {names.PREFERRED_LEVEL: "rack"}
    [note] = dump.assess(tmp_path).notes
    assert "cluster-autoscaler" in note and "strict" in note and "lenient" not in note


def staged(dump, name, on, launcher_exists):
    """Add a JobSet whose launcher has GPUs, and is created once three workers are ready."""
    template = {"spec": dump.pod_spec(8)}
    specs = {
        role: {"parallelism": pods, "completions": pods, "completionMode": "Indexed", "template": template}
        for role, pods in (("node", 3), ("launcher", 1))
    }
    parts = [{"name": role, "replicas": 1, "template": {"spec": spec}} for role, spec in specs.items()]
    parts[1]["dependsOn"] = [{"name": "node", "status": "Ready"}]
    jobset = dump.add("jobset.x-k8s.io/v1alpha2", "JobSet", name, spec={"replicatedJobs": parts})
    for role, nodes in (("node", on), ("launcher", [""]))[: 1 + launcher_exists]:
        own = {"jobset-name": name, "jobset-uid": f"JobSet-{name}", "replicatedjob-name": role}
        own |= {"job-index": "0", "restart-attempt": "0"}
        labels = {f"jobset.sigs.k8s.io/{key}": value for key, value in own.items()}
        metadata = {"labels": labels, "ownerReferences": [dumps.reference(jobset)]}
        job = dump.add("batch/v1", "Job", f"{name}-{role}-0", metadata, spec=specs[role])
        for rank, node in enumerate(nodes):
            ranked = labels | {"batch.kubernetes.io/job-completion-index": str(rank)}
            dump.pod(f"{name}-{role}-{rank}", 8, node, {"labels": ranked, "ownerReferences": [dumps.reference(job)]})
    return jobset


@pytest.mark.parametrize("notes", [{}, {names.REQUIRED_LEVEL: "rack"}])
def test_workers_whose_launcher_has_no_node_are_partly_started(tmp_path, notes):
    dump = dumps.Dump().racks(a=6)
    for name, on in (("first", ["a1", "a2", "a3"]), ("second", ["a4", "a5", "a6"])):
        staged(dump, name, on, launcher_exists=True)["metadata"]["annotations"] = notes
    found = dump.assess(tmp_path)
    assert dumps.account(found) == {"partly_started": 48}
    assert [(job.bound_pods, job.needed_pods) for job in found.partly_started] == [(3, 4)] * 2
    assert dumps.verdicts(found) == {"first": "Starts", "second": "InsufficientGPUs"}
    assert worse(found) == {"first": "StaysPartlyStarted", "second": "StaysPartlyStarted"}


def test_workers_whose_launcher_is_not_created_yet_are_no_loss(tmp_path):
    dump = dumps.Dump().racks(a=4)
    staged(dump, "first", ["a1", "a2", "a3"], launcher_exists=False)
    found = dump.assess(tmp_path)
    assert not (found.partly_started or found.differences)
