"""Keeps the gate on a driver of Spark without claims that would take the CPU or memory of earlier drivers' executors."""

import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from fractions import Fraction

import numpy as np
from numpy.typing import NDArray

from scheduler.lifecycle import patience
from scheduler.lifecycle.phases.operators import spark_executors, spark_turns
from scheduler.model import names, node_admission
from scheduler.objects import pods
from scheduler.service.loop import decisions
from scheduler.snapshot import admissions, snapshots
from scheduler.workloads import observed_gangs, operators
from scheduler.workloads.groups import batch_pod_groups, group_objects
from scheduler.workloads.operators.spark import applications


@dataclass(frozen=True, slots=True)
class _Resource:
    """CPU or memory: its `key` in ``minResources``, by which `factor` that gives our unit, and what a pod asks or has."""

    name: str
    key: str
    factor: Fraction
    asked: Callable[[pods.Pod | snapshots.Grant], int]


CPU = _Resource("CPU", "cpu", Fraction(1000), lambda pod: pod.cpu_milli)
MEMORY = _Resource("memory", "memory", spark_executors.MIB, lambda pod: pod.memory_mib)


@dataclass(frozen=True, slots=True)
class _Application:
    """A driver with its PodGroup, and with those of its executors that have a place."""

    driver: pods.Pod
    group: group_objects.PodGroup
    executors: list[pods.Pod]

    def share(self, resource: _Resource) -> spark_turns.Share:
        has = sum(map(resource.asked, (self.driver, *self.executors)))
        return spark_turns.Share(has, int(spark_executors.amount(self.group, resource.key) * resource.factor) - has)


@dataclass(slots=True, eq=False)
class DriverGates:
    """Lets drivers go in the order of their priorities and ages.

    Attributes
    ----------
    _held : dict of Admission to dict of UID to str
        By the nodes of drivers, why each is held; as of the time `_at`. All that are held are looked at in one turn.
    _said : set of str
        UIDs of the drivers that were told.
    """

    core: decisions.Decisions
    _at: float = -math.inf
    _held: dict[node_admission.Admission, dict[str, str]] = field(default_factory=dict)
    _said: set[str] = field(default_factory=set)

    def keeps(self, identity: observed_gangs.Identity, pod: pods.Pod, now: float) -> bool:
        """Return whether a gated pod is a driver that has to wait, and say that once."""
        if not operators.of(identity).of_batch_scheduler or pod.labels.get(applications.ROLE) != "driver":
            return False
        known = self.core.known
        if known.awaits_labels(pod.nodes):
            self.core.registry.look_for(identity, now)
            return True
        if now != self._at:
            self._at, self._held, self._said = now, {}, {uid for uid in self._said if uid in known.by_uid}
        if pod.nodes not in self._held:
            self._held[pod.nodes] = dict(self._waiting(pod.nodes))
        if not (why := self._held[pod.nodes].get(pod.uid)):
            return False
        self.core.registry.look_for(identity, (now // patience.BEHIND_S + 1) * patience.BEHIND_S)
        if pod.uid not in self._said:
            self._said.add(pod.uid)
            self.core.executor.keep_gated(pod, why)
        return True

    def _waiting(self, nodes: node_admission.Admission) -> Iterator[tuple[str, str]]:
        """Yield the drivers for some nodes that have to wait, each with the reason. Nodes without GPUs have no executors."""
        fleet, room = self.core.compiled.topology, self.core.machine.snapshot
        usable = admissions.admitted(fleet, nodes).both & room.up
        if not fleet.gpus[usable].any():
            return
        every = list(self._applications(nodes, usable))
        own = (pod for each in every for pod in (each.driver, *each.executors))
        placed = [pod for pod in own if self._is_on(pod, usable) and pod.uid not in self.core.known.holders]
        ending = (each for each in self.core.machine.held if not (each.gang.serves or each.gang.resident))
        grants = [grant for each in ending for grant in each.placement.grants if usable[grant.node]]
        for resource, free in ((CPU, room.cpu_free), (MEMORY, room.memory_free)):
            limit = int(free[usable].sum()) + sum(map(resource.asked, placed)) + sum(map(resource.asked, grants))
            for driver in _beyond(every, resource, limit):
                needed = f"{resource.name} that the executors of earlier applications need, by spec.minResources"
                yield driver.uid, f"waiting for {needed}: else they might wait for good"

    def _applications(self, nodes: node_admission.Admission, usable: NDArray[np.bool_]) -> Iterator[_Application]:
        """Yield those whose drivers run on some nodes or ask for the same; those with a gate come last, in their order."""
        known = self.core.known
        drivers = (
            pod for pod in known.indexed.with_label(applications.ROLE, "driver") if not (pod.gone or pod.deleting)
        )
        there = (pod for pod in drivers if (self._is_on(pod, usable) if pod.node else pod.nodes == nodes))
        for pod in sorted(there, key=lambda pod: (bool(pod.gates), -pod.priority, pod.created, pod.key)):
            identity = known.gangs.gang_of((pod.namespace, pod.name))
            group = batch_pod_groups.of(pod, self.core.view.objects)
            if identity and group and (not pod.gates or (pod.gates == (names.GATE,) and not pod.claims)):
                others = (other for other in known.gangs.members(identity.key) if other.uid != pod.uid)
                yield _Application(pod, group, [other for other in others if other.place and not other.finished])

    def _is_on(self, pod: pods.Pod, usable: NDArray[np.bool_]) -> bool:
        row = self.core.compiled.topology.row.get(pod.place)
        return row is not None and bool(usable[row])


def _beyond(every: list[_Application], resource: _Resource, limit: int) -> Iterator[pods.Pod]:
    """Yield the gated drivers beside which those before them could not all end within a `limit`.

    An application that asks for more is not waited for, and keeps what it has. Less important ones do not count.
    """
    lacking = [(each.driver, share) for each in every if (share := each.share(resource)).lacks > 0]
    left = limit
    for driver, share in sorted(lacking, key=lambda each: -each[1].whole):
        left -= share.has if not driver.gates and share.whole > left else 0
    able = [(driver, share) for driver, share in lacking if share.whole <= left]
    for priority in {driver.priority for driver, _ in able if driver.gates}:
        rivals = [(driver, share) for driver, share in able if driver.priority >= priority]
        fitting = spark_turns.fitting([share for _, share in rivals], left)
        yield from (driver for driver, _ in rivals[fitting:] if driver.gates and driver.priority == priority)
