"""Protects from consolidation those pods of a running gang that were not protected when they were ungated.

These are pods without devices, pods that started before their peers, and pods that an earlier release placed.
"""

from scheduler.lifecycle import actions
from scheduler.lifecycle.context import Context
from scheduler.lifecycle.tracked_gangs import State, TrackedGang
from scheduler.workloads import consolidation, well_known


def detect(ctx: Context, gang: TrackedGang, now: float) -> actions.Step[None]:
    if ctx.cache.admission.autoscaler != well_known.KARPENTER or gang.state is not State.RUNNING:
        return
    alive = [pod for pod in ctx.all_stages(gang) if not (pod.gone or pod.deleting)]
    if len(alive) > 1 and any(pod.ungated for pod in alive):
        for pod in alive:
            if pod.node and (annotations := consolidation.protection(pod.annotations)):
                yield actions.Annotate(pod, annotations)
