"""What the annotations of several pod sets mean together, where their pods will be one annotated gang."""

from collections.abc import Mapping
from dataclasses import replace

from scheduler.model import annotations, gangs, names
from scheduler.objects import kueue
from scheduler.workloads import identities, outlines, roles
from scheduler.workloads.groups import group_labels


def as_planned(gang: gangs.Gang, sets: Mapping[str, kueue.PodSet]) -> gangs.Gang:
    """Return a gang that has a role for each pod set with the level, the order and the minimum that its pods will have."""
    if len(sets) < 2:
        return gang
    written = {name: _written_role(podset) for name, podset in sets.items()}
    named = len(set(written.values())) > 1
    if gang.min_member:
        ordered = sorted(gang.roles, key=lambda role: (not group_labels.LEADING.search(role.name), written[role.name]))
        gang = replace(gang, roles=tuple(ordered))
    return _with_minimums(gang, sets) if named else _with_one_level(gang)


def _written_role(podset: kueue.PodSet) -> str:
    """Return the role on the pods of a set: the check writes one only where it names the gang too."""
    return podset.template.annotations.get(names.ROLE, "" if identities.written_name(podset.template) else podset.name)


def _with_one_level(gang: gangs.Gang) -> gangs.Gang:
    """Return a gang without named roles in one domain, if all its pods ask for the same level."""
    shared, *others = {role.constraint for role in gang.roles}
    if others or shared.together:
        return gang
    free = (replace(role, constraint=gangs.TopologyConstraint()) for role in gang.roles)
    return replace(gang, roles=tuple(free), constraint=shared)


def _with_minimums(gang: gangs.Gang, sets: Mapping[str, kueue.PodSet]) -> gangs.Gang:
    """Return a gang that needs the minimum of each role, if these differ; the pods above them come last."""
    least = {
        name: annotations.read(each.template.annotations, name, whole=False).min_member for name, each in sets.items()
    }
    if len(set(least.values()) - {0}) < 2:
        return gang

    def foreseen(role: gangs.Role) -> roles.Role:
        part = outlines.RoleOutline(role.name, f"pod set {role.name}", range(role.count), (), full=role.count)
        spare = max(0, role.count - (least[role.name] or role.count))
        return roles.Role(role.name, role.count, part, {0: sets[role.name].template}, role.request, spare=spare)

    whole = {role.name: role for role in gang.roles}
    ordered = roles.in_order(list(map(foreseen, gang.roles)), {})
    parts = tuple(replace(whole[role.part.role], name=role.name, count=role.count) for role in ordered)
    return replace(gang, roles=parts, min_member=sum(role.count - role.spare for role in ordered))
