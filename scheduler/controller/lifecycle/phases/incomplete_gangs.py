"""The steps of a gang that can't be planned yet: Incomplete and Invalid."""

import math

from scheduler.controller.lifecycle import adoptions, gang_phases, patience, transitions
from scheduler.controller.lifecycle.actions import Decide, Step, WakeAt
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.holds import stopped_jobs
from scheduler.controller.lifecycle.phases import gang_ends, missing_pods, running_gangs
from scheduler.controller.lifecycle.reports import Report, Topic
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views import queued_groups
from scheduler.controller.lifecycle.views.capacity import used_quotas
from scheduler.controller.lifecycle.views.eviction import volume_holders
from scheduler.core.gang import effects, events
from scheduler.core.model import names
from scheduler.core.model.causes import Cause
from scheduler.inputs.cluster import shared_claims
from scheduler.inputs.objects import pods


def step_incomplete(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Account for the running pods of an incomplete gang, and wait for its missing pods, claims or volumes."""
    if transitions.is_withdrawable(ctx, gang) and any(
        shared_claims.pending_holder(pod, ctx.cache) for pod in gang.pods
    ):
        # Another gang must first get a shared claim allocated, and this gang could block the capacity for that.
        yield from transitions.withdraw(ctx, gang, now)
    if not ctx.machine.is_tracking_gang(gang.key) and not gang.workload.evicted:
        yield from adoptions.adopt(ctx, gang, now)
    if not gang.hidden and not adoptions.is_in_conflict(ctx, gang.key, now):
        yield from wait_for_rest(ctx, gang, now)


def step_invalid(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Reject an invalid gang. Its running pods continue, and new pods that can be planned still join them."""
    if not (ctx.machine.is_tracking_gang(gang.key) or gang.workload.evicted) and any(pod.ungated for pod in gang.pods):
        yield from adoptions.adopt(ctx, gang, now)
    yield from missing_pods.expire_unusable(ctx, gang, now)
    yield from reject(ctx, gang, gang.workload.problem, now)
    if gang.plan is not None:
        yield from running_gangs.grow_plannable(ctx, gang, now)


def wait_for_rest(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Report why a gang is incomplete, and free its reserved devices or dequeue it if that lasts too long."""
    since = gang.enter(gang_phases.Incomplete).start_incomplete(now)
    if gang.plan is not None:
        if not gang.workload.missing and now >= since + patience.REPORT_S:
            yield from running_gangs.grow_plannable(ctx, gang, now)
        yield from missing_pods.reserve_for_replacements(ctx, gang, since, now)
        if gang.workload.unbindable and gang.plan and gang.planned <= set(gang.uids):
            # Claims may be allocated already, and the binding timeout applies only to ungated pods.
            yield from running_gangs.resume_write(ctx, gang, now)
        return
    if any(shared_claims.given_up(pod, ctx.cache) for pod in gang.pods):
        yield WakeAt(gang, now + patience.REPORT_S)  # its node may become schedulable again, which wakes no gang
    for key in holders_of_volumes(ctx).leaving(gang, now):
        by = effects.Claimant(gang.key, ctx.view.tenant(gang.workload))
        yield Decide(
            events.EvictionRequested(key, effects.Eviction.PREEMPTED, by=by),
            Cause.from_facts("VolumeNeeded", gang=gang.key),
        )
    if transitions.is_withdrawable(ctx, gang):
        yield from _leave_queue_if_idle(ctx, gang, since, now)
    yield from _report_in_time(ctx, gang, since, now)


def reject(ctx: Context, gang: TrackedGang, problem: str, now: float) -> Step[None]:
    """Dequeue and report a gang whose spec is inconsistent or refers to an object that does not exist."""
    # Wait until the claims have names, so that the problem is reported only once.
    nameless = any(True for _ in ctx.view.unmade_claims(gang.workload))
    if nameless or ctx.view.may_come(gang.workload, ctx.compiled):
        deadline = gang.enter(gang_phases.Invalid).start(now) + patience.BEHIND_S
        if now < deadline:
            yield WakeAt(gang, deadline)
            return
    if gang.key not in ctx.machine.placed_gangs:
        if ctx.machine.is_tracking_gang(gang.key):
            yield Decide(events.GangCancelled(gang.key))
        gang.rejected(invalid=True)
    # Otherwise kube-scheduler may allocate what Muster can't plan.
    if gang.reserver or not ctx.view.left_alone(gang.workload):
        yield Report(gang, Topic.CLASS_UNPUBLISHED if gang.workload.unpublished else Topic.INVALID, detail=problem)


def holders_of_volumes(ctx: Context) -> volume_holders.VolumeHolders:
    """Return a helper that finds the gangs which use ReadWriteOncePod volumes."""
    return volume_holders.VolumeHolders(
        ctx.view, ctx.compiled, ctx.registry, ctx.machine, ctx.cache.plans.holders, ctx.priorities
    )


def _leave_queue_if_idle(ctx: Context, gang: TrackedGang, since: float, now: float) -> Step[None]:
    """Take a gang out of the queue that would get devices and leave them idle."""
    if ctx.overdue.any_of(gang.pods) or (yield from _has_lacked_too_long(ctx, gang, since, now)):
        gang_ends.keep_place(ctx, gang, now)
    elif gang.workload.unbindable:
        ctx.places.keep(gang.key, now, now + patience.NODE_S)
    else:
        return
    gang.waits()
    yield from transitions.cancel(ctx, gang)


def _has_lacked_too_long(ctx: Context, gang: TrackedGang, since: float, now: float) -> Step[bool]:
    """Return whether a queued gang's wait for a missing pod or claim has timed out. If not, schedule the timeout."""
    workload = gang.workload
    waits_for_group = workload.share is not None and workload.gang is not None and not workload.missing
    if waits_for_group or any(pod.deleting and not pod.is_finished_or_abandoned for pod in gang.pods):
        return False
    kept_s = ctx.patience.missing_s or math.inf
    until = max(since, _newest_created_at(ctx, gang, now, since))
    until += kept_s if gang.bare else max(kept_s, patience.OWNER_S)
    if now + patience.LOOK_S < until:
        yield WakeAt(gang, until)
        return False
    return True


def _report_in_time(ctx: Context, gang: TrackedGang, since: float, now: float) -> Step[None]:
    """Report why an unplanned gang is incomplete: quickly if it was complete before, otherwise after `incomplete_s`."""
    gang.lacks = ctx.machine.is_tracking_gang(gang.key) and gang.complete_at is not None
    if ctx.is_answered(gang):
        return
    soon = gang.lacks or gang.has_old_pods or gang.workload.unbindable or ctx.overdue.any_of(gang.pods)
    report_at = since + (patience.BEHIND_S if soon else ctx.patience.incomplete_s)
    if not gang.workload.missing and all(names.GATE in pod.gates and not pod.deleting for pod in gang.pods):
        report_at = min(report_at, max(since, _newest_created_at(ctx, gang, now, math.inf)) + patience.REPORT_S)
    # A status written by a previous leader may list reservations that no longer exist.
    if now >= report_at or ctx.places.is_inherited(gang.key) or (gang.left and gang.status.recorded):
        yield from _report(ctx, gang, now)
        return
    if not soon:
        yield Report(gang, Topic.FORMING)
    yield WakeAt(gang, report_at)


def _report(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    if not gang.reserver and gang_ends.is_stopped(ctx, gang.workload):
        yield missing_pods.end_report(ctx, gang)
    elif stop := ctx.stopped.get(gang.key, gang.workload.owner.uid):
        yield Report(gang, Topic.STOPPED, cause=stopped_jobs.cause(ctx, gang.workload, stop))
    elif used_quotas.shortage(ctx.view, gang.workload).cause:
        yield WakeAt(gang, now + patience.REPORT_S)  # a ResourceQuota changes with each pod, and so wakes no gang
        yield Report(gang, Topic.INCOMPLETE)
    elif queued_groups.is_gated_by_kueue(gang.workload) and not ctx.overdue.any_of(gang.pods):
        queued_groups.subscribe(ctx, gang)
        yield Report(gang, Topic.HELD_BY_KUEUE)
    else:
        yield Report(gang, Topic.INCOMPLETE)


def _newest_created_at(ctx: Context, gang: TrackedGang, now: float, unknown: float) -> float:
    """Return when the newest pod of a gang was created, by the loop's clock."""
    created = pods.newest_created(gang.pods)
    return now + min(0.0, ctx.seconds_until(created)) if created else unknown
