"""Pods with any mix of shared claims and their own, in each order, alone and in gangs."""

import asyncio
from pathlib import Path

import pytest

from tests.inputs.claims.shared_claims import Item, pod_with_claims, share_claim
from tests.support import invariants, mock_clusters, scenarios


def _places(cluster: mock_clusters.MockCluster) -> dict[str, str]:
    """Return the node of each pod, having checked that it is released, has all its devices there, and none is given twice."""
    devices = {}
    for claim in cluster.of(mock_clusters.CLAIMS):
        rows = ((claim.get("status") or {}).get("allocation") or {}).get("devices", {}).get("results", ())
        devices[claim["metadata"]["name"]] = [(row["pool"], row["device"]) for row in rows]
    given = [device for several in devices.values() for device in several]
    assert len(given) == len(set(given))
    places = {}
    for pod in cluster.pods():
        name, spec = pod["metadata"]["name"], pod["spec"]
        made = [each["resourceClaimName"] for each in pod["status"].get("resourceClaimStatuses", ())]
        claims = [*made, *filter(None, (each.get("resourceClaimName") for each in spec["resourceClaims"]))]
        assert not spec.get("schedulingGates") and all(devices[claim] for claim in claims), (name, _said(cluster))
        [places[name]] = {node for claim in claims for node, _ in devices[claim]}
        assert spec.get("nodeName", places[name]) == places[name]
    free = scenarios.machine(cluster).snapshot.free_mask.tolist()
    assert sum(mask.bit_count() for mask in free) == 24 - len(given)
    return places


def _said(cluster: mock_clusters.MockCluster) -> list[str]:
    return [f"{event['reason']}: {event['message']}" for event in cluster.of("events")]


@pytest.mark.parametrize(
    "story",
    [
        "x, xo",
        "xo, x",
        "ox, xo, xo",
        "x, xy, yo",
        "xo xo x",
        "[xo xo]",
        "[x xo xo o]",
        "[xo yo xo yo xo yo]",
        "[xo xy yo]",
        "x, [xo xo o]",
        "x, [x o]",
        "[xo xo], xo",
    ],
)
def test_pods_run_where_their_shared_claims_are(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, story: str) -> None:
    """A comma is a pause, and brackets are around a gang."""

    async def play(cluster: mock_clusters.MockCluster) -> None:
        await cluster.home.manage()  # a pod whose shared claim loses its devices has no gate any more
        share_claim(cluster)
        for turn, step in enumerate(story.split(", ")):
            several = step.strip("[]").split()
            for rank, claims in enumerate(several):
                cluster.create(
                    "pods", pod_with_claims(f"p{turn}-{rank}", claims, f"g{turn}" * ("[" in step), len(several))
                )
            await asyncio.sleep(5)
        places = _places(cluster)
        await cluster.restart()
        await asyncio.sleep(20)
        assert _places(cluster) == places
        assert {record[:2] for record in invariants.records(cluster).values()} <= {("Running", "Running")}
        cluster.delete("pods", "p0-0", 0)
        cluster.submit(mock_clusters.Gang("next", "bare", 1, 1))
        await asyncio.sleep(20)
        if not story.startswith("["):  # a gang keeps the devices of a lost pod
            assert places.items() - _places(cluster).items() == {("p0-0", places["p0-0"])}
        assert not [text for text in _said(cluster) if text.startswith(("GangInvalid", "DeviceConflict", "GangRolled"))]

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


@pytest.mark.parametrize("lost", ["p-0", "p-1"])
def test_a_successor_runs_beside_the_shared_claim(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, lost: str) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        share_claim(cluster)
        for name in ("p-0", "p-1"):
            cluster.create("pods", pod_with_claims(name, "xo", "g", 2))
        await asyncio.sleep(5)
        [node] = set(_places(cluster).values())
        cluster.delete("pods", lost, 0)
        await asyncio.sleep(2)
        cluster.create("pods", pod_with_claims("p-2", "xo", "g", 2))
        await asyncio.sleep(5)
        assert list(_places(cluster).values()) == [node, node]
        assert not [text for text in _said(cluster) if text.startswith(("DeviceConflict", "GangEvicted", "GangRolled"))]

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


def test_a_gang_waits_whole_for_capacity_beside_a_shared_claim(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        share_claim(cluster)
        cluster.create("pods", pod_with_claims("first", "x"))
        cluster.create("pods", pod_with_claims("filler", "xo", own=4))
        await asyncio.sleep(5)
        for name, claims in (("p-0", "x"), ("p-1", "xo")):
            cluster.create("pods", pod_with_claims(name, claims, "g", 2, own=4))
        await asyncio.sleep(20)
        assert all(pod["spec"].get("schedulingGates") for pod in cluster.pods("g"))
        assert "the devices of claim x can't be used there" in invariants.records(cluster)["gang-g"][2]
        cluster.delete("pods", "filler", 0)
        await asyncio.sleep(20)
        assert len(set(_places(cluster).values())) == 1

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


@pytest.mark.parametrize(("size", "staying"), [(3, {"first"}), (4, set())])
def test_a_pod_that_borrows_a_claim_leaves_alone_or_with_the_first(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, size: int, staying: set[str]
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        share_claim(cluster)
        for pod in (pod_with_claims("first", "x"), pod_with_claims("second", "xo", own=4)):
            cluster.create("pods", pod)
            await asyncio.sleep(5)
        cluster.submit(mock_clusters.Gang("high", "bare", size, 2, 1000))
        await asyncio.sleep(60)
        assert scenarios.running(cluster) == {"high", *staying}

    scenarios.run(tmp_path, monkeypatch, play)


def test_the_pods_of_a_job_share_a_claim_beside_their_own(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    create = mock_clusters.MockCluster.create

    def sharing(cluster: mock_clusters.MockCluster, storage: str, item: Item) -> Item:
        if storage == "pods":
            item["spec"]["resourceClaims"] = pod_with_claims("", "xo")["spec"]["resourceClaims"]
        return create(cluster, storage, item)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        share_claim(cluster)
        cluster.submit(mock_clusters.Gang("train", "job", 3, 2))
        for lost in ("train-0", "train-1", ""):
            await asyncio.sleep(30)
            places = _places(cluster)
            assert len(places) == 3 and len(set(places.values())) == 1
            cluster.delete("pods", lost)
        assert cluster.made["train"] == 5

    monkeypatch.setattr(mock_clusters.MockCluster, "create", sharing)
    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


def test_a_pod_that_shares_the_devices_of_its_gang_gets_its_events(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.submit(mock_clusters.Gang("full", "bare", 1, 8))
        await asyncio.sleep(5)
        share_claim(cluster)
        for rank in range(2):
            cluster.create("pods", pod_with_claims(f"p{rank}", "x", "pair", 2))
        await asyncio.sleep(5)
        cluster.end("full")
        await asyncio.sleep(30)
        events = {event["reason"] for event in cluster.of("events") if event["involvedObject"]["name"] == "p1"}
        assert events == {"GangWaiting", "GangPlanned"}

    scenarios.run(tmp_path, monkeypatch, play)
