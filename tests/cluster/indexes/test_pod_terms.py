"""Terms of affinity count as in kube-scheduler: for each pod that they select, and also those of pods that run."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from scheduler.gang import decision_machine, events
from scheduler.lifecycle.views import gang_views
from scheduler.model import levels
from tests.support import affinities, live, scenarios, towns
from tests.support.affinities import PREFERRED


def _term(gang: str) -> dict[str, Any]:
    return {"labelSelector": {"matchLabels": {"gang": gang}}, "topologyKey": levels.HOSTNAME}


def _wish(field: str, gang: str) -> dict[str, Any]:
    return {field: {PREFERRED: [{"weight": 10, "podAffinityTerm": _term(gang)}]}}


def _names(town: towns.Town) -> list[str]:
    return sorted(node["metadata"]["name"] for node in town.of("nodes"))


def _run(town: towns.Town, name: str, node: str, **affinity: Any) -> None:
    spec = {"nodeName": node, "containers": [{"name": "c", "image": "c"}], "affinity": affinity}
    town.create("pods", {"metadata": {"name": name, "labels": {"gang": "cache"}}, "spec": spec})


async def _read(town: towns.Town, pod: dict[str, Any], **affinity: Any) -> str | None:
    """Make a pod with GPUs, and return its node."""
    await asyncio.sleep(2)
    pod["metadata"]["labels"] = {"gang": "reader"}
    pod["spec"]["affinity"] = affinity
    town.create("pods", pod)
    await asyncio.sleep(10)
    [made] = [each for each in town.pods("reader") if each["metadata"]["name"] == pod["metadata"]["name"]]
    return made["spec"].get("nodeName")


@pytest.mark.parametrize(("field", "counts"), [("podAffinity", (1, 2)), ("podAntiAffinity", (2, 1))])
def test_a_wish_counts_for_each_pod_that_it_selects(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, field: str, counts: tuple[int, int]
) -> None:
    async def play(town: towns.Town) -> None:
        for node, count in zip(_names(town), counts, strict=True):
            for number in range(count):
                _run(town, f"{node}-{number}", node)
        assert await _read(town, live.pod("w", claim="gpus-2"), **_wish(field, "cache")) == _names(town)[1]

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


@pytest.mark.parametrize(("field", "place"), [("podAffinity", 1), ("podAntiAffinity", 0)])
def test_the_wish_of_a_running_pod_counts_for_a_new_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, field: str, place: int
) -> None:
    async def play(town: towns.Town) -> None:
        _run(town, "cache", _names(town)[place], **_wish(field, "reader"))
        assert await _read(town, live.pod("w", claim="gpus-2")) == _names(town)[1]

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_a_wish_parts_no_role_and_holds_for_a_pod_that_joins_a_running_gang(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(town: towns.Town) -> None:
        first, last = _names(town)
        wish = _wish("podAffinity", "cache")
        await _read(town, live.pod("w-0", "reader", 2, "gpus-2"), **wish)
        assert await _read(town, live.pod("w-1", "reader", 2, "gpus-2"), **wish) == first
        _run(town, "cache", last)
        asked, handle = [], decision_machine.Machine.handle
        monkeypatch.setattr(decision_machine.Machine, "handle", lambda *given: asked.append(given[1]) or handle(*given))
        town.delete("pods", "w-1", grace_s=0)
        assert await _read(town, live.pod("w-1", "reader", 2, "gpus-2"), **wish)
        assert {len(event.gang.roles) for event in asked if isinstance(event, events.GangChanged)} == {1}
        assert await _read(town, live.pod("w-2", "reader", 2, "gpus-2"), **wish) == last

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_a_pod_that_waits_keeps_off_one_that_comes_later_and_repels_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(town: towns.Town) -> None:
        [node] = _names(town)
        town.submit(towns.Gang("busy", "bare", 1, 8))
        assert await _read(town, live.pod("w", claim="gpus-2")) is None
        _run(town, "foe", node, podAntiAffinity={affinities.REQUIRED: [_term("reader")]})
        await asyncio.sleep(2)
        town.delete("pods", town.pods("busy")[0]["metadata"]["name"], grace_s=0)
        await asyncio.sleep(30)
        assert town.pods("reader")[0]["spec"].get("schedulingGates")
        town.delete("pods", "foe", grace_s=0)
        await asyncio.sleep(10)
        assert scenarios.running(town) == {"reader"}

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.parametrize("spread", [False, True])
def test_replicas_that_wish_to_be_apart_over_a_label_that_is_no_level_are_even(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, spread: bool
) -> None:
    async def play(town: towns.Town) -> None:
        for node, kind in zip(_names(town), ("spot", "spot", "reserved"), strict=True):
            town.patch("nodes", node, {"metadata": {"labels": {"capacity": kind}}})
        await asyncio.sleep(5)
        term = _term("web") | {"topologyKey": "capacity"}
        rules = {"affinity": {"podAntiAffinity": {PREFERRED: [{"weight": 1, "podAffinityTerm": term}]}}}
        if spread:
            rules = {"topologySpreadConstraints": [term | {"maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway"}]}
        for number in range(4):
            pod = live.pod(f"web-{number}", claim="gpus-2")
            pod["metadata"]["labels"] = {"gang": "web"}
            town.create("pods", pod | {"spec": pod["spec"] | rules})
        await asyncio.sleep(30)
        nodes = [pod["spec"].get("nodeName") for pod in town.pods("web")]
        assert all(nodes) and nodes.count(_names(town)[-1]) == 2

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


def test_the_wish_of_a_running_pod_to_keep_off_its_like_counts_for_one_without_that_wish(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(town: towns.Town) -> None:
        both = {"matchExpressions": [{"key": "gang", "operator": "In", "values": ["cache", "reader"]}]}
        wish = {"weight": 10, "podAffinityTerm": _term("") | {"labelSelector": both}}
        _run(town, "cache", _names(town)[0], podAntiAffinity={PREFERRED: [wish]})
        assert await _read(town, live.pod("w", claim="gpus-2")) == _names(town)[1]

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_a_wish_to_spread_likes_nodes_without_its_label_least(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(town: towns.Town) -> None:
        town.patch("nodes", _names(town)[1], {"metadata": {"labels": {"capacity": "spot"}}})
        await asyncio.sleep(5)
        rule = _term("web") | {"topologyKey": "capacity", "maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway"}
        for number in range(3):
            pod = live.pod(f"web-{number}", claim="gpus-2")
            pod["metadata"]["labels"] = {"gang": "web"}
            town.create("pods", pod | {"spec": pod["spec"] | {"topologySpreadConstraints": [rule]}})
            await asyncio.sleep(5)
        assert [pod["spec"].get("nodeName") for pod in town.pods("web")] == [_names(town)[1]] * 3

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_a_wish_to_spread_does_not_count_pods_that_end(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(town: towns.Town) -> None:
        for node, kind in zip(_names(town), ("spot", "reserved"), strict=True):
            town.patch("nodes", node, {"metadata": {"labels": {"capacity": kind}}})
        for name, place in (("stays", 0), ("ends", 1), ("ends-too", 1)):
            spec = {"nodeName": _names(town)[place], "containers": [{"name": "c", "image": "c"}]}
            metadata = {"name": name, "labels": {"gang": "reader"}, "finalizers": ["example.com/keep"]}
            town.create("pods", {"metadata": metadata, "spec": spec})
            if place:
                town.delete("pods", name, grace_s=3600)
        pod = live.pod("w", claim="gpus-2")
        rule = _term("reader") | {"topologyKey": "capacity", "maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway"}
        pod["spec"]["topologySpreadConstraints"] = [rule]
        assert await _read(town, pod) == _names(town)[1]

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_a_waiting_gang_is_read_again_only_for_pods_that_its_terms_select(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(town: towns.Town) -> None:
        [node], beside = _names(town), {affinities.REQUIRED: [_term("store")]}
        assert await _read(town, live.pod("w", claim="gpus-2"), podAffinity=beside) is None
        read, see = [], gang_views.GangView.see
        monkeypatch.setattr(gang_views.GangView, "see", lambda *given: read.append(given[1]) or see(*given))
        _run(town, "other", node, **_wish("podAntiAffinity", "cache"))
        await asyncio.sleep(1)
        assert not read
        town.patch("pods", "other", {"metadata": {"labels": {"gang": "store"}}})
        await asyncio.sleep(5)
        assert town.pods("reader")[0]["spec"].get("nodeName") == node

    scenarios.run(tmp_path, monkeypatch, play)
