"""Keeps a unit of serving in one small domain, so that its KV cache has a short path from prefill to decode.

A new unit goes where all its replicas fit, or else as many as possible. A further replica goes to the smallest domain of
the others in which it fits, and a new revision to that of the old one. These are preferences: no replica waits for them.
"""

import bisect
import itertools
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

from scheduler.core.gang.constraints import followed_gangs, pool_replicas
from scheduler.core.gang.constraints.label_values import Answer
from scheduler.core.gang.queries import replicas, units
from scheduler.core.gang.queries.demands import Demand
from scheduler.core.gang.state_views import StateView
from scheduler.core.model import gangs, reasons, requests, serving_units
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
    if demand.entry and demand.entry.joint:
        choice = _keep_each_replica_compact(search, demand.entry.joint, choice)
    domain, choice = _move_to_running_replicas(state, unit, demand.gang.name, choice)
    closed = choice.request.roles[0].request.nodes.closed
    further = _list_further_replicas(state, unit, demand, closed)
    needs = itertools.accumulate(map(_count_whole_gpus, (choice.request, *further)))
    del further[max(0, bisect.bisect_right([*needs], search.snapshot.free_in.item(domain)) - 1) :]
    if not (further or (demand.entry and demand.entry.joint)):
        return choice
    finest = max(0, len(search.topology_tree.levels) - 2)
    if _leaves_capacity(search, choice.placement, further, finest):
        return _keeping_capacity(search, choice, further, finest)

    def misfits(count: int) -> bool:
        together = _with_replicas(choice.request, further[:count])
        return not engine.minimum_size_fits(search.snapshot, together, search.score, search.tiers, domain)

    if misfits(len(further)):
        del further[bisect.bisect_left(range(1, len(further)), True, key=misfits) :]
    if not (further or (demand.entry and demand.entry.joint)):
        return choice
    whole = choice.place(_with_replicas(choice.request, further))
    if not isinstance(whole, placements.Placement):
        return choice
    level = min(search.topology_tree.levels.index(whole.level), finest)
    kept = _keeping_capacity(search, choice, further, level)
    if _leaves_capacity(search, choice.placement, further, level):
        return kept
    own = followed_gangs.remove_followers_from_placement(choice.request, whole, search.score, search.tiers)
    # In a joint gang the bandwidth also counts links between the replicas, which carry no collectives.
    is_slower = own.bandwidth_mb_s < choice.placement.bandwidth_mb_s and len(choice.request.roles) == 1
    if is_slower and not (choice.request.replica and choice.request.replica.level):
        return choice
    return kept._replace(placement=replace(own, wish="its unit's other replicas fit there too"))


def _keep_each_replica_compact(
    search: searches.PlacementSearch, joint: serving_units.JointGang, choice: UnitChoice
) -> UnitChoice:
    """Confine each replica of several pods to the finest level at which all still fit. Only its own pods run collectives."""
    first = 0
    for replica in joint.with_followers:
        own = choice.request.roles[first : (first := first + len(replica.roles))]
        if replica.size == 1 or not replica.communicates or any(role.constraint.required for role in own):
            continue
        for level in reversed(search.topology_tree.levels[1:]):
            shared = gangs.TopologyConstraint(level, together=own[0].name)
            roles = (replace(role, constraint=shared) if role in own else role for role in choice.request.roles)
            request = replace(choice.request, roles=tuple(roles))
            fits = engine.minimum_size_fits(search.snapshot, request, search.score, search.tiers)
            if fits and isinstance(found := choice.place(request), placements.Placement):
                choice = UnitChoice(request, found, choice.place)
                break
    return choice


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


def _list_further_replicas(
    state: StateView, unit: serving_units.UnitKey, demand: Demand, excluded: Sequence[str]
) -> list[gangs.Gang]:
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
    wholes = {
        stage: gangs.with_excluded_domains(followed_gangs.add_all_future_followers(gang, fleet), excluded)
        for stage, gang in samples.items()
    }
    return [wholes[stage] for _, stage in sorted(turns)]


def _count_whole_gpus(gang: gangs.Gang) -> int:
    """Return a lower bound on the entirely free GPUs that a gang needs."""
    plain = (role for role in gang.roles if role.request.kind is requests.RequestKind.WHOLE)
    return sum(role.count * role.request.gpus for role in plain if not role.request.alternatives)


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


def _leaves_capacity(
    search: searches.PlacementSearch, placement: placements.Placement, further: Sequence[gangs.Gang], level: int
) -> bool:
    """Return whether a placement is in one domain of a level, in which the `further` replicas still fit after it."""
    domain, *others = set(search.topology_tree.ancestor[level][list(placement.nodes)].tolist())
    if others or domain < 0:
        return False
    left = search.snapshot.copy()
    bulk.take_all(left, placement.grants)
    roles = tuple(_roles_of(further))
    return not roles or engine.minimum_size_fits(left, gangs.Gang("further", roles), search.score, search.tiers, domain)


def _keeping_capacity(
    search: searches.PlacementSearch, choice: UnitChoice, further: Sequence[gangs.Gang], level: int
) -> UnitChoice:
    """Return a choice whose `place` rejects placements after which the `further` replicas do not fit at a level."""

    def place(narrowed: gangs.Gang) -> Answer:
        found = choice.place(narrowed)
        is_refused = isinstance(found, placements.Placement) and not _leaves_capacity(search, found, further, level)
        return reasons.Rejection(narrowed.name, reasons.Reason.DOMAIN) if is_refused else found

    return choice._replace(place=place)
