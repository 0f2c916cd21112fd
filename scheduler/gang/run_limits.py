"""Time limits: which ones apply to a gang, and what follows for one that has run for some time."""

import math
from dataclasses import replace
from typing import NamedTuple

from scheduler.gang import holdings
from scheduler.model import gangs, time_limits

REMEMBERED = 2000
"""Workloads of which it is remembered that they were preempted past their soft limit."""

OF_POD = "Pod/"
"""How the template of a standalone pod begins."""


class Limits(NamedTuple):
    """The limits of one gang in seconds; infinite for none."""

    min_runtime_s: float
    soft_limit_s: float
    limit_s: float


UNLIMITED = Limits(0.0, math.inf, math.inf)


def of(gang: gangs.Gang, administered: time_limits.TimeLimits) -> Limits:
    """Return a gang's limits. Its own can only shorten the administrator's, and the minimum runtime outlasts a soft limit."""
    least_s = administered.min_runtime_s or 0.0
    if not (least_s or gang.time_limit_s or gang.soft_limit_s or administered.limit_s or administered.soft_limit_s):
        return UNLIMITED
    soft_s = min(gang.soft_limit_s or math.inf, administered.soft_limit_s or math.inf)
    return Limits(least_s, max(least_s, soft_s), min(gang.time_limit_s or math.inf, administered.limit_s or math.inf))


def timed(holding: holdings.Holding, limits: Limits, now: float) -> holdings.Holding:
    """Return a holding with what its limits mean now, and with the time at which that changes."""
    if limits == UNLIMITED and not (holding.past_soft_limit or holding.check_at < math.inf):
        return holding
    protected_until, soft_at, evicted_at = (holding.started_at + each for each in limits)
    check_at = min([evicted_at, *(time for time in (protected_until, soft_at) if time > now)])
    return replace(holding, protected=now < protected_until, past_soft_limit=now >= soft_at, check_at=check_at)


def workload(gang: gangs.Gang) -> str:
    """Return what a gang has in common with its replacement: a controller gives the next pod another name."""
    renamed = gang.serves or (gang.movable and gang.template.startswith(OF_POD))
    return f"{gang.tenant}:{gang.template}" if renamed and gang.template else gang.name
