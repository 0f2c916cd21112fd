"""Stores the labels that give each node's GPU model and topology, for a leader that starts while they are missing."""

import asyncio
import base64
import itertools
import zlib
from collections.abc import Mapping

import msgspec
import structlog

from scheduler.common.apiserver import client, errors
from scheduler.controller.writer import fenced_client, kubernetes_events
from scheduler.inputs.cluster import caches, informer_store, node_labels
from scheduler.inputs.objects import nodes
from scheduler.programs.service.replica import ignored_pods, missed_pods, run_time_records

KEY = "node-labels.v1"

Record = list[tuple[node_labels.Labels, list[str]]]
"""Each set of labels with the fingerprints of its nodes. It is stored as JSON, compressed with zlib, in base64."""

MAX_BYTES = 256 << 10
"""The entry's share of the ConfigMap. If it would be larger, only the nodes with missing labels are stored."""

REST_S = 10.0
"""The shortest interval between writes."""

REPORT_S = 600.0
"""How long a label is missing before its node gets an Event. A restart of the labeller takes less."""

log = structlog.get_logger()


async def restore(api: client.Client, namespace: str, cache: caches.ClusterCache) -> None:
    """Give the stored labels to a cache whose informer store has not listed the nodes yet."""
    try:
        text = ((await api.get(run_time_records.path(namespace))).get("data") or {}).get(KEY)
        cache.labels.recall(decode(text) if text else {})
    except run_time_records.UNANSWERED:
        return  # `run_time_records.restore` reports this.
    except (ValueError, zlib.error, msgspec.MsgspecError) as error:
        log.warning("an entry is learned from scratch", key=KEY, problem=str(error))


async def keep(api: fenced_client.FencedClient, namespace: str, cache: caches.ClusterCache) -> None:
    """Save the labels whenever they change, until cancelled."""
    has_changed, written = asyncio.Event(), encode(cache.labels.recorded)

    def changed(change: informer_store.Change) -> None:
        if change.kind == "topologies" or (change.kind == "nodes" and _state(change.before) != _state(change.after)):
            has_changed.set()

    cache.listen_in_task(changed)
    while True:
        has_changed.clear()
        text, rest_s = _entry(cache), REST_S
        try:
            if text != written:
                await api.patch(run_time_records.path(namespace), {"data": {KEY: text}})
                written = text
        except run_time_records.UNANSWERED as error:
            log.warning("node labels not written", key=KEY, problem=str(error))
            if not isinstance(error, errors.NotFound):
                has_changed.set()
                rest_s = run_time_records.REST_S
        await asyncio.sleep(rest_s)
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


def encode(by_node: Mapping[str, node_labels.Labels]) -> str:
    groups: dict[node_labels.Labels, list[str]] = {}
    for node, labels in sorted(by_node.items()):
        if labels:
            groups.setdefault(labels, []).append(node)
    return base64.b64encode(zlib.compress(msgspec.json.encode(sorted(groups.items())))).decode()


def decode(text: str) -> dict[str, node_labels.Labels]:
    groups = msgspec.json.decode(zlib.decompress(base64.b64decode(text)), type=Record)
    return {node: labels for labels, several in groups for node in several}


def _entry(cache: caches.ClusterCache) -> str:
    every = list(cache.store["nodes"].values())
    for some in (every, [node for node in every if node.missing_labels]):
        text = encode({node_labels.fingerprint(node): cache.labels.describing(node) for node in some})
        if len(text) <= MAX_BYTES:
            return text
    return encode({})


def _state(node: nodes.Node | None) -> object:
    return node and (node.uid, node.labels, node.missing_labels)


def _advice(node: nodes.Node) -> str:
    missing = sorted(node.missing_labels)
    return (
        f"Muster is using the last values of labels that this node has lost: {', '.join(missing)}. Check the program "
        "that sets them. To make Muster forget them, set them to an empty value: kubectl label node "
        f"{node.name} {' '.join(f'{key}=' for key in missing)}"
    )
