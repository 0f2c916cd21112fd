"""Evicts the remaining pods of a gang that has lost a node and cannot be made whole, so that others get their GPUs."""

import math

from scheduler.controller.lifecycle import actions, patience, recovering_gangs
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.holds import stale_gangs
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views.eviction import retry_limits
from scheduler.core.gang import effects

TIMER = "stalled"

WAIT_S = 600.0
"""How long the pods wait after Kubernetes has noticed the loss: the five minutes of its toleration, and five more.

Most reboots end within that time. Other jobs may keep the released GPUs for hours.
"""


def detect(ctx: Context, gang: TrackedGang, now: float) -> actions.Step[None]:
    recovery = ctx.recoveries.of(gang.workload)
    is_stalled = recovery is not None and gang.plan is not None and not recovering_gangs.works(ctx, gang)
    since = gang.since(TIMER, is_stalled, now)
    if recovery is None or since == math.inf:
        return
    lost = filter(None, map(ctx.cache.live.node, recovery.nodes))
    since = min([since, *(now + ctx.seconds_until(node.silent_since) for node in lost if node.silent_since)])
    if now >= since + WAIT_S and _is_waiting_in_vain(ctx, gang) and _may_restart(ctx, gang):
        yield actions.request_eviction(gang, effects.Eviction.NOT_RECOVERED)
    else:
        yield actions.WakeAt(gang, since + WAIT_S if now < since + WAIT_S else now + patience.RENEW_S)


def _is_waiting_in_vain(ctx: Context, gang: TrackedGang) -> bool:
    """Return whether some pods of a gang hold devices, while its lost pods are given up and cannot be replaced yet.

    Deleting a pod that Kubernetes has left on its silent node could start a second copy.
    """
    everyone = [pod for pod in ctx.all_stages(gang) if pod.node and not pod.finished]
    lost = [pod for pod in everyone if pod.node in ctx.lost.silent]
    if not any(pod.uid in gang.ranked and not pod.deleting for pod in everyone) or not all(
        pod.deleting for pod in lost
    ):
        return False
    return bool(lost) or ctx.machine.is_waiting_for_missing_pods(gang.key)


def _may_restart(ctx: Context, gang: TrackedGang) -> bool:
    """Return whether the gang's job would survive a restart, and neither its owner nor a budget forbids one."""
    placed = ctx.placed_gang(gang)
    if (
        placed is None
        or not (gang.settled and placed.gang.movable)
        or (gang.workload.gang or placed.gang).waits_in_place
    ):
        return False
    return not (
        retry_limits.against_restart(ctx, gang) or stale_gangs.budgets_against_restart(ctx, gang, gang.workload)
    )
