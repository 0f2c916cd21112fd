"""What a gang's record says while its last pod hangs on a node that does not answer."""

import asyncio

import pytest

from tests.support import clocks, episodes, invariants, mock_clusters

DEAD = "sim-b00-r00-n01"


@pytest.mark.parametrize("kind", ["job", "owned", "bare", "group"])
def test_a_deleted_gang_holds_and_names_only_what_its_last_pod_has(kind, tmp_path, monkeypatch):
    async def live_through():
        async with episodes.running_cluster(tmp_path, "hgx-h100=2", {}) as cluster:
            cluster.submit(mock_clusters.Gang("old", kind, 2, 8))
            await asyncio.sleep(30)
            cluster.ready(DEAD, False)
            cluster.end("old")
            cluster.submit(mock_clusters.Gang("next", "bare", 1, 8))
            await asyncio.sleep(400)
            assert cluster.pods("next")[0]["spec"]["nodeName"]
            [(phase, _, message)] = invariants.records(cluster).values()
            assert phase == "Waiting"
            assert f"still holds its devices, because node {DEAD} is unreachable" in message
            assert "successor" not in message
            cluster.delete("pods", cluster.pods("old")[0]["metadata"]["name"], 0)
            await asyncio.sleep(30)
            assert not invariants.records(cluster)

    mock_clusters.quiet_scheduler(monkeypatch)
    clocks.run(live_through(), monkeypatch)


@pytest.mark.parametrize("node", [DEAD, "sim-b00-r00-n00"])
def test_a_pod_that_hangs_is_named_only_to_gangs_that_may_use_its_node(node, tmp_path, monkeypatch):
    async def live_through():
        async with episodes.running_cluster(tmp_path, "hgx-h100=2", {}) as cluster:
            cluster.submit(mock_clusters.Gang("old", "bare", 2, 8))
            await asyncio.sleep(30)
            cluster.ready(DEAD, False)
            cluster.submit(mock_clusters.Gang("next", "bare", 2, 1, node=node))
            await asyncio.sleep(600)
            return invariants.explained(cluster)["gang-next"]

    mock_clusters.quiet_scheduler(monkeypatch)
    message = clocks.run(live_through(), monkeypatch)
    assert ("is not ready" if node == DEAD else "lacks") in message
    assert ("should have terminated" in message) == (node == DEAD)


def test_nothing_is_kept_for_lost_pods_beside_one_that_hangs(tmp_path, monkeypatch):
    async def live_through():
        async with episodes.running_cluster(tmp_path, "hgx-h100=2", {}) as cluster:
            cluster.submit(mock_clusters.Gang("old", "bare", 2, 8))
            await asyncio.sleep(30)
            cluster.ready(DEAD, False)
            for pod in cluster.pods("old"):
                cluster.delete("pods", pod["metadata"]["name"], 1)
            cluster.submit(mock_clusters.Gang("next", "bare", 1, 8))
            await asyncio.sleep(100)  # the pod is overdue, and the wait for successors is not over
            return cluster.pods("next")[0]["spec"].get("nodeName")

    mock_clusters.quiet_scheduler(monkeypatch)
    assert clocks.run(live_through(), monkeypatch)
