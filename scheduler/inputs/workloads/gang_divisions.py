"""Derives which pods a running gang can lose, from the minimums that its owner declares or its kind implies."""

import itertools
from collections import defaultdict
from collections.abc import Hashable, Iterator, Sequence

from scheduler.core.model import divisions, gangs
from scheduler.inputs.workloads import gang_specs, operators, roles
from scheduler.inputs.workloads.groups import group_labels


def of(gang_spec: gang_specs.GangSpec, gang: gangs.Gang, gang_roles: Sequence[roles.Role]) -> divisions.Division:
    """Return the division of `gang`, which was built from the gang's spec and the roles."""
    if gang.size == 1:
        return divisions.DEFAULT
    segments = tuple((role.name, role.segment.size) for role in gang.roles if role.segment)
    is_guess, by_role = (
        gang_spec.cohesion is gang_specs.Cohesion.WITHIN_RETRIES,
        gang_spec.cohesion is gang_specs.Cohesion.BY_ROLE,
    )
    if gang.min_pods_to_start == gang.size and not by_role:
        return divisions.Division(segments=segments, is_guess=True) if is_guess else divisions.DEFAULT
    minimums = tuple(_minimums(gang_roles)) if by_role or any(role.spare for role in gang_roles) else ()
    first_leads = gang_spec.first_pod_leads or operators.of(gang_spec.identity).first_pod_leads
    leaders = _count_leaders(gang, gang_roles, bool(minimums)) or int(first_leads)
    min_pods = max(1, sum(each.pods for each in minimums if not each.optional)) if by_role else 0
    return divisions.Division(min_pods, minimums, leaders, segments, is_guess)


def _minimums(gang_roles: Sequence[roles.Role]) -> Iterator[divisions.RoleMinimum]:
    """Yield one minimum for all roles whose pods can stand in for each other, such as the pieces of a split role."""
    alike = defaultdict[Hashable, list[roles.Role]](list)
    for role in gang_roles:
        template = role.part.survives_with.group if role.part.survives_with else role.part.role
        alike[template or (roles.origin(role.name) or role.name, role.request)].append(role)
    for several in alike.values():
        first, names = several[0], tuple(role.name for role in several)
        if first.part.survives_with:
            yield divisions.RoleMinimum(names, first.part.survives_with.pods)
        elif needed := sum(role.count - role.spare for role in several):
            yield divisions.RoleMinimum(names, needed)
        elif first.part.segment == gangs.Segment(first.count, roles.ANYWHERE):
            yield divisions.RoleMinimum(names, first.count, optional=True)


def _count_leaders(gang: gangs.Gang, gang_roles: Sequence[roles.Role], has_minimums: bool) -> int:
    """Count the ranks up to the last required leader that no minimum of its role protects."""
    leaders = 0
    for first, role in zip(
        itertools.accumulate((role.count for role in gang_roles), initial=0), gang_roles, strict=False
    ):
        if has_minimums and (role.part.role or not role.spare):
            continue
        is_named = group_labels.LEADING.search(role.name.lower())
        for position in range(min(role.count, gang.min_pods_to_start - first)):
            if is_named or (position in role.by_position and group_labels.leads(role.by_position[position])):
                leaders = first + position + 1
    return leaders
