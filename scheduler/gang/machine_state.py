"""The decision machine's state, and the operations that allocate and free the devices of gangs.

Every operation keeps snapshot, holdings, quota ledger and queue consistent, and emits the matching effects.
"""

import math
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field, fields, replace
from typing import Self

import numpy as np

from scheduler.gang import (
    capacity_search,
    deadlines,
    effects,
    foreign_pods,
    holding_tables,
    holdings,
    queue_config,
    queues,
    quotas,
    refusal_changes,
    replacements,
    run_limits,
    run_times,
    shared_budgets,
)
from scheduler.gang.constraints import (
    blocking_gangs,
    excluded_domains,
    plain_gpus,
    pool_replicas,
    separate_roles,
    soft_constraints,
    spread_placement,
    spread_replacements,
)
from scheduler.gang.reservations import followed_gangs, reserved_capacity, short_gangs
from scheduler.gang.reservations.reserved_capacity import Purpose, Reservation
from scheduler.gang.tenants import accounts, cluster_models, tenant_trees
from scheduler.model import causes, gangs, node_constraints, reasons, time_limits
from scheduler.model.causes import Cause
from scheduler.placement import alternatives, bandwidths, engine, placements, scorings, searches
from scheduler.placement.feasibility import node_capacity, role_pools
from scheduler.placement.packing import separate_shares
from scheduler.snapshot import bulk, node_masks, plugin_gpus, snapshots

KNOWN = 1000
"""The maximum number of entries in the cache of `best_bandwidth`."""

AFTER_OWNERS_S = 1e12
"""Added to the deadline of a gang that must borrow quota, so that it sorts last within its priority."""


@dataclass(slots=True, eq=False)
class MachineState:
    """The decision machine's state: free capacity, allocations, quota usage, reservations and the queue.

    Attributes
    ----------
    scoring : Scoring
        The scoring policy, compiled for the cluster's topology.
    tiers : Tiers
        Network oversubscription, used to predict bandwidth.
    snapshot : Snapshot
        The free capacity. Callers may read it, but only the machine changes it.
    decisions : int
        The number of allocation decisions so far.
    budgets : dict of str to int
        By gang, the number of disruption budgets that its eviction would violate. Zeros are omitted.
    common_budgets : SharedBudgets
        The disruption budgets that cover several gangs.
    runs : RunTimes
        The run times of finished gangs.
    now : float
        The time of the latest event.
    submitted : dict of str to float
        The submission time of each tracked gang, in mode ``quick`` only.
    entrances : dict of str to tuple of Taint
        Cordoned nodes that still accept pods which tolerate these taints by key.
    preemptor : str
        The gang for which the foreign pods in `assumed_gone` count as preempted; see `assume_preemption`.
    hidden : dict of str to Gang
        Running gangs whose devices are not published at the moment. They count for quota but have no allocation.
    hidden_as : dict of str to (tuple of str, float)
        For each hidden gang, the foreign holders that represent it, and its start time.
    read_holdings : Memory
        A cache of `held` for forecasts. No decision depends on it.
    lasts_s : dict of str to float
        The run time estimates that came with `events.GangSubmitted` and fix starvation deadlines.
    calendar : Calendar
        The advance reservations. Those that have nodes are also in `reservations`.
    overran : dict of str to None
        The latest workloads that were preempted past their soft time limit and have not finished since.
    """

    scoring: scorings.Scoring
    config: queue_config.QueueConfig = queue_config.QueueConfig()
    tiers: bandwidths.Tiers = bandwidths.DEFAULT
    snapshot: snapshots.Snapshot = field(init=False)
    queue: queues.Queue = field(default_factory=queues.Queue)
    held: holdings.Holdings = field(default_factory=holdings.Holdings)
    foreign: foreign_pods.ForeignPods = field(default_factory=foreign_pods.ForeignPods)
    ledger: quotas.Ledger = field(init=False)
    decisions: int = 0
    _submissions: int = 0
    _down: dict[str, set[str]] = field(default_factory=dict)
    _failed_gpus: set[tuple[str, int]] = field(default_factory=set)
    _resting: dict[str, tuple[float, gangs.Gang, int]] = field(default_factory=dict)
    _failures: dict[str, int] = field(default_factory=dict)
    _out: list[effects.Effect] = field(default_factory=list)
    _queued: list[str] = field(default_factory=list)
    _because: str = ""
    _search_at: float = math.inf
    reservations: reserved_capacity.Reservations = field(default_factory=reserved_capacity.Reservations)
    budgets: dict[str, int] = field(default_factory=dict)
    runs: run_times.RunTimes = field(default_factory=run_times.RunTimes)
    now: float = 0.0
    submitted: dict[str, float] = field(default_factory=dict)
    past_replicas: pool_replicas.PastReplicas = field(default_factory=pool_replicas.PastReplicas)
    entrances: dict[str, tuple[node_constraints.Taint, ...]] = field(default_factory=dict)
    _tainted: set[tuple[str, int]] = field(default_factory=set)
    _best: dict[object, int] = field(default_factory=dict)
    common_budgets: shared_budgets.SharedBudgets = field(default_factory=shared_budgets.SharedBudgets)
    preemptor: str = ""
    assumed_gone: set[str] = field(default_factory=set)
    hidden: dict[str, gangs.Gang] = field(default_factory=dict)
    read_holdings: holding_tables.Memory = field(default_factory=holding_tables.Memory)
    lasts_s: dict[str, float] = field(default_factory=dict)
    hidden_as: dict[str, tuple[tuple[str, ...], float]] = field(default_factory=dict)
    calendar: reserved_capacity.Calendar = field(default_factory=reserved_capacity.Calendar)
    overran: dict[str, None] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.snapshot = snapshots.empty(self.scoring.topology)
        self.ledger = quotas.Ledger({})
        if self.config.quotas or self.config.tenants:
            self.count_tenants()

    def count_tenants(self) -> None:
        """Rebuild the tenant tree and the quota ledger from the configuration, the cluster and the running gangs."""
        config, before = self.config, self.ledger
        models = cluster_models.of(self.scoring.topology) if config.tenants else None
        tree = tenant_trees.resolve(config.quotas, config.tenants, models)
        self.ledger = quotas.Ledger(tree.quotas(), use=accounts.Accounts(tree), shares=before.shares)
        # Reuse the recorded GPU models, because node indexes are stale during a topology change.
        for holding in self.held:
            self._book(holding, before.on_models.get(holding.gang.name))
        for gang in self.hidden.values():
            self.ledger.book(gang, +1, self.now)
        before.shares.update_all(self.ledger.use, self.now)
        self.queue.regroup(bool(self.ledger.quotas))

    def follow_cluster(self) -> None:
        """Update the tenant tree after a topology change, rebuilding it only if GPU counts or weights have changed."""
        models, use = cluster_models.of(self.scoring.topology), self.ledger.use
        if (models.gpus, models.weights) == (use.tree.models.gpus, use.tree.models.weights):
            use.tree = replace(use.tree, models=models)
        else:
            self.count_tenants()

    def _book(self, holding: holdings.Holding, held: cluster_models.Held | None = None) -> None:
        if self.ledger.tree.fair:
            held = cluster_models.held(self.scoring.topology, holding.placement.grants) if held is None else held
            self.ledger.on_models[holding.gang.name] = held
        self.ledger.book(holding.counted(), +1, self.now, self.ledger.on_models.get(holding.gang.name, ()))

    def copy(self, now: float = 0.0) -> Self:
        """Return an independent copy of the machine, with its own caches, that can be used in another thread.

        `now` advances the copy's clock for forecasts, since the latest event may be long ago.
        """
        other = type(self)(self.scoring.fresh())
        for part in fields(self):
            value = getattr(self, part.name)
            if part.name != "scoring":
                setattr(other, part.name, value.copy() if hasattr(value, "copy") else value)
        other.now = max(self.now, now)
        return other

    @property
    def search(self) -> searches.Search:
        """The engine's search context for the current snapshot."""
        return searches.Search(self.snapshot, self.scoring, self.tiers, thorough=True)

    def asked(
        self, gang: gangs.Gang, key: queues.Key | None = None, lasts_s: int | None = None, gone: Collection[str] = ()
    ) -> gangs.Gang:
        """Prepare a gang for the engine by excluding the nodes that anti-affinity, spread or reservations deny it now.

        A waiting gang is also cut down to as many pods as its tenant's quota allows.

        Parameters
        ----------
        key : tuple, optional
            The queue position of a waiting gang. For a running gang, nodes reserved for waiting gangs are excluded only
            when it grows beyond its minimum.
        lasts_s : int, optional
            `Shape.lasts_s`. By default it is looked up in the queue.
        gone : collection of str
            Gangs to treat as evicted, so that they exclude nothing.
        """
        fleet, held = self.scoring.topology, self.held
        staying = [holding for holding in held if holding.gang.name not in gone] if gone else held
        closed = {
            *excluded_domains.of_others(gang, staying, fleet.tree),
            *excluded_domains.overfull(gang, staying, fleet),
        }
        gang = blocking_gangs.opened(gang, gone) if gone else gang
        if key is None:  # For a waiting gang, the search enforces these rules itself.
            gang = excluded_domains.exclude_by_role(gang, staying, fleet)
            reserved = [*self._against_growth(gang), *self.calendar_against(gang)]
            if self.ledger.tree.by_model and gang.name in held:
                gang = self.ledger.restricted_running(gang, held[gang.name].counted())
        else:
            reserved = self.nodes_against(gang, key, lasts_s)
            gang = self.ledger.startable(gang, own=bool(gone) or self._owners_wait(gang))
        for each in reserved:
            closed |= each.nodes
        return gangs.closed_to(gang, closed)

    def fill(
        self,
        available: snapshots.Snapshot,
        asked: gangs.Gang,
        kept: replacements.Kept,
        chosen: Mapping[int, int] = replacements.NO_CHOICES,
        gone: Collection[str] = (),
    ) -> placements.Placement | reasons.Rejection:
        """Place a gang's pods that are not in `kept`, under spread rules that also count other gangs' pods.

        The gangs named in `gone` are not counted. See `replacements.fill`.
        """
        others = (holding for holding in self.held if holding.gang.name not in gone)
        if not kept:
            return separate_roles.place(self.search.on(available), asked, others)
        first = replacements.fill(available, asked, kept, self.scoring, self.tiers, chosen)
        if isinstance(first, reasons.Rejection) or not asked.balances:
            return first
        return spread_replacements.rebalance(self.search.on(available), asked, kept, first, list(others))

    def standing(self, gang: gangs.Gang, key: queues.Key) -> queues.Key:
        """Return a gang's effective queue key: `key`, moved to the end of its priority if the gang must borrow quota."""
        if not self.ledger.quotas or self.ledger.entitled(gang):
            return key
        priority, deadline, number = key
        return priority, deadline + AFTER_OWNERS_S, number

    def in_turn(self, entries: Iterable[queues.Waiting]) -> Iterator[queues.Waiting]:
        """Reorder queue entries so that, within each priority, gangs that must borrow quota come last, by fair share."""
        borrowers: list[queues.Waiting] = []
        for entry in entries:
            if borrowers and borrowers[0].key[0] < entry.key[0]:
                yield from self._by_share(borrowers)
                borrowers = []
            if self.standing(entry.gang, entry.key) > entry.key:
                borrowers.append(entry)
            else:
                yield entry
        yield from self._by_share(borrowers)

    def _by_share(self, borrowers: Sequence[queues.Waiting]) -> Iterator[queues.Waiting]:
        """Order borrowing gangs of one priority by their tenants' fair shares. Without Tenant objects, keep the order."""
        if not self.ledger.tree.fair:
            return iter(borrowers)
        by_tenant: dict[str, list[queues.Waiting]] = {}
        for entry in borrowers:
            by_tenant.setdefault(entry.gang.tenant, []).append(entry)
        lines = {tenant: (own[0].key, iter(own)) for tenant, own in by_tenant.items()}
        return self.ledger.shares.in_turn(self.ledger.use, lines, self.now)

    def _beside_starving(self, gang: gangs.Gang, key: queues.Key) -> queues.Key:
        """Return a gang's effective queue key for comparison with the starving gang's reservation.

        If both borrow, fair share decides which is ahead. Otherwise the tenant with the oldest gangs would reserve
        every node that becomes free.
        """
        standing, starving = self.standing(gang, key), self.reservations.starving
        if starving is None or standing == key or not self.ledger.tree.fair:
            return standing
        if self.ledger.goes_before(gang, starving.owner, self.now):
            return key[0], AFTER_OWNERS_S / 2, key[2]
        return (key[0], math.inf, key[2]) if self.ledger.goes_before(starving.owner, gang, self.now) else standing

    def _owners_wait(self, gang: gangs.Gang) -> bool:
        """Return whether an elastic gang should start without borrowing quota for its optional pods.

        That is the case while another tenant's gang of at least the same priority waits within its own quota.
        """
        if not self.ledger.quotas or gang.minimum == gang.size:
            return False
        waiting = (shape.head() for shape in self.queue.shapes.values())
        others = (entry.gang for entry in waiting if entry is not None and entry.gang.tenant != gang.tenant)
        return any(other.priority >= gang.priority and self.ledger.entitled(other) for other in others)

    def nodes_against(self, gang: gangs.Gang, key: queues.Key, lasts_s: int | None = None) -> list[Reservation]:
        """Return the reservations whose nodes a waiting gang at queue position `key` may not use."""
        if not self.reservations:
            return []
        entry = self.queue.waiting.get(gang.name)
        lasts_s = entry.shape.lasts_s if lasts_s is None and entry is not None else lasts_s
        by_place = self.reservations.nodes_against(gang, self._beside_starving(gang, key), lasts_s, self.now)
        return by_place + self.calendar_against(gang)

    def calendar_against(self, gang: gangs.Gang) -> list[Reservation]:
        """Return the advance reservations whose nodes the gang may not be allocated now.

        A gang that already runs on those nodes may replace its pods there until the reservation starts.
        """
        if not self.reservations.of(Purpose.CALENDAR):
            return []
        holding = self.held[gang.name] if gang.name in self.held else None  # noqa: SIM401
        ran_s, own = (holding.ran_s(self.now), self._nodes(holding.placement.grants)) if holding else (0.0, [])
        run_s, left_s = self.known_run_s(gang) - ran_s, self.limits(gang).limit_s - ran_s
        tenants = self.lineage(gang.tenant)
        found = self.reservations.calendar_against(tenants, run_s if run_s > 0 else math.inf, left_s, self.now)
        return [each for each in found if each.needed_at <= self.now or each.nodes.isdisjoint(own)]

    def is_reserved_against(self, placement: placements.Placement) -> bool:
        """Return whether restarting a gang at `placement` would use nodes of an advance reservation that excludes it."""
        against = self.calendar_against(replace(placement.gang, name=""))
        return any(not each.nodes.isdisjoint(self._nodes(placement.grants)) for each in against)

    def known_run_s(self, gang: gangs.Gang) -> float:
        """Return the gang's declared run time, else the longest recent run of similar gangs, or infinity if unreliable."""
        if gang.expected_s or gang.serves or not self.runs.can_estimate(gang):
            return gang.expected_s or math.inf
        return max([1.0, *(self.runs.nearest(gang) or [math.inf])])

    def lineage(self, tenant: str) -> tuple[str, ...]:
        """Return a tenant and its ancestors, nearest first."""
        if not self.config.tenants:
            return (tenant,)
        return tuple(name for name in self.ledger.tree[tenant].path if name != tenant_trees.FILE)

    def limits(self, gang: gangs.Gang) -> run_limits.Limits:
        """Return a gang's effective time limits, combining its own, its tenant's and the cluster's defaults."""
        own = self.ledger.tree[gang.tenant].times if self.config.tenants else time_limits.NONE
        return run_limits.of(gang, self.config.limits if own == time_limits.NONE else own.over(self.config.limits))

    def quota_against(self, entry: queues.Waiting) -> Reservation | None:
        """Return the reservation of quota for another gang that this waiting gang would use up by starting, or None."""
        return self.reservations.quota_against(entry, self.ledger, self.config.mode == "fifo", self.now)

    def quota_allows(self, entry: queues.Waiting) -> bool:
        """Return whether a waiting gang fits in its tenant's quota without using quota reserved for another gang."""
        return self.ledger.allows(entry.gang) and self.quota_against(entry) is None

    def _against_growth(self, gang: gangs.Gang) -> list[Reservation]:
        """Return the reservations that restrict a running elastic gang which grows beyond its minimum; otherwise []."""
        if gang.name in self.held and 0 < gang.min_member <= len(self.held[gang.name].placement.grants) < gang.size:
            return self.reservations.against_growth(gang, self.expected_end(self.held[gang.name]))
        return []

    def expected_end(self, holding: holdings.Holding, now: float = 0.0) -> float:
        """Estimate when a running gang will finish, from the run times of similar gangs and its time limit."""
        now = max(self.now, now)
        return now + self.left_s(holding.gang, holding.ran_s(now))

    def left_s(self, gang: gangs.Gang, ran_s: float) -> float:
        """Estimate the remaining run time of a gang that has run for `ran_s`, capped by its time limit."""
        left_s = deadlines.left_s(self.runs.expected_s(gang, ran_s), ran_s)
        return min(left_s, deadlines.left_s(self.limits(gang).limit_s, ran_s))

    def hidden_grants(self) -> Iterator[tuple[gangs.Gang, tuple[snapshots.Grant, ...]]]:
        """Yield each running gang that could not be adopted (`hidden`) with the grants that its end will free, if any."""
        counted: set[str] = set()
        for name, (holders, _) in self.hidden_as.items():
            taken = [self.foreign.taken(holder) for holder in holders if holder not in counted]
            counted.update(holders)
            if grants := tuple(grant for grant in taken if grant is not None):
                yield self.hidden[name], grants

    def reserve_for_missing_pods(self, now: float) -> None:
        """Reserve the nodes on which the missing pods of running gangs would fit now."""
        if not (by_owner := self.reservations.of(Purpose.MISSING_PODS)):
            return
        short = sorted(by_owner.values(), key=lambda each: (each.key, self.held[each.owner.name].number))
        asked = [(self.asked(each.owner), self.staying(each.owner, each.stays)) for each in short]
        for each, nodes in zip(short, short_gangs.nodes_for(self.search, asked, self.fill), strict=True):
            until = min(each.until, now + short_gangs.MISSING_PODS_S) if nodes else math.inf
            self.reservations.add(replace(each, nodes=nodes, until=until))

    def staying(self, gang: gangs.Gang, stays: Sequence[int]) -> dict[int, snapshots.Grant]:
        """Return the grants of a changed gang's remaining pods, by new rank. `stays` is as in `events.GangChanged`."""
        grants = self.held[gang.name].placement.grants
        return {rank: grants[old] for rank, old in enumerate(stays) if 0 <= old < len(grants)}

    def open_to(self, gang: gangs.Gang, given_back: Sequence[snapshots.Grant] = ()) -> snapshots.Snapshot:
        """Return a snapshot of the capacity that this gang may use now, with the grants in `given_back` freed.

        It includes capacity held for lower-priority nominated pods, and tainted devices and cordoned nodes that all the
        gang's pods tolerate.
        """
        return self._entered(gang, self._without(self._yielding(gang), given_back))

    def _without(self, gone: Collection[str], given_back: Sequence[snapshots.Grant]) -> snapshots.Snapshot:
        """Return the snapshot with the foreign holders in `gone` and `given_back` freed. Freed tainted GPUs count as failed."""
        free = self.foreign.without(self.snapshot, gone, given_back)
        for node, gpu in self._tainted - self._failed_gpus if given_back else ():
            if free.is_free(free.topology.row[node], gpu):
                free.set_gpu_failed(free.topology.row[node], gpu, True)
        return free

    def idle_for(self, gang: gangs.Gang) -> snapshots.Snapshot | None:
        """Return a snapshot of the empty cluster without the nodes and GPUs that are down or tainted for the gang.

        Returns None if nothing is down or tainted.
        """
        fleet, tainted = self.scoring.topology, set(self.foreign.closed_gpus(tolerated_by_all(gang)))
        if not (self._down or self._failed_gpus or tainted):
            return None
        idle = snapshots.empty(fleet)
        for node, gpu in sorted(tainted - self._failed_gpus):
            if node in fleet.row and gpu < fleet.gpus[fleet.row[node]]:
                idle.set_gpu_failed(fleet.row[node], gpu, True)
        self.take_down(idle)
        return self._entered(gang, idle)

    def _yielding(self, gang: gangs.Gang) -> set[str]:
        """Return the foreign pods and device taints whose resources the gang may use anyway."""
        yielding = self.foreign.yielding(tolerated_by_all(gang), gang.kube_priority)
        yielding |= self.foreign.of_other_profiles(gang)
        return yielding | self.assumed_gone if gang.name == self.preemptor else yielding

    def assume_preemption(self, gang: gangs.Gang, everywhere: bool = False) -> bool:
        """Make later searches for this gang ignore the foreign pods that kube-scheduler would preempt for it.

        Only nodes with enough free GPUs are considered, unless `everywhere` is set because gangs are evicted too.
        Returns whether there are any such pods.
        """
        self.preemptor, self.assumed_gone = gang.name, set()
        if gang.preempts and self.foreign.least < gang.kube_priority:
            need = 0 if everywhere else min(role.request.total_gpu_milli for role in gang.roles)
            rows = np.flatnonzero(self.snapshot.up & (self.snapshot.gpu_free.sum(axis=1) >= need))
            fleet = self.scoring.topology.nodes
            self.assumed_gone = self.foreign.preemptible((fleet[row].name for row in rows), gang.kube_priority)
            # Pods of a gang are only evicted with that gang, since kube-scheduler might preempt a different one.
            self.assumed_gone -= {holder for holder, name in self.foreign.members.items() if name in self.held}
        return bool(self.assumed_gone)

    def _entered(self, gang: gangs.Gang, free: snapshots.Snapshot) -> snapshots.Snapshot:
        """Return `free` with the cordoned nodes enabled that all the gang's pods tolerate.

        The live snapshot is copied first.
        """
        nodes = [
            self.scoring.topology.row[node]
            for node, taints in self.entrances.items()
            if self._down.get(node) == {"cordoned"}
            and all(
                pod.nodes.enters(taints) for role in gang.roles for pod in (role.request, *role.request.alternatives)
            )
        ]
        if nodes and free is self.snapshot:
            free = free.copy()
        for node in nodes:
            free.set_up(node, True)
        return free

    def search_for(self, gang: gangs.Gang) -> searches.Search:
        """Return the engine's search context for the capacity that this gang may use now."""
        return self.search.on(self.open_to(gang))

    def open_soon(
        self, gang: gangs.Gang, given_back: Sequence[snapshots.Grant] = (), but: Set[str] = frozenset()
    ) -> snapshots.Snapshot:
        """Return the capacity that a gang may use once the terminating foreign pods, except those in `but`, are gone.

        The grants in `given_back` count as free too.
        """
        gone = (self.foreign.ending - but) | self._yielding(gang)
        return self._entered(gang, self._without(gone, given_back))

    def take(self, gang: gangs.Gang, grants: Sequence[snapshots.Grant]) -> None:
        """Allocate grants in the snapshot, displacing tolerated taints and terminating or lower-priority foreign pods."""
        contested = self.foreign.waiting or self.foreign.ending or gang.name == self.preemptor
        tolerates = self.foreign.profiles or tolerated_by_all(gang)
        nodes = self._nodes(grants) if contested or tolerates or plugin_gpus.overlap(self.snapshot, grants) else ()
        for node in nodes:
            self.foreign.leave(self.snapshot, node)
        down = (
            [node for node in {grant.node for grant in grants} if not self.snapshot.up[node]] if self.entrances else []
        )
        for row in down:
            self.snapshot.set_up(row, True)
        bulk.take_all(self.snapshot, grants)
        for row in down:
            self.snapshot.set_up(row, False)
        for node in nodes:
            self.foreign.enter(self.snapshot, node)

    def place(self, entry: queues.Waiting, gone: Collection[str] = ()) -> placements.Placement | reasons.Rejection:
        """Compute a placement for a waiting gang without allocating it. `gone` names the gangs that were evicted for it."""
        gang = self.asked_whole(entry, gone)
        if not self.ledger.tree.by_model:
            return self._place(entry, gang)
        own = self.ledger.restricted(gang, own=True)
        answer = self._place(entry, own)
        # Borrow another GPU model only if the models in its own quota are full.
        if isinstance(answer, reasons.Rejection) and own is not gang:
            answer = self._place(entry, gang)
        if isinstance(answer, placements.Placement) or self.ledger.restricted(entry.gang) is entry.gang:
            return answer
        models = tuple(sorted(self.ledger.models(self.ledger.startable(entry.gang))))
        cause = Cause.of("ModelsWithQuota", tenant=gang.tenant, models=models)
        return replace(answer.followed_by(cause), permanent=False)

    def _place(self, entry: queues.Waiting, gang: gangs.Gang) -> placements.Placement | reasons.Rejection:
        search = self.search_for(entry.gang)
        gang, answer = self._on_booked_nodes(search, gang) or (gang, separate_roles.place(search, gang, self.held))
        if isinstance(answer, placements.Placement):
            gang, answer = soft_constraints.preferred(search, gang, entry.gang, answer, self.held)
            past = self.past_replicas.of(gang.replica, self.now) if gang.replica else ()
            answer = pool_replicas.preferred(search, gang, answer, self.held, past)
            answer = plain_gpus.preferred(search, gang, answer, self.held)
            answer = separate_shares.preferred(lambda own: separate_roles.place(search, own, self.held), gang, answer)
        if isinstance(answer, reasons.Rejection):
            return answer
        return followed_gangs.leaders(entry.gang, answer, self.scoring, self.tiers)

    def _on_booked_nodes(
        self, search: searches.Search, gang: gangs.Gang
    ) -> tuple[gangs.Gang, placements.Placement | reasons.Rejection] | None:
        """Try to place the whole gang on its tenant's active advance reservations.

        Returns the gang restricted to those nodes and its placement, or None.
        """
        booked = self.reservations.of(Purpose.CALENDAR).values()
        own = [each for each in booked if each.needed_at <= self.now and each.owner.tenant in self.lineage(gang.tenant)]
        if not own:
            return None
        confined = gangs.closed_to(gang, set(self.scoring.topology.row).difference(*(each.nodes for each in own)))
        answer = separate_roles.place(search, confined, self.held)
        whole = isinstance(answer, placements.Placement) and len(answer.grants) == gang.size
        return (confined, answer) if whole else None

    def asked_whole(self, entry: queues.Waiting, gone: Collection[str] = ()) -> gangs.Gang:
        """Prepare a waiting gang for the engine as `asked` does, and add its future follower pods unless it is elastic."""
        gang = self.asked(entry.gang, entry.key, gone=gone)
        elastic = entry.gang.minimum < entry.gang.size
        return gang if elastic else followed_gangs.with_followers(gang, self.scoring.topology)

    def best_bandwidth(self, gang: gangs.Gang) -> int:
        """Return the predicted bandwidth in MB/s that the gang would get in an empty cluster, or 0 if unknown."""
        if gang.label_rules:
            return 0
        asks = gang.roles, gang.constraint, gang.min_member, gang.within, self.scoring.for_gang(gang)
        if asks not in self._best:
            empty = node_capacity.empty_fleet(self.scoring.topology)
            answer = engine.place(empty, gang, self.scoring, self.tiers)
            if len(self._best) >= KNOWN:
                self._best.clear()
            self._best[asks] = answer.bandwidth_mb_s if isinstance(answer, placements.Placement) else 0
        return self._best[asks]

    def beyond_quota(self, gang: gangs.Gang) -> reasons.Rejection | None:
        """Return the rejection if quota, or quota reserved for others, forbids a running gang to grow to `gang`; else None."""
        had = self.held[gang.name].counted()
        refused = self.ledger.refusal(gang, had)
        for reserved in self.quota_against_growth(gang) if refused is None else ():
            both = self.ledger.need(gang) - self.ledger.need(had) + (reserved.quota or 0)
            if not self.ledger.allows_more(gang.tenant, both):
                return _behind_quota(gang, reserved)
        return refused

    def quota_against_growth(self, gang: gangs.Gang) -> list[Reservation]:
        """Return the quota reservations of the tenant's waiting gangs that take precedence over this gang's growth."""
        own = (
            each for each in self._against_growth(gang) if each.quota is not None and each.owner.tenant == gang.tenant
        )
        return [each for each in own if each.owner.name in self.queue.waiting]

    def holders(self, now: float, waits: gangs.Gang | None = None) -> capacity_search.Holders:
        """Build the input for a preemption or defragmentation search on behalf of the waiting gang `waits`."""
        before = now - self.config.move_after_s
        held_back = waits if waits is not None and not self.ledger.allows(waits) else None
        return capacity_search.Holders(
            self.held,
            self.ledger,
            before,
            self.budgets,
            now=now,
            shared=self.common_budgets,
            held_back=held_back,
            overran=self.overran,
        )

    def why(self, name: str) -> reasons.Rejection | None:
        """Return why the named gang is waiting, or None if it is not queued."""
        entry = self.queue.waiting.get(name)
        if entry is None:
            return None
        return self._detailed(entry, self._refused(entry, asks=True))

    def _refused(self, entry: queues.Waiting, asks: bool = False) -> reasons.Rejection:
        """Return the basic reason why a gang waits: quota, lack of capacity, or its queue position."""
        refused = self.ledger.refusal(entry.gang)
        if refused is None and (reserved := self.quota_against(entry)) is not None:
            return _behind_quota(entry.gang, reserved)
        return refused or self._refusal(entry, asks) or _behind(entry, self.queue.head())

    def _detailed(self, entry: queues.Waiting, refused: reasons.Rejection) -> reasons.Rejection:
        """Adapt a rejection that identical gangs share to one gang, adding its name and the reservations that affect it."""
        if refused.reason is reasons.Reason.QUOTA and entry.gang.name in self.reservations.of(Purpose.QUOTA):
            refused = refused.followed_by(causes.QUOTA_RESERVED)
        refused = self._confined(entry.gang, refused)
        if refused.reason not in (reasons.Reason.QUOTA, reasons.Reason.QUEUED):
            refused = refused.followed_by(*self.calendar_causes(entry.gang))
        own = self.reservations.of(Purpose.STARVING).get(entry.gang.name) if self.config.mode == "quick" else None
        return replace(refused.followed_by(own.cause) if own and own.nodes else refused, gang=entry.gang.name)

    def calendar_causes(self, gang: gangs.Gang) -> Iterator[Cause]:
        """Yield the advance reservations that keep a gang off nodes which it could use otherwise."""
        fleet = self.scoring.topology
        for each in self.calendar_against(gang):
            name, usable = each.owner.name, node_masks.of_any_pod(fleet, gang).lasting
            booking, nodes = (
                self.calendar.entries[name].booking,
                sum(bool(usable[fleet.row[node]]) for node in each.nodes if node in fleet.row),
            )
            if booking is not None and nodes:
                started = each.needed_at <= self.now
                yield Cause.of(
                    "AdvanceReservation",
                    name=name,
                    nodes=nodes,
                    tenant=booking.tenant,
                    start=None if started else booking.start,
                    end=booking.end,
                )

    def _confined(self, gang: gangs.Gang, refused: reasons.Rejection) -> reasons.Rejection:
        """Flag a rejection as `confined` if only the gang's assigned domains were searched, not the whole cluster."""
        assigned = gang.within or any(role.places for role in gang.roles)
        return replace(refused, confined=True) if assigned and refused.nearest else refused

    def _refusal(self, entry: queues.Waiting, asks: bool) -> reasons.Rejection | None:
        """Return the cached rejection for the gang's shape, recomputed if the snapshot has changed, or None.

        `asks` marks an outside query. Its result is cached separately and never affects decisions or their messages,
        because the decision log must replay identically.
        """
        shape, version = entry.shape, self.snapshot.version
        if shape.refusal is None:
            return None
        if not asks:
            if shape.asked == version:
                return shape.refusal
            if shape.last_answer[0] != version:
                shape.last_answer = version, self._refusal_now(entry, shape.refusal)
            return shape.last_answer[1]
        # Excluded nodes may have been reserved for a gang that has since started.
        reusable = shape.asked == version and shape.refusal.reason is not reasons.Reason.CLOSED
        if reusable and shape.kept_nodes == self.starving_nodes_against(entry):
            return shape.refusal
        # Reservations change without a new snapshot version.
        known = version, self.reservations.starving, self.starving_nodes_against(entry)
        if shape.last_question[0] != known:
            shape.last_question = known, self._refusal_now(entry, shape.refusal)
        return shape.last_question[1]

    def starving_nodes_against(self, entry: queues.Waiting) -> frozenset[str]:
        """Return the nodes that a waiting gang may not use because they are reserved for a starving one."""
        gang, reserved = entry.gang, self.reservations.starving
        if reserved is None or not reserved.excludes(
            gang, self._beside_starving(gang, entry.key), entry.shape.lasts_s, self.now
        ):
            return frozenset()
        return reserved.nodes

    def _refusal_now(self, entry: queues.Waiting, before: reasons.Rejection) -> reasons.Rejection | None:
        """Try again to place a gang that was rejected before; return the current rejection, or None if it would fit."""
        answer = self.place(entry)
        if isinstance(answer, reasons.Rejection):
            return answer
        # It fits now, so it only waits for its turn or for a faster placement.
        return before if before.reason is reasons.Reason.SLOW else None

    # Adding gangs to the queue and removing them.

    def admit(self, gang: gangs.Gang, number: int, now: float) -> None:
        """Queue a gang, or emit `Reject` at once if it can never fit in the cluster or in its quota."""
        refused = self.ledger.refusal(gang)
        never = refused if refused and refused.permanent else self.never(gang)
        if never is None:
            self.enqueue(gang, number, now)
        else:
            self.lasts_s.pop(gang.name, None)
            self._out.append(effects.Reject(gang, never, self._because))

    def never(self, gang: gangs.Gang) -> reasons.Rejection | None:
        """Return a permanent rejection if the gang provably cannot fit even in an empty cluster, otherwise None."""
        refused = engine.never(gang, self.scoring)
        if refused and not (refused.resource == "GPUs" and alternatives.exist(gang)):
            return refused
        # For a request with alternatives, the engine only reports the shortage of the first.
        fleet = self.scoring.topology
        refused = role_pools.never(fleet, gang) or refused or followed_gangs.never(gang, fleet)
        return refused or separate_roles.never(self.search, gang)

    def enqueue(self, gang: gangs.Gang, number: int, now: float) -> None:
        """Add a gang to the queue. If it does not start, its wait reason is emitted at the end of the current event."""
        entry = self.queue.add(gang, number, now, *self.deadline(gang, now))
        if self.config.mode == "quick" and not self.lasts_s.get(gang.name, self.expected_s(gang)):
            against_lower = deadlines.priority_deadline(self.submitted[gang.name], gang, self.config)
            self.queue.set_priority_deadline(entry, against_lower)
        if self.foreign.waiting or self.reservations.may_favour(entry.key):
            entry.shape.blocked = False  # Identical gangs may have been rejected only because of their queue position.
        self._queued.append(gang.name)

    def deadline(self, gang: gangs.Gang, now: float) -> tuple[float, int]:
        """Return a gang's starvation deadline and its rounded expected run time. Both are 0 outside mode ``quick``."""
        if self.config.mode != "quick":
            return 0.0, 0
        own_s = self.lasts_s[gang.name] if gang.name in self.lasts_s else self.expected_s(gang)
        submitted = self.submitted.setdefault(gang.name, now)
        lasts_s = deadlines.step_s(own_s or self.runs.expected_s(gang))
        return deadlines.deadline(submitted, gang, own_s, self.config), lasts_s

    def expected_s(self, gang: gangs.Gang) -> float:
        """Return the gang's own run time estimate, which determines its starvation deadline, or 0 if it has none."""
        return self.runs.own_s(gang)

    def drop(self, entry: queues.Waiting, never: reasons.Rejection) -> None:
        """Remove a waiting gang from the queue and emit `Reject`."""
        self.submitted.pop(entry.gang.name, None)
        self.lasts_s.pop(entry.gang.name, None)
        self.queue.remove(entry.gang.name)
        self._out.append(effects.Reject(entry.gang, self._confined(entry.gang, never), self._because))

    def report_refusal(self, entry: queues.Waiting, refused: reasons.Rejection) -> None:
        """Emit a `Wait` effect for a gang, if the reason has changed significantly since the last one."""
        if refusal_changes.is_news(entry.reported_reason, entry.furthest, refused.reason):
            entry.reported_reason = refused.reason
            entry.furthest = max(entry.furthest, refusal_changes.STAGE.get(refused.reason, -1))
            self._out.append(effects.Wait(entry.gang, self._detailed(entry, refused), self._because))

    def report_why(self, name: str) -> None:
        """Emit the wait reason of a newly queued gang, unless it was already reported or the gang has started."""
        entry = self.queue.waiting.get(name)
        if entry is not None:
            self.report_refusal(entry, self._refused(entry))

    # Allocating and freeing devices.

    def start(self, entry: queues.Waiting, placement: placements.Placement, now: float) -> None:
        """Dequeue a gang, allocate its placement, emit `Start`, and reserve nodes for its followers."""
        gang = entry.gang
        if gang.stateful:
            placement = spread_placement.in_turns(self.scoring.topology, gang, placement)
        placement = replace(placement, policy=self.scoring.for_gang(gang).policy.metadata.name)
        self.queue.remove(gang.name)
        self.take(gang, placement.grants)
        self.decisions += 1
        self.keep(holdings.Holding(gang, placement, entry.number, self.decisions, now), confirmed=False)
        self._out.append(effects.Start(gang, placement, self.decisions, self._because))
        for each in self._of_leaders(gang):  # Nodes stay reserved only for followers that have not started yet.
            self._await(replace(each, until=now + short_gangs.LEADER_S), each.pods - gang.size)
        self.reserve_for_followers(gang, placement.grants, now)

    def reserve_for_followers(self, gang: gangs.Gang, grants: Sequence[snapshots.Grant], now: float) -> None:
        """Reserve nodes for the follower pods of newly placed leaders, avoiding other followers' reservations if possible."""
        whole = followed_gangs.with_followers(gang, self.scoring.topology)
        if whole.size == gang.size or whole.size <= len(by_rank := self._grants_by_rank(gang, whole, grants)):
            return
        asked, others = self.asked(whole), self.reservations.of(Purpose.FOLLOWERS)
        taken = {node for name, other in others.items() if name != gang.name for node in other.nodes}
        [nodes] = short_gangs.nodes_for(self.search, [(gangs.closed_to(asked, taken), by_rank)])
        if taken and not nodes:
            [nodes] = short_gangs.nodes_for(self.search, [(asked, by_rank)])
        key, until = reserved_capacity.ahead_of_equals(gang), now + short_gangs.LEADER_S
        self._await(Reservation(Purpose.FOLLOWERS, gang, key, nodes, until=until), whole.size - len(by_rank))

    def await_followers(self, name: str, now: float) -> None:
        """Reserve nodes for the missing followers of an adopted gang, for the remainder of the reservation timeout."""
        reserved = self.reservations.of(Purpose.FOLLOWERS)
        if name not in self.held or name in reserved or self.held[name].ran_s(now) >= short_gangs.LEADER_S:
            return
        holding = self.held[name]
        whole = followed_gangs.with_followers(holding.gang, self.scoring.topology)
        missing = whole.size - holding.gang.size - len(self.held_by_followers(holding.gang))
        if missing > 0:
            self.reserve_for_followers(holding.gang, holding.placement.grants, now - holding.ran_s(now))
            self._await(reserved[name], missing)

    def recount_followers(self, gang: gangs.Gang) -> None:
        """Shrink or end the reservations held for `gang` as followers, after it has got devices next to its leaders."""
        for each in self._of_leaders(gang):
            leaders = self.held[each.owner.name]
            whole = followed_gangs.with_followers(leaders.gang, self.scoring.topology)
            self._await(
                each,
                min(each.pods, whole.size - len(self._grants_by_rank(leaders.gang, whole, leaders.placement.grants))),
            )

    def held_by_followers(self, gang: gangs.Gang) -> tuple[snapshots.Grant, ...]:
        """Return the grants of all gangs that are followers of this leader gang."""
        if not any(role.followers for role in gang.roles):
            return ()
        own = (holding for holding in self.held if holding.gang.follows(gang.name))
        return tuple(grant for holding in own for grant in holding.placement.grants)

    def _grants_by_rank(
        self, gang: gangs.Gang, whole: gangs.Gang, grants: Sequence[snapshots.Grant]
    ) -> dict[int, snapshots.Grant]:
        return followed_gangs.grants_by_rank(
            gang, whole, grants, self.held_by_followers(gang), self.scoring.topology.tree
        )

    def _of_leaders(self, gang: gangs.Gang) -> list[Reservation]:
        return [each for each in self.reservations.of(Purpose.FOLLOWERS).values() if each.is_for(gang)]

    def _await(self, reservation: Reservation, pods: int) -> None:
        """Update how many follower pods a reservation still expects, and remove it at zero."""
        if pods > 0:
            self.reservations.add(replace(reservation, pods=pods))
        else:
            self.reservations.remove(Purpose.FOLLOWERS, reservation.owner.name)

    def keep(self, holding: holdings.Holding, confirmed: bool) -> None:
        """Register a holding whose grants are already allocated, charge its quota and start its timers.

        An unconfirmed holding expires after `config.reservation_s`.
        """
        if not confirmed and self.config.reservation_s:
            holding = replace(holding, expires=holding.since + self.config.reservation_s)
        self._book(holding)
        self.held.add(run_limits.timed(holding, self.limits(holding.gang), self.now))

    def forget_hidden(self, name: str) -> bool:
        """Stop charging quota for a gang that was running without being adopted; return whether it was in `hidden`."""
        gang = self.hidden.pop(name, None)
        self.hidden_as.pop(name, None)
        if gang is not None:
            self.ledger.book(gang, -1, self.now)
        return gang is not None

    def release(self, name: str) -> holdings.Holding:
        """Free a gang's devices and quota, and return its former holding."""
        holding = self.forget_holding(name)
        self.past_replicas.add(holding, self.scoring.topology, self.now)
        self.give_back(holding.placement.grants)
        return holding

    def forget_holding(self, name: str) -> holdings.Holding:
        """Unregister a gang's holding, quota usage and reservations, but leave its grants allocated in the snapshot."""
        holding = self.held.remove(name)
        self.reservations.remove(Purpose.MISSING_PODS, name)
        self.reservations.remove(Purpose.FOLLOWERS, name)
        self.ledger.book(holding.counted(), -1, self.now, self.ledger.on_models.pop(name, ()))
        return holding

    def give_back(self, grants: Sequence[snapshots.Grant]) -> None:
        """Free grants in the snapshot. Foreign pods that overcommit those nodes get the capacity first."""
        bulk.release_all(self.snapshot, grants)
        self.settle(grants)

    def settle(self, freed: Collection[snapshots.Grant]) -> None:
        """After grants were freed, recharge the foreign pods on their nodes and mark freed tainted GPUs as failed."""
        nodes = self._nodes(freed) if self.foreign.short or self._tainted else ()
        for node in nodes:
            self.foreign.settle(self.snapshot, node)
            self._fail_tainted(node)

    def hold_again(self, grants: Sequence[snapshots.Grant]) -> None:
        """Reallocate grants that were just freed, taking them back from foreign pods and pending taints if necessary."""
        nodes = self._nodes(grants)
        for node, gpu in sorted(self._tainted & self._failed_gpus):
            if node in nodes:
                self.set_gpu_failed(node, gpu, False)
        for node in nodes:
            self.foreign.leave(self.snapshot, node)
        replacements.hold_all(self.snapshot, grants)
        for node in nodes:
            self.foreign.enter(self.snapshot, node)
            self._fail_tainted(node)

    def set_gpu_failed(self, node: str, gpu: int, failed: bool) -> None:
        """Mark a GPU that no gang holds as failed or repaired, and recharge the node's foreign pods."""
        if failed:
            self._failed_gpus.add((node, gpu))
        else:
            self._failed_gpus.discard((node, gpu))
        self.foreign.leave(self.snapshot, node)
        self.snapshot.set_gpu_failed(self.scoring.topology.row[node], gpu, failed)
        self.foreign.enter(self.snapshot, node)

    def taint(self, node: str, gpu: int) -> None:
        """Arrange for a GPU to be marked as failed as soon as no gang uses it."""
        self._tainted.add((node, gpu))
        self._fail_tainted(node)

    def tainted_nodes(self) -> set[str]:
        """Return the nodes with a tainted GPU that a gang still uses, and that will count as failed once it is freed."""
        return {node for node, _ in self._tainted - self._failed_gpus}

    def _fail_tainted(self, node: str) -> None:
        """Mark the tainted GPUs of a node that are free as failed."""
        for name, gpu in sorted(self._tainted - self._failed_gpus):
            if name == node:
                self.foreign.leave(self.snapshot, node)
                free = self.snapshot.is_free(self.scoring.topology.row[node], gpu)
                self.foreign.enter(self.snapshot, node)
                if free:
                    self.set_gpu_failed(node, gpu, True)

    def _nodes(self, grants: Collection[snapshots.Grant]) -> list[str]:
        """Return the names of the nodes of some grants, sorted."""
        return sorted({self.scoring.topology.nodes[grant.node].name for grant in grants})

    def evict(
        self, holding: holdings.Holding, why: effects.Eviction, now: float, spared: str = "", detail: str = ""
    ) -> None:
        """Free a gang's devices, requeue it at its former position, and emit `Evict`."""
        lost_gpu_s = self.holders(now).lost_gpu_s(holding.gang.name) if why in effects.CHOSEN else 0
        self.release(holding.gang.name)
        self.requeue(holding, why, now, lost_gpu_s, spared if lost_gpu_s else "", detail)

    def preempt(
        self, holding: holdings.Holding, pods: int, why: effects.Eviction, now: float, spared: str = ""
    ) -> None:
        """Preempt a running gang: shrink it to `pods` pods, or evict it entirely if `pods` is 0."""
        if holding.past_soft_limit and not holding.ending:
            why = effects.Eviction.SOFT_LIMIT
            self.overran[run_limits.workload(holding.gang)] = None
            if len(self.overran) > run_limits.REMEMBERED:
                del self.overran[next(iter(self.overran))]
        if pods:
            self.shrink(holding, pods, why, now)
        else:
            self.evict(holding, why, now, spared)

    def shrink(self, holding: holdings.Holding, pods: int, why: effects.Eviction, now: float) -> None:
        """Shrink a running gang to its first `pods` pods, free the devices of the rest, and emit `Refill`."""
        gang, before = holding.gang, holding.placement
        rest = replacements.located(self.snapshot.topology, gang, before.grants[:pods], self.scoring, self.tiers)
        rest = replace(rest, choices=before.choices[:pods])
        self.forget_holding(gang.name)
        self.give_back(before.grants[pods:])
        self.decisions += 1
        self.keep(replace(holding, placement=rest), confirmed=True)
        self._out.append(effects.Refill(gang, rest, (), self.decisions, self._because, tuple(range(pods)), why))

    def requeue(
        self,
        holding: holdings.Holding,
        why: effects.Eviction,
        now: float,
        lost_gpu_s: int = 0,
        spared: str = "",
        detail: str = "",
    ) -> None:
        """Requeue a gang whose devices are already freed at its former position, and emit `Evict`."""
        self.enqueue(holding.gang, holding.number, now)
        self.queue.waiting[holding.gang.name].absent = self.config.awaits_pods
        self._out.append(
            effects.Evict(holding.gang, holding.placement, why, self._because, lost_gpu_s, spared, detail=detail)
        )

    def check_invariants(self) -> None:
        """Raise `InvariantError` if the snapshot, the quota ledger or the queue is inconsistent with the holdings."""
        fresh = snapshots.empty(self.scoring.topology)
        for holding in self.held:
            if not holding.gang.minimum <= len(holding.placement.grants) <= holding.gang.size:
                raise snapshots.InvariantError(f"gang {holding.gang.name} holds part of itself")
            for grant in holding.placement.grants:
                fresh.hold(grant)
        self.take_down(fresh)
        for grant in self.foreign.grants():
            fresh.hold(grant)
        snapshots.compare(self.snapshot, fresh)
        used: dict[str, int] = {}
        for counted in (*(holding.counted() for holding in self.held), *self.hidden.values()):
            used[counted.tenant] = used.get(counted.tenant, 0) + self.ledger.need(counted)
        if used != {tenant: milli for tenant, milli in self.ledger.used.items() if milli or tenant in used}:
            raise snapshots.InvariantError(f"the ledger says {self.ledger.used}, the gangs hold {used}")
        if not self.queue.waiting.keys().isdisjoint(holding.gang.name for holding in self.held):
            raise snapshots.InvariantError("a gang waits and holds devices at the same time")

    def take_down(self, snapshot: snapshots.Snapshot, nodes: bool = True) -> None:
        """Mark the machine's failed GPUs in `snapshot` and, if `nodes` is true, its cordoned and failed nodes."""
        rows = self.scoring.topology.row
        for node, gpu in sorted(self._failed_gpus):
            snapshot.set_gpu_failed(rows[node], gpu, True)
        for node in sorted(self._down) if nodes else ():
            snapshot.set_up(rows[node], False)


def tolerated_by_all(gang: gangs.Gang) -> tuple[node_constraints.Toleration, ...]:
    """Return the device tolerations that all pods of a gang have in common."""
    several = [pod.device_tolerations for role in gang.roles for pod in (role.request, *role.request.alternatives)]
    if len(several) > 1:
        return node_constraints.tolerated_by_each(several)
    return several[0]


def _behind_quota(gang: gangs.Gang, reserved: Reservation) -> reasons.Rejection:
    """Build the rejection for a gang that waits because quota is reserved for another gang."""
    cause = Cause.of("BehindQuota", gang=reserved.owner.name, tenant=reserved.owner.tenant)
    return reasons.Rejection(gang.name, reasons.Reason.QUEUED, causes=(cause,))


def _behind(entry: queues.Waiting, head: queues.Waiting | None) -> reasons.Rejection:
    """Build the rejection for a gang that only waits for its turn, naming the head of the queue."""
    behind = () if head is None or head is entry else (Cause.of("Behind", gang=head.gang.name),)
    return reasons.Rejection(entry.gang.name, reasons.Reason.QUEUED, causes=behind)
