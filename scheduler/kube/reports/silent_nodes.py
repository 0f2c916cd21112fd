"""Nodes that should have GPUs and have never published any: a gang is not too large where only a driver is missing."""

from functools import lru_cache

from scheduler.kube.cluster import fleet
from scheduler.kube.reports import device_holders
from scheduler.model import gangs, reasons, requests
from scheduler.snapshot import admissions, topologies

TYPE = "node.kubernetes.io/instance-type"

NAMED = 3
"""Nodes that are named."""


def text(live: fleet.Fleet, topology: topologies.Topology, gang: gangs.Gang, refusal: reasons.Rejection) -> str:
    """Name those that a gang selects which lacks GPUs; "" for none. Where it has a selector, its refusal names them."""
    lacks = refusal.reason in device_holders.LACKING or refusal.reason is reasons.Reason.TOO_LARGE
    lacks = lacks and any(role.request.kind is not requests.RequestKind.CPU for role in gang.roles)
    if not lacks or "no such devices" in refusal.detail or not (rows := _rows(live, topology)):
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
