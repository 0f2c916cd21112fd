"""Gangs of pods that name their group themselves, in a cluster where waiting costs nothing. Each pod fills a node."""

import asyncio
import itertools
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from scheduler.core.model import names
from tests.support import custom_resources, invariants, live, mock_clusters, scenarios

NATIVE, SIGS = "podgroups.scheduling.k8s.io", "podgroups.scheduling.x-k8s.io"
COMPOSITE = "compositepodgroups.scheduling.k8s.io"
KINDS = ("native", "sigs", "composite")


@dataclass
class Group:
    """Gang ``g``, whose pods have a controller; a composite one has a PodGroup for each of `minimums`."""

    cluster: mock_clusters.MockCluster
    kind: str
    minimums: tuple[int, ...]
    spec: dict[str, Any] = field(default_factory=dict)
    annotations: dict[str, str] = field(default_factory=dict)
    inner: dict[str, Any] = field(default_factory=dict)
    groups: int = 0
    owner: str = "ConfigMap"

    def __post_init__(self) -> None:
        self._numbers = itertools.count()
        self._uid = self.cluster.create("configmaps", {"metadata": {"name": "g"}})["metadata"]["uid"]
        self.storage = {"native": NATIVE, "sigs": SIGS, "composite": COMPOSITE}.get(self.kind, "")
        rule = {"minGroupCount": self.groups or len(self.minimums)}
        rule = rule if self.kind == "composite" else {"minCount": sum(self.minimums)}
        spec = {"minMember": sum(self.minimums)} if self.kind == "sigs" else {"schedulingPolicy": {"gang": rule}}
        if self.storage:
            metadata = {"name": "g", "annotations": self.annotations}
            self.cluster.create(self.storage, {"metadata": metadata, "spec": spec | self.spec})
        for index, least in enumerate(self.minimums if self.kind == "composite" else ()):
            spec = {"parentCompositePodGroupName": "g", "schedulingPolicy": {"gang": {"minCount": least}}}
            self.cluster.create(NATIVE, {"metadata": {"name": f"g{index}"}, "spec": spec | self.inner})

    def make(
        self,
        *groups: int,
        priority: int = 0,
        devices: bool = True,
        more: dict[str, Any] | None = None,
        above: dict[str, Any] | None = None,
    ) -> list[str]:
        """Create a pod for each number of a PodGroup, and return their names; `more` is for the spec, `above` for metadata."""
        made = []
        for group in groups:
            pod = live.pod(f"g-{next(self._numbers)}", gated=devices)
            metadata, spec = pod["metadata"], pod["spec"]
            metadata["labels"], spec["priority"] = {"gang": "g"}, priority
            owner = {"apiVersion": "v1", "kind": self.owner, "name": "g", "uid": self._uid, "controller": True}
            metadata["ownerReferences"] = [owner]
            if not devices:
                del spec["resourceClaims"]
                metadata["labels"]["driver"] = "yes"
            if self.kind == "sigs":
                metadata["labels"]["scheduling.x-k8s.io/pod-group"] = "g"
            elif self.storage:
                spec["schedulingGroup"] = {"podGroupName": f"g{group}" if self.kind == "composite" else "g"}
            else:
                metadata["annotations"] = {names.GANG_NAME: "g", names.GANG_SIZE: str(sum(self.minimums))}
            spec |= more or {}
            metadata |= above or {}
            made.append(self.cluster.create("pods", pod)["metadata"]["name"])
        return made

    def delete(self, *pods: str) -> None:
        for name in pods:
            self.cluster.delete("pods", name)

    def status(self) -> dict[str, Any]:
        records = (item for item in self.cluster.of(invariants.RECORDS) if item["metadata"]["name"].endswith("-g"))
        return next((dict(item["status"]) for item in records), {})


def running(cluster: mock_clusters.MockCluster, name: str = "g") -> int:
    """Return how many pods of a gang have devices and stay."""
    pods = (pod for pod in cluster.pods(name) if invariants.alive(pod) and pod["spec"].get("resourceClaims"))
    return sum(bool(pod["spec"].get("nodeName")) for pod in pods)


async def job(cluster: mock_clusters.MockCluster, name: str, size: int = 1, priority: int = 0) -> None:
    """Submit a Job when what happened before has had its effect, and wait for its own."""
    await asyncio.sleep(5)
    cluster.submit(mock_clusters.Gang(name, "job", size, 8, priority))
    await asyncio.sleep(5)


def run(
    folder: Path,
    monkeypatch: pytest.MonkeyPatch,
    play: Callable[[mock_clusters.MockCluster], Awaitable[None]],
    nodes: int,
) -> None:
    """Have something happen on a cluster that has the PodGroups of Kubernetes, and where gangs are evicted."""

    async def installed(cluster: mock_clusters.MockCluster) -> None:
        for kind in ("PodGroup", "CompositePodGroup"):
            await custom_resources.install(cluster.home, custom_resources.NATIVE, kind)
        await asyncio.sleep(1)
        await play(cluster)

    scenarios.run(folder, monkeypatch, installed, f"hgx-h100={nodes}")
