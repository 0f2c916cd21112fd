"""Repairs or aborts a gang's start when some pods did not get their devices from a device plugin.

This happens when another pod is bound first, or the kubelet rejects the pod. A pinned pod can't move, so it must be
replaced. If the replacements fit, the bound pods stay. Otherwise all pods are deleted and the whole gang waits again. A
gang that has already run would lose work, so `missing_pods` handles it instead. The same goes for a gang whose job
has too few retries for a restart.
"""

import math
from collections.abc import Iterator
from dataclasses import replace

from scheduler.controller.lifecycle.actions import GiveUp, Step, WakeAt
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.reports import Report, Topic
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views.binding import scheduler_signs, unbound_pods
from scheduler.controller.lifecycle.views.eviction import retry_limits
from scheduler.controller.lifecycle.views.planning import plugin_capacity
from scheduler.core.gang.queries import placing, pod_fitting
from scheduler.core.model import gangs
from scheduler.core.placement import placements
from scheduler.inputs.objects.pods import Pod

ADMISSION_S = 60.0
"""How long after binding a kubelet's rejection counts as a failed start.

A later rejection concerns a pod that has run: after a reboot, the kubelet readmits its pods before the device plugin
has registered.
"""


def step(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Replace the pods that have lost their devices before they started, or give up the whole start."""
    placed = ctx.placed_gang(gang)
    if gang.plan is None or placed is None:
        gang.startup.partial_since = math.inf
        return
    if not any(pod.plugin_devices for pod in gang.pods):
        return
    is_first_look = not gang.startup.planned
    gang.startup.planned = {pod.uid: pod for pod in _planned(ctx, gang)}
    gang.startup.bound_at = {
        uid: _bound_at(ctx, gang, pod, now) for uid, pod in gang.startup.planned.items() if pod.node
    }
    if is_first_look and placed.gang.movable and not gang.startup.was_drained and _may_be_starting(ctx, gang, now):
        gang.startup.partial_since = now
    if not gang.settled:
        return
    planned = list(gang.startup.planned.values())
    bound = [pod for pod in planned if pod.node and not (pod.is_finished_or_abandoned or pod.deleting)]
    if len(bound) >= gang.workload.needed:
        gang.startup.partial_since = math.inf
    if outrun := _outrun(ctx, gang):
        yield from _replace_unbound(ctx, gang, outrun, bound, now)
    elif gang.startup.partial_since < math.inf:
        yield from _await_replacements(ctx, gang, bound, now)
    elif rejected := _rejected_at_start(gang, placed.gang.min_pods_to_start, now):
        if placed.gang.movable and _fit_elsewhere(ctx, gang, rejected):
            gang.startup.partial_since = now
            yield from _await_replacements(ctx, gang, bound, now)
        elif not retry_limits.against_restart(ctx, gang):
            yield GiveUp(Report(gang, Topic.KUBELET_REJECTED, rejected))


def _planned(ctx: Context, gang: TrackedGang) -> Iterator[Pod]:
    """Yield the planned pods that exist, and those that were rejected and then deleted."""
    for each in gang.planned_pods:
        if (pod := ctx.cache.pod_of(each.uid)) is not None:
            yield pod
        elif each.uid in ctx.cache.plans.rejected_and_deleted and each.uid in gang.startup.planned:
            yield replace(gang.startup.planned[each.uid], node=each.node, phase="Failed", rejected=True)


def _bound_at(ctx: Context, gang: TrackedGang, pod: Pod, now: float) -> float:
    """Return the loop time at which a pod was bound, estimated from its start time if this leader did not see it."""
    if (known := gang.startup.bound_at.get(pod.uid)) is not None:
        return known
    return now + min(0.0, ctx.seconds_until(pod.started)) if pod.started else now


def _may_be_starting(ctx: Context, gang: TrackedGang, now: float) -> bool:
    """Guess whether a gang was still waiting for replacements in its first start under the previous leader.

    No object records whether a gang was ever complete. A recently bound gang that lacks pods has little work to lose.
    """
    planned = gang.startup.planned.values()
    is_young = all(now < bound_at + ctx.patience.bind_s for bound_at in gang.startup.bound_at.values())
    needed = gang.workload.gang.min_pods_to_keep_running if gang.workload.gang else gang.workload.needed
    return is_young and 0 < len(planned) < needed and all(pod.ungated for pod in planned)


def _outrun(ctx: Context, gang: TrackedGang) -> list[Pod]:
    """Return the pods that kube-scheduler refuses, without preempting, because others took their node's plugin devices."""
    waiting = unbound_pods.ungated(gang) if gang.binding is not None else ()
    refused = (pod for pod in waiting if scheduler_signs.is_refused(pod) and not (pod.nominated or pod.loose))
    return [pod for pod in refused if plugin_capacity.shortage_of(ctx.cache, pod)]


def _replace_unbound(ctx: Context, gang: TrackedGang, outrun: list[Pod], bound: list[Pod], now: float) -> Step[None]:
    """Evict the `outrun` pods, whose devices were taken, or the whole gang if it can't complete its first start.

    Pods without a controller first wait `bind_s` for the devices to become free.
    """
    assert gang.binding is not None
    if retry_limits.against_replacement(ctx, outrun):
        return  # `bindings` reports them
    asked, report = ctx.machine.placed_gangs[gang.key].gang, Report(gang, Topic.DEVICES_TAKEN, outrun)
    is_first_start = gang.startup.partial_since < math.inf or not gang.has_pod_from_earlier_start
    is_partial = is_first_start and len(gang.planned) - len(outrun) < asked.min_pods_to_start
    is_partial = is_partial and not retry_limits.against_restart(ctx, gang)
    if not asked.movable:
        deadline = gang.binding.ungated_at + ctx.patience.bind_s
        if bound and is_partial:
            yield WakeAt(gang, deadline) if now < deadline else GiveUp(report)
        return
    gang.binding = None
    if gang.plan is not None and gang.plan.displaces:  # Their scheduler does not preempt, so the next plan must differ.
        ctx.refused.learn(gang, (pod.uid for pod in outrun), now, faulty=True)
    if is_partial and not (len(outrun) < len(gang.planned) and _fit_elsewhere(ctx, gang, outrun)):
        yield GiveUp(report)
        return
    if is_partial:
        gang.startup.partial_since = min(gang.startup.partial_since, now)
    yield GiveUp(report, only=outrun)


def _await_replacements(ctx: Context, gang: TrackedGang, bound: list[Pod], now: float) -> Step[None]:
    """Give up the start if the replacements find no capacity after all, or do not come in time."""
    deadline = gang.startup.partial_since + ctx.patience.bind_s
    if now < deadline and not ctx.machine.is_waiting_for_missing_pods(gang.key):
        yield WakeAt(gang, deadline)
        return
    gang.startup.partial_since = math.inf
    if not retry_limits.against_restart(ctx, gang):
        yield GiveUp(Report(gang, Topic.NOT_REPLACED, bound))


def _rejected_at_start(gang: TrackedGang, minimum: int, now: float) -> list[Pod]:
    """Return the pods that kubelets have just rejected, if that leaves a first start below `minimum`, else nothing."""
    planned, bound_at = gang.startup.planned.values(), gang.startup.bound_at
    new = (pod for pod in planned if now < bound_at.get(pod.uid, now) + ADMISSION_S)
    rejected = sorted((pod for pod in new if pod.rejected), key=lambda pod: pod.name)
    left = [pod for pod in planned if not (pod.is_finished_or_abandoned or pod.deleting)]
    created = min((pod.created for pod in rejected), default="")
    has_run = any(pod.started and pod.started < created for pod in left)
    return rejected if 0 < len(left) < minimum and not has_run else []


def _fit_elsewhere(ctx: Context, gang: TrackedGang, lost: list[Pod]) -> bool:
    """Return whether other nodes have capacity now for replacements of some pods."""
    machine, placed, uids = ctx.machine, ctx.machine.placed_gangs[gang.key], {pod.uid for pod in lost}
    grants = enumerate(zip(gang.ranked, placed.placement.grants, strict=False))
    kept = {rank: grant for rank, (uid, grant) in grants if uid not in uids}
    asked = gangs.with_excluded_domains(
        placing.build_restricted_request(machine, placed.gang), {pod.place for pod in lost}
    )
    answer = pod_fitting.place_missing_pods(machine, machine.capacity.free_capacity_for(placed.gang), asked, kept)
    return isinstance(answer, placements.Placement) and len(answer.grants) >= placed.gang.min_pods_to_start
