"""Each claim gets a disk of its own on the node of its pod."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import paths
from scheduler.inputs.objects import volumes
from tests.support import live
from tests.support.cluster_nodes import HOSTNAME, label, nodes
from tests.support.statuses import notes
from tests.support.volumes import storage

COMMON = {"accessModes": ["ReadWriteOnce"], "storageClassName": "local"}


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path, "hgx-h100=2") as cluster:
        local = {"provisioner": volumes.NO_PROVISIONER, "volumeBindingMode": "WaitForFirstConsumer"}
        await cluster.api.create(
            paths.of("storage.k8s.io/v1", "storageclasses"), storage("StorageClass", "local", **local)
        )
        await label(cluster, HOSTNAME, n0="host-0", n1="host-1")
        yield cluster


async def disk(home: live.Cluster, name: str, host: str, size: str = "1Gi") -> None:
    term = {"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [host]}]}
    spec = {**COMMON, "capacity": {"storage": size}, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}
    await home.api.create(paths.of("v1", "persistentvolumes"), storage("PersistentVolume", name, spec=spec))


async def with_claims(home: live.Cluster, pod: dict[str, Any], *sizes: str) -> dict[str, Any]:
    for size in sizes:
        name, spec = (
            f"{pod['metadata']['name']}-{size.lower()}",
            {**COMMON, "resources": {"requests": {"storage": size}}},
        )
        claim = storage("PersistentVolumeClaim", name, spec=spec)
        await home.api.create(paths.of("v1", "persistentvolumeclaims", "default"), claim)
        pod["spec"].setdefault("volumes", []).append({"name": name, "persistentVolumeClaim": {"claimName": name}})
    return pod


async def test_disks_are_counted_on_nodes_whose_hostname_is_not_their_name(home: live.Cluster) -> None:
    for name, host in (("a", "host-0"), ("b", "host-1"), ("c", "host-1")):
        await disk(home, name, host)
    await home.start()
    await home.create(*[await with_claims(home, live.pod(f"w-{i}", "g", 3, "one"), "1Gi") for i in range(3)])
    first, second = await nodes(home)
    assert sorted((await home.bound("w-0", "w-1", "w-2")).values()) == [first, second, second]


async def test_two_claims_of_a_pod_do_not_take_the_same_disk(home: live.Cluster) -> None:
    await disk(home, "a", "host-0", "9Gi")
    await disk(home, "b", "host-1", "9Gi")
    await home.start()
    await home.create(await with_claims(home, live.pod("w", claim="one"), "5Gi", "1Gi"))
    assert "too few free PersistentVolumes" in " ".join(await home.until(lambda: notes(home, "w")))
    await disk(home, "c", "host-1")
    assert await home.bound("w") == {"w": (await nodes(home))[1]}


@pytest.mark.parametrize("at_once", [True, False])
async def test_replicas_that_share_a_claim_take_one_disk(home: live.Cluster, at_once: bool) -> None:
    for host in ("host-0", "host-1"):
        await disk(home, host, host)
    if not at_once:
        await home.start()
    for app in "ab":
        first = await with_claims(home, live.pod(f"{app}-2", claim="one"), "1Gi")
        await home.create(first, *(live.pod(f"{app}-{i}") | {"spec": first["spec"]} for i in range(2)))
    if at_once:
        await home.start()
    bound = await home.bound(*(f"{app}-{i}" for app in "ab" for i in range(3)))
    assert len({(name[0], node) for name, node in bound.items()}) == len(set(bound.values())) == 2
    for name in bound:
        assert "lack disks" not in " ".join(await notes(home, name))


async def test_a_pod_is_told_that_it_lacks_a_disk_although_the_same_pass_starts_another(home: live.Cluster) -> None:
    await disk(home, "a", "host-0")
    await home.start()
    await home.create(await with_claims(home, live.pod("a", claim="one"), "1Gi"))
    await home.bound("a")
    await home.stop()
    await home.create(await with_claims(home, live.pod("b", "g", 1, "one"), "1Gi"), live.pod("c", claim="one"))
    await home.start()
    await home.bound("c")
    assert "lack disks" in " ".join(await home.until(lambda: notes(home, "b")))


async def test_disks_are_counted_where_only_one_role_needs_them(home: live.Cluster) -> None:
    await disk(home, "a", "host-0")
    await disk(home, "b", "host-1")
    await home.start()
    workers = [await with_claims(home, live.pod(f"w-{i}", "g", 4, "one"), "1Gi") for i in range(1, 4)]
    await home.create(live.pod("w-0", "g", 4, "one"), *workers)
    await asyncio.sleep(5)
    assert not await home.claims()
    await disk(home, "c", "host-1")
    first, second = await nodes(home)
    assert sorted((await home.bound("w-1", "w-2", "w-3")).values()) == [first, second, second]
