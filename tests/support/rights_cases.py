"""Independent pods of one GPU that kube-scheduler alone would start, on nodes with shared GPUs, taints or other pods."""

import random
from dataclasses import dataclass, field

from tests.support import mixed_cases
from tests.support.mixed_cases import HOST, ZONE, Item

PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
CORDON = {"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}
RELUCTANT = {"key": "example.com/spot", "effect": "PreferNoSchedule"}
FAILURE = {"type": "AcceleratedHardwareReady", "status": "False", "reason": "NvidiaXID79Error"}
SLICES = {
    "nvidia.com/gpu.sharing-strategy": "time-slicing",
    "nvidia.com/gpu.replicas": "4",
    "nvidia.com/gpu.product": "Tesla-T4-SHARED",
}
MIG = {"nvidia.com/mig.strategy": "single", "nvidia.com/gpu.product": "NVIDIA-A100-SXM4-40GB-MIG-1g.5gb"}
LIKED = {"example.com/liked": "true"}


def term(app: str, key: str = HOST) -> Item:
    return {"topologyKey": key, "labelSelector": {"matchLabels": {"app": app}}}


def rules(app: str) -> dict[str, Item]:
    """Return parts of a pod spec by name. They refer to the pods with the label `app`."""
    liked = {"matchExpressions": [{"key": key, "operator": "Exists"} for key in LIKED]}
    weighted = {PREFERRED: [{"weight": 100, "podAffinityTerm": term(app)}]}
    spread = term(app, ZONE) | {"maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway"}
    return {
        "spread": {"topologySpreadConstraints": [spread]},
        "apart": {"affinity": {"podAntiAffinity": weighted}},
        "together": {"affinity": {"podAffinity": weighted}},
        "liked": {"affinity": {"nodeAffinity": {PREFERRED: [{"weight": 100, "preference": liked}]}}},
        "burn-in": {"tolerations": [CORDON | {"operator": "Exists"}]},
    }


@dataclass(frozen=True)
class Node:
    """An unmanaged pod of a low priority has `used` of its GPUs. If it `repels`, it prefers the case's pods elsewhere."""

    gpus: int = 8
    labels: Item = field(default_factory=dict)
    taint: Item | None = None
    used: int = 0
    repels: bool = False
    failed: bool = False


@dataclass(frozen=True)
class Case:
    """Each node has its own zone. `on` has the sorted nodes of the pods, if soft constraints decide them."""

    name: str
    nodes: tuple[Node, ...]
    pods: int = 1
    rules: tuple[str, ...] = ()
    is_service: bool = False
    preempts: bool = False
    on: tuple[int, ...] = ()

    def node_items(self) -> list[Item]:
        plain = tuple(mixed_cases.Node(f"z{index}", node.gpus) for index, node in enumerate(self.nodes))
        items = mixed_cases.Case(self.name, plain, ()).node_items()
        for item, node in zip(items, self.nodes, strict=True):
            item["metadata"]["labels"] |= node.labels
            item["spec"] = {"taints": [node.taint] if node.taint else [], "unschedulable": node.taint == CORDON}
            item["status"]["conditions"] += [FAILURE] * node.failed
        return items


BEGUN = Node(used=1)
"""The node that packing prefers."""

KNOWN = (
    Case("slices", (Node(2), Node(4, SLICES)), 3, ("spread",), is_service=True),
    Case("mig", (Node(7, MIG), Node(2, used=2)), 2),
    Case("replicas", (Node(),) * 3, 3, is_service=True, on=(0, 1, 2)),
    Case("zones", (Node(),) * 3, 3, ("spread", "apart"), is_service=True, on=(0, 1, 2)),
    Case("spread", (Node(),) * 3, 3, ("spread",), on=(0, 1, 2)),
    Case("liked", (BEGUN, Node(labels=LIKED), Node(taint=RELUCTANT, used=7)), rules=("liked",), on=(1,)),
    Case("tainted", (Node(taint=RELUCTANT, used=1), Node()), on=(1,)),
    Case("repelled", (Node(used=1, repels=True), Node()), on=(1,)),
    Case("cordon", (Node(taint=CORDON),), rules=("burn-in",)),
    Case("failed", (Node(used=8, failed=True),), preempts=True),
    Case("full", (Node(2, used=2), Node(2, used=2)), 3, preempts=True),
    Case("fullslices", (Node(4, SLICES, used=4),), is_service=True, preempts=True),
)


def draw(seed: int) -> Case:
    """Draw a case whose pods need every GPU that they may have, so that any refused node leaves one waiting."""
    rng, nodes = random.Random(seed), [Node(1)]
    for _ in range(rng.randint(1, 3)):
        gpus, labels = rng.choice(((2, {}), (2, LIKED), (4, SLICES), (3, MIG)))
        taint, used = rng.choice((None, None, RELUCTANT, CORDON)), rng.choice((0, 1, gpus))
        nodes.append(Node(gpus, labels, taint, used, repels=rng.random() < 0.2, failed=rng.random() < 0.1))
    own, preempts = tuple(rng.sample(sorted(rules("")), rng.randint(0, 2))), rng.random() < 0.5
    usable = (node for node in nodes if node.taint != CORDON or "burn-in" in own)
    pods = sum(node.gpus if preempts else node.gpus - node.used for node in usable)
    return Case(f"seed{seed}", tuple(nodes), pods, own, rng.random() < 0.5, preempts)
