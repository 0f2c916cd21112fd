"""Withholds devices from pods whose ``schedulerName`` no running scheduler seems to serve.

Operators set such a name when their gang scheduling option is on. Schedulers do not register anywhere and ignore gated
pods, so one ungated pod acts as a probe. The others wait until the probe is bound or marked unschedulable.
"""

import math

from scheduler.controller.lifecycle import patience
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views.binding import scheduler_signs
from scheduler.core.model import names
from scheduler.core.model.causes import Cause
from scheduler.inputs.cluster import subscriptions
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import holds
from scheduler.inputs.workloads.holds import Verdict
from scheduler.inputs.workloads.observed_gangs import ObservedGang

KNOWN = ("default-scheduler", names.KUBE_SCHEDULER, names.SCHEDULER)

AGAIN_S = 600.0
"""The longest interval between rechecks of a held gang. `SIGNS` triggers a recheck sooner."""


def _sign(pod: pods.Pod) -> tuple[str, bool] | None:
    """Return the pod's third-party scheduler and whether it has bound or refused the pod, or None if the pod is no evidence.

    A working scheduler may stay silent about a pod with volumes or a PodGroup.
    """
    if pod.scheduler in KNOWN:
        return None
    if pod.node or scheduler_signs.is_refused(pod):
        return pod.scheduler, True
    is_ready = not pod.gates and (pod.ungated or not pod.has_devices)
    return (
        (pod.scheduler, False)
        if is_ready and not (pod.is_finished_or_abandoned or pod.deleting or pod.volumes or pod.group)
        else None
    )


SIGNS = subscriptions.Topic(of_pod=lambda pod: (sign := _sign(pod)) and (pod.uid, sign), only_unbound=True)
"""Subscribes a held gang to changes of probe pods, which may belong to another gang."""


def hold_until_scheduler_answers(ctx: Context, gang: TrackedGang, workload: ObservedGang, now: float) -> Verdict | None:
    """Keep a gang waiting if its scheduler has never bound or refused a pod, and is ignoring an ungated pod."""
    scheduler = workload.members[0].pod.scheduler
    if not (ignored := ignored_pods(ctx, scheduler)):
        return None
    ctx.cache.subscribe(workload.members[0].pod, SIGNS)
    own, placed = {pod.uid for pod in ctx.members(gang.key)}, ctx.placed_gang(gang)
    probe = min(ignored, key=lambda pod: (pod.uid not in own, pod.created, pod.key))
    if probe.uid not in own and ctx.seconds_until(probe.created, patience.BEHIND_S) > 0:
        return None
    if placed is not None and now < placed.since + patience.BEHIND_S:  # its own pod has only just lost its gate
        return holds.wait(workload, Cause("MembersUnplaced"), placed.since + patience.BEHIND_S)
    why = Cause.from_facts("SchedulerUnknown", scheduler=scheduler)
    return holds.wait(workload, why, now + AGAIN_S, release=True)


def ignored_pods(ctx: Context, scheduler: str) -> list[pods.Pod]:
    """Return the ungated pods that wait for `scheduler`, or nothing if that scheduler has shown that it is running."""
    if scheduler in KNOWN or ctx.signs.working_since(scheduler, -math.inf) < math.inf:
        return []
    return ctx.cache.cached(SIGNS, scheduler, lambda: _ignored(ctx, scheduler))


def _ignored(ctx: Context, scheduler: str) -> list[pods.Pod]:
    own = [pod for pod in ctx.stored("pods").values() if pod.scheduler == scheduler and _sign(pod)]
    return [] if any(_sign(pod) == (scheduler, True) for pod in own) else own
