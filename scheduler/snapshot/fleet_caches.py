"""Caches of what follows from a fleet, which keep only the latest fleets.

A cache with the fleet in its key would keep as many fleets as it has entries, and each node that comes or goes makes one.
"""

from collections.abc import Callable
from functools import lru_cache, partial, wraps
from typing import Any, TypeVar, cast

from scheduler.snapshot import topologies

FLEETS = 8
"""Fleets that are asked about in turn: that of the machine, and those of what-if questions."""

Function = TypeVar("Function", bound=Callable[..., Any])


def per_fleet(size: int) -> Callable[[Function], Function]:
    """Cache so many results for each fleet, of a function whose first parameter is `fleet`."""

    def decorate(function: Function) -> Function:
        @lru_cache(maxsize=FLEETS)
        def bound(fleet: topologies.Topology) -> Callable[..., Any]:
            return lru_cache(maxsize=size)(partial(function, fleet))

        @wraps(function)
        def cached(fleet: topologies.Topology, *args: Any, **named: Any) -> Any:
            return bound(fleet)(*args, **named)

        return cast(Function, cached)

    return decorate
