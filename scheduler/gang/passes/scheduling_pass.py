"""One scheduling pass over the queue, which starts gangs and preempts or moves others for them.

Gangs are tried by priority, then in submission order. Within a priority, running gangs with missing pods come first,
and gangs that must borrow quota come last, ordered by fair share if there are Tenant objects. When a gang does not fit,
``fifo`` stops, ``skip`` continues, ``easy`` continues with gangs that do not delay the first, and ``backfill`` with
gangs that delay none ahead of them. ``quick`` is ``skip`` ordered by starvation deadline.

A quota-blocked gang does not block other tenants. Quota is reserved for it from its deadline on, and at once in
``fifo``. A rejected shape (a group of identical gangs) is not retried until relevant capacity is freed. That saves time
and changes no decision, and neither do the shortcuts of `queue_walks`.

Whatever its priority, a borrower gets nothing that a gang needs which waits within a nominal quota; see
`nominal_quotas`.
"""

import itertools
import math
from collections.abc import Collection, Iterable, Iterator, Set
from dataclasses import dataclass, field, replace

from scheduler.gang import machine_state, queue_config, state_views
from scheduler.gang.constraints import separate_roles
from scheduler.gang.handlers import gang_starts, notice_periods
from scheduler.gang.parts import holdings, queues
from scheduler.gang.parts.reserved_capacity import AHEAD_OF_ALL, Purpose
from scheduler.gang.passes import better_placements, moves, queue_walks, replica_moves, timetables, victims
from scheduler.gang.preemption import move_search, partial_victims, prospects, rights
from scheduler.gang.queries import backfill, exclusions, lending, node_pools, placing, queue_order, resumable_gangs
from scheduler.gang.reservations import absent_gangs, endless_gangs, nominal_quotas, reserved_nodes, reserved_quotas
from scheduler.model import causes, gangs, reasons
from scheduler.placement import engine, placements
from scheduler.snapshot import bulk

PREEMPTORS = 8
"""With Tenant objects, the maximum number of gangs that preempt in one pass. A quota change can entitle hundreds."""

ROUNDS = 8
"""The number of rounds after which a pass no longer repeats for the sake of preemptors."""


@dataclass(slots=True, eq=False)
class SchedulingPass:
    """One scheduling pass over the queue.

    Attributes
    ----------
    refused : dict of tuple to Rejection
        The engine's rejections in this pass, cached by their inputs.
    moves_sought : int
        The number of defragmentation searches so far.
    search_again_at : float
        When another pass is needed to retry a search, or infinity.
    preemptors : int
        The number of gangs that have started by preemption.
    left_quota_to : set of str
        The gangs whose quota reservations have blocked other gangs in this pass.
    owners_changed : bool
        Whether the reservations of `nominal_quotas` may be out of date. They are only updated before they are needed.
    """

    state: machine_state.MachineState
    now: float
    refused: dict[tuple[object, ...], reasons.Rejection] = field(default_factory=dict)
    moves_sought: int = 0
    search_again_at: float = math.inf
    left_quota_to: set[str] = field(default_factory=set)
    preemptors: int = field(default=0, kw_only=True)
    owners_changed: bool = field(default=True, kw_only=True)
    _lends_more: bool = field(default=False, kw_only=True)
    _left_to_owners: bool = field(default=False, kw_only=True)
    _lent_gpus: dict[tuple[int, frozenset[str]], int] = field(default_factory=dict, kw_only=True)
    _followed: set[tuple[int, frozenset[str]]] = field(default_factory=set, kw_only=True)
    _in_vain: set[object] = field(default_factory=set, kw_only=True)
    _decisions: int = -1
    _prospects: tuple[tuple[int, int], prospects.Prospects] | None = None
    mover: moves.Mover = field(init=False)

    def __post_init__(self) -> None:
        self.mover = moves.Mover(self.state)

    def run(self) -> None:
        """Update the reservations and start every gang that can start, repeating while reservations end.

        Reserving nodes unblocks rejected gangs, which can get quota reserved for them in turn. To avoid a cycle, the
        reservations are not recomputed when a state repeats.
        """
        state, before = self.state, set()
        gang_starts.reserve_for_missing_pods(state, self.now)
        reserved_quotas.give_up_overtaken(state)
        self._reserve()
        rounds, decisions = 1, state.decisions
        self._serve()
        while self._is_open_again() or (
            decisions != state.decisions and rounds < ROUNDS and self._are_starts_contested()
        ):
            rounds, decisions = rounds + 1, state.decisions
            reserved = state.reservations.starving, frozenset(state.reservations.of(Purpose.QUOTA))
            if (outcome := (state.decisions, len(state.queue.waiting), reserved)) not in before:
                before.add(outcome)
                self._reserve()
            self._serve()

    def _are_starts_contested(self) -> bool:
        """Return whether a waiting gang might have the right to preempt one that this event has started.

        It then gets another turn now, while that start can still be withdrawn.
        """
        state = self.state
        started = [state.held[name] for name in state.outbox.started if state.config.preempt and name in state.held]
        if not started:
            return False
        every = (
            rights.Rights(gang, state.eviction_context(self.now, gang), state.config.shrink)
            for gang in self._possible_preemptors()
        )
        return any(own.over(each) for own in every for each in started)

    def _possible_preemptors(self) -> Iterator[gangs.Gang]:
        """Yield the first of each group of identical waiting gangs, unless it certainly has no victims."""
        queue, found = self.state.queue, self._current_prospects() if self.state.ledger.tree.fair else None
        shapes: Iterable[queues.Shape] = queue.shapes.values()
        if found is not None:
            lines = (line for by_tenant in queue.lines.values() for line in by_tenant.values())
            able = (
                each
                for each in lines
                if found.may_any_have_victims(each.tenant, each.priority, each.least_milli, each.serves)
            )
            shapes = (shape for line in able for shape in line.shapes)
        heads = (entry.gang for shape in shapes if (entry := shape.head()) and entry.gang.preempts)
        return filter(found.may_have_victims, heads) if found else heads

    def _is_open_again(self) -> bool:
        """Refresh the reservations after a round, and return whether the queue needs another round.

        It does if a reservation has ended, or if a gang got its reserved quota but did not fit. That gang needs nodes
        reserved now, because the next pass may be hours away.
        """
        state, before = self.state, self.state.reservations.of(Purpose.QUOTA)
        reserved_quotas.update(state)
        quota = state.reservations.of(Purpose.QUOTA)
        refused = [state.queue.waiting[name] for name in before if name in state.queue.waiting and name not in quota]
        served = self.left_quota_to.difference(quota)
        self.left_quota_to -= served
        # Owners and starving gangs affect each other's reservations, so each state is followed up only once.
        if quota.keys() != before.keys() and (outcome := (state.decisions, frozenset(quota))) not in self._followed:
            self._followed.add(outcome)
            self.owners_changed = True
        self._reserve_for_owners()
        lends_more, self._lends_more = self._lends_more, False
        if reserved_nodes.release_ended(state):
            return True
        return lends_more or bool(served) or not all(node_pools.reservations_in(state, each) for each in refused)

    def _reserve(self) -> None:
        """Update the quota and node reservations for starving gangs.

        Quota is updated before and after: a gang gets no nodes if its quota is reserved for another, and needs quota
        once it has nodes.
        """
        state, before = self.state, self.state.reservations.starving
        reserved_quotas.update(state)
        reserved_nodes.update(state, self.now)
        if state.reservations.starving != before:
            reserved_quotas.update(state)

    def _reserve_for_owners(self) -> None:
        """Update what is withheld from borrowers, and note whether one that was turned away deserves another round."""
        state, before = self.state, self.state.reservations.of(Purpose.NOMINAL)
        if self.owners_changed and state.ledger.quotas:
            self.owners_changed = False
            state.capacity.assumed.end()
            self._lends_more |= nominal_quotas.update(state)
            self._lends_more |= self._left_to_owners and before != state.reservations.of(Purpose.NOMINAL)

    def _serve(self) -> None:
        self._serve_queue()
        self._backfill_resumable()

    def _serve_queue(self) -> None:
        """Go through the queue once, with the algorithm that suits the queue mode and the preemption settings."""
        state, config = self.state, self.state.config
        notice_periods.reopen(state)
        absent_gangs.update(state)
        evicts = self._evicts_any()
        if not (config.rules.head_blocks or evicts) and self._serve_shapes():
            return
        if config.rules.is_strict and not (evicts or state.held.resumable or state.ledger.quotas):
            self._serve_heads()
        elif self._serve_in_order(may_evict=evicts or bool(state.held.resumable)):
            state.queue.unblock(state.snapshot.free_gpus)  # Victims may free more than was needed.
            self._serve_in_order(may_evict=False)  # The victims may also fit elsewhere.

    def _evicts_any(self) -> bool:
        """Return whether gangs that are not resumable may be evicted, or an earlier leader's eviction goes on."""
        state = self.state
        if self.now < state.notices.takes_ending_until:
            return True
        return state.config.preempt or state.config.defragment or bool(state.held.past_soft_or_idle_limit)

    def _may_evict_resumable(self, entry: queues.Waiting) -> bool:
        """Return False if counts of GPUs prove that a gang cannot start by moving resumable gangs, or evicting backfillers."""
        state = self.state
        if entry.gone or not state.held.resumable:
            return False
        if entry.gang.name in state.reservations.of(Purpose.STARVING):
            gpus = sum(state.held[name].gang.gpus for name in resumable_gangs.backfillers(state, entry.gang.name))
            if gpus and (self._evicts_any() or entry.shape.whole_gpus <= state.snapshot.free_gpus + gpus):
                return True
        return bool(self.mover.candidates(entry))

    def _may_any_evict_resumable(self, shapes: Iterable[queues.Shape], tenant: str = "") -> bool:
        """Apply `_may_evict_resumable` to the first gangs of some shapes, and to the starving gangs of one or any tenant."""
        owners = (each.owner for each in self.state.reservations.starving if tenant in ("", each.owner.tenant))
        starving = (self.state.queue.waiting.get(each.name) for each in owners)
        entries = filter(None, itertools.chain(starving, (each.head() for each in shapes)))
        return any(map(self._may_evict_resumable, entries))

    def _serve_shapes(self) -> bool:
        """Start every gang that fits, in queue order and without preemption. One rejection skips all identical gangs.

        Stop and return False if a gang might evict resumable ones in its turn.
        """
        state = self.state
        skipped = (each for each in state.queue.shapes.values() if each.blocked)
        if state.held.resumable and (state.notices.earlier or self._may_any_evict_resumable(skipped)):
            return False
        for entry in queue_order.heads_in_turn(state):
            if not (self._held_back(entry) or self._try(entry)) and self._may_evict_resumable(entry):
                return False
        return True

    def _backfill_resumable(self) -> None:
        """Start resumable gangs on the nodes of starving gangs. This comes last, so they fit nowhere else."""
        state, failed = self.state, set[object]()
        reserved = frozenset[str]().union(*(each.nodes for each in state.reservations.starving))
        rows = [row for node in reserved if (row := state.scoring.topology.row.get(node)) is not None]
        if not (rows and state.snapshot.gpu_free[rows].any()):
            return
        by_default = any(each.resumable for each in state.config.tenants)
        opted_in = (each for each in state.queue.waiting.values() if each.gang.resumable or by_default)
        small = (each for each in opted_in if each.shape.whole_gpus <= state.snapshot.free_gpus)
        able = (each for each in small if resumable_gangs.is_resumable(state, each.gang))
        for entry in queue_order.in_turn(state, sorted(able, key=lambda each: each.rank)):
            same = entry.shape.key[:-1], entry.gang.priority, state.queue.by_run_time and entry.shape
            if same in failed or entry.shape.declined or entry.gang.name in state.notices.postponed:
                continue
            hosts = [name for name in resumable_gangs.hosts(state, entry) if name not in state.notices.postponed]
            if not hosts or self._held_back(entry) or (self.preemptors and self._is_next_victim(entry)):
                continue
            state.capacity.assumed.end()
            asked = placing.asked_whole(state, entry, hosts=hosts)
            fits = engine.fits(state.capacity.open_to(entry.gang), asked, state.scoring, state.tiers)
            answer = placing.place(state, entry, hosts=hosts) if fits else None
            if isinstance(answer, placements.Placement) and not self._mixed(answer):
                self._start(entry, answer)
            else:
                failed.add(same)

    def _serve_heads(self) -> None:
        """Start gangs from the head of the queue until one does not fit. This is ``fifo`` without quotas or preemption."""
        queue, snapshot = self.state.queue, self.state.snapshot
        while (entry := queue.head()) is not None and not entry.shape.closed(snapshot.free_gpus):
            self._try(entry)

    def _serve_in_order(self, may_evict: bool) -> bool:
        """Try to start the waiting gangs one by one, preempting or moving others if `may_evict`; return whether it did so."""
        state, evicted = self.state, False
        searched: set[tuple[int, int, str]] = set()  # A failed victim search is not repeated for identical gangs.

        def lacks_capacity(entry: queues.Waiting) -> bool:
            nonlocal evicted
            if entry.gang.name in state.notices.postponed:  # It blocks nobody, as if it had started.
                if not (may_evict or self._held_back(entry)):
                    self._try(entry)
                return False
            same = id(entry.shape), entry.gang.priority, entry.gang.tenant
            evicts = may_evict and not entry.absent
            if evicts and same not in searched and self._may_regain_quota(entry):
                if self._preempt_or_move(entry):
                    evicted |= self._has_evicted(entry)
                    return False
                searched.add(same)
            if entry.gone or self._held_back(entry) or self._try(entry):
                return False
            if evicts and not entry.gone and same not in searched and self._preempt_or_move(entry):
                evicted |= self._has_evicted(entry)
                return False
            if not (entry.gone or entry.absent):
                searched.add(same)
            return not entry.gone  # A placement attempt may also have rejected it permanently.

        if not state.config.rules.head_blocks:
            walk = queue_walks.Walk(
                state, self._is_current, self._unchecked_quota_keys, self._may_any_evict if may_evict else None
            )
            for entry in walk:
                decisions = state.decisions
                lacks_capacity(entry)
                if state.ledger.tree.fair and state.decisions != decisions:  # The shares have changed.
                    searched.clear()
            return evicted
        in_turn = queue_order.in_turn(state, state.queue.in_order())
        for head in filter(lacks_capacity, in_turn):
            # A borrower at the head does not block the owners, for which it may be waiting itself.
            for each in lending.owners_behind(state, head.gang):
                lacks_capacity(each)
            if not state.config.rules.is_strict:
                self._serve_behind(head, in_turn)
            break
        return evicted

    def _unchecked_quota_keys(self, tenant: str) -> list[queues.Key]:
        """Return the positions of the reservations of quota that could block a tenant's gangs, and have blocked none yet."""
        reserved, ledger = self.state.reservations, self.state.ledger
        keys = [
            each.key for each in reserved.quota_concerning(tenant, ledger) if each.owner.name not in self.left_quota_to
        ]
        for_owners = not self._left_to_owners and any(each.load for each in reserved.of(Purpose.NOMINAL).values())
        return [*keys, AHEAD_OF_ALL] if for_owners else keys

    def _is_current(self) -> bool:
        """Return whether the reservations are up to date; see `_update_reserved_quota`."""
        return not self.state.ledger.quotas or (self._decisions == self.state.decisions and not self.owners_changed)

    def _has_evicted(self, entry: queues.Waiting) -> bool:
        """Follow up on a successful search for victims; return False if the gang still waits for the end of a notice."""
        state, name = self.state, entry.gang.name
        if name not in state.notices.postponed:
            self.owners_changed = True
            absent_gangs.update(state)
            return True
        state.capacity.assumed.end()
        if name not in state.notices.earlier:
            notice_periods.report_again(state, name)
        return False

    def _serve_behind(self, head: queues.Waiting, in_turn: Iterator[queues.Waiting]) -> None:
        """Backfill: start later gangs that delay neither the blocked `head` nor, in mode ``backfill``, a gang in between.

        Start times are only computed once some gang fits, because usually none does.
        """
        state = self.state
        ahead: backfill.Shadow | None = None
        known: dict[tuple[int, int], backfill.Candidate] = {}
        queued = (entry for entry in in_turn if not (entry.gone or self._held_back(entry)))
        reserves = state.config.rules.overtaking is queue_config.Overtaking.UNLESS_ANY_DELAYED
        between = timetables.Conservative(state.snapshot, state.held, self.now) if reserves else timetables.Easy()
        for entry in itertools.islice(queued, state.config.easy_depth):
            started = False
            if (candidate := self._candidate(entry, known)) is not None:
                ahead = ahead or placing.shadow(state, head)
                started = between.allows(entry.gang, ahead) and self._overtake(entry, candidate, ahead)
            between.add(entry.gang, started)

    def _overtake(self, entry: queues.Waiting, candidate: backfill.Candidate, ahead: backfill.Shadow) -> bool:
        """Backfill one gang unless that would delay the head of the queue; return whether it started."""
        state, now = self.state, self.now
        stays = (now + entry.gang.expected_s if entry.gang.expected_s else math.inf) > ahead.time
        if stays and candidate.harmless is None:
            candidate.harmless = backfill.beside(ahead, candidate.placement, state.scoring, state.tiers)
        if stays and not candidate.harmless:
            return False
        self._start(entry, replace(candidate.placement, gang=entry.gang))
        if stays:
            bulk.take_all(ahead.at_start, candidate.placement.grants)
        return True

    def _held_back(self, entry: queues.Waiting) -> bool:
        """Return whether a gang is blocked by its tenant's quota or by a quota reservation. A quota block is reported once."""
        ledger = self.state.ledger
        if ledger.allows(entry.gang):
            self._update_reserved_quota(entry)
            return self._is_quota_reserved(entry)
        refused = ledger.refusal(entry.gang) if entry.reported_reason is not reasons.Reason.QUOTA else None
        if refused is not None:
            self.state.report_refusal(entry, refused)
        return True

    def _may_regain_quota(self, entry: queues.Waiting) -> bool:
        """Return whether a quota-blocked gang may try to free quota by preemption."""
        evicts = self.state.config.preempt or bool(self.state.held.past_soft_or_idle_limit)
        if not evicts or entry.gone or self.state.ledger.allows(entry.gang):
            return False
        self._update_reserved_quota(entry)
        return not self._is_quota_reserved(entry)

    def _update_reserved_quota(self, entry: queues.Waiting) -> None:
        """Bring up to date the reservations of quota that can concern a gang."""
        state = self.state
        if not state.ledger.quotas:
            return
        if self._decisions != state.decisions:
            self._decisions = state.decisions
            if not state.reservations.of(Purpose.QUOTA).keys() <= state.queue.waiting.keys():
                reserved_quotas.update(state)
        if self.owners_changed and lending.may_borrow(state, entry.gang):
            self._reserve_for_owners()

    def _is_quota_reserved(self, entry: queues.Waiting) -> bool:
        """Return whether the quota that a gang needs is reserved for a starving gang or an owner, and note for whom."""
        reserved = exclusions.quota_against(self.state, entry) if self.state.ledger.quotas else None
        if reserved is not None and reserved.purpose is Purpose.NOMINAL:
            self._left_to_owners = True
        elif reserved is not None and reserved.purpose is Purpose.QUOTA:
            self.left_quota_to.add(reserved.owner.name)
        return reserved is not None

    def _try(self, entry: queues.Waiting, gone: Collection[str] = ()) -> bool:
        """Start a gang if it fits, and return whether it did. `gone` names the gangs just evicted for it."""
        placement = self._fit(entry, gone)
        if placement is not None:
            self._start(entry, placement)
        return placement is not None

    def _start(self, entry: queues.Waiting, placement: placements.Placement) -> None:
        if not self.owners_changed and self.state.reservations.of(Purpose.NOMINAL):
            self.owners_changed = nominal_quotas.are_changed_by(self.state, placement)
        gang_starts.start(self.state, entry, placement, self.now)

    def _fit(self, entry: queues.Waiting, gone: Collection[str] = ()) -> placements.Placement | None:
        """Return a placement for a waiting gang, or None.

        A new rejection is reported and blocks identical gangs. A permanent one removes the gang from the queue.
        """
        state = self.state
        state.capacity.assumed.end()
        if entry.shape.closed(state.capacity.snapshot.free_gpus):
            return None
        if self.preemptors and self._is_next_victim(entry):
            return None
        withheld = lending.withheld(state, entry.gang).nodes
        if withheld and entry.shape.refusal is not None and entry.shape.whole_gpus > self._free_beside(withheld):
            entry.shape.block(entry.shape.refusal, -1, withheld)
            return None
        answer = self._ask(entry, gone)
        if not isinstance(answer, placements.Placement) and state.capacity.assume_preemption(
            entry.gang, state.held, everywhere=bool(gone)
        ):
            other = placing.place(state, entry, gone)
            answer = other if isinstance(other, placements.Placement) else answer
        if isinstance(answer, placements.Placement):
            mixed = None if gone else self._mixed(answer)
            slow = None if gone or mixed else self._too_slow(entry, answer)
            entry.shape.declined = answer if slow else None
            if (refusal := mixed or slow) is None:
                return answer
            answer = refusal
        if answer.permanent:
            state.drop(entry, answer)
            self.owners_changed = True
        else:
            answer = with_ending_pods(state, entry, answer)
            entry.shape.block(answer, state.snapshot.version, exclusions.against(state, entry.gang, entry.key).nodes)
            state.report_refusal(entry, answer)
        return None

    def _is_next_victim(self, entry: queues.Waiting) -> bool:
        """Return whether a gang would borrow while preemptors wait for the next pass. They would evict it first."""
        ledger = self.state.ledger
        has_victims = entry.gang.name in self.state.notices.earlier
        return ledger.tree.fair and not (has_victims or ledger.entitled(entry.gang)) and self._defers_preemptors()

    def _defers_preemptors(self) -> bool:
        """Return whether this pass has had its `PREEMPTORS`, and schedule the next one if so."""
        if self.preemptors >= PREEMPTORS:
            self.search_again_at = min(self.search_again_at, self.now + partial_victims.SETTLED_S)
        return self.preemptors >= PREEMPTORS

    def _free_beside(self, nodes: frozenset[str]) -> int:
        """Return the number of free GPUs on all other nodes. Idle withheld GPUs would otherwise cause a search per shape."""
        free = self.state.snapshot
        if (key := (free.version, nodes)) not in self._lent_gpus:
            rows = [free.topology.row[node] for node in nodes if node in free.topology.row]
            self._lent_gpus[key] = free.free_gpus - sum(mask.bit_count() for mask in free.free_mask[rows].tolist())
        return self._lent_gpus[key]

    def _ask(self, entry: queues.Waiting, gone: Collection[str]) -> placements.Placement | reasons.Rejection:
        """Compute a waiting gang's placement, sharing rejections between gangs that differ only in run time or tenant."""
        state, shape = self.state, entry.shape
        if not shape.lasts_s or gone:
            return placing.place(state, entry, gone)
        trimmed = state.ledger.tree.by_model or entry.gang.min_member  # Its quota then shapes the request.
        alike = (
            state.snapshot.version,
            exclusions.against(state, entry.gang, entry.key).nodes,
            entry.gang.priority,
            shape.key[:-1] if trimmed else shape.request,
        )
        if alike not in self.refused:
            answer = placing.place(state, entry)
            if isinstance(answer, placements.Placement):
                return answer
            self.refused[alike] = answer
        return replace(self.refused[alike], gang=entry.gang.name)

    def _mixed(self, placement: placements.Placement) -> reasons.Rejection | None:
        """Return a rejection, and schedule a retry, if the gang should wait for one GPU model."""
        if refusal := better_placements.refusal_to_mix(self.state, placement):
            self.search_again_at = min(self.search_again_at, self.now + better_placements.RECHECK_S)
            self._retry_with_any_model(self.state.queue.waiting[placement.gang.name])
        return refusal

    def _retry_with_any_model(self, entry: queues.Waiting) -> None:
        """Schedule a pass for when a gang stops insisting on one GPU model."""
        if (until := endless_gangs.one_model_until(self.state, entry)) > self.now:
            self.search_again_at = min(self.search_again_at, until)

    def _too_slow(self, entry: queues.Waiting, placement: placements.Placement) -> reasons.Rejection | None:
        """Return a rejection, and schedule a retry, if the gang should wait for a faster placement."""
        better = better_placements.wait_for(self.state, entry, placement)
        if better is None:
            return None
        self.search_again_at = min(self.search_again_at, better.check_at)
        return reasons.Rejection(entry.gang.name, reasons.Reason.SLOW, placement.level, causes=(better.cause,))

    def _candidate(
        self, entry: queues.Waiting, known: dict[tuple[int, int], backfill.Candidate]
    ) -> backfill.Candidate | None:
        """Return a backfill placement for a gang, or None. It is cached for identical gangs until the snapshot changes."""
        alike = id(entry.shape), entry.gang.kube_priority if self.state.foreign.waiting else 0
        candidate = known.get(alike)
        if candidate is None or candidate.version != self.state.snapshot.version:
            answer = self._fit(entry)
            if answer is None:
                return None
            candidate = known[alike] = backfill.Candidate(self.state.snapshot.version, answer)
        return candidate

    def _preempt_or_move(self, entry: queues.Waiting) -> bool:
        """Try to start a gang by preempting, reclaiming from or moving other gangs; return whether it started."""
        state = self.state
        state.capacity.assumed.end()
        # While its wait for faster links pays, a gang does not evict those that have taken the placement it declined.
        if not entry.gang.preempts or (entry.shape.declined and self._too_slow(entry, entry.shape.declined)):
            return False
        if not (self._evicts_any() or self._may_evict_resumable(entry)):
            return False
        again = entry.gang.name in state.notices.earlier  # Skipping this search would withdraw a notice.
        if state.ledger.tree.fair and not again and (self._is_hopeless(entry) or self._defers_preemptors()):
            return False
        if notice_periods.share_victims(state, entry):
            return True
        if any(name in state.held and state.held[name].can_shrink for name in state.outbox.refilled()):
            self.search_again_at = min(self.search_again_at, self.now + partial_victims.SETTLED_S)
        search = victims.Preemptor(state, entry, self.now, self._try)
        may_move = not (search.followed or search.holders.held_back)
        # A move comes before a preemption, because nobody has to wait after it.
        if (
            may_move
            and self.mover.candidates(entry)
            and not search.fits_once_ended()
            and self.mover.move_resumable(entry)
        ):
            return True
        self._retry_with_any_model(entry)
        question = search.question()
        if question not in self._in_vain and (started := search.preempt()) is not None:
            self.preemptors += started and not again
            return started
        if not search.only_ending:
            self._in_vain.add(question)
        if any(each.since >= self.now and self._may_only_shrink(each) for each in state.held):
            self.search_again_at = min(self.search_again_at, self.now + partial_victims.SETTLED_S)
        if search.only_ending:
            return False
        if replica_moves.move(self.mover, search):
            return True
        moved = state.config.defragment and may_move and self._move(entry)
        return moved or (state.config.preempt and (search.preempt_with_pods() or search.preempt_unplanned()))

    def _may_only_shrink(self, holding: holdings.Holding) -> bool:
        """Return whether its user's protection, or its tenant's quota, may cover just a part of a running gang."""
        gang = holding.gang
        return bool(gang.protected_pods or (gang.min_member and holding.earlier_s and self.state.ledger.quotas))

    def _is_hopeless(self, entry: queues.Waiting) -> bool:
        """Return True if a cheap check proves that no preemption or move is possible for a waiting gang."""
        gang = entry.gang
        if self._has_other_ways(gang, entry.search_after) or self._may_evict_resumable(entry):
            return False
        may_move = replica_moves.are_possible(self.state, gang.tenant, entry.shape.least_milli)
        return not (may_move or self._current_prospects().may_have_victims(gang))

    def _may_any_evict(self, line: queues.Line, milli: int) -> bool:
        """Return False if no gang of a line that needs at least `milli` of quota would search for victims."""
        if self.preemptors >= PREEMPTORS and self.search_again_at <= self.now + partial_victims.SETTLED_S:
            return False
        if self.state.held.resumable and self._may_any_evict_resumable(line.shapes, line.tenant):
            return True
        if replica_moves.are_possible(self.state, line.tenant, milli):
            return True
        return self._has_other_ways(line) or self._current_prospects().may_any_have_victims(
            line.tenant, line.priority, milli, line.serves
        )

    def _has_other_ways(self, waits: gangs.Gang | queues.Line, search_after: float = 0.0) -> bool:
        """Return whether capacity might come from a move, or from pods outside the gangs."""
        state = self.state
        may_move = state.config.defragment and self.now >= search_after and self.moves_sought < move_search.SEARCHES
        if may_move or state.foreign.least < waits.kube_priority or self.now < state.notices.takes_ending_until:
            return True
        if state.foreign.least_on_plugins < waits.kube_priority:
            return True
        # A gang may claim terminating pods' capacity ahead of lower priorities.
        return (
            bool(state.foreign.ending)
            and min(self._current_prospects().lowest_elastic, state.queue.lowest_priority()) < waits.priority
        )

    def _current_prospects(self) -> prospects.Prospects:
        state = self.state
        version = state.decisions, state.held.removed
        if self._prospects is None or self._prospects[0] != version:
            claimed, exempt = state.records.claimed_share, exclusions.out_of_others_reach(state)
            self._prospects = version, prospects.of(state.ledger, state.held, self.now, claimed, exempt)
        return self._prospects[1]

    def _move(self, entry: queues.Waiting) -> bool:
        """Try to start a gang by moving running gangs to other nodes; return whether it started.

        Nothing is moved while non-gang pods overcommit a node, because they would take the freed capacity.
        """
        state, now = self.state, self.now
        exhausted = self.moves_sought >= move_search.SEARCHES and entry.gang.name not in state.notices.earlier
        if state.foreign.short or now < entry.search_after or exhausted:
            return False
        self.moves_sought += 1
        if moves.move(state, entry):
            return True
        entry.search_after = now + move_search.SEARCH_REST_S
        self.search_again_at = min(self.search_again_at, entry.search_after)
        return False


def with_ending_pods(
    state: state_views.StateView, entry: queues.Waiting, refusal: reasons.Rejection
) -> reasons.Rejection:
    """Add `causes.PODS_TERMINATING` to a rejection if the gang will fit once the terminating pods are gone."""
    is_soon = refusal.reason is not reasons.Reason.SLOW and starts_soon(state, entry)
    return refusal.followed_by(causes.PODS_TERMINATING) if is_soon else refusal


def starts_soon(state: state_views.StateView, entry: queues.Waiting, but: Set[str] = frozenset()) -> bool:
    """Return whether a waiting gang, with the pods that it gets later, will fit once the terminating pods are gone.

    The terminating pods named in `but` are assumed to stay. Returns False if nothing is terminating.
    """
    if not state.foreign.ending:
        return False
    gang = placing.asked_whole(state, entry)
    free = state.capacity.open_soon(gang, but=but)
    if not engine.fits(free, gang, state.scoring, state.tiers):
        return False
    if not gang.has_pod_rules:
        return True
    return isinstance(separate_roles.place(state.search.on(free), gang, state.held), placements.Placement)
