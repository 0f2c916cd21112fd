"""Released pods that kube-scheduler does not bind before a driver has attached their devices to the node (KEP-5007)."""

from collections.abc import Iterable, Iterator

from scheduler.cluster import world
from scheduler.objects import claims
from scheduler.workloads import plans


def pending(known: world.World, namespace: str, planned: Iterable[plans.PlannedPod]) -> tuple[list[str], list[str]]:
    """Return the devices of some pods that are not attached yet, and the conditions that their drivers have still to set."""
    missing = {
        f"{pod.node}/{device.device}": device.missing
        for pod in planned
        for claim in _claims(known, namespace, pod)
        for device in claim.unattached
    }
    return sorted(missing), sorted({name for several in missing.values() for name in several})


def failure(known: world.World, namespace: str, pod: plans.PlannedPod) -> str:
    """Say what a driver says of a device of a pod that it can't attach; "" for nothing."""
    unattached = (device for claim in _claims(known, namespace, pod) for device in claim.unattached)
    return next(
        (f"{pod.node}/{each.device} can't be attached: {each.failure}" for each in unattached if each.failure), ""
    )


def taken_back(known: world.World, namespace: str, pod: plans.PlannedPod) -> str:
    """Say which device of a pod kube-scheduler has taken back because it was not attached in time; "" for none."""
    freed = {claim.uid for claim in _claims(known, namespace, pod) if claim.rows is None}
    rows = (row for claim in pod.claims if claim.uid in freed for row in claim.rows)
    late = next((row.device for row in rows if "bindingConditions" in known.live.binding_conditions(row)), "")
    return late and f"{pod.node}/{late} was not attached in time, and kube-scheduler took it back"


def _claims(known: world.World, namespace: str, pod: plans.PlannedPod) -> Iterator[claims.Claim]:
    """Yield the claims of a plan that still are the same."""
    seen = (known.claim(namespace, claim.name) for claim in pod.claims)
    planned = {claim.uid for claim in pod.claims}
    return (claim for claim in seen if claim is not None and claim.uid in planned)
