"""Compute a pod's GPU request from the extended resources of its containers.

Claims are handled elsewhere, because an extender request does not include them.
"""

from collections.abc import Iterable

from scheduler.common.http import extender_messages
from scheduler.core.model import node_constraints, quantities, requests

MOST = 1 << 60
"""The cap on quantities: more than any node has, yet safe from overflow in 64-bit arrays."""


def from_containers(pod: extender_messages.Pod, resource: str) -> requests.PodRequest | None:
    """Return a pod's effective GPU, CPU and memory request, or None if it does not request `resource`.

    Init containers and sidecars count as in Kubernetes. Raises `BadRequest` for an invalid or negative quantity, or a
    fractional GPU count.
    """
    gpus = _wanted(pod, resource)
    if gpus == 0:
        return None
    if gpus % 1000:
        raise extender_messages.BadRequest(f"pod {pod.key}: {resource} must be a whole number, got {gpus} thousandths")
    memory_mib = -(-_wanted(pod, "memory") // (1000 << 20))
    return requests.PodRequest(
        cpu_milli=_wanted(pod, "cpu"),
        memory_mib=memory_mib,
        gpus=min(gpus // 1000, 1 << 20),
        nodes=node_constraints.EVERYWHERE,  # kube-scheduler has already checked selectors and taints
    )


def _wanted(pod: extender_messages.Pod, resource: str) -> int:
    """Return how much of a resource a pod needs, in thousandths."""
    spec = pod.spec or extender_messages.PodSpec()
    return total(pod.key, spec.containers or (), spec.init_containers or (), resource)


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
