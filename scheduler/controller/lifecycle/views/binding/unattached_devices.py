"""Ungated pods that kube-scheduler does not bind until a driver has attached their devices to the node (KEP-5007)."""

from collections.abc import Iterable, Iterator

from scheduler.core.model.causes import Cause
from scheduler.inputs.cluster import caches
from scheduler.inputs.objects import claims
from scheduler.inputs.workloads import plans


def pending(
    cache: caches.ClusterCache, namespace: str, planned: Iterable[plans.PlannedPod]
) -> tuple[list[str], list[str]]:
    """Return the planned pods' devices that are not attached yet, and the binding conditions that are still unset."""
    missing = {
        f"{pod.node}/{device.device}": device.missing
        for pod in planned
        for claim in _claims(cache, namespace, pod)
        for device in claim.unattached
    }
    return sorted(missing), sorted({name for several in missing.values() for name in several})


def failed(cache: caches.ClusterCache, namespace: str, pod: plans.PlannedPod) -> Cause | None:
    """Return a cause if a driver has failed to attach one of the pod's devices."""
    unattached = (device for claim in _claims(cache, namespace, pod) for device in claim.unattached)
    first = next((each for each in unattached if each.failure), None)
    return (
        Cause.from_facts("AttachFailed", node=pod.node, device=first.device, failure=first.failure) if first else None
    )


def timed_out(cache: caches.ClusterCache, namespace: str, pod: plans.PlannedPod) -> Cause | None:
    """Return a cause if kube-scheduler deallocated one of the pod's devices because it was not attached in time."""
    freed = {claim.uid for claim in _claims(cache, namespace, pod) if claim.rows is None}
    rows = (row for claim in pod.claims if claim.uid in freed for row in claim.rows)
    late = next((row.device for row in rows if "bindingConditions" in cache.live.binding_conditions(row)), "")
    return Cause.from_facts("AttachTimedOut", node=pod.node, device=late) if late else None


def _claims(cache: caches.ClusterCache, namespace: str, pod: plans.PlannedPod) -> Iterator[claims.Claim]:
    """Yield the planned pod's claims that still exist with the same UID."""
    seen = (cache.claim(namespace, claim.name) for claim in pod.claims)
    planned = {claim.uid for claim in pod.claims}
    return (claim for claim in seen if claim is not None and claim.uid in planned)
