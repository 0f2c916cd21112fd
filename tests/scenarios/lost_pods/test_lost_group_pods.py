"""A PodGroup that falls below its minimum keeps the devices of its lost pods for a while, as other gangs do."""

import asyncio
from pathlib import Path

import pytest

from scheduler.core.placement import bandwidths
from scheduler.core.placement.packing import role_choice
from scheduler.inputs.workloads import operators, well_known
from scheduler.inputs.workloads.operators import coscheduling, volcano
from tests.support import custom_resources, invariants, live, mock_clusters, scenarios
from tests.support.mock_clusters import Gang
from tests.support.scenarios import last_event


def running(cluster: mock_clusters.MockCluster, name: str) -> int:
    return sum(
        bool(pod["spec"].get("nodeName")) and pod["status"].get("phase") not in mock_clusters.DONE
        for pod in cluster.pods(name)
    )


@pytest.mark.parametrize("then", ["successors", "nothing", "lower minimum"])
def test_devices_are_kept_for_the_next_pods(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, then: str) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        group = Gang("group", "group", 3, 8)
        cluster.submit(group)
        await asyncio.sleep(5)
        cluster.submit(Gang("next", "job", 1, 8))
        await asyncio.sleep(5)
        failed, deleted, _ = (pod["metadata"]["name"] for pod in cluster.pods("group"))
        cluster.patch("pods", failed, {"status": {"phase": "Failed"}}, "status")
        cluster.delete("pods", deleted)
        await asyncio.sleep(30)
        assert not running(cluster, "next")
        assert "are reserved for a replacement" in last_event(cluster, "group", "GangIncomplete")
        for _ in range(2 if then == "successors" else 0):
            cluster._make(group)
            await asyncio.sleep(5)
        if then == "lower minimum":
            cluster.patch("podgroups.scheduling.x-k8s.io", "group", {"spec": {"minMember": 1}})
        await asyncio.sleep(100 if then == "nothing" else 5)
        assert (running(cluster, "group"), running(cluster, "next")) == ((3, 0) if then == "successors" else (1, 1))
        [record] = [
            item for item in cluster.of(invariants.RECORDS) if item["metadata"]["name"] == "sigs-podgroup-group"
        ]
        short = (
            "the gang is running with 1 of 3 pods; more will join it when they are created" if then == "nothing" else ""
        )
        assert (record["status"]["phase"], record["status"].get("message", "")) == ("Running", short)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


def test_pods_that_wait_for_a_stale_minimum_are_told_so(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        group = Gang("group", "group", 3, 8)
        cluster.submit(group)
        await asyncio.sleep(5)
        for pod in cluster.pods("group")[1:]:
            cluster.delete("pods", pod["metadata"]["name"])
        await asyncio.sleep(10)
        cluster._make(group)
        await asyncio.sleep(15)
        text = invariants.records(cluster)["sigs-podgroup-group"][2]
        assert (
            "1 new pod will start when the others exist, or after that time" in text and "lower spec.minMember" in text
        )
        await asyncio.sleep(110)
        assert running(cluster, "group") == 2
        cluster.delete("pods", cluster.pods("group")[1]["metadata"]["name"])
        await asyncio.sleep(10)
        cluster._make(group)
        await asyncio.sleep(5)
        assert running(cluster, "group") == 2, "all lost pods have their successors"
        for pod in cluster.pods("group"):
            cluster.delete("pods", pod["metadata"]["name"])
        await asyncio.sleep(60)
        cluster._make(group)
        await asyncio.sleep(60)
        text = invariants.records(cluster)["sigs-podgroup-group"][2]
        assert "waiting for 2 of 3 pods" in text and "lower spec.minMember of PodGroup default/group" in text
        assert "if an operator reverts that" in text

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


def test_a_group_that_is_resumed_below_its_minimum_is_told_so(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """KubeRay leaves `minMember` as it was. The pods come while the devices of the last ones are still kept."""

    async def play(cluster: mock_clusters.MockCluster) -> None:
        group = Gang("group", "group", 3, 8)
        cluster.submit(group)
        await asyncio.sleep(5)
        for pod in cluster.pods("group"):
            cluster.delete("pods", pod["metadata"]["name"])
        cluster._make(group)
        await asyncio.sleep(15)
        text = invariants.records(cluster)["sigs-podgroup-group"][2]
        assert "are reserved for a replacement" in text and "lower spec.minMember of PodGroup default/group" in text

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


@pytest.mark.parametrize("stops", [False, True])
def test_a_late_event_says_only_of_a_group_with_pods_that_it_runs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, stops: bool
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        group = Gang("group", "group", 3, 8)
        cluster.submit(group)
        await asyncio.sleep(5)
        cluster.delete("pods", cluster.pods("group")[0]["metadata"]["name"])
        await asyncio.sleep(30)
        cluster.delete("pods", cluster.pods("group")[0]["metadata"]["name"])
        await asyncio.sleep(95)
        assert "is running with 1 of 3" in invariants.records(cluster)["sigs-podgroup-group"][2]
        assert "is running with" not in last_event(cluster, "group", "GangIncomplete")
        if stops:
            cluster.delete("pods", cluster.pods("group")[0]["metadata"]["name"])
            cluster._make(group)
        await asyncio.sleep(8)
        assert ("is running with 1 of 3" in last_event(cluster, "group", "GangIncomplete")) != stops

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


@pytest.mark.parametrize(("least", "phase"), [(1, "Failed"), (2, "Succeeded")])
def test_nothing_is_kept_for_a_pod_that_is_not_needed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, least: int, phase: str
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.submit(Gang("group", "group", 2, 8, least=least))
        await asyncio.sleep(5)
        cluster.submit(Gang("next", "job", 1, 8))
        cluster.patch("pods", cluster.pods("group")[0]["metadata"]["name"], {"status": {"phase": phase}}, "status")
        await asyncio.sleep(10)
        assert running(cluster, "next")

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


@pytest.mark.parametrize(
    ("kind", "phase", "remade"),
    [
        (volcano.KIND, "Failed", True),
        (volcano.KIND, "Failed", False),
        (volcano.KIND, "Succeeded", False),
        (coscheduling.KIND, "Failed", True),
        (coscheduling.KIND, "Succeeded", False),
    ],
)
def test_devices_are_kept_while_an_operator_makes_the_pod_group_anew(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str, phase: str, remade: bool
) -> None:
    version = operators.registry().kinds[kind].api_version
    storage = f"podgroups.{version.partition('/')[0]}"

    def make(cluster: mock_clusters.MockCluster, *pods: str) -> None:
        cluster.create(storage, {"metadata": {"name": "group"}, "spec": {"minMember": 2}})
        for name in pods:
            pod = live.pod(name, claim="gpus-8")
            pod["metadata"]["labels"] = {"gang": "group"}
            if kind == coscheduling.KIND:
                pod["metadata"]["labels"][coscheduling.GROUP] = "group"
            else:
                pod["metadata"]["annotations"][volcano.GROUPS[0]] = "group"
            cluster.create("pods", pod)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        if kind != coscheduling.KIND:
            await custom_resources.install(cluster.home, version, "PodGroup")
            await cluster.restart()
        make(cluster, "a", "b")
        await asyncio.sleep(5)
        cluster.submit(Gang("next", "job", 1, 8))
        await asyncio.sleep(5)
        assert running(cluster, "group") == 2
        cluster.delete(storage, "group")
        cluster.patch("pods", "b", {"status": {"phase": phase}}, "status")
        await asyncio.sleep(15)
        assert running(cluster, "next") == (phase == "Succeeded")
        if remade:
            cluster.delete("pods", "b")
            make(cluster, "c")
        await asyncio.sleep(10 if remade else 120)
        assert (running(cluster, "group"), running(cluster, "next")) == ((2, 0) if remade else (1, 1))

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_the_group_of_a_replica_set_learns_what_holds_a_rolling_update_up(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        group = Gang("group", "group", 2, 8)
        cluster.submit(group)
        for pod in cluster.pods("group"):
            cluster.delete("pods", pod["metadata"]["name"])
        cluster._make(group)
        await asyncio.sleep(70)
        assert "maxSurge" not in invariants.records(cluster)["sigs-podgroup-group"][2]
        [pod] = cluster.pods("group")
        cluster.patch("pods", pod["metadata"]["name"], {"metadata": {"labels": {well_known.TEMPLATE_HASH: "new"}}})
        await asyncio.sleep(70)
        assert "maxSurge: 100%" in invariants.records(cluster)["sigs-podgroup-group"][2]

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


@pytest.mark.parametrize("case", ["gone", "ending", "elastic", "restart"])
def test_pods_that_are_made_anew_one_by_one_keep_their_gang_even(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, case: str
) -> None:
    """The other node has room for one more pod, and the node with the fewest GPUs bounds the bandwidth."""

    async def play(cluster: mock_clusters.MockCluster) -> None:
        group = Gang("group", "group", 6, 2, least=4 if case == "elastic" else 0)
        await cluster.home.stop()  # so that an elastic gang starts whole
        cluster.submit(group)
        await cluster.home.start(**cluster.settings)
        await asyncio.sleep(10)
        for pod in cluster.pods("group"):
            cluster.delete("pods", pod["metadata"]["name"])
            await asyncio.sleep(1 if case == "ending" else 15)
            if case == "restart":
                await cluster.restart()
                await asyncio.sleep(5)
            cluster._make(group)
            await asyncio.sleep(20)
            nodes = [pod["spec"].get("nodeName") for pod in cluster.pods("group")]
            assert [nodes.count(node) for node in set(nodes)] == [3, 3]

    monkeypatch.setattr(mock_clusters, "END_S", 3.0)
    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


@pytest.mark.parametrize(("size", "gpus", "busy"), [(2, 2, 2), (4, 2, 2), (5, 2, 1)])
def test_a_successor_takes_gpus_that_are_linked_to_those_of_its_gang(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, size: int, gpus: int, busy: int
) -> None:
    """Others leave GPUs that are as good for one pod, but have no NVLink to those of the rest."""

    async def play(cluster: mock_clusters.MockCluster) -> None:
        def speed() -> int:
            core = scenarios.machine(cluster)
            grants = core.placed_gangs["default/sigs-podgroup-group"].placement.grants
            return role_choice.bandwidth_ignoring_pod_isolation(
                core.scoring.topology, grants, core.scoring, bandwidths.DEFAULT
            )

        names = [node["metadata"]["name"] for node in cluster.of("nodes")]
        others = [Gang(f"{node}-{number}", "bare", 1, 2, node=node) for node in names for number in range(busy)]
        for gang in (*others, group := Gang("group", "group", size, gpus)):
            cluster.submit(gang)
            await asyncio.sleep(5)
        for gang in others:
            cluster.end(gang.name)
        await asyncio.sleep(10)
        first = speed()
        for pod in cluster.pods("group"):
            cluster.delete("pods", pod["metadata"]["name"])
            await asyncio.sleep(10)
            cluster._make(group)
            await asyncio.sleep(10)
            assert speed() >= first > 12_000

    scenarios.run(tmp_path, monkeypatch, play, "dgx-1v=3")


def test_successors_come_when_deleted_nodes_have_renumbered_the_fleet(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        half, full, stays, goes = sorted(node["metadata"]["name"] for node in cluster.of("nodes"))
        for gang in (Gang("half", "bare", 1, 4, node=half), Gang("full", "bare", 1, 8, node=full)):
            cluster.submit(gang)
        await asyncio.sleep(5)
        cluster.submit(Gang("job", "job", 6, 2))
        await asyncio.sleep(10)
        cluster.remove(full)
        cluster.remove(goes)
        await asyncio.sleep(150)
        nodes = [pod["spec"].get("nodeName") for pod in cluster.pods("job") if invariants.alive(pod)]
        assert sorted(nodes) == [half] * 2 + [stays] * 4

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")
