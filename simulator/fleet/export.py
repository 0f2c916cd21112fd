"""Converts a graph of nodes and domains back into a Fleet document; the reverse of `build`."""

from typing import Any

import yaml

from scheduler.core.model import fabrics, nodes
from scheduler.core.model.machine_models import catalog
from simulator.fleet import fleet_documents, machines


def document(source: fabrics.Fabric, name: str) -> str:
    """Return the fleet as YAML that `fleets.read` takes.

    Raises
    ------
    FleetError
        A machine has wiring of its own: no kind of ours, and the document has no words for links.
    """
    own: dict[str, dict[str, Any]] = {}
    nested = all(_own_name(source, vertex) for vertex in source.graph)
    body: dict[str, Any] = {"levels": list(source.levels[1:-1]), "machines": own}
    body |= _inside(source, source.root, own) if nested else _graph(source, own)
    top = {"apiVersion": "muster.dev/v1alpha1", "kind": "Fleet", "metadata": {"name": name}}
    return yaml.safe_dump(top | {"spec": {key: value for key, value in body.items() if value}}, sort_keys=False)


def _own_name(source: fabrics.Fabric, vertex: str) -> str:
    """Return a domain's name below its parent, "" when its full name does not begin with the parent's."""
    above = next(iter(source.graph.predecessors(vertex)), "")
    if above in ("", source.root) or source.level_of(vertex) == fabrics.NODE_LEVEL:
        return vertex
    return vertex.removeprefix(f"{above}/") if vertex.startswith(f"{above}/") else ""


def _inside(source: fabrics.Fabric, domain: str, own: dict[str, dict[str, Any]]) -> dict[str, Any]:
    """Return domains with what is inside: names repeat in other parents, as in data centres."""
    domains, nodes = [], []
    for child in source.children(domain):
        if source.level_of(child) == fabrics.NODE_LEVEL:
            nodes.append(_node(source.graph.nodes[child]["topology"], "", own))
        else:
            named = {"name": _own_name(source, child), "level": source.level_of(child)}
            domains.append(named | _inside(source, child, own))
    return ({"domains": domains} if domains else {}) | ({"nodes": nodes} if nodes else {})


def _graph(source: fabrics.Fabric, own: dict[str, dict[str, Any]]) -> dict[str, Any]:
    """Return domains that name their parents, and nodes that name their domain."""
    domains, nodes = [], []
    for vertex in source.graph:
        above = next(iter(source.graph.predecessors(vertex)), "")
        parent = "" if above == source.root else above
        if source.level_of(vertex) == fabrics.NODE_LEVEL:
            nodes.append(_node(source.graph.nodes[vertex]["topology"], parent, own))
        elif vertex != source.root:
            domains.append({"name": vertex, "level": source.level_of(vertex)} | ({"parent": parent} if parent else {}))
    return {"graph": domains, "nodes": nodes}


def _node(machine: nodes.NodeTopology, domain: str, own: dict[str, dict[str, Any]]) -> dict[str, Any]:
    """Return one node; machines that are no kind of ours are added to `own`."""
    entry: dict[str, Any] = {"machine": machine.machine, "name": machine.name}
    if domain:
        entry["domain"] = domain
    cut = [gpu.index for gpu in machine.gpus if gpu.mig_enabled]
    if cut:
        entry["migGpus"] = cut
    if not _is_built_in(machine):
        entry["machine"] = _own(machine, own)
    return entry


def _is_built_in(machine: nodes.NodeTopology) -> bool:
    """Return whether the name of its kind says all about a machine."""
    if machine.machine not in catalog.KINDS or machine.links is not nodes.Links.STATED:
        return False
    kind = catalog.build_node_of_model(machine.machine, "kind")
    return (kind.cpu_milli, kind.memory_mib) == (machine.cpu_milli, machine.memory_mib)


def _own(machine: nodes.NodeTopology, own: dict[str, dict[str, Any]]) -> str:
    """Name the machine's kind in `own` and return the name."""
    like = machines.kind_of(machine)
    if not like and (machine.nvlinks or machine.accelerators or any(not nic.driver for nic in machine.nics)):
        problem = f"node {machine.name} has links or devices for which a Fleet document has no words"
        raise fleet_documents.FleetError(problem, value=machine.machine, remedy="export it as json or dot")
    facts: dict[str, Any] = {"like": like} if like else {"gpus": len(machine.gpus)}
    if machine.gpus and not like:
        facts["model"] = machine.gpus[0].model.name
    if machine.links is not nodes.Links.STATED:
        facts["links"] = machine.links.value
    facts |= {"cpuMilli": machine.cpu_milli, "memoryMiB": machine.memory_mib}
    kind = next((kind for kind, known in own.items() if known == facts), "")
    if not kind:
        kind = f"{machine.machine or 'machine'}-{len(own)}"
        own[kind] = facts
    return kind
