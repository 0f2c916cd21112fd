"""The steps of a complete gang before it has a plan: New, Queued and Reserved."""

from scheduler.controller.lifecycle import adoptions, tracked_gangs, transitions, withheld_gangs
from scheduler.controller.lifecycle.actions import Decide, Step
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.holds import gated_members, unplaced_members
from scheduler.controller.lifecycle.phases import companion_starts, gang_ends, replica_starts, running_gangs
from scheduler.controller.lifecycle.reports import Report, Topic
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views.planning import write_checks
from scheduler.core.gang import events
from scheduler.core.model import gangs


def step_new(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Submit a new gang to the queue, unless its claims are already allocated or kube-scheduler allocates its devices."""
    workload = gang.workload
    if workload.evicted or (yield from adoptions.adopt(ctx, gang, now)) or ctx.view.left_alone(workload):
        return
    withheld_gangs.observe(ctx, gang, workload, now)  # It may have just given up its reserved devices.
    if gang.withheld:
        yield from withheld_gangs.wait(ctx, gang, now)
    elif gang.state is not tracked_gangs.State.REJECTED:
        if gang.complete_at is None:
            gang.complete_at = ctx.wall_clock()
            yield Report(gang, Topic.UNREAD_ANNOTATIONS)
        if not (yield from replica_starts.replace_ended(ctx, gang, now)):
            yield from transitions.submit(ctx, workload, now)
        yield from companion_starts.set_aside(ctx, gang)


def step_queued(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Update a queued gang in the decision machine, and report why it is waiting if it lacked pods or that report is due."""
    assert gang.workload.gang is not None
    replaces = yield from replica_starts.replace_ended(ctx, gang, now)
    if not (replaces or gang.has_old_pods):  # do not preempt on behalf of evicted pods
        yield Decide(events.GangChanged(gang.workload.gang))
    if gang.regained() or gang.status.is_reason_due:
        gang.status.is_reason_due = False
        yield Report(gang, Topic.STILL_WAITING)


def step_reserved(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Write the plan of a gang whose devices were reserved before it could start."""
    ctx.registry.set_short(gang, False)
    if ctx.machine.placed_gangs[gang.key].gang != gang.workload.gang:
        yield from _exchange_reservation(ctx, gang, now)
    elif obstacle := write_checks.first_obstacle(ctx.view, gang, ctx.compiled):
        yield from gang_ends.report_reserved(ctx, gang, obstacle, now)
    elif unplaced_members.has_member_on_overcommitted_node(ctx, gang):
        yield from transitions.place_again(ctx, gang, now)
    elif gang.placement is not None and (yield from companion_starts.start(ctx, gang, now)):
        yield from transitions.write(ctx, gang, now)
    yield from running_gangs.monitor(ctx, gang, now)


def _exchange_reservation(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Replace a reservation that does not match the gang's actual pods, or drop it and requeue the gang if they don't fit.

    The decision machine treats a Kueue reservation like a running gang's placement, and would never expire it.
    """
    asked = gang.workload.gang
    assert asked is not None
    yield Report(gang, Topic.UNREAD_ANNOTATIONS)  # one of them may be why the pods differ
    yield from gated_members.free_nodes(ctx, gang.key)
    if _may_use_reserved_quota(ctx, asked):
        yield Decide(events.GangChanged(asked))
    placed = ctx.placed_gang(gang)
    if gang.plan is None and placed is not None and placed.gang != asked:
        yield from transitions.withdraw(ctx, gang, now)
        yield from step_new(ctx, gang, now)


def _may_use_reserved_quota(ctx: Context, asked: gangs.Gang) -> bool:
    """Return False if a reservation has borrowed for a gang whose pods show that it cannot restart."""
    if not asked.avoids_borrowing or asked.name not in ctx.machine.placed_gangs:
        return True
    without = ctx.machine.ledger.what_if_copy()
    without.adjust_usage_by_gang(ctx.machine.placed_gangs[asked.name].gang_with_allocated_pods_only(), -1)
    return not without.must_stay_within_nominal_quota(asked) or without.is_within_tenant_limits(asked)
