"""Gangs that wait, in order, grouped by what they ask for.

Two gangs of one shape ask for the same, so that one refusal speaks for all of them: a refused shape stays blocked until
capacity appears that could matter. A pass over the queue therefore touches shapes, not gangs.
"""

import heapq
import math
import sys
from bisect import bisect_left, insort
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field, replace

from scheduler.model import gangs, node_admission, reasons, requests

ShapeKey = tuple[
    tuple[gangs.Role, ...],
    gangs.TopologyConstraint,
    int,
    str,
    str,
    gangs.Apart | None,
    tuple[gangs.Balance, ...],
    tuple[str, ...],
    bool,
    tuple[gangs.LabelRule, ...],
    tuple[gangs.RolesApart, ...],
    bool,
    object,
]
"""Roles, constraint, minimum and domain; the tenant if quotas tell tenants apart; what it has to respect of other gangs;
whether it is guaranteed; `Shape.lasts_s`, with all that advance reservations ask about if there are any.
"""

Key = tuple[int, float, int]
"""Place in the queue: negated priority, starvation deadline (0 where the queue does not ask), then number of submission."""


@dataclass(slots=True, eq=False)
class Waiting:
    """One gang in the queue.

    Attributes
    ----------
    turn : int
        Number of the entry: a gang that comes back to its old place has another one.
    said : Reason or None
        The reason that the outside was last given.
    furthest : int
        The furthest stage of the reasons given, see `refusal_changes.STAGE`.
    search_after : float
        Until then no moves are looked for again.
    absent : bool
        It was evicted and its next pods may never come: nobody leaves for it, see `QueueConfig.awaits_pods`.
    priority_deadline : float
        Its deadline against gangs of lower priority; infinite unless that is before the one in `key`.
    """

    gang: gangs.Gang
    key: Key
    turn: int
    since: float
    shape: "Shape"
    said: reasons.Reason | None = None
    furthest: int = -1
    search_after: float = 0.0
    gone: bool = False
    absent: bool = False
    priority_deadline: float = math.inf

    @property
    def first_deadline(self) -> float:
        """Return from when capacity may be reserved for it."""
        return min(self.key[1], self.priority_deadline)

    def is_between_deadlines(self, now: float) -> bool:
        """Return whether gangs of its priority may still overtake it, and lower ones may not."""
        return self.priority_deadline <= now < self.key[1]

    @property
    def behind_equals(self) -> Key:
        """Return the place between the gangs of its priority and those of a lower one."""
        return self.key[0], math.inf, sys.maxsize

    @property
    def priority_key(self) -> Key:
        """Return `key` with the deadline against gangs of lower priority."""
        return self.key[0], self.priority_deadline, self.number

    @property
    def number(self) -> int:
        """Return its number of submission."""
        return self.key[-1]


@dataclass(slots=True, eq=False)
class Shape:
    """Waiting gangs that ask for the same.

    Attributes
    ----------
    heap : list of (Key, int, Waiting)
        Lazily cleaned: entries that are `gone` are skipped.
    refusal : Rejection or None
        What the engine said last, None before it was asked.
    asked : int
        Version of the snapshot that `refusal` speaks of.
    last_answer : tuple of (int, Rejection or None)
        The answer on a later version of the snapshot; decides nothing.
    last_question : tuple of (object, Rejection or None)
        The same for questions from outside, which no event sees; with the version goes what is reserved for others.
    blocked : bool
        Not to be asked again before capacity appears that could matter.
    whole_gpus : int
        Wholly free GPUs without which no gang of the shape can start.
    lasts_s : int
        For how long its gangs are expected to run at most; 0 where the queue does not ask.
    least_milli : int
        What one of its gangs counts at least for the quota of its tenant; -1 before that was asked.
    kept_nodes : frozenset of str
        The reserved nodes that excluded the gang of which `refusal` speaks: they change without a new version.
    """

    key: ShapeKey
    whole_gpus: int
    lasts_s: int = 0
    heap: list[tuple[Key, int, Waiting]] = field(default_factory=list)
    count: int = 0
    refusal: reasons.Rejection | None = None
    asked: int = 0
    last_answer: tuple[int, reasons.Rejection | None] = (-1, None)
    last_question: tuple[object, reasons.Rejection | None] = (-1, None)
    blocked: bool = False
    least_milli: int = -1
    kept_nodes: frozenset[str] = frozenset()

    def head(self) -> Waiting | None:
        """Return the first gang of the shape."""
        while self.heap and self.heap[0][2].gone:
            heapq.heappop(self.heap)
        return self.heap[0][2] if self.heap else None

    def block(self, refused: reasons.Rejection, version: int, kept_nodes: frozenset[str] = frozenset()) -> None:
        """Remember why gangs of the shape do not fit on a version of the snapshot."""
        self.refusal, self.asked, self.blocked, self.kept_nodes = refused, version, True, kept_nodes

    def closed(self, free_gpus: int) -> bool:
        """Return whether the engine would refuse the shape again, as far as that is certain without asking."""
        return self.blocked or (self.refusal is not None and self.whole_gpus > free_gpus)


Head = tuple[Key, int, Shape]
"""A shape with the place and the turn of its first gang."""


@dataclass(slots=True, eq=False)
class Queue:
    """All waiting gangs, and the shapes that some of them have.

    Attributes
    ----------
    by_tenant : bool
        Gangs of two tenants are never of one shape.
    added : int
        Entries ever made.
    of_tenant : Counter of str
        Waiting gangs by tenant; only with `by_tenant`.
    by_run_time : bool
        Neither are gangs that an advance reservation may treat differently.
    """

    by_tenant: bool = False
    waiting: dict[str, Waiting] = field(default_factory=dict)
    shapes: dict[ShapeKey, Shape] = field(default_factory=dict)
    added: int = 0
    _order: list[tuple[Key, int, Waiting]] = field(default_factory=list)
    by_run_time: bool = False
    of_tenant: Counter[str] = field(default_factory=Counter)
    _priority_order: list[tuple[Key, int, Waiting]] = field(default_factory=list)

    def copy(self) -> "Queue":
        """Return a queue of its own, with the same refusals."""
        other = Queue(self.by_tenant, added=self.added, by_run_time=self.by_run_time)
        other.shapes = {key: replace(shape, heap=[], count=0) for key, shape in self.shapes.items()}
        for key, turn, entry in self._order:
            own = replace(entry, shape=other.shapes[entry.shape.key])
            other.waiting[entry.gang.name] = own
            other._order.append((key, turn, own))
            other._join(own)
        other._priority_order = [(key, turn, other.waiting[each.gang.name]) for key, turn, each in self._priority_order]
        return other

    def add(self, gang: gangs.Gang, number: int, now: float, due: float = 0.0, lasts_s: int = 0) -> Waiting:
        """Queue a gang in the place that its priority, its deadline and its number give it."""
        shape = self._shape(gang, lasts_s)
        self.added += 1
        entry = Waiting(gang, (-gang.priority, due, number), self.added, now, shape)
        self.waiting[gang.name] = entry
        insort(self._order, (entry.key, entry.turn, entry))
        self._join(entry)
        return entry

    def set_priority_deadline(self, entry: Waiting, deadline: float) -> None:
        """Give a gang that was just added an earlier deadline against gangs of lower priority."""
        if deadline < entry.key[1]:
            entry.priority_deadline = deadline
            insort(self._priority_order, (entry.priority_key, entry.turn, entry))

    def remove(self, name: str) -> Waiting | None:
        """Take a gang out, None when it does not wait."""
        entry = self.waiting.pop(name, None)
        if entry is not None:
            entry.gone = True
            del self._order[bisect_left(self._order, (entry.key, entry.turn))]
            if entry.priority_deadline < math.inf:
                del self._priority_order[bisect_left(self._priority_order, (entry.priority_key, entry.turn))]
            entry.shape.count -= 1
            if self.by_tenant:
                self.of_tenant[entry.gang.tenant] -= 1
                if not self.of_tenant[entry.gang.tenant]:
                    del self.of_tenant[entry.gang.tenant]
            if not entry.shape.count:
                del self.shapes[entry.shape.key]
        return entry

    def unblock(self, free_gpus: int) -> None:
        """Capacity appeared: shapes that `free_gpus` wholly free GPUs do not still rule out may be asked again."""
        for shape in self.shapes.values():
            if shape.whole_gpus <= free_gpus:
                shape.blocked = False

    def forget(self) -> None:
        """Ask all shapes again: nothing that was said of them holds any more."""
        for shape in self.shapes.values():
            shape.blocked, shape.refusal = False, None
            shape.last_answer = shape.last_question = -1, None

    def regroup(self, by_tenant: bool) -> None:
        """Keep the shapes of tenants apart from now on, or no more."""
        if by_tenant != self.by_tenant:
            self.by_tenant = by_tenant
            self._reshape()

    def follow_calendar(self, by_run_time: bool) -> None:
        """Advance reservations have changed: ask all shapes again. They stay refused, so a starving gang keeps its nodes."""
        if by_run_time != self.by_run_time:
            self.by_run_time, refusals = by_run_time, [entry.shape.refusal for _, _, entry in self._order]
            self._reshape()
            for (_, _, entry), refusal in zip(self._order, refusals, strict=True):
                entry.shape.refusal = refusal
        for shape in self.shapes.values():
            shape.blocked, shape.asked = False, -1
            shape.last_answer = shape.last_question = -1, None

    def _reshape(self) -> None:
        self.shapes, self.of_tenant = {}, Counter()
        for _, _, entry in self._order:
            entry.shape = self._shape(entry.gang, entry.shape.lasts_s)
            self._join(entry)

    def heads(self, free_gpus: int) -> list[Head]:
        """Return a heap of the shapes that are not closed, by their first gangs."""
        heap = [
            (first.key, first.turn, shape)
            for shape in self.shapes.values()
            if not shape.closed(free_gpus) and (first := shape.head()) is not None
        ]
        heapq.heapify(heap)
        return heap

    def head(self) -> Waiting | None:
        """Return the first gang of all."""
        return self._order[0][2] if self._order else None

    def last(self) -> Waiting | None:
        """Return the last gang of all."""
        return self._order[-1][2] if self._order else None

    def in_order(self) -> Iterator[Waiting]:
        """Yield the gangs that wait now, in order; the queue may be changed meanwhile."""
        latest, place = self.added, 0
        while place < len(self._order):
            key, turn, entry = self._order[place]
            if turn <= latest:
                yield entry
            place = bisect_left(self._order, (key, turn + 1))

    def names(self) -> list[str]:
        """Return the names of the gangs that wait, in order."""
        return [entry.gang.name for _, _, entry in self._order]

    def past_deadline(self, now: float) -> Iterator[Waiting]:
        """Yield the gangs that are past their starvation deadline, in order; the queue stays as it is meanwhile."""
        return _past(self._order, now, math.inf)

    def past_priority_deadline(self, now: float, above: float) -> Iterator[Waiting]:
        """Yield the gangs above a priority that are past their `Waiting.priority_deadline` only, by priority and that time."""
        return (entry for entry in _past(self._priority_order, now, -above) if entry.is_between_deadlines(now))

    def lowest_priority(self) -> float:
        """Return the lowest priority of a waiting gang; infinite if none waits."""
        return self._order[-1][2].gang.priority if self._order else math.inf

    def deadline_of(self, entry: Waiting) -> float:
        """Return from when capacity is reserved for a gang, given who else waits."""
        return entry.first_deadline if entry.gang.priority > self.lowest_priority() else entry.key[1]

    def alike(self, gang: gangs.Gang, lasts_s: int = 0) -> Shape | None:
        """Return the shape of a gang where others of it wait, None where none does."""
        return self.shapes.get(self._key(gang, lasts_s))

    def _shape(self, gang: gangs.Gang, lasts_s: int) -> Shape:
        """Return the shape of a gang, made when it is the first of it."""
        key = self._key(gang, lasts_s)
        if key not in self.shapes:
            self.shapes[key] = Shape(key, _whole_gpus(gang), lasts_s)
        return self.shapes[key]

    def _key(self, gang: gangs.Gang, lasts_s: int) -> ShapeKey:
        """Return what a gang has in common with all others of its shape."""
        return (
            gang.roles,
            gang.constraint,
            gang.min_member,
            gang.within,
            gang.tenant if self.by_tenant else "",
            gang.apart,
            gang.balances,
            gang.alike,
            gang.separate_gpus,
            gang.label_rules,
            gang.roles_apart,
            gang.guaranteed and self.by_tenant,
            (lasts_s, *_run_time(gang)) if self.by_run_time else lasts_s,
        )

    def _join(self, entry: Waiting) -> None:
        """Put an entry in the line of its shape."""
        heapq.heappush(entry.shape.heap, (entry.key, entry.turn, entry))
        entry.shape.count += 1
        if self.by_tenant:
            self.of_tenant[entry.gang.tenant] += 1


def _past(order: list[tuple[Key, int, Waiting]], now: float, before: float) -> Iterator[Waiting]:
    """Yield the gangs of a sorted list whose keys have a deadline that has passed, and a negated priority below `before`."""
    place = 0
    while place < len(order) and order[place][0][0] < before:
        (priority, due, _), _, entry = order[place]
        if due <= now:
            yield entry
            place += 1
        else:
            place = bisect_left(order, ((priority, math.inf, 0),))


def _run_time(gang: gangs.Gang) -> tuple[object, ...]:
    """Return what decides, beside its roles, whether a gang may use the nodes of an advance reservation."""
    return gang.tenant, gang.template, gang.serves, gang.expected_s, gang.time_limit_s


def _whole_gpus(gang: gangs.Gang) -> int:
    """Return the free whole GPUs that a gang can't do without; tainted ones and those of cordoned nodes do not count as free."""
    if gang.minimum < gang.size or any(_reaches_more(role.request) for role in gang.roles):
        return 0
    return sum(role.count * min(map(_gpus, (role.request, *role.request.alternatives))) for role in gang.roles)


def _reaches_more(pod: requests.PodRequest) -> bool:
    """Return whether a pod may have what is closed to others."""
    named = (toleration.key.startswith(node_admission.LIFECYCLE) for toleration in pod.nodes.tolerations)
    return bool(pod.device_tolerations) or any(named)


def _gpus(pod: requests.PodRequest) -> int:
    return pod.gpus if pod.kind is requests.RequestKind.WHOLE else 0
