"""Devices that somebody still has, or can't use, keep nobody from others that are free."""

import asyncio
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import client, errors, paths
from scheduler.controller.lifecycle import overdue_pods, patience
from scheduler.controller.writer import devices_free, pod_writer
from scheduler.core.gang.capacity import foreign_pods
from scheduler.core.model import gangs, quantities, requests
from scheduler.core.model.machine_models import catalog
from scheduler.core.snapshot import snapshots
from scheduler.inputs.workloads import plans
from scheduler.programs.service.loop import control_loop
from tests.patience import patient, until
from tests.support import clocks, live
from tests.support.cluster_pods import owned
from tests.support.fleets import MUSTER, told

PODS = "/api/v1/namespaces/default/pods"


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path) as cluster:
        yield cluster


async def bindable(home: live.Cluster, name: str, **fields: Any) -> dict[str, Any]:
    """Return a pod of an owner that recreates it, which the embedded server binds."""
    pod = await owned(home, name, **fields)
    del pod["spec"]["schedulerName"]
    return pod


@pytest.mark.parametrize("lost", [1, 2])
async def test_a_replacement_does_not_wait_for_a_pod_that_ends_slowly(home: live.Cluster, lost: int) -> None:
    """A kubelet may be dead, or the program may write a checkpoint for minutes; other nodes are as good."""
    await home.start()
    old = [await bindable(home, f"old-{i}", gang="train", size=2) for i in range(2)]
    for pod in old:
        pod["metadata"]["finalizers"] = ["test/slow"]
    await home.create(*old)
    before = await home.bound("old-0", "old-1")
    for i in range(lost):
        await home.api.delete(f"{PODS}/old-{i}", grace_s=0)
        await home.create(await bindable(home, f"new-{i}", gang="train", size=2))
    after = await home.bound(*(f"new-{i}" for i in range(lost)))
    assert not set(after.values()) & set(before.values())
    assert (await home.pods()).keys() >= {"old-0", "old-1"}


async def slow(home: live.Cluster, *names: str) -> None:
    """Have pods stay for good when they are deleted."""
    for name in names:
        await home.api.patch(f"{PODS}/{name}", {"metadata": {"finalizers": ["test/slow"]}})


async def waits_for(home: live.Cluster, pod: str) -> None:
    """Wait until an Event says whose devices are waited for."""

    async def ask() -> bool:
        notes = [event["note"] for event in (await home.api.list("/apis/events.k8s.io/v1/events"))[0]]
        return any("when the following have terminated" in note and pod in note for note in notes)

    await home.until(ask)


@pytest.mark.parametrize(
    ("resource", "priority", "tenths", "waits"),
    [("cpu", 100, 3, True), ("memory", 100, 3, True), ("memory", 100, 1, False), ("cpu", 50, 3, False)],
)
async def test_a_preemptor_holds_no_gpus_of_a_node_that_others_filled_while_its_victim_ended(
    tmp_path: Path, resource: str, priority: int, tenths: int, waits: bool
) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        [node], _ = await home.api.list("/api/v1/nodes")
        whole = quantities.parse(node["status"]["allocatable"][resource])

        def sized(name: str, priority: int, tenths: int) -> dict[str, Any]:
            pod = live.pod(name)
            pod["spec"]["priority"] = priority
            pod["spec"]["containers"][0]["resources"]["requests"][resource] = str(whole * tenths // 10)
            return pod

        await home.start()
        await home.create(sized("victim", 0, 5))
        await home.bound("victim")
        await slow(home, "victim")
        await home.create(sized("big", 100, 8))
        await asyncio.sleep(3)
        assert "deletionTimestamp" in (await home.pods())["victim"]["metadata"]
        small = sized("small", priority, tenths)
        del small["spec"]["resourceClaims"], small["spec"]["schedulingGates"]
        small["spec"]["nodeName"] = node["metadata"]["name"]
        await home.api.create(PODS, small)
        await asyncio.sleep(1)
        await home.api.patch(f"{PODS}/victim", {"metadata": {"finalizers": None}}, client.MERGE)
        await asyncio.sleep(5)
        assert bool((await home.claims()).get("big")) is not waits
        await home.api.delete(f"{PODS}/small", grace_s=0)
        await home.bound("big")


@pytest.mark.parametrize("case", ["another node", "a host port", "a nominated pod", "another driver's pod"])
async def test_a_preemptor_holds_no_gpus_whatever_others_took_of_any_of_its_nodes(tmp_path: Path, case: str) -> None:
    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        [node, _], _ = await home.api.list("/api/v1/nodes")
        whole = quantities.parse(node["status"]["allocatable"]["cpu"])

        def sized(pod: dict[str, Any]) -> dict[str, Any]:
            pod["spec"]["priority"] = 100
            [container] = pod["spec"]["containers"]
            if case == "a host port":
                container["ports"] = [{"containerPort": 80, "hostPort": 80}]
            else:
                container["resources"]["requests"]["cpu"] = str(whole * 6 // 10)
            return pod

        await home.start()
        await home.create(live.pod("victim-0"), live.pod("victim-1"))
        places = await home.bound("victim-0", "victim-1")
        ending = ["victim-1"] if case == "another node" else ["victim-0", "victim-1"]
        await slow(home, *ending)
        await home.create(*(sized(live.pod(f"big-{index}", "big", 2)) for index in range(2)))
        await asyncio.sleep(3)
        assert {name for name, pod in (await home.pods()).items() if "deletionTimestamp" in pod["metadata"]} == {
            *ending
        }
        other = sized(live.pod("other", claim="theirs", gated=False))
        if case == "another driver's pod":
            theirs = live.device_class("theirs")
            theirs["spec"]["selectors"] = [{"cel": {"expression": "device.driver == 'example.com'"}}]
            await home.api.create(paths.of(paths.RESOURCE, "deviceclasses"), theirs)
            await home.create(live.template("theirs", 1, "theirs"))
        else:
            del other["spec"]["resourceClaims"]
        other["spec"] |= {"schedulerName": "none"} if case == "a nominated pod" else {"nodeName": places["victim-0"]}
        await home.api.create(PODS, other)
        if case == "a nominated pod":
            await home.api.patch(f"{PODS}/other/status", {"status": {"nominatedNodeName": places["victim-0"]}})
        await asyncio.sleep(1)
        for name in ending:
            await home.api.patch(f"{PODS}/{name}", {"metadata": {"finalizers": None}}, client.MERGE)
        await asyncio.sleep(5)
        assert not any(map((await home.claims()).get, ("big-0", "big-1")))
        await home.api.delete(f"{PODS}/other", grace_s=0)
        await home.bound("big-0", "big-1")


@pytest.mark.parametrize(
    ("standing", "is_crowded"),
    [({}, False), ({"preempts": False}, True), ({"pod_priority": 0}, True)],
    ids=["more important", "preemptionPolicy Never", "more important only for Kueue"],
)
def test_only_the_pods_that_kube_scheduler_would_evict_leave_capacity(
    standing: dict[str, Any], is_crowded: bool
) -> None:
    machine = catalog.build_node_of_model("hgx-h100", "a")
    snapshot, others = snapshots.empty(told(machine).compile(MUSTER).topology), foreign_pods.ForeignPods()
    grant = snapshots.Grant(0, cpu_milli=machine.cpu_milli * 6 // 10)
    snapshot.take_allowing_overcommit(grant)
    others.add_or_update_holder(snapshot, "small", "a", grant)
    others.set_preemptible_priority("small", 50)
    gang = gangs.Gang("big", (gangs.Role("all", 1, requests.PodRequest(gpus=8)),), priority=100, **standing)
    assert others.pods_crowding_out_grant(snapshot, gang, grant, bool) == ({"small"} if is_crowded else set())


@pytest.mark.parametrize(("cpus", "waits"), [("7", True), ("8", False)])
async def test_a_preemptor_holds_no_gpus_of_a_node_that_shrank_while_its_victim_ended(
    tmp_path: Path, cpus: str, waits: bool
) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        [node], _ = await home.api.list("/api/v1/nodes")
        path, big = f"/api/v1/nodes/{node['metadata']['name']}/status", live.pod("big")
        big["spec"]["priority"] = 100
        big["spec"]["containers"][0]["resources"]["requests"]["cpu"] = "8"
        await home.start()
        await home.create(live.pod("victim"))
        await home.bound("victim")
        await slow(home, "victim")
        await home.create(big)
        await asyncio.sleep(3)
        await home.api.patch(path, {"status": {"allocatable": {"cpu": cpus}}}, client.MERGE)
        await asyncio.sleep(3)
        await home.api.patch(f"{PODS}/victim", {"metadata": {"finalizers": None}}, client.MERGE)
        await asyncio.sleep(5)
        assert bool((await home.claims()).get("big")) is not waits
        await home.api.patch(path, {"status": node["status"]}, client.MERGE)
        await home.bound("big")


async def test_capacity_that_appears_elsewhere_is_taken_while_the_old_pods_still_end(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A Job that is suspended and resumed has the pods of both rounds, and those on a dead node stay."""
    monkeypatch.setattr(patience, "REPORT_S", 0.2)
    await home.start()
    await home.create(*[await bindable(home, f"other-{i}", gang="other", size=2) for i in range(2)])
    await home.create(*[await bindable(home, f"old-{i}", gang="train", size=2) for i in range(2)])
    room = await home.bound("other-0", "other-1")
    await home.bound("old-0", "old-1")
    await slow(home, "old-0", "old-1")
    for i in range(2):
        await home.api.delete(f"{PODS}/old-{i}", grace_s=0)
    await home.create(*[await bindable(home, f"new-{i}", gang="train", size=2) for i in range(2)])
    await waits_for(home, "old-0")
    for i in range(2):
        await home.api.delete(f"{PODS}/other-{i}", grace_s=0)
    after = await home.bound("new-0", "new-1")
    assert set(after.values()) == set(room.values())


@pytest.mark.parametrize("tied", [True, False], ids=["not-for-its-victim", "for-both"])
async def test_a_preemptor_takes_what_becomes_free_before_its_victims_have_ended(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, tied: bool
) -> None:
    """Also where the node would do for the victim's next pod, which does not exist yet."""
    monkeypatch.setattr(patience, "REPORT_S", 0.2)
    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        await home.start()
        await home.create(await bindable(home, "firm", preemptible="false"))
        before = await home.bound("firm")
        weak = await bindable(home, "weak")
        nodes = [node["metadata"] for node in (await home.api.list("/api/v1/nodes"))[0]]
        [other] = [node["labels"] for node in nodes if node["name"] != before["firm"]]
        if tied:
            weak["spec"]["nodeSelector"] = {"kubernetes.io/hostname": other["kubernetes.io/hostname"]}
        await home.create(weak)
        await home.bound("weak")
        await slow(home, "weak")
        important = await bindable(home, "important")
        important["spec"]["priority"] = 1000
        await home.create(important)
        await waits_for(home, "weak")
        await home.api.delete(f"{PODS}/firm", grace_s=0)
        assert (await home.bound("important"))["important"] == before["firm"]


CORDONED = {"unschedulable": True, "taints": [{"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}]}
LEAVING = {"taints": [{"key": "ToBeDeletedByClusterAutoscaler", "value": "1", "effect": "NoSchedule"}]}


async def close(home: live.Cluster, node: str, how: str) -> None:
    """Have a node take no new pods, or none on one of its devices."""
    path = f"/api/v1/nodes/{node}"
    if how == "deleted":
        await home.api.delete(path)
    elif how == "not-ready":
        unknown = {"conditions": [{"type": "Ready", "status": "Unknown"}]}
        await home.api.patch(f"{path}/status", {"status": unknown})
    elif how == "device":
        selector = {"driver": "gpu.muster.dev", "pool": node, "device": "gpu-0"}
        taint = {"key": "test/broken", "effect": "NoSchedule"}
        rule = {"apiVersion": paths.RESOURCE, "kind": "DeviceTaintRule", "metadata": {"name": "broken"}}
        rule["spec"] = {"deviceSelector": selector, "taint": taint}
        await home.api.create(paths.of(paths.RESOURCE, "devicetaintrules"), rule)
    elif how == "unpublished":
        slices = paths.of(paths.RESOURCE, "resourceslices")
        [item] = [item for item in (await home.api.list(slices))[0] if item["spec"]["nodeName"] == node]
        item["spec"]["devices"] = [device for device in item["spec"]["devices"] if device["name"] != "gpu-0"]
        item["spec"]["pool"]["generation"] += 1
        await home.api.replace(f"{slices}/{item['metadata']['name']}", item)
    else:
        await home.api.patch(path, {"spec": CORDONED if how == "cordoned" else LEAVING})


@pytest.mark.parametrize(
    ("size", "how"),
    [(1, how) for how in ("cordoned", "leaving", "not-ready", "deleted", "device", "unpublished")]
    + [(2, "cordoned"), (2, "deleted")],
)
async def test_a_preemptor_goes_elsewhere_when_a_node_closes_before_its_victims_have_ended(
    tmp_path: Path, size: int, how: str
) -> None:
    """Nobody makes its pods anew: what is released for a closed node stays there for good."""
    async with live.cluster(tmp_path, f"hgx-h100={size + 1}") as home:
        await home.start()
        for i in range(size + 1):
            weak = await bindable(home, f"weak-{i}")
            weak["spec"]["priority"] = i
            await home.create(weak)
            await home.bound(f"weak-{i}")
        nodes = await home.bound(*(f"weak-{i}" for i in range(size + 1)))
        await slow(home, *nodes)
        important = [live.pod(f"i-{i}", *(("train", size) if size > 1 else ())) for i in range(size)]
        for pod in important:
            pod["spec"]["priority"] = 1000
        await home.create(*important)

        async def leaving() -> list[str]:
            gone = [name for name, pod in (await home.pods()).items() if "deletionTimestamp" in pod["metadata"]]
            return gone if len(gone) >= size else []

        first = await home.until(leaving)
        await close(home, nodes[first[0]], how)
        for name in first[1:]:
            await home.api.patch(f"{PODS}/{name}", {"metadata": {"finalizers": None}}, client.MERGE)
        [last] = nodes.keys() - set(first)

        async def last_leaves() -> bool:
            return "deletionTimestamp" in (await home.pods())[last]["metadata"]

        await home.until(last_leaves)
        await home.api.patch(f"{PODS}/{last}", {"metadata": {"finalizers": None}}, client.MERGE)
        after = await home.bound(*(f"i-{i}" for i in range(size)))
        assert set(after.values()) == set(nodes.values()) - {nodes[first[0]]}


@pytest.mark.parametrize("how", ["cordoned", "deleted"])
async def test_a_replacement_goes_elsewhere_when_its_node_closes_before_the_old_pod_has_ended(
    tmp_path: Path, how: str
) -> None:
    async with live.cluster(tmp_path, "hgx-h100=3") as home:
        await home.start()
        important = [await bindable(home, f"i-{i}", gang="train", size=2) for i in range(3)]
        for pod in important:
            pod["spec"]["priority"] = 1000
        await home.create(*important[:2])
        before = await home.bound("i-0", "i-1")
        await home.create(await bindable(home, "weak"))
        room = await home.bound("weak")
        await slow(home, "i-0")
        await home.api.delete(f"{PODS}/i-0", grace_s=0)
        await home.create(important[2])
        assert home.scheduler and home.scheduler.loop
        executor = home.scheduler.loop.executor
        await until(lambda: bool(executor.unbegun))
        await close(home, before["i-0"], how)
        assert await home.bound("i-1", "i-2") == {"i-1": before["i-1"], "i-2": room["weak"]}


@clocks.virtual
async def test_a_replacement_whose_node_closes_for_a_while_is_placed_when_it_opens(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        await home.start()
        members = [await bindable(home, f"i-{i}", gang="train", size=2) for i in range(3)]
        await home.create(*members[:2])
        before = await home.bound("i-0", "i-1")
        await slow(home, "i-0")
        await home.api.delete(f"{PODS}/i-0", grace_s=0)
        await home.create(members[2])
        assert home.scheduler and home.scheduler.loop
        executor = home.scheduler.loop.executor
        await until(lambda: bool(executor.unbegun))
        await close(home, before["i-0"], "cordoned")
        await until(lambda: not executor.unbegun)
        await home.api.patch(f"{PODS}/i-0", {"metadata": {"finalizers": None}}, client.MERGE)
        await home.only("i-1", "i-2")
        await asyncio.sleep(0.2)
        assert not (await home.pods())["i-2"]["spec"].get("nodeName")
        await home.api.patch(f"/api/v1/nodes/{before['i-0']}", {"spec": {"unschedulable": False, "taints": []}})
        await asyncio.sleep(2)
        assert (await home.pods())["i-2"]["spec"].get("nodeName") == before["i-0"]


@pytest.mark.parametrize("later", [False, True], ids=["in-one-turn", "later"])
async def test_a_preemptor_that_has_nothing_yet_is_not_deleted_for_a_more_important_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, later: bool
) -> None:
    """Nobody would make it anew, and the devices are not free any sooner."""
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await home.start()
        await home.create(await bindable(home, "weak"))
        await home.bound("weak")
        await slow(home, "weak")
        monkeypatch.setattr(patience, "REPORT_S", 0.2)
        monkeypatch.setattr(control_loop, "REST_S", 0.01 if later else 0.5)
        assert home.scheduler and home.scheduler.loop
        placed_gangs = home.scheduler.loop.machine.placed_gangs
        for priority, name in ((100, "middle"), (1000, "high")):
            pod = live.pod(name)
            pod["spec"]["priority"] = priority
            await home.create(pod)
            if later:
                await waits_for(home, "weak")
        await until(lambda: "default/pod-high" in placed_gangs)
        await home.api.patch(f"{PODS}/weak", {"metadata": {"finalizers": None}}, client.MERGE)
        await home.bound("high")
        middle = (await home.pods())["middle"]
        assert "deletionTimestamp" not in middle["metadata"] and middle["spec"]["schedulingGates"]


async def test_a_preemptor_waits_as_long_as_its_victim_is_given_to_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(patience, "REPORT_S", patient(0.5))  # the victim is seen to be deleted by then
    monkeypatch.setattr(devices_free, "TERMINATION_WAIT_S", 0.2)
    monkeypatch.setattr(overdue_pods, "VICTIM_S", 0.2)
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await home.start(bind_s=0.5)
        weak, important = await bindable(home, "weak"), await bindable(home, "important")
        weak["spec"]["terminationGracePeriodSeconds"] = live.LONG_S
        await home.create(weak)
        await home.bound("weak")
        important["spec"]["priority"] = 1000
        await home.create(important)
        await waits_for(home, "weak")
        await asyncio.sleep(1.0)
        assert home.scheduler and home.scheduler.loop
        [waiting] = [gang for key, gang in home.scheduler.loop.tracked.items() if "important" in key]
        assert waiting.failures == 0 and waiting.plan is not None and "pod weak" in waiting.status.message
        await home.api.delete(f"{PODS}/weak", grace_s=0)
        await home.bound("important")


async def test_a_leader_whose_term_has_ended_says_nothing_more_of_a_gang(home: live.Cluster) -> None:
    await home.start()
    assert home.scheduler and home.scheduler.loop
    loop, said = home.scheduler.loop, []
    loop.executor.writer.is_leader = loop.executor.writer.fenced.is_leader = lambda: False
    loop.executor.recorder.record = lambda subject, reason, text: said.append(text)
    await home.create(*[await bindable(home, f"w-{i}", gang="train", size=2) for i in range(2)])
    await until(lambda: any(gang.failures for gang in loop.tracked.values()))
    assert said == []


async def replica(home: live.Cluster, name: str, kind: str) -> dict[str, Any]:
    """Return a pod as owners of most kinds make it: the next one has another name."""
    pod = await bindable(home, name)
    pod["metadata"]["ownerReferences"][0] |= {"apiVersion": "example.com/v1", "kind": kind}
    return pod


@pytest.mark.parametrize("kind", ["ReplicaSet", "RayCluster"])
async def test_nothing_is_kept_for_a_lone_pod_that_comes_back_under_another_name(tmp_path: Path, kind: str) -> None:
    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        await home.start()
        await home.create(await replica(home, "web-x7", kind))
        before = await home.bound("web-x7")
        await live.fail(home, before["web-x7"])

        async def gone() -> bool:
            return not await home.pods()

        await home.until(gone)
        await home.create(await replica(home, "web-k2", kind))
        assert set((await home.bound("web-k2")).values()).isdisjoint(before.values())


async def test_run_times_are_learned_from_jobs_and_not_from_replicas_of_services(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        await home.start()
        for kind, learned in (("ReplicaSet", 0), ("Job", 1)):
            await home.create(await replica(home, kind.lower(), kind))
            await home.bound(kind.lower())
            await home.api.delete(f"{PODS}/{kind.lower()}", grace_s=0)
            await home.until(lambda: nothing_runs(home))
            assert home.scheduler is not None and home.scheduler.loop is not None
            assert home.scheduler.loop.machine.run_time_history.learned == learned


async def nothing_runs(home: live.Cluster) -> bool:
    """Return whether no gang holds devices."""
    assert home.scheduler is not None and home.scheduler.loop is not None
    return not len(home.scheduler.loop.machine.placed_gangs)


async def test_a_gang_whose_pods_may_not_be_ungated_keeps_nobody_off_for_good(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It comes first by its priority each time, and would have others evicted for nothing."""
    original = pod_writer.PodWriter._ungate

    async def refuse(self: pod_writer.PodWriter, whole: plans.Plan, planned: plans.PlannedPod) -> None:
        if planned.name.startswith("doomed"):
            raise errors.ApiError(403, "Forbidden", "denied by a policy")
        await original(self, whole, planned)

    monkeypatch.setattr(pod_writer.PodWriter, "_ungate", refuse)
    await home.start(bind_s=2.0)

    doomed = [await bindable(home, f"doomed-{i}", gang="doomed", size=4) for i in range(4)]
    for pod in doomed:
        pod["spec"]["priority"] = 1000
    await home.create(*doomed)
    await home.create(await bindable(home, "good"))
    await home.bound("good")
    await asyncio.sleep(4)  # it is tried again after 1 and 2 s
    pods = await home.pods()
    assert pods["good"]["spec"]["nodeName"] and "deletionTimestamp" not in pods["good"]["metadata"]
    assert len(pods) == 5, "who made the others would only make the same again"


async def job(home: live.Cluster) -> Callable[[int], list[dict[str, Any]]]:
    """Create a Job, and return what makes its four pods for an attempt."""
    spec = {"parallelism": 4, "completions": 4, "template": {"spec": {"containers": []}}}
    body = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "first"}, "spec": spec}
    made = await home.api.create("/apis/batch/v1/namespaces/default/jobs", body)
    owner = {"apiVersion": "batch/v1", "kind": "Job", "name": "first", "uid": made["metadata"]["uid"]}

    def pods(attempt: int) -> list[dict[str, Any]]:
        members = [live.pod(f"first-{attempt}-{i}") for i in range(4)]
        for pod in members:
            labels = {"batch.kubernetes.io/job-name": "first"}
            pod["metadata"] |= {"ownerReferences": [owner | {"controller": True}], "labels": labels}
        return members

    return pods


async def delete(home: live.Cluster, name: str) -> None:
    """Delete the four pods of an attempt, or of a gang."""
    for i in range(4):
        await home.api.delete(f"{PODS}/{name}-{i}", grace_s=0)


@clocks.virtual
async def test_an_evicted_job_keeps_its_place_while_it_has_no_pods(tmp_path: Path) -> None:
    """The Job controller makes the next pods when the last ones are gone; meanwhile people read for whom nodes are empty."""
    async with live.cluster(tmp_path) as home:
        await home.start()
        pods = await job(home)
        await home.create(*pods(0))
        await home.bound(*(f"first-0-{i}" for i in range(4)))
        high = [live.pod(f"high-{i}", "high", 4) for i in range(4)]
        for pod in high:
            pod["spec"]["priority"] = 1000
        await home.create(*high)
        await home.bound(*(f"high-{i}" for i in range(4)))
        await home.create(*(live.pod(f"later-{i}", "later", 4) for i in range(4)))
        await home.until(lambda: home.placement("gang-later"))
        await delete(home, "high")

        async def says_so() -> bool:
            placement = await home.placement("job-first")
            return placement is not None and "its pods have not been recreated yet" in placement["status"]["message"]

        await home.until(says_so)
        await home.create(*pods(1))
        await home.bound(*(f"first-1-{i}" for i in range(4)))


async def test_a_suspended_job_keeps_no_node_while_one_of_its_pods_still_ends(home: live.Cluster) -> None:
    """Kueue preempts so, and the preemptor waits for these nodes."""
    await home.start()
    pods = await job(home)
    await home.create(*pods(0))
    await home.bound(*(f"first-0-{i}" for i in range(4)))
    await slow(home, "first-0-0")
    await home.api.patch("/apis/batch/v1/namespaces/default/jobs/first", {"spec": {"suspend": True}})
    await delete(home, "first-0")
    await home.create(*(live.pod(f"next-{i}", "next", 3) for i in range(3)))
    await home.bound(*(f"next-{i}" for i in range(3)))


@clocks.virtual
async def test_a_pod_that_its_stateful_set_makes_again_comes_back_into_its_place(tmp_path: Path) -> None:
    """A rollout deletes it first; somebody always waits for its devices."""
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await home.start()
        pod = await bindable(home, "web-0")
        pod["metadata"]["ownerReferences"][0] |= {"apiVersion": "apps/v1", "kind": "StatefulSet"}
        await home.create(pod)
        await home.bound("web-0")
        await home.create(live.pod("later"))
        assert home.scheduler and home.scheduler.loop
        cache = home.scheduler.loop.cache
        await slow(home, "web-0")
        await home.api.delete(f"{PODS}/web-0", grace_s=0)
        exited = {"status": {"phase": "Succeeded"}}  # with 0, says its kubelet
        await home.api.patch(f"{PODS}/web-0/status", exited)
        await until(
            lambda: bool((pod := cache.pod(("default", "web-0"))) and pod.finished) and not cache.pending.wake.is_set()
        )
        await home.api.patch(f"{PODS}/web-0", {"metadata": {"finalizers": None}}, client.MERGE)
        await until(lambda: cache.pod(("default", "web-0")) is None and not cache.pending.wake.is_set())
        await home.create(pod)
        await home.bound("web-0")
        assert not (await home.pods())["later"]["spec"].get("nodeName")
        await home.api.delete(f"{PODS}/web-0", grace_s=0)
        await home.bound("later")


@pytest.mark.parametrize("stays", [True, False], ids=["restarted", "deleted"])
async def test_a_gang_that_its_owner_restarts_whole_comes_back_into_its_place(home: live.Cluster, stays: bool) -> None:
    """A JobSet or LeaderWorkerSet does so after a failure: for a moment no pod exists."""
    await home.start()
    pods = await job(home)
    await home.create(*pods(0))
    await home.bound(*(f"first-0-{i}" for i in range(4)))
    await home.create(live.pod("later"))
    if not stays:
        await home.api.delete("/apis/batch/v1/namespaces/default/jobs/first")
    await delete(home, "first-0")
    assert home.scheduler and home.scheduler.loop
    gone = home.scheduler.loop.cache.gangs

    async def vanished() -> bool:
        return not gone.members("default/job-first")

    await home.until(vanished)
    if stays:
        await home.create(*pods(1))
        await home.bound(*(f"first-1-{i}" for i in range(4)))
        assert not (await home.pods())["later"]["spec"].get("nodeName")
    else:
        await home.bound("later")


async def test_new_pods_join_without_those_that_another_controller_holds_back(home: live.Cluster) -> None:
    """Kueue keeps its gate on the pods for which a growing Job has no quota."""
    await home.start()
    pods = (await job(home))(0)
    path = "/apis/batch/v1/namespaces/default/jobs/first"
    await home.api.patch(path, {"spec": {"parallelism": 2, "completions": 2}}, client.MERGE)
    await home.create(*pods[:2])
    await home.bound("first-0-0", "first-0-1")
    await home.api.patch(path, {"spec": {"parallelism": 4, "completions": 4}}, client.MERGE)
    pods[3]["spec"]["schedulingGates"].append({"name": "kueue.x-k8s.io/elastic-job"})
    await home.create(*pods[2:])
    await home.bound("first-0-2")
    assert len(await home.claims()) == 3


async def test_a_pod_that_another_controller_holds_back_does_not_join_while_others_lack_claims(
    home: live.Cluster,
) -> None:
    """It would keep devices for which its Job has no quota, and could not use them."""
    await home.start()
    pods = (await job(home))(0)
    path = "/apis/batch/v1/namespaces/default/jobs/first"
    await home.api.patch(path, {"spec": {"parallelism": 1, "completions": 1}}, client.MERGE)
    await home.create(pods[0])
    await home.bound("first-0-0")
    await home.api.patch(path, {"spec": {"parallelism": 4, "completions": 4}}, client.MERGE)
    pods[1]["spec"]["resourceClaims"][0]["resourceClaimTemplateName"] = "late"
    pods[2]["spec"]["schedulingGates"].append({"name": "kueue.x-k8s.io/elastic-job"})
    await home.create(*pods[1:])
    await home.bound("first-0-3")
    await asyncio.sleep(2 * patience.REPORT_S)
    assert set(await home.claims()) == {"first-0-0", "first-0-3"}


async def test_a_gang_that_could_never_start_does_once_its_pods_ask_for_less(home: live.Cluster) -> None:
    """Each is made anew with the mended template, one after the other, as a StatefulSet's are."""
    await home.start()
    await home.create(live.template("sixteen", 16))
    await home.create(*[await bindable(home, f"a-{i}", gang="a", size=2, claim="sixteen") for i in range(2)])

    async def rejected() -> bool:
        placement = await home.placement("gang-a")
        return placement is not None and (placement.get("status") or {}).get("phase") == "Rejected"

    await home.until(rejected)
    for i in range(2):
        await home.api.delete(f"{PODS}/a-{i}", grace_s=0)
        await home.create(await bindable(home, f"a-{i}", gang="a", size=2))
    await home.bound("a-0", "a-1")
