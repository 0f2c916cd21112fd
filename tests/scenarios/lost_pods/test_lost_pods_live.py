"""Gangs on a live cluster that have one way only: back to a node that was drained, or in pairs on hosts."""

import json
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from scheduler.common.apiserver import client, paths
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.inputs.workloads import well_known
from tests.support import live
from tests.testbed.fleet import nodes


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path) as cluster:
        yield cluster


@pytest.mark.parametrize("restarts", [False, True])
async def test_a_node_that_is_back_goes_to_the_gang_that_lacks_a_pod(home: live.Cluster, restarts: bool) -> None:
    await home.start()
    await home.create(*(live.pod(f"g-{rank}", "g", 3) for rank in range(3)))
    node = (await home.bound("g-0", "g-1", "g-2"))["g-2"]
    await home.create(live.pod("filler-1"))
    await home.bound("filler-1")
    await home.create(live.pod("filler-2"))
    path = f"{paths.of('v1', 'nodes')}/{node}"
    await home.api.patch(path, {"spec": {"unschedulable": True}}, client.MERGE)
    await home.api.delete(paths.of("v1", "pods", "default", "g-2"), grace_s=0)
    await home.create(live.pod("g-2", "g", 3))

    async def seen() -> bool:
        assert home.scheduler and home.scheduler.loop
        return "default/gang-g" in home.scheduler.loop.machine.reservations.with_purpose(Purpose.MISSING_PODS)

    await home.until(seen)
    if restarts:
        await home.stop()
        await home.start()
        await home.until(seen)
    await home.api.patch(path, {"spec": {"unschedulable": None}}, client.MERGE)
    assert (await home.bound("g-2"))["g-2"] == node
    assert not (await home.pods())["filler-2"]["spec"].get("nodeName")


async def test_slices_in_slices_of_kueue_are_kept_to(home: live.Cluster) -> None:
    """Three nodes have room for one pod and one for two: enough for four pods, and not for two pairs."""
    await home.start()
    hosts = sorted(item["metadata"]["name"] for item in (await home.api.list("/api/v1/nodes"))[0])
    for host in hosts[:3]:
        filler = live.pod(f"filler-{host}", claim="one")
        filler["spec"]["nodeSelector"] = {"kubernetes.io/hostname": host}
        await home.create(filler)
    await home.bound(*(f"filler-{host}" for host in hosts[:3]))
    layers = [{"topology": nodes.RACK_LABEL, "size": 4}, {"topology": "kubernetes.io/hostname", "size": 2}]
    pairs = [live.pod(f"g-{rank}", "g", 4, claim="four") for rank in range(4)]
    for pod in pairs:
        pod["metadata"]["annotations"][well_known.KUEUE_SLICE_LAYERS] = json.dumps(layers)
    await home.create(*pairs)

    async def waits() -> bool:
        assert home.scheduler and home.scheduler.loop
        return "default/gang-g" in home.scheduler.loop.machine.queue.waiting

    await home.until(waits)
    await home.api.delete(paths.of("v1", "pods", "default", f"filler-{hosts[0]}"), grace_s=0)
    bound = await home.bound(*(f"g-{rank}" for rank in range(4)))
    assert [bound[f"g-{rank}"] for rank in range(4)] == [hosts[0], hosts[0], hosts[3], hosts[3]]


async def test_two_of_three_roles_share_a_host_again_after_one_lost_its_pod(home: live.Cluster) -> None:
    """Three hosts have room for one pod, and one has room for two."""
    await home.start()
    hosts = sorted(item["metadata"]["name"] for item in (await home.api.list("/api/v1/nodes"))[0])
    for host in hosts[:3]:
        filler = live.pod(f"filler-{host}", claim="four")
        filler["spec"]["nodeSelector"] = {"kubernetes.io/hostname": host}
        await home.create(filler)
    await home.bound(*(f"filler-{host}" for host in hosts[:3]))
    pods = {role: live.pod(role, "g", 3, claim="four", role=role) for role in ("alone", "leader", "worker")}
    for role in ("leader", "worker"):
        notes = {well_known.KUEUE_SET_GROUP: "both", well_known.KUEUE_REQUIRED: "kubernetes.io/hostname"}
        pods[role]["metadata"]["annotations"] |= notes
    await home.create(*pods.values())
    bound = await home.bound(*pods)
    assert bound["leader"] == bound["worker"] == hosts[3] != bound["alone"]
    await home.api.delete(paths.of("v1", "pods", "default", "worker"), grace_s=0)
    await home.create(pods["worker"])
    assert (await home.bound("worker"))["worker"] == hosts[3]
