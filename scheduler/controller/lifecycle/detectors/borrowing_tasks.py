"""Warns a gang that cannot restart, and has not chosen to borrow, once no quota covers it.

It is larger than its tenant's quota, or that quota was lowered, or it started before Muster could keep it waiting.
"""

from scheduler.controller.lifecycle.actions import Step
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.reports import Report, Topic
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.core.gang.preemption import covered_gangs


def applies_to(ctx: Context, gang: TrackedGang) -> bool:
    """Return whether a gang is running without a warning, and its tenant is borrowing."""
    placed, ledger = ctx.placed_gang(gang), ctx.machine.ledger
    if placed is None or not placed.gang.avoids_borrowing or gang.plan is None or gang.status.is_loan_reported:
        return False
    return ledger.reclaims and bool(ledger.quotas) and ledger.is_borrowing(placed.gang.tenant)


def detect(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    if not applies_to(ctx, gang):
        return
    machine, running = ctx.machine, ctx.machine.placed_gangs[gang.key].gang
    cover = covered_gangs.CoveredGangs.from_state(machine)
    if machine.ledger.minimum_cost_milli(running) and (
        machine.ledger.is_larger_than_nominal_quota(running) or not cover.count_pods_within_quota(running)
    ):
        gang.status.is_loan_reported = True
        yield Report(gang, Topic.BORROWS_WITHOUT_RESTART)
