"""Pods keep to the nodes whose kubelets declare what they need."""

from typing import Any

import pytest

from scheduler.inputs.node_rules import framework, registry
from scheduler.inputs.objects import pods
from scheduler.kubectl.assess import dump_fields
from scheduler.programs.service.offline import listings
from tests.support.worlds import cache

NEEDED = "RestartAllContainersOnContainerExits"


@pytest.mark.parametrize(("declared", "able"), [([], False), (["Other"], False), ([NEEDED], True)])
def test_only_a_node_that_is_known_to_declare_a_feature_takes_its_pods(declared: list[str], able: bool) -> None:
    """All kubelets may be older than the control plane, and a node may join while the pod waits."""
    there = cache(nodes={"metadata": {"name": "n"}, "status": {"declaredFeatures": declared}})
    container = {"name": "c", "restartPolicyRules": [{"action": "RestartAllContainers"}]}
    pod = pods.read({"metadata": {"namespace": "ml", "name": "w"}, "spec": {"containers": [container]}})
    [requirement] = registry.apply_node_rules_and_subscribe(pod, framework.Context(there, None)).nodes.selector
    assert requirement.matches_value("n") is able
    assert not requirement.matches_value("joins-later")


OCI = {"securityContext": {"seccompProfile": {"type": "OCI"}}}


def with_key(key_type: str) -> dict[str, Any]:
    return {"volumes": [{"name": "v", "projected": {"sources": [{}, {"podCertificate": {"keyType": key_type}}]}}]}


@pytest.mark.parametrize("containers", ["containers", "initContainers"])
@pytest.mark.parametrize(
    ("of_pod", "of_container", "feature"),
    [
        (with_key("MLDSA65"), {}, "PodCertificateMLDSA"),
        (with_key("ED25519"), {}, ""),
        ({"podNetwork": "Isolated"}, {}, "NetworkIsolatedPods"),
        ({"podNetwork": "Default"}, {}, ""),
        ({"resources": {"limits": {"pids": "2048"}}}, {}, "PerPodPIDLimit"),
        ({"hostNetwork": True, "hostUsers": False}, {}, "UserNamespacesHostNetworkSupport"),
        (OCI, {}, "SecurityProfileOCI"),
        ({}, OCI, "SecurityProfileOCI"),
        ({"securityContext": {"seccompProfile": {"type": "RuntimeDefault"}}}, {}, ""),
        ({}, {"hostCgroupNamespace": False}, "CgroupNamespacesSupport"),
        ({}, {"securityContext": {"cgroupOptions": {"mountMode": "ReadOnly"}}}, "CgroupOptions"),
        ({}, {"volumeMounts": [{"name": "v", "bindMountOptions": ["noexec"]}]}, "VolumeBindMountOptions"),
    ],
)
def test_a_pod_and_its_dump_need_the_features_that_kubernetes_infers(
    containers: str, of_pod: dict[str, Any], of_container: dict[str, Any], feature: str
) -> None:
    spec = {**of_pod, containers: [{"name": "c", **of_container}]}
    item = {"apiVersion": "v1", "kind": "Pod", "metadata": {"namespace": "ml", "name": "w"}, "spec": spec}
    dumped = dump_fields.trimmed(listings.resources()[-1], item)
    assert pods.read(item).features == pods.read(dumped).features == ((feature,) if feature else ())
