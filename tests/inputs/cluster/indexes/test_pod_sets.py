"""The indexes answer as a look at all pods would, and spare that look."""

import asyncio
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings, strategies

from scheduler.common.apiserver import watch
from scheduler.controller.lifecycle.views import gang_views
from scheduler.core.model import levels
from scheduler.inputs.cluster import caches, shared_claims
from scheduler.inputs.node_rules import inter_pod_affinity
from scheduler.inputs.objects import pod_spreading
from tests.support import affinities, live, mock_clusters, scenarios, volumes
from tests.support.worlds import cache

[PODS] = [kind for kind in caches.KINDS if kind.name == "pods"]
WORDS = strategies.sampled_from("ab")
RULES = strategies.fixed_dictionaries(
    {
        "key": WORDS,
        "operator": strategies.sampled_from(("In", "NotIn", "Exists", "DoesNotExist")),
        "values": strategies.lists(WORDS, min_size=1, max_size=3),
    }
)
TERMS = strategies.fixed_dictionaries(
    {
        "topologyKey": strategies.just(levels.HOSTNAME),
        "labelSelector": strategies.fixed_dictionaries({"matchExpressions": strategies.lists(RULES, max_size=2)}),
    },
    optional={"namespaces": strategies.lists(WORDS, max_size=3), "namespaceSelector": strategies.just({})},
)
PLACED = strategies.tuples(
    strategies.dictionaries(WORDS, WORDS), strategies.sampled_from(("", "n")), strategies.lists(TERMS, max_size=2)
)


def _put(there: caches.ClusterCache, key: tuple[str, str], labels: dict[str, str], node: str, terms: list[Any]) -> None:
    metadata = {"namespace": key[0], "name": key[1], "uid": "/".join(key), "labels": labels}
    spec = {"nodeName": node, "affinity": {"podAntiAffinity": {affinities.REQUIRED: terms}}}
    there.store._put(PODS, key, watch.Changed({"metadata": metadata, "spec": spec}))


def _counted(monkeypatch: pytest.MonkeyPatch, owner: Any, name: str) -> list[Any]:
    """Return a list that grows with each call of a function."""
    calls, function = [], getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *given: calls.append(given) or function(*given))
    return calls


@settings(max_examples=40, deadline=None)
@given(strategies.lists(strategies.tuples(strategies.tuples(WORDS, WORDS), strategies.none() | PLACED), max_size=12))
def test_the_indexes_follow_each_change(steps: list[Any]) -> None:
    there = cache()
    for key, placed in steps:
        if placed is None:
            there.store._drop(PODS, key)
        else:
            _put(there, key, *placed)
        every = [pod for _, pod in sorted(there.store["pods"].items())]
        terms = {term for pod in every for term in pod.affinity}
        assert set(there.repelling) == terms
        assert there.indexed.on_node("n") == [pod for pod in every if pod.node]
        for term in terms:
            meant = [pod for pod in every if inter_pod_affinity.selected(term, pod, there)]
            assert sorted(there.indexed.selected(term.pods), key=lambda pod: pod.key) == meant
            waiting = there.indexed.selected(term.pods, there.indexed.waiting)
            assert {pod.key for pod in waiting} == {pod.key for pod in meant if not pod.node}
            assert [pod for pod in every if term in there.repelling.about(pod, {})] == meant


def test_a_waiting_pod_is_compared_only_with_pods_and_terms_that_may_concern_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    there = cache()
    for number in range(201):
        labels = {"app": str(number % 200)}
        term = {"topologyKey": levels.HOSTNAME, "labelSelector": {"matchLabels": labels}}
        _put(there, ("ml", f"p{number}"), labels, f"n{number}" if number else "", [term])
    compared = _counted(monkeypatch, pod_spreading.PodSelector, "selects")
    closed = inter_pod_affinity.requirements(there.store["pods"]["ml", "p0"], there)
    assert {each.values for each in closed} == {("n200",)} and len(compared) < 10


def test_a_pod_that_comes_has_no_running_gang_or_claim_read_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        [node] = [node["metadata"]["name"] for node in cluster.of("nodes")]
        cluster.create(
            mock_clusters.CLAIMS, {"metadata": {"name": "own"}, "spec": live.template("", 1)["spec"]["spec"]}
        )
        pod = live.pod("reader")
        pod["metadata"]["labels"] = {"gang": "reader"}
        pod["spec"]["resourceClaims"] = [{"name": "devices", "resourceClaimName": "own"}]
        pod["spec"] |= await volumes.volume(cluster.home, [], [node])
        cluster.create("pods", pod)
        await asyncio.sleep(30)
        assert scenarios.running(cluster) == {"reader"}
        seen, heirs = _counted(monkeypatch, gang_views.GangView, "see"), _counted(monkeypatch, shared_claims, "heir")
        for name in ("first", "second"):  # the first has the gang found to run
            seen.clear()
            spec = {"nodeName": node, "containers": [{"name": "c", "image": "c"}]}
            cluster.create("pods", {"metadata": {"name": name, "labels": {"gang": name}}, "spec": spec})
            await asyncio.sleep(2)
        assert not heirs and not any("reader" in identity.key for _, identity, *_ in seen)

    scenarios.run(tmp_path, monkeypatch, play)
