"""GPUs that NVIDIA's driver publishes with consumable capacity."""

from typing import Any

from scheduler.common.apiserver import paths
from tests.support import nvidia_devices

NVIDIA = "gpu.nvidia.com"
BY_MEMORY = {"default": "40Gi", "validRange": {"min": "2Gi", "max": "40Gi", "step": "2Gi"}}


def divided(policy: dict[str, Any], minor: int = 0) -> dict[str, Any]:
    capacity = {"memory": {"value": "40Gi", "requestPolicy": policy}}
    return nvidia_devices.nvidia_gpu(minor) | {"allowMultipleAllocations": True, "capacity": capacity}


def published(node: str, *devices: dict[str, Any], **more: Any) -> dict[str, Any]:
    pool = {"name": node, "generation": 1, "resourceSliceCount": 1}
    spec = {"driver": NVIDIA, "nodeName": node, "pool": pool, "devices": list(devices), **more}
    return {"apiVersion": paths.RESOURCE, "kind": "ResourceSlice", "metadata": {"name": node}, "spec": spec}
