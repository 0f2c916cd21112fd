"""How long a gang may run, and how long it is expected to run."""

import math
from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

from scheduler.core.gang import state_views
from scheduler.core.gang.parts import deadlines, gang_allocations, run_limits, sweeps
from scheduler.core.model import gangs, time_limits

VECTORIZE_FROM_GANGS = 64
"""From this number of running gangs on, arrays estimate their ends faster than a loop."""

ENDLESS_S = 7 * 86_400.0
"""A gang that has run this long, with no declared end ahead, is not expected to finish. Notebooks are such gangs."""


def run_time_considered_endless_s(gang: gangs.Gang) -> float:
    """Return the run time from which only a time limit or an eviction is expected to end a gang."""
    return 0.0 if gang.serves or gang.resident else max(ENDLESS_S, gang.expected_s)


def effective_time_limits(state: state_views.StateView, gang: gangs.Gang) -> run_limits.Limits:
    """Return a gang's effective time limits, combining its own, its tenant's and the cluster's defaults."""
    own = state.ledger.tree[gang.tenant].times if state.config.tenants else time_limits.NONE
    return run_limits.effective_time_limits(
        gang, state.config.limits if own == time_limits.NONE else own.with_defaults_from(state.config.limits)
    )


def eviction_notice_s(state: state_views.StateView, gang: gangs.Gang) -> float:
    """Return the notice of eviction that a gang requests, within the administrator's limit."""
    return min(gang.notice_s, state.config.max_notice_s)


def longest_known_run_time_s(state: state_views.StateView, gang: gangs.Gang) -> float:
    """Return the longest of the run times on which a gang's estimate rests, or infinity if that is unreliable."""
    if gang.serves or not state.run_time_history.has_reliable_estimate(gang):
        return gang.expected_s or math.inf
    return max([1.0, *(state.run_time_history.sorted_run_times_of_similar_gangs(gang) or [math.inf])])


def rounded_backfill_run_time_s(state: state_views.StateView, gang: gangs.Gang, own_estimate_s: float) -> int:
    """Return the run time, rounded to a power of two, that is assumed when a waiting gang wants to backfill.

    `own_estimate_s` is its own estimate, or 0. A standalone pod may be a notebook, of which the run times of other
    gangs say nothing.
    """
    if (
        gang.serves
        or gang.resident
        or (gang.template.startswith(run_limits.STANDALONE_POD_PREFIX) and not own_estimate_s)
    ):
        return deadlines.round_run_time_to_power_of_two(
            min(effective_time_limits(state, gang).limit_s, deadlines.SERVICE_RUN_TIME_S)
        )
    return deadlines.round_run_time_to_power_of_two(
        own_estimate_s or state.run_time_history.estimate_total_run_time_s(gang)
    )


def allows_backfill_on_its_reservation(state: state_views.StateView, gang: gangs.Gang) -> bool:
    """Return whether gangs that should finish in time may use what is reserved for a waiting gang.

    They may not if the gang goes ahead of a sweep, which is many waiting jobs of one template. Most of those were
    queued before any had run, so their run times are guesses.
    """
    return state.deadline_delay_percent(gang) >= sweeps.USUAL_PERCENT


def estimate_end_time(state: state_views.StateView, placed: gang_allocations.PlacedGang, now: float = 0.0) -> float:
    """Estimate when a running gang will finish, from the run times of similar gangs and its time limit."""
    now = max(state.now, now)
    return now + estimate_remaining_run_time_s(state, placed.gang, placed.elapsed_run_time_s(now))


def estimate_all_end_times(state: state_views.StateView) -> list[float]:
    """Return the `estimate_end_time` of every running gang, in start order."""
    placed_gangs = list(state.placed_gangs)
    if len(placed_gangs) < VECTORIZE_FROM_GANGS:
        return [estimate_end_time(state, each) for each in placed_gangs]
    ends = zip(placed_gangs, estimate_end_times_ignoring_limits(state, placed_gangs).tolist(), strict=True)
    return [end if each.check_at == math.inf else estimate_end_time(state, each) for each, end in ends]


def estimate_end_times_ignoring_limits(
    state: state_views.StateView, placed_gangs: Sequence[gang_allocations.PlacedGang]
) -> NDArray[np.float64]:
    """Estimate the end times of many running gangs at once, like `estimate_end_time` without time limits."""
    table, rows = state.placed_gang_table_cache.refresh_and_find_rows(placed_gangs)
    ran_s, alike = table.earlier_s[rows] + state.now - table.since[rows], table.estimate_indexes[rows]
    nearest = [state.run_time_history.sorted_run_times_of_similar_gangs(gang) for gang in table.example_gangs.values()]
    number = np.array([len(runs or ()) for runs in nearest], dtype=np.int64)
    known = np.full((len(nearest), max(number, default=0) + 1), np.inf)
    for row, runs in enumerate(nearest):
        known[row, : number[row]] = runs or ()
    runs_known, shorter = number[alike], (np.take(known, alike, axis=0) <= ran_s[:, None]).sum(axis=1, dtype=np.int8)
    median = known[alike, (shorter + runs_known) // 2]
    left_s = np.maximum(
        deadlines.expected_remaining_s(0.0, 0.0), np.where(shorter < runs_known, median, 2 * ran_s) - ran_s
    )
    left_s[np.array([runs is None for runs in nearest], dtype=np.bool_)[alike]] = deadlines.expected_remaining_s(
        None, 0.0
    )
    left_s[ran_s >= np.array([run_time_considered_endless_s(gang) for gang in table.example_gangs.values()])[alike]] = (
        np.inf
    )
    return state.now + left_s


def estimate_remaining_run_time_s(state: state_views.StateView, gang: gangs.Gang, ran_s: float) -> float:
    """Estimate the remaining run time of a gang that has run for `ran_s`, capped by its time limit; may be infinite."""
    left_s = (
        deadlines.expected_remaining_s(state.run_time_history.estimate_total_run_time_s(gang, ran_s), ran_s)
        if ran_s < run_time_considered_endless_s(gang)
        else math.inf
    )
    return min(left_s, deadlines.expected_remaining_s(effective_time_limits(state, gang).limit_s, ran_s))
