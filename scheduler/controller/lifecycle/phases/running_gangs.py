"""The steps of a complete gang with a plan, Writing and Running: replacements, growth, checkpoints."""

from dataclasses import replace

from scheduler.controller.lifecycle import cooldowns, patience, tracked_gangs, transitions, withheld_gangs
from scheduler.controller.lifecycle.actions import Decide, Do, Requeue, Step, Task, WakeAt
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.holds import stale_gangs
from scheduler.controller.lifecycle.phases import bindings, missing_pods, pending_followers
from scheduler.controller.lifecycle.reports import Report, Topic
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views import faulty_pods, running_parts
from scheduler.controller.lifecycle.views.capacity import partial_growths
from scheduler.controller.lifecycle.views.eviction import last_checkpoints, retry_limits
from scheduler.core.gang import events
from scheduler.core.model import gangs
from scheduler.inputs.cluster import informer_gaps
from scheduler.inputs.workloads import interfaces, replacements
from scheduler.inputs.workloads.groups import batch_pod_groups
from scheduler.inputs.workloads.observed_gangs import ObservedGang


def step_writing(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Only monitor a gang whose plan is being written. It is reconciled again when the write ends."""
    yield from monitor(ctx, gang, now)


def step_running(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Update a running gang's devices as its pods are replaced or added, and monitor their binding."""
    assert gang.workload.gang is not None
    yield from exchange(ctx, gang, gang.workload.gang, now)
    yield from monitor(ctx, gang, now)


def monitor(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Monitor the binding and size of a gang that has devices, and update its eviction cost in the decision machine."""
    yield from pending_followers.renew(ctx, gang, now)
    yield from bindings.watch(ctx, gang, now)
    status_is_taken = gang.key in ctx.registry.short or (gang.status.message and not gang.status.tracks_startup)
    if status_is_taken and (unhealthy := faulty_pods.report(ctx, gang, Topic.UNHEALTHY_WHILE_SHORT)):
        yield unhealthy
    yield from missing_pods.report_below_minimum(ctx, gang)
    yield from sync_eviction_cost(ctx, gang, now)


def exchange(ctx: Context, gang: TrackedGang, asked: gangs.Gang, now: float) -> Step[None]:
    """Find devices for the new pods of a gang, and give those of its former pods back."""
    placed = ctx.machine.placed_gangs[gang.key]
    if (yield from missing_pods.reserve_for_group(ctx, gang, now)):
        return
    if _may_stay_short(ctx, gang) or stale_gangs.yields_soon(ctx, gang, gang.workload):
        asked = replace(asked, preempts=False)
    if gang.withheld and (yield from _keep_size(ctx, gang, replace(gang.workload, gang=asked), now)):
        return
    uids, regained = gang.uids, gang.regained()
    if placed.gang != asked or not set(uids) <= set(gang.ranked) or gang.unwritten:
        ctx.registry.set_short(gang, True)
    elif regained or gang.key in ctx.registry.short:
        ctx.registry.set_short(gang, False)
        if not missing_pods.is_below_minimum(ctx, gang):
            yield Report(gang, Topic.BOUND)
    if not (yield from _regain_minimum(ctx, gang, asked, now)):
        yield from _ask_for_all(ctx, gang, asked, placed.decision, now)
        yield from resume_write(ctx, gang, now)


def _keep_size(ctx: Context, gang: TrackedGang, wanted: ObservedGang, now: float) -> Step[bool]:
    """Give a withheld gang devices only for its replacements. Return False if it has no other new pods."""
    part = withheld_gangs.allowed_part(ctx, gang, wanted)
    if part is wanted:
        return False
    ctx.registry.set_short(gang, part is not None)
    if part is None:
        ctx.places.keep(gang.key, now, now + patience.OWNER_S)
        yield from missing_pods.give_back(ctx, gang)
    elif (yield from transitions.hold_only(ctx, gang, part, now)):
        gang.refused(False, now)
        yield from resume_write(ctx, gang, now)
        if gang.settled:
            yield Report(gang, Topic.WITHHELD, cause=gang.withheld)
    elif gang.plan is not None:
        yield from missing_pods.expire_unusable(ctx, gang, now)
    return True


def _ask_for_all(ctx: Context, gang: TrackedGang, asked: gangs.Gang, decision: int, now: float) -> Step[None]:
    """Request devices for all pods of a running gang, or failing that for some. `decision` numbers its current placement."""
    uids, retry = gang.uids, gang.unwritten and not ctx.registry.postponed(gang, now)
    busy = gang.busy(uids, ctx.running(gang), retry)
    yield Decide(events.GangChanged(asked, gang.stays(uids, retry), busy, overdue=bool(busy) and retry))
    placed = ctx.placed_gang(gang)
    if placed is not None and placed.decision != decision:
        gang.ranked = uids if gang.plan is not None else gang.ranked  # without a plan, it was evicted to be moved
    elif (retry and (yield from _release_unwritten(ctx, gang, now))) or not set(uids) <= set(gang.ranked):
        yield from _grow_partly(ctx, gang, replace(gang.workload, gang=asked), now)
        yield from missing_pods.expire_unusable(ctx, gang, now)
    elif gang.unwritten:  # the replacements can no longer use the devices of the lost pods
        yield from missing_pods.expire_unusable(ctx, gang, now)


def resume_write(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Resume a plan write that failed halfway, once its back-off has expired."""
    begun = gang.state is tracked_gangs.State.WRITING and gang.settled
    if begun and gang.plan is not None and not ctx.registry.postponed(gang, now):
        yield Do(Task.RESUME_WRITE, gang)


def grow_plannable(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Let the new pods of a running gang start without those that can't be planned, now and when capacity is freed."""
    ctx.registry.set_short(gang, True)
    if (able := ctx.view.able(gang.workload.identity, ctx.compiled)) is not None:
        yield from _grow_partly(ctx, gang, ctx.refused.apply(ctx.priorities.apply(able), now), now)


def sync_eviction_cost(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Send the decision machine the gang's terminating state, disruption budgets and last checkpoint."""
    yield from sync_terminating(ctx, gang, now)
    yield Do(Task.SYNC_BUDGETS, gang)
    yield from sync_checkpoint(ctx, gang, now)


def sync_checkpoint(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Send the decision machine the age of the gang's newest checkpoint, which determines the work that an eviction loses."""
    placed = ctx.placed_gang(gang)
    if placed is None:  # its binding has just been given up
        return
    try:
        written_s = last_checkpoints.newest_s(last_checkpoints.annotations_of(ctx.view, gang.workload))
    except ValueError as problem:
        yield Report(gang, Topic.INVALID_CHECKPOINT, detail=str(problem))
        return
    age_s = max(0.0, ctx.wall_clock() - written_s)
    if now - age_s > placed.saved_at + last_checkpoints.NEWER_S:
        yield Decide(events.CheckpointWritten(gang.key, age_s))


def sync_terminating(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Update in the decision machine whether the gang's devices are about to be free, and whether it can be preempted.

    The devices are not about to be free if the gang's operator restarts it.
    """
    placed = ctx.placed_gang(gang)
    if placed is None:
        return
    is_terminating = replacements.of_terminating(gang.workload, ctx.objects) is interfaces.Replacement.UNKNOWN
    is_terminating = is_terminating and not ctx.overdue.any_of(gang.pods)
    if is_terminating != placed.is_terminating:
        yield Decide(events.GangEnding(gang.key, is_terminating))
    yield from sync_unevictable(ctx, gang, now)


def sync_unevictable(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Update in the decision machine whether the gang is exempt from preemption, and from moves.

    It is exempt from preemption during a protected period after its start, if its pods would get stuck terminating, or
    while its disruption budgets are unknown.
    """
    placed = ctx.placed_gang(gang)
    if placed is None:
        return
    if (left_s := cooldowns.ends_at(gang.workload) - ctx.wall_clock()) > 0:
        yield WakeAt(gang, now + left_s + patience.BEHIND_S)
    stuck = ctx.overdue.hangs(gang.workload) or informer_gaps.may_miss_disruption_budgets(
        ctx.cache.store, gang.workload.identity.namespace
    )
    exempt = stuck or left_s > 0, left_s > 0 and not stuck
    if exempt != (placed.hangs, placed.cooldown):
        yield Decide(events.GangHangs(gang.key, *exempt))
    # Without a controller, a single pod has no retries that could matter.
    if gang.plan is not None and (placed.gang.movable or gang.workload.needed > 1 or ctx.machine.config.defragment):
        lacks = retry_limits.against_move(ctx, gang) is not None
        if lacks != placed.lacks_retries:
            yield Decide(events.GangLacksRetries(gang.key, lacks))


def _may_stay_short(ctx: Context, gang: TrackedGang) -> bool:
    """Return whether all pods without devices are ownerless pods bound to removed nodes.

    Such pods can't move, so nothing is preempted for them until a user recreates them.
    """
    had = set(gang.ranked)
    new = [pod for pod in gang.pods if pod.uid not in had]
    return bool(new) and all(pod.node and not pod.owner.uid and ctx.cache.live.node(pod.node) is None for pod in new)


def _regain_minimum(ctx: Context, gang: TrackedGang, asked: gangs.Gang, now: float) -> Step[bool]:
    """Restore the minimum of a partially placed elastic gang before it requests all pods.

    Return whether that handled it.

    Given the full request, the decision machine would evict a gang below its minimum, only to restart it with part of
    its pods.
    """
    seen, had = gang.workload, len(gang.ranked)
    staying = set(gang.ranked).intersection(gang.uids)
    if gang.unwritten or not 0 < len(staying) < asked.min_pods_to_start <= had < asked.size:
        return False
    part = partial_growths.find(ctx.machine, gang, seen)
    if any(role.segment for role in asked.roles) and staying <= set(gang.uids[:had]):
        part = running_parts.some(seen, seen.members[:had])
    if part is None or len(part.members) == asked.size:
        return False
    if not (yield from transitions.hold_only(ctx, gang, part, now)) and gang.plan is not None:
        return False
    yield Requeue(gang)
    return True


def _grow_partly(ctx: Context, gang: TrackedGang, seen: ObservedGang, now: float) -> Step[None]:
    """Add as many new pods to a running gang as fit, preempting if none does. More can join after these are written."""
    if gang.awaits_pod_deletion(seen):
        return
    part = fitting = partial_growths.find(ctx.machine, gang, seen)
    if fitting is None:
        modest = batch_pod_groups.preempts_only_to_minimum((member.pod for member in seen.members[:1]), ctx.objects)
        part = partial_growths.contested(ctx.machine, gang, seen, now, modest)
    yield from transitions.hold_only(ctx, gang, part, now, evicts=fitting is None)


def _release_unwritten(ctx: Context, gang: TrackedGang, now: float) -> Step[bool]:
    """Give up devices that were granted for growth but could not be written, and return whether there were any.

    For example, a stuck pod still holds them. The new pods then request devices from scratch, and may preempt.
    """
    written = gang.planned
    running = [member for member in gang.workload.members if member.pod.uid in written]
    if not 0 < len(running) == len(written) < len(gang.ranked):
        return False
    yield from transitions.hold_only(ctx, gang, running_parts.some(gang.workload, running), now)
    ctx.registry.set_short(gang, True)
    return True
