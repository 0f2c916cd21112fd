"""Enforces topology spread and anti-affinity over topology levels, which the engine does not model.

If the engine's placement violates a constraint, the pods are assigned to domains and the engine runs again.
"""

import itertools
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

import numpy as np

from scheduler.core.gang.constraints import domain_counts, spread_distribution
from scheduler.core.gang.parts import gang_allocations
from scheduler.core.model import gangs, reasons
from scheduler.core.model.causes import Cause, Source
from scheduler.core.placement import engine, placements, searches
from scheduler.core.placement.feasibility import domain_capacity, refusals
from scheduler.core.placement.packing import exact_packs, role_choice, several_roles
from scheduler.core.snapshot import bulk, node_masks, topologies, trees

type RulesWithCounts = Sequence[tuple[gangs.Balance, int, domain_counts.LevelCounter]]
"""Constraints, each with the index of its level and its counter."""


def place_under_spread_rules(
    search: searches.PlacementSearch, gang: gangs.Gang, placed_gangs: Iterable[gang_allocations.PlacedGang]
) -> placements.Placement | reasons.Rejection:
    """Place a gang with the engine; if that violates its spread constraints, retry with the pods pinned to domains."""
    answer = _place_with_bin_packing_fallback(search, gang)
    if not _hard_spread_rules_if_multi_pod(gang) or (isinstance(answer, reasons.Rejection) and answer.permanent):
        return answer
    fleet, others = search.snapshot.topology, list(placed_gangs)
    rule = find_violated_spread_rule(fleet, gang, answer, others)
    if rule is None:
        return answer
    for bound in pinned_variants_satisfying_spread(search, gang, others):
        second = engine.place(search.snapshot, bound, search.score, search.tiers)
        if isinstance(second, placements.Placement) and find_violated_spread_rule(fleet, gang, second, others) is None:
            return second
    return (
        answer if isinstance(answer, reasons.Rejection) else build_spread_rejection(gang, rule, gang.min_pods_to_start)
    )


def _place_with_bin_packing_fallback(
    search: searches.PlacementSearch, gang: gangs.Gang
) -> placements.Placement | reasons.Rejection:
    """Run the engine, and if it hits its search limit, retry with node assignments from exact bin packing."""
    answer = engine.place(search.snapshot, gang, search.score, search.tiers)
    if isinstance(answer, reasons.Rejection) and answer.reason is reasons.Reason.SEARCH_LIMIT:
        for bound in itertools.islice(exact_packs.list_bin_packed_variants(search, gang), several_roles.MAX_DOMAINS):
            packed = engine.place(search.snapshot, bound, search.score, search.tiers)
            if isinstance(packed, placements.Placement):
                return replace(packed, gang=gang)
    return answer


def build_spread_rejection(gang: gangs.Gang, rule: gangs.Balance, pod_count: int) -> reasons.Rejection:
    """Build the rejection for `pod_count` pods of a gang that fit only by violating the spread `rule`."""
    cause = Cause.from_facts("Skew", skew=rule.skew, most=rule.most)
    if rule.source is Source.LOCAL_DISKS:
        cause = Cause.from_facts("DisksElsewhere", rule.source, disks=rule.group)
    return reasons.Rejection(gang.name, reasons.Reason.SPREAD, rule.level, missing=pod_count, causes=(cause,))


def find_violated_spread_rule(
    fleet: topologies.Topology,
    gang: gangs.Gang,
    placement_or_rejection: placements.Placement | reasons.Rejection,
    placed_gangs: Iterable[gang_allocations.PlacedGang],
) -> gangs.Balance | None:
    """Return the first hard spread constraint that a placement violates, or None. A rejection violates them all."""
    rules = _hard_spread_rules_if_multi_pod(gang)
    if not rules or isinstance(placement_or_rejection, reasons.Rejection):
        return next(iter(rules), None)
    for rule, level, counter in domain_counts.iterate_hard_spread_rule_counts(gang, list(placed_gangs), fleet):
        new = Counter(
            int(fleet.tree.ancestor[level][node])
            for node in domain_counts.nodes_of_matching_pods(rule, gang, placement_or_rejection)
        )
        # The counter has the first role's domains, and other roles may select different nodes.
        if counter.with_added_domains(new).with_added_pods(new).domains_over_limit(new):
            return rule
    return None


def pin_pods_to_placement_nodes(
    fleet: topologies.Topology, gang: gangs.Gang, placement: placements.Placement
) -> gangs.Gang:
    """Return `gang` reduced to the pods that `placement` places, each restricted to its node there."""
    nodes, roles = [fleet.nodes[grant.node].name for grant in placement.grants], []
    for role in gang.roles:
        own, nodes = nodes[: role.count], nodes[role.count :]
        if own:
            request = replace(role.request, caps=())
            roles.append(replace(role, count=len(own), request=request, places=gangs.run_length_encode_domains(own)))
    return replace(gang, roles=tuple(roles), min_member=0)


def order_elastic_pods_round_robin(
    fleet: topologies.Topology, gang: gangs.Gang, placement: placements.Placement
) -> placements.Placement:
    """Reorder an elastic gang's placement so that each role's pods go round-robin over its coarsest spread domains.

    The last pods are removed first, and the rest must stay spread because volumes can tie a pod to its domain. Other
    gangs are unchanged, since they benefit from neighbouring ranks being close.
    """
    level = min(
        filter(
            None, (fleet.tree.level_index(rule.level) for rule in _hard_spread_rules_if_multi_pod(gang) if rule.skew)
        ),
        default=0,
    )
    if not level or gang.min_pods_to_start == gang.size:
        return placement
    seen, turns = Counter[tuple[str, int]](), []
    for (rank, role, index), grant in zip(gang.pods_in_rank_order(), placement.grants, strict=False):
        domain = role.name, int(fleet.tree.ancestor[level][grant.node])
        seen[domain] += 1
        turns.append((rank - index, 0 if role.nested_segments or role.places else seen[domain], rank))
    order = [rank for _, _, rank in sorted(turns)]
    choices = tuple(placement.choices[rank] for rank in order) if placement.choices else ()
    return replace(placement, grants=tuple(placement.grants[rank] for rank in order), choices=choices)


def _hard_spread_rules_if_multi_pod(gang: gangs.Gang) -> list[gangs.Balance]:
    """Return the gang's hard spread constraints, or [] for a single pod, which is already excluded from full domains."""
    return domain_counts.required_spread_rules(gang) if gang.size > 1 else []


def pinned_variants_satisfying_spread(
    search: searches.PlacementSearch, gang: gangs.Gang, placed_gangs: Sequence[gang_allocations.PlacedGang]
) -> Iterator[gangs.Gang]:
    """Yield variants of `gang` with the pods pinned to domains so that its hard spread constraints hold.

    If the whole gang cannot be spread, yield the largest part that can, down to the gang's minimum size.
    """
    counters = (
        domain_counts.iterate_hard_spread_rule_counts(gang, placed_gangs, search.snapshot.topology)
        if _hard_spread_rules_if_multi_pod(gang)
        else ()
    )
    rules = [(rule, level, counter) for rule, level, counter in counters if level]
    if not rules:
        return
    whole = False
    for bound in _pinned_variant_per_required_domain(search, gang, rules, gang.size):
        whole = True
        yield bound
    low, high, best = gang.min_pods_to_start, gang.size - 1, None
    while not whole and low <= high:  # If more pods can be spread, so can fewer.
        middle = (low + high) // 2
        part = next(_pinned_variant_per_required_domain(search, gang, rules, middle), None)
        low, high, best = (low, middle - 1, best) if part is None else (middle + 1, high, part)
    if best is not None:
        yield best


def _pinned_variant_per_required_domain(
    search: searches.PlacementSearch, gang: gangs.Gang, rules: RulesWithCounts, pod_count: int
) -> Iterator[gangs.Gang]:
    """Yield variants of `gang` whose first `pod_count` pods are assigned to domains that satisfy its spread constraints.

    There is one variant for each domain of the gang's required topology level that can hold the pods.
    """
    for domain in _required_domains_fullest_first(search, gang.constraint.required):
        inside = search.restricted_to_domain(domain)
        orders = (False, True) if len(gang.roles) > 1 else (False,)
        variants = (
            _try_pinning_pods_to_domains(inside, gang, rules, pod_count, shared, narrowest_first)
            for narrowest_first in orders
            for shared in _domain_choices_for_colocated_roles(inside, gang)
        )
        bound = next(filter(None, variants), None)
        if bound is not None:
            yield bound


def _required_domains_fullest_first(search: searches.PlacementSearch, required_level: str) -> list[int]:
    """Return the domains of `required_level`, fewest free GPUs first, or the search's root if it is ""."""
    level = search.topology_tree.level_index(required_level) if required_level else None
    if not level:
        return [search.within]
    end = int(search.topology_tree.end[search.within])
    vertices = np.flatnonzero(search.topology_tree.level[search.within : end] == level) + search.within
    order = np.lexsort((vertices, search.snapshot.free_in[vertices]))
    return [int(vertex) for vertex in vertices[order]]


def _try_pinning_pods_to_domains(
    search: searches.PlacementSearch,
    gang: gangs.Gang,
    rules: RulesWithCounts,
    pod_count: int,
    domain_by_role: Mapping[str, int],
    most_constrained_first: bool,
) -> gangs.Gang | None:
    """Pin the gang's first `pod_count` pods to domains that satisfy its spread constraints, or return None.

    Roles are assigned in turn on the remaining capacity, each inside its domain in `domain_by_role`. Constrained roles
    with request alternatives are not supported. With `most_constrained_first`, roles with the fewest usable domains go
    first, and a role with only one need not satisfy the skew by itself.
    """
    work = search.with_snapshot(search.snapshot.copy()) if len(gang.roles) > 1 else search
    starts = itertools.accumulate((role.count for role in gang.roles), initial=0)
    counts = {role.name: min(role.count, pod_count - start) for role, start in zip(gang.roles, starts, strict=False)}
    needed = [role for role in gang.roles if counts[role.name] > 0]
    finest, bound = max(level for _, level, _ in rules), dict[str, gangs.Role]()
    before = rules
    if most_constrained_first:
        needed.sort(key=lambda role: _count_usable_domains(search, role, finest))
    for role in needed:
        count = counts[role.name]
        own = [(level, counter) for rule, level, counter in rules if rule.applies_to_role(role.name)]
        if not own:
            bound[role.name] = replace(role, count=count, places=role.pinned_domains_of_pods(range(count)))
            continue
        if role.places or role.request.alternatives:
            return None
        if most_constrained_first and role is not needed[-1]:
            own = [
                (level, c if _count_usable_domains(search, role, level) != 1 else _without_skew(c)) for level, c in own
            ]
        part = _without_pod_caps_at_levels(
            replace(role, count=count), {search.topology_tree.levels[level] for level, _ in own}
        )
        around = work.restricted_to_domain(domain_by_role.get(role.name, work.within))
        each = (
            _distribute_role_over_domains(work.restricted_to_domain(domain), part, own)
            for domain in _required_domains_fullest_first(around, role.constraint.required)
        )
        shares = next(filter(None, each), None)
        if shares is None:
            return None
        rules = [
            (
                rule,
                level,
                counter.with_added_pods(_sum_pods_by_ancestor_domain(search.topology_tree, level, shares))
                if rule.applies_to_role(role.name)
                else counter,
            )
            for rule, level, counter in rules
        ]
        places = tuple(gangs.Place(search.topology_tree.names[vertex], pods) for vertex, pods in shares)
        bound[role.name] = replace(part, places=places)
        if role is not needed[-1] and not _try_allocating_role(work, gang, bound[role.name]):
            return None
    if most_constrained_first and _do_new_pods_violate_spread(before, rules):
        return None
    return replace(gang, roles=tuple(bound[role.name] for role in gang.roles if role.name in bound), min_member=0)


def _without_skew(counter: domain_counts.LevelCounter) -> domain_counts.LevelCounter:
    """Return a copy of a spread rule's pod counter that enforces only its fixed limit per domain, not its skew."""
    return replace(counter, max_skew=0, max_pods=counter.absolute_pod_limit_per_domain)


def _do_new_pods_violate_spread(before: RulesWithCounts, after: RulesWithCounts) -> bool:
    """Return whether a domain that has received pods is above the limit of a constraint."""
    return any(
        new.domains_over_limit(domain for domain, pods in new.pods.items() if pods > old.pods[domain])
        for (*_, old), (*_, new) in zip(before, after, strict=True)
    )


def _count_usable_domains(search: searches.PlacementSearch, role: gangs.Role, level: int) -> int:
    """Return how many domains of a level have a node that the pods of a role may use."""
    usable = node_masks.find_eligible_nodes(search.snapshot.topology, role.request.nodes).allowed_by_all_constraints
    return len(np.unique(search.topology_tree.ancestor[level][usable]))


def _domain_choices_for_colocated_roles(search: searches.PlacementSearch, gang: gangs.Gang) -> Iterator[dict[str, int]]:
    """Yield role-to-domain mappings that give each group of co-located roles a domain with enough capacity.

    A gang without such groups yields one empty mapping.
    """
    several, least = [], dict(zip(gang.roles, refusals.minimum_pod_counts_by_role(gang), strict=True))
    for group in gang.colocated_role_groups:
        wanted = [search.score.compile_request(role.request) for role in group]
        sums = list(refusals.list_free_and_needed_totals(search.snapshot, wanted, [least[role] for role in group]))
        domains = _required_domains_fullest_first(
            search, domain_capacity.coarsest_constraint_of_roles(search.topology_tree, group).required
        )
        several.append([domain for domain in domains if all(free[domain] >= need for _, _, free, need in sums)])
    for choice in itertools.islice(itertools.product(*several), several_roles.MAX_DOMAINS):
        yield {
            role.name: domain
            for group, domain in zip(gang.colocated_role_groups, choice, strict=True)
            for role in group
        }


def _try_allocating_role(scratch_search: searches.PlacementSearch, gang: gangs.Gang, role: gangs.Role) -> bool:
    """Place a role whose pods have assigned domains, and allocate it in the scratch snapshot; return whether it fit."""
    alone = replace(gang, roles=(role,), min_member=0, constraint=gangs.TopologyConstraint())
    answer = engine.place(scratch_search.snapshot, alone, scratch_search.score, scratch_search.tiers)
    if isinstance(answer, reasons.Rejection):
        return False
    bulk.take_all(scratch_search.snapshot, answer.grants)
    return True


def _distribute_role_over_domains(
    search: searches.PlacementSearch, role: gangs.Role, spreads: Sequence[spread_distribution.Spread]
) -> list[tuple[int, int]]:
    """Return (domain, pod count) pairs that distribute a role within its spread constraints, or [] if none exist."""
    tree, finest = search.topology_tree, max(level for level, _ in spreads)
    runs = [
        spread_distribution.SegmentRule(tree.level_index(segment.level) or 0, segment.size)
        for segment in role.nested_segments
    ]
    finer = (segment for segment, run in zip(role.nested_segments, runs, strict=True) if run.level > finest)
    inside = gangs.build_nested_segment((segment.level, segment.size) for segment in finer)
    inner = replace(role, constraint=gangs.TopologyConstraint(), segment=inside)
    limit = domain_capacity.resolve_role_constraints(tree, gangs.TopologyConstraint(), inner)
    free = role_choice.role_capacity_in_search_domain(
        search, search.score.compile_request(role.request), limit
    ).in_whole_segments
    return (
        []
        if free[search.within] < role.count
        else spread_distribution.distribute_pods_over_domains(tree, free, role.count, spreads, runs)
    )


def _sum_pods_by_ancestor_domain(
    tree: trees.CompiledTree, level: int, pods_by_domain: Sequence[tuple[int, int]]
) -> Counter[int]:
    """Aggregate (domain, pod count) pairs by their ancestor domain at `level`."""
    pods = Counter[int]()
    for vertex, count in pods_by_domain:
        pods[int(tree.ancestor[level][tree.first_node[vertex]])] += count
    return pods


def _without_pod_caps_at_levels(role: gangs.Role, levels: Collection[str]) -> gangs.Role:
    """Return `role` without its per-domain pod caps at `levels`, which only approximate the spread constraints."""
    caps = tuple((level, pods) for level, pods in role.request.caps if level not in levels)
    return replace(role, request=replace(role.request, caps=caps))
