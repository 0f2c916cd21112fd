"""Find nodes that should have GPUs but publish none, so that a missing driver is not mistaken for an oversized gang.

Device plugin nodes are reported too, because their GPUs look free although they cannot serve claims.
"""

import itertools
from collections.abc import Iterator
from functools import lru_cache

import numpy as np

from scheduler.controller.messages import device_holders, unschedulable_nodes, waits, wording
from scheduler.core.model import gangs, names, reasons, requests
from scheduler.core.model.causes import Cause
from scheduler.core.snapshot import node_masks, topologies
from scheduler.inputs.cluster import fleet

TYPE = "node.kubernetes.io/instance-type"

NAMED = 3
"""The maximum number of nodes listed in a message."""

wording.define(
    SelectedWithoutGPUs=lambda nodes: (
        "the nodes that it selects publish no GPUs; check that they have GPUs and that their driver is running: "
        f"{reasons.abbreviate_names(nodes, NAMED)}"
    ),
    SelectedWithoutDriver=lambda nodes: (
        "nodes that it selects publish no devices any more; check that their driver is running: "
        f"{reasons.abbreviate_names(nodes, NAMED)}"
    ),
    InstanceTypeWithGPUs=lambda nodes: (
        "some nodes publish no GPUs, although their instance type has GPUs; check that their driver is running: "
        f"{reasons.abbreviate_names(nodes, NAMED)}"
    ),
    DevicePluginNodes=lambda resource, nodes: (
        f"nodes with a device plugin cannot serve claims, and {resource} becomes a claim in namespaces with the label "
        f"{names.MANAGED}: {reasons.abbreviate_names(nodes, NAMED)}; run a DRA driver there instead of the plugin, or label the "
        f"namespace {names.DEVICE_PLUGIN}=true and recreate the pod"
    ),
)


@waits.when(device_holders.LACKING | {reasons.Reason.TOO_LARGE, reasons.Reason.NO_SUCH_NODE})
def without_devices(wait: waits.Wait, gang: gangs.Gang) -> Iterator[Cause]:
    """Yield causes naming the nodes that a gang selects but that publish no GPUs through DRA."""
    live, topology = wait.cache.live, wait.compiled.topology
    if all(role.request.kind is requests.RequestKind.CPU for role in gang.roles):
        return
    selected = node_masks.nodes_eligible_for_any_pod(topology, gang).selected
    # These nodes advertise a resource that the webhook converts to claims, so they look free to the user.
    offers = () if any(member.pod.plugin_devices for member in wait.workload.members) else _offers(live, topology)
    plugged = {topology.nodes[row].name: resource for row, resource in offers if selected[row]}
    if plugged:
        yield Cause.from_facts("DevicePluginNodes", resource=min(plugged.values()), nodes=tuple(plugged))
    if wait.refusal.reason is reasons.Reason.NO_SUCH_NODE:
        yield from () if plugged else itertools.islice(_selected_in_vain(live, topology, gang), 1)
    elif not wait.refusal.message_argument_of_cause("SelectedWithoutDevices", "names"):  # else the refusal names them
        nodes = (live.node(topology.nodes[row].name) for row in _rows(live, topology) if selected[row])
        silent = tuple(node.name for node in nodes if node and not node.away)
        if silent and not unschedulable_nodes.are_starting(wait, silent):
            yield Cause.from_facts("InstanceTypeWithGPUs", nodes=silent)


def _selected_in_vain(live: fleet.Fleet, topology: topologies.Topology, gang: gangs.Gang) -> Iterator[Cause]:
    """Yield a cause for each GPU role that selects only nodes without GPUs, or selects nodes whose driver is down.

    A new pool's first node has no GPUs until its driver runs. A restarted driver may publish different devices, such as
    partitions.
    """
    for role in (role for role in gang.roles if role.request.gpus):
        selected = node_masks.find_eligible_nodes(topology, role.request.nodes).selected
        nodes = tuple(filter(live.node, (topology.nodes[row].name for row in np.flatnonzero(selected))))
        if nodes and not topology.gpus[selected].any():
            yield Cause.from_facts("SelectedWithoutGPUs", nodes=nodes)
        elif down := tuple(node for node in filter(live.lacks_driver, nodes) if not _has_plugin(live, node)):
            yield Cause.from_facts("SelectedWithoutDriver", nodes=down)


def _has_plugin(live: fleet.Fleet, node: str) -> bool:
    machine = live.machine(node)
    return machine is not None and bool(machine.plugin_devices)


@lru_cache(maxsize=1)
def _offers(live: fleet.Fleet, topology: topologies.Topology) -> tuple[tuple[int, str], ...]:
    """Return (node index, resource) for each advertised extended resource that the webhook converts to ResourceClaims."""
    nodes = (live.node(node.name) for node in topology.nodes) if live.options.claimed else ()
    offered = ((row, *each) for row, node in enumerate(nodes) if node for each in node.extended)
    return tuple((row, resource) for row, resource, count in offered if count and resource in live.options.claimed)


@lru_cache(maxsize=1)
def _rows(live: fleet.Fleet, topology: topologies.Topology) -> tuple[int, ...]:
    """Return the indices of nodes that have no GPUs although other nodes of the same instance type do."""
    nodes = (live.node(node.name) for node in topology.nodes)
    types = [dict(node.labels).get(TYPE) if node else None for node in nodes]
    with_gpus = {kind for kind, gpus in zip(types, topology.gpus.tolist(), strict=True) if kind and gpus}
    return tuple(
        row
        for row, kind in enumerate(types)
        if kind in with_gpus and not (topology.gpus[row] or topology.nodes[row].accelerators)
    )
