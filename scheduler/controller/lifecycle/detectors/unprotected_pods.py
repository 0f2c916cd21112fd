"""Protects the pods of a running gang from consolidation, and ends that protection on a node that is being deleted.

Most pods are protected when they are ungated. The others are pods without devices, pods that started before their
peers, and pods that an earlier release placed. Karpenter does not drain a protected pod even if the cloud is about to
take its node away, so that pod would get no time to write a checkpoint.
"""

from scheduler.controller.lifecycle import actions
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.tracked_gangs import State, TrackedGang
from scheduler.inputs.workloads import karpenter_protection, well_known


def detect(ctx: Context, gang: TrackedGang, now: float) -> actions.Step[None]:
    protects = ctx.cache.admission.autoscaler == well_known.KARPENTER and gang.state is State.RUNNING
    if not (protects or ctx.compiled.closed):
        return
    alive = [pod for pod in ctx.all_stages(gang) if not (pod.is_finished_or_abandoned or pod.deleting)]
    protects = protects and len(alive) > 1 and any(pod.ungated for pod in alive)
    for pod in (pod for pod in alive if pod.node):
        node = ctx.cache.live.node(pod.node)
        if node is not None and node.deleting:
            if annotations := karpenter_protection.end_of_protection(pod.annotations):
                yield actions.Annotate(pod, annotations)
        elif protects and (added := karpenter_protection.protection(pod.annotations)):
            yield actions.Annotate(pod, added)
