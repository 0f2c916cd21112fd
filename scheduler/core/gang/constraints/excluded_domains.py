"""Domains from which a gang is excluded by other gangs: by anti-affinity or by topology spread."""

from collections.abc import Iterable, Iterator
from dataclasses import replace

from scheduler.core.gang.constraints import domain_counts
from scheduler.core.gang.parts import gang_allocations
from scheduler.core.model import gangs
from scheduler.core.snapshot import node_masks, topologies


def domains_with_anti_affine_gangs(
    gang: gangs.Gang, placed_gangs: Iterable[gang_allocations.PlacedGang], fleet: topologies.Topology
) -> Iterator[str]:
    """Yield the names of the domains occupied by other gangs of the same anti-affinity group (`Gang.apart`)."""
    if gang.apart is None:
        return
    for placed in placed_gangs:
        other = placed.gang
        if other.apart is None or other.apart.group != gang.apart.group or other.name == gang.name:
            continue
        for level in {gang.apart.level, other.apart.level}:
            yield from node_masks.enclosing_domains_or_label_peers(fleet, level, placed.placement.nodes)


def domains_at_spread_limit(
    gang: gangs.Gang,
    placed_gangs: Iterable[gang_allocations.PlacedGang],
    fleet: topologies.Topology,
    use_soft_rules: bool = False,
) -> Iterator[str]:
    """Yield the names of the domains that are full under the gang's hard spread constraints.

    With `use_soft_rules`, its soft constraints count instead.

    A domain is full if it could not take even the gang's last pod, after the others have filled the emptiest domains.
    """
    return (
        fleet.tree.names[vertex] for vertex, _ in spread_excess_by_domain(gang, placed_gangs, fleet, use_soft_rules)
    )


def exclude_domains_at_role_spread_limit(
    gang: gangs.Gang, placed_gangs: Iterable[gang_allocations.PlacedGang], fleet: topologies.Topology
) -> gangs.Gang:
    """Return `gang` with each role excluded from the domains where one more pod would break its spread limit.

    Only the hard spread constraints that apply to some roles, not to the whole gang, are considered.
    """
    for rule in (rule for rule in gang.balances if rule.for_roles and not rule.soft):
        if roles := tuple(gangs.Role(r.name, r.count, r.request) for r in gang.roles if rule.applies_to_role(r.name)):
            full = set(
                domains_at_spread_limit(
                    gangs.Gang(gang.name, roles, balances=(replace(rule, for_roles=()),)), placed_gangs, fleet
                )
            )
            for role in roles:
                gang = gangs.with_excluded_domains(gang, full, role.name)
    return gang


def spread_excess_by_domain(
    gang: gangs.Gang, placed_gangs: Iterable[gang_allocations.PlacedGang], fleet: topologies.Topology, soft: bool
) -> Iterator[tuple[int, int]]:
    """Yield each domain that is full under a spread constraint, and by how much one more pod would exceed the limit."""
    for rule in gang.balances:
        if rule.soft is soft and not rule.for_roles and fleet.tree.level_index(rule.level) is not None:
            counter = domain_counts.count_matching_pods_by_domain(gang, rule, placed_gangs, fleet)
            limit = counter.with_pods_added_evenly(gang.size - 1).current_pod_limit_per_domain
            yield from ((vertex, pods + 1 - limit) for vertex, pods in counter.pods.items() if pods >= limit)
