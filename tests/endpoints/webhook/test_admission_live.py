"""The gating webhook as a real API server calls it, on the newest version and on the floor."""

import contextlib
import copy
import functools
import itertools
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import yaml

from scheduler.common.apiserver import client, errors, paths
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.common.http import tls
from scheduler.controller.writer import pod_patch
from scheduler.core.model import names
from scheduler.endpoints import server
from scheduler.endpoints.webhook import webhook
from scheduler.endpoints.webhook.pod_rules import former_places
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import plans, services, well_known
from tests.endpoints import given
from tests.endpoints.webhook import reviews
from tests.testbed import bodies
from tests.testbed.assumptions import world
from tests.testbed.controllers import manifests, webhooks

DEPLOY = Path(__file__).resolve().parents[3] / "deploy" / "scheduler"
FOREIGN = "foreign"


@dataclass(frozen=True, slots=True)
class Hooked:
    """A managed namespace whose pods pass the webhook."""

    here: world.World
    known: reviews.Cluster

    async def create(self, obj: dict[str, Any], **params: str) -> dict[str, Any]:
        return await self.here.api.create(self.here.path("pods"), obj, **params)


def pod(name: str = "w-0", template: str = "gpu", **metadata: Any) -> dict[str, Any]:
    made = bodies.pod(name, template=template)
    made["metadata"] |= metadata
    return made


async def manage(api: client.Client, namespace: str, **labels: str) -> None:
    patch = {"metadata": {"labels": {names.MANAGED: "true"} | labels}}
    await api.patch(paths.of("v1", "namespaces", "", namespace), patch)


@contextlib.asynccontextmanager
async def applied(api: client.Client, loaded: list[JsonDict]) -> AsyncIterator[None]:
    """Apply objects, and take them away at the end."""
    await manifests.apply(api, loaded)
    try:
        yield
    finally:
        known = manifests.Paths(api)
        for item in reversed(loaded):
            await api.delete(await known.of(item))


@contextlib.asynccontextmanager
async def policy_in_force(here: world.World, file: str, **labels: str) -> AsyncIterator[None]:
    """Manage the namespace, and let only this policy of deploy/ gate its pods.

    The API server goes on applying a deleted policy until it next reloads them, and both policies set the same gate.
    """
    if here.minor < 36:
        pytest.skip("MutatingAdmissionPolicy v1 came with 1.36")
    probe = pod("probe", namespace=here.namespace)

    async def nothing_gates() -> bool:
        return not pod_patch.gated(await here.api.create(here.path("pods"), probe, dryRun="All"))

    await manage(here.api, here.namespace, **labels)
    await here.until(nothing_gates)
    async with applied(here.api, list(yaml.safe_load_all((DEPLOY / file).read_text()))):
        await webhooks.answer(here.api, probe, ("spec", "schedulingGates"))
        yield
    await here.until(nothing_gates)


@pytest.fixture
async def hooked(here: world.World) -> AsyncIterator[Hooked]:
    """The webhook of deploy/, called by URL; answered in this process."""
    known = reviews.Cluster({FOREIGN: False}, namespace=here.namespace)
    pair = here.home.authority.issue("muster-scheduler")
    metrics = server.Metrics.new()
    face = server.Routes(lambda: None, metrics=metrics, also=(webhook.Webhook.new(known, metrics.registry).route(),))
    [registration] = yaml.safe_load_all((DEPLOY / "webhook.yaml").read_text())
    async with given.listening(face, tls.Tls(pair.cert, pair.key)) as url:
        port = int(url.rsplit(":", 1)[1])
        async with applied(here.api, webhooks.by_url([registration], port, here.home.authority.ca.read_bytes())):
            await manage(here.api, here.namespace)
            probe = pod("probe")
            probe["metadata"]["namespace"] = here.namespace
            await webhooks.answer(here.api, probe, ("spec", "schedulingGates"))
            known.given.clear()
            yield Hooked(here, known)


async def test_pods_come_gated_and_labelled(hooked: Hooked) -> None:
    made = await hooked.create(pod())
    assert made["spec"]["schedulingGates"] == [{"name": names.GATE}]
    assert made["metadata"]["labels"] == {names.GANG: "gang-ring", names.TENANT: f"tenant-of-{hooked.here.namespace}"}
    assert made["metadata"]["annotations"][names.DECISION] == hooked.known.given[0]


async def test_a_generated_name_is_not_yet_there(hooked: Hooked) -> None:
    obj = pod(generateName="w-")
    del obj["metadata"]["name"]
    made = await hooked.create(obj)
    assert made["metadata"]["name"].startswith("w-") and made["metadata"]["labels"][names.GANG] == "gang-ring"
    assert hooked.known.called[-1]["metadata"]["name"] in ("", made["metadata"]["name"])


async def test_foreign_and_plain_pods_come_as_they_are(hooked: Hooked) -> None:
    for obj in (pod("foreign", FOREIGN), pod("plain", "")):
        made = await hooked.create(obj)
        assert "schedulingGates" not in made["spec"] and "labels" not in made["metadata"]
    placed = pod("placed")
    placed["spec"]["nodeName"] = "nowhere"
    assert "schedulingGates" not in (await hooked.create(placed))["spec"]


async def test_a_namespace_that_is_not_managed_is_left_alone(hooked: Hooked) -> None:
    api = hooked.here.api
    async with world.World.open(hooked.here.home, api) as other:
        made = await api.create(other.path("pods"), pod())
        assert "schedulingGates" not in made["spec"]


async def test_a_contradiction_is_read_at_apply(hooked: Hooked) -> None:
    with pytest.raises(errors.ApiError) as refused:
        await hooked.create(pod(annotations={names.GANG_SIZE: "-3"}))
    assert refused.value.status == 422
    assert "w-0, field metadata.annotations[muster.dev/gang-size]" in refused.value.message
    assert "write a whole number" in refused.value.message


async def test_a_dry_run_keeps_nothing(hooked: Hooked) -> None:
    made = await hooked.create(pod("dry"), dryRun="All")
    assert made["spec"]["schedulingGates"] == [{"name": names.GATE}]
    assert await hooked.here.get("pods", "dry") is None


async def test_pods_of_a_job_are_gated(hooked: Hooked) -> None:
    job = {
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": {"name": "ring", "namespace": hooked.here.namespace},
        "spec": {"parallelism": 2, "completions": 2, "completionMode": "Indexed"},
    }
    job["spec"]["template"] = {"spec": pod()["spec"]}
    await hooked.here.api.create(paths.of("batch/v1", "jobs", hooked.here.namespace), job)

    async def both() -> list[Any]:
        items, _ = await hooked.here.api.list(hooked.here.path("pods"))
        return items if len(items) == 2 else []

    for item in await hooked.here.until(both):
        assert item["spec"]["schedulingGates"] == [{"name": names.GATE}]


async def test_a_webhook_that_is_down_stops_nobody(here: world.World) -> None:
    [registration] = yaml.safe_load_all((DEPLOY / "webhook.yaml").read_text())
    [nobody] = webhooks.by_url([registration], 1, here.home.authority.ca.read_bytes())
    async with applied(here.api, [nobody]):
        await manage(here.api, here.namespace)
        nobody["webhooks"][0]["failurePolicy"] = "Fail"  # shows that the API server does call
        await manifests.apply(here.api, [nobody])
        await here.until(functools.partial(refused, here))
        nobody["webhooks"][0]["failurePolicy"] = registration["webhooks"][0]["failurePolicy"]
        await manifests.apply(here.api, [nobody])
        await here.until(functools.partial(taken, here))
        assert "schedulingGates" not in (await here.get("pods", "w-0"))["spec"]


async def refused(here: world.World) -> bool:
    try:
        await here.api.create(here.path("pods"), pod("w-1"), dryRun="All")
    except errors.ApiError as error:
        return "failed calling webhook" in error.message
    return False


async def taken(here: world.World) -> bool:
    try:
        await here.api.create(here.path("pods"), pod())
    except errors.ApiError:
        return False
    return True


PLUGIN_PODS = (
    ("containers", "nvidia.com/gpu", "8", True),
    ("initContainers", "nvidia.com/mig-1g.10gb", "1", True),
    ("containers", "nvidia.com/gpu", "0", False),
    ("containers", "vpc.amazonaws.com/efa", "4", False),
)


@pytest.mark.regression
async def test_the_policy_gates_without_a_webhook(here: world.World) -> None:
    async with policy_in_force(here, "webhook-policy.yaml", **{names.TENANT: "blue"}):
        made = await here.api.create(here.path("pods"), pod("bare"))
        assert made["spec"]["schedulingGates"] == [{"name": names.GATE}]
        assert made["metadata"]["labels"] == {names.TENANT: "blue"}
        other = pod("dressed", labels={"app": "x", names.TENANT: "red"})
        other["spec"]["schedulingGates"] = [{"name": "other/gate"}, {"name": names.GATE}]
        made = await here.api.create(here.path("pods"), other)
        assert [gate["name"] for gate in made["spec"]["schedulingGates"]] == ["other/gate", names.GATE]
        assert made["metadata"]["labels"] == {"app": "x", names.TENANT: "red"}
        plain = await here.api.create(here.path("pods"), pod("plain", ""))
        assert "schedulingGates" not in plain["spec"]
        for number, (field, resource, amount, gated) in enumerate(PLUGIN_PODS):
            asking = pod(f"plugin-{number}", "")
            container = {"name": "asks", "image": "none", "resources": {"limits": {resource: amount}}}
            asking["spec"].setdefault(field, []).append(container)
            made = await here.api.create(here.path("pods"), asking, dryRun="All")
            assert ("schedulingGates" in made["spec"]) is gated, (field, resource, amount)
        other_nodes = {"matchFields": [{"key": "metadata.name", "operator": "NotIn", "values": ["broken"]}]}
        for number, terms in enumerate([[], [reviews.ONE_ZONE, other_nodes]]):
            wish = {former_places.REQUIRED: {"nodeSelectorTerms": terms}} if terms else {}
            restored = pod(f"restored-{number}", annotations={"mine": "1", names.TERM: "99", names.PLANNED_GROUP: "{}"})
            restored["spec"] |= {"affinity": {"nodeAffinity": copy.deepcopy(wish)}}
            restored["spec"]["schedulingGates"] = [{"name": names.GATE}]
            pod_patch.ungate_planned(restored, "gang-ring", plans.PlannedPod(0, "worker", "w-0", "uid", "old-node"))
            made = await here.api.create(here.path("pods"), restored)
            assert made["spec"]["affinity"]["nodeAffinity"] == wish
            assert made["spec"]["schedulingGates"] == [{"name": names.GATE}]
            assert (made["metadata"]["annotations"], made["metadata"]["labels"]) == (
                {"mine": "1"},
                {names.TENANT: "blue"},
            )


@pytest.mark.regression
async def test_the_policy_beside_the_webhook_gates_jobs_as_that_does_and_no_service(here: world.World) -> None:
    async def admitted(spec: JsonDict, **metadata: Any) -> JsonDict:
        item = pod(**metadata)
        return await here.api.create(here.path("pods"), item | {"spec": item["spec"] | spec}, dryRun="All")

    async with policy_in_force(here, "job-policy.yaml"):
        owned = [(kind, "Always", {}) for kind in ("", "ReplicaSet", "PyTorchJob", "RayCluster", "ModelServer")]
        owned += [
            ("Job", "Never", {}),
            ("Workflow", "OnFailure", {}),
            ("RayCluster", "Never", {"ray.io/serve": "true"}),
        ]
        owned += [(well_known.SANDBOX, "Never", {well_known.SANDBOX_POOL: "1"})]
        declared = {}, {names.WORKLOAD_TYPE: "job"}, {names.WORKLOAD_TYPE: "service"}, {names.RESUMABLE: "true"}
        for (kind, restarts, labels), notes in itertools.product(owned, declared):
            owners = [
                {"apiVersion": "example.com/v1", "kind": kind, "name": "x", "uid": "1", "controller": True}
            ] * bool(kind)
            made = await admitted({"restartPolicy": restarts}, ownerReferences=owners, labels=labels, annotations=notes)
            assert pod_patch.gated(made) is not services.is_serving_pod(pods.read(made)), (kind, labels, notes)
        for scheduler in (names.SCHEDULER, "volcano"):
            assert not pod_patch.gated(await admitted({"schedulerName": scheduler}))
        spread = {"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule", "minDomains": 2}
        for selector, policy in (({}, "Ignore"), ({"pool": "a"}, None)):
            made = await admitted({"topologySpreadConstraints": [spread], "nodeSelector": selector})
            assert pod_patch.gated(made)
            assert made["spec"]["topologySpreadConstraints"][0].get("nodeAffinityPolicy") == policy
        copied = await admitted({}, annotations=dict.fromkeys(former_places.PLANNED, "1"))
        assert not copied["metadata"].get("annotations")
