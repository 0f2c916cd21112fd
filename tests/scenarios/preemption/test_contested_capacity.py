"""Who gets devices that several want: gangs that grow, owners of quotas, and gangs whose victims end slowly."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tests.support import clocks, episodes, invariants, mock_clusters, scenarios, steps
from tests.support.live import template
from tests.support.mock_clusters import Gang

type Play = Callable[[mock_clusters.MockCluster], Awaitable[None]]
type Live = Callable[..., None]

HALVES = {"a": (8, 8), "b": (8, 8)}


@pytest.fixture
def live(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Live:
    """Return how to have something happen on so many machines; tenants have a nominal quota and one to borrow."""

    def run(play: Play, nodes: int, tenants: dict[str, tuple[int, int]] | None = None, **given: Any) -> None:
        async def with_quotas(cluster: mock_clusters.MockCluster) -> None:
            if tenants:
                for name, quota in tenants.items():
                    cluster.add_tenant(name, *quota)
                await asyncio.sleep(5)
            await play(cluster)

        scenarios.run(tmp_path, monkeypatch, with_quotas, f"hgx-h100={nodes}", **given)

    return run


async def submit(cluster: mock_clusters.MockCluster, *gangs: Gang) -> None:
    for gang in gangs:
        cluster.submit(gang)
        await asyncio.sleep(30)


async def grow(cluster: mock_clusters.MockCluster, name: str, size: int) -> None:
    gang = cluster.gangs[name]
    cluster.gangs[name] = replace(gang, size=size)
    for _ in range(size - gang.size):
        cluster._make(gang)
    await asyncio.sleep(60)


async def protect(cluster: mock_clusters.MockCluster, name: str) -> None:
    for pod in cluster.pods(name):
        cluster.patch(
            "pods", pod["metadata"]["name"], {"metadata": {"annotations": {"muster.dev/preemptible": "false"}}}
        )
    await asyncio.sleep(30)


def running(cluster: mock_clusters.MockCluster) -> dict[str, int]:
    """Return how many pods of each gang run."""
    pods = (pod for pod in cluster.pods() if pod["spec"].get("nodeName") and invariants.alive(pod))
    return dict(Counter(pod["metadata"]["labels"]["gang"] for pod in pods))


def evictions(cluster: mock_clusters.MockCluster) -> dict[str, str]:
    events = (event for event in cluster.of("events") if event["reason"] == "GangEvicted")
    about = ((event["involvedObject"], event["message"]) for event in events)
    return {subject["name"]: message for subject, message in about if subject["kind"] == "Job"}


def test_an_elastic_gang_takes_back_all_of_its_tenants_quota_and_no_more(live: Live) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await submit(cluster, *(Gang(name, "owned", 8, 2, tenant=name, least=1) for name in "ab"))
        await asyncio.sleep(600)
        assert running(cluster) == {"a": 4, "b": 4}
        assert "GangEvicted" not in {event["reason"] for event in cluster.of("events")}

    live(play, 2, HALVES)


@pytest.mark.parametrize(("priority", "left"), [(9, {"ray": 2, "low-2": 1, "low-3": 1}), (0, None)])
def test_the_least_important_gangs_leave_for_a_pod_that_comes_later(
    live: Live, priority: int, left: dict[str, int] | None
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await submit(
            cluster, Gang("ray", "group", 1, 8, priority), *(Gang(f"low-{n}", "job", 1, 4, n) for n in range(4))
        )
        before = running(cluster)
        await grow(cluster, "ray", 2)
        assert running(cluster) == (left or before)

    live(play, 3)


def test_several_gangs_leave_for_the_successor_of_a_lost_pod(live: Live) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await submit(cluster, Gang("high", "job", 2, 8, 9), Gang("x", "job", 1, 4), Gang("y", "job", 1, 4))
        steps.take(cluster, ("drain", cluster.pods("high")[0]["spec"]["nodeName"]))
        await asyncio.sleep(100)
        assert running(cluster) == {"high": 2}
        assert evictions(cluster).keys() == {"x", "y"}

    live(play, 3)


def test_a_less_important_gang_leaves_its_quota_to_one_that_grows(live: Live) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await submit(cluster, Gang("high", "group", 1, 4, 9, "a"), Gang("low", "job", 1, 4, 0, "a"))
        await grow(cluster, "high", 3)
        assert running(cluster) == {"high": 2}

    live(play, 2, {"a": (8, 0)})


@pytest.mark.parametrize(("nodes", "tenants"), [(1, None), (2, {"a": (8, 0)})], ids=["nodes", "quota"])
def test_spare_pods_leave_what_is_kept_for_a_gang_that_is_due(
    live: Live, nodes: int, tenants: dict[str, tuple[int, int]] | None
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        small = [Gang(f"small-{number}", "job", 1, 2, tenant="a") for number in range(3)]
        await submit(cluster, Gang("ray", "group", 1, 2, tenant="a"), *small, Gang("due", "job", 1, 4, tenant="a"))
        await asyncio.sleep(200)
        await grow(cluster, "ray", 4)
        for gang in small:
            cluster.end(gang.name)
            await asyncio.sleep(30)
        assert running(cluster) == {"ray": 2, "due": 1}

    live(play, nodes, tenants, preempt="never", queue="skip", patience_s=100.0)


@pytest.mark.parametrize(("nodes", "tenants"), [(1, None), (2, {"a": (8, 0)})], ids=["nodes", "quota"])
def test_nobody_leaves_for_spare_pods_that_may_not_use_what_gets_free(
    live: Live, nodes: int, tenants: dict[str, tuple[int, int]] | None
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await submit(cluster, Gang("ray", "group", 1, 2, 9, "a"), Gang("peer", "job", 1, 4, 9, "a"))
        await submit(cluster, Gang("low", "job", 1, 2, 0, "a"), Gang("due", "job", 1, 4, 9, "a"))
        await asyncio.sleep(200)
        await submit(cluster, Gang("later", "job", 1, 8, 0, "a"))  # room is kept from the next look at the queue on
        await grow(cluster, "ray", 2)
        assert not evictions(cluster)

    live(play, nodes, tenants, queue="skip", patience_s=100.0)


def test_an_older_gang_gives_back_what_a_protected_one_has_borrowed(live: Live) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await submit(cluster, Gang("old", "job", 1, 8, tenant="b"), Gang("new", "job", 1, 8, tenant="b"))
        await protect(cluster, "new")
        await submit(cluster, Gang("owner", "job", 1, 8, tenant="a"))
        assert running(cluster) == {"new": 1, "owner": 1}

    live(play, 2, HALVES)


@pytest.mark.parametrize(("nominal", "starts"), [(4, True), (8, True), (12, False)])
def test_a_node_is_taken_back_only_if_its_tenant_has_borrowed_that_much(live: Live, nominal: int, starts: bool) -> None:
    """The two newest gangs of the borrower are on two machines. With a quota of 8, one is exchanged."""

    async def play(cluster: mock_clusters.MockCluster) -> None:
        await submit(cluster, *(Gang(f"half-{number}", "job", 1, 4, tenant="b") for number in range(4)))
        cluster.end("half-0")
        await submit(cluster, Gang("half-4", "job", 1, 4, tenant="b"), Gang("owner", "job", 1, 8, tenant="a"))
        assert ("owner" in running(cluster), len(evictions(cluster))) == (starts, 2 * starts)
        exchanged = [text for text in evictions(cluster).values() if "takes its place in the quota" in text]
        assert len(exchanged) == (nominal == 8)

    live(play, 2, {"a": (8, 0), "b": (nominal, 8)})


def test_a_borrower_and_a_less_important_gang_of_the_owner_leave_together(live: Live) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await submit(cluster, Gang("borrower", "job", 1, 8, 0, "b"), Gang("low", "job", 1, 8, 0, "a"))
        await submit(cluster, Gang("high", "job", 2, 8, 9, "a"))
        assert running(cluster) == {"high": 2}
        assert "higher priority" in evictions(cluster)["low"] and "borrowed" in evictions(cluster)["borrower"]

    live(play, 2, {"a": (24, 0), "b": (0, 8)})


def test_a_victim_that_ends_slowly_does_not_get_free_devices_before_the_gang_for_which_it_left(
    live: Live, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await submit(cluster, Gang("low", "job", 1, 8), Gang("other", "job", 1, 8, 20))
        monkeypatch.setattr(mock_clusters, "END_S", 600.0)
        await submit(cluster, Gang("high", "job", 1, 8, 9))
        steps.take(cluster, ("succeed", "other"))
        await asyncio.sleep(10)
        assert running(cluster) == {"high": 1}

    live(play, 2)


def test_a_share_is_written_when_enough_of_those_that_leave_for_it_have_ended(
    live: Live, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No single one of the shares is in its way."""

    async def play(cluster: mock_clusters.MockCluster) -> None:
        for milli in (250, 300):
            await cluster.home.create(template(f"gpus-{milli}", 1, capacity={"requests": {"milli": str(milli)}}))
        await submit(cluster, Gang("whole", "job", 7, 1, 20), *(Gang(f"low-{n}", "job", 1, 250, n) for n in range(4)))
        monkeypatch.setattr(mock_clusters, "END_S", 40.0)
        await submit(cluster, Gang("high", "job", 1, 300, 9))
        assert running(cluster).keys() == {"whole", "low-2", "low-3"}
        await asyncio.sleep(15)
        assert running(cluster).keys() == {"whole", "low-2", "low-3", "high"}
        assert "DeviceConflict" not in {event["reason"] for event in cluster.of("events")}

    live(play, 1)


def test_an_offer_names_the_spare_pods_and_ends_when_their_gang_is_protected(live: Live) -> None:
    def status(cluster: mock_clusters.MockCluster) -> Any:
        return next(item["status"] for item in cluster.of(invariants.RECORDS) if item["metadata"]["name"] == "job-high")

    async def play(cluster: mock_clusters.MockCluster) -> None:
        await submit(cluster, Gang("low", "owned", 4, 4, least=1), Gang("high", "job", 1, 8, 9))
        assert "preempted: 2 of the 4 pods of gang default/gang-low (priority 0);" in status(cluster)["message"]
        assert [victim["keepsPods"] for victim in status(cluster)["offer"]["gangs"]] == [2]
        await protect(cluster, "low")
        assert "were preempted" not in status(cluster)["message"] and not status(cluster).get("offer")

    live(play, 2, preempt="offer")


@pytest.mark.parametrize("size", [1, 2])
def test_evicted_pods_that_nobody_makes_anew_are_promised_no_successor_and_no_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, size: int
) -> None:
    async def lived() -> None:
        async with episodes.running_cluster(tmp_path, "hgx-h100=1", {}) as cluster:
            await submit(cluster, Gang("past", "job", 1, 8))
            steps.take(cluster, ("succeed", "past"))
            await submit(cluster, Gang("low", "bare", size, 4))
            monkeypatch.setattr(mock_clusters, "END_S", 600.0)
            await submit(cluster, Gang("high", "job", 1, 8, 9))
            await asyncio.sleep(120)
            about = (event for event in cluster.of("events") if "low" in event["involvedObject"]["name"])
            said = " ".join(event["message"] for event in about)
            assert "because that workload has a higher priority" in said
            assert "starts in" not in said
            assert "successor" not in said

    mock_clusters.quiet_scheduler(monkeypatch, looks_ahead=True)
    clocks.run(lived(), monkeypatch)


@pytest.mark.parametrize(("kind", "left"), [("bare", "low"), ("job", "mid")])
def test_a_victim_evicts_others_only_when_its_pods_have_come_back(live: Live, kind: str, left: str) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await submit(cluster, Gang("low", "job", 1, 8), Gang("mid", kind, 2, 4, 100))
        await submit(cluster, Gang("high", "bare", 1, 8, 200, node=cluster.pods("mid")[0]["spec"]["nodeName"]))
        await asyncio.sleep(60)
        assert running(cluster).keys() == {"high", left}
        assert ("low" in evictions(cluster)) == (left == "mid")

    live(play, 2)


def test_a_gang_that_loses_its_place_before_it_has_started_evicts_less_important_ones(live: Live) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await submit(cluster, Gang("low", "job", 1, 8, node="sim-b00-r00-n00"))
        cluster.submit(Gang("a-mid", "bare", 2, 4, 100))
        await submit(cluster, Gang("high", "bare", 1, 8, 200, node="sim-b00-r00-n01"))
        assert running(cluster) == {"high": 1, "a-mid": 2}

    live(play, 2)


@pytest.mark.parametrize("spoilt", ["first", "second"])
def test_a_victim_with_a_tainted_gpu_does_not_shield_the_others(live: Live, spoilt: str) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await submit(cluster, Gang("first", "job", 1, 8), Gang("second", "job", 1, 8))
        cluster.taint_device(cluster.pods(spoilt)[0]["spec"]["nodeName"], True)
        await submit(cluster, Gang("high", "bare", 1, 8, 200))
        assert running(cluster) == {"high": 1, spoilt: 1}

    live(play, 2)


@pytest.mark.parametrize("same_name", [False, True])
def test_an_evicted_replica_is_not_reported_to_wait_and_its_successor_is(live: Live, same_name: bool) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await submit(cluster, Gang("low", "owned", 1, 8))
        [old] = cluster.pods("low")
        if same_name:  # as in a StatefulSet
            create = cluster.create

            def named(storage: str, item: mock_clusters.Item) -> mock_clusters.Item:
                if item["metadata"].get("labels", {}).get("gang") == "low":
                    item["metadata"]["name"] = old["metadata"]["name"]
                return create(storage, item)

            cluster.create = named
        await submit(cluster, Gang("high", "job", 1, 8, 9))
        [new] = cluster.pods("low")
        waiting = {event["involvedObject"]["uid"] for event in cluster.of("events") if event["reason"] == "GangWaiting"}
        assert new["metadata"]["uid"] in waiting
        assert old["metadata"]["uid"] not in waiting

    live(play, 1)
