"""Scenarios on three nodes, in which the gang `w` waits."""

import asyncio
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support import scenarios
from tests.support.mock_clusters import Gang, MockCluster


@pytest.fixture
def lived(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[..., None]:
    return lambda play, **given: scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3", **given)


async def submit(cluster: MockCluster, *several: Gang) -> None:
    for gang in several:
        cluster.submit(gang)
        await asyncio.sleep(10)


def events(cluster: MockCluster, reason: str) -> list[str]:
    about = (event for event in cluster.of("events") if event["involvedObject"]["name"] == "w-0")
    return [event["message"] for event in about if event["reason"] == reason]
