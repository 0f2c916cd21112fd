"""Ungated pods that kube-scheduler has not bound, and what they wait for."""

from collections.abc import Sequence

from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views.binding import unattached_devices
from scheduler.core.model import node_constraints
from scheduler.core.model.causes import Cause
from scheduler.inputs.objects import node_selection
from scheduler.inputs.objects.pods import Pod
from scheduler.inputs.workloads import plans, pod_quorums


def ungated(gang: TrackedGang) -> list[Pod]:
    """Return the pods of a gang that were ungated for a node, and wait for kube-scheduler."""
    return [pod for pod in gang.pods if pod.place and not (pod.node or pod.is_finished_or_abandoned or pod.deleting)]


def planned(gang: TrackedGang, waiting: Sequence[Pod]) -> list[plans.PlannedPod]:
    """Return the entries of the gang's plan for the `waiting` pods."""
    uids = {pod.uid for pod in waiting}
    return [pod for pod in gang.planned_pods if pod.uid in uids]


def missing_quorum(ctx: Context, gang: TrackedGang, waiting: Sequence[Pod]) -> str:
    """Describe the PodGroup that has too few live pods for kube-scheduler to bind the `waiting` pods, or return "".

    kube-scheduler does not report this on the pods.
    """
    return pod_quorums.lacking(waiting, ctx.all_stages(gang), ctx.objects)


def unattached(ctx: Context, gang: TrackedGang, waiting: Sequence[Pod]) -> tuple[list[str], list[str]]:
    """Return the `waiting` pods' devices that are not attached yet, and the binding conditions that are still unset."""
    return unattached_devices.pending(ctx.cache, gang.workload.identity.namespace, planned(gang, waiting))


def unprovisioned(ctx: Context, waiting: Sequence[Pod]) -> list[str]:
    """Return the PersistentVolumeClaims whose volumes are being provisioned for the nodes of some pods."""
    claims = ctx.stored("volumeclaims")
    used = {(pod.namespace, volume.claim) for pod in waiting for volume in pod.volumes}
    return sorted("/".join(key) for key in used if key in claims and claims[key].selected and not claims[key].volume)


def first_exclusion(ctx: Context, gang: TrackedGang, waiting: Sequence[Pod]) -> Cause | None:
    """Return the first cause for which a `waiting` pod can no longer start on its planned node, or None."""
    nodes = {pod.uid: pod.node for pod in gang.planned_pods}
    return next(filter(None, (exclusion(ctx, nodes.get(pod.uid, ""), pod.nodes) for pod in waiting)), None)


def exclusion(ctx: Context, name: str, wanted: node_constraints.NodeConstraints) -> Cause | None:
    """Return a cause if node `name` is unschedulable for a pod with constraints `wanted`, or no longer matches them."""
    if ctx.compiled.closes(name, wanted):
        return Cause.from_facts("NodeUnschedulable", node=name, state=ctx.compiled.closed[name])
    node = ctx.cache.live.node(name)
    labels = node.current_labels if node else {}
    if node is None or node_selection.selects(node_selection.asked_by(wanted), name, labels):
        return None
    unmet = [str(each) for each in wanted.selector if not node_selection.selects(((each,),), name, labels)]
    return Cause.from_facts("NodeRelabeled", node=name, unmet=tuple(unmet))
