"""Steps that find a reason to evict a gang or some of its pods.

Every module of this package has a step `detect`. They run in the order of their names, after the step of the gang's
phase, unless the gang's pods are marked as evicted.
"""

import importlib
import pkgutil
from collections.abc import Callable

from scheduler.lifecycle.actions import Step
from scheduler.lifecycle.context import Context
from scheduler.lifecycle.tracked_gangs import TrackedGang

Detector = Callable[[Context, TrackedGang, float], Step[None]]


def load() -> tuple[Detector, ...]:
    """Import the modules of this package, and return their `detect` functions, which find reasons to evict a gang."""
    names = sorted(module.name for module in pkgutil.iter_modules(__path__))
    return tuple(importlib.import_module(f"{__name__}.{name}").detect for name in names)
