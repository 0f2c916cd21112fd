"""A scheduler that dies in the middle of its writes."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from scheduler.common import faultpoint
from scheduler.common.apiserver import client
from scheduler.programs.service import app, config
from tests.patience import patient
from tests.support import live


async def killed(
    home: live.Cluster, point: str, act: Callable[[], Awaitable[Any]] | None = None, **settings: Any
) -> None:
    """Run a scheduler until it reaches `point` or `point:turn`. With `act`, turns count from when that is called.

    The scheduler runs in this process, and sends one request at a time and none after the point. To the API server
    that is a SIGKILL with no other write in flight.
    """
    name, _, turn = point.partition(":")
    reached: Counter[str] = Counter()
    dead, sending = asyncio.Event(), asyncio.Lock()

    def reach(here: str) -> None:
        reached[here] += 1
        if reached[name] == int(turn or 1):
            dead.set()

    async def request(*args: Any, **options: Any) -> bytes:
        async with sending:
            if dead.is_set():
                raise asyncio.CancelledError
            return await client.Client.request(api, *args, **options)

    async with await client.Client.connect(home.kubeconfig) as api:
        with pytest.MonkeyPatch.context() as patched:
            patched.setattr(api, "request", request)
            patched.setattr(app.Scheduler, "webs", lambda _: [])  # a server that is cancelled early leaks its socket
            scheduler = app.Scheduler(
                config.Config(leader_elect=False, port=0, host="127.0.0.1", **settings), api, "old"
            )
            task = asyncio.create_task(scheduler.run())
            try:
                async with asyncio.timeout(patient(60)):
                    if act:
                        await scheduler.ready.wait()
                    patched.setattr(faultpoint, "reach", reach)
                    if act:
                        await act()
                    await dead.wait()
            except TimeoutError:
                raise AssertionError(f"{point} was never reached, only {dict(reached)}") from None
            finally:
                task.cancel()
                await asyncio.wait([task])
                if not task.cancelled():
                    task.result()
