"""What the GPUs of a running gang do, as far as their metrics show."""

from enum import Enum

MAX_PREEMPTION_PAUSE_S = 86_400.0
"""The longest time for which a workload may not preempt after it was evicted as idle."""


class Activity(Enum):
    """A gang is `IDLE` or `HUNG` only if all its GPUs are. Without complete and fresh metrics it is `UNKNOWN`."""

    UNKNOWN = "Unknown"
    ACTIVE = "Active"
    IDLE = "Idle"
    HUNG = "Hung"

    @property
    def is_idle_or_hung(self) -> bool:
        return self in (Activity.IDLE, Activity.HUNG)
