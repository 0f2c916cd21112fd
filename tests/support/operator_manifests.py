"""MPIJobs, PyTorchJobs, RayClusters and RayJobs as people write them: with `nvidia.com/gpu`, and nothing of Muster."""

from typing import Any

from scheduler.common.apiserver.json_objects import JsonDict


def template(gpus: int = 0, **spec: Any) -> JsonDict:
    """Return a pod template; the training operator insists on the name of the container."""
    limits = {"cpu": "1", "memory": "1Gi"} | ({"nvidia.com/gpu": str(gpus)} if gpus else {})
    container = {"name": "pytorch", "image": "none", "resources": {"limits": limits, "requests": limits}}
    return {"spec": {"containers": [container], "terminationGracePeriodSeconds": 1, **spec}}


def _object(api_version: str, kind: str, name: str, spec: JsonDict) -> JsonDict:
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec}


def mpi_job(name: str, workers: int, launcher_gpus: int = 0, **spec: Any) -> JsonDict:
    replicas = {
        "Launcher": {"replicas": 1, "template": template(launcher_gpus)},
        "Worker": {"replicas": workers, "template": template(8)},
    }
    return _object("kubeflow.org/v2beta1", "MPIJob", name, {"mpiReplicaSpecs": replicas, **spec})


def pytorch_job(name: str, workers: int, **spec: Any) -> JsonDict:
    """Return a job whose master has GPUs too."""
    counts = {"Master": 1, "Worker": workers}
    replicas = {role: {"replicas": count, "template": template(8)} for role, count in counts.items()}
    return _object("kubeflow.org/v1", "PyTorchJob", name, {"pytorchReplicaSpecs": replicas, **spec})


def worker_group(name: str, replicas: int, gpus: int = 8, **fields: Any) -> JsonDict:
    return {"groupName": name, "replicas": replicas, "rayStartParams": {}, "template": template(gpus), **fields}


def ray_cluster(name: str, *groups: JsonDict, **spec: Any) -> JsonDict:
    head = {"rayStartParams": {}, "template": template()}
    return _object("ray.io/v1", "RayCluster", name, {"headGroupSpec": head, "workerGroupSpecs": list(groups), **spec})


def ray_job(name: str, *groups: JsonDict, **spec: Any) -> JsonDict:
    cluster = ray_cluster(name, *groups)["spec"]
    return _object("ray.io/v1", "RayJob", name, {"entrypoint": "python train.py", "rayClusterSpec": cluster, **spec})


def annotated(item: JsonDict, notes: JsonDict) -> JsonDict:
    return item | {"metadata": item["metadata"] | {"annotations": notes}}
