"""Keeps a unit of serving in one small domain, so that its KV cache has a short path from prefill to decode.

A new unit goes where all its replicas fit, or else as many as possible. A further replica goes to the smallest domain of
the others in which it fits, and a new revision to that of the old one. These are preferences: no replica waits for them.
"""

import bisect
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

from scheduler.core.gang.constraints import followed_gangs, pool_replicas
from scheduler.core.gang.constraints.label_values import Answer
from scheduler.core.gang.queries import replicas, units
from scheduler.core.gang.queries.demands import Demand
from scheduler.core.gang.state_views import StateView
from scheduler.core.model import gangs, reasons, serving_units
from scheduler.core.placement import engine, placements, searches
from scheduler.core.snapshot import bulk

MAX_FURTHER_REPLICAS = 256
"""For how many replicas of a stage, beyond those that are being placed, capacity is considered."""

MAX_DOMAINS_PER_LEVEL = 3
"""How many of a unit's domains are tried at each level, those with most of its pods first."""


class UnitChoice(NamedTuple):
    """A narrowed request and its placement. `place` rejects placements that leave the unit's other replicas less."""

    request: gangs.Gang
    placement: placements.Placement
    place: pool_replicas.Placer


def prefer_domain_of_unit(
    state: StateView, search: searches.PlacementSearch, demand: Demand, choice: UnitChoice
) -> UnitChoice:
    """Return a choice that is close to the unit's running replicas, and leaves capacity for its further ones."""
    unit = serving_units.unit_of(demand.gang)
    if unit is None or replicas.is_follower_of_placed_leader(state, demand.gang):
        return choice
    domain, choice = _move_to_running_replicas(state, unit, demand.gang.name, choice)
    closed = choice.request.roles[0].request.nodes.closed
    further = [gangs.with_excluded_domains(each, closed) for each in _list_further_replicas(state, unit, demand)]

    def misfits(count: int) -> bool:
        together = _with_replicas(choice.request, further[:count])
        return not engine.minimum_size_fits(search.snapshot, together, search.score, search.tiers, domain)

    further = further[: bisect.bisect_left(range(1, len(further) + 1), True, key=misfits)]
    if not (further or (demand.entry and demand.entry.joint)):
        return choice
    whole = choice.place(_with_replicas(choice.request, further))
    return _leave_capacity(search, choice, further, whole) if isinstance(whole, placements.Placement) else choice


def _move_to_running_replicas(
    state: StateView, unit: serving_units.UnitKey, name: str, choice: UnitChoice
) -> tuple[int, UnitChoice]:
    """Confine a choice to the smallest domain of the unit in which its links are as good, and return that domain too."""
    tree = state.scoring.topology.tree
    older = (each for each in state.placed_gangs.units() if each.name == unit.name)
    peers = [each for each in state.placed_gangs.of_unit(unit) if each.gang.name != name] or [
        each for other in older for each in state.placed_gangs.of_unit(other)
    ]
    nodes = [grant.node for each in peers for grant in each.placement.grants]
    for level in range(len(tree.levels) - 2, 0, -1):  # Within a node, the replicas would lose their redundancy.
        for domain, _ in Counter(tree.ancestor[level][nodes].tolist()).most_common(MAX_DOMAINS_PER_LEVEL):
            if domain < 0:
                continue
            inside = tree.ancestor[level] == domain
            request = gangs.with_excluded_domains(choice.request, pool_replicas.largest_domains_outside(tree, inside))
            found = choice.placement if inside[list(choice.placement.nodes)].all() else choice.place(request)
            if isinstance(found, placements.Placement) and found.has_links_as_good_as(choice.placement):
                return domain, UnitChoice(request, found, choice.place)
    return engine.ROOT, choice


def _list_further_replicas(state: StateView, unit: serving_units.UnitKey, demand: Demand) -> list[gangs.Gang]:
    """Return the replicas that are to follow a demand, whether or not their pods exist yet, each with its followers.

    The stages alternate in proportion, so that the first few replicas of the list make a balanced unit.
    """
    own = demand.entry.joint.replicas if demand.entry and demand.entry.joint else (demand.gang,)
    names = {each.name for each in own}
    waiting = [each.submitted_gang for each in units.waiting_replicas(state, unit) if each.gang.name not in names]
    placed = (each.gang for each in state.placed_gangs.of_unit(unit) if each.gang.name not in names)
    present = [*(each for each in placed if not replicas.is_follower_of_placed_leader(state, each)), *own]
    counts, has = Counter(map(serving_units.stage_of, waiting)), Counter(map(serving_units.stage_of, present))
    for stage, wanted in (size for each in own if each.replica for size in each.replica.unit_sizes):
        counts[stage] = max(counts[stage], wanted - has[stage])
    samples = {serving_units.stage_of(each): each for each in (*present, *waiting)}
    turns = (
        (number / count, stage)
        for stage, count in counts.items()
        if stage in samples
        for number in range(1, min(count, MAX_FURTHER_REPLICAS) + 1)
    )
    fleet = state.scoring.topology
    wholes = {stage: followed_gangs.add_all_future_followers(gang, fleet) for stage, gang in samples.items()}
    return [wholes[stage] for _, stage in sorted(turns)]


def _roles_of(further: Sequence[gangs.Gang]) -> Iterator[gangs.Role]:
    """Yield one role for each kind of pod of some replicas. The rules within a replica are left to its own placement."""
    counts = Counter(role.request for gang in further for role in gang.roles for _ in range(role.count))
    for number, (request, count) in enumerate(counts.items()):
        yield gangs.Role(f"further {number}", count, request)


def _with_replicas(request: gangs.Gang, further: Sequence[gangs.Gang]) -> gangs.Gang:
    """Return a request with the pods of further replicas, as one gang that prefers a small domain."""
    roles, level = tuple(_roles_of(further)), request.replica and request.replica.level
    added = tuple(role.name for role in roles)
    rules = (
        replace(rule, roles=(*rule.roles, *added)) if (rule.label, rule.kind) == (level, "together") else rule
        for rule in request.label_rules
    )
    together = followed_gangs.add_roles_exempt_from_spread(request, roles)
    return replace(together, communicates=True, label_rules=tuple(rules))


def _leave_capacity(
    search: searches.PlacementSearch, choice: UnitChoice, further: Sequence[gangs.Gang], whole: placements.Placement
) -> UnitChoice:
    """Return a choice after which the `further` replicas fit in a domain as small as that of their placement `whole`."""
    tree, request = search.topology_tree, choice.request
    level = min(tree.levels.index(whole.level), max(0, len(tree.levels) - 2))
    rest = gangs.Gang("further", tuple(_roles_of(further))) if further else None

    def leaves_enough(placement: placements.Placement) -> bool:
        domain, *others = set(tree.ancestor[level][list(placement.nodes)].tolist())
        if others or domain < 0:
            return False
        left = search.snapshot.copy()
        bulk.take_all(left, placement.grants)
        return rest is None or engine.minimum_size_fits(left, rest, search.score, search.tiers, domain)

    def place(narrowed: gangs.Gang) -> Answer:
        found = choice.place(narrowed)
        is_refused = isinstance(found, placements.Placement) and not leaves_enough(found)
        return reasons.Rejection(narrowed.name, reasons.Reason.DOMAIN) if is_refused else found

    if leaves_enough(choice.placement):
        return UnitChoice(request, choice.placement, place)
    own = followed_gangs.remove_followers_from_placement(request, whole, search.score, search.tiers)
    # In a joint gang the bandwidth also counts links between the replicas, which carry no collectives.
    is_slower = own.bandwidth_mb_s < choice.placement.bandwidth_mb_s and len(request.roles) == 1
    if is_slower and not (request.replica and request.replica.level):
        return choice
    return UnitChoice(request, replace(own, wish="its unit's other replicas fit there too"), place)
