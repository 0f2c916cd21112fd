"""Detects whether a scheduler is running. If it neither binds nor refuses pods, it is down and no node is at fault."""

import math
from collections.abc import Callable
from dataclasses import dataclass, field

from scheduler.inputs.cluster import informer_store
from scheduler.inputs.objects import pods

NO_NODES = "no node has room for this pod and the rest of its gang; it keeps its scheduling gate until there is some"
"""The start of the PodScheduled message of gated pods that wait for nodes. The reason is appended."""

NO_NODE = "no node has room for this pod; it keeps its scheduling gate until there is some"
"""The variant of `NO_NODES` for a standalone pod."""

NO_CAPACITY = "Muster binds this pod when there is capacity"
"""The variant for a pod that names Muster as its scheduler."""

NO_FAST_NODE = "Muster is keeping this pod waiting for a faster placement"
"""The variant for a pod that fits now."""

ASKED_AGAIN = " (Muster waits for kube-scheduler to try again)"
"""Appended to an old refusal to detect a retry. kube-scheduler retries every five minutes, but writes only changed messages."""


def no_nodes(why: str, alone: bool = False, gated: bool = True, fits: bool = False) -> str:
    """Return the PodScheduled message for a gated pod that waits for nodes. `alone` means that its gang has no other pod."""
    waits = NO_FAST_NODE if fits else (NO_NODE if alone else NO_NODES) if gated else NO_CAPACITY
    return f"{waits}. {why}" if why else waits


def is_refused(pod: pods.Pod) -> bool:
    """Return whether kube-scheduler has marked the pod unschedulable. Conditions that Muster wrote do not count."""
    return bool(pod.unbound) and not pod.unbound.startswith((NO_NODES, NO_NODE, NO_CAPACITY, NO_FAST_NODE))


def binder_of(pod: pods.Pod) -> str:
    """Return the name of the program that binds the pod, for messages."""
    return "Muster" if pod.binds_directly else "kube-scheduler"


@dataclass(slots=True, eq=False)
class SchedulerSigns:
    """Tracks for each `schedulerName` its latest period of activity, that is, of binding or refusing pods.

    Attributes
    ----------
    pause_s : float
        A scheduler that is silent for longer counts as having been down.
    """

    clock: Callable[[], float]
    pause_s: float
    _periods: dict[str, tuple[float, float]] = field(default_factory=dict)

    def take(self, change: informer_store.Change) -> None:
        """Record activity of a pod's scheduler if the change binds or refuses the pod."""
        before, after = change.before, change.after
        if change.kind != "pods" or before is None or after is None or before.uid != after.uid:
            return
        refused = after.unbound != before.unbound and is_refused(after) and ASKED_AGAIN not in after.unbound
        if refused or (after.node and not before.node):
            now = self.clock()
            began, last = self._periods.get(after.scheduler, (now, now))
            self._periods[after.scheduler] = (began if now <= last + self.pause_s else now), now

    def working_since(self, scheduler: str, at: float) -> float:
        """Return the start of the scheduler's latest period of activity, or infinity if it has been silent since `at`."""
        began, last = self._periods.get(scheduler, (math.inf, -math.inf))
        return began if last >= at else math.inf
