"""Moves gangs off nodes that become unusable before the pods are bound: cordoned, not ready, being removed, or full."""

from collections.abc import Container, Mapping
from dataclasses import dataclass, field

from scheduler.controller.lifecycle import tracked_gangs, transitions
from scheduler.controller.lifecycle.actions import (
    Decide,
    Requeue,
    Step,
)
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.core.gang import events
from scheduler.core.gang.capacity import cluster_capacity
from scheduler.core.model import node_constraints
from scheduler.core.model.causes import Cause
from scheduler.core.snapshot import node_masks
from scheduler.inputs.cluster import fleet, ownership, subscriptions
from scheduler.inputs.workloads import plans


@dataclass(slots=True, eq=False)
class UnschedulableNodes:
    """Checks the planned and reserved nodes of gangs against the nodes that have become unschedulable."""

    ctx: Context
    _compiled: fleet.Compiled | None = None
    _closed: Mapping[str, str] = field(default_factory=dict)
    _deleted_nodes: frozenset[str] = frozenset()
    _crowded: dict[str, frozenset[str]] = field(default_factory=dict)

    def step(self, now: float) -> Step[None]:
        """Place again or requeue the gangs with unbound pods that are affected by changes to nodes or devices."""
        yield from self._update_crowded(now)
        if self.ctx.compiled is self._compiled:
            return
        self._compiled = self.ctx.compiled
        for gang in list(self.ctx.registry.gangs.values()):
            if gang.task in self.ctx.writes.unbegun and (self._spoilt(gang) or self._shrunk(gang)):
                yield from transitions.place_again(self.ctx, gang, now)
            elif gang.state is tracked_gangs.State.RESERVED and (unsuited := self._unsuited(gang)):
                gang.waits()
                yield Decide(events.BindFailed(gang.key), Cause.from_facts("ReservedNodeChanged", node=min(unsuited)))
        yield from self._update_deleted_nodes()
        closed = self.ctx.compiled.closed
        if closed == self._closed:
            return
        changed = {node for node, _ in closed.items() ^ self._closed.items()}
        self._closed = closed
        self.ctx.cache.gangs.announce(subscriptions.UNSCHEDULABLE_NODES)
        self.ctx.registry.fleet_changed()  # the advice for rejected gangs depends on which nodes are Ready
        for gang in list(self.ctx.registry.gangs.values()):
            if gang.binding is not None or _starts_on(gang, changed):
                yield Requeue(gang)
            elif gang.state is tracked_gangs.State.RESERVED and (node := self._lost(gang)):
                gang.waits()
                yield Decide(
                    events.BindFailed(gang.key), Cause.from_facts("ReservedNodeClosed", node=node, state=closed[node])
                )

    def _update_crowded(self, now: float) -> Step[None]:
        """Place gangs again if other pods took their node capacity while they waited for their devices.

        kube-scheduler reserves nothing for a gated pod. Once ungated, such a pod would hold its devices and never be
        bound.
        """
        unbegun, before, self._crowded = self.ctx.writes.unbegun, self._crowded, {}
        for gang in (
            list(self.ctx.registry.gangs.values()) if unbegun and self.ctx.machine.foreign.overcommitted_nodes else ()
        ):
            if gang.task in unbegun and (others := self._crowding(gang)):
                self._crowded[gang.key] = others
                if others != before.get(gang.key):  # else the machine has chosen the node in spite of them
                    yield from transitions.place_again(self.ctx, gang, now)

    def _crowding(self, gang: TrackedGang) -> frozenset[str]:
        """Return the usage entry names of pods outside Muster's plans that take capacity which the gang's gated pods need."""
        placed, machine = self.ctx.placed_gang(gang), self.ctx.machine
        if placed is None:
            return frozenset()
        nodes, rows = {pod.node for pod in self._fresh(gang)}, machine.snapshot.topology.nodes
        if not any(map(machine.foreign.has_terminating_pods_on, nodes)):
            return frozenset()
        grants = (grant for grant in placed.placement.grants if rows[grant.node].name in nodes)
        each = (
            machine.foreign.pods_crowding_out_grant(machine.snapshot, placed.gang, grant, self._is_other)
            for grant in grants
        )
        return frozenset().union(*each)

    def _is_other(self, holder: str) -> bool:
        """Return whether the usage entry `holder` stands for a pod that requests none of Muster's devices.

        Other pods may be preemption victims.
        """
        pod = self.ctx.cache.pod_of(holder.rpartition("pod/")[2])
        return pod is not None and ownership.is_left_to_other_scheduler(pod, self.ctx.cache)

    def _shrunk(self, gang: TrackedGang) -> bool:
        """Return whether the planned node of a still gated pod now has less CPU or memory than is allocated on it."""
        placed, free = self.ctx.placed_gang(gang), self.ctx.machine.snapshot
        nodes = {pod.node for pod in self._fresh(gang)}
        return placed is not None and any(
            free.cpu_free[grant.node] < 0 < grant.cpu_milli or free.memory_free[grant.node] < 0 < grant.memory_mib
            for grant in placed.placement.grants
            if free.topology.nodes[grant.node].name in nodes
        )

    def _fresh(self, gang: TrackedGang) -> list[plans.PlannedPod]:
        """Return the pods of a plan for which nothing is written yet."""
        stands = self.ctx.writes.unbegun[gang.task]
        written = {pod.uid for pod in stands.pods} if stands is not None else set()
        return [pod for pod in gang.plan.pods if pod.uid not in written] if gang.plan else []

    def _update_deleted_nodes(self) -> Step[None]:
        """Requeue the gangs whose Node objects were deleted or have returned, so that their status is updated."""
        before, self._deleted_nodes = self._deleted_nodes, frozenset(self.ctx.cache.live.deleted_node_names())
        changed = before ^ self._deleted_nodes
        for gang in self.ctx.registry.gangs.values() if changed else ():
            if gang.plan is not None and any(pod.node in changed for pod in gang.plan.pods):
                yield Requeue(gang)

    def _lost(self, gang: TrackedGang) -> str:
        """Return an unschedulable node on which the gang has reserved devices, or ""."""
        compiled, placed_gangs = self.ctx.compiled, self.ctx.machine.placed_gangs
        if gang.key not in placed_gangs:
            return ""
        asked = placed_gangs[gang.key].gang.pods_in_rank_order()
        kept = zip(placed_gangs[gang.key].placement.grants, (role.request.nodes for _, role, _ in asked), strict=False)
        names = ((compiled.topology.nodes[grant.node].name, pod) for grant, pod in kept)
        return next((name for name, pod in names if compiled.closes(name, pod)), "")

    def _unsuited(self, gang: TrackedGang) -> set[str]:
        """Return the gang's assigned nodes whose labels or taints no longer admit any of its pods."""
        placed, topology = self.ctx.placed_gang(gang), self.ctx.compiled.topology
        if placed is None:
            return set()
        suiting = node_masks.nodes_eligible_for_any_pod(topology, placed.gang).allowed_by_permanent_constraints
        return {topology.nodes[grant.node].name for grant in placed.placement.grants if not suiting[grant.node]}

    def _spoilt(self, gang: TrackedGang) -> bool:
        """Return whether a still gated pod can no longer use its planned node or devices."""
        placed, fresh = self.ctx.placed_gang(gang), self._fresh(gang)
        if placed is None:
            return False
        admitted = {member.pod.uid: member.pod.nodes for member in gang.workload.members}
        if any(pod.uid in admitted and self.ctx.compiled.closes(pod.node, admitted[pod.uid]) for pod in fresh):
            return True
        if not self._unsuited(gang).isdisjoint(pod.node for pod in fresh):
            return True
        planned = {(row.pool, row.device) for pod in fresh for claim in pod.claims for row in claim.rows}
        tainted = planned & {(node, device) for node, device, _ in self.ctx.compiled.tainted}
        tolerated = node_constraints.NodeConstraints(
            tolerations=cluster_capacity.common_device_tolerations(placed.gang)
        )
        taints = (self.ctx.cache.live.device_taints(*device) for device in tainted)
        # A device without listed taints is unusable for every pod.
        return not all(several and tolerated.tolerates(several) for several in taints)


def _starts_on(gang: TrackedGang, nodes: Container[str]) -> bool:
    """Return whether a pod of the gang is bound to one of `nodes` and has not started, so it still needs the driver."""
    there = (member.pod for member in gang.workload.members if member.pod.node in nodes)
    return any(pod.phase == "Pending" or pod.unprepared for pod in there)
