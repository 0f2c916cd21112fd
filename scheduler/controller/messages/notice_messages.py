"""The messages for a gang that has notice of an eviction."""

from scheduler.controller.messages import audiences
from scheduler.core.gang import effects
from scheduler.core.model import names, time_limits

WITHDRAWN = "the notice of eviction is withdrawn, and the gang keeps running"


def given(notice: effects.Notice) -> str:
    """Describe a notice for those who may read all names."""
    return describe(notice.reason, notice.left_s, notice.by)


def describe(
    reason: effects.Eviction, left_s: float, by: effects.Claimant | None, audience: audiences.Audience | None = None
) -> str:
    """Describe a notice for the gang's history. Without an `audience`, it may name anybody."""
    text = f"eviction in {time_limits.duration(left_s)} ({reason.value})"
    if by is None:
        return f"{text}: save a checkpoint"
    claimant = audience.claimant(by) if audience and not audience.knows(by) else f"gang {by.gang} of tenant {by.tenant}"
    return f"{text} for {claimant}: save a checkpoint, and report it in {names.CHECKPOINT}"
