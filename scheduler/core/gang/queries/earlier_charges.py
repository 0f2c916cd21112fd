"""Which gangs are still charged to quota by a former rule, because they started before the current rule took effect."""

import math

from scheduler.core.gang import queue_config, state_views


def find_former_charging_rule(
    state: state_views.StateView, name: str, started_at: float | None = None
) -> queue_config.EarlierCharge | None:
    """Return the earlier rule for charging quota, if a gang started before that setting changed; otherwise None.

    `started_at` overrides what the state knows of its start.
    """
    if started_at is None:
        hidden = state.gang_history.untracked_gangs.get(name)
        started_at = (
            state.placed_gangs[name].start_time_for_quota_order
            if name in state.placed_gangs
            else hidden.started_at
            if hidden
            else math.inf
        )
    return state.config.earlier_charge if started_at < state.config.charged_from else None
