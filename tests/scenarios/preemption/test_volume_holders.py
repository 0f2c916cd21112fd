"""A volume for one pod goes to the more important one, as where kube-scheduler preempts."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import client, paths
from tests.support import live
from tests.support.cluster_pods import owned
from tests.support.statuses import notes
from tests.support.volumes import storage

PODS = paths.of("v1", "pods", "default")


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    """A cluster with a volume that is for one pod."""
    async with live.cluster(tmp_path, "hgx-h100=2") as cluster:
        modes, size = ["ReadWriteOncePod"], {"storage": "1Gi"}
        disk = {"capacity": size, "accessModes": modes, "hostPath": {"path": "/x"}}
        await cluster.api.create(paths.of("v1", "persistentvolumes"), storage("PersistentVolume", "disk", spec=disk))
        spec = {"accessModes": modes, "resources": {"requests": size}, "volumeName": "disk", "storageClassName": ""}
        claim = storage("PersistentVolumeClaim", "data", spec=spec)
        await cluster.api.create(paths.of("v1", "persistentvolumeclaims", "default"), claim)
        yield cluster


async def writer(home: live.Cluster, name: str, priority: int = 0, **more: Any) -> dict[str, Any]:
    """Return a pod with that volume, whose owner recreates it."""
    pod = await owned(home, name, **more)
    del pod["spec"]["schedulerName"]
    pod["spec"] |= {
        "priority": priority,
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
    }
    return pod


async def test_the_less_important_gang_leaves_and_its_next_pod_waits(home: live.Cluster) -> None:
    await home.start()
    await home.create(await writer(home, "weak"))
    await home.bound("weak")
    await home.api.patch(f"{PODS}/weak", {"metadata": {"finalizers": ["test/slow"]}})
    await home.create(await writer(home, "important", 1000))

    async def leaves() -> bool:
        return "deletionTimestamp" in (await home.pods())["weak"]["metadata"]

    await home.until(leaves)
    assert home.scheduler
    last = home.scheduler.past.of("default/pod-weak")[-1]
    assert last.what == "Evict" and "(default/pod-important needs its volume)" in last.text()
    await home.create(await writer(home, "next"))
    await home.api.patch(f"{PODS}/weak", {"metadata": {"finalizers": None}}, client.MERGE)
    await home.bound("important")
    assert not (await home.pods())["next"]["spec"].get("nodeName")


async def test_a_gang_that_may_not_be_evicted_keeps_its_volume(home: live.Cluster) -> None:
    await home.start()
    await home.create(await writer(home, "firm", preemptible="false"))
    await home.bound("firm")
    await home.create(await writer(home, "important", 1000))

    assert home.scheduler and home.scheduler.loop
    tracked = home.scheduler.loop.tracked

    async def waits() -> bool:
        gang = tracked.get("default/pod-important")
        return gang is not None and "pod default/firm to terminate" in gang.workload.waiting_for

    await home.until(waits)
    assert "deletionTimestamp" not in (await home.pods())["firm"]["metadata"]


async def test_a_gang_whose_pods_all_name_the_volume_gets_no_devices(home: live.Cluster) -> None:
    await home.start()
    await home.create(*[await writer(home, name, gang="g", size=2) for name in "ab"])
    assert "is ReadWriteOncePod, but pods a and b" in " ".join(await home.until(lambda: notes(home, "a")))
    assert not await home.claims()
