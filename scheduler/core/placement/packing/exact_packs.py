"""A backtracking bin packer for pods of different sizes, for when placing role after role leaves unusable gaps."""

import itertools
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace

import numpy as np

from scheduler.core.model import gangs, requests
from scheduler.core.placement import alternatives, searches
from scheduler.core.placement.feasibility import node_capacity, refusals

MAX_PODS = 64
"""The search is skipped for gangs with more pods than this."""

MAX_STEPS = 10_000
"""The maximum number of search steps per gang. The search blocks the control loop."""

type Counts = tuple[int, ...]
"""The number of pods of each role."""

type Amounts = tuple[int, ...]
"""GPUs, CPU, memory and pod slots."""

GPUS = 0
"""The position of the GPUs in `Amounts`."""


def list_bin_packed_variants(search: searches.PlacementSearch, gang: gangs.Gang) -> Iterator[gangs.Gang]:
    """Yield copies of the gang at its minimum size, with each pod preassigned to a node by bin packing.

    Only GPUs, CPU, memory and pod slots are packed. The engine checks everything else.
    """
    counts = tuple(refusals.minimum_pod_counts_by_role(gang))
    if (
        sum(counts) > MAX_PODS
        or gang.colocated_role_groups
        or alternatives.has_alternative_requests(gang)
        or not all(map(_is_unconstrained_whole_gpu_role, gang.roles))
    ):
        return
    snapshot, tree = search.snapshot, search.topology_tree
    wanted = [search.score.compile_request(role.request) for role in gang.roles]
    most = np.array([node_capacity.count_fitting_pods_by_node(snapshot, pod) for pod in wanted]).T
    gpus = np.bitwise_count(snapshot.free_mask & np.bitwise_or.reduce([pod.eligible for pod in wanted]))
    free = np.array([gpus, snapshot.cpu_free, snapshot.memory_free, snapshot.pods_free], dtype=np.int64).T
    packer = _BinPacker([(pod.gpus, pod.cpu_milli, pod.memory_mib, 1) for pod in wanted])
    for domain in tree.domains_at_level(tree.level_index(gang.constraint.required) or 0):
        rows = np.arange(tree.first_node[domain], tree.last_node[domain])
        rows = rows[most[rows].any(axis=1)]
        rows = rows[np.argsort(-free[rows, GPUS], kind="stable")][: MAX_PODS * 2]
        fillings = packer.pack_pods_onto_nodes(
            [(tuple(most[row].tolist()), tuple(free[row].tolist())) for row in rows], counts
        )
        if fillings is not None:
            yield _assign_pods_to_nodes(gang, [snapshot.topology.nodes[row].name for row in rows], fillings)
        if packer.steps_left <= 0:
            return


def _is_unconstrained_whole_gpu_role(role: gangs.Role) -> bool:
    """Return whether a role requests whole GPUs and has no constraint on the relative placement of its pods."""
    rules = role.constraint.required, role.segment, role.spread, role.places, role.followers, role.request.caps
    return role.request.kind is requests.RequestKind.WHOLE and not any(rules)


def _assign_pods_to_nodes(gang: gangs.Gang, nodes: Sequence[str], role_counts_by_node: Sequence[Counts]) -> gangs.Gang:
    """Return a copy of the gang whose pods are preassigned to `nodes`, in the given numbers per node and role."""
    roles = []
    for row, role in enumerate(gang.roles):
        places = tuple(
            gangs.Place(node, pods[row]) for node, pods in zip(nodes, role_counts_by_node, strict=False) if pods[row]
        )
        if places:
            roles.append(replace(role, count=sum(place.count for place in places), places=places))
    return replace(gang, roles=tuple(roles), min_member=0)


@dataclass(slots=True, eq=False)
class _BinPacker:
    """A bin packer that tries every maximal filling of each node in turn, and backtracks on failure."""

    sizes: Sequence[Amounts]
    steps_left: int = MAX_STEPS
    _failed: set[tuple[int, Counts]] = field(default_factory=set)

    def pack_pods_onto_nodes(self, nodes: Sequence[tuple[Counts, Amounts]], pods: Counts) -> list[Counts] | None:
        """Return the pod counts per role for a prefix of `nodes` that holds all `pods`, or None if no packing is found.

        Each node is given as its maximum pod count per role and its free resources.
        """
        self._failed = set()
        later = list(itertools.accumulate(reversed([free[GPUS] for _, free in nodes]), initial=0))[::-1]

        def rest(first: int, left: Counts) -> list[Counts] | None:
            if not any(left):
                return []
            gpus = sum(count * size[GPUS] for count, size in zip(left, self.sizes, strict=True))
            if first == len(nodes) or gpus > later[first] or (first, left) in self._failed:
                return None
            most, free = nodes[first]
            for filling in self._list_maximal_node_fillings(tuple(map(min, most, left, strict=False)), free, ()):
                others = rest(first + 1, tuple(had - now for had, now in zip(left, filling, strict=True)))
                if others is not None:
                    return [filling, *others]
            self._failed.add((first, left))
            return None

        return rest(0, pods)

    def _list_maximal_node_fillings(
        self, max_pods_per_role: Counts, free: Amounts, counts_so_far: Counts
    ) -> Iterator[Counts]:
        """Yield the pod counts per role that fit into a node's `free` resources and leave no room for another pod.

        Each starts with `counts_so_far`, the counts of the first roles, and stays within `max_pods_per_role`. Every
        call uses up one of `steps_left`.
        """
        self.steps_left -= 1
        if self.steps_left <= 0:
            return
        if len(counts_so_far) == len(max_pods_per_role):
            if not any(
                has < may and _count_fitting_pods(size, free)
                for has, may, size in zip(counts_so_far, max_pods_per_role, self.sizes, strict=True)
            ):
                yield counts_so_far
            return
        size = self.sizes[len(counts_so_far)]
        for count in range(min(max_pods_per_role[len(counts_so_far)], _count_fitting_pods(size, free)), -1, -1):
            left = tuple(has - count * each for has, each in zip(free, size, strict=True))
            yield from self._list_maximal_node_fillings(max_pods_per_role, left, (*counts_so_far, count))


def _count_fitting_pods(pod_size: Amounts, free: Amounts) -> int:
    """Return how many pods of `pod_size` fit into the `free` resources."""
    return max(0, min(has // each for has, each in zip(free, pod_size, strict=True) if each))
