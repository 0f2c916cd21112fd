"""How long a gang may run, and how long it is expected to run."""

import math

from scheduler.gang import deadlines, holdings, run_limits, state_views
from scheduler.model import gangs, time_limits


def limits(state: state_views.StateView, gang: gangs.Gang) -> run_limits.Limits:
    """Return a gang's effective time limits, combining its own, its tenant's and the cluster's defaults."""
    own = state.ledger.tree[gang.tenant].times if state.config.tenants else time_limits.NONE
    return run_limits.of(gang, state.config.limits if own == time_limits.NONE else own.over(state.config.limits))


def notice_s(state: state_views.StateView, gang: gangs.Gang) -> float:
    """Return the notice of eviction that a gang requests, within the administrator's limit."""
    return min(gang.notice_s, state.config.max_notice_s)


def known_run_s(state: state_views.StateView, gang: gangs.Gang) -> float:
    """Return the gang's declared run time, else the longest recent run of similar gangs, or infinity if unreliable."""
    if gang.expected_s or gang.serves or not state.runs.can_estimate(gang):
        return gang.expected_s or math.inf
    return max([1.0, *(state.runs.nearest(gang) or [math.inf])])


def expected_end(state: state_views.StateView, holding: holdings.Holding, now: float = 0.0) -> float:
    """Estimate when a running gang will finish, from the run times of similar gangs and its time limit."""
    now = max(state.now, now)
    return now + left_s(state, holding.gang, holding.ran_s(now))


def left_s(state: state_views.StateView, gang: gangs.Gang, ran_s: float) -> float:
    """Estimate the remaining run time of a gang that has run for `ran_s`, capped by its time limit."""
    left_s = deadlines.left_s(state.runs.expected_s(gang, ran_s), ran_s)
    return min(left_s, deadlines.left_s(limits(state, gang).limit_s, ran_s))
