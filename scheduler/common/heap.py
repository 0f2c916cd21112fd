"""Keep garbage collections short, and return free memory to the system.

A full collection scans all objects and blocks the process, for half a second with 5,000 nodes.
"""

import ctypes
import functools
import gc
import math
import time
from collections.abc import Callable

from scheduler.common import lazy_imports

with lazy_imports.deferred():
    import asyncio

THRESHOLDS = (10_000, 10, 2)
"""With Python's 700, most young objects that a collection walks over are decoded JSON that is about to be freed anyway."""

RELEASE_S = 30.0
"""The interval at which free memory is returned to the system."""

SHORT_S = 0.1
"""The survivors of a full collection that takes longer are frozen, so that the next one is short again."""

SETTLE_S = 3600.0
"""The interval at which frozen objects are counted. Cycles among them are collected once their number has doubled."""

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


class _PauseLimit:
    """A callback of the garbage collector. Without it, a backlog of 15,000 pods makes pauses outlast a webhook call."""

    def __init__(self) -> None:
        self._began = 0.0

    def __call__(self, phase: str, info: dict[str, int]) -> None:
        if info["generation"] < 2:
            return
        if phase == "start":
            self._began = time.thread_time()
        elif time.thread_time() - self._began > SHORT_S:
            freeze()


async def release_regularly() -> None:
    """Periodically collect garbage and trim the heap, until cancelled.

    Python collects only when the object count grows. In a steady state, cycles such as cancelled tasks would pile up
    for many minutes, and the allocator rarely returns memory.
    """
    limit, fewest = _PauseLimit(), math.inf
    gc.callbacks.append(limit)
    try:
        while True:
            for _ in range(round(SETTLE_S / RELEASE_S)):
                await asyncio.sleep(RELEASE_S)
                gc.collect()
                trim()
            if gc.get_freeze_count() > 2 * fewest:
                settle()
                fewest = math.inf
            fewest = min(fewest, gc.get_freeze_count())
    finally:
        gc.callbacks.remove(limit)
