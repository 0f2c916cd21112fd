"""Pods keep to the nodes whose kubelets declare what they need."""

import pytest

from scheduler.inputs.node_rules import framework, registry
from scheduler.inputs.objects import pods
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
