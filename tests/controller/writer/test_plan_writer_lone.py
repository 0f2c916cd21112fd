"""Lone pods are written without a record: three requests, and no device twice whoever is stopped where."""

import asyncio
import dataclasses
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import errors, paths
from scheduler.controller.writer import fenced_client, plan_writer
from scheduler.core.model import names
from scheduler.inputs.objects import claims, pods
from scheduler.inputs.workloads import observed_gangs, plans
from tests.controller.writer import writing
from tests.patience import patient
from tests.support import live

LONE = observed_gangs.Identity("default", "pod-w-0", "Pod")
CLAIMS = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims"


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[writing.Site]:
    async with writing.site(tmp_path) as site:
        yield site


async def seen(site: writing.Site, plan: plans.Plan) -> claims.Claim:
    return claims.read(await site.home.api.get(f"{CLAIMS}/{plan.pods[0].claims[0].name}"))


def lone(site: writing.Site, number: int = 0, node: str = "") -> plans.Plan:
    """Return the plan of one pod alone, on the devices that another of the gang's pods had in its plan."""
    pod = site.plan.pods[number]
    if node:
        (claim,) = pod.claims
        moved = tuple(dataclasses.replace(row, pool=node) for row in claim.rows)
        pod = dataclasses.replace(pod, node=node, claims=(dataclasses.replace(claim, rows=moved),))
    return plans.Plan(observed_gangs.Identity("default", f"pod-{pod.name}", "Pod"), (pod,), 7)


async def mirrored(site: writing.Site) -> Any:
    """Return what finds pods as they are now."""
    listed, _ = await site.home.api.list("/api/v1/pods")
    by_key = {(item["metadata"]["namespace"], item["metadata"]["name"]): pods.read(item) for item in listed}
    return by_key.get


async def test_three_requests_and_no_record(site: writing.Site) -> None:
    plan = lone(site)
    writer = site.writer()
    writer.pods = dataclasses.replace(writer.pods, seen=await mirrored(site))
    await writer.start_standalone_pod(plan, await seen(site, plan))
    assert [method for method, _ in site.api.asked] == ["PATCH", "PUT", "PATCH"]
    await site.home.bound("w-0")
    pod = (await site.home.pods())["w-0"]
    assert pod["metadata"]["annotations"][names.PLANNED_RANK] == "0"
    claim = await site.home.api.get(f"{CLAIMS}/{plan.pods[0].claims[0].name}")
    assert [user["uid"] for user in claim["status"]["reservedFor"]] == [plan.pods[0].uid]
    assert await site.home.placement("pod-w-0") is None


async def test_a_pod_that_changed_meanwhile_is_read_again(site: writing.Site) -> None:
    plan, find = lone(site), await mirrored(site)
    path = "/api/v1/namespaces/default/pods/w-0"
    await site.home.api.patch(path, {"metadata": {"annotations": {"example.com/new": "yes"}}})
    writer = site.writer()
    writer.pods = dataclasses.replace(writer.pods, seen=find)
    await writer.start_standalone_pod(plan, await seen(site, plan))
    await site.home.bound("w-0")
    assert (await site.home.pods())["w-0"]["metadata"]["annotations"]["example.com/new"] == "yes"


@pytest.mark.parametrize("number", [1, 2, 3])
async def test_a_claim_that_is_refused_is_taken_back(site: writing.Site, number: int) -> None:
    plan = lone(site)

    async def refuse(turn: int, *_: object) -> None:
        if turn == number:
            raise errors.ApiError(422, "Invalid", "no", "")

    site.api.before = refuse
    with pytest.raises(plan_writer.StartFailed, match="no") as failed:
        await site.writer().start_standalone_pod(plan, await seen(site, plan))
    assert failed.value.plan_in_effect is None
    assert await site.home.claims() == {} and await site.ungated() == set()
    claim = await seen(site, plan)
    assert not claim.finalizers and not claim.reserved


@pytest.mark.parametrize("clock", [True, False], ids=["clock", "no-clock"])
@pytest.mark.parametrize("after", [False, True], ids=["before", "after"])
@pytest.mark.parametrize("number", [1, 2, 3])
async def test_a_leader_that_was_stopped_takes_no_device_of_its_successor(
    site: writing.Site, number: int, after: bool, clock: bool
) -> None:
    """The successor gives the devices to another pod, unless they were allocated before it looked.

    Without a clock nothing holds back who was stopped before its first write: no stamp tells of it yet (`pens`).
    """
    held, reached, stopped = asyncio.Event(), asyncio.Event(), [False]

    async def stop(turn: int, *_: object) -> None:
        if turn >= number and not held.is_set():
            stopped[0] = True
            await writing.pause(held, reached)

    setattr(site.api, "after" if after else "before", stop)
    plan = lone(site)
    old = site.writer(leads=lambda: not stopped[0] if clock or (number, after) == (1, False) else True)
    task = asyncio.create_task(old.start_standalone_pod(plan, await seen(site, plan)))
    await asyncio.wait_for(reached.wait(), patient(10))
    await site.recover(2)
    had = await site.home.claims()
    if not had:
        other = lone(site, 1, plan.pods[0].node)
        await site.writer(2, site.home.api).start_standalone_pod(other, await seen(site, other))
    held.set()
    await asyncio.gather(task, return_exceptions=True)
    devices = [device for own in (await site.home.claims()).values() for device in own]
    assert len(devices) == len(set(devices)) == 8
    assert set(await site.home.claims()) == ({"w-0"} if had else {"w-1"})


async def test_a_gated_pod_gets_other_devices_than_an_earlier_leader_gave_it(site: writing.Site) -> None:
    """Their node left before the pod was released."""
    plan, other = lone(site), lone(site, 0, site.plan.pods[1].node)

    async def stop(_: int, __: str, path: str) -> None:
        if "/pods/" in path:
            raise RuntimeError("the process ends here")

    site.api.before = stop
    with pytest.raises(RuntimeError):
        await site.writer().start_standalone_pod(plan, await seen(site, plan))
    await site.writer(2, site.home.api).start_standalone_pod(other, await seen(site, other))
    assert await site.home.bound("w-0") == {"w-0": other.pods[0].node}
    with pytest.raises(plan_writer.StartFailed, match="allocated to other devices"):  # it is not gated any more
        await site.writer(2, site.home.api).start_standalone_pod(plan, await seen(site, plan))


async def test_a_stamp_of_a_later_leader_is_never_covered(site: writing.Site) -> None:
    plan = lone(site)
    before = await seen(site, plan)
    await site.home.api.patch(f"{CLAIMS}/{before.name}", {"metadata": {"annotations": {fenced_client.TERM: "5"}}})
    with pytest.raises(plan_writer.StartFailed, match="term 5 has taken over"):
        await site.writer(4).start_standalone_pod(plan, before)
    claim = await seen(site, plan)
    assert claim.rows is None and claim.annotations and claim.annotations[fenced_client.TERM] == "5"


async def test_a_whole_scheduler_places_a_lone_pod_without_a_record(tmp_path: Path) -> None:
    async with live.cluster(tmp_path) as home:
        await home.start()
        await home.create(live.pod("alone"))
        await home.bound("alone")
        records, _ = await home.api.list(paths.of(names.API_VERSION, names.PLURAL))
        assert records == []

        async def told() -> Any:
            items, _ = await home.api.list("/apis/events.k8s.io/v1/namespaces/default/events")
            return [
                event for event in items if event["regarding"]["name"] == "alone" and event["reason"] == "GangPlanned"
            ]

        (event,) = await home.until(told)
        assert not event.get("series") and not event.get("deprecatedCount"), "told once"
        assert len((await home.claims())["alone"]) == 8
        await home.api.delete("/api/v1/namespaces/default/pods/alone", grace_s=0)

        async def free() -> bool:
            assert home.scheduler and home.scheduler.loop
            return home.scheduler.loop.machine.snapshot.free_gpu_count == 32 and not await home.claims()

        await home.until(free)
