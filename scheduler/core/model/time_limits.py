"""The minimum runtime and time limits of gangs, the queue's default limits, and the format of durations."""

import re
from dataclasses import astuple, dataclass

from scheduler.common import durations

UNITS_S = {"d": 86_400, "h": 3600, "m": 60, "s": 1}
_UNITS = {unit: size * durations.SECOND for unit, size in UNITS_S.items()}

MAX_S = 10 * 365 * 86_400

MAX_NOTICE_S = 300.0
"""The default limit of a notice of eviction. It leaves half of the default `--max-grace-s` for terminating."""

IDLE_PERCENT = 5.0
"""The default share of GPU time that reservations for starving gangs may leave idle."""

FAIR_SHARE_AFTER_S = 3600.0
"""The default time for which the order of the queue alone has to even out an imbalance between tenants."""

DURATION = re.compile("".join(rf"(?:([0-9]{{1,9}}(?:\.[0-9]{{1,3}})?){unit})?" for unit in UNITS_S), re.ASCII)

REMEDY = "write a duration with units, such as 90m, 1h30m or 7d"


@dataclass(frozen=True, slots=True)
class TimeLimits:
    """An administrator's run time limits for the cluster or a tenant. None inherits a value, and 0 disables it.

    A gang is neither preempted nor moved before `min_runtime_s`. After `soft_limit_s` it is the first victim if another
    gang waits. At `limit_s` it is evicted. `idle_limit_s` is a soft limit that counts from the warning that it is idle.
    """

    min_runtime_s: float | None = None
    soft_limit_s: float | None = None
    limit_s: float | None = None
    idle_limit_s: float | None = None

    def __post_init__(self) -> None:
        if not all(0 <= (each or 0) <= MAX_S for each in astuple(self)):
            raise ValueError(f"time limits must be from 0 to {MAX_S} seconds, got {self}")

    def with_defaults_from(self, parent: TimeLimits) -> TimeLimits:
        """Return these limits with each unset (None) value taken from `parent`.

        >>> TimeLimits(limit_s=0).with_defaults_from(TimeLimits(60, None, 3600))
        TimeLimits(min_runtime_s=60, soft_limit_s=None, limit_s=0, idle_limit_s=None)
        """
        return TimeLimits(
            parent.min_runtime_s if self.min_runtime_s is None else self.min_runtime_s,
            parent.soft_limit_s if self.soft_limit_s is None else self.soft_limit_s,
            parent.limit_s if self.limit_s is None else self.limit_s,
            parent.idle_limit_s if self.idle_limit_s is None else self.idle_limit_s,
        )


NONE = TimeLimits()


def parse_duration_s(text: str) -> float:
    """Parse a duration such as ``1h30m`` into seconds.

    A bare number other than 0 is rejected, because Slurm reads it as minutes and other tools as seconds.

    >>> parse_duration_s("1h30m"), parse_duration_s("1.5d"), parse_duration_s("0")
    (5400.0, 129600.0, 0.0)

    Raises
    ------
    ValueError
    """
    total = durations.nanoseconds(text, _UNITS) if text == "0" or DURATION.fullmatch(text) else None
    if total is None:
        raise ValueError(REMEDY)
    seconds = total / durations.SECOND
    if seconds > MAX_S:
        raise ValueError("write at most 3650d")
    return seconds


def format_duration(seconds: float) -> str:
    """Format seconds as a duration that `parse_duration_s` can parse.

    >>> format_duration(5400), format_duration(0)
    ('1h30m', '0s')
    """
    left, text = round(seconds), ""
    for unit, size in UNITS_S.items():
        amount, left = divmod(left, size)
        text += f"{amount}{unit}" if amount else ""
    return text or "0s"
