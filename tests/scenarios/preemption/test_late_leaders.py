"""A pod that leads its group leaves last, also if it was made after the others had started."""

import asyncio
from pathlib import Path

import pytest

from scheduler.core.model import names
from tests.scenarios.operators.batch_groups import STORAGE, VOLCANO, make, marked, serve, started
from tests.support import live, mock_clusters, scenarios
from tests.support.groups import job, running


@pytest.mark.parametrize("restart", [False, True])
@pytest.mark.parametrize(("task", "priority"), [("master", 0), ("monitor", 10)])
def test_a_late_leader_keeps_its_rank_and_leaves_last(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, task: str, priority: int, restart: bool
) -> None:
    def ranks(cluster: mock_clusters.MockCluster) -> dict[str, str]:
        notes = {pod["metadata"]["name"]: pod["metadata"]["annotations"] for pod in cluster.pods("g")}
        return {name: own[names.PLANNED_RANK] for name, own in notes.items()}

    async def play(cluster: mock_clusters.MockCluster) -> None:
        await serve(cluster, VOLCANO)
        cluster.create(STORAGE[VOLCANO], {"metadata": {"name": "g"}, "spec": {"minMember": 2}})
        for index in range(2):
            make(cluster, f"e-{index}", marked(VOLCANO, "executor"))
        await asyncio.sleep(30)
        master = live.pod("m")
        master["metadata"] |= marked(VOLCANO, task) | {"labels": {"gang": "g"}}
        master["spec"]["priority"] = priority
        cluster.create("pods", master)
        await asyncio.sleep(30)
        if restart:
            await cluster.restart()
        assert ranks(cluster) == {"e-0": "0", "e-1": "1", "m": "2"}
        await job(cluster, "urgent", priority=100)
        await asyncio.sleep(60)
        assert started(cluster) == "em" and running(cluster, "urgent")
        make(cluster, "e-2", marked(VOLCANO, "executor"))
        cluster.end("urgent")
        await asyncio.sleep(60)
        assert started(cluster) == "eem" and ranks(cluster) == {"e-0": "0", "e-2": "1", "m": "2"}

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")
