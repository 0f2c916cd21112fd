"""Finds nodes for a gang's pods without devices (companions), under the rules that tie them to its other pods.

kube-scheduler evaluates one pod at a time, so a set of nodes is valid only together with an order of binding. The order
here is: the early companions, the pods with devices, the late companions. A companion is late if only pods with devices
can satisfy its affinity or its spread. Every result is valid, but the search is bounded and may miss one.
"""

import itertools
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from scheduler.core.gang.constraints import domain_counts
from scheduler.core.model import gangs, requests, topology_spread
from scheduler.core.snapshot import node_masks, snapshots

MAX_SEARCH_STEPS = 256
"""The number of pods that one search may try on a node."""

NODES_TRIED_PER_DOMAIN = 3
"""How many nodes are tried among those that no rule distinguishes."""

type Pods = tuple[tuple[str, int], ...]
"""Role and node of each pod."""


class Assignment(NamedTuple):
    """The companions that are bound before the pods with devices, in their order, and those bound afterwards."""

    early: Pods = ()
    late: Pods = ()


def assign_nodes_given_workers(
    free: snapshots.Snapshot, companions: gangs.Companions, workers: Pods
) -> Assignment | None:
    """Choose a node for each companion (a pod without devices) of a placed gang, or return None if they do not fit.

    `workers` has the gang's pods with devices, which are already subtracted from `free`.
    """
    searches = (
        _CompanionSearch(free, companions, late, workers) for late in _role_sets_to_bind_after_workers(companions)
    )
    return next((found for search in searches for found in search.iterate_complete_assignments(())), None)


def iterate_assignments_without_workers(free: snapshots.Snapshot, companions: gangs.Companions) -> Iterator[Assignment]:
    """Yield possible nodes for the companions (pods without devices) of an unplaced gang, the most promising first."""
    starts = []
    for late in _role_sets_to_bind_after_workers(companions):
        search = _CompanionSearch(free, companions, late, ())
        starts += [search.iterate_complete_assignments((first,)) for first in search.candidates_for_next_pod(())]
    while starts:  # Take turns, or the last pod would use up the caller's attempts.
        start = starts.pop(0)
        if (found := next(start, None)) is not None:
            starts.append(start)
            yield found


def _role_sets_to_bind_after_workers(companions: gangs.Companions) -> list[frozenset[str]]:
    """Return the sets of companion roles to try binding after the pods with devices.

    The first set has the roles whose affinity requires that. The second adds the roles with a spread constraint.
    """
    affine = [tie for tie in companions.ties if tie.kind == "near" and tie.role not in tie.others]
    every = {role.name for role in companions.roles}

    def with_dependants(delayed: set[str]) -> frozenset[str]:
        early: set[str] = set()
        for _ in every:
            early = every - delayed - {tie.role for tie in affine if early.isdisjoint(tie.others)}
        return frozenset(every - early)

    spread = {tie.role for tie in companions.ties if tie.kind == "even"}
    return list(dict.fromkeys((with_dependants(set()), with_dependants(spread))))


def requested_resource_amounts(request: requests.PodRequest) -> Counter[str]:
    """Return the CPU, memory, pod slot and extended resources that a pod without devices uses, by resource name."""
    return +Counter({"cpu": request.cpu_milli, "memory": request.memory_mib, "pods": 1, **dict(request.resources)})


def free_amount_per_node(free: snapshots.Snapshot, resource: str) -> NDArray[np.int64]:
    """Return a copy of each node's free amount of a resource, named as in `requested_resource_amounts`."""
    usual = {"cpu": free.cpu_free, "memory": free.memory_free, "pods": free.pods_free}
    return np.array(
        usual[resource] if resource in usual else free.free_extra_resource_by_node(resource), dtype=np.int64
    )


def count_pods_by_label_value(
    free: snapshots.Snapshot, label: str, pods: Iterable[tuple[str, int]], roles: Collection[str]
) -> Counter[str]:
    """Count the pods of `roles` by their node's value of `label`."""
    column = node_masks.topology_key_values_by_node(free.topology, label)
    found = (column.values[column.code[node]] for role, node in pods if role in roles)
    return Counter(value for value in found if value is not None)


def mask_nodes_with_label_values(
    free: snapshots.Snapshot, label: str, label_values: Collection[str]
) -> node_masks.Mask:
    """Return a mask of the nodes with one of these values of `label`."""
    column = node_masks.topology_key_values_by_node(free.topology, label)
    return np.array([value in label_values for value in column.values], dtype=np.bool_)[column.code]


def build_spread_counter(
    free: snapshots.Snapshot, spread_rule: gangs.Tie, pods: Pods
) -> topology_spread.SpreadCounter[str]:
    """Return the counts of a spread constraint once `pods` are bound."""
    rule = spread_rule.spread
    assert rule is not None
    eligible = domain_counts.mask_nodes_counted_for_spread(free.topology, rule, rule.counted[0])
    counted = count_pods_by_label_value(
        free, spread_rule.label, ((role, node) for role, node in pods if eligible[node]), spread_rule.others
    )
    return topology_spread.SpreadCounter(dict(rule.there), rule.skew, rule.wanted).with_added_pods(counted)


def mask_nodes_allowed_by_rule(
    free: snapshots.Snapshot, rule: gangs.Tie, bound_pods: Pods, may_begin: bool = False
) -> node_masks.Mask:
    """Return a mask of the nodes that an affinity, anti-affinity or spread rule allows for the next pod of its role.

    `bound_pods` already have nodes. With `may_begin`, affinity allows any node while no matching pod is bound.
    """
    if rule.kind == "even":
        return ~mask_nodes_with_label_values(
            free, rule.label, set(build_spread_counter(free, rule, bound_pods).full_domains(rule.role in rule.others))
        )
    there = mask_nodes_with_label_values(
        free, rule.label, count_pods_by_label_value(free, rule.label, bound_pods, rule.others)
    )
    is_first = (may_begin or rule.role in rule.others) and not any(role in rule.others for role, _ in bound_pods)
    return ~there if rule.kind == "apart" else there | is_first


@dataclass(slots=True, eq=False)
class _CompanionSearch:
    """A depth-first search that assigns a node to one companion (a pod without devices) at a time.

    `workers` has the gang's pods with devices. It is empty if their nodes have not been chosen yet.
    """

    free: snapshots.Snapshot
    companions: gangs.Companions
    late: frozenset[str]
    workers: Pods
    steps: int = MAX_SEARCH_STEPS
    _needs: dict[str, Counter[str]] = field(init=False)

    def __post_init__(self) -> None:
        self._needs = {role.name: requested_resource_amounts(role.request) for role in self.companions.roles}

    def iterate_complete_assignments(self, placed_companions: Pods) -> Iterator[Assignment]:
        """Yield each assignment of all companions that extends `placed_companions`, until the step limit is used up."""
        early = sum(role.count for role in self.companions.roles if role.name not in self.late)
        if len(placed_companions) == early and not self._workers_satisfy_rules_with_companions(placed_companions):
            return
        if len(placed_companions) == self.companions.size:
            yield Assignment(placed_companions[:early], placed_companions[early:])
            return
        for pod in self.candidates_for_next_pod(placed_companions):
            if self.steps <= 0:
                return
            self.steps -= 1
            yield from self.iterate_complete_assignments((*placed_companions, pod))

    def candidates_for_next_pod(self, placed_companions: Pods) -> Iterator[tuple[str, int]]:
        """Yield (role, node) pairs to try next. Of the roles that can be bound now, use the one with the fewest nodes."""
        done = Counter(role for role, _ in placed_companions)
        left = [role for role in self.companions.roles if done[role.name] < role.count]
        left = [role for role in left if role.name not in self.late] or left
        usable = [
            (role.name, mask) for role in left if (mask := self._mask_usable_nodes(role, placed_companions)).any()
        ]
        if usable:
            role, mask = min(usable, key=lambda each: int(each[1].sum()))
            yield from ((role, node) for node in self._candidate_nodes_best_first(role, mask, placed_companions))

    def _mask_usable_nodes(self, role: gangs.Role, placed_companions: Pods) -> node_masks.Mask:
        """Return a mask of the nodes that have capacity for one more pod of a role, and that its rules allow."""
        mask = (
            node_masks.find_eligible_nodes(self.free.topology, role.request.nodes).allowed_by_all_constraints
            & self.free.up
        )
        for resource, amount in self._needs[role.name].items():
            left = free_amount_per_node(self.free, resource)
            for other, node in placed_companions:
                left[node] -= self._needs[other][resource]
            mask &= left >= amount
        for tie in (tie for tie in self.companions.ties if tie.role == role.name):
            if tie.kind == "apart" or (role.name in self.late and self.workers):
                mask &= mask_nodes_allowed_by_rule(self.free, tie, (*placed_companions, *self.workers))
            elif role.name not in self.late:
                mask &= mask_nodes_allowed_by_rule(self.free, tie, placed_companions)
        return mask

    def _workers_satisfy_rules_with_companions(self, companions_bound_first: Pods) -> bool:
        """Return whether the pods with devices (workers) satisfy their affinity and spread rules.

        `companions_bound_first` are bound before the workers.
        """
        for tie in self.companions.ties:
            if not (nodes := [node for role, node in self.workers if role == tie.role]):
                continue
            if tie.kind == "even":
                own = count_pods_by_label_value(self.free, tie.label, self.workers, (tie.role,))
                if build_spread_counter(self.free, tie, (*companions_bound_first, *self.workers)).domains_over_limit(
                    own
                ):
                    return False
            elif not mask_nodes_allowed_by_rule(
                self.free, tie, companions_bound_first, may_begin=not self._needs.keys() >= {*tie.others}
            )[nodes].all():
                return False
        return True

    def _candidate_nodes_best_first(
        self, role: str, usable_nodes: node_masks.Mask, placed_companions: Pods
    ) -> list[int]:
        """Return the `usable_nodes` to try for a role: the best one of every domain, then the second best, and so on."""
        free, gpus = self.free, self.free.gpu_free.sum(axis=1)
        ties = [tie for tie in self.companions.ties if role == tie.role or role in tie.others]
        costs = (self._node_costs_for_rule(tie, placed_companions, gpus) for tie in ties)
        rows = np.lexsort((-free.cpu_free, gpus, free.topology.gpus > 0, *costs))
        codes = [
            node_masks.topology_key_values_by_node(free.topology, label).code
            for label in sorted({tie.label for tie in ties})
        ]
        by_domain: dict[tuple[int, ...], list[int]] = {}
        for row in rows[usable_nodes[rows]][: None if ties else NODES_TRIED_PER_DOMAIN].tolist():
            by_domain.setdefault(tuple(code[row] for code in codes), []).append(row)
            if len(by_domain) >= MAX_SEARCH_STEPS:
                break
        turns = itertools.zip_longest(*(some[:NODES_TRIED_PER_DOMAIN] for some in by_domain.values()))
        return [row for turn in turns for row in turn if row is not None]

    def _node_costs_for_rule(
        self, rule: gangs.Tie, placed_companions: Pods, free_gpus_by_node: NDArray[np.int64]
    ) -> NDArray[np.float64]:
        """Return a cost for each node as the place of a companion. Lower is better.

        It says how unlikely the pods with devices are then to satisfy the affinity or spread `rule`.
        """
        column = node_masks.topology_key_values_by_node(self.free.topology, rule.label)
        if not self.workers:
            in_domain = np.bincount(column.code, free_gpus_by_node).astype(np.float64)[column.code]
            return -in_domain if rule.kind == "near" else in_domain
        if rule.kind == "even":
            counts = build_spread_counter(self.free, rule, (*placed_companions, *self.workers)).pods
            return np.array([counts.get(value or "", 0) for value in column.values], dtype=np.float64)[column.code]
        wanted = count_pods_by_label_value(self.free, rule.label, self.workers, (rule.role, *rule.others)).keys()
        wanted_still = wanted - count_pods_by_label_value(self.free, rule.label, placed_companions, rule.others).keys()
        return -mask_nodes_with_label_values(self.free, rule.label, wanted_still).astype(np.float64)


def build_companion_grants(companions: gangs.Companions, pods: Sequence[tuple[str, int]]) -> list[snapshots.Grant]:
    """Return the capacity that companions take on their nodes."""
    by_name = {role.name: role.request for role in companions.roles}
    asked = ((by_name[role], node) for role, node in pods)
    return [
        snapshots.Grant(node, cpu_milli=each.cpu_milli, memory_mib=each.memory_mib, resources=each.resources)
        for each, node in asked
    ]
