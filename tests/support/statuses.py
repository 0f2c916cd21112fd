"""What the scheduler of a `live.Cluster` reports: statuses, Events and free GPUs."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import paths
from scheduler.controller.lifecycle import patience
from tests.support import live


@pytest.fixture
async def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[live.Cluster]:
    monkeypatch.setattr(patience, "REPORT_S", 0.2)
    async with live.cluster(tmp_path) as cluster:
        yield cluster


def status(home: live.Cluster, gang: str, text: str, whole: bool = False) -> Any:
    """Return a question for `until`: the status of a gang once reason and message have some words, or only these."""

    async def ask() -> Any:
        placement = await home.placement(gang) or {}
        status = placement.get("status") or {}
        message = status.get("message", "")
        return status if (message == text if whole else text in f"{status.get('reason')}: {message}") else None

    return ask


def free_gpus(home: live.Cluster) -> int:
    assert home.scheduler and home.scheduler.loop
    home.scheduler.loop.machine.check_invariants()
    return home.scheduler.loop.machine.snapshot.free_gpu_count


async def event_counts(home: live.Cluster, pod: str) -> dict[str, int]:
    """Return the words of the Events of a pod, with how often each was told."""
    events, _ = await home.api.list(paths.of("events.k8s.io/v1", "events", "default"))
    mine = [event for event in events if event["regarding"]["name"] == pod]
    return {f"{result['reason']}: {result['note']}": (result.get("series") or {}).get("count", 1) for result in mine}


async def refused(home: live.Cluster, pod: str, begin: str) -> None:
    """Wait for an Event that begins with some words; another one may say first that the claim was not seen yet."""

    async def ask() -> bool:
        return any(text.startswith(begin) for text in await event_counts(home, pod))

    await home.until(ask)


async def notes(home: live.Cluster, pod: str) -> list[str]:
    events, _ = await home.api.list(paths.of("events.k8s.io/v1", "events", "default"))
    return [f"{event['reason']}: {event['note']}" for event in events if event["regarding"]["name"] == pod]


async def events_with_reason(home: live.Cluster, word: str, kind: str = "") -> list[dict[str, Any]]:
    items, _ = await home.api.list("/apis/events.k8s.io/v1/namespaces/default/events")
    return [event for event in items if event["reason"] == word and kind in ("", event["regarding"]["kind"])]


async def true(value: bool) -> bool:
    return value
