"""Plays Kueue on the embedded API server: its kinds, Workloads, admissions and evictions."""

import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import client, paths, timestamps
from scheduler.controller.kueue import admission_check
from scheduler.core.model import names
from scheduler.inputs.objects import kueue
from tests.support import live

VERSION = f"{kueue.GROUP}/v1beta2"
HOST = "kubernetes.io/hostname"
CHECK = "muster"
LISTS = {"conditions": "type", "admissionChecks": "name"}


def definition(plural: str, kind: str, scope: str = "Cluster") -> dict[str, Any]:
    """Return a CustomResourceDefinition that knows of Kueue's kind only what server-side apply has to know."""
    open_object = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    listed = {"type": "array", "items": open_object, "x-kubernetes-list-type": "map"}
    keys = {name: {**listed, "x-kubernetes-list-map-keys": [key]} for name, key in LISTS.items()}
    status = {"type": "object", "x-kubernetes-preserve-unknown-fields": True, "properties": keys}
    schema = {"type": "object", "properties": {"spec": open_object, "status": status}}
    version = {"name": "v1beta2", "served": True, "storage": True, "subresources": {"status": {}}}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.{kueue.GROUP}"},
        "spec": {
            "group": kueue.GROUP,
            "scope": scope,
            "names": {"plural": plural, "kind": kind},
            "versions": [version | {"schema": {"openAPIV3Schema": schema}}],
        },
    }


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path) as cluster:
        await install(cluster)
        yield cluster


async def install(cluster: live.Cluster) -> None:
    """Create Kueue's kinds, a flavor, a queue that preempts, and Muster's check, set to retry so that it shows what fits."""
    kinds = (("workloads", "Workload", "Namespaced"), ("admissionchecks", "AdmissionCheck"))
    for kind in (
        *kinds,
        ("clusterqueues", "ClusterQueue"),
        ("resourceflavors", "ResourceFlavor"),
        ("topologies", "Topology"),
    ):
        await cluster.api.create(paths.of("apiextensions.k8s.io/v1", "customresourcedefinitions"), definition(*kind))
    await create(cluster, "admissionchecks", "AdmissionCheck", CHECK, {"controllerName": admission_check.CONTROLLER})
    await create(cluster, "resourceflavors", "ResourceFlavor", "plain", {})
    await create(cluster, "clusterqueues", "ClusterQueue", "q", {"preemption": {"withinClusterQueue": "LowerPriority"}})
    await set_without_capacity(cluster.api, kueue.RETRY)


async def set_without_capacity(api: client.Client, value: str | None, check: str = CHECK) -> None:
    """Set what a check does with Workloads that do not fit. None restores the default."""
    change = {"metadata": {"annotations": {names.WITHOUT_CAPACITY: value}}}
    await api.patch(paths.of(VERSION, "admissionchecks", "", check), change, client.MERGE)


async def create(home: live.Cluster, plural: str, kind: str, name: str, spec: dict[str, Any], space: str = "") -> Any:
    body = {"apiVersion": VERSION, "kind": kind, "metadata": {"name": name}, "spec": spec}
    return await home.api.create(paths.of(VERSION, plural, space), body)


def template(pods: dict[str, Any] | None = None) -> dict[str, Any]:
    body = live.pod("x")
    return {"metadata": {}, "spec": body["spec"] | (pods or {})}


async def job(home: live.Cluster, name: str, pods: int, priority: int = 0, **spec: Any) -> dict[str, Any]:
    """Create a suspended Job with its Workload, as Kueue makes it, and return both."""
    work = {"parallelism": pods, "completions": pods, "completionMode": "Indexed", "suspend": True}
    made = await home.api.create(
        paths.of("batch/v1", "jobs", "default"),
        {
            "apiVersion": "batch/v1",
            "kind": "Job",
            "metadata": {"name": name},
            "spec": work | {"template": template(spec)},
        },
    )
    owner = {"apiVersion": "batch/v1", "kind": "Job", "name": name, "uid": made["metadata"]["uid"], "controller": True}
    podset = {"name": "main", "count": pods, "template": template(spec)}
    body = {
        "apiVersion": VERSION,
        "kind": "Workload",
        "metadata": {"name": f"job-{name}", "ownerReferences": [owner]},
        "spec": {"podSets": [podset], "queueName": "q", "priority": priority},
    }
    await home.api.create(paths.of(VERSION, "workloads", "default"), body)
    return dict(owner)


def workload_path(name: str, *rest: str) -> str:
    return paths.of(VERSION, "workloads", "default", f"job-{name}", *rest)


async def admit(
    home: live.Cluster,
    name: str,
    pods: int,
    hosts: dict[str, int] | None = None,
    flavor: str = "plain",
    ended: str = "",
) -> None:
    """Give a Workload quota, with a topology assignment where hosts are given, and ask the check.

    Of a pod set that has ended Kueue admits no pods.
    """
    assigned: dict[str, Any] = {"name": "main", "count": pods, "flavors": {"cpu": flavor}}
    if hosts:
        domains = [{"values": [host], "count": count} for host, count in hosts.items()]
        assigned["topologyAssignment"] = {"levels": [HOST], "domains": domains}
    since = {"lastTransitionTime": timestamps.timestamp(time.time())}
    status = {
        "conditions": [{"type": "QuotaReserved", "status": "True", "reason": "x", "message": "", **since}],
        "admission": {
            "clusterQueue": "q",
            "podSetAssignments": [assigned, *({"name": ended, "count": 0},) * bool(ended)],
        },
        "admissionChecks": [{"name": CHECK, "state": "Pending", "message": "", "lastTransitionTime": "x"}],
    }
    await home.api.patch(workload_path(name, "status"), {"status": status}, client.MERGE)


async def evict(home: live.Cluster, name: str) -> None:
    """Take the quota away, as Kueue does when a Retry is over."""
    status = {"conditions": [], "admission": None, "admissionChecks": []}
    await home.api.patch(workload_path(name, "status"), {"status": status}, client.MERGE)


async def state(home: live.Cluster, name: str, wanted: str) -> dict[str, Any]:
    """Wait for a state of the check and return its entry."""

    async def ask() -> dict[str, Any] | None:
        workload = await home.api.get(workload_path(name))
        return next(
            (check for check in workload["status"].get("admissionChecks", ()) if check["state"] == wanted), None
        )

    return dict(await home.until(ask))


async def says(home: live.Cluster, name: str, text: str) -> str:
    """Wait for a message of the check, and return its state."""

    async def ask() -> str:
        [check] = (await home.api.get(workload_path(name)))["status"]["admissionChecks"]
        return str(check["state"]) if text in check["message"] else ""

    return str(await home.until(ask))


def shell(home: live.Cluster) -> Any:
    assert home.scheduler is not None and home.scheduler.loop is not None
    return home.scheduler.loop


async def forgotten(home: live.Cluster, name: str) -> None:
    key = f"default/job-{name}"

    async def ask() -> bool:
        return key not in shell(home).tracked and not shell(home).machine.is_tracking_gang(key)

    await home.until(ask)


def placed(home: live.Cluster, name: str) -> list[str]:
    """Return the nodes that are kept for a gang, by rank."""
    placement = shell(home).machine.placed_gangs[f"default/job-{name}"].placement
    return [shell(home).compiled.topology.nodes[grant.node].name for grant in placement.grants]


async def come(
    home: live.Cluster, owner: dict[str, Any], pods: int, labels: dict[str, str] | None = None, **spec: Any
) -> None:
    """Start a Job: unsuspend it and make its pods."""
    name = owner["name"]
    await home.api.patch(paths.of("batch/v1", "jobs", "default", name), {"spec": {"suspend": False}}, client.MERGE)
    entry = next(
        check
        for check in (await home.api.get(workload_path(name)))["status"]["admissionChecks"]
        if check["name"] == CHECK
    )
    [update] = entry["podSetUpdates"]
    for index in range(pods):
        body = live.pod(f"{name}-{index}")
        notes = {"batch.kubernetes.io/job-completion-index": str(index), "kueue.x-k8s.io/workload": f"job-{name}"}
        body["metadata"] |= {
            "ownerReferences": [owner],
            "annotations": notes | update["annotations"],
            "labels": {"kueue.x-k8s.io/podset": "main"} | update["labels"] | (labels or {}),
        }
        body["spec"] |= spec
        await home.create(body)


async def training_job(
    home: live.Cluster, name: str, workers: int, first: str = "master", kind: str = "PyTorchJob"
) -> dict[str, Any]:
    """Make the Workload of a job of Kubeflow; return the job as an owner."""
    made = await home.api.create(paths.of("v1", "configmaps", "default"), {"metadata": {"name": name}})
    api = {"apiVersion": "kubeflow.org/v1", "kind": kind, "controller": True}
    owner = api | {"name": name, "uid": made["metadata"]["uid"]}
    podsets = [{"name": first, "count": 1}, {"name": "worker", "count": workers}]
    body = {
        "apiVersion": VERSION,
        "kind": "Workload",
        "metadata": {"name": f"job-{name}", "ownerReferences": [owner]},
        "spec": {"podSets": [podset | {"template": template()} for podset in podsets], "queueName": "q"},
    }
    await home.api.create(paths.of(VERSION, "workloads", "default"), body)
    return owner
