"""Translates topology spread constraints, and counts the existing pods that they match.

The decision machine counts the gangs that have the same constraint, and this module counts all other pods. To stay
within `maxSkew`, a gang may need several pods in one domain, if the other domains are fuller or unschedulable.
"""

from collections import Counter
from collections.abc import Container, Iterator, Sequence
from dataclasses import replace

import numpy as np

from scheduler.core.gang.constraints import domain_counts
from scheduler.core.model import causes, gangs, levels, node_constraints, topology_spread
from scheduler.inputs.cluster import caches, fleet, ownership, subscriptions
from scheduler.inputs.node_rules import assigned_domains, framework
from scheduler.inputs.objects import pod_spreading, pods
from scheduler.inputs.workloads import observed_gangs

COUNTED_PODS = subscriptions.Topic(of_pod=subscriptions.placement)


class PodTopologySpread(framework.NodeRule):
    """Applies topology spread constraints while they still refer to node labels instead of levels."""

    def applies_to(self, pod: pods.Pod, cache: caches.ClusterCache) -> bool:
        """Return whether the pod has a hard (`DoNotSchedule`) topology spread constraint."""
        return bool(pod.spread or pod.spreads_of_others)

    def filter(self, pod: pods.Pod, context: framework.Context) -> Iterator[node_constraints.Requirement]:
        """Exclude the domains that would exceed `maxSkew`, for the constraints that the decision machine does not handle.

        Those are a standalone pod's constraints on a label that is not a level, and all constraints that match only
        other pods. kube-scheduler would not enforce them, because it considers only the node that a pod is pinned to.
        """
        cache, compiled = context.cache, context.compiled
        gang = cache.gang_of(pod)
        if not (gang or (pod.spreads_of_others and not pod.uid)):  # A template belongs to no gang.
            return
        terms = {(term.topology, pod_spreading.group(term.pods)): term for term in pod.spread}
        rules = [(rule, term, False) for rule, term in pod.spreads_of_others]
        for rule in pod.shared_rules if gang and gang.kind == "Pod" else ():
            if rule.skew and not (
                rule.soft or assigned_domains.is_level(rule.level, compiled.topology, compiled.spellings)
            ):
                rules.append((rule, terms[rule.level, rule.group], True))
        for rule, term, self_match in rules:
            cache.follow_terms(pod)
            counts = by_value(rule, term, pod, cache, compiled, {pod.uid})
            if full := tuple(
                sorted(topology_spread.SpreadCounter(counts, rule.skew, rule.wanted).full_domains(self_match))
            ):
                why = node_constraints.SPREAD_OVER + rule.level
                yield framework.on_label(rule.level, "NotIn", full, why, causes.Source.TOPOLOGY_SPREAD)

    def constrain(self, seen: observed_gangs.ObservedGang, context: framework.Context) -> observed_gangs.ObservedGang:
        """Adjust the gang's per-domain pod limits to its hard spread constraints, and add its soft constraints."""
        seen = with_even_caps(seen, context.cache, context.compiled)
        return with_soft_constraints(seen, context.cache, context.compiled)


class SpreadCounts(framework.NodeRule):
    """Makes a gang's topology spread rules also count the matching pods that the decision machine does not track.

    It runs after the rules' topology keys were converted to levels.
    """

    def constrain(self, seen: observed_gangs.ObservedGang, context: framework.Context) -> observed_gangs.ObservedGang:
        """If the gang has pending pods, add the matching pods that its spread rules do not count yet, per domain.

        These are pods that another scheduler places, or that do not have the same rule.
        """
        cache, compiled = context.cache, context.compiled
        gang = seen.gang
        waiting = next((member.pod for member in seen.members if not (member.pod.node or member.pod.ungated)), None)
        if gang is None or waiting is None or not (waiting.spread or waiting.affinity):
            return seen
        cache.follow_terms(waiting)
        terms = {pod_spreading.group(term.pods): term for term in waiting.spread}
        rules = (_filled(rule, terms.get(rule.group), waiting, cache, compiled) for rule in gang.balances)
        rules = (_without_deleted_nodes(rule, gang.name, cache, compiled) for rule in rules)
        return replace(seen, gang=replace(gang, balances=tuple(sorted(rules))))


def with_even_caps(
    seen: observed_gangs.ObservedGang, cache: caches.ClusterCache, compiled: fleet.Compiled
) -> observed_gangs.ObservedGang:
    """Raise each role's per-domain pod limits to the number that one domain may need to stay within `maxSkew`."""
    gang = seen.gang
    if gang is None or gang.size < 2 or not any(member.pod.spread for member in seen.members):
        return seen
    roles = []
    for role in gang.roles:
        own = [
            member.pod
            for member in seen.members
            if member.role == role.name and not member.pod.is_finished_or_abandoned
        ]
        roles.append(_raised(role, _parts(gang.balances, own, cache, compiled)))
    return replace(seen, gang=replace(gang, roles=tuple(roles)))


def _raised(role: gangs.Role, parts: dict[str, int]) -> gangs.Role:
    return framework.map_caps(role, lambda asked: ((key, max(most, parts.get(key, 0))) for key, most in asked.caps))


def _parts(
    rules: Sequence[gangs.Balance], own: Sequence[pods.Pod], cache: caches.ClusterCache, compiled: fleet.Compiled
) -> dict[str, int]:
    """Return, for each spread limit, the most pods of `own` in any one domain once the pending ones are spread evenly."""
    parts, tree, rows = {}, compiled.topology.tree, compiled.topology.row
    for term in own[0].spread if own else ():
        name = assigned_domains.level_of(term.topology, compiled.spellings)
        named = term.topology, pod_spreading.group(term.pods)
        rule = next((rule for rule in rules if (rule.level, rule.group) == named and rule.skew and not rule.soft), None)
        if name not in tree.levels or rule is None:
            continue
        placed = [rows[pod.node or pod.pinned] for pod in own if (pod.node or pod.pinned) in rows]
        above = tree.ancestor[tree.levels.index(name)]
        mine = Counter(int(above[row]) for row in placed)
        if waiting := len(own) - len(placed):
            before = _by_domain(replace(rule, level=name), term, own[0], cache, compiled, every=True)
            mine.update(
                {
                    vertex: pods - before.pods[vertex]
                    for vertex, pods in before.with_pods_added_evenly(waiting).pods.items()
                }
            )
        parts[f"{pod_spreading.BALANCED}{term.topology}"] = max(mine.values(), default=0)
    return parts


def with_soft_constraints(
    seen: observed_gangs.ObservedGang, cache: caches.ClusterCache, compiled: fleet.Compiled
) -> observed_gangs.ObservedGang:
    """Add each role's soft spread and preferred anti-affinity to the gang, with the counts of other matching pods.

    The gang's `balances` must still refer to labels instead of levels.
    """
    gang, members_of = seen.gang, dict[gangs.Balance, list[observed_gangs.Member]]()
    for member in seen.members:
        for rule in (rule for rule in member.pod.shared_rules if rule.soft):
            members_of.setdefault(rule, []).append(member)
    if gang is None or not members_of:
        return seen
    rules, sizes = set(gang.balances), Counter(member.role for member in seen.members)
    for rule, members in members_of.items():
        # A rule covers whole roles. Skip per-Job rules, which would separate the pods of all the role's Jobs.
        having = Counter(member.role for member in members)
        roles = sorted(role for role, count in having.items() if 2 * count > sizes[role])
        waiting = next((member.pod for member in members if not (member.pod.node or member.pod.ungated)), None)
        if roles:
            there = _other_pods(rule, waiting, cache, compiled) if waiting else ()
            rules.discard(rule)
            rules.add(replace(rule, there=there, for_roles=tuple(roles) if len(roles) < len(sizes) else ()))
    return replace(seen, gang=replace(gang, balances=tuple(sorted(rules))))


def _other_pods(
    soft: gangs.Balance, pod: pods.Pod, cache: caches.ClusterCache, compiled: fleet.Compiled
) -> tuple[tuple[str, int], ...]:
    """Count, per domain, the pods that match a soft constraint but that the decision machine does not track.

    The gang watches matching pods only if there are any. Otherwise every replica would be reconciled whenever another
    changes.
    """
    tree, rows = compiled.topology.tree, compiled.topology.row
    level = tree.level_index(assigned_domains.level_of(soft.level, compiled.spellings))
    terms = pod.soft_spreads if soft.skew else (term for _, term in pod.prefers_apart)
    term = next(term for term in terms if (term.topology, pod_spreading.group(term.pods)) == (soft.level, soft.group))
    term = replace(term, apart=not soft.skew)
    if level is None:
        return ()
    by_node = cache.cached(COUNTED_PODS, (term, False), lambda: _by_node(term, cache, False))
    counts = [(rows[node], count) for node, count in by_node.items() if count and node in rows]
    if not counts:
        return ()
    cache.follow_terms(pod)
    able, there = domain_counts.mask_nodes_counted_for_spread(compiled.topology, soft, pod.nodes), Counter[str]()
    for row, count in counts:
        if (vertex := int(tree.ancestor[level][row])) >= 0 and (able[row] or term.apart):
            there[tree.names[vertex]] += count
    return tuple(sorted(there.items()))


def _without_deleted_nodes(
    rule: gangs.Balance, own: str, cache: caches.ClusterCache, compiled: fleet.Compiled
) -> gangs.Balance:
    """Subtract other gangs' pods on deleted Nodes from an anti-affinity rule's counts, although they still hold devices."""
    tree, rows = compiled.topology.tree, compiled.topology.row
    level = tree.level_index(rule.level)
    if level is None or rule.soft or rule.skew:
        return rule
    there = Counter(dict(rule.there))
    for node in filter(cache.live.is_node_deleted, compiled.closed):
        vertex = int(tree.ancestor[level][rows[node]]) if node in rows else -1
        for pod in cache.indexed.on_node(node) if vertex >= 0 else ():
            if cache.plans.holders.get(pod.uid, own) != own and any(
                each.group == rule.group for each in pod.shared_rules
            ):
                there[tree.names[vertex]] -= 1
    return replace(rule, there=tuple(sorted(there.items())))


def by_value(
    rule: gangs.Balance,
    term: pod_spreading.AffinityTerm,
    pod: pods.Pod,
    cache: caches.ClusterCache,
    compiled: fleet.Compiled,
    own: Container[str],
) -> dict[str, int]:
    """Count the pods matching `term` by their node's value of the rule's label, including planned pods but not `own` UIDs."""
    able = domain_counts.mask_nodes_counted_for_spread(compiled.topology, rule, _nodes(pod, rule, cache))
    machines = (compiled.topology.nodes[row] for row in np.flatnonzero(able))
    if rule.level == levels.HOSTNAME:
        values = {node.name: node.name for node in machines}
    else:
        values = {node.name: value for node in machines for key, value in node.labels if key == rule.level}
    counts = dict.fromkeys(values.values(), 0)
    for other in cache.indexed.selected(term.pods):
        if other.uid not in own and not (other.finished or other.deleting) and cache.node_of(other) in values:
            counts[values[cache.node_of(other)]] += 1
    return counts


def with_counts(
    rule: gangs.Balance,
    term: pod_spreading.AffinityTerm,
    pod: pods.Pod,
    context: framework.Context,
    own: Container[str],
) -> gangs.Balance:
    """Return a pod's spread constraint with its eligible nodes, and with the result of `by_value`."""
    there = by_value(rule, term, pod, context.cache, context.compiled, own)
    return replace(rule, there=tuple(sorted(there.items())), counted=(_nodes(pod, rule, context.cache),))


def _filled(
    rule: gangs.Balance,
    term: pod_spreading.AffinityTerm | None,
    pod: pods.Pod,
    cache: caches.ClusterCache,
    compiled: fleet.Compiled,
) -> gangs.Balance:
    tree = compiled.topology.tree
    level = tree.level_index(rule.level)
    if term is None or level is None or rule.soft or not rule.skew:
        return rule
    pods_in = _by_domain(rule, term, pod, cache, compiled).pods
    there = tuple(sorted((tree.names[vertex], count) for vertex, count in pods_in.items() if count))
    return replace(rule, there=there, counted=(_nodes(pod, rule, cache),))


def _by_domain(
    rule: gangs.Balance,
    term: pod_spreading.AffinityTerm,
    pod: pods.Pod,
    cache: caches.ClusterCache,
    compiled: fleet.Compiled,
    every: bool = False,
) -> domain_counts.LevelCounter:
    """Count matching pods per eligible domain: all if `every`, else only those the decision machine does not track."""
    tree, rows = compiled.topology.tree, compiled.topology.row
    above = tree.ancestor[tree.levels.index(rule.level)]
    able = domain_counts.mask_nodes_counted_for_spread(compiled.topology, rule, _nodes(pod, rule, cache))
    pods_in = Counter[int]()
    by_node = cache.cached(COUNTED_PODS, (term, every), lambda: _by_node(term, cache, every))
    for node, count in by_node.items():
        if node in rows and able[rows[node]]:
            pods_in[int(above[rows[node]])] += count
    return domain_counts.build_empty_spread_counter(tree, rule, able).with_added_pods(pods_in)


def _nodes(pod: pods.Pod, rule: gangs.Balance, cache: caches.ClusterCache) -> node_constraints.NodeConstraints:
    """Return the node constraints that define a spread rule's eligible domains. The pod's volumes do not affect them."""
    nodes = replace(pod.nodes, preferred=())
    if rule.counted:  # A node must still have the topology keys of all spread constraints.
        keys = {term.topology for term in (*pod.spread, *(term for _, term in pod.spreads_of_others))} - {
            levels.HOSTNAME
        }
        nodes = replace(
            nodes, selector=tuple(node_constraints.Requirement(key, "Exists") for key in sorted(keys)), terms=()
        )
    if deleted_nodes := cache.live.deleted_node_names():  # These Nodes have been deleted.
        present = node_constraints.Requirement(node_constraints.NODE_NAME_FIELD, "NotIn", deleted_nodes, field=True)
        nodes = replace(nodes, selector=tuple(sorted({*nodes.selector, present})))
    return nodes if rule.tainted else replace(nodes, closed=cache.live.unfit(pod.nodes))


def _by_node(term: pod_spreading.AffinityTerm, cache: caches.ClusterCache, every: bool) -> Counter[str]:
    """Count the pods matching `term` per node: all if `every`, else only those the decision machine does not track.

    As in kube-scheduler, a spread ignores terminating pods, but the decision machine counts them while their gangs hold
    devices. Terminating standalone pods, whose replacements start meanwhile, are therefore subtracted.
    """
    counts: Counter[str] = Counter()
    named = term.topology, pod_spreading.group(term.pods)
    for other in cache.indexed.selected(term.pods):
        node = other.node or other.pinned
        if not node or other.finished:
            continue
        shares = any((rule.level, rule.group) == named for rule in other.shared_rules)
        counted = shares and not ownership.is_left_to_other_scheduler(other, cache)
        if other.deleting and not term.apart:
            gang = cache.gang_of(other)
            is_planned = gang is not None and gang.kind == "Pod" and other.uid in cache.plans.holders
            counts[node] -= counted and not every and is_planned
        else:
            counts[node] += every or not counted
    return counts
