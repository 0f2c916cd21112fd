"""The HTTP side: ``/metrics``, ``/healthz`` and ``/readyz``, at an address of the node or of the pod."""

import asyncio
import ssl
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path

import grpc
import structlog
from aiohttp import web

from dra_driver.metrics import connection_limits, scrape
from scheduler.common.apiserver import token_reviews
from scheduler.common.telemetry import metric_access

RETRY_S = 5.0
PROBE_S = 2.0

type Check = Callable[[], Awaitable[str]]
"""Returns what is wrong, or ""."""

log = structlog.get_logger()


class Server:
    """The HTTP server for metrics and probes; `run` works until it is cancelled."""

    def __init__(
        self,
        address: tuple[str, int],
        scraped: scrape.Scraper,
        healthy: Mapping[str, Check],
        ready: Mapping[str, Check],
        scrapers: metric_access.MetricAccess,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self._host, self._port = address
        self._scraped = scraped
        self._healthy = healthy
        self._ready = ready
        self._scrapers = scrapers
        self._tls = tls
        self.port = 0

    async def run(self) -> None:
        """Serve; try again while the address is taken, as by the instance that this one replaces."""
        runner = web.AppRunner(self._app(), access_log=None, shutdown_timeout=1.0)
        await runner.setup()
        try:
            async with await self._listening(runner):
                await asyncio.Event().wait()
        finally:
            await runner.cleanup()

    async def _listening(self, runner: web.AppRunner) -> asyncio.Server:
        connections: set[connection_limits.LimitedConnection] = set()

        def connection() -> asyncio.Protocol:
            assert runner.server is not None
            return connection_limits.LimitedConnection(runner.server(), connections)

        while True:
            try:
                server = await asyncio.get_running_loop().create_server(
                    connection, self._host, self._port, backlog=128, ssl=self._tls
                )
            except OSError as error:
                log.error("no metrics and probes yet", host=self._host, port=self._port, error=str(error))
                await asyncio.sleep(RETRY_S)
            else:
                self.port = server.sockets[0].getsockname()[1]
                log.info("metrics and probes", host=self._host, port=self.port)
                return server

    def _app(self) -> web.Application:
        app = web.Application(client_max_size=1024, middlewares=[connection_limits.follow])
        app.router.add_get("/metrics", self._metrics)
        app.router.add_get("/healthz", self._is_healthy)
        app.router.add_get("/readyz", self._is_ready)
        return app

    async def _metrics(self, request: web.Request) -> web.Response:
        view = await self._scrapers.view(request.headers)
        if isinstance(view, token_reviews.AccessProblem):
            return web.Response(body=view.body, status=view.status, headers=view.headers)
        body, kind = await self._scraped.text(request.headers.get("Accept", ""), view)
        return web.Response(body=body, headers={"Content-Type": kind})

    async def _is_healthy(self, request: web.Request) -> web.Response:
        return await _answer(self._healthy)

    async def _is_ready(self, request: web.Request) -> web.Response:
        return await _answer(self._ready)


async def _answer(checks: Mapping[str, Check]) -> web.Response:
    """Carry out all checks and return the problem of each; 503 if there is one."""
    answers = [(name, await check()) for name, check in checks.items()]
    lines = [f"{name}: {problem or 'ok'}\n" for name, problem in answers]
    return web.Response(status=503 if any(problem for _, problem in answers) else 200, text="".join(lines))


async def unanswered(sockets: Sequence[Path]) -> str:
    """Dial our own sockets, as the kubelet would; return which one is not served, "" if all are."""
    for path in sockets:
        async with grpc.aio.insecure_channel(f"unix:{path}") as channel:
            try:
                async with asyncio.timeout(PROBE_S):
                    await channel.channel_ready()
            except TimeoutError:
                return f"{path}: no gRPC server answers within {PROBE_S:g} s"
    return ""
