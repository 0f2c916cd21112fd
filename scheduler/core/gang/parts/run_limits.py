"""Computes a gang's effective time limits, and which of them a running gang has reached."""

import math
from collections.abc import Mapping
from dataclasses import replace
from typing import NamedTuple

from scheduler.core.gang.parts import gang_allocations
from scheduler.core.model import activities, gangs, time_limits

MAX_REMEMBERED_WORKLOADS = 2000
"""The maximum number of workloads that are remembered as preempted past their soft time limit."""

STANDALONE_POD_PREFIX = "Pod/"
"""The prefix of `Gang.template` for a standalone pod."""


class Limits(NamedTuple):
    """A gang's minimum runtime and its soft, hard and idle time limits, in seconds. An unset limit is infinite."""

    min_runtime_s: float
    soft_limit_s: float
    limit_s: float
    idle_limit_s: float = math.inf


UNLIMITED = Limits(0.0, math.inf, math.inf)


def effective_time_limits(gang: gangs.Gang, admin_limits: time_limits.TimeLimits) -> Limits:
    """Combine a gang's time limits with the administrator's, taking the shorter of each.

    The soft limit is never shorter than the minimum runtime.
    """
    least_s = admin_limits.min_runtime_s or 0.0
    idle_s = admin_limits.idle_limit_s or math.inf
    if not (least_s or gang.time_limit_s or gang.soft_limit_s or admin_limits.limit_s or admin_limits.soft_limit_s):
        return UNLIMITED if idle_s == math.inf else UNLIMITED._replace(idle_limit_s=idle_s)
    soft_s = min(gang.soft_limit_s or math.inf, admin_limits.soft_limit_s or math.inf)
    hard_s = min(gang.time_limit_s or math.inf, admin_limits.limit_s or math.inf)
    return Limits(least_s, max(least_s, soft_s), hard_s, idle_s)


def with_time_limit_state_updated(
    placed: gang_allocations.PlacedGang, limits: Limits, now: float
) -> gang_allocations.PlacedGang:
    """Return a running gang's allocation, updated with whether its minimum runtime and soft time limit are over at `now`.

    The time of the next such check is updated too. A changed idle time limit counts from `now`, as does its warning.
    """
    if limits == UNLIMITED and not (placed.past_soft_or_idle_limit or placed.check_at < math.inf):
        return placed
    protected_until, soft_at, evicted_at = (placed.started_at + each for each in limits[:3])
    idle_s = limits.idle_limit_s if placed.activity is activities.Activity.IDLE else math.inf
    idle_at = placed.idle_deadline if idle_s == placed.idle_limit_s else now + idle_s
    check_at = min([evicted_at, *(time for time in (protected_until, soft_at, idle_at) if time > now)])
    return replace(
        placed,
        protected=now < protected_until,
        past_soft_or_idle_limit=now >= min(soft_at, idle_at),
        check_at=check_at,
        idle_limit_s=idle_s,
        idle_deadline=idle_at,
        past_idle_limit=now >= idle_at,
    )


def stable_workload_key(gang: gangs.Gang) -> str:
    """Return a key that identifies a gang across evictions. All replicas of a service have the same."""
    return str(gang.replica.service) if gang.replica and gang.replica.service else _workload_key_from_template(gang)


def find_preemptor_of_idle_workload(gang: gangs.Gang, preemptor_by_idle_workload: Mapping[str, str]) -> str:
    """Return the gang for which this gang's workload was evicted as idle, or "" if the workload may preempt.

    Release 0.3.0 stored services by template, so that key is tried too.
    """
    return (
        (
            preemptor_by_idle_workload.get(stable_workload_key(gang))
            or preemptor_by_idle_workload.get(_workload_key_from_template(gang), "")
        )
        if preemptor_by_idle_workload
        else ""
    )


def _workload_key_from_template(gang: gangs.Gang) -> str:
    """Return the key of a gang that is no replica: its template if new pods get new names, otherwise its name."""
    renamed = gang.serves or (gang.movable and gang.template.startswith(STANDALONE_POD_PREFIX))
    return f"{gang.tenant}:{gang.template}" if renamed and gang.template else gang.name
