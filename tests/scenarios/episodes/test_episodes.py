"""A cluster that has settled stays as it is when the scheduler restarts, and all that it says is true."""

import asyncio
import dataclasses
from pathlib import Path

import pytest

from tests.support import clocks, episodes, invariants, mock_clusters
from tests.support.mock_clusters import Gang

N0, N1, N2 = (f"sim-b00-r00-n0{number}" for number in range(3))
FULL = ("submit", Gang("full", "bare", 2, 8)), ("pause", 30)
PARTS = ("small", 2), ("large", 3)

KNOWN = {
    "the-only-pod-that-waits-of-a-running-gang-is-made-anew": episodes.Episode(
        "hgx-h100=2",
        [("submit", Gang("wide", "owned", 3, 8, least=1)), ("pause", 0.2), ("lose", "wide", 2, 0), ("settle",)],
    ),
    "a-gang-between-two-lone-pods-of-one-second": episodes.Episode(
        "dgx-a100=6",
        [("submit", Gang("pinned", "group", 1, 8, node="sim-b00-r00-n05")), ("submit", Gang("job", "job", 3, 4))]
        + [("submit", Gang("first", "bare", 1, 8)), ("cordon", N2, True)]
        + [("submit", Gang("between", "bare", 4, 4, 1000, least=4)), ("submit", Gang("last", "bare", 1, 8, 1000))]
        + [("settle",)],
        {"queue": "fifo"},
    ),
    "quota-that-is-kept-until-a-time-that-moves-away": episodes.Episode(
        "hgx-h100=4",
        [("submit", Gang("short", "owned", 2, 8, 1000, "a")), ("pause", 1), ("apply again", "short")]
        + [("submit", Gang("runs", "bare", 1, 2, 1000, "a")), ("pause", 5)]
        + [("submit", Gang("due", "owned", 2, 8, 1000, "a", least=2)), ("settle",), ("end", "short"), ("settle",)]
        + [("submit", Gang("small", "group", 1, 8, 0, "a")), ("settle",)],
        {"queue": "quick", "tenants": True},
    ),
    "a-node-lost-while-all-successors-wait-for-their-devices": episodes.Episode(
        "hgx-h100=2",
        [("submit", Gang("next", "bare", 2, 8)), ("pause", 1), ("apply again", "next"), ("pause", 0.02)]
        + [("remove", N0), ("settle",)],
    ),
    "an-older-gang-behind-a-more-important-one": episodes.Episode(
        "hgx-h100=3",
        [*FULL, ("submit", Gang("next", "bare", 2, 8)), ("pause", 30), ("submit", Gang("small", "bare", 1, 2))]
        + [("pause", 30), ("submit", Gang("vip", "bare", 2, 8, 1000)), ("pause", 30), ("end", "next"), ("settle",)],
        {"queue": "fifo"},
    ),
    "devices-that-were-kept-for-successors-of-pods-that-hang": episodes.Episode(
        "hgx-h100=3,dgx-a100=3",
        [("submit", Gang("gone", "owned", 2, 2, level="rack")), ("pause", 5), ("end", "gone"), ("ready", N0, False)]
        + [("pause", 5), ("remove", N0), ("pause", 100)],
    ),
    "a-pod-succeeds-and-leaves-fewer-than-the-minimum": episodes.Episode(
        "hgx-h100=2",
        [("submit", Gang("ends", "owned", 2, 8, least=2)), ("pause", 30), ("succeed", "ends", 1)]
        + [("submit", Gang("late", "bare", 1, 8)), ("settle",)],
    ),
    "room-for-one-of-two-pods-whose-node-is-gone-and-that-are-not-deleted-yet": episodes.Episode(
        "hgx-h100=2",
        [("submit", Gang("job", "job", 3, 4)), ("pause", 30), ("refuse", 409, 12), ("remove", N1), ("pause", 400)],
    ),
    "nodes-that-leave-while-a-gang-waits-for-its-next-pods": episodes.Episode(
        "hgx-h100=3",
        [("submit", Gang("job", "job", 4, 2)), ("pause", 100), ("remove", N0), ("pause", 0.02), ("remove", N1)]
        + [("pause", 100), ("return", N0), ("pause", 30), ("cordon", N2, True), ("settle",)],
    ),
    "pods-made-anew-one-by-one-while-they-wait": episodes.Episode(
        "hgx-h100=2",
        [*FULL, ("submit", Gang("late", "owned", 2, 8)), ("pause", 30)]
        + [("lose", "late", 0, 0), ("pause", 1)] * 2
        + [("settle",)],
    ),
    "a-pod-lost-of-a-gang-that-could-never-start": episodes.Episode(
        "hgx-h100=2", [("submit", Gang("large", "bare", 3, 8)), ("pause", 30), ("lose", "large", 1, 0), ("settle",)]
    ),
    "all-nodes-of-a-job-drained-and-no-others-free": episodes.Episode(
        "dgx-a100=3",
        [("submit", Gang("job", "job", 2, 8, 1000, "b")), ("pause", 30), ("submit", Gang("full", "bare", 1, 8, 0, "a"))]
        + [("pause", 30), ("drain", N0), ("drain", N1), ("submit", Gang("late", "bare", 2, 8, 0, "b")), ("settle",)],
        {"tenants": True},
    ),
    "a-quota-that-is-used-on-devices-which-are-not-published": episodes.Episode(
        "hgx-h100=4",
        [("submit", Gang("runs", "bare", 2, 8, tenant="a")), ("pause", 30)]
        + [("submit", Gang("waits", "bare", 1, 8, tenant="a")), ("pause", 30)]
        + [("withdraw", node) for node in (N0, N1, N2)]
        + [("settle",)],
        {"tenants": True},
    ),
    "devices-that-were-kept-for-a-worker-beside-a-driver": episodes.Episode(
        "hgx-h100=2",
        [("submit", Gang("led", "bare", 2, 1, driver=True)), ("pause", 30), ("lose", "led", 0, 0), ("settle",)],
    ),
    "a-pod-that-never-ends-of-a-job-that-was-suspended": episodes.Episode(
        "hgx-h100=2",
        [("submit", Gang("job", "job", 2, 2)), ("pause", 30), ("submit", Gang("late", "bare", 2, 8)), ("pause", 30)]
        + [("linger", "job", 0), ("pause", 30), ("restart",), ("pause", 30), ("suspend", "job", True), ("settle",)],
    ),
    "gangs-that-run-and-wait-while-nodes-publish-nothing": episodes.Episode(
        "hgx-h100=3",
        [("submit", Gang("runs", "bare", 2, 8)), ("pause", 30), ("submit", Gang("waits", "bare", 2, 8)), ("pause", 30)]
        + [("lose", "runs", 0, 0), ("withdraw", N0), ("withdraw", N1), ("settle",)],
    ),
    "devices-that-one-gang-gives-back-while-another-lacks-pods": episodes.Episode(
        "hgx-h100=3",
        [("submit", Gang("shrinks", "bare", 2, 8, least=1)), ("pause", 30), ("lose", "shrinks", 0, 0), ("pause", 30)]
        + [("submit", Gang("grows", "bare", 2, 8, least=1)), ("settle",)],
    ),
    "records-that-somebody-deletes": episodes.Episode(
        "hgx-h100=2", [*FULL, ("submit", Gang("late", "job", 2, 8)), ("pause", 30), ("unrecord",), ("settle",)]
    ),
    "a-record-that-the-api-server-does-not-delete-at-once": episodes.Episode(
        "hgx-h100=2",
        [
            ("submit", Gang("group", "group", 2, 8)),
            ("pause", 30),
            ("succeed", "group"),
            ("refuse", 500, 400),
            ("pause", 300),
        ]
        + [("settle",)],
    ),
    "the-only-pod-with-devices-hangs-on-a-dead-node": episodes.Episode(
        "hgx-h100=2",
        [("submit", Gang("first", "bare", 1, 8)), ("pause", 30), ("submit", Gang("elastic", "bare", 2, 8, least=1))]
        + [("pause", 30), ("ready", N1, False), ("settle",)],
    ),
    "a-pod-hangs-on-a-dead-node-and-its-job-is-deleted": episodes.Episode(
        "hgx-h100=2",
        [("submit", Gang("job", "job", 2, 8)), ("pause", 30), ("ready", N1, False), ("end", "job"), ("settle",)],
    ),
    "a-device-fails-for-which-the-successors-of-all-pods-wait": episodes.Episode(
        "hgx-h100=2",
        [*FULL, ("apply again", "full"), ("pause", 1), ("broken", N1, True), ("submit", Gang("late", "bare", 2, 4))]
        + [("settle",)],
    ),
    "a-job-that-is-applied-again-while-it-is-first-in-the-queue": episodes.Episode(
        "hgx-h100=2",
        [("submit", Gang("runs", "bare", 1, 8)), ("pause", 30), ("submit", Gang("first", "job", 2, 8)), ("pause", 30)]
        + [("submit", Gang("small", "bare", 2, 1)), ("pause", 30), ("apply again", "first"), ("settle",)],
        {"queue": "fifo"},
    ),
    "a-gang-that-gets-due-while-nothing-happens": episodes.Episode(
        "hgx-h100=3",
        [("submit", Gang("runs", "bare", 2, 8, tenant="a")), ("pause", 30)]
        + [("submit", Gang("waits", "bare", 2, 2, tenant="a")), ("settle",)],
        {"tenants": True, "patience_s": 600.0},
    ),
    "a-small-gang-leaves-the-quota-to-one-that-has-waited-too-long": episodes.Episode(
        "hgx-h100=3",
        [("submit", Gang("runs", "bare", 1, 8, tenant="a")), ("submit", Gang("wide", "bare", 2, 8, tenant="a"))]
        + [("pause", 400), ("submit", Gang("small", "bare", 1, 8, tenant="a")), ("settle",)],
        {"tenants": True, "patience_s": 100.0},
    ),
    "a-gang-that-has-waited-too-long-gets-its-quota-by-the-loss-of-a-node": episodes.Episode(
        "hgx-h100=3",
        [
            ("submit", Gang("short", "owned", 2, 8, tenant="a")),
            ("pause", 30),
            ("submit", Gang("runs", "bare", 1, 4, 0, "b")),
        ]
        + [("submit", Gang("waits", "bare", 2, 4, tenant="a")), ("pause", 400), ("remove", N1), ("settle",)],
        {"tenants": True, "patience_s": 100.0},
    ),
    "the-driver-of-an-evicted-gang-without-a-controller-hangs": episodes.Episode(
        "hgx-h100=5",
        [
            ("submit", Gang("small", "bare", 3, 1, 0, "b", level="rack")),
            ("submit", Gang("gone", "bare", 4, 8, 0, "b", 2, True)),
        ]
        + [("pause", 0.02), ("ready", N2, False), ("pause", 400), ("succeed", "gone", 1), ("ready", N0, False)]
        + [("remove", N1), ("settle",)],
        {"tenants": True},
    ),
    "nodes-are-kept-after-a-later-gang-was-refused": episodes.Episode(
        "hgx-h100=2",
        [("submit", Gang("runs", "bare", 2, 4)), ("pause", 5), ("submit", Gang("half", "bare", 1, 4)), ("pause", 5)]
        + [("submit", Gang("first", "bare", 2, 4)), ("pause", 5), ("submit", Gang("later", "bare", 2, 8)), ("settle",)],
        {"patience_s": 100.0},
    ),
    "a-gang-that-has-waited-too-long-gets-its-quota-from-pods-that-still-end": episodes.Episode(
        "hgx-h100=3",
        [("submit", Gang("ends", "bare", 1, 8, tenant="a")), ("submit", Gang("runs", "bare", 2, 8, tenant="b"))]
        + [("pause", 30), ("submit", Gang("wide", "bare", 2, 8, tenant="a")), ("pause", 400), ("end", "ends")]
        + [("settle",)],
        {"tenants": True, "patience_s": 100.0},
    ),
    "an-evicted-pod-without-a-controller-hangs": episodes.Episode(
        "hgx-h100=2",
        [*FULL, ("ready", N1, False), ("submit", Gang("vip", "bare", 1, 8, 1000)), ("settle",)],
        {"preempt": "execute"},
    ),
    "a-podgroup-loses-its-minimum-while-a-plan-is-half-written": episodes.Episode(
        "hgx-h100=4",
        [("submit", Gang(name, "bare", 2, 8, group="both", together=4)) for name in ("one", "two")]
        + [("pause", 30), ("apply again", "one"), ("pause", 0.2), ("succeed", "two", 0), ("pause", 1)]
        + [("refuse", 409, 12), ("pause", 5), ("settle",)],
        {"groups": True},
    ),
    **{
        f"a-{what}-is-lost-for-good-while-its-gang-is-first-in-the-queue": episodes.Episode(
            "hgx-h100=2",
            [*FULL, ("submit", Gang("first", "bare", 2, 8)), ("pause", 30), ("submit", Gang("next", "bare", 2, 8))]
            + [("pause", 30), loss, ("pause", 30), ("end", "full"), ("settle",)],
        )
        for what, loss in (("pod", ("lose", "first", 0, 0)), ("claim", ("unclaim", "first", 0)))
    },
    "a-lone-pod-between-two-gangs-of-the-same-second": episodes.Episode(
        "hgx-h100=1",
        [("submit", Gang("runs", "bare", 1, 4)), ("pause", 30), ("submit", Gang("first", "bare", 2, 4)), ("pause", 0.1)]
        + [("submit", Gang("lone", "bare", 1, 1)), ("pause", 0.1), ("submit", Gang("last", "bare", 2, 1)), ("settle",)],
        {"queue": "fifo"},
    ),
    "a-gang-of-a-group-that-its-quota-never-holds": episodes.Episode(
        "hgx-h100=5",
        [("submit", Gang(name, "bare", size, 8, tenant="a", group="both", together=5)) for name, size in PARTS]
        + [("settle",)],
        {"groups": True, "tenants": True},
    ),
    "a-pod-hangs-of-a-deleted-gang-whose-quota-another-has-taken": episodes.Episode(
        "hgx-h100=3",
        [("submit", Gang("gone", "owned", 2, 4, tenant="a")), ("pause", 30), ("linger", "gone", 1), ("end", "gone")]
        + [("pause", 1), ("submit", Gang("vip", "bare", 2, 8, 1000, "a")), ("pause", 30)]
        + [("submit", Gang("waits", "job", 1, 8, tenant="a")), ("settle",)],
        {"tenants": True, "preempt": "execute"},
    ),
}
"""Days on which something was wrong once."""


FOUND_WITH = {"queue": "skip", "preempt": "never", "patience_s": 0.0, "least_bandwidth": 0}
"""The known episodes are the fewest steps that showed their fault under these settings."""


@pytest.mark.parametrize(
    "settings", [pytest.param({}, marks=pytest.mark.long), FOUND_WITH], ids=["installed", "as-found"]
)
@pytest.mark.parametrize("episode", KNOWN.values(), ids=KNOWN)
def test_what_was_wrong_once_is_well(episode: episodes.Episode, settings: dict) -> None:
    assert not episodes.violations(dataclasses.replace(episode, settings=settings | episode.settings))


@pytest.mark.parametrize("seed", [1, 2, 5, 749, 1001])
def test_a_random_episode(seed: int) -> None:
    """``python -m tests.scenarios.episodes SEED`` finds the fewest steps that show a fault."""
    episode = episodes.of(seed)
    wrong = episodes.violations(episode)
    assert not wrong, "\n".join([str(episode), *wrong])


@clocks.virtual
async def test_a_new_scheduler_lets_no_gang_grow_into_what_a_more_important_one_takes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    mock_clusters.quiet_scheduler(monkeypatch)
    async with episodes.running_cluster(tmp_path, "hgx-h100=2", {}) as cluster:
        for gang in (Gang("ends", "bare", 1, 8), Gang("elastic", "bare", 2, 8, least=1)):
            cluster.submit(gang)
            await asyncio.sleep(30)
        await cluster.home.stop()
        cluster.end("ends")
        cluster.submit(Gang("vip", "bare", 1, 8, 1000))
        await asyncio.sleep(30)
        await cluster.home.start(**cluster.settings)
        await asyncio.sleep(30)
        runs = {name: bool(pod.node) for name, pod in invariants.seen(cluster).items()}
        assert runs == {"elastic-1": True, "elastic-2": False, "vip-3": True}


@clocks.virtual
async def test_a_gang_that_is_due_keeps_its_nodes_under_a_new_scheduler(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """By what is known at the restart it would not be due, and an older gang that is due later fits there.

    The sweeps are of one template: the first is brief, and the second runs long.
    """
    mock_clusters.quiet_scheduler(monkeypatch)
    async with episodes.running_cluster(tmp_path, "hgx-h100=2", {"preempt": "never"}) as cluster:
        for name, gpus in ("runs", 8), ("sweep-1", 4), ("sweep-2", 4), ("older", 8):
            cluster.submit(Gang(name, "job", 1, gpus))
            await asyncio.sleep(10)
        cluster.end("sweep-1")
        await asyncio.sleep(30)
        cluster.submit(Gang("sweep-3", "job", 2, 8))
        await asyncio.sleep(1500)
        cluster.end("sweep-2")
        await asyncio.sleep(100)
        for _ in range(2):
            assert invariants.keeper(cluster) == "job-sweep-3"
            await cluster.restart()
            await asyncio.sleep(30)
            assert invariants.gated(cluster.pods("older")[0])
        assert invariants.keeper(cluster) == "job-sweep-3"


@pytest.mark.parametrize("least", [0, 1])
@clocks.virtual
async def test_nobody_leaves_for_bare_pods_whose_node_is_gone(
    least: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    mock_clusters.quiet_scheduler(monkeypatch)
    async with episodes.running_cluster(tmp_path, "hgx-h100=3", {}) as cluster:
        for gang in (Gang("vip", "bare", 2, 8, 1000, least=least), Gang("low", "bare", 1, 8)):
            cluster.submit(gang)
            await asyncio.sleep(30)
        cluster.remove(N1)
        await asyncio.sleep(100)
        assert len(cluster.pods("vip")) == len(cluster.pods("low")) == 1


@clocks.virtual
async def test_a_group_without_capacity_does_not_take_devices_again_and_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    mock_clusters.quiet_scheduler(monkeypatch)
    async with episodes.running_cluster(tmp_path, "hgx-h100=4", {"groups": True}) as cluster:
        cluster.submit(Gang("runs", "bare", 1, 4))
        for group, gpus in ("first", 8), ("second", 4):
            await asyncio.sleep(30)
            for name in "ab":
                cluster.submit(Gang(f"{group}-{name}", "bare", 2, gpus, group=group, together=4))
        await asyncio.sleep(100)
        settled = [item["metadata"]["resourceVersion"] for item in cluster.of(mock_clusters.RECORDS)]
        await asyncio.sleep(200)
        assert [item["metadata"]["resourceVersion"] for item in cluster.of(mock_clusters.RECORDS)] == settled
        cluster.end("first-a")
        cluster.end("first-b")
        await asyncio.sleep(30)
        assert all(pod.node for pod in invariants.seen(cluster).values())


@clocks.virtual
async def test_devices_in_place_of_a_lost_node_are_not_kept_for_ever(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    mock_clusters.quiet_scheduler(monkeypatch)
    async with episodes.running_cluster(tmp_path, "hgx-h100=3", {}) as cluster:
        for gang in (Gang("vip", "owned", 2, 8, 1000, least=1), Gang("low", "job", 1, 8)):
            cluster.submit(gang)
            await asyncio.sleep(30)
        del cluster.gangs["vip"]  # its controller makes no more pods
        cluster.remove(N1)
        await asyncio.sleep(800)
        assert [bool(pod.node) for pod in invariants.seen(cluster).values()] == [True, True]


@clocks.virtual
async def test_both_gangs_of_a_group_report_that_no_quota_holds_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The second is first seen while devices are kept for the other."""
    mock_clusters.quiet_scheduler(monkeypatch)
    async with episodes.running_cluster(tmp_path, "hgx-h100=3", {"groups": True, "tenants": True}) as cluster:
        cluster.submit(Gang("runs", "bare", 1, 8, tenant="a"))
        await asyncio.sleep(30)
        for name, size in PARTS:
            cluster.submit(Gang(name, "bare", size, 4, tenant="a", group="both", together=5))
        await asyncio.sleep(60)
        assert ["a larger quota" in message for *_, message in invariants.records(cluster).values()] == [True, True]


@clocks.virtual
async def test_a_new_scheduler_lets_no_gang_grow_into_kept_nodes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    mock_clusters.quiet_scheduler(monkeypatch)
    async with episodes.running_cluster(tmp_path, "hgx-h100=2", {"patience_s": 60.0, "queue": "skip"}) as cluster:
        for gang in (Gang("ends", "bare", 1, 8), Gang("elastic", "bare", 2, 8, least=1), Gang("wide", "job", 2, 8)):
            cluster.submit(gang)
            await asyncio.sleep(100)
        cluster.end("ends")
        await asyncio.sleep(30)
        before = invariants.seen(cluster)
        assert sum(not pod.gated for pod in before.values()) == 1
        await cluster.restart()
        await asyncio.sleep(30)
        assert invariants.seen(cluster) == before


@pytest.mark.parametrize("tainted", [False, True], ids=["healthy", "with-a-tainted-gpu"])
@clocks.virtual
async def test_a_pod_that_comes_back_with_its_node_is_adopted_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, tainted: bool
) -> None:
    mock_clusters.quiet_scheduler(monkeypatch)
    async with episodes.running_cluster(tmp_path, "hgx-h100=3", {"tenants": True}) as cluster:
        cluster.taint(N2, mock_clusters.CORDONED, True)
        cluster.submit(Gang("job", "job", 2, 8, tenant="a"))
        await asyncio.sleep(30)
        if tainted:
            cluster.taint_device(N1, True)
        pods, places = invariants.seen(cluster), invariants.places(cluster)
        cluster.remove(N1)
        await cluster.restart()
        await asyncio.sleep(5)
        cluster.bring_back(N1)
        await asyncio.sleep(30)
        assert (invariants.seen(cluster), invariants.places(cluster)) == (pods, places)
        assert "waiting" not in invariants.records(cluster)["job-job"][2]
        cluster.taint(N2, mock_clusters.CORDONED, False)
        cluster.submit(Gang("more", "job", 1, 8, tenant="a"))
        await asyncio.sleep(30)
        phase, _, message = invariants.records(cluster)["job-more"]
        assert phase == "Waiting" and "tenant a is already using 16 of at most 16 GPUs" in message


@pytest.mark.parametrize("queue", ["quick", "skip"])
@clocks.virtual
async def test_a_new_scheduler_keeps_the_nodes_of_a_gang_that_it_cannot_adopt_yet(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, queue: str
) -> None:
    mock_clusters.quiet_scheduler(monkeypatch)
    settings = {"queue": queue, "patience_s": 60.0, "preempt": "never"}
    async with episodes.running_cluster(tmp_path, "hgx-h100=3", settings) as cluster:
        for gang in (Gang("hidden", "job", 2, 8), Gang("wide", "job", 2, 8)):
            cluster.submit(gang)
            await asyncio.sleep(100)
        cluster.withdraw(invariants.seen(cluster)["hidden-0"].node)
        await cluster.restart()
        await asyncio.sleep(30)
        cluster.submit(Gang("small", "job", 1, 8))
        await asyncio.sleep(30)
        assert "nodes are reserved for Job default/wide" in invariants.records(cluster)["job-small"][2]
        cluster.end("hidden")
        await asyncio.sleep(60)
        assert invariants.records(cluster)["job-wide"][0] == "Running"
