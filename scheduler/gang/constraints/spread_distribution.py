"""Distributes pods over domains under several constraints at once: topology spread, segments and free capacity.

Domains nest. Once the final minimum of each spread is chosen, the spread is an interval for each of its domains, and sums of
intervals are intervals again. So one pass up the tree shows whether a distribution exists, and one pass down finds it.
"""

import itertools
import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from scheduler.gang.constraints import domain_counts
from scheduler.snapshot import trees

Ints = NDArray[np.int64]

Spread = tuple[int, domain_counts.LevelCounter]
"""The index of a level, and the counter of a constraint over it."""

TRIES = 256
"""Combinations of final minimums that are tried."""


@dataclass(frozen=True, slots=True)
class Runs:
    """Consecutive pods that share a domain: `size` of them in one domain of `level`."""

    level: int
    size: int


def _unit(runs: Sequence[Runs], level: int) -> int:
    """Return how many pods come to a domain of a level together."""
    return max((run.size for run in runs if run.level >= level), default=1)


@dataclass(frozen=True, slots=True, eq=False)
class _Span:
    """The least and the most pods that each domain of a level may get, in steps of `unit`."""

    domains: Ints
    least: Ints
    most: Ints
    unit: int


def distribute(
    tree: trees.CompiledTree, capacity: Ints, size: int, spreads: Sequence[Spread], runs: Sequence[Runs]
) -> list[tuple[int, int]]:
    """Return domains of the finest level of any spread, in preorder, with the pods of each; [] if they do not fit.

    Parameters
    ----------
    capacity : ndarray of int64, shape (V,)
        Pods that each domain can take; 0 where none may go.
    runs : sequence of Runs
        Each within those before it.
    """
    arrays = [np.array(list(counter.pods.items()), dtype=np.int64).reshape(-1, 2).T for _, counter in spreads]
    for minimums in _minimums([counter for _, counter in spreads], size):
        allowed = [
            (
                level,
                _Span(domains, minimum - pods if counter.max_skew else 0 * pods, counter.limit_at(minimum) - pods, 1),
            )
            for (level, counter), (domains, pods), minimum in zip(spreads, arrays, minimums, strict=True)
        ]
        spans = _spans(tree, capacity, allowed, runs)
        if spans and spans[-1].least.sum() <= size <= spans[-1].most.sum() and not size % spans[-1].unit:
            return _deal(tree, spans, size)
    return []


def _minimums(counters: Sequence[domain_counts.LevelCounter], size: int) -> Iterator[tuple[int, ...]]:
    """Yield the possible final minimums of the spreads, lowest first: then the fewest domains receive pods."""
    ranges = [
        range(counter.minimum, (sum(counter.pods.values()) + size) // len(counter.pods) + 1)
        if counter.max_skew and counter.pods
        else range(1)
        for counter in counters
    ]
    if math.prod(map(len, ranges)) <= TRIES:
        yield from itertools.product(*ranges)
    else:
        yield from itertools.islice(zip(*(itertools.cycle(each) for each in ranges), strict=True), TRIES)


def _spans(
    tree: trees.CompiledTree, capacity: Ints, allowed: Sequence[tuple[int, _Span]], runs: Sequence[Runs]
) -> list[_Span]:
    """Intersect what capacity and spreads allow on each level, the finest first; [] if that leaves a domain nothing."""
    levels = {level for level, _ in allowed}
    levels |= {run.level for run in runs if 0 < run.level < max(levels)}
    spans: list[_Span] = []
    for level in sorted(levels, reverse=True):
        domains = np.flatnonzero(tree.level == level)
        low, high = (
            (_sums(tree, domains, spans[-1], spans[-1].least), _sums(tree, domains, spans[-1], spans[-1].most))
            if spans
            else (np.zeros(len(domains), dtype=np.int64), capacity[domains])
        )
        for span in (span for its_level, span in allowed if its_level == level):
            at, most = np.searchsorted(domains, span.domains), np.zeros(len(domains), dtype=np.int64)
            low[at], most[at] = np.maximum(low[at], span.least), np.maximum(span.most, 0)
            high = np.minimum(high, most)
        unit = _unit(runs, level)
        low, high = -(-low // unit) * unit, high // unit * unit
        if (low > high).any():
            return []
        spans.append(_Span(domains, low, high, unit))
    return spans


def _sums(tree: trees.CompiledTree, domains: Ints, below: _Span, values: Ints) -> Ints:
    """Sum a value of the domains of a finer level over those of a coarser one."""
    prefix = np.concatenate(([0], np.cumsum(values)))
    first, last = np.searchsorted(below.domains, domains), np.searchsorted(below.domains, tree.end[domains])
    return np.asarray(prefix[last] - prefix[first], dtype=np.int64)


def _deal(tree: trees.CompiledTree, spans: Sequence[_Span], size: int) -> list[tuple[int, int]]:
    """Give all pods to the domains of the coarsest level, and those of each to the domains in it, down to the finest."""
    given = [(0, size)]
    for span in reversed(spans):
        finer: list[tuple[int, int]] = []
        for vertex, pods in given:
            first, last = np.searchsorted(span.domains, (vertex, int(tree.end[vertex])))
            part = slice(int(first), int(last))
            chosen = _filled(span.least[part], span.most[part], pods, span.unit)
            finer += [(int(span.domains[part][row]), int(chosen[row])) for row in np.flatnonzero(chosen)]
        given = finer
    return given


def _filled(least: Ints, most: Ints, size: int, unit: int) -> Ints:
    """Return the least that each domain needs, and the rest in the domains that can take most."""
    chosen, rest = least.copy(), size - int(least.sum())
    for row in np.lexsort((np.arange(len(most)), -most)):
        more = min(rest, int(most[row] - chosen[row])) // unit * unit
        chosen[row] += more
        rest -= more
        if not rest:
            break
    return chosen
