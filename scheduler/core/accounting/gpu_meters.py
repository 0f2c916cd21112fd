"""Reads from the decision machine what each GPU is doing, and keeps the rates of an account up to date.

Only nodes that have changed are read. A node's rates always add up to its GPUs, so the account adds up to the cluster.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Container, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field
from typing import NamedTuple

from scheduler.core.accounting import accounts
from scheduler.core.accounting.accounts import Key, State
from scheduler.core.gang import effects, events, state_views
from scheduler.core.gang.parts import gang_allocations
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.model import gangs, nodes
from scheduler.core.model.activities import Activity
from scheduler.core.snapshot import fleet_caches, snapshots, topologies


class Use(NamedTuple):
    """Who is charged for some GPU time, and in which state. `tenant` and `workload` are empty if nobody is."""

    tenant: str
    workload: str
    state: State


class Share(NamedTuple):
    """Some GPUs of one node, or parts of them, with what they are used for."""

    use: Use
    grant: snapshots.Grant


FREE = Use("", "", State.FREE)
UNAVAILABLE = Use("", "", State.UNAVAILABLE)

PRECEDENCE = {State.USED: 0, State.IDLE: 0, State.UNAVAILABLE: 1, State.RESERVED: 2}
"""Decides who is charged for a contested GPU: a terminating pod still uses the GPU that its preemptor has reserved."""


class PodStatusSource:
    """Supplies the facts about pods that the decision machine does not know. The defaults suit the simulator."""

    def running_ranks(self, placed: gang_allocations.PlacedGang) -> Container[int]:
        """Return the ranks whose pods are bound and have not finished."""
        return range(len(placed.placement.grants))

    def idle_gpu_count_by_rank(self, placed: gang_allocations.PlacedGang) -> Mapping[int, int]:
        """Return the number of idle GPUs of each rank's pod, regardless of whether the rest of the gang is active."""
        return {}

    def may_have_used_gpus(self, name: str) -> bool:
        """Return False if a gang is known never to have used its GPUs."""
        return True

    def workload_name(self, gang: gangs.Gang) -> str:
        """Return the name under which a gang's hours are booked."""
        return gang.replica.service.namespaced_key if gang.replica and gang.replica.service else gang.name

    def tenant_and_workload_of_holder(self, holder: str) -> tuple[str, str] | None:
        """Return the tenant and workload of a foreign pod or claim, or None if the holder only blocks devices."""
        return "", accounts.OTHER


class _WorkAtRisk(NamedTuple):
    """The GPUs on which a gang would lose work if it were evicted. The decision machine forgets them at an eviction."""

    workload: str
    grants: list[tuple[nodes.NodeTopology, snapshots.Grant]]

    def milli_by_gpu_model(self) -> Counter[str]:
        milli = Counter[str]()
        for node, grant in self.grants:
            milli.update(
                {model: _grant_milli_within_mask(grant, mask) for model, mask in _gpu_masks_by_model(node).items()}
            )
        return milli


def lost_work_state_for_eviction(reason: effects.Eviction) -> State:
    """Return the accounting state for the GPU time that an eviction wastes: lost to evictions, or lost to failures."""
    planned = reason.rule.for_capacity or reason.rule.caps_grace
    return State.LOST_TO_EVICTIONS if planned else State.LOST_TO_FAILURES


@dataclass(slots=True, eq=False)
class Meter:
    """Keeps a GPU-hour account up to date with the state of one decision machine.

    Times are on the machine's clock, which reads 0 at the account's time `epoch_s`.
    """

    machine: state_views.StateView
    account: accounts.Account
    pods: PodStatusSource = field(default_factory=PodStatusSource)
    epoch_s: float = 0.0
    _snapshot: snapshots.Snapshot = field(init=False)
    _version: int = -1
    _stale: set[str] = field(default_factory=set)
    _rates: dict[str, accounts.Rates] = field(default_factory=dict)
    _gangs: dict[str, list[str]] = field(default_factory=dict)
    _unsaved_since: dict[str, float] = field(default_factory=dict)
    _work: dict[str, _WorkAtRisk] = field(default_factory=dict)
    _reserved_node_sets: list[tuple[Set[str], Use]] = field(default_factory=list)
    _reserved_use_by_node: dict[str, Use] = field(default_factory=dict)
    _measured: set[str] = field(default_factory=set)
    _kinds: dict[str, set[str]] = field(default_factory=dict)
    _nodes_of_kind: Counter[str] = field(default_factory=Counter)

    def __post_init__(self) -> None:
        self._snapshot = self.machine.snapshot

    def mark_node_stale(self, node: str) -> None:
        """Mark a node to be read again at the next refresh, because the status of its pods has changed."""
        self._stale.add(node)

    def record_decision(self, event: events.Event, resulting_effects: Sequence[effects.Effect], now: float) -> None:
        """Take note of an event and its effects in a live cluster, and book the estimated work that evictions lose.

        The simulator does not need this, because it knows its losses exactly.
        """
        if isinstance(event, events.CheckpointWritten) and event.name in self._unsaved_since:
            self._unsaved_since[event.name] = max(self._unsaved_since[event.name], now - event.ago_s)
        elif isinstance(event, events.ActivityChanged) and event.name in self.machine.placed_gangs:
            self._stale.update(
                self.machine.capacity.node_names_of(self.machine.placed_gangs[event.name].placement.grants)
            )
        for effect in resulting_effects:
            if isinstance(effect, effects.Evict) and effect.reason.rule.requeues:
                self._record_work_lost_since_checkpoint(effect.gang, lost_work_state_for_eviction(effect.reason), now)
            elif isinstance(effect, effects.Refill) and effect.shrunk:
                if not (
                    effect.gang.min_member or effect.gang.division.min_pods
                ):  # The rest only stays to save retries.
                    self._record_work_lost_since_checkpoint(
                        effect.gang, lost_work_state_for_eviction(effect.shrunk), now
                    )
            elif isinstance(effect, effects.EvictPods):
                self.record_work_lost_with_pod(effect.gang.name, lost_work_state_for_eviction(effect.reason), now)
        if self.machine.snapshot is not self._snapshot:
            self._mark_changed_nodes_stale()
            for node in sorted(self._stale.difference(self._snapshot.topology.row)):
                for name in self._gangs.get(node, ()):
                    self.record_work_lost_with_pod(name, State.LOST_TO_FAILURES, now)

    def record_work_lost_with_pod(self, gang_name: str, cause: State, now: float) -> None:
        """Book a gang's GPU time since its last checkpoint as lost because it lost a pod, unless it can run without it."""
        if gang_name in self.machine.placed_gangs:
            placed = self.machine.placed_gangs[gang_name]
            if len(placed.placement.grants) <= placed.gang.min_pods_to_keep_running:
                self._record_work_lost_since_checkpoint(placed.gang, cause, now)

    def refresh_usage_of_changed_nodes(self, now: float) -> bool:
        """Recompute who uses the GPUs of changed nodes, and update the account. Return whether any usage has changed."""
        self._mark_changed_nodes_stale()
        self._refresh_reserved_nodes(now)
        if not self._stale:
            return False
        change, rows = defaultdict[Key, int](int), self._snapshot.topology.row
        shares: dict[str, dict[int, list[Share]]] = {}
        for node in sorted(self._stale):
            for key, milli in self._rates.pop(node, {}).items():
                change[key] -= milli
            for name in self._gangs.pop(node, ()):
                if name not in self.machine.placed_gangs:
                    self._unsaved_since.pop(name, None)
                    self._work.pop(name, None)
                    self._measured.discard(name)
            self._refresh_accelerator_kinds_of_node(node)
            if node not in rows or not self._snapshot.topology.gpus[rows[node]]:
                continue
            names = self._gangs[node] = [placed.gang.name for placed in self.machine.placed_gangs.on_node(rows[node])]
            shares |= {
                name: self._record_gang_and_get_gpu_usage(self.machine.placed_gangs[name])
                for name in names
                if name not in shares
            }
            self._rates[node] = self._compute_gpu_usage_of_node(
                rows[node], [each for name in names for each in shares[name][rows[node]]]
            )
            for key, milli in self._rates[node].items():
                change[key] += milli
        self._stale.clear()
        self.account.set_idle_metrics_available(bool(self._measured), self.epoch_s + now)
        self.account.set_omitted_accelerator_kinds(
            frozenset(+self._nodes_of_kind if self._kinds else ()), self.epoch_s + now
        )
        self.account.adjust_current_gpu_usage(change, self.epoch_s + now)
        return any(change.values())

    def _record_work_lost_since_checkpoint(self, gang: gangs.Gang, cause: State, now: float) -> None:
        """Rebook a gang's GPU time since its last checkpoint as lost, unless it serves or never used its GPUs."""
        if gang.name in self._unsaved_since and not gang.serves and self.pods.may_have_used_gpus(gang.name):
            first, self._unsaved_since[gang.name] = self._unsaved_since[gang.name], now
            work, span = self._work[gang.name], (self.epoch_s + first, self.epoch_s + now)
            self.account.reclassify_usage_as_lost(gang.tenant, work.workload, cause, *span, work.milli_by_gpu_model())

    def _mark_changed_nodes_stale(self) -> None:
        before, after = self._snapshot, self.machine.snapshot
        if before.version != self._version:
            rows = (before.changed > self._version).nonzero()[0].tolist()
            self._stale.update(before.topology.nodes[row].name for row in rows)
            self._version = before.version
        if after is not before:
            self._stale |= topologies.changed_node_names(before.topology, after.topology)
            self._snapshot, self._version = after, 0
            self._mark_changed_nodes_stale()

    def _refresh_reserved_nodes(self, now: float) -> None:
        """Update which nodes' unallocated GPUs count as reserved or unavailable, and mark the affected nodes as stale.

        If two reservations include a node, the later one in the list counts.
        """
        withheld: list[tuple[Set[str], Use]] = [
            (each.nodes, Use(each.owner.tenant, self.pods.workload_name(each.owner), State.RESERVED))
            for each in self.machine.reservations
            if each.nodes and each.purpose is not Purpose.CALENDAR and not each.services_only
        ]
        for each in self.machine.reservations.with_purpose(Purpose.CALENDAR).values():
            if each.needed_at <= now:
                tenant = each.owner.tenant
                withheld.append((each.nodes, Use(tenant, "", State.RESERVED) if tenant else UNAVAILABLE))
        if withheld != self._reserved_node_sets:
            spare = {node: use for names, use in withheld for node in names}
            self._stale.update(node for node, _ in spare.items() ^ self._reserved_use_by_node.items())
            self._reserved_node_sets, self._reserved_use_by_node = withheld, spare

    def _refresh_accelerator_kinds_of_node(self, node: str) -> None:
        """Update which kinds of accelerator a node has that the account omits, such as time slices.

        The decision machine does not know what fraction of a GPU they are.
        """
        fleet = self._snapshot.topology
        if node in self._kinds:
            self._nodes_of_kind.subtract(self._kinds.pop(node))
        if node in fleet.row and (others := fleet.nodes[fleet.row[node]].accelerators):
            self._kinds[node] = {each.kind for each in others}
            self._nodes_of_kind.update(self._kinds[node])

    def _record_gang_and_get_gpu_usage(self, placed: gang_allocations.PlacedGang) -> dict[int, list[Share]]:
        """Return, by node, which GPUs a placed gang has and whether they are used, idle or reserved.

        This also stores the gang's last checkpoint and its work at risk, which the machine forgets at an eviction.
        """
        name, running, by_node = placed.gang.name, self.pods.running_ranks(placed), defaultdict[int, list[Share]](list)
        self._unsaved_since[name] = max(self._unsaved_since.get(name, -math.inf), placed.started_at, placed.saved_at)
        if placed.activity is Activity.UNKNOWN:
            self._measured.discard(name)
        else:
            self._measured.add(name)
        active = State.IDLE if placed.activity in (Activity.IDLE, Activity.HUNG) else State.USED
        tenant, workload, idle = (
            placed.gang.tenant,
            self.pods.workload_name(placed.gang),
            self.pods.idle_gpu_count_by_rank(placed),
        )
        work = self._work[name] = _WorkAtRisk(workload, [])
        for rank, grant in enumerate(placed.placement.grants):
            shares = by_node[grant.node]
            if rank not in running:
                use = Use(tenant, workload, State.RESERVED) if self._snapshot.up[grant.node] else UNAVAILABLE
                shares.append(Share(use, grant))
                continue
            busy = grant
            if rank in idle:
                unused, busy = _split_grant_by_gpu_count(grant, idle[rank])
                shares.append(Share(Use(tenant, workload, State.IDLE), unused))
            shares.append(Share(Use(tenant, workload, active), busy))
            if placed.activity is not Activity.IDLE:  # In a hung gang, the GPUs that rest have worked before.
                work.grants.append((self._snapshot.topology.nodes[grant.node], busy if active is State.USED else grant))
        return by_node

    def _gpu_shares_of_foreign_pods(self, node: str) -> Iterator[Share]:
        """Yield the GPUs that pods and claims outside Muster's gangs use or block on a node, and who is charged."""
        for holder, pod in self.machine.foreign.gpu_holders_on(node):
            owner = self.pods.tenant_and_workload_of_holder(holder)
            if owner is not None:
                yield Share(Use(*owner, State.USED if pod.waits is None else State.RESERVED), pod.wanted)
            elif pod.taken is not None:
                yield Share(UNAVAILABLE, pod.taken)

    def _compute_gpu_usage_of_node(self, node_index: int, shares: list[Share]) -> accounts.Rates:
        """Return a node's milli-GPUs by tenant, workload, model and state. They add up to all its GPUs.

        `shares` has the GPUs of its gangs. Those of foreign pods, and failed GPUs, are appended to it.
        """
        snapshot, node = self._snapshot, self._snapshot.topology.nodes[node_index]
        shares += self._gpu_shares_of_foreign_pods(node.name)
        if failed := int(snapshot.failed_gpus[node_index]):
            shares.append(Share(UNAVAILABLE, snapshots.Grant(node_index, failed, snapshots.FULL)))
        rates = defaultdict[Key, int](int)
        shares.sort(key=lambda share: PRECEDENCE[share.use.state])
        for model, mask in _cached_gpu_masks_by_model(snapshot.topology, node_index).items():
            left = mask.bit_count() * snapshots.FULL
            for (tenant, workload, state), grant in shares:
                milli = min(left, _grant_milli_within_mask(grant, mask))
                rates[Key(tenant, workload, model, state)] += milli
                left -= milli
            tenant, workload, state = (
                self._reserved_use_by_node.get(node.name, FREE) if snapshot.up[node_index] else UNAVAILABLE
            )
            rates[Key(tenant, workload, model, state)] += left
        return rates


@fleet_caches.cache_per_topology(8192)
def _cached_gpu_masks_by_model(fleet: topologies.Topology, node_index: int) -> Mapping[str, int]:
    return _gpu_masks_by_model(fleet.nodes[node_index])


def _gpu_masks_by_model(node: nodes.NodeTopology) -> dict[str, int]:
    """Return the mask of a node's GPUs for each model."""
    models = defaultdict[str, int](int)
    for index, gpu in enumerate(node.gpus):
        models[gpu.model.name] |= 1 << index
    return models


def _split_grant_by_gpu_count(grant: snapshots.Grant, count: int) -> tuple[snapshots.Grant, snapshots.Grant]:
    """Divide a grant into `count` of its GPUs or partitions, and the rest."""

    def part(some: slice) -> snapshots.Grant:
        gpus = {gpu for gpu, _ in grant.partitions[some]} if grant.partitions else set(grant.gpus[some])
        return snapshots.Grant(
            grant.node, sum(1 << gpu for gpu in gpus), grant.milli, partitions=grant.partitions[some]
        )

    return part(slice(count)), part(slice(count, None))


def _grant_milli_within_mask(grant: snapshots.Grant, mask: int) -> int:
    """Return the milli-GPUs that a grant has of the GPUs in `mask`."""
    if not grant.mask & ~mask:
        return grant.gpu_milli
    partitions = tuple(each for each in grant.partitions if mask >> each[0] & 1)
    return snapshots.Grant(0, grant.mask & mask, grant.milli, partitions=partitions).gpu_milli
