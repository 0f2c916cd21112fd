"""The shortcuts of a scheduling pass. They save time and change no decision: a test compares passes with and without.

They rely on knowing every ground for preemption, and turn themselves off if there is another; see
`rights.GROUNDS_KNOWN_TO_SHORTCUTS`.
"""

import itertools
import math
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from scheduler.core.gang.constraints import one_model
from scheduler.core.gang.constraints.label_values import Answer
from scheduler.core.gang.parts import queues
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.passes import pass_reservations, queue_walks
from scheduler.core.gang.preemption import prospects, rights
from scheduler.core.gang.queries import (
    competing_pods,
    evictable_backfill,
    exclusions,
    lending,
    longer_jobs,
    placing,
    queue_order,
    unlent_swaps,
)
from scheduler.core.gang.queries.demands import Demand
from scheduler.core.gang.state_views import StateView
from scheduler.core.gang.ways import moves, preemptions, replica_moves, victims
from scheduler.core.gang.ways.proposals import Proposal
from scheduler.core.model import gangs, reasons
from scheduler.core.placement import placements


class _Cached[T](NamedTuple):
    """A `value` that is valid while the state has this `version`."""

    version: object
    value: T


class _PlacementKey(NamedTuple):
    """The inputs on which the rejection of a placement depends."""

    snapshot_version: int
    excluded_nodes: frozenset[str]
    priority: int
    request: object


class _AttemptKey(NamedTuple):
    """The inputs on which it depends whether a gang finds any evictions.

    `decision_count` is 0 without Tenant objects, because a start helps other gangs only by changing the fair shares.
    """

    equivalence_class: queues.Equals
    traits: queue_walks.PreemptionTraits
    removal_count: int
    notice_count: int
    decision_count: int


class _VictimSearchKey(NamedTuple):
    """The inputs on which the result of a victim search depends. The run time counts only `against_longer_jobs`."""

    request: object
    entitlement: object
    restrictions: object
    state_version: object
    against_longer_jobs: object


@dataclass(slots=True, eq=False)
class Shortcuts:
    """Caches and cheap checks with which one pass skips attempts and searches that would fail.

    The checks for evictions may ask `MoveSearcher.find_movable_gangs`, which notes when a move may become possible.
    """

    state: StateView
    reservations: pass_reservations.PassReservations
    mover: moves.Mover
    are_on: bool = field(default_factory=rights.are_grounds_bounded)
    refused: dict[_PlacementKey, reasons.Rejection] = field(default_factory=dict)
    _lent_gpus: dict[tuple[int, frozenset[str]], int] = field(default_factory=dict)
    _failed_turns: set[_AttemptKey] = field(default_factory=set)
    _in_vain: set[_VictimSearchKey] = field(default_factory=set)
    _prospects: _Cached[prospects.Prospects] | None = None
    _outranks: _Cached[bool] | None = None
    _longer: _Cached[longer_jobs.LongerJobs] | None = None

    # Gangs that need no turn.

    def in_turn(self, may_evict: Callable[[], bool]) -> Iterator[queues.Waiting]:
        """Yield the waiting gangs in scheduling order, except those whose attempt would change nothing."""
        state, removals = self.state, self.state.held.removal_count
        self._failed_turns.clear()  # The reservations may have changed.
        if state.config.rules.head_blocks or not self.are_on:
            yield from queue_order.in_turn(state, state.queue.in_order())
            return
        blocked = (each for each in state.queue.shapes.values() if each.blocked)
        if not (self._evicts_any() or state.notices.earlier or self._may_any_evict_resumable(blocked)):
            # Until somebody evicts, one rejection stands for all identical gangs, whatever their priorities.
            for entry in queue_order.heads_in_turn(state):
                yield entry
                if state.held.removal_count != removals or state.notices.postponed or self.mover.searches:
                    break
            else:
                return
        yield from queue_walks.Walk(state, self.reservations, lambda *line: may_evict() and self._may_any_evict(*line))

    def possible_preemptors(self) -> Iterator[gangs.Gang]:
        """Yield the first of each group of identical waiting gangs, unless it certainly has no victims."""
        if not self.are_on:
            return (each.gang for each in self.state.queue.in_order() if each.gang.preempts)
        queue, found = (
            self.state.queue,
            self._current_prospects() if self.state.ledger.tree.has_tenant_objects else None,
        )
        shapes: Iterable[queues.Shape] = queue.shapes.values()
        if found is not None:
            lines = (line for by_tenant in queue.lines.values() for line in by_tenant.values())
            shapes = (
                each for line in lines if found.may_any_have_victims(line, line.least_milli) for each in line.shapes
            )
        heads = (entry.gang for shape in shapes if (entry := shape.head()) and entry.gang.preempts)
        return filter(found.may_have_victims, heads) if found else heads

    # Placements that need no search.

    def cannot_borrow(self, entry: queues.Waiting) -> bool:
        """Block a request group that was rejected before, if too few of the free GPUs may be lent to it.

        Returns whether the group is blocked. Returns False at once if it was not rejected, or nothing is withheld from
        it.
        """
        shape, free = entry.shape, self.state.snapshot
        if not (self.are_on and shape.refusal and (withheld := lending.withheld(self.state, entry.gang).nodes)):
            return False
        if (key := (free.version, withheld)) not in self._lent_gpus:
            rows = [free.topology.row[node] for node in withheld if node in free.topology.row]
            self._lent_gpus[key] = free.free_gpus - sum(mask.bit_count() for mask in free.free_mask[rows].tolist())
        if shape.whole_gpus > self._lent_gpus[key]:
            shape.block(shape.refusal, -1, withheld)
        return shape.blocked

    def place(self, state: StateView, demand: Demand) -> Answer:
        """Call `placing.place`, sharing rejections between gangs that differ only in run time or tenant."""
        gang, entry = demand.gang, demand.entry
        if not (self.are_on and entry and entry.shape.lasts_s):
            return placing.place(state, demand)
        depends_on_tenant = state.ledger.tree.by_model or state.ledger.tree.withheld_models or gang.min_member
        request = entry.shape.key.without_run_time if depends_on_tenant else entry.shape.key.request
        excluded_nodes = exclusions.against(state, gang, entry.key).nodes
        key = _PlacementKey(state.snapshot.version, excluded_nodes, gang.priority, request)
        if key not in self.refused:
            if isinstance(answer := placing.place(state, demand), placements.Placement):
                return answer
            self.refused[key] = answer
        return replace(self.refused[key], gang=gang.name)

    # Evictions that need no search.

    def nobody_evicts(self) -> bool:
        """Return True if the settings and the running gangs rule out every eviction."""
        return self.are_on and not (self._evicts_any() or self._has_willing_victims())

    def note_failed_turn(self, entry: queues.Waiting) -> None:
        """Record that a gang has found no evictions."""
        self._failed_turns.add(self._turn(entry))

    def has_equal_failed(self, entry: queues.Waiting) -> bool:
        """Return True if an equivalent gang has found no evictions in this walk, and nothing has helped since."""
        return (
            self.are_on
            and self._turn(entry) in self._failed_turns
            and entry.gang.name not in self.state.notices.earlier
        )

    def _turn(self, entry: queues.Waiting) -> _AttemptKey:
        """Return the key under which a gang's failure to find evictions stands for equivalent gangs too."""
        state = self.state
        return _AttemptKey(
            equivalence_class=entry.equals,
            traits=queue_walks.bars(state, entry),
            removal_count=state.held.removal_count,
            notice_count=len(state.notices.postponed),
            decision_count=state.decisions if state.ledger.tree.has_tenant_objects else 0,
        )

    def cannot_evict(self, entry: queues.Waiting) -> bool:
        """Return True if a cheap check proves that a gang has no victims, and can move nobody."""
        state, gang = self.state, entry.gang
        if self.are_on and not self._evicts_any():
            return not self._may_evict_resumable(entry)
        if not (self.are_on and state.ledger.tree.has_tenant_objects) or gang.name in state.notices.earlier:
            return False
        if self._has_other_ways(gang, entry.search_after) or self._may_evict_resumable(entry):
            return False
        may_move = replica_moves.are_possible(state, gang.tenant, entry.shape.least_milli)
        return not (may_move or self._current_prospects().may_have_victims(gang))

    def preempt(self, entry: queues.Waiting, search: victims.VictimSearch) -> Proposal | None:
        """Call `preemptions.of_gangs`, unless that has just failed for a gang that differs only in its run time.

        If jobs may yield to the gang for their length, its run time matters too.
        """
        state, gang, context = self.state, search.request, search.context
        by_workload = gang.name if state.held.past_soft_or_idle_limit or context.paused else ""
        for_share = gang.name in context.claimed_share, context.has_waited, competing_pods.has_waited(state, entry)
        entitlement = gang.tenant, gang.priority, for_share, by_workload, context.backfillers, search.awaits_nodes
        against = exclusions.against(state, entry.gang, entry.key).reservations
        key = _VictimSearchKey(
            request=(entry.shape.key.without_run_time, gang.roles, gang.policy),
            entitlement=entitlement,
            restrictions=(
                *((each.purpose, each.owner.name) for each in against),
                max(state.now, one_model.waits_until(state, entry)),
                state.now < unlent_swaps.allowed_from(state, entry),
            ),
            state_version=(state.decisions, state.held.removal_count, tuple(state.notices.victims())),
            against_longer_jobs=self._has_longer_jobs(entry) and (entry.shape.lasts_s, queue_walks.bars(state, entry)),
        )
        proposal = None if key in self._in_vain else preemptions.of_gangs(search)
        if proposal is None and self.are_on:
            self._in_vain.add(key)
        return proposal

    def _evicts_any(self) -> bool:
        """Return whether gangs other than backfillers and resumable ones may be evicted.

        Also True while an eviction that the previous leader began may still be in progress.
        """
        state = self.state
        if state.now < state.notices.takes_ending_until:
            return True
        return state.config.defragment or bool(state.held.past_soft_or_idle_limit) or self._may_any_preempt()

    def _may_any_preempt(self) -> bool:
        """Return False if preemption is off, or if it has no ground: no quota, no resumable job and no lower priority.

        Without evictions, a pass only moves gangs from the queue to the nodes, so the first answer holds until it ends.
        """
        state = self.state
        if not state.config.preempt:
            return False
        if state.ledger.quotas or state.ledger.tree.has_tenant_objects or state.held.resumable:
            return True
        if self._outranks is None or self._outranks.version != state.held.removal_count:
            self._outranks = _Cached(state.held.removal_count, _outranks_any(state))
        return self._outranks.value

    def _has_willing_victims(self) -> bool:
        """Return False if no running job is resumable, or is a backfiller of a starving gang."""
        state = self.state
        return bool(state.held.resumable or (state.records.hosts and state.reservations.of(Purpose.STARVING)))

    def _may_evict_resumable(self, entry: queues.Waiting) -> bool:
        """Return False if counts of GPUs prove that a gang cannot start by evicting backfillers or resumable gangs."""
        state = self.state
        if entry.gone or not self._has_willing_victims():
            return False
        if entry.gang.name in state.reservations.of(Purpose.STARVING):
            gpus = sum(state.held[name].gang.gpus for name in evictable_backfill.backfillers(state, entry.gang.name))
            if gpus and (self._evicts_any() or entry.shape.whole_gpus <= state.snapshot.free_gpus + gpus):
                return True
        return self._has_longer_jobs(entry) or bool(self.mover.candidates(entry))

    def _has_longer_jobs(self, entry: queues.Waiting) -> bool:
        """Return False if no resumable job may be preempted for its longer run time, by this gang or an equivalent one."""
        state = self.state
        if not (state.config.preempt and state.held.resumable):
            return False
        version = state.decisions, state.held.removal_count
        if self._longer is None or self._longer.version != version:
            self._longer = _Cached(version, longer_jobs.LongerJobs(state))
        return self._longer.value.may_yield_to(entry)

    def _may_any_evict_resumable(self, shapes: Iterable[queues.Shape], tenant: str = "") -> bool:
        """Return whether `_may_evict_resumable_gangs` holds for a starving gang, or the head of a request group.

        With a `tenant`, only that tenant's starving gangs count.
        """
        owners = (each.owner for each in self.state.reservations.starving if tenant in ("", each.owner.tenant))
        starving = (self.state.queue.waiting.get(each.name) for each in owners)
        entries = filter(None, itertools.chain(starving, (each.head() for each in shapes)))
        return self._has_willing_victims() and any(map(self._may_evict_resumable, entries))

    def _may_any_evict(self, line: queues.Line, milli: int) -> bool:
        """Return False if no gang in a tenant's queue that needs at least `milli` of quota would search for victims."""
        if self._may_any_evict_resumable(line.shapes, line.tenant):
            return True
        if replica_moves.are_possible(self.state, line.tenant, milli):
            return True
        return self._has_other_ways(line) or self._current_prospects().may_any_have_victims(line, milli)

    def _has_other_ways(self, waits: gangs.Gang | queues.Line, search_after: float = 0.0) -> bool:
        """Return whether capacity might come from a move, or from pods outside the gangs."""
        state = self.state
        if (
            self.mover.may_defragment(search_after)
            or state.foreign.least < waits.kube_priority
            or state.now < state.notices.takes_ending_until
        ):
            return True
        if state.foreign.least_on_plugins < waits.kube_priority:
            return True
        # A gang may claim terminating pods' capacity ahead of lower priorities.
        return (
            bool(state.foreign.ending)
            and min(self._current_prospects().lowest_elastic, state.queue.lowest_priority()) < waits.priority
        )

    def _current_prospects(self) -> prospects.Prospects:
        """Return the `VictimPrecheck` for the current state. It is built again after each decision or removal."""
        state = self.state
        version = state.decisions, state.held.removal_count
        if self._prospects is None or self._prospects.version != version:
            claimed, exempt = state.records.claimed_share, exclusions.out_of_others_reach(state)
            self._prospects = _Cached(version, prospects.of(state.ledger, state.held, state.now, claimed, exempt))
        return self._prospects.value


def _outranks_any(state: StateView) -> bool:
    """Return whether a waiting gang has a higher priority than another gang, or than a pod that could be preempted."""
    if (first := state.queue.head()) is None:
        return False
    top, foreign = first.gang.priority, min(state.foreign.least, state.foreign.least_on_plugins)
    if min(state.queue.lowest_priority(), state.held.lowest_priority()) < top:
        return True
    heads = (each.head() for each in state.queue.shapes.values())  # A request group has one `pod_priority`.
    return foreign < math.inf and any(foreign < each.gang.kube_priority for each in heads if each)
