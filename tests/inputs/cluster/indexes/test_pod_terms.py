"""Terms of affinity count as in kube-scheduler: for each pod that they select, and also those of pods that run."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from scheduler.controller.lifecycle.views import gang_views
from scheduler.core.gang import decision_machine, events
from scheduler.core.model import levels
from tests.support import affinities, live, mock_clusters, scenarios
from tests.support.affinities import PREFERRED


def _term(gang: str) -> dict[str, Any]:
    return {"labelSelector": {"matchLabels": {"gang": gang}}, "topologyKey": levels.HOSTNAME}


def _wish(field: str, gang: str) -> dict[str, Any]:
    return {field: {PREFERRED: [{"weight": 10, "podAffinityTerm": _term(gang)}]}}


def _names(cluster: mock_clusters.MockCluster) -> list[str]:
    return sorted(node["metadata"]["name"] for node in cluster.of("nodes"))


def _run(cluster: mock_clusters.MockCluster, name: str, node: str, **affinity: Any) -> None:
    spec = {"nodeName": node, "containers": [{"name": "c", "image": "c"}], "affinity": affinity}
    cluster.create("pods", {"metadata": {"name": name, "labels": {"gang": "cache"}}, "spec": spec})


async def _read(cluster: mock_clusters.MockCluster, pod: dict[str, Any], **affinity: Any) -> str | None:
    """Make a pod with GPUs, and return its node."""
    await asyncio.sleep(2)
    pod["metadata"]["labels"] = {"gang": "reader"}
    pod["spec"]["affinity"] = affinity
    cluster.create("pods", pod)
    await asyncio.sleep(10)
    [made] = [each for each in cluster.pods("reader") if each["metadata"]["name"] == pod["metadata"]["name"]]
    return made["spec"].get("nodeName")


@pytest.mark.parametrize(("field", "counts"), [("podAffinity", (1, 2)), ("podAntiAffinity", (2, 1))])
def test_a_wish_counts_for_each_pod_that_it_selects(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, field: str, counts: tuple[int, int]
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        for node, count in zip(_names(cluster), counts, strict=True):
            for number in range(count):
                _run(cluster, f"{node}-{number}", node)
        assert await _read(cluster, live.pod("w", claim="gpus-2"), **_wish(field, "cache")) == _names(cluster)[1]

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


@pytest.mark.parametrize(("field", "place"), [("podAffinity", 1), ("podAntiAffinity", 0)])
def test_the_wish_of_a_running_pod_counts_for_a_new_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, field: str, place: int
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        _run(cluster, "cache", _names(cluster)[place], **_wish(field, "reader"))
        assert await _read(cluster, live.pod("w", claim="gpus-2")) == _names(cluster)[1]

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_a_wish_parts_no_role_and_holds_for_a_pod_that_joins_a_running_gang(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        first, last = _names(cluster)
        wish = _wish("podAffinity", "cache")
        await _read(cluster, live.pod("w-0", "reader", 2, "gpus-2"), **wish)
        assert await _read(cluster, live.pod("w-1", "reader", 2, "gpus-2"), **wish) == first
        _run(cluster, "cache", last)
        asked, handle = [], decision_machine.Machine.handle
        monkeypatch.setattr(decision_machine.Machine, "handle", lambda *given: asked.append(given[1]) or handle(*given))
        cluster.delete("pods", "w-1", grace_s=0)
        assert await _read(cluster, live.pod("w-1", "reader", 2, "gpus-2"), **wish)
        assert {len(event.gang.roles) for event in asked if isinstance(event, events.GangChanged)} == {1}
        assert await _read(cluster, live.pod("w-2", "reader", 2, "gpus-2"), **wish) == last

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_a_pod_that_waits_keeps_off_one_that_comes_later_and_repels_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        [node] = _names(cluster)
        cluster.submit(mock_clusters.Gang("busy", "bare", 1, 8))
        assert await _read(cluster, live.pod("w", claim="gpus-2")) is None
        _run(cluster, "foe", node, podAntiAffinity={affinities.REQUIRED: [_term("reader")]})
        await asyncio.sleep(2)
        cluster.delete("pods", cluster.pods("busy")[0]["metadata"]["name"], grace_s=0)
        await asyncio.sleep(30)
        assert cluster.pods("reader")[0]["spec"].get("schedulingGates")
        cluster.delete("pods", "foe", grace_s=0)
        await asyncio.sleep(10)
        assert scenarios.running(cluster) == {"reader"}

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.parametrize("spread", [False, True])
def test_replicas_that_wish_to_be_apart_over_a_label_that_is_no_level_are_even(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, spread: bool
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        for node, kind in zip(_names(cluster), ("spot", "spot", "reserved"), strict=True):
            cluster.patch("nodes", node, {"metadata": {"labels": {"capacity": kind}}})
        await asyncio.sleep(5)
        term = _term("web") | {"topologyKey": "capacity"}
        rules = {"affinity": {"podAntiAffinity": {PREFERRED: [{"weight": 1, "podAffinityTerm": term}]}}}
        if spread:
            rules = {"topologySpreadConstraints": [term | {"maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway"}]}
        for number in range(4):
            pod = live.pod(f"web-{number}", claim="gpus-2")
            pod["metadata"]["labels"] = {"gang": "web"}
            cluster.create("pods", pod | {"spec": pod["spec"] | rules})
        await asyncio.sleep(30)
        nodes = [pod["spec"].get("nodeName") for pod in cluster.pods("web")]
        assert all(nodes) and nodes.count(_names(cluster)[-1]) == 2

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


def test_the_wish_of_a_running_pod_to_keep_off_its_like_counts_for_one_without_that_wish(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        both = {"matchExpressions": [{"key": "gang", "operator": "In", "values": ["cache", "reader"]}]}
        wish = {"weight": 10, "podAffinityTerm": _term("") | {"labelSelector": both}}
        _run(cluster, "cache", _names(cluster)[0], podAntiAffinity={PREFERRED: [wish]})
        assert await _read(cluster, live.pod("w", claim="gpus-2")) == _names(cluster)[1]

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_a_wish_to_spread_likes_nodes_without_its_label_least(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.patch("nodes", _names(cluster)[1], {"metadata": {"labels": {"capacity": "spot"}}})
        await asyncio.sleep(5)
        rule = _term("web") | {"topologyKey": "capacity", "maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway"}
        for number in range(3):
            pod = live.pod(f"web-{number}", claim="gpus-2")
            pod["metadata"]["labels"] = {"gang": "web"}
            cluster.create("pods", pod | {"spec": pod["spec"] | {"topologySpreadConstraints": [rule]}})
            await asyncio.sleep(5)
        assert [pod["spec"].get("nodeName") for pod in cluster.pods("web")] == [_names(cluster)[1]] * 3

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_a_wish_to_spread_does_not_count_pods_that_end(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        for node, kind in zip(_names(cluster), ("spot", "reserved"), strict=True):
            cluster.patch("nodes", node, {"metadata": {"labels": {"capacity": kind}}})
        for name, place in (("stays", 0), ("ends", 1), ("ends-too", 1)):
            spec = {"nodeName": _names(cluster)[place], "containers": [{"name": "c", "image": "c"}]}
            metadata = {"name": name, "labels": {"gang": "reader"}, "finalizers": ["example.com/keep"]}
            cluster.create("pods", {"metadata": metadata, "spec": spec})
            if place:
                cluster.delete("pods", name, grace_s=3600)
        pod = live.pod("w", claim="gpus-2")
        rule = _term("reader") | {"topologyKey": "capacity", "maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway"}
        pod["spec"]["topologySpreadConstraints"] = [rule]
        assert await _read(cluster, pod) == _names(cluster)[1]

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_a_waiting_gang_is_read_again_only_for_pods_that_its_terms_select(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        [node], beside = _names(cluster), {affinities.REQUIRED: [_term("store")]}
        assert await _read(cluster, live.pod("w", claim="gpus-2"), podAffinity=beside) is None
        read, see = [], gang_views.GangView.see
        monkeypatch.setattr(gang_views.GangView, "see", lambda *given: read.append(given[1]) or see(*given))
        _run(cluster, "other", node, **_wish("podAntiAffinity", "cache"))
        await asyncio.sleep(1)
        assert not read
        cluster.patch("pods", "other", {"metadata": {"labels": {"gang": "store"}}})
        await asyncio.sleep(5)
        assert cluster.pods("reader")[0]["spec"].get("nodeName") == node

    scenarios.run(tmp_path, monkeypatch, play)
