"""Requests for shares of a GPU, and pods that kube-scheduler has placed with them."""

import asyncio
import uuid
from typing import Any

from scheduler.common.apiserver import paths
from tests.inputs.claims.pod_requests import GPU
from tests.support import live
from tests.support.fleets import exactly
from tests.testbed.fleet import nodes


def share(name: str, milli: int, count: int = 1, *selectors: str) -> dict[str, Any]:
    return exactly(name, GPU, count, *selectors, capacity={"requests": {"milli": str(milli)}})


def template(name: str, *wanted: dict[str, Any]) -> dict[str, Any]:
    return live.template(name, 1) | {"spec": {"spec": {"devices": {"requests": list(wanted)}}}}


async def by_kube_scheduler(home: live.Cluster, name: str, *shares: tuple[int, int]) -> None:
    """Make a pod that runs with shares, each a GPU and its milli, which Muster has not planned."""
    [node], _ = await home.api.list(nodes.NODES)
    node, anything = node["metadata"]["name"], [{"operator": "Exists"}]
    wanted = [share(f"r{number}", milli) for number, (_, milli) in enumerate(shares)]
    wanted = [each | {"exactly": each["exactly"] | {"tolerations": anything}} for each in wanted]
    claim = {"apiVersion": paths.RESOURCE, "kind": "ResourceClaim", "metadata": {"name": name}}
    await home.create(claim | {"spec": {"devices": {"requests": wanted}}})
    rows = [
        {"request": f"r{number}", "driver": GPU, "pool": node, "device": f"gpu-{gpu}", "shareID": str(uuid.uuid4())}
        | {"consumedCapacity": {"milli": str(milli)}}
        for number, (gpu, milli) in enumerate(shares)
    ]
    path = paths.of(paths.RESOURCE, "resourceclaims", "default", name, "status")
    await home.api.patch(path, {"status": {"allocation": {"devices": {"results": rows}}}})
    pod = live.pod(name, gated=False)
    pod["spec"] |= {"nodeName": node, "resourceClaims": [{"name": "devices", "resourceClaimName": name}]}
    await home.create(pod)
    await asyncio.sleep(2)
