"""Starts and ends the demo's pods, in the roles of their users, their controllers and the kubelet."""

from collections.abc import Mapping, Sequence

from scheduler.common.apiserver import paths, timestamps
from tests.support import custom_resources, live
from tools.demo import device_requests, jobset, stage
from tools.demo.device_requests import DeviceRequest

NAMESPACE = "default"

POD_RUN_TIME = "8h"
"""Muster predicts start times only if it can estimate the run times of most pods, and a new cluster has no history."""


async def start_pod(
    scene: stage.Stage, name: str, requests: Sequence[DeviceRequest], labels: Mapping[str, str] | None = None
) -> None:
    """Create a pod, and wait until it is running. It is a replica if it has a pool's `labels`, and else a job."""
    pod = live.pod(name, claim=name) if labels else live.pod(name, claim=name, expected_seconds=POD_RUN_TIME)
    pod["metadata"]["labels"] = dict(labels or {})
    await scene.home.create(device_requests.template(name, *requests), pod)
    await run(scene, name)


async def create_pool(scene: stage.Stage, name: str) -> dict[str, str]:
    """Create an InferencePool, and return the labels that make a pod one of its replicas."""
    labels = {"app": name}
    pool = {
        "metadata": {"name": name},
        "spec": {"selector": {"matchLabels": labels}, "targetPorts": [{"number": 8000}]},
    }
    await scene.home.api.create(paths.of(custom_resources.INFERENCE, "inferencepools", NAMESPACE), pool)
    return labels


async def create_jobset(
    scene: stage.Stage, name: str, pods: int, requests: Sequence[DeviceRequest], **annotations: str
) -> list[str]:
    """Create a JobSet, and return the names of its pods by rank."""
    await scene.home.create(device_requests.template(name, *requests))
    return await jobset.create(scene.home, name, pods, name, **annotations)


async def run(scene: stage.Stage, *pods: str) -> None:
    """Wait until pods are bound, have the driver prepare their devices, and report them as running."""
    await scene.home.bound(*pods)
    bound = await scene.home.pods()
    for name in pods:
        await scene.prepare(bound[name])
        ready = [{"type": "Ready", "status": "True"}]
        status = {"phase": "Running", "startTime": timestamps.timestamp(), "conditions": ready}
        await scene.home.api.patch(paths.of("v1", "pods", NAMESPACE, name, "status"), {"status": status})


async def end_pod(scene: stage.Stage, name: str) -> None:
    """Delete a running pod, and wait until its devices are free."""
    await scene.unprepare((await scene.home.pods())[name])
    await scene.home.api.delete(paths.of("v1", "pods", NAMESPACE, name), grace_s=0)

    async def is_released() -> bool:
        return name not in await scene.home.claims()

    await scene.home.until(is_released)


async def devices_on(scene: stage.Stage, node: str) -> dict[str, list[str]]:
    """Return the names of the devices that the claims allocate on a node, by pod."""
    return {
        pod: [device.removeprefix(f"{node}/") for device in devices]
        for pod, devices in sorted((await scene.home.claims()).items())
        if devices[0].startswith(f"{node}/")
    }
