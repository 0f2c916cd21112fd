"""Pods that share one ResourceClaim."""

from typing import Any

from scheduler.common.apiserver import client, paths
from tests.support import live


def sharing(name: str, **gang: Any) -> dict[str, Any]:
    body = live.pod(name, **gang)
    body["spec"]["resourceClaims"] = [{"name": "devices", "resourceClaimName": "common"}]
    return body


async def share(home: live.Cluster, **metadata: Any) -> None:
    """Make the claim that pods share."""
    spec = live.template("x", 8)["spec"]["spec"]
    metadata = {"name": "common", **metadata}
    body = {"apiVersion": paths.RESOURCE, "kind": "ResourceClaim", "metadata": metadata, "spec": spec}
    await home.create(body)


async def all_bound(home: live.Cluster) -> str:
    """Wait until the pod that was planned is bound, bind the others of its gang as kube-scheduler does, return their node."""

    async def planned() -> str:
        return next((name for name, pod in (await home.pods()).items() if "affinity" in pod["spec"]), "")

    first = await home.until(planned)
    node = (await home.bound(first))[first]
    await bind(home, node, *({*"abc"} - {first}))
    return node


async def bind(home: live.Cluster, node: str, *names: str) -> None:
    """Bind pods that use the shared claim."""
    path = paths.of(paths.RESOURCE, "resourceclaims", "default", "common")
    pods, item = await home.pods(), await home.api.get(path)
    users = [{"resource": "pods", "name": name, "uid": pods[name]["metadata"]["uid"]} for name in names]
    reserved = {"status": {"reservedFor": [*item["status"]["reservedFor"], *users]}}
    await home.api.patch(f"{path}/status", reserved, client.MERGE)
    for name in names:
        target = {"apiVersion": "v1", "kind": "Node", "name": node}
        binding = {"metadata": {"name": name}, "target": target}
        await home.api.create(f"{paths.of('v1', 'pods', 'default', name)}/binding", binding)
