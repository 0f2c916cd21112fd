"""Moves running gangs so that a waiting one fits: resumable gangs always, and others with `QueueConfig.defragment`."""

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace

import numpy as np

from scheduler.gang import effects, machine_state
from scheduler.gang.constraints import separate_roles
from scheduler.gang.handlers import gang_starts, notice_periods
from scheduler.gang.parts import holdings, queues
from scheduler.gang.passes import better_placements
from scheduler.gang.preemption import eviction_search, move_search, rights
from scheduler.gang.queries import competing_pods, exclusions, placing, resumable_gangs
from scheduler.gang.tenants import quotas
from scheduler.model import gangs, node_constraints
from scheduler.placement import gpu_speeds, placements, slowdowns
from scheduler.placement.evictions import defragmentation, victim_search
from scheduler.placement.feasibility import refusals
from scheduler.snapshot import node_masks


@dataclass(slots=True, eq=False)
class Mover:
    """The moves of one scheduling pass.

    Attributes
    ----------
    searches : int
        The number of failed searches among resumable gangs or replicas so far.
    again_at : float
        When time alone may allow a move that is not allowed now, or infinity.
    """

    state: machine_state.MachineState
    searches: int = 0
    again_at: float = math.inf
    _in_the_way: dict[object, list[holdings.Holding]] = field(default_factory=dict)

    def candidates(self, entry: queues.Waiting) -> list[holdings.Holding]:
        """Return the resumable gangs to search among for a gang that does not fit, or none if that is not worth it now."""
        state, gang, shape = self.state, entry.gang, entry.shape
        if not (state.held.resumable and 1 < shape.whole_gpus <= state.snapshot.free_gpus):
            return []
        if entry.absent or shape.declined or not (gang.preempts and state.ledger.allows(gang)):
            return []
        closed = exclusions.against(state, gang, entry.key).nodes, exclusions.closed_to_moves(state, entry)
        version = state.snapshot.version, len(state.notices.postponed)
        if (key := (version, shape.key[:-1], gang.priority, closed)) not in self._in_the_way:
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

    def move_resumable(self, entry: queues.Waiting) -> bool:
        """Try to start a gang by moving resumable gangs; return whether it started, or only waits for their notice."""
        state = self.state
        if not (found := self.candidates(entry)):
            return False
        closed = exclusions.closed_to_moves(state, entry)
        if move(
            state,
            entry,
            [describe(state, each, closed, state.records.of(each.gang.name).restarts_on) for each in found],
        ):
            return True
        self.searches += 1
        entry.moves_sought = self._question(entry, found)
        if not state.config.defragment:  # The search among all gangs comes next, and sets the pause.
            entry.search_after = state.now + move_search.SEARCH_REST_S
        return False

    def _question(self, entry: queues.Waiting, found: Sequence[holdings.Holding]) -> object:
        state = self.state
        able = tuple(state.records.of(each.gang.name) for each in found), tuple(state.disruptions.allowed.values())
        return state.snapshot.version, exclusions.closed_to_moves(state, entry), able, state.disruptions.competitors

    def _count(
        self, entry: queues.Waiting, closed: frozenset[str], no_target: frozenset[str]
    ) -> list[holdings.Holding]:
        """Return the gangs that may move for a waiting one and are in its way, if counts of GPUs say that this may suffice."""
        state, gang, fleet = self.state, entry.gang, self.state.scoring.topology
        free = np.bitwise_count(state.snapshot.free_mask).astype(np.int64) * quotas.WHOLE * state.snapshot.up
        usable, holes = state.usable(gang).nodes & state.snapshot.up, free.copy()
        usable[[fleet.row[node] for node in closed if node in fleet.row]] = False
        holes[[fleet.row[node] for node in no_target if node in fleet.row]] = 0
        if free[usable].sum() < entry.shape.whole_gpus * quotas.WHOLE:
            return []
        sizes = (quotas.pods_milli(1, role.request) for role in gang.roles)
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
        found = in_the_way([each for each in able if own.may_move(each) and own.keeps_cover(each)])
        times = {each: resumable_gangs.movable_at(state, each) for each in found}
        self.again_at = min([self.again_at, *(time for time in times.values() if time > state.now)])
        return in_the_way([each for each in found if times[each] <= state.now and each.started_at < state.now])


def describe(
    state: machine_state.MachineState,
    holding: holdings.Holding,
    closed: frozenset[str],
    ties: node_constraints.NodeConstraints | None,
) -> victim_search.Running:
    """Describe for the search a gang that loses no work or speed by a move. Its cost is its size, until it has notice."""
    name, fleet = holding.gang.name, state.scoring.topology
    closed |= exclusions.against(state, replace(holding.gang, name="")).nodes
    speed = gpu_speeds.of_nodes(fleet, state.scoring.for_gang(holding.gang).policy.spec.run_time.speeds)
    own = min((speed[grant.node] for grant in holding.placement.grants if grant.mask), default=0)
    closed |= {fleet.nodes[row].name for row in np.flatnonzero((speed < own) & (fleet.gpus > 0))}
    if ties is not None:
        closed |= {fleet.nodes[row].name for row in np.flatnonzero(~node_masks.admitted(fleet, ties).both)}
    gang = gangs.closed_to(state.ledger.on_same_models(holding.counted()), closed)
    cost = 1 if name in state.notices.given else quotas.gpu_milli(gang)
    return victim_search.Running(gang, holding.placement.grants, cost)


def move(
    state: machine_state.MachineState, entry: queues.Waiting, among: Sequence[victim_search.Running] | None = None
) -> bool:
    """Search for moves, by default among all gangs that may move, and carry them out; return whether there are any."""
    now, asked = state.now, placing.restricted_request(state, entry.gang, entry.key)
    holders = state.eviction_context(now)
    search = placing.search_for(state, asked)
    plan = cheapest(state, asked, lambda way: move_search.find_moves(search, way, holders, among))
    if plan is None or not exclusions.allow_moves(state, entry, plan.moves):
        return False
    if competing_pods.prevent_moves(state, asked, plan) or any(
        _is_slowed(state, each.placement) for each in plan.moves
    ):
        return False
    if separate_roles.is_broken(state.snapshot.topology, entry.gang, plan.placement, state.held):
        return False
    leaving = [each.running for each in plan.moves]
    if among is not None and holders.shared.excess(each.gang.name for each in leaving):
        return False
    needed = [*plan.placement.grants, *(grant for each in plan.moves for grant in each.placement.grants)]
    # What a gang leaves is not free if it is a tainted GPU, or if pods outside the gangs overcommit the node.
    is_contested = state.foreign.short or state.capacity.health.tainted_nodes()
    if is_contested and not eviction_search.is_free(
        state.capacity.open_to(asked, victim_search.grants_of(leaving)), needed
    ):
        return False
    if notice_periods.postpone(state, entry.gang, effects.Eviction.MOVED, leaving, needed):
        return True
    carry_out(state, entry, plan.moves, plan.placement)
    return True


def cheapest(
    state: machine_state.MachineState,
    gang: gangs.Gang,
    find: Callable[[gangs.Gang], defragmentation.Defragmentation | None],
) -> defragmentation.Defragmentation | None:
    """Find the cheapest moves that give a waiting gang a placement which it accepts."""
    plans = better_placements.accepted_plans(state, gang, find)
    return min(plans, key=lambda each: sum(own.running.cost for own in each.moves), default=None)


def _is_slowed(state: machine_state.MachineState, new: placements.Placement) -> bool:
    """Return whether a move would spread a gang over a costlier level, or over more GPU models."""
    old = state.held[new.gang.name].placement
    mixes_more = len(placing.unwanted_models(state, new)) > len(placing.unwanted_models(state, old))
    return mixes_more or new.crossing > slowdowns.of_gang(state.scoring, old.gang, old.grants)


def carry_out(
    state: machine_state.MachineState,
    entry: queues.Waiting,
    some: Sequence[defragmentation.Move],
    own: placements.Placement | None = None,
) -> None:
    """Move gangs for a waiting one, and start that if it has its `own` placement."""
    for name in (each.running.gang.name for each in some):
        state.evict(state.held[name], effects.Eviction.MOVED, state.now, by=effects.Claimant.of(entry.gang))
    if own is not None:
        gang_starts.start(state, entry, replace(own, gang=entry.gang), state.now)
    for placement in (each.placement for each in some):
        moved = state.queue.waiting[placement.gang.name]
        gang_starts.start(state, moved, replace(placement, gang=moved.gang), state.now)
