"""A PodDisruptionBudget keeps a gang that has lost a pod in place, as far as the Eviction API would."""

import asyncio
from pathlib import Path

import pytest

from scheduler.common.apiserver import paths
from scheduler.programs.service.loop import gang_updates
from tests.support import disruption_budgets, mock_clusters, scenarios
from tests.support.disruption_budgets import BUDGETS
from tests.support.scenarios import in_racks_of_two, make_owned_pod, message, node_of, running_pods


async def start(cluster: mock_clusters.MockCluster, gangs: str, guarded: str, allowed: int, **notes: str) -> None:
    """Run gangs of two pods, each named by a letter, and give some of them one budget that asks for one pod."""
    definitions = paths.of("apiextensions.k8s.io/v1", "customresourcedefinitions")
    await cluster.home.api.create(definitions, disruption_budgets.DEFINITION)
    await cluster.restart()
    await in_racks_of_two(cluster)
    for name in (f"{gang}-{number}" for gang in gangs for number in range(2)):
        make_owned_pod(cluster, name, 2, 8, {}, **notes)
        await asyncio.sleep(5)
    selector = {"matchExpressions": [{"key": "gang", "operator": "In", "values": list(guarded)}]}
    status = {
        "observedGeneration": 1,
        "disruptionsAllowed": allowed,
        "currentHealthy": 1 + allowed,
        "desiredHealthy": 1,
    }
    cluster.create(BUDGETS, {"metadata": {"name": "guard"}, "spec": {"selector": selector}, "status": status})
    await asyncio.sleep(5)


def drain(cluster: mock_clusters.MockCluster, gang: str, **notes: str) -> None:
    cluster.taint(node_of(cluster, f"{gang}-1"), mock_clusters.CORDONED, True)
    cluster.delete("pods", f"{gang}-1", 0)
    make_owned_pod(cluster, f"{gang}-next", 2, 8, {}, **notes)


def test_no_budget_protects_a_pod_that_is_pending(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        patch = mock_clusters.MockCluster.patch
        monkeypatch.setattr(
            mock_clusters.MockCluster, "patch", lambda *given: None if given[1] == "pods" else patch(*given)
        )
        await start(cluster, "x", "x", 0, required_level="rack")
        assert [pod["status"]["phase"] for pod in cluster.pods()] == ["Pending"] * 2
        drain(cluster, "x", required_level="rack")
        await asyncio.sleep(30)
        assert not running_pods(cluster)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")


def test_a_gang_that_fits_nowhere_does_not_blame_its_budget(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await start(cluster, "x", "x", 0)
        drain(cluster, "x")
        await asyncio.sleep(60)
        assert message(cluster, "gang-x").startswith("1 pod is running, 1 more is waiting")
        assert "PodDisruptionBudget" not in message(cluster, "gang-x")

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


@pytest.mark.parametrize("allowed", [0, 1])
def test_a_budget_counts_when_a_node_is_deleted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, allowed: int) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await start(cluster, "x", "x", allowed, required_level="rack")
        cluster.remove(node_of(cluster, "x-1"))
        await asyncio.sleep(70)
        make_owned_pod(cluster, "x-next", 2, 8, {}, required_level="rack")
        await asyncio.sleep(30)
        assert running_pods(cluster) == (set() if allowed else {"x-0"})

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")


@pytest.mark.parametrize("guarded", "xy")
def test_the_gang_without_a_budget_ends_a_standstill(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, guarded: str
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await start(cluster, "xy", guarded, 0)
        for gang in "xy":
            drain(cluster, gang)
        await asyncio.sleep(60)
        assert running_pods(cluster) == {f"{guarded}-0", f"{guarded}-next"}

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")


def test_two_gangs_do_not_spend_the_same_disruption(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mock_clusters, "END_S", 25.0)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        await start(cluster, "xy", "xy", 1, required_level="rack")
        for gang in "xy":
            drain(cluster, gang, required_level="rack")
        await asyncio.sleep(15)
        assert len(running_pods(cluster)) == 1

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=8")


def test_no_gang_leaves_for_one_that_has_capacity_by_now(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The less important gang asks first, as it does where only Kueue knows the priorities."""
    monkeypatch.setattr(gang_updates, "_turn", lambda members, *_: (False, 0, members[0].priority if members else 0))

    async def play(cluster: mock_clusters.MockCluster) -> None:
        for name in ("x-0", "x-1", "y-0", "y-1", "z-0"):
            own = {"priority": 100} if name[0] == "y" else {}
            if name[0] == "x":
                own["nodeSelector"] = {"muster.dev/rack": "r0"}
            await in_racks_of_two(cluster)
            make_owned_pod(cluster, name, 1 if name == "z-0" else 2, 8, own)
        await asyncio.sleep(5)
        closed = {"matchExpressions": [{"key": "muster.dev/rack", "operator": "NotIn", "values": ["r0"]}]}
        elsewhere = {
            "nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [closed]}}
        }
        for gang, own in (
            ("x", {"nodeSelector": {"muster.dev/rack": "r0"}}),
            ("y", {"priority": 100, "affinity": elsewhere}),
        ):
            cluster.taint(node_of(cluster, f"{gang}-1"), mock_clusters.CORDONED, True)
            cluster.delete("pods", f"{gang}-1", 0)
            make_owned_pod(cluster, f"{gang}-next", 2, 8, own)
        await asyncio.sleep(30)
        assert running_pods(cluster) == {"x-0", "y-0", "z-0"}
        cluster.delete("pods", "z-0", 0)
        await asyncio.sleep(30)
        assert running_pods(cluster) == {"x-0", "y-0", "y-next"}

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=5", preempt="never")
