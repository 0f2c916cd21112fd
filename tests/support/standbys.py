"""A second replica of the scheduler beside that of a test's cluster."""

import asyncio
import contextlib

from scheduler.common.apiserver import client, watch
from scheduler.programs.service import app, config


class Replica:
    """A scheduler with a client of its own, whose requests are counted and whose watches of some resources may lag."""

    def __init__(self, home, api):
        self.api, self.requests, self.lagging, self.lagging_after_writes = api, [], set(), set()
        settings = config.Config(port=0, host="127.0.0.1", audit_folder=str(home.folder / "audit"))
        self.scheduler = app.Scheduler(settings, api, "second")
        send = api._send

        async def counted(method, path, body, content, params):
            whole_list = params is not None and params.get("limit") == str(client.PAGE)
            if "/leases" not in path:
                self.requests.append(("LIST" if whole_list else method, path))
                self.lagging |= self.lagging_after_writes if method != "GET" else set()
            return await send(method, path, body, content, params)

        api._send = counted

    def writes(self):
        stored = ((verb, path) for verb, path in self.requests if not path.endswith("/selfsubjectaccessreviews"))
        return [(verb, path) for verb, path in stored if verb not in ("GET", "LIST")]

    def lists(self):
        return {path.rpartition("/")[2] for verb, path in self.requests if verb == "LIST"}


@contextlib.asynccontextmanager
async def second(home, monkeypatch):
    """Run another replica, from when it answers."""
    async with await client.Client.connect(home.kubeconfig) as api:
        replica, changes = Replica(home, api), watch._changes

        async def lagging(through, path, *more):
            async with contextlib.aclosing(changes(through, path, *more)) as events:
                async for each in events:
                    while through is api and path.rpartition("/")[2] in replica.lagging:
                        await asyncio.sleep(0.1)
                    yield each

        monkeypatch.setattr(watch, "_changes", lagging)
        task = asyncio.create_task(replica.scheduler.run())
        try:
            await until(home, lambda: task.done() or replica.scheduler.live)
            yield replica
        finally:
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task


async def until(home, holds):
    async def ask():
        return holds()

    await home.until(ask)
