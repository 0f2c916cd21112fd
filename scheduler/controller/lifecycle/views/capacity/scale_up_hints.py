"""Translates a gang's topology constraints and quotas into a preferred node affinity for each pending pod.

Autoscalers see single pods. The pod affinity of an existing pod is immutable, and its required node affinity can only
be narrowed, which would tie the gang to a zone that may have no capacity. The preferred node affinity of a gated pod
can be changed freely. Karpenter treats the first of its heaviest terms as required, and tries the next one only if
neither an existing nor a new node satisfies it.
"""

import functools
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence

import numpy as np

from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views.capacity import node_demand, request_quotas
from scheduler.core.gang.queries import added_nodes
from scheduler.core.gang.reservations import unlent_nodes
from scheduler.core.model import fabrics, gangs, levels, plugin_resources
from scheduler.core.model.node_constraints import Requirement
from scheduler.core.snapshot import trees
from scheduler.inputs.objects import node_selection
from scheduler.inputs.workloads.observed_gangs import Member

REGION, ZONE = levels.COARSE_LABELS

SELECTABLE = (REGION, ZONE, levels.HOSTNAME)
"""The labels whose values an autoscaler can always choose or avoid. Others may be known only once the node runs."""


def choose(ctx: Context, gang: TrackedGang) -> tuple[dict[str, node_selection.Terms], dict[str, str]]:
    """Return the terms for each pod without a node, by UID, and the domain of each group of pods that must share one."""
    asked, members = gang.workload.gang, gang.workload.members
    if asked is None:
        return {}, {}
    choice = _Choice(ctx, gang, asked)
    for (group, level), together in _groups(asked, members).items():
        choice.gather(group, level, together)
    for role in asked.roles:
        if role.spread:
            choice.spread(role.spread, [member for member in members if member.role == role.name])
    return {member.pod.uid: choice.terms(member) for member in choice.waiting(members)}, choice.domains


def _groups(gang: gangs.Gang, members: Sequence[Member]) -> dict[tuple[str, str], list[Member]]:
    """Return the pods that must share a domain, by a name and the level. A group comes before its parts."""
    roles, groups = {role.name: role for role in gang.roles}, defaultdict(list)
    for member in (member for member in members if member.role in roles):
        role = roles[member.role]
        groups["", gang.constraint.required].append(member)
        groups[role.constraint.together or role.name, role.constraint.required].append(member)
        for segment in role.nested_segments:
            groups[f"{role.name}/{segment.level}/{member.index // segment.size}", segment.level].append(member)
    return {key: together for key, together in groups.items() if key[1] and len(together) > 1}


class _Choice:
    """Narrows down, one constraint after another, the domain in which each pod of a gang requests its node."""

    def __init__(self, ctx: Context, gang: TrackedGang, asked: gangs.Gang) -> None:
        fleet = ctx.machine.snapshot.topology
        self.domains: dict[str, str] = {}
        self._ctx, self._fleet, self._tree, self._scale_up = ctx, fleet, fleet.tree, gang.scale_up
        self._requests = {role.name: role.request for role in asked.roles}
        self._capacity = functools.cache(lambda role: node_demand.capacity(ctx.machine, self._requests[role]))
        types = tuple(sorted(set(request_quotas.types_without_quota(ctx, asked))))
        self._with_quota = [Requirement(plugin_resources.INSTANCE_TYPE, "NotIn", types)] if types else []
        self._labels = functools.cache(self._read_labels)
        places = {pod.uid: pod.place for pod in gang.pods} | {pod.uid: pod.node for pod in gang.planned_pods}
        self._rows = {uid: fleet.row[node] for uid, node in places.items() if node in fleet.row}
        self._with_quota += self._outside(self._unlent(gang, asked))
        self._claimed: Counter[int] = Counter()  # pods of earlier groups, by domain
        self._avoided: dict[str, Sequence[int]] = {}
        self._within: dict[str, int] = {}
        assigned = {
            (role.name, index): domain
            for role in asked.roles
            for index, domain in enumerate(place.domain for place in role.places for _ in range(place.count))
        }
        for member in self.waiting(gang.workload.members):
            name = assigned.get((member.role, member.index), asked.within)
            self._within[member.pod.uid] = trees.vertex_index_by_name(fleet.tree).get(name, 0)

    def waiting(self, members: Sequence[Member]) -> list[Member]:
        return [member for member in members if member.pod.uid not in self._rows and member.role in self._requests]

    def gather(self, group: str, level: str, members: Sequence[Member]) -> None:
        """Direct pods to one domain: that of their running peers, the last choice, or the one that lacks least."""
        tree, waiting = self._tree, self.waiting(members)
        index = tree.level_index(level)
        if index is None:  # no node has the label yet, but the domain will lie within a zone
            index = tree.level_index(self._ctx.compiled.spellings.get(ZONE, ""))
        if index is None or not waiting:
            return
        largest = max(waiting, key=lambda member: self._requests[member.role].gpus)
        free, total = map(tree.sum_by_domain, self._capacity(largest.role))
        running = self._running(members, index)
        candidates = list(running) or self._candidates(largest, index)
        if level == fabrics.NODE_LEVEL:  # a node can't grow, and the autoscaler would split the pods over used ones
            used = [vertex for vertex in candidates if 0 < free[vertex] < min(total[vertex], len(waiting))]
            self._avoided |= {member.pod.uid: used for member in waiting if not running}
            candidates = [vertex for vertex in candidates if free[vertex] - self._claimed[vertex] >= len(waiting)]

        def merit(vertex: int) -> tuple[int, ...]:
            name, left = tree.names[vertex], max(0, free[vertex] - self._claimed[vertex])
            return name == self._scale_up.domains.get(group), left, -self._scale_up.tried[name], total[vertex]

        if candidates:
            best = max(candidates, key=merit)
            self.domains[group] = tree.names[best]
            self._claimed[best] += len(waiting)
            self._within |= {member.pod.uid: best for member in waiting}

    def spread(self, rule: gangs.Spread, members: Sequence[Member]) -> None:
        """Deal pods out to the domains up to the limit, and keep the remaining pods out of the domains that reach it."""
        index, waiting = self._tree.level_index(rule.level), self.waiting(members)
        if index is None or not waiting:
            return
        counts, free = self._running(members, index), self._tree.sum_by_domain(self._capacity(waiting[0].role)[0])
        by_domain = defaultdict(list)
        for member in waiting:
            by_domain[self._within[member.pod.uid]].append(member)
        for left in by_domain.values():
            for vertex in sorted(self._candidates(left[0], index), key=lambda vertex: -free[vertex]):
                most = free[vertex] if rule.level == fabrics.NODE_LEVEL else len(left)
                for _ in range(min(rule.max_pods - counts[vertex], most, len(left))):
                    self._within[left.pop(0).pod.uid] = vertex
                    counts[vertex] += 1
            full = [vertex for vertex, count in counts.items() if count >= rule.max_pods]
            self._avoided |= {member.pod.uid: full for member in left}

    def terms(self, member: Member) -> node_selection.Terms:
        """Return a pod's terms, strictest first. The first includes the pod's own heaviest term, which it would hide."""
        labels = self._labels(self._within[member.pod.uid])
        inside = (Requirement(key, "In", (labels[key],)) for key in labels.keys() & {levels.HOSTNAME} or labels)
        exact = (*inside, *self._outside(self._avoided.get(member.pod.uid, ())))
        coarse = tuple(each for each in exact if each.key in SELECTABLE)
        own = [each for _, term in member.pod.nodes.preferred[-1:] for each in term if not each.field]
        every = ((*term, *self._with_quota) for term in (exact, coarse, ()))
        terms = (both for term in every if term for both in ((*term, *own), term))
        return tuple(dict.fromkeys(terms))

    def _unlent(self, gang: TrackedGang, asked: gangs.Gang) -> list[int]:
        """Return nodes that stand for the GPUs that other tenants do not lend, if the autoscaler would add no node.

        It takes those GPUs for free. Without a request that it can see, nobody would learn that the pool can grow.
        """
        machine, placed = self._ctx.machine, self._ctx.placed_gang(gang)
        if not machine.ledger.tree.withheld_models or machine.ledger.has_quota_for(
            asked, placed.gang_with_allocated_pods_only() if placed else None
        ):
            return []
        ranks = {rank for rank, uid in enumerate(gang.uids[: asked.size]) if uid not in self._rows}
        if not ranks or any(
            added_nodes.find_requests_lacking_nodes(
                machine, machine.snapshot, pending := gangs.subset_by_ranks(asked, ranks)
            )
        ):
            return []
        return sorted(
            {int(self._tree.vertex[grant.node]) for grant in unlent_nodes.choose_gpus_to_leave_unlent(machine, pending)}
        )

    def _outside(self, domains: Sequence[int]) -> Iterator[Requirement]:
        values = defaultdict(list)
        for vertex in domains:
            for key, value in list(self._labels(vertex).items())[-1:]:
                values[key].append(value)
        # With another label, the autoscaler would add one node after another in the domains to avoid.
        return (Requirement(key, "NotIn", tuple(sorted(values[key]))) for key in SELECTABLE if key in values)

    def _running(self, members: Sequence[Member], level: int) -> Counter[int]:
        rows = [self._rows[member.pod.uid] for member in members if member.pod.uid in self._rows]
        return Counter(vertex for vertex in self._tree.ancestor[level][rows].tolist() if vertex >= 0)

    def _candidates(self, member: Member, level: int) -> list[int]:
        """Return the domains of a level in which the pod may request a node, whatever nodes they have now."""
        tree, outer = self._tree, self._within[member.pod.uid]
        domains = tree.domains_at_level(level)
        domains = domains[(domains >= outer) & (domains < tree.end[outer])]
        if tree.levels[level] == fabrics.NODE_LEVEL:
            usable = np.flatnonzero(self._capacity(member.role)[0])
            return [int(vertex) for vertex in np.intersect1d(domains, tree.vertex[usable])]
        required = node_selection.asked_by(self._requests[member.role].nodes) or ((),)

        def is_allowed(labels: Mapping[str, str]) -> bool:
            return any(
                all(each.matches_value(labels[each.key]) for each in term if each.key in labels) for term in required
            )

        return [vertex for vertex in domains.tolist() if is_allowed(self._labels(vertex))]

    def _read_labels(self, vertex: int) -> dict[str, str]:
        """Return the node labels that identify a domain, coarsest first. The levels of a fabric file have none."""
        tree, spellings = self._tree, self._ctx.compiled.spellings
        node = self._ctx.cache.live.node(self._fleet.nodes[tree.first_node[vertex]].name) if vertex else None
        labels, known = dict(node.labels if node else ()), (*self._ctx.cache.live.level_labels, levels.HOSTNAME)
        keys = {spellings.get(key): key for key in known if key in labels}
        return {keys[level]: labels[keys[level]] for level in tree.levels[: tree.level[vertex] + 1] if level in keys}
