"""Proposes to move running gangs so that a waiting one fits: resumable ones, or any with `QueueConfig.defragment`."""

import math
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

import numpy as np

from scheduler.core.gang.parts import holdings, queues
from scheduler.core.gang.preemption import move_search, rights
from scheduler.core.gang.queries import demands, exclusions, placing, resumable_gangs
from scheduler.core.gang.state_views import StateView
from scheduler.core.gang.tenants import quotas
from scheduler.core.gang.ways import drafts
from scheduler.core.gang.ways.proposals import Proposal, Way
from scheduler.core.model import gangs, node_constraints
from scheduler.core.placement import gpu_speeds
from scheduler.core.placement.evictions import victim_search
from scheduler.core.placement.feasibility import refusals
from scheduler.core.snapshot import node_masks


@dataclass(slots=True, eq=False)
class Mover:
    """The searches for moves in one scheduling pass. They are slow, so a pass has few, and a gang pauses after a failure.

    Attributes
    ----------
    failed_search_count, full_search_count : int
        The number of failed searches among resumable gangs or replicas so far, and of searches among all gangs.
    retry_at : float
        When time alone may allow a move that is not allowed now, or infinity.
    """

    state: StateView
    searches: int = 0
    full_searches: int = 0
    again_at: float = math.inf
    _in_the_way: dict[object, list[holdings.Holding]] = field(default_factory=dict)

    def may_search(self, entry: queues.Waiting) -> bool:
        """Return whether a gang may search for moves.

        Only the first of equivalent gangs does, so they share its pauses.
        """
        notices, equals = self.state.notices, (each for _, _, each in self.state.queue.equals[entry.equals])
        first = next((each for each in equals if not (each.absent or each.gang.name in notices.postponed)), entry)
        return first is entry or entry.gang.name in notices.earlier

    def candidates(self, entry: queues.Waiting) -> list[holdings.Holding]:
        """Return the resumable gangs whose move may let a waiting gang fit, or none if a search is not worthwhile now.

        If time alone may change the answer, `retry_at` is set to that time.
        """
        state, gang, shape = self.state, entry.gang, entry.shape
        if not (state.held.resumable and 1 < shape.whole_gpus <= state.snapshot.free_gpus):
            return []
        if entry.absent or shape.declined or not (gang.preempts and state.ledger.allows(gang)):
            return []
        closed = exclusions.against(state, gang, entry.key).nodes, exclusions.closed_to_moves(state, entry)
        version = state.snapshot.version, len(state.notices.postponed)
        if (key := (version, shape.key.without_run_time, gang.priority, closed)) not in self._in_the_way:
            self._in_the_way[key] = self._count(entry, *closed)
        found = self._in_the_way[key]
        if not found or gang.name in state.notices.earlier:  # Skipping this search would withdraw a notice.
            return found
        if entry.moves_sought == self._question(entry, found):
            return []
        if state.now < entry.search_after or self.searches >= move_search.SEARCHES:
            self.again_at = min(self.again_at, state.now + move_search.SEARCH_REST_S)
            return []
        return found

    def may_defragment(self, search_after: float, has_notice: bool = False) -> bool:
        """Return whether defragmentation is enabled, the gang's pause is over, and this pass may still search for it."""
        has_searches = has_notice or self.full_searches < move_search.SEARCHES
        return self.state.config.defragment and self.state.now >= search_after and has_searches

    def of_any_gangs(self, entry: queues.Waiting) -> Proposal | None:
        """Propose moves among all gangs, unless non-gang pods overcommit a node and would take the freed capacity."""
        state = self.state
        if state.foreign.short or not self.may_defragment(entry.search_after, entry.gang.name in state.notices.earlier):
            return None
        self.full_searches += 1
        if (proposal := propose(state, entry)) is None:
            entry.search_after = state.now + move_search.SEARCH_REST_S
        return proposal

    def of_resumable_gangs(self, entry: queues.Waiting) -> Proposal | None:
        """Propose to move some gangs from `find_movable_gangs`.

        A failed search is recorded, so that it is not repeated.
        """
        state, found, closed = self.state, self.candidates(entry), exclusions.closed_to_moves(self.state, entry)
        among = [describe(state, each, closed, state.records.of(each.gang.name).restarts_on) for each in found]
        if proposal := propose(state, entry, among):
            return proposal
        self.searches += 1
        entry.moves_sought = self._question(entry, found)
        if not state.config.defragment:  # The search among all gangs comes next, and sets the pause.
            entry.search_after = state.now + move_search.SEARCH_REST_S
        return None

    def _question(self, entry: queues.Waiting, found: Sequence[holdings.Holding]) -> object:
        """Return the inputs of a search for moves. A failed search is not repeated while they stay the same."""
        state = self.state
        able = tuple(state.records.of(each.gang.name) for each in found), tuple(state.disruptions.allowed.values())
        return state.snapshot.version, exclusions.closed_to_moves(state, entry), able, state.disruptions.competitors

    def _count(
        self, entry: queues.Waiting, closed: frozenset[str], no_target: frozenset[str]
    ) -> list[holdings.Holding]:
        """Return the movable gangs that block a waiting one, or none if moving them would free too few GPUs."""
        state, gang, fleet = self.state, entry.gang, self.state.scoring.topology
        free = np.bitwise_count(state.snapshot.free_mask).astype(np.int64) * quotas.WHOLE * state.snapshot.up
        usable, holes = state.usable(gang).nodes & state.snapshot.up, free.copy()
        usable[[fleet.row[node] for node in closed if node in fleet.row]] = False
        holes[[fleet.row[node] for node in no_target if node in fleet.row]] = 0
        if free[usable].sum() < entry.shape.whole_gpus * quotas.WHOLE:
            return []
        sizes = (quotas.requested_pods_milli(1, role.request) for role in gang.roles)
        pod, pods = max(each for each in zip(sizes, refusals.smallest(gang), strict=True) if each[1])

        def in_the_way(some: list[holdings.Holding]) -> list[holdings.Holding]:
            after = free.tolist()
            for grant in (grant for each in some for grant in each.placement.grants):
                after[grant.node] += grant.mask.bit_count() * quotas.WHOLE
            fit = np.array(after) // pod * usable
            gains = set(np.flatnonzero(fit > free // pod).tolist()) if fit.sum() >= pods else set()
            return [each for each in some if not gains.isdisjoint(each.placement.nodes)]

        most = min(pod - 1, int(holes.max()))
        found = in_the_way([state.held[name] for name, milli in state.held.resumable.items() if milli <= most])
        if not found:
            return []
        own, taken = rights.Rights(gang, state.eviction_context(state.now)), state.notices.victims()
        settled = (
            each
            for each in found
            if each.expires == math.inf and not (each.ending or each.crippled or each.gang.roles_apart)
        )
        able = (each for each in settled if resumable_gangs.may_restart(state, each) and each.gang.name not in taken)
        found = in_the_way([each for each in able if own.may_move(each)])
        times = {each: resumable_gangs.movable_at(state, each) for each in found}
        self.again_at = min([self.again_at, *(time for time in times.values() if time > state.now)])
        return in_the_way([each for each in found if times[each] <= state.now and each.started_at < state.now])


def describe(
    state: StateView, holding: holdings.Holding, closed: frozenset[str], ties: node_constraints.NodeConstraints | None
) -> victim_search.Running:
    """Describe a placed gang as a candidate for the move search, restricted to nodes on which it runs no slower.

    It loses no work by the move, so its cost is its size, or 1 once it has notice.
    """
    name, fleet = holding.gang.name, state.scoring.topology
    closed |= exclusions.against(state, replace(holding.gang, name="")).nodes
    speed = gpu_speeds.of_nodes(fleet, state.scoring.for_gang(holding.gang).policy.spec.run_time.speeds)
    own = min((speed[grant.node] for grant in holding.placement.grants if grant.mask), default=0)
    closed |= {fleet.nodes[row].name for row in np.flatnonzero((speed < own) & (fleet.gpus > 0))}
    if ties is not None:
        closed |= {fleet.nodes[row].name for row in np.flatnonzero(~node_masks.admitted(fleet, ties).both)}
    gang = gangs.closed_to(state.ledger.on_same_models(holding.counted()), closed)
    cost = 1 if name in state.notices.given else quotas.requested_milli(gang)
    return victim_search.Running(gang, holding.placement.grants, cost)


def propose(
    state: StateView, entry: queues.Waiting, among: Sequence[victim_search.Running] | None = None
) -> Proposal | None:
    """Propose the cheapest moves for a waiting gang, by default among all gangs that it may move."""
    demand, context = demands.of_waiting(entry), state.eviction_context(state.now)

    def unreserved(moved: gangs.Gang, _: object) -> gangs.Gang:
        return gangs.closed_to(moved, exclusions.against_move(state, entry, moved))

    def search(request: gangs.Gang) -> drafts.Result:
        restrict = unreserved if among is None else None  # `describe` has restricted the others.
        plan = move_search.find_moves(placing.search_for(state, request), request, context, among, restrict)
        if plan is None:
            return None
        return drafts.finish(state, Proposal(Way.MOVE, demand, request, plan.placement, moves=plan.moves))

    return cheapest(drafts.on_accepted_models(state, placing.request_of(state, demand), search))


def cheapest(found: Sequence[Proposal]) -> Proposal | None:
    return min(found, key=lambda each: sum(move.running.cost for move in each.moves), default=None)
