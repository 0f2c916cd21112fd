"""Kueue's queues, flavors and Workloads as input of the simulator."""

import copy
import json
from pathlib import Path
from typing import Any

import yaml

from tests.simulator import command_line

GPU = "nvidia.com/gpu"
VERSION = "kueue.x-k8s.io/v1beta2"
RACK = "example.com/rack"


def queue(name: str, gpus: int | dict[str, int], cohort: str = "", **spec: Any) -> dict[str, Any]:
    """Return a ClusterQueue with so many GPUs, of one flavor or of several."""
    flavors = gpus if isinstance(gpus, dict) else {"any": gpus}
    rows = [{"name": f, "resources": [{"name": GPU, "nominalQuota": n}]} for f, n in flavors.items()]
    groups = [{"coveredResources": [GPU], "flavors": rows}]
    own = {"namespaceSelector": {}, "resourceGroups": groups} | ({"cohortName": cohort} if cohort else {}) | spec
    return {"apiVersion": VERSION, "kind": "ClusterQueue", "metadata": {"name": name}, "spec": own}


def workload(name: str, queue: str, gpus: int, priority: int = 0, **spec: Any) -> dict[str, Any]:
    """Return a Workload of one pod."""
    container = {"name": "c", "resources": {"requests": {GPU: gpus}}}
    pods = {"name": "main", "count": 1, "template": {"spec": {"containers": [container]}}}
    own = {"queueName": queue, "priority": priority, "podSets": [pods]} | spec
    return {"apiVersion": VERSION, "kind": "Workload", "metadata": {"name": name}, "spec": own}


def admitted(made: dict[str, Any], queue: str, gpus: int) -> dict[str, Any]:
    """Return a Workload that has its quota already."""
    assigned = {"name": "main", "count": 1, "flavors": {GPU: "any"}, "resourceUsage": {GPU: str(gpus)}}
    reserved = {"type": "QuotaReserved", "status": "True", "lastTransitionTime": "2026-12-01T00:00:00Z"}
    return made | {
        "status": {"conditions": [reserved], "admission": {"clusterQueue": queue, "podSetAssignments": [assigned]}}
    }


def run(folder: Path, objects: list[dict[str, Any]], *options: object) -> dict[str, Any]:
    """Admit the workloads; return what happened as words, and who is left without quota or devices."""
    (folder / "queues.yaml").write_text(yaml.safe_dump_all(objects))
    code, out, err = command_line.call("kueue", folder / "queues.yaml", "--json", *options)
    assert code == 0, err
    result = json.loads(out)
    happened = [f"{each['what']} {each['workload'].removeprefix('default/')}" for each in result["happenings"]]
    return result | {"happened": happened}


def named(kind: str, name: str, **spec: Any) -> dict[str, Any]:
    return {"kind": kind, "metadata": {"name": name}, "spec": spec}


def local(name: str, queue: str, **spec: Any) -> dict[str, Any]:
    return named("LocalQueue", name, clusterQueue=queue, **spec)


def flavor(name: str = "any", **spec: Any) -> dict[str, Any]:
    return named("ResourceFlavor", name, **spec)


def asking(made: dict[str, Any], **topology: Any) -> dict[str, Any]:
    """Return a Workload with a topology request."""
    made = copy.deepcopy(made)
    made["spec"]["podSets"][0]["topologyRequest"] = topology
    return made


def job(name: str, queue: str, gpus: int, **metadata: Any) -> dict[str, Any]:
    pods = {"containers": [{"name": "c", "resources": {"requests": {GPU: gpus}}}]}
    labels = {"kueue.x-k8s.io/queue-name": queue}
    template = {"metadata": metadata, "spec": pods}
    return {"kind": "Job", "metadata": {"name": name, "labels": labels}, "spec": {"template": template}}


def settings(**spec: Any) -> dict[str, Any]:
    return {"apiVersion": "config.kueue.x-k8s.io/v1beta2", "kind": "Configuration", **spec}
