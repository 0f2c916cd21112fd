"""Keeps a Spark driver without claims gated if it would take CPU or memory that earlier drivers' executors need."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from fractions import Fraction

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import names, node_constraints
from scheduler.core.snapshot import node_masks, snapshots
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import holds, observed_gangs, operators
from scheduler.inputs.workloads.groups import batch_pod_groups, group_objects
from scheduler.inputs.workloads.operators.spark import applications, turns


@dataclass(frozen=True, slots=True)
class _Resource:
    """Describes CPU or memory: its ``minResources`` key, the `factor` to Muster's unit, and a getter for a pod's amount."""

    name: str
    key: str
    factor: Fraction
    asked: Callable[[pods.Pod | snapshots.Grant], int]


CPU = _Resource("CPU", "cpu", Fraction(1000), lambda pod: pod.cpu_milli)
MEMORY = _Resource("memory", "memory", applications.MIB, lambda pod: pod.memory_mib)


@dataclass(frozen=True, slots=True)
class _Application:
    """A Spark driver with its PodGroup and its placed executors."""

    driver: pods.Pod
    group: group_objects.PodGroup
    executors: list[pods.Pod]

    def share(self, resource: _Resource) -> turns.Share:
        has = sum(map(resource.asked, (self.driver, *self.executors)))
        return turns.Share(has, int(applications.amount(self.group, resource.key) * resource.factor) - has)


def hold_driver(
    cluster: holds.ClusterView, identity: observed_gangs.Identity, pod: pods.Pod, now: float
) -> holds.Gated | None:
    """Keep a Spark driver gated if it would take CPU or memory that the executors of earlier applications need.

    Drivers are ungated by priority, then age. All held drivers are rechecked at the same time.
    """
    if not (operators.of(identity).of_batch_scheduler and applications.is_driver(pod)):
        return None
    if cluster.awaits_labels(pod.nodes):
        return holds.Gated(now)
    why = cluster.once((hold_driver, pod.nodes), now, lambda: dict(_waiting(cluster, pod.nodes))).get(pod.uid)
    return holds.Gated((now // applications.PAUSE_S + 1) * applications.PAUSE_S, why) if why else None


def _waiting(cluster: holds.ClusterView, nodes: node_constraints.NodeConstraints) -> Iterator[tuple[str, str]]:
    """Yield (UID, reason) for each driver with these node constraints that must stay gated.

    Yield nothing if the matching nodes have no GPUs, because no executors run there.
    """
    fleet, available = cluster.machine.scoring.topology, cluster.machine.snapshot
    usable = node_masks.find_eligible_nodes(fleet, nodes).allowed_by_all_constraints & available.up
    if not fleet.gpus[usable].any():
        return
    every = list(_applications(cluster, nodes, usable))
    own = (pod for each in every for pod in (each.driver, *each.executors))
    placed = [pod for pod in own if _is_on(cluster, pod, usable) and not cluster.is_planned(pod)]
    finite_gangs = (each for each in cluster.machine.placed_gangs if not (each.gang.serves or each.gang.resident))
    grants = [grant for each in finite_gangs for grant in each.placement.grants if usable[grant.node]]
    for resource, free in ((CPU, available.cpu_free), (MEMORY, available.memory_free)):
        limit = int(free[usable].sum()) + sum(map(resource.asked, placed)) + sum(map(resource.asked, grants))
        for driver in _beyond(every, resource, limit):
            needed = f"{resource.name} that the executors of earlier applications need, by spec.minResources"
            yield driver.uid, f"waiting for {needed}: otherwise they might wait forever"


def _applications(
    cluster: holds.ClusterView, nodes: node_constraints.NodeConstraints, usable: NDArray[np.bool_]
) -> Iterator[_Application]:
    """Yield the Spark applications whose driver runs on a `usable` node or is pending with the same node constraints.

    Gated drivers come last, ordered by priority and then age.
    """

    def uses_nodes(pod: pods.Pod) -> bool:
        return _is_on(cluster, pod, usable) if pod.node else pod.nodes == nodes

    drivers = (
        pod
        for pod in cluster.with_label(applications.ROLE, "driver")
        if not (pod.is_finished_or_abandoned or pod.deleting)
    )
    there = filter(uses_nodes, drivers)
    for pod in sorted(there, key=lambda pod: (bool(pod.gates), -pod.priority, pod.created, pod.key)):
        identity = cluster.gang_of(pod)
        group = batch_pod_groups.of(pod, cluster.objects)
        if identity and group and (not pod.gates or (pod.gates == (names.GATE,) and not pod.has_devices)):
            others = (other for other in cluster.members(identity.key) if other.uid != pod.uid)
            yield _Application(pod, group, [other for other in others if other.place and not other.finished])


def _is_on(cluster: holds.ClusterView, pod: pods.Pod, usable: NDArray[np.bool_]) -> bool:
    row = cluster.machine.scoring.topology.row.get(pod.place)
    return row is not None and bool(usable[row])


def _beyond(every: list[_Application], resource: _Resource, limit: int) -> Iterator[pods.Pod]:
    """Yield the gated drivers whose start could deadlock earlier applications, given `limit` units of a resource.

    An application that needs more than the limit is assumed to hold its resources forever. Lower-priority applications
    are ignored.
    """
    lacking = [(each.driver, share) for each in every if (share := each.share(resource)).lacks > 0]
    left = limit
    for driver, share in sorted(lacking, key=lambda each: -each[1].whole):
        left -= share.has if not driver.gates and share.whole > left else 0
    able = [(driver, share) for driver, share in lacking if share.whole <= left]
    for priority in {driver.priority for driver, _ in able if driver.gates}:
        rivals = [(driver, share) for driver, share in able if driver.priority >= priority]
        fitting = turns.fitting([share for _, share in rivals], left)
        yield from (driver for driver, _ in rivals[fitting:] if driver.gates and driver.priority == priority)
