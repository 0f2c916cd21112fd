"""Pairs a node's GPUs by NVLink, and orders them so that a first-fit allocator picks well-connected sets.

This is plain Python, so that the driver on each node does not need NumPy or networkx.
"""

import functools
from collections.abc import Iterable, Iterator
from itertools import combinations, pairwise, permutations

from scheduler.core.model import distances, nodes

CLOSENESS_WEIGHT = {apart: 6 - apart for apart in distances.Distance}
"""The weight of PCIe proximity. It is less than one NVLink, so it only breaks ties."""

LINK_WEIGHT = 1000

BLOCK = 4
"""The size of the GPU groups that are ordered by trying all permutations."""

type Pairs = tuple[tuple[int, int], ...]

type Weights = dict[tuple[int, int], int]
"""The connection strength of each pair of GPUs, with the lower index first."""


def pair_gpus_by_nvlink(machine: nodes.NodeTopology) -> Pairs:
    """Pair up the GPUs that have NVLinks, preferring the most links, then PCIe proximity, then adjacent indexes.

    Two GPUs joined by an NVLink bridge form a pair; behind NVSwitches the pairs are neighbours on PCIe. GPUs
    without NVLink are in no pair.
    """
    weights = []
    for link in machine.nvlinks:
        near = CLOSENESS_WEIGHT[distances.pcie_distance(machine.gpus[link.a], machine.gpus[link.b])]
        weights.append((link.a, link.b, (link.links * LINK_WEIGHT + near * 10) * 100 - (link.b - link.a) ** 2 // 4))
    return _max_weight_gpu_matching(len(machine.gpus), tuple(weights))


@functools.lru_cache(maxsize=64)
def _max_weight_gpu_matching(gpu_count: int, weights: tuple[tuple[int, int, int], ...]) -> Pairs:
    """Return a matching of GPUs with the most pairs and then the highest weight. Ties go to the lowest indexes.

    This is exact dynamic programming over the unmatched GPUs. The lowest is matched first, so 16 GPUs need at most
    2**15 states.
    """
    linked: dict[int, list[tuple[int, int]]] = {}
    for a, b, weight in weights:
        linked.setdefault(a, []).append((b, weight))

    @functools.cache
    def best(left: int) -> tuple[int, int, int]:
        """Return the best matching of the GPU bitmask `left`: pair count, weight, and the lowest GPU's partner or -1."""
        if not left:
            return 0, 0, -1
        low = (left & -left).bit_length() - 1
        rest = left ^ 1 << low
        nearest = (0, 0, -1)
        for partner, weight in linked.get(low, ()):
            if rest >> partner & 1:
                count, total, _ = best(rest ^ 1 << partner)
                if (count + 1, total + weight) > nearest[:2]:
                    nearest = count + 1, total + weight, partner
        alone = best(rest)
        return (*alone[:2], -1) if alone[:2] > nearest[:2] else nearest

    left, matched = (1 << gpu_count) - 1, []
    while left:
        low = (left & -left).bit_length() - 1
        _, _, partner = best(left)
        left ^= 1 << low
        if partner >= 0:
            matched.append((low, partner))
            left ^= 1 << partner
    return tuple(matched)


def order_gpus_for_first_fit(machine: nodes.NodeTopology) -> tuple[int, ...]:
    """Order a node's GPUs so that kube-scheduler's allocator, which takes devices in list order, gets well-linked sets.

    The GPUs are bisected recursively to maximize the links within each half, so aligned blocks of 4 and 8 are quads and
    NVLink islands. Each block is then ordered to maximize the links between neighbours, so that gaps between allocated
    GPUs are well linked too. On a DGX-1V the list follows the ring of double links.
    """
    gpus = len(machine.gpus)
    return _order_gpus_by_link_strength(
        gpus, tuple(_connection_strength(machine, a, b) for a, b in combinations(range(gpus), 2))
    )


@functools.lru_cache(maxsize=64)
def _order_gpus_by_link_strength(gpu_count: int, weights: tuple[int, ...]) -> tuple[int, ...]:
    """Order GPUs so that strongly connected ones are adjacent. Cached, as 16 GPUs take 0.1 s on every publication."""
    weight = dict(zip(combinations(range(gpu_count), 2), weights, strict=True))
    return _join_blocks_by_strongest_links(weight, list(_bisect_into_linked_blocks(weight, tuple(range(gpu_count)))))


def _bisect_into_linked_blocks(weight: Weights, gpus: tuple[int, ...]) -> Iterator[tuple[int, ...]]:
    """Yield blocks of up to four GPUs by recursive bisection; the half with the lowest GPU comes first."""
    if len(gpus) <= BLOCK:
        yield from (gpus,) if gpus else ()
        return
    half = (len(gpus) + 1) // 2
    candidates = (
        combinations(gpus, half) if len(gpus) % 2 else ((gpus[0], *c) for c in combinations(gpus[1:], half - 1))
    )
    first = max(
        candidates,
        key=lambda c: _total_weight_within(weight, c) + _total_weight_within(weight, _remaining_gpus(gpus, c)),
    )
    yield from _bisect_into_linked_blocks(weight, first)
    yield from _bisect_into_linked_blocks(weight, _remaining_gpus(gpus, first))


def _join_blocks_by_strongest_links(weight: Weights, blocks: Iterable[tuple[int, ...]]) -> tuple[int, ...]:
    """Join groups of GPUs into one list, ordering each to maximize the link strength between neighbours.

    Ties go to low indexes. Only a block's last GPU affects the next block, so one best prefix is stored for each last
    GPU.
    """
    best: list[tuple[int, ...]] = [()]
    for block in blocks:
        ends: dict[int, tuple[int, ...]] = {}
        for tail in permutations(block):
            longer = min((begin + tail for begin in best), key=lambda chain: _strongest_chain_first_key(weight, chain))
            ends[tail[-1]] = min(
                longer, ends.get(tail[-1], longer), key=lambda chain: _strongest_chain_first_key(weight, chain)
            )
        best = list(ends.values())
    return min(best, key=lambda chain: _strongest_chain_first_key(weight, chain))


def _strongest_chain_first_key(weight: Weights, chain: tuple[int, ...]) -> tuple[int, tuple[int, ...]]:
    """Return a key that sorts GPU orders by the total link strength between neighbours, strongest first."""
    return -sum(weight[min(pair), max(pair)] for pair in pairwise(chain)), chain


def _connection_strength(machine: nodes.NodeTopology, a: int, b: int) -> int:
    """Return the connection strength of two GPUs: their NVLink count, with PCIe proximity as a tie-breaker."""
    links = next((link.links for link in machine.nvlinks if (link.a, link.b) == (a, b)), 0)
    return links * LINK_WEIGHT + CLOSENESS_WEIGHT[distances.pcie_distance(machine.gpus[a], machine.gpus[b])]


def _total_weight_within(weight: Weights, gpus: tuple[int, ...]) -> int:
    """Return the sum of the connection strengths of all pairs among `gpus`."""
    return sum(weight[pair] for pair in combinations(gpus, 2))


def _remaining_gpus(gpus: tuple[int, ...], taken: tuple[int, ...]) -> tuple[int, ...]:
    return tuple(g for g in gpus if g not in taken)
