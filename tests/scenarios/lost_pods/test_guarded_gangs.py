"""A PodDisruptionBudget keeps a gang that has lost a pod in place, as far as the Eviction API would."""

import asyncio
from pathlib import Path

import pytest

from scheduler.common.apiserver import paths
from scheduler.service.loop import gang_updates
from tests.support import disruption_budgets, scenarios, towns
from tests.support.disruption_budgets import BUDGETS
from tests.support.scenarios import in_racks_of_two, make_owned_pod, message, node_of, running_pods


async def start(town: towns.Town, gangs: str, guarded: str, allowed: int, **notes: str) -> None:
    """Run gangs of two pods, each named by a letter, and give some of them one budget that asks for one pod."""
    definitions = paths.of("apiextensions.k8s.io/v1", "customresourcedefinitions")
    await town.home.api.create(definitions, disruption_budgets.DEFINITION)
    await town.restart()
    await in_racks_of_two(town)
    for name in (f"{gang}-{number}" for gang in gangs for number in range(2)):
        make_owned_pod(town, name, 2, 8, {}, **notes)
        await asyncio.sleep(5)
    selector = {"matchExpressions": [{"key": "gang", "operator": "In", "values": list(guarded)}]}
    status = {
        "observedGeneration": 1,
        "disruptionsAllowed": allowed,
        "currentHealthy": 1 + allowed,
        "desiredHealthy": 1,
    }
    town.create(BUDGETS, {"metadata": {"name": "guard"}, "spec": {"selector": selector}, "status": status})
    await asyncio.sleep(5)


def drain(town: towns.Town, gang: str, **notes: str) -> None:
    town.taint(node_of(town, f"{gang}-1"), towns.CORDONED, True)
    town.delete("pods", f"{gang}-1", 0)
    make_owned_pod(town, f"{gang}-next", 2, 8, {}, **notes)


def test_no_budget_protects_a_pod_that_is_pending(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(town: towns.Town) -> None:
        patch = towns.Town.patch
        monkeypatch.setattr(towns.Town, "patch", lambda *given: None if given[1] == "pods" else patch(*given))
        await start(town, "x", "x", 0, required_level="rack")
        assert [pod["status"]["phase"] for pod in town.pods()] == ["Pending"] * 2
        drain(town, "x", required_level="rack")
        await asyncio.sleep(30)
        assert not running_pods(town)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")


def test_a_gang_that_fits_nowhere_does_not_blame_its_budget(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(town: towns.Town) -> None:
        await start(town, "x", "x", 0)
        drain(town, "x")
        await asyncio.sleep(60)
        assert message(town, "gang-x").startswith("1 pod runs, 1 more waits")
        assert "PodDisruptionBudget" not in message(town, "gang-x")

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


@pytest.mark.parametrize("allowed", [0, 1])
def test_a_budget_counts_when_a_node_is_deleted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, allowed: int) -> None:
    async def play(town: towns.Town) -> None:
        await start(town, "x", "x", allowed, required_level="rack")
        town.remove(node_of(town, "x-1"))
        await asyncio.sleep(70)
        make_owned_pod(town, "x-next", 2, 8, {}, required_level="rack")
        await asyncio.sleep(30)
        assert running_pods(town) == (set() if allowed else {"x-0"})

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")


@pytest.mark.parametrize("guarded", "xy")
def test_the_gang_without_a_budget_ends_a_standstill(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, guarded: str
) -> None:
    async def play(town: towns.Town) -> None:
        await start(town, "xy", guarded, 0)
        for gang in "xy":
            drain(town, gang)
        await asyncio.sleep(60)
        assert running_pods(town) == {f"{guarded}-0", f"{guarded}-next"}

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")


def test_two_gangs_do_not_spend_the_same_disruption(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(towns, "END_S", 25.0)

    async def play(town: towns.Town) -> None:
        await start(town, "xy", "xy", 1, required_level="rack")
        for gang in "xy":
            drain(town, gang, required_level="rack")
        await asyncio.sleep(15)
        assert len(running_pods(town)) == 1

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=8")


def test_no_gang_leaves_for_one_that_has_room_by_now(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The less important gang asks first, as it does where only Kueue knows the priorities."""
    monkeypatch.setattr(gang_updates, "_turn", lambda members, *_: (False, 0, members[0].priority if members else 0))

    async def play(town: towns.Town) -> None:
        for name in ("x-0", "x-1", "y-0", "y-1", "z-0"):
            own = {"priority": 100} if name[0] == "y" else {}
            if name[0] == "x":
                own["nodeSelector"] = {"muster.dev/rack": "r0"}
            await in_racks_of_two(town)
            make_owned_pod(town, name, 1 if name == "z-0" else 2, 8, own)
        await asyncio.sleep(5)
        closed = {"matchExpressions": [{"key": "muster.dev/rack", "operator": "NotIn", "values": ["r0"]}]}
        elsewhere = {
            "nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [closed]}}
        }
        for gang, own in (
            ("x", {"nodeSelector": {"muster.dev/rack": "r0"}}),
            ("y", {"priority": 100, "affinity": elsewhere}),
        ):
            town.taint(node_of(town, f"{gang}-1"), towns.CORDONED, True)
            town.delete("pods", f"{gang}-1", 0)
            make_owned_pod(town, f"{gang}-next", 2, 8, own)
        await asyncio.sleep(30)
        assert running_pods(town) == {"x-0", "y-0", "z-0"}
        town.delete("pods", "z-0", 0)
        await asyncio.sleep(30)
        assert running_pods(town) == {"x-0", "y-0", "y-next"}

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=5")
