"""Converts affinity and spread terms within a gang into `LabelRule` values if their key is not a topology level."""

import itertools
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from scheduler.core.model import gangs, levels
from scheduler.inputs.cluster import caches, fleet
from scheduler.inputs.node_rules import (
    assigned_domains,
    framework,
    inter_pod_affinity,
    member_affinity,
    pod_topology_spread,
)
from scheduler.inputs.objects import pod_spreading, pods
from scheduler.inputs.workloads import observed_gangs

type ByRole = Mapping[str, Sequence[pods.Pod]]


class LabelRules(framework.NodeRule):
    """Enforces affinity, anti-affinity and spread within a gang over node labels that are not topology levels."""

    def constrain(self, seen: observed_gangs.ObservedGang, context: framework.Context) -> observed_gangs.ObservedGang:
        """Add a node label rule for each affinity or spread term between the gang's pods that topology levels cannot express."""
        cache, compiled, templates = context.cache, context.compiled, context.templates
        gang = seen.gang
        if gang is None or seen.identity.kind == "Pod":
            return seen
        by_role = member_affinity.pods_by_role(seen, templates)
        own = (members[0] for members in by_role.values())
        asked = {term.topology for pod in own for term in (*pod.affinity, *pod.spread)}
        labels = {key for key in asked if not assigned_domains.is_level(key, compiled.topology, compiled.spellings)}
        partial = _spread_by_some(gang, by_role)
        labels |= partial
        parts = member_affinity.grouped_parts(gang)
        if not (labels or parts):
            return seen
        # Keep the per-node limit. There are many nodes, and with it the first placement is usually even already.
        free = partial - {levels.HOSTNAME}
        gang = replace(gang, roles=tuple(_uncapped(role, free) for role in gang.roles))
        rules = {*_apart(by_role, cache), *_even(by_role, labels, cache, compiled)}
        rules = {*gang.label_rules, *(rule for rule in rules if rule.label in labels)}
        for label, roles in member_affinity.companions(by_role, cache, bool(templates)):
            if label in labels or not parts.isdisjoint(roles):
                rules.add(gangs.LabelRule(label, "together", tuple(sorted(roles))))
        return replace(seen, gang=replace(gang, label_rules=tuple(sorted(rules))))


def is_outdated(seen: observed_gangs.ObservedGang, cache: caches.ClusterCache, compiled: fleet.Compiled) -> bool:
    """Return whether the pod counts in the gang's label spread rules are stale, as after another gang was planned."""
    before = [rule for rule in seen.gang.label_rules if rule.kind == "even"] if seen.gang else []
    labels = {rule.label for rule in before}
    counted = _even(member_affinity.pods_by_role(seen), labels, cache, compiled) if before else ()
    return not {rule.there for rule in counted} <= {rule.there for rule in before}


def _spread_by_some(gang: gangs.Gang, by_role: ByRole) -> set[str]:
    """Return the topology keys of spread constraints that only some roles have, so that no gang-wide rule covers them."""
    shared = {(rule.level, rule.group) for rule in gang.balances}
    terms = (term for members in by_role.values() for term in members[0].spread)
    return {term.topology for term in terms if (term.topology, pod_spreading.group(term.pods)) not in shared}


def _uncapped(role: gangs.Role, labels: set[str]) -> gangs.Role:
    """Remove the role's per-domain pod limits that approximate a spread over `labels` without counting other pods."""
    names = {f"{pod_spreading.BALANCED}{label}" for label in labels}
    return framework.map_caps(role, lambda asked: (cap for cap in asked.caps if cap[0] not in names))


def _apart(by_role: ByRole, cache: caches.ClusterCache) -> Iterator[gangs.LabelRule]:
    """Yield a label rule for each required anti-affinity within a role or between two roles."""
    for role, (pod, *others) in by_role.items():
        labels = {
            term.topology for term in pod.affinity if term.apart and inter_pod_affinity.selected(term, pod, cache)
        }
        for label in labels | member_affinity.labels_apart(pod, others, cache):
            yield gangs.LabelRule(label, "apart", (role,))
    for first, second in member_affinity.separable(by_role):
        for label in member_affinity.labels_apart(by_role[first][0], by_role[second][:1], cache):
            yield gangs.LabelRule(label, "apart", (first, second))


def _even(
    by_role: ByRole, labels: set[str], cache: caches.ClusterCache, compiled: fleet.Compiled
) -> Iterator[gangs.LabelRule]:
    """Yield a label rule for each hard topology spread over `labels`, covering all roles that its selector matches.

    In a rollout, the pending pods' constraint may not match the previous revision's pods. A rule counts whole roles, so
    those pods are subtracted from the existing counts.
    """
    members = list(itertools.chain(*by_role.values()))
    uids, waits = {pod.uid for pod in members}, not all(pod.node or pod.ungated for pod in members)
    newest = {role: _newest(own) for role, own in by_role.items()}
    for pod in newest.values():
        terms = {(term.topology, pod_spreading.group(term.pods)): term for term in pod.spread}
        written = (rule for rule in pod.shared_rules if (rule.level, rule.group) in terms)
        for rule in (rule for rule in written if rule.skew and not rule.soft and rule.level in labels):
            if waits:
                cache.follow_terms(pod)
            term = terms[rule.level, rule.group]
            roles = tuple(role for role, own in newest.items() if inter_pod_affinity.selected(term, own, cache))
            there = pod_topology_spread.by_value(rule, term, pod, cache, compiled, uids)
            placed = (
                own
                for role in roles
                for own in by_role[role]
                if own.place and not (own.is_finished_or_abandoned or own.deleting)
            )
            for older in (own for own in placed if not inter_pod_affinity.selected(term, own, cache)):
                if (value := inter_pod_affinity.label_value(rule.level, older.place, cache)) in there:
                    there[value] -= 1
            yield gangs.LabelRule(rule.level, "even", roles, rule.skew, tuple(sorted(there.items())), rule.wanted)


def _newest(members: Sequence[pods.Pod]) -> pods.Pod:
    """Return the first pod without a node, or else the first pod. Its spread constraints represent the role."""
    return next((pod for pod in members if not pod.place), members[0])
