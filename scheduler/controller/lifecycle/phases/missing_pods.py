"""Reserves the devices of a deleted pod for its replacement, for a bounded time; then the gang runs on without them.

From then on pods that exist do not wait for missing ones: an autoscaler may have made the gang smaller for good.
"""

from dataclasses import dataclass, replace

from scheduler.controller.lifecycle import patience, tracked_gangs, transitions
from scheduler.controller.lifecycle.actions import GiveUp, Requeue, Step, WakeAt
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.phases import awaited_pods
from scheduler.controller.lifecycle.reports import Report, Topic
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views import running_parts
from scheduler.controller.lifecycle.views.binding import scheduler_signs, unbound_pods
from scheduler.controller.lifecycle.views.capacity import partial_growths, used_quotas
from scheduler.controller.lifecycle.views.eviction import retry_limits
from scheduler.controller.lifecycle.views.planning import plan_members
from scheduler.inputs.objects import kueue, pods
from scheduler.inputs.workloads import gang_specs, operators, recognition, replacements, well_known
from scheduler.inputs.workloads.groups import batch_pod_groups
from scheduler.inputs.workloads.observed_gangs import Identity, ObservedGang


@dataclass(frozen=True, slots=True)
class _Gap:
    """The missing pods of a gang that has a plan, and how long their devices stay reserved.

    Attributes
    ----------
    lost : list of str
        Names of the planned pods that no longer exist.
    reserves : bool
        Whether the gang holds devices that no pod uses.
    has_new : bool
        Whether the gang has pods that are not in its plan.
    reserved_s, until : float
        The length of the reservation (0 for unlimited), and its end.
    blocked : bool
        Whether replacements could not run, so that nothing is reserved for them.
    unwanted : bool
        Whether the owner has stopped creating pods.
    """

    lost: list[str]
    reserves: bool
    has_new: bool
    reserved_s: float
    until: float
    blocked: bool
    unwanted: bool
    expired: bool


def reserve_for_replacements(ctx: Context, gang: TrackedGang, since: float, now: float) -> Step[None]:
    """Keep the devices of pods missing since `since` reserved, report those pods, and free the devices on timeout."""
    if gang.plan is None or not gang.settled:
        return
    if (yield from _release_succeeded(ctx, gang, since, now)) or (yield from _give_up_unbound(ctx, gang, since, now)):
        return
    yield from (awaited_pods.withdraw if _gap(ctx, gang, since, now).expired else awaited_pods.request)(ctx, gang)
    if ctx.placed_gang(gang) is None:
        return
    gap = _gap(ctx, gang, since, now)
    if now < since + patience.TERMINATION_WAIT_S:
        yield WakeAt(gang, since + patience.TERMINATION_WAIT_S)
    joining = None
    if gap.has_new and not gap.blocked:
        if joining := _joining(ctx, gang, gap.expired):
            ctx.registry.set_short(gang, True)  # retry when capacity is freed; the decision machine reports the wait
        if (yield from transitions.hold_only(ctx, gang, joining or _with_substitutes(ctx, gang, len(gap.lost)), now)):
            return
    if gap.reserves and gap.expired:
        planned = _planned_part(gang)
        part = running_parts.remaining(ctx.view, planned, ctx.compiled)
        bound = any(member.pod.node and not member.pod.is_finished_or_abandoned for member in planned.members)
        if not (bound or (part and unbound_pods.ungated(gang))):  # the claims of ungated pods stay allocated
            yield from give_back(ctx, gang)
            return
        if (yield from transitions.hold_only(ctx, gang, part, now)):
            gap = replace(gap, lost=[])
    if joining is None:
        yield from _report(ctx, gang, gap, since, now)


def _gap(ctx: Context, gang: TrackedGang, since: float, now: float) -> _Gap:
    workload, planned, lost = gang.workload, gang.planned, lost_pods(gang)
    reserves = bool(lost) or not set(gang.uids).issuperset(gang.ranked)  # substitutes for a lost node are in no plan
    has_new = any(not pod.is_finished_or_abandoned and pod.uid not in planned for pod in gang.pods)
    reserved_s = _reserved_s(ctx, gang)
    until = since + reserved_s
    if has_new and reserved_s and not workload.missing and not _any_left(ctx, gang):  # the owner's back-off is over
        reserved_s, until = patience.REMAKE_S, gang.recovery.start_unplaced(now) + patience.REMAKE_S
    blocked = workload.unbindable or _has_job_ended(ctx, workload) or has_lost_quota(ctx, workload)
    unwanted = now >= since + patience.TERMINATION_WAIT_S and is_unwanted(ctx, workload.identity)
    unwanted = unwanted and gang.key not in ctx.services.vacancies  # another replica takes all its devices
    expired = blocked or unwanted or (reserved_s > 0 and (now >= until or hangs(ctx, workload)))
    return _Gap(lost, reserves, has_new, reserved_s, until, blocked, unwanted, expired)


def _report(ctx: Context, gang: TrackedGang, gap: _Gap, since: float, now: float) -> Step[None]:
    if (gap.reserves or gap.has_new or gang.key in ctx.registry.short) and gap.reserved_s and not gap.expired:
        yield WakeAt(gang, gap.until)
    if now < since + patience.REPORT_S:
        yield WakeAt(gang, since + patience.REPORT_S)
        return
    gang.lacks = True
    if gap.unwanted:
        yield end_report(ctx, gang)
    elif _has_job_ended(ctx, gang.workload):
        yield Report(gang, Topic.JOB_ENDED)
    else:
        if not gang.status.growth and used_quotas.shortage(ctx.view, gang.workload).cause:
            yield WakeAt(gang, now + patience.REPORT_S)
        yield Report(gang, Topic.PODS_MISSING, names=gap.lost, seconds=gap.reserved_s)


def end_report(ctx: Context, gang: TrackedGang) -> Report:
    """Return the report for a gang whose owner has finished, is suspended or is gone. It is a warning if pods linger."""
    stays = any(pod.node and not (pod.is_finished_or_abandoned or pod.deleting) for pod in gang.pods)
    return Report(gang, Topic.LINGERING if stays or ctx.overdue.any_of(gang.pods) else Topic.TERMINATING)


def _release_succeeded(ctx: Context, gang: TrackedGang, since: float, now: float) -> Step[bool]:
    """Free the devices of succeeded pods whose PodGroup is deleted or lacks live pods. Return whether any were freed.

    Such a gang can't be planned, so nothing else would shrink it. A Job first gets a moment to create its next pods.
    """
    identity = gang.workload.identity
    if not operators.of(identity).minimum_field:
        return False
    exists = operators.of(identity).find_owner_object(identity, ctx.objects) is not None
    lacks_living = operators.of(identity).is_native_group and gang.workload.missing > 0
    if exists and not lacks_living:
        return False
    if not exists and gang.workload.gang is not None:
        return False
    ended = [pod for pod in map(ctx.cache.pod_of, gang.planned) if pod is None or pod.is_finished_or_abandoned]
    if not ended or not all(pod is not None and gang_specs.has_succeeded(pod) for pod in ended):
        return False
    if exists and now < since + patience.BEHIND_S:
        yield WakeAt(gang, since + patience.BEHIND_S)
        return False
    if exists and len(ended) == len(gang.planned_pods):
        yield from give_back(ctx, gang)
        return True
    yield WakeAt(gang, now + patience.BEHIND_S)  # to report what the rest waits for
    return (
        yield from transitions.hold_only(
            ctx, gang, running_parts.remaining(ctx.view, _planned_part(gang), ctx.compiled), now
        )
    )


def _give_up_unbound(ctx: Context, gang: TrackedGang, since: float, now: float) -> Step[bool]:
    """Evict ungated pods that missed the binding timeout, if no pod of the gang runs. Return whether any were evicted.

    Their claims stay allocated while they exist, so there is no other way to free the devices.
    """
    waiting = unbound_pods.ungated(gang)
    if not waiting or any(pod.node and not pod.is_finished_or_abandoned for pod in gang.pods):
        return False
    if not unbound_pods.missing_quorum(ctx, gang, waiting) and not all(map(scheduler_signs.is_refused, waiting)):
        return False  # their scheduler may be down
    if retry_limits.against_replacement(ctx, waiting):
        return False
    ungated_at = since if gang.binding is None else gang.binding.ungated_at
    deadline = max(since, ungated_at) + max(ctx.patience.bind_s, _reserved_s(ctx, gang))
    if now < deadline:
        yield WakeAt(gang, deadline)
        return False
    yield GiveUp(Report(gang, Topic.QUORUM_TIMEOUT, waiting, seconds=now - ungated_at), only=waiting)
    return True


def expire_unusable(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Free the reserved devices of lost pods once the replacements have been unable to use them for too long.

    For example, the node is unschedulable or the gang's spec is invalid.
    """
    staying = {pod.uid for pod in gang.pods if not (pod.is_finished_or_abandoned or pod.deleting)}
    is_whole = gang.planned <= staying and not (gang.plan and tracked_gangs.NO_POD in gang.ranked)
    if not gang.settled or is_whole or not (reserved_s := unusable_s(ctx, gang)):
        return
    # Without these devices the gang would not count as one that has lost pods, and would not move after its grace period.
    until = max(gang.recovery.start_unplaced(now) + reserved_s, gang.recovery.grace_until + patience.BEHIND_S)
    if now < until:
        yield WakeAt(gang, until)
    elif (part := running_parts.remaining(ctx.view, _planned_part(gang), ctx.compiled)) is None:
        ctx.places.keep(gang.key, now, now + patience.OWNER_S)
        yield from give_back(ctx, gang)
    else:
        yield from transitions.hold_only(ctx, gang, part, now)


def unusable_s(ctx: Context, gang: TrackedGang) -> float:
    """Return how many seconds lost pods' devices stay reserved while replacements can't use them, or 0 for no timeout."""
    return _reserved_s(ctx, gang) if _any_left(ctx, gang) else patience.REMAKE_S


def reserve_for_group(ctx: Context, gang: TrackedGang, now: float) -> Step[bool]:
    """Return whether a PodGroup below its minimum still reserves the devices of lost pods, and report that after a delay.

    The gang of a PodGroup consists of the existing pods, so no pod ever counts as missing. Without this reservation, a
    replacement pod could find its capacity taken.
    """
    lost = [] if gang.state is tracked_gangs.State.WRITING else lost_pods(gang)
    if not lost or not any(pod.ungated and not pod.deleting for pod in gang.pods):
        return False
    if count_new(gang) >= len(lost) or not count_lacking(ctx, gang):  # each has its replacement, or none is needed
        return False
    reserved_s = min(patience.OWNER_S, ctx.patience.missing_s or patience.OWNER_S)
    since = gang.recovery.start_unplaced(now)
    if now >= since + reserved_s:
        return False
    if now >= since + patience.REPORT_S:
        gang.lacks = True
        ctx.registry.set_short(gang, True)
        yield Report(gang, Topic.GROUP_PODS_LOST, names=lost, seconds=reserved_s)
    yield WakeAt(gang, since + (patience.REPORT_S if now < since + patience.REPORT_S else reserved_s))
    return True


def report_below_minimum(ctx: Context, gang: TrackedGang) -> Step[None]:
    """Report that a PodGroup runs below its minimum, if it does."""
    if is_below_minimum(ctx, gang):
        gang.lacks = True
        yield Report(gang, Topic.BELOW_MINIMUM)


def is_below_minimum(ctx: Context, gang: TrackedGang) -> bool:
    """Return whether a PodGroup runs with fewer pods than its minimum and has no devices reserved for replacements."""
    identity = gang.workload.identity
    if not operators.of(identity).has_single_group_minimum or gang.plan is None or set(gang.uids) != set(gang.ranked):
        return False
    if not all(pod.node for pod in gang.pods) or all(pod.deleting for pod in gang.pods):
        return False
    everyone = ctx.members(identity.key)
    if operators.of(identity).count_pods_short_of_minimum(identity, everyone, ctx.objects):
        return True
    return any(pod.phase == "Failed" for pod in everyone) and is_pod_group_missing(gang, everyone, ctx.objects)


def lost_pods(gang: TrackedGang) -> list[str]:
    """Return the names of the planned pods that are no longer members of the gang."""
    there = set(gang.uids)
    return [pod.name for pod in gang.planned_pods if pod.uid not in there]


def count_new(gang: TrackedGang) -> int:
    """Return how many pods of a gang wait, and are in no plan."""
    planned = gang.planned
    return sum(
        pod.uid not in planned and not (pod.node or pod.is_finished_or_abandoned or pod.deleting) for pod in gang.pods
    )


def count_lacking(ctx: Context, gang: TrackedGang) -> int:
    """Return how many pods a PodGroup lacks for its minimum."""
    everyone = ctx.members(gang.key)
    lacking = operators.of(gang.workload.identity).count_pods_short_of_minimum(
        gang.workload.identity, everyone, ctx.objects
    )
    return lacking or lost_without_group(gang, everyone, ctx.objects)


def lost_without_group(gang: TrackedGang, everyone: list[pods.Pod], objects: gang_specs.Objects) -> int:
    """Count the lost, unreplaced pods of a gang whose PodGroup was deleted. Return 0 if the PodGroup exists.

    The minimum is unknown then, and an operator may recreate the PodGroup together with the replacements.
    """
    if gang.plan is None or not is_pod_group_missing(gang, everyone, objects):
        return 0
    accounted = {pod.uid for pod in everyone if not pod.is_finished_or_abandoned or gang_specs.has_succeeded(pod)}
    return max(0, len(gang.planned - accounted) - count_new(gang))


def is_pod_group_missing(gang: TrackedGang, everyone: list[pods.Pod], objects: gang_specs.Objects) -> bool:
    """Return whether pods of a gang name a PodGroup that does not exist."""
    groups = (batch_pod_groups.named_by(pod, objects) for pod in everyone)
    is_marked = operators.of(gang.workload.identity).of_batch_scheduler
    return is_marked and any(group is not None and group.item is None for group in groups)


def hangs(ctx: Context, workload: ObservedGang) -> bool:
    """Return whether all remaining pods are terminating and at least one is stuck. The owner may wait for it for days."""
    left = [member.pod for member in workload.members if not member.pod.is_finished_or_abandoned]
    return all(pod.deleting for pod in left) and ctx.overdue.any_of(left)


def is_unwanted(ctx: Context, identity: Identity) -> bool:
    """Return whether the gang's owner currently creates no pods, for example because it is a suspended Job."""
    return replacements.is_unwanted(identity, ctx.objects)


def has_lost_quota(ctx: Context, workload: ObservedGang, last_pod: pods.Pod | None = None) -> bool:
    """Return whether Kueue has revoked the pods' quota, so that replacements must wait for another admission.

    If no pod is left, `last_pod` identifies the Workload.
    """
    members = [member.pod for member in workload.members] or ([last_pod] if last_pod else [])
    groups = {
        pod.annotations.get(well_known.KUEUE_GROUP) or pod.labels.get(well_known.KUEUE_GROUP, "") for pod in members
    }
    named = groups | {pod.annotations.get(well_known.KUEUE_WORKLOAD, "") for pod in members}
    stored = ctx.stored(kueue.WORKLOADS)
    managed = any(pod.labels.get(f"{kueue.GROUP}/managed") == "true" for pod in members)
    deleted = any(name and (workload.identity.namespace, name) not in stored for name in groups)
    if managed and deleted and kueue.WORKLOADS in ctx.cache.store.served:
        return True
    asked = filter(None, (stored.get((workload.identity.namespace, name)) for name in named))
    # A job shows its own suspension. For a plain pod group, only the Workload shows that it is on hold.
    return any(each.without_quota if each.name in groups else "Evicted" in each.true for each in asked)


def _has_job_ended(ctx: Context, workload: ObservedGang) -> bool:
    """Return whether the pods' Kueue Workloads have all finished. A gang defined by annotations has no owner to check."""
    named = {member.pod.annotations.get(well_known.KUEUE_WORKLOAD, "") for member in workload.members}
    stored = [ctx.stored(kueue.WORKLOADS).get((workload.identity.namespace, name)) for name in named]
    return bool(stored) and all(each is not None and each.ended for each in stored)


def _joining(ctx: Context, gang: TrackedGang, expired: bool) -> ObservedGang | None:
    """Return the existing part of a gang if its new pods need not wait for the rest, otherwise None.

    They need not if the wait has `expired`, or if another controller gates the rest. For example, Kueue ungates only as
    many pods of a growing Job as the quota allows.
    """
    workload, planned = gang.workload, gang.planned
    if workload.role_is_short and workload.gang is None:  # they would start without their segments
        return None
    has_foreign_gate = not workload.missing and any(map(recognition.strange_gate, gang.pods))
    part = running_parts.present(ctx.view, workload, ctx.compiled) if expired or has_foreign_gate else None
    if part is None or gang.would_start_partly(part):
        return None
    return part if any(member.pod.uid not in planned for member in part.members) else None


def _with_substitutes(ctx: Context, gang: TrackedGang, lost: int) -> ObservedGang | None:
    """Return a Job's running pods plus pending pods that fit in place of `lost` ones, or None if below the minimum."""
    if not (lost and gang.placement and _has_substitutes(gang)):
        return None
    if (present := running_parts.present(ctx.view, gang.workload, ctx.compiled)) is None:
        return None
    had = set(gang.ranked)
    beyond = [member.pod.uid for member in present.members if member.pod.uid not in had][lost:]
    asked = running_parts.some(present, [member for member in present.members if member.pod.uid not in beyond])
    part = partial_growths.find(ctx.machine, gang, asked)
    return part if part and len(part.members) >= gang.placement.gang.min_pods_to_start else None


def _has_substitutes(gang: TrackedGang) -> bool:
    """Return whether a Job has unplaced pods that can replace its lost ones, which avoids the Job controller's back-off.

    The first indices of an Indexed Job can't be substituted, because the other pods may be their workers.
    """
    workload, planned = gang.workload, gang.planned_pods
    living = {pod.uid: pod for pod in gang.pods if not pod.is_finished_or_abandoned}
    if not operators.of(workload.identity).has_uniform_pods or len(planned) >= len(living) + workload.missing:
        return False
    if any(pod.deleting for pod in living.values()):
        return False
    if not any(well_known.COMPLETION_INDEX in {**pod.annotations, **pod.labels} for pod in living.values()):
        return True
    least = gang.placement.gang.min_pods_to_start if gang.placement else len(planned)
    return all(pod.rank >= least for pod in planned if pod.uid not in living)


def give_back(ctx: Context, gang: TrackedGang) -> Step[None]:
    """Drop the plan and free all devices of a gang with no running pods. It is queued again once it is complete."""
    yield from transitions.drop_plan(ctx, gang)
    yield from transitions.cancel(ctx, gang)
    if not gang.workload.complete and any(not pod.is_finished_or_abandoned for pod in gang.pods):
        yield Report(gang, Topic.PLAN_DROPPED)  # its GangPlacement still lists the devices
    yield Requeue(gang)


def _any_left(ctx: Context, gang: TrackedGang) -> bool:
    """Return whether any planned pod is still running or terminating. If not, nothing ties the gang to its nodes."""
    planned = plan_members.pods_of(ctx.cache, gang.workload.identity.namespace, gang.planned_pods)
    return any(not pod.finished for pod in planned)


def _reserved_s(ctx: Context, gang: TrackedGang) -> float:
    """Return how many seconds a lost pod's devices stay reserved. Jobs get longer, because they back off before replacing."""
    if gang.placement is None or not gang.placement.gang.movable:
        return ctx.patience.missing_s
    backs_off = replacements.backs_off(gang.workload)
    return patience.OWNER_S if backs_off else min(patience.OWNER_S, ctx.patience.missing_s or patience.OWNER_S)


def _planned_part(gang: TrackedGang) -> ObservedGang:
    """Return the gang restricted to the pods in its plan, with any validation problem cleared.

    The problem does not affect pods that already have devices. A stuck pod outside the plan counts as foreign usage.
    """
    planned = gang.planned.intersection(gang.ranked)
    members = tuple(member for member in gang.workload.members if member.pod.uid in planned)
    return replace(gang.workload, members=members, problem="")
