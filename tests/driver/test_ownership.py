"""The driver's rule of ownership, on objects as the API has them."""

from dataclasses import replace

import pytest

from dra_driver import ownership, ownership_facts
from dra_driver.ownership import Kind
from scheduler.core.model import other_owners

OURS, NVIDIA, GPU = "gpu.muster.dev", "gpu.nvidia.com", "nvidia.com/gpu"


def facts(capacity=None, allocatable=None, label=None, pods=(), publishers=(), unread=""):
    node = {
        "metadata": {"labels": {} if label is None else {other_owners.DEPLOY_PLUGIN: label}},
        "status": {"capacity": capacity, "allocatable": capacity if allocatable is None else allocatable},
    }
    read = tuple(found.pod for item in pods if (found := ownership_facts.of_pod(item)))
    return replace(ownership_facts.of_node(node, OURS), pods=read, publishers=frozenset(publishers), unread=unread)


def pod(name="train", limits=None, host_path="", args=(), **status):
    volumes = [{"hostPath": {"path": host_path}}] if host_path else []
    spec = {"containers": [{"resources": {"limits": limits}, "args": list(args)}], "volumes": volumes}
    return {"metadata": {"namespace": "ml", "name": name, "uid": name}, "spec": spec, "status": status}


def test_the_operator_s_label_for_nvidia_s_dra_driver_counts_like_that_for_its_plugin():
    def decided(label, before, now):
        return ownership.decide(replace(facts(), labels={other_owners.DEPLOY_DRIVER: label}), before, now)

    new_node = decided("true", ownership.UNOBSERVED, 0)
    assert kinds(new_node) == [Kind.MAY_RETURN] and not decided("true", new_node, 46).stands_by
    paused = decided("paused-for-driver-upgrade", new_node, 3600)
    assert kinds(paused) == [Kind.PAUSED] and "gpu.deploy.dra-driver=false" in paused.remedy
    assert decided("true", paused, 3601).stands_by and not decided("false", paused, 3601).stands_by


def kinds(decision):
    return [cause.kind for cause in decision.causes]


SOCKETS, REGISTRY = "/var/lib/kubelet/device-plugins", "/var/lib/kubelet/plugins_registry"
PLUGIN = pod("nvidia-device-plugin-daemonset-x7k2p", host_path=SOCKETS, phase="Pending")
BY_CLAIM = {"resourceClaimName": "train-extended", "requestMappings": [{"resourceName": GPU}]}

CASES = {
    "no other owner": (facts({"cpu": "64"}), []),
    "NICs and NVLink domains": (facts({"rdma/ib": "1k"}, publishers=[OURS, "compute-domain.nvidia.com"]), []),
    "whole GPUs": (facts({GPU: "8"}), [Kind.RESOURCES]),
    "partitions": (facts({GPU: "0", "nvidia.com/mig-3g.40gb": "4"}), [Kind.RESOURCES]),
    "another vendor": (facts({"habana.ai/gaudi": "8"}), [Kind.RESOURCES]),
    "a plugin that restarts": (facts({GPU: "8"}, {GPU: "0"}), [Kind.RESOURCES]),
    "a plugin that was removed": (facts({GPU: "0"}), []),
    "handed over, and the capacity stays": (facts({GPU: "8"}, {GPU: "0"}, "false"), []),
    "handed over, and a plugin still serves": (facts({GPU: "8"}, label="false"), [Kind.RESOURCES]),
    "the GPU Operator without its plugin": (facts(label="true"), []),
    "a plugin that has not registered yet": (facts(label="true", pods=[PLUGIN]), [Kind.PROGRAM]),
    "a user's pod named like the plugin": (facts(pods=[pod("nvidia-device-plugin-x")]), []),
    "the pod of a NIC plugin": (facts(pods=[pod("sriov-device-plugin-x", host_path=SOCKETS)]), []),
    "a plugin paused for MIG": (facts({GPU: "0"}, label="paused-for-mig-change"), [Kind.PAUSED]),
    "a pod of the plugin": (facts({GPU: "0"}, label="false", pods=[pod(limits={GPU: "1"})]), [Kind.PODS]),
    "a finished pod": (facts(pods=[pod(limits={GPU: "1"}, phase="Succeeded")]), []),
    "a pod that asks for none": (facts(pods=[pod(limits={GPU: "0"})]), []),
    "a resource that a claim provides": (facts(pods=[pod(limits={GPU: "1"}, extendedResourceClaimStatus=BY_CLAIM)]), []),
    "another driver": (facts(publishers=[OURS, NVIDIA]), [Kind.SLICES]),
    "its pod without slices": (facts(pods=[pod(host_path=REGISTRY, args=["gpu-kubelet-plugin -v 4"])]), [Kind.PROGRAM]),
    "its compute domains alone": (facts(pods=[pod(host_path=REGISTRY, args=["compute-domain-kubelet-plugin"])]), []),
    "its claim": (replace(facts(), pods=(ownership.Pod("ml/a", drivers=frozenset([NVIDIA])),)), [Kind.PODS]),
    "this driver under another name": (replace(facts(publishers=["gpu.example.com"]), driver="gpu.example.com"), []),
    "no answer": (facts(unread="timeout"), [Kind.UNKNOWN]),
}  # fmt: skip


@pytest.mark.parametrize("case", CASES)
def test_causes(case):
    given, expected = CASES[case]
    assert kinds(ownership.decide(given)) == expected


def test_the_message_names_owner_and_remedy_and_counts_the_pods():
    pods = [pod(f"train-{rank}", {GPU: "1"}) for rank in range(5)]
    decision = ownership.decide(facts({GPU: "8"}, pods=pods))
    message = decision.message
    assert "ml/" not in message and "ml/train-2 and 2 more" in decision.reason
    for part in (
        "a device plugin serves nvidia.com/gpu",
        "a device plugin: 5 in all",
        f"{other_owners.DEPLOY_PLUGIN}=false",
    ):
        assert part in message


@pytest.mark.parametrize(
    ("serving", "wait_s"),
    [(facts({GPU: "8"}), ownership.PLUGIN_RETURN_S), (facts(publishers=[NVIDIA]), ownership.DRIVER_RETURN_S)],
)
def test_an_owner_that_vanishes_has_time_to_return(serving, wait_s):
    decision = ownership.decide(serving, ownership.UNOBSERVED, 0)
    for now in (100, 101, 99 + wait_s):
        decision = ownership.decide(facts({GPU: "0"}), decision, now)
        assert kinds(decision) == [Kind.MAY_RETURN]
    assert not ownership.decide(facts({GPU: "0"}), decision, 100 + wait_s).stands_by


def test_a_node_that_was_handed_over_is_taken_at_once():
    before = ownership.decide(facts({GPU: "8"}))
    assert not ownership.decide(facts({GPU: "8"}, {GPU: "0"}, "false"), before, 1).stands_by


@pytest.mark.parametrize("hint", [facts(label="true"), facts({GPU: "0"})])
def test_at_the_start_a_plugin_has_time_to_arrive_unless_muster_serves_the_node_already(hint):
    waiting = ownership.decide(hint, ownership.UNOBSERVED, 0)
    assert kinds(waiting) == [Kind.MAY_RETURN]
    assert not ownership.decide(hint, waiting, ownership.PLUGIN_RETURN_S).stands_by
    assert not ownership.decide(replace(hint, publishers=frozenset([OURS])), ownership.UNOBSERVED, 0).stands_by


def test_without_the_api_server_a_node_is_neither_taken_over_nor_given_up():
    silent = facts(unread="timeout")
    assert not ownership.decide(silent, ownership.UNOBSERVED).known
    assert ownership.decide(silent, ownership.decide(facts(pods=[pod(limits={GPU: "1"})]))).stands_by
    assert not ownership.decide(silent, ownership.Ownership()).stands_by


def test_a_slice_without_devices_and_admin_access_hold_nothing():
    assert ownership_facts.publisher({"spec": {"driver": NVIDIA}}) is None
    results = [{"driver": NVIDIA, "adminAccess": True}, {"driver": OURS}]
    assert ownership_facts.drivers({"status": {"allocation": {"devices": {"results": results}}}}) == {OURS}
