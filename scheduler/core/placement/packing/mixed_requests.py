"""Assigns alternative requests to a gang's pods greedily, giving each alternative as many pods as currently fit."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

import numpy as np

from scheduler.core.model import gangs
from scheduler.core.placement import alternatives, searches
from scheduler.core.placement.feasibility import domain_capacity
from scheduler.core.placement.packing import role_choice
from scheduler.core.snapshot import bulk

MAX_DOMAINS = 8
"""The maximum number of domains of the required level to try, those with the most free GPUs first."""

Counts = dict[int, int]
"""Maps the index of an alternative request to the number of the role's pods that use it."""


def list_fitting_mixed_variants(
    search: searches.PlacementSearch, gang: gangs.Gang
) -> Iterator[alternatives.GangVariant]:
    """Yield variants of the gang whose mix of alternative requests fits the free capacity.

    This covers mixes that are too many for `alternatives.list_gang_variants` to enumerate. In each domain, the
    alternatives get pods in order of preference. Large requests may leave nothing for the last pods, so a second
    attempt starts with the smallest.
    """
    if not any(role.request.mixes for role in gang.roles):
        return
    for domain in _emptiest_required_domains(search, gang):
        for frugal in (False, True):
            counts = _allocate_all_roles(
                search.with_snapshot(search.snapshot.copy()).restricted_to_domain(domain), gang, frugal
            )
            if counts is not None:
                yield _build_gang_variant(gang, counts)


def _emptiest_required_domains(search: searches.PlacementSearch, gang: gangs.Gang) -> list[int]:
    """Return up to `MAX_DOMAINS` domains of the gang's required level, those with the most free GPUs first."""
    tree, within = search.topology_tree, search.within
    level = max(tree.level_index(gang.constraint.required) or 0, int(tree.level[within]))
    vertices = np.flatnonzero(tree.level[within : tree.end[within]] == level) + within
    return [
        int(vertex) for vertex in vertices[np.argsort(-search.snapshot.free_in[vertices], kind="stable")][:MAX_DOMAINS]
    ]


def _allocate_all_roles(
    search: searches.PlacementSearch, gang: gangs.Gang, smallest_first: bool
) -> list[Counts] | None:
    """Allocate all roles in `search.snapshot`, and return each role's pod count per alternative.

    Roles with the fewest alternatives go first. The result is None if the gang's minimum does not fit.
    """
    counts: dict[str, Counts] = {}
    spare = gang.size - gang.min_pods_to_start
    for role in sorted(gang.roles, key=lambda role: (len(role.request.alternatives), -role.request.gpus)):
        counts[role.name] = _allocate_role_across_alternatives(search, role, smallest_first)
        lacking = role.count - sum(counts[role.name].values())
        spare -= lacking
        if spare < 0:
            return None
        if lacking:  # the engine drops these pods of an elastic gang
            last = max(counts[role.name], default=0)
            counts[role.name][last] = counts[role.name].get(last, 0) + lacking
    return [counts[role.name] for role in gang.roles]


def _allocate_role_across_alternatives(
    search: searches.PlacementSearch, role: gangs.Role, smallest_first: bool
) -> Counts:
    """Allocate as many of a role's pods as fit in `search.snapshot`, and return their count per alternative.

    `smallest_first` tries the smallest alternatives first. If the pods may not differ, an alternative gets all of them
    or none.
    """
    asked = [
        alternatives.request_by_alternative_index(role.request, pick)
        for pick in range(1 + len(role.request.alternatives))
    ]
    counts, left, differ = Counts(), role.count, alternatives.can_mix_alternatives(role)
    for pick in sorted(range(len(asked)), key=lambda pick: asked[pick].total_gpu_milli if smallest_first else 0):
        limit = domain_capacity.resolve_role_constraints(
            search.topology_tree, gangs.TopologyConstraint(), replace(role, request=asked[pick])
        )
        pod = search.score.compile_request(asked[pick])
        capacity = role_choice.role_capacity_in_search_domain(search, pod, limit)
        count = (
            min(left, domain_capacity.find_domain_fitting_most_pods(search.topology_tree, capacity, search.within).pods)
            if differ
            else left
        )
        chosen = role_choice.choose_nodes_for_role(search, pod, capacity, count) if count else None
        if chosen is not None:
            bulk.take_all(search.snapshot, role_choice.with_devices_chosen(search, pod, chosen).grants)
            counts[pick], left = count, left - count
    return counts


def _build_gang_variant(gang: gangs.Gang, counts: Sequence[Counts]) -> alternatives.GangVariant:
    """Split each role into one role per alternative used in `counts`. The lowest ranks get the preferred alternative."""
    roles: list[gangs.Role] = []
    choices: list[int] = []
    for role, own in zip(gang.roles, counts, strict=True):
        for turn, (pick, count) in enumerate(sorted(own.items())):
            request = alternatives.request_by_alternative_index(role.request, pick)
            roles.append(replace(role, name=role.name + "/" * turn, count=count, request=request))
            choices += [pick] * count
    return alternatives.GangVariant(replace(gang, roles=tuple(roles)), tuple(choices))
