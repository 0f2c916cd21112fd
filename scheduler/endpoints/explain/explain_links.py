"""Explain API answers about how a gang's devices are connected, and about who holds the devices of a node."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

import msgspec

from scheduler.common.apiserver import readable_namespaces
from scheduler.controller.lifecycle import tracked_gangs
from scheduler.controller.lifecycle.views import link_records
from scheduler.controller.messages import link_messages, workload_names
from scheduler.core.model import devices, nodes
from scheduler.core.placement import placements
from scheduler.core.placement.links import comparisons, gang_links, link_access, node_trees, pod_links
from scheduler.core.snapshot import snapshots, topologies
from scheduler.endpoints.explain import answer_types, loop_views
from scheduler.inputs.cluster import caches, foreign_usage
from scheduler.inputs.objects import claims, node_devices, pods

GANG_TREES = 2
"""The maximum number of nodes that are drawn for a gang."""

type DeviceHolders = Iterator[tuple[str, node_trees.DeviceHolder]]
"""The names of GPUs and NICs, each with one of its holders."""


class PodDevices(NamedTuple):
    """The fields of `answer_types.Pod` that have these names."""

    links: answer_types.Links | None
    own_links: str
    node_trees: list[node_trees.NodeTree]


def _links(
    described: gang_links.GangLinks,
    comparison: comparisons.Comparison | None,
    access: link_access.Access = link_access.UNLIMITED,
) -> answer_types.Links:
    return answer_types.Links(
        text=link_messages.of_gang(described, access=access),
        source=described.source,
        between=described.between,
        groups=list(described.groups),
        quality=comparison.quality if comparison else "unknown",
        shortfalls=list(comparison.shortfalls) if comparison else [],
        comparison=link_messages.of_comparison(comparison, described) if comparison else [],
    )


def of_gang(loop: loop_views.LoopView, gang: tracked_gangs.TrackedGang) -> answer_types.Links | None:
    """Describe the links of a gang's placement, or return None if it has neither GPUs nor NICs."""
    if (placement := gang.placement) is None:
        return None
    described = link_access.describe_usable_links(loop.machine.scoring.topology, placement, gang.access)
    if comparison := gang.links or link_records.restore(loop.machine, gang):
        comparison = comparisons.limit_to_access(comparison, placement, gang.access)
    return _links(described, comparison, gang.access) if described.groups else None


def of_pod(
    loop: loop_views.LoopView,
    readable: readable_namespaces.ReadableNamespaces,
    gang: tracked_gangs.TrackedGang | None,
    pod: pods.Pod,
) -> PodDevices:
    """Describe the devices that a pod has, whoever allocated them, or else those that are planned for it."""
    fleet, planned = loop.machine.scoring.topology, _planned(gang, pod)
    own = _allocated(loop, pod) or (gang_links.describe_links_of_grant(fleet, planned) if planned else None)
    shown = of_gang(loop, gang) if gang and planned else None
    if own is None or not (own.gpus or own.nics):
        return PodDevices(shown, "", [])
    alone = gang_links.GangLinks(groups=(gang_links.LinkedPods(pods=1, links=own),), between="none", source=own.source)
    row = planned.node if planned else fleet.row.get(pod.node)
    trees = node_trees_of(loop, readable, [] if row is None else [row], pod=pod)
    return PodDevices(shown or _links(alone, None), link_messages.of_pod(own), trees)


def claims_of(cache: caches.ClusterCache, pod: pods.Pod) -> list[claims.Claim]:
    """Return the allocated claims of a bound, unfinished pod, including the one for its extended resources."""
    if not pod.node or pod.finished:
        return []
    named = (cache.claim(pod.namespace, ref.claim) for ref in pod.claims)
    owned = (each for each in cache.claim_index.on_pool.get(pod.node, {}).values() if each.owner.uid == pod.uid)
    return list({each.uid: each for each in (*named, *owned) if each and each.rows}.values())


def _allocated(loop: loop_views.LoopView, pod: pods.Pod) -> pod_links.PodLinks | None:
    """Return the links of the devices that a pod holds according to the API server, if it holds any."""
    machine = loop.cache.live.machine(pod.node)
    if machine is None or pod.finished:
        return None
    grant = foreign_usage.devices(machine, [row for claim in claims_of(loop.cache, pod) for row in claim.rows or ()])
    if machine.gpu_resource in dict(machine.plugin_devices).keys() & dict(pod.plugin_devices):
        grant = foreign_usage.with_plugin_devices(grant or snapshots.Grant(0), machine, pod.plugin_devices)
    return pod_links.describe_pod_links(machine.topology, grant) if grant else None


def _planned(gang: tracked_gangs.TrackedGang | None, pod: pods.Pod) -> snapshots.Grant | None:
    """Return the node and devices of one of a gang's pods, if it has any."""
    if gang is None or gang.placement is None:
        return None
    return dict(zip(gang.ranked, gang.placement.grants, strict=False)).get(pod.uid)


def drawn_nodes(fleet: topologies.Topology, placement: placements.Placement | None) -> list[int]:
    """Choose the nodes to draw for a gang: the first one for each way in which its pods are connected."""
    first: dict[object, int] = {}
    for grant in placement.grants if placement else ():
        if grant.mask or grant.nic_mask:
            first.setdefault(gang_links.describe_links_of_grant(fleet, grant), grant.node)
    return list(dict.fromkeys(first.values()))[:GANG_TREES]


def node_trees_of(
    loop: loop_views.LoopView,
    readable: readable_namespaces.ReadableNamespaces,
    rows: Sequence[int],
    gang: str = "",
    pod: pods.Pod | None = None,
) -> list[node_trees.NodeTree]:
    """Return the trees of some nodes with their holders, without the names of those that the caller may not read.

    The devices of the gang with the key `gang` are selected, or those of `pod`.
    """
    fleet, names = loop.machine.scoring.topology, {loop.machine.scoring.topology.nodes[row].name for row in rows}
    unavailable = defaultdict[str, set[str]](set)
    for node, device, _ in loop.compiled.tainted:
        if node in names:
            unavailable[node].add(device)
    trees = []
    for row in rows:
        machine, holders = fleet.nodes[row], defaultdict[str, list[node_trees.DeviceHolder]](list)
        for device, holder in _holders(loop, row):
            if holder.namespace not in readable:
                holder = node_trees.DeviceHolder(partition=holder.partition, milli=holder.milli, hidden=True)
            is_of_pod = pod is not None and (holder.namespace, holder.pod) == (pod.namespace, pod.name)
            is_selected = is_of_pod or (bool(gang) and holder.gang == gang)
            holders[device].append(msgspec.structs.replace(holder, selected=is_selected))
        failed = {gpu.name for gpu in machine.gpus if loop.machine.snapshot.failed_gpus[row] >> gpu.index & 1}
        trees.append(node_trees.build_node_tree(machine, holders, failed | unavailable[machine.name]))
    return trees


def _holders(loop: loop_views.LoopView, row: int) -> DeviceHolders:
    """Yield what pods hold according to the API server, and then what is planned for gangs that hold nothing there yet."""
    topology = loop.machine.scoring.topology.nodes[row]
    machine = loop.cache.live.machine(topology.name)
    allocated = [*_of_claims(loop, machine), *_of_plugin(loop, machine)] if machine else []
    yield from allocated
    present = {holder.gang for _, holder in allocated}
    for placed in loop.machine.placed_gangs.on_node(row):
        if (key := placed.gang.name) not in present:
            name = str(workload_names.of(loop.tracked[key].workload, whole=True)) if key in loop.tracked else ""
            holder = node_trees.DeviceHolder(namespace=key.partition("/")[0], gang=key, workload=name)
            for grant in (grant for grant in placed.placement.grants if grant.node == row):
                yield from _of_grant(topology, grant, holder)


def _of_claims(loop: loop_views.LoopView, machine: node_devices.NodeDevices) -> DeviceHolders:
    cache, known = loop.cache, machine.devices()
    for _, claim in sorted(cache.claim_index.on_pool.get(machine.topology.name, {}).items()):
        users = [_holder(loop, pod) for pod in map(cache.pod, sorted(cache.gangs.users(claim))) if pod]
        for row in claim.rows or ():
            if row.device not in known or (grant := foreign_usage.devices(machine, [row])) is None:
                continue
            whole, milli = devices.parent_device_name(row.device), grant.milli or snapshots.FULL
            for user in users or [node_trees.DeviceHolder(namespace=claim.namespace)]:
                yield (
                    whole,
                    msgspec.structs.replace(user, partition="" if whole == row.device else row.device, milli=milli),
                )


def _of_plugin(loop: loop_views.LoopView, machine: node_devices.NodeDevices) -> DeviceHolders:
    for pod in loop.cache.indexed.on_node(machine.topology.name) if machine.plugin_devices else ():
        if pod.plugin_devices and not pod.finished:
            grant = foreign_usage.with_plugin_devices(snapshots.Grant(0), machine, pod.plugin_devices)
            yield from _of_grant(machine.topology, grant, _holder(loop, pod))


def _of_grant(machine: nodes.NodeTopology, grant: snapshots.Grant, holder: node_trees.DeviceHolder) -> DeviceHolders:
    """A grant does not say which profile a partition has, so only its part of the GPU is shown."""
    for index in grant.gpus:
        own = replace(grant, partitions=tuple(each for each in grant.partitions if each[0] == index))
        yield (
            machine.gpus[index].name,
            msgspec.structs.replace(holder, milli=grant.milli or min(own.gpu_milli, snapshots.FULL)),
        )
    yield from ((nic.device_name, holder) for nic in machine.nics if grant.nic_mask >> nic.index & 1)


def _holder(loop: loop_views.LoopView, pod: pods.Pod) -> node_trees.DeviceHolder:
    identity = loop.cache.gang_of(pod)
    key = loop.cache.plans.holders.get(pod.uid) or (identity.key if identity else "")
    gang = loop.tracked.get(key)
    name = str(workload_names.of(gang.workload, whole=True)) if gang else workload_names.of_pod(pod)
    return node_trees.DeviceHolder(namespace=pod.namespace, pod=pod.name, gang=key, workload=name)
