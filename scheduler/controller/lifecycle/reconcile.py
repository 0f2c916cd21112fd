"""Reconciles one gang: observes it, applies the holds, chooses its phase, and runs the step of that phase."""

from collections.abc import Callable
from dataclasses import replace

from scheduler.controller.lifecycle import (
    adoptions,
    detectors,
    gang_phases,
    holds,
    node_shortages,
    patience,
    transitions,
    withheld_gangs,
)
from scheduler.controller.lifecycle.actions import (
    AnnotateTerms,
    Decide,
    Do,
    Requeue,
    Step,
    Task,
    Ungate,
    Unplan,
    WakeAt,
)
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.holds import self_affinity
from scheduler.controller.lifecycle.phases import (
    gang_ends,
    incomplete_gangs,
    partial_starts,
    replica_starts,
    running_gangs,
    starting_gangs,
)
from scheduler.controller.lifecycle.services import vacancies
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views.capacity import used_quotas
from scheduler.controller.lifecycle.views.planning import pins, plan_members
from scheduler.core.gang import events
from scheduler.inputs.workloads import identities, replacements
from scheduler.inputs.workloads.groups import batch_pod_groups
from scheduler.inputs.workloads.observed_gangs import Identity, ObservedGang

STEPS_BY_PHASE: dict[type[gang_phases.Phase], Callable[[Context, TrackedGang, float], Step[None]]] = {
    gang_phases.Incomplete: incomplete_gangs.step_incomplete,
    gang_phases.Invalid: incomplete_gangs.step_invalid,
    gang_phases.New: starting_gangs.step_new,
    gang_phases.Queued: starting_gangs.step_queued,
    gang_phases.Reserved: starting_gangs.step_reserved,
    gang_phases.Writing: running_gangs.step_writing,
    gang_phases.Running: running_gangs.step_running,
    gang_phases.Terminating: gang_ends.step_terminating,
    gang_phases.Vanished: gang_ends.step_vanished,
}

DETECTORS = detectors.load()


def determine_gang_phase(ctx: Context, gang: TrackedGang, terminating: bool) -> type[gang_phases.Phase]:
    """Return the phase of the life cycle that a gang should be in now."""
    if not _has_live_pods(gang.workload):
        return gang_phases.Vanished
    if terminating and gang.plan is None:
        return gang_phases.Terminating
    if gang.workload.problem:
        return gang_phases.Invalid
    if not gang.workload.complete:
        return gang_phases.Incomplete
    if gang.key not in ctx.machine.placed_gangs:
        return gang_phases.Queued if ctx.machine.is_tracking_gang(gang.key) else gang_phases.New
    if not gang.settled:
        return gang_phases.Writing
    return gang_phases.Reserved if gang.plan is None else gang_phases.Running


def ungate_strays_and_drop_stale_plans(ctx: Context, identity: Identity) -> Step[None]:
    """Remove the scheduling gate from a workload's pods that need no device plan (strays), and drop stale plans.

    A standalone pod whose claim was deallocated loses its old placement.
    """
    yield from map(Ungate, ctx.view.strays(identity))
    for pod in ctx.members(identity.key) if identity.kind == "Pod" else ():
        if pod.ungated and pod.uid not in ctx.cache.plans.planned and pins.is_displaced(pod, ctx.cache):
            yield Unplan(pod)


def reconcile_all_stages(
    ctx: Context, identity: Identity, observed_stages: list[ObservedGang], now: float
) -> Step[None]:
    """Reconcile all stages of a gang, that is, the parts of its workload that are scheduled separately.

    A tracked stage that is missing from `observed_stages` counts as vanished, unless some stage can't be read right
    now.
    """
    if len(observed_stages) == 1 and observed_stages[0].gang is None and observed_stages[0].members:
        observed_stages = _split_pods_by_stage(ctx, observed_stages[0])
    tracked = ctx.registry.gangs
    for workload in observed_stages:
        step = reconcile_stage(ctx, workload, now)
        if ended := replica_starts.absorbed_by(ctx, workload):
            step = replica_starts.grow(ctx, workload, ended, step, now)
        yield from step
        if (gang := tracked.get(workload.identity.key)) is not None and not workload.evicted:
            yield from partial_starts.step(ctx, gang, now)
            if ctx.machine.backlog is None or gang.key not in ctx.machine.queue.waiting:  # Else its turn is to come.
                yield from node_shortages.update_conditions(ctx, gang, now)
            for detect in DETECTORS:
                yield from detect(ctx, gang, now)
    for workload in observed_stages:  # once all stages are up to date
        if (gang := tracked.get(workload.identity.key)) is not None and workload.complete and not workload.evicted:
            yield from self_affinity.restart_if_tied(ctx, gang, now)
    if any(workload.gang is None and workload.members for workload in observed_stages):
        return
    for gang in ctx.registry.ended_stages(identity, (workload.identity.key for workload in observed_stages)):
        ctx.refused.learn_rejected(gang, now)
        yield from gang_ends.step_vanished(ctx, gang, now)


def update_pod_group_annotations(ctx: Context, observed_stages: list[ObservedGang]) -> Step[None]:
    """Refresh the annotation that copies the PodGroup's settings onto each ungated pod."""
    members = (member.pod for stage in observed_stages for member in stage.members)
    for pod, terms in batch_pod_groups.outdated(members, ctx.objects):
        yield AnnotateTerms(pod, terms)


def reconcile_stage(ctx: Context, workload: ObservedGang, now: float) -> Step[None]:
    """Reconcile one separately scheduled part of a workload: track it, check its preconditions, and act on its phase."""
    new_owner = yield from _end_gang_if_superseded(ctx, workload, now)
    before = ctx.registry.gangs.get(workload.identity.key)
    terminating = gang_ends.is_terminating(ctx, workload, displaced=before is None or before.plan is None)
    is_vacant = before is not None and _reserve_or_release_for_replacement(ctx, before, workload, terminating, now)
    terminating = terminating and not is_vacant
    since = before.phase.incomplete_since if before and isinstance(before.phase, gang_phases.Degraded) else None
    if terminating and before is not None and _has_run_and_can_be_ended(before):
        yield from gang_ends.end(ctx, before, now, keep_record=True)
        before, new_owner = None, False
    if before is None and not _has_live_pods(workload):
        return
    if before is not None and before.awaits_pod_deletion(workload):
        return  # wait until its preempted pods are deleted, or it would request new devices for them
    if before is not None:
        ctx.refused.learn_rejected(before, now)
    workload = _with_quota_priority_and_exclusions(ctx, before, workload, now)
    yield from _end_previous_gangs_of_pods(ctx, workload, now)
    if not ctx.writes.abandoned.isdisjoint(member.pod.uid for member in workload.members):
        return  # it is reconciled again when these pods' claims are deallocated
    gang = yield from transitions.track(ctx, workload)
    yield from _update_tracked_gang(ctx, gang, workload, new_owner, now)
    yield from _sync_kueue_admission(ctx, workload)
    phase = gang.enter(determine_gang_phase(ctx, gang, terminating))
    if isinstance(phase, gang_phases.Terminating):
        phase.start_incomplete(since or now)  # a second wait would leave an outdated message in its status
    yield from STEPS_BY_PHASE[type(phase)](ctx, gang, now)
    if not (is_vacant or isinstance(phase, gang_phases.Vanished)) and _is_queued_but_evicted_for_good(ctx, gang):
        ctx.places.keep(gang.key, now, now + ctx.patience.respawn_s)  # a user may recreate its pods
        yield from transitions.withdraw(ctx, gang, now)


def _reserve_or_release_for_replacement(
    ctx: Context, gang: TrackedGang, workload: ObservedGang, terminating: bool, now: float
) -> bool:
    """Reserve the devices of a terminating gang for its service's replacement, and return whether they are reserved.

    If the gang has live pods and is not terminating, release any such reservation.
    """
    if terminating or replacements.is_evicted_for_good(workload, ctx.objects):
        return vacancies.reserve_gang(ctx, gang, now)
    if _has_live_pods(workload):
        vacancies.release(ctx, gang.key)
    return False


def _sync_kueue_admission(ctx: Context, workload: ObservedGang) -> Step[None]:
    """Update in the decision machine which ClusterQueue has admitted a gang, and with which policy."""
    if not workload.members:
        return
    key, admission = workload.identity.key, ctx.priorities.follow_admission(workload)
    entry = ctx.machine.placed_gangs[key] if key in ctx.machine.placed_gangs else ctx.machine.queue.waiting.get(key)
    if entry is not None and entry.gang.admitted_by != admission:
        yield Decide(events.AdmissionChanged(key, admission))


def _end_gang_if_superseded(ctx: Context, workload: ObservedGang, now: float) -> Step[bool]:
    """End the tracked gang of this name if a new workload has replaced it, or if its eviction was cancelled.

    The result does not say whether it was ended. It is True if its pods keep running under a recreated owner.
    """
    before = ctx.registry.gangs.get(workload.identity.key)
    if before is None:
        return False
    new_owner = before.has_recreated_owner(workload)
    if new_owner and not before.runs_in(workload):
        yield from gang_ends.end(ctx, before, now)  # the new workload must queue from scratch
        return False
    if not workload.evicted and before.spared:
        for pod in plan_members.evicted_with(ctx.cache, workload):
            ctx.victims.discard(pod.uid)
            ctx.cache.plans.remove_victim(pod.uid)
        yield from gang_ends.end(ctx, before, now, keep_record=True)
    return new_owner


def _with_quota_priority_and_exclusions(
    ctx: Context, tracked_gang: TrackedGang | None, workload: ObservedGang, now: float
) -> ObservedGang:
    """Return the gang reduced to its ResourceQuota, with its priority, and without nodes that have refused it."""
    if tracked_gang is None or (tracked_gang.plan is None and not tracked_gang.reserver):
        queued = tracked_gang is not None and tracked_gang.workload.is_part
        workload = used_quotas.allowed_part(ctx.view, workload, ctx.compiled, queued) or workload
    return self_affinity.prefer_capacity_for_peers(ctx, ctx.refused.apply(ctx.priorities.apply(workload), now))


def _end_previous_gangs_of_pods(ctx: Context, workload: ObservedGang, now: float) -> Step[None]:
    """End any other gang whose plan contains pods of this workload. Its remaining pods are then adopted again.

    Pods change gangs when a Job is deleted with its pods orphaned, or when a label changes.
    """
    first = identities.base(workload.identity)
    for key in {ctx.cache.plans.holders.get(member.pod.uid, "") for member in workload.members}:
        other = ctx.registry.gangs.get(key)
        if other is not None and identities.base(other.workload.identity) != first:
            yield from gang_ends.end(ctx, other, now)
            yield Requeue(other)


def _update_tracked_gang(
    ctx: Context, gang: TrackedGang, workload: ObservedGang, owner_was_recreated: bool, now: float
) -> Step[None]:
    """Store the newly observed workload in the tracked gang, and make the updates that are common to all phases.

    These run the checks that may delay the gang, adopt pods that are already bound, schedule rechecks, and
    resume an unfinished eviction.
    """
    ctx.places.discard_if_stale(workload, now)
    if workload.gang is not None:
        if not workload.gang.preempts and (delay_s := ctx.refused.delay_s(workload)):
            yield WakeAt(gang, now + delay_s + patience.BEHIND_S)
        yield WakeAt(gang, min(ctx.refused.opens_at(workload), ctx.refused.evicts_at(workload, now)))
    withheld_gangs.observe(ctx, gang, workload, now)
    workload = yield from holds.apply_holds(ctx, gang, workload, now)
    owner_was_recreated = owner_was_recreated or _pods_outlive_deleted_owner(gang, workload)
    gang.see(ctx.charged(workload))
    yield from withheld_gangs.withdraw(ctx, [gang], now)
    yield from adoptions.adopt_returned(ctx, gang, now)
    yield from adoptions.withdraw_if_bound(ctx, gang, now)
    gang.status.avoided, gang.status.retry_at = ctx.refused.restrictions(workload, now)
    if owner_was_recreated:
        yield Do(Task.RESTORE_RECORD, gang)
    if workload.complete and _has_live_pods(workload):
        yield Do(Task.MARK_COMPLETE, gang)
    if workload.evicted and not gang.spared:
        yield Do(Task.RESUME_EVICTION, gang)  # ours, or begun by an earlier leader
    yield from running_gangs.sync_terminating(ctx, gang, now)


def _split_pods_by_stage(ctx: Context, workload: ObservedGang) -> list[ObservedGang]:
    """Split a workload's pods by the separately scheduled part (stage) that each last belonged to.

    A suspended, finished or deleted owner no longer defines the stages, and no stage holds devices for another.
    """
    parts, left = [], workload.members
    for gang in ctx.registry.ended_stages(workload.identity, (workload.identity.key,)):
        known = {*gang.ranked, *gang.uids}
        own = tuple(member for member in left if member.pod.uid in known)
        left = tuple(member for member in left if member.pod.uid not in known)
        parts.append(replace(workload, identity=gang.workload.identity, members=own))
    return [replace(workload, members=left), *parts] if parts else [workload]


def _has_live_pods(workload: ObservedGang) -> bool:
    return any(not member.pod.is_finished_or_abandoned for member in workload.members)


def _has_run_and_can_be_ended(gang: TrackedGang) -> bool:
    """Return whether a gang has or had a plan, has no write in progress, and has no devices reserved for Kueue."""
    return (gang.plan is not None or gang.has_old_pods) and gang.settled and not gang.reserver


def _is_queued_but_evicted_for_good(ctx: Context, gang: TrackedGang) -> bool:
    """Return whether an evicted gang is queued although its pods will not be recreated, so that it would block devices."""
    return transitions.is_withdrawable(ctx, gang) and replacements.is_evicted_for_good(gang.workload, ctx.objects)


def _pods_outlive_deleted_owner(gang: TrackedGang, workload: ObservedGang) -> bool:
    """Return whether the gang's pods keep running after the deletion of the object that owned them and the GangPlacement."""
    return gang.workload.owner.kind not in ("", "Pod") and workload.owner.kind == "Pod" and gang.runs_in(workload)
