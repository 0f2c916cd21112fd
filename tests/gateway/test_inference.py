"""The printed configuration in a real Envoy suits inference, and counts the tokens of every kind of answer."""

import asyncio
import io
import json
import resource
from collections.abc import AsyncIterator, Iterator
from typing import Any

import aiohttp
import pytest
import yarl

from tests import patience
from tests.gateway import chains, inference_servers
from tests.testbed.machine import ports

pytestmark = pytest.mark.testbed

OPEN = 1100
USAGE = {"stream": True, "stream_options": {"include_usage": True}}
POLICY = chains.POLICY.replace(
    "  tenants:",
    '    issuers: [{{issuer: "https://login.example.org", kind: User, keys: {{file: {keys}}}}}]\n  tenants:',
).replace('"/health"', '"/mcp" && request.pool == "" && principal.tenant != ""')


@pytest.fixture(scope="module")
def chain(tmp_path_factory: pytest.TempPathFactory) -> Iterator[chains.Chain]:
    """Envoy asks over HTTP; test_chart_chain.py has gRPC."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(hard, 8 * OPEN)), hard))
    port, folder = ports.one(), tmp_path_factory.mktemp("chain")
    tools = ((chains.SERVERS[0], port),)
    with chains.running(folder, models=port, policy=POLICY, over_http=True, mcp_servers=tools) as running:
        running.parts.stop("models")
        yield running


@pytest.fixture
async def servers(chain: chains.Chain) -> AsyncIterator[inference_servers.Servers]:
    async with inference_servers.running(chains.SERVERS, chain.models) as running:
        yield running


@pytest.fixture
async def web(chain: chains.Chain, servers: inference_servers.Servers) -> AsyncIterator[aiohttp.ClientSession]:
    headers, connector = {"authorization": f"Bearer {chain.token()}"}, aiohttp.TCPConnector(limit=0)
    async with aiohttp.ClientSession(f"http://127.0.0.1:{chain.port}", headers=headers, connector=connector) as session:
        yield session


async def test_tokens_come_from_the_usage_or_are_estimated(chain: chains.Chain, web: aiohttp.ClientSession) -> None:
    async def counted(hangs_up: bool = False, **asked: Any) -> tuple[int, int, str]:
        body = json.dumps({"model": "llama", "max_tokens": 20} | asked).ljust(400)
        async with web.post("/v1/chat/completions", data=body, headers={"content-type": "application/json"}) as answer:
            await (answer.content.readline() if hangs_up else answer.read())
            answer.close()
        record = await chains.served(chain, answer.headers["x-muster-decision"])
        return record["input_tokens"], record["output_tokens"], record["tokens_from"]

    plain, large, streamed, without, cut, early = await asyncio.gather(
        counted(),
        counted(max_tokens=700_000),  # more than Envoy buffers
        counted(**USAGE),
        counted(stream=True),
        counted(True, **USAGE, max_tokens=600, seconds=300),
        counted(stream=True, seconds=2, first={"usage": {"input_tokens": 1, "output_tokens": 0}}),
    )
    assert plain == streamed == (inference_servers.PROMPT_TOKENS, 20, "usage")
    assert large == (inference_servers.PROMPT_TOKENS, 700_000, "usage")
    assert without == (100, 20, "estimate")
    assert (cut[0], cut[2]) == (100, "estimate") and 1 <= cut[1] < 600
    assert early == (1, 20, "estimate")


async def test_pictures_slashes_and_tools_pass(web: aiohttp.ClientSession) -> None:
    picture = io.BytesIO(json.dumps({"model": "llama", "picture": "x" * (3 << 20)}).encode())
    async with web.post("/v1/chat/completions", data=picture, headers={"content-type": "application/json"}) as answer:
        assert answer.status == 200
    async with web.get(yarl.URL("/v1/models/org%2Fname", encoded=True)) as answer:
        assert (await answer.json())["id"] == "org/name"
    async with web.post("/mcp", json={"jsonrpc": "2.0", "id": 1, "method": "tools/list"}) as answer:
        assert (await answer.json())["headers"]["x-muster-tenant"] == "research"
    async with web.get("/v1/files/1", headers={"x-http-method-override": "DELETE"}) as answer:
        assert "overrides the method" in (await answer.json())["error"]["message"]


async def test_where_to_log_in_is_answered_over_http_too(web: aiohttp.ClientSession) -> None:
    del web.headers["authorization"]
    async with web.get("/.well-known/oauth-protected-resource/mcp") as answer:
        assert (answer.status, (await answer.json())["authorization_servers"]) == (200, ["https://login.example.org"])


async def test_more_than_1024_requests_can_wait(web: aiohttp.ClientSession, servers: inference_servers.Servers) -> None:
    async def status() -> int:
        async with web.get("/v1/wait") as answer:
            return answer.status

    asking: list[asyncio.Task[int]] = []
    while len(asking) < OPEN and not any(task.done() for task in asking):
        asking.extend(asyncio.create_task(status()) for _ in range(50))
        await patience.until(lambda: servers.waiting == len(asking) or any(task.done() for task in asking))
    servers.may_answer.set()
    assert await asyncio.gather(*asking) == [200] * OPEN
