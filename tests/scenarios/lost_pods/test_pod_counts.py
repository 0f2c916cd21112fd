"""What `kubectl get gangplacements` and `kubectl describe` show while a gang waits or has lost a pod."""

import asyncio

import pytest

from scheduler.controller.writer import placement_writer
from scheduler.endpoints.explain import explain_gangs, history
from tests.support import mock_clusters, scenarios


def record(cluster, gang):
    [item] = [item for item in cluster.of(mock_clusters.RECORDS) if item["metadata"]["name"].endswith(f"-{gang}")]
    return item


def counts(cluster, gang):
    status = record(cluster, gang)["status"]
    assert status["podCount"] == f"{status['placedPods']}/{status['desiredPods']}"
    return status["phase"], status["podCount"]


def listed(cluster):
    """Return placed pods, wanted pods and nodes of the only gang, as `kubectl muster gangs` gets them."""
    [line] = explain_gangs.Explain(cluster.home.scheduler.loop, "", history.History(), None).gangs("", "", 9).gangs
    return line.placed, line.wanted, line.nodes


def own_events(cluster, gang):
    uid = record(cluster, gang)["metadata"]["uid"]
    return [event["reason"] for event in cluster.of("events") if event["involvedObject"]["uid"] == uid]


def test_a_waiting_gang_shows_its_size_its_cause_once_and_its_events(tmp_path, monkeypatch):
    async def play(cluster):
        cluster.submit(mock_clusters.Gang("first", "job", 1, 8))
        await asyncio.sleep(1)
        cluster.submit(mock_clusters.Gang("train", "job", 6, 8))
        await asyncio.sleep(10)
        assert counts(cluster, "train") == ("Waiting", "0/6")
        status = record(cluster, "train")["status"]
        assert status["pods"] == 0 and status["message"]
        assert len({status["message"], *(each["message"] for each in status["conditions"])}) == 4
        assert own_events(cluster, "train") == ["GangWaiting"]
        cluster.end("first")
        await asyncio.sleep(20)
        assert counts(cluster, "train") == ("Running", "6/6")
        assert own_events(cluster, "train") == ["GangWaiting", "GangPlanned"]

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=6")


@pytest.mark.parametrize("kind", ["job", "owned", "bare", "group"])
def test_a_drained_pod_is_not_counted_until_its_replacement_is_placed(kind, tmp_path, monkeypatch):
    async def play(cluster):
        cluster.submit(mock_clusters.Gang("train", kind, 6, 8))
        await asyncio.sleep(10)
        assert counts(cluster, "train") == ("Running", "6/6") and listed(cluster) == (6, 6, 6)
        pod = cluster.pods("train")[-1]
        cluster.taint(pod["spec"]["nodeName"], mock_clusters.CORDONED, True)
        cluster.delete("pods", pod["metadata"]["name"])
        for pause_s in (7, 30):
            await asyncio.sleep(pause_s)
            assert counts(cluster, "train") == ("Running", "5/6") and listed(cluster) == (5, 6, 5)
        cluster.taint(pod["spec"]["nodeName"], mock_clusters.CORDONED, False)
        if kind in mock_clusters.UNOWNED:
            cluster._make(cluster.gangs["train"])
        await asyncio.sleep(40)
        assert counts(cluster, "train") == ("Running", "6/6") and listed(cluster) == (6, 6, 6)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=6")


def test_counts_cost_a_request_only_for_the_records_of_an_earlier_release(tmp_path, monkeypatch):
    updated, update = [], placement_writer.PlacementWriter.update_counts

    async def noted(records, identity):
        updated.append(identity.name)
        await update(records, identity)

    async def play(cluster):
        for name in ("runs", "waits"):
            cluster.submit(mock_clusters.Gang(name, "job", 2, 8))
            await asyncio.sleep(10)
        await cluster.restart()
        await asyncio.sleep(20)
        assert not updated and not own_events(cluster, "runs")
        await cluster.home.stop()
        for name in ("job-runs", "job-waits"):
            earlier = dict.fromkeys(("placedPods", "desiredPods", "podCount"))
            cluster.patch(mock_clusters.RECORDS, name, {"status": earlier}, "status")
        await cluster.home.start(**cluster.settings)
        await asyncio.sleep(20)
        assert [counts(cluster, "runs"), counts(cluster, "waits")] == [("Running", "2/2"), ("Waiting", "0/2")]

    monkeypatch.setattr(placement_writer.PlacementWriter, "update_counts", noted)
    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")
