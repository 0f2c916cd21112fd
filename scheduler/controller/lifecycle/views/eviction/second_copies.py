"""Decides whether a pod's replacement may start while the pod may still be running on an unreachable node.

Both copies could write the same checkpoint. So either Kubernetes would do the same in the end, or somebody has agreed.
"""

from collections.abc import Iterator, Mapping

from scheduler.core.model import names
from scheduler.inputs.cluster import caches
from scheduler.inputs.objects import kueue, pods
from scheduler.inputs.workloads import gang_specs, operators, services


def are_allowed(pod: pods.Pod, cache: caches.ClusterCache, by_default: bool) -> bool:
    """Return whether a pod may get a second copy. The annotation nearest to the pod decides.

    `by_default` is the administrator's consent. It leaves out StatefulSets, whose users rely on a single copy.
    """
    notes = list(_annotations(pod, cache))
    for each in notes:
        if names.SAFE_TO_FORCE_DELETE in each:
            return each[names.SAFE_TO_FORCE_DELETE] == "true"
    if any(each.get(kueue.SAFE_TO_DELETE) == "true" for each in notes):
        return True
    if by_default and pod.owner.kind != "StatefulSet":
        return True
    return _is_replaced_while_terminating(pod, cache.gangs.objects) and not _holds_volume(pod, cache)


def _annotations(pod: pods.Pod, cache: caches.ClusterCache) -> Iterator[Mapping[str, str]]:
    """Yield the annotations of a pod, of its owners from the innermost, and of the object that defines its gang."""
    objects, gang = cache.gangs.objects, cache.gang_of(pod)
    yield pod.annotations
    yield gang_specs.annotations(objects.get(pod.owner.kind, pod.namespace, pod.owner.name) or {})
    if (member := services.service_membership_of_pod(pod)) and (spec := cache.services.spec(member.service)):
        yield dict(spec.consent)
    for each in reversed(operators.owning(pod)):
        yield gang_specs.annotations(
            each.object_with_gang_settings(
                each.gang_identity_of_owner(pod.namespace, each.owner_name_of_pod(pod)), objects
            )
        )
    if gang is not None:
        yield gang_specs.annotations(operators.of(gang).object_with_gang_settings(gang, objects))


def _is_replaced_while_terminating(pod: pods.Pod, objects: gang_specs.Objects) -> bool:
    if (pod.owner.api_version, pod.owner.kind) == ("apps/v1", "ReplicaSet"):
        return True
    operator = operators.registry().workloads.get(pod.owner.kind)
    if operator is None or not operator.owner_name_of_pod(pod):
        return False
    item = objects.get(pod.owner.kind, pod.namespace, pod.owner.name)
    return item is not None and operator.replaces_terminating_pod(item, pod)


def _holds_volume(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether a replacement needs a volume that Kubernetes leaves on the pod's node while the pod exists."""
    claims = (cache.store["volumeclaims"].get((pod.namespace, each.claim)) for each in pod.volumes if not each.coming)
    return any(claim is None or claim.is_for_one_node for claim in claims)
