"""Every version of some kinds of objects while a test runs, so that what was wrong for a moment is found too."""

import asyncio
import contextlib
import threading
from collections.abc import Iterator
from concurrent import futures
from dataclasses import dataclass, field

from scheduler.common.apiserver import client, paths, watch
from scheduler.common.apiserver.json_objects import JsonDict
from tests.deploy.installation_on_nodes import gangs
from tests.live import allocations
from tests.testbed import clusters

KINDS = {
    **dict.fromkeys(("pods", "nodes", "events"), "v1"),
    **dict.fromkeys(("resourceclaims", "resourceslices", "devicetaintrules"), paths.RESOURCE),
}


@dataclass(slots=True)
class History:
    """By the plural of each kind, its objects in the order of their changes, and whether they existed afterwards."""

    changes: dict[str, list[tuple[JsonDict, bool]]] = field(default_factory=dict)
    watcher: futures.Future[None] = field(default_factory=futures.Future)

    def of(self, kind: str) -> list[JsonDict]:
        """Return all versions of all objects of a kind so far."""
        if self.watcher.done():
            self.watcher.result()
        return [item for item, _ in self.changes[kind][:]]

    def allocations(self) -> allocations.Allocations:
        return allocations.Allocations([allocations.given(*change) for change in self.changes["resourceclaims"][:]])

    async def follow(self, home: clusters.Cluster, ended: threading.Event) -> None:
        async with await client.Client.connect(home.kubeconfig) as api, asyncio.TaskGroup() as group:
            tasks = [group.create_task(self._follow(api, kind)) for kind in KINDS]
            while not ended.is_set():
                await asyncio.sleep(0.1)
            for task in tasks:
                task.cancel()

    async def _follow(self, api: client.Client, kind: str) -> None:
        async with contextlib.aclosing(watch.follow(api, paths.of(KINDS[kind], kind))) as events:
            async for event in events:
                if isinstance(event, watch.Listed):
                    assert kind not in self.changes, f"the watch of {kind} had a gap"
                    self.changes[kind] = [(item, True) for item in event.items]
                elif isinstance(event, watch.Changed | watch.Deleted):
                    self.changes[kind].append((event.item, isinstance(event, watch.Changed)))


@contextlib.contextmanager
def recorded(home: clusters.Cluster) -> Iterator[History]:
    """Watch in a thread of its own until the end of the block."""
    history, ended = History(), threading.Event()
    with futures.ThreadPoolExecutor(1) as thread:
        history.watcher = thread.submit(asyncio.run, history.follow(home, ended))
        try:
            gangs.until("all kinds are listed", lambda: len(history.changes) == len(KINDS) or history.watcher.done())
            yield history
        finally:
            ended.set()
    history.watcher.result()
