"""A real API server lets through only true answers to Approvals."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from muster_gateway.workers import approval_objects
from scheduler.common import scheduler_client
from scheduler.common.apiserver import client, errors, paths, timestamps
from scheduler.kubectl import approvals
from tests.gateway.admission.live_webhooks import answering, applied
from tests.patience import patient
from tests.testbed import clusters, fixtures

MANIFESTS = Path(__file__).parents[3] / "deploy" / "gateway" / "approvals.yaml"
AGENT = "system:serviceaccount:ml:agent"
ASKING = {
    "t-agent": ("spiffe://example.org/ns/ml/sa/agent", []),
    "t-acting": ("https://login.test#carol", [AGENT]),
}


@pytest.fixture(params=["policy", "webhook"])
async def admin(
    request: pytest.FixtureRequest, cluster: clusters.Cluster, space: fixtures.Space
) -> AsyncIterator[client.Client]:
    """An administrator's client; approvals are open, and everybody may answer them."""
    objects = list(yaml.safe_load_all(MANIFESTS.read_text()))
    async with contextlib.AsyncExitStack() as stack:
        api = await stack.enter_async_context(await client.Client.connect(cluster.kubeconfig))
        if request.param == "webhook":
            objects = [item for item in objects if not item["kind"].startswith("ValidatingAdmission")]
            await stack.enter_async_context(answering(cluster, api, space.name))
        await stack.enter_async_context(applied(api, objects))
        group = {"kind": "Group", "apiGroup": "rbac.authorization.k8s.io"}
        binding = {
            "metadata": {"name": "approvers"},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "muster-approver"},
            "subjects": [group | {"name": "system:authenticated"}],
        }
        await api.create(paths.of("rbac.authorization.k8s.io/v1", "rolebindings", space.name), binding)
        for name, (principal, actors) in ASKING.items():
            ticket = {
                "ticket": name,
                "asked": 0,
                "principal": principal,
                "actors": actors,
                "tenant": "",
                "rule": "pay",
            }
            ticket |= {"valid_s": 600, "uses": 1, "request": {"tool": "pay"}}
            item = approval_objects.from_ticket(ticket, space.name)
            await api.create(paths.of("muster.dev/v1alpha1", "approvals", space.name), item)
        await is_guarded(api, space.name)
        yield api


async def is_guarded(api: client.Client, namespace: str) -> None:
    """Wait until the API server applies the policy."""
    async with asyncio.timeout(patient(60)):
        while "but it is" not in await refusal(answer(api, namespace, "t-agent", by="somebody", dryRun="All")):
            await asyncio.sleep(0.2)


async def refusal(request: Any) -> str:
    try:
        await request
    except errors.ApiError as error:
        return error.message
    return ""


async def answer(api: client.Client, namespace: str, name: str, by: str, **params: str) -> Any:
    status = {"state": "Approved", "by": by, "at": timestamps.timestamp()}
    path = paths.of("muster.dev/v1alpha1", "approvals", namespace, name, "status")
    return await api.patch(path, {"status": status}, **params)


async def test_only_true_answers_pass(cluster: clusters.Cluster, space: fixtures.Space, admin: client.Client) -> None:
    async with (
        await client.Client.connect(cluster.kubeconfig, acting_as="alice") as alice,
        await client.Client.connect(cluster.kubeconfig, acting_as="carol") as carol,
        await client.Client.connect(cluster.kubeconfig, acting_as=AGENT) as agent,
    ):
        for name in ASKING:
            with pytest.raises(errors.ApiError, match="somebody else has to answer"):
                await approvals.answered(agent, space.name, name, "Approved", "")
        with pytest.raises(errors.ApiError, match="somebody else has to answer"):
            await approvals.answered(carol, space.name, "t-acting", "Approved", "")
        assert "it is alice who answers" in await refusal(answer(alice, space.name, "t-agent", by="carol"))
        item = await approvals.answered(alice, space.name, "t-agent", "Denied", "too dear")
        assert item["status"]["by"] == "alice"
        assert approval_objects.answer(item)["approved"] is False
        with pytest.raises(scheduler_client.Refused, match="alice has already answered"):
            await approvals.answered(carol, space.name, "t-agent", "Approved", "")
        assert "answered already" in await refusal(answer(carol, space.name, "t-agent", by="carol"))
        path = paths.of("muster.dev/v1alpha1", "approvals", space.name, "t-agent")
        assert "can't be changed" in await refusal(admin.patch(path, {"spec": {"uses": 9}}))
        assert "answered already" in await refusal(admin.patch(f"{path}/status", {"status": None}))
        assert "forbidden" in await refusal(alice.patch(path, {"spec": {"uses": 9}}))
