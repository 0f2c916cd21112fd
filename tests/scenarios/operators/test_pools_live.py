"""Replicas of InferencePools in a whole scheduler: what is said of them, and where they go."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import paths
from scheduler.core.gang.constraints import pool_replicas
from scheduler.core.model import names
from scheduler.endpoints.explain import explain_gangs, history
from tests.support import live
from tests.support.cluster_pods import labelled
from tests.support.custom_resources import INFERENCE, install
from tests.support.statuses import events_with_reason

nothing = explain_gangs.NodeVerdicts((), {})


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path, "hgx-h100=3") as cluster:
        await install(cluster, INFERENCE, "InferencePool")
        await cluster.start()
        yield cluster


async def pool(home: live.Cluster, name: str, **labels: str) -> None:
    spec = {"selector": {"matchLabels": labels}, "targetPorts": [{"number": 8000}]}
    body = {"apiVersion": INFERENCE, "kind": "InferencePool", "metadata": {"name": name}, "spec": spec}
    await home.api.create(paths.of(INFERENCE, "inferencepools", "default"), body)
    assert home.scheduler and home.scheduler.loop
    cache = home.scheduler.loop.cache

    async def seen() -> bool:
        return ("default", name) in cache.store["inferencepools"]

    await home.until(seen)


async def test_replicas_of_pools(home: live.Cluster) -> None:
    """All in one cluster, since starting one takes longer than all of this."""
    await pool(home, "chat", app="chat")
    await replicas_are_apart_and_go_back_to_the_gpus_that_had_their_model(home)
    await a_pool_says_how_many_replicas_stay_also_while_they_run(home)
    await a_service_of_kserve_is_a_pool_before_it_has_one(home)
    await prefill_goes_to_the_nodes_of_decode(home)


async def replicas_are_apart_and_go_back_to_the_gpus_that_had_their_model(home: live.Cluster) -> None:
    await home.create(*(labelled(f"c-{number}", "two", app="chat") for number in range(3)))
    nodes = await home.bound("c-0", "c-1", "c-2")
    assert len(set(nodes.values())) == 2, "the third replica opens no idle node"
    before = (await home.claims())["c-1"]
    await home.api.delete(paths.of("v1", "pods", "default", "c-1"), grace_s=0)
    assert home.scheduler and home.scheduler.loop
    machine = home.scheduler.loop.machine

    async def given_back() -> bool:
        return machine.snapshot.free_gpu_count == 3 * 8 - 2 * 2

    await home.until(given_back)
    await home.create(labelled("c-3", "two", app="chat"))
    assert await home.bound("c-3") == {"c-3": nodes["c-1"]}
    assert set((await home.claims())["c-3"]) == set(before)

    async def said() -> list[dict[str, Any]]:
        return [
            event for event in await events_with_reason(home, "GangPlanned", "InferencePool") if "c-3" in event["note"]
        ]

    [event] = await home.until(said)
    assert "replica of InferencePool default/chat: " in event["note"]
    assert "its model ran on these GPUs before" in event["note"]
    asked = explain_gangs.Explain(home.scheduler.loop, "test", history.History(), lambda _: nothing)
    lines = asked.gangs("default", "", 10).gangs
    assert {line.pool for line in lines} == {"InferencePool default/chat"} and len(lines) == 3


async def a_pool_says_how_many_replicas_stay_also_while_they_run(home: live.Cluster) -> None:
    running = "c-0", "c-2", "c-3"
    nodes, claims = await home.bound(*running), await home.claims()
    assert home.scheduler and home.scheduler.loop
    placed_gangs = home.scheduler.loop.machine.placed_gangs

    async def annotate(value: str) -> None:
        body = {"metadata": {"annotations": {names.WARM: value}}}
        await home.api.patch(paths.of(INFERENCE, "inferencepools", "default", "chat"), body)

    async def stay() -> bool:
        return len(pool_replicas.preemption_exempt_replicas(placed_gangs)) == 2

    await annotate("2")
    await home.until(stay)
    assert (await home.bound(*running), await home.claims()) == (nodes, claims)
    await annotate("all")

    async def leave() -> bool:
        return not pool_replicas.preemption_exempt_replicas(placed_gangs)

    await home.until(leave)
    await home.create(labelled("c-4", "one", app="chat"))
    [event] = await home.until(lambda: events_with_reason(home, "AnnotationNotRead", "InferencePool"))
    assert "annotation muster.dev/warm-replicas 'all' is not a number" in event["note"]
    await home.api.delete(paths.of("v1", "pods", "default", "c-4"), grace_s=0)


async def prefill_goes_to_the_nodes_of_decode(home: live.Cluster) -> None:
    await home.api.delete(paths.of("v1", "pods", "default", "c-0"), grace_s=0)  # Every node then holds both stages.
    await pool(home, "code", app="code")
    decodes = [live.pod(f"d-{number}", claim="four") for number in range(2)]
    for item in decodes:
        item["metadata"]["labels"] = {"app": "code", "llm-d.ai/role": "decode"}
    await home.create(*decodes)
    decode = await home.bound("d-0", "d-1")
    assert len(set(decode.values())) == 2
    prefills = [live.pod(f"p-{number}", f"p-{number}", 1, claim="one") for number in range(2)]
    for item in prefills:
        item["metadata"]["labels"] = {"app": "code", "disaggregatedset.x-k8s.io/role": "prefill"}
    await home.create(*prefills)
    assert set((await home.bound("p-0", "p-1")).values()) == set(decode.values())
    record = await home.placement("gang-p-0")
    assert record and record["spec"]["pool"] == "InferencePool default/code"

    async def said() -> list[dict[str, Any]]:
        return [
            event for event in await events_with_reason(home, "GangPlanned", "InferencePool") if "p-0" in event["note"]
        ]

    [event] = await home.until(said)
    assert "; prefill replica of InferencePool default/code: near decode in node" in event["note"]


async def a_service_of_kserve_is_a_pool_before_it_has_one(home: live.Cluster) -> None:
    """KServe makes the pods of an LLMInferenceService first, then the InferencePool that selects them."""
    workload = {"app.kubernetes.io/part-of": "llminferenceservice", "app.kubernetes.io/name": "qwen"}
    workload["kserve.io/component"] = "workload"

    async def replica(name: str, role: str) -> str:
        item = live.pod(name, name, 1, claim="one")
        item["metadata"]["labels"] = workload | {"llm-d.ai/role": role}
        await home.create(item)
        return str((await home.bound(name))[name])

    async def pool_of(name: str) -> str:
        record = await home.placement(f"gang-{name}")
        assert record
        return str(record["spec"]["pool"])

    node = await replica("q-decode", "decode")
    assert await pool_of("q-decode") == "LLMInferenceService default/qwen"
    await pool(home, "qwen-inference-pool", **workload)
    assert await replica("q-prefill", "prefill") == node
    assert await pool_of("q-prefill") == "InferencePool default/qwen-inference-pool"
    for name in ("q-decode", "q-prefill"):
        await home.api.delete(paths.of("v1", "pods", "default", name), grace_s=0)
