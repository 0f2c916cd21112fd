"""Turns a mock cluster's nodes, which have eight GPUs of Muster's driver, into nodes with other devices."""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

from scheduler.core.model import devices, nodes
from scheduler.core.model.machine_models import catalog
from scheduler.core.model.resource_slices import node_slices
from tests.support import live, mock_clusters, scenarios
from tests.support.mock_clusters import Gang, MockCluster
from tests.testbed.fleet import vendor_slices

SLICES, CLASSES = "resourceslices.resource.k8s.io", "deviceclasses.resource.k8s.io"
CARDS, H100, FPGA = "accelerator.muster.dev", "H100-SXM5-80GB", "Alveo-U250"
KINDS = {
    "MI300X": "gpu-amd",
    "MI325X": "gpu-amd",
    "Gaudi3": "npu",
    "Wormhole": "npu",
    FPGA: "fpga",
    "Alveo-U280": "fpga",
}
SIZES = (1, 2, 4, 8)


def machine(name: str, products: Sequence[str]) -> nodes.NodeTopology:
    """Return a node with NICs and a card for each product. `H100` stands for all eight GPUs of an HGX."""
    cards = tuple(
        devices.Accelerator(index, KINDS[product], product, f"0000:{0xD0 + index:02x}:00.0", numa=index // 4 % 2)
        for index, product in enumerate(product for product in products if product != H100)
    )
    hgx = replace(catalog.build_node_of_model("hgx-h100", name), accelerators=cards)
    return hgx if H100 in products else replace(hgx, machine="", gpus=(), nvlinks=(), nvswitches=0)


def withdraw(cluster: MockCluster, name: str) -> None:
    for item in cluster.of(SLICES):
        if item["spec"]["nodeName"] == name:
            cluster.delete(SLICES, item["metadata"]["name"])


def publish(cluster: MockCluster, made: nodes.NodeTopology, **options: Any) -> None:
    withdraw(cluster, made.name)
    for item in node_slices.encode_node_as_slices(made, **options):
        cluster.create(SLICES, item)


async def furnish(cluster: MockCluster, *products: Sequence[str]) -> list[str]:
    """Give each node its products, as if the cluster had never had others, and return the names of the nodes."""
    names = scenarios.nodes(cluster)
    await cluster.home.stop()
    for name, own in zip(names, products, strict=True):
        publish(cluster, machine(name, own))
    cluster.create(CLASSES, live.device_class(CARDS, "accelerator"))
    cluster.create(CLASSES, live.device_class("nic.muster.dev", "nic"))
    await cluster.restart()
    return names


def request(count: int, selector: str = "", device_class: str = CARDS, **exactly: Any) -> dict[str, Any]:
    """Return a request without a name. `selector` begins with an attribute of Muster's driver."""
    cel = [{"cel": {"expression": f'device.attributes["gpu.muster.dev"].{selector}'}}] if selector else []
    return {"deviceClassName": device_class, "selectors": cel, **({"count": count} if count else {}), **exactly}


def define(cluster: MockCluster, number: int, *requests: dict[str, Any], **more: Any) -> int:
    """Define what the pods of a `Gang` with `gpus=number` request, and return that number."""
    made = live.template(f"gpus-{number}", 1)
    named = [{"name": f"r{place}", "exactly": each} for place, each in enumerate(requests)]
    made["spec"]["spec"]["devices"] = {"requests": named, **more}
    cluster.delete(mock_clusters.TEMPLATES, f"gpus-{number}")
    cluster.create(mock_clusters.TEMPLATES, made)
    return number


def add_tenant(cluster: MockCluster, name: str, *quotas: dict[str, Any], **more: str) -> None:
    spec = {"quotas": list(quotas), "namespaces": ["default"], **more}
    cluster.create("tenants.muster.dev", {"metadata": {"name": name}, "spec": spec})


def tenant_status(cluster: MockCluster, name: str) -> dict[str, Any]:
    return next(dict(each["status"]) for each in cluster.of("tenants.muster.dev") if each["metadata"]["name"] == name)


def allocated(cluster: MockCluster, gang: str = "") -> list[tuple[str, str]]:
    """Return the node and the name of each device in the claims of a gang, or in all claims. None may occur twice."""
    claims = (each for each in cluster.of(mock_clusters.CLAIMS) if each["metadata"]["name"].startswith(gang))
    results = (
        (each.get("status") or {}).get("allocation", {}).get("devices", {}).get("results", ()) for each in claims
    )
    rows = sorted((row["pool"], row["device"]) for each in results for row in each)
    assert len(rows) == len(set(rows)), rows
    return rows


@dataclass(frozen=True)
class Source:
    """Where eight devices of each node come from. `model` is what a quota must name to count them."""

    name: str
    model: str = ""

    async def install(self, cluster: MockCluster) -> None:
        names = scenarios.nodes(cluster)
        if self.name in ("muster-cards", "cards-beside-gpus"):
            await furnish(cluster, *[[H100, *[FPGA] * 8] if self.model else ["MI300X"] * 8] * len(names))
            for size in SIZES:
                define(cluster, size, request(size))
        elif self.name != "muster-gpus":
            await cluster.home.stop()
            for name in names:
                withdraw(cluster, name)
                if self.name == "device-plugin":
                    cluster.advertise(name, 8, resource="amd.com/gpu")
                else:
                    cluster.create(SLICES, vendor_slices.resource_slice(vendor_slices.AMD, name, vendor_slices.amd()))
            cluster.create(CLASSES, vendor_slices.device_class(vendor_slices.AMD))
            for size in SIZES:
                define(cluster, size, request(size, device_class=vendor_slices.AMD))
            await cluster.home.manage()
            await cluster.restart()
        await asyncio.sleep(5)

    def submit(self, cluster: MockCluster, gang: Gang) -> None:
        cluster.submit(replace(gang, resource="amd.com/gpu") if self.name == "device-plugin" else gang)

    def quota(self, nominal: int, **more: int) -> dict[str, Any]:
        return {"nominal": nominal, **more, **({"gpuModel": self.model} if self.model else {})}


SOURCES = (
    Source("device-plugin"),
    Source("vendor-driver"),
    Source("muster-gpus"),
    Source("muster-cards"),
    Source("cards-beside-gpus", FPGA),
)
