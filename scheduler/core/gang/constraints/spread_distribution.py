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

from scheduler.core.gang.constraints import domain_counts
from scheduler.core.snapshot import trees

type Ints = NDArray[np.int64]

type Spread = tuple[int, domain_counts.LevelCounter]
"""A level index and the pod counter of a spread constraint at that level."""

MAX_MINIMUM_COMBINATIONS = 256
"""The maximum number of combinations of final spread minimums that are tried."""


@dataclass(frozen=True, slots=True)
class SegmentRule:
    """A rule that each group of `size` consecutive pods (a segment) lies in one domain of `level`."""

    level: int
    size: int


def _segment_size_at_level(segment_rules: Sequence[SegmentRule], level: int) -> int:
    """Return the size of the pod groups that must stay together in a domain at `level`, or 1."""
    return max((run.size for run in segment_rules if run.level >= level), default=1)


@dataclass(frozen=True, slots=True, eq=False)
class _PodCountRanges:
    """The minimum and maximum number of pods for each domain of a level, in multiples of `unit`."""

    domains: Ints
    least: Ints
    most: Ints
    unit: int


def distribute_pods_over_domains(
    tree: trees.CompiledTree,
    capacity: Ints,
    pod_count: int,
    spreads: Sequence[Spread],
    segment_rules: Sequence[SegmentRule],
) -> list[tuple[int, int]]:
    """Distribute `pod_count` pods over domains so that all spread constraints hold, or return [] if they do not fit.

    The result has (domain, pod count) pairs at the finest level of any spread, in preorder. `capacity` is the number of
    pods that each vertex of the tree can take. Each entry of `segment_rules` nests within the previous one.
    """
    arrays = [np.array(list(counter.pods.items()), dtype=np.int64).reshape(-1, 2).T for _, counter in spreads]
    for minimums in _candidate_spread_minimums([counter for _, counter in spreads], pod_count):
        allowed = [
            (
                level,
                _PodCountRanges(
                    domains,
                    minimum - pods if counter.max_skew else 0 * pods,
                    counter.pod_limit_given_minimum(minimum) - pods,
                    1,
                ),
            )
            for (level, counter), (domains, pods), minimum in zip(spreads, arrays, minimums, strict=True)
        ]
        spans = _feasible_pod_ranges_by_level(tree, capacity, allowed, segment_rules)
        if spans and spans[-1].least.sum() <= pod_count <= spans[-1].most.sum() and not pod_count % spans[-1].unit:
            return _split_pods_top_down(tree, spans, pod_count)
    return []


def _candidate_spread_minimums(
    counters: Sequence[domain_counts.LevelCounter], new_pod_count: int
) -> Iterator[tuple[int, ...]]:
    """Yield guesses, one per spread rule, at the pod count of its emptiest domain after adding `new_pod_count` pods.

    The skew is measured from that count. Low values come first, because they use the fewest domains.
    """
    ranges = [
        range(counter.pods_in_emptiest_domain, (sum(counter.pods.values()) + new_pod_count) // len(counter.pods) + 1)
        if counter.max_skew and counter.pods
        else range(1)
        for counter in counters
    ]
    if math.prod(map(len, ranges)) <= MAX_MINIMUM_COMBINATIONS:
        yield from itertools.product(*ranges)
    else:
        yield from itertools.islice(
            zip(*(itertools.cycle(each) for each in ranges), strict=True), MAX_MINIMUM_COMBINATIONS
        )


def _feasible_pod_ranges_by_level(
    tree: trees.CompiledTree,
    capacity: Ints,
    ranges_allowed_by_spread: Sequence[tuple[int, _PodCountRanges]],
    segment_rules: Sequence[SegmentRule],
) -> list[_PodCountRanges]:
    """Compute each domain's feasible range of pod counts, level by level from the finest; [] if any range is empty."""
    levels = {level for level, _ in ranges_allowed_by_spread}
    levels |= {run.level for run in segment_rules if 0 < run.level < max(levels)}
    spans: list[_PodCountRanges] = []
    for level in sorted(levels, reverse=True):
        domains = np.flatnonzero(tree.level == level)
        low, high = (
            (
                _sum_over_subdomains(tree, domains, spans[-1], spans[-1].least),
                _sum_over_subdomains(tree, domains, spans[-1], spans[-1].most),
            )
            if spans
            else (np.zeros(len(domains), dtype=np.int64), capacity[domains])
        )
        for span in (span for its_level, span in ranges_allowed_by_spread if its_level == level):
            at, most = np.searchsorted(domains, span.domains), np.zeros(len(domains), dtype=np.int64)
            low[at], most[at] = np.maximum(low[at], span.least), np.maximum(span.most, 0)
            high = np.minimum(high, most)
        unit = _segment_size_at_level(segment_rules, level)
        low, high = -(-low // unit) * unit, high // unit * unit
        if (low > high).any():
            return []
        spans.append(_PodCountRanges(domains, low, high, unit))
    return spans


def _sum_over_subdomains(
    tree: trees.CompiledTree, domains: Ints, subdomain_ranges: _PodCountRanges, values: Ints
) -> Ints:
    """For each of `domains`, sum `values` over the domains of `subdomain_ranges` that it contains."""
    prefix = np.concatenate(([0], np.cumsum(values)))
    first, last = (
        np.searchsorted(subdomain_ranges.domains, domains),
        np.searchsorted(subdomain_ranges.domains, tree.end[domains]),
    )
    return np.asarray(prefix[last] - prefix[first], dtype=np.int64)


def _split_pods_top_down(
    tree: trees.CompiledTree, ranges_by_level: Sequence[_PodCountRanges], pod_count: int
) -> list[tuple[int, int]]:
    """Split `pod_count` pods top-down within `ranges_by_level`; return the finest level's (domain, pod count) pairs."""
    given = [(0, pod_count)]
    for span in reversed(ranges_by_level):
        finer: list[tuple[int, int]] = []
        for vertex, pods in given:
            first, last = np.searchsorted(span.domains, (vertex, int(tree.end[vertex])))
            part = slice(int(first), int(last))
            chosen = _split_pods_within_ranges(span.least[part], span.most[part], pods, span.unit)
            finer += [(int(span.domains[part][row]), int(chosen[row])) for row in np.flatnonzero(chosen)]
        given = finer
    return given


def _split_pods_within_ranges(min_pods: Ints, max_pods: Ints, pod_count: int, segment_size: int) -> Ints:
    """Split `pod_count` pods over domains: each gets its minimum, and the rest go to those with the largest maximum."""
    chosen, rest = min_pods.copy(), pod_count - int(min_pods.sum())
    for row in np.lexsort((np.arange(len(max_pods)), -max_pods)):
        more = min(rest, int(max_pods[row] - chosen[row])) // segment_size * segment_size
        chosen[row] += more
        rest -= more
        if not rest:
            break
    return chosen
