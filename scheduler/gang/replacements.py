"""Devices for some pods of a gang, beside those that run: replacements, and pods that were added.

The pods that run do not move, so a replacement is looked for from the tightest domain that holds them upwards, never
above what the gang, its role and its segment require.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from types import MappingProxyType

from scheduler.gang.constraints import label_values
from scheduler.model import gangs, reasons
from scheduler.placement import alike_devices, bandwidths, placements, scorings, searches, transactions
from scheduler.placement.feasibility import domain_capacity
from scheduler.placement.packing import assigned_domains, role_choice
from scheduler.snapshot import snapshots, topologies, trees

Kept = Mapping[int, snapshots.Grant]
"""Grants of the pods that stay, by rank."""

NO_CHOICES: Mapping[int, int] = MappingProxyType({})


@dataclass(frozen=True, slots=True)
class _Group:
    """Missing pods of one role (and segment, where it has segments) that go into one search.

    Attributes
    ----------
    mates : tuple of int
        Ranks that run of the smallest segment around the pods of which any runs; of the role, where it has no segments.
    beside : tuple of str
        Levels at which they share a domain with their mates.
    together : str
        Level at which they share one among themselves: that of a segment that is missing whole; "" for none.
    segment : Segment or None
        The segments in that one.
    whole : tuple of Role
        Roles that share a domain, where they are missing whole: `ranks` are those of all their pods.
    """

    role: gangs.Role
    ranks: tuple[int, ...]
    mates: tuple[int, ...] = ()
    beside: tuple[str, ...] = ()
    together: str = ""
    segment: gangs.Segment | None = None
    places: tuple[gangs.Place, ...] = ()
    whole: tuple[gangs.Role, ...] = ()


def fill(
    snapshot: snapshots.Snapshot,
    gang: gangs.Gang,
    kept: Kept,
    score: scorings.Scoring,
    tiers: bandwidths.Tiers = bandwidths.DEFAULT,
    chosen: Mapping[int, int] = NO_CHOICES,
) -> placements.Placement | reasons.Rejection:
    """Find devices for the pods of a gang that have none.

    Parameters
    ----------
    snapshot : Snapshot
        What `kept` holds is taken in it. Unchanged in the end.
    kept : Mapping
        Empty for a gang that is placed anew.
    chosen : Mapping
        Which of its requests each pod that stays has, as `choices` returns it.

    Returns
    -------
    Placement
        Of the whole gang, with the kept grants as they are.
    """
    score = score.for_gang(gang)  # the parts that are placed below name no policy
    search, policy = searches.Search(snapshot, score, tiers), score.policy.metadata.name
    if not kept:
        anew = label_values.place(search, gang)
        return replace(anew, policy=policy) if isinstance(anew, placements.Placement) else anew
    trial, grants, picks = transactions.Plan(snapshot), dict(kept), dict(chosen)
    try:
        for group in _groups(alike_devices.bound(snapshot.topology, gang, kept.values()), kept):
            answer = _place(search, gang, group, grants)
            if isinstance(answer, reasons.Rejection):
                return replace(answer, gang=gang.name)
            for turn, (rank, grant) in enumerate(zip(group.ranks, answer.grants, strict=True)):
                trial.take(grant)
                grants[rank] = grant
                picks[rank] = answer.choices[turn] if answer.choices else 0
    finally:
        trial.rollback()
    crowded = _crowded(snapshot.topology, gang, grants)
    if crowded:
        return crowded
    placement = located(snapshot.topology, gang, tuple(grants[rank] for rank in sorted(grants)), score, tiers)
    picked = tuple(picks.get(rank, 0) for rank in sorted(grants)) if any(picks.values()) else ()
    return replace(placement, choices=picked, policy=policy)


def choices(before: placements.Placement, kept: Kept) -> dict[int, int]:
    """Return which of its requests each pod that stays has, by its rank now."""
    if not before.choices:
        return {}
    picks = {id(grant): pick for grant, pick in zip(before.grants, before.choices, strict=True)}
    return {rank: picks[id(grant)] for rank, grant in kept.items() if id(grant) in picks}


def located(
    fleet: topologies.Topology,
    gang: gangs.Gang,
    grants: tuple[snapshots.Grant, ...],
    score: scorings.Scoring,
    tiers: bandwidths.Tiers,
) -> placements.Placement:
    """Describe grants that were not chosen just now: their tightest domain and predicted bandwidth; no score terms."""
    nodes = [grant.node for grant in grants]
    domain = domain_capacity.common(fleet.tree, min(nodes), max(nodes))
    level = fleet.tree.levels[int(fleet.tree.level[domain])]
    mb_s = role_choice.predict(fleet, grants, score.for_gang(gang), tiers)
    assumed = bandwidths.are_assumed(fleet, grants)
    return placements.Placement(gang, grants, fleet.tree.names[domain], level, mb_s, links_assumed=assumed)


def hold_all(snapshot: snapshots.Snapshot, grants: Sequence[snapshots.Grant]) -> str:
    """Take all grants, also on nodes that are down, or none; say what is not free, "" when all were taken."""
    taken: list[snapshots.Grant] = []
    for grant in grants:
        try:
            snapshot.hold(grant)
        except snapshots.InvariantError as error:
            for held in reversed(taken):
                snapshot.release(held)
            return str(error)
        taken.append(grant)
    return ""


def _groups(gang: gangs.Gang, kept: Kept) -> Iterator[_Group]:
    """Yield what is missing: groups of roles that are missing whole, and then the others in rank order."""
    first, lost = 0, set[str]()
    for roles in gang.groups:
        own = {role.name for role in roles}
        missing, mates = _parted([rank for rank, role, _ in gang.ranks() if role.name in own], kept)
        if not mates and not any(role.places for role in roles):
            lost |= own
            yield _Group(roles[0], missing, whole=roles)
    for role in gang.roles:
        ranks = range(first, first + (0 if role.name in lost else role.count))
        for group in _of_role(role, ranks, kept):
            yield replace(group, places=role.places_of(rank - first for rank in group.ranks))
        first += role.count


def _of_role(role: gangs.Role, ranks: Sequence[int], kept: Kept) -> Iterator[_Group]:
    """Yield what is missing of a role."""
    if role.segment:
        yield from _of_segments(_Group(role, tuple(ranks)), role.segment, kept)
        return
    missing, mates = _parted(ranks, kept)
    # Caps count the pods that run too, so that each pod is placed beside all the others.
    for part in ((rank,) for rank in missing) if role.request.caps else [missing] if missing else []:
        yield _Group(role, part, mates)


def _of_segments(around: _Group, segment: gangs.Segment, kept: Kept) -> Iterator[_Group]:
    """Yield what is missing of the segments in a larger one, or in a role."""
    for start in range(0, len(around.ranks), segment.size):
        ranks = around.ranks[start : start + segment.size]
        missing, mates = _parted(ranks, kept)
        beside = replace(around, ranks=ranks, mates=mates, beside=(*around.beside, segment.level))
        if missing and not mates:
            yield replace(around, ranks=ranks, together=segment.level, segment=segment.inner)
        elif missing and segment.inner:
            yield from _of_segments(beside, segment.inner, kept)
        elif missing:
            yield replace(beside, ranks=missing)


def _parted(ranks: Sequence[int], kept: Kept) -> tuple[tuple[int, ...], tuple[int, ...]]:
    """Return the ranks that are missing and those that run."""
    return tuple(rank for rank in ranks if rank not in kept), tuple(rank for rank in ranks if rank in kept)


def _place(
    search: searches.Search, gang: gangs.Gang, group: _Group, grants: Kept
) -> placements.Placement | reasons.Rejection:
    """Search from the tightest domain of those that run upwards; the refusal is that of the largest domain allowed.

    What role and segment require binds new pods to those of the same role or segment that run. Where none runs, they may go
    to another domain, all of them.
    """
    alone = gangs.TopologyConstraint(_finest(search.tree, _unbound(gang, group, grants)))
    role = gangs.Role(group.role.name, len(group.ranks), group.role.request, alone, group.segment, places=group.places)
    part = gangs.Gang(gang.name, (role,), gang.tenant, within=gang.within, label_rules=gang.label_rules)
    if group.whole:
        part = replace(part, roles=group.whole, constraint=gang.constraint)
    for each in group.whole or (group.role,):
        part = gangs.closed_to(part, _full(search.tree, gang, each, grants), each.name)
    running = (
        [(each.name, grants[rank].node) for rank, each, _ in gang.ranks() if rank in grants] if gang.label_rules else []
    )
    answer: placements.Placement | reasons.Rejection | None = None
    for within in _climb(search.snapshot.topology, gang, group, grants):
        answer = label_values.place(search.inside(within), part, running=running)
        if isinstance(answer, placements.Placement):
            return answer
    return answer or label_values.place(search, part, running=running)


def _full(tree: trees.CompiledTree, gang: gangs.Gang, role: gangs.Role, grants: Kept) -> Iterator[str]:
    """Yield the domains that have as many pods of a role as its request allows there, or pods that it keeps off."""
    own = _nodes(gang, role, grants)
    for name, most in role.request.caps:
        level = tree.level_index(name)
        above = Counter(int(tree.ancestor[level][node]) for node in own) if level is not None else {}
        yield from (tree.names[vertex] for vertex, pods in above.items() if vertex >= 0 and pods >= most)
    for rule in gang.roles_apart:
        level = tree.level_index(rule.level)
        for other in gang.roles if role.name in rule.roles and level is not None else ():
            if other is not role and other.name in rule.roles:
                vertices = {int(tree.ancestor[level][node]) for node in _nodes(gang, other, grants)}
                yield from (tree.names[vertex] for vertex in vertices if vertex >= 0)


def _climb(fleet: topologies.Topology, gang: gangs.Gang, group: _Group, grants: Kept) -> Iterator[int]:
    """Yield domains around the pods that run, tightest first, up to the largest that every requirement allows."""
    tree = fleet.tree
    mates = [grants[rank].node for rank in group.mates]
    beside, shared = _beside(tree, gang, group.role, grants)
    near = mates or _nodes(gang, group.role, grants) or beside or [grant.node for grant in grants.values()]
    free = _unbound(gang, group, grants)
    bound = group.role.constraint.required, *group.beside
    required = {gang.constraint.required, shared, *(level for level in bound if level not in free)}
    top = tree.level_index(_finest(tree, required)) or 0
    vertex = domain_capacity.common(tree, min(near), max(near))
    while vertex >= 0 and int(tree.level[vertex]) >= top:
        yield vertex
        vertex = int(tree.parent[vertex])


def _unbound(gang: gangs.Gang, group: _Group, grants: Kept) -> tuple[str, ...]:
    """Return the levels at which a group shares a domain that need not be one of running pods."""
    return group.together, *(() if _nodes(gang, group.role, grants) else (group.role.constraint.required,))


def _nodes(gang: gangs.Gang, role: gangs.Role, grants: Kept) -> list[int]:
    """Return the nodes of the pods of a role that run."""
    return [grants[rank].node for rank, other, _ in gang.ranks() if other is role and rank in grants]


def _beside(tree: trees.CompiledTree, gang: gangs.Gang, role: gangs.Role, grants: Kept) -> tuple[list[int], str]:
    """Return the nodes of the pods that run of a role's group, and the level at which it shares their domain; "" for none."""
    group = next((roles for roles in gang.groups if role.name in [other.name for other in roles]), ())
    own = {other.name for other in group}
    nodes = [grants[rank].node for rank, other, _ in gang.ranks() if other.name in own and rank in grants]
    return nodes, domain_capacity.shared(tree, group).required if nodes else ""


def _finest(tree: trees.CompiledTree, levels: Iterable[str]) -> str:
    """Return the finest of some levels, "" for none."""
    return max((level for level in levels if level), key=lambda level: tree.level_index(level) or 0, default="")


def _crowded(fleet: topologies.Topology, gang: gangs.Gang, grants: Kept) -> reasons.Rejection | None:
    """Return the refusal when the pods together break a role's spread."""
    rank = 0
    for role in gang.roles:
        nodes = [grants[r].node for r in range(rank, rank + role.count) if r in grants]
        rank += role.count
        for spread in assigned_domains.spreads(role) if nodes else ():
            level = fleet.tree.level_index(spread.level)
            if level is None:
                continue
            domain = [int(fleet.tree.ancestor[level][node]) for node in nodes]
            worst = max(domain, key=domain.count)
            over = domain.count(worst) - spread.max_pods
            if over > 0:
                name = fleet.tree.names[worst] if worst >= 0 else ""
                return reasons.Rejection(gang.name, reasons.Reason.SPREAD, spread.level, name, over)
    return None
