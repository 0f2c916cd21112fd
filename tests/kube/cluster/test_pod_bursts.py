"""A burst of pods that ask nothing of Muster is read late, but never too late for a decision."""

import asyncio
import random
from pathlib import Path
from typing import Any, cast

import pytest

from scheduler.apiserver import bursts, client, watch
from scheduler.kube.cluster import mirror
from scheduler.kube.objects import pods
from tests.kube import live

pytestmark = pytest.mark.usefixtures("virtual_time")

PODS = mirror.Kind("pods", ("/api/v1/pods",), lambda item: item["version"], can_wait=pods.can_wait)


def item(name: str, version: int, gated: bool = False) -> dict[str, Any]:
    return {"metadata": {"name": name}, "spec": {"schedulingGates": [{"name": "x"}] * gated}, "version": version}


def mirrored(changes: list[mirror.Change]) -> mirror.Mirror:
    return mirror.Mirror(cast(client.Client, None), (PODS,), changes.append, served={"pods": PODS.paths[0]})


@pytest.mark.parametrize("seed", range(10))
async def test_a_mirror_is_late_by_one_period_at_most_and_never_goes_back(seed: int) -> None:
    chance, changes, server = random.Random(seed), list[mirror.Change](), dict[str, dict[str, Any]]()
    watched = mirrored(changes)
    for version in range(2000):
        name, step = f"p{chance.randrange(30)}", chance.random()
        if step < 0.8:
            gated = chance.random() < 0.1
            server[name] = item(name, version, gated)
            watched._note(PODS, watch.Changed(server[name]))
            assert not gated or watched["pods"]["", name] == version
        elif step < 0.985:
            if name in server:
                watched._note(PODS, watch.Deleted(server.pop(name)))
        else:
            if step < 0.99:
                server = {name: item(name, version) for name in list(server)[1:]}  # changed during a gap
                watched._note(PODS, watch.Listed(list(server.values()), "1"))
            if chance.random() < 0.5:
                watched.catch_up()
            else:
                await asyncio.sleep(bursts.PERIOD_S + 0.001)
            assert watched["pods"] == {("", name): each["version"] for name, each in server.items()}
    assert all(change.before < change.after for change in changes if None not in (change.before, change.after))


async def test_only_the_last_change_of_a_pod_in_a_burst_is_read() -> None:
    changes: list[mirror.Change] = []
    watched = mirrored(changes)
    for version in range(200):
        watched._note(PODS, watch.Changed(item("busy", version)))
    await asyncio.sleep(bursts.PERIOD_S + 0.001)
    watched._note(PODS, watch.Changed(item("busy", 200)))
    assert [change.after for change in changes] == [*range(bursts.AT_ONCE), 199, 200]


async def test_a_plan_counts_the_pods_of_a_burst(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bursts, "AT_ONCE", 0)
    async with live.cluster(tmp_path, "hgx-h100=4") as home:
        await home.start()
        nodes, _ = await home.api.list("/api/v1/nodes")
        free = nodes.pop(2)["metadata"]["name"]
        for node in nodes:
            resources = {"requests": {"cpu": node["status"]["allocatable"]["cpu"]}}
            spec = {
                "nodeName": node["metadata"]["name"],
                "containers": [{"name": "m", "image": "m", "resources": resources}],
            }
            await home.create({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": spec["nodeName"]}, "spec": spec})
        await home.create(live.pod("late", claim="one"))
        await asyncio.sleep(bursts.PERIOD_S / 2)
        assert pods.read((await home.pods())["late"]).pinned == free
