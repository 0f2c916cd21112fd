"""Distributes one role's pods over the nodes of a domain, from the top of the tree down.

Every function is greedy, with a total order and integer arithmetic, so that the simulator's compiled kernel can
reproduce it. Ranks are assigned afterwards by node number, which is depth-first order, so consecutive ranks stay close
regardless of the order in which nodes were picked.
"""

import bisect
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

import numpy as np
from numpy.typing import NDArray

from scheduler.core.placement.feasibility import domain_capacity
from scheduler.core.snapshot import snapshots, topologies, trees

type Ints = NDArray[np.int64]

type FillStrategy = Literal["fewest", "even", "fullest", "in-order"]
"""A strategy for distributing a domain's pods over its children. See `distribute_pods_over_nodes`."""


@dataclass(frozen=True, slots=True, eq=False)
class PodDistribution:
    """A distribution of one role's pods over nodes, called a pack for short.

    Attributes
    ----------
    domain : int
        Vertex that was filled.
    nodes : ndarray of int64
        Ascending, without duplicates: the rank order.
    pods : ndarray of int64
        At least one on each.
    """

    domain: int
    nodes: Ints
    pods: Ints


def distribute_pods_over_nodes(
    fabric_tree: trees.CompiledTree,
    capacity: domain_capacity.RoleCapacity,
    domain: int,
    pods_needed: int,
    strategy: FillStrategy,
    tie_keys: Ints,
) -> PodDistribution:
    """Distribute `pods_needed` pods over the nodes of a domain.

    Parameters
    ----------
    pods_needed : int
        At most ``capacity.in_whole_segments[domain]``.
    strategy : {"fewest", "even", "fullest", "in-order"}
        * ``fewest`` uses as few children of each domain as possible. See `choose_fewest_domains`.
        * ``even`` is like ``fewest``, but gives the chosen nodes of a domain equal numbers of pods.
        * ``fullest`` is like ``fewest`` above the nodes, and fills the nodes with the lowest `tie_keys` first.
        * ``in-order`` fills the children in preorder.
    tie_keys : ndarray of int64, shape (V,)
        Breaks ties between domains of equal capacity, lowest first. Remaining ties go by preorder.

    Notes
    -----
    A domain that gets exactly its capacity is filled without descending into it. That holds for nearly all racks of a
    large gang, so only the last rack takes time.
    """
    family = domain_capacity.build_tree_index(fabric_tree)
    first, last = int(fabric_tree.first_node[domain]), int(fabric_tree.last_node[domain])
    counts = np.zeros(last - first, dtype=np.int64)
    unit = capacity.constraints.largest_segment_within_level(len(fabric_tree.levels) - 1)
    pending = [(domain, pods_needed)]
    while pending:
        vertex, wanted = pending.pop()
        low, high = int(fabric_tree.first_node[vertex]), int(fabric_tree.last_node[vertex])
        if wanted == capacity.prefix_sums[high] - capacity.prefix_sums[low]:
            counts[low - first : high - first] = capacity.pods[low:high]
        elif high - low == 1:
            counts[low - first] = wanted
        else:
            rows, leaves = family.rows[vertex], family.has_only_node_children[vertex]
            shares = divide_pods_among_domains(
                capacity.per_domain[rows],
                wanted,
                strategy if leaves else _strategy_above_nodes(strategy),
                tie_keys[rows],
                unit,
            )
            if leaves:
                counts[low - first : high - first] = shares
            else:
                chosen = np.flatnonzero(shares)
                pending += zip(rows[chosen].tolist(), shares[chosen].tolist(), strict=True)
    nodes = np.flatnonzero(counts)
    return PodDistribution(domain, nodes + first, counts[nodes])


def divide_pods_among_domains(
    capacity: Ints, pods_needed: int, strategy: FillStrategy, tie_keys: Ints, unit: int = 1
) -> Ints:
    """Return how many of `pods_needed` pods each of several domains gets.

    Parameters
    ----------
    capacity, tie_keys : ndarray of int64, shape (D,)
    unit : int
        Shares of ``even`` are multiples of it.
    """
    match strategy:
        case "fewest" | "even":
            chosen = choose_fewest_domains(capacity, pods_needed, tie_keys)
            return (
                _split_pods_evenly(capacity, pods_needed, chosen, unit)
                if strategy == "even"
                else _fill_all_but_first(capacity, pods_needed, chosen)
            )
        case "fullest":
            return _fill_domains_in_order(capacity, pods_needed, np.lexsort((tie_keys,)))
        case "in-order":
            return _fill_domains_in_order(capacity, pods_needed, np.arange(len(capacity)))


def choose_fewest_domains(capacity: Ints, pods_needed: int, tie_keys: Ints) -> list[int]:
    """Return the indices of the fewest domains that fit `pods_needed` pods with little spare capacity, largest first.

    Notes
    -----
    1. Sort the domains by descending capacity, then by `tie_keys`, then by position. Take the shortest prefix that fits
       the pods.
    2. Visit the chosen domains largest first, and equal ones last first. Swap each for the smallest unchosen domain
       with which the pods still fit, if that is smaller. Ties go by the order of step 1.

    If one domain suffices, this is best fit.
    """
    order = np.lexsort((tie_keys, -capacity))
    sizes = capacity[order]
    count = int(np.searchsorted(np.cumsum(sizes), pods_needed)) + 1
    chosen: list[int] = order[:count].tolist()
    spare = int(sizes[:count].sum()) - pods_needed
    if not spare:
        return chosen
    outside: list[int] = order[count:].tolist()
    falling: list[int] = (-sizes[count:]).tolist()
    for turn in sorted(range(count), key=lambda i: (-int(sizes[i]), -i)):
        own = int(sizes[turn])
        stop = bisect.bisect_right(falling, -max(own - spare, 1))
        if not stop or -falling[stop - 1] >= own:
            continue
        swap = bisect.bisect_left(falling, falling[stop - 1])
        spare -= own + falling.pop(swap)
        chosen[turn] = outside.pop(swap)
        if not spare:
            break
    return sorted(chosen, key=lambda i: (-int(capacity[i]), int(tie_keys[i]), i))


def _fill_all_but_first(capacity: Ints, pods_needed: int, chosen_domains: Sequence[int]) -> Ints:
    """Return pod counts that fill all chosen domains but the first, which keeps all spare capacity in one piece."""
    shares = np.zeros_like(capacity)
    rest = list(chosen_domains[1:])
    shares[rest] = capacity[rest]
    shares[chosen_domains[0]] = pods_needed - int(shares.sum())
    return shares


def _split_pods_evenly(capacity: Ints, pods_needed: int, chosen_domains: Sequence[int], group_size: int) -> Ints:
    """Split `pods_needed` pods as evenly as capacities allow, in multiples of `group_size`. Larger domains get the remainder."""
    shares = np.zeros_like(capacity)
    left = pods_needed // group_size
    for turn, vertex in enumerate(reversed(chosen_domains)):
        share = min(int(capacity[vertex]) // group_size, left // (len(chosen_domains) - turn))
        shares[vertex] = share * group_size
        left -= share
    return shares


def _fill_domains_in_order(capacity: Ints, pods_needed: int, order: NDArray[np.intp]) -> Ints:
    """Return the pod count of each domain when they are filled in `order` until `pods_needed` pods are placed."""
    shares = np.zeros_like(capacity)
    total = np.cumsum(capacity[order])
    shares[order] = np.clip(pods_needed - (total - capacity[order]), 0, capacity[order])
    return shares


def _strategy_above_nodes(node_strategy: FillStrategy) -> FillStrategy:
    """Return the strategy that `node_strategy` implies for dividing pods among domains above the nodes, such as racks."""
    return "in-order" if node_strategy == "in-order" else "fewest"


def free_gpus_or_empty_nodes_by_domain(snapshot: snapshots.Snapshot) -> Ints:
    """Return a tie-breaking key per domain, shape (V,), that sorts partly used domains before empty ones.

    The key is the number of entirely free GPUs for a node, and the number of entirely free nodes for a larger domain.
    """
    fleet = snapshot.topology
    free = np.bitwise_count(snapshot.free_mask).astype(np.int64)
    dear = fleet.tree.sum_by_domain(nodes_with_all_gpus_free(fleet, snapshot).astype(np.int64))
    dear[fleet.tree.vertex] = free
    return dear


def nodes_with_all_gpus_free(fleet: topologies.Topology, snapshot: snapshots.Snapshot) -> NDArray[np.bool_]:
    """Return which nodes have GPUs and all of them free."""
    return np.asarray((snapshot.free_mask == fleet.all_gpus) & (fleet.gpus > 0))
