"""Objects of a cluster in which other programs serve GPUs, for an embedded API server or a real one."""

from scheduler.common.apiserver import paths
from scheduler.core.model import claims, names

NVIDIA = "gpu.nvidia.com"
GPU_NODE = {"nvidia.com/gpu.present": "true"}
OWNED = {"key": names.OWNED, "effect": "NoSchedule"}


async def node(api, name, labels=GPU_NODE, allocatable=None, capacity=None, kubelet="v1.37.0"):
    status = {
        "capacity": {"cpu": "8", **(capacity or allocatable or {})},
        "allocatable": {"cpu": "8", **(allocatable or {})},
        "nodeInfo": {"kubeletVersion": kubelet},
    }
    await api.create(paths.of("v1", "nodes"), {"metadata": {"name": name, "labels": labels}})
    await api.patch(paths.of("v1", "nodes", name=name, sub="status"), {"status": status})


async def publish(api, name, driver=claims.DRIVER, kind="gpu", count=2, taints=()):
    devices = [
        {"name": f"{kind}-{index}", "attributes": {"type": {"string": kind}}, "taints": list(taints)}
        for index in range(count)
    ]
    pool = {"name": name, "generation": 1, "resourceSliceCount": 1}
    spec = {"driver": driver, "nodeName": name, "pool": pool, "devices": devices}
    await api.create(
        paths.of(paths.RESOURCE, "resourceslices"), {"metadata": {"name": f"{name}-{driver}"}, "spec": spec}
    )


async def pod(api, name, on="", limits=None, status=None, labels=None, **spec):
    """Create a pod; `name` may begin with its namespace."""
    namespace, _, name = name.rpartition("/")
    path = paths.of("v1", "pods", namespace or "default")
    container = {"name": "main", "image": "pause", "resources": {"limits": limits or {}}}
    spec = {"containers": [container], **({"nodeName": on} if on else {}), **spec}
    await api.create(path, {"metadata": {"name": name, "labels": labels or {}}, "spec": spec})
    if status:
        await api.patch(f"{path}/{name}/status", {"status": status})


async def claim(api, name, on, driver=NVIDIA, pool=""):
    request = {"name": "gpu", "exactly": {"deviceClassName": driver}}
    path = paths.of(paths.RESOURCE, "resourceclaims", "default")
    await api.create(path, {"metadata": {"name": name}, "spec": {"devices": {"requests": [request]}}})
    allocation = {
        "devices": {"results": [{"request": "gpu", "driver": driver, "pool": pool or on, "device": "gpu-0"}]},
        "nodeSelector": {
            "nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [on]}]}]
        },
    }
    await api.patch(f"{path}/{name}/status", {"status": {"allocation": allocation}})


async def driver_pod(api, on, ready_since="2026-01-01T00:00:00Z"):
    ready = {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": ready_since}]}
    await pod(api, f"muster-system/driver-{on}", on, None, ready, {"app.kubernetes.io/name": "muster-dra-driver"})


async def rule(api, name, **selector):
    body = {"metadata": {"name": name}, "spec": {"deviceSelector": selector, "taint": OWNED}}
    await api.create(paths.of(paths.RESOURCE, "devicetaintrules"), body)


async def namespace(api, name, labels):
    await api.create(paths.of("v1", "namespaces"), {"metadata": {"name": name, "labels": labels}})


async def volcano_pod(api, name):
    await pod(api, name, schedulerName="volcano", resourceClaims=[{"name": "gpu", "resourceClaimName": name}])
