"""A change wakes the gangs that subscribe to it and no others, and empties the cache of its topic."""

from dataclasses import replace

import pytest

from scheduler.inputs.cluster import caches, informer_store, subscriptions
from scheduler.inputs.objects import pods

TOPIC = subscriptions.Topic(("budgets", subscriptions.RESERVED_VOLUMES), lambda pod: pod.labels.get("app"))
BUDGET = informer_store.Change("budgets", ("ml", "b"), None, {})


def pod(name: str, **fields: object) -> pods.Pod:
    spec = {"containers": [], "resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": "one"}]}
    item = {"metadata": {"namespace": "ml", "name": name, "uid": name}, "spec": spec, "status": {"phase": "Pending"}}
    return replace(pods.read(item), **fields)


def cluster(topic: subscriptions.Topic, **fields: object) -> caches.ClusterCache:
    """Return a cluster with two standalone pods, of which ``reader`` subscribes to a topic."""
    cache = caches.ClusterCache(None)
    for each in (pod("reader", **fields), pod("other")):
        cache.changed(informer_store.Change("pods", ("ml", each.name), None, each))
    cache.subscribe(pod("reader"), topic)
    cache.pending.gangs.clear()
    return cache


def web(before: dict[str, str] | None, after: dict[str, str] | None) -> informer_store.Change:
    states = (None if labels is None else pod("web", claims=(), labels=labels) for labels in (before, after))
    return informer_store.Change("pods", ("ml", "web"), *states)


@pytest.mark.parametrize(
    ("change", "matches"),
    [
        (BUDGET, True),
        (informer_store.Change("limitranges", ("ml", "l"), None, {}), False),
        (web(None, {"app": "a"}), True),
        (web({"app": "a"}, {"app": "b"}), True),
        (web({"app": "a"}, None), True),
        (web({"app": "a"}, {"app": "a", "tier": "b"}), False),
        (web(None, {}), False),
    ],
)
def test_a_topic_wakes_its_gangs_and_empties_its_cache(change: informer_store.Change, matches: bool) -> None:
    cache = cluster(TOPIC)
    if change.before is not None:
        cache.changed(replace(change, before=None, after=change.before))
        cache.pending.gangs.clear()
    cache.cached(TOPIC, "question", lambda: "old")
    cache.changed(change)
    assert list(cache.pending.gangs) == (["ml/pod-reader"] if matches else [])
    assert cache.cached(TOPIC, "question", lambda: "new") == ("new" if matches else "old")


@pytest.mark.parametrize(("only_unbound", "node", "woken"), [(True, "", True), (True, "n", False), (False, "n", True)])
def test_an_announcement_may_spare_bound_gangs(only_unbound: bool, node: str, woken: bool) -> None:
    cache = cluster(replace(TOPIC, only_unbound=only_unbound), node=node)
    cache.gangs.announce(subscriptions.RESERVED_VOLUMES)
    assert bool(cache.pending.gangs) is woken


@pytest.mark.parametrize("phase", ["Pending", "Running"])
def test_subscriptions_end_when_the_pods_have_started_or_are_gone(phase: str) -> None:
    cache = cluster(TOPIC, node="n", phase=phase)
    cache.gangs.unsubscribe_started("ml/pod-reader")
    assert ("ml/pod-reader" in cache.gangs.subscriptions) is (phase == "Pending")
    cache.changed(informer_store.Change("pods", ("ml", "reader"), pod("reader"), None))
    assert not cache.gangs.subscriptions
