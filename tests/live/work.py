"""What users apply in the tests: workloads of several kinds whose pods ask for whole machines or some GPUs of them."""

from typing import Any

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import names
from tests.testbed.fleet import nodes

RACK = nodes.RACK_LABEL
BLOCK = nodes.BLOCK_LABEL
IN_ONE_RACK = {names.REQUIRED_LEVEL: RACK}
JOBSET, LWS, BATCH = "jobset.x-k8s.io/v1alpha2", "leaderworkerset.x-k8s.io/v1", "batch/v1"
POD_GROUP, SIGS_GROUP = "scheduling.k8s.io/v1beta1", "scheduling.x-k8s.io/v1alpha1"
QUEUE_LABEL = "kueue.x-k8s.io/queue-name"


def spec(claim: str = "eight", **more: Any) -> JsonDict:
    """Return the spec of a pod with one claim from a template."""
    wanted = {"requests": {"cpu": "1", "memory": "1Gi"}, "claims": [{"name": "devices"}]}
    return {
        "containers": [{"name": "main", "image": "none", "resources": wanted}],
        "resourceClaims": [{"name": "devices", "resourceClaimTemplateName": claim}],
        "terminationGracePeriodSeconds": 1,
        **more,
    }


def pod(
    name: str, claim: str = "eight", labels: JsonDict | None = None, notes: JsonDict | None = None, **more: Any
) -> JsonDict:
    metadata = {"name": name, "labels": labels or {}, "annotations": notes or {}}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec(claim, **more)}


def gang(name: str, size: int, claim: str = "eight", **notes: Any) -> list[JsonDict]:
    """Return the plain pods of an annotated gang."""
    annotations = {names.GANG_NAME: name, names.GANG_SIZE: str(size), **notes.pop("notes", {})}
    return [pod(f"{name}-{i}", claim, notes=annotations) for i in range(size)]


def job_spec(pods: int, claim: str = "eight", notes: JsonDict | None = None) -> JsonDict:
    """Return the spec of an Indexed Job whose pods run all at once."""
    template = {"metadata": {"annotations": notes or {}}, "spec": spec(claim, restartPolicy="Never")}
    return {"parallelism": pods, "completions": pods, "completionMode": "Indexed", "template": template}


def job(name: str, pods: int, claim: str = "eight", notes: JsonDict | None = None, **more: Any) -> JsonDict:
    metadata = {"name": name, **more}
    return {"apiVersion": BATCH, "kind": "Job", "metadata": metadata, "spec": job_spec(pods, claim, notes)}


def jobset(name: str, roles: JsonDict, notes: JsonDict | None = None, queue: str = "", **more: Any) -> JsonDict:
    """Return a JobSet; `roles` are specs of Jobs by name, one replica each."""
    metadata = {"name": name, "labels": {QUEUE_LABEL: queue} if queue else {}, "annotations": notes or {}}
    listed = [{"name": role, "replicas": 1, "template": {"spec": of}} for role, of in roles.items()]
    return {"apiVersion": JOBSET, "kind": "JobSet", "metadata": metadata, "spec": {"replicatedJobs": listed, **more}}


def leader_worker_set(
    name: str, size: int, replicas: int = 1, claim: str = "eight", notes: JsonDict | None = None
) -> JsonDict:
    template = {"metadata": {"annotations": notes or {}}, "spec": spec(claim)}
    return {
        "apiVersion": LWS,
        "kind": "LeaderWorkerSet",
        "metadata": {"name": name},
        "spec": {"replicas": replicas, "leaderWorkerTemplate": {"size": size, "workerTemplate": template}},
    }


def deployment(name: str, replicas: int, claim: str = "eight", **more: Any) -> JsonDict:
    """Return a Deployment; `more` goes into the spec of its pods."""
    template = {"metadata": {"labels": {"app": name}}, "spec": spec(claim, **more)}
    wanted = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": wanted}


def pod_group(name: str, minimum: int) -> JsonDict:
    """Return a PodGroup of Kubernetes itself."""
    policy = {"schedulingPolicy": {"gang": {"minCount": minimum}}}
    return {"apiVersion": POD_GROUP, "kind": "PodGroup", "metadata": {"name": name}, "spec": policy}
