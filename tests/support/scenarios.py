"""Runs a scenario on a `towns.Town` in virtual time, and reads what came of it."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from tests.support import clocks, days, live, towns, truths
from tests.support.cluster_nodes import ZONE
from tests.support.towns import Gang


def make_owned_pod(town: towns.Town, name: str, size: int, gpus: int, spec: dict[str, Any], **notes: str) -> None:
    """Make a pod of the gang web, or of the one that stands before a hyphen in its name."""
    gang = name.rpartition("-")[0] or "web"
    pod = live.pod(name, gang, size, f"gpus-{gpus}", **notes)
    made = town.store.get("configmaps", "default", gang) or town.create("configmaps", {"metadata": {"name": gang}})
    owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": gang, "uid": made["metadata"]["uid"], "controller": True}
    pod["metadata"] |= {"labels": {"gang": gang}, "ownerReferences": [owner]}
    pod["spec"] |= spec
    town.create("pods", pod)


def running_pods(town: towns.Town) -> set[str]:
    return {pod["metadata"]["name"] for pod in town.pods() if truths.alive(pod) and pod["spec"].get("nodeName")}


async def in_racks_of_two(town: towns.Town) -> None:
    for number, name in enumerate(sorted(node["metadata"]["name"] for node in town.of("nodes"))):
        town.patch("nodes", name, {"metadata": {"labels": {"muster.dev/rack": f"r{number // 2}"}}})
    await asyncio.sleep(5)


def count_running(town, gang):
    return sum(truths.alive(pod) and bool(pod["spec"].get("nodeName")) for pod in town.pods(gang))


def delay_deletion(town, gang, held=True):
    for pod in town.pods(gang):
        town.patch("pods", pod["metadata"]["name"], {"metadata": {"finalizers": [towns.SLOW] if held else None}})


def run_preempting(folder, monkeypatch, nodes, play):
    async def live_through():
        async with days.lived_in(folder, f"hgx-h100={nodes}", {"preempt": "execute"}) as town:
            await play(town)

    towns.quiet_scheduler(monkeypatch)
    clocks.run(live_through(), monkeypatch)


def running_names(town: towns.Town) -> list[str]:
    return sorted(pod["metadata"]["name"] for pod in town.pods() if truths.alive(pod) and pod["spec"].get("nodeName"))


async def zones(town: towns.Town, values: str, busy: int = 0) -> list[str]:
    """Put each node into a zone, and fill the last ones with a gang each that bears the node's name."""
    names = sorted(node["metadata"]["name"] for node in town.of("nodes"))
    for name, value in zip(names, values, strict=True):
        town.patch("nodes", name, {"metadata": {"labels": {ZONE: value}}})
    for name in names[len(names) - busy :]:
        town.submit(Gang(name, "bare", 1, 8, node=name))
    await asyncio.sleep(5)
    return names


def node_of(town: towns.Town, name: str) -> str:
    return town.store.get("pods", "default", name)["spec"].get("nodeName", "")


def nodes(town: towns.Town) -> list[str]:
    return sorted(node["metadata"]["name"] for node in town.of("nodes"))


def last_event(town: towns.Town, name: str, reason: str = "GangWaiting") -> str:
    """Return the last Event of a kind about an object, "" for none."""
    about = (event for event in town.of("events") if event["involvedObject"]["name"] == name)
    return str(["", *(event["message"] for event in about if event["reason"] == reason)][-1])


def run(
    folder: Path,
    monkeypatch: pytest.MonkeyPatch,
    play: Callable[[towns.Town], Awaitable[None]],
    fleet: str = "hgx-h100=1",
    **given: Any,
) -> None:
    """Have something happen on a cluster."""

    async def lived() -> None:
        async with days.lived_in(folder, fleet, given) as town:
            await play(town)

    towns.quiet_scheduler(monkeypatch)
    clocks.run(lived(), monkeypatch)


def machine(town: towns.Town) -> Any:
    scheduler = town.home.scheduler
    assert scheduler is not None and scheduler.loop is not None
    return scheduler.loop.machine


def running(town: towns.Town) -> set[str]:
    """Return the gangs that have nodes."""
    return {pod["metadata"]["labels"]["gang"] for pod in town.pods() if pod["spec"].get("nodeName")}


def message(town: towns.Town, name: str) -> str:
    return next(str(item["status"]["message"]) for item in town.of(towns.RECORDS) if item["metadata"]["name"] == name)


def nodes_of(town: towns.Town, gang: str) -> list[str]:
    return [pod["spec"].get("nodeName", "") for pod in town.pods(gang) if truths.alive(pod)]
