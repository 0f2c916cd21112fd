"""Evicts the pods that are on a faulty GPU or node, if their workload requests it."""

from scheduler.gang import effects
from scheduler.lifecycle import actions
from scheduler.lifecycle.context import Context
from scheduler.lifecycle.tracked_gangs import TrackedGang
from scheduler.lifecycle.views import faulty_pods
from scheduler.lifecycle.views.eviction import last_checkpoints
from scheduler.model import names
from scheduler.workloads import replacements

TIMER = "unhealthy"

PERSIST_S = 30.0
"""How long a fault must last. A false alarm has time to end, or to turn out to be widespread."""


def detect(ctx: Context, gang: TrackedGang, now: float) -> actions.Step[None]:
    fatal = (fault.pod for fault in faulty_pods.of(ctx, gang) if fault.fatal)
    faulty = [pod for pod in fatal if pod.replaceable and pod.uid not in ctx.victims]
    notes = last_checkpoints.annotations_of(ctx.view, gang.workload)
    wanted = bool(faulty) and any(each.get(names.REPLACE_UNHEALTHY) == "true" for each in notes)
    due = gang.since(TIMER, wanted, now) + PERSIST_S
    if now < due:
        yield actions.WakeAt(gang, due)
    elif replacements.retry_limit(faulty, ctx.objects, spare=0) is None:
        gang.since(TIMER, False, now)
        yield actions.request_eviction(gang, effects.Eviction.UNHEALTHY, only=faulty)
