"""Keeps garbage collections short, and returns free memory to the system.

A full collection walks over all objects, and nothing is answered meanwhile: with 5,000 nodes for half a second.
"""

import asyncio
import ctypes
import functools
import gc
import time
from collections.abc import Callable

THRESHOLDS = (10_000, 10, 2)
"""With Python's 700, most young objects that a collection walks over are decoded JSON that is about to be freed anyway."""

RELEASE_S = 30.0
"""Between two times that free memory is returned."""

SHORT_S = 0.05
"""A full collection of this length runs every `RELEASE_S`. One that takes n times as long waits n² times as long."""


def collect_seldom() -> None:
    """Have the collector run less often from now on."""
    gc.set_threshold(*THRESHOLDS)


def settle() -> None:
    """Take all but garbage out of the collector's sight; what an earlier call took out is looked at again."""
    gc.unfreeze()
    gc.collect()
    gc.freeze()


def freeze() -> None:
    """Do as `settle` without a collection, which takes seconds in a full cluster; garbage stays until the next `settle`."""
    gc.freeze()


def trim() -> None:
    """Return the free pages of the C heap to the system, where the C library is glibc.

    By itself glibc only returns the end of the heap. So each burst of connections, with 256 KiB of TLS buffer each, would
    raise the resident memory for good.
    """
    if malloc_trim := _malloc_trim():
        malloc_trim(ctypes.c_size_t(0))


@functools.cache
def _malloc_trim() -> Callable[[ctypes.c_size_t], int] | None:
    return getattr(ctypes.CDLL(None), "malloc_trim", None)


async def release_regularly() -> None:
    """Collect garbage and trim the heap until cancelled.

    Python collects when objects have become more. Where as many go as come, cycles such as cancelled tasks would pile up
    for many minutes, and its allocator keeps most of the memory that it has once had.
    """
    due = 0.0
    while True:
        await asyncio.sleep(RELEASE_S)
        if time.monotonic() < due:
            gc.collect(generation=1)  # short in any cluster: `THRESHOLDS` limit the young objects
        else:
            began = time.thread_time()
            gc.collect()
            due = time.monotonic() + RELEASE_S * ((time.thread_time() - began) / SHORT_S) ** 2
        trim()
