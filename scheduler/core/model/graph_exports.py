"""Graphs of nodes and fabrics as DOT and JSON, for people and for other programs."""

import json
from typing import Any

from scheduler.common import lazy_imports
from scheduler.core.model import fabrics, node_graphs, nodes

with lazy_imports.deferred():
    import networkx as nx

SHAPES = {"gpu": "box", "nic": "cds", "accelerator": "box", "nvswitch": "hexagon", "numa": "house", "node": "box"}
"""Graphviz shapes by kind of vertex; all others are ellipses."""


def node_dot(machine: nodes.NodeTopology) -> str:
    """Return the wiring of a node in DOT, the language of Graphviz."""
    return _dot(node_graphs.graph(machine), machine.name)


def node_json(machine: nodes.NodeTopology) -> str:
    """Return the wiring of a node as JSON: ``{"nodes": [{"id", "kind", ...}], "links": [{"source", "target", ...}]}``."""
    return _json(node_graphs.graph(machine))


def fabric_dot(source: fabrics.Fabric) -> str:
    """Return the tree of domains in DOT, with the GPUs of every machine."""
    return _dot(_summary(source), "fabric")


def fabric_json(source: fabrics.Fabric) -> str:
    """Return the tree of domains as JSON; machines are named by kind and number of GPUs."""
    return _json(_summary(source))


def _summary(source: fabrics.Fabric) -> nx.DiGraph[str]:
    """Return a copy of the topology tree in which each node has only its machine model, GPU count and GPU models."""
    tree: nx.DiGraph[str] = nx.DiGraph()
    for vertex, data in source.graph.nodes(data=True):
        tree.add_node(vertex, kind=data["level"], **_facts(data.get("topology")))
    tree.add_edges_from(source.graph.edges)
    return tree


def _facts(machine: nodes.NodeTopology | None) -> dict[str, Any]:
    if machine is None:
        return {}
    models = sorted({gpu.model.name for gpu in machine.gpus})
    return {"machine": machine.machine, "gpus": len(machine.gpus), "models": " ".join(models)}


def _json(graph: nx.Graph[str]) -> str:
    """Return a graph as JSON in networkx's node-link format, keeping the order of its vertices and edges."""
    data = nx.node_link_data(graph, edges="links")
    return json.dumps({"nodes": data["nodes"], "links": data["links"]}, indent=1)


def _dot(graph: nx.Graph[str], name: str) -> str:
    arrow = "->" if graph.is_directed() else "--"
    lines = [f"{'digraph' if graph.is_directed() else 'graph'} {_quote(name)} {{"]
    for vertex, data in graph.nodes(data=True):
        label = "\\n".join(str(part) for part in (vertex, data.get("machine"), _count(data)) if part)
        lines.append(f"  {_quote(vertex)} [label={_quote(label)}, shape={SHAPES.get(data['kind'], 'ellipse')}];")
    for a, b, data in graph.edges(data=True):
        lines.append(f"  {_quote(a)} {arrow} {_quote(b)}{_edge_label(data)};")
    return "\n".join([*lines, "}"]) + "\n"


def _count(data: dict[str, Any]) -> str:
    return f"{data['gpus']} x {data['models']}" if data.get("gpus") else ""


def _edge_label(data: dict[str, Any]) -> str:
    """Label NVLinks with their number and NUMA edges with their distance."""
    if data.get("kind") == "nvlink":
        return f' [label="NV{data["links"]}", penwidth=2]'
    if data.get("kind") == "numa":
        return f' [label="{data["distance"]}", style=dashed]'
    return ""


def _quote(text: str) -> str:
    """Quote a DOT identifier; backslashes stay, as ``\\n`` breaks lines in labels."""
    return '"' + text.replace('"', '\\"') + '"'
