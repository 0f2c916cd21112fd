"""What stays is not walked over again and again, no garbage is kept for it, and free memory is returned."""

import asyncio
import gc
import platform
import time
import weakref
from collections.abc import Iterator

import psutil
import pytest

from scheduler.common import heap
from scheduler.common.heap import settle  # by its name: other tests run without it
from tests.support import clocks

MIB = 1 << 20


class Ring:
    """Garbage that only the collector finds."""

    def __init__(self) -> None:
        self.own = self


@pytest.fixture(autouse=True)
def frozen_again() -> Iterator[None]:
    gc.unfreeze()
    yield
    settle()


def test_what_is_there_is_not_looked_at_any_more() -> None:
    kept = Ring()
    settle()
    assert gc.get_freeze_count() > 1000
    assert not any(obj is kept for obj in gc.get_objects())


def test_garbage_is_not_kept_also_of_an_earlier_term() -> None:
    first, second = Ring(), Ring()
    seen = [weakref.ref(first), weakref.ref(second)]
    del first
    settle()
    assert seen[0]() is None and seen[1]() is not None
    del second
    gc.collect()
    assert seen[1]() is not None  # out of sight
    settle()
    assert seen[1]() is None


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="only glibc keeps free pages, and can trim them")
def test_freed_buffers_between_living_ones_leave_the_resident_memory():
    buffers = [b"x" * (MIB // 10) for _ in range(1000)]  # too small for mappings of their own
    living = buffers[::20]
    del buffers
    before = psutil.Process().memory_info().rss
    heap.trim()
    assert living and before - psutil.Process().memory_info().rss > 50 * MIB


async def released_for(seconds):
    releasing = asyncio.create_task(heap.release_regularly())
    await asyncio.sleep(seconds)
    releasing.cancel()


def test_old_garbage_is_freed_though_objects_have_not_become_more(monkeypatch):
    settle()
    ring = Ring()
    gc.collect()
    seen = weakref.ref(ring)
    del ring
    clocks.run(released_for(heap.RELEASE_S + 1), monkeypatch)
    assert seen() is None


@pytest.mark.parametrize(("pause_s", "collections"), [(0.01, 120), (0.1, 30), (1.0, 1)])
def test_long_collections_are_rare(pause_s, collections, monkeypatch):
    pauses = []
    with monkeypatch.context() as patched:
        patched.setattr(gc, "collect", lambda generation=2: generation == 2 and pauses.append(pause_s))
        patched.setattr(time, "thread_time", lambda: sum(pauses))
        clocks.run(released_for(3601), patched)
    assert len(pauses) == pytest.approx(collections, rel=0.1)
