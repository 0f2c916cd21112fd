"""A node whose devices NVIDIA's driver publishes."""

from typing import Any

from scheduler.common.apiserver import paths
from tests.inputs.claims.shared_gpus import published
from tests.support import cluster_nodes, fleets, live


async def publish(home: live.Cluster, kind: str, *devices: dict[str, Any]) -> None:
    """Let NVIDIA's driver publish the only node, and make the template ``small`` for one of its devices."""
    slices = cluster_nodes.SLICES
    [node] = await cluster_nodes.nodes(home)
    for item in (await home.api.list(slices))[0]:
        await home.api.delete(f"{slices}/{item['metadata']['name']}")
    await home.api.create(slices, published(node, *devices))
    theirs = live.device_class(kind) | {"spec": {"selectors": [{"cel": {"expression": fleets.CLASSES[kind]}}]}}
    await home.api.create(paths.of(paths.RESOURCE, "deviceclasses"), theirs)
    await home.create(live.template("small", 1, kind, capacity={"requests": {"memory": "9Gi"}}))
