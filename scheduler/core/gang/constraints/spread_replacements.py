"""Places the replacements for a gang's lost pods under topology spread, counting its running pods and those of others."""

import itertools
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from scheduler.core.gang.constraints import domain_counts, label_values, replacements, spread_placement
from scheduler.core.gang.parts import gang_allocations
from scheduler.core.model import gangs, reasons
from scheduler.core.placement import placements, searches
from scheduler.core.snapshot import bulk, snapshots, topologies

type Fill = Callable[
    [snapshots.Snapshot, gangs.Gang, replacements.RunningGrants, Mapping[int, int]], label_values.Answer
]
"""A callback that places a gang's missing pods, given the grants and chosen request alternatives of its other pods."""

MAX_MOVED_PODS = 16
"""The maximum number of pods that are moved. Each costs one more search."""


def enforce_spread_on_new_pods(
    search: searches.PlacementSearch,
    gang: gangs.Gang,
    running_grants: replacements.RunningGrants,
    initial_placement: placements.Placement,
    placed_gangs: Sequence[gang_allocations.PlacedGang],
) -> placements.Placement | reasons.Rejection:
    """Correct the replacement pods in `initial_placement` to satisfy topology spread.

    Either a few are moved, or all are redistributed.

    Returns a rejection if the skew is still exceeded. kube-scheduler would not catch that, because by default it only
    considers the node that a pod is pinned to. Other rules cause no rejection: kube-scheduler checks them itself, and
    their counts here may be too high.
    """
    fleet, fill = search.snapshot.topology, build_missing_pod_placer(search)
    answer = _move_pods_from_overfull_domains(search, gang, running_grants, initial_placement, placed_gangs)
    spread = replace(gang, balances=tuple(rule for rule in gang.balances if rule.skew))
    if spread != gang:
        answer = _move_pods_from_overfull_domains(search, spread, running_grants, answer, placed_gangs)
    chosen = {rank: pick for rank, pick in enumerate(initial_placement.choices) if rank in running_grants}
    others = (
        fill(search.snapshot, variant, running_grants, chosen)
        for variant in _variants_with_missing_pods_pinned(search, spread, running_grants, placed_gangs)
    )
    for other in itertools.chain((answer,), itertools.islice(others, MAX_MOVED_PODS)):
        if (
            isinstance(other, placements.Placement)
            and _find_new_pod_violating_spread(fleet, spread, running_grants, other, placed_gangs) is None
        ):
            return replace(other, gang=gang)
    broken = (
        rule
        for rule in spread.balances
        if _find_new_pod_violating_spread(fleet, replace(gang, balances=(rule,)), running_grants, answer, placed_gangs)
    )
    return spread_placement.build_spread_rejection(
        gang, next(broken), len(initial_placement.grants) - len(running_grants)
    )


def build_missing_pod_placer(search: searches.PlacementSearch) -> Fill:
    """Return a function that places a running gang's missing pods, with the scoring and link bandwidths of `search`."""

    def fill(
        snapshot: snapshots.Snapshot, gang: gangs.Gang, running: replacements.RunningGrants, chosen: Mapping[int, int]
    ) -> label_values.Answer:
        return replacements.place_missing_pods(snapshot, gang, running, search.score, search.tiers, chosen)

    return fill


def _move_pods_from_overfull_domains(
    search: searches.PlacementSearch,
    gang: gangs.Gang,
    running_grants: replacements.RunningGrants,
    placement: placements.Placement,
    placed_gangs: Sequence[gang_allocations.PlacedGang],
) -> placements.Placement:
    """Move new pods out of overfull domains one at a time, until the constraints hold or a pod cannot be moved.

    This keeps them closer to the running pods than a full redistribution.
    """
    snapshot = search.snapshot
    for _move in range(MAX_MOVED_PODS):
        surplus = _find_new_pod_violating_spread(snapshot.topology, gang, running_grants, placement, placed_gangs)
        if surplus is None:
            break
        rank, role, _ = surplus
        for moved in _rank_ranges_to_move_with_pod(gang, running_grants, rank):
            full = _domains_at_spread_limit_for_role(
                snapshot.topology, gang, role, _grants_without_ranks(placement, moved), placed_gangs
            )
            other = _place_ranks_again(
                build_missing_pod_placer(search),
                snapshot,
                gangs.with_excluded_domains(gang, full, role),
                running_grants,
                placement,
                moved,
            )
            if isinstance(other, placements.Placement):
                placement = other
                break
        else:
            break
    return placement


def _variants_with_missing_pods_pinned(
    search: searches.PlacementSearch,
    gang: gangs.Gang,
    running_grants: replacements.RunningGrants,
    placed_gangs: Sequence[gang_allocations.PlacedGang],
) -> Iterator[gangs.Gang]:
    """Yield variants of `gang` with the missing pods pinned to domains that satisfy its spread, counting running pods."""
    fleet, tree = search.snapshot.topology, search.topology_tree
    rules = (
        replace(rule, there=(*rule.there, *((tree.names[vertex], 1) for vertex in own.values())))
        for rule, _, own in _hard_spread_counts_with_own_pods(fleet, gang, running_grants, placed_gangs)
    )
    missing = Counter(role.name for rank, role, _ in gang.pods_in_rank_order() if rank not in running_grants)
    roles = tuple(gangs.Role(role.name, missing[role.name], role.request) for role in gang.roles if missing[role.name])
    new = gangs.Gang(gang.name, roles, balances=tuple(rules))
    level = tree.level_index(gang.constraint.required) or 0
    around = max(searches.ROOT, int(tree.ancestor[level][running_grants[min(running_grants)].node]))
    for variant in spread_placement.pinned_variants_satisfying_spread(
        search.restricted_to_domain(around), new, placed_gangs
    ):
        bound, whole = {role.name: role for role in variant.roles if role.places}, []
        for role in gang.roles:
            if role.name in bound and not role.places:
                domains = (place.domain for place in bound[role.name].places for _ in range(place.count))
                ranks = (rank for rank, other, _ in gang.pods_in_rank_order() if other is role)
                places = (
                    fleet.nodes[running_grants[rank].node].name if rank in running_grants else next(domains)
                    for rank in ranks
                )
                role = replace(role, request=bound[role.name].request, places=gangs.run_length_encode_domains(places))
            whole.append(role)
        yield replace(gang, roles=tuple(whole), min_member=0)


def does_not_newly_violate_spread(
    fleet: topologies.Topology,
    running_grants: replacements.RunningGrants,
    candidate: placements.Placement,
    baseline: placements.Placement,
    placed_gangs: Iterable[gang_allocations.PlacedGang],
) -> bool:
    """Return False only if the new pods violate a spread constraint in `candidate` but none in `baseline`."""
    if not (running_grants and baseline.gang.balances):
        return True
    others = list(placed_gangs)

    def is_valid(placement: placements.Placement) -> bool:
        return _find_new_pod_violating_spread(fleet, baseline.gang, running_grants, placement, others) is None

    return is_valid(candidate) or not is_valid(baseline)


def _rank_ranges_to_move_with_pod(
    gang: gangs.Gang, running_grants: replacements.RunningGrants, rank: int
) -> Iterator[range]:
    """Yield rank ranges to move in order to relocate a pod: the pod alone, then each of its segments with no running pod.

    A segment is a group of consecutive pods of a role that must share one domain.
    """
    yield range(rank, rank + 1)
    role, index = next((role, index) for other, role, index in gang.pods_in_rank_order() if other == rank)
    for segment in reversed(role.nested_segments):
        start = rank - index % segment.size
        ranks = range(start, min(start + segment.size, rank - index + role.count))
        if len(ranks) > 1 and not any(other in running_grants for other in ranks):
            yield ranks


def _grants_without_ranks(
    placement: placements.Placement, omitted_ranks: Collection[int]
) -> replacements.RunningGrants:
    """Return a placement's grants by rank, without `omitted_ranks`."""
    return {rank: grant for rank, grant in enumerate(placement.grants) if rank not in omitted_ranks}


def _place_ranks_again(
    place_pods: Fill,
    snapshot: snapshots.Snapshot,
    gang: gangs.Gang,
    running_grants: replacements.RunningGrants,
    placement: placements.Placement,
    ranks_to_move: Collection[int],
) -> label_values.Answer:
    """Place `ranks_to_move` again, while all other pods of `placement` stay fixed."""
    others, left = _grants_without_ranks(placement, ranks_to_move), snapshot.copy()
    bulk.take_all(left, [grant for rank, grant in others.items() if rank not in running_grants])
    return place_pods(
        left, gang, others, {rank: pick for rank, pick in enumerate(placement.choices) if rank not in ranks_to_move}
    )


def _hard_spread_counts_with_own_pods(
    fleet: topologies.Topology,
    gang: gangs.Gang,
    grants: replacements.RunningGrants,
    placed_gangs: Sequence[gang_allocations.PlacedGang],
) -> Iterator[tuple[gangs.Balance, domain_counts.LevelCounter, dict[int, int]]]:
    """Yield each hard constraint, its counter with the gang's own pods, and the domain of each rank that it counts."""
    for rule, level, counter in domain_counts.iterate_hard_spread_rule_counts(gang, placed_gangs, fleet):
        ranks = (
            rank for rank, role, _ in gang.pods_in_rank_order() if rank in grants and rule.applies_to_role(role.name)
        )
        domains = ((rank, int(fleet.tree.ancestor[level][grants[rank].node])) for rank in ranks)
        own = {rank: vertex for rank, vertex in domains if vertex in counter.pods}
        yield rule, counter.with_added_pods(Counter(own.values())), own


def _domains_at_spread_limit_for_role(
    fleet: topologies.Topology,
    gang: gangs.Gang,
    role: str,
    grants: replacements.RunningGrants,
    placed_gangs: Sequence[gang_allocations.PlacedGang],
) -> set[str]:
    """Return the domains in which one more pod of a role would violate a hard spread constraint."""
    counters = (
        counter
        for rule, counter, _ in _hard_spread_counts_with_own_pods(fleet, gang, grants, placed_gangs)
        if rule.applies_to_role(role)
    )
    return {fleet.tree.names[vertex] for counter in counters for vertex in counter.full_domains()}


def _find_new_pod_violating_spread(
    fleet: topologies.Topology,
    gang: gangs.Gang,
    running_grants: replacements.RunningGrants,
    placement: placements.Placement,
    placed_gangs: Sequence[gang_allocations.PlacedGang],
) -> tuple[int, str, str] | None:
    """Return the rank, role and domain of a new pod that violates a hard spread constraint, or None."""
    for _, counter, own in _hard_spread_counts_with_own_pods(
        fleet, gang, dict(enumerate(placement.grants)), placed_gangs
    ):
        new = {vertex: rank for rank, vertex in own.items() if rank not in running_grants}
        if over := counter.domains_over_limit(new):
            fullest = max(over, key=counter.pods.__getitem__)
            role = next(role for rank, role, _ in gang.pods_in_rank_order() if rank == new[fullest])
            return new[fullest], role.name, fleet.tree.names[fullest]
    return None
