"""Mock kubelets with a Topology Manager, and the exporter of their NodeResourceTopology objects."""

import asyncio
import itertools
from dataclasses import dataclass, field
from typing import Any

from tests.support import mock_clusters, scenarios
from tests.support.mock_clusters import GPU

GROUP, PLURAL = "topology.node.k8s.io", "noderesourcetopologies"
STORAGE = f"{PLURAL}.{GROUP}"
EXPORT_S = 60.0


@dataclass
class Kubelet:
    """Gives each container GPUs from the first of the smallest sets of NUMA nodes that could ever hold them.

    `failed` has the NUMA node of each unhealthy GPU. `listed` are the GPUs that the exporter found, if not all: Node
    Feature Discovery reads the healthy devices only when it starts.
    """

    capacity: tuple[int, ...] = (4, 4)
    policy: str = "restricted"
    pods: dict[str, list[int]] = field(default_factory=dict)
    failed: tuple[int, ...] = ()
    listed: tuple[int, ...] | None = None

    def free(self) -> tuple[int, ...]:
        return tuple(size - self._used(zone) - self.failed.count(zone) for zone, size in enumerate(self.capacity))

    def _used(self, zone: int) -> int:
        return sum(taken[zone] for taken in self.pods.values())

    def admit(self, name: str, containers: list[int]) -> bool:
        zones = range(len(self.capacity))
        sets = [some for size in zones for some in itertools.combinations(zones, size + 1)]
        taken = self.pods[name] = [0 for _ in zones]
        for count in containers:
            fewest = min((len(some) for some in sets if sum(self.capacity[zone] for zone in some) >= count), default=0)
            allowed = (some for some in sets if len(some) == (fewest if self.policy == "restricted" else 1))
            free = self.free()
            chosen = next((some for some in allowed if sum(free[zone] for zone in some) >= count), None)
            if chosen is None:
                del self.pods[name]
                return False
            for zone in [each for each in chosen for _ in range(free[each])][:count]:
                taken[zone] += 1
        return True

    def published(self, node: str) -> dict[str, Any]:
        zones = [
            {
                "name": f"node-{zone}",
                "type": "Node",
                "resources": [
                    {"name": "cpu", "capacity": "56", "allocatable": "55", "available": "55"},
                    {"name": GPU, "capacity": str(size), "allocatable": str(size), "available": str(free)},
                ][: 2 if size else 1],
            }
            for zone, size in enumerate(self.listed or self.capacity)
            for free in (max(0, size - self._used(zone)),)
        ]
        policy = {"topologyManagerPolicy": self.policy, "topologyManagerScope": "container"}
        attributes = [{"name": name, "value": value} for name, value in policy.items()]
        return {"metadata": {"name": node}, "attributes": attributes, "zones": zones}


class Kubelets:
    """Puts a Topology Manager into each kubelet of a mock cluster. `rejected` names the gangs of the rejected pods."""

    def __init__(self, cluster: mock_clusters.MockCluster, policy: str = "restricted") -> None:
        self.cluster, self.rejected = cluster, list[str]()
        self.of = {node: Kubelet(policy=policy) for node in scenarios.nodes(cluster)}
        self._start, cluster._kubelet = cluster._kubelet, self._admit

    def _release(self) -> None:
        alive = {
            pod["metadata"]["uid"] for pod in self.cluster.pods() if pod["status"]["phase"] not in mock_clusters.DONE
        }
        for kubelet in self.of.values():
            kubelet.pods = {uid: taken for uid, taken in kubelet.pods.items() if uid in alive}

    def _admit(self, pod: dict[str, Any]) -> None:
        kubelet, metadata = self.of.get(pod["spec"].get("nodeName")), pod["metadata"]
        if kubelet and pod["status"]["phase"] == "Pending" and "deletionTimestamp" not in metadata:
            self._release()
            counts = [int(each["resources"]["limits"][GPU]) for each in pod["spec"]["containers"]]
            if metadata["uid"] not in kubelet.pods and not kubelet.admit(metadata["uid"], counts):
                self.rejected.append(metadata["labels"]["gang"])
                status = {"phase": "Failed", "reason": "TopologyAffinityError"}
                self.cluster.patch("pods", metadata["name"], {"status": status}, "status")
                return
        self._start(pod)

    async def export(self) -> None:
        """Install the CRD and publish the objects. The scheduler restarts, because mock clusters have no discovery."""
        schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
        version = {"name": "v1alpha2", "served": True, "storage": True, "schema": schema}
        names = {"plural": PLURAL, "kind": "NodeResourceTopology"}
        spec = {"group": GROUP, "scope": "Cluster", "names": names, "versions": [version]}
        await self.cluster.home.api.create(
            "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", {"metadata": {"name": STORAGE}, "spec": spec}
        )
        for node, kubelet in self.of.items():
            self.cluster.create(STORAGE, kubelet.published(node))
        await self.cluster.restart()
        self.exporter = asyncio.create_task(self._keep_exporting())
        asyncio.current_task().add_done_callback(lambda _: self.exporter.cancel())

    async def _keep_exporting(self) -> None:
        while True:
            await asyncio.sleep(EXPORT_S)
            self._release()
            for node, kubelet in self.of.items():
                self.cluster.patch(STORAGE, node, kubelet.published(node))
