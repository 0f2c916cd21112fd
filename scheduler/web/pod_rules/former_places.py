"""Pods that are created with the place that an earlier one had: restored from a backup, or copied from a running pod."""

from collections.abc import Iterable, Iterator

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.model import names

REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
PLANNED = (
    names.PLANNED_RANK,
    names.PLANNED_SIZE,
    names.PLANNED_DEVICES,
    names.PLANNED_NODE,
    names.PLANNED_GROUP,
    names.TERM,
)
"""The stamp too: that of another cluster says nothing about the leaders of this one."""


def without(pod: JsonObject) -> JsonObject:
    """Return a pod without the node and the devices that a plan gave it; as it is, if it never had a plan."""
    annotations = pod["metadata"].get("annotations") or {}
    if not any(key in annotations for key in PLANNED):
        return pod
    kept = {key: value for key, value in annotations.items() if key not in PLANNED}
    pod = {**pod, "metadata": {**pod["metadata"], "annotations": kept}}
    if names.PLANNED_RANK not in annotations or names.PLANNED_NODE in annotations:
        return pod
    spec, affinity = pod["spec"], pod["spec"].get("affinity") or {}
    nodes = affinity.get("nodeAffinity") or {}
    terms = list(_unpinned((nodes.get(REQUIRED) or {}).get("nodeSelectorTerms") or ()))
    others = {key: value for key, value in nodes.items() if key != REQUIRED}
    # If all terms are empty, only the plan has made them; the API server would have them match no node.
    nodes = others | ({REQUIRED: {"nodeSelectorTerms": terms}} if any(terms) else {})
    return {**pod, "spec": {**spec, "affinity": {**affinity, "nodeAffinity": nodes}}}


def _unpinned(terms: Iterable[JsonObject]) -> Iterator[JsonObject]:
    """Yield terms without the last field that names a node: the plan has added it to each."""
    for term in terms:
        fields = list(term.get("matchFields") or ())
        if fields and (fields[-1].get("key"), fields[-1].get("operator")) == ("metadata.name", "In"):
            fields.pop()
        yield {key: value for key, value in {**term, "matchFields": fields}.items() if value}
