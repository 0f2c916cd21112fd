"""Calls by which release f5088670 counted topology spread, served by `topology_spread.SpreadCounter`."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from scheduler.core.gang.constraints import domain_counts, spread_distribution
from scheduler.core.gang.parts import holdings
from scheduler.core.model import gangs, topology_spread
from scheduler.core.snapshot import topologies, trees


@dataclass(frozen=True, slots=True, eq=False)
class Rule:
    """A topology spread constraint on one level, with arrays of its eligible domains and their pod counts."""

    level: int
    domains: spread_distribution.Ints
    pods: spread_distribution.Ints
    skew: int = 0
    most: int = 0


def share(
    tree: trees.CompiledTree,
    room: spread_distribution.Ints,
    size: int,
    rules: Sequence[Rule],
    runs: Sequence[spread_distribution.Runs],
) -> list[tuple[int, int]]:
    """Distribute pods over domains so that all topology spread constraints, given in an earlier release's form, hold."""
    spreads = []
    for rule in rules:
        pods = dict(zip(rule.domains.tolist(), rule.pods.tolist(), strict=True))
        spreads.append((rule.level, topology_spread.SpreadCounter(pods, rule.skew, max_pods=rule.most)))
    return spread_distribution.distribute(tree, room, size, spreads, runs)


def pods_by_domain(
    gang: gangs.Gang, rule: gangs.Balance, held: Iterable[holdings.Holding], fleet: topologies.Topology
) -> dict[int, int]:
    """Return the number of pods that match a spread constraint in each eligible domain."""
    return dict(domain_counts.counter(gang, rule, held, fleet).pods)


def most_in_one(rule: gangs.Balance, domains: int) -> int:
    """Return a spread constraint's fixed pod limit per domain, given the number of eligible domains. 0 means no limit."""
    counter = topology_spread.SpreadCounter(dict.fromkeys(range(domains), 0), rule.skew, rule.wanted, rule.most)
    return 0 if counter.fixed_limit == topology_spread.UNLIMITED else counter.fixed_limit
