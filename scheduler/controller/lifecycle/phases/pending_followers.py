"""Reserves nodes for follower pods that are created only after their leader runs, and reports the reservation."""

from scheduler.controller.lifecycle import patience
from scheduler.controller.lifecycle.actions import Decide, Step, WakeAt
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.reports import Report, Topic
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.core.gang import events
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.reservations import missing_pod_nodes
from scheduler.inputs.workloads import identities, operators

STARTING_S = 3600.0
"""For how long leaders that are not ready renew their reservation. Pods that never start must not block nodes."""


def reserve_again(ctx: Context, now: float) -> Step[None]:
    """After a failover, reserve nodes again for worker pods that are created only once their leader pod runs.

    Call this once all usage has been counted.
    """
    for gang in filter(_leads, list(ctx.registry.gangs.values())):
        # Later roles omit finished pods. Other followers may have finished unnoticed.
        has_roles = gang.placement is not None and gang.placement.gang.later_stage_roles
        if has_roles or not any(pod.phase == "Succeeded" for pod in ctx.all_stages(gang)):
            yield Decide(events.FollowersAwaited(gang.key, _is_starting(ctx, gang, now)))


def renew(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Renew the reservation for a gang's followers at half its timeout, while its pods pull images or load a model."""
    reserved = ctx.machine.reservations.with_purpose(Purpose.FOLLOWERS).get(gang.key)
    if reserved is None or not _is_starting(ctx, gang, now):
        return
    renew_at = reserved.until - missing_pod_nodes.LEADER_S / 2
    if now >= renew_at:
        yield Decide(events.FollowersAwaited(gang.key, starting=True))
        renew_at = now + missing_pod_nodes.LEADER_S / 2
    yield WakeAt(gang, renew_at)


def _is_starting(ctx: Context, gang: TrackedGang, now: float) -> bool:
    placed = ctx.placed_gang(gang)
    unready = (not (pod.ready or pod.is_finished_or_abandoned or pod.deleting) for pod in ctx.all_stages(gang))
    return placed is not None and placed.elapsed_run_time_s(now) < STARTING_S and any(unready)


def report(ctx: Context, gang: TrackedGang, now: float) -> Step[bool]:
    """Report the nodes reserved for the workers that a bound leader pod has yet to get, or that they never appeared.

    Return whether it reported.
    """
    placed, identity = ctx.placed_gang(gang), gang.workload.identity
    if placed is None or not _leads(gang) or any(pod.deleting for pod in gang.pods):
        return False
    later = [stage for stage in ctx.registry.stages(identities.base(identity).key) if stage is not gang]
    kept = ctx.machine.reservations.with_purpose(Purpose.FOLLOWERS).get(gang.key)
    if kept is not None and now < kept.until:
        report_at = placed.since + patience.REPORT_S
        yield WakeAt(gang, report_at if now < report_at else kept.until)
        if now < report_at or not kept.nodes:
            return False
        yield Report(gang, Topic.FOLLOWERS_RESERVED, seconds=kept.until - now)
        return True
    if (
        not operators.of(identity).expects_followers
        or later
        or placed.elapsed_run_time_s(now) < missing_pod_nodes.LEADER_S
    ):
        return False
    yield Report(gang, Topic.FOLLOWERS_MISSING)
    return True


def _leads(gang: TrackedGang) -> bool:
    return gang.placement is not None and any(role.followers for role in gang.placement.gang.roles)
