"""A cluster with NVIDIA's device classes, and pods that were written without Muster in mind."""

import base64
import contextlib
import json
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import aiohttp
import yaml

from scheduler.common.apiserver import paths
from scheduler.core.model.machine_models import catalog
from scheduler.core.model.resource_slices import node_slices
from tests.endpoints.explain import questions
from tests.support import fleets, live
from tests.testbed.embedded.requests import patches
from tools.demo import jobset

DRIVER = Path(__file__).parents[2] / "deploy/driver"
NVIDIA = "gpu.nvidia.com"


@contextlib.asynccontextmanager
async def running(folder: Path, fleet: str = "hgx-h100=2", **settings: Any) -> AsyncIterator[live.Cluster]:
    """Start a scheduler, with the device classes of the chart."""
    async with live.cluster(folder, fleet) as home:
        await jobset.define(home.api)
        for item in yaml.safe_load_all((DRIVER / "nvidia-classes.yaml").read_text()) if fleet else ():
            await home.api.create(paths.of(paths.RESOURCE, "deviceclasses"), item)
        await home.start(port=questions.free_port(), **settings)
        yield home


async def publish(home: live.Cluster, name: str, driver: str, cut: bool = False) -> None:
    """Have a node with eight H100, which may be in MIG mode."""
    status = fleets.node_object(name)["status"]
    await home.api.create("/api/v1/nodes", {"metadata": {"name": name}})
    await home.api.patch(f"/api/v1/nodes/{name}/status", {"status": status})
    machine = catalog.build_node_of_model("hgx-h100", name)
    gpus = tuple(replace(gpu, mig_enabled=cut, uuid=f"GPU-{name}-{gpu.index}") for gpu in machine.gpus)
    for item in node_slices.encode_node_as_slices(replace(machine, gpus=gpus), driver=driver):
        text = json.dumps(item)
        if driver == NVIDIA:
            text = text.replace("H100-SXM5-80GB", "NVIDIA H100 80GB HBM3")
        await home.api.create(paths.of(paths.RESOURCE, "resourceslices"), json.loads(text))


async def create(home: live.Cluster, pod: dict[str, Any]) -> None:
    """Create a pod as an API server does that calls the webhook."""
    request = {"uid": "u", "operation": "CREATE", "namespace": "default", "object": pod, "userInfo": {"username": "x"}}
    request["kind"] = {"group": "", "version": "v1", "kind": "Pod"}
    review = {"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": request}
    url = f"http://127.0.0.1:{home.settings['port']}/mutate-pods"
    async with aiohttp.ClientSession() as session, session.post(url, json=review) as answer:
        response = (await answer.json())["response"]
    assert response["allowed"], response
    operations = json.loads(base64.b64decode(response.get("patch", "W10=")))
    await home.create(patches.apply_operations(pod, operations))


def pod(name: str, spec: dict[str, Any], **metadata: Any) -> dict[str, Any]:
    """Return a pod; its containers have an image and no more than the spec says."""
    for container in spec["containers"]:
        container.setdefault("image", "ubuntu:24.04")
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "namespace": "default", **metadata},
        "spec": spec,
    }
