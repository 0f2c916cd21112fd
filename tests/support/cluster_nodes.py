"""Lists, labels, changes and adds the nodes of a `live.Cluster`."""

from typing import Any

from scheduler.common.apiserver import client, paths
from tests.support import live
from tests.testbed.fleet import presets
from tests.testbed.fleet.nodes import bodies

HOSTNAME = "kubernetes.io/hostname"
SPECIAL = {"key": "example.com/special", "value": "true", "effect": "NoSchedule"}
ZONE = "topology.kubernetes.io/zone"
SLICES = paths.of(paths.RESOURCE, "resourceslices")
type Item = dict[str, Any]


async def add_node(home: live.Cluster, kind: str) -> str:
    """Add a node of a kind and return its name."""
    before = set(await nodes(home))
    fleet = presets.Fleet(kind.split("-")[0], presets.blocks(1, 1, kind, 1))
    await live.furnish(home.api, bodies(fleet))
    return (set(await nodes(home)) - before).pop()


async def change(home: live.Cluster, node: str, **changes: Any) -> None:
    await home.api.patch(f"{paths.of('v1', 'nodes')}/{node}", changes, client.MERGE)


async def label(home: live.Cluster, key: str, **values: str) -> None:
    """Give nodes a label, by their numbers: ``n0="a"``."""
    names = await nodes(home)
    for number, value in values.items():
        path = f"{paths.of('v1', 'nodes')}/{names[int(number[1:])]}"
        await home.api.patch(path, {"metadata": {"labels": {key: value}}}, client.MERGE)


async def nodes(home: live.Cluster) -> list[str]:
    return sorted(node["metadata"]["name"] for node in (await home.api.list(paths.of("v1", "nodes")))[0])


async def change_all(home: live.Cluster, names: list[str], change: Item) -> Item:
    for name in names:
        await home.api.patch(paths.of("v1", "nodes", "", name), change, client.MERGE)
    return {}
