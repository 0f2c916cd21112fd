"""Makes, runs, binds and deletes the pods of a `live.Cluster`."""

from typing import Any

from scheduler.common.apiserver import paths
from scheduler.core.model import names
from tests.support import live
from tests.support.cluster_nodes import nodes

OWNERS = paths.of("v1", "configmaps", "default")
ALLOCATED = "2026-01-01T00:00:00Z"


def labelled(name: str, claim: str, **labels: str) -> dict[str, Any]:
    made = live.pod(name, claim=claim)
    made["metadata"]["labels"] = {key.replace("__", "/").replace("_", "."): value for key, value in labels.items()}
    return made


async def replica(home: live.Cluster, name: str) -> dict[str, Any]:
    """Return a pod of four GPUs that some controller has made."""
    owner = await home.api.get(paths.of(paths.RESOURCE, "resourceclaimtemplates", "default", "four"))
    made = live.pod(name, name, 1, "four")
    reference = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": name, "controller": True}
    made["metadata"]["ownerReferences"] = [reference | {"uid": owner["metadata"]["uid"]}]
    return made


async def run(home: live.Cluster, *pods: dict[str, Any]) -> None:
    """Start pods one by one. The embedded server binds only pods that name their node."""
    node = min(await nodes(home))
    terms = [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}]
    for pod in pods:
        required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}
        pod["spec"] |= {"affinity": {"nodeAffinity": required}}
        await home.create(pod)
        await home.bound(pod["metadata"]["name"])


async def delete(home: live.Cluster, name: str) -> None:
    await home.api.delete(paths.of("v1", "pods", "default", name), grace_s=0)


def driver(name: str, gang: str, size: int, **annotations: str) -> dict[str, Any]:
    """Return a member without devices, which the webhook gives no gate."""
    pod = live.pod(name, gang, size, gated=False, **annotations)
    del pod["spec"]["resourceClaims"]
    return pod


async def bind(home: live.Cluster, name: str, node: str) -> None:
    """Do what kube-scheduler does with a pod that it need not ask anybody about."""
    binding = {
        "apiVersion": "v1",
        "kind": "Binding",
        "metadata": {"name": name},
        "target": {"kind": "Node", "name": node},
    }
    await home.api.create(f"{paths.of('v1', 'pods', 'default', name)}/binding", binding)


async def owned(home: live.Cluster, name: str, **fields: Any) -> dict[str, Any]:
    """Return a pod of an owner that recreates it, bound by no scheduler."""
    owners, _ = await home.api.list(OWNERS)
    made = owners or [
        await home.api.create(OWNERS, {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "o"}})
    ]
    owner = {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "name": "o",
        "uid": made[0]["metadata"]["uid"],
        "controller": True,
    }
    pod = live.pod(name, **fields)
    pod["spec"]["schedulerName"] = "nobody"
    pod["metadata"]["ownerReferences"] = [owner]
    return pod


async def allocated(home: live.Cluster, pod: str) -> dict[str, Any]:
    """Wait until the claim of a pod has devices, and return it."""
    path = paths.of(paths.RESOURCE, "resourceclaims", "default")

    async def ask() -> Any:
        claims = [item for item in (await home.api.list(path))[0] if (item.get("status") or {}).get("allocation")]
        return next((item for item in claims if item["metadata"]["ownerReferences"][0]["name"] == pod), None)

    claim: dict[str, Any] = await home.until(ask)
    return claim


def bare(name: str, gated: bool = True, **resources: str) -> dict[str, Any]:
    """Return a pod without claims that asks for extended resources."""
    body = live.pod(name, gated=gated)
    del body["spec"]["resourceClaims"]
    body["spec"]["containers"][0]["resources"] = {"requests": {"cpu": "1", **resources}, "limits": resources}
    return body


async def settled(home: live.Cluster) -> None:
    """Wait until the scheduler has looked at everything that came before."""
    name = f"settled-{sum(other.startswith('settled-') for other in await home.pods())}"
    await home.create(live.pod(name, claim="one"))
    await home.bound(name)


def left_to_kube_scheduler(name: str) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return a pod that Muster does not plan, with its claim template: the claim tolerates the ownership taint."""
    tolerations = [{"key": names.OWNED, "operator": "Exists", "effect": "NoSchedule"}]
    return live.template(f"{name}-claim", 8, tolerations=tolerations), live.pod(
        name, claim=f"{name}-claim", gated=False
    )


async def stranger(home: live.Cluster, name: str, count: str, *devices: str) -> None:
    """Create a pod whose claim somebody else has given devices of the only node; a half gang, which Muster leaves alone."""
    await home.create(live.pod(name, f"half-{name}", 2, count, gated=False))

    async def made() -> str:
        statuses = (await home.pods())[name].get("status", {}).get("resourceClaimStatuses") or [{}]
        return str(statuses[0].get("resourceClaimName") or "")

    path = paths.of(paths.RESOURCE, "resourceclaims", "default", await home.until(made))
    claim = await home.api.get(path)
    claim["metadata"]["finalizers"] = ["resource.kubernetes.io/delete-protection"]
    claim = await home.api.replace(path, claim)
    [node] = (await home.api.list("/api/v1/nodes"))[0]
    rows = [
        {"request": "gpus", "driver": "gpu.muster.dev", "pool": node["metadata"]["name"], "device": device}
        for device in devices
    ]
    claim["status"] = {"allocation": {"devices": {"results": rows}, "allocationTimestamp": ALLOCATED}}
    await home.api.replace(f"{path}/status", claim)
