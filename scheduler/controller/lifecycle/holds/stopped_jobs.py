"""Keeps a job from starting again after an eviction whose rule has `requeues=False`.

`writer.failed_jobs` also marks the job as failed. The hold covers the time until then, and owners that cannot fail.
"""

import math

from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.gang_histories import Stop
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.core.gang import effects
from scheduler.core.gang.queries import gang_times
from scheduler.core.model.causes import Cause
from scheduler.inputs.workloads import holds
from scheduler.inputs.workloads.holds import Verdict
from scheduler.inputs.workloads.observed_gangs import ObservedGang

AGAIN_S = 30.0
"""The recheck interval for a held gang. Raising a tenant's time limit does not trigger a reconciliation."""


def note(ctx: Context, gang: TrackedGang, effect: effects.Evict) -> None:
    """Record that an eviction stops a job, unless it is a serving workload or no controller would recreate it."""
    owner, ran = gang.workload.owner, effect.gang
    if effect.reason.rule.requeues or ran.serves:
        return
    if owner.uid and owner.kind != "Pod" and not gang.bare:
        timed = effect.reason is effects.Eviction.TIME_LIMIT
        limit_s = gang_times.effective_time_limits(ctx.machine, ran).limit_s if timed else math.inf
        ctx.stopped.add(gang.key, Stop(owner.uid, effect.reason.value, limit_s))


def hold_stopped(ctx: Context, gang: TrackedGang, workload: ObservedGang, now: float) -> Verdict | None:
    """Keep a stopped gang waiting until its owner is recreated, or the time limit that it reached is raised."""
    if (stop := ctx.stopped.get(gang.key, workload.owner.uid)) is None or workload.gang is None:
        return None
    if gang_times.effective_time_limits(ctx.machine, workload.gang).limit_s > stop.limit_s:
        ctx.stopped.remove(gang.key)
        return None
    return holds.wait(workload, cause(ctx, workload, stop), now + AGAIN_S, release=True)


def cause(ctx: Context, workload: ObservedGang, stop: Stop) -> Cause:
    where = workload.identity.where
    if stop.limit_s == math.inf:
        return Cause.from_facts("JobStopped", where=where, code=stop.reason)
    own = workload.gang is not None and workload.gang.time_limit_s == stop.limit_s
    tenant = "" if own else ctx.view.tenant(workload)
    return Cause.from_facts(
        "TimeLimitExceeded", limit_s=stop.limit_s, where=where, tenant=tenant if workload.gang else None
    )
