"""A pod without devices leaves with its gang, so what protects that pod protects the gang."""

import asyncio

import pytest

from scheduler.common.apiserver import paths
from tests.support import disruption_budgets, mock_clusters
from tests.support.scenarios import count_running, run_preempting

MARKS = [
    {"labels": {"app": "head"}},
    {"annotations": {"karpenter.sh/do-not-disrupt": "true"}},
    {"annotations": {"muster.dev/preemptible": "false"}},
    {"annotations": {"volcano.sh/preemptable": "false"}},
    {"labels": {"kai.scheduler/preemptibility": "non-preemptible"}},
]


def _mark_driver(cluster, mark):
    [driver] = (pod for pod in cluster.pods() if "driver" in pod["metadata"]["labels"])
    cluster.patch("pods", driver["metadata"]["name"], {"metadata": mark})


@pytest.mark.parametrize("mark", MARKS)
def test_another_gang_leaves(mark, tmp_path, monkeypatch):
    async def play(cluster):
        create = cluster.home.api.create
        await create(paths.of("apiextensions.k8s.io/v1", "customresourcedefinitions"), disruption_budgets.DEFINITION)
        await create(paths.of("policy/v1", "poddisruptionbudgets", "default"), disruption_budgets.budget("head", 0))
        await cluster.restart()
        cluster.submit(mock_clusters.Gang("older", "bare", 1, 8))
        await asyncio.sleep(10)
        cluster.submit(mock_clusters.Gang("led", "bare", 1, 8, driver=True))
        _mark_driver(cluster, mark)
        await asyncio.sleep(10)
        cluster.submit(mock_clusters.Gang("high", "bare", 1, 8, 100))
        await asyncio.sleep(10)
        assert [count_running(cluster, gang) for gang in ("older", "led", "high")] == [0, 2, 1]

    run_preempting(tmp_path, monkeypatch, 2, play)


def test_with_volcanos_mark_the_gang_still_shrinks(tmp_path, monkeypatch):
    async def play(cluster):
        cluster.submit(mock_clusters.Gang("led", "bare", 3, 8, least=2, driver=True))
        _mark_driver(cluster, {"annotations": {"volcano.sh/preemptable": "false"}})
        await asyncio.sleep(10)
        cluster.submit(mock_clusters.Gang("high", "bare", 1, 8, 100))
        await asyncio.sleep(10)
        assert [count_running(cluster, gang) for gang in ("led", "high")] == [3, 1]

    run_preempting(tmp_path, monkeypatch, 3, play)
