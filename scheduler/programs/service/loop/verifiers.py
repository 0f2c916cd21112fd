"""Detects doubly allocated devices, and devices of Muster's driver that other allocators could take.

Like `double_allocation`, it reads only allocated claims, so that it can't repeat a mistake in the plans. The claims and
pods in a conflict get a warning, their gangs are reconciled, and the device is excluded from placement until it ends.
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace

import structlog

from scheduler.controller.messages import event_messages
from scheduler.controller.writer import kubernetes_events
from scheduler.core.gang import events
from scheduler.core.model import devices
from scheduler.core.model.claims import DRIVER, Partition, possible_mig_partitions
from scheduler.core.snapshot import snapshots
from scheduler.inputs.cluster import caches, double_allocation, foreign_usage
from scheduler.inputs.objects import claims, pods

type RecordEvent = Callable[[kubernetes_events.Subject, kubernetes_events.Reason, str], None]

NODES_NAMED = 8
"""The maximum number of nodes that get an Event about a missing ownership taint. The log has the total count."""

log = structlog.get_logger()


def silent(subject: kubernetes_events.Subject, reason: kubernetes_events.Reason, text: str) -> None:
    """Discard an Event. Standby replicas use this as their recorder."""


@dataclass(slots=True, eq=False)
class Verifier:
    """Reports doubly allocated devices, and devices that lack the taint which keeps kube-scheduler from allocating them.

    Parameters
    ----------
    record : callable
        Records an Event.
    owned : bool
        Whether all of Muster's devices are expected to have the ownership taint.

    Attributes
    ----------
    conflicts : int
        The number of distinct conflicts since startup.
    unowned : dict of node to devices
        Devices of Muster's driver without the taint.
    """

    cache: caches.ClusterCache
    record: RecordEvent = silent
    owned: bool = True
    conflicts: int = 0
    unowned: dict[str, tuple[str, ...]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.standing.clear()  # A standby has found them without reporting them.

    @property
    def standing(self) -> dict[str, tuple[double_allocation.Conflict, ...]]:
        """The current double allocations, by pool."""
        return self.cache.claim_index.double_allocations

    def devices(self, foreign: foreign_usage.ForeignUsage) -> Iterator[events.Event]:
        """Check the changed pools for double allocations, and yield the events that exclude or readmit those devices."""
        pools = self.cache.pending.take_pools()
        if not pools:
            return
        changed = [pool for pool in sorted(pools) if self._pool(pool)]
        if not changed:
            return
        twice = (conflict for pool in sorted(self.standing) for conflict in self.standing[pool])
        yield from foreign.conflicts(_closed(twice, self.cache))

    def taints(self) -> None:
        """If published devices have changed, report the devices of Muster's driver that lack the ownership taint.

        That taint keeps kube-scheduler from allocating them.
        """
        if not self.owned or not self.cache.pending.take_device_change():
            return
        # Another driver's devices lack the taint unless an administrator has asked for it.
        live = self.cache.live
        missing = sorted(live.unowned().items())
        before, self.unowned = self.unowned, {node: own for node, own in missing if live.publishes(node, DRIVER)}
        fresh = [node for node in self.unowned if node not in before]
        if fresh:
            log.warning(
                "devices without the ownership taint",
                nodes=len(self.unowned),
                first=fresh[0],
                remedy=event_messages.REMEDY,
            )
        for node in fresh[:NODES_NAMED] if not before else ():
            text = event_messages.unowned(self.unowned[node])
            self.record(
                kubernetes_events.Subject("v1", "Node", "", node, node), kubernetes_events.Reason.DEVICE_NOT_OWNED, text
            )

    def recount(self, nodes: Iterable[str] | None = None) -> None:
        """Make the next check for double allocations cover `nodes` (all by default), whose devices may have changed."""
        self.cache.pending.add_pools(
            self.cache.claim_index.on_pool if nodes is None else self.cache.claim_index.on_pool.keys() & nodes
        )

    def _pool(self, pool: str) -> bool:
        """Compare the claims of one pool with each other, report new conflicts, and return whether anything changed."""
        before = self.standing.pop(pool, ())
        pool_claims = self.cache.claim_index.on_pool.get(pool, {})
        current = tuple(
            double_allocation.conflicts((_within(conflict, pool) for conflict in pool_claims.values()), self.cache.live)
        )
        if current:
            self.standing[pool] = current
        for conflict in current:
            if conflict not in before:
                self._report(conflict, pool_claims.values())
        for conflict in before:
            if conflict not in current:
                log.info("a device is no longer allocated twice", device=conflict.device, claims=conflict.claims)
        return current != before

    def _report(self, conflict: double_allocation.Conflict, pool_claims: Iterable[claims.Claim]) -> None:
        self.conflicts += 1
        log.error("a device is allocated twice", device=conflict.device, claims=conflict.claims, why=conflict.why)
        for claim in pool_claims:
            if claim.key in conflict.claims:
                text = event_messages.given_twice(conflict, claim.namespace)
                self.record(kubernetes_events.Subject.claim(claim), kubernetes_events.Reason.DEVICE_CONFLICT, text)
                for pod in self._users(claim):
                    self.record(kubernetes_events.Subject.pod(pod), kubernetes_events.Reason.DEVICE_CONFLICT, text)
                    if pod.ungated and (gang := self.cache.gang_of(pod)) is not None:
                        self.cache.gangs.mark(gang.key)

    def _users(self, claim: claims.Claim) -> Iterator[pods.Pod]:
        """Yield the pods of a claim: its owner, or those that it is reserved for."""
        for key in self.cache.gangs.users(claim):
            pod = self.cache.pod(key)
            if pod is not None and not pod.is_finished_or_abandoned:
                yield pod


def _within(claim: claims.Claim, pool: str) -> claims.Claim:
    """Return a claim with the devices of one pool only."""
    return replace(claim, rows=tuple(row for row in claim.rows or () if row.pool == pool))


def _closed(
    conflicts: Iterable[double_allocation.Conflict], cache: caches.ClusterCache
) -> dict[tuple[str, str], snapshots.Grant]:
    """Return, by node and device name, a placeholder allocation that blocks the rest of each doubly allocated device.

    Accelerators need none. They are only counted, so a doubly allocated one already counts twice.
    """
    closed = {}
    for conflict in conflicts:
        node, _, name = conflict.device.partition("/")[2].rpartition("/")
        machine = cache.live.machine(node)
        own = machine.devices().get(name) if machine else None
        match own:
            case devices.Gpu(mig_enabled=True, index=index):
                slices = 0
                for part in possible_mig_partitions(own):
                    slices |= part.slice_mask
                closed[node, name] = snapshots.Grant(0, 1 << index, partitions=((index, slices),), pods=0)
            case devices.Gpu(index=index):
                closed[node, name] = snapshots.Grant(0, 1 << index, milli=devices.WHOLE_GPU_MILLI, pods=0)
            case Partition(gpu=gpu):
                closed[node, name] = snapshots.Grant(
                    0, 1 << gpu.index, partitions=((gpu.index, own.slice_mask),), pods=0
                )
            case devices.Nic(index=index):
                closed[node, name] = snapshots.Grant(0, nic_mask=1 << index, pods=0)
    return closed
