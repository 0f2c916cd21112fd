"""The fabric and its occupancy for compiled gang placement: twin of the counts in ``domain_capacity`` and `packs`.

Vertices and nodes have the topology's numbers here, not kernel rows; `row` leads from one to the other.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from scheduler.placement import bandwidths, scoring_policies
from scheduler.placement.feasibility import domain_capacity
from scheduler.placement.packing import gang_prices, model_prices
from scheduler.snapshot import topologies
from simulator.kernel import jit

Ints = NDArray[np.int64]

NOTHING: Ints = np.zeros(0, dtype=np.int64)

OPPORTUNITY, FIRST_FIT, BEST_FIT, LEAST_FREE = range(4)
RULES = {
    "opportunity-cost": OPPORTUNITY,
    "first-fit": FIRST_FIT,
    "tas-best-fit": BEST_FIT,
    "tas-least-free": LEAST_FREE,
}
"""Numbers of the domain rules."""


class Tree(NamedTuple):
    """The static tables of the fabric.

    `child` lists the children of all vertices, those of v from ``first_child[v]`` to ``first_child[v + 1]``; `at` lists
    the vertices of all levels, those of level l from ``first_at[l]`` to ``first_at[l + 1]``. `row` is the kernel row of
    every node, `shape` its machine shape. `union`, `ring` and `nic` are the tables of ``bandwidths.Rates``, `worth_*`
    those of ``gang_prices.FreePrices``, `factor` the per-mille oversubscription of every level. `pressure` and `speed`
    say for every node what `model_prices` knows of its GPU model. `rule` is the number of the domain rule, `alphabet`
    the rank of every vertex by the names on its path.
    """

    level: Ints
    first_node: Ints
    last_node: Ints
    ancestor: Ints
    node: Ints
    child: Ints
    first_child: Ints
    at: Ints
    first_at: Ints
    row: Ints
    shape: Ints
    union: Ints
    union_start: Ints
    masks: Ints
    ring: Ints
    nic: Ints
    start: Ints
    link: Ints
    fabric: Ints
    worth_node: Ints
    worth_domain: Ints
    worth_start: Ints
    factor: Ints
    weight: Ints
    pressure: Ints = NOTHING
    speed: Ints = NOTHING
    rule: int = OPPORTUNITY
    alphabet: Ints = NOTHING


class Counts(NamedTuple):
    """What changes with every placement: wholly free GPUs per node and domain, untouched nodes per domain."""

    free: Ints
    free_in: Ints
    intact: Ints


def tree_of(
    fleet: topologies.Topology,
    gangs: scoring_policies.GangScoring,
    tiers: bandwidths.Tiers,
    pressure: Ints = NOTHING,
) -> Tree:
    """Flatten the fabric of a fleet and the tables of the gang rules; `pressure` is that of ``prices`` on every node."""
    compiled = fleet.tree
    children = domain_capacity.family(compiled).children
    rates = bandwidths.rates(fleet, gangs.devices)
    worth = gang_prices.worth(fleet)
    weights = scoring_policies.gang_weights(gangs)
    row = np.empty(len(fleet.nodes), dtype=np.int64)
    row[np.argsort(fleet.tie)] = np.arange(len(fleet.nodes))
    by_level = [compiled.domains_at(level) for level in range(len(compiled.levels))]
    return Tree(
        level=compiled.level.astype(np.int64),
        first_node=compiled.first_node.astype(np.int64),
        last_node=compiled.last_node.astype(np.int64),
        ancestor=compiled.ancestor.astype(np.int64),
        node=domain_capacity.family(compiled).node,
        child=np.array([c for family in children for c in family], dtype=np.int64),
        first_child=np.cumsum([0, *(len(family) for family in children)], dtype=np.int64),
        at=np.concatenate(by_level).astype(np.int64),
        first_at=np.cumsum([0, *(len(vertices) for vertices in by_level)], dtype=np.int64),
        row=row,
        shape=fleet.shape.astype(np.int64),
        union=rates.union,
        union_start=rates.union_start,
        masks=rates.masks,
        ring=rates.ring,
        nic=rates.nic,
        start=rates.start,
        link=rates.link,
        fabric=rates.fabric,
        worth_node=worth.node,
        worth_domain=worth.domain,
        worth_start=worth.start,
        factor=tiers.factors(compiled),
        weight=np.array([weights.get(name, 0) for name in (*gang_prices.TERMS, *model_prices.TERMS)], dtype=np.int64),
        pressure=pressure,
        speed=model_prices.speeds(fleet),
        rule=RULES[gangs.domains],
        alphabet=domain_capacity.family(compiled).alphabet,
    )


def counts_of(fleet: topologies.Topology) -> Counts:
    """Return the counts of the empty fleet."""
    gpus = fleet.gpus.astype(np.int64)
    return Counts(gpus.copy(), fleet.tree.sums(gpus), fleet.tree.sums((gpus > 0).astype(np.int64)))


@jit.inner
def recount(tree, counts, gpus, node, free):  # type: ignore[no-untyped-def]
    """Note that `node`, of `gpus` GPUs, has `free` wholly free ones now."""
    change = free - counts.free[node]
    if change == 0:
        return
    opened = 0
    if gpus > 0:
        opened = np.int64(free == gpus) - np.int64(counts.free[node] == gpus)
    counts.free[node] = free
    for level in range(tree.ancestor.shape[0]):
        vertex = tree.ancestor[level, node]
        if vertex >= 0:
            counts.free_in[vertex] += change
            counts.intact[vertex] += opened


@jit.inner
def dearness(tree, counts, vertex):  # type: ignore[no-untyped-def]
    """Return the tie-breaker between domains of equal capacity; twin of ``packs.dearness``.

    It is the number of free GPUs for a node, and the number of untouched nodes for a larger domain.
    """
    node = tree.node[vertex]
    return counts.free[node] if node >= 0 else counts.intact[vertex]
