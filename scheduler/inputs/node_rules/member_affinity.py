"""Converts pod affinity and anti-affinity between the members of one gang into constraints of the gang.

The members get their nodes together. `inter_pod_affinity` handles the pods of other gangs, which already have nodes.
"""

import itertools
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace

from scheduler.core.model import gangs
from scheduler.inputs.cluster import caches, fleet
from scheduler.inputs.node_rules import assigned_domains, framework, inter_pod_affinity
from scheduler.inputs.objects import pod_spreading, pods
from scheduler.inputs.workloads import observed_gangs, operators
from scheduler.inputs.workloads.roles import RUNS


class MemberAffinity(framework.NodeRule):
    """Enforces affinity and anti-affinity between a gang's own pods over topology levels."""

    def prepare_templates(self, templates: Mapping[str, pods.Pod]) -> Mapping[str, pods.Pod]:
        labelled = with_shared_labels(templates)
        return {role: stand_in(pod, labelled.values()) for role, pod in labelled.items()}

    def constrain(self, seen: observed_gangs.ObservedGang, context: framework.Context) -> observed_gangs.ObservedGang:
        cache, compiled = context.cache, context.compiled
        return gathered(separated(seen, cache, compiled), cache, compiled, context.templates)


def separated(
    seen: observed_gangs.ObservedGang, cache: caches.ClusterCache, compiled: fleet.Compiled
) -> observed_gangs.ObservedGang:
    """Add constraints that enforce required anti-affinity between the gang's roles and within each role.

    A role's first pod represents it, and pairs of roles that share a subgroup are skipped. In a role with several Jobs
    the last pod is used instead, because its Job may continue in the next role while a pod is replaced.
    """
    gang = seen.gang
    if gang is None or not any(term.apart for member in seen.members for term in member.pod.affinity):
        return seen
    by_role = pods_by_role(seen)
    rules = {
        gangs.RolesApart(level, (first, second))
        for first, second in separable(by_role)
        for level in _levels(by_role[first][-1 if first in seen.of_jobs else 0], by_role[second][:1], cache, compiled)
    }
    roles = tuple(_capped(role, by_role.get(role.name, ()), cache, compiled) for role in gang.roles)
    return replace(seen, gang=replace(gang, roles=roles, roles_apart=tuple(sorted(rules))))


def gathered(
    seen: observed_gangs.ObservedGang,
    cache: caches.ClusterCache,
    compiled: fleet.Compiled,
    templates: Mapping[str, pods.Pod] | None = None,
) -> observed_gangs.ObservedGang:
    """Require roles that have pod affinity to each other to share a topology domain.

    kube-scheduler lets the first such pod go anywhere, and the others only to its domain. If running pods of other
    gangs match too, each member may join any of them, so no constraint is added. Terms that form subgroups within a
    role (for a Job or a LeaderWorkerSet) are skipped, because the controller's own fields express the same.

    Parameters
    ----------
    templates : dict of role to Pod
        The pod templates, if no pods exist yet. An affinity that matches no role is assumed to match its own.
    """
    gang = seen.gang
    if gang is None or gang.size < 2:
        return seen
    for label, roles in companions(pods_by_role(seen, templates), cache, bool(templates)):
        level = assigned_domains.level_of(label, compiled.spellings)
        if compiled.topology.tree.level_index(level) is not None and roles.isdisjoint(grouped_parts(gang)):
            gang = framework.in_one_domain(gang, roles, level, compiled.topology.tree)
    return replace(seen, gang=gang)


def stand_in(template: pods.Pod, others: Collection[pods.Pod] = ()) -> pods.Pod:
    """Return a pod template without the anti-affinity terms that might stop matching once controllers add labels.

    `others` are the gang's other templates.
    """
    every = (template, *others)

    def is_sure(term: pod_spreading.AffinityTerm) -> bool:
        return all(label.key in pod.labels for label in term.pods.labels if label.matches_value(None) for pod in every)

    return replace(template, affinity=tuple(term for term in template.affinity if not term.apart or is_sure(term)))


def with_shared_labels(templates: Mapping[str, pods.Pod]) -> dict[str, pods.Pod]:
    """Copy the workload-wide labels found on any of a gang's templates to all of them, as the controller will."""
    shared = {key: pod.labels[key] for pod in templates.values() for key in pods.OF_WORKLOAD if key in pod.labels}
    return {role: replace(pod, labels={**shared, **pod.labels}) for role, pod in templates.items()}


def grouped_parts(gang: gangs.Gang) -> set[str]:
    """Return the names of roles that were split from one role and still share a domain as a group.

    Requiring a level for one of them would constrain the whole group.
    """
    return {role.name for role in gang.roles if role.constraint.together.startswith(RUNS)}


def companions(
    by_role: Mapping[str, Sequence[pods.Pod]], cache: caches.ClusterCache, foreseen: bool
) -> Iterator[tuple[str, set[str]]]:
    """Yield each topology key with the roles whose pod affinity requires them to share its value.

    `foreseen` means that the pods are templates.
    """
    for role, members in by_role.items():
        pod = members[0]
        terms = [
            term
            for term in pod.affinity
            if not (term.apart or any(each.is_subgroup_affinity_term(term) for each in operators.registry().all))
        ]
        if not terms or inter_pod_affinity.has_targets(pod, cache):
            continue
        near = {
            name: {inter_pod_affinity.beside(pod, other, cache) for other in others} for name, others in by_role.items()
        }
        roles = {name for name, all_or_none in near.items() if all_or_none == {True}}
        matches_part_of_own_role = len(near[role]) > 1
        if (roles or foreseen) and not matches_part_of_own_role:
            for term in terms:
                yield term.topology, {role, *roles}


def separable(by_role: Mapping[str, Sequence[pods.Pod]]) -> Iterator[tuple[str, str]]:
    """Yield the pairs of roles that have no operator-defined subgroup of pods in common."""
    for first, second in itertools.combinations(by_role, 2):
        if _subgroups(by_role[first]).isdisjoint(_subgroups(by_role[second])):
            yield first, second


def _subgroups(members: Sequence[pods.Pod]) -> set[str]:
    return {
        name
        for each in operators.registry().all
        for name in map(each.affinity_subgroup_of_pod, members)
        if name is not None
    }


def pods_by_role(
    seen: observed_gangs.ObservedGang, templates: Mapping[str, pods.Pod] | None = None
) -> dict[str, list[pods.Pod]]:
    """Group the gang's pods by role. If `templates` is given, return each role's template instead."""
    if templates:
        return {role: [pod] for role, pod in templates.items()}
    by_role: dict[str, list[pods.Pod]] = {}
    for member in seen.members:
        by_role.setdefault(member.role, []).append(member.pod)
    return by_role


def _capped(
    role: gangs.Role, members: Sequence[pods.Pod], cache: caches.ClusterCache, compiled: fleet.Compiled
) -> gangs.Role:
    """Limit the role to one pod per domain at each level where its first pod has anti-affinity with all the others."""
    levels = _levels(members[0], members[1:], cache, compiled) if len(members) > 1 else set()
    return with_caps(role, dict.fromkeys(levels, 1)) if levels else role


def with_caps(role: gangs.Role, most: Mapping[str, int]) -> gangs.Role:
    """Add the limits on pods per domain in `most`, by level, to a role. An existing lower limit wins."""
    added = most.items()  # Of two limits for a level, the lower sorts last and wins.
    return framework.map_caps(role, lambda asked: sorted(dict(sorted((*asked.caps, *added), reverse=True)).items()))


def _levels(
    pod: pods.Pod, others: Sequence[pods.Pod], cache: caches.ClusterCache, compiled: fleet.Compiled
) -> set[str]:
    """Return the levels at which required anti-affinity, in either direction, separates `pod` from all of `others`."""
    return {compiled.spellings.get(label, "") for label in labels_apart(pod, others, cache)} - {""}


def labels_apart(pod: pods.Pod, others: Sequence[pods.Pod], cache: caches.ClusterCache) -> set[str]:
    """Return the topology keys on which anti-affinity, in either direction, separates `pod` from all of `others`."""
    shared: set[str] | None = None
    for other in others:
        terms = [term for term in pod.affinity if term.apart and inter_pod_affinity.selected(term, other, cache)]
        terms += [term for term in other.affinity if term.apart and inter_pod_affinity.selected(term, pod, cache)]
        labels = {term.topology for term in terms}
        shared = labels if shared is None else shared & labels
    return shared or set()
