"""Fields of Kueue's objects that decide who gets quota, on cases that can be worked out by hand."""

from pathlib import Path
from typing import Any

import pytest

from tests.simulator import command_line
from tests.simulator.planning.kueue_objects import (
    GPU,
    RACK,
    admitted,
    asking,
    flavor,
    job,
    local,
    named,
    queue,
    run,
    settings,
    workload,
)
from tests.simulator.planning.small_fleet import FLEET


def annotated(made: dict[str, Any], **annotations: str) -> dict[str, Any]:
    own = {f"kueue.x-k8s.io/{name.replace('_', '-')}": value for name, value in annotations.items()}
    return made | {"metadata": made["metadata"] | {"annotations": own}}


def test_pods_that_have_ended_give_their_quota_back(tmp_path: Path) -> None:
    """Of 8 GPUs four pods have 2 each; two pods have ended."""
    several = admitted(workload("several", "q", 2), "q", 8)
    several["spec"]["podSets"][0]["count"] = several["status"]["admission"]["podSetAssignments"][0]["count"] = 4
    assert run(tmp_path, [queue("q", 8), several, workload("next", "q", 4)])["happened"] == []
    several["status"]["reclaimablePods"] = [{"name": "main", "count": 2}]
    assert run(tmp_path, [queue("q", 8), several, workload("next", "q", 4)])["happened"] == ["admitted next"]


def test_a_drained_queue_gives_its_quota_to_the_cohort(tmp_path: Path) -> None:
    """Who only holds back new workloads keeps what it has, and nobody can take it back."""
    lender = queue("b", 8, "all", preemption={"reclaimWithinCohort": "Any"})
    objects = [lender, admitted(workload("old", "a", 8), "a", 8), workload("new", "b", 8)]
    assert run(tmp_path, [queue("a", 0, "all"), *objects])["happened"] == ["evicted old", "admitted new"]
    assert run(tmp_path, [queue("a", 0, "all", stopPolicy="Hold"), *objects])["happened"] == []
    drained = run(tmp_path, [queue("a", 0, "all", stopPolicy="HoldAndDrain"), *objects])
    assert drained["happened"] == ["admitted new"]
    assert drained["without_quota"]["default/old"] == "ClusterQueue a is inactive: is stopped"


def test_cohorts_that_are_their_own_ancestors_close_their_queues(tmp_path: Path) -> None:
    circle = [named("Cohort", "x", parentName="y"), named("Cohort", "y", parentName="x")]
    made = run(tmp_path, [*circle, queue("q", 8, "x"), queue("own", 8), workload("a", "q", 1), workload("b", "own", 1)])
    assert made["happened"] == ["admitted b"]
    assert "is its own ancestor" in made["without_quota"]["default/a"]


BARRED = [
    (annotated(workload("a", "l", 1), admission_gated_by="x"), {}, "Admission is gated by: x"),
    (workload("a", "l", 1), {"stopPolicy": "Hold"}, "LocalQueue l is stopped"),
    (workload("a", "l", 1) | {"status": {"admissionChecks": [{"state": "Rejected"}]}}, {}, "failed admission checks"),
]


@pytest.mark.parametrize(("made", "rules", "why"), BARRED)
def test_who_is_held_back_says_why(tmp_path: Path, made: dict[str, Any], rules: dict[str, Any], why: str) -> None:
    answer = run(tmp_path, [queue("q", 8), local("l", "q", **rules), made])
    assert (answer["happened"], why in answer["without_quota"]["default/a"]) == ([], True)


def test_devices_of_claims_count_as_kueue_has_counted_them(tmp_path: Path) -> None:
    made = workload("a", "q", 0)
    made["spec"]["podSets"][0]["template"]["spec"]["resourceClaims"] = [{"name": "gpus"}]
    assert "resourceClaims" in run(tmp_path, [queue("q", 8), made])["without_quota"]["default/a"]
    made["status"] = {"resourceRequests": [{"name": "main", "resources": {GPU: "6"}}]}
    assert run(tmp_path, [queue("q", 8), made, workload("b", "q", 3)])["happened"] == ["admitted a"]


def test_a_workload_whose_admission_check_failed_goes_to_the_end(tmp_path: Path) -> None:
    early, late = (f"2026-12-01T0{hour}:00:00Z" for hour in (1, 2))
    jobs = [workload(name, "q", 8) for name in ("first", "second")]
    for made in jobs:
        made["metadata"]["creationTimestamp"] = early
    evicted = {"type": "Evicted", "status": "True", "reason": "AdmissionCheck", "lastTransitionTime": late}
    jobs[0]["status"] = {"conditions": [evicted]}
    assert run(tmp_path, [queue("q", 8), *jobs])["happened"] == ["admitted second"]


def test_jobs_without_a_class_have_the_priority_of_the_default_class(tmp_path: Path) -> None:
    default = {"kind": "PriorityClass", "metadata": {"name": "usual"}, "value": 5, "globalDefault": True}
    objects = [queue("q", 8), workload("low", "q", 8, priority=4), job("plain", "q", 8)]
    assert run(tmp_path, objects)["happened"] == ["admitted low"]
    assert run(tmp_path, [*objects, default])["happened"] == ["admitted plain"]


def test_pods_get_the_flavors_whose_topology_they_ask_for(tmp_path: Path) -> None:
    """The first flavor has a Topology of racks, the second has none."""
    racks = named("Topology", "racks", levels=[{"nodeLabel": RACK}])
    objects = [racks, flavor("tas", topologyName="racks"), flavor("plain"), queue("q", {"tas": 8, "plain": 8})]
    plain = workload("a", "q", 1)
    in_rack = {"annotations": {"kueue.x-k8s.io/podset-required-topology": RACK}}
    for made, expected in [
        (plain, "plain"),
        (asking(plain, unconstrained=True), "tas"),
        (asking(plain, podSetSliceRequiredTopology=RACK, podSetSliceSize=1), "tas"),
        (job("a", "q", 1, **in_rack), "tas"),
    ]:
        assert run(tmp_path, [*objects, made])["happenings"][0]["flavors"] == [{GPU: expected}]
    other = run(tmp_path, [*objects, asking(plain, required="example.com/row")])
    assert "does not contain the requested level" in other["without_quota"]["default/a"]


def test_somebody_leaves_if_the_nodes_have_no_room_although_there_is_quota(tmp_path: Path) -> None:
    """The quota says 32 GPUs. The fleet has two nodes of 8, both in use; one is used by somebody of a lower priority."""
    (tmp_path / "fleet.yaml").write_text(FLEET)
    rules = {"preemption": {"withinClusterQueue": "LowerPriority"}}
    running = [admitted(workload(name, "q", 8, priority=p), "q", 8) for name, p in (("low", 0), ("high", 2))]
    objects = [flavor(topologyName="racks"), queue("q", 32, **rules), *running, workload("new", "q", 8, priority=1)]
    made = run(tmp_path, objects, "--fleet", tmp_path / "fleet.yaml")
    assert made["happened"] == ["evicted low", "admitted new"]
    assert made["without_devices"] == {}


def test_two_queues_do_not_get_the_same_node(tmp_path: Path) -> None:
    (tmp_path / "fleet.yaml").write_text(FLEET)
    jobs = [workload(name, name, 8) for name in ("a", "b", "c")]
    objects = [flavor(topologyName="racks"), *(queue(name, 8) for name in ("a", "b", "c")), *jobs]
    made = run(tmp_path, objects, "--fleet", tmp_path / "fleet.yaml")
    assert (made["happened"], made["without_devices"]) == (["admitted a", "admitted b"], {})


def test_a_job_that_grows_needs_quota_for_the_new_pods_only(tmp_path: Path) -> None:
    """Of 8 GPUs it has 4 and wants 6; it stays in its flavor although the other one is free."""
    small = admitted(workload("small", "q", 4), "q", 4)
    large = annotated(workload("large", "q", 6), workload_slice_replacement_for="default/small")
    made = run(tmp_path, [queue("q", {"other": 8, "any": 8}), small, large])
    assert made["happened"] == ["finished small", "admitted large"]
    assert made["happenings"][1]["flavors"] == [{GPU: "any"}]
    too_large = annotated(workload("large", "q", 10), workload_slice_replacement_for="default/small")
    assert run(tmp_path, [queue("q", {"other": 16, "any": 8}), small, too_large])["happened"] == []


def test_the_local_queue_that_has_used_least_goes_first(tmp_path: Path) -> None:
    """`busy` has used 5 GPUs on average, and each new workload of `idle` counts by half of its 4 GPUs at once."""
    scope = {"admissionScope": {"admissionMode": "UsageBasedAdmissionFairSharing"}}
    busy = local("busy", "q")
    busy["status"] = {"fairSharing": {"admissionFairSharingStatus": {"consumedResources": {GPU: "5"}}}}
    jobs = [workload(f"{name}{i}", name, 4) for name in ("busy", "idle") for i in range(4)]
    objects = [queue("q", 16, **scope), busy, local("idle", "q"), *jobs]
    assert run(tmp_path, objects)["happened"] == [f"admitted busy{i}" for i in range(4)]
    sharing = settings(admissionFairSharing={"usageHalfLifeTime": "5m", "usageSamplingInterval": "5m"})
    assert run(tmp_path, [*objects, sharing])["happened"] == [
        *("admitted idle0", "admitted idle1", "admitted idle2", "admitted busy0")
    ]


def test_resources_count_as_the_configuration_says(tmp_path: Path) -> None:
    """A GPU slice counts as 20 GiB of `gpu-memory`, of which there are 40."""
    memory = "example.com/gpu-memory"
    slices = queue("q", 8)
    slices["spec"]["resourceGroups"][0] = {
        "coveredResources": [memory],
        "flavors": [{"name": "any", "resources": [{"name": memory, "nominalQuota": 40}]}],
    }
    rule = {"input": GPU, "strategy": "Replace", "outputs": {memory: 20}}
    jobs = [workload(name, "q", 1) for name in ("a", "b", "c")]
    assert run(tmp_path, [slices, *jobs])["happened"] == []
    text = f"resources: {{transformations: [{{input: {GPU}, strategy: Replace, outputs: {{{memory}: 20}}}}]}}"
    stored = {"kind": "ConfigMap", "metadata": {"name": "c"}, "data": {"controller_manager_config.yaml": text}}
    for configuration in (settings(resources={"transformations": [rule]}), stored):
        assert run(tmp_path, [slices, configuration, *jobs])["happened"] == ["admitted a", "admitted b"]


def test_admission_checks_are_named_and_can_close_a_queue(tmp_path: Path) -> None:
    checked = queue("q", 8, admissionChecksStrategy={"admissionChecks": [{"name": "budget"}]})
    assert run(tmp_path, [checked, workload("a", "q", 1)])["happened"] == ["admitted a"]
    _, _, notes = command_line.call("kueue", tmp_path / "queues.yaml")
    assert "start when the admission check budget agrees" in notes
    other = named("AdmissionCheck", "other", controllerName="example.com/other")
    closed = run(tmp_path, [checked, other, workload("a", "q", 1)])
    assert "references missing AdmissionCheck(s): budget" in closed["without_quota"]["default/a"]


def test_what_a_pod_asks_for_as_a_whole_counts(tmp_path: Path) -> None:
    cpus = queue("q", 8)
    cpus["spec"]["resourceGroups"][0] = {
        "coveredResources": ["cpu"],
        "flavors": [{"name": "any", "resources": [{"name": "cpu", "nominalQuota": 8}]}],
    }
    made = workload("a", "q", 0)
    made["spec"]["podSets"][0]["template"]["spec"] |= {"resources": {"requests": {"cpu": 9}}}
    assert "(9) > maximum capacity (8)" in run(tmp_path, [cpus, made])["without_quota"]["default/a"]
