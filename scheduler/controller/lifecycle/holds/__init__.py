"""The ordered list of holds. A hold is a check before queueing that can make a gang wait or change its request.

Each hold receives the result of the previous ones. A hold that makes the gang wait marks it incomplete, so most later
holds skip it.
"""

from collections.abc import Callable

from scheduler.controller.lifecycle.actions import Step, WakeAt
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.holds import (
    early_leaders,
    group_minimum,
    self_affinity,
    stale_gangs,
    stopped_jobs,
    unknown_schedulers,
    unplaced_members,
    whole_units,
)
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.inputs.cluster import foreign_devices
from scheduler.inputs.workloads import holds, operators
from scheduler.inputs.workloads.holds import Verdict
from scheduler.inputs.workloads.observed_gangs import ObservedGang

type Hold = Callable[[Context, TrackedGang, ObservedGang, float], Verdict | None]


def hold_until_devices_are_distinct(
    ctx: Context, gang: TrackedGang, workload: ObservedGang, now: float
) -> Verdict | None:
    """Keep a gang waiting while another driver publishes too few distinct devices for it."""
    why = foreign_devices.too_few_distinct(ctx.cache, workload.gang) if workload.gang else ""
    return holds.wait(workload, why, release=True) if why else None


def _apply_only_before_start(hold: Hold) -> Hold:
    """Wrap a check that can delay a gang (a hold), so that it runs only before the gang starts.

    That is, the gang is complete, has no plan, and has no pod assigned to a node.
    """

    def guarded(ctx: Context, gang: TrackedGang, workload: ObservedGang, now: float) -> Verdict | None:
        if gang.plan is not None or not workload.complete or any(member.pod.place for member in workload.members):
            return None
        return hold(ctx, gang, workload, now)

    return guarded


def _integration_hold_before_start(hold: holds.Hold) -> Hold:
    """Wrap a workload integration's check that can delay a gang as a `Hold` that applies only before its start."""
    return _apply_only_before_start(lambda ctx, _, workload, now: hold(ctx, workload, now))


HOLDS: tuple[Hold, ...] = (
    _apply_only_before_start(stopped_jobs.hold_stopped),
    *(_integration_hold_before_start(hold) for operator in operators.registry().all for hold in operator.gang_holds),
    self_affinity.confine_to_peer_volumes,
    _apply_only_before_start(hold_until_devices_are_distinct),
    _apply_only_before_start(unknown_schedulers.hold_until_scheduler_answers),
    _apply_only_before_start(unplaced_members.hold_for_late_pod),
    _apply_only_before_start(unplaced_members.plan_with_gang),
    _apply_only_before_start(unplaced_members.hold_while_member_would_preempt),
    _apply_only_before_start(unplaced_members.hold_until_members_fit),
    _apply_only_before_start(whole_units.describe_unit),
    group_minimum.hold_until_group_minimum,
    stale_gangs.hold_in_place_for_grace_period,
    stale_gangs.hold_in_place_if_restart_is_futile,
    early_leaders.start_without_followers,
)


def apply_holds(ctx: Context, gang: TrackedGang, workload: ObservedGang, now: float) -> Step[ObservedGang]:
    """Run all checks that may delay or restrict a gang, schedule their rechecks, and return the adjusted gang."""
    # The later holds would request nodes, or start pods without devices, for a gang that is not to start.
    for hold in HOLDS[:1] if gang.withheld and gang.plan is None else HOLDS:
        if verdict := hold(ctx, gang, workload, now):
            workload = verdict.workload
            yield WakeAt(gang, verdict.recheck_at)
    return workload
