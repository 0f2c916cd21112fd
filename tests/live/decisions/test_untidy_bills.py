"""Bills and audit records behind Envoy Gateway's real controller, through bursts, a cold start and a rolling update.

The cluster is that of shared_models.py. The test takes the kubelet's part, so that pods take time to load and to end.
"""

import asyncio
import collections
import contextlib
import json
import resource
import secrets
import time
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass, field
from typing import Any

import pytest

from muster_gateway.audit import logs
from muster_gateway.costs import accounts, ledgers
from scheduler.common.apiserver import client, paths, watch
from tests.live.decisions import shared_models
from tests.live.decisions.shared_models import Agents, Stage, read, until
from tests.testbed.parts import kwok

pytestmark = [pytest.mark.testbed, pytest.mark.timeout(3000)]  # the first run compiles Envoy Gateway and the router
agents = shared_models.agents

OPEN, GPUS, LOAD_S, STREAM_S = 1000, 8, 30, 50
SETTLE_S = 20 + 2 * ledgers.INTERVAL_S
"""The accounts' delay, the interval in progress, and the time until a replica writes."""


@pytest.fixture(scope="module")
def stage(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Stage]:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(hard, 8 * OPEN)), hard))
    with shared_models.staged(tmp_path_factory.mktemp("untidy"), slots=2 * OPEN) as made:
        yield made


def new_trace() -> dict[str, str]:
    return {"traceparent": f"00-{secrets.token_hex(16)}-{'1' * 16}-01"}


def served(stage: Stage, trace: dict[str, str]) -> list[dict[str, Any]]:
    """Return the `served` records of a trace, from the logs of both replicas."""
    opened = (log for number in range(2) for log in logs.open_logs(str(stage.folder / f"replica-{number}/audit")))
    records = (log.record(entry) for log in opened for _, entry in log.all() if trace["traceparent"].encode() in entry)
    return [record for record in records if record["hook"] == "served"]


def dropped(stage: Stage) -> int:
    """Return how many entries of the access log Envoy has dropped."""
    [line] = read(f"{stage.proxy.admin}/stats?filter=grpc_access_log.logs_dropped").splitlines()
    return int(line.split()[-1])


@pytest.mark.parametrize("ending", ["answered", "abandoned"])
async def test_a_thousand_requests_that_end_together_all_have_a_record(stage: Stage, agents: Agents, ending) -> None:
    stage.served.clear()
    trace, sent = new_trace(), []
    while len(sent) < OPEN:  # in batches, so that a busy machine checks each request in time
        sent.extend(agents.begin(100, "research", headers=trace, hold="burst"))
        await until(lambda: len(stage.served) == len(sent) or any(task.done() for task in sent))
    await asyncio.sleep(6)  # Envoy reports each of them as running
    assert not any(task.done() for task in sent)
    for task in sent if ending == "abandoned" else ():
        task.cancel()
    if ending == "answered":
        agents.released["burst"].set()
    await asyncio.wait(sent)
    await until(lambda: dropped(stage) or len(served(stage, trace)) >= OPEN)
    records = served(stage, trace)
    assert (dropped(stage), len(records), len({record["decision"] for record in records})) == (0, OPEN, OPEN)
    assert all(record["pod"] for record in records)


@dataclass
class Kubelet:
    """Changes the state of the pool's pods, and measures from the API's events how long each holds its GPUs."""

    stage: Stage
    bound: dict[str, float] = field(default_factory=dict)
    ended: dict[str, float] = field(default_factory=dict)
    started: set[str] = field(default_factory=set)

    async def measure(self, api: client.Client) -> None:
        async for event in watch.follow(api, paths.of("v1", "pods", "ml")):
            if isinstance(event, watch.Changed | watch.Deleted) and event.item["spec"].get("nodeName"):
                times = self.ended if isinstance(event, watch.Deleted) else self.bound
                times.setdefault(event.item["metadata"]["name"], time.time())

    async def kubectl(self, *words: str) -> str:
        return await asyncio.to_thread(self.stage.home.kubectl, "-n", "ml", *words)

    async def report(self, name: str, address: str, is_ready: bool) -> None:
        status = {"phase": "Running", "podIP": address, "conditions": [{"type": "Ready", "status": str(is_ready)}]}
        await self.kubectl("patch", "pod", name, "--subresource=status", "-p", json.dumps({"status": status}))

    async def load(self, address: str) -> str:
        """Wait for the next pod, let it load its model, and return its name once it is ready."""
        [name] = await until(lambda: [each for each in list(self.bound) if each not in self.started])
        self.started.add(name)
        await asyncio.sleep(5)  # it has no address while its image is pulled
        await self.report(name, address, is_ready=False)
        await asyncio.sleep(LOAD_S - 5)
        await self.report(name, address, is_ready=True)
        return name

    async def remove(self, name: str) -> None:
        await self.kubectl("delete", "pod", name, "--force")
        await until(lambda: name in self.ended)


@contextlib.asynccontextmanager
async def kubelet_of_an_empty_pool(stage: Stage) -> AsyncIterator[Kubelet]:
    kubelet = Kubelet(stage)
    await kubelet.kubectl("scale", "deployment/chat", "--replicas=0")
    await until(lambda: not stage.home.kubectl("-n", "ml", "get", "pods", "-l", "app=chat", "-o", "name"))
    stage.home.parts.stop("kwok")
    await kubelet.kubectl("-n", "kube-node-lease", "delete", "leases", "--all")  # or the nodes would not stay ready
    kwok.start(stage.home, without=("pod-ready", "pod-delete"))
    async with await client.Client.connect(stage.home.kubeconfig) as api:
        measuring = asyncio.create_task(kubelet.measure(api))
        try:
            yield kubelet
        finally:
            measuring.cancel()
            await asyncio.wait([measuring])


async def test_the_bills_add_up_through_a_cold_start_and_a_rolling_update(stage: Stage, agents: Agents, capsys) -> None:
    async def settled() -> collections.Counter[str]:
        await asyncio.sleep(SETTLE_S)
        return stage.metric("gpu_seconds", "tenant")

    trace, first, second = new_trace(), "10.1.1.201", "10.1.2.202"
    async with kubelet_of_an_empty_pool(stage) as kubelet:
        before = await settled()
        waking = agents.begin(1, "support", seconds=10)
        await kubelet.kubectl("scale", "deployment/chat", "--replicas=1")
        old = await kubelet.load(first)
        assert await asyncio.gather(*waking) == [first]
        await asyncio.sleep(ledgers.INTERVAL_S)  # within one interval, tenants share the busy time by their requests

        streams = agents.begin(3, "research", headers=trace, seconds=STREAM_S)
        await kubelet.kubectl("rollout", "restart", "deployment/chat")
        new = await kubelet.load(second)
        while not await kubelet.kubectl("get", "pod", old, "-o", "jsonpath={.metadata.deletionTimestamp}"):
            await asyncio.sleep(0.5)
        assert not any(task.done() for task in streams), "the old pod has to finish them while it terminates"
        assert await asyncio.gather(*streams) == [first] * 3
        await kubelet.remove(old)  # Envoy may not have reported the streams yet
        assert await agents.ask("support", seconds=10) == second

        await kubelet.kubectl("scale", "deployment/chat", "--replicas=0")
        await asyncio.sleep(10)
        await kubelet.remove(new)
        bills = await settled() - before
    held = GPUS * sum(kubelet.ended[name] - kubelet.bound[name] for name in (old, new))
    with capsys.disabled():
        print(f"the pods held {held:.1f} GPU-seconds, and {bills.total():.1f} were charged: {dict(bills)}")
    assert bills.total() == pytest.approx(held, rel=0.02)
    assert (bills["research"], bills["support"]) == pytest.approx((GPUS * STREAM_S, GPUS * 20), rel=0.02)
    assert bills[accounts.IDLE] > GPUS * 2 * LOAD_S
    assert [record["pod"] for record in served(stage, trace)] == [f"ml/{old}"] * 3
    assert not stage.metric("lost_requests", "pool").total()
