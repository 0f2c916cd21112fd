"""Preemption among pods without a controller."""

import asyncio
from pathlib import Path

import pytest

from scheduler.common.apiserver import client, errors
from tests.support import live, mock_clusters, scenarios
from tests.support.scenarios import running_names


def make(
    cluster: mock_clusters.MockCluster, name: str, gpus: int, priority: int, finalizers: tuple[str, ...] = ()
) -> None:
    pod = live.pod(name, claim=f"gpus-{gpus}")
    pod["metadata"] |= {"labels": {"gang": name}, "finalizers": list(finalizers)}
    pod["spec"]["priority"] = priority
    cluster.create("pods", pod)


def test_nothing_is_kept_for_a_victim_that_a_finalizer_keeps(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        make(cluster, "victim", 4, 1, ("example.com/hold",))
        await asyncio.sleep(10)
        make(cluster, "big", 8, 100)
        await asyncio.sleep(3)
        cluster.patch("pods", "victim", {"status": {"phase": "Failed"}}, "status")
        await asyncio.sleep(10)
        assert running_names(cluster) == ["big"]
        cluster.delete("pods", "big", 0)
        await asyncio.sleep(5)
        make(cluster, "next", 8, 1)
        await asyncio.sleep(10)
        assert running_names(cluster) == ["next"]

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.parametrize("owner", ["", "ReplicaSet"])
def test_a_victim_that_will_not_come_back_keeps_no_node_while_it_ends(tmp_path, monkeypatch, owner) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        make(cluster, "victim", 8, 1, ("example.com/hold",))
        reference = cluster.controller("apps/v1", owner, "web")
        cluster.patch("pods", "victim", {"metadata": {"ownerReferences": [reference] if owner else []}})
        make(cluster, "equal", 8, 100)
        await asyncio.sleep(10)
        make(cluster, "big", 8, 100)
        await asyncio.sleep(3)
        make(cluster, "next", 8, 1)
        cluster.delete("pods", "equal", 0)
        await asyncio.sleep(5)
        assert "next" in running_names(cluster)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


@pytest.mark.parametrize(("grace_s", "asks_at"), [(90, 110), (600, 50)])
def test_no_node_is_asked_for_that_would_come_after_the_victim_has_ended(
    tmp_path, monkeypatch, grace_s, asks_at
) -> None:
    def asks(cluster: mock_clusters.MockCluster) -> bool:
        return any(
            each.get("reason") == "Unschedulable" for each in cluster.pods("big")[0]["status"].get("conditions", ())
        )

    async def play(cluster: mock_clusters.MockCluster) -> None:
        victim = live.pod("victim")
        victim["metadata"]["labels"] = {"gang": "victim"}
        victim["spec"]["terminationGracePeriodSeconds"] = grace_s
        cluster.create("pods", victim)
        await asyncio.sleep(10)
        make(cluster, "big", 8, 100)
        await asyncio.sleep(asks_at - 15)
        assert not asks(cluster)
        await asyncio.sleep(15)
        assert asks(cluster)

    monkeypatch.setattr(mock_clusters, "END_S", 3600.0)
    scenarios.run(tmp_path, monkeypatch, play)


@pytest.fixture
def refuses(monkeypatch):
    """While this list is not empty, a policy refuses to delete the pod `victim`."""
    refuses, request = [True], client.Client.request

    async def guarded(api, method, path, *more, **named):
        if refuses and (method == "DELETE" or path.endswith("/eviction")) and "/pods/victim" in path:
            raise errors.ApiError(403, "Forbidden", "a policy says no")
        return await request(api, method, path, *more, **named)

    monkeypatch.setattr(client.Client, "request", guarded)
    return refuses


def test_a_victim_stays_beside_a_waiting_gang_that_would_not_fit_without_it(tmp_path, monkeypatch, refuses):
    async def play(cluster: mock_clusters.MockCluster) -> None:
        make(cluster, "victim", 8, 1)
        make(cluster, "top", 8, 200)
        await asyncio.sleep(10)
        for rank in range(2):
            wide = live.pod(f"wide-{rank}", "wide", 2)
            wide["metadata"]["labels"], wide["spec"]["priority"] = {"gang": "wide"}, 1
            cluster.create("pods", wide)
        make(cluster, "big", 8, 100)
        await asyncio.sleep(40)
        cluster.delete("pods", "big", 0)
        await asyncio.sleep(460)
        refuses.clear()
        await asyncio.sleep(120)
        assert running_names(cluster) == ["top", "victim"]

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


@pytest.mark.parametrize("needed", [False, True])
def test_a_victim_that_can_not_be_deleted_is_named_and_stays_once_nobody_needs_its_gpus(
    tmp_path, monkeypatch, refuses, needed
):
    async def play(cluster: mock_clusters.MockCluster) -> None:
        make(cluster, "victim", 8, 1)
        make(cluster, "equal", 8, 100)
        await asyncio.sleep(10)
        make(cluster, "big", 8, 100)
        await asyncio.sleep(45)
        said = {
            event["involvedObject"]["name"] for event in cluster.of("events") if "a policy says no" in event["message"]
        }
        assert said == {"victim", "big"}
        if not needed:
            cluster.delete("pods", "equal", 0)
        await asyncio.sleep(360)  # longer than a plan waits for its devices
        refuses.clear()
        await asyncio.sleep(60)
        assert running_names(cluster) == (["big", "equal"] if needed else ["big", "victim"])
        make(cluster, "next", 8, 100)
        await asyncio.sleep(60)
        assert "victim" not in running_names(cluster) and ("next" in running_names(cluster)) != needed

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")
