"""Reservation objects under a running scheduler."""

import asyncio
import time

import pytest

from scheduler.common import bad_input
from scheduler.common.apiserver import timestamps
from scheduler.controller.documents.kinds import reservations
from scheduler.core.model import names
from scheduler.record import replays
from tests.support import clocks, episodes, mock_clusters, scenarios
from tests.support.mock_clusters import GPU, Gang

RESERVATIONS = "reservations.muster.dev"


async def reserve(cluster, name, in_s, **spec):
    spec = {"start": timestamps.timestamp(time.time() + in_s), "duration": "10m"} | spec
    cluster.create(RESERVATIONS, {"metadata": {"name": name}, "spec": spec})
    await asyncio.sleep(2)


def status(cluster, name):
    return cluster.store.get(RESERVATIONS, "", name)["status"]


def condition(cluster, name, kind):
    found = next(each for each in status(cluster, name)["conditions"] if each["type"] == kind)
    return found["status"], found["reason"], found["message"]


def test_a_maintenance_window_evicts_names_and_ends_across_a_restart(tmp_path, monkeypatch):
    async def play(cluster):
        first, second, _ = scenarios.nodes(cluster)
        cluster.submit(Gang("moves", "job", 1, 8, node=first))
        protected = {"minRuntime": "1h", "namespaces": ["default"]}
        cluster.create("tenants.muster.dev", {"metadata": {"name": "protected"}, "spec": protected})
        await asyncio.sleep(2)
        cluster.submit(Gang("stays", "job", 1, 8, node=second, tenant="protected"))
        cluster.patch("jobs.batch", "moves", {"metadata": {"annotations": {names.PREEMPTIBLE: "false"}}})
        await asyncio.sleep(5)
        for node in (first, second):
            cluster.patch("nodes", node, {"metadata": {"labels": {"example.com/pdu": "7"}}})
        await reserve(cluster, "pdu", 100, maintenance=True, nodeSelector={"example.com/pdu": "7"})
        await asyncio.sleep(5)
        booked = status(cluster, "pdu")
        assert (booked["phase"], booked["nodes"], booked["gpus"]) == ("Scheduled", [first, second], 16)
        assert booked["blockedBy"] == ["default/job-stays (within its minimum runtime)"]

        await cluster.restart()
        await asyncio.sleep(120)
        assert scenarios.running(cluster) == {"stays"}
        assert "Reservation pdu has started on its nodes" in scenarios.last_event(cluster, "moves", "GangEvicted")
        assert f"Reservation pdu holds 1 node for maintenance until {booked['end']}" in scenarios.message(
            cluster, "job-moves"
        )
        assert condition(cluster, "pdu", "Ready")[:2] == ("False", "Blocked")
        cluster.end("stays")
        await asyncio.sleep(30)
        assert condition(cluster, "pdu", "Ready")[:2] == ("True", "Active")
        loop = cluster.home.scheduler.loop
        starts_at = loop.expected["default/job-moves"].median - loop.clock() + time.time()
        assert starts_at == pytest.approx(timestamps.seconds(booked["end"]), abs=1)

        await asyncio.sleep(600)
        assert scenarios.running(cluster) == {"moves"} and status(cluster, "pdu")["phase"] == "Ended"
        assert replays.replay(tmp_path / "log").difference is None

    async def lived():
        async with episodes.running_cluster(tmp_path, "hgx-h100=3", {"audit_folder": str(tmp_path / "log")}) as cluster:
            await play(cluster)

    mock_clusters.quiet_scheduler(monkeypatch, looks_ahead=True)
    clocks.run(lived(), monkeypatch)


def test_a_tenant_keeps_its_nodes_and_a_conflict_is_refused(tmp_path, monkeypatch):
    async def play(cluster):
        first, second = scenarios.nodes(cluster)
        cluster.submit(Gang("busy", "job", 1, 8, node=first))
        await asyncio.sleep(5)
        await reserve(cluster, "ml", 60, tenant="ml", gpus=8, gpuModel="h100")
        cluster.end("busy")
        await reserve(cluster, "late", 60, maintenance=True, domains=["cluster"])
        await cluster.restart()  # with both nodes idle it would choose the first one
        await asyncio.sleep(70)
        assert status(cluster, "ml")["nodes"] == [second]
        verdict, reason, message = condition(cluster, "late", "Accepted")
        assert (verdict, reason) == ("False", "Overlap") and message.startswith(
            "Reservation ml already holds some of the nodes"
        )
        loop = cluster.home.scheduler.loop
        [warning] = reservations.admit(loop, "late", loop.machine.calendar.entries["late"].wanted)
        assert warning == f"refused: {message}".replace("Reservation ml", "another Reservation")

        cluster.delete(RESERVATIONS, "late")
        cluster.submit(Gang("other", "job", 2, 8))
        cluster.submit(Gang("own", "job", 1, 8, tenant="ml"))
        await asyncio.sleep(5)
        assert scenarios.running(cluster) == {"own"} and scenarios.nodes_of(cluster, "own") == [second]
        cluster.end("own")
        cluster.delete(RESERVATIONS, "ml")
        await asyncio.sleep(30)
        assert scenarios.running(cluster) == {"other"}

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_on_device_plugins_pods_of_others_are_avoided_and_never_evicted(tmp_path, monkeypatch):
    async def play(cluster):
        first, second, third = scenarios.nodes(cluster)
        cluster.bind_foreign("theirs", first, 8)
        cluster.submit(Gang("ours", "job", 1, 8, node=second, resource=GPU))
        await asyncio.sleep(5)
        await reserve(cluster, "ml", 60, tenant="ml", gpus=8)
        assert status(cluster, "ml")["nodes"] == [third]
        cluster.delete(RESERVATIONS, "ml")
        await reserve(cluster, "all", 0, maintenance=True, domains=["cluster"])
        await asyncio.sleep(150)
        assert scenarios.running_pods(cluster) == {"theirs"}
        assert condition(cluster, "all", "Ready")[:2] == ("False", "PodsRemain")

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3@device-plugin", time_limit="2m")


def test_mistakes_that_would_evict_gangs_are_caught_on_apply(tmp_path, monkeypatch):
    async def play(cluster):
        first, second = scenarios.nodes(cluster)
        cluster.create("tenants.muster.dev", {"metadata": {"name": "vision"}, "spec": {}})
        cluster.submit(Gang("train", "job", 1, 8, node=first))
        await asyncio.sleep(5)

        def admit(in_s, **spec):
            spec = {"start": timestamps.timestamp(time.time() + in_s), "duration": "4h"} | spec
            return reservations.admit(cluster.home.scheduler.loop, "r", reservations.KIND.read_object("r", spec))

        with pytest.raises(bad_input.BadInput, match=r"spec\.start: is in the past"):
            admit(-3600, maintenance=True, domains=[first])
        with pytest.raises(bad_input.BadInput, match="not that of the time zone Asia/Tokyo"):
            admit(3600, maintenance=True, domains=[first], timeZone="Asia/Tokyo")
        assert not admit(-3600, maintenance=True, domains=[second]) and not admit(-60, tenant="vision", gpus=16)
        capped = {"metadata": {"name": "capped"}, "spec": {"quotas": [{"nominal": 4, "borrowingLimit": 0}]}}
        cluster.create("tenants.muster.dev", capped)
        await asyncio.sleep(2)
        assert "use only 4 of the 8 GPUs" in admit(60, tenant="capped", gpus=8)[0]
        assert admit(60, tenant="visoin", gpus=8)[0].startswith("there is no Tenant visoin")
        await reserve(cluster, "r", -3600, maintenance=True, domains=[second], duration="4h")
        assert not admit(-3600, maintenance=True, domains=[first, second])  # an edit of one that has started

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")
