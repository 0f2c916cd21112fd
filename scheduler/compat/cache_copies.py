"""Gives a shallow copy of `World` its own fields, such as `fleet_changed`, which are in its parts today."""

import copy
import sys
from collections.abc import Callable
from typing import Any


def _copy(cache: Any) -> Any:
    twin = object.__new__(type(cache))
    for attributes in cache.__getstate__():  # the dictionary of a subclass, and the slots
        for name, value in (attributes or {}).items():
            setattr(twin, name, value)
    for part in ("pending", "plans", "claim_index", "admission"):
        setattr(twin, part, copy.copy(getattr(cache, part)))
    return twin


def copyable(init: Callable[..., None]) -> Callable[..., None]:
    """Define `ClusterCache.__copy__`, and return the class's constructor unchanged."""
    sys.modules[init.__module__].ClusterCache.__copy__ = _copy
    return init
