"""Whether a driver upgrade by NVIDIA's GPU Operator would find the pods that use the GPUs of Muster's driver."""

from collections.abc import Iterator

from scheduler.common.apiserver import client, errors, paths
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import claims
from scheduler.programs.installation import findings
from scheduler.programs.installation.findings import Finding

WITH_DRIVER = "nvidia.com/gpu.deploy.driver=true"
"""Selects the nodes on which the Operator installs the GPU driver."""

FOUND_BY = ("nvidia.com/gpu", "nvidia.com/mig-")
"""The Operator evicts the pods whose containers name a resource with one of these prefixes."""


async def examine(api: client.Client) -> list[Finding]:
    """Warn about pods that were created before Muster marked them, or while nothing could."""
    try:
        nodes, _ = await api.projected(paths.of("v1", "nodes"), _name, labelSelector=WITH_DRIVER)
        if not (managed := set(nodes)):
            return []
        path = paths.of(paths.RESOURCE, "resourceclaims")
        users, _ = await api.projected(path, lambda item: list(_users(item, managed)))
        if not (uids := {uid for several in users for uid in several}):
            return []
        missed, _ = await api.projected(
            paths.of("v1", "pods"), lambda item: _missed(item) if item["metadata"]["uid"] in uids else ""
        )
    except errors.FAILED:
        return []  # The health checks report this.
    if not (named := [name for name in missed if name]):
        return []
    observation = f"the GPU Operator would restart the GPU driver without evicting these pods: {findings.some(named)}"
    return [Finding("pods", "warn", observation, "before you upgrade the GPU driver, recreate them or let them finish")]


def _name(item: JsonObject) -> str:
    return str(item["metadata"]["name"])


def _users(claim: JsonObject, nodes: set[str]) -> Iterator[str]:
    """Yield the UIDs of a claim's pods, if it holds GPUs of Muster's driver on one of the nodes."""
    status = claim.get("status") or {}
    rows = ((status.get("allocation") or {}).get("devices") or {}).get("results") or ()
    own = (row for row in rows if row["driver"] == claims.DRIVER and row["pool"] in nodes)
    if any(row["device"].startswith("gpu-") and not row.get("adminAccess") for row in own):
        yield from (user["uid"] for user in status.get("reservedFor") or ())


def _missed(pod: JsonObject) -> str:
    """Return the name of an unfinished pod that the Operator does not find, or ""."""
    limits = ((container.get("resources") or {}).get("limits") or () for container in pod["spec"]["containers"])
    is_found = any(name.startswith(FOUND_BY) for several in limits for name in several)
    if is_found or (pod.get("status") or {}).get("phase") in ("Succeeded", "Failed"):
        return ""
    return f"{pod['metadata']['namespace']}/{_name(pod)}"
