"""Follows the pods that Muster has bound ahead of their volumes. No other scheduler retries a failed provisioning."""

from scheduler.controller.lifecycle import patience
from scheduler.controller.lifecycle.actions import GiveUp, SelectNode, Step, WakeAt
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.phases import bindings
from scheduler.controller.lifecycle.reports import Report, Topic
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views.eviction import retry_limits

TIMER, RETRY = "volumeless", "unselected"


def detect(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Select the node again for a claim whose provisioner has given up, and free the GPUs if no volume comes in time."""
    claims = ctx.cache.store["volumeclaims"]
    waiting = [
        (pod, volume.claim, claim.selected)
        for pod in gang.pods
        if pod.volumes and pod.binds_directly and pod.ungated and pod.phase == "Pending" and not pod.deleting
        for volume in pod.volumes
        if (claim := claims.get((pod.namespace, volume.claim))) is not None and not claim.volume
    ]
    deadline = gang.since(TIMER, bool(waiting), now) + bindings.PROVISION_S
    failed = {name: pod for pod, name, selected in waiting if not selected}
    if now >= gang.since(RETRY, bool(failed), now) + patience.BEHIND_S:
        gang.since(RETRY, False, now)
        yield from (SelectNode(pod, name) for name, pod in failed.items())
    if not waiting:
        return
    yield WakeAt(gang, now + patience.REPORT_S)
    stuck = list({pod.uid: pod for pod, _, _ in waiting}.values())
    if now >= deadline and not retry_limits.against_replacement(ctx, stuck):
        gang.since(TIMER, False, now)
        ctx.refused.learn(gang, (pod.uid for pod in stuck), now, patience.BIND_S, faulty=True)
        yield GiveUp(Report(gang, Topic.NO_VOLUME, stuck, detail=waiting[0][1]), only=stuck)
