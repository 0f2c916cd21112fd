"""KEDA and Prometheus learn for how many replicas there is room: over the real protocols, from a whole scheduler."""

import asyncio
import contextlib
import re
import types
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiohttp
import grpc
import orjson
import pytest

from muster_gateway.protocols.external_scaler import external_scaler_pb2, external_scaler_pb2_grpc
from muster_gateway.scaling import (
    disaggregated_roles,
    external_scalers,
    priority_classes,
    replica_limits,
    room_counts,
    sandbox_pools,
    scaled_workloads,
    scaler_servers,
    scaler_settings,
)
from scheduler.common import bad_input, scheduler_client
from scheduler.common.apiserver import paths
from tests.endpoints.explain import questions
from tests.support import live
from tests.support.custom_resources import install

DEPLOYMENTS = paths.of("apps/v1", "deployments", "default")


def deployment(name: str, claim: str = "eight") -> dict[str, Any]:
    template = live.pod("", claim=claim, gated=False)
    template["metadata"] = {"labels": {"app": name}}
    spec = {"selector": {"matchLabels": {"app": name}}, "replicas": 1, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path) as cluster:
        yield cluster


@contextlib.asynccontextmanager
async def scaler(home: live.Cluster, preempt: str = "offer", **settings: Any) -> AsyncIterator[tuple[Any, str]]:
    """Run the program's servers; yield KEDA's side of the protocol, and the address of the metrics."""
    scheduler, port, metrics_port = (questions.free_port() for _ in range(3))
    await home.start(port=scheduler, preempt=preempt)
    made = scaler_settings.ScalerSettings(
        kubeconfig=str(home.kubeconfig),
        scheduler=f"http://127.0.0.1:{scheduler}",
        host="127.0.0.1",
        port=port,
        metrics_port=metrics_port,
        protect=False,
        **settings,
    )
    running = asyncio.create_task(scaler_servers.run(made))
    try:
        async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
            await asyncio.wait_for(channel.channel_ready(), live.WAIT_S)
            yield external_scaler_pb2_grpc.ExternalScalerStub(channel), f"http://127.0.0.1:{metrics_port}"
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)


def asked(workload: str) -> external_scaler_pb2.ScaledObjectRef:
    return external_scaler_pb2.ScaledObjectRef(
        name="llama", namespace="default", scalerMetadata={"scalerAddress": "muster:9455", "workload": workload}
    )


async def replicas(keda: Any, workload: str = "Deployment/llama") -> int:
    request = external_scaler_pb2.GetMetricsRequest(scaledObjectRef=asked(workload), metricName="s0-muster-replicas")
    [value] = (await keda.GetMetrics(request)).metricValues
    assert value.metricName == "s0-muster-replicas" and value.metricValue == value.metricValueFloat
    return int(value.metricValue)


async def gauges(address: str, workload: str = "Deployment/llama") -> dict[str, float]:
    async with (
        aiohttp.ClientSession() as session,
        session.get(f"{address}/replicas", params={"workload": workload}) as answer,
    ):
        text = await answer.text()
    labels = 'kind="{}",name="{}",namespace="default"'.format(*workload.split("/"))
    return {name: float(value) for name, value in re.findall(rf"muster_replicas_(\w+){{{labels}}} (.*)", text)}


def owned(home: live.Cluster, name: str, kind: str, owner: str, labels: dict[str, str]) -> dict[str, Any]:
    """Return a pod with a controller. The garbage collector only needs some object with that UID."""
    pod, uid = live.pod(name), home.server.store.get("namespaces", "", "default")["metadata"]["uid"]
    reference = {"apiVersion": "apps/v1", "kind": kind, "name": owner, "uid": uid, "controller": True}
    pod["metadata"] |= {"labels": labels, "ownerReferences": [reference]}
    return pod


async def wants(home: live.Cluster, count: int) -> None:
    notes = {"muster.dev/wanted-replicas": str(count)}
    await home.api.patch(f"{DEPLOYMENTS}/llama", {"metadata": {"annotations": notes}})


async def test_replicas_are_asked_for_as_far_as_they_can_start(home: live.Cluster) -> None:
    await home.api.create(DEPLOYMENTS, deployment("llama"))
    async with scaler(home, steady_s=0) as (keda, metrics):
        own = owned(
            home, "llama-7d4b9c6f5d-x2k4p", "ReplicaSet", "llama-7d4b9c6f5d", {"pod-template-hash": "7d4b9c6f5d"}
        )
        await home.create(own, owned(home, "other", "ReplicaSet", "other", {}))
        await home.bound("llama-7d4b9c6f5d-x2k4p", "other")
        [spec] = (await keda.GetMetricSpec(asked("Deployment/llama"))).metricSpecs
        assert (spec.metricName, spec.targetSize, spec.targetSizeFloat) == ("muster-replicas", 1, 1.0)
        assert await replicas(keda) == 3, "of four nodes another service has one"
        await wants(home, 2)
        assert await replicas(keda) == 2
        await wants(home, 9)
        assert await replicas(keda) == 3 and (await keda.IsActive(asked("Deployment/llama"))).result
        await wants(home, 0)
        assert not (await keda.IsActive(asked("Deployment/llama"))).result
        assert await gauges(metrics) == {"to_ask_for": 0, "room": 3, "running": 1, "startable": 2, "queueable": 0}


async def test_a_replica_counts_with_the_priority_that_its_class_will_give_it(home: live.Cluster) -> None:
    item = deployment("llama")
    item["spec"]["template"]["spec"]["priorityClassName"] = "serving"
    await home.api.create(DEPLOYMENTS, item)
    await home.api.create(paths.of(*priority_classes.CLASSES), {"metadata": {"name": "serving"}, "value": 1000})
    async with scaler(home, preempt="execute", steady_s=0) as (_, metrics):
        await home.create(live.pod("batch"))
        await home.bound("batch")
        assert (await gauges(metrics))["startable"] == 4, "the lower-priority pod would be preempted"


async def test_keda_starts_a_replica_at_once_only_where_the_load_calls_for_one(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It does so at each yes, whatever its formula says, and listens no more for a while after an error."""
    monkeypatch.setattr(external_scalers, "STREAM_S", 0.05)
    monkeypatch.setattr(replica_limits, "KEPT_S", 0.0)
    await home.api.create(DEPLOYMENTS, deployment("llama"))
    async with scaler(home, steady_s=0) as (keda, _):
        news = keda.StreamIsActive(asked("Deployment/llama"))
        assert not (await news.read()).result, "there is room, but nobody says that it is needed"
        await home.api.delete(f"{DEPLOYMENTS}/llama")
        with pytest.raises(grpc.aio.AioRpcError, match="not found"):
            await replicas(keda)
        await home.api.create(DEPLOYMENTS, deployment("llama"))
        await wants(home, 2)
        assert (await news.read()).result
        news.cancel()


async def test_a_replica_that_starts_during_the_count_is_counted() -> None:
    """Else an autoscaler would take it back at once."""
    placed = iter((1, 2, 2))

    async def ask(path: str, *_: object, **__: str) -> dict[str, Any]:
        if path == "/explain/capacity":
            return {"gangs": [{"now": 0, "byWaiting": 0, "refusal": None}]}
        return {"placed": next(placed), "reserved": 0}

    workload = scaled_workloads.Reference("default", "StatefulSet", "llama")
    assert (await room_counts.count(types.SimpleNamespace(ask=ask), workload, b"")).room == 2  # type: ignore[arg-type]


async def test_a_warm_pool_has_as_many_sandboxes_as_fit_beside_those_that_are_claimed(home: live.Cluster) -> None:
    for version, kind in ((sandbox_pools.POOLS[0], "SandboxWarmPool"), (sandbox_pools.POOLS[0], "SandboxTemplate")):
        await install(home, version, kind)
    pools, templates = (paths.of(*kind, "default") for kind in (sandbox_pools.POOLS, sandbox_pools.TEMPLATES))
    made = live.pod("", gated=False)
    template = {"metadata": {"labels": {"app": "coder"}}, "spec": made["spec"]}
    body = {"apiVersion": sandbox_pools.TEMPLATES[0], "kind": "SandboxTemplate", "metadata": {"name": "gpu"}}
    await home.api.create(templates, {**body, "spec": {"podTemplate": template}})
    spec, status = {"replicas": 9, "sandboxTemplateRef": {"name": "gpu"}}, {"selector": "pool=c"}
    body = {"apiVersion": sandbox_pools.POOLS[0], "kind": "SandboxWarmPool", "metadata": {"name": "coders"}}
    await home.api.create(pools, {**body, "spec": spec, "status": status})
    warm = owned(home, "coders-x2k4p", "Sandbox", "coders-x2k4p", {sandbox_pools.UNCLAIMED: "c"})
    async with scaler(home, steady_s=0) as (_, metrics):
        await home.create(warm, owned(home, "coders-claim", "Sandbox", "coders-claim", {}))
        await home.bound("coders-x2k4p", "coders-claim")
        found = await gauges(metrics, "SandboxWarmPool/coders")
        # The claimed sandbox restarts for ever, so nothing queues for its GPUs.
        assert (found["running"], found["startable"], found["queueable"]) == (1, 2, 0)


async def test_a_role_of_a_disaggregated_set_is_counted_over_its_revisions() -> None:
    """Each revision has a LeaderWorkerSet of its own, and both have replicas while one takes over."""
    labels = {disaggregated_roles.SET: "chat", disaggregated_roles.ROLE: "prefill"}
    template = {"workerTemplate": {"spec": {"containers": []}}, "size": 2}
    roles = [
        {"name": name, "spec": {"replicas": 5, "leaderWorkerTemplate": template}} for name in ("decode", "prefill")
    ]
    known = {
        "disaggregatedsetrolescalers/chat-prefill": {
            "metadata": {"name": "chat-prefill", "namespace": "ml", "labels": labels}
        },
        "disaggregatedsets/chat": {"spec": {"roles": roles}},
    }
    groups = [{"metadata": {"name": f"chat-0-{revision}-prefill"}} for revision in ("a", "b")]

    async def get(path: str) -> dict[str, Any]:
        return known["/".join(path.split("/")[-2:])]

    async def listed(path: str, **query: str) -> tuple[list[dict[str, Any]], str]:
        wanted = {"labelSelector": ",".join(f"{key}={value}" for key, value in labels.items())}
        return (groups if query == wanted else []), ""

    api: Any = types.SimpleNamespace(get=get, list=listed)
    asked = scaled_workloads.Reference.read("ml", {"workload": "DisaggregatedSetRoleScaler/chat-prefill"})
    workload = await scaled_workloads.read(api, asked)
    replica = orjson.loads(workload.replica)
    assert (replica["kind"], replica["spec"]["replicas"]) == ("LeaderWorkerSet", 1)
    assert workload.members == {"chat-0-a-prefill", "chat-0-b-prefill"}
    known["disaggregatedsets/chat"]["spec"]["slices"] = 2
    with pytest.raises(bad_input.BadInput, match="one slice"):
        await scaled_workloads.read(api, asked)


@pytest.mark.parametrize(
    ("workload", "code", "text"),
    [
        ("llama", grpc.StatusCode.INVALID_ARGUMENT, "write KIND/NAME"),
        ("Deployment/../x", grpc.StatusCode.INVALID_ARGUMENT, "write KIND/NAME"),
        ("Deployment/none", grpc.StatusCode.UNAVAILABLE, "not found"),
    ],
)
async def test_without_an_answer_the_replicas_stay_as_they_are(
    home: live.Cluster, workload: str, code: grpc.StatusCode, text: str
) -> None:
    async with scaler(home) as (keda, _):
        with pytest.raises(grpc.aio.AioRpcError, match=text) as refused:
            await replicas(keda, workload)
        assert refused.value.code() is code


async def test_a_token_of_the_scheduler_is_renewed_before_it_expires(monkeypatch: pytest.MonkeyPatch) -> None:
    """A question without a token fetches one; one that sends an old token is refused."""
    asked_with, now = [], 0.0
    api = types.SimpleNamespace(added_headers={})

    async def read(*_: object) -> scaled_workloads.Workload:
        return scaled_workloads.Workload(b"", None)

    async def count(*_: object) -> room_counts.Count:
        asked_with.append(api.added_headers.setdefault(scheduler_client.TOKEN, f"made at {now:.0f}"))
        return room_counts.Count(1, 1)

    monkeypatch.setattr(scaled_workloads, "read", read)
    monkeypatch.setattr(room_counts, "count", count)
    scheduler: Any = types.SimpleNamespace(api=api)
    limits = replica_limits.ReplicaLimits(api, scheduler, clock=lambda: now)  # type: ignore[arg-type]
    for now in (0.0, 100.0, 400.0, 800.0):
        await limits.of(scaled_workloads.Reference("ml", "Deployment", "llama"))
    assert asked_with == ["made at 0", "made at 0", "made at 400", "made at 800"]


def test_room_counts_once_it_has_lasted_and_is_gone_at_once() -> None:
    steady = room_counts.SteadyRoom(60)
    seen = [(0, 2, 0), (10, 2, 3), (50, 2, 5), (69, 2, 5), (71, 2, 5), (120, 5, 2), (121, 5, 0)]
    rooms = [steady.after(room_counts.Count(running, startable), now) for now, running, startable in seen]
    assert rooms == [2, 2, 2, 2, 5, 7, 5]
