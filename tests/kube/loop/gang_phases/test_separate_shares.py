"""The pods of a gang have shares of one GPU, unless it wishes otherwise and there are enough GPUs."""

import asyncio

import pytest

from scheduler.model import names
from tests.kube import live
from tests.kube.days import test_later_runs, towns


@pytest.mark.parametrize(
    ("wish", "shape", "gpus", "words"),
    [
        ("false", (2, 1), 1, f'({names.SEPARATE_GPUS}: "true" parts them)'),
        ("true", (2, 1), 2, ""),
        ("true", (2, 8), 16, ""),
        ("true", (4, 8), 16, "for lack of others"),
    ],
)
def test_shares_of_one_gang(tmp_path, monkeypatch, wish, shape, gpus, words):
    size, count = shape

    async def play(town):
        await town.home.create(live.template("half", count, capacity={"requests": {"milli": "500"}}))
        for rank in range(size):
            town.create("pods", live.pod(f"w-{rank}", "g", size, "half", separate_gpus=wish))
        await asyncio.sleep(60)
        rows = [row for claim in town.of(towns.CLAIMS) for row in claim["status"]["allocation"]["devices"]["results"]]
        assert len({(row["pool"], row["device"]) for row in rows}) == gpus
        assert {row["consumedCapacity"]["milli"] for row in rows} == {"500"}
        assert town.home.scheduler.loop.machine.snapshot.gpu_free.sum() == 16_000 - 500 * size * count
        said = next(event["message"] for event in town.of("events") if event["reason"] == "GangPlanned")
        assert said.endswith(words) and ("shares of one GPU" in said) == bool(words)

    test_later_runs.live(tmp_path, monkeypatch, play, "hgx-h100=2")
