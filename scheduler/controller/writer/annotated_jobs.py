"""Finds the Jobs and JobSets that a leader has changed for the time of an eviction, so that the change can be undone."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from scheduler.common.apiserver import paths
from scheduler.common.apiserver.json_objects import JsonDict, JsonObject
from scheduler.inputs.cluster import caches, informer_store
from scheduler.inputs.workloads import operators, watched_kinds


class Job(NamedTuple):
    path: str
    uid: str


type ReadCachedJob = Callable[[], JsonDict | None]
"""Returns the latest version of a job, or None once it is gone or has lost its annotation."""


def of(item: JsonObject, kind: watched_kinds.WatchedKind[JsonDict]) -> Job:
    metadata = item["metadata"]
    return Job(paths.of(kind.api_version, kind.plural, metadata["namespace"], metadata["name"]), metadata["uid"])


async def follow(
    cache: caches.ClusterCache,
    is_annotated: Callable[[JsonObject], object],
    undo: Callable[[Job, ReadCachedJob], Awaitable[None]],
) -> None:
    """Run `undo` for every job that this or an earlier leader has annotated, until cancelled."""
    kinds = {store: kind for store, kind in operators.registry().stores.items() if kind.suspends}
    found, in_progress = asyncio.Queue[tuple[Job, str, informer_store.Key]](), set[Job]()

    def notice(store: str, key: informer_store.Key, item: JsonDict | None) -> None:
        if store in kinds and item is not None and is_annotated(item):
            found.put_nowait((of(item, kinds[store]), store, key))

    async def finish(job: Job, store: str, key: informer_store.Key) -> None:
        def mirrored() -> JsonDict | None:
            item: JsonDict | None = cache.store[store].get(key)
            return item if item and item["metadata"]["uid"] == job.uid and is_annotated(item) else None

        await undo(job, mirrored)
        in_progress.remove(job)

    cache.listen_in_task(lambda change: notice(change.kind, change.key, change.after))
    for store in kinds:
        for key, item in cache.store[store].items():
            notice(store, key, item)
    async with asyncio.TaskGroup() as group:
        while True:
            job, store, key = await found.get()
            if job not in in_progress:
                in_progress.add(job)
                group.create_task(finish(job, store, key))
