"""Graphs of nodes and fabrics as DOT and JSON, for people and for other programs."""

import json
from typing import Any

from scheduler.common import lazy_imports
from scheduler.core.model import fabrics, node_graphs, nodes

with lazy_imports.deferred():
    import networkx as nx

GRAPHVIZ_SHAPES = {
    "gpu": "box",
    "nic": "cds",
    "accelerator": "box",
    "nvswitch": "hexagon",
    "numa": "house",
    "node": "box",
}
"""Graphviz shapes by kind of vertex; all others are ellipses."""


def render_node_as_dot(machine: nodes.NodeTopology) -> str:
    """Return the wiring of a node in DOT, the language of Graphviz."""
    return _render_graph_as_dot(node_graphs.build_device_graph(machine), machine.name)


def render_node_as_json(machine: nodes.NodeTopology) -> str:
    """Return the wiring of a node as JSON: ``{"nodes": [{"id", "kind", ...}], "links": [{"source", "target", ...}]}``."""
    return _render_graph_as_json(node_graphs.build_device_graph(machine))


def render_fabric_as_dot(fabric: fabrics.Fabric) -> str:
    """Return the tree of domains in DOT, with the GPUs of every machine."""
    return _render_graph_as_dot(_build_summary_tree(fabric), "fabric")


def render_fabric_as_json(fabric: fabrics.Fabric) -> str:
    """Return the tree of domains as JSON; machines are named by kind and number of GPUs."""
    return _render_graph_as_json(_build_summary_tree(fabric))


def _build_summary_tree(fabric: fabrics.Fabric) -> nx.DiGraph[str]:
    """Return a copy of the topology tree in which each node has only its machine model, GPU count and GPU models."""
    tree: nx.DiGraph[str] = nx.DiGraph()
    for vertex, data in fabric.graph.nodes(data=True):
        tree.add_node(vertex, kind=data["level"], **_node_summary_attributes(data.get("topology")))
    tree.add_edges_from(fabric.graph.edges)
    return tree


def _node_summary_attributes(machine: nodes.NodeTopology | None) -> dict[str, Any]:
    if machine is None:
        return {}
    models = sorted({gpu.model.name for gpu in machine.gpus})
    return {"machine": machine.machine, "gpus": len(machine.gpus), "models": " ".join(models)}


def _render_graph_as_json(graph: nx.Graph[str]) -> str:
    """Return a graph as JSON in networkx's node-link format, keeping the order of its vertices and edges."""
    data = nx.node_link_data(graph, edges="links")
    return json.dumps({"nodes": data["nodes"], "links": data["links"]}, indent=1)


def _render_graph_as_dot(graph: nx.Graph[str], name: str) -> str:
    arrow = "->" if graph.is_directed() else "--"
    lines = [f"{'digraph' if graph.is_directed() else 'graph'} {_quote_dot_identifier(name)} {{"]
    for vertex, data in graph.nodes(data=True):
        label = "\\n".join(str(part) for part in (vertex, data.get("machine"), _gpu_count_label(data)) if part)
        lines.append(
            f"  {_quote_dot_identifier(vertex)} [label={_quote_dot_identifier(label)}, "
            f"shape={GRAPHVIZ_SHAPES.get(data['kind'], 'ellipse')}];"
        )
    for a, b, data in graph.edges(data=True):
        lines.append(f"  {_quote_dot_identifier(a)} {arrow} {_quote_dot_identifier(b)}{_dot_edge_attributes(data)};")
    return "\n".join([*lines, "}"]) + "\n"


def _gpu_count_label(vertex_attributes: dict[str, Any]) -> str:
    return f"{vertex_attributes['gpus']} x {vertex_attributes['models']}" if vertex_attributes.get("gpus") else ""


def _dot_edge_attributes(edge_attributes: dict[str, Any]) -> str:
    """Label NVLinks with their number and NUMA edges with their distance."""
    if edge_attributes.get("kind") == "nvlink":
        return f' [label="NV{edge_attributes["links"]}", penwidth=2]'
    if edge_attributes.get("kind") == "numa":
        return f' [label="{edge_attributes["distance"]}", style=dashed]'
    return ""


def _quote_dot_identifier(text: str) -> str:
    """Quote a DOT identifier; backslashes stay, as ``\\n`` breaks lines in labels."""
    return '"' + text.replace('"', '\\"') + '"'
