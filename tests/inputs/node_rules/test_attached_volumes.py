"""A node's limit of volumes is planned with all that kube-scheduler counts for it."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import paths
from tests.support import live
from tests.support.cluster_nodes import nodes
from tests.support.statuses import notes
from tests.support.volumes import CSI_NODES, EBS, disks, storage

ATTACHMENTS = paths.of("storage.k8s.io/v1", "volumeattachments")


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path, "hgx-h100=2") as cluster:
        yield cluster


async def limit(home: live.Cluster, *counts: int) -> list[str]:
    names = await nodes(home)
    for node, count in zip(names, counts, strict=True):
        spec = {"drivers": [{"name": EBS, "nodeID": node, "allocatable": {"count": count}}]}
        await home.api.create(CSI_NODES, storage("CSINode", node, spec=spec))
    return names


def running(pod: dict[str, Any], node: str) -> dict[str, Any]:
    del pod["spec"]["resourceClaims"], pod["spec"]["schedulingGates"]
    pod["spec"]["nodeName"] = node
    return pod


def inline(name: str, **source: Any) -> dict[str, Any]:
    pod = live.pod(name, claim="one")
    pod["spec"]["volumes"] = [{"name": "data", **source}]
    return pod


async def waits(home: live.Cluster, pod: dict[str, Any], why: str = f" of {EBS}") -> None:
    await home.create(pod)
    assert why in " ".join(await home.until(lambda: notes(home, pod["metadata"]["name"])))
    assert pod["metadata"]["name"] not in await home.claims()


async def delete(home: live.Cluster, name: str) -> None:
    await home.api.delete(paths.of("v1", "pods", "default", name), grace_s=0)


async def test_disks_that_pods_name_without_a_claim_count(home: live.Cluster) -> None:
    first, _ = await limit(home, 1, 0)
    await home.create(running(inline("old", awsElasticBlockStore={"volumeID": "a"}), first))
    await home.start()
    await waits(home, inline("new", awsElasticBlockStore={"volumeID": "b"}))
    await delete(home, "old")
    assert await home.bound("new") == {"new": first}


async def test_pods_of_one_node_share_an_inline_disk_only_to_read_it(home: live.Cluster) -> None:
    def user(name: str, reads: bool) -> dict[str, Any]:
        return inline(name, iscsi={"iqn": "iqn.2026-01.com.example:data", "readOnly": reads})

    first, second = await nodes(home)
    await home.create(running(user("writer", False), first))
    await home.start()
    await home.create(user("a", True), user("b", True))
    assert await home.bound("a", "b") == {"a": second, "b": second}
    await waits(home, user("next", False), "disk iscsi/iqn.2026-01.com.example:data")
    await delete(home, "writer")
    assert await home.bound("next") == {"next": first}


async def attach(home: live.Cluster, node: str, claim: str) -> None:
    spec = {"csi": {"driver": EBS, "volumeHandle": "v"}, "claimRef": {"namespace": "default", "name": claim}}
    await home.api.create(paths.of("v1", "persistentvolumes"), storage("PersistentVolume", "v", spec=spec))
    attached = {"attacher": EBS, "nodeName": node, "source": {"persistentVolumeName": "v"}}
    await home.api.create(ATTACHMENTS, storage("VolumeAttachment", "v", spec=attached))


async def test_a_volume_counts_once_and_until_it_is_detached(home: live.Cluster) -> None:
    pods, (first, _) = await disks(home), await limit(home, 2, 0)
    await attach(home, first, "data-0")
    await home.create(running(pods[0], first))
    await home.start()
    await home.create(pods[1])
    await home.bound("w-1")
    await delete(home, "w-0")
    await waits(home, pods[2])
    await home.api.delete(f"{ATTACHMENTS}/v")
    assert await home.bound("w-2") == {"w-2": first}


async def test_a_volume_of_several_nodes_counts_on_each(home: live.Cluster) -> None:
    pods, (first, second) = await disks(home, "ReadWriteMany"), await limit(home, 1, 1)
    pods[1]["spec"]["volumes"] = pods[0]["spec"]["volumes"]
    await home.create(running(pods[0], first), running(pods[1], second))
    await home.start()
    await waits(home, pods[2])
    await delete(home, "w-1")
    assert await home.bound("w-2") == {"w-2": second}
    await home.create(*(inline(f"more-{i}", persistentVolumeClaim={"claimName": "data-0"}) for i in range(2)))
    assert set((await home.bound("more-0", "more-1")).values()) == {first}


async def test_a_volume_counts_on_when_its_first_user_has_left(home: live.Cluster) -> None:
    pods, _ = await disks(home), await limit(home, 1, 0)
    pods[1]["spec"]["volumes"] = pods[0]["spec"]["volumes"]
    await home.start()
    for pod in pods[:2]:
        await home.create(pod)
        await home.bound(pod["metadata"]["name"])
    await delete(home, "w-0")
    await waits(home, pods[2])
    await delete(home, "w-1")
    await home.bound("w-2")


async def test_a_gang_leaves_capacity_for_the_volume_that_its_pods_share(home: live.Cluster) -> None:
    pods, _ = await disks(home, "ReadWriteMany"), await limit(home, 2, 2)
    for pod in pods[:2]:
        pod["metadata"]["annotations"] |= live.pod("x", "pair", 2)["metadata"]["annotations"]
        pod["spec"]["volumes"].append({"name": "shared", "persistentVolumeClaim": {"claimName": "data-2"}})
    await home.start()
    await home.create(*pods[:2])
    assert len(set((await home.bound("w-0", "w-1")).values())) == 2
