"""Bottleneck rings of any matrix agree with the enumeration of all cycles."""

from itertools import permutations

import numpy as np
from hypothesis import given, settings, strategies

from scheduler.core.snapshot import rings


@strategies.composite
def matrices(draw: strategies.DrawFn, low: int = 0, high: int = 6) -> rings.Ints:
    """A symmetric matrix of small integers, so that ties and near ties are common."""
    count = draw(strategies.integers(low, high))
    edges = np.zeros((count, count), dtype=np.int64)
    for a in range(count):
        for b in range(a):
            edges[a, b] = edges[b, a] = draw(strategies.integers(0, 5))
    return edges


def widths(cycle: tuple[int, ...], edges: rings.Ints) -> list[int]:
    return [int(edges[a, b]) for a, b in zip(cycle, (*cycle[1:], cycle[0]), strict=True)]


@settings(max_examples=150, deadline=None)
@given(matrices(low=4))
def test_the_ring_is_widest_first_and_heaviest_second(edges: rings.Ints) -> None:
    cycles = [(0, *rest) for rest in permutations(range(1, len(edges)))]
    best = max((min(widths(c, edges)), sum(widths(c, edges))) for c in cycles)
    ring = rings.best_ring_order(edges)
    assert (min(widths(ring, edges)), sum(widths(ring, edges))) == best
    assert ring[0] == 0 and ring[1] < ring[-1]
    assert sorted(ring) == list(range(len(edges)))


@settings(max_examples=60, deadline=None)
@given(matrices())
def test_bandwidths_of_all_subsets_are_those_of_all_cycles(edges: rings.Ints) -> None:
    table = rings.best_ring_bandwidth_by_subset(edges)
    assert table.shape == (1 << len(edges),)
    for mask in range(1 << len(edges)):
        members = [v for v in range(len(edges)) if mask >> v & 1]
        expected = 0
        if len(members) > 1:
            expected = max(min(widths((members[0], *rest), edges)) for rest in permutations(members[1:]))
        assert table[mask] == expected


def test_small_and_uniform_graphs_keep_ascending_order() -> None:
    assert rings.best_ring_order(np.zeros((0, 0), dtype=np.int64)) == ()
    assert rings.best_ring_order(np.array([[0, 1, 9], [1, 0, 2], [9, 2, 0]])) == (0, 1, 2)
    assert rings.best_ring_order(np.full((16, 16), 7)) == tuple(range(16))


def test_popcounts() -> None:
    assert rings.bit_counts_of_all_masks(0).tolist() == [0]
    assert rings.bit_counts_of_all_masks(10).tolist() == [mask.bit_count() for mask in range(1024)]
