"""A walk over the queue that leaves out the gangs whose attempt would change nothing.

After one gang has failed, identical gangs are left out until the state changes. With Tenant objects, a borrower is not
tried at all if it cannot fit or has no quota, and cannot have victims. Usually that holds for a tenant's whole queue.
"""

import functools
import itertools
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from scheduler.core.gang import state_views
from scheduler.core.gang.parts import queues, run_limits
from scheduler.core.gang.passes import pass_reservations
from scheduler.core.gang.queries import added_nodes, evictable_backfill, longer_jobs, queue_order, unlent_swaps
from scheduler.core.model import reasons


class PreemptionTraits(NamedTuple):
    """What can give a gang other rights to preempt than the rest of its equivalence class, and so another result."""

    has_overrun: bool = False
    is_paused: bool = False
    has_claimed_share: bool = False
    has_stopped_waiting_for_nodes: bool = False
    cannot_preempt_longer_jobs: bool = False
    awaits_unlent_swap: bool = False
    cannot_backfill_for_own_tenant: bool = False


NO_TRAITS = PreemptionTraits()


class _FailureKey(NamedTuple):
    """Gangs with the same key fail alike. `reservation_ahead` is the last unchecked quota reservation ahead of them."""

    equivalence_class: queues.Equals
    reservation_ahead: queues.Key | None
    traits: PreemptionTraits = NO_TRAITS


@dataclass(slots=True, eq=False)
class Walk:
    """Yields waiting gangs in the order of `queue_order.in_scheduling_order`.

    The caller tries each before taking the next.

    Attributes
    ----------
    reservations : PassReservations
        Until they are up to date, no gang is left out. Behind each unchecked key, one gang of every request group is tried.
    may_evict : callable
        Returns False if no gang of a tenant's queue that needs so many milli-GPUs, or more, can start by evicting others.
    _failures : dict
        For each `_FailureKey` of which one gang has failed, whether it lacked quota.
    _classes_lacking_capacity, _classes_lacking_quota : set of EquivalenceClass
        The classes whose gangs would all fail: all for capacity, or some for quota, which each gang has to report.
    """

    state: state_views.StateView
    reservations: pass_reservations.PassReservations
    may_evict: Callable[[queues.Line, int], bool]
    _failed: dict[_FailureKey, bool] = field(default_factory=dict)
    _unfit: set[queues.Equals] = field(default_factory=set)
    _refused: set[queues.Equals] = field(default_factory=set)

    def __iter__(self) -> Iterator[queues.Waiting]:
        state, latest = self.state, self.state.queue.added

        def entries(line: queues.Line) -> Iterator[queues.Waiting]:
            return (entry for _, turn, entry in line.order.copy() if turn <= latest)

        if state.ledger.tree.has_tenant_objects:
            in_turn = queue_order.lines_in_turn(state, entries, select=self._select)
        else:
            in_turn = queue_order.in_turn(state, state.queue.in_order(without=self._unfit))
        for entry in in_turn:
            if (equals := entry.equals) in self._unfit or (equals in self._refused and not _is_unreported(entry)):
                continue
            same, has_notice = self._group(entry, bars(state, entry)), self._has_given_notice(entry)
            if has_notice or same not in self._failed or (self._failed[same] and _is_unreported(entry)):
                before = self._version()
                yield entry
                if before != self._version():
                    for known in (self._failed, self._unfit, self._refused):
                        known.clear()
                elif not (entry.absent or has_notice):
                    self._failed[same] = not state.ledger.is_within_limits(entry.gang)
                    self._note_equals(entry)
                    if len(self._unfit) == len(state.queue.equals):
                        return

    def _note_equals(self, entry: queues.Waiting) -> None:
        """After a gang has failed, record its equivalence class as failed if all gangs of the class would now fail too."""
        queue, notices, equals = self.state.queue, self.state.notices, entry.equals
        noticed = filter(None, map(queue.waiting.get, (*notices.earlier, *notices.postponed)))
        if entry.gone or any(each.equals == equals for each in noticed):
            return
        (_, _, first), (_, _, last) = queue.equals[equals][0], queue.equals[equals][-1]
        between = (key for key in self.reservations.unchecked_keys(entry.gang.tenant) if first.key <= key < last.key)
        failed = [
            self._failed.get(each) for each in (self._group(first), *(_FailureKey(equals, key) for key in between))
        ]
        if None not in failed:
            (self._refused if any(failed) else self._unfit).add(equals)

    def _group(self, entry: queues.Waiting, traits: PreemptionTraits = NO_TRAITS) -> _FailureKey:
        """Return the key that a gang shares with all gangs whose attempt would fail if its own does."""
        behind = max(
            (key for key in self.reservations.unchecked_keys(entry.gang.tenant) if key < entry.key), default=None
        )
        return _FailureKey(entry.equals, behind, traits)

    def _version(self) -> tuple[int, ...]:
        """Return a value that changes with every attempt that can help another gang."""
        state = self.state
        return (
            state.decisions,
            state.held.removal_count,
            len(state.queue.waiting),
            len(state.notices.postponed),
            self.reservations.are_current(),
        )

    def _has_given_notice(self, entry: queues.Waiting) -> bool:
        """Return whether a gang's victims have been given notice of eviction, in this pass or an earlier one."""
        return entry.gang.name in self.state.notices.earlier or entry.gang.name in self.state.notices.postponed

    def _select(self, line: queues.Line, borrowers: Iterator[queues.Waiting]) -> Iterator[queues.Waiting]:
        """Yield the borrowers in a tenant's queue that may start or evict, or that lack quota and have not reported it."""
        notices = self.state.notices
        version: tuple[tuple[int, ...], list[queues.Key]] = (), []
        while version != (version := (self._version(), self.reservations.unchecked_keys(line.tenant))):
            _, unchecked = version
            reserved = [key for key in unchecked if key[0] <= -line.priority]
            may_skip = self.reservations.are_current() and not reserved
            hopeful, over_quota = self._sort_shapes(line) if may_skip else (set(line.shapes), set())
            any_notice = notices.earlier or notices.postponed
            for entry in borrowers if hopeful or over_quota or any_notice else ():
                shape = entry.shape
                if (
                    shape in hopeful
                    or (shape in over_quota and _is_unreported(entry))
                    or (any_notice and self._has_given_notice(entry))
                ):
                    yield entry
                    if version != (self._version(), self.reservations.unchecked_keys(line.tenant)):
                        break
                    if all(key < entry.key for key in reserved) and (same := self._group(entry)) in self._failed:
                        hopeful.discard(shape)
                        if self._failed[same]:
                            over_quota.add(shape)
                        if not (hopeful or over_quota or any_notice):
                            break

    def _sort_shapes(self, line: queues.Line) -> tuple[set[queues.Shape], set[queues.Shape]]:
        """Return the request groups of a tenant's queue that may start or evict, and those that quota does not allow."""
        free_gpus, over_quota = self.state.snapshot.free_gpus, self._over_quota(line)
        hopeful = {shape for shape in line.shapes if not shape.is_still_refused(free_gpus)} - over_quota
        if self.may_evict(line, line.least_milli):
            needs = sorted({shape.least_milli for shape in line.shapes})
            able = set(itertools.takewhile(functools.partial(self.may_evict, line), needs))
            hopeful.update(shape for shape in line.shapes if shape.least_milli in able)
        return hopeful, over_quota

    def _over_quota(self, line: queues.Line) -> set[queues.Shape]:
        ledger, tree = self.state.ledger, self.state.ledger.tree
        if not (line.guaranteed or tree.has_ceiling(line.tenant) or tree[line.tenant].has_children):
            return set()
        if line.guaranteed or tree.by_model or tree.withheld_models:
            return {
                shape for shape in line.shapes if (entry := shape.head()) and not ledger.is_within_limits(entry.gang)
            }
        needs = sorted({shape.least_milli for shape in line.shapes})
        allowed = set(itertools.takewhile(functools.partial(ledger.allows_more, line.tenant), needs))
        return {shape for shape in line.shapes if shape.least_milli not in allowed}


def bars(state: state_views.StateView, entry: queues.Waiting) -> PreemptionTraits:
    """Return the facts about a gang's right to preempt in which it may differ from equivalent gangs."""
    gang, limits = entry.gang, state.disruptions
    may_have_longer_jobs = bool(state.held.resumable and entry.shape.lasts_s)
    has_own_host = any(each.owner.tenant == gang.tenant for each in state.reservations.starving)
    return PreemptionTraits(
        has_overrun=bool(limits.overran) and run_limits.workload(gang) in limits.overran,
        is_paused=bool(run_limits.paused_for(gang, limits.paused)),
        has_claimed_share=gang.name in state.records.claimed_share,
        has_stopped_waiting_for_nodes=added_nodes.is_exempt(state, gang.name),
        cannot_preempt_longer_jobs=may_have_longer_jobs and not longer_jobs.may_displace(state, entry),
        awaits_unlent_swap=state.now < unlent_swaps.allowed_from(state, entry),
        cannot_backfill_for_own_tenant=has_own_host and not evictable_backfill.can_backfill(state, entry),
    )


def _is_unreported(entry: queues.Waiting) -> bool:
    return entry.reported_reason is not reasons.Reason.QUOTA
