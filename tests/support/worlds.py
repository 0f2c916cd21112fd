"""What the scheduler knows of a cluster, built without an API server."""

from typing import Any, cast

from scheduler.cluster import world
from scheduler.common.apiserver import client, watch


def cache(**items: dict[str, Any]) -> world.World:
    """Return what is known of a cluster with one object of some kinds."""
    made = world.World(cast(client.Client, None))
    for kind in world.KINDS:
        if kind.name in items:
            item = items[kind.name]
            made.store._put(
                kind, (item["metadata"].get("namespace", ""), item["metadata"]["name"]), watch.Changed(item)
            )
    return made
