"""What makes a gang worth another look, and what does not."""

from dataclasses import replace
from typing import cast

from scheduler.common.apiserver import client
from scheduler.core.model.claims import Allocation
from scheduler.inputs.cluster import caches, gang_index, informer_store
from scheduler.inputs.objects import claims, pod_spreading, pods
from scheduler.inputs.workloads.operators import leader_worker_sets

POD = pods.Pod("ml", "w", "uid-w", "1", {}, {}, gates=("g",), claims=(pods.ClaimRef("gpus", "t", "c"),))
CLAIM = claims.Claim("ml", "c", "uid-c", "1", claims.Spec(), owner=pods.Owner("v1", "Pod", "w", "uid-w"))
ROW = Allocation("gpu.muster.dev", "n", "gpu-0", "gpus")


def settled() -> gang_index.GangIndex:
    """Return an index that knows a pod and its claim, and has been looked at."""
    index = gang_index.GangIndex()
    index.change(informer_store.Change("pods", ("ml", "w"), None, POD))
    index.change(informer_store.Change("claims", ("ml", "c"), None, CLAIM))
    assert len(index.pending.gangs) == 1
    index.pending.gangs.clear()
    return index


def test_a_new_version_alone_is_kept_but_is_no_news() -> None:
    index, newer = settled(), replace(POD, version="2")
    index.change(informer_store.Change("pods", ("ml", "w"), POD, newer))
    assert not index.pending.gangs
    [identity] = index.identities()
    assert index.members(identity.key) == [newer]


def test_whatever_a_gang_can_see_of_a_pod_is_news() -> None:
    changes = {"node": "n", "gates": (), "phase": "Running", "deleting": True, "annotations": {"a": "b"}, "claims": ()}
    for name, value in changes.items():
        index = settled()
        index.change(informer_store.Change("pods", ("ml", "w"), POD, replace(POD, version="2", **{name: value})))
        assert len(index.pending.gangs) == 1, name
    index = settled()
    index.change(informer_store.Change("pods", ("ml", "w"), POD, None))
    assert len(index.pending.gangs) == 1


def test_the_start_of_a_bound_pod_is_no_news_but_its_end_is() -> None:
    index, bound = settled(), replace(POD, node="n", gates=(), ready=False)
    index.change(informer_store.Change("pods", ("ml", "w"), POD, bound))
    [key] = index.pending.gangs
    index.pending.gangs.clear()
    running = replace(bound, phase="Running", started="2026-01-01T00:00:00Z", ready=True)
    index.change(informer_store.Change("pods", ("ml", "w"), bound, running))
    assert (index.pending.gangs, index.pending.starting) == ({}, {key: {"uid-w": running}})
    index.change(informer_store.Change("pods", ("ml", "w"), running, replace(running, phase="Failed")))
    assert (list(index.pending.gangs), index.pending.starting) == ([key], {key: {}})


def test_a_new_claim_is_news_once_its_pod_names_it() -> None:
    index, unnamed = gang_index.GangIndex(), replace(POD, claims=(pods.ClaimRef("gpus", "t"),))
    index.change(informer_store.Change("pods", ("ml", "w"), None, unnamed))
    index.pending.gangs.clear()
    index.change(informer_store.Change("claims", ("ml", "c"), None, CLAIM))
    assert not index.pending.gangs
    index.change(informer_store.Change("pods", ("ml", "w"), unnamed, POD))
    assert index.pending.gangs


def test_of_a_claim_neither_version_nor_finalizers_are_news_but_its_devices_are() -> None:
    index, ours = settled(), replace(CLAIM, version="2", finalizers=("f",))
    index.change(informer_store.Change("claims", ("ml", "c"), CLAIM, ours))
    assert not index.pending.gangs
    for changed in (replace(ours, rows=(ROW,)), replace(ours, deleting=True), replace(ours, reserved=("u",)), None):
        index = settled()
        index.change(informer_store.Change("claims", ("ml", "c"), ours, changed))
        assert len(index.pending.gangs) == 1


def test_every_pod_that_exists_is_looked_at() -> None:
    """A Deployment may have copied the label of a LeaderWorkerSet, whose webhook numbers the pods of sets alone."""
    index, stray = gang_index.GangIndex(), replace(POD, labels={leader_worker_sets.NAME: "decode"})
    index.change(informer_store.Change("pods", ("ml", "w"), None, stray))
    assert [identity.kind for identity in index.pending.gangs.values()] == ["Pod"]


def test_a_template_concerns_the_gangs_whose_pods_name_it() -> None:
    for key, concerned in ((("ml", "t"), 1), (("ml", "other"), 0), (("elsewhere", "t"), 0)):
        index = settled()
        index.change(informer_store.Change("templates", key, None, claims.Spec()))
        assert len(index.pending.gangs) == concerned, key


def test_a_label_of_a_namespace_concerns_gangs_elsewhere_that_depend_on_its_pods() -> None:
    index, key = settled(), ("", "elsewhere")
    [gang] = index.identities()
    index.subscriptions.add_terms(gang.key, ())
    index.change(informer_store.Change("namespaces", key, {}, {}))
    assert not index.pending.gangs
    index.change(informer_store.Change("namespaces", key, {}, {"team": "a"}))
    assert list(index.pending.gangs) == [gang.key]


def test_pods_that_run_concern_gangs_that_depend_on_them_also_when_their_labels_change_or_they_are_about_to_end() -> (
    None
):
    cache = caches.ClusterCache(cast(client.Client, None))
    cache.changed(informer_store.Change("pods", ("ml", "w"), None, POD))
    [gang] = cache.gangs.identities()
    cache.gangs.subscriptions.add_terms(
        gang.key, [pod_spreading.AffinityTerm("zone", pod_spreading.PodSelector((), ("ml",)))]
    )
    before, key = replace(POD, name="db", uid="uid-db", node="n", claims=()), ("ml", "db")
    for after in (
        replace(before, labels={"app": "db"}),
        replace(before, deleting=True),
        replace(before, phase="Failed"),
    ):
        cache.pending.gangs.clear()
        cache.changed(informer_store.Change("pods", key, before, after))
        assert gang.key in cache.pending.gangs, after


def test_nothing_is_kept_of_pods_that_are_gone() -> None:
    index = settled()
    index.change(informer_store.Change("claims", ("ml", "c"), CLAIM, None))
    index.change(informer_store.Change("pods", ("ml", "w"), POD, None))
    index.pending.gangs.clear()
    assert not index.pending.starting
    assert {name: kept for name in gang_index.GangIndex.__slots__ if (kept := getattr(index, name))}.keys() == {
        "objects",
        "pending",
        "progress",
    }
