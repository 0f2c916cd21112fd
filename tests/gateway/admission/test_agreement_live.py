"""Webhooks and admission policies, made from one document, do the same to the same pods on a real API server."""

import asyncio
import re
from collections.abc import AsyncIterator
from typing import Any

import pytest

from muster_gateway.admission import api_server_policies
from scheduler.common.apiserver import client, errors, paths
from scheduler.core.model import names
from tests.gateway.admission import setups
from tests.gateway.admission.live_webhooks import answering, applied
from tests.gateway.endpoints.objects import pool_definition
from tests.patience import patient
from tests.testbed import clusters, fixtures
from tests.testbed.controllers import manifests

PODS = 60
INFERENCE = "inference.networking.k8s.io/v1"


def surroundings(space: str) -> list[Any]:
    """Return what pods refer to."""
    scheduling, node = "scheduling.k8s.io/v1", "node.k8s.io/v1"
    return [
        {"apiVersion": scheduling, "kind": "PriorityClass", "metadata": {"name": "muster-gold"}, "value": 1000},
        {"apiVersion": scheduling, "kind": "PriorityClass", "metadata": {"name": "muster-silver"}, "value": 10}
        | {"preemptionPolicy": "Never"},
        *(
            {"apiVersion": node, "kind": "RuntimeClass", "metadata": {"name": f"muster-{name}"}, "handler": name}
            for name in ("gvisor", "runc")
        ),
        *(
            {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name, "namespace": space}}
            for name in ("runner", "agent")
        ),
    ]


def denial(error: errors.ApiError) -> str:
    """Return the reason of a refusal, without the name of who refused."""
    reason = re.search(r"denied (?:the )?request: (.*)", error.message)
    return reason[1] if reason else error.message


async def outcome(api: client.Client, space: str, pod: Any) -> Any:
    """Return what becomes of a pod: why it is refused, or what admission has made of it."""
    try:
        made = await api.create(paths.of("v1", "pods", space), pod, dryRun="All")
    except errors.ApiError as error:
        if "failed calling webhook" in error.message:  # a busy machine; that is no verdict
            return await outcome(api, space, pod)
        text = denial(error)
        if beginning := pod["metadata"].get("generateName"):  # the rest of the name is by chance
            text = re.sub(f"{beginning}[a-z0-9]+", beginning, text)
        return error.status, text
    metadata, spec = made["metadata"], made["spec"]
    annotations = dict(metadata.get("annotations") or {})
    annotations.pop(names.DECISION, None)  # CEL has none to give
    fields = ("priorityClassName", "priority", "preemptionPolicy")
    return metadata.get("labels") or {}, annotations, {field: spec.get(field) for field in fields}


def lacking() -> Any:
    """Return a pod that every requirement refuses."""
    return setups.pod("probe", resourceClaims=[{"name": "gpu", "resourceClaimName": "gpu"}])


async def all_outcomes(api: client.Client, space: str) -> list[Any]:
    """Return the outcomes once the API server applies what was registered just now."""
    marked = setups.pod("probe")
    marked["metadata"]["labels"] = {"app": "plain"}
    refused = lacking()
    async with asyncio.timeout(patient(60)):
        while (answer := await outcome(api, space, refused))[0] != 403 or "tenant" not in answer[1]:
            await asyncio.sleep(0.2)
        while len(answer := await outcome(api, space, marked)) != 3 or not answer[1]:
            await asyncio.sleep(0.2)
    return [await outcome(api, space, pod) for pod in setups.pods(PODS, space)]


async def changes(api: client.Client, space: str) -> list[str]:
    """Return what is said to changes of a pod that is older than the requirements."""
    path = paths.of("v1", "pods", space, "old")
    debugger = {"ephemeralContainers": [{"name": "debug", "image": "busybox:1"}]}
    answers = []
    for where, change in (
        (path, {"metadata": {"labels": {"app": "other"}}}),
        (path, {"spec": {"containers": [{"name": "main", "image": "model:2"}]}}),
        (path, {"spec": {"containers": [{"name": "main", "image": setups.DIGEST}]}}),
        (f"{path}/ephemeralcontainers", {"spec": debugger}),
    ):
        try:
            await api.patch(where, change, client.STRATEGIC, dryRun="All")
            answers.append("")
        except errors.ApiError as error:
            answers.append(denial(error))
    return answers


@pytest.fixture
async def api(cluster: clusters.Cluster) -> AsyncIterator[client.Client]:
    async with await client.Client.connect(cluster.kubeconfig) as connected:
        connected.timeout_s = patient(60)
        yield connected


@pytest.fixture
async def place(cluster: clusters.Cluster, space: fixtures.Space, api: client.Client) -> AsyncIterator[str]:
    """A namespace with pools, and all that pods refer to."""
    if cluster.kubernetes.minor < 36:
        pytest.skip("MutatingAdmissionPolicy v1 came with 1.36")
    async with applied(api, [pool_definition(), *surroundings(space.name)]):
        pools = [
            {"apiVersion": INFERENCE, "kind": "InferencePool", "metadata": {"name": name.partition("/")[2]}}
            | {"spec": {"selector": {"matchLabels": labels}}}
            for name, labels in setups.selectors(space.name).items()
        ]
        for pool in pools:
            pool["metadata"]["namespace"] = space.name
        await manifests.served(api, pools[0])
        async with applied(api, pools):
            yield space.name


async def test_policies_do_what_the_webhooks_do(cluster: clusters.Cluster, api: client.Client, place: str) -> None:
    old = setups.pod("old", resourceClaims=[{"name": "gpu", "resourceClaimName": "gpu"}])
    old["spec"]["containers"][0]["image"] = "model:1"
    await api.create(paths.of("v1", "pods", place), old)
    objects = api_server_policies.policies(setups.policy(place).document)
    async with applied(api, objects):
        by_policies = await all_outcomes(api, place)
        changes_by_policies = await changes(api, place)
    async with asyncio.timeout(patient(60)):
        while len(await outcome(api, place, lacking())) == 2:  # the policies still apply
            await asyncio.sleep(0.2)
    async with answering(cluster, api, place):
        by_webhooks = await all_outcomes(api, place)
        changes_by_webhooks = await changes(api, place)
    unpinned = "has a mutable tag, name the image by its digest as NAME@sha256:..."
    assert changes_by_webhooks == ["", f"pod old: image model:2 {unpinned}", "", f"pod old: image busybox:1 {unpinned}"]
    assert changes_by_policies == changes_by_webhooks
    for pod, *answers in zip(setups.pods(PODS, place), by_policies, by_webhooks, strict=True):
        assert answers[0] == answers[1], pod
    refused = [answer for answer in by_webhooks if len(answer) == 2]
    assert {status for status, _ in refused} == {403} and 10 < len(refused) < PODS - 10
    tenants = {answer[0].get(names.TENANT) for answer in by_webhooks if len(answer) == 3}
    assert {"research", "sales", None} <= tenants


async def test_a_pod_of_a_pool_is_on_record(cluster: clusters.Cluster, api: client.Client, place: str) -> None:
    async with answering(cluster, api, place) as records:
        await all_outcomes(api, place)
        assert records == [], "dry runs leave no record"
        pod = setups.pod(serviceAccountName="runner", runtimeClassName="muster-gvisor")
        pod["metadata"]["labels"] = {"app": "chat"}
        pod["spec"]["containers"][0]["resources"] = setups.GPU
        made = await api.create(paths.of("v1", "pods", place), pod)
    assert (made["spec"]["priorityClassName"], made["spec"]["priority"]) == ("muster-gold", 1000)
    assert {record["decision"] for record in records} == {made["metadata"]["annotations"][names.DECISION]}
    assert {record["rule"] for record in records} == {"pools", "requirements"}
