"""A cluster with the devices of another DRA driver, and pods that claim them."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import client, paths
from tests.support import live
from tests.support.cluster_nodes import SLICES
from tests.testbed.embedded import controllers

CLAIM = paths.of(paths.RESOURCE, "resourceclaims", "default", "channel")
ENTRY = {"name": "channel", "resourceClaimName": "channel"}
DRIVER = "fabric.example.com"
SWITCH = "example.com/switch"


async def reserve(home: live.Cluster, count: int) -> None:
    """Have the claim allocated, and reserved for so many consumers."""
    results = [{"request": "gpus", "driver": DRIVER, "pool": "all", "device": "port-0"}]
    users = [{"apiGroup": "example.com", "resource": "users", "name": f"u{i}", "uid": f"u{i}"} for i in range(count)]
    status = {"allocation": {"devices": {"results": results}}, "reservedFor": users}
    await home.api.patch(f"{CLAIM}/status", {"status": status}, client.MERGE)


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path, "hgx-h100=3") as cluster:
        theirs = live.device_class(DRIVER)
        theirs["spec"]["selectors"] = [{"cel": {"expression": f"device.driver == '{DRIVER}'"}}]
        await cluster.api.create(paths.of(paths.RESOURCE, "deviceclasses"), theirs)
        await cluster.create(live.template("port", 1, DRIVER))
        yield cluster


async def publish(home: live.Cluster, name: str, device: dict[str, Any] | None = None, **where: Any) -> None:
    pool = {"name": name, "generation": 1, "resourceSliceCount": 1}
    spec = {"driver": DRIVER, "pool": pool, "devices": [{"name": "port-0", **(device or {})}], **where}
    item = {"apiVersion": paths.RESOURCE, "kind": "ResourceSlice", "metadata": {"name": f"{name}-ports"}, "spec": spec}
    await home.api.create(SLICES, item)


def with_port(name: str, gpus: str = "one", **source: str) -> dict[str, Any]:
    pod = live.pod(name, claim=gpus)
    pod["spec"]["resourceClaims"].append({"name": "port", **(source or {"resourceClaimTemplateName": "port"})})
    return pod


async def pinned(home: live.Cluster, name: str) -> str:
    """Wait until a pod is released; the embedded server allocates no claims, so it may never be bound."""

    async def ask() -> str | None:
        return controllers.pinned((await home.pods())[name])

    node: str = await home.until(ask)
    return node
