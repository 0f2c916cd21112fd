"""Requests through a real Envoy with Envoy Gateway's stored translation, two pools, and a mock picker for each."""

import asyncio
import contextlib
import ssl
import urllib.request

import aiohttp
import grpc
import pytest

from muster_gateway.audit import logs
from muster_gateway.audit.reviews import searches
from muster_gateway.commands.envoy import SERVICE
from muster_gateway.endpoints import envoy_configs
from tests import patience
from tests.gateway import chains, pickers
from tests.gateway.endpoints import objects
from tests.gateway.endpoints.bootstraps import manager
from tests.gateway.envoy_gateway import proxies
from tests.testbed.machine import ports
from tests.testbed.parts import envoy, pki

pytestmark = [pytest.mark.external, pytest.mark.slow]

FAULTY, CHAT, CODE = chains.SERVERS
POLICY = f"""{chains.POLICY}\
  pools:
  - {{{{name: ml/chat, models: [llama], callers: ["*"]}}}}
  - {{{{name: ml/code, models: [coder], callers: [research]}}}}
"""


def cluster(port, one_pool=chains.cluster):
    listed = one_pool(port)
    pods, slices = ([item for item in listed["items"] if item["kind"] == kind] for kind in ("Pod", "ResourceSlice"))
    pods[2]["metadata"]["labels"]["app"] = "code"
    slices[0]["spec"]["devices"][0]["taints"] = [{"key": "gpu.muster.dev/gpu-lost", "effect": "NoExecute"}]
    listed["items"].append({"kind": "InferencePool", **objects.pool("code", ports=(port,))})
    return listed


@contextlib.asynccontextmanager
async def serving(picker):
    server, port = grpc.aio.server(), ports.one()
    server.add_generic_rpc_handlers((picker.handler(),))
    server.add_insecure_port(f"127.0.0.1:{port}")
    await server.start()
    try:
        yield [("127.0.0.1", port)]
    finally:
        await server.stop(0)


def with_prefill(config, endpoint):
    """Add a filter that names a prefill pod, where llm-d's picker would."""
    mutation = {"append": {"header": {"key": "x-prefiller-host-port", "value": endpoint}}}
    kind = f"{envoy_configs.TYPES}.filters.http.header_mutation.v3.HeaderMutation"
    entry = {"name": "prefill", "typed_config": {"@type": kind, "mutations": {"request_mutations": [mutation]}}}
    manager(config)["http_filters"].insert(-3, entry)
    return config


def with_unchecked_route(config):
    """Add a route to the MCP server as Envoy Gateway translates one with a SecurityPolicy of its own, such as for CORS."""
    routes = manager(config)["route_config"]["virtual_hosts"][0]["routes"]
    tools = next(route for route in routes if "/tools/" in route["name"])
    routes.insert(0, tools | {"match": {"prefix": "/unchecked"}, "typed_per_filter_config": {}})
    return config


async def test_only_the_authorised_pool_answers(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(chains, "cluster", cluster)
    authority, (muster, port), chat, code = pki.Authority(tmp_path), ports.free(2), pickers.Picker(), pickers.Picker()
    pair = authority.issue("muster", (SERVICE,))
    settings = (f"--port={muster}", f"--tls-certificate={pair.cert}", f"--tls-key={pair.key}")
    async with serving(chat) as first, serving(code) as second, aiohttp.ClientSession() as session:
        with chains.running(tmp_path / "chain", policy=POLICY, settings=settings) as chain:
            endpoints = {"muster": [("127.0.0.1", muster)], "picker": first, "code-picker": second}
            endpoints["tools"] = [(CHAT, chain.models)]
            config = with_unchecked_route(proxies.bootstrap(port, endpoints, authority.issue("agents"), authority.ca))
            proxy = envoy.start(
                chain.parts, tmp_path, with_prefill(config, f"{FAULTY}:{chain.models}"), "envoy-gateway"
            )
            tls, decisions = ssl.create_default_context(cafile=authority.ca), []

            async def ask(team, model, path="/v1/chat", **headers):
                headers["authorization"] = f"Bearer {chain.token(f'ns/{team}/sa/a')}"
                url = f"https://127.0.0.1:{port}{path}"
                async with session.post(url, json={"model": model}, headers=headers, ssl=tls) as answer:
                    decisions.append(answer.headers.get("x-muster-decision"))
                    return (await answer.json())["served"].partition(":")[0] if answer.status == 200 else answer.status

            code.own_choice = f"{CODE}:{chain.models}"
            assert await ask("sales", "llama") == CHAT, "the hint leaves out the faulty GPU"
            record = await chains.served(chain, decisions[0])
            assert (record["pod"], record["prefill"]["pod"]) == ("ml/chat-1", "ml/chat-0")
            assert await ask("research", "coder") == CODE
            assert (chat.lengths, code.lengths) == ([1], [0]), "only the pool's own picker is asked"
            assert await ask("sales", "coder") == 403
            assert await ask("sales", "llama", **{"x-muster-pool": "ml/code"}) == CHAT
            assert await ask("research", "coder", "/nowhere") == 404
            assert await ask("research", "coder", "/unchecked") == 403
            with await asyncio.to_thread(urllib.request.urlopen, f"{proxy.admin}/clusters") as page:
                assert b"failed_active_hc" not in page.read()

            chat.own_choice = code.own_choice
            assert await ask("sales", "llama") == 503, "a picker cannot choose another pool's pod"

            def causes():
                found = searches.find(logs.open_logs(str(chain.audit)), decisions[-1])
                return {match.record["cause"] for match in found if "cause" in match.record}

            await patience.until(lambda: causes() == {"unconfirmed-pick"})
