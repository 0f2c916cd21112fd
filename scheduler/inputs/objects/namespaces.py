"""Reads a Namespace: its labels, and since when Muster manages it."""

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import names

NEVER = "9999"
"""Sorts after every timestamp."""


class Labels(dict[str, str]):
    """A namespace's labels. Pods with a creation timestamp above `managed_after` were created under `names.MANAGED`."""

    managed_after = NEVER


def read(item: JsonObject) -> Labels:
    """Parse a Namespace.

    The time is that of the last change by the field manager that owns the label. It can be too late, but never too
    early, so a pod from before the label is never taken for one that was handed to Muster.
    """
    metadata = item["metadata"]
    labels = Labels(metadata.get("labels") or {})
    for entry in metadata.get("managedFields") or ():
        owned = ((entry.get("fieldsV1") or {}).get("f:metadata") or {}).get("f:labels") or {}
        if f"f:{names.MANAGED}" in owned and (time := entry.get("time")):
            has_created = "f:kubernetes.io/metadata.name" in owned and time == metadata.get("creationTimestamp")
            labels.managed_after = min(labels.managed_after, "" if has_created else time)
    return labels
