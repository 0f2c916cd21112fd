"""The moments at which a watcher sees pods come, and placements and Events say something."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass, field
from typing import Any, Self

from scheduler.common.apiserver import client, paths, watch
from scheduler.core.model import names
from tests.patience import patient

POD, PLACEMENT, EVENT = "pod", "placement", "event"


@dataclass(frozen=True, slots=True)
class Sighting:
    """One object as it was seen at a moment of the monotonic clock."""

    at: float
    kind: str
    item: dict[str, Any]


@dataclass(slots=True)
class Sightings:
    """Everything that was seen of one namespace."""

    all: list[Sighting] = field(default_factory=list)

    @classmethod
    @contextlib.asynccontextmanager
    async def watching(cls, api: client.Client, namespace: str) -> AsyncIterator[Self]:
        """Watch until the end of the block."""
        listener = cls()
        kinds = {
            POD: paths.of("v1", "pods", namespace),
            PLACEMENT: paths.of(names.API_VERSION, names.PLURAL, namespace),
            EVENT: paths.of("events.k8s.io/v1", "events", namespace),
        }
        listed = {kind: asyncio.Event() for kind in kinds}
        tasks = [asyncio.create_task(listener._follow(api, kind, path, listed[kind])) for kind, path in kinds.items()]
        try:
            async with asyncio.timeout(patient(20)):
                await asyncio.gather(*(event.wait() for event in listed.values()))
            yield listener
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _follow(self, api: client.Client, kind: str, path: str, listed: asyncio.Event) -> None:
        async with contextlib.aclosing(watch.follow(api, path)) as events:
            async for event in events:
                now = time.monotonic()
                if isinstance(event, watch.Listed):
                    self.all += [Sighting(now, kind, item) for item in event.items]
                    listed.set()
                elif isinstance(event, watch.Changed):
                    self.all.append(Sighting(now, kind, event.item))

    def _first(self, kind: str, key: str) -> Iterator[tuple[float, dict[str, Any]]]:
        """Yield the first sight of each object of a kind that `key` distinguishes."""
        known = set()
        for entry in self.all:
            if entry.kind == kind and entry.item["metadata"][key] not in known:
                known.add(entry.item["metadata"][key])
                yield entry.at, entry.item

    def came(self, prefix: str) -> float:
        """Return when the last pod whose name begins so was first seen."""
        return max(at for at, item in self._first(POD, "uid") if item["metadata"]["name"].startswith(prefix))

    def status(self, placement: str, phase: str) -> tuple[float, str]:
        """Return when a placement was first seen in a phase, with its message; infinity for never."""
        for entry in self.all:
            status = entry.item.get("status") or {}
            if entry.kind == PLACEMENT and entry.item["metadata"]["name"] == placement and status.get("phase") == phase:
                return entry.at, str(status["message"])
        return float("inf"), ""

    def event(self, regarding: str, reason: str) -> tuple[float, str]:
        """Return when the first Event of an object (``Pod/w-0``) with a reason was seen, with its note."""
        for at, item in self._first(EVENT, "uid"):
            about = item["regarding"]
            if (f"{about['kind']}/{about['name']}", item["reason"]) == (regarding, reason):
                return at, str(item["note"])
        return float("inf"), ""
