"""Shows autoscalers the pods of gangs that wait for nodes.

cluster-autoscaler and Karpenter add nodes for pods whose condition PodScheduled has the reason Unschedulable. They look at
the condition only, and kube-scheduler does not evaluate gated pods: so Muster writes it, and the pods keep their gate.
"""

from scheduler.lifecycle import patience
from scheduler.lifecycle.actions import Condition, SetCondition, Step, WakeAt
from scheduler.lifecycle.context import Context
from scheduler.lifecycle.holds import self_affinity
from scheduler.lifecycle.tracked_gangs import TrackedGang
from scheduler.lifecycle.views.binding import scheduler_signs
from scheduler.lifecycle.views.planning import occupied_devices, other_devices
from scheduler.model import names
from scheduler.objects import pods

SHOW_S = 30.0
"""How long a gang waits before its pods are marked unschedulable. Shorter waits usually end when another gang finishes."""

RENEW_S = 0.5
"""The minimum interval between updates of the conditions, per pod of the gang. The total is at least `SHOW_S`.

A standalone pod's changed reason is written sooner, because it has no GangPlacement status to show it.
"""


def update_conditions(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Mark the pods that wait for nodes as unschedulable, and unmark those that wait for something else."""
    if gang.invalid:
        gang.refused(ctx.view.may_come(gang.workload, ctx.compiled), now)
    gated = [pod for pod in gang.pods if pod.gates == (names.GATE,) and not pod.deleting]
    planned = gang.planned
    unplanned = [pod for pod in gated if pod.uid not in planned]
    if gang.key in ctx.writes.late:  # terminating pods still have its devices, and it would take those of a new node
        since = gang.start_late(now)
        left_s = occupied_devices.free_at(ctx.cache, gang.plan) - ctx.wall_clock() if gang.plan else 0.0
        if left_s <= other_devices.NEAR_S:  # they will be gone before a node can come, unless they hang
            since = max(since, now + left_s + patience.REPORT_S - SHOW_S)
        yield from _show(ctx, gang, [pod for pod in gated if pod.uid in planned], since, now)
    # For a pod confined to its peers' volumes, an autoscaler would add any node, which the peers then could not use.
    if gang.lacks_nodes_since is not None and not self_affinity.is_beside_volumes(gang.workload):
        yield from _show(ctx, gang, unplanned, gang.lacks_nodes_since, now)
    elif marked := [pod for pod in unplanned if pod.unbound]:
        yield SetCondition(marked, Condition.GATED)


def _show(ctx: Context, gang: TrackedGang, gated: list[pods.Pod], since: float, now: float) -> Step[None]:
    """Mark `gated` pods unschedulable once they have waited long enough after `since`, or schedule a wake-up for then."""
    alone = len(ctx.members(gang.key)) == 1 and not gang.workload.missing
    text = scheduler_signs.no_nodes(gang.status.message, alone)
    stale = [pod for pod in gated if pod.unbound != text]
    show_at = max(since + SHOW_S, gang.status.retry_at + patience.BEHIND_S)
    if all(pod.unbound for pod in stale):
        news = gang.lone and gang.status.about.reason is not gang.status.conditions_reason
        pause_s = min(SHOW_S, patience.BEHIND_S) if news else max(SHOW_S, RENEW_S * len(stale))
        show_at = max(show_at, gang.status.conditions_at + pause_s)
    if stale and now >= show_at:
        gang.status.conditions_at, gang.status.conditions_reason = now, gang.status.about.reason
        yield SetCondition(stale, Condition.NO_NODE if alone else Condition.NO_NODES, gang.status.message)
    elif stale:
        yield WakeAt(gang, show_at)
