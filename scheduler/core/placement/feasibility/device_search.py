"""Searches a node's free devices for the combinations that satisfy a pod's `DeviceRules`.

Like kube-scheduler's allocator, the search backtracks. Three reductions keep it short. Devices that no request can tell
apart are one counter. Requests that share neither a constraint nor a device are separate parts. A part that repeats one
unit, such as a GPU with its NIC, is searched unit by unit.
"""

import itertools
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import device_rules

MAX_STEPS = 30_000
"""How many devices one search may try. It counts steps, not time, so that a replay decides the same."""

MAX_CLUSTER_STEPS = 600_000
"""How many steps one count may take on all nodes together, which is about half a second. Cached searches count too."""

STEPS_PER_CANDIDATE = 10
"""What it costs to prepare one candidate, in steps of the same duration."""

MAX_UNITS = 256
"""The most units that a search finds on one node."""

MAX_COMPARED = 32
"""How many combinations are compared for one unit."""

UNLIMITED = 1 << 30

WIDTH = 64
"""The bits of each counter when a part's counters are one integer. The highest is set, and a subtraction that goes below
zero clears it."""

MOST = 1 << WIDTH - 2

type Ints = NDArray[np.int64]

type Stock = tuple[str, int]
"""What a candidate takes from: ``(GPU, index)``, ``(NIC, index)`` or ``(name of a node resource, -1)``."""

type Takes = tuple[tuple[int, int], ...]
"""Counters, and the amount taken from each."""

type Key = tuple[int, ...]


class Pick(NamedTuple):
    """One device of a request, which is any one of its `candidates`. These are positions in the request."""

    request: int
    candidates: tuple[int, ...]


class Chosen(NamedTuple):
    """The position of a request, and that of the candidate that it gets."""

    request: int
    candidate: int


class _Option(NamedTuple):
    """The candidates of a request that are interchangeable.

    The search keeps the ruled-out values of all constraints as the bits of one integer. The option needs none of
    `conflicts` and one of each of `matches`, and rules out `rules_out`.
    """

    number: int
    takes: Takes
    cost: int
    conflicts: int
    matches: tuple[int, ...]
    rules_out: int


class _Slot(NamedTuple):
    """A request of a unit. `open_values` has the bits of the constraints that later requests are subject to."""

    size: int
    options: tuple[_Option, ...]
    open_values: int


class _Solution(NamedTuple):
    """What one unit leaves of the counters, and the slot and option of each of its devices."""

    left: int
    picks: tuple[tuple[int, int], ...]


class _Packing(NamedTuple):
    """The units that fit together on a node, the steps that it took to find them, and whether no more can fit."""

    units: tuple[_Solution, ...]
    steps: int
    is_complete: bool


@dataclass(frozen=True, slots=True, eq=False)
class Part:
    """Requests that are independent of the pod's other requests.

    Attributes
    ----------
    counters : tuple of tuple of Stock
        The stocks that each counter adds up.
    units : tuple of tuple of int
        For each unit, the request in each of the `slots`.
    bounds : tuple of (tuple of int, int)
        Sets of counters, and how much a unit takes from each set at least.
    patterns : tuple of Takes, or None
        All that a unit can take, if no two of these share a counter. The count then needs no search.
    steps : int
        What the search for the patterns took.
    """

    counters: tuple[tuple[Stock, ...], ...]
    slots: tuple[_Slot, ...]
    units: tuple[tuple[int, ...], ...]
    bounds: tuple[tuple[tuple[int, ...], int], ...]
    guards: int
    patterns: tuple[Takes, ...] | None = None
    steps: int = 0

    def amounts(self, free: Mapping[Stock, int]) -> tuple[int, ...]:
        """Return the value of each counter."""
        return tuple(sum(map(free.get, stocks, itertools.repeat(0))) for stocks in self.counters)

    def packed(self, amounts: Iterable[int]) -> int:
        """Return the values of the counters as one integer."""
        return self.guards | sum(min(amount, MOST) << WIDTH * counter for counter, amount in enumerate(amounts))


@dataclass(frozen=True, slots=True, eq=False)
class Problem:
    """`DeviceRules` prepared for the search. `members` has the candidates behind each option of each request."""

    requests: tuple[device_rules.DeviceRequest, ...]
    parts: tuple[Part, ...]
    members: tuple[tuple[tuple[int, ...], ...], ...]
    stocks: tuple[Stock, ...]
    omits_groupings: bool

    def takes(self, chosen: Chosen) -> tuple[tuple[Stock, int], ...]:
        """Return what a chosen candidate takes."""
        request = self.requests[chosen.request]
        return _stocks_of(request.kind, request.candidates[chosen.candidate])


def count_pods(
    problem: Problem, free_by_stock: Callable[[Stock], Ints], node_count: int, steps: int
) -> tuple[Ints, Ints, int]:
    """Return how many pods were found to fit on each of some nodes, an upper bound on that, and the `steps` left.

    The emptiest nodes are searched first, and always at least one. No pods are found on those for which no steps are
    left. The upper bound is higher only where the search was incomplete.
    """
    fit, most = np.full((2, node_count), UNLIMITED, dtype=np.int64)
    steps -= STEPS_PER_CANDIDATE * sum(len(request.candidates) for request in problem.requests)
    steps -= sum(part.steps for part in problem.parts)
    for done, part in enumerate(problem.parts):
        free = np.zeros((node_count, len(part.counters)), dtype=np.int64)
        for counter, stocks in enumerate(part.counters):
            free[:, counter] = sum(map(free_by_stock, stocks))
        rows = np.flatnonzero(fit)
        units, is_complete, spent = _count_units(part, free[rows], max(0, steps) // (len(problem.parts) - done))
        fit[rows] = np.minimum(fit[rows], units // len(part.units))
        if not (problem.omits_groupings and _has_gpus(problem.requests, part)):
            most[rows] = np.minimum(most[rows], np.where(is_complete, units // len(part.units), UNLIMITED))
        if (most > fit).any():
            most = np.minimum(most, _count_units_ignoring_constraints(part, free) // len(part.units))
        steps -= spent
    return fit, most, steps


def _has_gpus(requests: Sequence[device_rules.DeviceRequest], part: Part) -> bool:
    return any(requests[request].kind == device_rules.GPU for request in part.units[0])


def _count_units_ignoring_constraints(part: Part, free: Ints) -> Ints:
    """Return an upper bound on the units that fit, for each row of counters in `free`."""
    most = np.full(len(free), UNLIMITED, dtype=np.float64)
    for counters, amount in part.bounds:
        if amount:
            np.minimum(most, free[:, counters].sum(axis=1, dtype=np.float64) // amount, out=most)
    return most.astype(np.int64)


def _count_units(part: Part, free: Ints, steps: int = 0) -> tuple[Ints, NDArray[np.bool_], int]:
    """Return the units found for each row of counters in `free`, whether no more can fit, and the steps spent.

    No search begins after `steps`.
    """
    fit = np.zeros(len(free), dtype=np.int64)
    if part.patterns is not None:
        for takes in part.patterns:
            counters, taken = ([each[column] for each in takes] for column in (0, 1))
            fit += (free[:, counters] // np.array(taken, dtype=np.int64)).min(axis=1, initial=UNLIMITED)
        return fit, np.ones(len(free), dtype=np.bool_), 0
    hopeful = _count_units_ignoring_constraints(part, free) > 0
    states = list(map(tuple, free[hopeful].tolist()))
    found, spent = dict[tuple[int, ...], _Packing](), 0
    for amounts in sorted(dict.fromkeys(states), key=sum, reverse=True):
        if spent > steps:
            break
        found[amounts] = _pack_amounts(part, amounts)
        spent += found[amounts].steps
    unsearched, is_complete = _Packing((), 0, is_complete=False), ~hopeful
    packings = [found.get(amounts, unsearched) for amounts in states]
    fit[hopeful] = [len(each.units) for each in packings]
    is_complete[hopeful] = [each.is_complete for each in packings]
    return fit, is_complete, spent


def _fits(part: Part, free: Mapping[Stock, int]) -> bool:
    """Return whether all units of a part fit on one node."""
    units, _, _ = _count_units(part, np.array([part.amounts(free)]))
    return bool(units[0] >= len(part.units))


@lru_cache(maxsize=1 << 15)
def _pack_amounts(part: Part, amounts: tuple[int, ...]) -> _Packing:
    """Return as many units as fit together. That is the most that can, unless the search runs out of steps."""
    search, free = _Search(part), part.packed(amounts)
    best: tuple[_Solution, ...] = ()
    while len(best) < MAX_UNITS and (found := search.find(best[-1].left if best else free, 1)):
        best += found
    while 0 < len(best) < MAX_UNITS and (found := search.find(free, len(best) + 1)):
        best = found
    return _Packing(best, MAX_STEPS - search.steps, is_complete=search.steps > 0 and len(best) < MAX_UNITS)


def _amount(packed: int, counter: int) -> int:
    return packed >> WIDTH * counter & (1 << WIDTH - 1) - 1


def _times(option: _Option, packed: int) -> int:
    """Return how often the counters allow an option."""
    return min((_amount(packed, counter) // amount for counter, amount in option.takes), default=UNLIMITED)


@dataclass(slots=True, eq=False)
class _Search:
    part: Part
    steps: int = MAX_STEPS
    failed: set[tuple[int, int]] = field(default_factory=set)

    def find(self, free: int, units: int) -> tuple[_Solution, ...]:
        """Return solutions for so many units together, or () if none were found."""
        if (free, units) in self.failed:
            return ()
        if all(sum(_amount(free, each) for each in some) >= units * amount for some, amount in self.part.bounds):
            for solution in self.solutions(free, lambda _, option: (-_times(option, free),)):
                if units == 1:
                    return (solution,)
                if rest := self.find(solution.left, units - 1):
                    return solution, *rest
        self.failed.add((free, units))
        return ()

    def solutions(self, free: int, rank: Callable[[int, _Option], Key]) -> Iterator[_Solution]:
        """Yield one solution for each different amount that a unit can take. `rank` orders the options of each slot."""
        slots, guards = self.part.slots, self.part.guards
        ordered = [sorted(slot.options, key=lambda option: rank(place, option)) for place, slot in enumerate(slots)]
        self.steps -= sum(map(len, ordered))
        seen: set[tuple[int, ...]] = set()

        def extend(place: int, needed: int, start: int, left: int, ruled_out: int) -> Iterator[_Solution]:
            if place == len(slots):
                yield _Solution(left, ())
                return
            self.steps -= len(ordered[place]) - start
            able = [
                (turn, option)
                for turn, option in enumerate(ordered[place][start:], start)
                if (left - option.cost) & guards == guards and not ruled_out & option.conflicts
                if all(values & ~ruled_out for values in option.matches)
            ]
            if needed > 1 and sum(1 if option.conflicts else _times(option, left) for _, option in able) < needed:
                return
            following = slots[place + 1].size if place + 1 < len(slots) else 0
            for turn, option in able:
                rest, out = left - option.cost, ruled_out | option.rules_out
                state = (
                    (place, needed - 1, turn, rest, out)
                    if needed > 1
                    else (place + 1, following, 0, rest, out & slots[place].open_values)
                )
                if self.steps > 0 and state not in seen:
                    seen.add(state)
                    yield from (_Solution(end, ((place, option.number), *picks)) for end, picks in extend(*state))

        return extend(0, slots[0].size, 0, free, 0)


type Rank = Callable[[Chosen], Key]

type Realise = Callable[[Sequence[Pick], Mapping[Stock, int], Sequence[Chosen]], tuple[Key, list[Chosen]]]
"""Turns picks into exact devices, given the free stocks and the pod's devices so far. The lowest key is the best."""


def deal(problem: Problem, picks: Iterable[Pick], free: Mapping[Stock, int], rank: Rank) -> Iterator[Chosen]:
    """Yield the best free candidate for each pick."""
    left = Counter(free)
    for pick in picks:
        every = (Chosen(pick.request, candidate) for candidate in pick.candidates)
        best = min((each for each in every if all(left[s] >= n for s, n in problem.takes(each))), key=rank)
        left.subtract(dict(problem.takes(best)))
        yield best


@dataclass(slots=True, eq=False)
class Chooser:
    """Chooses the devices of one pod after another from `free`, so that each leaves capacity for the most further pods."""

    problem: Problem
    free: dict[Stock, int]
    _plans: dict[Part, tuple[_Solution, ...]] = field(default_factory=dict)

    def choose(self, rank: Rank, realise: Realise, avoided: Iterable[Stock] = ()) -> list[Chosen] | None:
        """Take and return the devices of the next pod, or None if it does not fit.

        A part uses the `avoided` stocks only if it does not fit without them.
        """
        chosen: list[Chosen] = []
        avoided = dict.fromkeys(avoided, 0)
        for part in self.problem.parts:
            if part.patterns is None and part not in self._plans:
                self._plans[part] = _pack_amounts(part, part.amounts(self.free)).units
            fits = avoided and _fits(part, self.free | avoided)
            for unit in part.units:
                best = self._best(part, unit, self.free | avoided, chosen, rank, realise) if fits else None
                best = best or self._best(part, unit, self.free, chosen, rank, realise)
                if best is None and self._plans.get(part):
                    first, self._plans[part] = self._plans[part][0], self._plans[part][1:]
                    _, best = realise(self._picks(unit, first), self.free, chosen)
                if best is None:
                    return None
                self.free = self._without(best)
                chosen += best
        return chosen

    def _best(
        self,
        part: Part,
        unit: Sequence[int],
        usable: Mapping[Stock, int],
        before: Sequence[Chosen],
        rank: Rank,
        realise: Realise,
    ) -> list[Chosen] | None:
        """Return the best of the `usable` devices for a unit, among those that cost no further unit its place."""

        def rank_option(slot: int, option: _Option) -> Key:
            members = self.problem.members[unit[slot]][option.number]
            is_nic = (
                self.problem.requests[unit[slot]].kind == device_rules.NIC
            )  # NICs rank by position, and may be hundreds.
            return min(rank(Chosen(unit[slot], each)) for each in (members[:1] if is_nic else members))

        found = itertools.islice(_Search(part).solutions(part.packed(part.amounts(usable)), rank_option), MAX_COMPARED)
        for _, chosen in sorted(realise(self._picks(unit, solution), usable, before) for solution in found):
            if part.patterns is not None:
                return chosen
            rest = _pack_amounts(part, part.amounts(self._without(chosen))).units
            if len(rest) >= len(self._plans[part]) - 1:
                self._plans[part] = rest
                return chosen
        return None

    def _picks(self, unit: Sequence[int], solution: _Solution) -> list[Pick]:
        return [Pick(unit[slot], self.problem.members[unit[slot]][option]) for slot, option in solution.picks]

    def _without(self, chosen: Iterable[Chosen]) -> dict[Stock, int]:
        left = dict(self.free)
        for stock, amount in itertools.chain.from_iterable(map(self.problem.takes, chosen)):
            left[stock] -= amount
        return left


def _stocks_of(kind: str, candidate: device_rules.Candidate) -> tuple[tuple[Stock, int], ...]:
    if kind == device_rules.OTHER:
        return tuple(((name, -1), amount) for name, amount in candidate.takes)
    return (((kind, candidate.index), 1),)


type _Alike = tuple[tuple[tuple[tuple[Stock, ...], int], ...], tuple[tuple[int, ...], ...]]
"""What interchangeable candidates have in common: the counters that they take from, and their values."""


@lru_cache(maxsize=1024)
def prepare(rules: device_rules.DeviceRules) -> Problem:
    """Prepare the search for one pod's rules on one type of node. The parts with GPUs come first."""
    counter_of = _counters(rules.requests)
    options: list[dict[_Alike, list[int]]] = []
    for request in rules.requests:
        options.append({})
        for position, candidate in enumerate(request.candidates):
            takes = tuple((counter_of[stock], amount) for stock, amount in _stocks_of(request.kind, candidate))
            options[-1].setdefault((takes, candidate.values), []).append(position)

    def counters(unit: Iterable[int]) -> set[Hashable]:
        return {counter for request in unit for takes, _ in options[request] for counter, _ in takes}

    linked = _connected(range(len(options)), lambda request: set(rules.requests[request].constraints))
    units = [_in_search_order(rules, options, unit) for unit in linked]
    parts = []
    for several in _connected(units, counters):
        each = [_part(rules, options, [unit]) for unit in several]
        if len({(part.counters, part.slots) for part in each}) > 1:
            several = [_in_search_order(rules, options, [request for unit in several for request in unit])]
        parts.append(_with_patterns(_part(rules, options, several)))
    parts.sort(key=lambda part: not _has_gpus(rules.requests, part))
    members = tuple(tuple(map(tuple, own.values())) for own in options)
    return Problem(rules.requests, tuple(parts), members, tuple(counter_of), rules.omits_groupings)


def _counters(requests: Sequence[device_rules.DeviceRequest]) -> dict[Stock, tuple[Stock, ...]]:
    """Map each stock to all the stocks that are interchangeable with it."""
    uses: dict[Stock, list[Hashable]] = {}
    for position, request in enumerate(requests):
        for candidate in request.candidates:
            takes = _stocks_of(request.kind, candidate)
            for stock, amount in takes:
                is_single = len(takes) == 1 and amount == 1
                uses.setdefault(stock, []).append((position, candidate.values) if is_single else stock)
    alike: dict[tuple[Hashable, ...], list[Stock]] = {}
    for stock, own in uses.items():
        alike.setdefault(tuple(own), []).append(stock)
    return {stock: tuple(stocks) for stocks in alike.values() for stock in stocks}


def _connected[T](items: Iterable[T], links: Callable[[T], set[Hashable]]) -> list[list[T]]:
    """Group the items that are connected by common links."""
    groups: list[tuple[list[T], set[Hashable]]] = []
    for item in items:
        own = links(item)
        joined = [group for group in groups if group[1] & own]
        groups = [group for group in groups if not group[1] & own]
        groups.append(
            ([*(each for several, _ in joined for each in several), item], own.union(*(g for _, g in joined)))
        )
    return [several for several, _ in groups]


def _in_search_order(
    rules: device_rules.DeviceRules, options: Sequence[Mapping[_Alike, object]], unit: Iterable[int]
) -> tuple[int, ...]:
    """Order requests so that a dead end shows early: next is the one most bound by earlier ones, with the fewest options."""
    left, ordered, begun = sorted(unit), list[int](), set[int]()

    def freedom(request: int) -> Key:
        own = rules.requests[request].constraints
        return -len(begun.intersection(own)), not own, len(options[request])

    while left:
        ordered.append(min(left, key=freedom))
        left.remove(ordered[-1])
        begun.update(rules.requests[ordered[-1]].constraints)
    return tuple(ordered)


def _part(
    rules: device_rules.DeviceRules, options: Sequence[Mapping[_Alike, object]], units: Sequence[tuple[int, ...]]
) -> Part:
    """Compile a part that consists of equal `units`."""
    counters: dict[tuple[Stock, ...], int] = {}
    bits: dict[int, dict[int, int]] = {}  # by constraint and value
    numbers = itertools.count()
    for request in units[0]:
        for takes, values in options[request]:
            for counter, _ in takes:
                counters.setdefault(counter, len(counters))
            for constraint, several in zip(rules.requests[request].constraints, values, strict=True):
                own = bits.setdefault(constraint, {})
                own |= {value: 1 << next(numbers) for value in several if value not in own}

    def option(request: int, number: int, alike: _Alike) -> _Option:
        takes = tuple((counters[counter], amount) for counter, amount in alike[0])
        conflicts, matches, others = 0, [], 0
        for constraint, several in zip(rules.requests[request].constraints, alike[1], strict=True):
            own = sum(bits[constraint][value] for value in set(several))
            if rules.constraints[constraint].distinct:
                conflicts |= own
            else:
                matches.append(own)
                others |= sum(bits[constraint].values()) ^ own
        cost = sum(amount << WIDTH * counter for counter, amount in takes)
        return _Option(number, takes, cost, conflicts, tuple(matches), conflicts | others)

    slots = tuple(
        _Slot(
            rules.requests[request].count,
            tuple(option(request, number, alike) for number, alike in enumerate(options[request])),
            sum(bit for each in later for bit in bits.get(each, {}).values()),
        )
        for place, request in enumerate(units[0])
        for later in ({each for other in units[0][place + 1 :] for each in rules.requests[other].constraints},)
    )
    guards = sum(1 << WIDTH * (counter + 1) - 1 for counter in counters.values())
    return Part(tuple(counters), slots, tuple(units), _bounds(slots), guards)


def _bounds(slots: Sequence[_Slot]) -> tuple[tuple[tuple[int, ...], int], ...]:
    """Return sets of counters, each with what the requests that have no other choice take from it at least."""
    least = [
        (frozenset(option.takes[0][0] for option in slot.options), min(option.takes[0][1] for option in slot.options))
        if slot.options and all(option.takes for option in slot.options)
        else (frozenset[int](), 0)
        for slot in slots
    ]
    joined = (frozenset[int]().union(*group) for group in _connected((some for some, _ in least), set))
    return tuple(
        (tuple(sorted(some)), sum(slot.size * n for slot, (own, n) in zip(slots, least, strict=True) if own <= some))
        for some in dict.fromkeys((*(some for some, _ in least), *joined))
        if some
    )


def _with_patterns(part: Part) -> Part:
    """Return the part with its `patterns`, if it has such."""
    search, plenty = _Search(part), part.packed([MOST] * len(part.counters))
    patterns, used = [], set[int]()
    for solution in search.solutions(plenty, lambda *_: ()):
        taken = ((counter, MOST - _amount(solution.left, counter)) for counter in range(len(part.counters)))
        patterns.append(tuple(each for each in taken if each[1]))
        if not used.isdisjoint(own := dict(patterns[-1])):
            return replace(part, steps=MAX_STEPS - search.steps)
        used.update(own)
    is_complete = search.steps > 0 and (all(patterns) or len(patterns) == 1)
    return replace(part, patterns=tuple(patterns) if is_complete else None, steps=MAX_STEPS - search.steps)
