"""The parts in which a gang of several roles is placed. Roles with equal devices and constraints can be one part."""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace

from scheduler.core.model import gangs
from scheduler.core.placement import searches
from scheduler.core.placement.feasibility import domain_capacity
from scheduler.core.placement.packing import role_choice
from scheduler.core.snapshot import demands, snapshots

ByRole = dict[int, role_choice.RolePlacement]
"""The nodes and devices of some roles, by their index in the gang."""


@dataclass(frozen=True, slots=True, eq=False)
class RolePart:
    """The pods of one role, or of several that are placed as one.

    Attributes
    ----------
    shared : TopologyConstraint or None
        The constraint of the role's group, if the role must share a domain with other roles.
    members : tuple of RolePart
        The roles that were merged into this part, or ().
    """

    row: int
    pod: demands.CompiledRequest
    limit: domain_capacity.RoleConstraints
    count: int
    shared: gangs.TopologyConstraint | None = None
    members: tuple[RolePart, ...] = ()

    @property
    def domain_group_key(self) -> gangs.TopologyConstraint | int:
        """Return a grouping key that is equal exactly for the roles that must share a domain."""
        return self.shared or self.row

    @property
    def is_stricter_than_unmerged_roles(self) -> bool:
        """Whether merging roles made a constraint that each has only for itself apply to all of them together."""
        apart = self.limit.caps or self.limit.spread != domain_capacity.NO_LEVEL
        return bool(self.members and (apart or (self.limit.required and not self.shared)))


def compile_roles_for_placement(
    search: searches.PlacementSearch, gang: gangs.Gang, pods_per_role: Sequence[int]
) -> list[RolePart]:
    """Return a `RolePart` (compiled request, constraints and pod count) for each role that has pods in `pods_per_role`."""
    shared = {
        role.name: domain_capacity.coarsest_constraint_of_roles(search.topology_tree, group)
        for group in gang.colocated_role_groups
        for role in group
    }
    limits = [
        domain_capacity.resolve_role_constraints(search.topology_tree, gangs.TopologyConstraint(), role)
        for role in gang.roles
    ]
    return [
        RolePart(row, search.score.compile_request(role.request), limits[row], count, shared.get(role.name))
        for row, (role, count) in enumerate(zip(gang.roles, pods_per_role, strict=True))
        if count
    ]


def merge_similar_roles(
    search: searches.PlacementSearch, compiled_roles: Sequence[RolePart], choose_amount: Callable[[Iterable[int]], int]
) -> list[RolePart]:
    """Merge the roles that differ at most in CPU and memory. `choose_amount`, such as `min`, chooses the merged amounts."""
    equal: dict[object, list[RolePart]] = {}
    for part in compiled_roles:
        request = part.pod.request
        if (
            part.pod.gpus and part.limit.segment_size == 1
        ):  # `_divide_grants_among_roles` may reorder ranks, which would split segments.
            request = replace(request, cpu_milli=0, memory_mib=0)
        equal.setdefault((request, part.limit, part.shared), []).append(part)

    def one(members: list[RolePart]) -> RolePart:
        cpu, memory = (
            choose_amount(each.pod.cpu_milli for each in members),
            choose_amount(each.pod.memory_mib for each in members),
        )
        pod = search.score.compile_request(replace(members[0].pod.request, cpu_milli=cpu, memory_mib=memory))
        return replace(members[0], pod=pod, count=sum(each.count for each in members), members=tuple(members))

    return [one(members) if len(members) > 1 else members[0] for members in equal.values()]


def place_single_or_merged_role(search: searches.PlacementSearch, part: RolePart) -> ByRole | None:
    """Choose nodes and devices in the searched domain for one role, or for several merged into one, or return None."""
    capacity = role_choice.role_capacity_in_search_domain(search, part.pod, part.limit)
    nodes = role_choice.choose_nodes_for_role(search, part.pod, capacity, part.count)
    if nodes is None:
        return None
    chosen = role_choice.with_devices_chosen(search, part.pod, nodes)
    return _divide_grants_among_roles(search.snapshot, part, chosen) if part.members else {part.row: chosen}


def _divide_grants_among_roles(
    snapshot: snapshots.Snapshot, part: RolePart, chosen: role_choice.RolePlacement
) -> ByRole | None:
    """Divide a merged role's grants among its original roles, or return None if the nodes lack the CPU or memory.


    Each role gets the first grants whose nodes have enough of both.
    """
    pods = Counter(grant.node for grant in chosen.grants)
    cpu = {node: int(snapshot.cpu_free[node]) - count * part.pod.cpu_milli for node, count in pods.items()}
    memory = {node: int(snapshot.memory_free[node]) - count * part.pod.memory_mib for node, count in pods.items()}
    left, divided = list(chosen.grants), ByRole()
    for member in part.members:
        pod, own, others = member.pod, list[snapshots.Grant](), []
        more_cpu, more_memory = pod.cpu_milli - part.pod.cpu_milli, pod.memory_mib - part.pod.memory_mib
        for grant in left:
            if len(own) == member.count or more_cpu > cpu[grant.node] or more_memory > memory[grant.node]:
                others.append(grant)
            elif more_cpu or more_memory:
                cpu[grant.node] -= more_cpu
                memory[grant.node] -= more_memory
                own.append(replace(grant, cpu_milli=pod.cpu_milli, memory_mib=pod.memory_mib))
            else:
                own.append(grant)
        if len(own) < member.count:
            return None
        left, divided[member.row] = others, replace(chosen, grants=tuple(own), terms=() if divided else chosen.terms)
    return divided
