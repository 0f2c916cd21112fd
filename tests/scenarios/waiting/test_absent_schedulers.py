"""A pod that names a scheduler which does not run gets a warning when it is applied, and an Event while it waits."""

import asyncio
import dataclasses
import functools
import json

import prometheus_client
import pytest
from starlette.requests import Request

from scheduler.endpoints.webhook import webhook
from scheduler.inputs.cluster import webhook_lookup
from scheduler.programs.service.replica import ignored_pods
from tests.endpoints.webhook import reviews
from tests.support import scenarios

pytestmark = pytest.mark.regression

REMEDY = "write schedulerName: default-scheduler"
REFUSED = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "queue is full"}


@pytest.fixture
def run(tmp_path, monkeypatch):
    return functools.partial(scenarios.run, tmp_path, monkeypatch)


def pod(name, scheduler, gpus=1, **spec):
    container = {"name": "main", "image": "x", "resources": {"limits": {"nvidia.com/gpu": str(gpus)} if gpus else {}}}
    spec |= {"schedulerName": scheduler, "containers": [container]}
    return {"metadata": {"name": name, "labels": {"app": name}}, "spec": spec}


def reported(cluster):
    return {event["involvedObject"]["name"] for event in cluster.of("events") if event["reason"] == "SchedulerAbsent"}


async def warnings(cluster, item):
    """Return the warnings about a pod's scheduler. A CronJob with that pod as its template must get the same."""
    loop = cluster.home.scheduler.loop
    hook = webhook.Webhook.new(webhook_lookup.WebhookLookup(lambda: loop.cache), prometheus_client.CollectorRegistry())
    hook = dataclasses.replace(hook, documents=lambda: (loop, None))

    async def review(route, body):
        async def receive():
            return {"type": "http.request", "body": body}

        response = json.loads((await route(Request({"type": "http", "headers": []}, receive))).body)["response"]
        assert response["allowed"]
        return [text for text in response.get("warnings", ()) if "schedulerName" in text]

    owner = {"metadata": {"name": "nightly"}, "spec": {"jobTemplate": {"spec": {"template": item}}}}
    kind = {"group": "batch", "version": "v1", "kind": "CronJob"}
    texts = await review(hook.mutate_pods, reviews.body(item))
    assert await review(hook.review_owners, reviews.body(owner, kind=kind)) == texts
    return texts


@pytest.mark.parametrize(("scheduler", "gpus"), [("volcano", 8), ("kai-scheduler", 1), ("defualt-scheduler", 0)])
def test_the_user_learns_the_cause_and_the_remedy(run, scheduler, gpus):
    async def play(cluster):
        await cluster.home.manage()
        item = pod("train-0", scheduler, gpus)
        cause, remedy = await warnings(cluster, item)
        assert scheduler in cause and cause.endswith("stay Pending") and REMEDY in remedy
        uid = cluster.create("configmaps", {"metadata": {"name": "train"}})["metadata"]["uid"]
        owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "train", "uid": uid, "controller": True}
        item["metadata"]["ownerReferences"] = [owner]
        cluster.create("pods", item)
        await asyncio.sleep(20)
        assert not reported(cluster)
        await cluster.restart()
        await asyncio.sleep(40)
        for name in ("train", "train-0"):
            message = scenarios.last_event(cluster, name, "SchedulerAbsent")
            assert message.startswith(cause) and message.endswith(remedy)

    run(play)


@pytest.mark.parametrize("answer", ["binds", "refuses"])
def test_a_running_scheduler_is_reported_only_after_it_has_stopped(run, answer):
    async def play(cluster):
        await cluster.home.manage()
        for name in ("queued", "answered"):
            cluster.create("pods", pod(name, "volcano", 0))
        if answer == "binds":
            binding = {"target": {"kind": "Node", "name": scenarios.nodes(cluster)[0]}}
            cluster.server.objects.bind(cluster.target("pods", "answered", "binding"), binding, "volcano")
        else:
            cluster.patch("pods", "answered", {"status": {"conditions": [REFUSED]}}, "status")
        await asyncio.sleep(100)
        assert not reported(cluster) and not await warnings(cluster, pod("next", "volcano"))
        cluster.create("pods", pod("late", "volcano"))
        await asyncio.sleep(70)
        assert reported(cluster) == {"late"} and await warnings(cluster, pod("next", "volcano"))

    run(play)


def test_gated_pods_and_unmanaged_namespaces_get_no_event(run):
    async def play(cluster):
        cluster.patch("namespaces", "default", {"metadata": {"labels": {"muster.dev/managed": None}}})
        cluster.create("pods", pod("plain", "volcano"))
        cluster.create("pods", pod("gated", "volcano", schedulingGates=[{"name": "example.com/quota"}]))
        await asyncio.sleep(70)
        assert not reported(cluster)
        await cluster.home.manage()
        await asyncio.sleep(70)
        assert reported(cluster) == {"plain"}

    run(play)


def test_every_pod_of_a_burst_gets_its_event(run):
    async def play(cluster):
        await cluster.home.manage()
        names = {f"sweep-{number}" for number in range(ignored_pods.AT_ONCE + 20)}
        for name in sorted(names):
            cluster.create("pods", pod(name, "volcano", 0))
        await asyncio.sleep(130)
        assert reported(cluster) == names

    run(play)


def test_the_warnings_with_quotas_and_without_binding(run):
    async def play(cluster):
        _, refused, remedy = await warnings(cluster, pod("a", "volcano"))
        assert "are refused" in refused and REMEDY in remedy
        assert len(await warnings(cluster, pod("a", "volcano", 0))) == 2
        [disabled] = await warnings(cluster, pod("a", "muster"))
        assert "bindPods=true" in disabled
        assert not await warnings(cluster, pod("a", "default-scheduler"))
        assert not await warnings(cluster, pod("a", "volcano", nodeName="n"))

    run(play, tenants=True)
