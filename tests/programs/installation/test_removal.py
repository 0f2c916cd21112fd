"""Leaving a cluster: what waits for Muster is released, and nothing of others is touched."""

from unittest import mock

import pytest

from muster_gateway.admission import api_server_policies
from scheduler.common.apiserver import client, errors, paths
from scheduler.core.model import names
from scheduler.programs.installation import connections, gate_bypass, kueue_bypass, removal
from tests.gateway.admission import setups
from tests.programs.installation import clusters_in_use
from tests.testbed import bodies

HOOKS = paths.of(paths.ADMISSION, "mutatingwebhookconfigurations")
PODS = paths.of("v1", "pods", "default")
RULES = paths.of(paths.RESOURCE, "devicetaintrules")


def pod(name, *gates):
    return {
        "metadata": {"name": name},
        "spec": {"containers": [{"name": "c", "image": "i"}], "schedulingGates": [{"name": gate} for gate in gates]},
    }


def rule(name, key):
    taint = {"key": key, "effect": "NoSchedule"}
    return {"metadata": {"name": name}, "spec": {"deviceSelector": {"driver": "gpu.muster.dev"}, "taint": taint}}


async def gates(api, name):
    return [gate["name"] for gate in (await api.get(f"{PODS}/{name}"))["spec"].get("schedulingGates") or ()]


async def test_waiting_pods_are_let_go_and_other_gates_stay(api):
    for body in (
        pod("ours", names.GATE),
        pod("both", names.GATE, "example.org/budget"),
        pod("other", "example.org/budget"),
    ):
        await api.create(PODS, body)
    said = []
    await removal.leave(api, "muster-scheduler", said.append)
    assert await gates(api, "ours") == []
    assert await gates(api, "both") == await gates(api, "other") == ["example.org/budget"]
    assert said == ["ungated 2 waiting pods"]
    await removal.leave(api, "muster-scheduler", said.append)
    assert len(said) == 1, "a second time there is nothing to do"


async def test_only_our_webhook_and_our_rule_go(api):
    for name in ("muster-scheduler", "somebody"):
        await api.create(HOOKS, {"metadata": {"name": name}, "webhooks": []})
    await api.create(RULES, rule("muster-owned", names.OWNED))
    await api.create(RULES, rule("broken", "example.org/broken"))
    await removal.leave(api, "muster-scheduler", lambda _: None)
    assert [item["metadata"]["name"] for item in (await api.list(HOOKS))[0]] == ["somebody"]
    assert [item["metadata"]["name"] for item in (await api.list(RULES))[0]] == ["broken"]


async def test_the_taint_stays_on_request(api):
    await api.create(RULES, rule("muster-owned", names.OWNED))
    await api.create(PODS, pod("ours", names.GATE))
    await removal.leave(api, "muster-scheduler", lambda _: None, removal.Options(keep_ownership=True))
    assert len((await api.list(RULES))[0]) == 1 and await gates(api, "ours") == []


async def test_the_taint_stays_while_muster_s_slices_offer_the_gpus_of_a_device_plugin(api):
    await api.create(RULES, rule("muster-owned", names.OWNED))
    await clusters_in_use.node(api, "shared", allocatable={"nvidia.com/mig-3g.40gb": "4"})
    await clusters_in_use.publish(api, "shared")
    said = []
    await removal.leave(api, "muster-scheduler", said.append)
    assert len((await api.list(RULES))[0]) == 1
    assert "on node shared, a device plugin offers nvidia.com/mig-3g.40gb" in said[0]


async def test_no_pod_is_left_to_kube_scheduler_before_the_scheduler_has_stopped(api, monkeypatch):
    await api.create(RULES, rule("muster-owned", names.OWNED))
    await api.create(PODS, pod("ours", names.GATE))
    await clusters_in_use.pod(api, "replica", labels={"app.kubernetes.io/name": "muster-scheduler"})
    patch, listed, looks, seen = client.Client.patch, client.Client.list, [], []

    async def scale(self, path, change, *more):
        if not path.endswith("/deployments/muster-scheduler/scale"):
            return await patch(self, path, change, *more)
        seen.append(change)
        return {}

    async def end_late(self, path, **query):
        """The replica is there for two looks."""
        if "labelSelector" in query:
            looks.append(path)
            if len(looks) == 3:
                seen.append((await gates(api, "ours"), len((await api.list(RULES))[0])))
                await api.delete(f"{PODS}/replica", grace_s=0)
        return await listed(self, path, **query)

    monkeypatch.setattr(client.Client, "patch", scale)
    monkeypatch.setattr(client.Client, "list", end_late)
    await removal.leave(api, "muster-scheduler", lambda _: None, removal.Options("default"))
    assert seen == [{"spec": {"replicas": 0}}, ([names.GATE], 1)]
    assert await gates(api, "ours") == [] and not (await api.list(RULES))[0]


async def test_the_driver_s_slices_go_before_any_pod_is_left_to_kube_scheduler(api, monkeypatch):
    monkeypatch.setattr(removal, "STOP_S", 0)
    await api.create(PODS, pod("ours", names.GATE))
    await clusters_in_use.pod(api, "driver", on="ours", labels={"app.kubernetes.io/name": removal.DRIVER})
    await clusters_in_use.publish(api, "ours")
    await clusters_in_use.publish(api, "ours", "net.example.org")
    await clusters_in_use.publish(api, "of-another-daemonset")
    said = []
    await removal.leave(api, "muster-scheduler", said.append, removal.Options("default", remove_driver=True))
    assert said[-2:] == ["deleted 1 ResourceSlice of gpu.muster.dev", "ungated 1 waiting pods"]
    left, _ = await api.list(paths.of(paths.RESOURCE, "resourceslices"))
    assert {item["metadata"]["name"] for item in left} == {
        "ours-net.example.org",
        "of-another-daemonset-gpu.muster.dev",
    }


async def test_pods_that_cannot_end_without_the_driver_are_named(api):
    path = paths.of(paths.RESOURCE, "resourceclaims", "default")
    for name, driver in (("ours", "gpu.muster.dev"), ("theirs", "net.example.org")):
        await api.create(path, {"metadata": {"name": name}, "spec": bodies.claim_spec("gpu")})
        row = {"request": "gpu", "driver": driver, "pool": "n", "device": "gpu-0"}
        user = {"resource": "pods", "name": f"{name}-0", "uid": "1"}
        status = {"allocation": {"devices": {"results": [row]}}, "reservedFor": [user]}
        await api.patch(f"{path}/{name}/status", {"status": status})
    said = []
    await removal.leave(api, "muster-scheduler", said.append)
    assert said == [
        "1 pod has devices, for example default/ours-0. Keep the driver until these pods have ended: "
        "without it, they stay Terminating"
    ]


@pytest.fixture
async def policies(api):
    """Kinds of Kubernetes 1.36, which the embedded API server takes as custom ones."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    for kind in KINDS:
        spec = {
            "group": "admissionregistration.k8s.io",
            "scope": "Cluster",
            "names": {"plural": plural(kind), "kind": kind},
        }
        spec["versions"] = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
        definition = {"metadata": {"name": f"{plural(kind)}.admissionregistration.k8s.io"}, "spec": spec}
        await api.create(paths.of("apiextensions.k8s.io/v1", "customresourcedefinitions"), definition)


KINDS = (
    "ValidatingWebhookConfiguration",
    "MutatingAdmissionPolicy",
    "MutatingAdmissionPolicyBinding",
    "ValidatingAdmissionPolicy",
    "ValidatingAdmissionPolicyBinding",
)


def plural(kind):
    return f"{kind.lower()}s".replace("policys", "policies")


@pytest.mark.usefixtures("policies")
async def test_nothing_is_left_that_the_gateway_registers(api):
    """Whatever `muster-gateway policy manifests` writes; its policy for pools has a binding for each pool."""
    policy = setups.policy("ml-1").document
    foreign = {
        "kind": "MutatingAdmissionPolicyBinding",
        "metadata": {"name": "theirs"},
        "spec": {"policyName": "theirs"},
    }
    made = [*api_server_policies.policies(policy), *api_server_policies.webhooks(policy, "muster-system"), foreign]
    for item in made:
        await api.create(paths.of(paths.ADMISSION, plural(item["kind"])), item)
    await removal.leave(api, "muster-scheduler", lambda _: None)
    kinds = {plural(item["kind"]) for item in made}
    left = [item["metadata"]["name"] for kind in kinds for item in (await api.list(paths.of(paths.ADMISSION, kind)))[0]]
    assert left == ["theirs"]


async def test_pods_that_only_muster_can_bind_are_reported(api):
    named, lines = pod("named"), []
    named["spec"]["schedulerName"] = names.SCHEDULER
    await api.create(paths.of("v1", "pods", "default"), named)
    await removal.leave(api, "muster-scheduler", lines.append)
    assert any(
        "1 pod has schedulerName: muster and will stay Pending, for example default/named" in line for line in lines
    )


@pytest.mark.usefixtures("policies")
async def test_a_bypass_ungates_pods_and_suspends_the_policy_until_it_is_undone(api, monkeypatch):
    monkeypatch.setattr(gate_bypass, "RELOAD_S", 0)
    spec = {"matchConditions": [{"name": "own", "expression": "true"}]}
    await api.create(gate_bypass.POLICY.rpartition("/")[0], {"metadata": {"name": "muster-placement"}, "spec": spec})
    await api.create(PODS, pod("both", names.GATE, "example.org/budget"))
    for changes in (["suspended mutatingadmissionpolicy/muster-placement", "ungated 1 pod"], []):
        assert await gate_bypass.bypass(api, "default", False) == {"changes": changes, "waiting": [], "problems": []}
    assert await gates(api, "both") == ["example.org/budget"]
    assert "--undo" in (await gate_bypass.examine(api))[0].remedy
    await gate_bypass.bypass(api, "default", True)
    assert (await api.get(gate_bypass.POLICY))["spec"] == spec and not await gate_bypass.examine(api)


@pytest.mark.parametrize("leads", [False, True])
async def test_a_bypass_passes_a_broken_kueue_but_leaves_the_gates_to_a_leader(api, monkeypatch, leads):
    broken = errors.ApiError(500, "InternalError", "conversion failed")
    monkeypatch.setattr(kueue_bypass, "own_checks", mock.AsyncMock(side_effect=broken))
    monkeypatch.setattr(connections, "has_leader", mock.AsyncMock(return_value=leads))
    await api.create(PODS, pod("ours", names.GATE))
    answer = await gate_bypass.bypass(api, "default", False)
    assert answer["problems"] == ["Kueue's queues can't be changed: conversion failed"]
    assert await gates(api, "ours") == [names.GATE] * leads
    assert ("1 pod stays gated, because Muster has a leader" in str(answer["waiting"])) is leads
