"""Explains that a gang waits because its head or launcher has started without it."""

from collections.abc import Iterator

from scheduler.controller.messages import waits, wording
from scheduler.core.model.causes import Cause, Source
from scheduler.inputs.node_rules import inter_pod_affinity

wording.define(
    TiedToCompanion=(
        "its pod {pod} is already running on {node}, and the other pods must be near it: capacity elsewhere helps "
        "only if that pod is recreated"
    )
)


def started_ahead(wait: waits.Wait) -> Iterator[Cause]:
    """Name the bound pod without devices to which the pods of a gang without a plan have a required affinity."""
    if wait.planned or not wait.refusal.has_cause_from_source(Source.POD_AFFINITY):
        return
    affine = {member.pod.affinity: member.pod for member in wait.workload.members}.values()
    for pod in (pod for pod in wait.companions if pod.node and not pod.deleting):
        if any(inter_pod_affinity.beside(other, pod, wait.cache) for other in affine):
            yield Cause.from_facts("TiedToCompanion", pod=pod.name, node=pod.node)
            return
