"""A burst of pods that ask nothing of Muster is read late, but never too late for a decision."""

import asyncio
import random
from dataclasses import replace
from pathlib import Path
from typing import Any, cast

import aiohttp
import orjson
import pytest
from starlette import requests

from scheduler.common.apiserver import bursts, client, errors, watch
from scheduler.controller.lifecycle import patience
from scheduler.endpoints import server
from scheduler.inputs.cluster import informer_store
from scheduler.inputs.objects import pods
from tests.support import cluster_pods, live

PATH = "/api/v1/namespaces/default/pods"
PODS = informer_store.Kind("pods", ("/api/v1/pods",), lambda item: item["version"], can_wait=pods.can_wait)


def item(name: str, version: int, gated: bool = False) -> dict[str, Any]:
    return {"metadata": {"name": name}, "spec": {"schedulingGates": [{"name": "x"}] * gated}, "version": version}


def listed(stored):
    return watch.Listed([(("", name), each["version"]) for name, each in stored.items()], "1")


def mirrored(changes: list[informer_store.Change]) -> informer_store.InformerStore:
    return informer_store.InformerStore(
        cast(client.Client, None), (PODS,), changes.append, served={"pods": PODS.paths[0]}
    )


@pytest.mark.parametrize("seed", range(10))
async def test_a_mirror_is_late_by_one_period_at_most_and_never_goes_back(seed: int) -> None:
    chance, changes, stored = random.Random(seed), list[informer_store.Change](), dict[str, dict[str, Any]]()
    watched = mirrored(changes)
    for version in range(2000):
        name, step = f"p{chance.randrange(30)}", chance.random()
        if step < 0.8:
            gated = chance.random() < 0.1
            stored[name] = item(name, version, gated)
            watched._note(PODS, watch.Changed(stored[name]))
            assert not gated or watched["pods"]["", name] == version
        elif step < 0.985:
            if name in stored:
                watched._note(PODS, watch.Deleted(stored.pop(name)))
        else:
            if step < 0.99:
                stored = {name: item(name, version) for name in list(stored)[1:]}  # changed during a gap
                watched._note(PODS, listed(stored))
            if chance.random() < 0.5:
                watched.catch_up()
            else:
                await asyncio.sleep(bursts.PERIOD_S + 0.001)
            assert watched["pods"] == {("", name): each["version"] for name, each in stored.items()}
    assert all(change.before < change.after for change in changes if None not in (change.before, change.after))


async def test_only_the_last_change_of_a_pod_in_a_burst_is_read() -> None:
    changes: list[informer_store.Change] = []
    watched = mirrored(changes)
    for version in range(200):
        watched._note(PODS, watch.Changed(item("busy", version)))
    await asyncio.sleep(bursts.PERIOD_S + 0.001)
    for version in (200, 201):
        watched._note(PODS, watch.Changed(item("busy", version)))
    await asyncio.sleep(bursts.PERIOD_S)
    watched._note(PODS, watch.Changed(item("busy", 202)))
    assert [change.after for change in changes] == [*range(bursts.AT_ONCE), 199, 201, 202]


@pytest.mark.parametrize("seed", range(10))
async def test_only_pods_that_hold_nothing_are_unknown_to_a_decision(seed: int) -> None:
    chance, changes, stored = random.Random(seed), list[informer_store.Change](), dict[str, dict[str, Any]]()
    watched, kind, idle, spared = mirrored(changes), replace(PODS, is_idle=pods.is_idle), set[str](), 0
    for version in range(3000):
        name, step = f"p{chance.randrange(30)}", chance.random()
        if step < 0.5:
            new, gated = name not in stored, chance.random() < 0.02
            own = chance.choice([{}, {}, {"nodeName": "a"}, {"affinity": {}}, {"schedulingGroup": {}}])
            stored[name] = item(name, version, gated)
            stored[name]["spec"] |= own
            watched._note(kind, watch.Changed(stored[name], new=new))
            idle = set() if gated else idle | {name} if new and not own else idle - {name}
        elif step < 0.95:
            if name in stored:
                watched._note(kind, watch.Deleted(stored.pop(name)))
        else:
            if step < 0.953:
                stored, idle = {name: item(name, version) for name in list(stored)[1:]}, set()
                watched._note(kind, listed(stored))
            elif step < 0.956:
                idle.clear()
                await asyncio.sleep(bursts.NEW_S + 0.001)
            watched.catch_up()
            known = {name: seen for (_, name), seen in watched["pods"].items()}
            assert known.items() <= {name: each["version"] for name, each in stored.items()}.items()
            assert stored.keys() - known.keys() <= idle
            spared += len(stored) - len(known)
    assert spared


def outcome(read, line):
    """Return what a mirror learns from a line of a watch of pods."""
    try:
        version, event = read(line)
    except (aiohttp.ClientPayloadError, errors.ApiError) as error:
        return type(error), str(error)
    if event is None:
        return version
    whole = event.whole() if isinstance(event, watch.Changed) else event.item
    return version, type(event), informer_store._key(event.item), pods.can_wait(event.item), whole


@pytest.mark.parametrize("kind", ["ADDED", "MODIFIED", "DELETED", "BOOKMARK", "ERROR"])
def test_a_skimmed_change_tells_what_a_whole_one_does(kind: str) -> None:
    chance, skim = random.Random(kind), watch._skimming(pods.Skimmed)
    notes = [None, {}, {"a": "b"}, {"muster.dev/gang-name": "g"}]
    lists = [None, [], [{"name": "x"}]]
    for _ in range(500):
        metadata = {"namespace": "n", "resourceVersion": chance.choice(["7", 7]), "annotations": chance.choice(notes)}
        spec = {"resourceClaims": chance.choice(lists), "schedulingGates": chance.choice(lists), "nodeName": "a"}
        metadata, spec = ({k: v for k, v in part.items() if chance.random() < 0.7} for part in (metadata, spec))
        pod = {"metadata": {"name": "p", **metadata}, "spec": chance.choice([spec, spec, None]), "code": 410}
        line = orjson.dumps({"type": kind, "object": pod})
        line = line[: chance.randrange(len(line))] if chance.random() < 0.1 else line
        assert outcome(skim, line) == outcome(watch._read, line)


def test_a_skimmed_change_holds_no_objects_for_fields_that_are_not_read() -> None:
    pod = {"metadata": {"name": "p", "resourceVersion": "7", "managedFields": [{}]}, "status": {"phase": "Running"}}
    _, event = watch._skimming(pods.Skimmed)(orjson.dumps({"type": "MODIFIED", "object": pod}))
    assert event.item == {"metadata": {"name": "p", "resourceVersion": "7"}}


@pytest.mark.parametrize("spec", [{}, {"nodeName": "a"}, {"affinity": {"nodeAffinity": {}}}, {"schedulingGroup": {}}])
@pytest.mark.parametrize("kind", ["ADDED", "MODIFIED"])
def test_a_skimmed_change_tells_whether_a_pod_is_new_and_idle(kind: str, spec: dict[str, Any]) -> None:
    pod = {"metadata": {"name": "p", "resourceVersion": "7"}, "spec": spec}
    _, event = watch._skimming(pods.Skimmed)(orjson.dumps({"type": kind, "object": pod}))
    assert (event.new, pods.is_idle(event.item)) == (kind == "ADDED", not spec)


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


async def filled(home: live.Cluster, name: str) -> str:
    """Have a pod without claims take all CPU of the only node; return that node."""
    [node], _ = await home.api.list("/api/v1/nodes")
    resources = {"requests": {"cpu": node["status"]["allocatable"]["cpu"]}}
    spec = {"nodeName": node["metadata"]["name"], "containers": [{"name": "m", "image": "m", "resources": resources}]}
    await home.create({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
    return str(spec["nodeName"])


async def test_a_gang_gets_no_capacity_that_one_pod_of_a_burst_has_left_and_another_has_taken(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(bursts, "AT_ONCE", 0)
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await filled(home, "first")
        await home.start()
        await home.create(live.pod("late", claim="one"))
        await asyncio.sleep(patience.BEHIND_S + 1)  # The turn that follows up its wait would find the node free.
        await home.api.delete(f"{PATH}/first", grace_s=0)
        await asyncio.sleep(bursts.PERIOD_S / 4)
        await filled(home, "second")
        await asyncio.sleep(5)
        assert pods.read((await home.pods())["late"]).gates
        await home.api.delete(f"{PATH}/second", grace_s=0)
        await home.bound("late")


async def test_the_extender_knows_of_the_capacity_that_a_pod_of_a_burst_has_left(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(bursts, "AT_ONCE", 0)
    faces: list[server.Routes] = []
    listening = server.listening
    monkeypatch.setattr(server, "listening", lambda face, *rest: faces.append(face) or listening(face, *rest))
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        node = await filled(home, "first")
        await home.start()
        template, pod = cluster_pods.left_to_kube_scheduler("p")
        await home.create(template, pod | {"spec": pod["spec"] | {"schedulerName": "away"}})
        await asyncio.sleep(5)
        pod = (await home.pods())["p"]

        async def body() -> dict[str, Any]:
            return {"type": "http.request", "body": orjson.dumps({"Pod": pod, "NodeNames": [node]})}

        async def feasible() -> list[str]:
            answer = await faces[0].filter(requests.Request({"type": "http", "headers": []}, body))
            return list(orjson.loads(answer.body)["NodeNames"])

        assert not await feasible()
        await asyncio.sleep(60)
        await home.api.delete(f"{PATH}/first", grace_s=0)
        await asyncio.sleep(bursts.PERIOD_S / 4)
        assert await feasible() == [node]
        await filled(home, "second")
        await asyncio.sleep(bursts.PERIOD_S / 4)
        asked_at = asyncio.get_running_loop().time()
        assert not await feasible()
        assert asyncio.get_running_loop().time() == asked_at, "only the first of many questions may wait"
