"""What is said when a job ends or is held back, and when a promise does not hold any more."""

import asyncio

import pytest

from scheduler.controller.writer import gang_reports
from tests.scenarios.waiting.three_nodes import events, lived, submit
from tests.support import clocks, episodes, invariants, live, mock_clusters
from tests.support.mock_clusters import Gang, MockCluster

__all__ = ["lived"]


def said(cluster: MockCluster, record: str = "job-w") -> str:
    return invariants.records(cluster)[record][2]


@pytest.mark.parametrize("evicted", [False, True])
@pytest.mark.parametrize("end", ["is suspended", "is gone"])
def test_a_gang_that_ends_reports_why_and_warns_only_of_pods_that_hang(lived, monkeypatch, evicted, end):
    monkeypatch.setattr(mock_clusters, "END_S", 300.0)

    async def play(cluster: MockCluster) -> None:
        await submit(cluster, Gang("w", "job", 2, 8))
        if evicted:
            cluster.submit(Gang("a", "bare", 3, 8, priority=9))
            await asyncio.sleep(1)
        if end == "is gone":
            cluster.end("w")
        else:
            cluster.patch("jobs.batch", "w", {"spec": {"suspend": True}})
        await asyncio.sleep(20)
        assert said(cluster) == f"the gang is terminating: 2 pods still have their devices; Job default/w {end}"
        assert not events(cluster, "GangIncomplete")
        await asyncio.sleep(100)
        assert "should have terminated" in events(cluster, "GangIncomplete")[-1]

    lived(play)


def test_a_new_leader_does_not_report_that_pods_which_end_were_never_ungated(lived, monkeypatch):
    monkeypatch.setattr(mock_clusters, "END_S", 30.0)

    async def play(cluster: MockCluster) -> None:
        await submit(cluster, Gang("w", "group", 2, 8))
        for pod in cluster.pods("w"):
            cluster.delete("pods", pod["metadata"]["name"])
        await cluster.restart()
        assert not said(cluster, "sigs-podgroup-w")
        await asyncio.sleep(12)  # as long as the leader before would have waited for new pods
        assert "being deleted" in said(cluster, "sigs-podgroup-w")

    lived(play)


def test_a_gang_names_the_nodes_that_are_kept_for_it_in_the_queue_skip(lived):
    async def play(cluster: MockCluster) -> None:
        await submit(cluster, Gang("a", "bare", 1, 8), Gang("w", "job", 3, 8))
        assert "reserved" not in said(cluster)
        await asyncio.sleep(120)
        assert said(cluster).count("reserved for it as they become free: sim-") == 1

    lived(play, queue="skip", patience_s=100.0)


def test_no_single_pod_is_reported_to_ask_for_the_sum_of_those_that_share_a_claim(lived):
    async def play(cluster: MockCluster) -> None:
        cluster.create(
            mock_clusters.CLAIMS, {"metadata": {"name": "common"}, "spec": live.template("", 1)["spec"]["spec"]}
        )
        for number in range(2):
            pod = live.pod(f"w-{number}", "w", 2)
            pod["spec"]["resourceClaims"] = [{"name": "devices", "resourceClaimName": "common"}]
            pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] = "150"
            pod["metadata"]["labels"] = {"gang": "w"}
            cluster.create("pods", pod)
        await asyncio.sleep(10)
        assert "(2 pods together request 300 CPUs, and" in events(cluster, "GangRejected")[-1]

    lived(play)


@pytest.mark.parametrize("meanwhile", ["loses its nodes", "loses a pod", "gets another leader"])
@clocks.virtual
async def test_a_forecast_that_does_not_hold_is_taken_back(tmp_path, monkeypatch, meanwhile):
    mock_clusters.quiet_scheduler(monkeypatch, looks_ahead=True)
    async with episodes.running_cluster(tmp_path, "hgx-h100=1", {}) as cluster:

        def starts() -> object:
            [record] = (each for each in cluster.of(mock_clusters.RECORDS) if each["metadata"]["name"] == "gang-w")
            return record["status"].get("starts")

        first = live.pod("a", claim="gpus-8", expected_seconds="7200")
        first["metadata"]["labels"] = {"gang": "a"}
        cluster.create("pods", first)
        await asyncio.sleep(5)
        cluster.submit(Gang("w", "bare", 2, 4))
        await asyncio.sleep(30)
        assert starts()
        if meanwhile == "gets another leader":
            await cluster.home.stop()
        if meanwhile == "loses a pod":
            cluster.delete("pods", "w-1")
        else:
            cluster.taint("sim-b00-r00-n00", mock_clusters.CORDONED, True)
        if meanwhile == "gets another leader":
            await cluster.restart()
        await asyncio.sleep(200)
        assert not starts()
        assert meanwhile == "gets another leader" or events(cluster, "StartExpected")[-1] == gang_reports.UNEXPECTED


def test_no_event_that_was_put_off_comes_after_the_end_of_its_gang(lived, monkeypatch):
    monkeypatch.setattr(mock_clusters, "END_S", 80.0)

    async def play(cluster: MockCluster) -> None:
        await submit(cluster, Gang("w", "job", 2, 8))
        del cluster.gangs["w"]  # its controller makes no more pods
        cluster.patch("pods", "w-0", {"status": {"phase": "Failed"}}, "status")
        await asyncio.sleep(30)
        cluster.patch("jobs.batch", "w", {"status": {"conditions": [{"type": "Failed", "status": "True"}]}}, "status")
        await asyncio.sleep(1)
        assert "has not deleted pod w-1" in said(cluster)
        cluster.delete("pods", "w-1")
        await asyncio.sleep(50)
        assert said(cluster).endswith("Job default/w has ended")
        assert not any("has not deleted" in event["message"] for event in cluster.of("events"))

    lived(play)


def test_a_job_that_is_resumed_is_not_reported_to_be_suspended(lived, monkeypatch):
    monkeypatch.setattr(mock_clusters, "END_S", 28.0)

    async def play(cluster: MockCluster) -> None:
        await submit(cluster, Gang("w", "job", 2, 8))
        for suspend, pause_s in ((True, 15), (False, 1)):
            cluster.patch("jobs.batch", "w", {"spec": {"suspend": suspend}})
            await asyncio.sleep(pause_s)
            assert ("suspended" in said(cluster)) is suspend

    lived(play)


def test_a_gang_has_not_waited_too_long_while_its_victims_end_in_time(lived, monkeypatch):
    monkeypatch.setattr(mock_clusters, "END_S", 28.0)

    async def play(cluster: MockCluster) -> None:
        await submit(cluster, Gang("a", "bare", 3, 8), Gang("w", "job", 2, 8, priority=9))
        await asyncio.sleep(5)
        assert said(cluster).startswith("waiting: its devices become free when the following have terminated: pod a-")

    lived(play)
