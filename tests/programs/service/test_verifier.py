"""Devices that are given out twice are told of and closed until it ends; so are devices that nothing keeps for us."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from scheduler.common.apiserver import paths
from tests.support import live
from tests.support.cluster_pods import stranger
from tests.support.statuses import events_with_reason, free_gpus, true


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path, "hgx-h100=1") as cluster:
        yield cluster


async def test_a_device_of_two_claims_is_reported_on_both_and_closed_until_one_is_gone(home: live.Cluster) -> None:
    await home.start()
    await home.create(*(live.pod(f"g-{i}", "train", 2, "two") for i in range(2)))
    await home.bound("g-0", "g-1")
    mine = {device.partition("/")[2] for claim in (await home.claims()).values() for device in claim}
    assert home.scheduler and home.scheduler.loop
    verifier = home.scheduler.loop.verifier
    assert (verifier.standing, verifier.conflicts) == ({}, 0)
    shared = min(mine)
    await stranger(home, "thief", "one", shared)
    claims = await home.until(lambda: events_with_reason(home, "DeviceConflict", "ResourceClaim"))
    await home.until(lambda: true(verifier.conflicts == 1))
    pods = await home.until(lambda: events_with_reason(home, "DeviceConflict", "Pod"))

    async def everybody() -> bool:
        nonlocal claims, pods
        claims, pods = (
            await events_with_reason(home, "DeviceConflict", "ResourceClaim"),
            await events_with_reason(home, "DeviceConflict", "Pod"),
        )
        pods = [event for event in pods if "allocated twice" in event["note"]]
        return len(claims) >= 2 and len(pods) >= 2

    await home.until(everybody)
    assert home.scheduler.meters.registry.get_sample_value("muster_shared_devices") == 1
    assert "thief" in {event["regarding"]["name"] for event in pods} and len(pods) == len(claims) == 2
    assert all(shared in event["note"] and "delete one of the pods" in event["note"] for event in [*claims, *pods])
    assert {event["type"] for event in claims} == {"Warning"}
    assert free_gpus(home) == 4
    for name in ("g-0", "g-1"):
        await home.api.delete(f"/api/v1/namespaces/default/pods/{name}", grace_s=0)
    await home.until(lambda: true(not verifier.standing))
    await home.until(lambda: true(free_gpus(home) == 7))
    await home.api.delete("/api/v1/namespaces/default/pods/thief", grace_s=0)
    await home.until(lambda: true(free_gpus(home) == 8))
    assert not any(name.startswith("conflict/") for name in home.scheduler.loop.foreign.reported)
    assert verifier.conflicts == 1


async def test_what_is_left_of_a_device_that_is_given_out_twice_is_nobodys(home: live.Cluster) -> None:
    await home.start()
    await stranger(home, "a", "one", "gpu-0")
    await stranger(home, "b", "one", "gpu-0")
    assert home.scheduler and home.scheduler.loop
    now = home.scheduler.loop
    await home.until(lambda: true(bool(now.verifier.standing)))
    assert [name.rpartition("/")[2] for name in now.foreign.reported if name.startswith("conflict/")] == ["gpu-0"]
    await home.create(live.pod("w", "all", 1, "eight"))

    async def waits() -> bool:
        placement = await home.placement("gang-all")
        return (placement or {}).get("status", {}).get("phase") == "Waiting"

    await home.until(waits)
    for name in ("a", "b"):
        await home.api.delete(f"/api/v1/namespaces/default/pods/{name}", grace_s=0)
    await home.bound("w")


async def test_devices_without_the_ownership_taint_are_told_of_unless_nobody_says_that_they_are_owned(
    home: live.Cluster,
) -> None:
    await home.start()
    events = await home.until(lambda: events_with_reason(home, "DeviceNotOwned", "Node"))
    assert len(events) == 1 and "ownership.yaml" in events[0]["note"]
    assert home.scheduler and home.scheduler.loop
    verifier = home.scheduler.loop.verifier
    [bare] = verifier.unowned.values()
    assert "gpu-0" in bare
    value = home.scheduler.meters.registry.get_sample_value
    assert value("muster_unowned_devices") == len(bare) and value("muster_shared_devices") == 0
    rule = {
        "apiVersion": "resource.k8s.io/v1",
        "kind": "DeviceTaintRule",
        "metadata": {"name": "muster-owned"},
        "spec": {
            "deviceSelector": {"driver": "gpu.muster.dev"},
            "taint": {"key": "muster.dev/owned", "effect": "NoSchedule"},
        },
    }
    await home.api.create(paths.of(paths.RESOURCE, "devicetaintrules"), rule)
    await home.until(lambda: true(not verifier.unowned))
    assert free_gpus(home) == 8, "owned devices are free for us"
    await home.stop()
    await home.api.delete(paths.of(paths.RESOURCE, "devicetaintrules", name="muster-owned"))
    await home.start(owned=False)
    assert home.scheduler.loop and not home.scheduler.loop.verifier.unowned
