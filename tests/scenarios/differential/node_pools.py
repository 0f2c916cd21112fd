"""Models of kube-scheduler and of a node autoscaler. They read API objects, and share no code with Muster."""

import functools
import itertools
from collections import Counter
from collections.abc import Iterator

from tests.support.cluster_nodes import ZONE
from tests.support.mock_clusters import DONE, GPU, Item, MockCluster

ZONES = "ab"
NODE_GPUS = 8
BOOT_S = 60
IDLE_S = 120


def name_of(item: Item) -> str:
    return item["metadata"]["name"]


def new_node(name: str, zone: str, gpus: int = NODE_GPUS) -> Item:
    amounts = {"cpu": "192", "memory": "2048Gi", "pods": "110"} | ({GPU: str(gpus)} if gpus else {})
    status = {"allocatable": amounts, "capacity": amounts, "conditions": [{"type": "Ready", "status": "True"}]}
    labels = {ZONE: zone, "kubernetes.io/hostname": name}
    return {"metadata": {"name": name, "labels": labels}, "spec": {}, "status": status}


def join(cluster: MockCluster, node: Item) -> None:
    cluster.create("nodes", node)
    cluster.patch("nodes", name_of(node), {"status": node["status"]}, "status")


def allocatable(node: Item) -> int:
    return int(node["status"]["allocatable"].get(GPU, 0))


def pods_on(cluster: MockCluster, node: str) -> list[Item]:
    return [pod for pod in cluster.pods() if pod["spec"].get("nodeName") == node and pod["status"]["phase"] not in DONE]


def _gpus(pod: Item) -> int:
    return int(pod["spec"]["containers"][0]["resources"]["limits"].get(GPU, 0))


def _free(cluster: MockCluster, nodes: list[Item]) -> dict[str, int]:
    return {name_of(node): allocatable(node) - sum(map(_gpus, pods_on(cluster, name_of(node)))) for node in nodes}


def _pending(cluster: MockCluster) -> list[Item]:
    return [
        pod for pod in cluster.pods() if not (pod["spec"].get("nodeName") or "deletionTimestamp" in pod["metadata"])
    ]


def _is_unschedulable(pod: Item) -> bool:
    return any(each.get("reason") == "Unschedulable" for each in pod["status"].get("conditions", ()))


def _affinity(pod: Item, kind: str):
    return pod["spec"].get("affinity", {}).get("nodeAffinity", {}).get(f"{kind}DuringSchedulingIgnoredDuringExecution")


def _matches(term: Item, node: Item) -> bool:
    known = node["metadata"]["labels"] | {"metadata.name": name_of(node)}

    def holds(rule: Item) -> bool:
        exists, listed = rule["key"] in known, known.get(rule["key"]) in (rule.get("values") or ())
        return {"In": listed, "NotIn": not listed, "Exists": exists, "DoesNotExist": not exists}[rule["operator"]]

    return all(map(holds, (*term.get("matchExpressions", ()), *term.get("matchFields", ()))))


def _feasible(pod: Item, nodes: list[Item], free: dict[str, int]) -> Iterator[Item]:
    terms = (_affinity(pod, "required") or {}).get("nodeSelectorTerms", [{}])
    for node in nodes:
        fits = free.get(name_of(node), NODE_GPUS) >= _gpus(pod) and not node["spec"].get("taints")
        if fits and any(_matches(term, node) for term in terms):
            yield node


def evict(cluster: MockCluster, pod: Item, reason: str) -> None:
    conditions = [
        *pod["status"].get("conditions", ()),
        {"type": "DisruptionTarget", "status": "True", "reason": reason},
    ]
    cluster.patch("pods", name_of(pod), {"status": {"conditions": conditions}}, "status")
    cluster.delete("pods", name_of(pod))


def _priority(pod: Item) -> int:
    return pod["spec"].get("priority", 0)


def _preempt(cluster: MockCluster, pod: Item, nodes: list[Item], free: dict[str, int]) -> str:
    """Evict the fewest lower-priority pods after whose end a pod fits on a node, and return that node or ""."""
    plans = []
    for node in map(name_of, _feasible(pod, nodes, {})):
        there = pods_on(cluster, node)
        lacking = (
            _gpus(pod) - free[node] - sum(_gpus(each) for each in there if "deletionTimestamp" in each["metadata"])
        )
        victims = []
        for each in sorted(there, key=_gpus, reverse=True):
            if lacking > 0 and _priority(each) < _priority(pod) and "deletionTimestamp" not in each["metadata"]:
                victims.append(each)
                lacking -= _gpus(each)
        plans += [(node, victims)] * (lacking <= 0)
    node, victims = min(plans, key=lambda plan: len(plan[1]), default=("", []))
    for each in victims:
        evict(cluster, each, "PreemptionByScheduler")
    return node


def _score(cluster: MockCluster, pod: Item, free: dict[str, int], node: Item) -> tuple[int, int]:
    """Prefer the zone and node with the fewest pods of the same ReplicaSet or StatefulSet, then the emptiest node."""
    owners, crowding = pod["metadata"].get("ownerReferences"), 0
    for other in cluster.pods() if owners and owners[0]["kind"] in ("ReplicaSet", "StatefulSet") else ():
        host = cluster.node(other["spec"].get("nodeName", ""))
        if host and other["metadata"].get("ownerReferences") == owners and "deletionTimestamp" not in other["metadata"]:
            crowding += len(host["metadata"]["labels"].items() & node["metadata"]["labels"].items())
    return -crowding, free[name_of(node)]


def schedule(cluster: MockCluster) -> None:
    """Bind ungated pods one by one, by priority and age. A pod with a priority preempts if it fits nowhere."""
    nodes, nominated = cluster.of("nodes"), Counter[str]()
    ungated = (pod for pod in _pending(cluster) if not pod["spec"].get("schedulingGates"))
    for pod in sorted(ungated, key=_priority, reverse=True):
        free = {node: gpus - nominated[node] for node, gpus in _free(cluster, nodes).items()}
        if node := max(_feasible(pod, nodes, free), key=functools.partial(_score, cluster, pod, free), default=None):
            binding = {"target": {"kind": "Node", "name": name_of(node)}}
            cluster.server.objects.bind(cluster.target("pods", name_of(pod), "binding"), binding, "kube-scheduler")
            continue
        if _priority(pod) and pod["spec"].get("preemptionPolicy") != "Never":
            nominated[chosen := _preempt(cluster, pod, nodes, free)] += _gpus(pod)
            if pod["spec"].get("affinity") and chosen != pod["status"].get("nominatedNodeName", ""):
                cluster.patch("pods", name_of(pod), {"status": {"nominatedNodeName": chosen}}, "status")
        if not _is_unschedulable(pod):
            refusal = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "no node fits"}
            cluster.patch("pods", name_of(pod), {"status": {"conditions": [refusal]}}, "status")


class Autoscaler:
    """Adds a node for each unschedulable pod that would fit on no other, and removes empty nodes that no pod needs.

    Like Karpenter, it drops a preferred node affinity only if it can't meet it. Otherwise it takes the zones in turn.
    """

    def __init__(self, cluster: MockCluster, limit: int) -> None:
        self._cluster, self._limit, self._made = cluster, limit, 0
        self._booting: list[tuple[float, Item]] = []
        self._needed_at: dict[str, float] = {}

    @property
    def bought(self) -> int:
        return self._made

    def count_paid(self) -> int:
        """Count the GPU nodes that are present or booting."""
        return len(self._booting) + sum(allocatable(node) > 0 for node in self._cluster.of("nodes"))

    def set_limit(self, limit: int) -> None:
        self._limit = limit

    def step(self, now: float) -> None:
        cluster = self._cluster
        while self._booting and self._booting[0][0] <= now:
            join(cluster, self._booting.pop(0)[1])
        present = [node for node in cluster.of("nodes") if allocatable(node)]
        nodes = present + [node for _, node in self._booting]
        free = _free(cluster, nodes)
        for pod in filter(_is_unschedulable, _pending(cluster)):
            if (node := self._choose(pod, nodes, free)) is None:
                continue
            if name_of(node) not in free:
                nodes.append(node)
                self._booting.append((now + BOOT_S, node))
                self._made += 1
            free[name_of(node)] = free.get(name_of(node), NODE_GPUS) - _gpus(pod)
        for node in present:
            if free[name_of(node)] < allocatable(node):
                self._needed_at[name_of(node)] = now
            elif now >= self._needed_at.setdefault(name_of(node), now) + IDLE_S:
                cluster.ready(name_of(node), False)
                cluster.delete("nodes", name_of(node))

    def _choose(self, pod: Item, nodes: list[Item], free: dict[str, int]) -> Item | None:
        zones = itertools.islice(itertools.cycle(ZONES), self._made, self._made + len(ZONES))
        offers = [new_node(f"auto-{self._made}", zone) for zone in zones if len(nodes) < self._limit]
        feasible = list(_feasible(pod, nodes + offers, free))
        preferred = sorted(_affinity(pod, "preferred") or (), key=lambda each: -each["weight"])
        terms = (*(each["preference"] for each in preferred), {})
        return next((node for term in terms for node in feasible if _matches(term, node)), None)
