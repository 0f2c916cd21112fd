"""Two replicas behind the real Envoy: while one of them fails, the clients notice nothing."""

import asyncio
import contextlib
import json
import resource
import shutil
import sys
import time
from collections import Counter
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import aiohttp
import psutil
import pytest
import pytest_asyncio

from muster_gateway.audit import logs
from tests import patience
from tests.gateway import chains
from tests.gateway.endpoints import api_servers
from tests.gateway.outside_servers import Outside
from tests.testbed.machine import ports

pytestmark = [
    pytest.mark.external,
    pytest.mark.slow,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.timeout(900),
]

RATE, REQUESTS, MAY_FAIL = 150, 2000, 0.0005
SMALL, LARGE = (json.dumps({"model": "llama", "prompt": "word " * count}).encode() for count in (1, 26_000))


@dataclass
class Pair:
    """The chain's replica, and a second one that has a mock API server."""

    chain: chains.Chain
    cluster: api_servers.Server
    api: Outside
    options: dict[str, Any]
    session: aiohttp.ClientSession

    def start(self) -> None:
        words = (f"--{name}={value}" for name, value in self.options.items())
        self.chain.parts.start("second", [Path(sys.executable).with_name("muster-gateway"), "run", *words])

    def processes(self, name: str) -> list[psutil.Process]:
        keeper = psutil.Process(self.chain.parts.parts[name].pid)
        return [keeper, *keeper.children()]

    async def is_unready(self) -> bool:
        with contextlib.suppress(aiohttp.ClientError):
            async with self.session.get(f"http://127.0.0.1:{self.options['operations-port']}/readyz") as answer:
                return answer.status != 200
        return True

    async def is_whole(self) -> bool:
        await asyncio.sleep(0.5)
        async with self.session.get(f"{self.chain.envoy.admin}/clusters") as answer:
            return "failed_active_hc" not in await answer.text() and not await self.is_unready()

    async def is_reported_to(self, audit: Path) -> bool:
        """Return whether the access log of a new request reaches a replica."""
        answer = await asyncio.to_thread(self.chain.ask, token=self.chain.token())
        await asyncio.sleep(3)
        [log], decision = logs.open_logs(str(audit)), answer.headers["x-muster-decision"].encode()
        return any(decision in entry and b'"hook":"served"' in entry for _, entry in log.all())

    def allowed(self) -> list[dict[str, str]]:
        """Return the request IDs of the allowed decisions in each replica's log."""
        opened = [log for folder in (self.chain.audit, self.options["audit"]) for log in logs.open_logs(str(folder))]
        kept = [[log.record(entry) for _, entry in log.all() if b'"outcome":"allowed"' in entry] for log in opened]
        return [{record["decision"]: record["request_id"] for record in own} for own in kept]


@pytest_asyncio.fixture(scope="module", loop_scope="module", params=["http", "grpc"])
async def pair(tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest) -> AsyncIterator[Pair]:
    folder, (shared, own, web, operations) = tmp_path_factory.mktemp(request.param), ports.free(4)
    policy = chains.POLICY + "  degradation: {{apiServerS: 1}}\n"
    with chains.running(folder, policy=policy, over_http=request.param == "http", others=[(own, web)]) as chain:
        pool, *items = chains.cluster(chain.models)["items"]
        cluster = api_servers.Server(
            {api_servers.POOLS: [pool], "/api/v1/pods": [item for item in items if item["kind"] == "Pod"]}
        )
        api = Outside(cluster.answer)
        kubeconfig = {
            "current-context": "mock",
            "contexts": [{"name": "mock", "context": {"cluster": "mock", "user": "mock"}}],
            "clusters": [{"name": "mock", "cluster": {"server": f"http://127.0.0.1:{api.port}"}}],
            "users": [{"name": "mock", "user": {}}],
        }
        (folder / "kubeconfig").write_text(json.dumps(kubeconfig))
        options = {"host": "127.0.0.1", "port": shared, "worker-ports": own, "http-port": web, "workers": 1}
        options |= {
            "operations-port": operations,
            "policy": folder / "policy.yaml",
            "kubeconfig": folder / "kubeconfig",
        }
        options |= {"audit": folder / "second-audit", "run-folder": folder / "second-run"}
        options["keys-folder"] = folder / "audit.keys"  # each replica gets reports about the other's decisions
        await api.start()
        async with aiohttp.ClientSession() as session:
            made = Pair(chain, cluster, api, options, session)
            made.start()
            yield made
        cluster.close()
        await api.stop()


@contextlib.asynccontextmanager
async def full(pair: Pair, name: str = "second") -> AsyncIterator[None]:
    workers = pair.processes(name)[1:]
    limits = [resource.prlimit(each.pid, resource.RLIMIT_FSIZE, (0, resource.RLIM_INFINITY)) for each in workers]
    try:
        yield
    finally:
        for worker, limit in zip(workers, limits, strict=True):
            resource.prlimit(worker.pid, resource.RLIMIT_FSIZE, limit)


@contextlib.asynccontextmanager
async def cut_off(pair: Pair) -> AsyncIterator[None]:
    pair.cluster.interrupt()
    await pair.api.stop()
    try:
        yield
    finally:
        await pair.api.start()


@contextlib.asynccontextmanager
async def hung(pair: Pair) -> AsyncIterator[None]:
    [_, worker] = pair.processes("second")
    worker.suspend()
    try:
        yield
    finally:
        worker.resume()


@contextlib.asynccontextmanager
async def replaced(pair: Pair) -> AsyncIterator[None]:
    """Kill the replica. It starts again as a new pod would, while its keys can't be read."""
    for part in pair.processes("second"):
        part.kill()
    pair.chain.parts.parts["second"].popen.wait()
    try:
        yield
    finally:
        shutil.rmtree(pair.options["run-folder"])
        (pair.chain.folder / "keys.json").unlink()
        pair.start()


@pytest.mark.parametrize("failure", [full, cut_off, hung, replaced])
async def test_one_failed_replica_costs_no_requests(pair: Pair, failure: Any, request: pytest.FixtureRequest) -> None:
    await patience.until(pair.is_whole)
    async with full(pair, "gateway"):  # moves the access log to the replica that will fail
        await patience.until(lambda: pair.is_reported_to(pair.options["audit"]))
    await patience.until(pair.is_whole)
    headers = {"authorization": f"Bearer {pair.chain.token()}", "content-type": "application/json"}
    large = LARGE if request.node.callspec.params["pair"] == "http" else SMALL  # Envoy can't retry it over gRPC
    statuses, decisions = Counter(), set()

    async def ask(body: bytes) -> None:
        async with pair.session.post(
            f"http://127.0.0.1:{pair.chain.port}/v1/chat", data=body, headers=headers
        ) as answer:
            await answer.read()
            statuses[answer.status] += 1
            if answer.status == 200:
                decisions.add(answer.headers["x-muster-decision"])

    async def send(count: int) -> None:
        began = time.monotonic()
        for number in range(count):
            await asyncio.sleep(began + number / RATE - time.monotonic())
            group.create_task(ask(SMALL if number % 15 else large))

    async with contextlib.AsyncExitStack() as stack, asyncio.TaskGroup() as group:
        await send(RATE)
        await patience.until(lambda: len(decisions) > RATE / 2)
        await stack.enter_async_context(failure(pair))
        await send(REQUESTS)
        async with asyncio.timeout(patience.patient(60)):
            while not await pair.is_unready():
                await send(RATE)
        await patience.until(lambda: pair.is_reported_to(pair.chain.audit))
    print(dict(statuses))
    assert statuses.total() - statuses[200] <= MAY_FAIL * statuses.total(), statuses
    await patience.until(pair.is_whole)
    await patience.until(lambda: decisions <= set().union(*pair.allowed()))
    assert all(decisions & own.keys() for own in pair.allowed()), "both replicas decided"


async def test_if_no_replica_can_decide_the_client_learns_why(pair: Pair) -> None:
    await patience.until(pair.is_whole)
    async with full(pair), full(pair, "gateway"):
        for _ in range(5):  # also after the health checks have failed
            answer = await asyncio.to_thread(pair.chain.ask, token=pair.chain.token(), body=SMALL)
            assert (answer.status, answer.headers["content-type"]) == (503, "application/json")
            assert "can't be logged" in answer.content()["message"]
            await asyncio.sleep(1)


async def test_a_client_cannot_pass_a_request_off_as_a_retry(pair: Pair) -> None:
    await patience.until(pair.is_whole)
    answers = [pair.chain.ask(token=pair.chain.token(), x_muster_request="mine", x_request_id="mine") for _ in range(2)]
    wanted = {answer.headers["x-muster-decision"] for answer in answers}
    await patience.until(lambda: wanted <= set().union(*pair.allowed()))
    ids = {number for own in pair.allowed() for decision, number in own.items() if decision in wanted}
    assert len(ids) == 2 and "mine" not in str(ids)
