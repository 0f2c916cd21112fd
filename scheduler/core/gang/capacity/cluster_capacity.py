"""The cluster's free capacity, kept consistent with foreign pods and with the health of nodes."""

from collections.abc import Collection, Iterable, Sequence, Set
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from scheduler.core.gang import events
from scheduler.core.gang.capacity import foreign_pods, node_health
from scheduler.core.gang.constraints import replacements
from scheduler.core.gang.parts import holdings
from scheduler.core.model import gangs, node_constraints
from scheduler.core.snapshot import bulk, plugin_gpus, snapshots, topologies


@dataclass(slots=True, eq=False)
class ClusterCapacity:
    """Tracks the cluster's free capacity. It allocates and frees pods' resources without knowing their gangs.

    `ignored` has the non-gang pods that count as gone. It is empty except in a `Trial`.
    """

    snapshot: snapshots.Snapshot
    foreign: foreign_pods.ForeignPods = field(default_factory=foreign_pods.ForeignPods)
    health: node_health.NodeHealth = field(default_factory=node_health.NodeHealth)
    ignored: frozenset[str] = frozenset()

    def copy(self) -> ClusterCapacity:
        return ClusterCapacity(self.snapshot.copy(), self.foreign.copy(), self.health.copy(), self.ignored)

    # The capacity that a gang may use.

    def open_to(self, gang: gangs.Gang, given_back: Sequence[snapshots.Grant] = ()) -> snapshots.Snapshot:
        """Return a snapshot of the capacity that this gang may use now, counting `freed_grants` as free.

        It includes capacity set aside for lower-priority nominated pods, and tainted devices and cordoned nodes that
        all the gang's pods tolerate.
        """
        return self._entered(gang, self._without(self._yielding(gang), given_back))

    def open_soon(
        self, gang: gangs.Gang, given_back: Sequence[snapshots.Grant] = (), but: Set[str] = frozenset()
    ) -> snapshots.Snapshot:
        """Return the capacity that a gang may use once the terminating non-gang pods, except `staying_pods`, are gone.

        The `freed_grants` count as free too.
        """
        return self.open_without(gang, self.foreign.ending - but, given_back)

    def open_without(
        self, gang: gangs.Gang, gone: Set[str], given_back: Sequence[snapshots.Grant]
    ) -> snapshots.Snapshot:
        """Return the capacity that a gang could use without the non-gang `removed_pods` and the `freed_grants`."""
        return self._entered(gang, self._without(gone | self._yielding(gang), given_back))

    def access(self, gang: gangs.Gang) -> object:
        """Return a key that is equal for gangs that may use the same capacity, by tolerations and priority."""
        return frozenset(self._yielding(gang)), tuple(self.health.tolerated_nodes(gang))

    def idle_for(self, gang: gangs.Gang) -> snapshots.Snapshot | None:
        """Return a snapshot of the empty cluster without the nodes and GPUs that are down or tainted for the gang.

        Returns None if nothing is down or tainted.
        """
        fleet, tainted = self.snapshot.topology, set(self.foreign.closed_gpus(tolerated_by_all(gang)))
        if not (self.health.down or self.health.failed_gpus or tainted):
            return None
        idle = snapshots.empty(fleet)
        for node, gpu in sorted(tainted - self.health.failed_gpus):
            if node in fleet.row and gpu < fleet.gpus[fleet.row[node]]:
                idle.set_gpu_failed(fleet.row[node], gpu, True)
        self.health.take_down(idle)
        return self._entered(gang, idle)

    def _without(self, gone: Collection[str], given_back: Sequence[snapshots.Grant]) -> snapshots.Snapshot:
        """Return the free capacity without the non-gang pods or taints in `removed_pods`, and the `freed_grants`.

        Tainted GPUs that this frees count as failed.
        """
        free = self.foreign.without(self.snapshot, gone, given_back)
        for node, gpu in self.health.tainted_in_use() if given_back else ():
            if free.is_free(free.topology.row[node], gpu):
                free.set_gpu_failed(free.topology.row[node], gpu, True)
        return free

    def _yielding(self, gang: gangs.Gang) -> set[str]:
        """Return the non-gang pods and device taints that do not block the gang, because it outranks or tolerates them."""
        yielding = self.foreign.yielding(tolerated_by_all(gang), gang.kube_preempts_below)
        return yielding | self.foreign.of_other_profiles(gang) | self.ignored

    def _entered(self, gang: gangs.Gang, free: snapshots.Snapshot) -> snapshots.Snapshot:
        """Return `free` with the cordoned nodes enabled that all the gang's pods tolerate.

        The live snapshot is copied first.
        """
        nodes = self.health.tolerated_nodes(gang)
        if nodes and free is self.snapshot:
            free = free.copy()
        for node in nodes:
            free.set_up(free.topology.row[node], True)
        return free

    def preemptible(self, gang: gangs.Gang, held: holdings.Holdings, everywhere: bool = False) -> frozenset[str]:
        """Return the pods without devices that kube-scheduler would preempt for a gang.

        Only nodes with enough free GPUs are considered, unless `everywhere` is set because gangs are evicted too.
        """
        if not (gang.preempts and self.foreign.least < gang.kube_preempts_below):
            return frozenset()
        need = 0 if everywhere or gang.companions else min(role.request.total_gpu_milli for role in gang.roles)
        rows = np.flatnonzero(self.snapshot.up & (self.snapshot.gpu_free.sum(axis=1) >= need))
        pods = self.foreign.preemptible((self.snapshot.topology.nodes[row].name for row in rows), gang.kube_priority)
        # Pods of a gang are only evicted with that gang, since kube-scheduler might preempt a different one.
        return frozenset(pod for pod in pods if self.foreign.members.get(pod, "") not in held)

    # Allocations of gangs and foreign pods.

    def take(self, gang: gangs.Gang, grants: Sequence[snapshots.Grant]) -> None:
        """Allocate a gang's resources, displacing tolerated device taints and terminating or lower-priority non-gang pods."""
        preempts = self.foreign.least < gang.kube_preempts_below or self.foreign.members
        contested = (
            self.foreign.waiting or self.foreign.ending or (preempts and not bulk.are_free(self.snapshot, grants))
        )
        contested = contested or self.foreign.least_on_plugins < gang.kube_preempts_below
        tolerates = self.foreign.profiles or tolerated_by_all(gang)
        nodes = self.nodes_of(grants) if contested or tolerates or plugin_gpus.overlap(self.snapshot, grants) else ()
        for node in nodes:
            self.foreign.leave(self.snapshot, node)
        down = (
            [node for node in {grant.node for grant in grants} if not self.snapshot.up[node]]
            if self.health.entrances
            else []
        )
        for row in down:
            self.snapshot.set_up(row, True)
        bulk.take_all(self.snapshot, grants)
        for row in down:
            self.snapshot.set_up(row, False)
        for node in nodes:
            self.foreign.enter(self.snapshot, node)

    def give_back(self, grants: Sequence[snapshots.Grant]) -> None:
        """Free pod allocations. Non-gang pods that overcommit those nodes get the capacity first."""
        bulk.release_all(self.snapshot, grants)
        self.settle(grants)

    def release(self, grants: Sequence[snapshots.Grant]) -> None:
        """Free pod allocations that are about to be replaced, without passing the capacity on to non-gang pods."""
        bulk.release_all(self.snapshot, grants)

    def settle(self, freed: Collection[snapshots.Grant]) -> None:
        """Pass freed capacity to the non-gang pods that overcommit its nodes, and mark freed tainted GPUs as failed."""
        nodes = self.nodes_of(freed) if self.foreign.short or self.health.tainted_gpus else ()
        for node in nodes:
            self.foreign.settle(self.snapshot, node)
            self._fail_tainted(node)

    def hold_again(self, grants: Sequence[snapshots.Grant]) -> None:
        """Restore pod allocations that were just freed, taking them back from non-gang pods and device taints if necessary."""
        nodes = self.nodes_of(grants)
        for node, gpu in sorted(self.health.tainted_gpus & self.health.failed_gpus):
            if node in nodes:
                self.set_gpu_failed(node, gpu, False)
        for node in nodes:
            self.foreign.leave(self.snapshot, node)
        replacements.hold_all(self.snapshot, grants)
        for node in nodes:
            self.foreign.enter(self.snapshot, node)
            self._fail_tainted(node)

    def hold_first(self, grants: Sequence[snapshots.Grant], nodes: Sequence[str]) -> str:
        """Allocate all `grants` or none, taking precedence over non-gang pods on `nodes`; return the conflict, or ""."""
        for node in nodes:
            self.foreign.leave(self.snapshot, node)
        taken = replacements.hold_all(self.snapshot, grants)
        for node in nodes:
            self.foreign.enter(self.snapshot, node)
        return taken

    def on_free_gpus(self, grants: Sequence[snapshots.Grant]) -> tuple[snapshots.Grant, ...]:
        """Remap the grants of running pods on device-plugin nodes to GPU indexes that no other gang has."""
        nodes = self.snapshot.topology.nodes
        return plugin_gpus.all_on_free(self.snapshot, grants, lambda row: self.foreign.gpus_on(nodes[row].name))

    def occupy(self, event: events.Occupied) -> bool:
        """Add or update the usage of pods, claims or device taints outside Muster's gangs; return whether it freed capacity."""
        free, places = False, [(event.holder, event.node), *event.also_there]
        if event.waits is None and not (event.device_taints or event.profile or event.member_of):
            places = self.foreign.put_running(self.snapshot, places, event.use, event.yields)
        priority = event.plugin_priority
        on_plugin = None if priority is None else foreign_pods.Preemptible(priority, event.has_budget)
        for holder, node in places:
            free |= self.foreign.put(self.snapshot, holder, node, event.use, event.device_taints, event.waits)
            self.foreign.rank(holder, event.yields)
            free |= self.foreign.rank_on_plugin(holder, on_plugin)
            self.foreign.narrow(holder, event.profile)
            self.foreign.join(holder, event.member_of)
        return free

    def vacate(self, holders: Iterable[str]) -> bool:
        """Remove the usage of pods, claims or device taints outside Muster's gangs; return whether that freed capacity."""
        return sum(self.foreign.drop(self.snapshot, holder) for holder in holders) > 0

    # Nodes and devices.

    def set_down(self, node: str, why: node_health.Outage) -> None:
        """Take a node out of service."""
        self.health.set_down(node, why, True)
        self.snapshot.set_up(self.snapshot.topology.row[node], False)

    def set_up(self, node: str, why: node_health.Outage) -> bool:
        """End one outage of a node; return whether that has put the node back in service."""
        if not self.health.is_down(node, why):
            return False
        self.health.set_down(node, why, False)
        if node in self.health.down:
            return False
        self.snapshot.set_up(self.snapshot.topology.row[node], True)
        return True

    def begin_topology_change(self, fleet: topologies.Topology, source: NDArray[np.intp], changed: Set[str]) -> None:
        """Switch to a new cluster topology, with nothing allocated on the `changed` nodes.

        `source` has each node's index in the old topology, or -1 if the node is new or has changed.
        """
        self.health.carry_over(self.snapshot.topology, fleet, changed)
        self.snapshot = bulk.carry_over(self.snapshot, fleet, source)
        self.health.take_down(self.snapshot, nodes=False)

    def finish_topology_change(self, changed: Set[str]) -> None:
        """Apply outages and the usage of non-gang pods to the `changed` nodes, once the gangs have their devices again."""
        self.health.take_down(self.snapshot)
        self.foreign.move(self.snapshot, changed)

    def set_gpu_failed(self, node: str, gpu: int, failed: bool) -> None:
        """Mark a GPU that no gang holds as failed or repaired, and recount the usage of the node's non-gang pods."""
        self.health.set_failed(node, gpu, failed)
        self.foreign.leave(self.snapshot, node)
        self.snapshot.set_gpu_failed(self.snapshot.topology.row[node], gpu, failed)
        self.foreign.enter(self.snapshot, node)

    def taint(self, node: str, gpu: int) -> None:
        """Arrange for a GPU to be marked as failed as soon as no gang uses it."""
        self.health.taint(node, gpu)
        self._fail_tainted(node)

    def _fail_tainted(self, node: str) -> None:
        """Mark the tainted GPUs of a node that are free as failed."""
        for name, gpu in sorted(self.health.tainted_in_use()):
            if name == node:
                self.foreign.leave(self.snapshot, node)
                free = self.snapshot.is_free(self.snapshot.topology.row[node], gpu)
                self.foreign.enter(self.snapshot, node)
                if free:
                    self.set_gpu_failed(node, gpu, True)

    def nodes_of(self, grants: Collection[snapshots.Grant]) -> list[str]:
        """Return the names of the nodes of some grants, sorted."""
        return sorted({self.snapshot.topology.nodes[grant.node].name for grant in grants})


def tolerated_by_all(gang: gangs.Gang) -> tuple[node_constraints.Toleration, ...]:
    """Return the device tolerations that all pods of a gang have in common."""
    several = [pod.device_tolerations for role in gang.roles for pod in (role.request, *role.request.alternatives)]
    if len(several) > 1:
        return node_constraints.tolerated_by_each(several)
    return several[0]
