"""All objects, one version counter, and the log of changes that watches and pages read.

Stored objects are never changed in place: a write puts a new one there, so that the log can keep the old.
"""

import asyncio
from dataclasses import dataclass

from scheduler.common.apiserver.json_objects import JsonDict

type Key = tuple[str, str]  # namespace ("" where there is none) and name
FIRST = 1000  # older versions are forgotten from the beginning, as on a server that has been compacted


@dataclass(frozen=True, slots=True)
class Change:
    """`before` is None for a new object, `after` None for one that is gone; `last` is what a watch tells."""

    version: int
    storage: str
    key: Key
    before: JsonDict | None
    after: JsonDict | None
    last: JsonDict


class Gone(Exception):
    """The version asked for is older than the oldest that is kept."""


class News(asyncio.Event):
    """Set at each change of some collections, or of any if none is named.

    `passed` is the last version that came while it was clear, and so was of another collection.
    """

    def __init__(self, storages: tuple[str, ...]) -> None:
        super().__init__()
        self.storages, self.passed = storages, 0

    def tell(self, change: Change) -> None:
        if not self.storages or change.storage in self.storages:
            self.set()
        elif not self.is_set():
            self.passed = change.version


class Store:
    """Collections by storage name, each by namespace and name."""

    def __init__(self) -> None:
        self.version = FIRST
        self.floor = FIRST  # changes up to this version are forgotten
        self.objects: dict[str, dict[Key, JsonDict]] = {}
        self.log: list[Change] = []
        self._news: dict[News, None] = {}  # ordered, so that listeners wake in the same order in every run

    def get(self, storage: str, namespace: str, name: str) -> JsonDict | None:
        return self.objects.get(storage, {}).get((namespace, name))

    def of(self, storage: str) -> dict[Key, JsonDict]:
        return self.objects.get(storage, {})

    def put(self, storage: str, obj: JsonDict) -> JsonDict:
        """Store a new object or a new state of one; the store owns `obj` from then on."""
        key = (obj["metadata"].get("namespace", ""), obj["metadata"]["name"])
        held = self.objects.setdefault(storage, {})
        self._advance(obj)
        self._publish(Change(self.version, storage, key, held.get(key), obj, obj))
        held[key] = obj
        return obj

    def remove(self, storage: str, obj: JsonDict) -> JsonDict:
        """Take an object away; `obj` is its last state, and gets a version of its own."""
        key = (obj["metadata"].get("namespace", ""), obj["metadata"]["name"])
        before = self.objects[storage].pop(key)
        self._advance(obj)
        self._publish(Change(self.version, storage, key, before, None, obj))
        return obj

    def _advance(self, obj: JsonDict) -> None:
        self.version += 1
        obj["metadata"]["resourceVersion"] = str(self.version)

    def _publish(self, change: Change) -> None:
        self.log.append(change)
        for news in self._news:
            news.tell(change)

    def compact(self, keep: int = 0) -> None:
        """Forget all but the last `keep` changes: watches and pages from before them get 410."""
        cut = len(self.log) - keep
        if cut > 0:
            self.floor = self.log[cut - 1].version
            del self.log[:cut]

    def since(self, version: int) -> list[Change]:
        """Return the changes after a version."""
        if version < self.floor:
            raise Gone(f"too old resource version: {version} ({self.floor})")
        low, high = 0, len(self.log)
        while low < high:
            middle = (low + high) // 2
            low, high = (middle + 1, high) if self.log[middle].version <= version else (low, middle)
        return self.log[low:]

    def at(self, storage: str, version: int) -> dict[Key, JsonDict]:
        """Return a collection as it was at a version, by undoing what came after."""
        objects = dict(self.of(storage))
        for change in reversed(self.since(version)):
            if change.storage == storage:
                if change.before is None:
                    objects.pop(change.key, None)
                else:
                    objects[change.key] = change.before
        return objects

    def listen(self, *storages: str) -> News:
        """Return an event that is told of each change, until `deafen`."""
        news = News(storages)
        self._news[news] = None
        return news

    def deafen(self, news: News) -> None:
        self._news.pop(news, None)
