"""Reads a Namespace."""

from scheduler.common.apiserver.json_objects import JsonObject


class Labels(dict[str, str]):
    """A namespace's labels. Its `uid` tells it from an earlier namespace of the same name."""

    uid = ""


def read(item: JsonObject) -> Labels:
    labels = Labels(item["metadata"].get("labels") or {})
    labels.uid = item["metadata"].get("uid", "")
    return labels
