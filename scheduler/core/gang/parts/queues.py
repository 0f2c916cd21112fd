"""The queue of waiting gangs. Gangs with identical requests form a request group.

One rejection applies to all gangs of a request group, and the group stays blocked until relevant capacity is freed. The
cost of a scheduling pass therefore depends on the number of request groups, not of gangs.
"""

import heapq
import math
import operator
import sys
from bisect import bisect_left, insort
from collections import Counter
from collections.abc import Callable, Container, Hashable, Iterator
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from scheduler.core.gang.parts.sweeps import Sweeps
from scheduler.core.gang.tenants import quota_cover, quotas
from scheduler.core.model import gangs, node_constraints, reasons, requests
from scheduler.core.placement import placements
from scheduler.core.placement.feasibility import refusals


class ShapeKey(NamedTuple):
    """What must be equal for two gangs to share a request group. The placement engine reads only `request`."""

    request: tuple[Hashable, ...]
    tenant: str
    borrowing_terms: Hashable
    run_time: Hashable

    @property
    def without_run_time(self) -> tuple[Hashable, ...]:
        return self.request, self.tenant, self.borrowing_terms


Key = tuple[int, float, int]
"""A queue position: negated priority, starvation deadline (0 outside mode ``quick``), and submission number.

It decides which reservations exclude a gang. Queue entries and reservations have a property for each part that is read.
"""

FRONT = -1e11
"""Stands for the deadline in the key of a gang whose reservation has begun. It is finite so that offsets apply."""

RECOVERING = 2 * FRONT
"""Stands for the deadline in the key of a gang that is recovering from lost nodes, in every queue mode."""

Rank = tuple[int, bool, float, int]
"""The order in which gangs are tried: a `Key`, with False after the priority for those that are tried first."""

type RankedEntry = tuple[Rank, int, Waiting]
"""An item of the queue's sorted lists and heaps: a rank, the `entry_id` that breaks ties, and the queue entry.

This, `Key` and `Rank` are plain tuples, because a scheduling pass builds many, and named tuples are much slower to
build.
"""

_entry_of: Callable[[RankedEntry], Waiting] = operator.itemgetter(2)
_position_of: Callable[[RankedEntry], tuple[Rank, int]] = operator.itemgetter(0, 1)

type Equals = tuple[Shape, int, str]
"""A request group, priority and tenant. Of the gangs that share them, a pass usually tries only the first."""


class Outlook(NamedTuple):
    """A cached list of the running gangs that block a request group indefinitely.

    `blockers` are among the `staying` gangs, which have no expected end. The answer is reused up to the time `until`.
    """

    staying: frozenset[str]
    blockers: tuple[str, ...]
    until: float


@dataclass(slots=True, eq=False)
class Waiting:
    """The queue entry of one waiting gang.

    Attributes
    ----------
    entry_id : int
        A unique entry number. A gang that is requeued at its former position gets a new one.
    reported_reason : Reason or None
        The last reported wait reason.
    furthest_reported_stage : int
        The highest `refusal_changes.STAGE` reported so far.
    search_after : float
        The earliest time for the next defragmentation search.
    moves_sought : object
        The input of the last search among resumable gangs that has failed.
    awaits_new_pods : bool
        The gang was evicted and has no new pods yet, so it may not preempt; see `QueueConfig.awaits_pods`.
    priority_deadline : float
        When lower-priority gangs must stop overtaking it. Infinite unless that is before `deadline`.
    deadline : float
        From when it starves; see `deadlines.starves_at`.
    is_large : bool
        Whether it needs half of the GPUs that it can use, or more, and is therefore tried first.
    backfill_until, quota_backfill_until : float
        The earliest times ever predicted for its nodes, while they add no debt, and for its quota.
    reserved_since : float
        When nodes or quota were first reserved for it against its own priority.
    outranked_at : float
        When its reserved nodes or quota were first held only by gangs that had the right to overtake it.
    declined_at : float
        When it first declined a slow placement. For a gang that is queued again, that may have been at any time `since`.
    replicas_sought, replicas_sought_at
        The input of its last search for replicas to move if that has failed, and the time of that search.
    moved_services : tuple of ServiceName
        The services of which that search has moved a replica, until they have recovered.
    planned_moves : tuple of str
        The replicas that are to follow.
    """

    gang: gangs.Gang
    key: Key
    turn: int
    since: float
    shape: Shape
    reported_reason: reasons.Reason | None = None
    furthest: int = -1
    search_after: float = 0.0
    gone: bool = False
    absent: bool = False
    priority_deadline: float = math.inf
    deadline: float = math.inf
    is_large: bool = False
    backfill_until: float = math.inf
    quota_backfill_until: float = math.inf
    reserved_since: float = math.inf
    outranked_at: float = -math.inf
    declined_at: float = field(default=math.inf, kw_only=True)
    replicas_sought: object = None
    replicas_sought_at: float = -math.inf
    moved_services: tuple[gangs.ServiceName, ...] = ()
    planned_moves: tuple[str, ...] = ()
    moves_sought: object = None

    @property
    def negated_priority(self) -> int:
        """The first part of `key`: the gang's priority, negated so that higher priorities sort first."""
        negated_priority, _, _ = self.key
        return negated_priority

    @property
    def sort_deadline(self) -> float:
        """The second part of `key`: the starvation deadline, `FRONT`, `RECOVERING`, or 0 outside mode ``quick``."""
        _, deadline, _ = self.key
        return deadline

    @property
    def at_front(self) -> bool:
        """Whether it goes first within its priority, because its reservation has begun or it is recovering."""
        return self.sort_deadline <= FRONT

    @property
    def is_recovering(self) -> bool:
        """Whether it lost nodes while it was running. It then stays at the front of its priority until it starts."""
        return self.sort_deadline == RECOVERING

    @property
    def rank(self) -> Rank:
        """The sort key for the order in which gangs are tried.

        It is `key`, except that large gangs and those at the front go first within their priority.
        """
        negated_priority, deadline, number = self.key
        return negated_priority, not (self.is_large or deadline <= FRONT), deadline, number

    @property
    def equals(self) -> Equals:
        """Its request group, priority and tenant. Gangs that share all three are interchangeable in a pass."""
        return self.shape, self.gang.priority, self.gang.tenant

    @property
    def first_deadline(self) -> float:
        """The time after which capacity may be reserved for this waiting gang, so that it does not starve.

        It is the earlier of its deadlines for being overtaken by gangs of equal priority and of lower priority.
        """
        return min(self.deadline, self.priority_deadline)

    def is_between_deadlines(self, now: float) -> bool:
        """Return whether lower-priority gangs may no longer overtake this gang, while gangs of equal priority still may."""
        return self.priority_deadline <= now < self.deadline

    @property
    def behind_equals(self) -> Key:
        """A queue key that sorts after all gangs of this priority, and before all lower priorities."""
        return self.negated_priority, math.inf, sys.maxsize

    @property
    def priority_key(self) -> Rank:
        """The queue sort key that uses the time after which lower-priority gangs may no longer overtake this gang."""
        return self.negated_priority, False, self.priority_deadline, self.number

    @property
    def number(self) -> int:
        """The gang's submission sequence number."""
        _, _, number = self.key
        return number


@dataclass(slots=True, eq=False)
class Shape:
    """A group of waiting gangs with identical requests, which share one cached rejection.

    Attributes
    ----------
    heap : list of RankedEntry
        The entries. Those that have left the queue are removed lazily.
    refusal : Rejection or None
        The engine's last rejection, or None before the first.
    refusal_version : int
        The snapshot version on which `refusal` was computed.
    last_answer : tuple of (int, Rejection or None)
        The rejection for a later snapshot version. It is only reported, and affects no decision.
    last_question : tuple of (object, Rejection or None)
        The same for outside queries, keyed by version and reservations. Event handling never reads it.
    blocked : bool
        Whether placement is skipped until relevant capacity is freed.
    whole_gpus : int
        A lower bound on the free whole GPUs that one gang needs.
    lasts_s : int
        The gangs' expected run time, rounded up. 0 outside mode ``quick``.
    least_milli : int
        The minimum quota that one gang needs, in milli-GPUs.
    excluded_reserved_nodes : frozenset of str
        The reserved nodes that were excluded for `refusal`. They can change without a new snapshot version.
    cached_blockers : CachedBlockers or None
        The cached answer of `EndlessGangs.blockers`.
    reserve_after : float
        The earliest time for the next search for nodes to reserve, after one has failed.
    fits_alone : tuple of (bool, float)
        Whether a gang fits on the nodes that work and are not booked, and until when that answer is reused.
    declined_placement : Placement or None
        The placement that was last free, if the gang chose to wait for faster links instead.
    usable : int
        The cached answer of `node_pools.usable`, or 0.
    """

    key: ShapeKey
    whole_gpus: int
    lasts_s: int = 0
    heap: list[RankedEntry] = field(default_factory=list)
    count: int = 0
    refusal: reasons.Rejection | None = None
    asked: int = 0
    last_answer: tuple[int, reasons.Rejection | None] = (-1, None)
    last_question: tuple[object, reasons.Rejection | None] = (-1, None)
    blocked: bool = False
    least_milli: int = -1
    kept_nodes: frozenset[str] = frozenset()
    outlook: Outlook | None = None
    reserve_after: float = -math.inf
    fits_alone: tuple[bool, float] = (True, -math.inf)
    declined: placements.Placement | None = None
    usable: int = 0

    @property
    def tenant(self) -> str:
        """The tenant of the gangs, or "" unless the queue is grouped `Queue.by_tenant`."""
        return self.key.tenant

    def head(self) -> Waiting | None:
        """Return the first gang in queue order among this group of gangs with identical requests, or None."""
        while self.heap:
            _, _, entry = self.heap[0]
            if not entry.gone:
                return entry
            heapq.heappop(self.heap)
        return None

    def block(self, refused: reasons.Rejection, version: int, kept_nodes: frozenset[str] = frozenset()) -> None:
        """Cache a rejection for this group of gangs with identical requests, and skip the group until capacity is freed."""
        self.refusal, self.asked, self.blocked, self.kept_nodes = refused, version, True, kept_nodes

    def is_still_refused(self, free_gpus: int) -> bool:
        """Return whether this group of identical gangs can be skipped, because it was rejected and still cannot fit.

        Either no relevant capacity was freed since, or one gang needs more than `free_gpus`.
        """
        return self.blocked or (self.refusal is not None and self.whole_gpus > free_gpus)


@dataclass(slots=True, eq=False)
class Line:
    """A tenant's queue for one priority. Its summary fields let a scheduling pass skip all its gangs at once.

    Attributes
    ----------
    order : list of RankedEntry
        The entries in queue order.
    request_groups : dict of RequestGroup to int
        The number of its gangs in each request group.
    least_milli : int
        The lowest `Shape.least_milli`.
    kube_priority, guaranteed, serves
        The highest `Gang.kube_priority` of the gangs that it has had, whether any avoided borrowing, and any was a service.
    """

    tenant: str
    priority: int
    order: list[RankedEntry] = field(default_factory=list)
    shapes: dict[Shape, int] = field(default_factory=dict)
    least_milli: int = sys.maxsize
    kube_priority: int = -sys.maxsize
    guaranteed: bool = False
    serves: bool = False

    def add(self, entry: Waiting) -> None:
        insort(self.order, (entry.rank, entry.turn, entry))
        self.shapes[entry.shape] = self.shapes.get(entry.shape, 0) + 1
        self.least_milli = min(self.least_milli, entry.shape.least_milli)
        self.kube_priority = max(self.kube_priority, entry.gang.kube_priority)
        self.guaranteed |= entry.gang.guaranteed or entry.gang.avoids_borrowing
        self.serves |= entry.gang.serves

    def past_deadline(self, now: float) -> Iterator[Waiting]:
        """Yield the entries that are past their starvation deadline, earliest deadline first."""
        return _past(self.order, now, math.inf)

    def remove(self, entry: Waiting) -> None:
        del self.order[bisect_left(self.order, (entry.rank, entry.turn))]
        self.shapes[entry.shape] -= 1
        if not self.shapes[entry.shape]:
            del self.shapes[entry.shape]
            self.least_milli = min((shape.least_milli for shape in self.shapes), default=sys.maxsize)


Head = tuple[Rank, int, Shape]
"""The rank and entry number of a request group's first gang, and the group."""


@dataclass(slots=True, eq=False)
class Queue:
    """All waiting gangs in queue order, also grouped by identical requests into request groups.

    Attributes
    ----------
    by_tenant : bool
        Whether gangs of different tenants always get different request groups.
    added : int
        The number of entries ever added.
    of_tenant : Counter of str
        The number of waiting gangs of each tenant. Maintained only with `by_tenant`.
    tenant_queues : dict of priority to dict of tenant to TenantQueue
        Maintained only with `by_tenant`.
    by_run_time : bool
        Whether gangs that an advance reservation may treat differently get different request groups.
    equivalence_classes : dict of EquivalenceClass to list
        Their entries in queue order.
    """

    by_tenant: bool = False
    waiting: dict[str, Waiting] = field(default_factory=dict)
    shapes: dict[ShapeKey, Shape] = field(default_factory=dict)
    added: int = 0
    _order: list[RankedEntry] = field(default_factory=list)
    by_run_time: bool = False
    of_tenant: Counter[str] = field(default_factory=Counter)
    _priority_order: list[RankedEntry] = field(default_factory=list)
    lines: dict[int, dict[str, Line]] = field(default_factory=dict)
    equals: dict[Equals, list[RankedEntry]] = field(default_factory=dict, init=False)
    sweeps: Sweeps = field(default_factory=Sweeps, init=False)

    def copy(self) -> Queue:
        """Return an independent copy, including the cached rejections."""
        other = Queue(self.by_tenant, added=self.added, by_run_time=self.by_run_time)
        other.sweeps = self.sweeps.copy()
        other.shapes = {key: replace(shape, heap=[], count=0) for key, shape in self.shapes.items()}
        for rank, turn, entry in self._order:
            own = replace(entry, shape=other.shapes[entry.shape.key])
            other.waiting[entry.gang.name] = own
            other._order.append((rank, turn, own))
            other._join(own)
        other._priority_order = [
            (rank, turn, other.waiting[each.gang.name]) for rank, turn, each in self._priority_order
        ]
        return other

    def add(
        self, gang: gangs.Gang, number: int, now: float, due: float = 0.0, lasts_s: int = 0, is_large: bool = False
    ) -> Waiting:
        """Insert a gang, ordered by priority, then starvation deadline (`due`), then submission `number`."""
        shape = self._shape(gang, lasts_s)
        self.added += 1
        entry = Waiting(gang, (-gang.priority, due, number), self.added, now, shape, is_large=is_large)
        self.waiting[gang.name] = entry
        self.sweeps.count(gang, +1)
        insort(self._order, (entry.rank, entry.turn, entry))
        self._join(entry)
        return entry

    def move(self, entry: Waiting, at_front: bool, is_large: bool) -> None:
        """Change a gang's position within its priority, in a queue that is ordered by deadline."""
        if entry.is_recovering or (at_front, is_large) == (entry.at_front, entry.is_large):
            return
        before = entry.rank, entry.turn
        entry.key = entry.negated_priority, FRONT if at_front else entry.deadline, entry.number
        entry.is_large = is_large
        entry.shape.heap.sort()  # A sorted list is a heap.
        lines = [self.lines[entry.gang.priority][entry.gang.tenant].order] if self.by_tenant else []
        for order in (self._order, entry.shape.heap, self.equals[entry.equals], *lines):
            del order[bisect_left(order, before)]
            insort(order, (entry.rank, entry.turn, entry))

    def at_front(self) -> list[Waiting]:
        """Return the gangs whose reservations have begun, in queue order."""
        return list(_past(self._order, FRONT, math.inf))

    def set_priority_deadline(self, entry: Waiting, deadline: float) -> None:
        """Set an earlier time after which lower-priority gangs may no longer overtake a gang that was just queued."""
        if deadline < entry.deadline:
            entry.priority_deadline = deadline
            insort(self._priority_order, (entry.priority_key, entry.turn, entry))

    def remove(self, name: str) -> Waiting | None:
        """Remove and return the named gang's entry, or None if it is not queued."""
        entry = self.waiting.pop(name, None)
        if entry is not None:
            entry.gone = True
            self.sweeps.count(entry.gang, -1)
            for order in (self._order, self.equals[entry.equals]):
                del order[bisect_left(order, (entry.rank, entry.turn))]
            if not self.equals[entry.equals]:
                del self.equals[entry.equals]
            if entry.priority_deadline < math.inf:
                del self._priority_order[bisect_left(self._priority_order, (entry.priority_key, entry.turn))]
            entry.shape.count -= 1
            if self.by_tenant:
                self._leave_tenant(entry)
            if not entry.shape.count:
                del self.shapes[entry.shape.key]
        return entry

    def unblock(self, free_gpus: int) -> None:
        """After capacity was freed, allow new placement attempts for the gangs that need at most `free_gpus` whole GPUs."""
        for shape in self.shapes.values():
            if shape.whole_gpus <= free_gpus:
                shape.blocked = False

    def forget(self) -> None:
        """Drop all cached rejections, so that every waiting gang is tried again."""
        for shape in self.shapes.values():
            shape.blocked, shape.refusal, shape.declined, shape.usable = False, None, None, 0
            shape.last_answer = shape.last_question = -1, None

    def forget_prospects(self) -> None:
        """Drop the cached predictions of whether waiting gangs can start, after nodes, GPUs or quotas have changed."""
        for shape in self.shapes.values():
            shape.outlook, shape.reserve_after, shape.fits_alone = None, -math.inf, (True, -math.inf)

    def regroup(self, by_tenant: bool) -> None:
        """Set whether gangs with identical requests are grouped separately for each tenant, and regroup if that changed."""
        if by_tenant != self.by_tenant:
            self.by_tenant = by_tenant
            self._reshape()

    def update_gangs(self, updated: Callable[[gangs.Gang], gangs.Gang]) -> bool:
        """Replace each waiting gang with `updated(gang)`, whose quota charge may differ; return whether any did."""
        changed = False
        for entry in self.waiting.values():
            before, entry.gang = entry.gang, updated(entry.gang)
            changed |= entry.gang is not before
        if changed:
            self._reshape()
        return changed

    def follow_calendar(self, by_run_time: bool) -> None:
        """Let all waiting gangs be tried again after the advance reservations changed.

        `by_run_time` is whether gangs with identical requests are grouped separately by tenant and run time. The last
        rejections are preserved, so that a starving gang keeps its reserved nodes.
        """
        self.forget_prospects()
        if by_run_time != self.by_run_time:
            self.by_run_time, refused = by_run_time, [entry.shape.refusal for _, _, entry in self._order]
            self._reshape()
            for (_, _, entry), refusal in zip(self._order, refused, strict=True):
                entry.shape.refusal = refusal
        for shape in self.shapes.values():
            shape.blocked, shape.asked = False, -1
            shape.last_answer = shape.last_question = -1, None

    def _reshape(self) -> None:
        """Assign all entries to request groups again, and rebuild the tenants' queues. Cached rejections are lost."""
        self.shapes, self.of_tenant, self.lines, self.equals = {}, Counter(), {}, {}
        found: dict[tuple[object, ...], Shape] = {}  # The former group stands for the requests, which are slow to hash.
        for _, _, entry in self._order:
            gang, former = entry.gang, entry.shape
            alike = former, _borrowing_terms(gang), _run_time(gang)
            if alike not in found:
                found[alike] = self._shape(gang, former.lasts_s)
            entry.shape = found[alike]
            self._join(entry)

    def heads(self, free_gpus: int) -> list[Head]:
        """Return a heap of the groups of identical gangs that may fit now, ordered by their first gang's queue position."""
        heap = [
            (first.rank, first.turn, shape)
            for shape in self.shapes.values()
            if not shape.is_still_refused(free_gpus) and (first := shape.head()) is not None
        ]
        heapq.heapify(heap)
        return heap

    def head(self) -> Waiting | None:
        return _entry_of(self._order[0]) if self._order else None

    def last(self) -> Waiting | None:
        return _entry_of(self._order[-1]) if self._order else None

    def last_first(self) -> Iterator[Waiting]:
        return (entry for _, _, entry in reversed(self._order))

    def in_order(self, without: Container[Equals] = ()) -> Iterator[Waiting]:
        """Yield the entries in queue order, except those of the `skipped_classes`.

        The queue and `skipped_classes` may change during the iteration. Entries that are added meanwhile are not
        yielded.
        """
        latest, place, skipped = self.added, 0, 0
        while place < len(self._order):
            rank, turn, entry = self._order[place]
            if without and entry.equals in without:
                skipped += 1  # A jump costs a search for each equivalence class, so short runs are stepped over.
                place = place + 1 if skipped % len(self.equals) else self._next_place((rank, turn), without)
                continue
            if turn <= latest:
                yield entry
            place = bisect_left(self._order, (rank, turn + 1))

    def of_line(self, gang: gangs.Gang) -> Iterator[Waiting]:
        """Yield in order the entries with the priority of a waiting gang and, with `by_tenant`, its tenant."""
        order = self.lines[gang.priority][gang.tenant].order if self.by_tenant else self._order
        places = range(bisect_left(order, ((-gang.priority,),)), bisect_left(order, ((1 - gang.priority,),)))
        return (_entry_of(order[place]) for place in places)

    def equals_behind(self, entry: Waiting) -> Iterator[Waiting]:
        """Yield in order the entries behind `entry` that have its request group, priority and tenant."""
        order = self.equals[entry.equals]
        return (
            _entry_of(order[place]) for place in range(bisect_left(order, (entry.rank, entry.turn + 1)), len(order))
        )

    def _next_place(self, start: tuple[Rank, int], without: Container[Equals]) -> int:
        """Return the queue index of the first entry from `start` on that is in none of the `skipped_classes`."""
        others = (order for equals, order in self.equals.items() if equals not in without)
        following = [_position_of(order[at]) for order in others if (at := bisect_left(order, start)) < len(order)]
        return bisect_left(self._order, min(following)) if following else len(self._order)

    def names(self) -> list[str]:
        """Return the names of the gangs that wait, in order."""
        return [entry.gang.name for _, _, entry in self._order]

    def past_deadline(self, now: float) -> Iterator[Waiting]:
        """Yield the gangs past their starvation deadline, by their keys. The queue must not change during iteration."""
        return _past(self._order, now, math.inf)

    def past_priority_deadline(self, now: float, above: float) -> Iterator[Waiting]:
        """Yield the gangs over `above_priority` that only gangs of equal priority may still overtake."""
        return (entry for entry in _past(self._priority_order, now, -above) if entry.is_between_deadlines(now))

    def has_late_gangs(self, now: float) -> bool:
        """Return whether any gang is past its starvation deadline, or past its deadline against lower priorities."""
        return any(_past(self._order, now, math.inf)) or any(_past(self._priority_order, now, math.inf))

    def starves_above(self, now: float, priority: int) -> bool:
        """Return whether a gang of that priority may no longer overtake some gang of a higher one."""
        return any(
            entry.first_deadline <= now
            for order in (self._order, self._priority_order)
            for entry in _past(order, now, -priority)
        )

    def lowest_priority(self) -> float:
        """Return the lowest priority of a waiting gang; infinite if none waits."""
        return _entry_of(self._order[-1]).gang.priority if self._order else math.inf

    def deadline_of(self, entry: Waiting) -> float:
        """Return the time from which capacity is reserved for a waiting gang, so that it does not starve.

        Its earlier deadline against lower-priority gangs counts only while such gangs wait.
        """
        return entry.first_deadline if entry.gang.priority > self.lowest_priority() else entry.deadline

    def alike(self, gang: gangs.Gang, lasts_s: int = 0) -> Shape | None:
        """Return the existing group of waiting gangs with the same requests as `gang`, or None."""
        return self.shapes.get(self._key(gang, lasts_s))

    def _shape(self, gang: gangs.Gang, lasts_s: int) -> Shape:
        """Return the group of waiting gangs with the same requests as `gang`, creating it if necessary."""
        key = self._key(gang, lasts_s)
        if key not in self.shapes:
            self.shapes[key] = Shape(key, _whole_gpus(gang), lasts_s, least_milli=quotas.least_milli(gang))
        return self.shapes[key]

    def _key(self, gang: gangs.Gang, lasts_s: int) -> ShapeKey:
        """Return the key that groups gangs with identical requests, constraints and settings for preemption."""
        request = (
            gang.roles,
            gang.constraint,
            gang.min_member,
            gang.within,
            gang.apart,
            gang.balances,
            gang.alike,
            (gang.separate_gpus, gang.communicates, gang.mixes_models, gang.serves, gang.policy, gang.own_priority),
            gang.label_rules,
            gang.roles_apart,
            gang.companions,
            gang.admitted_by,
            (gang.preempts, gang.pod_priority, gang.binds_directly),
            gang.replica and gang.replica.enough and gang.replica.service,
        )
        terms = self.by_tenant and (quotas.least_milli(gang), quota_cover.service_of(gang), *_borrowing_terms(gang))
        run_time = (lasts_s, *_run_time(gang)) if self.by_run_time else lasts_s
        return ShapeKey(request, gang.tenant if self.by_tenant else "", terms, run_time)

    def _join(self, entry: Waiting) -> None:
        """Add a queue entry to its group of gangs with identical requests, and update the counts by group and by tenant."""
        heapq.heappush(entry.shape.heap, (entry.rank, entry.turn, entry))
        insort(self.equals.setdefault(entry.equals, []), (entry.rank, entry.turn, entry))
        entry.shape.count += 1
        if self.by_tenant:
            tenant, lines = entry.gang.tenant, self.lines.setdefault(entry.gang.priority, {})
            self.of_tenant[tenant] += 1
            if tenant not in lines:
                lines[tenant] = Line(tenant, entry.gang.priority)
            lines[tenant].add(entry)

    def _leave_tenant(self, entry: Waiting) -> None:
        """Remove an entry from its tenant's queue and count, and drop that queue if it is now empty."""
        tenant, lines = entry.gang.tenant, self.lines[entry.gang.priority]
        self.of_tenant[tenant] -= 1
        if not self.of_tenant[tenant]:
            del self.of_tenant[tenant]
        lines[tenant].remove(entry)
        if not lines[tenant].order:
            del lines[tenant]
        if not lines:
            del self.lines[entry.gang.priority]


def _deadline_and_number(item: RankedEntry) -> tuple[float, int]:
    """Return the deadline and submission number in an item's rank, which order it regardless of the gang's size."""
    (_, _, deadline, number), _, _ = item
    return deadline, number


def _past(order: list[RankedEntry], now: float, before: float) -> Iterator[Waiting]:
    """Yield the entries of a sorted list whose deadline has passed, and whose negated priority is below the limit.

    They come by priority and then by that deadline, whether or not they are tried first.
    """
    place = 0
    while place < len(order):
        (priority, _, _, _), _, _ = order[place]
        if priority >= before:
            return
        others = bisect_left(order, ((priority, True),), place)
        first = range(place, bisect_left(order, ((priority, False, now, math.inf),), place, others))
        later = range(others, bisect_left(order, ((priority, True, now, math.inf),), others))
        both = (
            heapq.merge(first, later, key=lambda at: _deadline_and_number(order[at]))
            if first and later
            else first or later
        )
        yield from (_entry_of(order[at]) for at in both)
        place = bisect_left(order, ((priority + 1,),), others)


def _borrowing_terms(gang: gangs.Gang) -> tuple[object, ...]:
    """Return the fields, other than roles and tenant, that determine what a gang may borrow and reclaim."""
    as_victim = gang.preemptible, gang.notice_s > 0, gang.time_limit_s, gang.serves
    return gang.guaranteed, gang.avoids_borrowing, gang.parents, as_victim, gang.replica and gang.replica.created


def _run_time(gang: gangs.Gang) -> tuple[object, ...]:
    """Return the fields, other than roles, that determine whether a gang may use an advance reservation's nodes."""
    return gang.tenant, gang.template, gang.serves, gang.expected_s, gang.time_limit_s


def _whole_gpus(gang: gangs.Gang) -> int:
    """Return a lower bound on the free whole GPUs that a gang needs.

    It is 0 for gangs that may use tainted GPUs or cordoned nodes, which do not count as free.
    """
    if any(_reaches_more(role.request) for role in gang.roles):
        return 0
    least = zip(gang.roles, refusals.smallest(gang), strict=True)
    return sum(count * min(map(_gpus, (role.request, *role.request.alternatives))) for role, count in least)


def _reaches_more(pod: requests.PodRequest) -> bool:
    """Return whether a pod tolerates device taints or node lifecycle taints, and so may use otherwise blocked capacity."""
    named = (key.startswith(node_constraints.LIFECYCLE) for key in pod.nodes.tolerated_keys())
    return bool(pod.device_tolerations) or any(named)


def _gpus(pod: requests.PodRequest) -> int:
    """Return the number of whole GPUs that a pod requests, which is 0 for a share or a MIG partition."""
    return pod.gpus if pod.kind is requests.RequestKind.WHOLE else 0
