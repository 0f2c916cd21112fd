"""A cluster with a CSI driver that reports its free storage."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import paths
from tests.support import live
from tests.support.custom_resources import VERSION
from tests.support.volumes import storage

STORAGE, DRIVER, HOSTNAME = "storage.k8s.io/v1", "local.csi.openebs.io", "kubernetes.io/hostname"
KINDS = (("CSIDriver", "csidrivers", "Cluster"), ("CSIStorageCapacity", "csistoragecapacities", "Namespaced"))


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path, "hgx-h100=4") as cluster:
        for kind, plural, scope in KINDS:
            names = {"plural": plural, "kind": kind}
            spec = {"group": "storage.k8s.io", "scope": scope, "names": names, "versions": [VERSION]}
            body = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "spec": spec}
            definitions = paths.of("apiextensions.k8s.io/v1", "customresourcedefinitions")
            await cluster.api.create(definitions, {**body, "metadata": {"name": f"{plural}.storage.k8s.io"}})
        waiting = storage("StorageClass", "disks", provisioner=DRIVER, volumeBindingMode="WaitForFirstConsumer")
        await cluster.api.create(paths.of(STORAGE, "storageclasses"), waiting)
        yield cluster


async def driver(home: live.Cluster, tells: bool) -> None:
    body = {
        "apiVersion": STORAGE,
        "kind": "CSIDriver",
        "metadata": {"name": DRIVER},
        "spec": {"storageCapacity": tells},
    }
    await home.api.create(paths.of(STORAGE, "csidrivers"), body)


async def free(home: live.Cluster, name: str, selector: dict[str, Any] | None, **room: str) -> None:
    """Say how much storage is free on some nodes."""
    body = {"apiVersion": STORAGE, "kind": "CSIStorageCapacity", "metadata": {"name": name}, "nodeTopology": selector}
    await home.api.create(
        paths.of(STORAGE, "csistoragecapacities", "default"), {**body, "storageClassName": "disks", **room}
    )
