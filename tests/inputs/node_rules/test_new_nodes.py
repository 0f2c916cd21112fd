"""A new node is Ready before all that belongs on it is there; pods that have waited for it leave room for that."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import client, paths
from scheduler.controller.messages import refusal_messages
from scheduler.core.gang.diagnosis import diagnoses
from scheduler.programs.service.loop import control_loop
from tests.inputs.node_rules import growth
from tests.support import clocks, cluster_pods, live
from tests.support.cluster_nodes import nodes
from tests.support.statuses import notes
from tests.support.volumes import CSI_NODES, EBS, disks, storage


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path, "hgx-h100=2") as cluster:
        yield cluster


def with_cpus(pod: dict[str, Any], cpus: int) -> dict[str, Any]:
    pod["spec"]["containers"][0]["resources"] = {"requests": {"cpu": str(cpus)}}
    return pod


async def daemon(home: live.Cluster, node: str) -> dict[str, Any]:
    """Return a pod as the controller of DaemonSets makes it for a node; no scheduler binds it."""
    pod = await cluster_pods.owned(home, "daemon", gated=False)
    pod["metadata"]["ownerReferences"][0] |= {"apiVersion": "apps/v1", "kind": "DaemonSet"}
    del pod["spec"]["resourceClaims"]
    term = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}
    required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}
    pod["spec"]["affinity"] = {"nodeAffinity": required}
    return with_cpus(pod, 4)


@pytest.mark.parametrize("end", ["deleted", "1 Insufficient memory", "1 Too many pods"])
async def test_capacity_is_left_for_the_pod_of_a_daemon_set_while_it_can_still_get_it(
    home: live.Cluster, end: str
) -> None:
    first, second = await nodes(home)
    await home.create(await daemon(home, first))
    await home.refuse("daemon", "0/2 nodes are available: 1 node(s) had untolerated taint(s)")
    await home.start()
    await home.create(with_cpus(live.pod("a"), 224))
    assert await home.bound("a") == {"a": second}
    await home.create(with_cpus(live.pod("b"), 224))
    assert "lacks 4 CPUs" in " ".join(await home.until(lambda: notes(home, "b")))
    if end == "deleted":
        await home.api.delete(paths.of("v1", "pods", "default", "daemon"), grace_s=0)
    else:
        await home.refuse("daemon", f"0/2 nodes are available: {end}")
    assert await home.bound("b") == {"b": first}


@pytest.mark.parametrize("comes", [True, False])
@pytest.mark.parametrize("how", ["added", "uncordoned", "untainted"])
@clocks.virtual
async def test_capacity_is_left_for_a_pod_that_a_daemon_set_is_about_to_make(
    how: str, comes: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        [first] = await nodes(home)
        running = await daemon(home, first)
        running["spec"]["nodeName"] = first
        await home.create(running)
        if how != "added":
            new, taints = await growth.grow(home), [{"key": "starting", "effect": "NoSchedule"}]
            closed = {"unschedulable": True} if how == "uncordoned" else {"taints": taints}
            await home.api.patch(paths.of("v1", "nodes", "", new), {"spec": closed}, client.MERGE)
        await home.start()
        await home.create(with_cpus(live.pod("a"), 224))
        await home.until(lambda: notes(home, "a"))
        if how == "added":
            new = await growth.grow(home)
        else:
            await home.api.patch(paths.of("v1", "nodes", "", new), {"spec": dict.fromkeys(closed)}, client.MERGE)
        await asyncio.sleep(1)
        assert not await home.claims()
        assert home.scheduler and home.scheduler.loop
        assert "DaemonSets may create" in refusal_messages.summary(
            diagnoses.diagnose_why_gang_waits(home.scheduler.loop.machine, "default/pod-a")
        )
        if comes:
            running["metadata"]["name"], running["spec"]["nodeName"] = "next", new
            del running["spec"]["affinity"]
            await home.create(running)
        await asyncio.sleep(10)
        assert bool(await home.claims()) is not comes


@pytest.mark.parametrize("closed", [{"unschedulable": True}, {"taints": [{"key": "starting", "effect": "NoSchedule"}]}])
@clocks.virtual
async def test_capacity_is_left_for_a_pod_that_comes_in_the_moment_in_which_its_node_opens(
    closed: dict[str, Any], tmp_path: Path
) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        [node] = await nodes(home)
        await home.api.patch(paths.of("v1", "nodes", "", node), {"spec": closed}, client.MERGE)
        await home.start()
        await home.create(with_cpus(live.pod("a"), 224))
        await home.until(lambda: notes(home, "a"))
        pod = await daemon(home, node)
        pod["spec"]["schedulerName"] = "slow"
        await home.api.patch(paths.of("v1", "nodes", "", node), {"spec": dict.fromkeys(closed)}, client.MERGE)
        await home.create(pod)
        await asyncio.sleep(5)
        assert not await home.claims()


@pytest.mark.parametrize("cause", ["a new selector", "another label", "its label", "its label and its pod"])
@clocks.virtual
async def test_others_are_evicted_only_when_a_daemon_set_has_taken_the_capacity(cause: str, tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        first, second = await nodes(home)

        async def label(node: str, **labels: str) -> None:
            await home.api.patch(paths.of("v1", "nodes", "", node), {"metadata": {"labels": labels}}, client.MERGE)

        async def run(name: str, node: str, kind: str = "DaemonSet") -> None:
            pod["metadata"]["name"], pod["metadata"]["ownerReferences"][0]["kind"] = name, kind
            pod["spec"] |= {"nodeName": node, "affinity": {}, "priority": 2000, "nodeSelector": {"pool": "a"}}
            await home.create(pod)

        pod, its_label = await daemon(home, first), cause.startswith("its label")
        await label(first, pool="a", shelf="top", make="x")
        # With that label from the start, only the affinity of the DaemonSet can have kept it away.
        await label(second, pool="b" if its_label else "a", make="x")
        await run("daemon", first)
        await run("other", second, "Job")
        await home.start()
        low, high = live.pod("low"), with_cpus(live.pod("high"), 218)
        low["spec"]["nodeSelector"] = {"pool": "a", "shelf": "top"}
        await home.create(low)
        await home.bound("low")
        await asyncio.sleep(10)
        high["spec"] |= {"priority": 1000, "nodeSelector": {"make": "x"} if cause == "a new selector" else {}}
        await label(second, **{"pool": "a"} if its_label else {"shelf": "bottom"} if cause == "another label" else {})
        await home.create(high)
        await asyncio.sleep(1)
        assert set(await home.claims()) == ({"low"} if its_label else {"low", "high"})
        if comes := cause.endswith("its pod"):
            await run("next", second)
        assert await home.bound("high") == {"high": first if comes else second}
        assert ("low" in await home.pods()) is not comes


async def test_a_pod_of_a_daemon_set_is_not_in_its_own_way(home: live.Cluster) -> None:
    _, second = await nodes(home)
    pod = with_cpus(await daemon(home, second), 200)
    del pod["spec"]["schedulerName"]
    pod["spec"] |= {key: live.pod("daemon")["spec"][key] for key in ("resourceClaims", "schedulingGates")}
    await home.start()
    await home.create(pod)

    async def allocated() -> list[str] | None:
        return (await home.claims()).get("daemon")

    assert (await home.until(allocated))[0].startswith(second)


def registered(node: str) -> dict[str, Any]:
    return {"drivers": [{"name": EBS, "nodeID": node, "allocatable": {"count": 1}}]}


async def test_a_node_gets_volumes_once_it_has_said_how_many_it_attaches(home: live.Cluster) -> None:
    first, second = await nodes(home)
    await home.api.create(CSI_NODES, storage("CSINode", first, spec=registered(first)))
    await home.api.create(CSI_NODES, storage("CSINode", second, spec={"drivers": []}))
    pods = await disks(home)
    await home.start()
    await home.create(pods[0])
    assert await home.bound("w-0") == {"w-0": first}
    await home.create(pods[1])
    assert f"{EBS} is not on the node" in " ".join(await home.until(lambda: notes(home, "w-1")))
    await home.api.patch(f"{CSI_NODES}/{second}", {"spec": registered(second)}, client.MERGE)
    assert await home.bound("w-1") == {"w-1": second}


async def test_a_deleted_node_is_not_reported_to_lack_the_storage_driver(home: live.Cluster) -> None:
    first, second = await nodes(home)
    await home.api.create(CSI_NODES, storage("CSINode", first, spec=registered(first)))
    pods = await disks(home)
    await home.start()
    await home.api.delete(f"/api/v1/nodes/{second}")
    await home.create(pods[0])
    await home.bound("w-0")
    await home.create(pods[1])
    said = " ".join(await home.until(lambda: notes(home, "w-1")))
    assert "1 volume" in said and "is not on the node" not in said


async def test_no_pod_passes_the_limit_while_the_storage_driver_restarts_on_all_nodes(home: live.Cluster) -> None:
    names = await nodes(home)
    for node in names:
        await home.api.create(CSI_NODES, storage("CSINode", node, spec=registered(node)))
    pods = await disks(home)
    await home.start()
    await home.create(*pods[:2])
    bound = await home.bound("w-0", "w-1")
    for node in names:
        await home.api.patch(f"{CSI_NODES}/{node}", {"spec": {"drivers": []}}, client.MERGE)
    await home.create(pods[2])
    assert f"{EBS} is not on the node" in " ".join(await home.until(lambda: notes(home, "w-2")))
    assert "w-2" not in await home.claims()
    unlimited = {"drivers": [{"name": EBS, "nodeID": bound["w-1"]}]}
    await home.api.patch(f"{CSI_NODES}/{bound['w-1']}", {"spec": unlimited}, client.MERGE)
    assert await home.bound("w-2") == {"w-2": bound["w-1"]}


async def test_a_pod_that_waits_for_an_attachment_does_not_rush_to_a_node_that_comes(home: live.Cluster) -> None:
    for node in await nodes(home):
        await home.api.create(CSI_NODES, storage("CSINode", node, spec=registered(node)))
    pods = await disks(home)
    await home.start()
    await home.create(*pods[:2])
    await home.bound("w-0", "w-1")
    await home.create(pods[2])
    await home.until(lambda: notes(home, "w-2"))
    new = await growth.grow(home)
    later = live.pod("later", claim="one")
    later["spec"]["nodeSelector"] = {"kubernetes.io/hostname": new}
    await home.create(later)
    await home.bound("later")
    assert "w-2" not in await home.claims()
    await home.api.create(CSI_NODES, storage("CSINode", new, spec=registered(new)))
    assert await home.bound("w-2") == {"w-2": new}


async def test_the_first_limit_counts_for_waiting_pods_that_get_capacity_in_the_same_turn(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, _ = names = await nodes(home)
    for name in names:
        await home.api.patch(paths.of("v1", "nodes", "", name), {"spec": {"unschedulable": True}})
    await home.create(*(await disks(home))[:2])
    await home.start()
    await home.until(lambda: notes(home, "w-1"))
    assert home.scheduler and home.scheduler.loop
    cache = home.scheduler.loop.cache

    async def heard() -> bool:
        return cache.live.limited(EBS) and not cache.store["nodes"]["", first].unschedulable

    async def decided() -> bool:
        said, served = [*await notes(home, "w-0"), *await notes(home, "w-1")], len(await home.claims())
        return served > 1 or (served == 1 and "1 volume of" in " ".join(said))

    with monkeypatch.context() as paused:
        paused.setattr(control_loop.ControlLoop, "turn", lambda _: cache.pending.wake.clear())
        await home.api.create(CSI_NODES, storage("CSINode", first, spec=registered(first)))
        await home.api.patch(paths.of("v1", "nodes", "", first), {"spec": {"unschedulable": False}})
        await home.until(heard)
    cache.pending.wake.set()
    await home.until(decided)
    assert len(await home.claims()) == 1
