"""Stores the labels that give each node's GPU model and topology, for a leader that starts while they are missing."""

import asyncio
import base64
import itertools
import zlib
from collections.abc import Mapping

import msgspec

from scheduler.controller.writer import kubernetes_events
from scheduler.inputs.cluster import caches, informer_store, node_labels
from scheduler.inputs.objects import nodes
from scheduler.programs.service.replica import ignored_pods, missed_pods, saved_state

Record = list[tuple[node_labels.Labels, list[str]]]
"""Each set of labels with the fingerprints of its nodes. It is stored as JSON, compressed with zlib, in base64."""

type ByNode = Mapping[str, node_labels.Labels]

MAX_BYTES = 256 << 10
"""The entry's share of the ConfigMap. If it would be larger, only the nodes with missing labels are stored."""

REST_S = 10.0
"""The shortest interval between writes."""

REPORT_S = 600.0
"""How long a label is missing before its node gets an Event. A restart of the labeller takes less."""


async def keep(saved: saved_state.SavedState, cache: caches.ClusterCache) -> None:
    """Save the labels whenever they change, until cancelled."""
    has_changed = asyncio.Event()

    def changed(change: informer_store.Change) -> None:
        if change.kind == "topologies" or (change.kind == "nodes" and _state(change.before) != _state(change.after)):
            has_changed.set()

    cache.listen_in_task(changed)
    saved.track(ENTRY, lambda: _by_node(cache))
    while True:
        has_changed.clear()
        await saved.save(ENTRY)
        await asyncio.sleep(REST_S)
        await has_changed.wait()


async def report(cache: caches.ClusterCache, record: missed_pods.Record) -> None:
    """Record Events for the nodes whose labels stay missing, until cancelled."""
    labels, reported = cache.labels, dict[str, int]()
    for turn in itertools.count(1):
        earlier = set(labels.nodes_without(labels.lacking))
        await asyncio.sleep(REPORT_S)
        reported = {name: reported.get(name, 0) for name in labels.nodes_without(labels.lacking) if name in earlier}
        for name in sorted(reported, key=reported.__getitem__)[: ignored_pods.AT_ONCE]:
            node, reported[name] = cache.store["nodes"]["", name], turn
            subject = kubernetes_events.Subject("v1", "Node", "", name, node.uid)
            record(subject, kubernetes_events.Reason.NODE_LABELS_ABSENT, _advice(node))


def encode(by_node: ByNode) -> str:
    groups: dict[node_labels.Labels, list[str]] = {}
    for node, labels in sorted(by_node.items()):
        if labels:
            groups.setdefault(labels, []).append(node)
    return base64.b64encode(zlib.compress(msgspec.json.encode(sorted(groups.items())))).decode()


def decode(text: str) -> dict[str, node_labels.Labels]:
    groups = msgspec.json.decode(zlib.decompress(base64.b64decode(text)), type=Record)
    return {node: labels for labels, several in groups for node in several}


def _merge(stored: ByNode, learned: ByNode) -> ByNode:
    merged = dict(stored)
    for node, labels in learned.items():
        lost = node_labels.missing_labels(dict(stored.get(node, ())), dict(labels))
        merged[node] = tuple(sorted((*labels, *lost.items())))
    return merged


ENTRY = saved_state.Entry[ByNode]("node-labels.v1", {}, decode, _merge, encode)


def _by_node(cache: caches.ClusterCache) -> ByNode:
    every = list(cache.store["nodes"].values())
    for some in (every, [node for node in every if node.missing_labels]):
        by_node = {node_labels.fingerprint(node): cache.labels.describing(node) for node in some}
        if len(encode(by_node)) <= MAX_BYTES:
            return by_node
    return {}


def _state(node: nodes.Node | None) -> object:
    return node and (node.uid, node.labels, node.missing_labels)


def _advice(node: nodes.Node) -> str:
    missing = sorted(node.missing_labels)
    return (
        f"Muster is using the last values of labels that this node has lost: {', '.join(missing)}. Check the program "
        "that sets them. To make Muster forget them, set them to an empty value: kubectl label node "
        f"{node.name} {' '.join(f'{key}=' for key in missing)}"
    )
