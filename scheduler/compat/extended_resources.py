"""Released helpers for GPUs that are an extended resource. `scheduler.core.model.plugin_resources` replaces them."""

from collections.abc import Mapping

from scheduler.core.model import devices, nodes
from scheduler.inputs.objects import node_devices
from scheduler.inputs.objects.nodes import Node

GPU_RESOURCE = "nvidia.com/gpu"
PRODUCT_LABEL = "nvidia.com/gpu.product"
"""From GPU feature discovery; for nodes whose GPUs are an extended resource and not in ResourceSlices."""

PARTS = "nvidia.com/mig-", "nvidia.com/gpu."
"""Prefixes of the resource names under which NVIDIA's device plugin advertises MIG partitions and time slices."""

EXTENDED = f"{GPU_RESOURCE}:"

Labels = Mapping[str, str]


def of_gpus(resource: str) -> bool:
    """Return whether an extended resource name stands for NVIDIA GPUs, MIG partitions or time slices."""
    return resource == GPU_RESOURCE or resource.startswith(PARTS)


def machine(name: str, labels: Labels, count: int, prefix: str = "") -> nodes.NodeTopology:
    """Return a node with `count` GPUs of the product that its labels name, without CPU and memory.

    Parameters
    ----------
    prefix : str
        Put before the product, where such GPUs must not be taken for GPUs of the same product in ResourceSlices.

    Raises
    ------
    ValueError
        More GPUs than a node may have.
    """
    model = devices.GpuModel(prefix + str(labels.get(PRODUCT_LABEL, "unknown")), "Unknown", 0)
    gpus = tuple(devices.Gpu(index, model, f"{name}/{index}") for index in range(count))
    return nodes.NodeTopology(name, f"extended-{count}x{model.name}" if count else "cpu", gpus=gpus)


def plugged(own: Node) -> node_devices.NodeDevices:
    """Build a node's device inventory from its `nvidia.com/gpu` extended resource."""
    count = dict(own.extended).get(GPU_RESOURCE, 0)
    return node_devices.NodeDevices(machine(own.name, dict(own.labels), count, EXTENDED))
