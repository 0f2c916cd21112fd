"""Finds gangs of managed namespaces that kube-scheduler starts pod by pod, since Muster plans none of their devices."""

from collections.abc import Sequence

from scheduler.core.model import nodes
from scheduler.core.model.resource_slices import nvidia_reader, vendors
from scheduler.inputs.claims import claim_drivers
from scheduler.inputs.cluster import caches, ownership
from scheduler.inputs.objects import claims, pods


def find(cache: caches.ClusterCache, members: Sequence[pods.Pod]) -> tuple[pods.Pod, str] | None:
    """Return (pod, warning) if these pods are not gang scheduled because they claim only devices Muster does not plan.

    Returns None otherwise, and always for a single pod or an unmanaged namespace.
    """
    living = [
        pod for pod in members if not pod.is_finished_or_abandoned and pod.scheduler not in ownership.OTHER_SCHEDULERS
    ]
    if len(living) < 2 or not cache.managed(living[0].namespace):
        return None
    claiming = [pod for pod in living if pod.claims]
    if any(pod.plugin_devices for pod in living) or not all(
        ownership.requests_no_muster_devices(pod, cache) for pod in claiming
    ):
        return None
    for pod in claiming:
        for claim, request in ownership.all_device_requests(pod, cache):
            if not (option := next(iter(request.alternatives), request)).admin:
                return pod, (
                    "Muster does not schedule this gang as a whole, so only some of its pods may start: claim "
                    f"{claim} asks for class {option.device_class}, and {_why(option, cache)}"
                )
    return None


def _why(request: claims.Request, cache: caches.ClusterCache) -> str:
    groups = claim_drivers.supply(claim_drivers.kind_of(request), cache.device_classes(), cache.live.catalog()).groups
    driver = min((device.driver for group in groups[:1] for device in group.devices), default="")
    if not driver:
        return "no driver that Muster supports publishes such devices"
    if driver in vendors.NICS:
        return f"Muster plans the NICs of {driver} only for pods with GPUs"
    if driver == nvidia_reader.DRIVER:
        return "Muster does not plan GPUs for virtual machines"
    if driver not in cache.options.drivers:
        return (
            f"Muster does not plan the devices of {driver}; if they are whole accelerators, add the driver to "
            "--extra-drivers of the scheduler"
        )
    return (
        f"Muster plans no partitions or shares of {driver}: only whole devices in the pool of their node, at most "
        f"{nodes.MAX_GPUS}, and only if no other driver or device plugin allocates that node's GPUs"
    )
