"""`kubectl muster console`: serve the web console on localhost, with the invoking user's RBAC permissions.

This program serves the page, and forwards its queries to the scheduler through the API server. The URL contains a
secret, because other local users can reach the port.
"""

import asyncio
import secrets
from collections.abc import Callable
from dataclasses import dataclass, field

from aiohttp import web

from scheduler.common import scheduler_client
from scheduler.common.apiserver import errors
from scheduler.web.console import files

UNANSWERED = (scheduler_client.Unreachable, *errors.FAILED)


@dataclass(slots=True, eq=False)
class Relay:
    """Serves the console's files and proxies its queries to the scheduler, under a secret URL prefix."""

    scheduler: scheduler_client.Scheduler
    secret: str = field(default_factory=lambda: secrets.token_urlsafe(16))

    def app(self) -> web.Application:
        app = web.Application()
        app.router.add_get(f"/{self.secret}/console/{{name:[a-z.]*}}", self._page)
        app.router.add_get(f"/{self.secret}/explain/{{path:.+}}", self._answer)
        return app

    async def _page(self, request: web.Request) -> web.Response:
        file = files.read().get(request.match_info["name"])
        if file is None:
            raise web.HTTPNotFound
        return web.Response(body=file.content, content_type=file.kind, charset="utf-8", headers=files.HEADERS)

    async def _answer(self, request: web.Request) -> web.Response:
        path = request.rel_url.raw_path.removeprefix(f"/{self.secret}")
        try:
            return web.json_response(await self.scheduler.ask(path, None, **dict(request.query)))
        except scheduler_client.Refused as problem:
            return web.json_response({"detail": str(problem)}, status=404 if problem.missing else 400)
        except UNANSWERED as problem:
            return web.json_response({"detail": str(problem) or type(problem).__name__}, status=503)


async def serve(where: scheduler_client.Location, port: int, ready: Callable[[str], None]) -> None:
    """Serve on the loopback address until cancelled; `ready` is called with the address of the page.

    Raises
    ------
    OSError
        The port is taken.
    """
    async with scheduler_client.scheduler(where) as scheduler:
        relay = Relay(scheduler)
        runner = web.AppRunner(relay.app(), access_log=None)
        await runner.setup()
        try:
            await web.TCPSite(runner, "127.0.0.1", port).start()
            _, bound, *_ = runner.addresses[0]
            ready(f"http://127.0.0.1:{bound}/{relay.secret}/console/")
            await asyncio.Event().wait()
        finally:
            await runner.cleanup()
