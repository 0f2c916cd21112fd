"""What a run says of later ones, and which place in the queue an evicted gang has: both take hours to show."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from tests.support import steps, towns
from tests.support.scenarios import machine, run, running
from tests.support.towns import Gang


def test_runs_that_failed_early_say_nothing_of_later_ones(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(town: towns.Town) -> None:
        for number, (word, ran_s, learned) in enumerate(
            [("fail", 10, 0), ("succeed", 180, 1), ("fail", 10, 1), ("fail", 900, 2), ("end", 60, 3)]
        ):
            name = f"run-{number}"
            town.submit(Gang(name, "bare", 1, 8))
            await asyncio.sleep(ran_s)
            assert running(town) == {name}
            steps.take(town, (word, name))
            await asyncio.sleep(10)
            steps.take(town, ("end", name))
            await asyncio.sleep(30)
            assert machine(town).runs.learned == learned, (word, ran_s)

    run(tmp_path, monkeypatch, play)


def test_an_evicted_gang_keeps_its_place_while_its_job_makes_a_pause(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The Job controller makes the next pods up to ten minutes after some have failed."""
    monkeypatch.setattr(towns, "REMAKE_S", 60.0)

    async def play(town: towns.Town) -> None:
        town.submit(Gang("first", "job", 1, 8))
        await asyncio.sleep(600)
        town.submit(Gang("second", "job", 1, 8))
        await asyncio.sleep(60)
        town.submit(Gang("urgent", "bare", 1, 8, priority=100))
        await asyncio.sleep(300)
        assert running(town) == {"urgent"}
        steps.take(town, ("end", "urgent"))
        await asyncio.sleep(60)
        assert running(town) == {"first"}

    run(tmp_path, monkeypatch, play, queue="quick", preempt="execute")


def test_nothing_is_kept_for_an_evicted_pod_that_nobody_makes_anew(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """There is room for it on the other machine, but no controller brings it there."""

    async def play(town: towns.Town) -> None:
        for number in range(4):
            town.submit(Gang(f"half-{number}", "bare", 1, 4))
        await asyncio.sleep(60)
        for node in {pod["spec"]["nodeName"]: pod for pod in town.pods()}.values():
            steps.take(town, ("end", node["metadata"]["labels"]["gang"]))
        await asyncio.sleep(60)
        town.submit(Gang("urgent", "bare", 1, 8, priority=100))
        await asyncio.sleep(30)
        town.submit(Gang("next", "bare", 1, 4))
        await asyncio.sleep(10)
        assert running(town) >= {"urgent", "next"}

    run(tmp_path, monkeypatch, play, "hgx-h100=2", preempt="execute")


def test_a_new_leader_does_not_roll_back_a_job_whose_pods_still_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its devices, its quota and its record stay its own while its controller makes the next pods."""
    monkeypatch.setattr(towns, "END_S", 40.0)

    def status(town: towns.Town, name: str) -> dict[str, Any]:
        return next(dict(item["status"]) for item in town.of(towns.RECORDS) if item["metadata"]["name"] == name)

    async def play(town: towns.Town) -> None:
        for name in ("first", "second"):
            town.submit(Gang(name, "job", 2, 8, tenant="a"))
            await asyncio.sleep(60)
        for pod in town.pods("first"):
            town.delete("pods", pod["metadata"]["name"])
        await asyncio.sleep(3)
        await town.restart()
        await asyncio.sleep(4)
        assert status(town, "job-first")["reason"] == "Running"
        assert status(town, "job-second")["reason"] == "TenantQuotaExceeded"
        await asyncio.sleep(20)
        assert status(town, "job-first")["reason"] == "DevicesInUse"
        await asyncio.sleep(60)
        assert running(town) == {"first"} and status(town, "job-first")["reason"] == "Running"

    run(tmp_path, monkeypatch, play, "hgx-h100=2", quotas=True)
