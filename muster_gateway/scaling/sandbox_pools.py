"""Builds the pod that one more sandbox of an agent-sandbox warm pool would have."""

from collections.abc import Mapping
from typing import Any

from scheduler.common.apiserver import client, paths

KIND = "SandboxWarmPool"
POOLS = ("extensions.agents.x-k8s.io/v1beta1", "sandboxwarmpools")
TEMPLATES = ("extensions.agents.x-k8s.io/v1beta1", "sandboxtemplates")

UNCLAIMED = "agents.x-k8s.io/warm-pool-sandbox"
"""The label of a pool's pods, with which they rank below the other pods of their priority class."""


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
    notes["labels"] = {**notes["labels"], UNCLAIMED: "what-if"}
    own = {"name": metadata["name"], "namespace": metadata["namespace"], **notes}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": own, "spec": template["spec"]}
