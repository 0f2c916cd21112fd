"""Models of kube-scheduler and of a node autoscaler. They read API objects, and share no code with Muster."""

import itertools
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
    return int(pod["spec"]["containers"][0]["resources"]["limits"][GPU])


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
        fits = free.get(name_of(node), NODE_GPUS) >= _gpus(pod) and not node["spec"].get("unschedulable")
        if fits and any(_matches(term, node) for term in terms):
            yield node


def schedule(cluster: MockCluster) -> None:
    """Bind ungated pods one by one, oldest first, each to the least allocated node that is feasible."""
    nodes = cluster.of("nodes")
    for pod in (pod for pod in _pending(cluster) if not pod["spec"].get("schedulingGates")):
        free = _free(cluster, nodes)
        if best := max(map(name_of, _feasible(pod, nodes, free)), key=free.__getitem__, default=""):
            binding = {"target": {"kind": "Node", "name": best}}
            cluster.server.objects.bind(cluster.target("pods", name_of(pod), "binding"), binding, "kube-scheduler")
        elif not _is_unschedulable(pod):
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
