"""What the steps of the life cycle work with: views of the cluster, the machine and the writes, and their own memory."""

import math
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Set
from dataclasses import dataclass, field
from typing import Any, Protocol

from scheduler.cluster import fleet, foreign_usage, world
from scheduler.common.apiserver import timestamps
from scheduler.gang import decision_machine, holdings
from scheduler.lifecycle import gang_registry, overdue_pods, queue_places
from scheduler.lifecycle.patience import Patience
from scheduler.lifecycle.tracked_gangs import TrackedGang
from scheduler.lifecycle.views import gang_views, pins, refused_nodes, scheduler_signs, workload_priorities
from scheduler.model import names, node_admission
from scheduler.objects import pods
from scheduler.workloads import holds, identities, observed_gangs, outlines, plans, well_known

GroupOrder = tuple[int, str, str]
"""Orders PodGroups: higher priority first, then the older."""


class Writes(Protocol):
    """The state of the writes to the API."""

    @property
    def unbegun(self) -> Mapping[object, plans.Plan | None]:
        """Return the tasks that still wait for their devices, each with the plan that is in force meanwhile."""

    @property
    def late(self) -> Set[str]:
        """Return the gangs whose devices other pods hold for longer than usual."""

    @property
    def late_since(self) -> dict[str, float]:
        """Return when a step first saw each of them late; an entry goes when its write stops waiting."""

    @property
    def abandoned(self) -> Set[str]:
        """Return the UIDs of gated pods whose claims are being deallocated."""

    @property
    def staying(self) -> set[str]:
        """Return the gangs whose eviction was revoked; the step that adopts one again removes it."""


@dataclass(eq=False)
class Context:
    """The first argument of every step. It offers no way to feed the machine or to write to the API.

    Attributes
    ----------
    compiled : Compiled
        The cluster's nodes as the machine knows them.
    wall_clock : callable
        Seconds since 1970, only to compare with timestamps of the API.
    declined : dict of gang key to (str, TrackedGang)
        Gangs without pods for which Kueue was asked to wait, with the UID of the Workload.
    told_of_workloads : dict of (namespace, name) to set of gang key
        Gangs whose status says what a Workload waits for.
    room_appeared : bool
        Whether capacity was freed since the last turn.
    evicted : list of Pod
        Pods that were evicted since disruption budgets were last evaluated.
    victims : set of str
        UIDs of such pods, from the decision until they are gone. The API shows an eviction only some writes later.
    conflicts : dict of gang key to float
        Gangs whose devices others hold, and when their adoption is retried.
    group_holders : dict of gang key to GroupOrder
        Gangs that hold devices while other gangs of their PodGroup have none.
    paused_until : dict of gang key to float
        Gangs that stay out of the queue in favour of another PodGroup.
    exceeded : dict of gang key to (str, float)
        Jobs that were evicted at their time limit: the UID of the owner, and that limit.
    """

    known: world.World
    view: gang_views.GangView
    writes: Writes
    registry: gang_registry.GangRegistry
    machine: decision_machine.Machine
    compiled: fleet.Compiled
    wall_clock: Callable[[], float]
    signs: scheduler_signs.SchedulerSigns
    patience: Patience
    leads: bool = True
    foreign: foreign_usage.ForeignUsage = field(default_factory=foreign_usage.ForeignUsage)
    declined: dict[str, tuple[str, TrackedGang]] = field(default_factory=dict)
    told_of_workloads: dict[tuple[str, str], set[str]] = field(default_factory=dict)
    room_appeared: bool = False
    evicted: list[pods.Pod] = field(default_factory=list)
    victims: set[str] = field(default_factory=set)
    conflicts: dict[str, float] = field(default_factory=dict)
    group_holders: dict[str, GroupOrder] = field(default_factory=dict)
    paused_until: dict[str, float] = field(default_factory=dict)
    exceeded: dict[str, tuple[str, float]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.overdue = overdue_pods.OverduePods(self.known, wall_clock=self.wall_clock)
        self.places = queue_places.QueuePlaces(timestamps.timestamp(self.wall_clock()), wall_clock=self.wall_clock)
        self.refused = refused_nodes.RefusedNodes(self.known, wall_clock=self.wall_clock)
        self.reported_gates: set[str] = set()  # UIDs of the pods that have the message of a `holds.PodHold`
        self._answered_at = -math.inf
        self._answers: dict[Hashable, Any] = {}
        self.pins = pins.Pins(self.known)
        self.priorities = workload_priorities.WorkloadPriorities(self.known)

    def holding(self, gang: TrackedGang) -> holdings.Holding | None:
        """Return what the machine lets a gang hold."""
        held = self.machine.held
        return held[gang.key] if gang.key in held else None  # noqa: SIM401

    def running(self, gang: TrackedGang) -> set[str]:
        """Return the pods by UID that had devices of a gang, exist and have not finished."""
        return {pod.uid for pod in map(self.known.pod_of, gang.ranked) if pod is not None and not pod.finished}

    def all_stages(self, gang: TrackedGang) -> list[pods.Pod]:
        """Return the pods of all stages of a gang, including those without claims."""
        return self.members(identities.base(gang.workload.identity).key)

    def is_answered(self, gang: TrackedGang) -> bool:
        """Return whether pods of a gang are held back, and the answer that Kueue has got says more than their gate."""
        gates = {gate for pod in gang.pods for gate in pod.gates} - {names.GATE}
        return bool(gates) if gang.reserver else gang.key in self.declined and well_known.KUEUE_ADMISSION_GATE in gates

    def note_evicted(self, leaving: Iterable[pods.Pod]) -> None:
        """Count pods as terminating from now on, for their budgets and for gangs that would preempt others."""
        for pod in leaving:
            self.evicted.append(pod)
            self.victims.add(pod.uid)

    # The `holds.ClusterView` of operators.

    @property
    def objects(self) -> outlines.Objects:
        return self.view.objects

    def stored(self, kind: str) -> Mapping[tuple[str, str], Any]:
        return self.known.store[kind]

    def members(self, key: str) -> list[pods.Pod]:
        return self.known.gangs.members(key)

    def gang_of(self, pod: pods.Pod) -> observed_gangs.Identity | None:
        return self.known.gangs.gang_of((pod.namespace, pod.name))

    def with_label(self, label: str, value: str) -> list[pods.Pod]:
        return self.known.indexed.with_label(label, value)

    def is_planned(self, pod: pods.Pod) -> bool:
        return pod.uid in self.known.holders

    def submitted(self) -> Iterator[observed_gangs.ObservedGang]:
        return (gang.workload for key, gang in self.registry.gangs.items() if self.machine.knows(key))

    def awaits_labels(self, nodes: node_admission.Admission) -> bool:
        return self.known.awaits_labels(nodes)

    def once(self, question: Hashable, now: float, find: Callable[[], holds.Answer]) -> holds.Answer:
        if now != self._answered_at:
            self._answered_at, self._answers = now, {}
        if question not in self._answers:
            self._answers[question] = find()
        answer: holds.Answer = self._answers[question]
        return answer

    def seconds_until(self, stamp: str, after_s: float = 0.0) -> float:
        return timestamps.seconds(stamp) + after_s - self.wall_clock()
