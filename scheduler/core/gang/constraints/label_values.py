"""Enforces pod affinity, anti-affinity and spread whose topology key is not a level of the topology tree.

The engine only handles the tree. If its placement violates such a rule, it runs again with fewer nodes or with per-node
pod limits. Every returned placement satisfies the rules, but a rejection does not prove that none exists.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

import numpy as np

from scheduler.core.gang.constraints import label_segments
from scheduler.core.model import gangs, reasons, requests, topology_spread
from scheduler.core.model.causes import Cause
from scheduler.core.placement import engine, placements, searches
from scheduler.core.placement.feasibility import node_capacity
from scheduler.core.snapshot import node_masks, snapshots, topologies

MAX_ENGINE_CALLS = 64
"""The base limit on engine calls for one gang. Each pod of the gang adds one."""

RULE_KINDS_IN_CHECK_ORDER = ("together", "segments", "apart", "even")

type Answer = placements.Placement | reasons.Rejection
type PlaceFunction = Callable[[searches.PlacementSearch, gangs.Gang], Answer]

type Pods = Sequence[tuple[str, int]]
"""Role and node of each pod."""


def _place_with_engine(search: searches.PlacementSearch, gang: gangs.Gang) -> Answer:
    return engine.place(search.snapshot, gang, search.score, search.tiers, search.within)


def place_under_label_rules(
    search: searches.PlacementSearch,
    gang: gangs.Gang,
    place_gang: PlaceFunction = _place_with_engine,
    running: Pods = (),
) -> Answer:
    """Place as many pods of a gang as its affinity and spread rules on node labels allow, or return a rejection.

    `place_gang` places a gang under all its other constraints. `running` has the role and node of the pods that are
    already placed, which the rules count too.
    """
    first = place_gang(search, gang)
    if not gang.label_rules or isinstance(first, reasons.Rejection):
        return first
    rules = _LabelRuleChecker(search.snapshot.topology, gang, running)
    first = label_segments.order_pods_by_label_value(rules.fleet, gang, first)
    broken = rules.find_violated_rule(first)
    if broken is None:
        return first
    best = _retry_with_tighter_restrictions(search, rules, place_gang, first, broken)
    if (
        best is None
        and search.may_rearrange_roles
        and any(rule.kind == "even" and len(rule.roles) > 1 for rule in gang.label_rules)
    ):
        best = _retry_with_tighter_restrictions(search, replace(rules, by_role=True), place_gang, first, broken)
    cause = Cause.from_facts("LabelRule", label=broken.label, rule=broken)
    return best or reasons.Rejection(
        gang.name, reasons.Reason.SPREAD, gang.constraint.required, missing=gang.min_pods_to_start, causes=(cause,)
    )


def _retry_with_tighter_restrictions(
    search: searches.PlacementSearch,
    rules: _LabelRuleChecker,
    place_gang: PlaceFunction,
    first_placement: placements.Placement,
    violated_rule: gangs.LabelRule,
) -> placements.Placement | None:
    """Retry with tighter restrictions after `first_placement` broke `violated_rule`.

    Returns the largest valid placement found, or None.
    """
    gang = rules.gang
    best, open_attempts = (
        None,
        [rules.propose_stricter_attempts(_PlacementAttempt(gang), first_placement, violated_rule, search)],
    )
    for _ in range(MAX_ENGINE_CALLS + gang.size):
        attempt = _pop_next_attempt(open_attempts)
        if attempt is None:
            break
        answer = attempt.place_within_node_limits(search, place_gang)
        if isinstance(answer, reasons.Rejection) or (best is not None and len(answer.grants) <= len(best.grants)):
            continue
        answer = label_segments.order_pods_by_label_value(rules.fleet, gang, answer)
        if (rule := rules.find_violated_rule(answer)) is not None:
            open_attempts.append(rules.propose_stricter_attempts(attempt, answer, rule, search))
            continue
        best = replace(answer, gang=gang)
        if len(best.grants) == len(first_placement.grants):
            break
    return best


def violates_label_rules(fleet: topologies.Topology, gang: gangs.Gang, placement: placements.Placement) -> bool:
    """Return whether a placement violates a pod (anti-)affinity or spread rule whose key is not a topology level."""
    return _LabelRuleChecker(fleet, gang).find_violated_rule(placement) is not None


def gang_variants_per_label_value(fleet: topologies.Topology, gang: gangs.Gang) -> list[gangs.Gang]:
    """If some of a gang's pods must share a label value, return the gang confined to each value in turn."""
    rule, rules = (
        next((rule for rule in gang.label_rules if rule.kind == "together"), None),
        _LabelRuleChecker(fleet, gang),
    )
    if rule is None:
        return []
    column = node_masks.topology_key_values_by_node(fleet, rule.label)
    usable = (
        column.values[code]
        for code in np.unique(
            column.code[node_masks.nodes_eligible_for_any_pod(fleet, gang).allowed_by_permanent_constraints]
        )
    )
    values = sorted(value for value in usable if value is not None)
    return [
        rules.confine_to_label_value(_PlacementAttempt(gang), rule, value).gang for value in values[:MAX_ENGINE_CALLS]
    ]


def _pop_next_attempt(open_attempts: list[Iterator[_PlacementAttempt]]) -> _PlacementAttempt | None:
    """Take the next attempt from a stack of iterators, depth first, or return None when all are exhausted."""
    while open_attempts:
        if (attempt := next(open_attempts[-1], None)) is not None:
            return attempt
        open_attempts.pop()
    return None


@dataclass(frozen=True, slots=True)
class _PlacementAttempt:
    """One placement attempt: the gang with additional restrictions on nodes.

    `capacity` limits, for a group of roles, the number of pods on each node. `settled` names the roles that are already
    confined to one domain of their required level.
    """

    gang: gangs.Gang
    capacity: Mapping[tuple[str, ...], Mapping[int, int]] = field(default_factory=dict)
    settled: frozenset[str] = frozenset()

    def place_within_node_limits(self, search: searches.PlacementSearch, place_gang: PlaceFunction) -> Answer:
        """Place the restricted gang, enforcing the per-node pod limits through a temporary synthetic resource."""
        if not self.capacity:
            return place_gang(search, self.gang)
        gang, free, size = self.gang, search.snapshot.copy(), self.gang.size
        names = {
            roles: f"places for {' and '.join(roles)}{requests.PER_NODE_SEPARATOR}{size}" for roles in self.capacity
        }
        for roles, name in names.items():
            for node, pods in self.capacity[roles].items():
                free.take_allowing_overcommit(snapshots.Grant(node, pods=0, resources=((name, size - pods),)))
            parts = (
                replace(r, request=_request_with_extra_resource(r.request, name)) if r.name in roles else r
                for r in gang.roles
            )
            gang = replace(gang, roles=tuple(parts))
        answer = place_gang(search.with_snapshot(free), gang)
        if isinstance(answer, reasons.Rejection):
            return answer
        grants = (
            replace(
                grant, resources=tuple((kind, count) for kind, count in grant.resources if kind not in names.values())
            )
            for grant in answer.grants
        )
        return replace(answer, grants=tuple(grants))


def _request_with_extra_resource(request: requests.PodRequest, resource: str) -> requests.PodRequest:
    """Return a copy of a pod's request in which it and each alternative also ask for one unit of `resource`."""
    others = tuple(_request_with_extra_resource(other, resource) for other in request.alternatives)
    return replace(request, resources=tuple(sorted((*request.resources, (resource, 1)))), alternatives=others)


@dataclass(frozen=True, slots=True, eq=False)
class _LabelRuleChecker:
    """Checks placements against a gang's affinity and spread rules on node labels, and proposes stricter retries.

    If a label value has too many pods, the last pods are displaced. With `by_role`, each role is tried in turn.
    """

    fleet: topologies.Topology
    gang: gangs.Gang
    running: Pods = ()
    by_role: bool = False

    def find_violated_rule(self, placement: placements.Placement) -> gangs.LabelRule | None:
        """Return the first label rule that the placement violates, or None. kube-scheduler would not bind such pods."""
        new = self._role_and_node_of_pods(placement)
        # Segments fix a role's nodes, so a shared value has to be chosen before, and they settle the limits too.
        has_segments = any(rule.kind == "segments" for rule in self.gang.label_rules)
        rules = sorted(
            self.gang.label_rules, key=lambda rule: has_segments and RULE_KINDS_IN_CHECK_ORDER.index(rule.kind)
        )
        return next((rule for rule in rules if self._label_values_violating_rule(rule, new)), None)

    def propose_stricter_attempts(
        self,
        attempt: _PlacementAttempt,
        placement: placements.Placement,
        violated_rule: gangs.LabelRule,
        search: searches.PlacementSearch,
    ) -> Iterator[_PlacementAttempt]:
        """Yield more restricted attempts after a placement has broken `violated_rule`, the most promising first."""
        new = self._role_and_node_of_pods(placement)
        if domains := self._attempts_in_and_outside_domain(attempt, new, violated_rule):
            yield from domains
        elif violated_rule.kind == "together":
            for value in self._candidate_values_for_affinity(violated_rule, new, search.snapshot):
                yield self.confine_to_label_value(attempt, violated_rule, value)
        elif violated_rule.kind == "apart" and len(violated_rule.roles) > 1:
            yield from self._attempts_separating_roles(attempt, new, violated_rule)
        elif segments := self._find_matching_segment_rule(violated_rule):
            yield from self._attempts_with_whole_segments(attempt, new, segments, search)
        elif self.by_role:
            yield from self._attempts_limiting_each_role(attempt, new, violated_rule)
        else:
            yield self._attempt_capping_overfull_domains(attempt, new, violated_rule)

    def confine_to_label_value(
        self, attempt: _PlacementAttempt, rule: gangs.LabelRule, value: str
    ) -> _PlacementAttempt:
        """Return `attempt` with the rule's roles restricted to the nodes whose label has the given `value`."""
        return self._exclude_roles_from_nodes(attempt, ~self._mask_nodes_with_label_values(rule, {value}), rule.roles)

    def _role_and_node_of_pods(self, placement: placements.Placement) -> Pods:
        ranks = zip(self.gang.pods_in_rank_order(), placement.grants, strict=False)
        return [(role.name, grant.node) for (_, role, _), grant in ranks]

    def _count_pods_by_label_value(
        self, rule: gangs.LabelRule, pods: Pods, roles: Collection[str] = ()
    ) -> Counter[str]:
        """Count the pods of the rule's roles, or of `roles`, by their node's label value. Unlabelled nodes are ignored."""
        column = node_masks.topology_key_values_by_node(self.fleet, rule.label)
        values = (column.values[column.code[node]] for role, node in pods if role in (roles or rule.roles))
        return Counter(value for value in values if value is not None)

    def _build_spread_counter(
        self, rule: gangs.LabelRule, used_label_values: Collection[str]
    ) -> topology_spread.SpreadCounter[str]:
        """Return the rule's spread counter before the new pods are added.

        For anti-affinity it covers only `used_label_values`.
        """
        before = self._count_pods_by_label_value(rule, self.running)
        if rule.kind == "apart":
            return topology_spread.SpreadCounter(
                {value: before[value] for value in used_label_values}, max_pods=rule.size
            )
        return topology_spread.SpreadCounter(dict(rule.there), rule.skew, rule.wanted).with_added_pods(before)

    def _label_values_violating_rule(self, rule: gangs.LabelRule, new_pods: Pods) -> list[str]:
        """Return the label values at which the new pods violate `rule`."""
        if rule.kind == "segments":
            return label_segments.label_values_of_misplaced_pods(
                self.fleet, rule, [node for role, node in new_pods if role in rule.roles]
            )
        added, before = (
            self._count_pods_by_label_value(rule, new_pods),
            self._count_pods_by_label_value(rule, self.running),
        )
        if rule.kind == "together":
            return [value for value in added if value not in (before or list(added)[:1])]
        if rule.kind == "even" or len(rule.roles) == 1:
            return self._build_spread_counter(rule, added).with_added_pods(added).domains_over_limit(added)
        first, second = (
            self._count_pods_by_label_value(rule, (*self.running, *new_pods), (role,)) for role in rule.roles
        )
        return [value for value in added if first[value] and second[value]]

    def _attempts_in_and_outside_domain(
        self, attempt: _PlacementAttempt, new_pods: Pods, rule: gangs.LabelRule
    ) -> list[_PlacementAttempt]:
        """Split a placement attempt in two: one confined to the required domain that it chose, and one excluded from it.

        Capacity in different required domains cannot be combined. Returns [] if no such domain is left to decide.
        """
        tree, nodes = self.fleet.tree, dict(new_pods)
        parts = [(self.gang.constraint.required, [role.name for role in self.gang.roles], "")]
        parts += [(role.constraint.required, [role.name], role.name) for role in self.gang.roles]
        for required, roles, name in parts:
            level = tree.level_index(required) if required else None
            if level and name not in attempt.settled and roles[0] in nodes and not set(roles).isdisjoint(rule.roles):
                inside = tree.ancestor[level] == tree.ancestor[level][nodes[roles[0]]]
                settled = replace(attempt, settled=attempt.settled | {name})
                return [
                    self._exclude_roles_from_nodes(settled, ~inside, roles),
                    self._exclude_roles_from_nodes(attempt, inside, roles),
                ]
        return []

    def _candidate_values_for_affinity(
        self, rule: gangs.LabelRule, new_pods: Pods, free: snapshots.Snapshot
    ) -> list[str]:
        """Return the label values to try for pod affinity: those the engine chose, then those with the most free GPUs.

        If matching pods already run, only their values are returned.
        """
        if before := self._count_pods_by_label_value(rule, self.running):
            return list(before)
        column, liked = (
            node_masks.topology_key_values_by_node(self.fleet, rule.label),
            self._count_pods_by_label_value(rule, new_pods),
        )
        milli = np.bincount(column.code, free.gpu_free.sum(axis=1))
        least = gangs.truncate_to_first_pods(self.gang, self.gang.min_pods_to_start).roles
        fixed = (role for role in least if role.name in rule.roles and not role.request.alternatives)
        need = sum(role.count * role.request.total_gpu_milli for role in fixed)
        enough = (
            (code, value) for code, value in enumerate(column.values) if value is not None and milli[code] >= need
        )
        return [value for *_, value in sorted((-liked[value], -milli[code], value) for code, value in enough)]

    def _find_matching_segment_rule(self, rule: gangs.LabelRule) -> gangs.LabelRule | None:
        """Return the rule (maybe `rule`) that makes groups of the same role's pods share a value of the same label.

        Return None if there is none.
        """
        same = (each for each in self.gang.label_rules if (each.label, each.roles) == (rule.label, rule.roles))
        return next((each for each in same if each.kind == "segments"), None)

    def _attempts_with_whole_segments(
        self, attempt: _PlacementAttempt, new_pods: Pods, rule: gangs.LabelRule, search: searches.PlacementSearch
    ) -> Iterator[_PlacementAttempt]:
        """Yield placement attempts with a fixed pod count per node, so that each segment gets one node label value.

        A segment is a group of consecutive pods of a role. Roles that have anti-affinity to that role are excluded from
        those values.
        """
        [role] = (role for role in attempt.gang.roles if role.name in rule.roles)
        apart = [
            r for r in self.gang.label_rules if (r.label, r.kind) == (rule.label, "apart") and role.name in r.roles
        ]
        others = {name for each in apart for name in each.roles} - {role.name}
        most = min((each.size for each in apart if each.roles == rule.roles), default=role.count + len(self.running))
        own, theirs = (
            self._count_pods_by_label_value(rule, self.running),
            self._count_pods_by_label_value(rule, self.running, others) if others else {},
        )
        values = (
            value
            for value in node_masks.topology_key_values_by_node(self.fleet, rule.label).values
            if value is not None
        )
        limits = {value: 0 if value in theirs else most - own[value] for value in values}
        rows, tree = np.arange(len(self.fleet.nodes)), self.fleet.tree
        inside = (tree.first_node[search.within] <= rows) & (rows < tree.last_node[search.within])
        fit = (
            node_capacity.pod_count_upper_bound_by_node(search.snapshot, role.request, search.score.compile_request)
            * inside
        )
        chosen = [node for name, node in new_pods if name == role.name]
        for pods in label_segments.pod_counts_keeping_segments_whole(self.fleet, rule, chosen, fit, limits):
            if pods == attempt.capacity.get(rule.roles):
                return
            taken = self._mask_nodes_with_label_values(
                rule, self._count_pods_by_label_value(rule, [(role.name, node) for node in pods])
            )
            fixed = self._exclude_roles_from_nodes(
                self._exclude_roles_from_nodes(attempt, taken, others), ~np.isin(rows, list(pods)), rule.roles
            )
            yield replace(fixed, capacity={**attempt.capacity, rule.roles: pods})

    def _attempts_separating_roles(
        self, attempt: _PlacementAttempt, new_pods: Pods, rule: gangs.LabelRule
    ) -> Iterator[_PlacementAttempt]:
        """Yield attempts that separate two anti-affine roles: one keeps its label values, or is excluded from a shared one."""
        for stays, leaves in (rule.roles, rule.roles[::-1]):
            its = self._mask_nodes_with_label_values(
                rule, self._count_pods_by_label_value(rule, (*self.running, *new_pods), (stays,))
            )
            labelled = ~self._mask_nodes_with_label_values(rule, {None})
            yield self._exclude_roles_from_nodes(
                self._exclude_roles_from_nodes(attempt, its, (leaves,)), labelled & ~its, (stays,)
            )
        shared = self._mask_nodes_with_label_values(rule, self._label_values_violating_rule(rule, new_pods)[:1])
        placed = {role for role, node in new_pods if shared[node]}
        yield from (self._exclude_roles_from_nodes(attempt, shared, (role,)) for role in rule.roles if role in placed)

    def _attempt_capping_overfull_domains(
        self, attempt: _PlacementAttempt, new_pods: Pods, rule: gangs.LabelRule
    ) -> _PlacementAttempt:
        """Return a placement attempt in which each node label value with too many pods keeps only its first pods."""
        capacity = dict(attempt.capacity.get(rule.roles, {}))
        for value, most in self._pod_limits_for_overfull_values(rule, new_pods).items():
            having = self._mask_nodes_with_label_values(rule, {value})
            staying = Counter([node for role, node in new_pods if role in rule.roles and having[node]][: max(0, most)])
            having[list(staying)] = False
            capacity |= staying
            attempt = self._exclude_roles_from_nodes(attempt, having, rule.roles)
        return replace(attempt, capacity={**attempt.capacity, rule.roles: capacity})

    def _attempts_limiting_each_role(
        self, attempt: _PlacementAttempt, new_pods: Pods, rule: gangs.LabelRule
    ) -> Iterator[_PlacementAttempt]:
        """Yield placement attempts that each allow one role fewer pods on a node label value that has too many."""
        value, most = next(iter(self._pod_limits_for_overfull_values(rule, new_pods).items()))
        having, above = (
            self._mask_nodes_with_label_values(rule, {value}),
            self._count_pods_by_label_value(rule, new_pods)[value] - most,
        )
        for role in rule.roles:
            own = [node for name, node in new_pods if name == role and having[node]]
            for fewer in dict.fromkeys((min(above, len(own)), 1)) if own else ():
                staying, others = Counter(own[: len(own) - fewer]), having.copy()
                others[list(staying)] = False
                capacity = {**attempt.capacity, (role,): {**attempt.capacity.get((role,), {}), **staying}}
                yield replace(self._exclude_roles_from_nodes(attempt, others, (role,)), capacity=capacity)

    def _pod_limits_for_overfull_values(self, rule: gangs.LabelRule, new_pods: Pods) -> dict[str, int]:
        """Return, for each node label value with more pods than `rule` allows, how many new pods a retry may put there."""
        added = self._count_pods_by_label_value(rule, new_pods)
        before = self._build_spread_counter(rule, added)
        after, limit = (
            before.with_added_pods(added),
            before.with_pods_added_evenly(added.total()).current_pod_limit_per_domain,
        )
        if len(new_pods) < self.gang.size:  # The emptiest value has no more capacity.
            limit = min(limit, after.current_pod_limit_per_domain)
        wrong = after.domains_over_limit(added)
        above = {value: limit - before.pods[value] for value in wrong if after.pods[value] > limit}
        fullest = max(wrong, key=after.pods.__getitem__)
        return above or {fullest: added[fullest] - 1}

    def _mask_nodes_with_label_values(self, rule: gangs.LabelRule, values: Collection[str | None]) -> node_masks.Mask:
        column = node_masks.topology_key_values_by_node(self.fleet, rule.label)
        return np.array([value in values for value in column.values], dtype=np.bool_)[column.code]

    def _exclude_roles_from_nodes(
        self, attempt: _PlacementAttempt, nodes: node_masks.Mask, roles: Collection[str]
    ) -> _PlacementAttempt:
        gang, machines = attempt.gang, self.fleet.nodes
        names = [machines[row].name for row in np.flatnonzero(nodes)]
        for role in roles:
            gang = gangs.with_excluded_domains(gang, names, role)
        return replace(attempt, gang=gang)
