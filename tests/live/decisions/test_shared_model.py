"""docs/guides/shared-model.md in the cluster of shared_models.py. The tests are steps of one story, and share its state."""

import asyncio
import collections
import contextlib
import json
import os
import re
import signal
import time
from collections.abc import Iterator

import psutil
import pytest
import yaml

from muster_gateway import cli
from muster_gateway.costs import ledgers
from tests.deploy.chart.releases import helm
from tests.gateway.envoy_gateway import controllers
from tests.live.decisions import shared_models
from tests.live.decisions.shared_models import (
    EXAMPLES,
    SLOTS,
    TRAINING,
    Agents,
    Stage,
    follow,
    read,
    router_config,
    staged,
    until,
)
from tests.testbed.parts import prometheus

pytestmark = [pytest.mark.testbed, pytest.mark.timeout(3000)]  # the first run compiles Envoy Gateway and the router
agents = shared_models.agents

OTHER_WAYS = """
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: other-ways, namespace: ml, annotations: {gateway.envoyproxy.io/muster-pool: ml/code}}
spec:
  parentRefs: [{name: agents}]
  rules:
    - matches: [{path: {value: /code}}, {path: {value: /v1}, headers: [{name: x-model, value: coder}]}]
      backendRefs: [{name: code, port: 8000}]
      timeouts: {request: 0s}
---
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: EnvoyPatchPolicy
metadata: {name: by-body, namespace: ml}
spec:
  targetRef: {group: gateway.networking.k8s.io, kind: Gateway, name: agents}
  type: JSONPatch
  priority: 1
  jsonPatches:
    - type: type.googleapis.com/envoy.config.listener.v3.Listener
      name: ml/agents/https
      operation:
        op: add
        jsonPath: $..http_filters[?(@.name == 'muster-hint-chat')]
        value:
          name: by-body
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua
            default_source_code:
              inline_string: |
                function envoy_on_request(request)
                  local body = request:body()
                  local model = body and body:getBytes(0, body:length()):match('"route": "(%a+)"')
                  if model then request:headers():replace("x-model", model) end
                end
"""
"""Routes to the pool `code` by path, by a client's header, and by a field of the body that Muster does not read."""


@pytest.fixture(scope="module")
def stage(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Stage]:
    with staged(tmp_path_factory.mktemp("shared-model")) as made:
        yield made


async def test_the_controller_accepts_the_manifests_and_envoy_check_its_result(stage: Stage, agents: Agents) -> None:
    assert stage.programmed() == {"agents": True, "chat": True}
    (stage.folder / "dump.json").write_text(read(f"{stage.proxy.admin}/config_dump"))
    assert (
        cli.main(["envoy", "check", str(stage.folder / "dump.json"), f"--policy={stage.folder / 'policy.yaml'}"]) == 0
    )


async def order_behind_a_burst(stage: Stage, agents: Agents, size: int, latecomer: str) -> list[str]:
    """Queue a burst of `research` and then one request of another team; return their order through one free slot."""
    stage.served.clear()
    running = [*agents.begin(1, "research", hold="first"), *agents.begin(SLOTS - 1, "research", hold="others")]
    await until(lambda: len(stage.served) == SLOTS)
    waiting = []
    for queued in range(20, size + 1, 20):  # in batches, so that a busy machine checks each request in time
        waiting += agents.begin(20, "research")
        await until(lambda queued=queued: stage.router.queued() == queued)
    waiting += agents.begin(1, latecomer)
    await until(lambda: stage.router.queued() == size + 1)
    agents.released["first"].set()
    assert set(await asyncio.gather(*waiting)) == set(stage.pods("ml", "app=chat"))
    agents.released["others"].set()
    await asyncio.gather(*running)
    return [tenant for _, tenant in stage.served[SLOTS:]]


async def test_an_urgent_agent_goes_first(stage: Stage, agents: Agents) -> None:
    assert await order_behind_a_burst(stage, agents, 20, "support") == ["support"] + ["research"] * 20


async def test_a_team_does_not_wait_for_the_whole_burst_of_another(stage: Stage, agents: Agents) -> None:
    order = await order_behind_a_burst(stage, agents, 200, "sales")
    assert len(order) == 201 and order.index("sales") <= 1


async def test_the_query_for_keda_counts_running_and_waiting_requests_once(stage: Stage, agents: Agents) -> None:
    scaled = yaml.safe_load((EXAMPLES / "shared-model/scaled-object.yaml").read_text())
    query = scaled["spec"]["triggers"][0]["metadata"]["query"]
    sent = agents.begin(SLOTS + 5, "research", hold="load")
    await until(lambda: stage.router.queued() == 5)
    job = prometheus.static("router", f"127.0.0.1:{stage.router.metrics_port}")
    server = prometheus.start(stage.home.parts, stage.folder / "prometheus", [job])
    load = await until(lambda: server.value(query))
    agents.released["load"].set()
    await asyncio.gather(*sent)
    assert load == SLOTS + 5


async def test_a_new_replica_reclaims_its_gpus_and_serves_the_queue(stage: Stage, agents: Agents) -> None:
    stage.home.kubectl("apply", "-f", "-", stdin=TRAINING)
    await until(lambda: stage.pods("train", "job-name=train"))
    stage.served.clear()
    [old], running = stage.pods("ml", "app=chat"), agents.begin(SLOTS, "research", hold="peak")
    await until(lambda: len(stage.served) == SLOTS)
    waiting = agents.begin(10, "research") + agents.begin(10, "support")
    await until(lambda: stage.router.queued() == 20)
    began = time.monotonic()
    follow(stage.home, "Add a replica at a peak")
    answers = await asyncio.gather(*waiting)
    print(f"the queue was served {time.monotonic() - began:.1f} s after the scale-up")
    [new] = set(stage.pods("ml", "app=chat")) - {old}
    assert (answers, stage.pods("train", "job-name=train")) == ([new] * 20, [])
    agents.released["peak"].set()
    assert await asyncio.gather(*running) == [old] * SLOTS


async def test_the_bills_add_up_to_the_gpu_time_of_the_pool(stage: Stage, agents: Agents, capsys) -> None:
    async def settled() -> collections.Counter[str]:
        """Return the bills once they include all requests so far."""
        await asyncio.sleep(35)  # the accounts' delay, and an interval
        return stage.metric("gpu_seconds", "tenant")

    before, began, trace = await settled(), time.monotonic(), "ab" * 16
    task = {"traceparent": f"00-{trace}-{'1' * 16}-01"}
    await agents.ask("research", headers=task, seconds=6)
    await agents.ask("support", seconds=3)
    bills, took = await settled() - before, time.monotonic() - began
    with capsys.disabled():
        print(f"in {took:.1f} s of 16 GPUs: {dict(bills)}")
    assert (bills["research"], bills["support"]) == pytest.approx((8 * 6, 8 * 3), rel=0.05)
    assert set(bills) == {"research", "support", "(idle)"}
    intervals = bills.total() / 16 / ledgers.INTERVAL_S  # the metrics advance by whole intervals
    assert intervals == pytest.approx(round(intervals), abs=1e-4) and abs(intervals - took / ledgers.INTERVAL_S) < 1.3
    capsys.readouterr()
    logs = [str(stage.folder / f"replica-{number}/audit") for number in range(2)]
    assert cli.main(["audit", "find", trace, *logs, "--total", "--json"]) == 0
    cost = json.loads(capsys.readouterr().out)
    assert (cost["requests"], cost["input_tokens"], cost["output_tokens"]) == (1, 10, 5)
    assert cost["gpu_seconds"] == pytest.approx(bills["research"], abs=0.1)


async def test_no_request_fails_while_a_replica_of_muster_hangs(stage: Stage, agents: Agents) -> None:
    for name in ("replica-0", "replica-1"):  # one of them has the stream of the access log
        await until(lambda: "failed_active_hc" not in read(f"{stage.proxy.admin}/clusters"), 10)
        keeper = psutil.Process(stage.home.parts.parts[name].pid)
        with contextlib.ExitStack() as stack:
            for each in (keeper, *keeper.children(recursive=True)):
                os.kill(each.pid, signal.SIGSTOP)
                stack.callback(os.kill, each.pid, signal.SIGCONT)
            sent = []
            for _ in range(45):
                sent += agents.begin(1, "research")
                await asyncio.sleep(0.2)
            assert [answer for answer in await asyncio.gather(*sent) if isinstance(answer, int)] == []


async def test_a_request_wakes_the_pool_from_zero(stage: Stage, agents: Agents) -> None:
    stage.home.kubectl("-n", "ml", "scale", "deployment/chat", "--replicas=0")
    await until(lambda: not stage.pods("ml", "app=chat"))
    await asyncio.sleep(3)  # until the router and Muster have seen it
    waiting = agents.begin(2, "research") + agents.begin(1, "support")
    await until(lambda: stage.router.queued() == 3)
    await asyncio.sleep(12)  # longer than Envoy Gateway's timeouts for the picker
    stage.home.kubectl("-n", "ml", "scale", "deployment/chat", "--replicas=1")
    assert await asyncio.gather(*waiting) == stage.pods("ml", "app=chat") * 3


async def test_no_route_leads_to_a_pool_that_the_caller_may_not_use(stage: Stage, agents: Agents) -> None:
    stage.home.kubectl("-n", "ml", "create", "deployment", "code", "--image=pause")
    stage.home.kubectl("apply", "-f", str(EXAMPLES / "second-pool.yaml"))
    controllers.Router(stage.home, "code", router_config())
    stage.home.kubectl("apply", "-f", "-", stdin=OTHER_WAYS)
    [chat], [code] = stage.pods("ml", "app=chat"), await until(lambda: stage.pods("ml", "app=code"))

    async def is_routed() -> bool:
        return [await agents.ask("research", model="coder"), await agents.ask("research", route="coder")] == [code, 403]

    await until(is_routed)
    ways = [{"path": "/code"}, {"headers": {"x-model": "coder"}}, {"route": "coder"}]
    for way in ways:
        assert await agents.ask("research", model="coder", **way) == code, way
    stage.served.clear()
    for way in ways:
        assert [await agents.ask("support", model=model, **way) for model in ("coder", "llama", "other")] == [
            403
        ] * 3, way
    assert await agents.ask("support", model="coder") == 403
    assert await agents.ask("support", path="/nowhere") == 404
    steering = {"x-muster-pool": "ml/code", "x-gateway-destination-endpoint": f"{code}:8000"}
    assert await agents.ask("support", headers=steering) == chat
    assert stage.served == [(chat, "support")]


async def test_a_request_without_a_body_reaches_the_second_pool_by_its_own_path(stage: Stage, agents: Agents) -> None:
    [chat], [code] = stage.pods("ml", "app=chat"), stage.pods("ml", "app=code")
    stage.home.kubectl("-n", "ml", "delete", "httproute/other-ways")
    [rules] = re.findall(r"(?s)```yaml\n(rules:.*?)```", controllers.GUIDE)
    patch = json.dumps({"spec": yaml.safe_load(rules)})
    stage.home.kubectl("-n", "ml", "patch", "httproute/code", "--type=merge", "-p", patch)

    async def is_routed() -> bool:
        return await agents.list_models("research", "/code/v1") == code

    await until(is_routed)
    assert await agents.ask("research", path="/code/v1", model="coder") == code
    assert await agents.list_models("research", "/v1") == chat
    assert await agents.list_models("support", "/code/v1") == 403


async def test_the_variant_without_a_picker(stage: Stage, agents: Agents) -> None:
    removed = ("envoypatchpolicy/by-body", "envoypatchpolicy/chat", "envoyextensionpolicy/chat")
    stage.home.kubectl("-n", "ml", "delete", *removed, "--ignore-not-found")
    patch = '{"spec": {"routingType": null}}'
    stage.home.kubectl("-n", "ml", "patch", "backendtrafficpolicy/chat", "--type=merge", "-p", patch)
    stage.home.parts.stop("chat-epp")
    helm(stage.home, "uninstall", "chat", "-n", "ml")
    stage.home.kubectl("apply", "-f", str(EXAMPLES / "pool-without-router.yaml"))
    before = stage.metric("successful_requests", "tenant")["support"]

    async def is_counted() -> bool:
        await agents.ask("support")
        return stage.metric("successful_requests", "tenant")["support"] > before + 3

    await until(is_counted)
    assert await agents.ask("support") in stage.pods("ml", "app=chat")
    assert all(stage.programmed().values())
    assert not stage.metric("incomplete_requests", "missing") + stage.metric("outside_hint", "tenant")
