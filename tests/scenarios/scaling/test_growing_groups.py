"""A gang of which not all pods or claims are there starts with whole segments, and with what a ResourceQuota allows."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from scheduler.workloads.operators import coscheduling
from scheduler.workloads.operators.spark import applications
from tests.support import live, scenarios, towns
from tests.support.scenarios import in_racks_of_two, message, running_pods
from tests.support.towns import Gang
from tests.testbed.embedded import controllers

CLAIMS = "count/resourceclaims.resource.k8s.io"


def fill_quota(town: towns.Town, resource: str, count: int) -> None:
    assert town.home.scheduler and town.home.scheduler.loop
    quota = {"metadata": {"name": "team"}, "status": {key: {resource: str(count)} for key in ("hard", "used")}}
    town.home.scheduler.loop.known.store["resourcequotas"]["default", "team"] = quota  # type: ignore[index]


@pytest.mark.parametrize("kind", ["group", "job"])
@pytest.mark.parametrize("least", [3, 6])
def test_the_pods_that_have_claims_start_if_they_are_the_minimum(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str, least: int
) -> None:
    refused, make_claims = {"big-0", "big-4", "big-7"}, controllers.Controllers._make_claims

    def within_quota(self: controllers.Controllers, pod: Any) -> None:
        make_claims(self, None if pod and pod["metadata"]["name"] in refused else pod)

    monkeypatch.setattr(controllers.Controllers, "_make_claims", within_quota)

    async def play(town: towns.Town) -> None:
        fill_quota(town, CLAIMS, 5)
        town.submit(Gang("big", kind, 8, 1, least=least))
        await asyncio.sleep(60)
        assert len(running_pods(town)) == (5 if least == 3 else 0)
        assert "ResourceQuota team" in message(town, f"{'job' if kind == 'job' else 'sigs-podgroup'}-big")
        while refused:
            town.patch("pods", refused.pop(), {"metadata": {"labels": {"tried": "again"}}})
        await asyncio.sleep(30)
        assert len(running_pods(town)) == 8

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.parametrize(("least", "runs"), [(0, 0), (3, 5), (6, 0)])
def test_a_job_starts_with_the_pods_that_its_quota_allows(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, least: int, runs: int
) -> None:
    make, most = towns.Town._make, [5]
    monkeypatch.setattr(towns.Town, "_make", lambda town, gang: len(town.pods()) < most[0] and make(town, gang))

    async def play(town: towns.Town) -> None:
        fill_quota(town, "pods", 5)
        town.submit(Gang("big", "job", 8, 1, least=least))
        await asyncio.sleep(60)
        assert len(running_pods(town)) == runs
        assert "ResourceQuota team" in message(town, "job-big")
        most[0] = 8
        town.control()
        await asyncio.sleep(30)
        assert len(running_pods(town)) == 8

    scenarios.run(tmp_path, monkeypatch, play)


def test_a_part_that_waits_starts_also_if_the_quota_has_room_by_then(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    make = towns.Town._make
    monkeypatch.setattr(towns.Town, "_make", lambda town, gang: town.made[gang.name] < 5 and make(town, gang))

    async def play(town: towns.Town) -> None:
        town.submit(Gang("first", "bare", 1, 8))
        fill_quota(town, "pods", 6)
        await asyncio.sleep(10)
        town.submit(Gang("big", "job", 8, 1, least=3))
        await asyncio.sleep(60)
        fill_quota(town, "secrets", 6)
        town.patch("pods", "big-1", {"metadata": {"labels": {"seen": "again"}}})
        await asyncio.sleep(1)
        town.delete("pods", "first-0", 0)
        await asyncio.sleep(30)
        assert len(running_pods(town)) == 5

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.parametrize("masters", [0, 1, 2])
def test_a_group_waits_for_the_pod_that_makes_its_segment_whole(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, masters: int
) -> None:
    def make(town: towns.Town, name: str, **notes: str) -> None:
        pod = live.pod(name, claim="gpus-4", **notes)
        pod["metadata"]["labels"] = {coscheduling.GROUP: "train"}
        town.create("pods", pod)

    async def play(town: towns.Town) -> None:
        await in_racks_of_two(town)
        for number in range(masters):
            make(town, f"master-{number}", role="master")
        for number in range(5):
            make(town, f"worker-{number}", role="worker", segment_size="2", segment_level="rack")
        town.create("podgroups.scheduling.x-k8s.io", {"metadata": {"name": "train"}, "spec": {"minMember": 4}})
        await asyncio.sleep(60)
        assert not running_pods(town)
        assert "waiting for 1 more pod: segments of 2" in message(town, "sigs-podgroup-train")
        make(town, "worker-5", role="worker", segment_size="2", segment_level="rack")
        await asyncio.sleep(10)
        assert len(running_pods(town)) == masters + 6
        make(town, "worker-6", role="worker", segment_size="2", segment_level="rack")
        await asyncio.sleep(900)
        assert "worker-6" not in running_pods(town)
        make(town, "zone-master", role="master")
        await asyncio.sleep(30)
        assert "zone-master" in running_pods(town)
        town.delete("pods", "worker-0", 0)
        make(town, "worker-0", role="worker", segment_size="2", segment_level="rack")
        await asyncio.sleep(30)
        assert {name for name in running_pods(town) if "worker" in name} == {f"worker-{number}" for number in range(6)}
        town.delete("pods", "worker-6", 0)
        town.delete("pods", "worker-5", 0)
        await asyncio.sleep(300)
        assert "segments" not in message(town, "sigs-podgroup-train")

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=6")


@pytest.mark.parametrize(("size", "never"), [(2, False), (3, True)])
def test_a_gang_says_that_it_can_never_be_whole(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, size: int, never: bool
) -> None:
    async def play(town: towns.Town) -> None:
        town.submit(Gang("other", "bare", 1, 8))
        await asyncio.sleep(10)
        town.submit(Gang("big", "group", size, 8, least=1))
        await asyncio.sleep(60)
        assert message(town, "sigs-podgroup-big").startswith("1 pod runs")
        assert ("pods can never run together" in message(town, "sigs-podgroup-big")) is never

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


@pytest.mark.parametrize("drivers", [1, 2])
def test_executors_read_that_drivers_have_their_gpus(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, drivers: int
) -> None:
    async def play(town: towns.Town) -> None:
        for index, role in enumerate([*["driver"] * drivers, "executor"]):
            pod = live.pod(f"p-{index}", claim=f"gpus-{8 // drivers}")
            pod["metadata"]["labels"] = {
                applications.ROLE: role,
                applications.APPLICATION: f"app-{index % drivers}",
            }
            town.create("pods", pod)
            await asyncio.sleep(30)
        [waits] = (event["message"] for event in town.of("events") if event["reason"] == "GangWaiting")
        assert ("2 drivers of Spark without a running executor" in waits, "never" in waits) == (drivers == 2,) * 2

    scenarios.run(tmp_path, monkeypatch, play)


def test_a_group_below_its_minimum_says_how_many_pods_that_needs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(town: towns.Town) -> None:
        town.submit(Gang("big", "job", 4, 8, least=3))
        await asyncio.sleep(20)
        for pod in town.pods("big")[:2]:
            town.taint(pod["spec"]["nodeName"], towns.CORDONED, True)
            town.delete("pods", pod["metadata"]["name"], 0)
        await asyncio.sleep(60)
        assert message(town, "job-big").startswith("2 pods run, 2 more wait (1 for its minimum): ")

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")
