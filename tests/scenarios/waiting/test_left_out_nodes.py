"""A gang hears of the nodes that are no part of the fleet."""

import asyncio
import copy

from tests.support import invariants, live, mock_clusters, scenarios


def test_a_pod_without_suiting_devices_hears_which_nodes_are_left_out(tmp_path, monkeypatch):
    async def play(cluster):
        [name] = [node["metadata"]["name"] for node in cluster.of("nodes")]
        await cluster.home.stop()
        cluster.withdraw(name)
        for part in cluster.away[name]:
            part["spec"]["pool"]["name"] = "other"
        cluster.bring_back(name)
        await cluster.home.start(**cluster.settings)
        await asyncio.sleep(5)
        pod = live.pod("lone", claim="gpus-4")
        pod["metadata"]["labels"] = {"gang": "lone"}
        cluster.create("pods", pod)
        await asyncio.sleep(10)
        [said] = [event["message"] for event in cluster.of("events") if event["reason"] == "GangWaiting"]
        assert f"ignored nodes: {name} (" in said and "a pool must be named after its node" in said

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=1")


def test_a_gang_that_is_too_large_hears_of_a_node_whose_slices_can_not_be_read(tmp_path, monkeypatch):
    """The node counts with the devices that it had before, and may have more by now."""

    async def play(cluster):
        await asyncio.sleep(5)
        part = copy.deepcopy(cluster.of(invariants.SLICES)[0])
        part["metadata"] = {"name": "further"}
        part["spec"]["pool"]["resourceSliceCount"] += 1
        cluster.create(invariants.SLICES, part)
        await asyncio.sleep(5)
        cluster.submit(mock_clusters.Gang("train", "job", 2, 8))
        await asyncio.sleep(20)
        said = [event["message"] for event in cluster.of("events") if event["reason"] == "GangRejected"]
        assert said and all("its slices disagree on resourceSliceCount" in each for each in said)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=1")
