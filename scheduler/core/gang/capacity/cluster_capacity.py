"""The cluster's free capacity, kept consistent with foreign pods and with the health of nodes."""

from collections.abc import Collection, Iterable, Sequence, Set
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from scheduler.core.gang import events
from scheduler.core.gang.capacity import foreign_pods, node_health
from scheduler.core.gang.constraints import replacements
from scheduler.core.gang.parts import gang_allocations
from scheduler.core.model import gangs, node_constraints
from scheduler.core.snapshot import bulk, plugin_gpus, snapshots, topologies


@dataclass(slots=True, eq=False)
class ClusterCapacity:
    """Tracks the cluster's free capacity. It allocates and frees pods' resources without knowing their gangs.

    `ignored` has the non-gang pods that count as gone. It is empty except in a `TrialState`.
    """

    snapshot: snapshots.Snapshot
    foreign: foreign_pods.ForeignPods = field(default_factory=foreign_pods.ForeignPods)
    health: node_health.NodeHealth = field(default_factory=node_health.NodeHealth)
    ignored: frozenset[str] = frozenset()

    def copy(self) -> ClusterCapacity:
        return ClusterCapacity(self.snapshot.copy(), self.foreign.copy(), self.health.copy(), self.ignored)

    # The capacity that a gang may use.

    def free_capacity_for(self, gang: gangs.Gang, freed_grants: Sequence[snapshots.Grant] = ()) -> snapshots.Snapshot:
        """Return a snapshot of the capacity that this gang may use now, counting `freed_grants` as free.

        It includes capacity set aside for lower-priority nominated pods, and tainted devices and cordoned nodes that
        all the gang's pods tolerate.
        """
        return self._with_tolerated_cordoned_nodes(
            gang, self._snapshot_without_pods(self._ignorable_pods_and_taints(gang), freed_grants)
        )

    def free_capacity_after_terminations(
        self, gang: gangs.Gang, freed_grants: Sequence[snapshots.Grant] = (), staying_pods: Set[str] = frozenset()
    ) -> snapshots.Snapshot:
        """Return the capacity that a gang may use once the terminating non-gang pods, except `staying_pods`, are gone.

        The `freed_grants` count as free too.
        """
        return self.free_capacity_without_pods(gang, self.foreign.terminating - staying_pods, freed_grants)

    def free_capacity_without_pods(
        self, gang: gangs.Gang, removed_pods: Set[str], freed_grants: Sequence[snapshots.Grant]
    ) -> snapshots.Snapshot:
        """Return the capacity that a gang could use without the non-gang `removed_pods` and the `freed_grants`."""
        return self._with_tolerated_cordoned_nodes(
            gang, self._snapshot_without_pods(removed_pods | self._ignorable_pods_and_taints(gang), freed_grants)
        )

    def usable_capacity_cache_key(self, gang: gangs.Gang) -> object:
        """Return a key that is equal for gangs that may use the same capacity, by tolerations and priority."""
        return frozenset(self._ignorable_pods_and_taints(gang)), tuple(self.health.cordoned_nodes_tolerated_by(gang))

    def empty_cluster_with_outages(self, gang: gangs.Gang) -> snapshots.Snapshot | None:
        """Return a snapshot of the empty cluster without the nodes and GPUs that are down or tainted for the gang.

        Returns None if nothing is down or tainted.
        """
        fleet, tainted = (
            self.snapshot.topology,
            set(self.foreign.gpus_with_untolerated_taints(common_device_tolerations(gang))),
        )
        if not (self.health.down or self.health.failed_gpus or tainted):
            return None
        idle = snapshots.empty(fleet)
        for node, gpu in sorted(tainted - self.health.failed_gpus):
            if node in fleet.row and gpu < fleet.gpus[fleet.row[node]]:
                idle.set_gpu_failed(fleet.row[node], gpu, True)
        self.health.apply_outages_to_snapshot(idle)
        return self._with_tolerated_cordoned_nodes(gang, idle)

    def _snapshot_without_pods(
        self, removed_pods: Collection[str], freed_grants: Sequence[snapshots.Grant]
    ) -> snapshots.Snapshot:
        """Return the free capacity without the non-gang pods or taints in `removed_pods`, and the `freed_grants`.

        Tainted GPUs that this frees count as failed.
        """
        free = self.foreign.snapshot_without_holders(self.snapshot, removed_pods, freed_grants)
        for node, gpu in self.health.tainted_gpus_in_use() if freed_grants else ():
            if free.is_gpu_free(free.topology.row[node], gpu):
                free.set_gpu_failed(free.topology.row[node], gpu, True)
        return free

    def _ignorable_pods_and_taints(self, gang: gangs.Gang) -> set[str]:
        """Return the non-gang pods and device taints that do not block the gang, because it outranks or tolerates them."""
        yielding = self.foreign.ignorable_taints_and_nominated_pods(
            common_device_tolerations(gang), gang.kube_preemption_priority_threshold
        )
        return yielding | self.foreign.ignorable_tainted_mig_partitions(gang) | self.ignored

    def _with_tolerated_cordoned_nodes(self, gang: gangs.Gang, free: snapshots.Snapshot) -> snapshots.Snapshot:
        """Return `free` with the cordoned nodes enabled that all the gang's pods tolerate.

        The live snapshot is copied first.
        """
        nodes = self.health.cordoned_nodes_tolerated_by(gang)
        if nodes and free is self.snapshot:
            free = free.copy()
        for node in nodes:
            free.set_schedulable(free.topology.row[node], True)
        return free

    def preemptible_deviceless_pods(
        self, gang: gangs.Gang, placed_gangs: gang_allocations.PlacedGangs, everywhere: bool = False
    ) -> frozenset[str]:
        """Return the pods without devices that kube-scheduler would preempt for a gang.

        Only nodes with enough free GPUs are considered, unless `everywhere` is set because gangs are evicted too.
        """
        if not (gang.preempts and self.foreign.lowest_preemptible_priority < gang.kube_preemption_priority_threshold):
            return frozenset()
        need = 0 if everywhere or gang.companions else min(role.request.total_gpu_milli for role in gang.roles)
        rows = np.flatnonzero(self.snapshot.up & (self.snapshot.gpu_free.sum(axis=1) >= need))
        pods = self.foreign.preemptible_pods_on(
            (self.snapshot.topology.nodes[row].name for row in rows), gang.kube_scheduler_priority
        )
        # Pods of a gang are only evicted with that gang, since kube-scheduler might preempt a different one.
        return frozenset(pod for pod in pods if self.foreign.members.get(pod, "") not in placed_gangs)

    # Allocations of gangs and foreign pods.

    def allocate_grants(self, gang: gangs.Gang, grants: Sequence[snapshots.Grant]) -> None:
        """Allocate a gang's resources, displacing tolerated device taints and terminating or lower-priority non-gang pods."""
        preempts = (
            self.foreign.lowest_preemptible_priority < gang.kube_preemption_priority_threshold or self.foreign.members
        )
        contested = (
            self.foreign.nominated
            or self.foreign.terminating
            or (preempts and not bulk.can_take_all(self.snapshot, grants))
        )
        contested = (
            contested or self.foreign.lowest_priority_with_plugin_devices < gang.kube_preemption_priority_threshold
        )
        tolerates = self.foreign.profiles or common_device_tolerations(gang)
        nodes = (
            self.node_names_of(grants)
            if contested or tolerates or plugin_gpus.uses_taken_device_plugin_gpus(self.snapshot, grants)
            else ()
        )
        for node in nodes:
            self.foreign.temporarily_uncharge_node(self.snapshot, node)
        down = (
            [node for node in {grant.node for grant in grants} if not self.snapshot.up[node]]
            if self.health.entrances
            else []
        )
        for row in down:
            self.snapshot.set_schedulable(row, True)
        bulk.take_all(self.snapshot, grants)
        for row in down:
            self.snapshot.set_schedulable(row, False)
        for node in nodes:
            self.foreign.charge_usage_on_node(self.snapshot, node)

    def release_grants(self, grants: Sequence[snapshots.Grant]) -> None:
        """Free pod allocations. Non-gang pods that overcommit those nodes get the capacity first."""
        bulk.release_all(self.snapshot, grants)
        self.pass_freed_capacity_to_foreign_pods(grants)

    def release_grants_without_reassigning(self, grants: Sequence[snapshots.Grant]) -> None:
        """Free pod allocations that are about to be replaced, without passing the capacity on to non-gang pods."""
        bulk.release_all(self.snapshot, grants)

    def pass_freed_capacity_to_foreign_pods(self, freed: Collection[snapshots.Grant]) -> None:
        """Pass freed capacity to the non-gang pods that overcommit its nodes, and mark freed tainted GPUs as failed."""
        nodes = self.node_names_of(freed) if self.foreign.overcommitted_nodes or self.health.tainted_gpus else ()
        for node in nodes:
            self.foreign.recount_usage_if_overcommitted(self.snapshot, node)
            self._mark_free_tainted_gpus_failed(node)

    def reallocate_freed_grants(self, grants: Sequence[snapshots.Grant]) -> None:
        """Restore pod allocations that were just freed, taking them back from non-gang pods and device taints if necessary."""
        nodes = self.node_names_of(grants)
        for node, gpu in sorted(self.health.tainted_gpus & self.health.failed_gpus):
            if node in nodes:
                self.set_gpu_failed(node, gpu, False)
        for node in nodes:
            self.foreign.temporarily_uncharge_node(self.snapshot, node)
        replacements.allocate_all_or_describe_conflict(self.snapshot, grants)
        for node in nodes:
            self.foreign.charge_usage_on_node(self.snapshot, node)
            self._mark_free_tainted_gpus_failed(node)

    def allocate_or_describe_conflict(self, grants: Sequence[snapshots.Grant], nodes: Sequence[str]) -> str:
        """Allocate all `grants` or none, taking precedence over non-gang pods on `nodes`; return the conflict, or ""."""
        for node in nodes:
            self.foreign.temporarily_uncharge_node(self.snapshot, node)
        taken = replacements.allocate_all_or_describe_conflict(self.snapshot, grants)
        for node in nodes:
            self.foreign.charge_usage_on_node(self.snapshot, node)
        return taken

    def remap_grants_to_free_gpus(self, grants: Sequence[snapshots.Grant]) -> tuple[snapshots.Grant, ...]:
        """Remap the grants of running pods on device-plugin nodes to GPU indexes that no other gang has."""
        nodes = self.snapshot.topology.nodes
        return plugin_gpus.renumber_all_device_plugin_gpus(
            self.snapshot, grants, lambda row: self.foreign.occupied_gpu_mask(nodes[row].name)
        )

    def record_foreign_usage(self, event: events.Occupied) -> bool:
        """Add or update the usage of pods, claims or device taints outside Muster's gangs; return whether it freed capacity."""
        free, places = False, [(event.holder, event.node), *event.also_there]
        if event.waits is None and not (event.device_taints or event.profile or event.member_of):
            places = self.foreign.bulk_add_pods_and_get_rest(self.snapshot, places, event.use, event.yields)
        priority = event.plugin_priority
        on_plugin = None if priority is None else foreign_pods.PreemptionRank(priority, event.has_budget)
        for holder, node in places:
            free |= self.foreign.add_or_update_holder(
                self.snapshot, holder, node, event.use, event.device_taints, event.waits
            )
            self.foreign.set_preemptible_priority(holder, event.yields)
            free |= self.foreign.set_device_plugin_pod_priority(holder, on_plugin)
            self.foreign.set_tainted_mig_profile(holder, event.profile)
            self.foreign.set_owning_gang(holder, event.member_of)
        return free

    def remove_foreign_usage(self, holders: Iterable[str]) -> bool:
        """Remove the usage of pods, claims or device taints outside Muster's gangs; return whether that freed capacity."""
        return sum(self.foreign.remove_holder(self.snapshot, holder) for holder in holders) > 0

    # Nodes and devices.

    def take_node_out_of_service(self, node: str, outage: node_health.Outage) -> None:
        """Take a node out of service."""
        self.health.set_node_outage(node, outage, True)
        self.snapshot.set_schedulable(self.snapshot.topology.row[node], False)

    def end_node_outage(self, node: str, outage: node_health.Outage) -> bool:
        """End one outage of a node; return whether that has put the node back in service."""
        if not self.health.is_down(node, outage):
            return False
        self.health.set_node_outage(node, outage, False)
        if node in self.health.down:
            return False
        self.snapshot.set_schedulable(self.snapshot.topology.row[node], True)
        return True

    def begin_topology_change(
        self, fleet: topologies.Topology, old_node_indexes: NDArray[np.intp], changed_nodes: Set[str]
    ) -> None:
        """Switch to a new cluster topology, with nothing allocated on `changed_nodes`.

        `old_node_indexes` has each node's index in the old topology, or -1 if the node is new or has changed.
        """
        self.health.translate_to_new_topology(self.snapshot.topology, fleet, changed_nodes)
        self.snapshot = bulk.copy_occupancy_to_new_topology(self.snapshot, fleet, old_node_indexes)
        self.health.apply_outages_to_snapshot(self.snapshot, nodes=False)

    def finish_topology_change(self, changed_nodes: Set[str]) -> None:
        """Apply outages and the usage of non-gang pods to `changed_nodes`, once the gangs have their devices again."""
        self.health.apply_outages_to_snapshot(self.snapshot)
        self.foreign.charge_usage_after_topology_change(self.snapshot, changed_nodes)

    def set_gpu_failed(self, node: str, gpu: int, failed: bool) -> None:
        """Mark a GPU that no gang holds as failed or repaired, and recount the usage of the node's non-gang pods."""
        self.health.set_gpu_failed(node, gpu, failed)
        self.foreign.temporarily_uncharge_node(self.snapshot, node)
        self.snapshot.set_gpu_failed(self.snapshot.topology.row[node], gpu, failed)
        self.foreign.charge_usage_on_node(self.snapshot, node)

    def fail_gpu_once_free(self, node: str, gpu: int) -> None:
        """Arrange for a GPU to be marked as failed as soon as no gang uses it."""
        self.health.taint_gpu(node, gpu)
        self._mark_free_tainted_gpus_failed(node)

    def _mark_free_tainted_gpus_failed(self, node: str) -> None:
        """Mark the tainted GPUs of a node that are free as failed."""
        for name, gpu in sorted(self.health.tainted_gpus_in_use()):
            if name == node:
                self.foreign.temporarily_uncharge_node(self.snapshot, node)
                free = self.snapshot.is_gpu_free(self.snapshot.topology.row[node], gpu)
                self.foreign.charge_usage_on_node(self.snapshot, node)
                if free:
                    self.set_gpu_failed(node, gpu, True)

    def node_names_of(self, grants: Collection[snapshots.Grant]) -> list[str]:
        """Return the names of the nodes of some grants, sorted."""
        return sorted({self.snapshot.topology.nodes[grant.node].name for grant in grants})


def common_device_tolerations(gang: gangs.Gang) -> tuple[node_constraints.Toleration, ...]:
    """Return the device tolerations that all pods of a gang have in common."""
    several = [pod.device_tolerations for role in gang.roles for pod in (role.request, *role.request.alternatives)]
    if len(several) > 1:
        return node_constraints.intersect_tolerations(several)
    return several[0]
