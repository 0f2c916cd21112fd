"""Prevents a job from restarting after eviction at its time limit. Its controller would recreate the pods forever."""

from scheduler.gang.queries import gang_times
from scheduler.lifecycle.context import Context
from scheduler.lifecycle.tracked_gangs import TrackedGang
from scheduler.model import gangs
from scheduler.model.causes import Cause
from scheduler.workloads import holds, operators
from scheduler.workloads.holds import Verdict
from scheduler.workloads.observed_gangs import ObservedGang

AGAIN_S = 30.0
"""The recheck interval for a held gang. Raising a tenant's time limit does not trigger a reconciliation."""


def note(ctx: Context, gang: TrackedGang, ran: gangs.Gang) -> None:
    """Record that a gang has reached its time limit, unless it is a serving workload or no controller would recreate it."""
    owner = gang.workload.owner
    # `ran.serves` is not set for a partially adopted gang.
    serves = ran.serves or operators.of(gang.workload.identity).serves
    if owner.uid and owner.kind != "Pod" and not gang.bare and not serves:
        ctx.exceeded.add(gang.key, owner.uid, gang_times.limits(ctx.machine, ran).limit_s)


def hold_until_limit_is_raised(ctx: Context, gang: TrackedGang, workload: ObservedGang, now: float) -> Verdict | None:
    """Keep a gang that was evicted at its time limit waiting until its owner is recreated or the limit is raised."""
    if (exceeded := ctx.exceeded.get(gang.key)) is None or workload.gang is None:
        return None
    owner, limit_s = exceeded
    if owner != workload.owner.uid or gang_times.limits(ctx.machine, workload.gang).limit_s > limit_s:
        ctx.exceeded.remove(gang.key)
        return None
    own = workload.gang.time_limit_s == limit_s
    why = Cause.of(
        "TimeLimitExceeded", limit_s=limit_s, where=workload.identity.where, tenant="" if own else workload.gang.tenant
    )
    return holds.wait(workload, why, now + AGAIN_S, release=True)
