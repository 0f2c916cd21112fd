"""Preemption among pods without a controller."""

import asyncio
from pathlib import Path

import pytest

from tests.kube import live
from tests.kube.days import test_later_runs, towns, truths


def make(town: towns.Town, name: str, gpus: int, priority: int, finalizers: tuple[str, ...] = ()) -> None:
    pod = live.pod(name, claim=f"gpus-{gpus}")
    pod["metadata"] |= {"labels": {"gang": name}, "finalizers": list(finalizers)}
    pod["spec"]["priority"] = priority
    town.create("pods", pod)


def running(town: towns.Town) -> list[str]:
    return sorted(pod["metadata"]["name"] for pod in town.pods() if truths.alive(pod) and pod["spec"].get("nodeName"))


def test_nothing_is_kept_for_a_victim_that_a_finalizer_keeps(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(town: towns.Town) -> None:
        make(town, "victim", 4, 1, ("example.com/hold",))
        await asyncio.sleep(10)
        make(town, "big", 8, 100)
        await asyncio.sleep(3)
        town.patch("pods", "victim", {"status": {"phase": "Failed"}}, "status")
        await asyncio.sleep(10)
        assert running(town) == ["big"]
        town.delete("pods", "big", 0)
        await asyncio.sleep(5)
        make(town, "next", 8, 1)
        await asyncio.sleep(10)
        assert running(town) == ["next"]

    test_later_runs.live(tmp_path, monkeypatch, play, preempt="execute")
