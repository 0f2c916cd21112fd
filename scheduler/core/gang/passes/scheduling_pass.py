"""One scheduling pass over the queue, which starts gangs and preempts or moves others for them.

Gangs are tried by priority, then in submission order. Within a priority, gangs that must borrow quota come last,
ordered by fair share if there are Tenant objects. When a gang does not fit, ``fifo`` stops, ``skip`` continues, ``easy``
continues with gangs that do not delay the first, and ``backfill`` with gangs that delay none ahead of them. ``quick``
is ``skip`` ordered by starvation deadline. For the missing pods of a running gang, a pass only reserves nodes;
`gang_repairs` places them.

A quota-blocked gang does not block other tenants. Quota is reserved for it from its deadline on, and at once in
``fifo``. Whatever its priority, a borrower gets nothing that a gang needs which waits within a nominal quota.
"""

import enum
import itertools
import math
from collections.abc import Iterator, Set

from scheduler.core.gang import machine_state, queue_config
from scheduler.core.gang.constraints import one_model
from scheduler.core.gang.handlers import commits, gang_starts, notice_periods
from scheduler.core.gang.parts import gang_endings, holdings, queues
from scheduler.core.gang.passes import (
    absent_gangs,
    better_placements,
    ending_pods,
    pass_reservations,
    shortcuts,
    timetables,
)
from scheduler.core.gang.preemption import candidates, partial_victims, rights
from scheduler.core.gang.queries import (
    backfill,
    demands,
    evictable_backfill,
    exclusions,
    lending,
    placing,
    queue_order,
    resumable_gangs,
    unlent_swaps,
)
from scheduler.core.gang.state_views import StateView
from scheduler.core.gang.ways import free_capacity, moves, preemptions, replica_moves, victims
from scheduler.core.gang.ways.proposals import Proposal, Way
from scheduler.core.model import causes, reasons
from scheduler.core.placement import placements

PREEMPTORS = 8
"""With Tenant objects, the maximum number of gangs that preempt in one pass. A quota change can entitle hundreds."""

ROUNDS = 8
"""The number of rounds after which a pass no longer repeats for the sake of preemptors."""


class Outcome(enum.Enum):
    """The result of an attempt to schedule one gang. Only a gang with `NO_CAPACITY` can block the gangs behind it."""

    STARTED = enum.auto()
    """It has started on free capacity."""
    TOOK_CAPACITY = enum.auto()
    """It has evicted or moved others, or taken what terminating pods free. It starts now, unless more moves follow."""
    AWAITS_NOTICE = enum.auto()
    """Its evictions are postponed, usually until the notice periods of its victims end."""
    BLOCKED_BY_QUOTA = enum.auto()
    """It exceeds its tenant's limits, or the quota is reserved for another gang."""
    REJECTED = enum.auto()
    """It can never fit, and was removed from the queue."""
    ALREADY_LEFT = enum.auto()
    """It had left the queue before its turn."""
    NO_CAPACITY = enum.auto()
    """It keeps waiting, because it found no placement that it may take and accepts."""


class SchedulingPass:
    """One scheduling pass. Afterwards, `search_again_at` is when another is needed to retry a search, or infinity."""

    def __init__(self, state: machine_state.MachineState, now: float, *, owners_changed: bool = True) -> None:
        self.state = state
        self.now = now
        self.search_again_at = math.inf
        self.mover = moves.Mover(state)
        self.reservations = pass_reservations.PassReservations(state, owners_changed)
        self.shortcuts = shortcuts.Shortcuts(state, self.reservations, self.mover)
        self._preemptor_count = 0  # The gangs that have preempted, or given notice, in this pass.
        self._has_evicted = False  # In this walk over the queue.
        self._decision_limit = math.inf

    def run(self, most: float = math.inf) -> bool:
        """Start every gang that can start, and return True.

        After `max_starts` starts, return False and leave the rest.
        """
        state = self.state
        self._decision_limit = state.decisions + most
        for number in itertools.count(1):
            decisions = state.decisions
            # 1. Update the reservations of nodes and quota.
            self.reservations.update(is_first_round=number == 1)
            # 2. Order the queue, and let each gang try the strategies in turn.
            if self._walk(may_evict=True):
                # 3. Hand out what victims have freed beyond the need. They may also fit elsewhere themselves.
                state.queue.unblock(state.snapshot.free_gpus)
                self._walk(may_evict=False)
            if state.decisions >= self._decision_limit:
                return False
            # 4. Start jobs that can restart, and fit nowhere else, on the nodes of starving gangs.
            self._backfill_on_reserved_nodes()
            # 5. Repeat if a reservation has ended, or if a waiting gang may preempt one that has just started.
            has_started = state.decisions != decisions and number < ROUNDS
            self.reservations.refresh_after_round()
            if not (self.reservations.needs_another_round or (has_started and self._are_starts_contested())):
                break
        state.endings.expire(state.held, self.now)
        self._retry_at(state.endings.next_change())
        return True

    def _walk(self, may_evict: bool) -> bool:
        """Try to schedule the waiting gangs in queue order, and return whether any has evicted others."""
        state, rules = self.state, self.state.config.rules
        self._has_evicted = False
        in_turn = self.shortcuts.in_turn(lambda: may_evict and not self._has_deferred_preemptors())
        for entry in in_turn:
            if state.decisions >= self._decision_limit:
                break
            removals = state.held.removal_count
            outcome = self._take_turn(entry, may_evict)
            if outcome is Outcome.NO_CAPACITY and rules.head_blocks:
                # A borrower at the head does not block the owners, for which it may be waiting itself.
                for owner in lending.owners_behind(state, entry.gang):
                    self._take_turn(owner, may_evict)
                if not (rules.is_strict or self._awaits_ending_pods(entry)):
                    self._backfill_behind(entry, in_turn)
                break
            if state.held.removal_count != removals:
                gang_starts.reserve_for_missing_pods(state, self.now)  # As they would get what an ended gang frees.
        return self._has_evicted

    def _take_turn(self, entry: queues.Waiting, may_evict: bool) -> Outcome:
        """Try to start a gang, on free capacity or else by evictions."""
        if entry.gone:
            return Outcome.ALREADY_LEFT
        has_given_notice = entry.gang.name in self.state.notices.postponed
        if has_given_notice and may_evict:
            return Outcome.AWAITS_NOTICE
        may_evict = may_evict and not self.shortcuts.nobody_evicts()
        may_free_quota = may_evict and not self.state.ledger.is_within_limits(entry.gang)
        if may_free_quota and not self.reservations.block_if_quota_is_reserved(entry):
            outcome = self._evict_for(entry)
            if outcome is not Outcome.NO_CAPACITY:
                return outcome
        if self.reservations.is_blocked_by_quota(entry):
            return Outcome.BLOCKED_BY_QUOTA
        if proposal := self._on_free_capacity(entry):
            self._start(proposal)
        if entry.gone:
            return Outcome.STARTED if proposal else Outcome.REJECTED
        if has_given_notice:
            return Outcome.AWAITS_NOTICE
        return self._evict_for(entry) if may_evict else Outcome.NO_CAPACITY

    def _evictions(self, entry: queues.Waiting) -> Iterator[Proposal | None]:
        """Yield the result of each strategy that takes capacity from others, the least harmful first.

        The caller commits the first proposal, so later strategies run only if the earlier ones yield None.
        """
        search = victims.VictimSearch(self.state, demands.of_waiting(entry))
        may_search_moves = self.mover.may_search(entry)
        may_move = may_search_moves and not (search.has_followers or search.context.quota_blocked)
        if search.fits_soon:
            yield preemptions.of_terminating_pods(search)
            return
        if may_move and self.mover.candidates(entry) and not search.ending_gangs_suffice:
            yield self.mover.of_resumable_gangs(entry)  # Nobody has to wait after such a move.
        preemption = self.shortcuts.preempt(entry, search)
        is_last_resort = preemption is not None and search.takes_covered_jobs(preemption)
        yield None if is_last_resort else preemption
        if any(each.since >= self.now and self._may_only_shrink(each) for each in self.state.held):
            self._request_pass_soon()
        if not search.ending_gangs_suffice:
            yield replica_moves.propose(self.mover, entry, search) if may_search_moves else None
            yield self.mover.of_any_gangs(entry) if may_move else None
            yield preemption or preemptions.with_other_pods(search)

    # Starts on free capacity.

    def _on_free_capacity(self, entry: queues.Waiting) -> Proposal | None:
        """Propose a start on free capacity, or return None.

        A rejection is reported and blocks the gang's request group. A permanent one removes the gang from the queue.
        """
        state = self.state
        # A rejection stands until the queue is unblocked, so what victims leave over goes to the first gangs in step 3.
        if entry.shape.is_still_refused(state.snapshot.free_gpus) or self.shortcuts.cannot_borrow(entry):
            return None
        if self._is_next_victim(entry):
            self._request_pass_soon()
            return None
        found = free_capacity.propose_or_refuse(state, Way.START, demands.of_waiting(entry), self.shortcuts.place)
        if isinstance(found, Proposal):
            slow = self._refusal_for_better_place(entry, found.placement)
            entry.shape.declined = found.placement if slow else None
            if slow is None:
                return found
            found = slow
        elif found.reason is reasons.Reason.SLOW:  # It waits for one GPU model.
            entry.shape.declined = None
            self._retry_at(min(self.now + better_placements.RECHECK_S, one_model.waits_until(state, entry)))
        if found.permanent:
            state.drop(entry, found)
            self.reservations.owners_changed = True
        else:
            found = with_ending_pods(state, entry, found)
            entry.shape.block(found, state.snapshot.version, exclusions.against(state, entry.gang, entry.key).nodes)
            state.report_refusal(entry, found)
        return None

    def _start(self, proposal: Proposal) -> None:
        self.reservations.note_start(proposal.placement)
        commits.commit(self.state, proposal)

    def _refusal_for_better_place(
        self, entry: queues.Waiting, placement: placements.Placement
    ) -> reasons.Rejection | None:
        """Return a rejection, and schedule a retry, if the gang should wait for a faster placement."""
        better = better_placements.wait_for(self.state, entry, placement)
        if better is not None:
            entry.declined_at = min(entry.declined_at, self.now)
            self._retry_at(better.check_at)
            cause = better.cause
        elif self._awaits_ending_pods(entry, placement):
            cause = causes.Cause.of("EndingPods", wait_s=gang_endings.WAIT_S)
        else:
            return None
        return reasons.Rejection(entry.gang.name, reasons.Reason.SLOW, placement.level, causes=(cause,))

    def _awaits_ending_pods(self, entry: queues.Waiting, placement: placements.Placement | None = None) -> bool:
        """Begin, continue or end a gang's wait for terminating pods, and return whether it is waiting.

        With a `placement`, the gang fits now and waits for a better one. Without one, it waits until it fits.
        """
        soon = ending_pods.Prospect(self.state)
        if soon.is_worth_waiting(entry, placement) if placement else soon.fits(entry):
            return self.now < self.state.endings.wait_until(entry.shape, bool(placement), self.now)
        self.state.endings.end_wait(entry.shape, bool(placement))
        return False

    def _retry_at(self, time: float) -> None:
        """Request another scheduling pass no later than `time`. A time that is not in the future is ignored."""
        if time > self.now:
            self.search_again_at = min(self.search_again_at, time)

    def _request_pass_soon(self) -> None:
        self._retry_at(self.now + partial_victims.SETTLED_S)

    # Evictions.

    def _evict_for(self, entry: queues.Waiting) -> Outcome:
        """Try to start a gang by evicting or moving others, or give its victims notice of eviction."""
        state, name = self.state, entry.gang.name
        if entry.absent or self.shortcuts.has_equal_failed(entry):
            return Outcome.NO_CAPACITY
        may_have_victims = entry.gang.preempts and not self.shortcuts.cannot_evict(entry)
        if may_have_victims and not (self._try_postponing_search(entry) or self._shares_victims(entry)):
            proposal = next(filter(None, self._evictions(entry)), None)
            self._plan_retries(entry, proposal)
            if proposal and self._commit_evictions(entry, proposal):
                return Outcome.TOOK_CAPACITY
        if name not in state.notices.postponed:
            self.shortcuts.note_failed_turn(entry)
            return Outcome.NO_CAPACITY
        if name not in state.notices.earlier:
            notice_periods.report_again(state, name)
        return Outcome.AWAITS_NOTICE

    def _commit_evictions(self, entry: queues.Waiting, proposal: Proposal) -> bool:
        """Commit a proposal that evicts. Return False if its victims only got notice."""
        self._preemptor_count += not proposal.moves and entry.gang.name not in self.state.notices.earlier
        if not commits.commit(self.state, proposal):
            return False
        self._has_evicted = self.reservations.owners_changed = True
        absent_gangs.update(self.state)
        if not entry.gone:  # Further moves or preemptions are to follow.
            self._request_pass_soon()
        return True

    def _plan_retries(self, entry: queues.Waiting, proposal: Proposal | None) -> None:
        """Request a pass for when time alone may change the result of a gang's search."""
        state = self.state
        self._retry_at(one_model.waits_until(state, entry))
        if not proposal and state.ledger.refusal_for_unlent(entry.gang):
            self._retry_at(unlent_swaps.allowed_from(state, entry))
        has_refilled = any(each in state.held and state.held[each].can_shrink for each in state.outbox.refilled())
        if has_refilled or (proposal and commits.evicts_new_preemptor(state, proposal)):
            self._request_pass_soon()
        if state.config.defragment and not proposal:
            self._retry_at(entry.search_after)

    def _try_postponing_search(self, entry: queues.Waiting) -> bool:
        """Let a gang wait instead of searching for victims now, if it has a reason to, and return whether it waits."""
        state = self.state
        # The search itself knows the pods that are terminating already.
        has_terminating_gangs = state.endings.expected(state.held, self.now)
        if has_terminating_gangs and entry.gang.name not in state.notices.earlier and self._awaits_ending_pods(entry):
            return True
        # While its wait for faster links pays, a gang does not evict those that have taken the placement it declined.
        if entry.shape.declined and self._refusal_for_better_place(entry, entry.shape.declined):
            return True
        if self._must_defer_preemption(entry):
            self._request_pass_soon()
            return True
        return False

    def _shares_victims(self, entry: queues.Waiting) -> bool:
        """Let a gang wait for what other gangs' victims free after their notice, and return whether it does.

        With Tenant objects, or without preemption, it must have a right to evict somebody.
        """
        state, gang, config = self.state, entry.gang, self.state.config
        needs_right = state.ledger.tree.has_tenant_objects or not config.preempt
        if state.notices.postponed and needs_right and gang.name not in state.notices.earlier:
            context = state.eviction_context(self.now, gang)
            own = rights.Rights(gang, context, config.shrink).every()
            able = own if config.preempt else candidates.victim_sets(gang, context, without_preemption=True)
            may_move = self.mover.candidates(entry) or self.mover.may_defragment(entry.search_after)
            if not (may_move or any(able) or replica_moves.are_possible(state, gang.tenant, entry.shape.least_milli)):
                return False
        return notice_periods.share_victims(state, entry)

    def _must_defer_preemption(self, entry: queues.Waiting) -> bool:
        """Return whether a gang must wait for the next pass, because `MAX_PREEMPTORS` have preempted in this one.

        A gang whose victims have notice from an earlier pass never waits, since that would withdraw the notice.
        """
        return (
            self._preemptor_count >= PREEMPTORS
            and self.state.ledger.tree.has_tenant_objects
            and entry.gang.name not in self.state.notices.earlier
        )

    def _has_deferred_preemptors(self) -> bool:
        """Return whether this pass has reached `MAX_PREEMPTORS`, and has already requested the pass for the others."""
        return self._preemptor_count >= PREEMPTORS and self.search_again_at <= self.now + partial_victims.SETTLED_S

    def _is_next_victim(self, entry: queues.Waiting) -> bool:
        """Return whether a gang would borrow while preemptors wait for the next pass. They would evict it first."""
        return (
            self._preemptor_count >= PREEMPTORS
            and not self.state.ledger.entitled(entry.gang)
            and self._must_defer_preemption(entry)
        )

    def _may_only_shrink(self, holding: holdings.Holding) -> bool:
        """Return whether its user's protection, or its tenant's quota, may cover just a part of a running gang."""
        gang = holding.gang
        return bool(gang.protected_pods or (gang.min_member and holding.earlier_s and self.state.ledger.quotas))

    def _are_starts_contested(self) -> bool:
        """Return whether a waiting gang might have the right to preempt one that this event has started.

        It then gets another turn now, while that start can still be withdrawn.
        """
        state = self.state
        started = [state.held[name] for name in state.outbox.started if state.config.preempt and name in state.held]
        if not started or self.shortcuts.nobody_evicts():
            return False
        every = (
            rights.Rights(gang, state.eviction_context(self.now, gang), state.config.shrink)
            for gang in self.shortcuts.possible_preemptors()
        )
        return any(own.over(each) for own in every for each in started)

    # Backfill.

    def _backfill_on_reserved_nodes(self) -> None:
        """Start jobs on the nodes of starving gangs, which can evict them. This comes last, so they fit nowhere else."""
        state, failed = self.state, set[object]()
        reserved = frozenset[str]().union(*(each.nodes for each in state.reservations.starving))
        rows = [row for node in reserved if (row := state.scoring.topology.row.get(node)) is not None]
        if not (rows and state.snapshot.gpu_free[rows].any()):
            return
        shapes = (each for each in state.queue.shapes.values() if each.whole_gpus <= state.snapshot.free_gpus)
        small = (entry for shape in shapes for _, _, entry in shape.heap if not entry.gone)
        able = (each for each in small if evictable_backfill.is_eligible(state, each.gang))
        for entry in queue_order.in_turn(state, sorted(able, key=lambda each: (each.rank, each.turn))):
            if entry.shape.whole_gpus > state.snapshot.free_gpus:
                continue
            is_resumable = resumable_gangs.is_resumable(state, entry.gang)  # Such a job can have more hosts.
            same = (
                entry.shape.key.without_run_time,
                entry.gang.priority,
                state.queue.by_run_time and entry.shape,
                is_resumable,
            )
            if same in failed or entry.shape.declined or entry.gang.name in state.notices.postponed:
                continue
            hosts = evictable_backfill.hosts(state, entry)
            if not hosts or self.reservations.is_blocked_by_quota(entry):
                continue
            if self._is_next_victim(entry):
                self._request_pass_soon()
                continue
            demand = demands.of_waiting(entry, hosts)
            fits = placing.has_capacity(state, state.capacity.open_to(entry.gang), placing.request_of(state, demand))
            proposal = free_capacity.propose(state, Way.BACKFILL, demand) if fits else None
            if proposal and not self._awaits_ending_pods(entry, proposal.placement):
                self._start(proposal)
            else:
                failed.add(same)
                self._retry_at(one_model.waits_until(state, entry) if fits else math.inf)

    def _backfill_behind(self, head: queues.Waiting, in_turn: Iterator[queues.Waiting]) -> None:
        """Backfill: start later gangs that delay neither the blocked `head` nor, in mode ``backfill``, a gang in between.

        Start times are only computed once some gang fits, because usually none does.
        """
        state = self.state
        ahead: backfill.Shadow | None = None
        known: dict[object, backfill.Candidate] = {}  # Where identical gangs would go, until one starts.
        queued = (entry for entry in in_turn if not (entry.gone or self.reservations.is_blocked_by_quota(entry)))
        reserves = state.config.rules.overtaking is queue_config.Overtaking.UNLESS_ANY_DELAYED
        between = timetables.Conservative(state.snapshot, state.held, self.now) if reserves else timetables.Easy()
        for entry in itertools.islice(queued, state.config.easy_depth):
            gang, starts = entry.gang, False
            alike = entry.shape, gang.priority, state.snapshot.version
            # Only a refusal is shared. Identical gangs can differ in their preferences and in what is reserved against them.
            would_delay = (
                ahead
                and alike in known
                and not (between.allows(gang, ahead) and backfill.may_admit(state, gang, known[alike], ahead))
            )
            if not would_delay and (proposal := self._on_free_capacity(entry)):
                known[alike] = backfill.Candidate(state.snapshot.version, proposal.placement)
                ahead = ahead or placing.shadow(state, head)
                if starts := between.allows(gang, ahead) and backfill.admit(state, gang, known[alike], ahead):
                    self._start(proposal)
            between.add(gang, starts)


def with_ending_pods(state: StateView, entry: queues.Waiting, refusal: reasons.Rejection) -> reasons.Rejection:
    """Add `causes.PODS_TERMINATING` to a rejection if the gang will fit once the terminating pods are gone."""
    is_soon = refusal.reason is not reasons.Reason.SLOW and starts_soon(state, entry)
    return refusal.followed_by(causes.PODS_TERMINATING) if is_soon else refusal


def starts_soon(state: StateView, entry: queues.Waiting, but: Set[str] = frozenset()) -> bool:
    """Return whether a waiting gang, with the pods that it gets later, will fit once the terminating pods are gone.

    The terminating pods named in `staying_pods` are assumed to stay. Returns False if nothing is terminating.
    """
    if not state.foreign.ending or state.ledger.refusal_for_unlent(entry.gang):
        return False
    gang = placing.request_of_waiting(state, entry)
    gone = (state.foreign.ending | state.capacity.preemptible(gang, state.held)) - but
    return placing.fits(state, state.capacity.open_without(gang, gone, ()), gang)
