"""On which nodes the volumes of a pod can be used, and what is said of that."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import paths, watch
from scheduler.core.model import node_constraints
from scheduler.inputs.cluster import caches
from scheduler.inputs.node_rules import framework, registry
from scheduler.inputs.objects import pods, volumes
from scheduler.inputs.workloads import gang_specs
from tests.support import clocks, cluster_pods, live
from tests.support.worlds import cache

ZONE = "topology.kubernetes.io/zone"


def admission(pod: pods.Pod, there: caches.ClusterCache) -> node_constraints.NodeConstraints:
    """Return the nodes that the rules leave a pod without a topology spread, which alone reads the compiled fleet."""
    return registry.apply_node_rules_and_subscribe(pod, framework.Context(there, None)).nodes


def test_a_zone_that_a_volume_asks_for_is_not_called_the_pods_own_wish() -> None:
    term = {"matchExpressions": [{"key": ZONE, "operator": "In", "values": ["b"]}]}
    affinity = {"required": {"nodeSelectorTerms": [term]}}
    there = cache(
        volumeclaims={"metadata": {"namespace": "ml", "name": "home"}, "spec": {"volumeName": "v"}},
        volumes={"metadata": {"name": "v"}, "spec": {"nodeAffinity": affinity}},
    )
    for selector, text in (({}, f"{ZONE}=b (the nodes of its volume)"), ({ZONE: "b"}, f"{ZONE}=b")):
        mounted = [{"name": "home", "persistentVolumeClaim": {"claimName": "home"}}]
        spec = {"containers": [], "volumes": mounted, "nodeSelector": selector}
        pod = pods.read({"metadata": {"namespace": "ml", "name": "w"}, "spec": spec})
        assert str(admission(pod, there)) == text


OLD = "failure-domain.beta.kubernetes.io/zone"
LABELS = {"new": {ZONE: "b"}, "old": {OLD: "b"}, "bare": {}, "far": {ZONE: "a"}, "mixed": {ZONE: "b", OLD: "a"}}


@pytest.mark.parametrize(
    ("label", "value", "able"),
    [(OLD, "b", {"new", "old", "bare"}), (ZONE, "b", {"new", "mixed", "bare"}), (ZONE, "", set(LABELS))],
)
@pytest.mark.parametrize("present", [list(LABELS), ["old"], ["bare"], ["new", "far"]])
def test_the_zone_label_of_a_volume_is_compared_as_kube_scheduler_does(
    label: str, value: str, able: set[str], present: list[str]
) -> None:
    there = cache(
        volumeclaims={"metadata": {"namespace": "ml", "name": "home"}, "spec": {"volumeName": "v"}},
        volumes={"metadata": {"name": "v", "labels": {label: value}}},
    )
    [kind] = (kind for kind in caches.KINDS if kind.name == "nodes")
    for name in present:
        there.store._put(kind, ("", name), watch.Changed({"metadata": {"name": name, "labels": LABELS[name]}}))
    spec = {"containers": [], "volumes": [{"name": "home", "persistentVolumeClaim": {"claimName": "home"}}]}
    rule = admission(pods.read({"metadata": {"namespace": "ml", "name": "w"}, "spec": spec}), there)
    for name in present:
        terms = ((*rule.selector, *term) for term in rule.terms or ((),))
        assert any(all(each.matches_value(LABELS[name].get(each.key)) for each in term) for term in terms) == (
            name in able
        )
    assert not there.look_for(rule)


DEFAULT = {
    "metadata": {"name": "disks", "annotations": {volumes.DEFAULT_CLASS: "true"}},
    "volumeBindingMode": "WaitForFirstConsumer",
}


@pytest.mark.parametrize(
    ("spec", "phase", "exists", "awaited"),
    [
        ({"volumeName": "v"}, "Lost", False, "PersistentVolume v of claim ml/home, which does not exist"),
        ({"volumeName": "v"}, "Pending", True, "PersistentVolumeClaim ml/home to be bound to volume v"),
        ({"storageClassName": ""}, "Pending", False, "PersistentVolumeClaim ml/home to be bound to a volume"),
        ({"storageClassName": "gone"}, "Pending", False, "PersistentVolumeClaim ml/home to be bound to a volume"),
    ],
    ids=["its volume is lost", "another claim has its volume", "it wants no class", "its class is unknown"],
)
def test_no_plan_is_made_for_a_claim_that_keeps_its_pods_off_every_node(
    spec: dict[str, Any], phase: str, exists: bool, awaited: str
) -> None:
    claim = {"metadata": {"namespace": "ml", "name": "home"}, "spec": spec, "status": {"phase": phase}}
    there = cache(
        volumeclaims=claim, storageclasses=DEFAULT, **({"volumes": {"metadata": {"name": "v"}}} if exists else {})
    )
    mounted = [{"name": "home", "persistentVolumeClaim": {"claimName": "home"}}]
    pod = pods.read({"metadata": {"namespace": "ml", "name": "w"}, "spec": {"containers": [], "volumes": mounted}})
    with pytest.raises(gang_specs.NotYet, match=awaited):
        admission(pod, there)


def test_disks_of_storage_that_was_built_in_count_for_the_driver_that_attaches_them_now() -> None:
    spec = {"drivers": [{"name": "ebs.csi.aws.com", "allocatable": {"count": 1}}]}
    there = cache(
        csinodes={"metadata": {"name": "n"}, "spec": spec},
        storageclasses=DEFAULT | {"provisioner": "kubernetes.io/aws-ebs"},
        volumeclaims={"metadata": {"namespace": "ml", "name": "home"}, "spec": {"volumeName": "v"}},
        volumes={"metadata": {"name": "v"}, "spec": {"awsElasticBlockStore": {"volumeID": "v"}}},
    )
    mounted = [
        {"name": "home", "persistentVolumeClaim": {"claimName": "home"}},
        {"name": "again", "persistentVolumeClaim": {"claimName": "home"}},
        {"name": "scratch", "ephemeral": {"volumeClaimTemplate": {"spec": {}}}},
    ]
    pod = pods.read({"metadata": {"namespace": "ml", "name": "w"}, "spec": {"containers": [], "volumes": mounted}})
    assert registry.with_extra_node_resources(pod, there).resources == (("volumes of ebs.csi.aws.com", 2),)


@pytest.mark.parametrize("provisioner", [volumes.NO_PROVISIONER, "disks.example.com"])
def test_a_volume_that_is_meant_for_a_claim_is_the_only_one_for_it(provisioner: str) -> None:
    """Kubernetes binds the two whatever their classes are, and whatever else is free."""

    def disk(name: str, **spec: Any) -> dict[str, Any]:
        term = {"matchExpressions": [{"key": ZONE, "operator": "In", "values": [name]}]}
        return {
            "metadata": {"name": name},
            "spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}, **spec},
        }

    there = cache(
        storageclasses={
            "metadata": {"name": "x"},
            "provisioner": provisioner,
            "volumeBindingMode": "WaitForFirstConsumer",
        },
        volumeclaims={"metadata": {"namespace": "ml", "name": "home"}, "spec": {"storageClassName": "x"}},
        volumes=disk("a", storageClassName="x"),
    )
    [kind] = [kind for kind in caches.KINDS if kind.name == "volumes"]
    there.store._put(kind, ("", "b"), watch.Changed(disk("b", claimRef={"namespace": "ml", "name": "home"})))
    mounted = [{"name": "home", "persistentVolumeClaim": {"claimName": "home"}}]
    pod = pods.read({"metadata": {"namespace": "ml", "name": "w"}, "spec": {"containers": [], "volumes": mounted}})
    assert [each.values for each in admission(pod, there).selector] == [("b",)]


@pytest.mark.parametrize("free", ["a", "b"])
def test_a_pod_waits_for_a_volume_beside_the_one_that_it_has(free: str) -> None:
    def volume(name: str, zone: str, phase: str) -> dict[str, Any]:
        term = {"matchExpressions": [{"key": ZONE, "operator": "In", "values": [zone]}]}
        spec = {"storageClassName": "local", "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}
        return {"metadata": {"name": name}, "spec": spec, "status": {"phase": phase}}

    def claim(name: str, **spec: str) -> dict[str, Any]:
        return {"metadata": {"namespace": "ml", "name": name}, "spec": {"storageClassName": "local", **spec}}

    there = cache(
        volumeclaims=claim("home", volumeName="v"),
        volumes=volume("v", "a", "Bound"),
        storageclasses={
            "metadata": {"name": "local"},
            "provisioner": "kubernetes.io/no-provisioner",
            "volumeBindingMode": "WaitForFirstConsumer",
        },
    )
    kinds = {kind.name: kind for kind in caches.KINDS}
    there.store._put(kinds["volumeclaims"], ("ml", "scratch"), watch.Changed(claim("scratch")))
    there.store._put(kinds["volumes"], ("", "w"), watch.Changed(volume("w", free, "Available")))
    mounted = [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in ("scratch", "home")]
    pod = pods.read({"metadata": {"namespace": "ml", "name": "w"}, "spec": {"containers": [], "volumes": mounted}})
    if free == "a":
        assert str(admission(pod, there)) == f"{ZONE}=a (the nodes of its volume)"
        return
    with pytest.raises(
        gang_specs.NotYet, match=f"ml/scratch on the nodes of claim home .{ZONE}=a.; .* only at {ZONE}=b"
    ):
        admission(pod, there)


@pytest.mark.parametrize(
    ("zones", "storage_class", "members", "able"),
    [
        ("", "disks", 1, "a"),
        ("b", "disks", 1, "ab"),
        ("b", "other", 1, "a"),
        ("bbc", "disks", 2, "ab"),
        ("*", "disks", 1, "abc"),
    ],
)
def test_free_volumes_serve_outside_the_zones_in_which_their_class_makes_some(
    zones: str, storage_class: str, members: int, able: str
) -> None:
    allowed = [{"matchLabelExpressions": [{"key": ZONE, "values": ["a"]}]}]
    there = cache(storageclasses=DEFAULT | {"provisioner": "example.com/disk", "allowedTopologies": allowed})
    kinds = {kind.name: kind for kind in caches.KINDS}

    def put(kind: str, namespace: str, name: str, item: dict[str, Any]) -> None:
        metadata = {"namespace": namespace, "name": name, "uid": name, **item.get("metadata", {})}
        there.store._put(kinds[kind], (namespace, name), watch.Changed(item | {"metadata": metadata}))

    for number, zone in enumerate(zones):
        term = {"matchExpressions": [{"key": ZONE, "operator": "In", "values": [zone]}]}
        affinity = {} if zone == "*" else {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}
        free = {"spec": {"storageClassName": storage_class, **affinity}, "status": {"phase": "Available"}}
        put("volumes", "", f"v{number}", free)
    for number in range(members):
        put("volumeclaims", "default", f"home-{number}", {"spec": {}})
        item = live.pod(f"w-{number}", "train", members)
        item["spec"]["volumes"] = [{"name": "home", "persistentVolumeClaim": {"claimName": f"home-{number}"}}]
        put("pods", "default", f"w-{number}", item)
    pod = there.pod(("default", "w-0"))
    assert pod is not None
    rule = admission(pod, there)
    terms = [(*rule.selector, *term) for term in rule.terms or ((),)]
    assert (
        "".join(zone for zone in "abc" if any(all(each.matches_value(zone) for each in term) for term in terms)) == able
    )


@pytest.mark.parametrize("gang", ["", "g"])
@clocks.virtual
async def test_a_gated_pod_changes_once_when_its_stateful_set_has_a_claim_to_make(gang: str, tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        claims = paths.of("v1", "persistentvolumeclaims", "default")
        claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": {}}
        pod = await cluster_pods.owned(home, "s-0", gang=gang, size=1)
        pod["metadata"]["ownerReferences"][0] |= {"apiVersion": "apps/v1", "kind": "StatefulSet"}
        pod["spec"] |= {"nodeSelector": {"pool": "none"}}
        pod["spec"]["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
        await home.create(pod)
        await home.start()

        async def version() -> Any:
            await asyncio.sleep(3)
            return (await home.pods())["s-0"]["metadata"]["resourceVersion"]

        for _ in range(2):
            await home.api.create(claims, claim)
            before = await version()
            await home.api.delete(f"{claims}/data")
            assert before != await version() == await version()
