"""The parts in which a gang of several roles is placed. Roles with equal devices and constraints can be one part."""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace

from scheduler.core.model import gangs
from scheduler.core.placement import searches
from scheduler.core.placement.feasibility import domain_capacity
from scheduler.core.placement.packing import role_choice
from scheduler.core.snapshot import demands, snapshots

ByRole = dict[int, role_choice.Chosen]
"""The nodes and devices of some roles, by their index in the gang."""


@dataclass(frozen=True, slots=True, eq=False)
class Part:
    """The pods of one role, or of several that are placed as one.

    Attributes
    ----------
    shared : TopologyConstraint or None
        The constraint of the role's group, if the role must share a domain with other roles.
    members : tuple of Part
        The roles that were merged into this part, or ().
    """

    row: int
    pod: demands.Demand
    limit: domain_capacity.Bounds
    count: int
    shared: gangs.TopologyConstraint | None = None
    members: tuple[Part, ...] = ()

    @property
    def unit(self) -> gangs.TopologyConstraint | int:
        """Return a grouping key that is equal exactly for the roles that must share a domain."""
        return self.shared or self.row

    @property
    def is_stricter(self) -> bool:
        """Whether this merged part applies to all its roles together a constraint that each has only for itself."""
        apart = self.limit.caps or self.limit.spread != domain_capacity.NO_LEVEL
        return bool(self.members and (apart or (self.limit.required and not self.shared)))


def of_gang(search: searches.Search, gang: gangs.Gang, counts: Sequence[int]) -> list[Part]:
    """Return a part for each role that has pods in `counts`."""
    shared = {
        role.name: domain_capacity.shared(search.tree, group) for group in gang.colocated_role_groups for role in group
    }
    limits = [domain_capacity.bounds(search.tree, gangs.TopologyConstraint(), role) for role in gang.roles]
    return [
        Part(row, search.score.demand(role.request), limits[row], count, shared.get(role.name))
        for row, (role, count) in enumerate(zip(gang.roles, counts, strict=True))
        if count
    ]


def merged(search: searches.Search, parts: Sequence[Part], pick: Callable[[Iterable[int]], int]) -> list[Part]:
    """Merge the parts that differ at most in CPUs and memory. `pick` chooses these amounts among the members'."""
    equal: dict[object, list[Part]] = {}
    for part in parts:
        request = part.pod.request
        if part.pod.gpus and part.limit.segment_size == 1:  # `_divided` may reorder ranks, which would split segments.
            request = replace(request, cpu_milli=0, memory_mib=0)
        equal.setdefault((request, part.limit, part.shared), []).append(part)

    def one(members: list[Part]) -> Part:
        cpu, memory = pick(each.pod.cpu_milli for each in members), pick(each.pod.memory_mib for each in members)
        pod = search.score.demand(replace(members[0].pod.request, cpu_milli=cpu, memory_mib=memory))
        return replace(members[0], pod=pod, count=sum(each.count for each in members), members=tuple(members))

    return [one(members) if len(members) > 1 else members[0] for members in equal.values()]


def place(search: searches.Search, part: Part) -> ByRole | None:
    """Choose nodes and devices for one part in the searched domain, or return None."""
    held = role_choice.capacity_within(search, part.pod, part.limit)
    nodes = role_choice.choose(search, part.pod, held, part.count)
    if nodes is None:
        return None
    chosen = role_choice.with_grants(search, part.pod, nodes)
    return _divided(search.snapshot, part, chosen) if part.members else {part.row: chosen}


def _divided(snapshot: snapshots.Snapshot, part: Part, chosen: role_choice.Chosen) -> ByRole | None:
    """Divide a merged part's grants among its roles, or return None if the nodes lack the CPUs or memory for that.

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
