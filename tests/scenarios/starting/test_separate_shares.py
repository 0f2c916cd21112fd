"""The pods of a gang have shares of one GPU, unless it wishes otherwise and there are enough GPUs."""

import asyncio

import pytest

from scheduler.core.model import names
from tests.support import live, mock_clusters, scenarios


@pytest.mark.parametrize(
    ("wish", "shape", "gpus", "words"),
    [
        ("false", (2, 1), 1, f'({names.SEPARATE_GPUS}: "true" separates them)'),
        ("true", (2, 1), 2, ""),
        ("true", (2, 8), 16, ""),
        ("true", (4, 8), 16, "although it prefers separate GPUs"),
    ],
)
def test_shares_of_one_gang(tmp_path, monkeypatch, wish, shape, gpus, words):
    size, count = shape

    async def play(cluster):
        await cluster.home.create(live.template("half", count, capacity={"requests": {"milli": "500"}}))
        for rank in range(size):
            cluster.create("pods", live.pod(f"w-{rank}", "g", size, "half", separate_gpus=wish))
        await asyncio.sleep(60)
        rows = [
            row
            for claim in cluster.of(mock_clusters.CLAIMS)
            for row in claim["status"]["allocation"]["devices"]["results"]
        ]
        assert len({(row["pool"], row["device"]) for row in rows}) == gpus
        assert {row["consumedCapacity"]["milli"] for row in rows} == {"500"}
        assert cluster.home.scheduler.loop.machine.snapshot.gpu_free.sum() == 16_000 - 500 * size * count
        said = next(event["message"] for event in cluster.of("events") if event["reason"] == "GangPlanned")
        assert said.endswith(words) and ("share a GPU" in said) == bool(words)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_a_gang_that_evicts_gets_separate_gpus_too(tmp_path, monkeypatch):
    async def play(cluster):
        await cluster.home.create(live.template("part", 1, capacity={"requests": {"milli": "250"}}))
        cluster.submit(mock_clusters.Gang("low", "job", 1, 8))
        await asyncio.sleep(20)
        for rank in range(3):
            pod = live.pod(f"w-{rank}", "g", 3, "part", separate_gpus="true")
            pod["metadata"]["labels"], pod["spec"]["priority"] = {"gang": "g"}, 10
            cluster.create("pods", pod)
        await asyncio.sleep(60)
        assert len({pod["metadata"]["annotations"][names.PLANNED_DEVICES] for pod in cluster.pods("g")}) == 3

    scenarios.run(tmp_path, monkeypatch, play)
