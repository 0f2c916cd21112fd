"""Combines the annotations of several Kueue pod sets whose pods will form one annotation-defined gang."""

from collections.abc import Mapping
from dataclasses import replace

from scheduler.core.model import annotations, gangs, names
from scheduler.inputs.objects import kueue
from scheduler.inputs.workloads import gang_specs, identities, roles
from scheduler.inputs.workloads.groups import group_labels


def as_planned(gang: gangs.Gang, sets: Mapping[str, kueue.PodSet]) -> gangs.Gang:
    """Adjust a gang with one role per pod set to the topology level, role order and minimum that its real pods will have."""
    if len(sets) < 2:
        return gang
    written = {name: _written_role(podset) for name, podset in sets.items()}
    named = len(set(written.values())) > 1
    if gang.min_member:
        ordered = sorted(gang.roles, key=lambda role: (not group_labels.LEADING.search(role.name), written[role.name]))
        gang = replace(gang, roles=tuple(ordered))
    return _with_minimums(gang, sets) if named else _with_one_level(gang)


def _written_role(podset: kueue.PodSet) -> str:
    """Return the role annotation that a pod set's pods will have.

    The admission check defaults it to the pod set's name, but only if it also sets the gang name.
    """
    return podset.template.annotations.get(names.ROLE, "" if identities.written_name(podset.template) else podset.name)


def _with_one_level(gang: gangs.Gang) -> gangs.Gang:
    """If all roles have the same topology constraint, move it to the gang, so that all pods share one domain."""
    shared, *others = {role.constraint for role in gang.roles}
    if others or shared.together:
        return gang
    free = (replace(role, constraint=gangs.TopologyConstraint()) for role in gang.roles)
    return replace(gang, roles=tuple(free), constraint=shared)


def _with_minimums(gang: gangs.Gang, sets: Mapping[str, kueue.PodSet]) -> gangs.Gang:
    """If pod sets declare different minimums, make the gang require each role's minimum and rank optional pods last."""
    least = {
        name: annotations.parse_and_validate(each.template.annotations, name, includes_owner=False).min_member
        for name, each in sets.items()
    }
    if len(set(least.values()) - {0}) < 2:
        return gang

    def foreseen(role: gangs.Role) -> roles.Role:
        part = gang_specs.RoleSpec(role.name, f"pod set {role.name}", range(role.count), (), full=role.count)
        spare = max(0, role.count - (least[role.name] or role.count))
        return roles.Role(role.name, role.count, part, {0: sets[role.name].template}, role.request, spare=spare)

    whole = {role.name: role for role in gang.roles}
    ordered = roles.in_order(list(map(foreseen, gang.roles)), {})
    parts = tuple(replace(whole[role.part.role], name=role.name, count=role.count) for role in ordered)
    return replace(gang, roles=parts, min_member=sum(role.count - role.spare for role in ordered))
