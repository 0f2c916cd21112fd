"""Whether a scheduler works: one that neither binds nor refuses pods is away, and no node is to blame for that."""

import math
from collections.abc import Callable
from dataclasses import dataclass, field

from scheduler.cluster import mirror
from scheduler.objects import pods

NO_NODES = "no node has room for this pod and the rest of its gang; it keeps its scheduling gate until there is some"
"""Begins the condition PodScheduled of gated pods that wait for nodes; what is missing follows."""

NO_NODE = "no node has room for this pod; it keeps its scheduling gate until there is some"
"""The same for a pod by itself."""

ASKED_AGAIN = " (Muster waits for kube-scheduler to try again)"
"""Added to an old refusal. kube-scheduler tries a refused pod every five minutes, but writes only words that differ."""


def no_nodes(why: str, alone: bool = False) -> str:
    """Say in the condition PodScheduled of a gated pod that it waits for nodes; `alone` if it is all of its gang."""
    waits = NO_NODE if alone else NO_NODES
    return f"{waits}. {why}" if why else waits


def is_refused(pod: pods.Pod) -> bool:
    """Return whether kube-scheduler refuses to bind a released pod; what Muster wrote before is no refusal."""
    return bool(pod.unbound) and not pod.unbound.startswith((NO_NODES, NO_NODE))


@dataclass(slots=True, eq=False)
class SchedulerSigns:
    """When each scheduler, by the name that pods give, bound or refused a pod.

    Attributes
    ----------
    pause_s : float
        A scheduler that gave no sign for longer was away.
    """

    clock: Callable[[], float]
    pause_s: float
    _periods: dict[str, tuple[float, float]] = field(default_factory=dict)

    def take(self, change: mirror.Change) -> None:
        """Take note of a pod that got a node, or a refusal."""
        before, after = change.before, change.after
        if change.kind != "pods" or before is None or after is None or before.uid != after.uid:
            return
        refused = after.unbound != before.unbound and is_refused(after) and ASKED_AGAIN not in after.unbound
        if refused or (after.node and not before.node):
            now = self.clock()
            began, last = self._periods.get(after.scheduler, (now, now))
            self._periods[after.scheduler] = (began if now <= last + self.pause_s else now), now

    def working_since(self, scheduler: str, at: float) -> float:
        """Return since when a scheduler works that gave a sign after a time; infinite for one that gave none."""
        began, last = self._periods.get(scheduler, (math.inf, -math.inf))
        return began if last >= at else math.inf
