"""Reads the fleet of a real API server as the scheduler does."""

import scheduler.inputs.objects.nodes
from scheduler.common.apiserver import client, paths
from scheduler.core.model.claims import DRIVER
from scheduler.inputs.cluster import fleet
from scheduler.inputs.objects import device_classes, resource_slices
from tests.support import fleets
from tests.testbed import bodies
from tests.testbed.fleet import nodes

RESOURCE = "resource.k8s.io/v1"


async def seen(api: client.Client, name: str) -> fleet.Fleet:
    """Read a fleet as the scheduler does: lists through the projections."""
    live = fleet.Fleet()
    selector = {"labelSelector": f"{nodes.FLEET_LABEL}={name}"}
    for path, read in ((nodes.NODES, scheduler.inputs.objects.nodes.read), (nodes.SLICES, resource_slices.read)):
        items, _ = await api.list(path, **selector)
        for item in items:
            live.update(read(item))
    return live


async def made_class(api: client.Client, name: str) -> dict[str, device_classes.DeviceClass]:
    """Return our class of whole GPUs under a name of this test."""
    selectors = [{"cel": {"expression": fleets.CLASSES["gpu.muster.dev"]}}]
    body = bodies.device_class(name, DRIVER) | {"spec": {"selectors": selectors}}
    return {name: device_classes.read(await api.create(paths.of(RESOURCE, "deviceclasses"), body))}
