"""Gangs that have to be even over domains together with the pods that are there: how many pods go to each domain.

kube-scheduler binds pod by pod and compares the domain of each with the emptiest. It can bind all pods of a plan, in some
order, exactly if no domain that gets pods ends up with more than the skew above the emptiest.
"""

import itertools
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

import numpy as np

from scheduler.gang import holdings
from scheduler.gang.constraints import even_shares, excluded_domains
from scheduler.model import gangs, reasons
from scheduler.placement import engine, placements, searches
from scheduler.placement.feasibility import domain_capacity, refusals
from scheduler.placement.packing import exact_packs, role_choice
from scheduler.snapshot import admissions, bulk, topologies, trees

Counted = Sequence[tuple[gangs.Balance, even_shares.Rule]]
"""Balances, each with the pods that it counts in the domains."""


def place(
    search: searches.Search, gang: gangs.Gang, held: Iterable[holdings.Holding]
) -> placements.Placement | reasons.Rejection:
    """Place a gang as the engine does, and where that is uneven, by the number of pods that each domain may get."""
    answer = _packed(search, gang)
    if not _rules(gang) or (isinstance(answer, reasons.Rejection) and answer.permanent):
        return answer
    fleet, others = search.snapshot.topology, list(held)
    uneven = broken(fleet, gang, answer, others)
    if uneven is None:
        return answer
    for bound in ways(search, gang, others):
        second = engine.place(search.snapshot, bound, search.score, search.tiers)
        if isinstance(second, placements.Placement) and broken(fleet, gang, second, others) is None:
            return second
    return answer if isinstance(answer, reasons.Rejection) else refusal(gang, uneven, gang.minimum)


def _packed(search: searches.Search, gang: gangs.Gang) -> placements.Placement | reasons.Rejection:
    """Ask the engine, and where it can't tell whether there is room, have it check the nodes that a packing names."""
    answer = engine.place(search.snapshot, gang, search.score, search.tiers)
    if isinstance(answer, reasons.Rejection) and answer.reason is reasons.Reason.SEARCH_LIMIT:
        for bound in itertools.islice(exact_packs.ways(search, gang), engine.TRIES):
            packed = engine.place(search.snapshot, bound, search.score, search.tiers)
            if isinstance(packed, placements.Placement):
                return replace(packed, gang=gang)
    return answer


def refusal(gang: gangs.Gang, uneven: gangs.Balance, pods: int) -> reasons.Rejection:
    """Return the refusal of a gang that has room for so many pods only where they break a rule."""
    limit = f"maxSkew {uneven.skew}" if uneven.skew else f"at most {uneven.most}"
    detail = f"its pods have to be even over the domains, with those that run: {limit}"
    if uneven.group.startswith(gangs.DISKS):
        detail = f"the nodes that have room for its pods lack {uneven.group}"
    return reasons.Rejection(gang.name, reasons.Reason.SPREAD, uneven.level, missing=pods, detail=detail)


def broken(
    fleet: topologies.Topology,
    gang: gangs.Gang,
    answer: placements.Placement | reasons.Rejection,
    held: Iterable[holdings.Holding],
) -> gangs.Balance | None:
    """Return the rule by which kube-scheduler could not bind all pods of a placement; None for none."""
    rules, others = _rules(gang), list(held)
    return next((rule for rule in rules if not _is_even(fleet, gang, rule, answer, others)), None)


def bound_to(fleet: topologies.Topology, gang: gangs.Gang, answer: placements.Placement) -> gangs.Gang:
    """Return the placed pods of a gang bound to the nodes that they have in a placement."""
    nodes, roles = [fleet.nodes[grant.node].name for grant in answer.grants], []
    for role in gang.roles:
        own, nodes = nodes[: role.count], nodes[role.count :]
        if own:
            request = replace(role.request, caps=())
            roles.append(replace(role, count=len(own), request=request, places=gangs.in_runs(own)))
    return replace(gang, roles=tuple(roles), min_member=0)


def in_turns(fleet: topologies.Topology, gang: gangs.Gang, answer: placements.Placement) -> placements.Placement:
    """Return a placement in which the pods of each role of an elastic gang take the domains of its widest spread in turn.

    Its last pods leave first. The rest has to be even too where volumes tie each pod to its domain for good. Other gangs
    are better off with neighbouring ranks near each other.
    """
    level = min(filter(None, (fleet.tree.level_index(rule.level) for rule in _rules(gang) if rule.skew)), default=0)
    if not level or gang.minimum == gang.size:
        return answer
    seen, turns = Counter[tuple[str, int]](), []
    for (rank, role, index), grant in zip(gang.ranks(), answer.grants, strict=False):
        domain = role.name, int(fleet.tree.ancestor[level][grant.node])
        seen[domain] += 1
        turns.append((rank - index, 0 if role.segments or role.places else seen[domain], rank))
    order = [rank for _, _, rank in sorted(turns)]
    choices = tuple(answer.choices[rank] for rank in order) if answer.choices else ()
    return replace(answer, grants=tuple(answer.grants[rank] for rank in order), choices=choices)


def _rules(gang: gangs.Gang) -> list[gangs.Balance]:
    """Return the rules that the pods of a gang may break together; a lone pod is kept out of full domains."""
    return [rule for rule in gang.balances if (rule.skew or rule.most) and not rule.soft] if gang.size > 1 else []


def _is_even(
    fleet: topologies.Topology,
    gang: gangs.Gang,
    rule: gangs.Balance,
    answer: placements.Placement | reasons.Rejection,
    held: Sequence[holdings.Holding],
) -> bool:
    """Return whether kube-scheduler could bind a placement by one rule; a refusal is not even."""
    level = fleet.tree.level_index(rule.level)
    if isinstance(answer, reasons.Rejection):
        return False
    if level is None:
        return True
    counts = excluded_domains.pods_by_domain(gang, rule, held, fleet)
    most = excluded_domains.most_in_one(rule, len(counts))
    new = [int(fleet.tree.ancestor[level][node]) for node in excluded_domains.nodes_under(rule, gang, answer)]
    if not new:
        return True
    for vertex in new:
        counts[vertex] = counts.get(vertex, 0) + 1
    fullest = max(counts[vertex] for vertex in new)
    return not (rule.skew and fullest - min(counts.values()) > rule.skew) and not (most and fullest > most)


def ways(search: searches.Search, gang: gangs.Gang, held: Sequence[holdings.Holding]) -> Iterator[gangs.Gang]:
    """Yield the pods of a gang bound to domains in which they are even: all of them, or else as many as can be."""
    rules = _counted(search, gang, held)
    if not rules:
        return
    whole = False
    for bound in _bound_in_each(search, gang, rules, gang.size):
        whole = True
        yield bound
    low, high, best = gang.minimum, gang.size - 1, None
    while not whole and low <= high:  # what can be even with more pods can be with fewer
        middle = (low + high) // 2
        part = next(_bound_in_each(search, gang, rules, middle), None)
        low, high, best = (low, middle - 1, best) if part is None else (middle + 1, high, part)
    if best is not None:
        yield best


def _counted(search: searches.Search, gang: gangs.Gang, held: Sequence[holdings.Holding]) -> Counted:
    """Return the rules of a gang with the pods that each domain has."""
    rules = []
    for rule in _rules(gang):
        level = search.tree.level_index(rule.level)
        if level:
            counts = sorted(excluded_domains.pods_by_domain(gang, rule, held, search.snapshot.topology).items())
            domains, pods = np.array(counts, dtype=np.int64).reshape(-1, 2).T
            most = excluded_domains.most_in_one(rule, len(counts))
            rules.append((rule, even_shares.Rule(level, domains, pods, rule.skew, most)))
    return rules


def _bound_in_each(search: searches.Search, gang: gangs.Gang, rules: Counted, size: int) -> Iterator[gangs.Gang]:
    """Yield the first pods of a gang bound to domains, for each domain of its required level that can have them all."""
    for domain in _domains(search, gang.constraint.required):
        inside = search.inside(domain)
        orders = (False, True) if len(gang.roles) > 1 else (False,)
        ways = (
            _bound(inside, gang, rules, size, shared, narrowest_first)
            for narrowest_first in orders
            for shared in _shared_domains(inside, gang)
        )
        bound = next(filter(None, ways), None)
        if bound is not None:
            yield bound


def _domains(search: searches.Search, required: str) -> list[int]:
    """Return the domains in which all pods may be, those with the fewest free GPUs first."""
    level = search.tree.level_index(required) if required else None
    if not level:
        return [search.within]
    end = int(search.tree.end[search.within])
    vertices = np.flatnonzero(search.tree.level[search.within : end] == level) + search.within
    order = np.lexsort((vertices, search.snapshot.free_in[vertices]))
    return [int(vertex) for vertex in vertices[order]]


def _bound(
    search: searches.Search,
    gang: gangs.Gang,
    rules: Counted,
    size: int,
    shared: Mapping[str, int],
    narrowest_first: bool,
) -> gangs.Gang | None:
    """Return the first pods of a gang bound to domains in which they are even; None if there is no way, or none is known.

    Roles are bound one after the other, each on what the ones before it leave, and inside the domain that `shared` has for
    it. Those with alternatives are not. With `narrowest_first`, a role that may use one domain need not be even by itself.
    """
    work = search.on(search.snapshot.copy()) if len(gang.roles) > 1 else search
    starts = itertools.accumulate((role.count for role in gang.roles), initial=0)
    counts = {role.name: min(role.count, size - start) for role, start in zip(gang.roles, starts, strict=False)}
    needed = [role for role in gang.roles if counts[role.name] > 0]
    finest, bound = max(rule.level for _, rule in rules), dict[str, gangs.Role]()
    before = rules
    if narrowest_first:
        needed.sort(key=lambda role: _usable_domains(search, role, finest))
    for role in needed:
        count = counts[role.name]
        own = [rule for balance, rule in rules if balance.is_for(role.name)]
        if not own:
            bound[role.name] = replace(role, count=count, places=role.places_of(range(count)))
            continue
        if role.places or role.request.alternatives:
            return None
        if narrowest_first and role is not needed[-1]:
            own = [replace(rule, skew=0) if _usable_domains(search, role, rule.level) == 1 else rule for rule in own]
        part = _uncapped(replace(role, count=count), {search.tree.levels[rule.level] for rule in own})
        around = work.inside(shared.get(role.name, work.within))
        each = (_shares(work.inside(domain), part, own) for domain in _domains(around, role.constraint.required))
        shares = next(filter(None, each), None)
        if shares is None:
            return None
        rules = [(its, _with(search.tree, rule, shares) if its.is_for(role.name) else rule) for its, rule in rules]
        places = tuple(gangs.Place(search.tree.names[vertex], pods) for vertex, pods in shares)
        bound[role.name] = replace(part, places=places)
        if role is not needed[-1] and not _take(work, gang, bound[role.name]):
            return None
    if narrowest_first and _has_grown_uneven(before, rules):
        return None
    return replace(gang, roles=tuple(bound[role.name] for role in gang.roles if role.name in bound), min_member=0)


def _has_grown_uneven(before: Counted, after: Counted) -> bool:
    """Return whether a domain that has got pods has more than the skew of a rule above the emptiest."""
    pairs = ((old, new) for (_, old), (_, new) in zip(before, after, strict=True) if new.skew)
    return any((new.pods[new.pods > old.pods] > new.pods.min() + new.skew).any() for old, new in pairs)


def _usable_domains(search: searches.Search, role: gangs.Role, level: int) -> int:
    """Return how many domains of a level have a node that the pods of a role may use."""
    usable = admissions.admitted(search.snapshot.topology, role.request.nodes).both
    return len(np.unique(search.tree.ancestor[level][usable]))


def _shared_domains(search: searches.Search, gang: gangs.Gang) -> Iterator[dict[str, int]]:
    """Yield the ways to give roles that share a domain one with enough room, by role; one way where there are none."""
    several, least = [], dict(zip(gang.roles, refusals.smallest(gang), strict=True))
    for group in gang.groups:
        wanted = [search.score.demand(role.request) for role in group]
        sums = list(refusals.sums(search.snapshot, wanted, [least[role] for role in group]))
        domains = _domains(search, domain_capacity.shared(search.tree, group).required)
        several.append([domain for domain in domains if all(free[domain] >= need for _, _, free, need in sums)])
    for way in itertools.islice(itertools.product(*several), engine.TRIES):
        yield {role.name: domain for group, domain in zip(gang.groups, way, strict=True) for role in group}


def _take(work: searches.Search, gang: gangs.Gang, role: gangs.Role) -> bool:
    """Take the devices of a role that is bound, so that the next one gets others; return whether there are any."""
    alone = replace(gang, roles=(role,), min_member=0, constraint=gangs.TopologyConstraint())
    answer = engine.place(work.snapshot, alone, work.score, work.tiers)
    if isinstance(answer, reasons.Rejection):
        return False
    bulk.take_all(work.snapshot, answer.grants)
    return True


def _shares(search: searches.Search, role: gangs.Role, rules: Sequence[even_shares.Rule]) -> list[tuple[int, int]]:
    """Return how many pods of a role each domain gets; [] if there is no way."""
    tree, finest = search.tree, max(rule.level for rule in rules)
    runs = [even_shares.Runs(tree.level_index(segment.level) or 0, segment.size) for segment in role.segments]
    finer = (segment for segment, run in zip(role.segments, runs, strict=True) if run.level > finest)
    inside = gangs.nested((segment.level, segment.size) for segment in finer)
    inner = replace(role, constraint=gangs.TopologyConstraint(), segment=inside)
    limit = domain_capacity.bounds(tree, gangs.TopologyConstraint(), inner)
    room = role_choice.capacity_within(search, search.score.demand(role.request), limit).whole
    return [] if room[search.within] < role.count else even_shares.share(tree, room, role.count, rules, runs)


def _with(tree: trees.CompiledTree, rule: even_shares.Rule, shares: Sequence[tuple[int, int]]) -> even_shares.Rule:
    """Return a rule that counts pods too which have got their domains."""
    pods = rule.pods.copy()
    for vertex, count in shares:
        above = int(tree.ancestor[rule.level][tree.first_node[vertex]])
        pods[np.searchsorted(rule.domains, above)] += count
    return replace(rule, pods=pods)


def _uncapped(role: gangs.Role, levels: Collection[str]) -> gangs.Role:
    """Return a role without the caps that stand for rules where nothing else is known."""
    caps = tuple(cap for cap in role.request.caps if cap[0] not in levels)
    return replace(role, request=replace(role.request, caps=caps))
