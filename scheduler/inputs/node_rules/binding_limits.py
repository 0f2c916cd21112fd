"""Refuses the pods with `schedulerName: muster` that need a step which only kube-scheduler or the webhook takes."""

from collections.abc import Iterator

from scheduler.core.model import names
from scheduler.inputs.claims import needs
from scheduler.inputs.cluster import caches, ownership, subscriptions
from scheduler.inputs.node_rules import dynamic_resources
from scheduler.inputs.objects import device_classes, pods, volumes

USE_GATES = f"recreate the pod without that schedulerName, in a namespace with the label {names.MANAGED}=true"

STORAGE = subscriptions.Topic(volumes.KINDS, only_unbound=True)


def check(pod: pods.Pod, cache: caches.ClusterCache) -> None:
    """Raise `RequestError`, with the remedy, if the pod waits for Muster to bind it and Muster can't."""
    if pod.binds_directly and not (pod.node or pod.is_finished_or_abandoned):
        for problem in _problems(pod, cache):
            raise needs.RequestError(f"pod {pod.key}: spec.schedulerName: {names.SCHEDULER}", f"{problem} {USE_GATES}")


def _problems(pod: pods.Pod, cache: caches.ClusterCache) -> Iterator[str]:
    if not cache.options.binds:
        yield "binding is not enabled; have an administrator set the chart value bindPods=true, or"
    for claim in filter(None, (cache.claim(pod.namespace, ref.claim) for ref in pod.claims)):
        is_theirs = claim.rows is None and ownership.requests_muster_devices(claim.spec, cache) is False
        if is_theirs and claim.name not in dynamic_resources.claims_planned_for(pod, cache):
            cache.subscribe(pod, subscriptions.DEVICES)
            yield f"only kube-scheduler allocates the devices of ResourceClaim {claim.name};"
    for resource, count in pod.extended:
        of_class = device_classes.of_resource(cache.store["classes"].values(), resource) if count else None
        if of_class and resource not in cache.options.claimed and not cache.live.anywhere(resource):
            yield f"{resource} is provided by DeviceClass {of_class.name}; request that class in spec.resourceClaims, or"
    for volume in pod.volumes:
        if _needs_existing_volume(pod.namespace, volume.claim, cache):
            cache.subscribe(pod, STORAGE)
            yield (
                f"only kube-scheduler chooses an existing PersistentVolume for PersistentVolumeClaim {volume.claim}; "
                "name one in the claim's spec.volumeName, or"
            )


def _needs_existing_volume(namespace: str, name: str, cache: caches.ClusterCache) -> bool:
    """Return whether a `WaitForFirstConsumer` claim would get an existing volume, which kube-scheduler prefers."""
    claim: volumes.VolumeClaim | None = cache.store["volumeclaims"].get((namespace, name))
    key = f"{namespace}/{name}"
    if claim is None or claim.volume or claim.selected or has_reserved_volume(namespace, name, cache):
        return False
    class_name, storage = volumes.storage_class(claim.storage_class, cache.store["storageclasses"])
    if storage is None or not storage.waits:
        return False
    free = (volume for volume in cache.store["volumes"].values() if volume.free)
    return not storage.makes or any(volume.suits(key, claim, class_name) for volume in free)


def has_reserved_volume(namespace: str, name: str, cache: caches.ClusterCache) -> bool:
    """Return whether a volume's `claimRef` names the claim, so that kube-controller-manager binds the two."""
    key, claim = f"{namespace}/{name}", cache.store["volumeclaims"].get((namespace, name))
    reserved = (cache.store["volumes"][each] for each in cache.meant.get(key, ()))
    return claim is not None and any(volume.suits(key, claim, "") for volume in reserved)
