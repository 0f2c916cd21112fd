"""How long a gang may run, and how long it is expected to run."""

import math
from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

from scheduler.core.gang import state_views
from scheduler.core.gang.parts import deadlines, holdings, run_limits, sweeps
from scheduler.core.model import gangs, time_limits

MANY = 64
"""From this number of running gangs on, arrays estimate their ends faster than a loop."""

ENDLESS_S = 7 * 86_400.0
"""A gang that has run this long, with no declared end ahead, is not expected to finish. Notebooks are such gangs."""


def endless_after_s(gang: gangs.Gang) -> float:
    """Return the run time from which only a time limit or an eviction is expected to end a gang."""
    return 0.0 if gang.serves or gang.resident else max(ENDLESS_S, gang.expected_s)


def limits(state: state_views.StateView, gang: gangs.Gang) -> run_limits.Limits:
    """Return a gang's effective time limits, combining its own, its tenant's and the cluster's defaults."""
    own = state.ledger.tree[gang.tenant].times if state.config.tenants else time_limits.NONE
    return run_limits.of(gang, state.config.limits if own == time_limits.NONE else own.over(state.config.limits))


def notice_s(state: state_views.StateView, gang: gangs.Gang) -> float:
    """Return the notice of eviction that a gang requests, within the administrator's limit."""
    return min(gang.notice_s, state.config.max_notice_s)


def known_run_s(state: state_views.StateView, gang: gangs.Gang) -> float:
    """Return the longest of the run times on which a gang's estimate rests, or infinity if that is unreliable."""
    if gang.serves or not state.runs.can_estimate(gang):
        return gang.expected_s or math.inf
    return max([1.0, *(state.runs.nearest(gang) or [math.inf])])


def backfill_s(state: state_views.StateView, gang: gangs.Gang, own_s: float) -> int:
    """Return the rounded run time by which a waiting gang may backfill. `own_s` is its own estimate, or 0.

    A standalone pod may be a notebook, of which the run times of other gangs say nothing.
    """
    if gang.serves or gang.resident or (gang.template.startswith(run_limits.OF_POD) and not own_s):
        return deadlines.step_s(min(limits(state, gang).limit_s, deadlines.NO_END_S))
    return deadlines.step_s(own_s or state.runs.expected_s(gang))


def allows_backfill(state: state_views.StateView, gang: gangs.Gang) -> bool:
    """Return whether gangs that should finish in time may use what is reserved for a waiting gang.

    They may not if the gang goes ahead of a sweep. Most jobs of a sweep were queued before any had run, so their run
    times are guesses.
    """
    return state.deadline_percent(gang) >= sweeps.USUAL_PERCENT


def expected_end(state: state_views.StateView, holding: holdings.Holding, now: float = 0.0) -> float:
    """Estimate when a running gang will finish, from the run times of similar gangs and its time limit."""
    now = max(state.now, now)
    return now + left_s(state, holding.gang, holding.ran_s(now))


def expected_ends(state: state_views.StateView) -> list[float]:
    """Return the `expected_end` of every running gang, in start order."""
    held = list(state.held)
    if len(held) < MANY:
        return [expected_end(state, each) for each in held]
    ends = zip(held, ends_without_limits(state, held).tolist(), strict=True)
    return [end if each.check_at == math.inf else expected_end(state, each) for each, end in ends]


def ends_without_limits(state: state_views.StateView, held: Sequence[holdings.Holding]) -> NDArray[np.float64]:
    """Estimate the end times of many running gangs at once, like `expected_end` without time limits."""
    table, rows = state.read_holdings.read(held)
    ran_s, alike = table.earlier_s[rows] + state.now - table.since[rows], table.alike[rows]
    nearest = [state.runs.nearest(gang) for gang in table.asks.values()]
    number = np.array([len(runs or ()) for runs in nearest], dtype=np.int64)
    known = np.full((len(nearest), max(number, default=0) + 1), np.inf)
    for row, runs in enumerate(nearest):
        known[row, : number[row]] = runs or ()
    runs_known, shorter = number[alike], (np.take(known, alike, axis=0) <= ran_s[:, None]).sum(axis=1, dtype=np.int8)
    median = known[alike, (shorter + runs_known) // 2]
    left_s = np.maximum(deadlines.left_s(0.0, 0.0), np.where(shorter < runs_known, median, 2 * ran_s) - ran_s)
    left_s[np.array([runs is None for runs in nearest], dtype=np.bool_)[alike]] = deadlines.left_s(None, 0.0)
    left_s[ran_s >= np.array([endless_after_s(gang) for gang in table.asks.values()])[alike]] = np.inf
    return state.now + left_s


def left_s(state: state_views.StateView, gang: gangs.Gang, ran_s: float) -> float:
    """Estimate the remaining run time of a gang that has run for `ran_s`, capped by its time limit; may be infinite."""
    left_s = deadlines.left_s(state.runs.expected_s(gang, ran_s), ran_s) if ran_s < endless_after_s(gang) else math.inf
    return min(left_s, deadlines.left_s(limits(state, gang).limit_s, ran_s))
