"""Which pods are released without a pin, so that they can still go to another node.

The node affinity of a pod without gates can't be changed. A controller makes another pod for one that its node does not take
any more; a pod without a controller would wait for ever. Its allocated claim leads kube-scheduler to the planned node too.
Where that node fails and another one does not, kube-scheduler frees the claim, and the pod is planned again.
"""

from collections.abc import Container
from dataclasses import dataclass, field, replace

from scheduler.kube.cluster import ownership, world
from scheduler.kube.gangs import observed_gangs, plans
from scheduler.kube.objects import pods
from scheduler.kube.writer import fenced_client

MOST_NODES = 100
"""kube-scheduler tries every node for a pod without a pin. So many it tries for any other pod, too."""


@dataclass(slots=True, eq=False)
class Pins:
    """Decides that for the plans of one leader."""

    known: world.World
    _owned: ownership.Owned = field(default_factory=ownership.Owned)

    def loosened(self, plan: plans.Plan, workload: observed_gangs.ObservedGang, full: Container[str]) -> plans.Plan:
        """Return a plan whose lone pod gets no pin, where it is better off without.

        On the `full` nodes kube-scheduler has to evict pods first, and would free the claim before it does.
        """
        if not workload.lone or plan.pods[0].node in full or not self._needs_none(workload.members[0].pod):
            return plan
        return replace(plan, pods=(replace(plan.pods[0], pinned=False),))

    def _needs_none(self, pod: pods.Pod) -> bool:
        """Return whether nobody would make a pod anew, its claim is its own, and only Muster can allocate that again."""
        bare = not (pod.owner.uid or pod.node or (pod.pinned and not pod.loose))
        if not (bare and pod.claims and pod.claims[0].template) or len(self.known.store["nodes"]) > MOST_NODES:
            return False
        return not ownership.left_alone(replace(pod, gates=()), self.known) and not self._owned.missing(self.known)


def is_displaced(pod: pods.Pod, known: world.World) -> bool:
    """Return whether a pod that has no pin and no gate waits, and its claim has lost the devices that we gave it.

    Without our stamp, the claim is one that kube-scheduler allocates, or the mirror has not seen our writes yet.
    """
    claim = known.claim(pod.namespace, pod.claims[0].claim) if len(pod.claims) == 1 else None
    waits = not (pod.node or pod.gates or pod.gone) and (pod.loose or not pod.pinned)
    return waits and claim is not None and claim.rows is None and fenced_client.TERM in (claim.annotations or {})
