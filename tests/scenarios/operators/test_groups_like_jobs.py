"""Lost pods and evictions in PodGroups. What holds for every operator is in `test_every_operator`."""

import asyncio
from pathlib import Path

import pytest

from tests.support import groups, live, mock_clusters
from tests.support.groups import Group, job, running


@pytest.mark.parametrize(("kind", "pause_s"), [*((kind, 15) for kind in groups.KINDS), ("annotated", 4)])
def test_devices_are_kept_while_all_pods_are_made_anew(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str, pause_s: int
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        group = Group(cluster, kind, (2,), owner="StatefulSet")
        pods = group.make(0, 0)
        await job(cluster, "next")
        group.delete(*pods)
        await asyncio.sleep(pause_s)
        pods = group.make(0, 0)
        await asyncio.sleep(5)
        assert running(cluster) == 2
        group.delete(*pods)
        await asyncio.sleep(25)
        assert running(cluster, "next") and not group.status()

    groups.run(tmp_path, monkeypatch, play, 2)


def test_a_pod_above_the_minimum_leaves_its_devices_to_its_successor(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        group = Group(cluster, "sigs", (1,))
        _, lost = group.make(0, 0)
        await job(cluster, "next")
        group.delete(lost)
        await asyncio.sleep(1)
        group.make(0)
        await asyncio.sleep(15)
        assert running(cluster) == 2

    groups.run(tmp_path, monkeypatch, play, 2)


@pytest.mark.parametrize("kind", ["bare", "owned"])
def test_deleted_pods_without_a_known_controller_are_not_evicted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        monkeypatch.setattr(mock_clusters, "END_S", 25.0)
        cluster.submit(mock_clusters.Gang("g", kind, 2, 8))
        await asyncio.sleep(5)
        cluster.end("g")
        await job(cluster, "urgent", 2, priority=9)
        await asyncio.sleep(12)
        assert any(
            "the gang is terminating" in record["status"]["message"] for record in cluster.of(mock_clusters.RECORDS)
        )
        await asyncio.sleep(25)
        assert running(cluster, "urgent") == 2
        assert "GangEvicted" not in {event["reason"] for event in cluster.of("events")}

    groups.run(tmp_path, monkeypatch, play, 2)


@pytest.mark.parametrize("urgent", [False, True])
def test_pods_that_an_operator_restarts_keep_their_place_unless_it_is_taken(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, urgent: bool
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        monkeypatch.setattr(mock_clusters, "END_S", 25.0)
        group = Group(cluster, "annotated", (2,))
        first, second = group.make(0, 0)
        await asyncio.sleep(5)
        group.delete(first, second)
        await job(cluster, "next", 2, priority=9 if urgent else 0)
        cluster.delete("pods", first, 0)
        group.make(0)
        await asyncio.sleep(16)
        group.make(0)
        await asyncio.sleep(5)
        assert (running(cluster), running(cluster, "next")) == ((0, 2) if urgent else (2, 0))
        assert not {"GangEvicted", "DeviceConflict"} & {event["reason"] for event in cluster.of("events")}
        cluster.end("next")
        await asyncio.sleep(40)
        assert running(cluster) == 2

    groups.run(tmp_path, monkeypatch, play, 2)


@pytest.mark.parametrize("kind", ["native", "sigs"])
def test_a_group_below_its_minimum_reports_it_and_has_no_pods_to_spare(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        group = Group(cluster, kind, (3,))
        lost, *_ = group.make(0, 0, 0)
        await asyncio.sleep(5)
        group.delete(lost)
        for _ in range(2):
            await asyncio.sleep(150)
            assert group.status()["message"].startswith("the gang is running with 2 of 3 pods")
            await cluster.restart()
        [lost] = group.make(0)
        await asyncio.sleep(15)
        assert running(cluster) == 3 and not group.status().get("message")
        group.delete(lost)
        await asyncio.sleep(150)
        await job(cluster, "urgent", 2, priority=9)
        assert running(cluster) == 0

    groups.run(tmp_path, monkeypatch, play, 3)


def test_nothing_is_kept_for_pods_of_a_composite_group_that_succeeded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        group = Group(cluster, "composite", (2, 2))
        pods = group.make(0, 0, 1, 1)
        await job(cluster, "next", 3)
        for name in pods[:3]:
            cluster.patch("pods", name, {"status": {"phase": "Succeeded"}}, "status")
        await asyncio.sleep(15)
        assert running(cluster, "next") == 3 and not group.status().get("message")

    groups.run(tmp_path, monkeypatch, play, 4)


@pytest.mark.parametrize("kind", ["native", "composite"])
@pytest.mark.parametrize(("mode", "left"), [("single", 2), ("all", 0)])
def test_the_disruption_mode_reports_whether_single_pods_leave(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str, mode: str, left: int
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        Group(cluster, kind, (1,), {"disruptionMode": {mode: {}}}).make(0, 0, 0)
        await job(cluster, "urgent", priority=9)
        assert (running(cluster), running(cluster, "urgent")) == (left, 1)

    groups.run(tmp_path, monkeypatch, play, 3)


@pytest.mark.parametrize("kind", ["native", "composite"])
def test_a_group_that_never_preempts_evicts_nobody(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await job(cluster, "low")
        never = {"preemptionPolicy": "Never", "priority": 9}
        Group(cluster, kind, (1,), never).make(0, more=never)
        await asyncio.sleep(10)
        assert (running(cluster), running(cluster, "low")) == (0, 1)

    groups.run(tmp_path, monkeypatch, play, 1)


@pytest.mark.parametrize("kind", ["native", "composite"])
def test_a_successor_of_a_group_that_is_half_done_reports_what_helps(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        group = Group(cluster, kind, (3,))
        done, lost, _ = group.make(0, 0, 0)
        await asyncio.sleep(5)
        cluster.patch("pods", done, {"status": {"phase": "Succeeded"}}, "status")
        group.delete(lost)
        group.make(0)
        await asyncio.sleep(30)
        assert "lower the minCount" in group.status()["message"]

    groups.run(tmp_path, monkeypatch, play, 3)


def test_a_driver_counts_among_the_pods_that_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        group = Group(cluster, "annotated", (3,))
        lost, *_ = *group.make(0, 0), group.make(0, devices=False)
        await asyncio.sleep(5)
        group.delete(lost)
        await asyncio.sleep(150)
        assert group.status()["message"].startswith("the gang is running with 2 of 3 pods")

    groups.run(tmp_path, monkeypatch, play, 2)


@pytest.mark.parametrize("protection", ["annotation", "priority", "driver"])
def test_a_gang_that_lacks_pods_stays_protected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, protection: str
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        annotations = {"muster.dev/preemptible": "false"} if protection == "annotation" else {}
        priority = 50 if protection == "priority" else 0
        kind = "sigs" if protection == "driver" else "composite"  # kube-scheduler wants one priority in its own groups
        group = Group(cluster, kind, (1, 1, 1), {"priority": priority}, annotations)
        lost, _ = group.make(0, 1, priority=priority)
        group.make(2, priority=50 if protection == "driver" else priority, devices=False)
        await job(cluster, "urgent", 2, priority=9)
        group.delete(lost)
        for _ in range(2):
            await asyncio.sleep(150)
            assert running(cluster) == 1
            await cluster.restart()

    groups.run(tmp_path, monkeypatch, play, 2)


def test_groups_above_the_minimum_start_whole_when_there_is_capacity(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await job(cluster, "first", 2)
        await job(cluster, "second", 1)
        Group(cluster, "composite", (9, 2, 2, 2), groups=1).make(*[0] * 9, 1, 1, 2, 2, 3, 3)
        for ends, count in (("", 2), ("first", 4), ("second", 6)):
            cluster.end(ends)
            await asyncio.sleep(15)
            assert running(cluster) == count

    groups.run(tmp_path, monkeypatch, play, 6)


def test_a_group_that_lacks_pods_holds_up_no_others(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        group = Group(cluster, "composite", (2, 1), groups=1)
        group.make(0, 1)
        await asyncio.sleep(15)
        assert running(cluster) == 1
        assert any("default/g0 has fewer pods than its minCount" in str(event) for event in cluster.of("events"))
        group.make(0)
        await asyncio.sleep(5)
        assert sorted(pod["metadata"]["annotations"]["muster.dev/planned-rank"] for pod in cluster.pods()) == list(
            "012"
        )

    groups.run(tmp_path, monkeypatch, play, 3)


@pytest.mark.parametrize("hopeless", ["selector", "cpu"])
def test_a_group_that_can_never_fit_holds_up_no_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, hopeless: str
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        group = Group(cluster, "composite", (1, 2), groups=1)
        large = [{"name": "main", "image": "x", "resources": {"requests": {"cpu": "9999"}}}]
        group.make(0, more={"nodeSelector": {"pool": "x"}} if hopeless == "selector" else {"containers": large})
        group.make(1, 1)
        await asyncio.sleep(15)
        assert running(cluster) == 2
        await cluster.restart()
        for node in cluster.of("nodes"):
            cluster.patch("nodes", node["metadata"]["name"], {"metadata": {"labels": {"pool": "x"}}})
        await asyncio.sleep(15)
        assert running(cluster) == (3 if hopeless == "selector" else 2)

    groups.run(tmp_path, monkeypatch, play, 3)


@pytest.mark.parametrize("needed", [1, 2])
def test_a_group_whose_claim_suits_no_device_holds_up_no_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, needed: int
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.create(mock_clusters.TEMPLATES, live.template("odd", 8, "later.example"))
        group = Group(cluster, "composite", (1, 2), groups=needed)
        group.make(0, more={"resourceClaims": [{"name": "devices", "resourceClaimTemplateName": "odd"}]})
        group.make(1, 1)
        for _ in range(2):
            await asyncio.sleep(15)
            assert running(cluster) == (2 if needed == 1 else 0)
            assert any(
                each["reason"] == "GangInvalid" and "later.example" in str(each) for each in cluster.of("events")
            )
            await cluster.restart()
        cluster.create("deviceclasses.resource.k8s.io", live.device_class("later.example"))
        await asyncio.sleep(15)
        assert running(cluster) == 3

    groups.run(tmp_path, monkeypatch, play, 3)


@pytest.mark.parametrize("kind", ["annotated", "lone", "replica"])
def test_nobody_is_evicted_while_a_pod_that_ends_has_the_capacity(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await job(cluster, "other")
        group = Group(cluster, "annotated", (1,), owner="ReplicaSet" if kind == "replica" else "Job")
        alone: dict[str, object] = {"annotations": {}}
        alone |= {"ownerReferences": []} if kind == "lone" else {}
        [pod] = group.make(0, priority=1, above={} if kind == "annotated" else alone)
        await asyncio.sleep(5)
        group.delete(pod)
        cluster.submit(mock_clusters.Gang("urgent", "job", 1, 8, 9))
        await asyncio.sleep(60)
        assert running(cluster, "urgent") == 1
        assert not [event for event in cluster.of("events") if event["reason"] == "GangEvicted"]

    groups.run(tmp_path, monkeypatch, play, 2)
