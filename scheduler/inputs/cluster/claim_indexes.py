"""Indexes ResourceClaims by the devices that they request and hold."""

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from scheduler.core.model import node_constraints
from scheduler.core.model.resource_slices import vendors
from scheduler.inputs.claims import claim_drivers, selector_costs
from scheduler.inputs.cluster import double_allocation, fleet, informer_store, pending_changes
from scheduler.inputs.objects import claims, pods


@dataclass(slots=True, eq=False)
class ClaimIndex:
    """The cache's indexes of claims.

    Attributes
    ----------
    on_pool : dict of node to claims
        Allocated claims, by the pools of their devices.
    standalone : dict of key to Claim
        Allocated claims that no pod owns, or that are reserved for a consumer other than a pod.
    foreign_claims : dict of key to Claim
        Claims that have node-local devices of third-party drivers.
    device_kinds : Counter of tuple of DeviceKind
        The kinds of devices that each claim or claim template requests. Its selectors share one budget.
    double_allocations : dict of pool to conflicts
        What the control loop's `Verifier` has last found.
    """

    live: fleet.Fleet
    pending: pending_changes.PendingChanges
    on_pool: dict[str, dict[informer_store.Key, claims.Claim]] = field(default_factory=dict)
    standalone: dict[informer_store.Key, claims.Claim] = field(default_factory=dict)
    foreign_claims: dict[informer_store.Key, claims.Claim] = field(default_factory=dict)
    device_kinds: Counter[tuple[claim_drivers.DeviceKind, ...]] = field(default_factory=Counter)
    double_allocations: dict[str, tuple[double_allocation.Conflict, ...]] = field(default_factory=dict)

    def change(self, change: informer_store.Change) -> None:
        """Update the indexes of allocated claims, and track the node labels that the allocation's node selector uses."""
        key, before, after = change.key, change.before, change.after
        if (
            after is not None
            and after.reach
            and self.live.look_for(node_constraints.NodeConstraints(terms=after.reach))
        ):
            self.pending.mark_fleet()
        if before is not None and before.rows:
            self._unindex_devices(key, before, after)
        if after is not None and after.rows:
            self._index_devices(key, after)
        for claim, step in ((after, 1), (before, -1)):
            if claim is not None and claim.rows and self.live.count_use(claim.rows, step):
                self.pending.mark_fleet()

        self.standalone.pop(key, None)
        self.pending.settle(key)
        if self.foreign_claims.pop(key, None) is not None:
            self.pending.mark_foreign()
        if after is None:
            return
        has_other_consumer = any("/" in user for user in after.reserved)
        if after.rows and (has_other_consumer or after.owner.kind != "Pod"):
            self.standalone[key] = after
            self.pending.unsettle((key,))
        if after.node and not all(map(self.live.options.plans, after.rows)):
            self.foreign_claims[key] = after
            self.pending.mark_foreign()

    def count_requests(self, before: claims.Spec | None, after: claims.Spec | None) -> None:
        """Update the counts in `device_kinds` after the spec of a claim or claim template changed."""
        for spec, step in ((after, 1), (before, -1)) if before != after else ():
            if kinds := tuple(map(claim_drivers.kind_of, selector_costs.request_options([spec] if spec else ()))):
                if kinds not in self.device_kinds:
                    self.pending.mark_foreign()
                self.device_kinds[kinds] += step
                if self.device_kinds[kinds] <= 0:
                    del self.device_kinds[kinds]

    def unsettle(self, namespace: str, named: Iterable[str]) -> None:
        """Queue shared claims for a check of which pod their devices are charged to, because their pods or plan changed."""
        self.pending.unsettle(key for name in named if (key := (namespace, name)) in self.standalone)

    def devices_in_use(self, node: str) -> Iterator[tuple[str, str]]:
        """Yield (claim UID, device name) for each allocated device of a supported GPU or NIC driver on a node."""
        drivers = (*self.live.options.drivers, *vendors.NICS)
        for claim in self.on_pool.get(node, {}).values():
            own = (row for row in claim.rows or () if row.pool == node and row.driver in drivers)
            yield from ((claim.uid, row.device) for row in own)

    def has_double_allocation(self, pod: pods.Pod) -> bool:
        """Return whether a claim of another pod has a device that a claim of this pod has too."""
        own = {f"{pod.namespace}/{ref.claim}" for ref in pod.claims}
        conflicts = (conflict for of_pool in self.double_allocations.values() for conflict in of_pool)
        return any(not own.isdisjoint(each.claims) and not own.issuperset(each.claims) for each in conflicts)

    def is_silent(self, node: str) -> bool:
        """Return whether a node has allocated devices but has published none since this scheduler started."""
        machine = self.live.machine(node)
        if machine is None or machine.driver:
            return False
        rows = (row for claim in self.on_pool[node].values() for row in claim.rows or () if row.pool == node)
        return any(self.live.options.plans(row) and not self.live.publishes(node, row.driver) for row in rows)

    def _unindex_devices(self, key: informer_store.Key, before: claims.Claim, after: claims.Claim | None) -> None:
        """Remove a claim from the index of its previous pools, and forget its renamed GPUs if the allocation changed."""
        self.pending.add_pools([row.pool for row in before.rows or ()])
        for row in before.rows or ():
            self.on_pool.get(row.pool, {}).pop(key, None)
            if not self.on_pool.get(row.pool):
                self.on_pool.pop(row.pool, None)
            if row.pool in self.live.renamed:
                self.pending.mark_fleet()
            if after is None or after.rows != before.rows:
                self.live.renamed.get(row.pool, {}).pop((before.uid, row.device), None)

    def _index_devices(self, key: informer_store.Key, claim: claims.Claim) -> None:
        """Index an allocated claim by its pools, and record any of its GPUs that were renamed since the allocation."""
        self.pending.add_pools([row.pool for row in claim.rows or ()])
        for row in claim.rows or ():
            self.on_pool.setdefault(row.pool, {})[key] = claim
        for row, uuid in claim.planned_gpus():
            self.live.note_gpu(claim.uid, row, uuid)
            if row.pool in self.live.renamed:
                self.pending.mark_fleet()
