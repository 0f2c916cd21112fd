"""Answers kube-scheduler's calls to the extender: from a pod's plan if it has one, and otherwise by Muster's scoring.

A pod with a plan may only go to its planned node. For a pod without a plan, kube-scheduler's allocator takes the first
devices that fit, not the best ones, so the extender compares nodes by exactly those devices. For such a pod the
extender only advises: it repeats no check that kube-scheduler has made, and soft constraints take precedence over its
scores.
"""

import itertools
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from scheduler.common.http import extender_messages
from scheduler.core.model import node_constraints, reasons, requests
from scheduler.core.placement import scorings, transactions
from scheduler.core.placement.score import cost_rows, feasible
from scheduler.core.snapshot import demands, node_masks, snapshots
from scheduler.endpoints.extender import extenders, first_fit, node_names

type Ints = NDArray[np.int64]

MAX_CACHED_RANKINGS = 256
"""The number of requests whose node costs are cached, evicted oldest first. Each takes 200 kB at 5,000 nodes."""

NO_GPU_NODE = "muster: the node publishes no devices that Muster manages"
DOWN = "muster: the node is cordoned or failed"
UNSUITED = f"muster: {reasons.Reason.NO_SUCH_DEVICE.value}: the node has too few GPUs that match the pod"
TAKEN = f"muster: {reasons.Reason.GPUS.value}: the node has too few free GPUs that match the pod"
FULL = "muster: the node has too little free CPU or memory, or too few pod slots, NICs or accelerators"
PLANNED = "muster: the node's free capacity is reserved for a gang that is starting"

FILTER_MESSAGES = (NO_GPU_NODE, DOWN, UNSUITED, TAKEN, FULL)
"""Filter failure messages. There are few, because kube-scheduler aggregates identical ones."""

FIRST_RESOLVABLE_INDEX = 3
"""The index of the first entry of `FILTER_MESSAGES` that preemption may resolve."""


@dataclass(frozen=True, slots=True)
class EvictionUnit:
    """A unit of eviction: the UIDs of one pod or of a whole gang, and their allocations.

    The gang keeps running if it loses no more than `spare` pods.
    """

    pods: tuple[str, ...]
    grants: tuple[snapshots.Grant, ...]
    spare: int = 0

    def allows_evicting(self, victims: Container[str]) -> bool:
        """Return whether the `victims` include either all pods of this unit, or no more of them than it can spare."""
        lost = sum(uid in victims for uid in self.pods)
        return lost == len(self.pods) or lost <= self.spare


@dataclass(frozen=True, slots=True)
class QueuedPod:
    """What limits the extender's answers about a pod in kube-scheduler's queue.

    Attributes
    ----------
    has_claims : bool
        Whether its GPUs come from claims. Otherwise they are a count, which kube-scheduler has checked.
    has_preferences : bool
        Whether kube-scheduler scores its nodes by preferred affinity or by a spread.
    yields_on : callable
        Returns whether it must leave capacity on a node to a gang that is not bound yet.
    """

    has_claims: bool
    has_preferences: bool
    tolerations: tuple[node_constraints.Toleration, ...]
    yields_on: Callable[[str], bool]


@dataclass(slots=True, eq=False)
class NodeRanking:
    """The cached ranking of all nodes for one request.

    `place` has shape (N,), with 1 for the worst node and N for the best. 0 is reserved for unknown nodes.
    """

    row: cost_rows.NodeCostCache
    place: Ints
    version: int = -1


@dataclass(slots=True, eq=False)
class ExtenderAnswers:
    """Implements the scheduler extender's filter, prioritize and preempt. Create a new one when the topology changes.

    The internal cache affects only speed, never results.

    Attributes
    ----------
    plans : Mapping
        The node that Muster chose, by pod UID, for all members of placed gangs.
    eviction_units : Mapping
        By UID, for each pod that kube-scheduler may evict, the pods that must go with it. Other gang pods must not be
        evicted.
    overcommitted_nodes : Container
        Nodes that other pods may have overcommitted, so that a pod assigned there has to preempt them.
    wanted : callable
        Returns a pod's request for Muster's devices, or None.
    is_standby : bool
        A standby counts planned pods only once they are bound. So it takes kube-scheduler's word that a node is
        overcommitted, unless a victim is planned too.
    unhealthy : callable
        Returns the nodes that are closed only to Muster's gangs. They pass the filter for other pods, and rank last.
    queued : callable
        Describes a pod in kube-scheduler's queue. Returns None for an explanation, which needs all checks.
    """

    snapshot: snapshots.Snapshot
    score: scorings.Scoring
    plans: Mapping[str, str]
    eviction_units: Mapping[str, EvictionUnit]
    wanted: Callable[[extender_messages.Pod], requests.PodRequest | None]
    overcommitted_nodes: Container[str] = frozenset()
    is_standby: bool = field(default=False, kw_only=True)
    unhealthy: Callable[[], Iterable[str]] = field(default=tuple, kw_only=True)
    queued: Callable[[extender_messages.Pod], QueuedPod | None] = field(default=lambda _: None, kw_only=True)
    _rule: cost_rows.Rule = field(init=False)
    _node_table: node_names.NodeAnswers = field(init=False)
    _rankings: dict[requests.PodRequest, NodeRanking] = field(default_factory=dict)

    def __post_init__(self) -> None:
        fleet = self.snapshot.topology
        self._node_table = node_names.NodeAnswers([machine.name for machine in fleet.nodes])
        self._rule = first_fit.rule(scorings.RULES[self.score.policy.spec.pods.rule], fleet)

    def filter(self, pod: extender_messages.Pod, names: Sequence[str]) -> extenders.FilterVerdict:
        """Answer kube-scheduler's filter call: return which of the nodes `names` a pod may use, and why not the others.

        A pod that Muster has placed may use only its planned node. Any other pod may use all nodes but those where it
        would take the devices of others.
        """
        planned = self.plans.get(pod.metadata.uid)
        if planned is not None:
            return self._filter_to_planned_node(planned, names)
        asked = self.wanted(pod)
        if asked is None:
            return extenders.FilterVerdict(names)
        nodes, queued = self._node_table.rows(names), self.queued(pod)
        lacking = np.flatnonzero(~self._mask_of_fitting_nodes(asked, nodes))
        if not len(lacking):
            return extenders.FilterVerdict(names)
        causes = np.full(len(nodes), extenders.FITS)
        # kube-scheduler can see its victims go before Muster does. A refusal would cost the pod its nomination, and
        # their replacements would be preempted in turn.
        nominated = pod.status.nominated_node_name if pod.status else None
        if queued and not queued.has_claims:
            causes[[at for at in lacking.tolist() if names[at] != nominated and queued.yields_on(names[at])]] = 0
            return extenders.FilterVerdict(names, causes, (PLANNED,), 1, self._node_table.quoted(names, nodes))
        causes[lacking] = self._no_fit_reason_indices(self.score.compile_request(asked), nodes[lacking])
        causes[self._mask_of_nodes_exempt_from_filter(queued, nodes, causes)] = extenders.FITS
        if nominated:
            causes[self._mask_selecting_one_node(nominated, names, nodes) & (causes >= FIRST_RESOLVABLE_INDEX)] = (
                extenders.FITS
            )
        return extenders.FilterVerdict(
            names, causes, FILTER_MESSAGES, FIRST_RESOLVABLE_INDEX, self._node_table.quoted(names, nodes)
        )

    def ranks(self, pod: extender_messages.Pod, names: Sequence[str]) -> extenders.Ranks:
        """Rank the nodes for a pod, best highest. All ranks are equal for a pod with preferences, or without GPUs."""
        rows_of = self._node_table.rows(names)
        return extenders.Ranks(names, self._compute_node_ranks(pod, names, rows_of), rows_of, self._node_table)

    def _compute_node_ranks(self, pod: extender_messages.Pod, candidate_nodes: Sequence[str], node_rows: Ints) -> Ints:
        """Return the rank of each node in `candidate_nodes` for a pod. A higher rank is better."""
        planned = self.plans.get(pod.metadata.uid)
        if planned is not None:
            return self._mask_selecting_one_node(planned, candidate_nodes, node_rows).astype(np.int64)
        asked = self.wanted(pod)
        queued = self.queued(pod) if asked else None
        # The least score, 10 points times the extender's weight, would already outweigh a spread.
        if asked is None or (queued and queued.has_preferences) or (node_rows == node_names.UNKNOWN).all():
            return np.zeros(len(candidate_nodes), dtype=np.int64)
        order, known = self._refresh_node_ranking(self.score.compile_request(asked)), node_rows != node_names.UNKNOWN
        places = order.place[node_rows]
        if queued:
            # Nodes without a cost, such as those with time slices, share rank 1. Those that are down have rank 0.
            places = np.where(order.row.cost[node_rows] < cost_rows.INFEASIBLE, places, self.snapshot.up[node_rows])
            taints = (
                node_masks.count_avoided_taints_by_node(self.snapshot.topology, queued.tolerations)[node_rows] * known
            )
            places[taints > taints.min()] = 0
        return np.where(known, places, 0)

    def preempt(self, pod: extender_messages.Pod, victims: Mapping[str, Sequence[str]]) -> Mapping[str, Sequence[str]]:
        """Filter kube-scheduler's preemption candidates, and return the victim UIDs of each remaining node.

        A planned pod already has its devices, so only its node remains, with victims only if that node is
        overcommitted. For other pods, a candidate is dropped if it evicts part of a gang or a protected gang, or if the
        filter would still refuse it. A DaemonSet or critical pod may break a gang as a last resort, since it would
        otherwise wait until the gang ends.
        """
        planned = self.plans.get(pod.metadata.uid)
        if planned is not None:
            return (
                {planned: self._victims_allowed_on_planned_node(planned, victims[planned])}
                if planned in victims
                else {}
            )
        asked, units = self.wanted(pod), self._eviction_units_by_victim(victims)
        able = {name: uids for name, uids in victims.items() if self._eviction_breaks_no_gang(uids, units)}
        if not able and pod.essential:
            able = dict(victims)
        if asked is None:
            return able
        checked = {
            name: able[name] for name in self._nodes_refused_unless_pod_fits(self.queued(pod), asked, list(able))
        }
        opened = self._nodes_that_fit_after_eviction(asked, checked, units) if checked else {}
        return {name: uids for name, uids in able.items() if name in opened or name not in checked}

    def _nodes_refused_unless_pod_fits(
        self, queued_pod: QueuedPod | None, request: requests.PodRequest, candidate_nodes: Sequence[str]
    ) -> Iterable[str]:
        """Return those of `candidate_nodes` that the filter refuses if the pod does not fit there."""
        if queued_pod and not queued_pod.has_claims:
            return filter(queued_pod.yields_on, candidate_nodes)
        nodes = self._node_table.rows(candidate_nodes)
        return itertools.compress(
            candidate_nodes,
            ~self._mask_of_nodes_exempt_from_filter(
                queued_pod, nodes, self._no_fit_reason_indices(self.score.compile_request(request), nodes)
            ),
        )

    def _victims_allowed_on_planned_node(self, node: str, victim_uids: Sequence[str]) -> Sequence[str]:
        """Return the proposed victims on a planned pod's node if it is overcommitted and no gang would break, else none."""
        is_short = node in self.overcommitted_nodes or (
            self.is_standby and not any(uid in self.plans for uid in victim_uids)
        )
        return (
            victim_uids
            if is_short
            and self._eviction_breaks_no_gang(victim_uids, self._eviction_units_by_victim({node: victim_uids}))
            else ()
        )

    def _eviction_units_by_victim(self, victims: Mapping[str, Sequence[str]]) -> dict[str, EvictionUnit]:
        """Map each preemption victim's UID to the pods that must be evicted together, omitting unknown and protected pods."""
        holders = ((uid, self.eviction_units.get(uid)) for uids in victims.values() for uid in uids)
        return {uid: holder for uid, holder in holders if holder is not None}

    def _eviction_breaks_no_gang(self, victim_uids: Sequence[str], units: Mapping[str, EvictionUnit]) -> bool:
        """Return whether the victims consist only of entire evictable gangs, their spare pods, and pods outside any gang."""
        every = set(victim_uids)
        return all(units[uid].allows_evicting(every) if uid in units else uid not in self.plans for uid in every)

    def _nodes_that_fit_after_eviction(
        self, request: requests.PodRequest, victims: Mapping[str, Sequence[str]], units: Mapping[str, EvictionUnit]
    ) -> dict[str, Sequence[str]]:
        """Return the nodes on which the pod would fit after the eviction of their victims, each with those victims."""
        trial = transactions.SnapshotTransaction(self.snapshot.copy())
        names = [name for name in victims if self._node_table.row(name) != node_names.UNKNOWN]
        nodes = self._node_table.rows(names)
        for name, node in zip(names, nodes.tolist(), strict=True):
            holders = {units[uid].pods: units[uid] for uid in victims[name] if uid in units}
            for grant in (grant for holder in holders.values() for grant in holder.grants):
                if grant.node == node:
                    trial.release(grant)
        fits = np.logical_or.reduce(
            [
                feasible.nodes_that_fit_pod(trial.snapshot, demand, nodes)
                for demand in self._compile_request_and_alternatives(request)
            ]
        )
        return {name: victims[name] for name, fit in zip(names, fits.tolist(), strict=True) if fit}

    def _compile_request_and_alternatives(self, request: requests.PodRequest) -> list[demands.CompiledRequest]:
        return [self.score.compile_request(option) for option in (request, *request.alternatives)]

    def _mask_of_fitting_nodes(self, request: requests.PodRequest, nodes: Ints) -> NDArray[np.bool_]:
        """Return which nodes have free capacity for a request, or for one of its alternatives."""
        fits = np.logical_or.reduce(
            [
                self._refresh_node_costs(demand).cost < cost_rows.INFEASIBLE
                for demand in self._compile_request_and_alternatives(request)
            ]
        )
        return np.append(fits, False)[nodes]  # the extra last entry is for `UNKNOWN` (-1)

    def _mask_of_nodes_exempt_from_filter(
        self, queued_pod: QueuedPod | None, nodes: Ints, no_fit_reasons: Ints
    ) -> NDArray[np.bool_]:
        """Return a mask of the nodes that pass the filter even though Muster finds that the pod does not fit there.

        Those are the unhealthy nodes and, if `queued_pod` is given, the nodes that Muster sees as unknown,
        unschedulable or without suitable GPUs. kube-scheduler offers a node only if the pod tolerates its state, and
        its allocator has found matching devices.
        """
        unhealthy = {self._node_table.row(name) for name in self.unhealthy()} - {node_names.UNKNOWN}
        return np.asarray(
            np.isin(nodes, list(unhealthy)) | ((no_fit_reasons < FIRST_RESOLVABLE_INDEX) & (queued_pod is not None))
        )

    def _filter_to_planned_node(self, planned_node: str, candidate_nodes: Sequence[str]) -> extenders.FilterVerdict:
        """Return a filter result in which only the planned node passes."""
        nodes = self._node_table.rows(candidate_nodes)
        reason = f"muster: the pod is assigned to node {planned_node}, as part of its gang"
        causes = np.where(self._mask_selecting_one_node(planned_node, candidate_nodes, nodes), extenders.FITS, 0)
        return extenders.FilterVerdict(
            candidate_nodes, causes, (reason,), 1, self._node_table.quoted(candidate_nodes, nodes)
        )

    def _mask_selecting_one_node(
        self, selected_node: str, candidate_nodes: Sequence[str], node_rows: Ints
    ) -> NDArray[np.bool_]:
        """Return a mask over `candidate_nodes` that is true for `selected_node`, even if Muster no longer tracks that node."""
        row = self._node_table.row(selected_node)
        if row == node_names.UNKNOWN:
            return np.array([name == selected_node for name in candidate_nodes], dtype=np.bool_)
        return np.asarray(node_rows == row)

    def _no_fit_reason_indices(self, request: demands.CompiledRequest, nodes: Ints) -> Ints:
        """Return for each node why the pod does not fit, as an index into the filter failure messages `FILTER_MESSAGES`."""
        suited = np.bitwise_count(request.eligible[nodes] & self.snapshot.topology.all_gpus[nodes])
        least = request.gpus if request.kind is requests.RequestKind.WHOLE else min(request.gpus, 1)
        bare = self.snapshot
        with_capacity = (bare.cpu_free[nodes] >= request.cpu_milli) & (bare.memory_free[nodes] >= request.memory_mib)
        with_capacity &= bare.pods_free[nodes] >= 1
        causes = [nodes == node_names.UNKNOWN, ~bare.up[nodes], suited < least, with_capacity & (request.gpus > 0)]
        return np.select(causes, [0, 1, 2, 3], 4)

    def _get_or_create_ranking(self, request: demands.CompiledRequest) -> NodeRanking:
        """Get or create the cached node scores and ranking for a pod's resource request, without refreshing them."""
        order = self._rankings.get(request.request)
        if order is None:
            if len(self._rankings) >= MAX_CACHED_RANKINGS:
                del self._rankings[next(iter(self._rankings))]
            row = cost_rows.create_cost_cache(self.snapshot, request)
            order = self._rankings[request.request] = NodeRanking(row, np.zeros(len(self.snapshot.up), dtype=np.int64))
        return order

    def _refresh_node_costs(self, request: demands.CompiledRequest) -> cost_rows.NodeCostCache:
        """Refresh and return each node's score (lower is better) for a pod's resource request, without ranking the nodes."""
        row = self._get_or_create_ranking(request).row
        row.rescore_changed_nodes(self._rule, self.score.tables)
        return row

    def _refresh_node_ranking(self, request: demands.CompiledRequest) -> NodeRanking:
        """Return the ranking of all nodes for a pod's resource request, recomputing it if their scores changed."""
        order, row = self._get_or_create_ranking(request), self._refresh_node_costs(request)
        if order.version != row.version:
            order.place[self.score.sort_nodes_best_first(row)] = np.arange(len(order.place), 0, -1)
            order.version = row.version
        return order
