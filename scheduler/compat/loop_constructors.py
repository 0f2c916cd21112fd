"""Released constructors of the control loop's parts, which took fewer collaborators than they do today."""

import functools
import math
import time
from collections.abc import Callable
from typing import Any

from scheduler.common.apiserver import timestamps
from scheduler.controller.lifecycle import patience
from scheduler.controller.lifecycle.views.binding import scheduler_signs

Init = Callable[..., None]

PARAMETERS = ("cache", "view", "executor", "registry", "journal", "compiled")
ATTRIBUTES = ("answers", "declined", "room_appeared", "evicted")


def decisions(init: Init) -> Init:
    def call(self: Any, *given: Any, **named: Any) -> None:
        if "machine" in named:
            return init(self, *given, **named)
        named |= dict(zip((*PARAMETERS, *ATTRIBUTES), given, strict=False))
        later = {name: named.pop(name) for name in ATTRIBUTES if name in named}
        init(
            self,
            writes=named["executor"],
            machine=getattr(named["journal"], "machine", named["journal"]),
            wall_clock=timestamps.now,
            signs=scheduler_signs.SchedulerSigns(time.monotonic, patience.BIND_S),
            patience=patience.Patience(patience.BIND_S, patience.INCOMPLETE_S, patience.RESPAWN_S),
            epoch_s=timestamps.now() - time.monotonic(),
            count_foreign_usage=_count_nothing,
            **named,
        )
        for name, value in later.items():
            setattr(self, name, value)
        return None

    return call


def _count_nothing(now: float) -> None:
    """Do nothing. This is the callback for recounting other pods' resource usage until the real one is connected."""


def usage_updates(init: Init) -> Init:
    @functools.wraps(init)
    def call(self: Any, *given: Any, **named: Any) -> None:
        init(self, *given, **named)
        if self.core.count_foreign_usage is _count_nothing:
            self.core.interpreter.count_foreign_usage = self.update_foreign_usage

    return call


def budget_updates(init: Init) -> Init:
    def call(self: Any, core: Any, *given: Any, **named: Any) -> None:
        init(self, core, *given, **{"decide": core.decide, **named})

    return call


def control_loop(init: Init) -> Init:
    """Wrap `ControlLoop.__init__` to connect an executor and a writer that were created without access to the loop's gangs."""

    @functools.wraps(init)
    def call(self: Any, *given: Any, **named: Any) -> None:
        init(self, *given, **named)
        executor = self.executor
        if executor.tracked is not self.tracked:
            executor.tracked = executor.reports.tracked = executor.reports.refresh.tracked = self.tracked
            records = executor.writer.records
            records.queued_s = lambda key: self.core.places.since_s(key) if hasattr(self, "core") else math.inf
            records.lasts_s = lambda key: self.core.lasts_s(key) if hasattr(self, "core") else None
            records.counts = executor.reports.refresh.counts

    return call


def reservations(init: Init) -> Init:
    def call(self: Any, *given: Any, **named: Any) -> None:
        init(self, *given, **{"make_check": lambda _: None, **named})

    return call


def with_assigned_overdue(write: Init) -> Init:
    """Wrap `Executor.write` so that a function assigned to `Executor.overdue` describes the pods stuck terminating."""

    @functools.wraps(write)
    def call(self: Any, gang: Any, new: Any, before: Any, overdue: Any = lambda _: "") -> None:
        write(self, gang, new, before, lambda pods: vars(self).get("overdue", overdue)(pods).removeprefix("; "))

    return call
