"""The former functions of the node rules, and the former sets of gangs to wake, still do what they did."""

import importlib
from dataclasses import replace

import pytest

from scheduler.controller.lifecycle.views import gang_views
from scheduler.inputs.cluster import caches, gang_index, mirror
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import outlines

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")

SPEC = {"containers": [], "resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": "one"}]}
POD = pods.read({"metadata": {"namespace": "ml", "name": "w", "uid": "w"}, "spec": SPEC})
GANG = "ml/pod-w"


def with_pod(pod: pods.Pod) -> caches.ClusterCache:
    known = caches.ClusterCache(None, matching={}, gangs=gang_index.GangIndex({}, set(), set()))
    known.changed(mirror.Change("pods", ("ml", "w"), None, pod))
    known.gangs.dirty.clear()
    return known


def test_a_gang_that_waits_for_a_volume_is_mounting() -> None:
    volume = {"name": "home", "persistentVolumeClaim": {"claimName": "home"}}
    pod = pods.read({"metadata": {"namespace": "ml", "name": "w", "uid": "w"}, "spec": SPEC | {"volumes": [volume]}})
    known = with_pod(pod)
    with pytest.raises(outlines.NotYet, match="ml/home, which does not exist"):
        importlib.import_module("scheduler.kube.cluster.storage.volume_nodes").admission(pod, known)
    assert known.gangs.mounting == {GANG} and known.gangs.is_sensitive(GANG)
    known.gangs.mark_sensitive(mounting=False)
    assert not known.gangs.dirty
    known.gangs.mark_mounting()
    assert list(known.gangs.dirty) == [GANG]
    known.gangs.settle(GANG)
    assert not known.gangs.mounting


def test_the_view_applies_the_rules_to_a_pod() -> None:
    pod = replace(POD, features=("Feature",))
    known = with_pod(pod)
    features = importlib.import_module("scheduler.kube.cluster.node_choice.declared_features")
    [requirement] = features.requirements(pod, known)
    view = gang_views.GangView(known)
    assert view.counted(pod).nodes.selector == (requirement,)
    assert (view.fixed(pod), view.claims_of(pod), view.classes()) == (False, {}, {})
