"""The steps of the Terminating and Vanished phases. A gang ends unless its owner is about to recreate all its pods."""

from scheduler.controller.lifecycle import gang_phases, patience, transitions
from scheduler.controller.lifecycle.actions import CountForeignUsage, Decide, Do, Postpone, Step, Task, WakeAt
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.phases import awaited_pods, missing_pods
from scheduler.controller.lifecycle.reports import Report, Topic
from scheduler.controller.lifecycle.services import ordered_scale_downs, vacancies
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views import restarts
from scheduler.core.gang import events
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.reservations import missing_pod_nodes
from scheduler.core.model.causes import Cause
from scheduler.core.snapshot import node_masks
from scheduler.inputs.workloads import gang_specs, identities, interfaces, operators, replacements, well_known
from scheduler.inputs.workloads.observed_gangs import ObservedGang


def step_terminating(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Report after a delay that a gang's pods are still terminating, unless its status shows a newer Kueue admission check."""
    report_at = gang.enter(gang_phases.Terminating).start_incomplete(now) + patience.REPORT_S
    # A standalone pod that terminates on time is not worth reporting.
    is_news = gang.workload.identity.kind != "Pod" or ctx.overdue.any_of(gang.pods)
    if now < report_at:
        yield WakeAt(gang, report_at)
    elif is_news and not gang.reserver and gang.key not in ctx.declines:
        yield missing_pods.end_report(ctx, gang)


def step_vanished(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Stop tracking a gang that has no live pods, unless its pods are about to be created or recreated."""
    phase = gang.enter(gang_phases.Vanished)
    if gang.reserver and gang.plan is None:
        return
    is_vacant = not _leaders_wait(ctx, gang) and vacancies.reserve_gang(ctx, gang, now)
    bare = gang.bare if gang.pods else gang.last_pod is not None and not gang.last_pod.owner.uid
    if gang.evicted_at is not None and gang.plan is None and not gang.renamed and not bare:
        if (yield from _wait_after_eviction(ctx, gang, gang.evicted_at, phase.start(now), now)):
            return
        keep_place(ctx, gang, now)
    elif is_vacant or (gang.plan is not None and _comes_back(ctx, gang, phase.start(now), now)):
        yield Postpone(gang, now + patience.LOOK_S)  # poll, because the owner may be deleted meanwhile
        yield from awaited_pods.request(ctx, gang)
        if gang.placement is not None and now >= phase.start(now) + patience.REPORT_S:
            gang.lacks = True
            yield Report(gang, Topic.VANISHED, seconds=max(_kept_s(ctx, gang), patience.REMAKE_S * is_vacant))
        return
    yield from end(ctx, gang, now)


def end(ctx: Context, gang: TrackedGang, now: float, keep_record: bool = False) -> Step[None]:
    """Stop tracking a gang, free its capacity, and delete its GangPlacement unless `keep_record` is set.

    Claims that are still allocated count as foreign usage until they are deallocated.
    """
    event = events.GangFinished if _has_run_to_its_end(ctx, gang) else events.GangCancelled
    yield from ordered_scale_downs.announce(ctx, gang)
    ctx.registry.forget(gang)
    vacancies.release(ctx, gang.key)
    yield Do(Task.STOP_TRACKING, gang)
    if not keep_record:
        yield Do(Task.ABANDON_PLAN, gang)
    yield from transitions.drop_plan(ctx, gang)
    yield CountForeignUsage()
    ctx.capacity_appeared = True
    yield Decide(event(gang.key))
    if not keep_record or gang.key not in ctx.declines:
        gang.set_message("")  # cancel any deferred Event
    if not keep_record:
        yield Do(Task.DELETE_RECORD, gang)


def is_terminating(ctx: Context, workload: ObservedGang, displaced: bool = False) -> bool:
    """Return whether all pods of a gang that ran are being deleted, and no replacements are expected.

    Other gangs then wait for its devices instead of preempting. If it is unknown whether replacements will come, the
    gang keeps its placement for a restart, unless it is `displaced` (has lost its devices) or its pods are stuck
    terminating. For stuck pods, a new leader can't determine whether the gang was displaced, and the tenant's quota
    usage depends on that.
    """
    match replacements.of_terminating(workload, ctx.objects):
        case None:
            return False
        case interfaces.Replacement.NONE:
            return True
        case interfaces.Replacement.UNKNOWN if displaced or missing_pods.hangs(ctx, workload):
            return True
    return missing_pods.has_lost_quota(ctx, workload)


def is_stopped(ctx: Context, workload: ObservedGang) -> bool:
    """Return whether all bound pods are being deleted and their owner has stopped, so that no new pods will come."""
    ran = [member.pod for member in workload.members if member.pod.node and not member.pod.is_finished_or_abandoned]
    is_terminating = bool(ran) and all(pod.deleting for pod in ran)
    return is_terminating and bool(
        operators.of(workload.identity).describe_why_owner_stopped(workload.identity, ctx.objects)
    )


def keep_place(ctx: Context, gang: TrackedGang, now: float) -> None:
    """Save the gang's queue position for `patience.OWNER_S` if its owner is still expected to create pods."""
    if replacements.is_wanted(gang.workload.identity, ctx.objects):
        ctx.places.keep(gang.key, now, now + patience.OWNER_S)


def report_reserved(ctx: Context, gang: TrackedGang, obstacle: Cause, now: float) -> Step[None]:
    """Report, after a delay, the obstacle that keeps a gang's reserved devices from being allocated to its pods."""
    report_at = ctx.machine.placed_gangs[gang.key].since + patience.REPORT_S
    yield Report(gang, Topic.RESERVED, cause=obstacle) if now >= report_at else WakeAt(gang, report_at)


def _wait_after_eviction(ctx: Context, gang: TrackedGang, evicted_at: float, since: float, now: float) -> Step[bool]:
    """Return whether to keep waiting for an evicted gang's replacement pods, and if so schedule the next check."""
    until, left = evicted_at + ctx.patience.respawn_s, ctx.all_stages(gang)
    is_in_progress = bool(left) or (gang.placement is not None and not gang.restarts)
    if now >= until or not (is_in_progress or _comes_back(ctx, gang, since, now)):
        return False
    if missing_pods.is_unwanted(ctx, gang.workload.identity) or _leaders_wait(ctx, gang):
        return False
    # It may get devices during a long back-off, and its status must then say why they are idle.
    yield Postpone(
        gang, until if is_in_progress else min(until, since + _recreation_s(ctx, gang), now + patience.REMAKE_S)
    )
    if gang.placement is not None and all(pod.finished for pod in left):
        yield from report_reserved(ctx, gang, Cause("PodsNotRecreated"), now)
    return True


def _comes_back(ctx: Context, gang: TrackedGang, since: float, now: float) -> bool:
    """Return whether a gang that has had no pods since `since` is still expected to get replacements shortly."""
    there = list(filter(None, map(ctx.cache.pod_of, gang.ranked)))
    if there and all(map(gang_specs.has_succeeded, there)):
        return False
    return now < since + _kept_s(ctx, gang) and not missing_pods.has_lost_quota(ctx, gang.workload, gang.last_pod)


def _kept_s(ctx: Context, gang: TrackedGang) -> float:
    """Return how many seconds to wait for replacements after all pods of a gang are gone, or 0 if none will come."""
    identity, owned = gang.workload.identity, gang.placement is not None and gang.placement.gang.movable
    controllers = interfaces.PodControllers(gang.owners, owned, gang.renamed)
    match operators.of(identity).predict_pod_recreation(identity, controllers, ctx.objects):
        case interfaces.Replacement.AT_ONCE:
            return patience.BEHIND_S
        case interfaces.Replacement.SOON:
            return _kept_for_followers_s(ctx, gang)
        case interfaces.Replacement.UNKNOWN if owned:
            return restarts.kept_s(ctx.view, gang)
        case _:
            return 0.0


def _recreation_s(ctx: Context, gang: TrackedGang) -> float:
    """Return how long an owner gets to recreate all pods of a gang. A Job's back-off doubles with each disrupted pod."""
    is_disrupted = gang.evicted_at is not None or (gang.last_pod is not None and gang.last_pod.disrupted)
    if not (is_disrupted and replacements.backs_off(gang.workload)):
        return patience.REMAKE_S
    back_off_s = patience.JOB_BACK_OFF_S * 2.0 ** (min(len(gang.ranked) or gang.workload.needed, 10) - 1)
    return max(patience.REMAKE_S, min(back_off_s + patience.BEHIND_S, ctx.patience.respawn_s))


def _kept_for_followers_s(ctx: Context, gang: TrackedGang) -> float:
    """Return how many seconds a gang of workers, which are created after their leader pod, keeps devices without pods.

    Replacement leader pods rely on these devices, and the followers are recreated only once the leaders run.
    """
    machine, fleet = ctx.machine, ctx.compiled.topology
    leaders = next((machine.placed_gangs[key] for key in _parents(gang) if key in machine.placed_gangs), None)
    if leaders is None or gang.placement is None:
        return 0.0 if _leaders_wait(ctx, gang) else _recreation_s(ctx, gang)
    for (_, role, _), leader in zip(leaders.gang.pods_in_rank_order(), leaders.placement.grants, strict=False):
        if role.followers is None:
            continue
        level = role.followers.level
        if (domain := node_masks.domain_or_label_value_of_node(fleet, level, leader.node)) is None:
            elsewhere = machine.reservations.with_purpose(Purpose.FOLLOWERS).get(leaders.gang.name)
            return 0.0 if elsewhere is not None and elsewhere.nodes else missing_pod_nodes.LEADER_S
        if domain == node_masks.domain_or_label_value_of_node(fleet, level, gang.placement.grants[0].node):
            return missing_pod_nodes.LEADER_S
    return patience.REMAKE_S


def _leaders_wait(ctx: Context, gang: TrackedGang) -> bool:
    """Return whether the leader pods after which this gang's pods are created are queued.

    They need capacity for this gang too.
    """
    waiting = ctx.machine.queue.waiting
    return any(role.followers for key in _parents(gang) if key in waiting for role in waiting[key].gang.roles)


def _parents(gang: TrackedGang) -> tuple[str, ...]:
    asked = gang.placement.gang if gang.placement else gang.workload.gang
    return asked.parents if asked else identities.parents(gang.workload.identity)


def _has_run_to_its_end(ctx: Context, gang: TrackedGang) -> bool:
    """Return whether the run time of a terminating gang is learned.

    It is not if the pods continue in another gang, belong to a service (similar ones may run forever), never started,
    or were suspended. Failed and deleted pods count, as they do in every trace: the queue needs to know for how long
    such gangs hold their devices.
    """
    there = list(filter(None, map(ctx.cache.pod_of, gang.ranked)))
    if gang.plan is None or any(not (pod.finished or pod.deleting) for pod in there):
        return False
    if any(pod.owner.kind in well_known.SERVICES for pod in gang.pods):
        return False
    return not operators.of(gang.workload.identity).is_owner_suspended(gang.workload.identity, ctx.objects)
