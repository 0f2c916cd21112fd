"""Scenarios on three nodes, in which the gang `w` waits."""

import asyncio
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support import scenarios
from tests.support.towns import Gang, Town


@pytest.fixture
def lived(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[..., None]:
    return lambda play, **given: scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3", **given)


async def submit(town: Town, *several: Gang) -> None:
    for gang in several:
        town.submit(gang)
        await asyncio.sleep(10)


def events(town: Town, reason: str) -> list[str]:
    about = (event for event in town.of("events") if event["involvedObject"]["name"] == "w-0")
    return [event["message"] for event in about if event["reason"] == reason]
