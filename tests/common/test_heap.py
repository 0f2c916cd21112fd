"""What stays is not walked over again and again, and no garbage is kept for it."""

import gc
import weakref
from collections.abc import Iterator

import pytest

from scheduler.common.heap import settle  # by its name: other tests run without it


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
