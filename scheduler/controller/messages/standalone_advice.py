"""Find pods that seem to belong together but are not a gang, because Muster does not read their owner."""

from scheduler.core.model import names, serving_units
from scheduler.inputs.cluster import caches
from scheduler.inputs.node_rules import inter_pod_affinity
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import identities, observed_gangs, operators, well_known


def no_gang(cache: caches.ClusterCache, workload: observed_gangs.ObservedGang) -> str:
    """Return a warning with a remedy if a standalone pod has peers that it should probably start with, else ""."""
    if workload.identity.kind != identities.STANDALONE or not workload.members:
        return ""
    if workload.gang and serving_units.unit_of(workload.gang):
        return ""
    pod = workload.members[0].pod
    if pod.has_required_affinity and inter_pod_affinity.beside(pod, pod, cache):
        peers = "the pods that its podAffinity selects"
    elif _has_siblings(cache, pod):
        peers = f"the other pods of {pod.owner.kind} {pod.owner.name}"
    else:
        return ""
    remedy = f"set the annotations {names.GANG_NAME} and {names.GANG_SIZE} on all of them"
    if unread := [
        each.watches[0] for each in operators.owning(pod) if not each.can_watch_owner_objects(cache.gangs.objects)
    ]:
        remedy = f"let Muster list and watch {unread[0].plural}.{unread[0].group}, or {remedy}"
    return (
        f"this pod and {peers} are not a gang, so some may hold GPUs while others wait; to start them together, "
        f"{remedy}"
    )


def _has_siblings(cache: caches.ClusterCache, pod: pods.Pod) -> bool:
    """Return whether a custom resource owns this pod and another live pod with the same device requests."""
    if "." not in pod.owner.api_version or pod.owner.kind in well_known.SERVICES or identities.is_cleanup(pod):
        return False
    asked = [ref.template for ref in pod.claims], pod.extended
    others = (each for each in cache.indexed.in_namespace(pod.namespace) if each.owner.uid == pod.owner.uid)
    living = (each for each in others if each.uid != pod.uid and not (each.is_finished_or_abandoned or each.deleting))
    return any(([ref.template for ref in each.claims], each.extended) == asked for each in living)
