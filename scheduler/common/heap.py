"""Keep garbage collections short, and return free memory to the system.

A full collection scans all objects and blocks the process, for half a second with 5,000 nodes.
"""

import ctypes
import functools
import gc
import time
from collections.abc import Callable

from scheduler.common import lazy_imports

with lazy_imports.deferred():
    import asyncio

THRESHOLDS = (10_000, 10, 2)
"""With Python's 700, most young objects that a collection walks over are decoded JSON that is about to be freed anyway."""

RELEASE_S = 30.0
"""The interval at which free memory is returned to the system."""

SHORT_S = 0.05
"""A full collection of this length runs every `RELEASE_S`. One that takes n times as long waits n² times as long."""

M_ARENA_MAX = -8
"""The parameter of glibc's `mallopt` for the number of heaps."""


def share_between_threads() -> None:
    """Have all threads allocate from one C heap, where the C library is glibc.

    Each thread would get a heap of its own, whose free end `trim` does not return. Python's threads take turns anyway.
    """
    if _malloc_trim():
        ctypes.CDLL(None).mallopt(M_ARENA_MAX, 1)


def collect_seldom() -> None:
    """Raise the garbage collector's thresholds, so that it runs less often."""
    gc.set_threshold(*THRESHOLDS)


def settle() -> None:
    """Collect all garbage, including previously frozen objects, and freeze the survivors so that the GC skips them."""
    gc.unfreeze()
    gc.collect()
    gc.freeze()


def freeze() -> None:
    """Exempt all current objects from garbage collection, without collecting first.

    A collection takes seconds in a full cluster. Frozen garbage stays until the next `settle`.
    """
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
    """Periodically collect garbage and trim the heap, until cancelled.

    Python collects only when the object count grows. In a steady state, cycles such as cancelled tasks would pile up
    for many minutes, and the allocator rarely returns memory.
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
