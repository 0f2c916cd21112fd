"""Reads from a gang's pods how they get NICs and IMEX channels, beside the devices that Muster chooses."""

import contextlib
from dataclasses import replace

from scheduler.core.model import claims, nodes, plugin_resources
from scheduler.core.placement import placements
from scheduler.core.placement.links import link_access
from scheduler.core.snapshot import snapshots, topologies
from scheduler.inputs.claims import claim_drivers, needs, pod_requests
from scheduler.inputs.cluster import caches
from scheduler.inputs.objects import device_classes, extended_claims, pods
from scheduler.inputs.workloads import observed_gangs

NETWORK_ANNOTATIONS = ("k8s.v1.cni.cncf.io/networks", "networking.gke.io/interfaces")
"""With these, Multus or GKE attaches further interfaces to a pod."""


def of_gang(
    cache: caches.ClusterCache,
    fleet: topologies.Topology,
    workload: observed_gangs.ObservedGang,
    placement: placements.Placement,
) -> link_access.Access:
    """Return which links a placed gang can use."""
    return link_access.find_limits(fleet, of_pods(cache, fleet, workload, placement))


def of_pods(
    cache: caches.ClusterCache,
    fleet: topologies.Topology,
    workload: observed_gangs.ObservedGang,
    placement: placements.Placement,
    has_peers: bool = False,
) -> list[tuple[snapshots.Grant, link_access.PodAccess]]:
    """List what each pod with GPUs has. One pod stands for its role, and a role without pods sets no limit.

    With `has_peers`, the pods also communicate with those of other gangs.
    """
    placed = [(role.name, grant) for _, role, grant in placement.members() if grant.mask]
    examples = {member.role: member.pod for member in workload.members}
    by_role = {
        role: _of_pod(cache, examples[role], has_peers or len(placed) > 1) for role in dict(placed) if role in examples
    }
    found = []
    for role, grant in placed:
        access = by_role.get(role, link_access.PodAccess(may_have_nics=True, has_channel=True))
        if _gives_channel(cache, fleet.nodes[grant.node]):
            access = replace(access, has_channel=True)
        found.append((grant, access))
    return found


def _gives_channel(cache: caches.ClusterCache, node: nodes.NodeTopology) -> bool:
    """Return whether Muster's driver gives a working IMEX channel to the pods of a node."""
    if not (node.gpus[0].fabric_id and {nodes.IMEX, nodes.IMEX_CHANNEL}.isdisjoint(node.lacks)):
        return False
    machine = cache.live.machine(node.name)
    return machine is not None and machine.driver == claims.DRIVER


def _of_pod(cache: caches.ClusterCache, pod: pods.Pod, has_peers: bool) -> link_access.PodAccess:
    others = [name for name, count in pod.extended if count and not plugin_resources.is_accelerator_resource(name)]
    resource = next((name for name in others if name not in pod.claimed and plugin_resources.suggests_nics(name)), "")
    may_have_nics = bool(others) or pod.is_privileged or not pod.annotations.keys().isdisjoint(NETWORK_ANNOTATIONS)
    has_channel, can_share_nics, specs = pod.names_imex_channel, False, {}
    needs_specs = has_peers or any(extended_claims.is_per_gpu_template(ref.template) for ref in pod.claims)
    with contextlib.suppress(needs.RequestError):  # A claim has been deleted since.
        specs = pod_requests.asked(pod, cache.store["claims"], cache.store["templates"]) if needs_specs else {}
    for request in (
        each for spec in specs.values() for whole in spec.requests for each in whole.alternatives or [whole]
    ):
        device_class = cache.store["classes"].get(("", request.device_class))
        classes = {request.device_class: device_class} if device_class else {}
        if any(claims.COMPUTE_DOMAIN_DRIVER in text for text in device_classes.selectors_of(request, classes)):
            has_channel = True
        elif request.name == claims.NICS_PER_GPU and claim_drivers.planned(request, classes, cache.live.catalog()):
            may_have_nics = can_share_nics = True
        elif plugin_resources.suggests_nics(request.device_class):
            may_have_nics = True
        elif "cpu" not in request.device_class:
            may_have_nics |= not claim_drivers.planned(request, classes, cache.live.catalog())
    return link_access.PodAccess(resource, may_have_nics, has_channel, can_share_nics)
