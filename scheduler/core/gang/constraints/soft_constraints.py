"""Applies preferred affinity, soft spread and PreferNoSchedule taints.

kube-scheduler would score nodes by these preferences, but has no choice once a plan has pinned the pods.
"""

import itertools
import math
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import lru_cache

import numpy as np
from numpy.typing import NDArray

from scheduler.core.gang.constraints import domain_counts, excluded_domains, separate_roles, spread_placement
from scheduler.core.gang.parts import gang_allocations
from scheduler.core.model import gangs, node_constraints, requests
from scheduler.core.placement import placements, searches
from scheduler.core.placement.feasibility import node_capacity
from scheduler.core.snapshot import node_masks, snapshots, topologies

MAX_SCORE_TIERS = 8
"""The maximum number of score tiers that nodes are divided into. Each tier can cost a placement search."""

type Names = frozenset[str]

type RequestAndPlacement = tuple[gangs.Gang, placements.Placement]
"""A gang whose satisfied preferences have been turned into hard constraints, and its placement."""


def apply_soft_constraints(
    search: searches.PlacementSearch,
    gang: gangs.Gang,
    gang_with_preferences: gangs.Gang,
    placement: placements.Placement,
    placed_gangs: Iterable[gang_allocations.PlacedGang],
) -> RequestAndPlacement:
    """Improve `placement` to meet as many soft constraints as possible, without placing fewer pods.

    The preferences are read from `gang_with_preferences`. Returns the gang, restricted by the preferences that
    could be met, and its placement.
    """
    fleet, best, missed = search.snapshot.topology, (gang, placement), []
    for narrower in variants_without_non_preferred_nodes(gang, gang_with_preferences, placed_gangs, fleet):
        if better := _place_if_pod_count_matches(search, narrower, placement, placed_gangs):
            best = better
            break
        missed.append(narrower)
    if len(placement.grants) < 2:
        return best
    if not any(rule.soft for rule in gang.balances):
        for narrower in dict.fromkeys(missed[-1:] + missed[:1]):
            best = _minimize_non_preferred_nodes(search, narrower, best, placed_gangs)
        return best
    best_gang, best_placement = best
    spread_gang, spread_out = apply_soft_spread(search, best_gang, best_placement, placed_gangs)
    if best_gang == gang or not any(
        crowding := _colocated_pairs_per_soft_spread(fleet, gang, spread_out, placed_gangs)
    ):
        return spread_gang, spread_out
    # There may be too few of the emptiest domains. Adding domains with matching pods then spreads the gang better.
    plain = replace(gang_with_preferences, balances=())
    attempts = (
        _place_if_pod_count_matches(search, narrower, placement, placed_gangs)
        for narrower in variants_without_non_preferred_nodes(gang, plain, placed_gangs, fleet)
    )
    wider_gang, wider = apply_soft_spread(search, *next(filter(None, attempts), (gang, placement)), placed_gangs)
    return (
        (wider_gang, wider)
        if _colocated_pairs_per_soft_spread(fleet, gang, wider, placed_gangs) < crowding
        else (spread_gang, spread_out)
    )


def _place_if_pod_count_matches(
    search: searches.PlacementSearch,
    gang: gangs.Gang,
    baseline: placements.Placement,
    placed_gangs: Iterable[gang_allocations.PlacedGang],
) -> RequestAndPlacement | None:
    """Place `gang` and return it with its placement, or None if that does not have as many pods as `baseline`."""
    trial = separate_roles.place_under_all_hard_rules(search, gang, placed_gangs)
    return (
        (gang, trial) if isinstance(trial, placements.Placement) and len(trial.grants) == len(baseline.grants) else None
    )


def _minimize_non_preferred_nodes(
    search: searches.PlacementSearch,
    gang_on_preferred_nodes: gangs.Gang,
    gang_and_placement: RequestAndPlacement,
    placed_gangs: Iterable[gang_allocations.PlacedGang],
) -> RequestAndPlacement:
    """Minimize the number of non-preferred nodes in a placement, when the preferred nodes alone are too few.

    The result is no slower and no less compact than the placement in `gang_and_placement`.
    """
    (gang, answer), fleet = gang_and_placement, search.snapshot.topology
    closed = {role.name: frozenset(role.request.nodes.closed) for role in gang_on_preferred_nodes.roles}

    def non_preferred_nodes_in(place: placements.Placement) -> list[str]:
        pods = zip(gang.pods_in_rank_order(), (fleet.nodes[grant.node].name for grant in place.grants), strict=False)
        return list(dict.fromkeys(node for (_, role, _), node in pods if node in closed[role.name]))

    worse = non_preferred_nodes_in(answer)
    low, high = 1, len(worse)
    if (
        low >= high
        or (around := _mask_domain_with_most_preferred_room(search, gang, gang_on_preferred_nodes, answer)) is None
    ):
        return gang_and_placement
    if not around[answer.grants[0].node]:
        _, moved = (
            _place_if_pod_count_matches(
                search, gangs.with_excluded_domains(gang, _node_names_in_mask(fleet, ~around)), answer, placed_gangs
            )
            or gang_and_placement
        )
        worse = non_preferred_nodes_in(moved)
    count = high - 1  # If not even one node can be dropped, the first attempt shows it.
    while low < high:
        narrow = gang
        for name, nodes in closed.items():
            narrow = gangs.with_excluded_domains(narrow, nodes.difference(worse[:count]), name)
        _, trial = _place_if_pod_count_matches(search, narrow, answer, placed_gangs) or (narrow, None)
        if (
            trial is not None
            and trial.has_links_as_good_as(answer)
            and _finest_common_level(search, trial) >= _finest_common_level(search, answer)
        ):
            gang_and_placement, high = (narrow, trial), count
        else:
            low = count + 1
        count = (low + high) // 2
    return gang_and_placement


def _finest_common_level(search: searches.PlacementSearch, placement: placements.Placement) -> int:
    """Return the finest level at which all pods are in one domain."""
    above = search.topology_tree.ancestor[:, [grant.node for grant in placement.grants]]
    return int(np.flatnonzero(((above == above[:, :1]) & (above >= 0)).all(axis=1))[-1])


def _mask_domain_with_most_preferred_room(
    search: searches.PlacementSearch,
    gang: gangs.Gang,
    gang_on_preferred_nodes: gangs.Gang,
    placement: placements.Placement,
) -> node_masks.Mask | None:
    """Return the node mask of the domain with the most capacity on preferred nodes, or None if those are all full.

    Only domains at the finest level that contains `placement` are compared.
    """
    above = search.topology_tree.ancestor[_finest_common_level(search, placement)]
    capacity = np.zeros(len(above), dtype=np.int64)
    for role in (role for role in gang_on_preferred_nodes.roles if role not in gang.roles):
        capacity += node_capacity.pod_count_upper_bound_by_node(
            search.snapshot, role.request, search.score.compile_request
        )
    sums = np.bincount(above[above >= 0], capacity[above >= 0])
    return np.asarray(above == sums.argmax(), dtype=np.bool_) if sums.any() else None


def _colocated_pairs_per_soft_spread(
    fleet: topologies.Topology,
    gang: gangs.Gang,
    placement: placements.Placement,
    placed_gangs: Iterable[gang_allocations.PlacedGang],
) -> list[float]:
    """Return, for each soft spread rule from coarsest to finest, how many pairs of matching pods the placement co-locates."""
    tree, crowding = fleet.tree, []
    for level, preference in sorted((tree.level_index(rule.level) or 0, rule) for rule in gang.balances if rule.soft):
        there = domain_counts.count_matching_pods_by_domain(gang, preference, placed_gangs, fleet).pods if level else {}
        new = Counter(
            int(tree.ancestor[level][node])
            for node in domain_counts.nodes_of_matching_pods(preference, gang, placement)
        )
        pairs = sum(pods * there.get(vertex, 0) + math.comb(pods, 2) for vertex, pods in new.items())
        crowding.append(math.inf if preference.skew and -1 in new else pairs)
    return crowding


def variants_without_non_preferred_nodes(
    gang: gangs.Gang,
    gang_with_preferences: gangs.Gang,
    placed_gangs: Iterable[gang_allocations.PlacedGang],
    fleet: topologies.Topology,
) -> Iterator[gangs.Gang]:
    """Yield variants of `gang` that exclude non-preferred nodes, from the strictest to the most relaxed.

    The preferences are read from the roles of `gang_with_preferences`.
    """
    for names in _avoided_nodes_by_role_strictest_first(gang_with_preferences, placed_gangs, fleet):
        closed = gang
        for role, its_names in names.items():
            closed = gangs.with_excluded_domains(closed, its_names, role)
        yield closed


def apply_soft_spread(
    search: searches.PlacementSearch,
    gang: gangs.Gang,
    placement: placements.Placement,
    placed_gangs: Iterable[gang_allocations.PlacedGang],
) -> RequestAndPlacement:
    """Improve `placement` for soft spread and preferred anti-affinity, without placing fewer pods.

    Each preference, the coarsest first, becomes a hard rule with the least slack at which the pods fit. Returns the
    gang with these rules, and its placement.
    """
    fleet, tree = search.snapshot.topology, search.topology_tree
    whole = (gang, *gang.roles) if len(gang.roles) == 1 else (gang,)
    required = max(tree.level_index(each.constraint.required) or 0 for each in whole)
    preferences = [rule for rule in gang.balances if rule.soft and rule.level in tree.levels[required + 1 :]]
    if not preferences or len(placement.grants) < 2:
        return gang, placement
    others = list(placed_gangs)
    for preference in sorted(preferences, key=lambda rule: tree.levels.index(rule.level)):
        there = domain_counts.count_matching_pods_by_domain(gang, preference, others, fleet).pods
        slack, low, high, best = 0, 0, len(placement.grants) + max(there.values(), default=0), gang
        while low < high:
            # Distribute pods within one domain of the required level only, since a large cluster has hundreds.
            inside = search.restricted_to_domain(int(tree.ancestor[required][placement.grants[0].node]))
            if bound := _place_with_preference_as_requirement(inside, gang, preference, slack, placement, others):
                (best, placement), high = bound, slack
            else:
                low = slack + 1
            slack = (low + high) // 2
        gang = best
    return gang, placement


def _place_with_preference_as_requirement(
    search: searches.PlacementSearch,
    gang: gangs.Gang,
    preference: gangs.Balance,
    extra_pods_allowed: int,
    placement: placements.Placement,
    placed_gangs: list[gang_allocations.PlacedGang],
) -> RequestAndPlacement | None:
    """Place the gang with `preference` as a hard rule relaxed by `extra_pods_allowed`, or return None if it does not fit.

    A per-domain cap is tried first, because the engine then keeps the pods close together.
    """
    bound = _make_preference_required(gang, preference, extra_pods_allowed)
    if spread_placement.find_violated_spread_rule(search.snapshot.topology, bound, placement, placed_gangs) is None:
        return bound, placement
    capped = _cap_pods_per_domain(bound, preference, (preference.most or preference.skew) + extra_pods_allowed)
    return _place_if_pod_count_matches(search, capped, placement, placed_gangs) or _place_if_pod_count_matches(
        search, bound, placement, placed_gangs
    )


def _cap_pods_per_domain(gang: gangs.Gang, preference: gangs.Balance, max_pods: int) -> gangs.Gang:
    """Return `gang` with a cap of `max_pods` per domain for each role that `preference` covers. Existing caps win."""

    def capped(role: gangs.Role) -> gangs.Role:
        caps = {preference.level: max_pods} | dict(role.request.caps)
        return replace(role, request=replace(role.request, caps=tuple(sorted(caps.items()))))

    return replace(
        gang, roles=tuple(capped(role) if preference.applies_to_role(role.name) else role for role in gang.roles)
    )


def _make_preference_required(gang: gangs.Gang, preference: gangs.Balance, extra_pods_allowed: int) -> gangs.Gang:
    """Return `gang` with `preference` turned into a hard rule that is relaxed by `extra_pods_allowed` per domain."""
    rule = replace(
        preference,
        soft=False,
        most=preference.most and preference.most + extra_pods_allowed,
        skew=preference.skew and preference.skew + extra_pods_allowed,
    )
    return replace(gang, balances=tuple(sorted({*gang.balances, rule} - {preference})))


def build_missing_pods_with_soft_spread(
    gang: gangs.Gang,
    running_grants: Mapping[int, snapshots.Grant],
    fleet: topologies.Topology,
    only_roles: Sequence[str] = (),
) -> gangs.Gang:
    """Return a gang made of the missing pods, whose soft spread rules count the pods in `running_grants`.

    `only_roles` restricts the result to the named roles.
    """
    if not (running_grants or only_roles):
        return gang
    lacking = Counter(
        role.name
        for rank, role, _ in gang.pods_in_rank_order()
        if rank not in running_grants and (not only_roles or role.name in only_roles)
    )

    def count_running_pods_in(rule: gangs.Balance) -> gangs.Balance:
        level = fleet.tree.level_index(rule.level)
        apart = {rank for rank, role, _ in gang.pods_in_rank_order() if not rule.applies_to_role(role.name)}
        staying = (grant.node for rank, grant in running_grants.items() if rank not in apart)
        above = [int(fleet.tree.ancestor[level][node]) for node in staying] if level is not None else []
        own = Counter(fleet.tree.names[vertex] for vertex in above if vertex >= 0)
        return replace(rule, there=tuple(sorted((own + Counter(dict(rule.there))).items())), for_roles=())

    roles = (gangs.Role(role.name, lacking[role.name], role.request) for role in gang.roles if role.name in lacking)
    preferences = (rule for rule in gang.balances if rule.soft and all(map(rule.applies_to_role, lacking)))
    return gangs.Gang(gang.name, tuple(roles), balances=tuple(map(count_running_pods_in, preferences)))


def _avoided_nodes_by_role_strictest_first(
    gang: gangs.Gang, placed_gangs: Iterable[gang_allocations.PlacedGang], fleet: topologies.Topology
) -> Iterator[Mapping[str, Names]]:
    """Yield mappings from role to the nodes and domains that it prefers to avoid, from strictest to most relaxed."""
    tiers = {
        role.name: _avoided_tiers_for_taints_or_labels(
            fleet, role.request.nodes.tolerations, _soft_spread_levels_of_role(gang, role)
        )
        for role in gang.roles
    }
    for tier in range(max(map(len, tiers.values()))):
        yield from _affinity_and_spread_exclusion_tiers(
            gang, {name: _node_set_at_clamped_index(own, tier) for name, own in tiers.items()}, placed_gangs, fleet
        )


def _soft_spread_levels_of_role(gang: gangs.Gang, role: gangs.Role) -> tuple[str, ...]:
    """Return the topology levels of the soft spread rules with a maximum skew that apply to a role."""
    return tuple(rule.level for rule in gang.balances if rule.soft and rule.skew and rule.applies_to_role(role.name))


def _affinity_and_spread_exclusion_tiers(
    gang: gangs.Gang,
    always_avoided_by_role: dict[str, Names],
    placed_gangs: Iterable[gang_allocations.PlacedGang],
    fleet: topologies.Topology,
) -> Iterator[Mapping[str, Names]]:
    """Yield per-role exclusions for preferred affinity and soft spread, strictest first.

    Each includes `always_avoided_by_role`.
    """
    preferences = {role.name: list(_avoided_node_tiers_for_affinity(fleet, role.request)) for role in gang.roles}
    if not (gang.balances or any(always_avoided_by_role.values()) or any(preferences.values())):
        return
    excess = list(excluded_domains.spread_excess_by_domain(gang, placed_gangs, fleet, soft=True))
    crowded = frozenset(fleet.tree.names[vertex] for vertex, _ in excess)
    steps = range(max(1, *map(len, preferences.values())))
    graded = [
        {
            name: always_avoided_by_role[name] | _node_set_at_clamped_index(worse, step)
            for name, worse in preferences.items()
        }
        for step in steps
    ]
    sets = [{name: names | crowded for name, names in each.items()} for each in graded]
    less = list(graded)
    if sum(map(bool, preferences.values())) > 1:  # One role may get its preference even if another cannot.
        less += [
            always_avoided_by_role | {name: always_avoided_by_role[name] | worse[0]}
            for name, worse in preferences.items()
            if worse
        ]
    eased = (
        {name: names | fuller for name, names in each.items()}
        for each in (*less, always_avoided_by_role)
        for fuller in (*_avoided_node_tiers_for_spread(fleet, excess), frozenset())
    )
    seen: list[Mapping[str, Names]] = []
    for each in itertools.chain(sets, eased):
        if each not in seen and any(each.values()):
            seen.append(each)
            yield each


def _avoided_node_tiers_for_spread(
    fleet: topologies.Topology, excess_pods_by_domain: Sequence[tuple[int, int]]
) -> Iterator[Names]:
    """Yield shrinking sets of nodes to avoid, each tolerating a larger violation of the soft spread limits."""
    if not excess_pods_by_domain:
        return
    pods = np.zeros(len(fleet.nodes), dtype=np.int64)
    for vertex, above in excess_pods_by_domain:
        pods[fleet.tree.first_node[vertex] : fleet.tree.last_node[vertex]] += above
    for most in _sample_geometrically(np.unique(pods[pods > 0])[:-1]):
        yield _node_names_in_mask(fleet, pods > most)


def _sample_geometrically(sorted_values: NDArray[np.int64]) -> NDArray[np.int64]:
    """Sample at most `MAX_SCORE_TIERS` of `sorted_values` at geometrically growing intervals.

    The first and the last are always included.
    """
    if len(sorted_values) <= MAX_SCORE_TIERS:
        return sorted_values
    return sorted_values[np.geomspace(1, len(sorted_values), MAX_SCORE_TIERS).round().astype(np.int64) - 1]


def _node_set_at_clamped_index(node_sets: Sequence[Names], index: int) -> Names:
    """Return the node set at `index`, the last one if there are fewer, or an empty set if there is none."""
    return node_sets[min(index, len(node_sets) - 1)] if node_sets else frozenset()


def _avoided_node_tiers_for_affinity(fleet: topologies.Topology, pod: requests.PodRequest) -> Iterator[Names]:
    """Yield shrinking sets of nodes to avoid for a pod's preferred node affinity.

    The first has the nodes below the best total weight, the next those below the second best, and so on.
    """
    if not pod.nodes.preferred:
        return
    grades = np.zeros(len(fleet.nodes), dtype=np.int64)
    for weight, term in pod.nodes.preferred:
        fulfilled = node_constraints.NodeConstraints(terms=(term,), tolerations=node_constraints.TOLERATE_ALL_TAINTS)
        grades += weight * node_masks.find_eligible_nodes(fleet, fulfilled).selected
    able = node_masks.find_eligible_nodes(fleet, pod.nodes).allowed_by_all_constraints
    best = np.unique(grades[able])[:0:-1]
    for grade in _sample_geometrically(best):
        yield _node_names_in_mask(fleet, grades < grade)


@lru_cache(maxsize=16)
def _avoided_tiers_for_taints_or_labels(
    fleet: topologies.Topology,
    tolerations: tuple[node_constraints.Toleration, ...],
    soft_spread_levels: tuple[str, ...],
) -> tuple[Names, ...]:
    """Return shrinking sets of nodes to avoid: those with any penalty, then those with more, and finally none.

    A node gets a penalty for each untolerated PreferNoSchedule taint, and for each level in `soft_spread_levels` at
    which it has no domain.
    """
    counts = node_masks.count_avoided_taints_by_node(fleet, tolerations)
    for level in filter(None, map(fleet.tree.level_index, soft_spread_levels)):
        counts += fleet.tree.ancestor[level] < 0
    return tuple(_node_names_in_mask(fleet, counts > most) for most in _sample_geometrically(np.union1d(counts, [0])))


def _node_names_in_mask(fleet: topologies.Topology, nodes: node_masks.Mask) -> Names:
    return frozenset(fleet.nodes[row].name for row in np.flatnonzero(nodes))
