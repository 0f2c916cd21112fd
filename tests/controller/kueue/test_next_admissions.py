"""Kueue admits a Workload again while its last pods still end, or admits pods that somebody else holds back."""

import uuid
from typing import Any

import pytest

from scheduler.common.apiserver import client, paths
from scheduler.controller.lifecycle import patience
from scheduler.core.model import names
from scheduler.inputs.objects import kueue
from tests.patience import until
from tests.support import custom_resources, fake_kueue, live
from tests.support.cluster_nodes import nodes
from tests.support.fake_kueue import home
from tests.support.owner_objects import indexed
from tests.support.statuses import status

__all__ = ["home"]

RING = "default/job-ring"


async def come_to(home: live.Cluster, owner: dict[str, Any], hosts: list[str], **spec: Any) -> None:
    """Start the Job ``ring`` with a pod for each host that Kueue has assigned."""
    for index, host in enumerate(hosts):
        pod = indexed(f"ring-{index}", owner, index)
        pod["spec"] |= spec | {"nodeSelector": {fake_kueue.HOST: host}}
        pod["metadata"]["annotations"]["kueue.x-k8s.io/workload"] = "job-ring"
        pod["metadata"].setdefault("labels", {})["kueue.x-k8s.io/podset"] = "main"
        await home.create(pod)
    await home.api.patch(paths.of("batch/v1", "jobs", "default", "ring"), {"spec": {"suspend": False}}, client.MERGE)


async def ends_slowly(home: live.Cluster, pods: int, between: str) -> None:
    """Take the quota from the Job ``ring``, and delete its pods; `between` says who reads them without an admission."""
    own = [paths.of("v1", "pods", "default", f"ring-{index}") for index in range(pods)]
    await home.bound(*(f"ring-{index}" for index in range(pods)))
    for pod in own:
        await home.api.patch(pod, {"metadata": {"finalizers": ["test.example/ends-slowly"]}}, client.MERGE)
    await fake_kueue.evict(home, "ring")
    if between == "a new leader":
        await home.stop()
        await home.start()
    tracked = fake_kueue.shell(home).tracked

    async def unassigned() -> bool:
        await home.api.patch(own[0], {"metadata": {"labels": {"touched": uuid.uuid4().hex}}}, client.MERGE)
        placement = tracked[RING].placement if RING in tracked else None
        return bool(placement) and not placement.gang.within and not any(role.places for role in placement.gang.roles)

    if between != "nobody":
        await home.until(unassigned)
    for pod in own:
        await home.api.delete(pod, grace_s=600)
    await until(lambda: all(member.pod.deleting for member in tracked[RING].workload.members))


@pytest.mark.parametrize("between", ["nobody", "the leader", "a new leader"])
@pytest.mark.parametrize("change", ["none", "host", "flavor", "wider flavor"])
async def test_the_check_answers_for_the_new_admission(home: live.Cluster, change: str, between: str) -> None:
    """A gang that is read between two admissions has its host in its pods' selector, not in an assignment."""
    first, second, *_ = await nodes(home)
    for node in (first, second):
        await fake_kueue.create(
            home, "resourceflavors", "ResourceFlavor", node, {"nodeLabels": {fake_kueue.HOST: node}}
        )

    async def admit(where: str) -> str:
        await (
            fake_kueue.admit(home, "ring", 1, flavor=where)
            if "flavor" in change
            else fake_kueue.admit(home, "ring", 1, {where: 1})
        )
        return str((await fake_kueue.state(home, "ring", "Ready"))["message"])

    await home.start()
    owner = await fake_kueue.job(home, "ring", 1)
    assert first in await admit(first)
    await fake_kueue.come(home, owner, 1, nodeSelector={fake_kueue.HOST: first})
    await ends_slowly(home, 1, between)
    wanted = second if change in ("host", "flavor") else first
    assert wanted in await admit("plain" if change == "wider flavor" else wanted)
    assert fake_kueue.placed(home, "ring") == [wanted]


@pytest.mark.parametrize("between", ["nobody", "a new leader"])
@pytest.mark.parametrize("last", [1, 2])
async def test_each_rank_has_to_be_on_its_newly_assigned_host(home: live.Cluster, last: int, between: str) -> None:
    """The pod of the first rank still has its devices, so a gang that moves has to wait for it."""
    hosts = await nodes(home)
    await home.start()
    owner = await fake_kueue.job(home, "ring", 2)
    await fake_kueue.admit(home, "ring", 2, dict.fromkeys(hosts[:2], 1))
    await fake_kueue.state(home, "ring", "Ready")
    await come_to(home, owner, hosts[:2])
    await ends_slowly(home, 2, between)
    await fake_kueue.admit(home, "ring", 2, {hosts[0]: 1, hosts[last]: 1})
    if last == 1:
        await fake_kueue.state(home, "ring", "Ready")
        assert fake_kueue.placed(home, "ring") == hosts[:2]
    else:
        assert (
            hosts[0]
            in (await home.until(status(home, "job-ring", "enough capacity for it is still held by terminating pods")))[
                "message"
            ]
        )


@pytest.mark.parametrize("spec", [{"unschedulable": True}, {"taints": [{"key": "repair", "effect": "NoSchedule"}]}])
async def test_a_node_that_has_closed_is_no_place_for_the_next_pods(home: live.Cluster, spec: dict[str, Any]) -> None:
    await home.start()
    owner = await fake_kueue.job(home, "ring", 1)
    await fake_kueue.admit(home, "ring", 1)
    await fake_kueue.state(home, "ring", "Ready")
    await fake_kueue.come(home, owner, 1)
    closed = (await home.bound("ring-0"))["ring-0"]
    await home.api.patch(paths.of("v1", "nodes", "", closed), {"spec": spec}, client.MERGE)
    await ends_slowly(home, 1, "nobody")
    await fake_kueue.admit(home, "ring", 1)
    await fake_kueue.state(home, "ring", "Ready")
    assert fake_kueue.placed(home, "ring") != [closed]


def third() -> dict[str, Any]:
    """Return a template for the GPU with the index 3."""
    selector = {"cel": {"expression": 'device.attributes["gpu.muster.dev"].index == 3'}}
    return live.template("third", 1, selectors=[selector])


def either() -> dict[str, Any]:
    """Return a template for eight GPUs, or else four."""
    template = live.template("either", 8)
    [request] = template["spec"]["spec"]["devices"]["requests"]
    exact = request.pop("exactly")
    request["firstAvailable"] = [exact | {"name": "all"}, exact | {"name": "half", "count": 4}]
    return template


async def test_pods_with_alternatives_start_on_their_assigned_hosts(home: live.Cluster) -> None:
    """Each pod has another host in its selector, which must not make it another kind of pod."""
    hosts, claims = (await nodes(home))[:2], live.pod("x", claim="either")["spec"]["resourceClaims"]
    await home.create(either())
    await home.start()
    owner = await fake_kueue.job(home, "ring", 2, resourceClaims=claims)
    await fake_kueue.admit(home, "ring", 2, dict.fromkeys(hosts, 1))
    await fake_kueue.state(home, "ring", "Ready")
    await come_to(home, owner, hosts, resourceClaims=claims)
    assert await home.bound("ring-0", "ring-1") == {"ring-0": hosts[0], "ring-1": hosts[1]}
    held = fake_kueue.shell(home).machine.placed_gangs
    assert len(held[RING].gang.roles) == 1
    await ends_slowly(home, 2, "the leader")
    assert len(held[RING].gang.roles) == 1


@pytest.mark.parametrize("claim", ["either", "third"])
async def test_a_pod_that_is_made_with_a_node_waits_for_what_suits_it_there(home: live.Cluster, claim: str) -> None:
    """Other nodes have room for its second choice, and its own node has other GPUs than the one that it selects."""
    await home.manage()
    await home.create(either(), third(), live.pod("other", claim=claim))
    await home.start()
    pod = live.pod("fixed", claim=claim, gated=False)
    pod["spec"]["nodeName"] = (await home.bound("other"))["other"]
    await home.create(pod)
    machine, key = fake_kueue.shell(home).machine, "default/pod-fixed"
    await until(lambda: machine.is_tracking_gang(key))
    assert key not in machine.placed_gangs


async def test_the_flavour_holds_for_each_alternative_of_a_claim(home: live.Cluster) -> None:
    """The other nodes have room for the second choice, but Kueue will not let the pod go there."""
    await home.create(either(), live.pod("other"))
    await home.start()
    full = {fake_kueue.HOST: (await home.bound("other"))["other"]}
    await fake_kueue.create(home, "resourceflavors", "ResourceFlavor", "full", {"nodeLabels": full})
    await fake_kueue.job(home, "ring", 1, resourceClaims=live.pod("x", claim="either")["spec"]["resourceClaims"])
    await fake_kueue.admit(home, "ring", 1, flavor="full")
    assert await fake_kueue.says(home, "ring", " ") == "Retry"


async def test_a_flavour_leaves_a_pod_its_choice_of_gpus_and_its_wishes(home: live.Cluster) -> None:
    await home.create(third())
    wished = (await nodes(home))[-1]
    term = {"matchExpressions": [{"key": fake_kueue.HOST, "operator": "In", "values": [wished]}]}
    wish = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "preference": term}]}}
    await home.start()
    claims = live.pod("x", claim="third")["spec"]["resourceClaims"]
    await fake_kueue.job(home, "one", 1, resourceClaims=claims, affinity=wish)
    await fake_kueue.admit(home, "one", 1)
    await fake_kueue.state(home, "one", "Ready")
    await fake_kueue.job(home, "four", 4, resourceClaims=claims)
    await fake_kueue.admit(home, "four", 4)
    assert (await fake_kueue.says(home, "four", " "), fake_kueue.placed(home, "one")) == ("Retry", [wished])


async def test_a_gate_of_another_owner_is_not_blamed_on_kueue(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(patience, "REPORT_S", 0.0)
    owner = await fake_kueue.job(home, "ring", 1)
    await home.api.patch(paths.of("batch/v1", "jobs", "default", "ring"), {"spec": {"suspend": False}}, client.MERGE)
    pod = indexed("ring-0", owner, 0)
    pod["spec"]["schedulingGates"].append({"name": "data"})
    await home.create(pod)
    await home.start()
    await fake_kueue.admit(home, "ring", 1)
    said = await home.until(status(home, "job-ring", "devices are reserved for it"))
    assert "the scheduling gate data of pod ring-0" in said["message"] and "Kueue" not in said["message"]


@pytest.mark.parametrize("how", ["a StatefulSet", "a named group", "a named pod"])
async def test_nothing_is_kept_for_pods_that_are_of_another_gang(home: live.Cluster, how: str) -> None:
    """They would wait beside the devices that are kept for them."""
    maker = await fake_kueue.job(home, "group", 1)
    pod, alone = live.pod("a"), how == "a named pod"
    pod["metadata"]["labels"] = {} if alone else {"kueue.x-k8s.io/pod-group-name": "job-group"}
    pod["spec"]["schedulingGates"].append({"name": "kueue.x-k8s.io/admission"})
    if how == "a StatefulSet":
        pod["metadata"]["ownerReferences"] = [maker | {"apiVersion": "apps/v1", "kind": "StatefulSet"}]
    else:
        pod["metadata"]["annotations"] = {names.GANG_NAME: "ring", names.GANG_SIZE: "1"}
    await home.create(pod)
    owners = [{"apiVersion": "v1", "kind": "Pod", "name": "a", "uid": "a", "controller": alone}]
    await home.api.patch(fake_kueue.workload_path("group"), {"metadata": {"ownerReferences": owners}})
    await home.start()
    await fake_kueue.admit(home, "group", 1)
    answer = await fake_kueue.state(home, "group", "Ready")
    assert "are placed when they are created" in answer["message"]
    assert not any(gang.placement for gang in fake_kueue.shell(home).tracked.values())


async def test_nothing_is_kept_for_a_job_that_is_part_of_a_pod_group(home: live.Cluster) -> None:
    await custom_resources.install(home, custom_resources.NATIVE, "PodGroup")
    group = {"apiVersion": custom_resources.NATIVE, "kind": "PodGroup", "metadata": {"name": "g"}}
    spec = {"schedulingPolicy": {"gang": {"minCount": 3}}}
    await home.api.create(paths.of(custom_resources.NATIVE, "podgroups", "default"), group | {"spec": spec})
    await fake_kueue.job(home, "part", 2, schedulingGroup={"podGroupName": "g"})
    await home.start()
    await fake_kueue.admit(home, "part", 2)
    assert "are placed when they are created" in (await fake_kueue.state(home, "part", "Ready"))["message"]


@pytest.mark.parametrize(("pods", "answer"), [(4, "Ready"), (5, "Retry")])
async def test_a_job_that_grows_before_it_starts_is_asked_about_anew(
    home: live.Cluster, pods: int, answer: str
) -> None:
    """Kueue gives the next Workload of an elastic job its quota before it ends the last one."""
    await home.start()
    owner = await fake_kueue.job(home, "ring", 2)
    await fake_kueue.admit(home, "ring", 2)
    await fake_kueue.state(home, "ring", "Ready")
    larger = {"spec": {"parallelism": pods, "completions": pods}}
    await home.api.patch(paths.of("batch/v1", "jobs", "default", "ring"), larger, client.MERGE)
    await fake_kueue.job(home, "larger", pods)
    await home.api.patch(fake_kueue.workload_path("larger"), {"metadata": {"ownerReferences": [owner]}})
    await fake_kueue.admit(home, "larger", pods)
    assert await fake_kueue.says(home, "larger", "4 pods" if answer == "Ready" else "even when empty") == answer


async def test_nothing_stays_kept_for_pods_that_come_with_other_demands(home: live.Cluster) -> None:
    """The Jobs of a JobSet keep the node selector of its last flavour, and a webhook may add one."""
    await home.start()
    owner = await fake_kueue.job(home, "ring", 4)
    await fake_kueue.admit(home, "ring", 4)
    await fake_kueue.state(home, "ring", "Ready")
    await fake_kueue.come(home, owner, 4, nodeSelector={"pool": "last"})
    await home.until(status(home, "job-ring", "NoNodeMatchesSelector"))
    await home.create(live.pod("next"))
    await home.bound("next")


async def test_a_job_that_shrinks_before_it_starts_keeps_no_more_than_it_needs(home: live.Cluster) -> None:
    """Kueue lowers the count in the same Workload, and leaves its checks as they are."""
    await home.start()
    await fake_kueue.job(home, "ring", 4)
    await fake_kueue.admit(home, "ring", 4)
    await fake_kueue.state(home, "ring", "Ready")
    smaller = {"spec": {"parallelism": 2, "completions": 2}}
    await home.api.patch(paths.of("batch/v1", "jobs", "default", "ring"), smaller, client.MERGE)
    podset = {"name": "main", "count": 2, "template": fake_kueue.template()}
    await home.api.patch(fake_kueue.workload_path("ring"), {"spec": {"podSets": [podset]}}, client.MERGE)
    await home.create(live.pod("next"))
    await home.bound("next")
    assert len(fake_kueue.placed(home, "ring")) == 2


@pytest.mark.parametrize("first", ["quota", "pod"])
async def test_the_check_waits_for_the_ending_pod_of_a_set_that_is_on_hold(home: live.Cluster, first: str) -> None:
    """Kueue takes the quota of a StatefulSet that is scaled to zero at once, and evicts nothing."""
    maker = await fake_kueue.job(home, "set", 1)
    admitted = [{"type": kind, "status": "True"} for kind in ("QuotaReserved", "Admitted")]
    await home.api.patch(fake_kueue.workload_path("set", "status"), {"status": {"conditions": admitted}})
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
    cache = fake_kueue.shell(home).cache

    async def loses_quota() -> None:
        await fake_kueue.evict(home, "set")
        await until(lambda: not cache.store[kueue.WORKLOADS]["default", "job-set"].true)

    if first == "quota":
        await loses_quota()
    await home.api.delete(paths.of("v1", "pods", "default", "set-0"), grace_s=600)
    await until(lambda: cache.store["pods"]["default", "set-0"].deleting)
    if first == "pod":
        await loses_quota()
    await fake_kueue.job(home, "next", 1)
    await fake_kueue.admit(home, "next", 1, {host: 1})
    said = await home.until(status(home, "job-next", "lacks"))
    assert "enough capacity for it is still held by terminating pods" in said["message"]


@pytest.mark.parametrize("failed", [False, True])
async def test_what_the_pods_of_a_plain_group_require_holds_at_the_check(home: live.Cluster, failed: bool) -> None:
    """Kueue copies no annotations into their Workload, which would be admitted without room and keep its quota."""
    await fake_kueue.job(home, "group", 2)
    for name in "ab":
        pod = live.pod(name)
        pod["metadata"]["labels"] = {"kueue.x-k8s.io/pod-group-name": "job-group"}
        notes = {"kueue.x-k8s.io/pod-group-total-count": "2", "kueue.x-k8s.io/role-hash": "main"}
        pod["metadata"]["annotations"] = notes | {names.REQUIRED_LEVEL: fake_kueue.HOST}
        pod["spec"]["schedulingGates"].append({"name": "kueue.x-k8s.io/admission"})
        await home.create(pod)
        if failed:  # the next pods will most likely ask for the same
            await home.api.patch(paths.of("v1", "pods", "default", name, "status"), {"status": {"phase": "Failed"}})
    owners = [{"apiVersion": "v1", "kind": "Pod", "name": name, "uid": name} for name in "ab"]
    await home.api.patch(fake_kueue.workload_path("group"), {"metadata": {"ownerReferences": owners}})
    await home.start()
    await fake_kueue.admit(home, "group", 2)
    assert "no node can hold" in (await fake_kueue.state(home, "group", "Retry"))["message"]


async def test_the_check_waits_for_the_ending_pod_of_a_group_whose_workload_is_deleted(home: live.Cluster) -> None:
    await fake_kueue.job(home, "group", 1)
    admitted = [{"type": kind, "status": "True"} for kind in ("QuotaReserved", "Admitted")]
    await home.api.patch(fake_kueue.workload_path("group", "status"), {"status": {"conditions": admitted}})
    pod = live.pod("a")
    pod["metadata"] |= {
        "labels": {"kueue.x-k8s.io/pod-group-name": "job-group", "kueue.x-k8s.io/managed": "true"},
        "annotations": {"kueue.x-k8s.io/pod-group-total-count": "1"},
        "finalizers": ["test.example/ends-slowly"],
    }
    await home.create(pod)
    await home.start()
    host = (await home.bound("a"))["a"]
    cache = fake_kueue.shell(home).cache
    await home.api.delete(paths.of("v1", "pods", "default", "a"), grace_s=600)
    await until(lambda: cache.store["pods"]["default", "a"].deleting)
    await home.api.delete(fake_kueue.workload_path("group"))
    await fake_kueue.job(home, "next", 1)
    await fake_kueue.admit(home, "next", 1, {host: 1})
    said = await home.until(status(home, "job-next", "lacks"))
    assert "enough capacity for it is still held by terminating pods" in said["message"]


async def test_a_retry_reports_that_it_has_counted_the_gpus_of_a_pod_that_ends(home: live.Cluster) -> None:
    pod = live.pod("a")
    pod["metadata"]["finalizers"] = ["test.example/ends-slowly"]
    await home.create(pod)
    await home.start()
    await home.bound("a")
    await home.create(live.pod("b"))
    await home.bound("b")
    cache = fake_kueue.shell(home).cache
    await home.api.delete(paths.of("v1", "pods", "default", "a"), grace_s=600)
    await until(lambda: cache.store["pods"]["default", "a"].deleting)
    size = len(cache.store["nodes"])
    await fake_kueue.job(home, "next", size)
    await fake_kueue.admit(home, "next", size)
    assert "pods that were terminating" in (await fake_kueue.state(home, "next", "Retry"))["message"]
