"""Releases one pod, and follows its node and its claim."""

import asyncio
from typing import Any

from scheduler.common.apiserver import paths
from scheduler.core.model import names
from tests.support import live

CLAIMS = paths.of(paths.RESOURCE, "resourceclaims", "default")


async def own_devices(home: live.Cluster) -> None:
    spec = {"deviceSelector": {"driver": "gpu.muster.dev"}, "taint": {"key": names.OWNED, "effect": "NoSchedule"}}
    rule = {"apiVersion": paths.RESOURCE, "kind": "DeviceTaintRule", "metadata": {"name": "owned"}, "spec": spec}
    await home.api.create(paths.of(paths.RESOURCE, "devicetaintrules"), rule)


async def ungated(home: live.Cluster, pod: dict[str, Any]) -> dict[str, Any]:
    await home.start()
    await home.create(pod)
    await asyncio.sleep(1)
    seen = (await home.pods())["p"]
    assert not seen["spec"].get("schedulingGates")
    return seen


async def free(home: live.Cluster) -> None:
    """Do what kube-scheduler does with a claim whose node does not take its pod."""
    [claim], _ = await home.api.list(CLAIMS)
    await home.api.replace(f"{CLAIMS}/{claim['metadata']['name']}/status", claim | {"status": {}})


async def node_after(home: live.Cluster, seconds: float) -> str:
    await asyncio.sleep(seconds)
    node = (await home.claims()).get("p", [""])[0].partition("/")[0]
    assert (await home.pods())["p"]["metadata"]["annotations"].get(names.PLANNED_NODE, "") == node
    return node


async def told(home: live.Cluster, name: str) -> str:
    items, _ = await home.api.list(paths.of("events.k8s.io/v1", "events", "default"))
    return " | ".join(event["note"] for event in items if event["regarding"]["name"] == name)
