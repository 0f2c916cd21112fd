"""Seeded gangs whose pods with and without GPUs have rules about each other, and a brute-force model of those rules.

Each case has a pool of nodes to itself, so that many can share a cluster. The model shares no logic with Muster.
"""

import functools
import random
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from scheduler.core.model import names

type Item = dict[str, Any]

GPU, POOL = "nvidia.com/gpu", "example.com/pool"
HOST, ZONE, FEED = "kubernetes.io/hostname", "topology.kubernetes.io/zone", "example.com/feed"
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
DISKS = {"provisioner": "disks.example.com", "volumeBindingMode": "WaitForFirstConsumer"}


@dataclass(frozen=True)
class Node:
    zone: str
    gpus: int = 8
    cpus: int = 16
    feed: str = "x"


@dataclass(frozen=True)
class Rule:
    """`kind` is podAffinity, podAntiAffinity or spread. The rule selects the pods of `role`, or all of the gang."""

    kind: str
    key: str
    role: str = ""


@dataclass(frozen=True)
class Pod:
    role: str
    cpus: int
    gpus: int = 0
    rules: tuple[Rule, ...] = ()
    mounts: bool = False


@dataclass(frozen=True)
class Case:
    name: str
    nodes: tuple[Node, ...]
    pods: tuple[Pod, ...]

    def labels(self, node: int) -> dict[str, str]:
        own = {HOST: node, ZONE: self.nodes[node].zone, FEED: self.nodes[node].feed}
        return {key: f"{self.name}-{value}" for key, value in own.items()} | {POOL: self.name}

    def node_items(self) -> list[Item]:
        """Each node has a resource of its own. Unlike a pin, a request for that leaves the domains of a spread alone."""
        items = []
        for index, node in enumerate(self.nodes):
            labels = self.labels(index)
            labels |= {"muster.dev/rack": f"{labels[ZONE]}-rack", "muster.dev/block": f"{labels[ZONE]}-block"}
            has = {"cpu": str(node.cpus), "memory": "64Gi", "pods": "110", f"example.com/node-{index}": "110"}
            if node.gpus:
                labels["nvidia.com/gpu.product"], has[GPU] = "NVIDIA-H100-80GB-HBM3", str(node.gpus)
            metadata = {"name": labels[HOST], "labels": labels, "annotations": {"kwok.x-k8s.io/node": "fake"}}
            status = {"capacity": has, "allocatable": has, "conditions": [{"type": "Ready", "status": "True"}]}
            items.append({"apiVersion": "v1", "kind": "Node", "metadata": metadata, "spec": {}, "status": status})
        return items

    def pod_item(self, index: int, in_gang: bool = True, on: int | None = None, **more: Any) -> Item:
        pod = self.pods[index]
        limits = ({GPU: str(pod.gpus)} if pod.gpus else {}) | ({} if on is None else {f"example.com/node-{on}": "1"})
        container = {"name": "c", "image": "pause", "resources": {"requests": {"cpu": str(pod.cpus)}, "limits": limits}}
        spec: Item = {"containers": [container], "nodeSelector": {POOL: self.name}, **more}
        for rule in pod.rules:
            selected = {"gang": self.name} | ({"role": rule.role} if rule.role else {})
            term = {"topologyKey": rule.key, "labelSelector": {"matchLabels": selected}}
            if rule.kind == "spread":
                spec["topologySpreadConstraints"] = [term | {"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}]
            else:
                spec.setdefault("affinity", {})[rule.kind] = {REQUIRED: [term]}
        if pod.mounts:
            spec["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": self.name}}]
        notes = {names.GANG_NAME: self.name, names.GANG_SIZE: str(len(self.pods))} if in_gang else {}
        metadata = {
            "name": f"{self.name}-{index}",
            "labels": {"gang": self.name, "role": pod.role},
            "annotations": notes,
        }
        return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}

    def claim_item(self, storage_class: str) -> Item:
        spec = {"accessModes": ["ReadWriteOnce"], "storageClassName": storage_class}
        spec["resources"] = {"requests": {"storage": "1Gi"}}
        return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": self.name}, "spec": spec}

    def bound(self, items: list[Item]) -> dict[int, int]:
        """Return the node of each of its bound pods, both by index."""
        own = (item for item in items if item["metadata"]["labels"]["gang"] == self.name)
        pairs = ((item["metadata"]["name"], item["spec"].get("nodeName")) for item in own)
        return {int(pod.rpartition("-")[2]): int(node.rpartition("-")[2]) for pod, node in pairs if node}

    def order(self, nodes: Mapping[int, int] | None = None) -> tuple[int, ...] | None:
        """Return an order in which all pods can be bound, to the given `nodes` or to any; None if there is none."""

        @functools.cache
        def rest(bound: frozenset[tuple[int, int]]) -> tuple[int, ...] | None:
            left = sorted(set(range(len(self.pods))) - {pod for pod, _ in bound})
            for pod in left if nodes else {self.pods[each]: each for each in left}.values():
                for node in [nodes[pod]] if nodes else range(len(self.nodes)):
                    if self._fits(pod, node, bound) and (later := rest(bound | {(pod, node)})) is not None:
                        return pod, *later
            return None if left else ()

        return rest(frozenset())

    def _value(self, node: int, key: str) -> object:
        return node if key == HOST else self.nodes[node].zone if key == ZONE else self.nodes[node].feed

    def _fits(self, index: int, node: int, bound: frozenset[tuple[int, int]]) -> bool:
        pod, host, others = self.pods[index], self.nodes[node], [(self.pods[each], at) for each, at in bound]
        there = [pod, *(other for other, at in others if at == node)]
        if sum(each.cpus for each in there) > host.cpus or sum(each.gpus for each in there) > host.gpus:
            return False
        for other, at in others:
            keys = (rule.key for rule in other.rules if rule.kind == "podAntiAffinity" and rule.role in ("", pod.role))
            if any(self._value(at, key) == self._value(node, key) for key in keys):
                return False
            if pod.mounts and other.mounts and self.nodes[at].zone != host.zone:
                return False
        return all(self._keeps(rule, pod, node, others) for rule in pod.rules)

    def _keeps(self, rule: Rule, pod: Pod, node: int, others: list[tuple[Pod, int]]) -> bool:
        counts = Counter(self._value(at, rule.key) for other, at in others if rule.role in ("", other.role))
        here, itself = counts[self._value(node, rule.key)], rule.role in ("", pod.role)
        if rule.kind == "spread":
            return here + itself - min(counts[self._value(at, rule.key)] for at in range(len(self.nodes))) <= 1
        return not here if rule.kind == "podAntiAffinity" else bool(here) or (itself and not counts)


def volume_item(claim: Item, zone: str) -> Item:
    """Return what a storage driver makes for a claim."""
    there = {"matchExpressions": [{"key": ZONE, "operator": "In", "values": [zone]}]}
    name = f"disk-{claim['metadata']['uid']}"
    spec = {key: claim["spec"][key] for key in ("accessModes", "storageClassName")} | {
        "capacity": {"storage": "1Gi"},
        "csi": {"driver": DISKS["provisioner"], "volumeHandle": name},
        "claimRef": {key: claim["metadata"][key] for key in ("namespace", "name", "uid")},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [there]}},
    }
    return {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec}


def draw(seed: int) -> Case:
    rng = random.Random(seed)
    gpus = [8] * rng.randint(2, 4) + [0] * rng.randint(0, 2)
    nodes = tuple(Node(rng.choice("aabbc"), each, rng.choice((8, 16, 16, 32)), rng.choice("xy")) for each in gpus)
    counts = {"worker": rng.randint(1, 3), "head": rng.choice((0, 1, 1, 1, 1)), "server": rng.choice((0, 0, 0, 1, 2))}
    roles = {role: Pod(role, rng.choice((1, 4, 6, 12))) for role, count in counts.items() if count}
    roles["worker"] = replace(roles["worker"], gpus=rng.choice((4, 8)))
    for kind in rng.sample(("podAffinity", "podAntiAffinity", "spread", "volume"), rng.choice((0, 1, 1, 1, 2))):
        one_way = len(roles) > 1 and kind.startswith("pod") and rng.random() < 0.5
        *owners, target = rng.sample(list(roles), 2) if one_way else (*roles, "")
        rule = Rule(kind, rng.choice((ZONE, ZONE, FEED, HOST)), target)
        for pod in map(roles.__getitem__, owners):
            roles[pod.role] = replace(pod, mounts=True) if kind == "volume" else replace(pod, rules=(*pod.rules, rule))
    pods = [pod for role, pod in roles.items() for _ in range(counts[role])]
    rng.shuffle(pods)
    return Case(f"seed{seed}", nodes, tuple(pods))


def _trio(name: str, nodes: tuple[Node, ...], *rules: Rule, cpus: int = 1, mounts: bool = False) -> Case:
    return Case(name, nodes, (Pod("head", 4, 0, rules, mounts), *[Pod("worker", cpus, 8, rules, mounts)] * 2))


TWO_ZONES = (Node("a"), Node("a"), Node("b"), Node("b"))
CPU_ZONE = (Node("a"), Node("a"), Node("b", gpus=0, cpus=64))

KNOWN = (
    _trio("zone", TWO_ZONES, Rule("podAffinity", ZONE)),
    _trio("cpuzone", CPU_ZONE, Rule("podAffinity", ZONE)),
    _trio("fullzone", (*TWO_ZONES, Node("b", gpus=0)), Rule("podAffinity", ZONE), cpus=14),
    _trio("skew", (*TWO_ZONES, Node("c")), Rule("spread", ZONE)),
    _trio("cpuskew", CPU_ZONE, Rule("spread", ZONE)),
    _trio("apart", TWO_ZONES, Rule("podAntiAffinity", ZONE)),
    _trio("volume", CPU_ZONE, mounts=True),
    _trio("crowded", (Node("a"), Node("a"), Node("a", gpus=0, cpus=4)), cpus=14),
    Case("giant", CPU_ZONE, (Pod("head", 99), Pod("server", 1), Pod("worker", 1, 8))),
)
"""Shapes that go wrong if the head and the workers are placed without regard to each other."""
