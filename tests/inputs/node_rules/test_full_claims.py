"""A gang does not start where Kubernetes would reserve a shared claim for only some of its pods."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import paths
from tests.support import live
from tests.support.custom_resources import NATIVE, install
from tests.support.other_drivers import DRIVER, ENTRY, pinned, publish, reserve
from tests.support.statuses import notes


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path, "hgx-h100=2") as cluster:
        theirs = live.device_class(DRIVER)
        theirs["spec"]["selectors"] = [{"cel": {"expression": f"device.driver == '{DRIVER}'"}}]
        await cluster.api.create(paths.of(paths.RESOURCE, "deviceclasses"), theirs)
        await publish(cluster, "all", allNodes=True)
        claim = live.template("channel", 1, DRIVER)
        claim |= {"kind": "ResourceClaim", "spec": claim["spec"]["spec"]}
        await cluster.api.create(paths.of(paths.RESOURCE, "resourceclaims", "default"), claim)
        yield cluster


def sharing(gang: str, size: int) -> list[dict[str, Any]]:
    pods = [live.pod(f"{gang}-{i}", gang, size, "one") for i in range(size)]
    for pod in pods:
        pod["spec"]["resourceClaims"].append(ENTRY)
    return pods


async def holding(home: live.Cluster) -> set[str]:
    """Return the gangs of `sharing` that have GPUs."""
    claims, _ = await home.api.list(paths.of(paths.RESOURCE, "resourceclaims", "default"))
    allocated = (claim["metadata"]["name"] for claim in claims if (claim.get("status") or {}).get("allocation"))
    return {name.partition("-")[0] for name in allocated} - {"channel", "old"}


async def told_of_room(home: live.Cluster, *pods: str) -> str:
    """Wait until one of some pods hears that the claim is full, and return the words."""

    async def ask() -> str:
        said = [note for pod in pods for note in await notes(home, pod)]
        return next((note for note in said if "waiting for a free slot in ResourceClaim default/channel" in note), "")

    words: str = await home.until(ask)
    return words


async def test_a_gang_holds_nothing_until_the_claim_has_capacity_for_all_its_pods(home: live.Cluster) -> None:
    await reserve(home, 254)
    await home.start()
    await home.create(*sharing("g", 3))
    assert "at most 256 pods, and this one is for 254 already and for 3 more" in await told_of_room(home, "g-0")
    assert not await holding(home)
    await reserve(home, 253)
    assert all([await pinned(home, f"g-{i}") for i in range(3)])


async def test_gangs_that_start_in_one_pass_do_not_both_take_the_last_capacity(home: live.Cluster) -> None:
    await reserve(home, 253)
    await home.start()
    await home.create(*(live.pod(f"old-{i}", "old", 2) for i in range(2)))
    await home.bound("old-0", "old-1")
    await home.create(*sharing("a", 2), *sharing("b", 2))
    for name in ("a-0", "b-0"):

        async def is_queued(name: str = name) -> bool:
            return any("InsufficientGPUs" in note for note in await notes(home, name))

        await home.until(is_queued)
    await home.api.delete(paths.of("v1", "pods", "default", "old-0"), grace_s=0)
    await home.api.delete(paths.of("v1", "pods", "default", "old-1"), grace_s=0)
    await told_of_room(home, "a-0", "b-0")
    assert await home.until(lambda: holding(home)) in ({"a"}, {"b"})


async def test_a_claim_that_the_pod_group_lists_needs_no_capacity_for_each_pod(home: live.Cluster) -> None:
    await install(home, NATIVE, "PodGroup")
    await reserve(home, 255)
    spec = {"schedulingPolicy": {"gang": {"minCount": 2}}, "resourceClaims": [ENTRY]}
    group = {"apiVersion": NATIVE, "kind": "PodGroup", "metadata": {"name": "g"}, "spec": spec}
    await home.api.create(paths.of(NATIVE, "podgroups", "default"), group)
    pods = sharing("g", 2)
    for pod in pods:
        pod["metadata"]["annotations"] = {}
        pod["spec"]["schedulingGroup"] = {"podGroupName": "g"}
    await home.start()
    await home.create(*pods)
    assert all([await pinned(home, f"g-{i}") for i in range(2)])
