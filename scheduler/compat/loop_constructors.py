"""Released constructors of the control loop's parts, which took fewer collaborators than they do today."""

import functools
import time
from collections.abc import Callable
from typing import Any

from scheduler.common.apiserver import timestamps
from scheduler.lifecycle import patience
from scheduler.lifecycle.views.binding import scheduler_signs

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
            epoch_s=0.0,
            count_foreign_usage=_count_nothing,
            **named,
        )
        for name, value in later.items():
            setattr(self, name, value)
        return None

    return call


def _count_nothing(now: float) -> None:
    """Stand in until a `UsageUpdates` is created."""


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
