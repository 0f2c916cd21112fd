"""Enforces anti-affinity between the roles of a gang, on top of the constraints of `spread_placement`.

Examples are the leaders of exclusive Jobs, and servers that avoid the workers that would slow them down.
"""

from collections.abc import Iterable
from dataclasses import replace

import numpy as np

from scheduler.core.gang.constraints import followed_gangs, gangs_with_companions, label_values, spread_placement
from scheduler.core.gang.parts import gang_allocations
from scheduler.core.model import gangs, reasons
from scheduler.core.model.causes import Cause
from scheduler.core.placement import bandwidths, engine, placements, scorings, searches
from scheduler.core.placement.feasibility import node_capacity, refusals
from scheduler.core.snapshot import fleet_caches, topologies

MAX_ATTEMPTS = 64
"""The maximum number of placement attempts in one search."""


def place_under_all_hard_rules(
    search: searches.PlacementSearch,
    gang: gangs.Gang,
    placed_gangs: Iterable[gang_allocations.PlacedGang],
    quick: bool = False,
) -> placements.Placement | reasons.Rejection:
    """Place a gang under all its required spread, affinity and anti-affinity rules, so that kube-scheduler can bind it.

    If two anti-affine roles share a domain, the search branches by excluding the domain for one role or the other. That
    misses no valid placement, but can use up `MAX_ATTEMPTS` when both roles keep moving to the next domain together. A second
    search therefore fixes the first role in place. `quick` runs the second search first: it needs few attempts when
    much is free, but may find a worse placement.
    """
    others = list(placed_gangs)
    if gang.companions:
        return gangs_with_companions.place_so_companions_fit(
            search, gang, lambda free, variant: place_under_all_hard_rules(free, variant, others, quick)
        )
    if gang.label_rules:
        return label_values.place_under_label_rules(
            search,
            gang,
            lambda free, variant: place_under_all_hard_rules(free, replace(variant, label_rules=()), others, quick),
        )
    answer, exhausted = _place_roles_apart_within_limit(search, gang, others, pins_first_role=quick)
    if exhausted:
        second, _ = _place_roles_apart_within_limit(search, gang, others, pins_first_role=not quick)
        return second if isinstance(second, placements.Placement) else answer
    return answer


def place_ignoring_other_gangs(search: searches.PlacementSearch, gang: gangs.Gang) -> label_values.Answer:
    """Place a gang for a future start, applying only the rules among its own pods, since other pods will have changed."""
    if not (gang.roles_apart or gang.companions):
        return label_values.place_under_label_rules(search, gang)
    return place_under_all_hard_rules(search, replace(gang, balances=()), (), quick=True)


def place_again_if_anti_affinity_broken(
    search: searches.PlacementSearch, gang: gangs.Gang, placement: placements.Placement
) -> label_values.Answer:
    """Return `placement` if it satisfies the anti-affinity between the gang's roles, or else place the gang again.

    The second attempt applies only the rules among the gang's own pods.
    """
    return (
        placement
        if _find_role_anti_affinity_violation(search.snapshot.topology, gang, placement) is None
        else place_ignoring_other_gangs(search, gang)
    )


def find_permanent_rejection(search: searches.PlacementSearch, gang: gangs.Gang) -> reasons.Rejection | None:
    """Return a permanent rejection if anti-affinity between the gang's roles provably fails even in an empty cluster.

    Otherwise return None. Rules that count other gangs' pods are ignored, because those pods come and go.
    """
    if not gang.roles_apart or gang.min_pods_to_start < gang.size:
        return None
    fleet = search.snapshot.topology
    whole = refusals.without_transient_constraints(followed_gangs.add_colocated_followers(gang, fleet))
    anonymous = gangs.Gang("", whole.roles, constraint=gang.constraint, within=gang.within, alike=gang.alike)
    rules = _find_unsatisfiable_anti_affinity(
        fleet, replace(anonymous, roles_apart=gang.roles_apart), search.score, search.tiers
    )
    return _build_anti_affinity_rejection(rules).for_gang(gang, permanent=True) if rules else None


@fleet_caches.cache_per_topology(1024)
def _find_unsatisfiable_anti_affinity(
    fleet: topologies.Topology, gang: gangs.Gang, score: scorings.Scoring, tiers: bandwidths.Tiers
) -> tuple[gangs.RolesApart, ...]:
    """Return the role anti-affinity rules that together rule out every placement in an empty cluster; () if unproven."""
    empty, broken = (
        searches.PlacementSearch(node_capacity.empty_cluster_snapshot(fleet), score, tiers),
        set[gangs.RolesApart](),
    )
    if counted := [rule for rule in gang.roles_apart if _too_few_domains_to_separate_roles(empty, gang, rule)]:
        return (counted[0],)
    # In a large cluster the proof would use up its attempts, as both roles move from domain to domain together.
    quick_answer, _ = _place_roles_apart_within_limit(empty, gang, [], pins_first_role=True)
    if isinstance(quick_answer, placements.Placement):
        return ()
    variants = [gang]
    for _ in range(MAX_ATTEMPTS):
        variant = variants.pop()
        answer = engine.place(empty.snapshot, variant, score, tiers)
        if isinstance(answer, reasons.Rejection) and answer.reason is reasons.Reason.SEARCH_LIMIT:
            answer = _place_each_role_independently(empty, variant)
        if isinstance(answer, placements.Placement):
            shared = _find_role_anti_affinity_violation(fleet, variant, answer)
            if shared is None:
                return ()
            rule, domain = shared
            broken.add(rule)
            variants += [gangs.with_excluded_domains(variant, (domain,), role) for role in rule.roles]
        elif answer.reason is reasons.Reason.SEARCH_LIMIT or not broken:
            return ()
        if not variants:
            return tuple(sorted(broken))
    return ()


def _too_few_domains_to_separate_roles(
    search: searches.PlacementSearch, gang: gangs.Gang, rule: gangs.RolesApart
) -> bool:
    """Return whether two anti-affine roles each fit alone, but together need more domains than they can use."""
    level = search.topology_tree.level_index(rule.level)
    roles = [role for role in gang.roles if role.name in rule.roles]
    if level is None or len(roles) < 2:
        return False
    above, usable, needed = search.topology_tree.ancestor[level], set[int](), 0
    for role in roles:
        fit = node_capacity.pod_count_upper_bound_by_node(search.snapshot, role.request, search.score.compile_request)
        if fit[above < 0].any():  # Nodes outside all domains may hold both roles.
            return False
        free = np.bincount(above[above >= 0], fit[above >= 0])
        free = np.minimum(free, role.spread.max_pods) if role.spread and role.spread.level == rule.level else free
        if free.sum() < role.count:
            return False
        usable.update(np.flatnonzero(free).tolist())
        needed += 1 + int(np.searchsorted(np.sort(free)[::-1].cumsum(), role.count))
    return needed > len(usable)


def _place_each_role_independently(search: searches.PlacementSearch, gang: gangs.Gang) -> label_values.Answer:
    """Place each role independently, allowing overlap. The engine proves more easily that a single role does not fit."""
    placed = []
    for role in gang.roles:
        alone = gangs.Gang(gang.name, (role,), constraint=gang.constraint, within=gang.within)
        answer = engine.place(search.snapshot, alone, search.score.with_policy_of_gang(gang), search.tiers)
        if isinstance(answer, reasons.Rejection):
            return answer
        placed.append(answer)
    return replace(placed[0], gang=gang, grants=tuple(grant for each in placed for grant in each.grants))


def _build_anti_affinity_rejection(rules: tuple[gangs.RolesApart, ...], level: str = "") -> reasons.Rejection:
    return reasons.Rejection(
        "", reasons.Reason.SPREAD, level, missing=1, causes=(Cause.from_facts("RolesApart", rules=rules),)
    )


def _place_roles_apart_within_limit(
    search: searches.PlacementSearch,
    gang: gangs.Gang,
    placed_gangs: list[gang_allocations.PlacedGang],
    pins_first_role: bool,
) -> tuple[placements.Placement | reasons.Rejection, bool]:
    """Search for a placement that keeps anti-affine roles in different domains.

    Returns the placement or the first rejection, and whether the search stopped at its limit with untried variants
    left. With `pins_first_role`, a conflict is first resolved by leaving the rule's first role where it is.
    """
    variants = [gang]
    refused: reasons.Rejection | None = None
    for _ in range(MAX_ATTEMPTS):
        variant = variants.pop()
        answer = spread_placement.place_under_spread_rules(search, variant, placed_gangs)
        if isinstance(answer, reasons.Rejection):
            refused = refused or answer
        else:
            shared = _find_role_anti_affinity_violation(search.snapshot.topology, gang, answer)
            if shared is None:
                return answer, False
            rule, domain = shared
            variants += [gangs.with_excluded_domains(variant, (domain,), role) for role in rule.roles]
            if pins_first_role:
                variants.append(_pin_first_role_exclude_second(search.snapshot.topology, variant, answer, rule))
            refused = refused or _build_anti_affinity_rejection((rule,), rule.level).for_gang(gang)
        if not variants:
            break
    assert refused is not None
    return refused, bool(variants)


def _pin_first_role_exclude_second(
    fleet: topologies.Topology, gang: gangs.Gang, placement: placements.Placement, rule: gangs.RolesApart
) -> gangs.Gang:
    """Return `gang` with the rule's first role confined to its domains in `placement`, and the second excluded from them."""
    tree, (first, second) = fleet.tree, rule.roles
    level = tree.level_index(rule.level)
    assert level is not None
    placed = zip(placement.gang.pods_in_rank_order(), placement.grants, strict=False)
    own = {int(tree.ancestor[level][grant.node]) for (_, role, _), grant in placed if role.name == first}
    every = [int(vertex) for vertex in tree.domains_at_level(level)]
    gang = gangs.with_excluded_domains(gang, (tree.names[vertex] for vertex in every if vertex not in own), first)
    return gangs.with_excluded_domains(gang, (tree.names[vertex] for vertex in every if vertex in own), second)


def violates_any_hard_rule(
    fleet: topologies.Topology,
    gang: gangs.Gang,
    placement: placements.Placement,
    placed_gangs: Iterable[gang_allocations.PlacedGang],
) -> bool:
    """Return whether a placement violates a required spread, affinity or anti-affinity rule of the gang."""
    if label_values.violates_label_rules(fleet, gang, placement):
        return True
    return (
        _find_role_anti_affinity_violation(fleet, gang, placement) is not None
        or spread_placement.find_violated_spread_rule(fleet, gang, placement, placed_gangs) is not None
    )


def _find_role_anti_affinity_violation(
    fleet: topologies.Topology, gang: gangs.Gang, placement: placements.Placement
) -> tuple[gangs.RolesApart, str] | None:
    """Return the first role anti-affinity rule that a placement violates, with the shared domain's name, or None."""
    if not gang.roles_apart:
        return None
    nodes, left = {}, [grant.node for grant in placement.grants]
    for role in gang.roles:
        nodes[role.name], left = left[: role.count], left[role.count :]
    for rule in gang.roles_apart:
        level = fleet.tree.level_index(rule.level)
        if level is None:
            continue
        first, second = ({int(fleet.tree.ancestor[level][node]) for node in nodes.get(role, ())} for role in rule.roles)
        both = sorted((first & second) - {-1})
        if both:
            return rule, fleet.tree.names[both[0]]
    return None
