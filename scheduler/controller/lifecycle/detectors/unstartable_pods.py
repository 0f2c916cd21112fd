"""Evicts bound pods whose driver or claim is gone, or whose claim is refused: the kubelet would retry forever."""

import dataclasses

from scheduler.controller.lifecycle import actions
from scheduler.controller.lifecycle.actions import Step, WakeAt
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.phases import driverless_pods
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views import allocated_devices, refused_claims
from scheduler.controller.lifecycle.views.binding import refused_nodes
from scheduler.controller.lifecycle.views.eviction import retry_limits
from scheduler.core.gang import effects
from scheduler.inputs.workloads import observed_gangs

TIMER = "unstartable"
REFUSED_TIMER = "unprepared"


def detect(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    yield from evict_after_timeout(ctx, gang, ctx.patience.bind_s, now)
    yield from _replace_refused(ctx, gang, now)


def _replace_refused(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    refused = refused_claims.to_replace(ctx, gang)
    due = gang.since(REFUSED_TIMER, bool(refused), now) + ctx.patience.bind_s
    if now < due:
        yield WakeAt(gang, due)
        return
    gang.since(REFUSED_TIMER, False, now)
    ctx.refused.learn(gang, [pod.uid for pod in refused], now, refused_nodes.REJECTED_S, faulty=True)
    yield actions.request_eviction(gang, effects.Eviction.CLAIM_REFUSED, only=refused)


def evict_after_timeout(ctx: Context, gang: TrackedGang, patience_s: float, now: float) -> Step[None]:
    """Evict pods that have been unable to start for `patience_s` because their DRA driver or allocated claim is gone.

    A missing driver may return, so a pod is not evicted for that if it has no controller, or its job has no retries.
    """
    starting = (member for member in gang.workload.members if member.pod.unprepared and member.pod.replaceable)
    stuck = [member.pod for member in starting if _lacks_driver(ctx, gang.workload, member)]
    stuck = [] if stuck and retry_limits.against_replacement(ctx, stuck) else stuck
    lost = driverless_pods.without_devices(ctx, gang)
    due = gang.since(TIMER, bool(stuck or lost), now) + patience_s
    if now < due:
        yield WakeAt(gang, due)
        return
    gang.since(TIMER, False, now)
    reason = effects.Eviction.DEVICE_FAILED if stuck else effects.Eviction.CLAIM_REPLACED
    yield actions.request_eviction(gang, reason, only=stuck or lost)


def _lacks_driver(ctx: Context, workload: observed_gangs.ObservedGang, member: observed_gangs.Member) -> bool:
    """Return whether the node of a pod has withdrawn its devices, under this leader or before."""
    withdrawn = member.pod.node in ctx.compiled.withdrawn
    return withdrawn or bool(
        allocated_devices.hidden(ctx.cache, dataclasses.replace(workload, members=(member,)), ctx.compiled)
    )
