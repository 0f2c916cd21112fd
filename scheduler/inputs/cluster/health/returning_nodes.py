"""Remembers the nodes from which Muster has force-deleted pods that may still be running.

When such a node returns, its kubelet gives each of those pods its grace period. The API no longer has them, so
kube-scheduler and a device plugin would hand their GPUs to new pods meanwhile.
"""

import math
from dataclasses import dataclass, field

from scheduler.common.apiserver import timestamps
from scheduler.inputs.cluster import caches
from scheduler.inputs.objects import nodes, pods

NOTICE_S = 10.0
"""The time within which a kubelet that is ready again has learnt of the deletions."""


@dataclass(frozen=True, slots=True)
class RemovedPods:
    """The longest grace period of a node's removed pods, and the boot of the machine in which they were running."""

    grace_s: int
    boot_id: str = ""


@dataclass(slots=True, eq=False)
class ReturningNodes:
    """The nodes that take no new pods until their removed pods have had time to stop."""

    cache: caches.ClusterCache
    removed: dict[str, RemovedPods] = field(default_factory=dict)

    def note_removal(self, pod: pods.Pod, node: nodes.Node) -> None:
        """Record that a pod is being force-deleted from a node that may only be cut off."""
        before = self.removed.get(node.name, RemovedPods(0))
        self.removed[node.name] = RemovedPods(max(before.grace_s, pod.grace_s), node.boot_id)

    def expire(self, today: float) -> None:
        """Forget the nodes on which the removed pods have stopped."""
        self.removed = {name: each for name, each in self.removed.items() if today < self._stopped_at(name)}

    def next_change(self) -> float:
        """Return the Unix time at which `expire` has to run, or infinity."""
        return min(map(self._stopped_at, self.removed), default=math.inf)

    def _stopped_at(self, name: str) -> float:
        node, removed = self.cache.store["nodes"].get(("", name)), self.removed[name]
        if node is None or node.is_off or node.boot_id != removed.boot_id:
            return -math.inf
        if not node.ready:
            return math.inf
        return timestamps.seconds(node.ready_since) + NOTICE_S + removed.grace_s if node.ready_since else -math.inf
