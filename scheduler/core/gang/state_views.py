"""The read-only view of the decision machine's state."""

from typing import Protocol

from scheduler.core.gang import queue_config
from scheduler.core.gang.capacity import cluster_capacity, foreign_pods
from scheduler.core.gang.constraints import pool_replicas
from scheduler.core.gang.parts import (
    disruption_limits,
    drain_debts,
    eviction_notices,
    gang_allocations,
    node_faults,
    node_supplies,
    placed_gang_tables,
    queues,
    reserved_capacity,
    run_times,
    scheduling_histories,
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
    def decision_count(self) -> int: ...

    @property
    def queue(self) -> queues.Queue: ...

    @property
    def placed_gangs(self) -> gang_allocations.PlacedGangs: ...

    @property
    def gang_history(self) -> scheduling_histories.SchedulingHistories: ...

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
    def reservation_debts(self) -> drain_debts.DrainDebts: ...

    @property
    def faults(self) -> node_faults.NodeFaults: ...

    @property
    def node_supply(self) -> node_supplies.NodeSupply: ...

    @property
    def notices(self) -> eviction_notices.Notices: ...

    @property
    def run_time_history(self) -> run_times.RunTimes: ...

    @property
    def past_replicas(self) -> pool_replicas.PastReplicas: ...

    @property
    def placed_gang_table_cache(self) -> placed_gang_tables.TableCache: ...

    @property
    def placement_search_inputs(self) -> searches.PlacementSearch: ...

    def is_tracking_gang(self, name: str) -> bool: ...

    def tenant_and_ancestors(self, tenant: str) -> tuple[str, ...]: ...

    def permanent_rejection(self, gang: gangs.Gang) -> reasons.Rejection | None: ...

    def with_current_quota_charge(self, gang: gangs.Gang) -> gangs.Gang: ...

    def usable_nodes_in_empty_cluster(self, gang: gangs.Gang) -> drain_debts.UsableCapacity: ...

    def is_large_enough_to_go_first(self, gang: gangs.Gang) -> bool: ...

    def starvation_deadline_and_run_time(self, gang: gangs.Gang, now: float) -> tuple[float, int]: ...

    def deadline_delay_percent(self, gang: gangs.Gang) -> int: ...

    def build_eviction_context(
        self, now: float, waiting_gang: gangs.Gang | None = None
    ) -> eviction_contexts.EvictionContext: ...
