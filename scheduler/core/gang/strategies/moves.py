"""Proposes to move running gangs so that a waiting one fits: resumable ones, or any with `QueueConfig.defragment`."""

import math
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

import numpy as np

from scheduler.core.gang.parts import gang_allocations, queues
from scheduler.core.gang.preemption import move_search, rights
from scheduler.core.gang.queries import demands, exclusions, placing, resumable_gangs
from scheduler.core.gang.state_views import StateView
from scheduler.core.gang.strategies import drafts
from scheduler.core.gang.strategies.proposals import Proposal, Strategy
from scheduler.core.gang.tenants import quotas
from scheduler.core.model import gangs, node_constraints
from scheduler.core.placement import gpu_speeds
from scheduler.core.placement.evictions import victim_search
from scheduler.core.placement.feasibility import refusals
from scheduler.core.snapshot import node_masks


@dataclass(slots=True, eq=False)
class MoveSearcher:
    """The searches for moves in one scheduling pass. They are slow, so a pass has few, and a gang pauses after a failure.

    Attributes
    ----------
    failed_search_count, full_search_count : int
        The number of failed searches among resumable gangs or replicas so far, and of searches among all gangs.
    retry_at : float
        When time alone may allow a move that is not allowed now, or infinity.
    """

    state: StateView
    failed_search_count: int = 0
    full_search_count: int = 0
    retry_at: float = math.inf
    _cached_blocking_gangs: dict[object, list[gang_allocations.PlacedGang]] = field(default_factory=dict)

    def is_first_equivalent_or_gave_notice(self, entry: queues.QueueEntry) -> bool:
        """Return whether a waiting gang is the first of its equivalent gangs, or has already given victims notice.

        Only such a gang searches for moves, so equivalent gangs share its pauses between searches.
        """
        notices, equivalent_entries = (
            self.state.notices,
            (each for _, _, each in self.state.queue.equivalence_classes[entry.equivalence_class]),
        )
        first = next(
            (each for each in equivalent_entries if not (each.awaits_new_pods or each.gang.name in notices.postponed)),
            entry,
        )
        return first is entry or entry.gang.name in notices.from_earlier_passes

    def find_gangs_to_move_or_set_retry(self, entry: queues.QueueEntry) -> list[gang_allocations.PlacedGang]:
        """Return the resumable gangs whose move may let a waiting gang fit, or none if a search is not worthwhile now.

        If time alone may change the answer, `retry_at` is set to that time.
        """
        state, gang, group = self.state, entry.gang, entry.request_group
        if not (state.placed_gangs.resumable and 1 < group.whole_gpus <= state.snapshot.free_gpu_count):
            return []
        if (
            entry.awaits_new_pods
            or group.declined_placement
            or not (gang.preempts and state.ledger.has_quota_for(gang))
        ):
            return []
        closed = (
            exclusions.find_exclusions(state, gang, entry.key).nodes,
            exclusions.excluded_nodes_for_resumable_moves(state, entry),
        )
        version = state.snapshot.version, len(state.notices.postponed)
        if (key := (version, group.key.without_run_time, gang.priority, closed)) not in self._cached_blocking_gangs:
            self._cached_blocking_gangs[key] = self._find_blocking_resumable_gangs(entry, *closed)
        found = self._cached_blocking_gangs[key]
        if not found or gang.name in state.notices.from_earlier_passes:  # Skipping this search would withdraw a notice.
            return found
        if entry.moves_sought == self._build_search_key(entry, found):
            return []
        if state.now < entry.search_after or self.failed_search_count >= move_search.MAX_SEARCHES_PER_PASS:
            self.retry_at = min(self.retry_at, state.now + move_search.SEARCH_RETRY_DELAY_S)
            return []
        return found

    def may_defragment(self, search_after: float, has_notified_victims: bool = False) -> bool:
        """Return whether defragmentation is enabled, the gang's pause is over, and this pass may still search for it."""
        has_searches = has_notified_victims or self.full_search_count < move_search.MAX_SEARCHES_PER_PASS
        return self.state.config.defragment and self.state.now >= search_after and has_searches

    def propose_defragmentation(self, entry: queues.QueueEntry) -> Proposal | None:
        """Propose moves among all gangs, unless non-gang pods overcommit a node and would take the freed capacity."""
        state = self.state
        if state.foreign.overcommitted_nodes or not self.may_defragment(
            entry.search_after, entry.gang.name in state.notices.from_earlier_passes
        ):
            return None
        self.full_search_count += 1
        if (proposal := propose_cheapest_moves(state, entry)) is None:
            entry.search_after = state.now + move_search.SEARCH_RETRY_DELAY_S
        return proposal

    def propose_moving_resumable_gangs(self, entry: queues.QueueEntry) -> Proposal | None:
        """Propose to move some gangs from `find_gangs_to_move_or_set_retry`.

        A failed search is recorded, so that it is not repeated.
        """
        state, found, closed = (
            self.state,
            self.find_gangs_to_move_or_set_retry(entry),
            exclusions.excluded_nodes_for_resumable_moves(self.state, entry),
        )
        among = [
            build_move_candidate(state, each, closed, state.gang_history.history_of(each.gang.name).restarts_on)
            for each in found
        ]
        if proposal := propose_cheapest_moves(state, entry, among):
            return proposal
        self.failed_search_count += 1
        entry.moves_sought = self._build_search_key(entry, found)
        if not state.config.defragment:  # The search among all gangs comes next, and sets the pause.
            entry.search_after = state.now + move_search.SEARCH_RETRY_DELAY_S
        return None

    def _build_search_key(
        self, entry: queues.QueueEntry, movable_gangs: Sequence[gang_allocations.PlacedGang]
    ) -> object:
        """Return the inputs of a search for moves. A failed search is not repeated while they stay the same."""
        state = self.state
        able = (
            tuple(state.gang_history.history_of(each.gang.name) for each in movable_gangs),
            tuple(state.disruptions.allowed.values()),
        )
        return (
            state.snapshot.version,
            exclusions.excluded_nodes_for_resumable_moves(state, entry),
            able,
            state.disruptions.competitors,
        )

    def _find_blocking_resumable_gangs(
        self, entry: queues.QueueEntry, excluded_nodes: frozenset[str], excluded_targets: frozenset[str]
    ) -> list[gang_allocations.PlacedGang]:
        """Return the movable gangs that block a waiting one, or none if moving them would free too few GPUs.

        If one of them may only be moved later, `retry_at` is lowered to that time.
        """
        state, gang, fleet = self.state, entry.gang, self.state.scoring.topology
        free = np.bitwise_count(state.snapshot.free_mask).astype(np.int64) * quotas.WHOLE * state.snapshot.up
        usable, holes = state.usable_nodes_in_empty_cluster(gang).nodes & state.snapshot.up, free.copy()
        usable[[fleet.row[node] for node in excluded_nodes if node in fleet.row]] = False
        holes[[fleet.row[node] for node in excluded_targets if node in fleet.row]] = 0
        if free[usable].sum() < entry.request_group.whole_gpus * quotas.WHOLE:
            return []
        sizes = (quotas.requested_pods_milli(1, role.request) for role in gang.roles)
        pod, pods = max(each for each in zip(sizes, refusals.minimum_pod_counts_by_role(gang), strict=True) if each[1])

        def select_blocking(some: list[gang_allocations.PlacedGang]) -> list[gang_allocations.PlacedGang]:
            after = free.tolist()
            for grant in (grant for each in some for grant in each.placement.grants):
                after[grant.node] += grant.mask.bit_count() * quotas.WHOLE
            fit = np.array(after) // pod * usable
            gains = set(np.flatnonzero(fit > free // pod).tolist()) if fit.sum() >= pods else set()
            return [each for each in some if not gains.isdisjoint(each.placement.nodes)]

        most = min(pod - 1, int(holes.max()))
        found = select_blocking(
            [state.placed_gangs[name] for name, milli in state.placed_gangs.resumable.items() if milli <= most]
        )
        if not found:
            return []
        own, taken = (
            rights.PreemptionRights(gang, state.build_eviction_context(state.now)),
            state.notices.victims_of_postponed_preemptions(),
        )
        settled = (
            each
            for each in found
            if each.expires == math.inf
            and not (each.is_terminating or each.has_unreplaced_pods or each.gang.roles_apart)
        )
        able = (
            each
            for each in settled
            if resumable_gangs.may_evict_and_restart_now(state, each) and each.gang.name not in taken
        )
        found = select_blocking([each for each in able if own.may_move_gang(each)])
        times = {each: resumable_gangs.earliest_move_time(state, each) for each in found}
        self.retry_at = min([self.retry_at, *(time for time in times.values() if time > state.now)])
        return select_blocking([each for each in found if times[each] <= state.now and each.started_at < state.now])


def build_move_candidate(
    state: StateView,
    placed: gang_allocations.PlacedGang,
    excluded_nodes: frozenset[str],
    restart_constraints: node_constraints.NodeConstraints | None,
) -> victim_search.CandidateVictim:
    """Describe a placed gang as a candidate for the move search, restricted to nodes on which it runs no slower.

    It loses no work by the move, so its cost is its size, or 1 once it has been notified of an eviction.
    """
    name, fleet = placed.gang.name, state.scoring.topology
    excluded_nodes |= exclusions.find_exclusions(state, replace(placed.gang, name="")).nodes
    speed = gpu_speeds.relative_speed_by_node(
        fleet, state.scoring.with_policy_of_gang(placed.gang).policy.spec.run_time.sorted_gpu_speeds
    )
    own = min((speed[grant.node] for grant in placed.placement.grants if grant.mask), default=0)
    excluded_nodes |= {fleet.nodes[row].name for row in np.flatnonzero((speed < own) & (fleet.gpus > 0))}
    if restart_constraints is not None:
        excluded_nodes |= {
            fleet.nodes[row].name
            for row in np.flatnonzero(
                ~node_masks.find_eligible_nodes(fleet, restart_constraints).allowed_by_all_constraints
            )
        }
    gang = gangs.with_excluded_domains(
        state.ledger.restrict_to_current_models(placed.gang_with_allocated_pods_only()), excluded_nodes
    )
    cost = 1 if name in state.notices.given else quotas.requested_gpu_milli(gang)
    return victim_search.CandidateVictim(gang, placed.placement.grants, cost)


def propose_cheapest_moves(
    state: StateView, entry: queues.QueueEntry, movable_gangs: Sequence[victim_search.CandidateVictim] | None = None
) -> Proposal | None:
    """Propose the cheapest moves for a waiting gang, by default among all gangs that it may move."""
    demand, context = demands.build_for_waiting_gang(entry), state.build_eviction_context(state.now)

    def unreserved(moved: gangs.Gang, _: object) -> gangs.Gang:
        return gangs.with_excluded_domains(moved, exclusions.excluded_nodes_for_moved_gang(state, entry, moved))

    def search(request: gangs.Gang) -> drafts.SearchResult:
        restrict = unreserved if movable_gangs is None else None  # `build_move_candidate` has restricted the others.
        plan = move_search.find_moves(
            placing.build_search_on_free_capacity(state, request), request, context, movable_gangs, restrict
        )
        if plan is None:
            return None
        return drafts.apply_preferences_and_check_proposal(
            state, Proposal(Strategy.MOVE, demand, request, plan.placement, moves=plan.moves)
        )

    return select_proposal_with_cheapest_moves(
        drafts.search_on_acceptable_gpu_models(state, placing.build_request(state, demand), search)
    )


def select_proposal_with_cheapest_moves(proposals: Sequence[Proposal]) -> Proposal | None:
    """Return the proposal whose moves cost least in total, or None if there are no proposals."""
    return min(proposals, key=lambda each: sum(move.running.cost for move in each.moves), default=None)
