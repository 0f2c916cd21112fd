"""A node that an autoscaler adds."""

from tests.support import live
from tests.testbed.fleet import nodes, presets


async def grow(home: live.Cluster) -> str:
    """Add a node with its GPUs to a fleet of HGX machines, and return its name."""
    there, _ = await home.api.list(nodes.NODES)
    *_, new = nodes.bodies(presets.read(f"hgx-h100={len(there) + 1}"))
    await live.furnish(home.api, [new])
    return new[0].name
