"""Holds: an operator's reasons to keep a gang out of the queue, or a pod behind its scheduling gate.

They correspond to kube-scheduler's PreEnqueue plugins. A hold reads the cluster and returns a value; it changes nothing.
"""

import math
from collections.abc import Callable, Hashable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any, Protocol, TypeVar

from scheduler.gang import decision_machine
from scheduler.model import node_admission
from scheduler.model.causes import Cause
from scheduler.objects import pods
from scheduler.workloads import observed_gangs, outlines

Answer = TypeVar("Answer")


class ClusterView(Protocol):
    """What a hold may read."""

    @property
    def machine(self) -> decision_machine.Machine:
        """Return the decision machine, for questions only."""

    @property
    def objects(self) -> outlines.Objects:
        """Return the lookup for objects that describe gangs."""

    def stored(self, kind: str) -> Mapping[tuple[str, str], Any]:
        """Return the mirrored objects of a kind, by namespace and name."""

    def members(self, key: str) -> list[pods.Pod]:
        """Return all pods of a gang, including those without claims."""

    def gang_of(self, pod: pods.Pod) -> observed_gangs.Identity | None:
        """Return the gang to which a pod belongs."""

    def with_label(self, label: str, value: str) -> list[pods.Pod]:
        """Return the pods of all namespaces that have a label with a value."""

    def is_planned(self, pod: pods.Pod) -> bool:
        """Return whether a pod is part of a plan."""

    def submitted(self) -> Iterator[observed_gangs.ObservedGang]:
        """Yield the gangs that the machine has queued or placed."""

    def awaits_labels(self, nodes: node_admission.Admission) -> bool:
        """Return whether the node labels that a selector reads are mirrored only from the next turn on."""

    def once(self, question: Hashable, now: float, find: Callable[[], Answer]) -> Answer:
        """Return what `find` does, from a cache that lasts while the time is the same."""

    def seconds_until(self, stamp: str, after_s: float = 0.0) -> float:
        """Return how long it is until `after_s` past a timestamp of the API; negative if that time has passed."""


@dataclass(frozen=True, slots=True)
class Verdict:
    """A gang as a hold wants it to be planned, and when to ask again, by the loop's clock."""

    workload: observed_gangs.ObservedGang
    recheck_at: float = math.inf


def wait(
    workload: observed_gangs.ObservedGang, waiting_for: str | Cause, recheck_at: float = math.inf, release: bool = False
) -> Verdict:
    """Hold a gang. With `release`, it also leaves the queue and gives up the devices that are reserved for it."""
    text, cause = ("", waiting_for) if isinstance(waiting_for, Cause) else (waiting_for, None)
    held = replace(workload, waiting_for=text, held=cause, unbindable=workload.unbindable or release)
    return Verdict(held, recheck_at)


Hold = Callable[[ClusterView, observed_gangs.ObservedGang, float], Verdict | None]
"""Evaluates a gang at a time; None lets it pass. Only asked about a complete gang that has no plan and no placed pod."""


@dataclass(frozen=True, slots=True)
class Gated:
    """A pod keeps its scheduling gate until `recheck_at` at least; `message` is reported once, unless it is empty."""

    recheck_at: float
    message: str = ""


PodHold = Callable[[ClusterView, observed_gangs.Identity, pods.Pod, float], Gated | None]
"""Evaluates a gated pod without claims, whose gang has no devices, before it is ungated; None lets it pass."""
