"""What the GPUs of a running gang do, as far as their metrics show."""

from enum import Enum


class Activity(Enum):
    """A gang is `IDLE` or `HUNG` only if all its GPUs are. Without complete and fresh metrics it is `UNKNOWN`."""

    UNKNOWN = "Unknown"
    ACTIVE = "Active"
    IDLE = "Idle"
    HUNG = "Hung"
