"""Members of one gang that keep off each other, or to each other, by their own affinity, as rules of the gang.

Other gangs are `inter_pod_affinity`'s matter: their pods are somewhere already. The members of one gang get their nodes together.
"""

import itertools
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace

from scheduler.cluster import fleet, world
from scheduler.model import gangs
from scheduler.node_rules import assigned_domains, framework, inter_pod_affinity
from scheduler.objects import pod_spreading, pods
from scheduler.workloads import observed_gangs, operators
from scheduler.workloads.roles import RUNS


class MemberAffinity(framework.NodeRule):
    """Keeps the pods of a gang together or apart over levels."""

    def constrain(self, seen: observed_gangs.ObservedGang, context: framework.Context) -> observed_gangs.ObservedGang:
        """Return a gang with the anti-affinity, then the affinity between its own pods."""
        known, compiled = context.known, context.compiled
        return gathered(separated(seen, known, compiled), known, compiled, context.templates)


def separated(
    seen: observed_gangs.ObservedGang, known: world.World, compiled: fleet.Compiled
) -> observed_gangs.ObservedGang:
    """Return a gang whose roles, and pods of one role, share no domain that their anti-affinity forbids them to share.

    The pods of a role are alike: the first one speaks for them, unless a subgroup runs across two roles. Of a role
    with several Jobs the last one does, whose Job may go on in the next role while a pod is replaced.
    """
    gang = seen.gang
    if gang is None or not any(term.apart for member in seen.members for term in member.pod.affinity):
        return seen
    by_role = pods_by_role(seen)
    rules = {
        gangs.RolesApart(level, (first, second))
        for first, second in separable(by_role)
        for level in _levels(by_role[first][-1 if first in seen.of_jobs else 0], by_role[second][:1], known, compiled)
    }
    roles = tuple(_capped(role, by_role.get(role.name, ()), known, compiled) for role in gang.roles)
    return replace(seen, gang=replace(gang, roles=roles, roles_apart=tuple(sorted(rules))))


def gathered(
    seen: observed_gangs.ObservedGang,
    known: world.World,
    compiled: fleet.Compiled,
    templates: Mapping[str, pods.Pod] | None = None,
) -> observed_gangs.ObservedGang:
    """Return a gang whose roles share the domains in which their affinity wants them beside each other.

    kube-scheduler lets the first of such pods go anywhere, and the others only to its domain. Where pods of other gangs run
    that are meant too, each member may go to any of them. Terms that make groups within a role (of a Job, or of a
    LeaderWorkerSet) come from the controller, whose own fields say the same.

    Parameters
    ----------
    templates : dict of role to Pod
        What the pods will be like, where there are none yet. Their affinity is to each other, unless it says otherwise.
    """
    gang = seen.gang
    if gang is None or gang.size < 2:
        return seen
    for label, roles in companions(pods_by_role(seen, templates), known, bool(templates)):
        level = assigned_domains.level_of(label, compiled.spellings)
        if compiled.topology.tree.level_index(level) is not None and roles.isdisjoint(grouped_parts(gang)):
            gang = framework.in_one_domain(gang, roles, level, compiled.topology.tree)
    return replace(seen, gang=gang)


def stand_in(template: pods.Pod, others: Collection[pods.Pod] = ()) -> pods.Pod:
    """Return the template of a gang with the `others` as its pods will be to each other.

    An anti-affinity is left out that may select fewer of them once controllers have added their labels.
    """
    every = (template, *others)

    def is_sure(term: pod_spreading.AffinityTerm) -> bool:
        return all(label.key in pod.labels for label in term.pods.labels if label.holds(None) for pod in every)

    return replace(template, affinity=tuple(term for term in template.affinity if not term.apart or is_sure(term)))


def with_shared_labels(templates: Mapping[str, pods.Pod]) -> dict[str, pods.Pod]:
    """Return the templates of a gang, each with those labels of the others that a controller gives to all pods."""
    shared = {key: pod.labels[key] for pod in templates.values() for key in pods.OF_WORKLOAD if key in pod.labels}
    return {role: replace(pod, labels={**shared, **pod.labels}) for role, pod in templates.items()}


def grouped_parts(gang: gangs.Gang) -> set[str]:
    """Return the roles that share a domain as parts of one: a level for one of them would hold for all together."""
    return {role.name for role in gang.roles if role.constraint.together.startswith(RUNS)}


def companions(
    by_role: Mapping[str, Sequence[pods.Pod]], known: world.World, foreseen: bool
) -> Iterator[tuple[str, set[str]]]:
    """Yield node labels, each with roles that have to share one value of it; `foreseen` pods are templates."""
    for role, members in by_role.items():
        pod = members[0]
        terms = [
            term
            for term in pod.affinity
            if not (term.apart or any(each.is_subgroup_term(term) for each in operators.registry().all))
        ]
        if not terms or inter_pod_affinity.has_targets(pod, known):
            continue
        near = {
            name: {inter_pod_affinity.beside(pod, other, known) for other in others} for name, others in by_role.items()
        }
        roles = {name for name, all_or_none in near.items() if all_or_none == {True}} or ({role} if foreseen else set())
        for term in terms if roles and len(near[role]) == 1 else ():
            yield term.topology, {role, *roles}


def separable(by_role: Mapping[str, Sequence[pods.Pod]]) -> Iterator[tuple[str, str]]:
    """Yield the pairs of roles across which no subgroup runs."""
    for first, second in itertools.combinations(by_role, 2):
        if _subgroups(by_role[first]).isdisjoint(_subgroups(by_role[second])):
            yield first, second


def _subgroups(members: Sequence[pods.Pod]) -> set[str]:
    return {name for each in operators.registry().all for name in map(each.subgroup, members) if name is not None}


def pods_by_role(
    seen: observed_gangs.ObservedGang, templates: Mapping[str, pods.Pod] | None = None
) -> dict[str, list[pods.Pod]]:
    """Return the pods of each role, or its template where there are any."""
    if templates:
        return {role: [pod] for role, pod in templates.items()}
    by_role: dict[str, list[pods.Pod]] = {}
    for member in seen.members:
        by_role.setdefault(member.role, []).append(member.pod)
    return by_role


def _capped(role: gangs.Role, members: Sequence[pods.Pod], known: world.World, compiled: fleet.Compiled) -> gangs.Role:
    """Return a role with one pod to a domain where its first pod keeps off all others."""
    levels = _levels(members[0], members[1:], known, compiled) if len(members) > 1 else set()
    return with_caps(role, dict.fromkeys(levels, 1)) if levels else role


def with_caps(role: gangs.Role, most: Mapping[str, int]) -> gangs.Role:
    """Return a role with at most so many pods to a domain of some levels."""
    added = most.items()  # of two caps for a level, the lower one comes last
    return framework.map_caps(role, lambda asked: sorted(dict(sorted((*asked.caps, *added), reverse=True)).items()))


def _levels(pod: pods.Pod, others: Sequence[pods.Pod], known: world.World, compiled: fleet.Compiled) -> set[str]:
    """Return the levels of which a pod shares no domain with any of some others, by its own terms or by theirs."""
    return {compiled.spellings.get(label, "") for label in labels_apart(pod, others, known)} - {""}


def labels_apart(pod: pods.Pod, others: Sequence[pods.Pod], known: world.World) -> set[str]:
    """Return the node labels of which a pod shares no value with any of some others."""
    shared: set[str] | None = None
    for other in others:
        terms = [term for term in pod.affinity if term.apart and inter_pod_affinity.selected(term, other, known)]
        terms += [term for term in other.affinity if term.apart and inter_pod_affinity.selected(term, pod, known)]
        labels = {term.topology for term in terms}
        shared = labels if shared is None else shared & labels
    return shared or set()
