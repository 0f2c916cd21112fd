"""Kueue admits fewer pods than a Job has asked for, or has assigned places to more than are left."""

import pytest

from scheduler.common.apiserver import client, paths
from scheduler.core.model import names
from scheduler.inputs.workloads import well_known
from scheduler.inputs.workloads.operators import jobsets
from tests.controller.kueue.assigned_pods import JOB, assigned
from tests.patience import until
from tests.support import bodies, custom_resources, live
from tests.support.cluster_nodes import nodes
from tests.support.fake_kueue import HOST, admit, home, job, shell, state, template, workload_path
from tests.support.owner_objects import created

__all__ = ["home"]


@pytest.mark.parametrize(("notes", "answer"), [({}, "Retry"), ({names.MIN_MEMBER: "2"}, "Ready")])
async def test_all_pods_that_are_admitted_in_part_need_capacity(
    home: live.Cluster, notes: dict[str, str], answer: str
) -> None:
    """Kueue's minimum bounds the parallelism that it writes into the Job; that many pods are one gang."""
    await home.start()
    await home.create(live.pod("a"), live.pod("b"))
    await home.bound("a", "b")
    await job(home, "ring", 4)
    least = 3 if notes else 2
    notes = notes | {well_known.KUEUE_MIN_PARALLELISM: str(least)}
    await home.api.patch(JOB, {"metadata": {"annotations": notes}}, client.MERGE)
    podset = {"name": "main", "count": 4, "minCount": least, "template": template()}
    await home.api.patch(workload_path("ring"), {"spec": {"podSets": [podset]}}, client.MERGE)
    await admit(home, "ring", 3)
    await state(home, "ring", answer)


async def test_a_job_with_segments_is_admitted_again_after_a_pod_has_finished(home: live.Cluster) -> None:
    """Its segments do not divide what is left, and Kueue would deactivate it for good if that were refused."""
    await job(home, "ring", 4)
    notes = {names.SEGMENT_SIZE: "2", names.SEGMENT_LEVEL: "rack"}
    await home.api.patch(JOB, {"metadata": {"annotations": notes}}, client.MERGE)
    await home.api.patch(f"{JOB}/status", {"status": {"completedIndexes": "0"}}, client.MERGE)
    await home.start()
    await admit(home, "ring", 3)
    await state(home, "ring", "Ready")


@pytest.mark.parametrize("domains", [0, 4])
async def test_a_jobset_needs_no_capacity_for_pods_that_have_succeeded(home: live.Cluster, domains: int) -> None:
    """Kueue admits them again as long as their Job has not finished, and assigns them places, but they never come."""
    hosts = sorted(await nodes(home))[:domains]
    version = "jobset.x-k8s.io/v1alpha2"
    await custom_resources.install(home, version, jobsets.KIND)
    work = {"parallelism": 4, "completions": 4, "completionMode": "Indexed", "template": template()}
    owner = await created(
        home, version, jobsets.KIND, {"replicatedJobs": [{"name": "main", "template": {"spec": work}}]}
    )
    child = {"metadata": {"name": "first-main-0", "ownerReferences": [owner]}, "spec": work | {"suspend": True}}
    await home.api.create(paths.of("batch/v1", "jobs", "default"), {"apiVersion": "batch/v1", "kind": "Job", **child})
    done = {"status": {"completedIndexes": "0,1"}}
    await home.api.patch(paths.of("batch/v1", "jobs", "default", "first-main-0") + "/status", done, client.MERGE)
    await job(home, "ring", 4)
    await home.api.patch(workload_path("ring"), {"metadata": {"ownerReferences": [owner]}}, client.MERGE)
    await home.start()
    await admit(home, "ring", 4, dict.fromkeys(hosts, 1))
    await state(home, "ring", "Ready")
    [holding] = shell(home).machine.placed_gangs
    assert holding.gang.size == 2
    assert [place.domain for place in holding.gang.roles[0].places] == hosts[2:]


async def test_a_job_of_which_a_pod_has_finished_waits_for_a_lost_one(home: live.Cluster) -> None:
    """The assignment keeps the place of the finished pod, which is no contradiction."""
    await home.start()
    hosts = sorted(await nodes(home))[:3]
    owner = await job(home, "ring", 3)
    await admit(home, "ring", 3, dict.fromkeys(hosts, 1))
    await state(home, "ring", "Ready")
    await home.api.patch(JOB, {"spec": {"suspend": False}}, client.MERGE)
    await home.create(*(assigned(f"ring-{index}", owner, index, host) for index, host in enumerate(hosts)))
    await home.bound("ring-0", "ring-1", "ring-2")
    await home.api.patch(f"{JOB}/status", {"status": {"completedIndexes": "0"}}, client.MERGE)
    for name in ("ring-0", "ring-2"):
        await home.api.delete(paths.of("v1", "pods", "default", name), grace_s=0)
    gang = shell(home).tracked["default/job-ring"]
    await until(lambda: len(gang.workload.members) == 1)
    await until(lambda: gang.workload.problem or gang.workload.missing == 1)
    assert not gang.workload.problem
    await home.create(assigned("next", owner, 2, hosts[2]))
    assert await home.bound("next") == {"next": hosts[2]}


@pytest.mark.parametrize("notes", [{names.SEGMENT_SIZE: "2", names.SEGMENT_LEVEL: "rack"}, {names.MIN_MEMBER: "4"}])
async def test_a_part_that_does_not_suit_the_job_waits_for_another(home: live.Cluster, notes: dict[str, str]) -> None:
    """The Job is right as it is written, and Kueue would deactivate it for good."""
    await job(home, "ring", 4)
    await home.api.patch(JOB, {"metadata": {"annotations": notes}}, client.MERGE)
    podset = {"name": "main", "count": 4, "minCount": 2, "template": template()}
    await home.api.patch(workload_path("ring"), {"spec": {"podSets": [podset]}}, client.MERGE)
    await home.start()
    await admit(home, "ring", 3)
    assert "Kueue has admitted 3 of 4 pods" in (await state(home, "ring", "Retry"))["message"]


@pytest.mark.parametrize("held", [True, False])
def test_pods_above_the_size_of_a_group_are_left_to_kueue(held: bool) -> None:
    """Kueue deletes them while it still holds them back."""
    notes = {well_known.KUEUE_GROUP: "ring", well_known.KUEUE_TOTAL: "2"}
    gates = (well_known.KUEUE_ADMISSION_GATE,) if held else ()
    seen = bodies.Cluster().gang(*(bodies.pod(name, annotations=notes, gates=gates) for name in "abc"))
    assert ("Kueue to delete 1 pod" in seen.waiting_for, bool(seen.problem)) == (held, not held)


async def test_two_roles_of_a_jobset_need_capacity_only_for_their_minimums(home: live.Cluster) -> None:
    version = "jobset.x-k8s.io/v1alpha2"
    await custom_resources.install(home, version, jobsets.KIND)
    pods = template() | {"metadata": {"annotations": {names.MIN_MEMBER: "2"}}}
    work = {"parallelism": 3, "completions": 3, "completionMode": "Indexed", "template": pods}
    listed = [{"name": name, "template": {"spec": work}} for name in ("main", "other")]
    owner = await created(home, version, jobsets.KIND, {"replicatedJobs": listed})
    await job(home, "ring", 3)
    podsets = [{"name": name, "count": 3, "template": pods} for name in ("main", "other")]
    queued = {"metadata": {"ownerReferences": [owner]}, "spec": {"podSets": podsets}}
    await home.api.patch(workload_path("ring"), queued, client.MERGE)
    await home.start()
    await admit(home, "ring", 3)
    assert "4 pods on 4 nodes" in (await state(home, "ring", "Ready"))["message"]


@pytest.mark.parametrize("hosts", [1, 2])
async def test_pods_that_are_left_beyond_the_last_slice_are_named(home: live.Cluster, hosts: int) -> None:
    """Kueue assigns places only to whole slices, at each admission, and never lets the other pods start beside them."""
    await job(home, "ring", 3)
    request = {"podSetSliceRequiredTopology": HOST, "podSetSliceSize": 2}
    podset = {"name": "main", "count": 3, "template": template(), "topologyRequest": request}
    await home.api.patch(workload_path("ring"), {"spec": {"podSets": [podset]}}, client.MERGE)
    await home.start()
    await admit(home, "ring", 3, dict.fromkeys(sorted(await nodes(home))[:hosts], 2 // hosts))
    assert "only to whole slices, which cover 2 of 3 pods" in (await state(home, "ring", "Retry"))["message"]


async def test_what_is_left_of_a_job_runs_in_whole_slices_and_then_the_rest(home: live.Cluster) -> None:
    """Kueue takes its gate off the pod beyond the last slice when another one has finished."""
    owner = await job(home, "ring", 4)
    await home.api.patch(f"{JOB}/status", {"status": {"completedIndexes": "0"}}, client.MERGE)
    request = {"podSetSliceRequiredTopology": "rack", "podSetSliceSize": 2}
    podset = {"name": "main", "count": 4, "template": template(), "topologyRequest": request}
    await home.api.patch(workload_path("ring"), {"spec": {"podSets": [podset]}}, client.MERGE)
    await home.start()
    first, second, *_ = sorted(await nodes(home))
    await admit(home, "ring", 3, {first: 1, second: 1})
    assert "2 pods" in (await state(home, "ring", "Ready"))["message"]
    await home.api.patch(JOB, {"spec": {"suspend": False}}, client.MERGE)
    held = assigned("ring-1", owner, 1, "")
    del held["spec"]["nodeSelector"]
    held["spec"]["schedulingGates"].append({"name": well_known.KUEUE_TOPOLOGY_GATE})
    await home.create(held, assigned("ring-2", owner, 2, first), assigned("ring-3", owner, 3, second))
    assert await home.bound("ring-2", "ring-3") == {"ring-2": first, "ring-3": second}
    await home.api.patch(f"{JOB}/status", {"status": {"completedIndexes": "0,3"}}, client.MERGE)
    await home.api.delete(paths.of("v1", "pods", "default", "ring-3"), grace_s=0)
    let_in = {"spec": {"nodeSelector": {HOST: second}, "schedulingGates": [{"name": names.GATE}]}}
    await home.api.patch(paths.of("v1", "pods", "default", "ring-1"), let_in, client.MERGE)
    assert await home.bound("ring-1") == {"ring-1": second}


@pytest.mark.parametrize("first", ["head", "web-0"])
async def test_a_group_with_fast_admission_does_not_wait_for_its_stateful_set(home: live.Cluster, first: str) -> None:
    """Kueue admits the whole count for the first pod that it sees, and the set makes its pods one after the other."""
    maker = await job(home, "group", 4)
    group = {name: live.pod(name) for name in ("head", "web-0")}
    for pod in group.values():
        pod["metadata"]["labels"] = {well_known.KUEUE_GROUP: "job-group"}
        pod["metadata"]["annotations"] = {well_known.KUEUE_TOTAL: "4", well_known.KUEUE_FAST: "true"}
    group["web-0"]["metadata"]["ownerReferences"] = [maker | {"apiVersion": "apps/v1", "kind": "StatefulSet"}]
    await home.create(group.pop(first))
    owners = [{"apiVersion": "v1", "kind": "Pod", "name": first, "uid": first}]
    await home.api.patch(workload_path("group"), {"metadata": {"ownerReferences": owners}})
    await home.start()
    await admit(home, "group", 4)
    await state(home, "group", "Ready")
    await home.create(*group.values())
    await home.bound("head", "web-0")


@pytest.mark.parametrize("domains", [0, 4])
async def test_a_job_needs_no_capacity_for_indices_that_have_failed_for_good(home: live.Cluster, domains: int) -> None:
    """Kueue counts only the pods that have succeeded as done. It lists hosts by rack, not by name."""
    hosts = sorted(await nodes(home), reverse=True)[:domains]
    await job(home, "ring", 4)
    await home.api.patch(f"{JOB}/status", {"status": {"failedIndexes": "0,1"}}, client.MERGE)
    await home.start()
    await admit(home, "ring", 4, dict.fromkeys(hosts, 1))
    await state(home, "ring", "Ready")
    [holding] = shell(home).machine.placed_gangs
    assert holding.gang.size == 2
    assert [place.domain for place in holding.gang.roles[0].places] == hosts[2:]
