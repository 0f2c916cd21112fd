"""Describes the path between two roles of a unit of serving, over which the KV cache goes from prefill to decode."""

import functools
import itertools
import operator
from collections.abc import Iterator, Mapping, Sequence

import numpy as np

from scheduler.controller.lifecycle import tracked_gangs
from scheduler.controller.lifecycle.views import pod_access
from scheduler.controller.messages import link_messages
from scheduler.core.model import reasons
from scheduler.core.placement.links import gang_links, link_access, pod_links
from scheduler.core.snapshot import snapshots, topologies, trees
from scheduler.endpoints.explain import answer_types, loop_views

type Pods = Sequence[tuple[snapshots.Grant, link_access.PodAccess]]

TRANSPORTS: dict[answer_types.Transport, str] = {
    "nvlink": link_messages.BETWEEN["nvlink"],
    "rdma": "the pods have NICs for RDMA",
    "network": "not all pods request an RDMA NIC, so they use the slower pod network",
    "unknown": "Muster cannot tell whether the pods can use RDMA",
}

ON_ONE_NODE: dict[pod_links.Path, str] = {
    "nvlink": "their GPUs are connected by NVLink, but separate pods cannot use the NVLinks of their node",
    "pcie": "their GPUs are connected only by PCIe",
}


def between_roles(
    loop: loop_views.LoopView, by_role: Mapping[str, Sequence[tracked_gangs.TrackedGang]]
) -> Iterator[answer_types.UnitLink]:
    """Yield the link of each pair of roles that have pods with GPUs. What it states holds for all of these pods."""
    fleet, pods = loop.machine.scoring.topology, dict[str, Pods]()
    for role, gangs in sorted(by_role.items()):
        placed = ((gang.workload, gang.placement) for gang in gangs if gang.plan and gang.placement)
        if own := [pod for each in placed for pod in pod_access.of_pods(loop.cache, fleet, *each, has_peers=True)]:
            pods[role] = own
    for one, other in itertools.combinations(pods, 2):
        yield _describe(fleet, [one, other], [*pods[one], *pods[other]])


def _describe(fleet: topologies.Topology, roles: list[str], pods: Pods) -> answer_types.UnitLink:
    tree, nodes = fleet.tree, sorted({grant.node for grant, _ in pods})
    above = tree.ancestor[:, nodes]
    level = int(np.flatnonzero((above == above[:, :1]).all(axis=1) & (above[:, 0] >= 0))[-1])
    domain, access = tree.names[above[level, 0]], link_access.find_limits(fleet, pods)
    transport = _find_transport(fleet, pods, access)
    clauses = (
        f"{' and '.join(roles)} are {_distance(tree, nodes, level, domain)}",
        _path_on_node(fleet, pods) if len(nodes) == 1 and transport != "nvlink" and not access.lacks_channel else "",
        link_messages.NO_CHANNEL if access.lacks_channel else "",
        TRANSPORTS[transport],
    )
    text = "; ".join(filter(None, clauses))
    return answer_types.UnitLink(roles=roles, level=tree.levels[level], domain=domain, transport=transport, text=text)


def _distance(tree: trees.CompiledTree, nodes: Sequence[int], level: int, domain: str) -> str:
    """Describe where some nodes are, given the smallest domain that has them all and the index of its level."""
    if len(nodes) == 1:
        return f"on the same node, {domain}"
    below = next(each for each in range(level + 1, len(tree.levels)) if (tree.ancestor[each, nodes] >= 0).all())
    spread = reasons.format_count(len(set(tree.ancestor[below, nodes].tolist())), tree.levels[below])
    return f"in the same {tree.levels[level]}, {domain}, across {spread}" if level else f"spread across {spread}"


def _path_on_node(fleet: topologies.Topology, pods: Pods) -> str:
    if any(grant.partitions for grant, _ in pods):
        return ""
    gpus = functools.reduce(operator.or_, (grant.mask for grant, _ in pods))
    links = gang_links.describe_links_of_grant(fleet, snapshots.Grant(pods[0][0].node, gpus, snapshots.FULL))
    return ON_ONE_NODE.get(links.path, "")


def _find_transport(fleet: topologies.Topology, pods: Pods, access: link_access.Access) -> answer_types.Transport:
    between = gang_links.interconnect_between_pods(fleet, [grant for grant, _ in pods])
    if between == "nvlink" and not access.lacks_channel:
        return "nvlink"
    without_nic = [
        pod
        for grant, pod in pods
        if not (
            pod.nic_resource
            or any(nic.rdma and grant.nic_mask >> nic.index & 1 for nic in fleet.nodes[grant.node].nics)
        )
    ]
    if not without_nic:
        return "rdma"
    return "unknown" if all(pod.may_have_nics for pod in without_nic) else "network"
