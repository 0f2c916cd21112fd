"""Servers without device taints (1.34, 1.35): what a stock pod can take there, and what it can't.

Measured, not hoped: docs/reference/gpu-nodes.md has what these tests show.
"""

import asyncio
import collections
import json

import pytest

from scheduler.common.apiserver import paths
from tests.live import racks, sites, teams, work
from tests.support import loads

pytestmark = pytest.mark.floor

ROUNDS = loads.size(1, large=5)
"""`make test-live` repeats the race, to count its conflicts."""
STOCK, GANGS = 16, 12
"""Stock pods of two GPUs, gangs of two such pods: together all 80 GPUs."""


@pytest.fixture(autouse=True)
def untainted(site: sites.Site) -> None:
    if site.tainted:
        pytest.skip("device taints are on: test_waiting shows what they do")


async def shared(api: teams.Team) -> dict[str, list[str]]:
    """Return the devices that two claims of the cluster have, with the claims."""
    items, _ = await api.api.list(paths.of(paths.RESOURCE, "resourceclaims"))
    users = collections.defaultdict(list)
    for claim in items:
        for device in teams.allocated(claim):
            users[device].append(f"{claim['metadata']['namespace']}/{claim['metadata']['name']}")
    return {device: claims for device, claims in users.items() if len(claims) > 1}


async def test_a_gated_pod_waits_for_muster_and_an_ungated_one_takes_what_is_free(team: teams.Team) -> None:
    async with teams.Team.open(team.site, team.api, managed=False) as other:
        *gated, _ = work.gang("kept", 2, "one")  # one of two: not planned yet
        await team.create(gated)
        await other.create([work.pod("stock", "one")])
        await other.bound(1)
        assert await racks.writers(other) <= {"kube-scheduler", "muster"}
        await team.passed_over("kept-0")
        assert await team.devices() == {}, "kube-scheduler leaves a gated pod alone"


async def test_what_is_allocated_is_never_taken(team: teams.Team) -> None:
    """Muster's gang has all the GPUs of the racks and the fabric but four; twelve stock pods of one GPU come."""
    await team.create([*work.gang("train", 8), *work.gang("side", 3, "four")])
    await team.bound(11)
    before = await team.devices()
    async with teams.Team.open(team.site, team.api, managed=False) as other:
        await other.create([work.pod(f"stock-{i}", "one") for i in range(12)])

        async def settled() -> bool:
            """Return whether all four are given, and every pod shows that it has a node or none."""
            conditions = [pod["status"].get("conditions") or () for pod in await other.pods()]
            return len(await given(other)) == 4 and all(
                any(condition["type"] == "PodScheduled" for condition in all_) for all_ in conditions
            )

        await other.until(settled)
        held = {row for rows in before.values() for row in rows}
        assert not await given(other) & held and await team.devices() == before


async def given(team: teams.Team) -> set[str]:
    """Return the devices that the pods of a team have; two pods may have one by a race, which `test_both_at_once` is about."""
    return {row for rows in (await team.devices()).values() for row in rows}


async def test_both_at_once(team: teams.Team) -> None:
    """Stock pods and gangs come in the same moment for the same devices. What is given out twice is counted, not bounded.

    A run without a conflict is possible, so that the test after this one makes a conflict by hand.
    """
    counts: list[int] = []
    wrote: collections.Counter[str] = collections.Counter()
    for turn in range(ROUNDS):
        async with teams.Team.open(team.site, team.api, managed=False) as other:
            stock = [work.pod(f"stock-{turn}-{i}", "two") for i in range(STOCK)]
            gangs = [pod for i in range(GANGS) for pod in work.gang(f"g{turn}-{i}", 2, "two")]
            await asyncio.gather(*(other.create([pod]) for pod in stock), *(team.create([pod]) for pod in gangs))
            await other.bound(STOCK)
            await team.bound(2 * GANGS)
            wrote.update(await racks.writers(other))
            counts.append(len(await shared(team)))
            if counts[-1]:
                assert await team.until(lambda: conflicts(team, other)), "an Event names what is allocated twice"
            await team.empty()
    assert wrote.total() >= ROUNDS, "every round had stock pods with devices"
    print(json.dumps({"devices given out twice, by round": counts, "stock pods were served by": wrote}))


async def test_a_device_that_is_given_out_twice_has_an_event(team: teams.Team) -> None:
    """The claim of a stock pod is given the devices of a gang, as by a scheduler that knows nothing of the gang."""
    await team.create(work.gang("train", 2, "two"))
    await team.bound(2)
    [taken, *_] = [claim for claim in await team.list(paths.RESOURCE, "resourceclaims") if teams.allocated(claim)]
    async with teams.Team.open(team.site, team.api, managed=False) as other:
        twice = {
            "apiVersion": paths.RESOURCE,
            "kind": "ResourceClaim",
            "metadata": {"name": "twice", "finalizers": ["resource.kubernetes.io/delete-protection"]},
            "spec": taken["spec"],
        }
        await other.apply(twice)
        path = other.path(paths.RESOURCE, "resourceclaims", "twice")
        claim = await other.api.get(path)
        claim["status"] = {"allocation": taken["status"]["allocation"]}
        await other.api.replace(f"{path}/status", claim)
        assert set(teams.allocated(taken)) <= set(await shared(team))
        assert await team.until(lambda: conflicts(team, other))
        await other.api.delete(path)  # kube-controller-manager takes back what no pod uses


async def conflicts(*involved: teams.Team) -> list[str]:
    events = [event for team in involved for event in await team.list("events.k8s.io/v1", "events")]
    return [event["note"] for event in events if event["reason"] == "DeviceConflict"]
