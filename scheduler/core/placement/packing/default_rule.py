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

MAX_DOMAINS_TO_PRICE = 2
"""How many multi-node domains of each candidate list are packed and priced."""

MAX_NODES_TO_PRICE = 64
"""How many nodes of each GPU model are priced when the whole role fits on a single node."""

FILL_STRATEGIES: tuple[packs.FillStrategy, ...] = ("fewest", "even", "fullest")
"""The packing strategies to try when all nodes of a domain may be used."""

SUBSET_FILL_STRATEGIES: tuple[packs.FillStrategy, ...] = ("fewest", "even")
"""The packing strategies to try on only the emptiest nodes, or on the nodes of one GPU model."""


@dataclass(frozen=True, slots=True, eq=False)
class ScoredDistribution:
    """A candidate distribution of pods over nodes, with its placement cost. Lower is better."""

    pack: packs.PodDistribution
    price: gang_prices.PlacementCost


def rank_pod_distributions(
    search: searches.PlacementSearch,
    pod: demands.CompiledRequest,
    capacity: domain_capacity.RoleCapacity,
    pods_needed: int,
) -> list[ScoredDistribution]:
    """Return scored candidate distributions of `pods_needed` pods over nodes, cheapest first, or [] if the role does not fit.

    Parameters
    ----------
    capacity : RoleCapacity
        The capacity for this role on this snapshot.

    Notes
    -----
    1. `domain_capacity.finest_fitting_domains` gives the domains of the finest level at which the whole role fits.
    2. They are sorted by free GPUs, capacity for this role, `packs.free_gpus_or_empty_nodes_by_domain` and preorder,
       all ascending. The first `MAX_DOMAINS_TO_PRICE` are used, or `MAX_NODES_TO_PRICE` of each GPU model if they are
       nodes.
    3. A node gives one pack, and steps 4 and 5 are then skipped. `packs.distribute_pods_over_nodes` packs a larger
       domain in each of `FILL_STRATEGIES`.
    4. If the cluster has several GPU models and the policy weighs the choice of model, steps 1 to 3 are repeated with
       `SUBSET_FILL_STRATEGIES` on the nodes of each model.
    5. A gang of whole GPUs is as slow as the node that contributes fewest. So steps 1 to 3 are repeated with
       `SUBSET_FILL_STRATEGIES` on the nodes that fit at least t pods. t starts at the largest node capacity and is
       halved until it is below 2 or a domain at the level of step 1 is found. Steps 4 and 5 may use a coarser level,
       but never give up a preferred level that step 1 satisfied.
    6. Duplicates are dropped, and `gang_prices.price_pod_distributions` prices the rest. Ties go to the pack that was
       generated first.
    7. If the cheapest pack has several nodes and loses speed to distant devices, `_distributions_with_close_devices`
       adds packs.
    """
    candidates = list(_drop_duplicate_distributions(_list_candidate_distributions(search, pod, capacity, pods_needed)))
    scored = score_and_sort_distributions(search, pod, candidates)
    if scored and len(scored[0].pack.nodes) > 1 and gang_prices.DISTANCE in dict(scored[0].price.terms):
        closer = _distributions_with_close_devices(search, pod, capacity, pods_needed, scored[0].pack)
        return score_and_sort_distributions(search, pod, list(_drop_duplicate_distributions((*candidates, *closer))))
    return scored


def score_and_sort_distributions(
    search: searches.PlacementSearch, pod: demands.CompiledRequest, candidates: Sequence[packs.PodDistribution]
) -> list[ScoredDistribution]:
    """Price distributions of equally many pods over nodes, and return them cheapest first."""
    if not candidates:
        return []
    priced = gang_prices.price_with_domain_spanning_costs(search, pod, candidates)
    if any(model_prices.applicable_model_cost_weights(search, pod)):
        priced = model_prices.add_gpu_model_costs(search, pod, candidates, priced)
    order = sorted(range(len(candidates)), key=lambda turn: (priced[turn].total, turn))
    return [ScoredDistribution(candidates[turn], priced[turn]) for turn in order]


def _list_candidate_distributions(
    search: searches.PlacementSearch,
    pod: demands.CompiledRequest,
    role_capacity: domain_capacity.RoleCapacity,
    pods_needed: int,
) -> Iterator[packs.PodDistribution]:
    """Yield candidate distributions of `pods_needed` pods over nodes, for scoring.

    They use the smallest domains that fit, then only the nodes of each GPU model, then only the emptiest nodes.
    """
    tree = search.topology_tree
    dear = packs.free_gpus_or_empty_nodes_by_domain(search.snapshot)
    vertices = _fitting_domains_fullest_first(search, role_capacity, pods_needed, dear)
    if not len(vertices):
        return
    nodes = domain_capacity.build_tree_index(tree).node[vertices]
    if nodes[0] >= 0:
        model_of_node = speed_prices.number_gpu_models(search.snapshot.topology).model_of_node
        model = model_of_node[nodes] * any(model_prices.applicable_model_cost_weights(search, pod))
        first = np.sort(
            np.concatenate([np.flatnonzero(model == each)[:MAX_NODES_TO_PRICE] for each in np.unique(model)])
        )
        for vertex, node in zip(vertices[first].tolist(), nodes[first].tolist(), strict=True):
            yield packs.PodDistribution(vertex, np.array([node]), np.array([pods_needed]))
        return

    def packed(
        capacity: domain_capacity.RoleCapacity, manners: Sequence[packs.FillStrategy]
    ) -> Iterator[packs.PodDistribution]:
        for vertex in vertices[:MAX_DOMAINS_TO_PRICE].tolist():
            for manner in manners:
                yield packs.distribute_pods_over_nodes(tree, capacity, vertex, pods_needed, manner, dear)

    yield from packed(role_capacity, FILL_STRATEGIES)
    level = int(tree.level[vertices[0]])
    coarsest = role_capacity.constraints.preferred if level >= role_capacity.constraints.preferred else 0
    if any(model_prices.applicable_model_cost_weights(search, pod)):
        for capacity in model_prices.split_capacity_by_gpu_model(search.snapshot.topology, role_capacity.pods):
            own = domain_capacity.count_fitting_pods_by_domain(tree, capacity, role_capacity.constraints)
            vertices = _fitting_domains_fullest_first(search, own, pods_needed, dear)
            if len(vertices) and tree.level[vertices[0]] >= coarsest:
                yield from packed(own, SUBSET_FILL_STRATEGIES)
    least = int(role_capacity.pods.max()) if pod.kind is requests.RequestKind.WHOLE else 0
    while least > 1:
        wide = domain_capacity.count_fitting_pods_by_domain(
            tree, np.where(role_capacity.pods >= least, role_capacity.pods, 0), role_capacity.constraints
        )
        vertices = _fitting_domains_fullest_first(search, wide, pods_needed, dear)
        if len(vertices) and tree.level[vertices[0]] >= coarsest:
            yield from packed(wide, SUBSET_FILL_STRATEGIES)
            if tree.level[vertices[0]] >= level:
                return
        least //= 2


def _distributions_with_close_devices(
    search: searches.PlacementSearch,
    pod: demands.CompiledRequest,
    role_capacity: domain_capacity.RoleCapacity,
    pods_needed: int,
    best: packs.PodDistribution,
) -> Iterator[packs.PodDistribution]:
    """Yield distributions of pods over the nodes whose free devices are closest together, and over the empty nodes.

    On empty nodes every NIC is free, so all of them can use the same NIC indexes (rails). Like the other
    candidates, these keep a preferred level that `best` satisfies.
    """
    snapshot, tree = search.snapshot, search.topology_tree
    nodes = np.flatnonzero(role_capacity.pods)
    losses = np.array(
        [choice.loss for choice in localities.choose_devices_per_node(snapshot, pod, nodes, np.ones_like(nodes))]
    )
    closest = np.isin(np.arange(len(role_capacity.pods)), nodes[losses == losses.min()])
    coarsest = (
        role_capacity.constraints.preferred if tree.level[best.domain] >= role_capacity.constraints.preferred else 0
    )
    dear = packs.free_gpus_or_empty_nodes_by_domain(snapshot)
    for allowed in (closest, packs.nodes_with_all_gpus_free(snapshot.topology, snapshot)):
        capacity = domain_capacity.count_fitting_pods_by_domain(
            tree, np.where(allowed, role_capacity.pods, 0), role_capacity.constraints
        )
        for vertex in _fitting_domains_fullest_first(search, capacity, pods_needed, dear)[
            :MAX_DOMAINS_TO_PRICE
        ].tolist():
            if tree.level[vertex] >= coarsest:
                yield packs.distribute_pods_over_nodes(tree, capacity, vertex, pods_needed, "fewest", dear)


def _fitting_domains_fullest_first(
    search: searches.PlacementSearch,
    capacity: domain_capacity.RoleCapacity,
    pods_needed: int,
    tie_keys: NDArray[np.int64],
) -> NDArray[np.intp]:
    """Return the finest-level domains that fit `pods_needed` pods, those with the fewest free GPUs first."""
    vertices = domain_capacity.finest_fitting_domains(search.topology_tree, capacity, pods_needed, search.within)
    order = np.lexsort((tie_keys[vertices], capacity.in_whole_segments[vertices], search.snapshot.free_in[vertices]))
    return vertices[order]


def _drop_duplicate_distributions(candidates: Iterable[packs.PodDistribution]) -> Iterator[packs.PodDistribution]:
    """Yield the candidate distributions of pods over nodes, without duplicates."""
    seen: set[tuple[bytes, bytes]] = set()
    for pack in candidates:
        key = pack.nodes.tobytes(), pack.pods.tobytes()
        if key not in seen:
            seen.add(key)
            yield pack
