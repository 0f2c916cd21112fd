"""Computes a gang's effective time limits, and which of them a running gang has reached."""

import math
from collections.abc import Mapping
from dataclasses import replace
from typing import NamedTuple

from scheduler.core.gang.parts import holdings
from scheduler.core.model import activities, gangs, time_limits

REMEMBERED = 2000
"""The maximum number of workloads that are remembered as preempted past their soft time limit."""

OF_POD = "Pod/"
"""The prefix of `Gang.template` for a standalone pod."""


class Limits(NamedTuple):
    """A gang's minimum runtime and its soft, hard and idle time limits, in seconds. An unset limit is infinite."""

    min_runtime_s: float
    soft_limit_s: float
    limit_s: float
    idle_limit_s: float = math.inf


UNLIMITED = Limits(0.0, math.inf, math.inf)


def of(gang: gangs.Gang, administered: time_limits.TimeLimits) -> Limits:
    """Combine a gang's time limits with the administrator's, taking the shorter of each.

    The soft limit is never shorter than the minimum runtime.
    """
    least_s = administered.min_runtime_s or 0.0
    idle_s = administered.idle_limit_s or math.inf
    if not (least_s or gang.time_limit_s or gang.soft_limit_s or administered.limit_s or administered.soft_limit_s):
        return UNLIMITED if idle_s == math.inf else UNLIMITED._replace(idle_limit_s=idle_s)
    soft_s = min(gang.soft_limit_s or math.inf, administered.soft_limit_s or math.inf)
    hard_s = min(gang.time_limit_s or math.inf, administered.limit_s or math.inf)
    return Limits(least_s, max(least_s, soft_s), hard_s, idle_s)


def timed(holding: holdings.Holding, limits: Limits, now: float) -> holdings.Holding:
    """Return a running gang's allocation, updated with whether its minimum runtime and soft time limit are over at `now`.

    The time of the next such check is updated too. A changed idle time limit counts from `now`, as does its warning.
    """
    if limits == UNLIMITED and not (holding.past_soft_or_idle_limit or holding.check_at < math.inf):
        return holding
    protected_until, soft_at, evicted_at = (holding.started_at + each for each in limits[:3])
    idle_s = limits.idle_limit_s if holding.activity is activities.Activity.IDLE else math.inf
    idle_at = holding.idle_deadline if idle_s == holding.idle_limit_s else now + idle_s
    check_at = min([evicted_at, *(time for time in (protected_until, soft_at, idle_at) if time > now)])
    return replace(
        holding,
        protected=now < protected_until,
        past_soft_or_idle_limit=now >= min(soft_at, idle_at),
        check_at=check_at,
        idle_limit_s=idle_s,
        idle_deadline=idle_at,
        past_idle_limit=now >= idle_at,
    )


def workload(gang: gangs.Gang) -> str:
    """Return a key that identifies a gang across evictions. All replicas of a service have the same."""
    return str(gang.replica.service) if gang.replica and gang.replica.service else _by_template(gang)


def paused_for(gang: gangs.Gang, paused: Mapping[str, str]) -> str:
    """Return the gang for which this gang's workload was evicted as idle, or "" if the workload may preempt.

    Release 0.3.0 stored services by template, so that key is tried too.
    """
    return (paused.get(workload(gang)) or paused.get(_by_template(gang), "")) if paused else ""


def _by_template(gang: gangs.Gang) -> str:
    """Return the key of a gang that is no replica: its template if new pods get new names, otherwise its name."""
    renamed = gang.serves or (gang.movable and gang.template.startswith(OF_POD))
    return f"{gang.tenant}:{gang.template}" if renamed and gang.template else gang.name
