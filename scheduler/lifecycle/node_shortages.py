"""Shows autoscalers the pods of gangs that wait for nodes.

cluster-autoscaler and Karpenter make nodes for pods whose condition PodScheduled has the reason Unschedulable. They look at
the condition only, and kube-scheduler does not judge gated pods: so Muster writes it, and the pods keep their gate.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from scheduler.lifecycle import patience, tracked_gangs
from scheduler.lifecycle.phases import self_affinity
from scheduler.lifecycle.views import other_devices
from scheduler.messages import gang_messages
from scheduler.model import names
from scheduler.objects import pods
from scheduler.service.loop import decisions
from scheduler.writer import devices_free

SHOW_S = 30.0
"""Gangs that wait for so long need more nodes; most others start when the next one ends."""

RENEW_S = 0.5
"""What was shown is renewed after `SHOW_S`, and later for a large gang: after so long for each pod.

Another reason of a lone pod shows sooner: it has no status that would say it.
"""


@dataclass(slots=True, eq=False)
class NodeShortages:
    """Looks at gangs without room."""

    core: decisions.Decisions

    def check(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Mark the pods that wait for nodes with the reason of now, and take the mark off those that wait for something else."""
        if gang.invalid:
            gang.refused(self.core.view.may_come(gang.workload, self.core.compiled), now)
        executor, gated = self.core.executor, list(_gated(gang))
        planned = {pod.uid for pod in gang.plan.pods} if gang.plan else set()
        unplanned = [pod for pod in gated if pod.uid not in planned]
        if gang.key in executor.late:  # pods that end still have its devices, and it would take those of a new node
            since = executor.late_since.setdefault(gang.key, now)
            due_s = devices_free.due_s(self.core.known, gang.plan) if gang.plan else 0.0
            if due_s <= other_devices.NEAR_S:  # they will be gone before a node can come, unless they hang
                since = max(since, now + due_s + patience.SAY_S - SHOW_S)
            self._show(gang, [pod for pod in gated if pod.uid in planned], since, now)
        # An autoscaler would imagine a pod that keeps to others' volumes on any node, and then find none for those.
        if gang.lacks_nodes_since is None or self_affinity.is_beside_volumes(gang.workload):
            executor.mark_gated([pod for pod in unplanned if pod.unbound])
        else:
            self._show(gang, unplanned, gang.lacks_nodes_since, now)

    def _show(self, gang: tracked_gangs.TrackedGang, gated: list[pods.Pod], since: float, now: float) -> None:
        """Mark pods that have waited for nodes since some time, or look again when that is due."""
        alone = len(self.core.known.gangs.members(gang.key)) == 1 and not gang.workload.missing
        text = gang_messages.no_nodes(gang.said, alone)
        stale = [pod for pod in gated if pod.unbound != text]
        due = max(since + SHOW_S, gang.tried_at + patience.BEHIND_S)
        if all(pod.unbound for pod in stale):
            reason = gang_messages.no_nodes(gang.said.partition(":")[0], alone)
            news = gang.lone and not all(pod.unbound.startswith(reason) for pod in stale)
            pause_s = min(SHOW_S, patience.BEHIND_S) if news else max(SHOW_S, RENEW_S * len(stale))
            due = max(due, gang.shown_at + pause_s)
        if stale and now >= due:
            gang.shows(now)
            self.core.executor.mark_unschedulable(stale, gang.said, alone)
        elif stale:
            self.core.registry.look_at(gang, due)


def _gated(gang: tracked_gangs.TrackedGang) -> Iterator[pods.Pod]:
    """Yield the pods that only Muster holds back."""
    for pod in (member.pod for member in gang.workload.members):
        if pod.gates == (names.GATE,) and not pod.deleting:
            yield pod
