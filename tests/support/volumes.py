"""Storage classes, volumes and their claims, and pods that mount them."""

import asyncio
from typing import Any

from scheduler.common.apiserver import paths
from tests.support import live, mock_clusters
from tests.support.cluster_nodes import HOSTNAME, ZONE, Item, change_all, nodes

EBS = "ebs.csi.aws.com"
CSI_NODES = paths.of("storage.k8s.io/v1", "csinodes")
SIZE, MODES = {"storage": "1Gi"}, ["ReadWriteOnce"]
DISK = {"accessModes": ["ReadWriteOnce"], "storageClassName": "disks"}


async def local_disks(home: live.Cluster, *numbers: int) -> None:
    """Make a class of local disks, and one of them on each of some nodes."""
    waiting = {"provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer"}
    await home.api.create(paths.of("storage.k8s.io/v1", "storageclasses"), storage("StorageClass", "disks", **waiting))
    names = await nodes(home)
    for turn, number in enumerate(numbers):
        term = {"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [names[number]]}]}
        disk = {"capacity": SIZE, "accessModes": MODES, "storageClassName": "disks", "local": {"path": "/x"}}
        disk["nodeAffinity"] = {"required": {"nodeSelectorTerms": [term]}}
        await home.api.create(
            paths.of("v1", "persistentvolumes"), storage("PersistentVolume", f"disk-{turn}", spec=disk)
        )


async def with_disk(home: live.Cluster, pod: dict[str, Any], claim: str = "") -> dict[str, Any]:
    """Give a pod a disk of its own, or that of a claim which exists."""
    name = claim or f"{pod['metadata']['name']}-data"
    if not claim:
        spec = {"accessModes": MODES, "resources": {"requests": SIZE}, "storageClassName": "disks"}
        made = storage("PersistentVolumeClaim", name, spec=spec)
        await home.api.create(paths.of("v1", "persistentvolumeclaims", "default"), made)
    pod["spec"]["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]
    return pod


async def disk(cluster: mock_clusters.MockCluster, name: str, *places: str, key: str = ZONE) -> dict[str, Any]:
    """Make a bound claim, and return the part of a pod's spec that names it."""
    there = {"nodeSelectorTerms": [{"matchExpressions": [{"key": key, "operator": "In", "values": list(places)}]}]}
    spec = {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "nodeAffinity": {"required": there}}
    await cluster.home.api.create(paths.of("v1", "persistentvolumes"), storage("PersistentVolume", name, spec=spec))
    claim = storage("PersistentVolumeClaim", name, spec={"volumeName": name}, status={"phase": "Bound"})
    claim["metadata"]["annotations"] = {"pv.kubernetes.io/bind-completed": "yes"}
    await cluster.home.api.create(paths.of("v1", "persistentvolumeclaims", "default"), claim)
    await asyncio.sleep(2)
    return {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]}


def storage(kind: str, name: str, **fields: Any) -> dict[str, Any]:
    """Return an object that says something of storage."""
    version = "v1" if kind.startswith("Persistent") else "storage.k8s.io/v1"
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **fields}


async def disks(home: live.Cluster, modes: str = "ReadWriteOnce") -> list[dict[str, Any]]:
    """Return pods of one GPU, each with a disk."""
    made = storage("StorageClass", "disks", provisioner="ebs.csi.aws.com", volumeBindingMode="WaitForFirstConsumer")
    await home.api.create(paths.of("storage.k8s.io/v1", "storageclasses"), made)
    spec = {"accessModes": [modes], "resources": {"requests": {"storage": "1Gi"}}, "storageClassName": "disks"}
    pods = [live.pod(f"w-{i}", claim="one") for i in range(3)]
    for i, pod in enumerate(pods):
        claim = storage("PersistentVolumeClaim", f"data-{i}", spec=spec)
        await home.api.create(paths.of("v1", "persistentvolumeclaims", "default"), claim)
        pod["spec"]["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": f"data-{i}"}}]
    return pods


def disk_class(
    cluster: mock_clusters.MockCluster, provisioner: str = "kubernetes.io/no-provisioner", waits: bool = True
) -> None:
    mode = "WaitForFirstConsumer" if waits else "Immediate"
    fields = {"provisioner": provisioner, "volumeBindingMode": mode}
    cluster.create("storageclasses.storage.k8s.io", {"metadata": {"name": "disks"}, **fields})


def claim(cluster: mock_clusters.MockCluster, name: str) -> list[dict[str, Any]]:
    """Create a PersistentVolumeClaim; return the volumes of a pod that uses it."""
    spec = DISK | {"resources": {"requests": {"storage": "1Gi"}}}
    cluster.create("persistentvolumeclaims", {"metadata": {"name": name}, "spec": spec})
    return [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]


async def volume(home: live.Cluster, closed: list[str], others: list[str]) -> Item:
    await change_all(home, others, {"metadata": {"labels": {"shelf": "a"}}})
    there = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "shelf", "operator": "In", "values": ["a"]}]}]}
    spec = {"accessModes": ["ReadWriteMany"], "capacity": {"storage": "1Gi"}, "nodeAffinity": {"required": there}}
    await home.api.create(paths.of("v1", "persistentvolumes"), storage("PersistentVolume", "disk", spec=spec))
    claim = storage("PersistentVolumeClaim", "data", spec={"volumeName": "disk"}, status={"phase": "Bound"})
    claim["metadata"]["annotations"] = {"pv.kubernetes.io/bind-completed": "yes"}
    await home.api.create(paths.of("v1", "persistentvolumeclaims", "default"), claim)
    return {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}
