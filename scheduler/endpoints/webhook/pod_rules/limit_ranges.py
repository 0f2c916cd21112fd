"""Enforce LimitRanges on extended resources that the webhook converts to claims.

The LimitRanger admission plugin validates after all mutating webhooks. It ignores claims, and rejects a pod that omits
a resource with a maximum. So the pod keeps the resource with the amount 0, and its original request is checked here.
"""

from collections.abc import Iterable, Iterator

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.common.http import admission_review
from scheduler.core.model import quantities
from scheduler.endpoints.webhook.pod_rules import extended_requests

LIMITS = "default", "defaultRequest", "max", "min", "maxLimitRequestRatio"


class Forbidden(ValueError):
    """The pod exceeds a LimitRange, or the LimitRange cannot be satisfied once the resource becomes a claim."""


def named(ranges: Iterable[JsonObject], pod: admission_review.Pod, resources: Iterable[str]) -> frozenset[str]:
    """Check a pod against LimitRanges, and return the subset of `resources` that they mention. Raises `Forbidden`."""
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
    """Raise `Forbidden` if the pod exceeds `max`, or if the limit has a `min` or ratio, which claims cannot satisfy."""
    for field in ("min", "maxLimitRequestRatio"):
        if quantities.parse_as_milli((limit.get(field) or {}).get(resource, 0)) > 0:
            raise Forbidden(
                f"{where} has {field} for {resource}, which Muster converts to a ResourceClaim in this namespace, "
                f"and a LimitRange cannot limit claims: remove {resource} from {field}"
            )
    most = (limit.get("max") or {}).get(resource)
    if most is None:
        return
    for amount in _amounts(limit["type"], pod, resource):
        if amount > quantities.parse_as_milli(most):
            raise Forbidden(f"{where} allows {resource}: {most} per {limit['type']}, got {amount / 1000:g}")


def _amounts(kind: str, pod: admission_review.Pod, resource: str) -> Iterator[int]:
    """Yield the request for `resource` in thousandths: per container or for the whole pod, by the limit's `kind`."""
    containers, initial = pod.spec.containers or (), pod.spec.init_containers or ()
    if kind == "Pod":
        yield extended_requests.total(pod.metadata.name, containers, initial, resource)
    elif kind == "Container":
        for container in (*containers, *initial):
            yield extended_requests.amount(pod.metadata.name, container.resources, resource)
