"""Caches searches among the host's files until a path that they examined changes.

Each claim with GPUs needs some hundred names of files and links, which hardly ever change. To look for them took most of
the time of a prepare.
"""

import functools
import os
import time
from collections.abc import Callable, Hashable
from contextvars import ContextVar

type State = tuple[int, int, int]
MAX_RESULTS = 16
SETTLED_NS = 50_000_000
"""Files that changed so shortly before a search may change again without a new time: the kernel's clock has ticks."""

_places: ContextVar[set[str] | None] = ContextVar("places", default=None)
"""Where the search that runs has looked."""


def look_at(place: str) -> None:
    """Note a folder in which a name is looked for, or a file that is read."""
    places = _places.get()
    if places is not None:
        places.add(place)


def kept[**P, T](search: Callable[P, T]) -> Callable[P, T]:
    """Cache a search by its arguments, and repeat it only when a path that it recorded has changed."""
    results: dict[Hashable, tuple[T, dict[str, State | None]]] = {}

    @functools.wraps(search)
    def result(*args: P.args, **kwargs: P.kwargs) -> T:
        key = (args, tuple(sorted(kwargs.items())))
        value, states = results.get(key, (None, {}))
        if not states or any(_state(place) != state for place, state in states.items()):
            began = time.time_ns()
            token = _places.set(set())
            try:
                value = search(*args, **kwargs)
                states = {place: _state(place) for place in _places.get() or ()}
            finally:
                _places.reset(token)
            if len(results) >= MAX_RESULTS:
                results.clear()
            if all(state is None or state[2] < began - SETTLED_NS for state in states.values()):
                results[key] = value, states
        for place in states:  # of a search within another
            look_at(place)
        return value  # type: ignore[return-value]

    return result


def _state(place: str) -> State | None:
    """Return what changes with the content, the owner or the mount of a file or folder; None if it is not there."""
    try:
        status = os.stat(place)
    except OSError:
        return None
    return status.st_dev, status.st_ino, status.st_ctime_ns
