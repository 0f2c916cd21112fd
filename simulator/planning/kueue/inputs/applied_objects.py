"""Applies documents as ``kubectl apply`` would: a later document replaces an earlier object of the same name."""

from collections.abc import Iterable, Mapping
from typing import Any

type Item = Mapping[str, Any]

CLUSTER_WIDE = (
    *("ClusterQueue", "Cohort", "ResourceFlavor", "Topology", "AdmissionCheck"),
    *("Namespace", "PriorityClass", "WorkloadPriorityClass", "RuntimeClass"),
)

KEPT = ("uid", "creationTimestamp", "ownerReferences")
"""Metadata that an object keeps although somebody applies a document without it."""


def key(item: Item) -> str:
    """Return the namespace and the name of an object."""
    return f"{space(item)}/{item['metadata']['name']}"


def space(item: Item) -> str:
    """Return the namespace of an object."""
    return str(item["metadata"].get("namespace") or "default")


def applied(kind: str, items: Iterable[Item]) -> list[Item]:
    """Return the objects of a kind after all documents were applied in their order, as ``kubectl apply`` and ``create`` do.

    Examples
    --------
    >>> jobs = [{"metadata": {"generateName": "train-"}}, {"metadata": {"generateName": "train-"}}]
    >>> [each["metadata"]["name"] for each in applied("Job", jobs)]
    ['train-1', 'train-2']
    """
    several = list(items)
    taken = {key(item) for item in several if item["metadata"].get("name")}
    kept: dict[str, Item] = {}
    for item in several:
        if not item["metadata"].get("name"):
            item = _named(item, taken)
        own = str(item["metadata"]["name"]) if kind in CLUSTER_WIDE else key(item)
        kept[own] = _replaced(kept[own], item) if own in kept else item
    return list(kept.values())


def _named(item: Item, taken: set[str]) -> Item:
    """Return an object with a name of its own, made from ``generateName``."""
    metadata, number = item["metadata"], 1
    while f"{space(item)}/{metadata['generateName']}{number}" in taken:
        number += 1
    named = {**item, "metadata": {**metadata, "name": f"{metadata['generateName']}{number}"}}
    taken.add(key(named))
    return named


def _replaced(old: Item, new: Item) -> Item:
    """Return a new document of an object with what the old one has from the cluster."""
    metadata = {name: old["metadata"][name] for name in KEPT if name in old["metadata"]} | dict(new["metadata"])
    status = {"status": old["status"]} if "status" in old else {}
    return {**status, **new, "metadata": metadata}
