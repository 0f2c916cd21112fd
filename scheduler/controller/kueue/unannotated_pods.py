"""Detects pods that an operator created before Kueue added the gang annotations to the job's templates."""

from scheduler.core.model import reasons
from scheduler.inputs.cluster import caches
from scheduler.inputs.objects import kueue
from scheduler.inputs.workloads import identities, observed_gangs, operators

NAMED = 2
"""The maximum number of pod names in a message."""


def text(cache: caches.ClusterCache, identity: observed_gangs.Identity, workload: kueue.Workload) -> str:
    """Return a message if all device pods of a Workload's job lack the gang annotation, else "".

    Such pods cannot use a reservation. Before admission, the message describes what to wait for. One unannotated
    launcher is tolerated.
    """
    if identity.kind != identities.ANNOTATED or workload.owner.kind not in operators.registry().unwatched_jobs:
        return ""
    if any(
        pod.has_devices and not (pod.is_finished_or_abandoned or pod.deleting)
        for pod in cache.gangs.members(identity.key)
    ):
        return ""
    own = (pod for pod in cache.indexed.in_namespace(workload.namespace) if pod.owner.uid == workload.owner.uid)
    living = (pod for pod in own if pod.has_devices and not (pod.is_finished_or_abandoned or pod.deleting))
    names = sorted(pod.name for pod in living if not identities.written_name(pod))
    tolerated = 1 if identities.late_pod_set(workload.owner.kind) else 0
    if len(names) <= tolerated:
        return ""
    if not workload.admitted:
        return (
            f"the termination of its pods {reasons.summarize_names(names, NAMED)}, which were created before the admission: "
            "delete them"
        )
    return (
        f"its pods {reasons.summarize_names(names, NAMED)} lack the fields that Kueue sets at admission, and are placed when "
        "they are created"
    )
