"""The GPU nodes that have just joined the cluster, and cannot take pods yet."""

from scheduler.common.apiserver import timestamps
from scheduler.core.model import plugin_resources
from scheduler.inputs.cluster import fleet
from scheduler.inputs.objects import nodes

GPU_LABELS = (
    "nvidia.com/gpu.present",
    "nvidia.com/gpu.product",
    "karpenter.k8s.aws/instance-gpu-count",
    "karpenter.azure.com/sku-gpu-count",
    "k8s.amazonaws.com/accelerator",
    "cloud.google.com/gke-accelerator",
)
"""Labels that a GPU node has before its driver runs."""


def is_new(node: nodes.Node | None, since_s: float) -> bool:
    """Return whether a node was created after a Unix time, and nobody has begun to remove it."""
    if node is None or not node.created or node.deleting or node.is_deleted or node.unschedulable:
        return False
    return timestamps.seconds(node.created) > since_s


def rows(live: fleet.Fleet, compiled: fleet.Compiled, since_s: float) -> list[int]:
    """Return the indexes of the nodes from after `since_s` that are not ready, or do not offer their GPUs yet."""
    topology, found = compiled.topology, []
    every = [live.node(each.name) for each in topology.nodes]
    labels = [dict(node.labels) if node else {} for node in every]
    has_devices = [bool(each.gpus or each.accelerators) for each in topology.nodes]
    types = {own.get(plugin_resources.INSTANCE_TYPE) for own, has in zip(labels, has_devices, strict=True) if has}
    for row, (node, own) in enumerate(zip(every, labels, strict=True)):
        if has_devices[row]:
            starts = node is not None and not node.ready
        else:
            starts = own.get(plugin_resources.INSTANCE_TYPE, "") in types or not own.keys().isdisjoint(GPU_LABELS)
        if starts and is_new(node, since_s):
            found.append(row)
    return found
