"""Reports bound pods that do not start, or are on a faulty GPU or node."""

import math

from scheduler.controller.lifecycle import patience
from scheduler.controller.lifecycle.actions import Step, WakeAt
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.phases import pending_followers
from scheduler.controller.lifecycle.reports import Report, Topic
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views import faulty_pods, refused_claims
from scheduler.controller.lifecycle.views.binding import scheduler_signs
from scheduler.core.model.activities import Activity
from scheduler.inputs.objects import pods

INACTIVE = {Activity.IDLE: Topic.IDLE, Activity.HUNG: Topic.HUNG}


def report_startup(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Report that all pods with devices are bound, or report the obstacle that still keeps the gang from running."""
    if gang.key in ctx.registry.short:  # the reason for its unplaced pods was just reported
        return
    before = gang.startup.preparing_since
    since = gang.startup.preparing_since = {pod.uid: before.get(pod.uid, now) for pod in gang.pods if pod.unprepared}
    deadlines = (at + patience.SANDBOX_S for at in since.values())
    yield WakeAt(gang, min((at for at in deadlines if at > now), default=math.inf))
    if obstacle := _obstacle(ctx, gang, now):
        yield obstacle
        if obstacle.topic is Topic.VOLUME_ON_LOST_NODE:  # A detached volume wakes no gang.
            yield WakeAt(gang, now + patience.REPORT_S)
    elif not (yield from pending_followers.report(ctx, gang, now)):
        placed = ctx.placed_gang(gang)
        yield Report(gang, INACTIVE.get(placed.activity, Topic.BOUND) if placed else Topic.BOUND)
    gang.status.tracks_startup = bool(gang.status.message)


def _obstacle(ctx: Context, gang: TrackedGang, now: float) -> Report | None:
    bound = [pod for pod in gang.pods if pod.node and not pod.is_finished_or_abandoned]
    nodes = {pod.node: ctx.cache.live.node(pod.node) for pod in bound}
    if deleted_nodes := sorted(name for name, node in nodes.items() if node is not None and node.is_deleted):
        return Report(gang, Topic.NODES_DELETED, names=deleted_nodes)
    if left := sorted(name for name, node in nodes.items() if node is None):
        return Report(gang, Topic.NODES_GONE, names=left)
    if stuck := [pod for pod in bound if pod.unprepared and pod.node in ctx.compiled.withdrawn]:
        return Report(gang, Topic.DRIVER_GONE, stuck)
    if lost := without_devices(ctx, gang):
        return Report(gang, Topic.CLAIM_REPLACED, lost)
    if refusals := refused_claims.of(ctx, gang):
        return Report(gang, Topic.CLAIM_REFUSED, [pod for pod, _ in refusals], detail=refusals[0][1].message)
    if unhealthy := faulty_pods.report(ctx, gang):
        return unhealthy
    if attached := _attached_to_lost_node(ctx, gang, bound):
        return attached
    if stalled := [pod for pod in bound if pod.stalled]:
        return Report(gang, Topic.SOME_STALLED if len(stalled) < len(bound) else Topic.ALL_STALLED, stalled)
    since = gang.startup.preparing_since
    if slow := [pod for pod in bound if pod.preparing and since.get(pod.uid, now) + patience.SANDBOX_S <= now]:
        return Report(gang, Topic.NO_SANDBOX, slow)
    companions = (
        pod for pod in ctx.all_stages(gang) if not (pod.has_devices or pod.is_finished_or_abandoned or pod.deleting)
    )
    refused = list(filter(scheduler_signs.is_refused, companions))
    return Report(gang, Topic.COMPANIONS_REFUSED, refused) if refused else None


def _attached_to_lost_node(ctx: Context, gang: TrackedGang, bound: list[pods.Pod]) -> Report | None:
    """Report a pending pod with a volume that only one node can have, and that a silent node still has."""
    if not ctx.lost.silent:
        return None
    attachments = (ctx.cache.mounted.attachments.get(node, {}).values() for node in sorted(ctx.lost.silent))
    nodes = {each.volume: each.node for own in attachments for each in own if each.volume}
    for pod in (pod for pod in bound if pod.phase == "Pending" and not pod.deleting):
        for name in (volume.claim for volume in pod.volumes):
            claim = ctx.stored("volumeclaims").get((pod.namespace, name))
            if claim and claim.is_for_one_node and nodes.get(claim.volume, pod.node) != pod.node:
                return Report(gang, Topic.VOLUME_ON_LOST_NODE, [pod], names=[name, nodes[claim.volume]])
    return None


def without_devices(ctx: Context, gang: TrackedGang) -> list[pods.Pod]:
    """Return the bound pods whose claim was replaced by an unallocated one. Nothing allocates claims for a bound pod."""

    def has_empty_claim(pod: pods.Pod) -> bool:
        own = (ctx.cache.claim(pod.namespace, entry.claim) for entry in pod.claims)
        return any(claim and claim.rows is None and claim.uid not in ctx.cache.plans.holders for claim in own)

    return [pod for pod in gang.pods if pod.unprepared and pod.ungated and has_empty_claim(pod)]
