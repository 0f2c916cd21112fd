"""Remembers the labels that give a node's GPU model and topology, so that their absence does not change the node.

Feature discovery and topology labellers delete their labels whenever they restart. No timeout could tell that from a
removal on purpose, so only a new value replaces a label. An empty value means "none", and is not remembered.
"""

import hashlib
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import names, plugin_resources
from scheduler.inputs.objects import nodes

Labels = tuple[tuple[str, str], ...]

PRODUCTS = frozenset((*plugin_resources.PRODUCT_LABELS, plugin_resources.INSTANCE_TYPE))
"""Alternative names for the GPU model. A new value in one of them outdates the others."""

WITH_PRODUCT = frozenset(f"nvidia.com/gpu.{name}" for name in ("count", "replicas", "compute.major", "compute.minor"))
"""GPU feature discovery writes these together with the product. If the product is there, they no longer apply."""

HARDWARE = PRODUCTS | WITH_PRODUCT | {names.MACHINE_MODEL}


@dataclass(slots=True, eq=False)
class NodeLabels:
    """Adds missing labels to the nodes that the informer store reads.

    Parameters
    ----------
    known : callable
        Returns the last version of a node.
    is_topology : callable
        Returns whether a label can be a topology level.

    Attributes
    ----------
    recorded : mapping of `fingerprint` to labels
        What an earlier leader has stored. It applies to nodes that are read for the first time.
    lacking : dict of label to set of str
        The nodes from which each remembered label is missing.
    """

    known: Callable[[str], nodes.Node | None]
    is_topology: Callable[[str], bool]
    recorded: Mapping[str, Labels] = field(default_factory=dict)
    lacking: dict[str, set[str]] = field(default_factory=dict)

    def read(self, item: JsonObject) -> nodes.Node:
        """Parse a Node, and add the labels that it has lost."""
        node = nodes.read(item)
        before = self.known(node.name)
        had = self.describing(before) if before else self.recorded.get(fingerprint(node), ())
        missing = missing_labels(dict(had), dict(node.labels))
        if not missing:
            return node
        return replace(node, labels=tuple(sorted((*node.labels, *missing.items()))), missing_labels=frozenset(missing))

    def describing(self, node: nodes.Node) -> Labels:
        """Return the labels to remember. Missing labels are kept, because Kueue's Topologies may not be listed yet."""
        return tuple(
            (key, value)
            for key, value in node.labels
            if value and (key in HARDWARE or key in node.missing_labels or self.is_topology(key))
        )

    def recall(self, recorded: Mapping[str, Labels]) -> None:
        """Set what an earlier leader has stored. Call this before the informer store runs."""
        self.recorded = recorded

    def change(self, name: str, before: nodes.Node | None, after: nodes.Node | None) -> bool:
        """Update `lacking`, and return whether a label has gone missing that no other node lacks."""
        lacked, lacks = (node.missing_labels if node else frozenset() for node in (before, after))
        is_first = not lacks <= self.lacking.keys()
        for key in lacked - lacks:
            self.lacking[key].remove(name)
            if not self.lacking[key]:
                del self.lacking[key]
        for key in lacks - lacked:
            self.lacking.setdefault(key, set()).add(name)
        return is_first

    def nodes_without(self, keys: Iterable[str]) -> list[str]:
        """Return the sorted names of the nodes from which any of these labels is missing."""
        return sorted({name for key in keys for name in self.lacking.get(key, ())})


def fingerprint(node: nodes.Node) -> str:
    """Return a short key for a Node object. Clouds give the name of a deleted node to other machines."""
    return hashlib.sha256(f"{node.name}/{node.uid}".encode()).hexdigest()[:12]


def missing_labels(had: Mapping[str, str], has: Mapping[str, str]) -> dict[str, str]:
    """Return the labels that a node has lost, and that no new value has outdated."""
    outdated = WITH_PRODUCT if plugin_resources.NVIDIA_PRODUCT in has else frozenset()
    if any(has[key] != had.get(key) for key in PRODUCTS.intersection(has) if has[key]):
        outdated = PRODUCTS | WITH_PRODUCT
    return {key: value for key, value in had.items() if key not in has and key not in outdated}
