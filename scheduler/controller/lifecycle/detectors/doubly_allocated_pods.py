"""Replaces pods that have not started yet, if another claim has got one of their devices in spite of the fence (ADR 23)."""

from scheduler.controller.lifecycle import actions
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views.eviction import retry_limits
from scheduler.core.gang import effects
from scheduler.inputs.objects.pods import Pod


def detect(ctx: Context, gang: TrackedGang, now: float) -> actions.Step[None]:
    if not (ctx.leads and ctx.cache.claim_index.double_allocations):
        return
    alive = [pod for pod in gang.pods if not (pod.deleting or pod.finished or pod.uid in ctx.victims)]
    unstarted = [pod for pod in alive if pod.phase == "Pending" and not pod.prepared and pod.replaceable]
    losers = [pod for pod in unstarted if ctx.cache.claim_index.has_double_allocation(pod)]
    if not losers or retry_limits.against_replacement(ctx, losers):
        return
    is_whole = _can_start_afresh(ctx, gang, alive, unstarted)
    yield actions.request_eviction(gang, effects.Eviction.DEVICE_TAKEN, only=None if is_whole else losers)


def _can_start_afresh(ctx: Context, gang: TrackedGang, alive: list[Pod], unstarted: list[Pod]) -> bool:
    """Return whether the whole gang can wait again without losing work. Its other pods then do not start in vain."""
    placed = ctx.placed_gang(gang)
    if placed is None or not placed.gang.movable or len(unstarted) < len(alive):
        return False
    return not retry_limits.against_restart(ctx, gang)
