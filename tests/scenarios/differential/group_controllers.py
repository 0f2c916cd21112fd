"""A model of the LeaderWorkerSet controller and its StatefulSets, which updates all groups at once."""

from scheduler.core.model import names
from tests.scenarios.differential.node_pools import name_of
from tests.scenarios.differential.service_controllers import is_ready
from tests.support import custom_resources, operator_manifests
from tests.support.mock_clusters import Item, MockCluster

SETS, PREFIX = "leaderworkersets.leaderworkerset.x-k8s.io", "leaderworkerset.sigs.k8s.io/"
REVISION = PREFIX + "template-revision-hash"


class Controller:
    """Keeps the pods of the set ``chat``. Workers are deleted only when their leader is gone."""

    def __init__(self, cluster: MockCluster, startup: str) -> None:
        self._cluster, self._startup, self._revision = cluster, startup, 0
        cluster.create(SETS, {"metadata": {"name": "chat"}, "spec": {"replicas": 0, "startupPolicy": startup}})

    def update(self, groups: int, size: int, gpus: int) -> None:
        self._groups, self._size, self._revision = groups, size, self._revision + 1
        self._template = operator_manifests.template(gpus, terminationGracePeriodSeconds=30)
        group = {"size": size, "workerTemplate": self._template}
        self._cluster.patch(SETS, "chat", {"spec": {"replicas": groups, "leaderWorkerTemplate": group}})

    def updated(self) -> list[Item]:
        return [pod for pod in self._cluster.pods("chat") if self._is_updated(pod) and is_ready(pod)]

    def step(self) -> None:
        present = {name_of(pod): pod for pod in self._cluster.pods("chat")}
        old = [name for name, pod in present.items() if not self._is_updated(pod)]
        for name in old:
            if name.rpartition("-")[0] not in old:
                self._cluster.delete("pods", name)
        for group in range(self._groups):
            leader = present.get(f"chat-{group}")
            leads = leader and self._is_updated(leader) and (self._startup == "LeaderCreated" or is_ready(leader))
            for index in range(self._size if leads else 1):
                if (name := f"chat-{group}" + f"-{index}" * (index > 0)) not in present:
                    self._create(name, group, index)

    def _is_updated(self, pod: Item) -> bool:
        return pod["metadata"]["labels"][REVISION] == f"r{self._revision}"

    def _create(self, name: str, group: int, index: int) -> None:
        owner = name.rpartition("-")[0]
        labels = {PREFIX + "name": "chat", PREFIX + "group-index": str(group), PREFIX + "worker-index": str(index)}
        metadata = {
            "name": name,
            "labels": labels | {"gang": "chat", REVISION: f"r{self._revision}"},
            "annotations": {PREFIX + "size": str(self._size)},
            "ownerReferences": [
                {
                    "apiVersion": "apps/v1",
                    "kind": "StatefulSet",
                    "name": owner,
                    "uid": self._set(owner),
                    "controller": True,
                }
            ],
        }
        spec = self._template["spec"] | {"schedulingGates": [{"name": names.GATE}]}
        self._cluster.create("pods", {"metadata": metadata, "spec": spec})

    def _set(self, name: str) -> str:
        """Create or update the StatefulSet of the leaders or of one group's workers, and return its UID."""
        spec = {"replicas": self._groups} if name == "chat" else {"replicas": self._size - 1, "ordinals": {"start": 1}}
        if name not in map(name_of, self._cluster.of("statefulsets.apps")):
            self._cluster.create("statefulsets.apps", {"metadata": {"name": name}, "spec": spec})
        self._cluster.patch("statefulsets.apps", name, {"spec": spec})
        return self._cluster.store.get("statefulsets.apps", "default", name)["metadata"]["uid"]


async def create(cluster: MockCluster, startup: str, groups: int, size: int, gpus: int) -> Controller:
    await custom_resources.install(cluster.home, "leaderworkerset.x-k8s.io/v1", "LeaderWorkerSet")
    await cluster.restart()
    made = Controller(cluster, startup)
    made.update(groups, size, gpus)
    return made
