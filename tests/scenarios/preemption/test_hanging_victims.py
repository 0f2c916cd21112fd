"""Pods that are being deleted count before anybody else is evicted. One that never ends is not waited for for ever."""

import asyncio
import math

import pytest

from scheduler.controller.writer import evictors
from tests.support import clocks, episodes, invariants, mock_clusters, steps
from tests.support.scenarios import count_running, delay_deletion, run_preempting


async def _contest(cluster):
    """Have an elastic gang grow in the place of a pod that hangs; of its gang only the other pod can leave."""
    cluster.submit(mock_clusters.Gang("job", "job", 1, 8, 100))
    cluster.submit(mock_clusters.Gang("hangs", "bare", 2, 8, 0, least=1))
    await asyncio.sleep(30)
    steps.take(cluster, ("linger", "hangs", 1))
    cluster.submit(mock_clusters.Gang("grows", "owned", 2, 8, 300, least=1))
    await asyncio.sleep(800)


def _bound(cluster, gang):
    return sum(bool(pod["spec"].get("nodeName")) for pod in cluster.pods(gang))


def test_a_gang_that_grows_evicts_another_pod(tmp_path, monkeypatch):
    async def live_through():
        async with episodes.running_cluster(tmp_path, "hgx-h100=4", {}) as cluster:
            await _contest(cluster)
            return (_bound(cluster, "grows"), _bound(cluster, "job")), invariants.records(cluster)["gang-hangs"]

    mock_clusters.quiet_scheduler(monkeypatch)
    bound, (_, reason, message) = clocks.run(live_through(), monkeypatch)
    assert bound == (2, 1)
    assert reason == "Incomplete"
    assert "should have terminated" in message


def test_others_leave_only_for_what_pods_that_end_do_not_free(tmp_path, monkeypatch):
    async def play(cluster):
        cluster.submit(mock_clusters.Gang("done", "bare", 1, 8, 0))
        cluster.submit(mock_clusters.Gang("low", "bare", 3, 8, 0, least=1))
        await asyncio.sleep(10)
        delay_deletion(cluster, "done")
        cluster.end("done")
        await asyncio.sleep(5)
        cluster.submit(mock_clusters.Gang("high", "job", 2, 8, 100))
        await asyncio.sleep(10)
        delay_deletion(cluster, "done", False)
        await asyncio.sleep(10)
        assert (count_running(cluster, "low"), count_running(cluster, "high")) == (2, 2)

    run_preempting(tmp_path, monkeypatch, 4, play)


@pytest.mark.parametrize(("priority", "ends"), [(50, True), (200, True), (200, False)])
def test_nobody_leaves_in_the_place_of_pods_that_their_operator_deletes(priority, ends, tmp_path, monkeypatch):
    async def play(cluster):
        cluster.submit(mock_clusters.Gang("done", "owned", 2, 8, priority))
        cluster.submit(mock_clusters.Gang("low", "bare", 2, 8, 0))
        await asyncio.sleep(10)
        delay_deletion(cluster, "done")
        del cluster.gangs["done"]
        for pod in cluster.pods("done"):
            cluster.delete("pods", pod["metadata"]["name"])
        await asyncio.sleep(2)
        cluster.submit(mock_clusters.Gang("high", "job", 2, 8, 100))
        await asyncio.sleep(20)
        assert count_running(cluster, "low") == 2
        delay_deletion(cluster, "done", not ends)
        await asyncio.sleep(10 if ends else 200)
        assert (count_running(cluster, "low"), count_running(cluster, "high")) == (2 if ends else 0, 2)

    run_preempting(tmp_path, monkeypatch, 4, play)


@pytest.mark.parametrize("restarts", [False, True])
def test_a_gang_whose_pods_hang_on_two_nodes_is_not_shrunk_again(restarts, tmp_path, monkeypatch):
    async def play(cluster):
        cluster.submit(mock_clusters.Gang("low", "bare", 5, 8, 0, least=1))
        await asyncio.sleep(10)
        delay_deletion(cluster, "low")
        cluster.submit(mock_clusters.Gang("high", "job", 2, 8, 100))
        await asyncio.sleep(200)
        if restarts:
            await cluster.restart()
        await asyncio.sleep(100)
        assert count_running(cluster, "low") == 3
        assert "should have terminated" in invariants.records(cluster)["job-high"][2]
        delay_deletion(cluster, "low", False)
        await asyncio.sleep(10)
        assert (count_running(cluster, "low"), count_running(cluster, "high")) == (3, 2)

    run_preempting(tmp_path, monkeypatch, 5, play)


@pytest.mark.parametrize("then", ["ends", "restart", "room appears", "node fails", "never ends"])
def test_one_victim_that_hangs_causes_no_second_eviction(then, tmp_path, monkeypatch):
    async def play(cluster):
        cluster.submit(mock_clusters.Gang("low", "bare", 4, 8, 0, least=1))
        cluster.submit(mock_clusters.Gang("other", "bare", 1, 8, 200))
        await asyncio.sleep(10)
        cluster.submit(mock_clusters.Gang("high", "job", 2, 8, 100))
        await asyncio.sleep(1)
        victim = next(pod for pod in cluster.pods("low") if not invariants.alive(pod))
        name = victim["metadata"]["name"]
        cluster._ended_at[victim["metadata"]["uid"]] = math.inf
        await asyncio.sleep(150)
        if then == "restart":
            await cluster.restart()
        await asyncio.sleep(50)
        said = invariants.records(cluster)["job-high"][2]
        assert count_running(cluster, "low") == 2
        assert f"{name} should have terminated" in said and "no other pod will be preempted in its place before" in said
        if then == "room appears":
            cluster.end("other")
        elif then == "node fails":
            cluster.ready(victim["spec"]["nodeName"], False)
        elif then != "never ends":
            cluster.delete("pods", name, 0)
        await asyncio.sleep(450 if then == "never ends" else 20)
        assert count_running(cluster, "high") == 2
        assert count_running(cluster, "low") == (1 if then in ("node fails", "never ends") else 2)

    run_preempting(tmp_path, monkeypatch, 5, play)


@pytest.mark.parametrize("other", [False, True])
def test_nobody_waits_for_ever_behind_a_gang_whose_pods_hang(other, tmp_path, monkeypatch):
    """Another gang leaves as soon as for one pod that hangs. Where there is none, the next pods are tried later."""

    async def play(cluster):
        cluster.submit(mock_clusters.Gang("low", "bare", 5, 8, 0, least=1))
        cluster.submit(mock_clusters.Gang("other", "bare", 2, 8, 50 if other else 200))
        await asyncio.sleep(10)
        cluster.submit(mock_clusters.Gang("high", "job", 2, 8, 100))
        await asyncio.sleep(1)
        for pod in [pod for pod in cluster.pods("low") if not invariants.alive(pod)]:
            cluster._ended_at[pod["metadata"]["uid"]] = math.inf
        await asyncio.sleep(650 if other else 1250)
        assert [count_running(cluster, gang) for gang in ("low", "other", "high")] == (
            [3, 0, 2] if other else [1, 2, 2]
        )

    run_preempting(tmp_path, monkeypatch, 7, play)


@pytest.mark.parametrize("kind", ["bare", "job"])
def test_a_new_leader_counts_pods_that_a_gang_has_given_up_as_leaving(kind, tmp_path, monkeypatch):
    async def play(cluster):
        cluster.submit(mock_clusters.Gang("low", kind, 4, 8, 0, least=1))
        await asyncio.sleep(10)
        before = {pod["metadata"]["uid"] for pod in cluster.pods("low")}
        cluster.submit(mock_clusters.Gang("high", "job", 2, 8, 100))
        await asyncio.sleep(3)
        await cluster.restart()
        await asyncio.sleep(60)
        assert len(before & {pod["metadata"]["uid"] for pod in cluster.pods("low") if invariants.alive(pod)}) == 2
        assert count_running(cluster, "high") == 2

    monkeypatch.setattr(mock_clusters, "END_S", 28.0)
    run_preempting(tmp_path, monkeypatch, 4, play)


@pytest.mark.parametrize("elastic", [False, True])
def test_a_victim_counts_as_leaving_before_the_api_shows_it(elastic, tmp_path, monkeypatch):
    mark = evictors.Evictor._set_eviction_condition

    async def slowly(*arguments):
        await asyncio.sleep(8)
        await mark(*arguments)

    async def play(cluster):
        low = [mock_clusters.Gang(f"low{index}", "bare", 1, 8, 0) for index in range(3)]
        low = [mock_clusters.Gang("low", "bare", 3, 8, 0, least=1)] if elastic else low
        for gang in low:
            cluster.submit(gang)
        await asyncio.sleep(10)
        for index in range(3):
            cluster.submit(mock_clusters.Gang(f"high{index}", "bare", 1, 1, 100))
            await asyncio.sleep(2)
        await asyncio.sleep(60)
        assert sum(count_running(cluster, gang.name) for gang in low) == 2
        assert all(count_running(cluster, f"high{index}") for index in range(3))

    monkeypatch.setattr(evictors.Evictor, "_set_eviction_condition", slowly)
    run_preempting(tmp_path, monkeypatch, 3, play)


@pytest.mark.parametrize(("size", "least"), [(1, 0), (2, 0), (2, 1)])
def test_a_gang_that_waits_long_for_its_victim_asks_for_nodes(size, least, tmp_path, monkeypatch):
    def shown(cluster):
        conditions = (each for pod in cluster.pods("high") for each in pod["status"].get("conditions") or ())
        return [each["message"] for each in conditions if each.get("reason") == "Unschedulable"]

    async def play(cluster):
        cluster.submit(mock_clusters.Gang("low", "bare", 1, 8, 0))
        await asyncio.sleep(10)
        delay_deletion(cluster, "low")
        cluster.submit(mock_clusters.Gang("high", "job", size, 8, 100, least=least))
        await asyncio.sleep(32)
        assert not shown(cluster), "a victim with the usual grace period costs no node"
        await asyncio.sleep(20)
        assert len(shown(cluster)) == size - _bound(cluster, "high") > 0
        assert all("low" in text for text in shown(cluster))
        delay_deletion(cluster, "low", False)
        await asyncio.sleep(10)
        assert count_running(cluster, "high") == size

    run_preempting(tmp_path, monkeypatch, size, play)


def test_a_successor_goes_farther_away_if_its_predecessor_takes_long(tmp_path, monkeypatch):
    async def play(cluster):
        cluster.submit(mock_clusters.Gang("job", "job", 2, 4))
        await asyncio.sleep(5)
        cluster.delete("pods", "job-0", 3600)
        await asyncio.sleep(100)
        assert count_running(cluster, "job") == 1
        await asyncio.sleep(40)
        assert (count_running(cluster, "job"), cluster.made["job"]) == (2, 3)

    monkeypatch.setattr(mock_clusters, "END_S", 3600.0)
    run_preempting(tmp_path, monkeypatch, 2, play)


def test_a_gang_takes_a_wider_place_if_its_victim_takes_long(tmp_path, monkeypatch):
    async def play(cluster):
        first, *others = [node["metadata"]["name"] for node in cluster.of("nodes")]
        cluster.submit(mock_clusters.Gang("low", "bare", 1, 8, node=first))
        for node in others:
            cluster.submit(mock_clusters.Gang(f"on-{node}", "bare", 1, 4, 200, node=node))
        await asyncio.sleep(5)
        delay_deletion(cluster, "low")
        for node in others:
            cluster.taint(node, mock_clusters.CORDONED, True)
        await asyncio.sleep(5)
        cluster.submit(mock_clusters.Gang("high", "job", 2, 4, 100))
        await asyncio.sleep(60)
        for node in others:
            cluster.taint(node, mock_clusters.CORDONED, False)
        await asyncio.sleep(80)
        assert count_running(cluster, "high") == 2

    run_preempting(tmp_path, monkeypatch, 3, play)
