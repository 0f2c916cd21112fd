"""The state that life cycle steps share: the cache, the decision machine, pending writes and their own bookkeeping."""

import math
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Set
from dataclasses import dataclass, field, replace
from typing import Any, Protocol

from scheduler.common.apiserver import timestamps
from scheduler.controller.lifecycle import (
    gang_histories,
    gang_registry,
    lost_pods,
    overdue_pods,
    queue_places,
    recoveries,
    service_records,
)
from scheduler.controller.lifecycle.patience import BEHIND_S, Patience
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views import gang_views, workload_priorities
from scheduler.controller.lifecycle.views.binding import refused_nodes, scheduler_signs
from scheduler.controller.lifecycle.views.planning import pins
from scheduler.core.gang import decision_machine
from scheduler.core.gang.parts import gang_allocations
from scheduler.core.model import health_signals, names, node_constraints
from scheduler.core.model.causes import Cause
from scheduler.inputs.cluster import caches, fleet, foreign_usage
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, identities, observed_gangs, plans, well_known


class Writes(Protocol):
    """A read-only view of the claim allocations and deallocations that are still in progress."""

    @property
    def unbegun(self) -> Mapping[object, plans.Plan | None]:
        """Map each write task that still waits for free devices to the plan that applies in the meantime."""

    @property
    def late(self) -> Set[str]:
        """Return the keys of gangs whose write has waited unusually long for other pods to free their devices."""

    @property
    def abandoned(self) -> Set[str]:
        """Return the UIDs of gated pods whose claims are being deallocated."""


class Seal:
    """Hides a text that Muster stores in a team's namespace. This base class, for want of a secret, changes nothing."""

    def close(self, text: str) -> str:
        return text

    def open(self, token: str) -> str:
        return token


@dataclass(eq=False, repr=False)
class Context:
    """The shared state that the functions which reconcile a gang (steps) get as their first argument.

    Steps yield actions to send events or write to the API, and never do so directly. What ends with a gang belongs in
    its `TrackedGang`. What outlives that record has an owner here, which also drops it.

    Attributes
    ----------
    compiled : Compiled
        The cluster's nodes in the decision machine's representation.
    wall_clock : callable
        Returns Unix time. Only for comparisons with API timestamps.
    epoch_s : float
        The Unix time at which the loop's clock was 0.
    force_deletes_all : bool
        See `lost_pods.LostPods`.
    capacity_appeared : bool
        Whether capacity was freed since the last iteration of the loop.
    evicted : list of Pod
        Pods that were evicted since disruption budgets were last evaluated.
    victims : set of str
        UIDs of evicted pods, from the decision until they are gone. The API shows an eviction only after several
        writes.
    replaced : set of str
        UIDs of pods that were evicted alone and count against no disruption budget. They still cost their job a retry.
    replacement_nodes : dict of node to (str, float)
        The workload that counts on a node for the replacements of its unhealthy pods, and until when.
    conflicts : Pauses
        When to retry the adoption of each gang whose devices are held by others.
    yielding : Pauses
        Gangs that stay out of the queue in favour of another PodGroup.
    """

    cache: caches.ClusterCache
    view: gang_views.GangView
    writes: Writes
    registry: gang_registry.GangRegistry
    machine: decision_machine.MachineView
    compiled: fleet.Compiled
    wall_clock: Callable[[], float]
    signs: scheduler_signs.SchedulerSigns
    patience: Patience
    epoch_s: float
    force_deletes_all: bool = False
    leads: bool = True
    seal: Seal = field(default_factory=Seal)
    foreign: foreign_usage.ForeignUsage = field(default_factory=foreign_usage.ForeignUsage)
    declines: gang_histories.DeclinedGangs = field(default_factory=gang_histories.DeclinedGangs)
    capacity_appeared: bool = False
    evicted: list[pods.Pod] = field(default_factory=list)
    victims: set[str] = field(default_factory=set)
    conflicts: gang_histories.Pauses = field(default_factory=lambda: gang_histories.Pauses(BEHIND_S))
    yielding: gang_histories.Pauses = field(default_factory=gang_histories.Pauses)
    stopped: gang_histories.StoppedJobs = field(default_factory=gang_histories.StoppedJobs)
    replaced: set[str] = field(default_factory=set)
    health_table: health_signals.SignalActions = field(default_factory=lambda: health_signals.BUILT_IN)
    replacement_nodes: dict[str, tuple[str, float]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.overdue = overdue_pods.OverduePods(self.cache, wall_clock=self.wall_clock)
        self.lost = lost_pods.LostPods(self.cache, self.patience.dead_node_s, self.force_deletes_all, self.wall_clock)
        self.recoveries = recoveries.Recoveries()
        self.places = queue_places.QueuePlaces(timestamps.timestamp(self.wall_clock()), wall_clock=self.wall_clock)
        self.refused = refused_nodes.RefusedNodes(self.cache, wall_clock=self.wall_clock)
        self.reported_gates: set[str] = set()  # UIDs of pods on which a `holds.PodHold` was already reported
        self.unbound_causes: dict[str, Cause] = {}  # by UID, what `unplanned_pods` last reported on a pod
        self.arrival_lags: dict[str, float] = {}  # by UID, the age in seconds of a forming gang's pod when first seen
        self.nodeless: set[str] = set()  # UIDs of the pods outside gangs for which `unplanned_pods` found no node
        self._answered_at = -math.inf
        self._answers: dict[Hashable, Any] = {}
        self.services = service_records.ServiceRecords()
        self.pins = pins.Pins(self.cache)
        self.priorities = workload_priorities.WorkloadPriorities(self.cache)

    def expire(self, now: float) -> None:
        """Free the memory of expired pauses, node exclusions and queue positions, and of ended gangs' subscriptions."""
        self.replaced = set(filter(self.cache.pod_of, self.replaced))
        self.unbound_causes = {uid: why for uid, why in self.unbound_causes.items() if uid in self.cache.by_uid}
        self.nodeless = set(filter(self.cache.pod_of, self.nodeless))
        self.arrival_lags = {uid: lag_s for uid, lag_s in self.arrival_lags.items() if uid in self.cache.by_uid}
        self.conflicts.expire(now)
        self.yielding.expire(now)
        self.refused.expire(now)
        self.places.expire(now, lambda key: key in self.registry.gangs or key in self.declines)
        self.registry.drop_ended_subscribers()

    def charged(self, workload: observed_gangs.ObservedGang) -> observed_gangs.ObservedGang:
        """Return a workload whose gang costs as much quota as it does in the decision machine."""
        gang = workload.gang and self.machine.with_current_quota_charge(workload.gang)
        return workload if gang is workload.gang else replace(workload, gang=gang)

    def placed_gang(self, gang: TrackedGang) -> gang_allocations.PlacedGang | None:
        """Return the gang's current allocation in the decision machine, or None."""
        placed_gangs = self.machine.placed_gangs
        return placed_gangs[gang.key] if gang.key in placed_gangs else None

    def running(self, gang: TrackedGang) -> set[str]:
        """Return the UIDs of the gang's pods that were assigned devices, still exist and have not finished."""
        return {pod.uid for pod in map(self.cache.pod_of, gang.ranked) if pod is not None and not pod.finished}

    def all_stages(self, gang: TrackedGang) -> list[pods.Pod]:
        """Return all pods of the gang's workload, including separately scheduled parts and pods without claims."""
        return self.members(identities.base(gang.workload.identity).key)

    def is_answered(self, gang: TrackedGang) -> bool:
        """Return whether the gang has pods gated by another controller, and Muster has answered its Kueue admission check.

        That answer explains the wait better than the gate does.
        """
        gates = {gate for pod in gang.pods for gate in pod.gates} - {names.GATE}
        return bool(gates) if gang.reserver else gang.key in self.declines and well_known.KUEUE_ADMISSION_GATE in gates

    def note_evicted(self, leaving: Iterable[pods.Pod]) -> None:
        """Count evicted pods as terminating from now on, for disruption budgets and for preemption decisions."""
        for pod in leaving:
            self.evicted.append(pod)
            self.victims.add(pod.uid)

    # These methods implement `holds.ClusterView` for operators.

    @property
    def objects(self) -> gang_specs.Objects:
        return self.view.objects

    def stored(self, kind: str) -> Mapping[tuple[str, str], Any]:
        return self.cache.store[kind]

    def members(self, key: str) -> list[pods.Pod]:
        return self.cache.gangs.members(key)

    def gang_of(self, pod: pods.Pod) -> observed_gangs.Identity | None:
        return self.cache.gangs.gang_of((pod.namespace, pod.name))

    def with_label(self, label: str, value: str) -> list[pods.Pod]:
        return self.cache.indexed.with_label(label, value)

    def is_planned(self, pod: pods.Pod) -> bool:
        return pod.uid in self.cache.plans.holders

    def submitted(self) -> Iterator[observed_gangs.ObservedGang]:
        return (gang.workload for key, gang in self.registry.gangs.items() if self.machine.is_tracking_gang(key))

    def awaits_labels(self, nodes: node_constraints.NodeConstraints) -> bool:
        return self.cache.awaits_labels(nodes)

    def once[Answer](self, question: Hashable, now: float, find: Callable[[], Answer]) -> Answer:
        if now != self._answered_at:
            self._answered_at, self._answers = now, {}
        if question not in self._answers:
            self._answers[question] = find()
        answer: Answer = self._answers[question]
        return answer

    def waited_s(self, key: str, now: float) -> float:
        """Return how long before `now` a gang got its queue position.

        The machine subtracts this from `now` to order the gang. The wall clock would not do: it advances while `now`
        stays the same, so the gang that is submitted last would seem to be the oldest.
        """
        return max(0.0, now - (self.places.since_s(key) - self.epoch_s))

    def seconds_until(self, stamp: str, after_s: float = 0.0) -> float:
        return timestamps.seconds(stamp) + after_s - self.wall_clock()
