"""Pods that wish to run beside others or away from them, and pods that a shared claim ties to one node."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from scheduler.core.model import levels
from tests.support import live, mock_clusters, scenarios


def _wishing(pod: dict[str, Any], field: str, label: str) -> dict[str, Any]:
    term = {"labelSelector": {"matchLabels": {"gang": "cache"}}, "topologyKey": label}
    wishes = [{"weight": 100, "podAffinityTerm": term}]
    pod["metadata"]["labels"] = {"gang": "reader"}
    pod["spec"]["affinity"] = {field: {"preferredDuringSchedulingIgnoredDuringExecution": wishes}}
    return pod


@pytest.mark.parametrize("label", [levels.HOSTNAME, "example.com/shelf"])
@pytest.mark.parametrize("field", ["podAffinity", "podAntiAffinity"])
def test_a_preferred_affinity_to_other_pods_decides_where_there_is_a_choice(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, field: str, label: str
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        first, last = sorted(node["metadata"]["name"] for node in cluster.of("nodes"))
        for node in (first, last):
            cluster.patch("nodes", node, {"metadata": {"labels": {"example.com/shelf": node}}})
        cluster.create("pods", _wishing(live.pod("early", claim="gpus-4"), field, label))  # its wish selects nobody yet
        await asyncio.sleep(5)
        cluster.delete("pods", "early")
        await asyncio.sleep(60)
        there = {"nodeName": last if field == "podAffinity" else first, "containers": [{"name": "c", "image": "c"}]}
        cluster.create("pods", {"metadata": {"name": "cache", "labels": {"gang": "cache"}}, "spec": there})
        await asyncio.sleep(5)
        for n in range(2):
            cluster.create("pods", _wishing(live.pod(f"reader-{n}", "reader", 2, "gpus-4"), field, label))
        await asyncio.sleep(10)
        cluster.create("pods", _wishing(live.pod("reader-late", claim="gpus-4"), field, label))
        await asyncio.sleep(30)
        placed = {pod["metadata"]["name"]: pod["spec"].get("nodeName") for pod in cluster.pods("reader")}
        assert placed == {"reader-0": last, "reader-1": last, "reader-late": first}

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_a_wish_follows_the_labels_of_namespaces(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        last = max(node["metadata"]["name"] for node in cluster.of("nodes"))
        there = {"nodeName": last, "containers": [{"name": "c", "image": "c"}]}
        cache = cluster.create("pods", {"metadata": {"name": "cache", "labels": {"gang": "cache"}}, "spec": there})
        for n in range(2):
            pod = _wishing(live.pod(f"reader-{n}", "reader", 2, "gpus-4"), "podAffinity", levels.HOSTNAME)
            [wish] = pod["spec"]["affinity"]["podAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"]
            wish["podAffinityTerm"]["namespaceSelector"] = {"matchLabels": {"data": "warm"}}
            pod["spec"]["nodeSelector"] = {"open": "yes"}
            cluster.create("pods", pod)
        await asyncio.sleep(10)
        cluster.patch("namespaces", cache["metadata"]["namespace"], {"metadata": {"labels": {"data": "warm"}}})
        await asyncio.sleep(10)
        for node in cluster.of("nodes"):
            cluster.patch("nodes", node["metadata"]["name"], {"metadata": {"labels": {"open": "yes"}}})
        await asyncio.sleep(30)
        assert [pod["spec"].get("nodeName") for pod in cluster.pods("reader")] == [last, last]

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_a_refusal_reports_that_pods_with_one_claim_count_as_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        claim = {"metadata": {"name": "common"}, "spec": live.template("", 1)["spec"]["spec"]}
        cluster.create(mock_clusters.CLAIMS, claim)
        for n, node in enumerate(cluster.of("nodes")):
            pod = live.pod(f"pair-{n}", "pair", 2)
            pod["spec"]["resourceClaims"] = [{"name": "devices", "resourceClaimName": "common"}]
            pod["spec"]["nodeSelector"] = {levels.HOSTNAME: node["metadata"]["name"]}
            pod["metadata"]["labels"] = {"gang": "pair"}
            cluster.create("pods", pod)
        await asyncio.sleep(10)
        said = [event["message"] for event in cluster.of("events") if event["reason"] == "GangRejected"]
        assert said and all("2 pods share ResourceClaim" in text and "/common and so" in text for text in said)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")
