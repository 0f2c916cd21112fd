"""Adds up what the containers of a pod request of one resource."""

from collections.abc import Iterable

from scheduler.common.http import extender_messages
from scheduler.core.model import quantities

MOST = 1 << 60
"""The cap on quantities: more than any node has, yet safe from overflow in 64-bit arrays."""


def total(
    pod: str,
    containers: Iterable[extender_messages.Container],
    initial: Iterable[extender_messages.Container],
    resource: str,
) -> int:
    """Return how much of a resource the containers of a pod need together, in thousandths.

    Raises
    ------
    BadRequest
    """
    sidecars = most = 0
    for container in initial:
        wanted = amount(pod, container.resources, resource)
        most = max(most, sidecars + wanted)
        if container.restart_policy == "Always":
            sidecars += wanted
    together = sidecars + sum(amount(pod, container.resources, resource) for container in containers)
    return min(max(together, most), MOST)


def amount(pod: str, resources: extender_messages.Resources | None, resource: str) -> int:
    """Return the request of one container in thousandths, or its limit where it names no request.

    Raises
    ------
    BadRequest
    """
    if resources is None:
        return 0
    text = (resources.requests or {}).get(resource, (resources.limits or {}).get(resource, 0))
    try:
        wanted = quantities.parse_as_milli(text)
    except ValueError as error:
        raise extender_messages.BadRequest(f"pod {pod}: {resource}: {error}") from None
    if wanted < 0:
        raise extender_messages.BadRequest(f"pod {pod}: {resource} must not be negative, got {text}")
    return wanted
