"""Models of kube-scheduler's scoring and of a ReplicaSet's scale-down. They share no code with Muster.

Pods request CPU and memory in proportion to their GPUs, so a node's allocation is one number, and the score for balanced
allocation is the same everywhere. tests/live/decisions/test_scoring_models.py compares them with kube-scheduler.
"""

import math
import random
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

NODE_GPUS = 8
SPREAD_WEIGHT, NODE_SKEW, ZONE_SKEW = 2, 3, 5
"""The defaults of the plugin PodTopologySpread."""


class Profile(NamedTuple):
    strategy: str
    spreads: bool = True


PROFILES = {
    "default scoring": Profile("LeastAllocated"),
    "MostAllocated": Profile("MostAllocated"),
    "MostAllocated without spread": Profile("MostAllocated", spreads=False),
}


class Work(NamedTuple):
    """A replica of a service, or with `service` "" a training gang, of so many pods with so many GPUs each."""

    name: str
    service: str
    pods: int
    gpus: int


def best_nodes(
    profile: Profile, zones: Mapping[str, str], used: Counter[str], gpus: int, siblings: Sequence[str]
) -> list[str]:
    """Return the nodes with the highest score for a pod. `siblings` has the node of each pod of its ReplicaSet."""
    shares = {node: (used[node] + gpus) / NODE_GPUS for node in zones if used[node] + gpus <= NODE_GPUS}
    packs = profile.strategy == "MostAllocated"
    scores = {node: int(100 * (share if packs else 1 - share)) for node, share in shares.items()}
    if scores and siblings and profile.spreads:
        on_node, in_zone = Counter(siblings), Counter(zones[node] for node in siblings)
        by_node, by_zone = math.log(len(scores) + 2), math.log(len({zones[node] for node in scores}) + 2)
        base = NODE_SKEW - 1 + ZONE_SKEW - 1
        crowding = {node: round(on_node[node] * by_node + in_zone[zones[node]] * by_zone + base) for node in scores}
        least, most = min(crowding.values()), max(crowding.values())
        for node in scores:
            scores[node] += SPREAD_WEIGHT * (100 * (most + least - crowding[node]) // most)
    top = max(scores.values(), default=0)
    return [node for node in scores if scores[node] == top]


class KubeScheduler:
    """Places replicas before gangs, and each gang only as a whole, as with a coscheduling plugin. It preempts nothing."""

    def __init__(self, profile: Profile, zones: Mapping[str, str], seed: int) -> None:
        self._profile, self._zones, self._dice = profile, zones, random.Random(seed)
        self._placed: dict[Work, list[str]] = {}
        self._waiting: list[Work] = []
        self._used = Counter[str]()

    def submit(self, work: Work, now: float) -> None:
        self._waiting.append(work)

    def end(self, work: Work, now: float) -> None:
        if work in self._waiting:
            self._waiting.remove(work)
        self._used.subtract(self._placed.pop(work, []) * work.gpus)

    def placed(self, now: float) -> Mapping[Work, list[str]]:
        for work in sorted(self._waiting, key=lambda each: not each.service):
            siblings = [own[0] for each, own in self._placed.items() if work.service and each.service == work.service]
            used, nodes = self._used.copy(), []
            while len(nodes) < work.pods and (
                best := best_nodes(self._profile, self._zones, used, work.gpus, siblings)
            ):
                nodes.append(self._dice.choice(best))
                used[nodes[-1]] += work.gpus
            if len(nodes) == work.pods:
                self._used, self._placed[work] = used, nodes
                self._waiting.remove(work)
        return self._placed

    def removal_order(self, newest_first: list[Work]) -> list[Work]:
        """Return running replicas as a ReplicaSet ranks them without costs: those with most neighbours first."""
        on_node = Counter(self._placed[each][0] for each in newest_first)
        return sorted(newest_first, key=lambda each: -on_node[self._placed[each][0]])
