"""Detects native PodGroups for which kube-scheduler would bind no pod, because too few pods are active or one is gated.

kube-scheduler does not count finished pods. The last pods of a Job with a gang policy therefore cannot be replaced
unless its minimum is lowered.
"""

from collections.abc import Iterable, Sequence

from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, well_known
from scheduler.inputs.workloads.groups import group_rules


def lacking(waiting: Iterable[pods.Pod], members: Sequence[pods.Pod], objects: gang_specs.Objects) -> str:
    """Return a message if a waiting pod's PodGroup has fewer unfinished pods than its ``minCount``, else "".

    Parameters
    ----------
    waiting : iterable of Pod
        The pods that need to be bound.
    members : sequence of Pod
        All pods of their gang, including the waiting pods.
    """
    groups = sorted({(pod.namespace, pod.group) for pod in waiting if pod.group})
    living = [(pod.namespace, pod.group) for pod in members if not pod.finished] if groups else []
    for group in groups:
        least = gang_specs.gang_rule(objects.get(well_known.POD_GROUP, *group) or {}).get("minCount") or 0
        has = living.count(group) + len(group_rules.beside(*group, members, objects))
        if has < least:
            return (
                f"{least} active pods in PodGroup {'/'.join(group)}, which has {has}: kube-scheduler binds no pod "
                "until then, and does not count pods that have ended; lower the minCount of the group, or of its Job"
            )
    return ""


def gated(waiting: Iterable[pods.Pod], others: Iterable[pods.Pod], objects: gang_specs.Objects) -> list[pods.Pod]:
    """Return the gated pods in `others` that keep kube-scheduler from binding the `waiting` pods.

    kube-scheduler queues all pods under one root group as a single entry, regardless of policies, and any gate blocks
    that entry.
    """
    tops = {group_rules.top(pod, objects) for pod in waiting if pod.group}
    gated_pods = (
        (pod for pod in others if pod.group and pod.gates and not (pod.is_finished_or_abandoned or pod.deleting))
        if tops
        else ()
    )
    return sorted((pod for pod in gated_pods if group_rules.top(pod, objects) in tops), key=lambda pod: pod.name)
