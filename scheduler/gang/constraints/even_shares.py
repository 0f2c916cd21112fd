"""How many pods each domain gets when several rules bound them at once: topology spreads, segments, and the room there is.

Domains nest. Once it is said how many pods the emptiest domain of each rule is to have in the end, every rule is an interval for
each of its domains, and sums of intervals are intervals again. So one pass up the tree shows whether there is a way, and one
pass down finds it.
"""

import itertools
import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from scheduler.snapshot import trees

Ints = NDArray[np.int64]

TRIES = 256
"""Combinations of the least that domains are to have, of which each is tried until one holds the pods."""


@dataclass(frozen=True, slots=True, eq=False)
class Rule:
    """A rule about the domains of one level.

    Attributes
    ----------
    level : int
    domains : ndarray of int64
        Vertices that count, ascending.
    pods : ndarray of int64
        Those that are there, for each of `domains`.
    skew : int
        How many more pods than the emptiest domain any other may get; 0 for any number.
    most : int
        Pods of one domain in all; 0 for any number.
    """

    level: int
    domains: Ints
    pods: Ints
    skew: int = 0
    most: int = 0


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


def share(
    tree: trees.CompiledTree, room: Ints, size: int, rules: Sequence[Rule], runs: Sequence[Runs]
) -> list[tuple[int, int]]:
    """Return domains of the finest level that a rule names, in preorder, with the pods of each; [] if there is no way.

    Parameters
    ----------
    room : ndarray of int64, shape (V,)
        Pods that each domain can take; 0 where none may go.
    runs : sequence of Runs
        Each within those before it.
    """
    for least in _least(rules, size):
        spans = _spans(tree, room, rules, runs, least)
        if spans and spans[-1].least.sum() <= size <= spans[-1].most.sum() and not size % spans[-1].unit:
            return _deal(tree, spans, size)
    return []


def _least(rules: Sequence[Rule], size: int) -> Iterator[tuple[int, ...]]:
    """Yield what the emptiest domain of each rule may have in the end, lowest first: then the fewest domains get pods."""
    ranges = [
        range(int(rule.pods.min()), (int(rule.pods.sum()) + size) // len(rule.pods) + 1)
        if rule.skew and len(rule.pods)
        else range(1)
        for rule in rules
    ]
    if math.prod(map(len, ranges)) <= TRIES:
        yield from itertools.product(*ranges)
    else:
        yield from itertools.islice(zip(*(itertools.cycle(each) for each in ranges), strict=True), TRIES)


def _spans(
    tree: trees.CompiledTree, room: Ints, rules: Sequence[Rule], runs: Sequence[Runs], least: Sequence[int]
) -> list[_Span]:
    """Return what the domains of each level may get, finest level first; [] if some domain can't have what it must."""
    finest = max(rule.level for rule in rules)
    coarser = {run.level for run in runs if 0 < run.level < finest}
    levels = sorted({rule.level for rule in rules} | coarser, reverse=True)
    spans: list[_Span] = []
    for level in levels:
        domains = np.flatnonzero(tree.level == level)
        low, high = (
            (_sums(tree, domains, spans[-1], spans[-1].least), _sums(tree, domains, spans[-1], spans[-1].most))
            if spans
            else (np.zeros(len(domains), dtype=np.int64), room[domains])
        )
        for rule, emptiest in zip(rules, least, strict=True):
            if rule.level != level:
                continue
            at = np.searchsorted(domains, rule.domains)
            counted = np.zeros(len(domains), dtype=np.bool_)
            counted[at] = True
            high = np.where(counted, high, 0)
            if rule.skew:
                low[at] = np.maximum(low[at], emptiest - rule.pods)
                high[at] = np.minimum(high[at], np.maximum(emptiest + rule.skew - rule.pods, 0))
            if rule.most:
                high[at] = np.minimum(high[at], np.maximum(rule.most - rule.pods, 0))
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
