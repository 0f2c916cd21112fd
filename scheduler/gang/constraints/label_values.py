"""Gangs whose pods have anti-affinity, affinity or topology spread over a node label that is no level.

The engine knows only the tree of domains. Where its answer breaks such a rule, it is asked again with fewer nodes, or with
capacity for fewer pods on them. Every placement that is returned keeps the rules; a refusal is no proof that none exists.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

import numpy as np

from scheduler.model import gangs, reasons, requests, topology_spread
from scheduler.model.causes import Cause
from scheduler.placement import engine, placements, searches
from scheduler.snapshot import admissions, snapshots, topologies

TRIES = 64
"""Questions to the engine for one gang, and one more for each of its pods."""

Answer = placements.Placement | reasons.Rejection
Ask = Callable[[searches.Search, gangs.Gang], Answer]

Pods = Sequence[tuple[str, int]]
"""Role and node of each pod."""


def _ask_engine(search: searches.Search, gang: gangs.Gang) -> Answer:
    return engine.place(search.snapshot, gang, search.score, search.tiers, search.within)


def place(search: searches.Search, gang: gangs.Gang, ask: Ask = _ask_engine, running: Pods = ()) -> Answer:
    """Place as many pods of a gang as can keep its rules over labels.

    Parameters
    ----------
    ask : callable
        Places a gang by all its other rules.
    running : sequence of (str, int)
        Pods that the rules count too, and that have their nodes.
    """
    first = ask(search, gang)
    if not gang.label_rules or isinstance(first, reasons.Rejection):
        return first
    rules = _Rules(search.snapshot.topology, gang, running)
    broken = rules.broken(first)
    if broken is None:
        return first
    best = _search(search, rules, ask, first, broken)
    if (
        best is None
        and search.thorough
        and any(rule.kind == "even" and len(rule.roles) > 1 for rule in gang.label_rules)
    ):
        best = _search(search, replace(rules, by_role=True), ask, first, broken)
    cause = Cause.of("LabelRule", label=broken.label, rule=broken)
    return best or reasons.Rejection(
        gang.name, reasons.Reason.SPREAD, gang.constraint.required, missing=gang.minimum, causes=(cause,)
    )


def _search(
    search: searches.Search, rules: "_Rules", ask: Ask, first: placements.Placement, broken: gangs.LabelRule
) -> placements.Placement | None:
    """Return the placement with the most pods that keeps the rules, after a first one that has broken one."""
    gang = rules.gang
    best, open_ways = None, [rules.narrower(_Way(gang), first, broken, search.snapshot)]
    for _ in range(TRIES + gang.size):
        way = _next(open_ways)
        if way is None:
            break
        answer = way.place(search, ask)
        if isinstance(answer, reasons.Rejection) or (best is not None and len(answer.grants) <= len(best.grants)):
            continue
        if (rule := rules.broken(answer)) is not None:
            open_ways.append(rules.narrower(way, answer, rule, search.snapshot))
            continue
        best = replace(answer, gang=gang)
        if len(best.grants) == len(first.grants):
            break
    return best


def is_broken(fleet: topologies.Topology, gang: gangs.Gang, answer: placements.Placement) -> bool:
    """Return whether a placement breaks a rule over a label."""
    return _Rules(fleet, gang).broken(answer) is not None


def _next(open_ways: list[Iterator["_Way"]]) -> "_Way | None":
    """Take the next way, the narrowest first."""
    while open_ways:
        if (way := next(open_ways[-1], None)) is not None:
            return way
        open_ways.pop()
    return None


@dataclass(frozen=True, slots=True)
class _Way:
    """A gang with fewer places than it asked for.

    Attributes
    ----------
    capacity : mapping of roles to mapping of node to int
        How many pods some roles may have together on some nodes.
    settled : frozenset of str
        Roles that keep to one domain of the level that they require.
    """

    gang: gangs.Gang
    capacity: Mapping[tuple[str, ...], Mapping[int, int]] = field(default_factory=dict)
    settled: frozenset[str] = frozenset()

    def place(self, search: searches.Search, ask: Ask) -> Answer:
        """Ask for places; the capacity on the nodes is a resource that exists only during the question."""
        if not self.capacity:
            return ask(search, self.gang)
        gang, free, size = self.gang, search.snapshot.copy(), self.gang.size
        names = {roles: f"places for {' and '.join(roles)}{requests.ALIKE}{size}" for roles in self.capacity}
        for roles, name in names.items():
            for node, pods in self.capacity[roles].items():
                free.hold(snapshots.Grant(node, pods=0, resources=((name, size - pods),)))
            parts = (replace(r, request=_needing(r.request, name)) if r.name in roles else r for r in gang.roles)
            gang = replace(gang, roles=tuple(parts))
        answer = ask(search.on(free), gang)
        if isinstance(answer, reasons.Rejection):
            return answer
        grants = (
            replace(grant, resources=tuple(each for each in grant.resources if each[0] not in names.values()))
            for grant in answer.grants
        )
        return replace(answer, grants=tuple(grants))


def _needing(request: requests.PodRequest, resource: str) -> requests.PodRequest:
    others = tuple(_needing(other, resource) for other in request.alternatives)
    return replace(request, resources=tuple(sorted((*request.resources, (resource, 1)))), alternatives=others)


@dataclass(frozen=True, slots=True, eq=False)
class _Rules:
    """Evaluates placements of a gang, and says what to ask for instead.

    With `by_role`, each role in turn gives way on a value that has too many pods; else the last pods do.
    """

    fleet: topologies.Topology
    gang: gangs.Gang
    running: Pods = ()
    by_role: bool = False

    def broken(self, answer: placements.Placement) -> gangs.LabelRule | None:
        """Return the first rule by which kube-scheduler could not bind all pods; None for none."""
        new = self._pods(answer)
        return next((rule for rule in self.gang.label_rules if self._wrong(rule, new)), None)

    def narrower(
        self, way: _Way, answer: placements.Placement, rule: gangs.LabelRule, free: snapshots.Snapshot
    ) -> Iterator[_Way]:
        """Yield the ways to try after a placement has broken a rule, the most promising first."""
        new = self._pods(answer)
        if domains := self._in_or_out(way, new, rule):
            yield from domains
        elif rule.kind == "together":
            for value in self._shared_values(rule, new, free):
                yield self._excluding(way, ~self._having(rule, {value}), rule.roles)
        elif rule.kind == "apart" and len(rule.roles) > 1:
            yield from self._parted(way, new, rule)
        elif self.by_role:
            yield from self._limited_by_role(way, new, rule)
        else:
            yield self._limited(way, new, rule)

    def _pods(self, answer: placements.Placement) -> Pods:
        ranks = zip(self.gang.ranks(), answer.grants, strict=False)
        return [(role.name, grant.node) for (_, role, _), grant in ranks]

    def _counts(self, rule: gangs.LabelRule, pods: Pods, roles: Collection[str] = ()) -> Counter[str]:
        """Count the pods of a rule, or of some of its roles, by value; nodes without the label are in nobody's way."""
        column = admissions.compared(self.fleet, rule.label)
        values = (column.values[column.code[node]] for role, node in pods if role in (roles or rule.roles))
        return Counter(value for value in values if value is not None)

    def _counter(self, rule: gangs.LabelRule, used: Collection[str]) -> topology_spread.SpreadCounter[str]:
        """Return the counter of a spread, or of an anti-affinity over the values that new pods use, without the new pods."""
        before = self._counts(rule, self.running)
        if rule.kind == "apart":
            return topology_spread.SpreadCounter({value: before[value] for value in used}, max_pods=1)
        return topology_spread.SpreadCounter(dict(rule.there), rule.skew, rule.wanted).plus(before)

    def _wrong(self, rule: gangs.LabelRule, new: Pods) -> list[str]:
        """Return the values on which new pods break a rule."""
        added, before = self._counts(rule, new), self._counts(rule, self.running)
        if rule.kind == "together":
            return [value for value in added if value not in (before or list(added)[:1])]
        if rule.kind == "even" or len(rule.roles) == 1:
            return self._counter(rule, added).plus(added).over_limit(added)
        first, second = (self._counts(rule, (*self.running, *new), (role,)) for role in rule.roles)
        return [value for value in added if first[value] and second[value]]

    def _in_or_out(self, way: _Way, new: Pods, rule: gangs.LabelRule) -> list[_Way]:
        """Return the gang inside a required domain that it has got, and outside: capacity in one is of no use in another."""
        tree, nodes = self.fleet.tree, dict(new)
        parts = [(self.gang.constraint.required, [role.name for role in self.gang.roles], "")]
        parts += [(role.constraint.required, [role.name], role.name) for role in self.gang.roles]
        for required, roles, name in parts:
            level = tree.level_index(required) if required else None
            if level and name not in way.settled and roles[0] in nodes and not set(roles).isdisjoint(rule.roles):
                inside = tree.ancestor[level] == tree.ancestor[level][nodes[roles[0]]]
                settled = replace(way, settled=way.settled | {name})
                return [self._excluding(settled, ~inside, roles), self._excluding(way, inside, roles)]
        return []

    def _shared_values(self, rule: gangs.LabelRule, new: Pods, free: snapshots.Snapshot) -> list[str]:
        """Return the values that all pods may share: those that the engine liked, then those with the most free GPUs."""
        if before := self._counts(rule, self.running):
            return list(before)
        column, liked = admissions.compared(self.fleet, rule.label), self._counts(rule, new)
        milli = np.bincount(column.code, free.gpu_free.sum(axis=1))
        least = gangs.first(self.gang, self.gang.minimum).roles
        fixed = (role for role in least if role.name in rule.roles and not role.request.alternatives)
        need = sum(role.count * role.request.total_gpu_milli for role in fixed)
        enough = (
            (code, value) for code, value in enumerate(column.values) if value is not None and milli[code] >= need
        )
        return [value for *_, value in sorted((-liked[value], -milli[code], value) for code, value in enough)]

    def _parted(self, way: _Way, new: Pods, rule: gangs.LabelRule) -> Iterator[_Way]:
        """Yield ways to part two roles: one stays where it is, or one leaves a value that they share."""
        for stays, leaves in (rule.roles, rule.roles[::-1]):
            its = self._having(rule, self._counts(rule, (*self.running, *new), (stays,)))
            labelled = ~self._having(rule, {None})
            yield self._excluding(self._excluding(way, its, (leaves,)), labelled & ~its, (stays,))
        shared = self._having(rule, self._wrong(rule, new)[:1])
        placed = {role for role, node in new if shared[node]}
        yield from (self._excluding(way, shared, (role,)) for role in rule.roles if role in placed)

    def _limited(self, way: _Way, new: Pods, rule: gangs.LabelRule) -> _Way:
        """Return a way in which values with too many pods have capacity only for the first of these, where they are."""
        capacity = dict(way.capacity.get(rule.roles, {}))
        for value, most in self._most(rule, new).items():
            having = self._having(rule, {value})
            staying = Counter([node for role, node in new if role in rule.roles and having[node]][: max(0, most)])
            having[list(staying)] = False
            capacity |= staying
            way = self._excluding(way, having, rule.roles)
        return replace(way, capacity={**way.capacity, rule.roles: capacity})

    def _limited_by_role(self, way: _Way, new: Pods, rule: gangs.LabelRule) -> Iterator[_Way]:
        """Yield ways in which one role has fewer pods on a value that has too many; the others may move within it."""
        value, most = next(iter(self._most(rule, new).items()))
        having, above = self._having(rule, {value}), self._counts(rule, new)[value] - most
        for role in rule.roles:
            own = [node for name, node in new if name == role and having[node]]
            for fewer in dict.fromkeys((min(above, len(own)), 1)) if own else ():
                staying, others = Counter(own[: len(own) - fewer]), having.copy()
                others[list(staying)] = False
                capacity = {**way.capacity, (role,): {**way.capacity.get((role,), {}), **staying}}
                yield replace(self._excluding(way, others, (role,)), capacity=capacity)

    def _most(self, rule: gangs.LabelRule, new: Pods) -> dict[str, int]:
        """Return how many new pods to try next on values that have too many."""
        added = self._counts(rule, new)
        before = self._counter(rule, added)
        after, limit = before.plus(added), before.filled(added.total()).limit
        if len(new) < self.gang.size:  # the emptiest value has no more capacity
            limit = min(limit, after.limit)
        wrong = after.over_limit(added)
        above = {value: limit - before.pods[value] for value in wrong if after.pods[value] > limit}
        fullest = max(wrong, key=after.pods.__getitem__)
        return above or {fullest: added[fullest] - 1}

    def _having(self, rule: gangs.LabelRule, values: Collection[str | None]) -> admissions.Mask:
        column = admissions.compared(self.fleet, rule.label)
        return np.array([value in values for value in column.values], dtype=np.bool_)[column.code]

    def _excluding(self, way: _Way, nodes: admissions.Mask, roles: Collection[str]) -> _Way:
        gang, machines = way.gang, self.fleet.nodes
        names = [machines[row].name for row in np.flatnonzero(nodes)]
        for role in roles:
            gang = gangs.closed_to(gang, names, role)
        return replace(way, gang=gang)
