"""Preemption among pods without a controller."""

import asyncio
from pathlib import Path

import pytest

from scheduler.common.apiserver import client, errors
from tests.support import live, scenarios, towns
from tests.support.scenarios import running_names


def make(town: towns.Town, name: str, gpus: int, priority: int, finalizers: tuple[str, ...] = ()) -> None:
    pod = live.pod(name, claim=f"gpus-{gpus}")
    pod["metadata"] |= {"labels": {"gang": name}, "finalizers": list(finalizers)}
    pod["spec"]["priority"] = priority
    town.create("pods", pod)


def test_nothing_is_kept_for_a_victim_that_a_finalizer_keeps(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(town: towns.Town) -> None:
        make(town, "victim", 4, 1, ("example.com/hold",))
        await asyncio.sleep(10)
        make(town, "big", 8, 100)
        await asyncio.sleep(3)
        town.patch("pods", "victim", {"status": {"phase": "Failed"}}, "status")
        await asyncio.sleep(10)
        assert running_names(town) == ["big"]
        town.delete("pods", "big", 0)
        await asyncio.sleep(5)
        make(town, "next", 8, 1)
        await asyncio.sleep(10)
        assert running_names(town) == ["next"]

    scenarios.run(tmp_path, monkeypatch, play, preempt="execute")


@pytest.mark.parametrize("owner", ["", "ReplicaSet"])
def test_a_victim_that_will_not_come_back_keeps_no_node_while_it_ends(tmp_path, monkeypatch, owner) -> None:
    async def play(town: towns.Town) -> None:
        make(town, "victim", 8, 1, ("example.com/hold",))
        reference = town.controller("apps/v1", owner, "web")
        town.patch("pods", "victim", {"metadata": {"ownerReferences": [reference] if owner else []}})
        make(town, "equal", 8, 100)
        await asyncio.sleep(10)
        make(town, "big", 8, 100)
        await asyncio.sleep(3)
        make(town, "next", 8, 1)
        town.delete("pods", "equal", 0)
        await asyncio.sleep(5)
        assert "next" in running_names(town)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2", preempt="execute")


@pytest.mark.parametrize(("grace_s", "asks_at"), [(90, 110), (600, 50)])
def test_no_node_is_asked_for_that_would_come_after_the_victim_has_ended(
    tmp_path, monkeypatch, grace_s, asks_at
) -> None:
    def asks(town: towns.Town) -> bool:
        return any(
            each.get("reason") == "Unschedulable" for each in town.pods("big")[0]["status"].get("conditions", ())
        )

    async def play(town: towns.Town) -> None:
        victim = live.pod("victim")
        victim["metadata"]["labels"] = {"gang": "victim"}
        victim["spec"]["terminationGracePeriodSeconds"] = grace_s
        town.create("pods", victim)
        await asyncio.sleep(10)
        make(town, "big", 8, 100)
        await asyncio.sleep(asks_at - 15)
        assert not asks(town)
        await asyncio.sleep(15)
        assert asks(town)

    monkeypatch.setattr(towns, "END_S", 3600.0)
    scenarios.run(tmp_path, monkeypatch, play, preempt="execute")


@pytest.fixture
def refuses(monkeypatch):
    """While this list is not empty, a policy refuses to delete the pod `victim`."""
    refuses, request = [True], client.Client.request

    async def guarded(api, method, path, *more, **named):
        if refuses and (method == "DELETE" or path.endswith("/eviction")) and "/pods/victim" in path:
            raise errors.ApiError(403, "Forbidden", "a policy says no")
        return await request(api, method, path, *more, **named)

    monkeypatch.setattr(client.Client, "request", guarded)
    return refuses


def test_a_victim_stays_beside_a_waiting_gang_that_would_not_fit_without_it(tmp_path, monkeypatch, refuses):
    async def play(town: towns.Town) -> None:
        make(town, "victim", 8, 1)
        make(town, "top", 8, 200)
        await asyncio.sleep(10)
        for rank in range(2):
            wide = live.pod(f"wide-{rank}", "wide", 2)
            wide["metadata"]["labels"], wide["spec"]["priority"] = {"gang": "wide"}, 1
            town.create("pods", wide)
        make(town, "big", 8, 100)
        await asyncio.sleep(40)
        town.delete("pods", "big", 0)
        await asyncio.sleep(460)
        refuses.clear()
        await asyncio.sleep(120)
        assert running_names(town) == ["top", "victim"]

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2", preempt="execute")


@pytest.mark.parametrize("needed", [False, True])
def test_a_victim_that_can_not_be_deleted_is_named_and_stays_once_nobody_needs_its_gpus(
    tmp_path, monkeypatch, refuses, needed
):
    async def play(town: towns.Town) -> None:
        make(town, "victim", 8, 1)
        make(town, "equal", 8, 100)
        await asyncio.sleep(10)
        make(town, "big", 8, 100)
        await asyncio.sleep(45)
        said = {
            event["involvedObject"]["name"] for event in town.of("events") if "a policy says no" in event["message"]
        }
        assert said == {"victim", "big"}
        if not needed:
            town.delete("pods", "equal", 0)
        await asyncio.sleep(360)  # longer than a plan waits for its devices
        refuses.clear()
        await asyncio.sleep(60)
        assert running_names(town) == (["big", "equal"] if needed else ["big", "victim"])
        make(town, "next", 8, 100)
        await asyncio.sleep(60)
        assert "victim" not in running_names(town) and ("next" in running_names(town)) != needed

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2", preempt="execute")
