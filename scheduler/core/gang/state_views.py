"""The read-only view of the decision machine's state."""

from typing import Protocol

from scheduler.core.gang import queue_config
from scheduler.core.gang.capacity import cluster_capacity, foreign_pods
from scheduler.core.gang.constraints import pool_replicas
from scheduler.core.gang.parts import (
    disruption_limits,
    drain_debts,
    eviction_notices,
    gang_memory,
    holding_tables,
    holdings,
    node_faults,
    node_supplies,
    queues,
    reserved_capacity,
    run_times,
)
from scheduler.core.gang.preemption import eviction_contexts
from scheduler.core.gang.tenants import quotas
from scheduler.core.model import gangs, reasons
from scheduler.core.placement import bandwidths, scorings, searches
from scheduler.core.snapshot import snapshots


class StateView(Protocol):
    """A read-only view of the scheduling state: free capacity, queue, placed gangs, quotas and reservations.

    `MachineState` implements it, and documents each member.
    """

    @property
    def scoring(self) -> scorings.Scoring: ...

    @property
    def config(self) -> queue_config.QueueConfig: ...

    @property
    def tiers(self) -> bandwidths.Tiers: ...

    @property
    def now(self) -> float: ...

    @property
    def decisions(self) -> int: ...

    @property
    def queue(self) -> queues.Queue: ...

    @property
    def held(self) -> holdings.Holdings: ...

    @property
    def records(self) -> gang_memory.GangMemory: ...

    @property
    def capacity(self) -> cluster_capacity.ClusterCapacity: ...

    @property
    def snapshot(self) -> snapshots.Snapshot: ...

    @property
    def foreign(self) -> foreign_pods.ForeignPods: ...

    @property
    def ledger(self) -> quotas.Ledger: ...

    @property
    def reservations(self) -> reserved_capacity.Reservations: ...

    @property
    def calendar(self) -> reserved_capacity.Calendar: ...

    @property
    def disruptions(self) -> disruption_limits.DisruptionLimits: ...

    @property
    def drains(self) -> drain_debts.DrainDebts: ...

    @property
    def faults(self) -> node_faults.NodeFaults: ...

    @property
    def supply(self) -> node_supplies.NodeSupply: ...

    @property
    def notices(self) -> eviction_notices.Notices: ...

    @property
    def runs(self) -> run_times.RunTimes: ...

    @property
    def past_replicas(self) -> pool_replicas.PastReplicas: ...

    @property
    def read_holdings(self) -> holding_tables.Memory: ...

    @property
    def search(self) -> searches.Search: ...

    def knows(self, name: str) -> bool: ...

    def lineage(self, tenant: str) -> tuple[str, ...]: ...

    def permanent_rejection(self, gang: gangs.Gang) -> reasons.Rejection | None: ...

    def charged(self, gang: gangs.Gang) -> gangs.Gang: ...

    def usable(self, gang: gangs.Gang) -> drain_debts.Usable: ...

    def is_large(self, gang: gangs.Gang) -> bool: ...

    def deadline(self, gang: gangs.Gang, now: float) -> tuple[float, int]: ...

    def deadline_percent(self, gang: gangs.Gang) -> int: ...

    def eviction_context(self, now: float, waits: gangs.Gang | None = None) -> eviction_contexts.EvictionContext: ...
