"""Nodes with fixed MIG partitions."""

from collections.abc import Sequence
from typing import Any

from scheduler.inputs.cluster.fleet import Fleet
from scheduler.inputs.objects import nodes, resource_slices
from tests.support import fleets

ONE_GPU = [{"matchAttribute": "gpu.muster.dev/parentUUID"}]
MIXED = (("2g.20gb", 14, 0, 2), ("1g.10gb", 19, 2, 1), ("1g.10gb", 19, 3, 1), ("3g.40gb", 9, 4, 4))
"""Profile, its id, first memory slice and number of slices."""
EVERY = fleets.spec(fleets.exactly("m", "mig.nvidia.com", allocationMode="All"))


def partitioned(**layouts: Sequence[Sequence[tuple[str, int, int, int]]]) -> Fleet:
    """Return nodes of which NVIDIA's driver publishes fixed partitions, GPU by GPU; one without any is whole."""

    def device(gpu: int, node: str, profile: str, number: int, start: int, size: int) -> dict[str, Any]:
        texts = {"type": "mig", "profile": profile, "parentUUID": f"GPU-{node}-{gpu}"}
        attributes = {key: {"string": text} for key, text in (texts | {"productName": "NVIDIA A100 80GB PCIe"}).items()}
        slices = {f"memorySlice{each}": {"value": "1"} for each in range(start, start + size)}
        capacity = {"memory": {"value": f"{9728 * size}Mi"}, **slices}
        return {"name": f"gpu-{gpu}-mig-{number}-{start}-{size}", "attributes": attributes, "capacity": capacity}

    def whole(gpu: int, node: str) -> dict[str, Any]:
        texts = {"type": "gpu", "uuid": f"GPU-{node}-{gpu}", "productName": "NVIDIA A100 80GB PCIe"}
        attributes = {key: {"string": text} for key, text in texts.items()}
        return {"name": f"gpu-{gpu}", "attributes": attributes, "capacity": {"memory": {"value": "81000Mi"}}}

    made = Fleet()
    for name, gpus in layouts.items():
        listed = [device(gpu, name, *part) for gpu, parts in enumerate(gpus) for part in parts]
        listed += [whole(gpu, name) for gpu, parts in enumerate(gpus) if not parts]
        pool = {"name": name, "generation": 1, "resourceSliceCount": 1}
        body = {"driver": "gpu.nvidia.com", "nodeName": name, "pool": pool, "devices": listed}
        made.update(nodes.read(fleets.node_object(name)))
        made.update(resource_slices.read({"metadata": {"name": name}, "spec": body}))
    made.refresh()
    return made
