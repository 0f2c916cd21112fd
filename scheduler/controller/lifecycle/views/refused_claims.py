"""Finds the bound pods of a gang whose claims Muster's driver refuses to prepare."""

from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views.eviction import retry_limits
from scheduler.inputs.objects import claims, pods


def of(ctx: Context, gang: TrackedGang) -> list[tuple[pods.Pod, claims.Refusal]]:
    """Return each such pod with its first refusal. A pod that has started counts as prepared, whatever its claim says."""
    found = []
    for pod in (pod for pod in gang.pods if pod.unprepared and not pod.deleting):
        own = (ctx.cache.claim(pod.namespace, entry.claim) for entry in pod.claims)
        found += [(pod, claim.refusal) for claim in own if claim and claim.refusal][:1]
    return found


def to_replace(ctx: Context, gang: TrackedGang) -> list[pods.Pod]:
    """Return those that a controller would recreate, and that another node may accept."""
    refused = [pod for pod, refusal in of(ctx, gang) if refusal.of_node and pod.replaceable]
    return [] if refused and retry_limits.against_replacement(ctx, refused) else refused
