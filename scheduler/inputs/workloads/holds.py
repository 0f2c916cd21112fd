"""Holds: an operator's reasons to keep a gang out of the queue, or a pod behind its scheduling gate.

They correspond to kube-scheduler's PreEnqueue plugins. A hold reads the cluster and returns a value; it changes nothing.
"""

import math
from collections.abc import Callable, Hashable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any, Protocol

from scheduler.core.gang import decision_machine
from scheduler.core.model import node_constraints
from scheduler.core.model.causes import Cause
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, observed_gangs


class ClusterView(Protocol):
    """The read-only view of the cluster and the scheduler for PreEnqueue-style checks, which can make a gang wait."""

    @property
    def machine(self) -> decision_machine.MachineView:
        """Return a read-only view of the decision machine, which queues and places gangs and tracks their quota."""

    @property
    def objects(self) -> gang_specs.Objects:
        """Return the lookup for objects that describe gangs."""

    def stored(self, kind: str) -> Mapping[tuple[str, str], Any]:
        """Return the cached objects of a kind, by namespace and name."""

    def members(self, key: str) -> list[pods.Pod]:
        """Return all pods of a gang, including those without claims."""

    def gang_of(self, pod: pods.Pod) -> observed_gangs.Identity | None:
        """Return the gang to which a pod belongs."""

    def with_label(self, label: str, value: str) -> list[pods.Pod]:
        """Return the pods of all namespaces that have a label with a value."""

    def is_planned(self, pod: pods.Pod) -> bool:
        """Return whether Muster has chosen a node for the pod in an active plan."""

    def submitted(self) -> Iterator[observed_gangs.ObservedGang]:
        """Yield the gangs that the decision machine has queued or placed."""

    def awaits_labels(self, nodes: node_constraints.NodeConstraints) -> bool:
        """Return whether the node labels that these constraints use will only be available in the next loop iteration."""

    def once[Answer](self, question: Hashable, now: float, find: Callable[[], Answer]) -> Answer:
        """Return `find()`, memoized under the key `question` for as long as `now` stays the same."""

    def seconds_until(self, stamp: str, after_s: float = 0.0) -> float:
        """Return the seconds from now until `after_s` after the API timestamp `stamp`. Negative if that time has passed."""


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of a PreEnqueue-style check: the gang, possibly marked as waiting, and when to check it again.

    `recheck_at` is an event loop time.
    """

    workload: observed_gangs.ObservedGang
    recheck_at: float = math.inf


def wait(
    workload: observed_gangs.ObservedGang, waiting_for: str | Cause, recheck_at: float = math.inf, release: bool = False
) -> Verdict:
    """Return the result of a PreEnqueue-style check that makes a gang wait.

    With `release`, the gang is also dequeued and its reserved devices are freed.
    """
    text, cause = ("", waiting_for) if isinstance(waiting_for, Cause) else (waiting_for, None)
    waiting = replace(workload, waiting_for=text, hold_cause=cause, unbindable=workload.unbindable or release)
    return Verdict(waiting, recheck_at)


type Hold = Callable[[ClusterView, observed_gangs.ObservedGang, float], Verdict | None]
"""A check that can keep a gang out of the queue. It runs only for complete, unplaced gangs, and returns None to pass."""


@dataclass(frozen=True, slots=True)
class Gated:
    """A decision to keep a pod gated until at least `recheck_at`. A non-empty `message` is reported once."""

    recheck_at: float
    message: str = ""


type PodHold = Callable[[ClusterView, observed_gangs.Identity, pods.Pod, float], Gated | None]
"""A check before ungating a claimless pod whose gang has no devices. It returns None to let the pod be ungated."""
