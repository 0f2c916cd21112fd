"""Translates the assignments of Kueue's topology-aware scheduling into required domains for a gang's roles.

Kueue stores one assignment per pod set in the Workload, and later adds a node selector to each pod. Where it can read
ranks, it fills the listed domains in rank order, so pods that Muster placed differently would be unschedulable. The
order cannot be derived from the values, because Kueue sorts hosts by their parent domains but stores only the hosts.
"""

import itertools
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from scheduler.common import bad_input
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import gangs, reasons
from scheduler.core.model.levels import HOSTNAME
from scheduler.inputs.objects import kueue, pods
from scheduler.inputs.workloads import gang_specs, observed_gangs, roles, well_known

UNCOUNTED = frozenset({reasons.Reason.GPUS, reasons.Reason.SHAPE, reasons.Reason.NICS, reasons.Reason.PARTITION})
"""The kinds of shortage that Kueue does not account for when it assigns domains."""


def assigned(
    gang_roles: Sequence[roles.Role], objects: gang_specs.Objects, staged: bool = False
) -> Iterator[observed_gangs.AssignedDomain]:
    """Yield, in rank order, the domains that Kueue assigned to each role whose pods reference a Workload.

    Parameters
    ----------
    staged : bool
        Whether a pod set may have pods outside these roles: in other stages, finished, or not created yet.

    Raises
    ------
    NotYet
        The assignment is still pending.
    BadInput
        The assignment has too few slots, or too many without `staged`.
    """
    for name, sets in _by_pod_set(gang_roles).items():
        item = objects.get(well_known.WORKLOAD, *name)
        if item is None:
            continue
        where = f"Workload {'/'.join(name)}"
        for pod_set in _assigned_sets(item):
            if pod_set.get("delayedTopologyRequest") == "Pending":
                raise gang_specs.NotYet(f"the topology assignment of Kueue's {where}")
            assignment = pod_set.get("topologyAssignment")
            if assignment and pod_set["name"] in sets:
                place = f"{where}, pod set {pod_set['name']}"
                sharing = [
                    RoleRanks(
                        role.name,
                        role.count,
                        role.by_position,
                        any(map(roles.shares_devices, role.by_position.values())),
                    )
                    for role in sets[pod_set["name"]]
                ]
                yield from places(kueue.read_assignment(assignment, place), sharing, place, staged)


def advice(workload: observed_gangs.ObservedGang, refusal: reasons.Rejection) -> str:
    """Return a message suffix with remedies if a gang is rejected because Kueue assigned domains that lack devices, else ""."""
    by_kueue = any(each.domain for each in workload.within)  # a leader's domain is given by node instead
    if not (by_kueue and refusal.confined and refusal.reason in UNCOUNTED):
        return ""
    return (
        "; Kueue has assigned them and may do so again, since it does not count the devices of claims: if other "
        "nodes have capacity, recreate the job with a node affinity for those, let all pods with GPUs ask for CPU or "
        "memory in proportion to them, or use one ResourceFlavor without topologyName for all these nodes"
    )


def are_several(assignments: Iterable[kueue.Assignment | None]) -> bool:
    """Return whether the pod sets of a Workload were assigned more than one domain."""
    return len({domain.values for each in assignments if each is not None for domain in each.domains}) > 1


def has_spread(
    followers: gangs.Followers | None, flavors: Iterable[Iterable[str]], assignments: Iterable[kueue.Assignment | None]
) -> bool:
    """Return whether Kueue spread the pods that start after their leader over several domains or ResourceFlavors.

    Muster would wrongly look for their capacity on the leader's nodes. `flavors` and `assignments` have one entry per
    pod set.
    """
    if followers is None or not followers.level:
        return False
    return (followers.asks is not None and len(set(map(frozenset, flavors))) > 1) or are_several(assignments)


def without_followers(gang_roles: Sequence[roles.Role], objects: gang_specs.Objects) -> list[roles.Role]:
    """Stop leader roles from reserving capacity for their future workers if Kueue spread these over domains or flavors."""

    def is_spread(role: roles.Role) -> bool:
        sets = [
            pod_set for pod in itertools.islice(role.by_position.values(), 1) for pod_set in _pod_sets(pod, objects)
        ]
        flavors = ((pod_set.get("flavors") or {}).values() for pod_set in sets)
        given = filter(None, (pod_set.get("topologyAssignment") for pod_set in sets))
        return has_spread(
            role.part.followers, flavors, (kueue.read_assignment(each, role.part.where) for each in given)
        )

    return [replace(role, part=replace(role.part, followers=None)) if is_spread(role) else role for role in gang_roles]


def _by_pod_set(gang_roles: Sequence[roles.Role]) -> dict[tuple[str, str], dict[str, list[roles.Role]]]:
    """Group roles by the Workload and pod set that their pods reference. Roles without a Workload are omitted."""
    gathered: dict[tuple[str, str], dict[str, list[roles.Role]]] = {}
    for role in gang_roles:
        pod = next(iter(role.by_position.values()), None)
        name = pod.annotations.get(well_known.KUEUE_WORKLOAD) if pod else None
        if pod and name:
            sets = gathered.setdefault((pod.namespace, name), {})
            sets.setdefault(pod.labels.get(well_known.KUEUE_POD_SET, ""), []).append(role)
    return gathered


@dataclass(frozen=True, slots=True)
class RoleRanks:
    """One role's pods within a Kueue pod set.

    Attributes
    ----------
    count : int
        The number of pods that must run and get devices.
    made : Mapping of int to Pod
        The existing pods, by index.
    together : bool
        Whether the pods share one claim and therefore need the same node.
    """

    name: str
    count: int
    made: Mapping[int, pods.Pod] = field(default_factory=dict)
    together: bool = False


def places(
    assignment: kueue.Assignment, sharing: Sequence[RoleRanks], where: str, staged: bool = False
) -> Iterator[observed_gangs.AssignedDomain]:
    """Distribute the domains in a pod set's topology assignment among its roles.

    A pod that already has Kueue's node selector keeps that domain, and the other pods fill the remaining slots in
    order. If the roles are `staged` and cover only part of the pod set, their domains are unknown until Kueue writes a
    selector.

    Raises
    ------
    BadInput
        The slot count differs from the pod count, or pods that share a claim are assigned to several domains.
    """
    domains = assignment.domains
    if len(domains) == 1:
        yield from (_within(role, assignment, domains[0].values, 0) for role in sharing)
        return
    if any(role.together for role in sharing) and not _running(sharing):
        raise bad_input.BadInput(
            f"puts pods into {len(domains)} domains that share a ResourceClaim, and so need one node",
            file=where,
            field="status.admission.podSetAssignments.topologyAssignment",
            remedy=f"write {well_known.KUEUE_REQUIRED}: {HOSTNAME} on their template",
        )
    selected = [[_selected(role.made.get(index), assignment.levels) for index in range(role.count)] for role in sharing]
    left = Counter({domain.values: domain.count for domain in domains})
    left.subtract(values for each in selected for values in each if values)
    waiting = sum(values is None for each in selected for values in each)
    if not waiting:
        left.clear()
    elif _running(sharing):
        return
    capacity, wanted = sum(domain.count for domain in domains), sum(role.count for role in sharing)
    part = staged and capacity > wanted
    if part and waiting == wanted:
        return
    if waiting and ((capacity != wanted and not part) or waiting > sum(count for count in left.values() if count > 0)):
        raise bad_input.BadInput(
            f"has slots for {reasons.format_count(capacity, 'pod')}, but {wanted} have to run",
            file=where,
            field="status.admission.podSetAssignments.topologyAssignment",
            remedy="let Kueue evict the Workload and admit it again",
        )
    rest = iter([domain.values for domain in domains for _ in range(left[domain.values])])
    for role, each in zip(sharing, selected, strict=True):
        for values, same in itertools.groupby(values or next(rest) for values in each):
            yield _within(role, assignment, values, len(tuple(same)))


def _selected(pod: pods.Pod | None, levels: Sequence[str]) -> tuple[str, ...] | None:
    """Return the domain that a pod's node selector names, None if it names none yet."""
    if pod is None:
        return None
    labels = {
        term.key: term.values[0] for term in pod.nodes.selector if term.operator == "In" and len(term.values) == 1
    }
    return tuple(labels[level] for level in levels) if labels.keys() >= set(levels) else None


def levels_of(pod: pods.Pod, objects: gang_specs.Objects) -> frozenset[str]:
    """Return the node label keys used by the topology assignments of a pod's Kueue Workload, if it has any."""
    sets = _pod_sets(pod, objects)
    return frozenset(
        level for pod_set in sets for level in (pod_set.get("topologyAssignment") or {}).get("levels") or ()
    )


def count_of_places(pod: pods.Pod, objects: gang_specs.Objects) -> int:
    """Return the number of pods in Kueue's topology assignment for this pod's pod set, or 0 without an assignment."""
    own = (each for each in _pod_sets(pod, objects) if each["name"] == pod.labels.get(well_known.KUEUE_POD_SET))
    assignment = next(own, {}).get("topologyAssignment")
    return kueue.read_assignment(assignment, f"the Workload of pod {pod.key}").count if assignment else 0


def _pod_sets(pod: pods.Pod, objects: gang_specs.Objects) -> Sequence[JsonObject]:
    """Return the ``podSetAssignments`` of a pod's Kueue Workload."""
    name = pod.annotations.get(well_known.KUEUE_WORKLOAD)
    return _assigned_sets(objects.get(well_known.WORKLOAD, pod.namespace, name) if name else None)


def _assigned_sets(item: JsonObject | None) -> Sequence[JsonObject]:
    """Return a Workload's ``status.admission.podSetAssignments``."""
    return (((item or {}).get("status") or {}).get("admission") or {}).get("podSetAssignments") or ()


def _running(sharing: Sequence[RoleRanks]) -> bool:
    """Return whether all pods of the roles exist and are bound, so that no domain remains to be chosen."""
    return all(len(role.made) == role.count and all(pod.node for pod in role.made.values()) for role in sharing)


def _within(
    role: RoleRanks, assignment: kueue.Assignment, values: Sequence[str], count: int
) -> observed_gangs.AssignedDomain:
    above = tuple(zip(assignment.levels[:-1], values[:-1], strict=True))
    return observed_gangs.AssignedDomain(role.name, assignment.levels[-1], values[-1], count=count, above=above)
