"""Calls of release f5088670 that took only the topology tree, where today's also read the labels of the nodes."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from types import SimpleNamespace
from typing import cast

from scheduler.core.gang.constraints import excluded_domains, followed_gangs
from scheduler.core.gang.parts import holdings
from scheduler.core.model import gangs
from scheduler.core.snapshot import snapshots, topologies, trees


def of_others(gang: gangs.Gang, held: Iterable[holdings.Holding], tree: trees.CompiledTree) -> Iterator[str]:
    """Yield the names of the domains occupied by other gangs of the same anti-affinity group."""
    others = (each for each in held if each.gang.apart and each.gang.apart.level in tree.levels)
    if gang.apart and gang.apart.level in tree.levels:
        yield from excluded_domains.occupied(gang, others, _fleet(tree))


def seated(
    gang: gangs.Gang,
    whole: gangs.Gang,
    grants: Sequence[snapshots.Grant],
    held: Sequence[snapshots.Grant],
    tree: trees.CompiledTree,
) -> dict[int, snapshots.Grant]:
    """Map the ranks of `whole`, the gang including followers, to the grants that already exist."""
    roles = (r if r.followers and r.followers.level in tree.levels else replace(r, followers=None) for r in gang.roles)
    return followed_gangs.existing_grants(replace(gang, roles=tuple(roles)), whole, grants, held, _fleet(tree))


def _fleet(tree: trees.CompiledTree) -> topologies.Topology:
    """Return as much of a topology as is read for the names of levels."""
    return cast(topologies.Topology, SimpleNamespace(tree=tree))
