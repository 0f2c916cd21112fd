"""What the scheduler knows of a cluster, built without an API server."""

from typing import Any, cast

from scheduler.common.apiserver import client, watch
from scheduler.inputs.cluster import caches


def cache(**items: dict[str, Any]) -> caches.ClusterCache:
    """Return what is known of a cluster with one object of some kinds."""
    made = caches.ClusterCache(cast(client.Client, None))
    for kind in caches.KINDS:
        if kind.name in items:
            item = items[kind.name]
            made.store._put(
                kind, (item["metadata"].get("namespace", ""), item["metadata"]["name"]), watch.Changed(item)
            )
    return made
