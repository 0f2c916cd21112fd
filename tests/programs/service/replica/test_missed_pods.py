"""Pods that missed the webhook are replaced once it answers again, where their controllers allow that."""

import asyncio
import base64
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import client, paths
from scheduler.core.gang import decision_machine, effects
from scheduler.endpoints.webhook import admission
from scheduler.inputs.cluster import webhook_lookup
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, replacements
from tests.support import clocks, live
from tests.support.statuses import events_with_reason
from tests.testbed.embedded.requests import patches

CLAIMED = {"extended_resources": "nvidia.com/gpu=gpu.muster.dev"}
ON_EVICTION = {"onPodConditions": [{"type": "DisruptionTarget"}]}


@dataclass
class Webhook:
    """Whether the API server reaches it, and the pods that the machine has evicted for it."""

    answers: bool = False
    evicted: int = 0


@asynccontextmanager
async def outage(
    folder: Path, monkeypatch: pytest.MonkeyPatch, fleet: str, **settings: Any
) -> AsyncIterator[tuple[live.Cluster, Webhook]]:
    """Start a cluster whose API server sends dry runs to the webhook once that answers."""
    webhook, create, handle = Webhook(), client.Client.create, decision_machine.Machine.handle

    async def reviewed(api: client.Client, path: str, item: Any, **params: str) -> Any:
        if params.get("dryRun") and webhook.answers:
            kind = dict(zip(("group", "version"), item["apiVersion"].split("/"), strict=True), kind=item["kind"])
            request = {"uid": "u", "operation": "CREATE", "dryRun": True, "kind": kind, "object": item}
            review = {"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": request}
            answer, _ = admission.review_pod(webhook_lookup.WebhookLookup(lambda: None), json.dumps(review).encode())
            item = patches.apply_operations(item, json.loads(base64.b64decode(json.loads(answer)["response"]["patch"])))
        return await create(api, path, item, **params)

    def counted(*arguments: Any) -> Any:
        decided = handle(*arguments)
        webhook.evicted += sum(len(each.pods) for each in decided if isinstance(each, effects.EvictPods))
        return decided

    monkeypatch.setattr(client.Client, "create", reviewed)
    monkeypatch.setattr(decision_machine.Machine, "handle", counted)
    async with live.cluster(folder, fleet) as home:
        await home.manage()
        await home.api.create(paths.of("v1", "configmaps", "default"), {"metadata": {"name": "web"}})
        await home.start(**settings)
        yield home, webhook


async def replica(home: live.Cluster, name: str, gang: str = "", gated: bool = False, **spec: Any) -> None:
    """Create a pod of a ReplicaSet with nvidia.com/gpu. The garbage collector only needs some object with that UID."""
    pod = live.on_plugin(live.pod(name, gang, 2, gated=gated), 8)
    uid = (await home.api.get(paths.of("v1", "configmaps", "default", "web")))["metadata"]["uid"]
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": uid, "controller": True}
    pod["metadata"]["ownerReferences"] = [owner]
    pod["spec"] |= {"schedulerName": "nobody", **spec}
    await home.create(pod)


@clocks.virtual
async def test_pods_without_claims_are_replaced_when_the_webhook_answers_and_no_other_pod_comes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with outage(tmp_path, monkeypatch, "hgx-h100=2", **CLAIMED) as (home, webhook):
        await replica(home, "missed", "ring")
        await home.create(live.pod("gated", "ring", 2), live.on_plugin(live.pod("alone", gated=False), 1))
        await asyncio.sleep(120)
        assert set(await home.pods()) == {"missed", "gated", "alone"}
        webhook.answers = True
        await home.only("gated", "alone")
        assert webhook.evicted == 1
        assert await home.until(lambda: events_with_reason(home, "PodsReplaced", "ReplicaSet"))
        assert not await home.placement("webhook-probe")


@clocks.virtual
async def test_a_controller_whose_pods_go_on_missing_gets_growing_pauses(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with outage(tmp_path, monkeypatch, "hgx-h100=1", **CLAIMED) as (home, webhook):
        webhook.answers = True
        for second in range(100):
            if not await home.pods():
                await replica(home, f"web-{second}")
            await asyncio.sleep(1)
        assert webhook.evicted == 4  # at once, and after 10, 20 and 40 s


@clocks.virtual
async def test_pods_of_a_device_plugin_are_replaced_once_they_wait_unless_others_have_started_their_gang(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with outage(tmp_path, monkeypatch, "hgx-h100=1@device-plugin") as (home, webhook):
        [node], _ = await home.api.list(paths.of("v1", "nodes"))
        await replica(home, "runs", "old", nodeName=node["metadata"]["name"])
        await replica(home, "gated", "mixed", gated=True)
        without_gpus = {"containers": [{"name": "main", "image": "none"}], "nodeName": node["metadata"]["name"]}
        await replica(home, "leader", "led", **without_gpus)
        await replica(home, "worker", "led")
        for name, gang in (("beside-running", "old"), ("beside-gated", "mixed"), ("single", ""), ("new", "")):
            await replica(home, name, gang)
        for name in ("beside-running", "beside-gated", "single", "worker"):
            await home.refuse(name)
        webhook.answers = True
        await asyncio.sleep(60)
        assert set(await home.pods()) == {"runs", "beside-running", "gated", "new", "leader", "worker"}


@clocks.virtual
async def test_a_half_started_job_gets_an_event_when_its_namespace_is_labelled(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1@device-plugin") as home:
        await home.api.create(paths.of("v1", "configmaps", "default"), {"metadata": {"name": "web"}})
        await home.start()
        [node], _ = await home.api.list(paths.of("v1", "nodes"))
        await replica(home, "runs", "old", nodeName=node["metadata"]["name"])
        await replica(home, "waits", "old")
        await home.refuse("waits")
        await asyncio.sleep(10)
        assert not await events_with_reason(home, "StartedWithoutMuster")
        await home.manage()
        await asyncio.sleep(10)
        [event] = await events_with_reason(home, "StartedWithoutMuster")
        assert "bound 1 of 2 pods" in str(event) and "suspend and resume" in str(event)


@clocks.virtual
async def test_a_pod_that_only_the_policy_has_gated_is_replaced_to_get_its_claim(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with outage(tmp_path, monkeypatch, "hgx-h100=1", **CLAIMED) as (home, webhook):
        await replica(home, "gated", gated=True)
        await asyncio.sleep(10)
        assert (await home.pods())["gated"]["spec"]["schedulingGates"]
        webhook.answers = True
        await asyncio.sleep(10)
        assert not await home.pods()


@clocks.virtual
async def test_a_registered_webhook_is_probed_while_no_pod_comes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with outage(tmp_path, monkeypatch, "hgx-h100=1") as (home, webhook):

        async def metric() -> float | None:
            await asyncio.sleep(31)
            return home.scheduler.meters.registry.get_sample_value("muster_webhook_up")

        assert await metric() is None
        registration = {"metadata": {"name": "muster-scheduler"}, "webhooks": []}
        await home.api.create(paths.of(paths.ADMISSION, "mutatingwebhookconfigurations"), registration)
        assert await metric() == 0
        webhook.answers = True
        assert await metric() == 1


class Owners(gang_specs.Objects):
    def __init__(self, **by_kind: Any) -> None:
        self.by_kind = by_kind

    def get(self, kind: str, namespace: str, name: str) -> Any:
        return self.by_kind.get(kind)


@pytest.mark.parametrize(
    ("job", "failed", "policy", "allowed"),
    [
        ({"backoffLimit": 6}, 4, None, True),
        ({"backoffLimit": 6}, 5, None, False),
        ({"backoffLimit": 0}, 0, None, False),
        ({"backoffLimit": 0, "podFailurePolicy": {"rules": [{"action": "Ignore", **ON_EVICTION}]}}, 0, None, True),
        ({"backoffLimit": 6, "podFailurePolicy": {"rules": [{"action": "FailJob", **ON_EVICTION}]}}, 0, None, False),
        ({"backoffLimitPerIndex": 2}, 9, None, True),
        ({"backoffLimitPerIndex": 1}, 0, None, False),
        ({"backoffLimit": 0}, 0, {"maxRestarts": 1}, True),
        ({"backoffLimit": 0}, 0, {"maxRestarts": 1, "rules": [{"action": "FailJobSet"}]}, False),
        ({"backoffLimit": 0}, 0, {}, False),
    ],
)
def test_two_pods_of_a_job_are_replaced_within_its_retries_or_those_of_its_jobset(
    job: dict[str, Any], failed: int, policy: dict[str, Any] | None, allowed: bool
) -> None:
    labels = {} if policy is None else {"jobset.sigs.k8s.io/jobset-name": "set"}
    notes, owner = {"batch.kubernetes.io/job-index-failure-count": "1"}, pods.Owner("batch/v1", "Job", "train", "1")
    missed = [pods.Pod("ml", name, name, "", labels, notes, owner) for name in "ab"]
    owners = Owners(
        Job={"metadata": {}, "spec": job, "status": {"failed": failed}},
        JobSet={"metadata": {}, "spec": {"failurePolicy": policy}},
    )
    assert replacements.are_allowed(missed, owners) is allowed


@pytest.mark.parametrize(("kind", "allowed"), [("StatefulSet", True), ("MPIJob", True), ("Workflow", False)])
def test_only_pods_of_known_controllers_are_replaced(kind: str, allowed: bool) -> None:
    pod = pods.Pod("ml", "a", "a", "", {}, {}, pods.Owner("example.com/v1", kind, "train", "1"))
    assert replacements.are_allowed([pod], gang_specs.NOTHING) is allowed
