"""`kubectl muster console`: serve the web console on localhost, with the invoking user's RBAC permissions.

This program serves the page, and forwards its queries to the scheduler through the API server. The URL contains a
secret, because other local users can reach the port. The scheduler cannot read the record of jobs, so this program
supplies the table of finished jobs.
"""

import asyncio
import functools
import secrets
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from aiohttp import web

from scheduler.common import bad_input, scheduler_client
from scheduler.common.apiserver import errors
from scheduler.endpoints.console import files, gang_names
from scheduler.kubectl import finished_jobs, record_files

UNANSWERED = (scheduler_client.Unreachable, *errors.FAILED)

FRESH_S = 15.0
"""How long a table of finished jobs is shown before the record is fetched again."""

MOST_JOBS = 200


@dataclass(slots=True, eq=False)
class Relay:
    """Serves the console's files and proxies its queries to the scheduler, under a secret URL prefix."""

    scheduler: scheduler_client.Scheduler
    secret: str = field(default_factory=lambda: secrets.token_urlsafe(16))
    fetch_record: Callable[[], Awaitable[record_files.Files]] | None = None
    _history: asyncio.Task[scheduler_client.Answer | str] | None = None
    _stale_at: float = 0.0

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
            answer = await self.scheduler.ask(path, None, **dict(request.query))
            if (answer.get("table") or {}).get("name") == "finished":
                answer = {**answer, "table": await self._finished(answer["table"], answer["by"]["at"])}
            return web.json_response(answer)
        except scheduler_client.Refused as problem:
            return web.json_response({"detail": str(problem)}, status=404 if problem.missing else 400)
        except UNANSWERED as problem:
            return web.json_response({"detail": str(problem) or type(problem).__name__}, status=503)

    async def _finished(self, of_scheduler: scheduler_client.Answer, now: str) -> scheduler_client.Answer:
        """Return the table of `kubectl muster history`, or else the scheduler's own with the reason."""
        if self._history is None or (self._history.done() and time.monotonic() > self._stale_at):
            self._history = asyncio.create_task(self._read_history())
        history = await asyncio.shield(self._history)
        if isinstance(history, str):
            note = f"These are the gangs that the scheduler remembers. The record of jobs is not available: {history}"
            return {**of_scheduler, "note": note}
        return finished_jobs.console_table(history, now, gang_names.inferred_owner)

    async def _read_history(self) -> scheduler_client.Answer | str:
        """Return the latest finished jobs, or why the record cannot be read."""
        if self.fetch_record is None:
            return "no observer is configured"
        try:
            return await asyncio.to_thread(finished_jobs.listed, await self.fetch_record(), "", "", 0, MOST_JOBS)
        except (*UNANSWERED, bad_input.BadInput) as problem:
            return str(problem) or type(problem).__name__
        finally:
            self._stale_at = time.monotonic() + FRESH_S


async def serve(where: scheduler_client.Location, port: int, ready: Callable[[str], None], observer: str = "") -> None:
    """Serve on the loopback address until cancelled; `ready` is called with the address of the page.

    `observer` is the observer's URL, if it is known.

    Raises
    ------
    OSError
        The port is taken.
    """
    async with scheduler_client.scheduler(where) as scheduler:
        relay = Relay(
            scheduler,
            fetch_record=functools.partial(record_files.fetch, where, where.service.partition("/")[0], observer),
        )
        runner = web.AppRunner(relay.app(), access_log=None)
        await runner.setup()
        try:
            await web.TCPSite(runner, "127.0.0.1", port).start()
            _, bound, *_ = runner.addresses[0]
            ready(f"http://127.0.0.1:{bound}/{relay.secret}/console/")
            await asyncio.Event().wait()
        finally:
            await runner.cleanup()
