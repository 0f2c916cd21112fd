"""Devices as NVIDIA's DRA driver publishes them."""

from typing import Any

DRIVER = "gpu.nvidia.com"


def whole(gpu: int, **texts: str) -> dict[str, Any]:
    texts = {"type": "gpu", "uuid": f"GPU-{gpu}", "productName": "NVIDIA H100 80GB HBM3", "profile": "", **texts}
    attributes = {key: {"string": value} for key, value in texts.items()}
    return {"name": f"gpu-{gpu}", "attributes": attributes, "capacity": {"memory": {"value": "80Gi"}}}


def nvidia_gpu(minor: int, product: str = "NVIDIA A100-SXM4-40GB") -> dict[str, Any]:
    return {
        "name": f"gpu-{minor}",
        "attributes": {
            "type": {"string": "gpu"},
            "uuid": {"string": f"GPU-{minor}"},
            "productName": {"string": product},
            "architecture": {"string": "Ampere"},
            "driverVersion": {"version": "580.126.20"},
            "resource.kubernetes.io/pciBusID": {"string": f"0000:0{minor}:00.0"},
            "resource.kubernetes.io/pcieRoot": {"string": "pci0000:00"},
            "resource.kubernetes.io/numaNode": {"ints": [1]},
        },
        "capacity": {"memory": {"value": "40Gi"}},
    }


def nvidia_mig(minor: int, profile: str, number: int, start: int, width: int) -> dict[str, Any]:
    slots = {f"memorySlice{i}": {"value": "1"} for i in range(start, start + width)}
    return {
        "name": f"gpu-{minor}-mig-{profile.replace('.', '').replace('+', '-')}-{number}-{start}",
        "attributes": {
            "type": {"string": "mig"},
            "parentUUID": {"string": f"GPU-{minor}"},
            "profile": {"string": profile},
            "productName": {"string": "NVIDIA Mystery"},
            "architecture": {"string": "Blackwell"},
        },
        "capacity": {"memory": {"value": "4864Mi"}, **slots},
    }
