"""When time alone gives a waiting gang the right to preempt for its tenant's fair share."""

import math

from scheduler.core.gang import state_views
from scheduler.core.gang.preemption import prospects
from scheduler.core.model import gangs

REVIEWS = 12
"""How often an imbalance is evaluated in each `fair_share_after_s` while nothing else causes a scheduling pass."""

SETTLED = 8
"""The half-lives after which a moving average is within half a percent of its final value."""


def has_waited(state: state_views.StateView, gang: gangs.Gang | None, now: float) -> bool:
    """Return whether a gang has been queued for `fair_share_after_s`. An eviction restarts that time."""
    entry = state.queue.waiting.get(gang.name) if gang else None
    return (entry.since if entry else now) + state.config.fair_share_after_s <= now


def next_review(state: state_views.StateView) -> float:
    """Return when to evaluate again whether an imbalance has lasted, or infinity if waiting can change nothing."""
    ledger, after_s, now = state.ledger, state.config.fair_share_after_s, state.now
    if not (state.config.preempt and ledger.tree.has_tenant_objects and after_s and state.queue.waiting):
        return math.inf
    changes = any(now < each.at + SETTLED * after_s for each in ledger.shares.past.values())
    found = prospects.of(ledger, state.held, now, state.records.claimed_share)
    orders = state.queue.equals.values()
    able = (order for order in orders for _, _, first in order[:1] if found.is_below_share(first.gang, later=True))
    unsettled = (each.gang for order in able for _, _, each in order if changes or now < each.since + after_s)
    return now + after_s / REVIEWS if any(map(found.may_claim_later, unsettled)) else math.inf
