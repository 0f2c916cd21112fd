"""Where several constraints together shut a gang out of all nodes, its explanation names each of them.

Each constraint closes some of the nodes, and none closes all. So the gang would start without any one of them.
"""

import asyncio
import itertools
import random
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from scheduler.common.apiserver import client, paths
from scheduler.core.model import levels
from scheduler.endpoints.explain import explain_gangs, history
from tests.support import clocks, live
from tests.support.affinities import REQUIRED
from tests.support.cluster_nodes import Item, change_all, nodes
from tests.support.statuses import notes
from tests.support.volumes import volume

type Closer = Callable[[live.Cluster, list[str], list[str]], Awaitable[Item]]
"""Closes the first nodes and leaves the second open; returns what the spec of a pod has to say for that."""


async def _run(home: live.Cluster, names: list[str], app: str, container: Item | None = None) -> None:
    for name in names:
        pod = live.pod(f"{app}-{name}", gated=False)
        del pod["spec"]["resourceClaims"]
        pod["metadata"]["labels"], pod["spec"]["nodeName"] = {app: "yes"}, name
        pod["spec"]["containers"][0] |= container or {}
        await home.create(pod)


def _term(app: str) -> Item:
    return {"topologyKey": levels.HOSTNAME, "labelSelector": {"matchLabels": {app: "yes"}}}


async def selector(home: live.Cluster, closed: list[str], others: list[str]) -> Item:
    await change_all(home, others, {"metadata": {"labels": {"pool": "mine"}}})
    return {"nodeSelector": {"pool": "mine"}}


async def taint(home: live.Cluster, closed: list[str], others: list[str]) -> Item:
    return await change_all(home, closed, {"spec": {"taints": [{"key": "theirs", "effect": "NoSchedule"}]}})


async def cordon(home: live.Cluster, closed: list[str], others: list[str]) -> Item:
    return await change_all(home, closed, {"spec": {"unschedulable": True}})


async def repulsion(home: live.Cluster, closed: list[str], others: list[str]) -> Item:
    await _run(home, closed, "foe")
    return {"affinity": {"podAntiAffinity": {REQUIRED: [_term("foe")]}}}


async def attraction(home: live.Cluster, closed: list[str], others: list[str]) -> Item:
    await _run(home, others, "friend")
    return {"affinity": {"podAffinity": {REQUIRED: [_term("friend")]}}}


async def spread(home: live.Cluster, closed: list[str], others: list[str]) -> Item:
    for app in ("like", "alike"):
        await _run(home, closed, app)
    for name in closed:
        labels = {"metadata": {"labels": {"like": "yes"}}}
        await home.api.patch(paths.of("v1", "pods", "default", f"alike-{name}"), labels, client.MERGE)
    rule = {"maxSkew": 2, "whenUnsatisfiable": "DoNotSchedule", "nodeAffinityPolicy": "Ignore"}
    return {"topologySpreadConstraints": [_term("like") | rule]}


async def port(home: live.Cluster, closed: list[str], others: list[str]) -> Item:
    ports = {"ports": [{"containerPort": 80, "hostPort": 8080}]}
    await _run(home, closed, "server", ports)
    return {"container": ports}


async def cpu(home: live.Cluster, closed: list[str], others: list[str]) -> Item:
    await _run(home, closed, "busy", {"resources": {"requests": {"cpu": "200"}}})
    return {"container": {"resources": {"requests": {"cpu": "50"}}}}


async def gpus(home: live.Cluster, closed: list[str], others: list[str]) -> Item:
    await home.manage()
    for name in closed:
        pod = live.pod(f"holder-{name}", gated=False)
        pod["spec"]["nodeName"] = name
        await home.create(pod)
    return {}


WORDS: dict[Closer, str] = {
    gpus: "GPU",
    selector: "pool=mine",
    taint: "theirs",
    cordon: "cordoned",
    volume: "volume",
    repulsion: "podAntiAffinity",
    attraction: "podAffinity",
    spread: "spread",
    port: "8080",
    cpu: "CPU",
}
PAIRS = list(itertools.combinations(WORDS, 2))


def _cases() -> Iterator[Any]:
    """Yield each pair for a lone pod or for a gang; one with a spread for both, since a gang has other words for it."""
    for seed, pair in enumerate(PAIRS):
        sizes = (1,) if port in pair else (1, 2) if spread in pair else (1 + seed % 2,)
        for size in sizes:
            yield pytest.param(pair, size, seed, id=f"{pair[0].__name__}-{pair[1].__name__}-{size}")


@pytest.mark.parametrize(("pair", "size", "seed"), list(_cases()))
@clocks.virtual
async def test_a_reason_names_each_constraint_without_which_the_gang_would_start(
    pair: tuple[Closer, Closer], size: int, seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    dice = random.Random(seed)
    async with live.cluster(tmp_path, "hgx-h100=3") as home:
        await home.start()
        names, cut = dice.sample(await nodes(home), 3), dice.choice((1, 2))
        pods = [live.pod(f"w-{rank}", "g" if size > 1 else "", size, claim="one") for rank in range(size)]
        for closer, sides in zip(pair, ((names[:cut], names[cut:]), (names[cut:], names[:cut])), strict=True):
            asked = await closer(home, *sides)
            await asyncio.sleep(1)
            for pod in pods:
                pod["metadata"]["labels"] = {"like": "yes"}
                pod["spec"]["containers"][0] |= asked.get("container", {})
                for key in asked.keys() - {"container"}:
                    pod["spec"][key] = pod["spec"].get(key, {}) | asked[key] if key == "affinity" else asked[key]
        await home.create(*pods)
        await asyncio.sleep(5)
        said = (await notes(home, "w-0"))[-1]
        assert "w-0" not in await home.claims(), said
        explainer = explain_gangs.Explain(home.scheduler.loop, "test", history.History(), mock.Mock())
        answer = explainer.gang("default", "gang", "g" if size > 1 else "w-0")()
        words = " ".join((said, *answer.gang.further_causes, answer.refusal.text if answer.refusal else ""))
        assert [WORDS[each] for each in pair if WORDS[each] not in words] == [], said
