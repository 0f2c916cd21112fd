"""On a real API server and with the chart's permissions, admission follows the policy or reports the difference."""

import asyncio
import json

import pytest
import yaml

from muster_gateway.admission import api_server_policies
from muster_gateway.policies import compiled_policies
from muster_gateway.workers import admission_objects
from scheduler.common.apiserver import client, errors, paths
from tests import patience
from tests.deploy.chart.releases import SPACE, helm
from tests.gateway.admission import setups
from tests.gateway.admission.live_webhooks import applied
from tools import manifests


def policy(*requirements, **spec):
    spec |= {"rules": [{"name": "all", "when": "true"}], "requirements": requirements}
    document = {"apiVersion": "muster.dev/v1alpha1", "kind": "GatewayPolicy", "metadata": {"name": "p"}, "spec": spec}
    return compiled_policies.load("policy.yaml", json.dumps(document)).document


def printed(document, by="policies"):
    hooks = api_server_policies.webhooks(document, SPACE, signatures_only=by == "policies")
    return api_server_policies.policies(document) + hooks if by == "policies" else hooks


@pytest.fixture
async def api(cluster):
    async with await client.Client.connect(cluster.kubeconfig) as connected:
        yield connected


@pytest.fixture
async def objects(cluster, api, space, tmp_path):
    """They are reconciled by an account with the chart's ClusterRole."""
    words = ("--show-only=templates/gateway/rbac.yaml", "--set=gateway.enabled=true,gateway.policyText=a")
    text = helm(cluster, "template", "muster", str(manifests.CHART), "--kube-version=v1.37.0", *words)
    items = yaml.safe_load_all(text.replace(SPACE, space.name))
    async with applied(api, [item for item in items if item and item["metadata"]["name"] == "muster-gateway"]):
        config = yaml.safe_load(cluster.kubeconfig.read_text())
        token = cluster.kubectl("-n", space.name, "create", "token", "muster-gateway").strip()
        config["users"][0]["user"] = {"token": token}
        (tmp_path / "kubeconfig").write_text(yaml.safe_dump(config))
        async with await client.Client.connect(tmp_path / "kubeconfig") as limited:
            yield admission_objects.AdmissionObjects(limited, SPACE)


async def becomes(api, namespace, pod, expected):
    for _ in range(int(patience.patient(20))):
        try:
            await api.create(paths.of("v1", "pods", namespace), pod, dryRun="All")
            answer = "admitted"
        except errors.ApiError as error:
            answer = error.message
        if expected in answer:
            return
        await asyncio.sleep(0.25)
    pytest.fail(answer)


async def test_requirements_follow_each_change(cluster, api, space, objects) -> None:
    here, tool = {"namespaces": [space.name]}, setups.pod()
    gpu = setups.pod(resourceClaims=[{"name": "gpu", "resourceClaimName": "gpu"}])
    mounting = setups.pod(volumes=[{"name": "a", "emptyDir": {}}, {"name": "b", "image": {"reference": "data:1"}}])
    known, signed = here | {"knownIdentity": True}, here | {"imageKeys": ["KEY"], "allPods": True}
    member = {"name": "a", "principals": [f"system:serviceaccount:{space.name}:default"]}
    steps = [
        (policy(known), gpu, "belongs to no tenant"),
        (policy(known), tool, "admitted"),
        (policy(known, tenants=[member]), gpu, "admitted"),
        (policy(known, here | {"runtimeClasses": ["gvisor"], "allPods": True}), tool, "w-0: spec.runtimeClassName"),
        (policy(signed), tool, "failed calling webhook"),  # nobody answers it here
        *([(policy(signed), mounting, "data:1 has a mutable tag")] if cluster.kubernetes.minor >= 35 else []),
        (policy(), gpu, "admitted"),
    ]
    documents, counts = [policy()], []
    async with applied(api, printed(policy())), asyncio.TaskGroup() as group:
        running = group.create_task(objects.run(lambda: documents[-1], counts.append))
        for document, pod, expected in steps:
            documents.append(document)
            await becomes(api, space.name, pod, expected)
        running.cancel()
    assert set(counts) == {0}


@pytest.mark.parametrize("by", ["policies", "webhooks"])
async def test_what_is_not_updated_is_reported(cluster, api, objects, by) -> None:
    if by == "policies" and cluster.kubernetes.minor < 36:
        pytest.skip("MutatingAdmissionPolicy v1 came with 1.36")
    required, pools = {"namespaces": ["tools"], "knownIdentity": True}, [{"name": "unused/chat"}]
    old, new = policy(pools=pools), policy(required, pools=pools)
    assert await objects.reconcile(old, 0) == []
    assert "is missing" in (await objects.reconcile(new, 0))[0]
    async with applied(api, printed(old, by)):
        assert "differs" in (await objects.reconcile(policy(pools=[{"name": "other/chat"}]), 0))[0]
        assert "left over" in (await objects.reconcile(policy(), 0))[0]
        assert await objects.reconcile(old, 0) == []
        assert "belong to" in (await admission_objects.AdmissionObjects(api, "elsewhere").reconcile(new, 0))[0]
        assert await admission_objects.AdmissionObjects(objects.api, SPACE).reconcile(new, 0) == []
        assert "differs" in (await objects.reconcile(old, 60))[0], "a replica that lags behind undoes nothing"
        assert await objects.reconcile(old, admission_objects.PROPAGATION_S) == []
