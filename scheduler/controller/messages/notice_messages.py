"""The messages for a gang that has notice of an eviction."""

from scheduler.core.gang import effects
from scheduler.core.model import names, time_limits

WITHDRAWN = "the notice of eviction is withdrawn, and the gang keeps running"


def given(notice: effects.Notice) -> str:
    """Describe a notice for the gang's history."""
    text = f"eviction in {time_limits.duration(notice.left_s)} ({notice.reason.value})"
    if notice.by is None:
        return f"{text}: save a checkpoint"
    return (
        f"{text} for gang {notice.by.gang} of tenant {notice.by.tenant}: "
        f"save a checkpoint, and report it in {names.CHECKPOINT}"
    )
