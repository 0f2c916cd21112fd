"""Clusters and workloads for the browser to look at."""

import contextlib
from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Any

from scheduler.common.apiserver import paths
from scheduler.core.model import names
from scheduler.core.model.machine_models import catalog
from scheduler.core.model.resource_slices import node_slices
from tests.endpoints.console import browser
from tests.endpoints.explain import jobs
from tests.support import live
from tests.testbed.machine import ports


@contextlib.asynccontextmanager
async def console(home: live.Cluster, page: browser.Page, address: str = "", **settings: Any) -> AsyncIterator[str]:
    """Start a scheduler, show its console at a relative address, and yield the console's URL."""
    port = ports.one()
    await home.start(port=port, **settings)
    url = f"http://127.0.0.1:{port}/console/"
    await page.call("Page.navigate", url=url + address)
    yield url
    await page.call("Page.navigate", url="about:blank")  # It would report that the scheduler is gone.


async def team(home: live.Cluster, name: str) -> None:
    """Create a managed namespace with the usual templates of claims."""
    metadata = {"name": name, "labels": {names.MANAGED: "true"}}
    await home.api.create(paths.of("v1", "namespaces"), {"metadata": metadata})
    await home.create(live.template("one", 1), live.template("two", 2), live.template("eight", 8), space=name)


async def job(
    home: live.Cluster, name: str, size: int = 1, claim: str = "eight", space: str = "default", **spec: Any
) -> list[str]:
    """Create a Job and its pods, as its controller would, and return their names. `spec` is added to the pods."""
    made = await home.api.create(paths.of("batch/v1", "jobs", space), jobs.job(name, size, claim))
    owner = {"apiVersion": "batch/v1", "kind": "Job", "name": name, "uid": made["metadata"]["uid"], "controller": True}
    pods = [live.pod(f"{name}-{index}", claim=claim) for index in range(size)]
    for index, pod in enumerate(pods):
        labels = {"batch.kubernetes.io/job-name": name, "batch.kubernetes.io/job-completion-index": str(index)}
        pod["metadata"] |= {"ownerReferences": [owner], "labels": labels}
        pod["metadata"]["annotations"]["batch.kubernetes.io/job-completion-index"] = str(index)
        pod["spec"] |= spec
    await home.create(*pods, space=space)
    return [pod["metadata"]["name"] for pod in pods]


async def running(home: live.Cluster, name: str, *more: Any, space: str = "default", **spec: Any) -> list[str]:
    """Create a Job as `job` does, wait until it runs, and return the nodes of its pods."""
    pods = await job(home, name, *more, space=space, **spec)
    return list((await home.bound(*pods, space=space)).values())


async def enable_mig(home: live.Cluster, kind: str, node: str, gpus: int) -> None:
    """Publish a node again, with MIG on demand for its first GPUs."""
    made = catalog.build_node_of_model(kind, node)
    made = replace(
        made,
        gpus=tuple(replace(gpu, mig_enabled=gpu.index < gpus, mig_on_demand=gpu.index < gpus) for gpu in made.gpus),
    )
    path = paths.of(paths.RESOURCE, "resourceslices")
    for item in (await home.api.list(path))[0]:
        if item["spec"]["nodeName"] == node:
            await home.api.delete(f"{path}/{item['metadata']['name']}")
    for item in node_slices.encode_node_as_slices(
        made, generation=2, features=node_slices.features_of_kubernetes_version(37)
    ):
        await home.api.create(path, item)


def partition(name: str, profile: str) -> dict[str, Any]:
    selector = {"cel": {"expression": f"device.attributes['gpu.muster.dev'].profile == '{profile}'"}}
    return live.template(name, 1, "mig.muster.dev", selectors=[selector])


async def fail_gpu(home: live.Cluster, node: str, device: str) -> None:
    selector = {"driver": "gpu.muster.dev", "pool": node, "device": device}
    spec = {"deviceSelector": selector, "taint": {"key": "gpu.muster.dev/xid", "value": "79", "effect": "NoSchedule"}}
    await home.api.create(paths.of(paths.RESOURCE, "devicetaintrules"), {"metadata": {"name": "broken"}, "spec": spec})
