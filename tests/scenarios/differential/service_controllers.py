"""Models of the Deployment, ReplicaSet and StatefulSet controllers. They share no code with Muster."""

import math
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field, replace

from tests.scenarios.differential.node_pools import name_of
from tests.support import operator_manifests
from tests.support.mock_clusters import DONE, Item, MockCluster

COST = "controller.kubernetes.io/pod-deletion-cost"
ROLLING, NO_SURGE, RECREATE, STATEFUL = "rolling", "no surge", "recreate", "stateful"
STRATEGIES = {
    ROLLING: {},
    NO_SURGE: {"strategy": {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}},
    RECREATE: {"strategy": {"type": "Recreate"}},
    STATEFUL: {},
}


@dataclass(frozen=True)
class Service:
    """A Deployment or StatefulSet. `labels` and `spec` go into its pod template, and `annotations` on the object."""

    name: str
    replicas: int
    gpus: int = 1
    strategy: str = ROLLING
    priority: int = 0
    labels: Item = field(default_factory=dict)
    annotations: Item = field(default_factory=dict)
    spec: Item = field(default_factory=dict)


def is_ready(pod: Item) -> bool:
    return any((each["type"], each["status"]) == ("Ready", "True") for each in pod["status"].get("conditions", ()))


class Controller:
    """Keeps the pods of one service. `gates` returns what the webhook adds to a pod's spec at the moment."""

    def __init__(self, cluster: MockCluster, service: Service, gates: Callable[[], Item]) -> None:
        self._cluster, self.service, self._gates, self._made, self.revision = cluster, service, gates, 0, 1
        stateful = service.strategy == STATEFUL
        self.kind, self._label = (
            ("StatefulSet", "controller-revision-hash") if stateful else ("Deployment", "pod-template-hash")
        )
        self.storage, self.stopped = f"{self.kind.lower()}s.apps", False
        spec = {"replicas": service.replicas, "template": self._template()} | STRATEGIES[service.strategy]
        metadata = {"name": service.name, "annotations": service.annotations}
        self._uid = cluster.create(self.storage, {"metadata": metadata, "spec": spec})["metadata"]["uid"]

    def scale(self, replicas: int) -> None:
        self.service = replace(self.service, replicas=replicas)
        self._cluster.patch(self.storage, self.service.name, {"spec": {"replicas": replicas}})

    def restart(self, **changes: object) -> None:
        self.service, self.revision = replace(self.service, **changes), self.revision + 1
        spec = {"replicas": self.service.replicas, "template": self._template()}
        self._cluster.patch(self.storage, self.service.name, {"spec": spec})

    def active(self) -> list[Item]:
        return [pod for pod in self._existing() if "deletionTimestamp" not in pod["metadata"]]

    def ready(self) -> list[Item]:
        return list(filter(is_ready, self.active()))

    def updated(self) -> list[Item]:
        return list(filter(self._is_updated, self.ready()))

    def nodes(self) -> Counter[str]:
        return Counter(pod["spec"]["nodeName"] for pod in self.ready())

    def step(self) -> None:
        if self.stopped:
            return
        if self.service.strategy == STATEFUL:
            self._step_in_order()
            return
        wanted, strategy, active = self.service.replicas, self.service.strategy, self.active()
        new, old = list(filter(self._is_updated, active)), [pod for pod in active if not self._is_updated(pod)]
        if strategy == RECREATE and not all(map(self._is_updated, self._existing())):
            self._remove(old, len(old))
            return
        surge, unavailable = (math.ceil(wanted / 4), wanted // 4) if strategy == ROLLING else (0, 1)
        self._remove(new, len(new) - wanted)
        self._remove(old, len(old) + sum(map(is_ready, new)) - (wanted - unavailable))
        for _ in range(min(wanted - len(new), wanted + surge - len(active))):
            self.add_pod()

    def add_pod(self) -> None:
        owner, self._made = f"{self.service.name}-r{self.revision}", self._made + 1
        self._create(f"{owner}-{self._made:05}", "ReplicaSet", owner)

    def _step_in_order(self) -> None:
        """Create, remove or update one pod, once all before it are ready."""
        name, ready = self.service.name, set(map(name_of, self.ready()))
        present = {int(name_of(pod).rpartition("-")[2]): pod for pod in self._existing()}
        for ordinal in range(self.service.replicas):
            if ordinal not in present:
                self._create(f"{name}-{ordinal}", "StatefulSet", name)
            if f"{name}-{ordinal}" not in ready:
                return
        if stale := [n for n, pod in present.items() if n >= self.service.replicas or not self._is_updated(pod)]:
            self._cluster.delete("pods", f"{name}-{max(stale)}")

    def _existing(self) -> list[Item]:
        return [pod for pod in self._cluster.pods(self.service.name) if pod["status"]["phase"] not in DONE]

    def _is_updated(self, pod: Item) -> bool:
        return pod["metadata"]["labels"][self._label] == f"r{self.revision}"

    def _remove(self, pods: list[Item], count: int) -> None:
        """Delete unbound pods first, then unready ones, the cheapest, those with most neighbours, and the newest."""
        beside = Counter(pod["spec"].get("nodeName") for pod in self.active())

        def rank(pod: Item) -> tuple[object, ...]:
            node, cost = pod["spec"].get("nodeName"), int(pod["metadata"].get("annotations", {}).get(COST, 0))
            return bool(node), is_ready(pod), cost, -beside[node], -int(name_of(pod)[-5:])

        for pod in sorted(pods, key=rank)[: max(0, count)]:
            self._cluster.delete("pods", name_of(pod))

    def _template(self) -> Item:
        service = self.service
        spec = {"priority": service.priority, "terminationGracePeriodSeconds": 30} | service.spec
        labels = {"gang": service.name} | service.labels
        return operator_manifests.template(service.gpus, **spec) | {"metadata": {"labels": labels}}

    def _create(self, name: str, kind: str, owner: str) -> None:
        pod = self._template()
        reference = {"apiVersion": "apps/v1", "kind": kind, "name": owner, "uid": self._uid, "controller": True}
        pod["metadata"] |= {"name": name, "ownerReferences": [reference]}
        pod["metadata"]["labels"][self._label] = f"r{self.revision}"
        pod["spec"] |= self._gates()
        self._cluster.create("pods", pod)
