"""Takes gangs off nodes that close before their pods are bound: cordoned, not ready, about to be removed, or filled by others."""

from collections.abc import Container, Mapping
from dataclasses import dataclass, field

from scheduler.cluster import fleet, ownership, subscriptions
from scheduler.gang import events, machine_state
from scheduler.lifecycle import tracked_gangs, transitions
from scheduler.lifecycle.actions import (
    Decide,
    Requeue,
    Step,
)
from scheduler.lifecycle.context import Context
from scheduler.lifecycle.tracked_gangs import TrackedGang
from scheduler.model import node_admission
from scheduler.model.causes import Cause
from scheduler.snapshot import admissions
from scheduler.workloads import plans


@dataclass(slots=True, eq=False)
class UnschedulableNodes:
    """Compares where gangs are to run with the nodes that take nothing new."""

    ctx: Context
    _compiled: fleet.Compiled | None = None
    _closed: Mapping[str, str] = field(default_factory=dict)
    _absent: frozenset[str] = frozenset()
    _crowded: dict[str, frozenset[str]] = field(default_factory=dict)

    def step(self, now: float) -> Step[None]:
        """Look at the gangs whose pods are not bound, if other nodes or devices are closed than before."""
        yield from self._update_crowded(now)
        if self.ctx.compiled is self._compiled:
            return
        self._compiled = self.ctx.compiled
        for gang in list(self.ctx.registry.gangs.values()):
            if gang.task in self.ctx.writes.unbegun and (self._spoilt(gang) or self._shrunk(gang)):
                yield from transitions.place_again(self.ctx, gang, now)
            elif gang.state is tracked_gangs.State.RESERVED and (unsuited := self._unsuited(gang)):
                gang.waits()
                yield Decide(events.BindFailed(gang.key), Cause.of("ReservedNodeChanged", node=min(unsuited)))
        yield from self._update_absent()
        closed = self.ctx.compiled.closed
        if closed == self._closed:
            return
        changed = {node for node, _ in closed.items() ^ self._closed.items()}
        self._closed = closed
        self.ctx.known.gangs.announce(subscriptions.UNSCHEDULABLE_NODES)
        self.ctx.registry.fleet_changed()  # what a rejected gang was advised depends on which nodes answer
        for gang in list(self.ctx.registry.gangs.values()):
            if gang.binding is not None or _starts_on(gang, changed):
                yield Requeue(gang)
            elif gang.state is tracked_gangs.State.RESERVED and (node := self._lost(gang)):
                gang.waits()
                yield Decide(events.BindFailed(gang.key), Cause.of("ReservedNodeClosed", node=node, state=closed[node]))

    def _update_crowded(self, now: float) -> Step[None]:
        """Place those gangs again whose room on a node other pods have taken while their devices are waited for.

        kube-scheduler keeps no room for a pod with a gate. Released, such a pod would hold its devices and never be bound.
        """
        unbegun, before, self._crowded = self.ctx.writes.unbegun, self._crowded, {}
        for gang in list(self.ctx.registry.gangs.values()) if unbegun and self.ctx.machine.foreign.short else ():
            if gang.task in unbegun and (others := self._crowding(gang)):
                self._crowded[gang.key] = others
                if others != before.get(gang.key):  # else the machine has chosen the node in spite of them
                    yield from transitions.place_again(self.ctx, gang, now)

    def _crowding(self, gang: TrackedGang) -> frozenset[str]:
        """Return the pods that leave too little for those of a gang which are not released yet."""
        holding, machine = self.ctx.holding(gang), self.ctx.machine
        if holding is None:
            return frozenset()
        nodes, rows = {pod.node for pod in self._fresh(gang)}, machine.snapshot.topology.nodes
        if not any(map(machine.foreign.ends_on, nodes)):
            return frozenset()
        grants = (grant for grant in holding.placement.grants if rows[grant.node].name in nodes)
        each = (machine.foreign.crowding(machine.snapshot, holding.gang, grant, self._is_other) for grant in grants)
        return frozenset().union(*each)

    def _is_other(self, holder: str) -> bool:
        """Return whether a holder is a pod that asks for no devices of ours; one that does may be a victim."""
        pod = self.ctx.known.pod_of(holder.rpartition("pod/")[2])
        return pod is not None and ownership.foreign(pod, self.ctx.known)

    def _shrunk(self, gang: TrackedGang) -> bool:
        """Return whether the node of a pod that is not released yet has less CPU or memory than gangs were given there."""
        holding, free = self.ctx.holding(gang), self.ctx.machine.snapshot
        nodes = {pod.node for pod in self._fresh(gang)}
        return holding is not None and any(
            free.cpu_free[grant.node] < 0 < grant.cpu_milli or free.memory_free[grant.node] < 0 < grant.memory_mib
            for grant in holding.placement.grants
            if free.topology.nodes[grant.node].name in nodes
        )

    def _fresh(self, gang: TrackedGang) -> list[plans.PlannedPod]:
        """Return the pods of a plan for which nothing is written yet."""
        stands = self.ctx.writes.unbegun[gang.task]
        written = {pod.uid for pod in stands.pods} if stands is not None else set()
        return [pod for pod in gang.plan.pods if pod.uid not in written] if gang.plan else []

    def _update_absent(self) -> Step[None]:
        """Look at the gangs on nodes whose objects were deleted, or have come back: their status says so."""
        before, self._absent = self._absent, frozenset(self.ctx.known.live.absent())
        changed = before ^ self._absent
        for gang in self.ctx.registry.gangs.values() if changed else ():
            if gang.plan is not None and any(pod.node in changed for pod in gang.plan.pods):
                yield Requeue(gang)

    def _lost(self, gang: TrackedGang) -> str:
        """Return a closed node on which devices are kept for a gang, "" for none."""
        compiled, held = self.ctx.compiled, self.ctx.machine.held
        if gang.key not in held:
            return ""
        asked = held[gang.key].gang.ranks()
        kept = zip(held[gang.key].placement.grants, (role.request.nodes for _, role, _ in asked), strict=False)
        names = ((compiled.topology.nodes[grant.node].name, pod) for grant, pod in kept)
        return next((name for name, pod in names if compiled.closes(name, pod)), "")

    def _unsuited(self, gang: TrackedGang) -> set[str]:
        """Return the nodes of a gang that take none of its pods any more: by their labels, or by a taint that others tolerate."""
        holding, topology = self.ctx.holding(gang), self.ctx.compiled.topology
        if holding is None:
            return set()
        suiting = admissions.of_any_pod(topology, holding.gang).lasting
        return {topology.nodes[grant.node].name for grant in holding.placement.grants if not suiting[grant.node]}

    def _spoilt(self, gang: TrackedGang) -> bool:
        """Return whether a pod that is not released yet can't start any more on the node or the devices of its plan."""
        holding, fresh = self.ctx.holding(gang), self._fresh(gang)
        if holding is None:
            return False
        admitted = {member.pod.uid: member.pod.nodes for member in gang.workload.members}
        if any(pod.uid in admitted and self.ctx.compiled.closes(pod.node, admitted[pod.uid]) for pod in fresh):
            return True
        if not self._unsuited(gang).isdisjoint(pod.node for pod in fresh):
            return True
        planned = {(row.pool, row.device) for pod in fresh for claim in pod.claims for row in claim.rows}
        tainted = planned & {(node, device) for node, device, _ in self.ctx.compiled.tainted}
        tolerated = node_admission.Admission(tolerations=machine_state.tolerated_by_all(holding.gang))
        taints = (self.ctx.known.live.device_taints(*device) for device in tainted)
        return not all(several and tolerated.tolerates(several) for several in taints)  # none: nobody may have it


def _starts_on(gang: TrackedGang, nodes: Container[str]) -> bool:
    """Return whether a pod of a gang is bound to one of some nodes and has not started: it needs the driver there."""
    there = (member.pod for member in gang.workload.members if member.pod.node in nodes)
    return any(pod.phase == "Pending" or pod.unprepared for pod in there)
