"""Steps that find a reason to evict a gang or some of its pods.

Every module of this package has a step `detect`. They run in the order of their names, after the step of the gang's
phase, unless the gang's pods are marked as evicted.

An eviction request's `detail` fills `{detail}` in the row's message. With `only=`, it evicts the given pods alone, which
`muster_evictions_total` does not count.

The step runs whenever the gang is reconciled: at a `WakeAt`, and after most changes to its pods. A bound pod that only
starts or changes its readiness (`pods.PROGRESS`) is usually updated in `gang.pods` without that, and the ungating and
binding of planned pods may be seen late. A detector that depends on such a change has to poll with `WakeAt`.

Before it deletes pods for their gang's own good, a step asks `scheduler/controller/lifecycle/views/eviction/retry_limits.py`
whether the job survives that.

`ctx.victims` has the pods that are already being evicted, so that a detector asks only once. It lacks pods evicted with
`only=` if the row has `uses_budget=False`. Such a detector restarts its timer when it asks, as
`scheduler/controller/lifecycle/detectors/unstartable_pods.py` does. `gang.since` is a timer that ends with the gang, and starts
again under a new leader.
"""

import importlib
import pkgutil
from collections.abc import Callable

from scheduler.controller.lifecycle.actions import Step
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang

type Detector = Callable[[Context, TrackedGang, float], Step[None]]


def load() -> tuple[Detector, ...]:
    """Import the modules of this package, and return their `detect` functions, which find reasons to evict a gang."""
    names = sorted(module.name for module in pkgutil.iter_modules(__path__))
    return tuple(importlib.import_module(f"{__name__}.{name}").detect for name in names)
