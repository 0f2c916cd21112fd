"""Clusters whose nodes a test adds one by one with any driver's devices, and claims for those devices."""

import contextlib

from tests.support import fleets, live
from tests.support.cluster_nodes import SLICES
from tests.testbed.fleet import vendor_slices


@contextlib.asynccontextmanager
async def cluster(folder, *drivers, fleet=""):
    async with live.cluster(folder, fleet) as home:
        for driver in drivers:
            await home.api.create(vendor_slices.CLASSES, vendor_slices.device_class(driver))
        await home.manage()
        yield home


async def add_node(home, name, devices, labels=None, **allocatable):
    await home.api.create("/api/v1/nodes", {"metadata": {"name": name, "labels": labels or {}}})
    await home.api.patch(f"/api/v1/nodes/{name}/status", {"status": fleets.node_object(name, **allocatable)["status"]})
    for driver, entries in devices.items():
        await home.api.create(SLICES, vendor_slices.resource_slice(driver, name, entries))


def request(name, device_class, *selectors, **exactly):
    cel = {"selectors": [{"cel": {"expression": text}} for text in selectors]} if selectors else {}
    return {"name": name, "exactly": {"deviceClassName": device_class, **cel, **exactly}}


def template(name, *requests, constraints=()):
    made = live.template(name, 1)
    made["spec"]["spec"]["devices"] = {"requests": list(requests), "constraints": list(constraints)}
    return made


def gang(name, size, claim, **annotations):
    return [live.pod(f"{name}-{rank}", name, size, claim, **annotations) for rank in range(size)]
