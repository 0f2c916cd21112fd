"""What stays is not walked over again and again, no garbage is kept for it, and free memory is returned."""

import asyncio
import gc
import itertools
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


@pytest.mark.regression
@pytest.mark.parametrize(("pause_s", "is_scanned"), [(0.01, True), (1.0, False)])
def test_the_survivors_of_a_long_collection_are_not_scanned_again(pause_s, is_scanned, monkeypatch):
    gc.freeze()
    kept = Ring()
    monkeypatch.setattr(time, "thread_time", itertools.count(step=pause_s).__next__)
    clocks.run(released_for(heap.RELEASE_S + 1), monkeypatch)
    assert any(obj is kept for obj in gc.get_objects()) == is_scanned


@pytest.mark.parametrize(
    ("hourly", "hours"), [((10, 15, 19, 12), []), ((10, 21, 30, 43), [2, 4]), ((10, 3, 7, 7), [3])]
)
def test_frozen_objects_are_collected_when_their_number_has_doubled(hourly, hours, monkeypatch):
    trims, settled = [], []

    def hour():
        return round(len(trims) * heap.RELEASE_S / heap.SETTLE_S)

    with monkeypatch.context() as patched:
        patched.setattr(gc, "collect", lambda: 0)
        patched.setattr(gc, "get_freeze_count", lambda: hourly[hour() - 1])
        patched.setattr(heap, "trim", lambda: trims.append(1))
        patched.setattr(heap, "settle", lambda: settled.append(hour()))
        clocks.run(released_for(4 * heap.SETTLE_S + 1), patched)
    assert settled == hours
