"""The state of the decision machine, and the operations on a gang that change several parts of it at once.

Every operation keeps free capacity, placed gangs, quota ledger and queue consistent, and emits the matching effects.
"""

import math
from dataclasses import KW_ONLY, dataclass, field, fields, replace
from functools import partial
from typing import Self

import numpy as np

from scheduler.core.gang import effects, events, queue_config
from scheduler.core.gang.capacity import cluster_capacity, foreign_pods
from scheduler.core.gang.constraints import followed_gangs, pool_replicas, replacements, separate_roles
from scheduler.core.gang.parts import (
    deadlines,
    disruption_limits,
    drain_debts,
    eviction_notices,
    gang_endings,
    gang_memory,
    handovers,
    holding_tables,
    holdings,
    node_faults,
    node_supplies,
    outboxes,
    queues,
    refusal_changes,
    reserved_capacity,
    run_limits,
    run_times,
    shared_budgets,
    sweeps,
)
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.preemption import eviction_contexts
from scheduler.core.gang.queries import (
    earlier_charges,
    evictable_backfill,
    exclusions,
    gang_times,
    longer_jobs,
    resumable_gangs,
    share_claims,
    usable_gpus,
    wait_reasons,
)
from scheduler.core.gang.tenants import accounts, blocked_gpus, cluster_models, quotas, tenant_trees
from scheduler.core.model import gangs, reasons
from scheduler.core.placement import (
    alternatives,
    bandwidths,
    engine,
    paces,
    scoring_policies,
    scorings,
    searches,
)
from scheduler.core.placement.feasibility import node_capacity, role_pools
from scheduler.core.snapshot import snapshots

KNOWN = 1000
"""The maximum number of entries in the caches of `best_possible_pace` and `usable_capacity_for`."""


@dataclass(slots=True, eq=False, repr=False)
class MachineState:
    """The settings and state from which gangs are scheduled: free capacity, queue, allocations, quotas and reservations.

    Each mutable part has a `copy` method, and none refers to another.

    Attributes
    ----------
    scoring : Scoring
        The scoring policy, compiled for the cluster's topology.
    tiers : Tiers
        Network oversubscription, used to predict bandwidth.
    calendar : Calendar
        The advance reservations, which only `calendars` replaces. Those that have nodes are also in `reservations`.
    run_time_history : RunTimes
        The run times of finished gangs.
    recoveries : dict of gang name to RecoveryChanged
        The gangs that are recovering from lost nodes, until another such event ends that.
    backlog : list of str or None
        The gangs that were queued since `events.BacklogBegan`, and that have not been served yet.
    decision_count : int
        The number of allocation decisions so far.
    now : float
        The time of the latest event.
    placed_gang_table_cache : TableCache
        A cache of the placed gangs, for estimating end times.
    """

    scoring: scorings.Scoring
    config: queue_config.QueueConfig = queue_config.QueueConfig()
    tiers: bandwidths.Tiers = bandwidths.DEFAULT
    queue: queues.Queue = field(default_factory=queues.Queue)
    held: holdings.Holdings = field(default_factory=holdings.Holdings)
    _: KW_ONLY
    capacity: cluster_capacity.ClusterCapacity = field(init=False)
    ledger: quotas.Ledger = field(init=False)
    records: gang_memory.GangMemory = field(default_factory=gang_memory.GangMemory)
    reservations: reserved_capacity.Reservations = field(default_factory=reserved_capacity.Reservations)
    calendar: reserved_capacity.Calendar = field(default_factory=reserved_capacity.Calendar)
    disruptions: disruption_limits.DisruptionLimits = field(default_factory=disruption_limits.DisruptionLimits)
    drains: drain_debts.DrainDebts = field(default_factory=drain_debts.DrainDebts)
    endings: gang_endings.GangEndings = field(default_factory=gang_endings.GangEndings)
    faults: node_faults.NodeFaults = field(default_factory=node_faults.NodeFaults)
    supply: node_supplies.NodeSupply = node_supplies.NodeSupply()
    notices: eviction_notices.Notices = field(default_factory=eviction_notices.Notices)
    runs: run_times.RunTimes = field(default_factory=run_times.RunTimes)
    past_replicas: pool_replicas.PastReplicas = field(default_factory=pool_replicas.PastReplicas)
    recoveries: dict[str, events.RecoveryChanged] = field(default_factory=dict)
    handover: handovers.Handover | None = None
    backlog: list[str] | None = None
    outbox: outboxes.Outbox = field(default_factory=outboxes.Outbox)
    read_holdings: holding_tables.Memory = field(default_factory=holding_tables.Memory)
    decisions: int = 0
    now: float = 0.0
    best_pace_cache: dict[object, paces.Pace] = field(default_factory=dict)
    _usable: dict[object, drain_debts.Usable] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.capacity = cluster_capacity.ClusterCapacity(snapshots.empty(self.scoring.topology))
        self.ledger = quotas.Ledger({})
        if self.config.quotas or self.config.tenants:
            self.count_tenants()

    def copy(self, now: float = 0.0) -> Self:
        """Return an independent copy of the scheduling state, with its own caches, that can be used in another thread.

        `now` advances the copy's clock for forecasts, since the latest event may be long ago.
        """
        other = type(self)(self.scoring.fresh())
        for part in fields(self):
            value = getattr(self, part.name)
            if part.name != "scoring":
                setattr(other, part.name, value.copy() if hasattr(value, "copy") else value)
        other.now = max(self.now, now)
        other.backlog = None  # Nobody would submit the rest of it to the copy.
        return other

    @property
    def snapshot(self) -> snapshots.Snapshot:
        """The free capacity. Only `capacity` changes it."""
        return self.capacity.snapshot

    @snapshot.setter
    def snapshot(self, free: snapshots.Snapshot) -> None:
        self.capacity = replace(self.capacity, snapshot=free)

    @property
    def foreign(self) -> foreign_pods.ForeignPods:
        """The pods and device taints that take capacity outside the gangs' allocations."""
        return self.capacity.foreign

    @foreign.setter
    def foreign(self, pods: foreign_pods.ForeignPods) -> None:
        self.capacity = replace(self.capacity, foreign=pods)

    @property
    def search(self) -> searches.Search:
        """The inputs of a placement search: the current free capacity, the scoring policy and the network bandwidths."""
        return searches.Search(self.capacity.snapshot, self.scoring, self.tiers, thorough=True)

    def knows(self, name: str) -> bool:
        """Return whether the named gang is queued, in back-off, or placed."""
        return name in self.held or name in self.queue.waiting or name in self.records.back_offs

    def lacks_pods(self, name: str) -> bool:
        """Return whether a running gang is below its minimum size and waits for capacity for its missing pods."""
        reserved = self.reservations.of(Purpose.MISSING_PODS).get(name)
        return reserved is not None and not reserved.absent

    def lineage(self, tenant: str) -> tuple[str, ...]:
        """Return a tenant and its ancestors, nearest first."""
        if not self.config.tenants:
            return (tenant,)
        return tuple(name for name in self.ledger.tree[tenant].path if name != tenant_trees.FILE)

    def permanent_rejection(self, gang: gangs.Gang) -> reasons.Rejection | None:
        """Return a permanent rejection if the gang provably cannot fit even in an empty cluster, otherwise None."""
        refused = engine.permanent_rejection(gang, self.scoring)
        if refused and not (refused.resource == "GPUs" and alternatives.exist(gang)):
            return refused
        # For a request with alternatives, the engine only reports the shortage of the first.
        fleet = self.scoring.topology
        refused = (
            role_pools.permanent_rejection(fleet, gang) or refused or followed_gangs.permanent_rejection(gang, fleet)
        )
        return refused or separate_roles.permanent_rejection(self.search, gang)

    def best_pace(self, gang: gangs.Gang) -> paces.Pace:
        """Return how fast a gang would run on its best possible placement. This caches `paces.best`."""
        asks = gang.roles, gang.constraint, gang.min_member, gang.within, self.scoring.for_gang(gang)
        if asks not in self.best_pace_cache:
            if len(self.best_pace_cache) >= KNOWN:
                self.best_pace_cache.clear()
            self.best_pace_cache[asks] = paces.best(gang, self.scoring, self.tiers)
        return self.best_pace_cache[asks]

    def charged(self, gang: gangs.Gang, started_at: float | None = None) -> gangs.Gang:
        """Return a gang with its current quota charge, including the GPUs that its CPU and memory requests block.

        Call this before asking the ledger about a gang that the machine does not track. `started_at` is when a running
        gang first started, if the machine does not know that yet.
        """
        config, gang = self.config, followed_gangs.with_survivors(gang, (each.gang for each in self.held))
        if not config.charge_blocked_gpus:
            return gang
        if not (config.quotas or config.tenants):
            return blocked_gpus.charged(gang, None)
        return blocked_gpus.charged(gang, self.scoring.topology, earlier_charges.of(self, gang.name, started_at))

    def usable(self, gang: gangs.Gang) -> drain_debts.Usable:
        """Return the nodes on which a gang's pods could run in an empty cluster, and their number of GPUs."""
        pods = tuple(role.request for role in list(filter(quotas.role_milli, gang.roles)) or gang.roles)
        if pods not in self._usable:
            if len(self._usable) >= KNOWN:
                self._usable.clear()
            fleet, idle = self.scoring.topology, node_capacity.empty_fleet(self.scoring.topology)
            fits = np.any([node_capacity.pods_at_most(idle, pod, self.scoring.demand) for pod in pods], axis=0)
            self._usable[pods] = drain_debts.Usable(fits, int(fleet.gpus[fits].sum()))
        return self._usable[pods]

    def is_large(self, gang: gangs.Gang) -> bool:
        """Return whether a gang is tried first, because it needs at least half of the GPUs that it can use."""
        if not self.config.rules.by_deadline or gang.keeps_order:
            return False
        return 2 * quotas.requested_milli(quotas.minimum(gang)) >= self.usable(gang).gpus * quotas.WHOLE > 0

    def eviction_context(self, now: float, waits: gangs.Gang | None = None) -> eviction_contexts.EvictionContext:
        """Build the input for a preemption or defragmentation search on behalf of `waiting_gang`."""
        before = now - self.config.move_after_s
        quota_blocked = waits if waits is not None and not self.ledger.allows(waits) else None
        is_starving = waits is not None and waits.name in self.reservations.of(Purpose.STARVING)
        return eviction_contexts.EvictionContext(
            self.held,
            self.ledger,
            before,
            self.records.broken_budgets,
            now=now,
            shared=shared_budgets.SharedBudgets(self.disruptions.allowed, self.records.covers),
            quota_blocked=quota_blocked,
            hidden=self.records.hidden,
            is_oversubscribed=partial(usable_gpus.are_oversubscribed, self),
            paused=self.disruptions.paused,
            overran=self.disruptions.overran,
            claimed_share=self.records.claimed_share,
            out_of_reach=partial(exclusions.out_of_reach, self),
            notices=self.notices.given,
            node_gpus=self.scoring.topology.gpus.item,
            has_waited=share_claims.has_waited(self, waits, now),
            was_evicted=waits is not None and self.records.of(waits.name).evictions > 0,
            backfillers=evictable_backfill.backfillers(self, waits.name) if waits and is_starving else frozenset(),
            is_longer=partial(longer_jobs.LongerJobs(self).yields_to, waits) if waits else lambda _: False,
        )

    def why(self, name: str) -> reasons.Rejection | None:
        """Return why the named gang is waiting, or None if it is not queued."""
        entry = self.queue.waiting.get(name)
        if entry is None:
            return None
        return wait_reasons.detailed(self, entry, wait_reasons.basic(self, entry, asks=True))

    # Changes of settings.

    def assign(self, assignment: scoring_policies.Assignment) -> None:
        """Switch to other scoring policies and drop cached placement results, without running a scheduling pass."""
        in_tree = self.config.tenants if assignment.tenants else ()
        self.scoring = self.scoring.assigned(assignment, {each.name: self.lineage(each.name) for each in in_tree})
        self.queue.forget()
        self.best_pace_cache.clear()

    def set_topology(self, compiled: scorings.Scoring) -> None:
        """Switch scoring and tenants to a new topology. The caller carries the allocations over."""
        if self.scoring.learned:
            compiled = compiled.with_mix(self.scoring.target)
        self.scoring = compiled.assigned(self.scoring.assignment, self.scoring.ancestors)
        self.queue.forget()
        self.best_pace_cache.clear()
        self._usable.clear()
        for entry in self.queue.waiting.values():
            self.queue.move(entry, entry.at_front, self.is_large(entry.gang))
        if self.config.tenants:  # The tree is rebuilt only if GPU counts or weights have changed.
            models, use = cluster_models.of(self.scoring.topology), self.ledger.use
            had = use.tree.models
            if (models.gpus, models.cards, models.weights) == (had.gpus, had.cards, had.weights):
                use.tree = replace(use.tree, models=models)
            else:
                self.count_tenants()

    def count_tenants(self) -> None:
        """Rebuild the tenant tree and the quota ledger from the configuration, the cluster and the running gangs."""
        config, before = self.config, self.ledger
        models = cluster_models.of(self.scoring.topology) if config.tenants else None
        tree = tenant_trees.resolve(config.quotas, config.tenants, models, self.supply.bounded_models)
        shares = replace(before.shares, recent_s=config.fair_share_after_s)
        self.ledger = quotas.Ledger(tree.quotas(), use=accounts.Accounts(tree), shares=shares, reclaims=config.preempt)
        self.reservations.reset(Purpose.NOMINAL)  # They refer to the former tree.
        # Reuse the recorded GPU models, because node indexes are stale during a topology change.
        for holding in self.held:
            self._book(holding, before.on_models.get(holding.gang.name))
        for hidden in self.records.hidden.values():
            self.book_hidden(hidden.gang, before.on_models.get(hidden.gang.name))
        shares.update_all(self.ledger.use, self.now)
        self.queue.forget_prospects()
        self.queue.regroup(bool(self.ledger.quotas))

    # Adding gangs to the queue and removing them.

    def admit(self, gang: gangs.Gang, number: int, now: float) -> None:
        """Queue a gang, or emit `Reject` at once if it can never fit in the cluster or in its quota."""
        gang = self.charged(gang)  # The nodes may have changed during a back-off.
        refused = self.ledger.refusal(gang)
        never = refused if refused and refused.permanent else None
        if never is None or never.reason is not reasons.Reason.QUOTA:
            never = self.permanent_rejection(gang) or never
        if never is None:
            self.enqueue(gang, number, now)
        else:
            self.records.set_estimate(gang.name, None)
            self.records.set_deadline_percent(gang.name, None)
            self.outbox.emit(effects.Reject(gang, never, self.outbox.because))

    def enqueue(self, gang: gangs.Gang, number: int, now: float) -> None:
        """Add a gang to the queue. If it does not start, its wait reason is emitted at the end of the current event."""
        if self.config.earlier_charge:  # A gang that has lost its devices has lost its former charge too.
            gang = self.charged(gang)
        percent = self.deadline_percent(gang)
        if self.config.rules.by_deadline:
            self.records.set_deadline_percent(gang.name, percent)
        (due, lasts_s), is_recovering = self.deadline(gang, now), gang.name in self.recoveries
        due = queues.RECOVERING if is_recovering else due
        entry = self.queue.add(gang, number, now, due, lasts_s, self.is_large(gang))
        entry.declined_at = now if now < self.now else math.inf
        submitted, own_s = self.records.submitted(gang.name, now), self._estimate_s(gang)
        starves_at = deadlines.starves_at(submitted, gang, own_s, self.config, percent)
        entry.deadline = submitted if is_recovering else starves_at
        if self.config.rules.by_deadline or resumable_gangs.is_resumable(self, gang):
            self.records.set_submitted(gang.name, submitted)
        if self.config.rules.by_deadline:
            self.queue.set_priority_deadline(entry, deadlines.priority_deadline(submitted, gang, self.config, own_s))
            self.queue.move(entry, self.drains.has_begun(number), entry.is_large)
        if self.foreign.waiting or self.reservations.may_favour(entry.key):
            entry.shape.blocked = False  # Identical gangs may have been rejected only because of their queue position.
        self.outbox.add_queued(gang.name)

    def deadline(self, gang: gangs.Gang, now: float) -> tuple[float, int]:
        """Return the time after which a gang may no longer be overtaken, and its rounded expected run time.

        Both are 0 unless the queue mode is ``quick``, in which short gangs go first.
        """
        if not self.config.rules.by_deadline:
            return 0.0, 0
        own_s, submitted = self._estimate_s(gang), self.records.submitted(gang.name, now)
        lasts_s = gang_times.backfill_s(self, gang, own_s)
        return deadlines.deadline(submitted, gang, own_s, self.config, self.deadline_percent(gang)), lasts_s

    def deadline_percent(self, gang: gangs.Gang) -> int:
        """Return the delay until a gang's starvation deadline, in percent of the usual delay.

        It depends on how many jobs of one template were waiting when the gang was first submitted; see `sweeps`.
        """
        if not self.config.rules.by_deadline:
            return sweeps.USUAL_PERCENT
        if (recorded := self.records.of(gang.name).deadline_percent) is not None:
            return recorded
        has_quotas = bool(self.ledger.quotas)
        nominal = self.ledger.tree[gang.tenant].limit().nominal if has_quotas else 0
        cluster = self.usable(gang).gpus * quotas.WHOLE
        return self.queue.sweeps.deadline_percent(gang, min(nominal or cluster, cluster), has_quotas)

    def _estimate_s(self, gang: gangs.Gang) -> float:
        """Return the gang's own run time estimate, which determines its starvation deadline, or 0 if it has none."""
        lasts_s = self.records.of(gang.name).lasts_s
        return self.runs.own_s(gang) if lasts_s is None else lasts_s

    def drop(self, entry: queues.Waiting, never: reasons.Rejection) -> None:
        """Remove a waiting gang from the queue and emit `Reject`."""
        self.records.set_submitted(entry.gang.name, None)
        self.records.set_estimate(entry.gang.name, None)
        self.records.set_deadline_percent(entry.gang.name, None)
        self.queue.remove(entry.gang.name)
        self.reservations.remove(Purpose.ABSENT, entry.gang.name)
        self.outbox.emit(effects.Reject(entry.gang, wait_reasons.confined(entry.gang, never), self.outbox.because))

    def report_refusal(self, entry: queues.Waiting, refused: reasons.Rejection) -> None:
        """Emit a `Wait` effect for a gang, if the reason has changed significantly since the last one."""
        if refusal_changes.is_news(entry.reported_reason, entry.furthest, refused.reason):
            entry.reported_reason = refused.reason
            entry.furthest = max(entry.furthest, refusal_changes.STAGE.get(refused.reason, -1))
            self.outbox.emit(effects.Wait(entry.gang, wait_reasons.detailed(self, entry, refused), self.outbox.because))

    def report_why(self, name: str) -> None:
        """Emit the wait reason of a newly queued gang, unless it was already reported or the gang has started."""
        entry = self.queue.waiting.get(name)
        if entry is not None:
            self.report_refusal(entry, wait_reasons.basic(self, entry))

    # Allocating and freeing devices.

    def count_decision(self) -> None:
        """Count one allocation decision. The new `decision_count` is the sequence number of that decision."""
        self.decisions += 1

    def keep(self, holding: holdings.Holding, confirmed: bool) -> None:
        """Register a gang whose devices are already allocated, charge its quota and start its timers.

        An unconfirmed allocation expires after `config.reservation_s`.
        """
        if not confirmed and self.config.reservation_s:
            holding = replace(holding, expires=holding.since + self.config.reservation_s)
        if holding.expires == math.inf:
            self.drains.end(holding.number, holding.gang.tenant)
        if (first_start := self.records.of(holding.gang.name).first_start) != holding.first_start:
            holding = replace(holding, first_start=first_start)
        if (gang := self.charged(holding.gang, holding.covered_from)) is not holding.gang:
            holding = replace(holding, gang=gang)
        self._book(holding)
        if holding.gang.notice_s:
            self.notices.check(holding.gang.name)
        self.held.add(self.under_settings(holding))

    def under_settings(self, holding: holdings.Holding) -> holdings.Holding:
        """Return a placed gang with its time limits and its `resumable` flag updated from the current settings."""
        if holding.resumable != resumable_gangs.is_resumable(self, holding.gang):
            holding = replace(holding, resumable=not holding.resumable)
        return run_limits.timed(holding, gang_times.limits(self, holding.gang), self.now)

    def _book(self, holding: holdings.Holding, held: cluster_models.Held | None = None) -> None:
        """Charge a placed gang to its tenant's quota. `use_by_model` defaults to the GPU models of its grants."""
        if self.ledger.tree.has_tenant_objects:
            held = cluster_models.held(self.scoring.topology, holding.placement.grants) if held is None else held
            self.ledger.record_devices(holding.counted(), held, holding.placement.grants)
        self.ledger.book(holding.counted(), +1, self.now, self.ledger.on_models.get(holding.gang.name, ()))

    def book_hidden(self, gang: gangs.Gang, held: cluster_models.Held | None = None) -> None:
        """Charge quota for a running gang whose devices cannot be tracked, by GPU model as far as that is known."""
        if self.ledger.tree.has_tenant_objects:
            grants = tuple(self.foreign.taken_by(self.records.hidden_holders(gang.name)))
            held = cluster_models.held(self.scoring.topology, grants) if held is None else held
            self.ledger.record_devices(gang, held, grants)
        self.ledger.book(gang, +1, self.now, self.ledger.on_models.get(gang.name, ()))

    def forget_hidden(self, name: str) -> bool:
        """Stop charging quota for a running gang whose devices could not be tracked; return whether there was one."""
        gang = self.records.hidden_gang(name)
        if gang is not None:
            self.records.set_hidden(name, None)
            self.ledger.release(gang, self.now)
        return gang is not None

    def release(self, name: str) -> holdings.Holding:
        """Free a gang's devices and quota, and return its former allocation."""
        holding = self.forget_holding(name)
        self.notices.forget(name)
        self.past_replicas.add(holding, self.scoring.topology, self.now)
        self.capacity.give_back(holding.placement.grants)
        return holding

    def forget_holding(self, name: str) -> holdings.Holding:
        """Unregister a running gang with its quota usage and reservations, but leave its devices marked as in use."""
        holding = self.held.remove(name)
        self.reservations.remove(Purpose.MISSING_PODS, name)
        self.reservations.remove(Purpose.FOLLOWERS, name)
        self.ledger.release(holding.counted(), self.now)
        return holding

    def evict(
        self,
        holding: holdings.Holding,
        why: effects.Eviction,
        now: float,
        spared: str = "",
        detail: str = "",
        by: effects.Claimant | None = None,
    ) -> None:
        """Free a gang's devices, requeue it at its former position, and emit `Evict`."""
        lost_gpu_s = self.eviction_context(now).lost_gpu_s(holding.gang.name) if why in effects.CHOSEN else 0
        self.release(holding.gang.name)
        self._queue_again(holding, now)
        if why is effects.Eviction.MOVED:
            self.records.set_first_start(holding.gang.name, holding.covered_from)
        evicted = effects.Evict(holding.gang, holding.placement, why, self.outbox.because, detail=detail, by=by)
        self.outbox.emit(replace(evicted, lost_gpu_s=lost_gpu_s, spared=spared) if lost_gpu_s else evicted)

    def preempt(
        self,
        holding: holdings.Holding,
        keeps: tuple[int, ...],
        why: effects.Eviction,
        now: float,
        spared: str = "",
        by: effects.Claimant | None = None,
    ) -> None:
        """Preempt a running gang: evict it or, if `kept_ranks` is not empty, shrink it to those ranks.

        If the gang is past its idle or soft time limit, that becomes the reported reason and is recorded for its
        workload.
        """
        if holding.past_idle_limit and not holding.ending:
            why = effects.Eviction.IDLE
            self.disruptions.set_paused(run_limits.workload(holding.gang), by.gang if by else "")
        elif holding.past_soft_or_idle_limit and not holding.ending:
            why = effects.Eviction.SOFT_LIMIT
            self.disruptions.add_overrun(holding.gang)
        if keeps:
            self.keep_only(holding, keeps, why, by)
            return
        self.evict(holding, why, now, spared, by=by)

    def keep_only(
        self,
        holding: holdings.Holding,
        keeps: tuple[int, ...],
        why: effects.Eviction,
        by: effects.Claimant | None = None,
    ) -> None:
        """Shrink a running gang to `kept_ranks`, free the devices of its other pods, and emit the decision."""
        gang, before, kept = gangs.shrunk(holding.gang, keeps), holding.placement, set(keeps)
        grants = tuple(before.grants[rank] for rank in keeps)
        rest = replacements.located(self.snapshot.topology, gang, grants, self.scoring, self.tiers)
        rest = replace(rest, choices=before.choices and tuple(before.choices[rank] for rank in keeps))
        self.forget_holding(gang.name)
        self.capacity.give_back([grant for rank, grant in enumerate(before.grants) if rank not in kept])
        self.count_decision()
        self.keep(replace(holding, gang=gang, placement=rest), confirmed=True)
        self.outbox.emit(effects.Refill(gang, rest, (), self.decisions, self.outbox.because, keeps, why, by))

    def requeue(
        self, holding: holdings.Holding, why: effects.Eviction, now: float, lost_gpu_s: int = 0, spared: str = ""
    ) -> None:
        """Requeue a gang whose devices are already freed at its former position, and emit `Evict`."""
        self.notices.forget(holding.gang.name)
        self._queue_again(holding, now)
        self.outbox.emit(effects.Evict(holding.gang, holding.placement, why, self.outbox.because, lost_gpu_s, spared))

    def _queue_again(self, holding: holdings.Holding, now: float) -> None:
        """Add an eviction to a gang's history, and put the gang back in the queue at its former position."""
        self.records.set_first_start(holding.gang.name, math.inf)
        self.records.count_eviction(holding.gang.name)
        if holding.resumable:
            self.records.add_run(holding.gang.name, holding.ran_s(now))
        self.enqueue(holding.gang, holding.number, now)
        self.queue.waiting[holding.gang.name].absent = self.config.awaits_pods

    def check_invariants(self) -> None:
        """Raise `InvariantError` if free capacity, quota usage or the queue is inconsistent with the gangs' allocations."""
        fresh = snapshots.empty(self.scoring.topology)
        for holding in self.held:
            if not holding.gang.minimum <= len(holding.placement.grants) <= holding.gang.size:
                raise snapshots.InvariantError(f"gang {holding.gang.name} holds part of itself")
            for grant in holding.placement.grants:
                fresh.hold(grant)
        self.capacity.health.take_down(fresh)
        for grant in self.foreign.grants():
            fresh.hold(grant)
        snapshots.compare(self.snapshot, fresh)
        used: dict[str, int] = {}
        hidden = (each.gang for each in self.records.hidden.values())
        for counted in (*(holding.counted() for holding in self.held), *hidden):
            used[counted.tenant] = used.get(counted.tenant, 0) + self.ledger.need(self.charged(counted))
        if used != {tenant: milli for tenant, milli in self.ledger.used.items() if milli or tenant in used}:
            raise snapshots.InvariantError(f"the ledger says {self.ledger.used}, the gangs hold {used}")
        if not self.queue.waiting.keys().isdisjoint(holding.gang.name for holding in self.held):
            raise snapshots.InvariantError("a gang waits and holds devices at the same time")
        reserved = [node for each in self.reservations.starving for node in each.nodes]
        if len(set(reserved)) < len(reserved):
            raise snapshots.InvariantError("a node is reserved for two starving gangs")
