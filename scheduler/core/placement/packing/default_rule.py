"""The default domain rule, which prices a few candidate packs (pod counts per node) and picks the cheapest.

Candidates come from the tightest domains and from the nodes that fit the most pods. The rule always finds a pack if one
exists, and compares a bounded number of them.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import requests
from scheduler.core.placement import localities, searches
from scheduler.core.placement.feasibility import domain_capacity
from scheduler.core.placement.packing import gang_prices, model_prices, packs
from scheduler.core.placement.pricing import speed_prices
from scheduler.core.snapshot import demands

BEAM = 2
"""How many multi-node domains of each candidate list are packed and priced."""

NODE_BEAM = 64
"""How many nodes of each GPU model are priced when the whole role fits on a single node."""

MANNERS: tuple[packs.Manner, ...] = ("fewest", "even", "fullest")
"""The packing strategies to try when all nodes of a domain may be used."""

WIDE_MANNERS: tuple[packs.Manner, ...] = ("fewest", "even")
"""The packing strategies to try on only the emptiest nodes, or on the nodes of one GPU model."""


@dataclass(frozen=True, slots=True, eq=False)
class Scored:
    """A candidate distribution of pods over nodes, with its placement cost. Lower is better."""

    pack: packs.Pack
    price: gang_prices.Price


def ranked(search: searches.Search, pod: demands.Demand, held: domain_capacity.Capacity, need: int) -> list[Scored]:
    """Return scored candidate distributions of `need` pods over nodes, cheapest first, or [] if the role does not fit.

    Parameters
    ----------
    capacity : Capacity
        The capacity for this role on this snapshot.

    Notes
    -----
    1. `domain_capacity.tightest` gives the domains of the finest level at which the whole role fits.
    2. They are sorted by free GPUs, capacity for this role, `packs.dearness` and preorder, all ascending. The first
       `BEAM` are used, or `NODE_BEAM` of each GPU model if they are nodes.
    3. A node gives one pack, and steps 4 and 5 are then skipped. `packs.fill` packs a larger domain in each of
       `MANNERS`.
    4. If the cluster has several GPU models and the policy weighs the choice of model, steps 1 to 3 are repeated with
       `WIDE_MANNERS` on the nodes of each model.
    5. A gang of whole GPUs is as slow as the node that contributes fewest. So steps 1 to 3 are repeated with
       `WIDE_MANNERS` on the nodes that fit at least t pods. t starts at the largest node capacity and is halved until
       it is below 2 or a domain at the level of step 1 is found. Steps 4 and 5 may use a coarser level, but never give
       up a preferred level that step 1 satisfied.
    6. Duplicates are dropped, and `gang_prices.prices` prices the rest. Ties go to the pack that was generated first.
    7. If the cheapest pack has several nodes and loses speed to distant devices, `_with_close_devices` adds packs.
    """
    candidates = list(_distinct(_candidates(search, pod, held, need)))
    scored = by_price(search, pod, candidates)
    if scored and len(scored[0].pack.nodes) > 1 and gang_prices.DISTANCE in dict(scored[0].price.terms):
        closer = _with_close_devices(search, pod, held, need, scored[0].pack)
        return by_price(search, pod, list(_distinct((*candidates, *closer))))
    return scored


def by_price(search: searches.Search, pod: demands.Demand, candidates: Sequence[packs.Pack]) -> list[Scored]:
    """Price distributions of equally many pods over nodes, and return them cheapest first."""
    if not candidates:
        return []
    priced = gang_prices.with_crossings(search, pod, candidates)
    if any(model_prices.weights(search, pod)):
        priced = model_prices.added(search, pod, candidates, priced)
    order = sorted(range(len(candidates)), key=lambda turn: (priced[turn].total, turn))
    return [Scored(candidates[turn], priced[turn]) for turn in order]


def _candidates(
    search: searches.Search, pod: demands.Demand, held: domain_capacity.Capacity, need: int
) -> Iterator[packs.Pack]:
    """Yield candidate distributions of `need` pods over nodes, for scoring.

    They use the smallest domains that fit, then only the nodes of each GPU model, then only the emptiest nodes.
    """
    tree = search.tree
    dear = packs.dearness(search.snapshot)
    vertices = _ordered(search, held, need, dear)
    if not len(vertices):
        return
    nodes = domain_capacity.family(tree).node[vertices]
    if nodes[0] >= 0:
        model_of_node = speed_prices.models(search.snapshot.topology).model_of_node
        model = model_of_node[nodes] * any(model_prices.weights(search, pod))
        first = np.sort(np.concatenate([np.flatnonzero(model == each)[:NODE_BEAM] for each in np.unique(model)]))
        for vertex, node in zip(vertices[first].tolist(), nodes[first].tolist(), strict=True):
            yield packs.Pack(vertex, np.array([node]), np.array([need]))
        return

    def packed(capacity: domain_capacity.Capacity, manners: Sequence[packs.Manner]) -> Iterator[packs.Pack]:
        for vertex in vertices[:BEAM].tolist():
            for manner in manners:
                yield packs.fill(tree, capacity, vertex, need, manner, dear)

    yield from packed(held, MANNERS)
    level = int(tree.level[vertices[0]])
    coarsest = held.bounds.preferred if level >= held.bounds.preferred else 0
    if any(model_prices.weights(search, pod)):
        for capacity in model_prices.alone(search.snapshot.topology, held.pods):
            own = domain_capacity.capacity(tree, capacity, held.bounds)
            vertices = _ordered(search, own, need, dear)
            if len(vertices) and tree.level[vertices[0]] >= coarsest:
                yield from packed(own, WIDE_MANNERS)
    least = int(held.pods.max()) if pod.kind is requests.RequestKind.WHOLE else 0
    while least > 1:
        wide = domain_capacity.capacity(tree, np.where(held.pods >= least, held.pods, 0), held.bounds)
        vertices = _ordered(search, wide, need, dear)
        if len(vertices) and tree.level[vertices[0]] >= coarsest:
            yield from packed(wide, WIDE_MANNERS)
            if tree.level[vertices[0]] >= level:
                return
        least //= 2


def _with_close_devices(
    search: searches.Search, pod: demands.Demand, held: domain_capacity.Capacity, need: int, best: packs.Pack
) -> Iterator[packs.Pack]:
    """Yield distributions over the nodes whose free devices are closest together, and over the empty nodes.

    Empty nodes have all rails free. Like the other candidates, these keep a preferred level that `best` satisfies.
    """
    snapshot, tree = search.snapshot, search.tree
    nodes = np.flatnonzero(held.pods)
    losses = np.array([choice.loss for choice in localities.on_each_node(snapshot, pod, nodes, np.ones_like(nodes))])
    closest = np.isin(np.arange(len(held.pods)), nodes[losses == losses.min()])
    coarsest = held.bounds.preferred if tree.level[best.domain] >= held.bounds.preferred else 0
    dear = packs.dearness(snapshot)
    for allowed in (closest, packs.untouched(snapshot.topology, snapshot)):
        capacity = domain_capacity.capacity(tree, np.where(allowed, held.pods, 0), held.bounds)
        for vertex in _ordered(search, capacity, need, dear)[:BEAM].tolist():
            if tree.level[vertex] >= coarsest:
                yield packs.fill(tree, capacity, vertex, need, "fewest", dear)


def _ordered(
    search: searches.Search, held: domain_capacity.Capacity, need: int, dear: NDArray[np.int64]
) -> NDArray[np.intp]:
    """Return the finest-level domains that fit `need` pods, those with the fewest free GPUs first."""
    vertices = domain_capacity.tightest(search.tree, held, need, search.within)
    order = np.lexsort((dear[vertices], held.whole[vertices], search.snapshot.free_in[vertices]))
    return vertices[order]


def _distinct(candidates: Iterable[packs.Pack]) -> Iterator[packs.Pack]:
    """Yield the candidate distributions of pods over nodes, without duplicates."""
    seen: set[tuple[bytes, bytes]] = set()
    for pack in candidates:
        key = pack.nodes.tobytes(), pack.pods.tobytes()
        if key not in seen:
            seen.add(key)
            yield pack
