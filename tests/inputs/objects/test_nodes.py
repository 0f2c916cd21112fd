"""Projections of nodes, and when nothing new can start on one."""

from dataclasses import replace
from typing import Any

import pytest

from scheduler.core.model import node_constraints
from scheduler.inputs.objects import nodes

OPENED = nodes.Taint("dedicated", "ml", "NoSchedule")

OBJECT: dict[str, Any] = {
    "metadata": {"name": "n", "uid": "u", "resourceVersion": "7", "labels": {"b": "2", "a": "1"}},
    "spec": {
        "taints": [{"key": "k", "value": "v", "effect": "NoSchedule"}, {"key": "p", "effect": "PreferNoSchedule"}]
    },
    "status": {
        "allocatable": {"cpu": "63500m", "memory": "1Gi", "pods": "250", "nvidia.com/gpu": "8"}
        | {"hugepages-2Mi": "4Mi", "ephemeral-storage": "2Gi"},
        "conditions": [{"type": "Ready", "status": "True"}],
    },
}


def test_fields() -> None:
    taints, asks = (nodes.Taint("k", "v", "NoSchedule"),), (nodes.Taint("p", "", "PreferNoSchedule"),)
    labels = (("a", "1"), ("b", "2"))
    room = {"cpu_milli": 63_500, "memory_mib": 1024, "max_pods": 250, "extended": (("nvidia.com/gpu", 8),)}
    counted = (("ephemeral-storage", 2048), ("hugepages-2Mi", 4))
    expected = nodes.Node("n", "u", "7", labels, **room, resources=counted, taints=taints, avoided=asks)
    assert nodes.read(OBJECT) == expected
    assert nodes.read(OBJECT).version == "7"
    assert replace(expected, version="8") == expected


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({}, "has taint k=v:NoSchedule"),
        ({"taints": ()}, ""),
        ({"taints": (nodes.Taint("nvidia.com/gpu", "", "NoSchedule"),)}, "has taint nvidia.com/gpu:NoSchedule"),
        (
            {"taints": (OPENED, nodes.Taint("z", "", "NoExecute"))},
            "has taint z:NoExecute",
        ),
        ({"taints": (OPENED,)}, ""),
        ({"taints": (OPENED,), "unschedulable": True}, "is cordoned"),
        ({"unschedulable": True}, "is cordoned"),
        ({"ready": False}, "is not ready"),
        ({"deleting": True, "ready": False}, "is being deleted"),
    ],
)
def test_closed(change: dict[str, Any], reason: str) -> None:
    assert nodes.closed(replace(nodes.read(OBJECT), **change), (OPENED,)) == reason


def test_a_taint_is_opened_by_who_tolerates_it_unless_the_node_is_not_well() -> None:
    sick = nodes.Taint("node.kubernetes.io/unreachable", "", "NoExecute")
    node = replace(nodes.read(OBJECT), taints=(OPENED, sick))
    tolerant = node_constraints.Toleration("dedicated", "Equal", "ml")
    assert nodes.opened(node, [tolerant]) == (OPENED,)
    assert nodes.opened(node, node_constraints.TOLERATE_ALL_TAINTS) == (OPENED,)
    assert nodes.opened(node, [replace(tolerant, value="web")]) == () == nodes.opened(node, [])


def test_node_that_never_reported_is_not_ready() -> None:
    assert nodes.closed(nodes.read({"metadata": {"name": "n"}})) == "is not ready"


def test_bad_quantity_names_node_and_field() -> None:
    with pytest.raises(ValueError, match=r"node n: status\.allocatable: 'much' is not a quantity"):
        nodes.read(OBJECT | {"status": {"allocatable": {"cpu": "much"}}})


@pytest.mark.parametrize(
    ("change", "comes_back"), [({}, True), ({"ready": False}, False), ({"unschedulable": True}, False)]
)
def test_a_deleted_node_may_come_back_if_it_was_well(change: dict[str, bool], comes_back: bool) -> None:
    missing = nodes.missing(replace(nodes.Node("n"), **change))
    assert (missing is not None and nodes.closed(missing) == "was deleted") is comes_back
