"""A watch that runs in the background of a test, and misses no version of an object."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable

from scheduler.common.apiserver import client, watch
from scheduler.common.apiserver.json_objects import JsonDict
from tests.patience import patient

type Note = Callable[[JsonDict, bool], object]
"""Takes one version of an object, and whether the object still exists."""


@contextlib.asynccontextmanager
async def watching(api: client.Client, path: str, note: Note) -> AsyncIterator[None]:
    """Note the objects of a collection, and then each of their changes until the end of the block.

    The end of the block raises an error if the watch has failed or had a gap.
    """
    listed = asyncio.Event()
    task = asyncio.create_task(_follow(api, path, note, listed))
    try:
        await asyncio.wait_for(listed.wait(), patient(20))
        yield
        if task.done():
            task.result()
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


async def _follow(api: client.Client, path: str, note: Note, listed: asyncio.Event) -> None:
    async with contextlib.aclosing(watch.follow(api, path)) as events:
        async for event in events:
            if isinstance(event, watch.Listed):
                assert not listed.is_set(), f"the watch of {path} had a gap"
                for item in event.items:
                    note(item, True)
                listed.set()
            elif isinstance(event, watch.Changed | watch.Deleted):
                note(event.item, isinstance(event, watch.Changed))
