"""Mock model servers with OpenAI's API, which know how long they were busy and how many tokens they handled."""

import asyncio
import contextlib
import itertools
import json
import time
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Iterable, Mapping
from dataclasses import dataclass, field

from aiohttp import web

from tests.gateway.vllm_responses import Reply

PROMPT_TOKENS = 1000
TRICK = ' "prompt_tokens": 999999, '
"""What each answer says: text that looks like a usage."""


@dataclass
class Servers:
    """`max_tokens` of a request is the length of its answer, and `seconds` how long that takes.

    A request with the header `x-reply` gets that one of the `replies` instead, and its headers are kept.
    """

    tokens: Counter[str] = field(default_factory=Counter)
    spans: dict[tuple[str, str], list[tuple[float, float]]] = field(default_factory=lambda: defaultdict(list))
    waiting: int = 0
    may_answer: asyncio.Event = field(default_factory=asyncio.Event)
    replies: dict[str, Reply] = field(default_factory=dict)
    headers: list[Mapping[str, str]] = field(default_factory=list)

    def busy_s(self, tenant: str) -> float:
        """Return the sum of the times in which each server had a request of a tenant."""
        total = 0.0
        for spans in (spans for (whose, _), spans in self.spans.items() if whose == tenant):
            reached = 0.0
            for start, end in sorted(spans):
                total += max(0.0, end - max(start, reached))
                reached = max(reached, end)
        return total

    async def chat(self, request: web.Request) -> web.StreamResponse:
        began, tenant = time.time(), request.headers.get("x-muster-tenant", "")
        address = request.transport.get_extra_info("sockname")[0]
        asked = await request.json()
        count, seconds = asked.get("max_tokens", 1), asked.get("seconds", 0)
        usage = {"prompt_tokens": PROMPT_TOKENS, "completion_tokens": count, "total_tokens": PROMPT_TOKENS + count}
        common = {"id": "1", "created": 1, "model": asked["model"], "system_fingerprint": address}
        if asked.get("stream"):
            response = web.StreamResponse(headers={"content-type": "text/event-stream"})
            await response.prepare(request)
            if "first" in asked:  # an event before the text, as /v1/messages and /v1/responses send
                await response.write(f"data: {json.dumps(asked['first']).ljust(200)}\n\n".encode())
                await asyncio.sleep(0.02)
            for number in range(1, count + 1):
                await asyncio.sleep(began + seconds * number / count - time.time())
                choice = {"index": 0, "delta": {"content": TRICK}}
                await response.write(f"data: {json.dumps(common | {'choices': [choice]})}\n\n".encode())
            if asked.get("stream_options"):
                event = f"data: {json.dumps(common | {'choices': [], 'usage': usage})}\n\n".encode()
                cut = event.index(str(PROMPT_TOKENS).encode(), event.index(b"usage")) + 2
                for part in (event[:cut], event[cut:]):  # a number in two chunks
                    await response.write(part)
                    await asyncio.sleep(0.02)
            await response.write(b"data: [DONE]\n\n")
        else:
            await asyncio.sleep(seconds)
            choice = {"index": 0, "finish_reason": "stop", "message": {"role": "assistant", "content": TRICK * count}}
            response = web.json_response(common | {"choices": [choice], "usage": usage})
            response.enable_compression()
        self.tokens[tenant] += usage["total_tokens"]
        self.spans[tenant, address].append((began, time.time()))
        return response

    @web.middleware
    async def scripted(self, request: web.Request, handler) -> web.StreamResponse:
        if "x-reply" not in request.headers:
            return await handler(request)
        await request.read()
        self.headers.append(request.headers)
        reply = self.replies[request.headers["x-reply"]]
        response = web.StreamResponse(status=reply.status, headers={"content-type": reply.kind, **reply.headers})
        await response.prepare(request)
        for start, end in itertools.pairwise([0, *reply.cuts, None]):
            await response.write(reply.body[start:end])
            await asyncio.sleep(0.001)
        if reply.hangs:
            await asyncio.Event().wait()
        return response

    async def echo(self, request: web.Request) -> web.WebSocketResponse:
        connection = web.WebSocketResponse()
        await connection.prepare(request)
        async for message in connection:
            await connection.send_str(message.data)
        return connection

    async def wait(self, request: web.Request) -> web.Response:
        self.waiting += 1
        await self.may_answer.wait()
        return web.Response()

    async def other(self, request: web.Request) -> web.Response:
        return web.json_response({"id": request.path.removeprefix("/v1/models/"), "headers": dict(request.headers)})


@contextlib.asynccontextmanager
async def running(addresses: Iterable[str], port: int) -> AsyncIterator[Servers]:
    """Serve until the end of the block."""
    servers, app = Servers(), web.Application(client_max_size=64 << 20)
    app.router.add_post("/v1/chat/completions", servers.chat)
    app.middlewares.append(servers.scripted)
    app.router.add_get("/v1/realtime", servers.echo)
    app.router.add_get("/v1/wait", servers.wait)
    app.router.add_route("*", "/{path:.*}", servers.other)
    runner = web.AppRunner(app, shutdown_timeout=0.1, handler_cancellation=True)
    await runner.setup()
    try:
        for address in addresses:
            await web.TCPSite(runner, address, port, backlog=2048).start()
        yield servers
    finally:
        await runner.cleanup()
