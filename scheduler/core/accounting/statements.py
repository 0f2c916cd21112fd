"""Sums of an account, as `kubectl muster usage`, the console and the simulator's reports show them."""

import math
from collections import defaultdict
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass

from scheduler.core.accounting import accounts
from scheduler.core.accounting.accounts import State

DIMENSIONS = "tenant", "workload", "model"

type Hours = dict[str, float | None]
"""GPU-hours by state, and their `total`. `idle` is None if it was not measured, and is then part of `used`."""


@dataclass(frozen=True, slots=True)
class Statement:
    """The GPU-hours between two times. `rows` is keyed by `DIMENSIONS`, with "" for those that are summed over."""

    since: float
    until: float
    estimated_s: float
    idle_measured_s: float
    omitted: list[str]
    total: Hours
    rows: dict[tuple[str, ...], Hours]
    periods: dict[tuple[float, float], Hours]
    omitted_in_part: frozenset[str] = frozenset()
    """The products in `omitted` that have hours too, because other nodes have them as whole devices."""


def build_usage_statement(
    account: accounts.Account,
    group_by: Collection[str],
    since: float = -math.inf,
    is_workload_visible: Callable[[str], bool] = lambda _workload: True,
) -> Statement:
    """Sum the GPU-hours of the account's periods that end after `since`, grouped by some of `DIMENSIONS`."""
    whole, periods = accounts.Period(), {}
    for (start, end), period in sorted(account.periods.items()):
        if end > since:
            whole.add(period)
            own = defaultdict[State, float](float)
            for key, gpu_s in period.gpu_s.items():
                own[key.state] += gpu_s if is_workload_visible(key.workload) else 0.0
            periods[max(start, account.began), min(end, account.until)] = _to_gpu_hours_by_state(own, period)
    rows = defaultdict[tuple[str, ...], dict[State, float]](lambda: defaultdict(float))
    total = defaultdict[State, float](float)
    for key, gpu_s in whole.gpu_s.items():
        if is_workload_visible(key.workload):
            rows[tuple(getattr(key, name) if name in group_by else "" for name in DIMENSIONS)][key.state] += gpu_s
            total[key.state] += gpu_s
    return Statement(
        since=min((start for start, _ in periods), default=account.until),
        until=account.until,
        estimated_s=whole.estimated_s,
        idle_measured_s=whole.idle_measured_s,
        omitted=sorted(whole.omitted),
        total=_to_gpu_hours_by_state(total, whole),
        rows={
            names: _to_gpu_hours_by_state(rows[names], whole)
            for names in sorted(rows, key=lambda names: (not names[0], names))
        },
        periods=periods,
        omitted_in_part=whole.omitted.intersection(key.model for key in whole.gpu_s),
    )


def _to_gpu_hours_by_state(gpu_s: Mapping[State, float], period: accounts.Period) -> Hours:
    hours: Hours = {state.value: round(gpu_s.get(state, 0.0) / accounts.HOUR_S, 6) for state in State}
    if not (period.idle_measured_s or hours[State.IDLE]):
        hours[State.IDLE] = None
    hours["total"] = round(sum(gpu_s.values()) / accounts.HOUR_S, 6)
    return hours
