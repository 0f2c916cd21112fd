"""Nodes that should have GPUs and have never published any: a gang is not too large where only a driver is missing.

Nodes of a device plugin are named too: their GPUs look free.
"""

from functools import lru_cache

import numpy as np

from scheduler.cluster import fleet
from scheduler.messages import device_holders
from scheduler.model import gangs, names, reasons, requests
from scheduler.snapshot import admissions, topologies

TYPE = "node.kubernetes.io/instance-type"

NAMED = 3
"""Nodes that are named."""


def text(live: fleet.Fleet, topology: topologies.Topology, gang: gangs.Gang, refusal: reasons.Rejection) -> str:
    """Name those that a gang selects which lacks GPUs; "" for none."""
    if all(role.request.kind is requests.RequestKind.CPU for role in gang.roles):
        return ""
    lacks = refusal.reason in device_holders.LACKING or refusal.reason is reasons.Reason.TOO_LARGE
    plugged = _plugged(live, topology, gang) if lacks or refusal.reason is reasons.Reason.NO_SUCH_NODE else ""
    if refusal.reason is reasons.Reason.NO_SUCH_NODE and not plugged:
        return _selected_in_vain(live, topology, gang)
    # Where it has a selector, its refusal names the others.
    return plugged + (_silent(live, topology, gang) if lacks and "no such devices" not in refusal.detail else "")


def _selected_in_vain(live: fleet.Fleet, topology: topologies.Topology, gang: gangs.Gang) -> str:
    """Name the nodes of a role that selects only such without GPUs, as the first of a pool is before its driver runs.

    Or those whose driver is down: it may publish other devices than before, such as partitions.
    """
    for role in (role for role in gang.roles if role.request.gpus):
        selected = admissions.admitted(topology, role.request.nodes).selected
        nodes = list(filter(live.node, (topology.nodes[row].name for row in np.flatnonzero(selected))))
        if nodes and not topology.gpus[selected].any():
            some = reasons.first(nodes, NAMED)
            return (
                f"; the nodes that it selects publish no GPUs, see whether they have any and their driver runs: {some}"
            )
        if some := reasons.first(list(filter(live.lacks_driver, nodes)), NAMED):
            return f"; nodes that it selects publish no devices any more, see whether their driver runs: {some}"
    return ""


def _plugged(live: fleet.Fleet, topology: topologies.Topology, gang: gangs.Gang) -> str:
    """Name the nodes that offer what the webhook turns into claims: they look free to whoever asked by that name."""
    if not (offers := _offers(live, topology)):
        return ""
    selected = admissions.of_any_pod(topology, gang).selected
    own = {topology.nodes[row].name: resource for row, resource in offers if selected[row]}
    if not own:
        return ""
    return (
        f"; nodes of a device plugin serve no claims, and {min(own.values())} becomes a claim in namespaces with the "
        f"label {names.MANAGED}: {reasons.first(list(own), NAMED)}; run a DRA driver there in the place of the plugin, "
        "or run the pod in a namespace without the label"
    )


@lru_cache(maxsize=1)
def _offers(live: fleet.Fleet, topology: topologies.Topology) -> tuple[tuple[int, str], ...]:
    """Return the nodes that offer an extended resource which becomes a claim, each with that resource."""
    nodes = (live.node(node.name) for node in topology.nodes) if live.options.claimed else ()
    offered = ((row, *each) for row, node in enumerate(nodes) if node for each in node.extended)
    return tuple((row, resource) for row, resource, count in offered if count and resource in live.options.claimed)


def _silent(live: fleet.Fleet, topology: topologies.Topology, gang: gangs.Gang) -> str:
    if not (rows := _rows(live, topology)):
        return ""
    selected = admissions.of_any_pod(topology, gang).selected
    nodes = filter(None, (live.node(topology.nodes[row].name) for row in rows if selected[row]))
    some = reasons.first([node.name for node in nodes if not node.away], NAMED)
    return f"; nodes of an instance type with GPUs publish none, see whether their driver runs: {some}" if some else ""


@lru_cache(maxsize=1)
def _rows(live: fleet.Fleet, topology: topologies.Topology) -> tuple[int, ...]:
    """Return the nodes without GPUs of whose instance type others have some."""
    nodes = (live.node(node.name) for node in topology.nodes)
    types = [dict(node.labels).get(TYPE) if node else None for node in nodes]
    with_gpus = {kind for kind, gpus in zip(types, topology.gpus.tolist(), strict=True) if kind and gpus}
    return tuple(row for row, kind in enumerate(types) if kind in with_gpus and not topology.gpus[row])
