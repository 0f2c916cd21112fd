"""Reads plain pods, which exist before their Workload and carry more detail: Kueue copies only one spec per pod set."""

from collections.abc import Sequence
from dataclasses import replace

from scheduler.inputs.cluster import caches
from scheduler.inputs.objects import kueue, pod_resources, pods, volumes
from scheduler.inputs.workloads import observed_gangs, roles, well_known

POD_SET = f"{kueue.GROUP}/role-hash"
"""Annotation by which a pod of a plain group names its pod set."""


def coming(
    identity: observed_gangs.Identity, asked: kueue.Workload, cache: caches.ClusterCache
) -> list[tuple[kueue.PodSet, pods.Pod]]:
    """Return (pod set, pod) for each pod that admitting the Workload will start.

    Missing pods are cloned from the first.

    Return [] unless every pod set has a pod, all pods have Kueue's admission gate, and no pod shares its devices.
    """
    members = [pod for pod in cache.gangs.members(identity.key) if not (pod.is_finished_or_abandoned or pod.deleting)]
    if any(well_known.KUEUE_ADMISSION_GATE not in pod.gates or roles.shares_devices(pod) for pod in members):
        return []
    started: list[tuple[kueue.PodSet, pods.Pod]] = []
    for podset in asked.podsets:
        own = [pod for pod in members if identity.kind == "Pod" or pod.annotations.get(POD_SET) == podset.name]
        if not 0 < len(own) <= podset.count:
            return []
        template = with_common_volumes(own[0], own, cache)
        own += [pods.like(template, f"{podset.name}/{index}") for index in range(len(own), podset.count)]
        started += ((podset, pod) for pod in own)
    return started


def with_common_volumes(template: pods.Pod, members: Sequence[pods.Pod], cache: caches.ClusterCache) -> pods.Pod:
    """Return a pod set's template with only the volumes that all of its pods will have.

    While fewer than two pods exist, a PersistentVolumeClaim counts as shared if its access modes allow several nodes.
    """

    def is_common(volume: pod_resources.ClaimedVolume) -> bool:
        if volume.coming is not None:
            return all(any(each.coming == volume.coming for each in pod.volumes) for pod in members)
        claim: volumes.VolumeClaim | None = cache.store["volumeclaims"].get((template.namespace, volume.claim))
        for_several = claim is not None and not claim.modes <= volumes.ONE_NODE
        return (len(members) > 1 or for_several) and all(volume.claim in pod.mounts for pod in members)

    return replace(template, volumes=tuple(filter(is_common, template.volumes)))
