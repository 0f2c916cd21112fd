"""Decides whether pods that Muster binds can afford to wait unbound while their volumes are provisioned.

kube-scheduler ignores the `nominatedNodeName` of another scheduler's pod, so only a Binding holds a node against it.
But a bound pod can't move if the provisioning fails. So pods wait unbound as long as another node would do.
"""

from collections.abc import Iterable, Sequence

from scheduler.controller.lifecycle.views.binding.node_filters import NodeFilters
from scheduler.inputs.cluster import caches
from scheduler.inputs.node_rules import inter_pod_affinity, shared_volumes
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads.plans import PlannedPod


def exist(cache: caches.ClusterCache, targets: Sequence[tuple[pods.Pod, PlannedPod]]) -> bool:
    """Return whether each role of a plan fits on a node outside all plans, within the reach of its new volumes."""
    filters, planned = NodeFilters(cache), {*cache.plans.planned.values()}
    unstarted = {node for uid, node in cache.plans.planned.items() if (pod := cache.pod_of(uid)) and not pod.node}
    others = sorted((name for _, name in cache.store["nodes"] if name not in unstarted), key=planned.__contains__)
    roles = {place.role: (pod, place) for pod, place in targets}.values()
    return all(any(not filters.misfit(pod, name) for name in _like(cache, pod, place, others)) for pod, place in roles)


def _like(cache: caches.ClusterCache, pod: pods.Pod, place: PlannedPod, others: Iterable[str]) -> Iterable[str]:
    """Yield the nodes that can reach the pod's new volumes, and have as many unallocated GPUs as its claims get devices."""
    keys = [key for each in pod.volumes for key in shared_volumes.topology_keys(pod.namespace, each.claim, cache)]
    wanted = [inter_pod_affinity.label_value(key, place.node, cache) for key in keys]
    devices = sum(len(claim.rows) for claim in place.claims)
    for name in others:
        machine = cache.live.machine(name)
        gpus = len(machine.topology.gpus) if machine and machine.driver else 0
        has_devices = not devices or gpus - len(set(cache.claim_index.devices_in_use(name))) >= devices
        if has_devices and [inter_pod_affinity.label_value(key, name, cache) for key in keys] == wanted:
            yield name
