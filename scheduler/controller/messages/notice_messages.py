"""The messages for a gang that has notice of an eviction."""

from scheduler.core.gang import effects
from scheduler.core.model import names, time_limits

WITHDRAWN = "the notice of eviction is withdrawn, and the gang keeps running"


def given(notice: effects.Notice) -> str:
    """Describe a notice for those who may read all names."""
    return describe(notice.reason, notice.left_s, claimant(notice.by))


def claimant(by: effects.Claimant | None) -> str:
    return f"gang {by.gang} of tenant {by.tenant}" if by else ""


def describe(reason: effects.Eviction, left_s: float, for_whom: str) -> str:
    """Describe a notice for the gang's history. `for_whom` is "" if nobody gets the capacity."""
    text = f"eviction in {time_limits.format_duration(left_s)} ({reason.value})"
    if not for_whom:
        return f"{text}: save a checkpoint"
    return f"{text} for {for_whom}: save a checkpoint, and report it in {names.CHECKPOINT}"
