"""Which pods are released without a pin, so that they can still go to another node.

The node affinity of a pod without gates can't be changed. A controller makes another pod for one that its node does not take
any more; a pod without a controller would wait for ever. Its allocated claim leads kube-scheduler to the planned node too.
Where that node fails and another one does not, kube-scheduler frees the claim, and the pod is planned again.

A pin also stays on a pod that runs. cluster-autoscaler then finds no other node for a replica, and never removes its node.
"""

from collections.abc import Container
from dataclasses import dataclass, replace

from scheduler.cluster import unpinned_pods, world
from scheduler.model import names
from scheduler.objects import pods
from scheduler.workloads import observed_gangs, plans, well_known

MOST_NODES = 100
"""kube-scheduler tries every node for a pod without a pin. So many it tries for any other pod, too."""


@dataclass(slots=True, eq=False)
class Pins:
    """Decides that for the plans of one leader."""

    known: world.World

    def loosened(self, plan: plans.Plan, workload: observed_gangs.ObservedGang, full: Container[str]) -> plans.Plan:
        """Return a plan whose lone pod gets no pin, where it is better off without.

        On the `full` nodes kube-scheduler has to evict pods first, and would free the claim before it does.
        """
        if not workload.lone or plan.pods[0].node in full or not self._needs_none(workload.members[0].pod):
            return plan
        return replace(plan, pods=(replace(plan.pods[0], pinned=False),))

    def _needs_none(self, pod: pods.Pod) -> bool:
        """Return whether a pin would harm a pod, and its claim does as well.

        kube-scheduler may bind replicas in another order than they were planned. It would refuse one whose spread depends on
        that order, so these keep their pin unless they ask otherwise.
        """
        asks = bool(pod.loose_rules) or pod.annotations.get(well_known.SAFE_TO_EVICT) == "true"
        harms = not pod.owner.uid or (pod.owner.kind == "ReplicaSet" and not (pod.spread or pod.spreads_of_others))
        cheap = len(self.known.store["nodes"]) <= MOST_NODES
        return (asks or (harms and cheap)) and unpinned_pods.is_led_by_claim(pod, self.known)


def is_displaced(pod: pods.Pod, known: world.World) -> bool:
    """Return whether a pod that has no pin and no gate waits, and its claim has lost the devices that we gave it.

    Without our stamp, the claim is one that kube-scheduler allocates, or the mirror has not seen our writes yet. But a
    released pod has had devices, so its claim that is in no plan has replaced ours.
    """
    claim = known.claim(pod.namespace, pod.claims[0].claim) if len(pod.claims) == 1 else None
    waits = not (pod.node or pod.gates or pod.gone) and (pod.loose or not pod.pinned)
    if not waits or claim is None or claim.rows is not None:
        return False
    return names.TERM in (claim.annotations or {}) or (pod.loose and claim.uid not in known.holders)
