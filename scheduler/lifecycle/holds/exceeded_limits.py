"""Keeps a job from starting again that was evicted at its time limit: its controller would recreate the pods for ever."""

from scheduler.lifecycle.context import Context
from scheduler.lifecycle.tracked_gangs import TrackedGang
from scheduler.model import gangs
from scheduler.model.causes import Cause
from scheduler.workloads import holds, operators
from scheduler.workloads.holds import Verdict
from scheduler.workloads.observed_gangs import ObservedGang

AGAIN_S = 30.0
"""A longer limit of its tenant wakes no gang."""

REMEMBERED = 10_000
"""Nothing says when the owner of a gang without pods is deleted, so the oldest entries are dropped."""


def note(ctx: Context, gang: TrackedGang, ran: gangs.Gang) -> None:
    """Remember that a gang has reached its limit, unless it is a service or has no owner that would recreate it."""
    owner = gang.workload.owner
    serves = ran.serves or operators.of(gang.workload.identity).serves  # a gang that was adopted in part does not say
    if owner.uid and owner.kind != "Pod" and not gang.bare and not serves:
        ctx.exceeded[gang.key] = owner.uid, ctx.machine.limits(ran).limit_s
        if len(ctx.exceeded) > REMEMBERED:
            del ctx.exceeded[next(iter(ctx.exceeded))]


def hold_until_limit_is_raised(ctx: Context, gang: TrackedGang, workload: ObservedGang, now: float) -> Verdict | None:
    """Hold such a gang until its owner is recreated or its limit is longer."""
    if gang.key not in ctx.exceeded or workload.gang is None:
        return None
    owner, limit_s = ctx.exceeded[gang.key]
    if owner != workload.owner.uid or ctx.machine.limits(workload.gang).limit_s > limit_s:
        del ctx.exceeded[gang.key]
        return None
    own = workload.gang.time_limit_s == limit_s
    why = Cause.of(
        "TimeLimitExceeded", limit_s=limit_s, where=workload.identity.where, tenant="" if own else workload.gang.tenant
    )
    return holds.wait(workload, why, now + AGAIN_S, release=True)
