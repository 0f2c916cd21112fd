"""The engine's entry point: finds nodes and devices for every pod of a gang, or the constraint that blocks it."""

import itertools
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

import numpy as np

from scheduler.model import causes, gangs, reasons, requests
from scheduler.placement import alike_devices, alternatives, bandwidths, device_choice, placements, scorings, searches
from scheduler.placement.feasibility import domain_capacity, node_capacity, refusals
from scheduler.placement.packing import assigned_domains, bound_gangs, gang_prices, mixed_requests, role_choice
from scheduler.snapshot import bulk, demands, snapshots, topologies

TRIES = 32
"""The maximum number of domains to try for a multi-role gang. A single role always fits in the first candidate."""

NODE = "node"
"""The finest topology level. It is the only level at which a pod limit cannot constrain a single pod."""

ROOT = searches.ROOT


def prepare(score: scorings.Scoring) -> None:
    """Warm the per-topology caches, so that the first gang does not wait for them (20 ms for 500 nodes)."""
    gang_prices.worth(score.topology)
    bandwidths.rates(score.topology, score.policy.spec.gangs.devices)
    domain_capacity.family(score.topology.tree)


def place(
    snapshot: snapshots.Snapshot,
    gang: gangs.Gang,
    score: scorings.Scoring,
    tiers: bandwidths.Tiers = bandwidths.DEFAULT,
    within: int = ROOT,
) -> placements.Placement | reasons.Rejection:
    """Find nodes and devices for all pods of a gang, or return why it does not fit.

    Parameters
    ----------
    score : Scoring
        The policy, compiled for the topology of `snapshot`.
    tiers : Tiers
        The network's oversubscription, for predicting bandwidth.
    within : int
        The vertex of the domain to search. A rejection describes this domain.

    Returns
    -------
    Placement
        Its grants can be allocated in rank order. `snapshot` is not modified.
    Rejection
        For a single role it proves that no placement exists. For several roles the reason is `SEARCH_LIMIT`, unless
        capacity counts alone rule the gang out.

    Notes
    -----
    The policy's pod rule places a standalone pod without constraints. For a single role, the engine computes the
    capacity of every domain and applies the domain rule. For several roles, it tries the domains that fit each role and
    their total, tightest first, and places the roles one by one, hardest first, on a copy of the snapshot. A group of
    roles that must share a domain is placed in the same way inside the gang's domain.

    Alternative requests are tried in the order of `alternatives.ways`, then of `mixed_requests.ways`.

    An elastic gang that does not fit entirely gets as many pods as fit, without its highest ranks.
    """
    nameless = _no_such_level(snapshot.topology, gang)
    if nameless is not None:
        return nameless
    within = _confined(snapshot.topology, gang, within)
    if within < 0:
        return assigned_domains.not_there(gang, gang.within)
    if gang.alike:
        ways = alike_devices.ways(snapshot.topology, gang)
        return alike_devices.best(gang, ((words, place(snapshot, way, score, tiers, within)) for words, way in ways))
    search = searches.Search(snapshot, score.for_gang(gang), tiers, within)
    return _place_first(search, gang) if alternatives.exist(gang) else _place(search, gang)


def permanent_rejection(gang: gangs.Gang, score: scorings.Scoring) -> reasons.Rejection | None:
    """Return a permanent rejection if the gang provably does not fit even the empty cluster, otherwise None.

    `place` gives the same rejection on any snapshot. It is cached by gang and topology, so a repeated call takes
    microseconds.
    """
    unknown = _no_such_level(score.topology, gang)
    if unknown:
        return unknown
    if gang.alike:
        return _never_alike(gang, score)
    if not alternatives.exist(gang):
        return refusals.permanent_rejection(score.topology, gang)
    answers = [refusals.permanent_rejection(score.topology, way.gang) for way in alternatives.alike(gang)]
    return answers[0] if all(answers) and not _mixes_when_empty(gang, score) else None


def _never_alike(gang: gangs.Gang, score: scorings.Scoring) -> reasons.Rejection | None:
    """Return a permanent rejection if the gang fits with no value of the attributes that its devices must share, or None."""
    each = [(words, permanent_rejection(way, score)) for words, way in alike_devices.ways(score.topology, gang)]
    refused = [(words, answer) for words, answer in each if answer is not None]
    if len(refused) < len(each):
        return None
    nearest = alike_devices.best(gang, refused)
    return nearest if isinstance(nearest, reasons.Rejection) else None


def _mixes_when_empty(gang: gangs.Gang, score: scorings.Scoring) -> bool:
    """Return whether the gang fits the empty cluster if its pods may use different alternative requests."""
    search = searches.Search(node_capacity.empty_fleet(score.topology), score)
    return any(mixed_requests.ways(search, refusals.lasting(gang)))


def _ways(search: searches.Search, gang: gangs.Gang) -> Iterator[alternatives.Alternative]:
    return itertools.chain(alternatives.ways(gang), mixed_requests.ways(search, gang))


def _confined(fleet: topologies.Topology, gang: gangs.Gang, within: int) -> int:
    """Return the vertex of the smaller of the domains `within` and `gang.within`, or -1 if they are disjoint."""
    if not gang.within:
        return within
    return assigned_domains.inside(fleet.tree, assigned_domains.vertices(fleet.tree).get(gang.within, -1), within)


def _no_such_level(fleet: topologies.Topology, gang: gangs.Gang) -> reasons.Rejection | None:
    """Return a rejection if the gang refers to a topology level that the cluster lacks, otherwise None."""
    known = fleet.tree.levels
    unknown = next((name for name in levels(gang) if name not in known), None)
    return None if unknown is None else refusals.no_such_level(gang, unknown, _fields(gang, unknown), known)


def _fields(gang: gangs.Gang, level: str) -> list[str]:
    """Return readable names of the gang's constraints that refer to `level`, such as "required level"."""
    constraints = [gang.constraint, *(role.constraint for role in gang.roles)]
    named = {
        "required level": [constraint.required for constraint in constraints],
        "segment level": [segment.level for role in gang.roles for segment in role.segments],
        "spread level": [role.spread.level for role in gang.roles if role.spread],
        "level of a cap": [level for role in gang.roles for level in _capped(role)],
        "level that gangs do not share": [gang.apart.level] if gang.apart else [],
    }
    return [field for field, used in named.items() if level in used]


def lone(gang: gangs.Gang) -> bool:
    """Return whether the gang is a single pod without topology constraints, which the pod scoring rule places."""
    role = gang.roles[0]
    bound = gang.constraint.required or role.constraint.required or role.segment or role.spread or role.places
    return gang.size == 1 and not bound and all(level == NODE for level, _ in role.request.caps)


def levels(gang: gangs.Gang) -> list[str]:
    """Return the topology levels that the gang's hard constraints refer to."""
    constraints = [gang.constraint, *(role.constraint for role in gang.roles)]
    names = [constraint.required for constraint in constraints]
    names += [part.level for role in gang.roles for part in (*role.segments, role.spread) if part]
    names += [level for role in gang.roles for level in _capped(role)]
    names += [gang.apart.level] if gang.apart else []
    return [name for name in names if name]


def _capped(role: gangs.Role) -> list[str]:
    """Return the levels at which a role's request, or any alternative, limits the number of pods per domain."""
    return [level for pod in (role.request, *role.request.alternatives) for level, _ in pod.caps]


def _place_first(search: searches.Search, gang: gangs.Gang) -> placements.Placement | reasons.Rejection:
    """Place the first combination of alternative requests that fits.

    If none fits, return the first rejection that is not permanent, or else the first rejection.
    """
    refused: reasons.Rejection | None = None
    for way in _ways(search, gang):
        answer = _place(search, way.gang)
        if isinstance(answer, placements.Placement):
            choices = way.choices[: len(answer.grants)]
            return replace(answer, gang=gang, choices=choices if any(choices) else ())
        if refused is None or (refused.permanent and not answer.permanent):
            refused = answer
    assert refused is not None
    if refused.permanent and _mixes_when_empty(gang, search.score):
        return reasons.Rejection(gang.name, reasons.Reason.SEARCH_LIMIT, refused.level, causes=(causes.UNPROVEN,))
    return refused


def _place(search: searches.Search, gang: gangs.Gang) -> placements.Placement | reasons.Rejection:
    """Dispatch to the algorithm for preassigned domains, for a standalone pod, or for a general gang."""
    if any(role.places for role in gang.roles):
        return bound_gangs.place_beside(search, gang, _place_gang)
    return _place_pod(search, gang) if lone(gang) else _place_gang(search, gang)


def _place_pod(search: searches.Search, gang: gangs.Gang) -> placements.Placement | reasons.Rejection:
    """Place a single-pod gang on the best-scoring node and choose its devices, or return why it fits nowhere."""
    snapshot, score = search.snapshot, search.score
    wanted = score.demand(gang.roles[0].request)
    choice = score.choose(snapshot, wanted, *search.interval)
    if choice is None:
        return refusals.refuse(snapshot, gang, [wanted], search.within)
    rule = score.policy.spec.gangs.devices
    grants = tuple(device_choice.grants(snapshot, wanted, choice.node, 1, rule, choice.gpu))
    fleet = snapshot.topology
    mb_s = 0
    if (
        wanted.kind is requests.RequestKind.WHOLE
        and wanted.gpus > 1
        and not bandwidths.unknown_links(fleet)[choice.node]
    ):
        mb_s = fleet.shapes[int(fleet.shape[choice.node])].bandwidth(grants[0].mask)
    cost = (("cost", choice.cost),)  # `explanations.explain` breaks the cost down into terms.
    node, assumed = fleet.nodes[choice.node].name, bandwidths.are_assumed(fleet, grants)
    return placements.Placement(gang, grants, node, fleet.tree.levels[-1], mb_s, cost, links_assumed=assumed)


def _place_gang(search: searches.Search, gang: gangs.Gang) -> placements.Placement | reasons.Rejection:
    """Place all pods of a gang or, failing that, as many as fit but at least its minimum."""
    chosen = _choose(search, gang, [role.count for role in gang.roles])
    if chosen is None and gang.minimum < gang.size:
        chosen = _most(search, gang)
    if chosen is None:
        wanted = [search.score.demand(role.request) for role in gang.roles]
        return refusals.refuse(search.snapshot, gang, wanted, search.within)
    return role_choice.answer(search.snapshot, gang, chosen, search.score, search.tiers)


def fits(
    snapshot: snapshots.Snapshot,
    gang: gangs.Gang,
    score: scorings.Scoring,
    tiers: bandwidths.Tiers = bandwidths.DEFAULT,
    within: int = ROOT,
) -> bool:
    """Return whether at least the gang's minimum number of pods fits in the domain `within`.

    For a single role this only compares counts and chooses no devices, and the gang also fits any snapshot with more
    free capacity.
    """
    within = _confined(snapshot.topology, gang, within)
    if within < 0:
        return False
    if gang.alike:
        return any(fits(snapshot, way, score, tiers, within) for _, way in alike_devices.ways(snapshot.topology, gang))
    search = searches.Search(snapshot, score.for_gang(gang), tiers, within)
    if alternatives.exist(gang):
        return any(_fits(search, way.gang) for way in _ways(search, gang))
    return _fits(search, gang)


def _fits(search: searches.Search, gang: gangs.Gang) -> bool:
    if any(role.places for role in gang.roles):
        return isinstance(_place(search, gang), placements.Placement)
    counts = refusals.smallest(gang)
    if sum(count > 0 for count in counts) > 1:
        return _choose_roles(search, gang, counts) is not None
    row = next(row for row, count in enumerate(counts) if count)
    limit = domain_capacity.bounds(search.tree, gang.constraint, gang.roles[row])
    held = role_choice.capacity_within(search, search.score.demand(gang.roles[row].request), limit)
    return bool(len(domain_capacity.tightest(search.tree, held, counts[row], search.within)))


def _most(search: searches.Search, gang: gangs.Gang) -> list[role_choice.Chosen] | None:
    """Choose nodes for the largest reduced size of an elastic gang that fits, or return None if none does.

    Bisection works because every size below one that fits also fits.
    """
    trials = [counts for counts in refusals.parts(gang) if gang.minimum <= sum(counts) < gang.size]
    best = None
    while trials:
        middle = len(trials) // 2
        chosen = _choose(search, gang, trials[middle])
        if chosen is None:
            trials = trials[:middle]
        else:
            best, trials = chosen, trials[middle + 1 :]
    return best


def _choose(search: searches.Search, gang: gangs.Gang, counts: Sequence[int]) -> list[role_choice.Chosen] | None:
    """Choose nodes for `counts` pods of each role; roles without pods are left out."""
    filled = [row for row, count in enumerate(counts) if count]
    if len(filled) > 1:
        return _choose_roles(search, gang, counts)
    [row] = filled
    pod = search.score.demand(gang.roles[row].request)
    limit = domain_capacity.bounds(search.tree, gang.constraint, gang.roles[row])
    held = role_choice.capacity(search.snapshot, pod, limit)
    only = role_choice.choose(search, pod, held, counts[row])
    return None if only is None else [role_choice.with_grants(search, pod, only)]


def _choose_roles(search: searches.Search, gang: gangs.Gang, counts: Sequence[int]) -> list[role_choice.Chosen] | None:
    """Choose nodes and devices for `counts` pods of each role of a multi-role gang, or return None."""
    limits = [domain_capacity.bounds(search.tree, gangs.TopologyConstraint(), role) for role in gang.roles]
    wanted = [search.score.demand(role.request) for role in gang.roles]
    shared = {role.name: domain_capacity.shared(search.tree, group) for group in gang.groups for role in group}
    filled = [
        _Part(row, wanted[row], limits[row], count, shared.get(gang.roles[row].name))
        for row, count in enumerate(counts)
        if count
    ]
    for _, parts in itertools.groupby(_joined(filled), lambda part: part.unit):
        group = list(parts)
        if len(group) > 1 and not _common_domains(search, _shared_limit(search, group), group):
            return None
    limit = domain_capacity.bounds(search.tree, gang.constraint, gangs.Role("", 1, requests.PodRequest()))
    chosen = _choose_parts(search, limit, filled)
    return None if chosen is None else [chosen[part.row] for part in filled]


@dataclass(frozen=True, slots=True, eq=False)
class _Part:
    """The pods of one role of a multi-role gang.

    Attributes
    ----------
    shared : TopologyConstraint or None
        The constraint of the role's group, if the role must share a domain with other roles.
    """

    row: int
    pod: demands.Demand
    limit: domain_capacity.Bounds
    count: int
    shared: gangs.TopologyConstraint | None = None

    @property
    def unit(self) -> gangs.TopologyConstraint | int:
        """Return a grouping key that is equal exactly for the roles that must share a domain."""
        return self.shared or self.row


def _choose_parts(
    search: searches.Search, limit: domain_capacity.Bounds, parts: Sequence[_Part]
) -> dict[int, role_choice.Chosen] | None:
    """Place the roles in `parts` in one domain, trying each candidate domain with each role order; None on failure."""
    for domain in _common_domains(search, limit, parts)[:TRIES]:
        for order in _orders(search.inside(domain), parts):
            chosen = _fill_roles(search.on(search.snapshot.copy()).inside(domain), order)
            if chosen is not None:
                return chosen
    return None


def _orders(search: searches.Search, parts: Sequence[_Part]) -> Iterator[Sequence[_Part]]:
    """Yield the role orders to try: largest request first, the reverse, then fewest feasible nodes first.

    The last order matters if some roles are limited to a few nodes, which the others would otherwise take. The roles of
    a group stay adjacent.
    """
    hardest = _joined(sorted(parts, key=lambda part: (-part.pod.gpus, -part.pod.cpu_milli, part.row)))
    yield hardest
    yield hardest[::-1]
    capacity = {part.row: role_choice.capacity_within(search, part.pod, part.limit).per_domain for part in parts}
    scarcest = _joined(sorted(hardest, key=lambda part: int(np.count_nonzero(capacity[part.row]))))
    if scarcest not in (hardest, hardest[::-1]):
        yield scarcest


def _joined(parts: Sequence[_Part]) -> list[_Part]:
    """Reorder the roles so that roles which must share a domain directly follow the first of them."""
    turns = {unit: turn for turn, unit in enumerate(dict.fromkeys(part.unit for part in parts))}
    return sorted(parts, key=lambda part: turns[part.unit])


def _fill_roles(search: searches.Search, order: Sequence[_Part]) -> dict[int, role_choice.Chosen] | None:
    """Place the roles in the given order, allocating in `search.snapshot` along the way. Return None if one fails."""
    chosen: dict[int, role_choice.Chosen] = {}
    for _, parts in itertools.groupby(order, lambda part: part.unit):
        new = _fill_unit(search, list(parts))
        if new is None:
            return None
        chosen |= new
        if len(chosen) < len(order):
            for role in new.values():
                bulk.take_all(search.snapshot, role.grants)
    return chosen


def _fill_unit(search: searches.Search, parts: Sequence[_Part]) -> dict[int, role_choice.Chosen] | None:
    """Place one role in the searched domain, or several roles that must stay together in one domain inside it."""
    if len(parts) > 1:
        return _choose_parts(search, _shared_limit(search, parts), [replace(part, shared=None) for part in parts])
    [part] = parts
    held = role_choice.capacity_within(search, part.pod, part.limit)
    nodes = role_choice.choose(search, part.pod, held, part.count)
    return None if nodes is None else {part.row: role_choice.with_grants(search, part.pod, nodes)}


def _shared_limit(search: searches.Search, group: Sequence[_Part]) -> domain_capacity.Bounds:
    """Return the topology bounds of a group of roles that must share a domain inside the searched domain."""
    here = gangs.TopologyConstraint(search.tree.levels[search.tree.level[search.within]])
    role = gangs.Role("", 1, requests.PodRequest(), here)
    return domain_capacity.bounds(search.tree, group[0].shared or here, role)


def _need_own_nodes(fleet: topologies.Topology, parts: Sequence[_Part]) -> bool:
    """Return whether every pod needs its own node, because no node has enough GPUs for any two of them."""
    whole = (
        part.pod.gpus * (part.pod.kind is requests.RequestKind.WHOLE)
        for part in parts
        for _ in range(min(part.count, 2))
    )
    return sum(sorted(whole)[:2]) > int(fleet.gpus.max(initial=0))


def _common_domains(search: searches.Search, limit: domain_capacity.Bounds, parts: Sequence[_Part]) -> list[int]:
    """Return the domains that fit each role separately and the roles' total resources, in the order to try them."""
    snapshot, fabric_tree, rule = search.snapshot, search.tree, search.score.policy.spec.gangs.domains
    nodes = np.minimum(fabric_tree.first_node, len(snapshot.up) - 1)
    able = (fabric_tree.level >= limit.required) & (fabric_tree.ancestor[limit.required][nodes] >= 0)
    able[: search.within] = able[fabric_tree.end[search.within] :] = False
    held = [role_choice.capacity(snapshot, part.pod, part.limit) for part in parts]
    for part, capacity in zip(parts, held, strict=True):
        able &= capacity.whole >= part.count
    if _need_own_nodes(snapshot.topology, parts):  # Otherwise domains with scattered GPUs would exhaust `TRIES`.
        usable = np.any([capacity.pods for capacity in held], axis=0).astype(np.int64)
        able &= fabric_tree.sums(usable) >= sum(part.count for part in parts)
    for _, _, free, need in refusals.sums(snapshot, [part.pod for part in parts], [part.count for part in parts]):
        able &= free >= need
    vertices = np.flatnonzero(able)
    if rule == "first-fit":
        return [int(vertex) for vertex in vertices[fabric_tree.level[vertices] == limit.required]]
    if rule != "opportunity-cost":
        level = max(limit.required, limit.preferred, 0)
        vertices = vertices[fabric_tree.level[vertices] <= level]
    keys = (vertices, held[0].whole[vertices], snapshot.free_in[vertices], -fabric_tree.level[vertices])
    return [int(vertex) for vertex in vertices[np.lexsort(keys)]]
