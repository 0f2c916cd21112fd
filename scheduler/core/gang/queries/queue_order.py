"""The order in which waiting gangs are served, once quotas and fair shares are taken into account."""

import heapq
import itertools
import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Protocol

from scheduler.core.gang import state_views
from scheduler.core.gang.parts import queues
from scheduler.core.gang.parts.reserved_capacity import Reservation
from scheduler.core.gang.queries import lending
from scheduler.core.gang.tenants import quotas
from scheduler.core.model import gangs

AFTER_OWNERS_S = 1e12
"""Added to the deadline of a gang that must borrow quota, so that it sorts last within its priority."""


class QuotaView(Protocol):
    """The part of the state on which the order of given queue entries depends."""

    @property
    def ledger(self) -> quotas.Ledger: ...

    @property
    def now(self) -> float: ...


def standing(state: QuotaView, gang: gangs.Gang, key: queues.Key) -> queues.Key:
    """Return a gang's effective queue key: `key`, moved to the end of its priority if the gang must borrow quota."""
    return key if not state.ledger.quotas or state.ledger.entitled(gang) else after_owners(key)


def after_owners(key: queues.Key) -> queues.Key:
    """Return the effective queue key of a gang that must borrow quota."""
    priority, deadline, number = key
    return priority, deadline + AFTER_OWNERS_S, number


def in_turn(state: QuotaView, entries: Iterable[queues.Waiting]) -> Iterator[queues.Waiting]:
    """Reorder queue entries so that, within each priority, gangs that must borrow quota come last, by fair share."""
    borrowers: list[queues.Waiting] = []
    for entry in entries:
        if borrowers and borrowers[0].negated_priority < entry.negated_priority:
            yield from _by_share(state, borrowers)
            borrowers = []
        if standing(state, entry.gang, entry.key) > entry.key:
            borrowers.append(entry)
        else:
            yield entry
    yield from _by_share(state, borrowers)


def lines_in_turn(
    state: state_views.StateView,
    entries: Callable[[queues.Line], Iterator[queues.Waiting]],
    position: Callable[[queues.Waiting], tuple[float, ...]] = lambda entry: (*entry.rank, entry.turn),
    select: Callable[[queues.Line, Iterator[queues.Waiting]], Iterator[queues.Waiting]] = lambda _, borrowers: (
        borrowers
    ),
) -> Iterator[queues.Waiting]:
    """Yield gangs as `in_scheduling_order` does, but read a tenant's borrowers only in its turn.

    It needs Tenant objects. `entries` yields the gangs of a tenant's queue that take part, sorted by `position`.
    `select` may leave out borrowers, which does not change the order of the others.
    """
    for _, lines in sorted(state.queue.lines.items(), reverse=True):
        owners = set[queues.Waiting]()
        for entry in _within_quota(state, lines.values(), entries, position):
            owners.add(entry)
            yield entry
        rest = ((line, itertools.filterfalse(owners.__contains__, entries(line))) for line in lines.values())
        borrowers = {
            line.tenant: ((*first.key, first.turn), select(line, itertools.chain((first,), others)))
            for line, others in rest
            if (first := next(others, None))
        }
        yield from state.ledger.shares.in_turn(state.ledger.use, borrowers, state.now)


def _within_quota(
    state: state_views.StateView,
    lines: Iterable[queues.Line],
    entries: Callable[[queues.Line], Iterator[queues.Waiting]],
    position: Callable[[queues.Waiting], tuple[float, ...]],
) -> Iterator[queues.Waiting]:
    """Yield the gangs that fit in their tenant's nominal quota when their turn comes."""
    ledger, removals = state.ledger, -1
    reached: tuple[float, ...] = ()
    while removals != state.held.removal_count:  # Only a preemption can bring more gangs within their quota.
        removals, borrowing = state.held.removal_count, set[queues.Shape]()
        able = (line for line in lines if ledger.may_be_entitled(line.tenant, line.least_milli))
        for entry in heapq.merge(
            *((each for each in entries(line) if each.shape not in borrowing) for line in able), key=position
        ):
            if not ledger.entitled(entry.gang):
                borrowing.add(entry.shape)
            elif position(entry) > reached:
                reached = position(entry)
                yield entry
                if removals != state.held.removal_count:
                    break


def heads_in_turn(state: state_views.StateView) -> Iterator[queues.Waiting]:
    """Yield gangs as `in_scheduling_order` does, but skip the rest of a request group once one of them has not started."""
    heads = state.queue.heads(state.snapshot.free_gpus)

    def line(own: list[queues.Head], priority: int) -> Iterator[queues.Waiting]:
        while own and _first_negated_priority(own) == priority:
            shape = heapq.heappop(own)[-1]
            entry = shape.head()
            if entry is not None and not shape.is_still_refused(state.snapshot.free_gpus):
                yield entry
                if entry.gone and (following := shape.head()) is not None:
                    place = following.rank, following.turn, shape
                    heapq.heappush(own if following.negated_priority == priority else heads, place)

    while heads:
        priority, borrowers = _first_negated_priority(heads), dict[str, list[queues.Head]]()
        for entry in line(heads, priority):
            if standing(state, entry.gang, entry.key) > entry.key:
                borrowers.setdefault(_sharer(state, entry), []).append((entry.rank, entry.turn, entry.shape))
            else:
                yield entry
        if borrowers:
            lines = {
                tenant: (_first_deadline_and_number(own), line(own, priority)) for tenant, own in borrowers.items()
            }
            yield from state.ledger.shares.in_turn(state.ledger.use, lines, state.now)


def _first_negated_priority(heads: list[queues.Head]) -> int:
    (negated_priority, _, _, _), _, _ = heads[0]
    return negated_priority


def _first_deadline_and_number(heads: list[queues.Head]) -> tuple[float, int]:
    (_, _, deadline, number), _, _ = heads[0]
    return deadline, number


def _by_share(state: QuotaView, borrowers: Sequence[queues.Waiting]) -> Iterator[queues.Waiting]:
    """Order borrowing gangs of one priority by their tenants' fair shares."""
    by_tenant: dict[str, list[queues.Waiting]] = {}
    for entry in borrowers:
        by_tenant.setdefault(_sharer(state, entry), []).append(entry)
    lines = {tenant: (own[0].key, iter(own)) for tenant, own in by_tenant.items()}
    return state.ledger.shares.in_turn(state.ledger.use, lines, state.now)


def _sharer(state: QuotaView, entry: queues.Waiting) -> str:
    """Return the tenant by whose share a borrower is ordered. Without Tenant objects, all have one and keep their order."""
    return entry.gang.tenant if state.ledger.tree.has_tenant_objects else ""


def beside_starving(
    state: state_views.StateView, gang: gangs.Gang, key: queues.Key, starving: Reservation
) -> queues.Key:
    """Return a gang's effective queue key for comparison with a starving gang's reservation.

    If both borrow, fair share decides which is ahead. Otherwise the tenant with the oldest gangs would reserve
    every node that becomes free. An owner is ahead of a gang that would borrow from it, whatever their priorities.
    A tenant does not borrow from itself, or its small gangs would overtake its large one for ever.
    """
    if not state.ledger.quotas:
        return key
    priority, _, number = key
    first = None if state.config.rules.head_blocks else state.queue.waiting.get(starving.owner.name)
    if first is not None and gang.tenant == first.gang.tenant and key > first.key:
        return priority, math.inf, number
    own = standing(state, gang, key)
    if state.ledger.lends_to(gang, starving.owner) or state.ledger.is_within_unlent(gang):
        return min(own, starving.key)
    if own == key:
        return own
    if has_fairer_claim(state, gang, starving.owner):
        return priority, AFTER_OWNERS_S / 2, number
    return (priority, math.inf, number) if state.ledger.goes_before(starving.owner, gang, state.now) else own


def has_fairer_claim(state: state_views.StateView, gang: gangs.Gang, starving: gangs.Gang) -> bool:
    """Return whether fair share lets a gang use what is reserved for another.

    Only gangs that waited when the reservation began may, so that it ends. Where the head of the queue blocks the
    others, fair share alone decides, as it does for the head.
    """
    entry, theirs = state.queue.waiting.get(gang.name), state.queue.waiting.get(starving.name)
    is_later = theirs is not None and (entry.since if entry else state.now) > theirs.reserved_since
    return (state.config.rules.head_blocks or not is_later) and state.ledger.goes_before(gang, starving, state.now)


def owners_wait(state: state_views.StateView, gang: gangs.Gang) -> bool:
    """Return whether an elastic gang should start without borrowing quota for its optional pods.

    That is the case while another tenant's gang of at least the same priority waits within its own quota, and while
    anything is withheld from borrowers.
    """
    if not state.ledger.quotas or gang.minimum == gang.size:
        return False
    if lending.as_borrower(state, gang).reservations:
        return True
    ledger, ahead = state.ledger, (lines for priority, lines in state.queue.lines.items() if priority >= gang.priority)
    others = (line for lines in ahead for line in lines.values() if line.tenant != gang.tenant)
    shapes = (
        shape for line in others if ledger.may_be_entitled(line.tenant, line.least_milli) for shape in line.shapes
    )
    return any(ledger.entitled(entry.gang) for shape in shapes if (entry := shape.head()))
