"""Each thing that the gateway's side depends on is taken away and given back; the policy says what happens meanwhile."""

import asyncio
import base64
import contextlib
import json
import resource
import ssl
import time
from dataclasses import dataclass
from typing import Any

import aiohttp
import psutil
import pytest
import pytest_asyncio
import yaml
from aiohttp import web
from google.protobuf import struct_pb2

from muster_gateway.config import Config
from muster_gateway.endpoints import pool_watches
from muster_gateway.principals import outside_texts, trust_sources, workload_bundles
from muster_gateway.workers import keepers
from scheduler.common.apiserver import access, client
from tests import patience
from tests.gateway.endpoints import api_servers, objects
from tests.gateway.outside_servers import Outside
from tests.gateway.principals import authorities, workload_processes
from tests.testbed.machine import ports
from tests.testbed.parts import kubeconfig, pki

pytestmark = pytest.mark.asyncio(loop_scope="module")

HOLD_S = 2.0
"""The policy lets the last answers hold for so long; they may have come a moment before somebody went away."""

PODS, CLAIMS, SLICES = "/api/v1/pods", *(f"/apis/resource.k8s.io/v1/resource{kind}" for kind in ("claims", "slices"))
CLUSTER, PEOPLE = authorities.Issuer("https://kubernetes.default.svc"), authorities.Issuer("https://login.example.org")
HOME = authorities.Domain("example.org", now=time.time())
LOST = {"key": "gpu.muster.dev/gpu-lost", "effect": "NoExecute"}


@dataclass
class Site:
    """A running gateway's side, and what it depends on."""

    session: aiohttp.ClientSession
    cluster: api_servers.Server
    api: Outside
    login: Outside
    workloads: list[workload_processes.WorkloadApi]
    folder: Any

    async def ask(self, claims: dict[str, Any], signer: authorities.Signer, method: str = "POST") -> tuple[int, Any]:
        """Return the status of a request to the pool, and its hint or its refusal."""
        token = signer.sign(claims | authorities.times(time.time()))
        headers = {"authorization": f"Bearer {token}"}
        async with self.session.request(method, "/authorise/ml/chat/v1/chat", headers=headers) as answer:
            if answer.status != 200:
                return answer.status, json.loads(await answer.read() or "{}").get("message", "")
            hint = struct_pb2.Value.FromString(base64.b64decode(answer.headers["x-muster-endpoints"]))
            return 200, [value.string_value for value in hint.list_value.values]

    async def workload(self, method: str = "POST") -> tuple[int, Any]:
        return await self.ask(HOME.svid(), HOME.signer, method)

    async def user(self) -> tuple[int, Any]:
        return await self.ask(PEOPLE.user(), PEOPLE.signer)

    async def account(self) -> tuple[int, Any]:
        return await self.ask(CLUSTER.account(pod="uid-a"), CLUSTER.signer)


async def until(ask: Any, status: int, text: str = "") -> None:
    """Ask until the status is as expected, and the refusal has some words: on a slow machine others may come first."""

    async def is_answered() -> bool:
        got, said = await ask()
        return got == status and (not text or text in said)

    await patience.until(is_answered)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def site(tmp_path_factory: pytest.TempPathFactory) -> Any:
    folder = tmp_path_factory.mktemp("site")
    with pytest.MonkeyPatch.context() as patch:
        for module, name, value in (
            (pool_watches, "CONFIRM_S", 0.2),
            (outside_texts, "ADDRESS_S", 0.1),
            (workload_bundles, "QUIET_S", 0.1),
            (trust_sources, "LEAST_HOLD_S", HOLD_S),
        ):
            patch.setattr(module, name, value)
        async with contextlib.AsyncExitStack() as stack:
            yield await started(folder, stack)


async def started(folder: Any, stack: contextlib.AsyncExitStack) -> Site:
    """Start everything; `stack` ends it."""
    cluster = api_servers.Server(
        {
            api_servers.POOLS: [objects.pool()],
            PODS: [objects.pod("a", "10.0.0.1"), objects.pod("b", "10.0.0.2", node="n1", claim="c")],
            CLAIMS: [objects.claim("c", "n1", "gpu-0")],
            SLICES: [objects.resource_slice("n1", objects.gpu(0, "n1", taints=[LOST]))],
        }
    )
    authority = pki.Authority(folder / "pki")
    pair = authority.issue("login")
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(pair.cert, pair.key)

    async def keys(request: web.BaseRequest) -> web.Response:
        return web.json_response({"keys": [PEOPLE.signer.published()]})

    api, login = Outside(cluster.answer), Outside(keys, tls)
    workloads = [workload_processes.WorkloadApi(folder)]
    stack.callback(lambda: workloads[-1].end())
    workloads[-1].tell(HOME)
    for server in (api, login):
        await server.start()
        stack.push_async_callback(server.stop)
    stack.callback(cluster.close)
    (folder / "cluster.json").write_text(json.dumps({"keys": [CLUSTER.signer.published()]}))
    (folder / "policy.yaml").write_text(yaml.safe_dump(policy(folder, login.port, workloads[-1].address, authority.ca)))
    web_port, own, shared, operations = ports.free(4)
    config = Config(
        policy=str(folder / "policy.yaml"),
        kubeconfig=str(kubeconfig.write(folder / "kubeconfig", f"http://127.0.0.1:{api.port}", authority.ca, "token")),
        host="127.0.0.1",
        port=shared,
        worker_ports=str(own),
        http_port=web_port,
        operations_port=operations,
        workers=1,
        audit=str(folder / "audit"),
        run_folder=str(folder / "run"),
    )
    server = await stack.enter_async_context(client.Client(access.Access(f"http://127.0.0.1:{api.port}")))
    keeper = keepers.Keeper(config, server)
    running = asyncio.create_task(keeper.run())

    async def end() -> None:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)

    stack.push_async_callback(end)
    await patience.until(lambda: keeper.supervisor.is_ready or running.done())
    assert not running.done(), running.result()
    session = await stack.enter_async_context(aiohttp.ClientSession(f"http://127.0.0.1:{web_port}"))
    return Site(session, cluster, api, login, workloads, folder)


def policy(folder: Any, login: int, workloads: str, authority: Any) -> dict[str, Any]:
    people = {"url": f"https://127.0.0.1:{login}/keys", "caFile": str(authority)}
    accounts = {"file": str(folder / "cluster.json")}
    return {
        "apiVersion": "muster.dev/v1alpha1",
        "kind": "GatewayPolicy",
        "metadata": {"name": "agents"},
        "spec": {
            "trust": {
                "trustDomains": [{"name": HOME.name, "bundle": {"workloadApi": workloads}}],
                "issuers": [
                    {"issuer": PEOPLE.name, "kind": "User", "keys": people},
                    {"issuer": CLUSTER.name, "kind": "ServiceAccount", "keys": accounts},
                ],
            },
            "rules": [{"name": "all", "when": 'principal.id != ""'}],
            "degradation": {"apiServerS": HOLD_S, "identityProviderS": 0, "schedulerS": HOLD_S, "log": "read-only"},
        },
    }


async def test_without_the_api_server_endpoints_and_pods_hold_for_a_while(site: Site) -> None:
    await until(site.workload, 200)
    await until(site.account, 200)
    gone = time.monotonic()
    site.cluster.interrupt()
    await site.api.stop()
    await until(site.workload, 503, "API server is unreachable")
    assert time.monotonic() - gone >= HOLD_S / 2
    await until(site.account, 503, "pod still runs")
    await site.api.start()
    await until(site.workload, 200)
    await until(site.account, 200)


async def test_without_the_identity_provider_its_keys_hold_for_a_while(site: Site) -> None:
    await until(site.user, 200)
    gone = time.monotonic()
    await site.login.stop()
    await until(site.user, 503, "not confirmed")
    assert time.monotonic() - gone >= HOLD_S / 2
    await until(site.workload, 200)
    await site.login.start()
    await until(site.user, 200)


async def test_without_the_workload_api_its_bundle_holds_for_a_while(site: Site) -> None:
    await until(site.workload, 200)
    gone = time.monotonic()
    site.workloads[-1].end()
    await until(site.workload, 503, "not confirmed")
    assert time.monotonic() - gone >= HOLD_S / 2
    await until(site.user, 200)
    site.workloads.append(workload_processes.WorkloadApi(site.folder))
    site.workloads[-1].tell(HOME)
    await until(site.workload, 200)


async def test_without_news_of_devices_readiness_alone_counts(site: Site) -> None:
    async def hinted(*endpoints: str) -> None:
        async def is_hinted() -> bool:
            return await site.workload() == (200, list(endpoints))

        await patience.until(is_hinted)

    await hinted("10.0.0.1:8000")
    slices, site.cluster.collections[SLICES] = site.cluster.collections[SLICES], 500
    gone = time.monotonic()
    site.cluster.interrupt(SLICES)
    await hinted("10.0.0.1:8000", "10.0.0.2:8000")
    assert time.monotonic() - gone >= HOLD_S / 2
    site.cluster.collections[SLICES] = slices
    await hinted("10.0.0.1:8000")


async def test_while_the_log_can_not_be_written_only_reading_is_allowed(site: Site) -> None:
    await until(site.workload, 200)
    alive = [part for part in psutil.Process().children() if part.status() != psutil.STATUS_ZOMBIE]
    [worker] = [part for part in alive if "muster_gateway.workers" in " ".join(part.cmdline())]
    before = resource.prlimit(worker.pid, resource.RLIMIT_FSIZE, (0, resource.RLIM_INFINITY))  # as a full disk
    try:
        assert "can't be logged" in (await site.workload())[1]
        assert (await site.workload("GET"))[0] == 200
    finally:
        resource.prlimit(worker.pid, resource.RLIMIT_FSIZE, before)
    assert (await site.workload())[0] == 200
