"""What LimitRanges say of extended resources that become claims.

LimitRanger of kube-apiserver checks a pod after all webhooks. It knows no claims, and refuses a pod that lacks a resource with a
maximum. So the pod keeps the amount 0, and what it asked for is checked here.
"""

from collections.abc import Iterable, Iterator

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.common.http import admission_review
from scheduler.model import quantities
from scheduler.web.pod_rules import extended_requests

LIMITS = "default", "defaultRequest", "max", "min", "maxLimitRequestRatio"


class Forbidden(ValueError):
    """A pod that a LimitRange does not allow, or one that LimitRanger would refuse whatever it asks for."""


def named(ranges: Iterable[JsonObject], pod: admission_review.Pod, resources: Iterable[str]) -> frozenset[str]:
    """Return those of some extended resources that the LimitRanges of a namespace name.

    Raises
    ------
    Forbidden
    """
    limited = set()
    for item in ranges:
        where = f"LimitRange {item['metadata']['name']}"
        for limit in (item.get("spec") or {}).get("limits") or ():
            for resource in resources:
                if any(resource in (limit.get(field) or {}) for field in LIMITS):
                    _check(limit, where, pod, resource)
                    limited.add(resource)
    return frozenset(limited)


def _check(limit: JsonObject, where: str, pod: admission_review.Pod, resource: str) -> None:
    """Refuse a pod that asks for more than a maximum; a minimum holds for no pod with claims."""
    for field in ("min", "maxLimitRequestRatio"):
        if quantities.milli((limit.get(field) or {}).get(resource, 0)) > 0:
            raise Forbidden(
                f"{where} has {field} for {resource}, which becomes a claim in this namespace, and no LimitRange counts "
                f"claims: remove {resource} from {field}"
            )
    most = (limit.get("max") or {}).get(resource)
    if most is None:
        return
    for amount in _amounts(limit["type"], pod, resource):
        if amount > quantities.milli(most):
            raise Forbidden(f"{where} allows {resource}: {most} per {limit['type']}, got {amount / 1000:g}")


def _amounts(kind: str, pod: admission_review.Pod, resource: str) -> Iterator[int]:
    """Yield what each container asks for, or the whole pod, in thousandths."""
    containers, initial = pod.spec.containers or (), pod.spec.init_containers or ()
    if kind == "Pod":
        yield extended_requests.total(pod.metadata.name, containers, initial, resource)
    elif kind == "Container":
        for container in (*containers, *initial):
            yield extended_requests.amount(pod.metadata.name, container.resources, resource)
