"""Indexed Jobs whose pods ask for GPUs, and for the same share of a node's CPUs."""

from dataclasses import dataclass

from scheduler.common.apiserver import client, paths
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import claims
from scheduler.core.model.machine_models import catalog
from tests.support import live
from tests.testbed.controllers import manifests

MACHINE, NODE_GPUS = "hgx-h100", 8
PLUGIN_RESOURCE = "nvidia.com/gpu"
NAME_LABEL = "batch.kubernetes.io/job-name"
CPU_MILLI = catalog.build_node_of_model(MACHINE, "any").cpu_milli // NODE_GPUS
"""For each GPU. Kueue places by CPU and memory and not by claims, so a node must run out of CPUs when it does of GPUs."""


@dataclass(frozen=True, slots=True)
class Gang:
    """So many pods with so many GPUs each, by a claim or by the device plugin's resource."""

    pods: int
    gpus: int
    claims: bool

    def requests(self, pods: int = 1) -> dict[str, str]:
        """Return what some of its pods request together."""
        plain = {"cpu": f"{pods * self.gpus * CPU_MILLI}m", "memory": f"{pods}Gi"}
        return plain if self.claims else plain | {PLUGIN_RESOURCE: str(pods * self.gpus)}


def job(name: str, gang: Gang) -> JsonDict:
    """Return the Job of a gang, with nothing in it for any scheduler."""
    resources: JsonDict = {"requests": gang.requests()}
    pod: JsonDict = {
        "restartPolicy": "Never",
        "containers": [{"name": "main", "image": "none", "resources": resources}],
    }
    if gang.claims:
        resources["claims"] = [{"name": "gpus"}]
        pod["resourceClaims"] = [{"name": "gpus", "resourceClaimTemplateName": f"gpus-{gang.gpus}"}]
    else:
        resources["limits"] = {PLUGIN_RESOURCE: str(gang.gpus)}
    spec = {"parallelism": gang.pods, "completions": gang.pods, "completionMode": "Indexed"}
    template = {"metadata": {"annotations": {}}, "spec": pod}
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec | {"template": template}}


async def prepare(api: client.Client, namespace: str, labels: dict[str, str]) -> None:
    """Apply a namespace with all that such Jobs need."""
    objects = [
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace, "labels": labels}},
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default", "namespace": namespace}},
        live.device_class(claims.DRIVER),
    ]
    for gpus in (1, 2, 4, NODE_GPUS):
        template = live.template(f"gpus-{gpus}", gpus)
        objects.append(template | {"metadata": template["metadata"] | {"namespace": namespace}})
    await manifests.apply(api, objects)


async def succeed(api: client.Client, namespace: str, pod: str) -> None:
    """Report a pod's successful end, as its kubelet would."""
    await api.patch(paths.of("v1", "pods", namespace, pod, "status"), {"status": {"phase": "Succeeded"}})
