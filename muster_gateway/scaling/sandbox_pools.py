"""agent-sandbox's warm pools: what one more sandbox of a pool would be, and which ones nobody has claimed yet.

A sandbox that is claimed leaves its pool and keeps its devices. So the pool counts those that carry its label now.
"""

from collections.abc import Mapping
from typing import Any

from scheduler.common.apiserver import client, paths

KIND = "SandboxWarmPool"
POOLS = ("extensions.agents.x-k8s.io/v1beta1", "sandboxwarmpools")
TEMPLATES = ("extensions.agents.x-k8s.io/v1beta1", "sandboxtemplates")
SANDBOXES = ("agents.x-k8s.io/v1beta1", "sandboxes")


async def replica(api: client.Client, pool: Mapping[str, Any]) -> dict[str, Any]:
    """Return one more sandbox of a pool as a pod.

    Raises
    ------
    ApiError
    """
    metadata = pool["metadata"]
    name = pool["spec"]["sandboxTemplateRef"]["name"]
    template = (await api.get(paths.of(*TEMPLATES, metadata["namespace"], name)))["spec"]["podTemplate"]
    given = template.get("metadata") or {}
    notes = {field: given.get(field) or {} for field in ("labels", "annotations")}
    own = {"name": metadata["name"], "namespace": metadata["namespace"], **notes}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": own, "spec": template["spec"]}


async def members(api: client.Client, pool: Mapping[str, Any]) -> frozenset[str]:
    """Return the sandboxes of a pool, which are called as their pods; none until its controller has seen the pool.

    Raises
    ------
    ApiError
    """
    selector = (pool.get("status") or {}).get("selector") or ""
    if not selector:
        return frozenset()
    sandboxes, _ = await api.list(paths.of(*SANDBOXES, pool["metadata"]["namespace"]), labelSelector=selector)
    return frozenset(sandbox["metadata"]["name"] for sandbox in sandboxes)
