"""Kueue admits a Workload again while its last pods still end, or admits pods that somebody else holds back."""

import uuid

import pytest

from scheduler.apiserver import client, paths
from scheduler.gang import serving
from scheduler.kube.loop import patience
from scheduler.kube.objects import kueue
from scheduler.model import names
from tests.kube import live
from tests.kube.gangs.test_unranked_pods import indexed
from tests.kube.kueue_admission import test_kueue_whole
from tests.kube.kueue_admission.test_kueue_whole import home
from tests.kube.loop import test_kinds_live
from tests.kube.loop.test_members_and_bindings import nodes, status
from tests.patience import until

__all__ = ["home"]


@pytest.mark.parametrize("read_between", [False, True])
@pytest.mark.parametrize("change", ["none", "host", "flavor"])
async def test_the_check_answers_for_the_new_admission(home: live.Cluster, change: str, read_between: bool) -> None:
    """A gang that is read between two admissions has its host in its pods' selector, not in an assignment."""
    first, second, *_ = await nodes(home)
    for node in (first, second):
        await test_kueue_whole.create(
            home, "resourceflavors", "ResourceFlavor", node, {"nodeLabels": {test_kueue_whole.HOST: node}}
        )

    async def admit(node: str) -> str:
        await (
            test_kueue_whole.admit(home, "ring", 1, flavor=node)
            if change == "flavor"
            else test_kueue_whole.admit(home, "ring", 1, {node: 1})
        )
        return str((await test_kueue_whole.state(home, "ring", "Ready"))["message"])

    await home.start()
    owner = await test_kueue_whole.job(home, "ring", 1)
    assert first in await admit(first)
    await test_kueue_whole.come(home, owner, 1, nodeSelector={test_kueue_whole.HOST: first})
    await home.bound("ring-0")
    pod = paths.of("v1", "pods", "default", "ring-0")
    await home.api.patch(pod, {"metadata": {"finalizers": ["test.example/ends-slowly"]}}, client.MERGE)
    await test_kueue_whole.evict(home, "ring")

    async def unassigned() -> bool:
        await home.api.patch(pod, {"metadata": {"labels": {"touched": uuid.uuid4().hex}}}, client.MERGE)
        return not test_kueue_whole.shell(home).tracked["default/job-ring"].placement.gang.within

    if read_between:
        await home.until(unassigned)
    await home.api.delete(pod, grace_s=600)

    async def ends() -> bool:
        return bool(test_kueue_whole.shell(home).tracked["default/job-ring"].workload.members[0].pod.deleting)

    await home.until(ends)
    wanted = first if change == "none" else second
    assert wanted in await admit(wanted)
    assert test_kueue_whole.placed(home, "ring") == [wanted]


async def test_a_gate_of_another_owner_is_not_blamed_on_kueue(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(patience, "SAY_S", 0.0)
    owner = await test_kueue_whole.job(home, "ring", 1)
    await home.api.patch(paths.of("batch/v1", "jobs", "default", "ring"), {"spec": {"suspend": False}}, client.MERGE)
    pod = indexed("ring-0", owner, 0)
    pod["spec"]["schedulingGates"].append({"name": "data"})
    await home.create(pod)
    await home.start()
    await test_kueue_whole.admit(home, "ring", 1)
    said = await home.until(status(home, "job-ring", "devices are kept for it"))
    assert "the gate data of pod ring-0" in said["message"] and "Kueue" not in said["message"]


@pytest.mark.parametrize("how", ["a StatefulSet", "a named group", "a named pod"])
async def test_nothing_is_kept_for_pods_that_are_of_another_gang(home: live.Cluster, how: str) -> None:
    """They would wait beside the devices that are kept for them."""
    maker = await test_kueue_whole.job(home, "group", 1)
    pod, alone = live.pod("a"), how == "a named pod"
    pod["metadata"]["labels"] = {} if alone else {"kueue.x-k8s.io/pod-group-name": "job-group"}
    pod["spec"]["schedulingGates"].append({"name": "kueue.x-k8s.io/admission"})
    if how == "a StatefulSet":
        pod["metadata"]["ownerReferences"] = [maker | {"apiVersion": "apps/v1", "kind": "StatefulSet"}]
    else:
        pod["metadata"]["annotations"] = {names.GANG_NAME: "ring", names.GANG_SIZE: "1"}
    await home.create(pod)
    owners = [{"apiVersion": "v1", "kind": "Pod", "name": "a", "uid": "a", "controller": alone}]
    await home.api.patch(test_kueue_whole.workload_path("group"), {"metadata": {"ownerReferences": owners}})
    await home.start()
    await test_kueue_whole.admit(home, "group", 1)
    answer = await test_kueue_whole.state(home, "group", "Ready")
    assert "are placed as they come" in answer["message"]
    assert not any(gang.placement for gang in test_kueue_whole.shell(home).tracked.values())


async def test_nothing_is_kept_for_a_job_that_is_part_of_a_pod_group(home: live.Cluster) -> None:
    await test_kinds_live.install(home, test_kinds_live.NATIVE, "PodGroup")
    group = {"apiVersion": test_kinds_live.NATIVE, "kind": "PodGroup", "metadata": {"name": "g"}}
    spec = {"schedulingPolicy": {"gang": {"minCount": 3}}}
    await home.api.create(paths.of(test_kinds_live.NATIVE, "podgroups", "default"), group | {"spec": spec})
    await test_kueue_whole.job(home, "part", 2, schedulingGroup={"podGroupName": "g"})
    await home.start()
    await test_kueue_whole.admit(home, "part", 2)
    assert "are placed as they come" in (await test_kueue_whole.state(home, "part", "Ready"))["message"]


@pytest.mark.parametrize(("pods", "answer"), [(4, "Ready"), (5, "Retry")])
async def test_a_job_that_grows_before_it_starts_is_asked_about_anew(
    home: live.Cluster, pods: int, answer: str
) -> None:
    """Kueue gives the next Workload of an elastic job its quota before it ends the last one."""
    await home.start()
    owner = await test_kueue_whole.job(home, "ring", 2)
    await test_kueue_whole.admit(home, "ring", 2)
    await test_kueue_whole.state(home, "ring", "Ready")
    larger = {"spec": {"parallelism": pods, "completions": pods}}
    await home.api.patch(paths.of("batch/v1", "jobs", "default", "ring"), larger, client.MERGE)
    await test_kueue_whole.job(home, "larger", pods)
    await home.api.patch(test_kueue_whole.workload_path("larger"), {"metadata": {"ownerReferences": [owner]}})
    await test_kueue_whole.admit(home, "larger", pods)
    assert await test_kueue_whole.says(home, "larger", "4 pods" if answer == "Ready" else "even when empty") == answer


async def test_nothing_stays_kept_for_pods_that_come_with_other_demands(home: live.Cluster) -> None:
    """The Jobs of a JobSet keep the node selector of its last flavour, and a webhook may add one."""
    await home.start()
    owner = await test_kueue_whole.job(home, "ring", 4)
    await test_kueue_whole.admit(home, "ring", 4)
    await test_kueue_whole.state(home, "ring", "Ready")
    await test_kueue_whole.come(home, owner, 4, nodeSelector={"pool": "last"})
    await home.until(status(home, "job-ring", "NoNodeMatchesSelector"))
    await home.create(live.pod("next"))
    await home.bound("next")


async def test_a_job_that_shrinks_before_it_starts_keeps_no_more_than_it_needs(home: live.Cluster) -> None:
    """Kueue lowers the count in the same Workload, and leaves its checks as they are."""
    await home.start()
    await test_kueue_whole.job(home, "ring", 4)
    await test_kueue_whole.admit(home, "ring", 4)
    await test_kueue_whole.state(home, "ring", "Ready")
    smaller = {"spec": {"parallelism": 2, "completions": 2}}
    await home.api.patch(paths.of("batch/v1", "jobs", "default", "ring"), smaller, client.MERGE)
    podset = {"name": "main", "count": 2, "template": test_kueue_whole.template()}
    await home.api.patch(test_kueue_whole.workload_path("ring"), {"spec": {"podSets": [podset]}}, client.MERGE)
    await home.create(live.pod("next"))
    await home.bound("next")
    assert len(test_kueue_whole.placed(home, "ring")) == 2


@pytest.mark.parametrize("first", ["quota", "pod"])
async def test_the_check_waits_for_the_ending_pod_of_a_set_that_is_on_hold(home: live.Cluster, first: str) -> None:
    """Kueue takes the quota of a StatefulSet that is scaled to zero at once, and evicts nothing."""
    maker = await test_kueue_whole.job(home, "set", 1)
    admitted = [{"type": kind, "status": "True"} for kind in ("QuotaReserved", "Admitted")]
    await home.api.patch(test_kueue_whole.workload_path("set", "status"), {"status": {"conditions": admitted}})
    pod = live.pod("set-0")
    pod["metadata"] |= {
        "labels": {"kueue.x-k8s.io/pod-group-name": "job-set"},
        "annotations": {"kueue.x-k8s.io/pod-group-fast-admission": "true"},
        "ownerReferences": [maker | {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "set"}],
        "finalizers": ["test.example/ends-slowly"],
    }
    await home.create(pod)
    await home.start()
    host = (await home.bound("set-0"))["set-0"]
    known = test_kueue_whole.shell(home).known

    async def loses_quota() -> None:
        await test_kueue_whole.evict(home, "set")
        await until(lambda: not known.store[kueue.WORKLOADS]["default", "job-set"].true)

    if first == "quota":
        await loses_quota()
    await home.api.delete(paths.of("v1", "pods", "default", "set-0"), grace_s=600)
    await until(lambda: known.store["pods"]["default", "set-0"].deleting)
    if first == "pod":
        await loses_quota()
    await test_kueue_whole.job(home, "next", 1)
    await test_kueue_whole.admit(home, "next", 1, {host: 1})
    said = await home.until(status(home, "job-next", "lacks"))
    assert serving.ENDING in said["message"]


@pytest.mark.parametrize("failed", [False, True])
async def test_what_the_pods_of_a_plain_group_require_holds_at_the_check(home: live.Cluster, failed: bool) -> None:
    """Kueue copies no annotations into their Workload, which would be admitted without room and keep its quota."""
    await test_kueue_whole.job(home, "group", 2)
    for name in "ab":
        pod = live.pod(name)
        pod["metadata"]["labels"] = {"kueue.x-k8s.io/pod-group-name": "job-group"}
        notes = {"kueue.x-k8s.io/pod-group-total-count": "2", "kueue.x-k8s.io/role-hash": "main"}
        pod["metadata"]["annotations"] = notes | {names.REQUIRED_LEVEL: test_kueue_whole.HOST}
        pod["spec"]["schedulingGates"].append({"name": "kueue.x-k8s.io/admission"})
        await home.create(pod)
        if failed:  # the next pods will most likely ask for the same
            await home.api.patch(paths.of("v1", "pods", "default", name, "status"), {"status": {"phase": "Failed"}})
    owners = [{"apiVersion": "v1", "kind": "Pod", "name": name, "uid": name} for name in "ab"]
    await home.api.patch(test_kueue_whole.workload_path("group"), {"metadata": {"ownerReferences": owners}})
    await home.start()
    await test_kueue_whole.admit(home, "group", 2)
    assert "no node can hold" in (await test_kueue_whole.state(home, "group", "Retry"))["message"]


async def test_the_check_waits_for_the_ending_pod_of_a_group_whose_workload_is_deleted(home: live.Cluster) -> None:
    await test_kueue_whole.job(home, "group", 1)
    admitted = [{"type": kind, "status": "True"} for kind in ("QuotaReserved", "Admitted")]
    await home.api.patch(test_kueue_whole.workload_path("group", "status"), {"status": {"conditions": admitted}})
    pod = live.pod("a")
    pod["metadata"] |= {
        "labels": {"kueue.x-k8s.io/pod-group-name": "job-group", "kueue.x-k8s.io/managed": "true"},
        "annotations": {"kueue.x-k8s.io/pod-group-total-count": "1"},
        "finalizers": ["test.example/ends-slowly"],
    }
    await home.create(pod)
    await home.start()
    host = (await home.bound("a"))["a"]
    known = test_kueue_whole.shell(home).known
    await home.api.delete(paths.of("v1", "pods", "default", "a"), grace_s=600)
    await until(lambda: known.store["pods"]["default", "a"].deleting)
    await home.api.delete(test_kueue_whole.workload_path("group"))
    await test_kueue_whole.job(home, "next", 1)
    await test_kueue_whole.admit(home, "next", 1, {host: 1})
    said = await home.until(status(home, "job-next", "lacks"))
    assert serving.ENDING in said["message"]
