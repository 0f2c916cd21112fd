"""What gave sentences in the life cycle of a release still gives them."""

import dataclasses
from types import SimpleNamespace

import pytest

from scheduler.controller.lifecycle.views.binding import refused_nodes, unattached_devices
from scheduler.controller.lifecycle.views.capacity import used_quotas
from scheduler.inputs.objects import pods


def test_a_shortage_has_its_text() -> None:
    quota = {"metadata": {"name": "team"}, "status": {"hard": {"pods": "3"}, "used": {"pods": "3"}}}
    full = used_quotas.for_pod([quota], pods.Pod("ml", "w-0", "u", "1", {}, {}))
    assert full.text == "ResourceQuota team does not allow another pod (pods: 3 of 3 used)"
    assert used_quotas.Shortage("pods", "full").text == dataclasses.replace(full, text="full").text == "full"
    assert used_quotas.Shortage(text="") == used_quotas.Shortage() and used_quotas.Shortage().text == ""


def test_avoided_nodes_are_named_after_a_semicolon() -> None:
    workload = SimpleNamespace(identity=SimpleNamespace(kind="Job", key="default/job-w"), members=())
    plan = SimpleNamespace(pods=(SimpleNamespace(uid="w", node="n"),))
    known = SimpleNamespace(stalled={}, indexed=SimpleNamespace(on_node=lambda _: []))
    refused = refused_nodes.RefusedNodes(known, wall_clock=lambda: 0.0)
    refused.learn(SimpleNamespace(workload=workload, plan=plan), ["w"], 0.0, refused_nodes.REJECTED_S)
    text = "; Muster is avoiding nodes on which the kubelet refused a pod: n until 1970-01-01T00:01:00Z"
    assert refused.avoided(workload, 0.0) == (text, 60.0)


def test_a_device_that_cannot_be_attached_is_named() -> None:
    claim = SimpleNamespace(name="c", uid="u", unattached=[SimpleNamespace(device="gpu-0", failure="no fabric")])
    known, pod = SimpleNamespace(claim=lambda *_: claim), SimpleNamespace(node="n", claims=[claim])
    with pytest.deprecated_call():
        assert unattached_devices.failure(known, "ml", pod) == "n/gpu-0 can't be attached: no fabric"
