"""A cache decorator for functions of a topology that retains only the most recently used topologies.

Every node change creates a new topology, so a plain LRU cache could keep one topology alive per entry.
"""

from collections.abc import Callable
from functools import lru_cache, partial, wraps
from typing import Any, cast

from scheduler.core.snapshot import topologies

MAX_CACHED_TOPOLOGIES = 8
"""How many topologies are cached: enough for the decision machine's and for those of what-if queries."""


def cache_per_topology[Function: Callable[..., Any]](size: int) -> Callable[[Function], Function]:
    """Return a decorator that caches `size` results per topology, for a function whose first parameter is `fleet`."""

    def decorate(function: Function) -> Function:
        @lru_cache(maxsize=MAX_CACHED_TOPOLOGIES)
        def bound(fleet: topologies.Topology) -> Callable[..., Any]:
            return lru_cache(maxsize=size)(partial(function, fleet))

        @wraps(function)
        def cached(fleet: topologies.Topology, *args: Any, **named: Any) -> Any:
            return bound(fleet)(*args, **named)

        return cast(Function, cached)

    return decorate
