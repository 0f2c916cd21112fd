"""Explains why a gang does not fit: the blocking constraint, the domain closest to fitting, and its shortfall."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import causes, gangs, node_constraints, reasons, requests
from scheduler.core.model.causes import Cause
from scheduler.core.placement.feasibility import domain_capacity, node_capacity, short_resources, unsuited_nodes
from scheduler.core.snapshot import demands, fleet_caches, node_masks, snapshots, topologies

type Ints = NDArray[np.int64]

ALL_ROLES = Cause.from_facts("Roles", roles=())


def unknown_level_rejection(
    gang: gangs.Gang, level: str, referring_fields: Sequence[str], known_levels: Sequence[str]
) -> reasons.Rejection:
    """Return the permanent rejection of a gang whose `referring_fields` name a topology level that the cluster lacks."""
    cause = Cause.from_facts("UnknownLevel", fields=tuple(referring_fields), levels=tuple(known_levels))
    return reasons.Rejection(gang.name, reasons.Reason.NO_SUCH_LEVEL, level, permanent=True, causes=(cause,))


def diagnose_rejection(
    snapshot: snapshots.Snapshot,
    gang: gangs.Gang,
    role_requests: Sequence[demands.CompiledRequest],
    within_domain: int = 0,
) -> reasons.Rejection:
    """Diagnose why the engine found no placement for a gang, and return the rejection.

    Parameters
    ----------
    role_requests : sequence of Demand
        One per role.
    within_domain : int
        The vertex of the domain that was searched.

    Notes
    -----
    The rejection is permanent if the gang does not fit even the empty cluster. That result is cached by gang and
    topology. The reason is the first that applies:

    1. `NO_SUCH_DEVICE` if no GPU matches the pod, `NO_SUCH_NODE` if no node with such GPUs matches its selector or
       affinity, or `TAINTS` if all those nodes have untolerated taints. Taints change, so `TAINTS` is never permanent.
    2. The resource of which the cluster has too little, alone or in combination. It is `SHAPE` if enough GPUs are free
       but scattered over nodes, and `TOO_LARGE` if even the empty cluster has too little.
    3. `DOMAIN` if no domain of the required level has enough.
    4. `SEGMENT` or `SPREAD` if that constraint reduces the capacity below the pod count.
    5. If the roles fit separately but not together, the shortage of their identical pods or of their total resources.
    6. `SEARCH_LIMIT`, the only reason that does not prove infeasibility.
    """
    impossible = find_permanent_rejection(snapshot.topology, gang)
    if impossible is not None:
        return impossible
    block = _find_rejection_by_counts(snapshot, gang, role_requests, within_domain)
    if block is None:
        is_cut_off = any(node_capacity.is_device_search_incomplete(snapshot, pod) for pod in role_requests)
        cause = causes.DEVICE_SEARCH_CUT_OFF if is_cut_off else causes.UNPROVEN
        block = reasons.Rejection("", reasons.Reason.SEARCH_LIMIT, gang.constraint.required, causes=(cause,))
    return block.for_gang(gang)


def find_permanent_rejection(fleet: topologies.Topology, gang: gangs.Gang) -> reasons.Rejection | None:
    """Return a permanent rejection if the gang provably does not fit the empty cluster, otherwise None."""
    roles = gang.roles
    if node_masks.has_tainted_node(fleet) or any(_has_transient_constraints(role.request.nodes) for role in roles):
        roles = tuple(
            replace(role, request=role.request.map_node_constraints(lambda nodes: nodes.permanent_constraints))
            for role in roles
        )
    block = _rejection_in_empty_cluster(fleet, roles, gang.constraint, gang.min_member, gang.balances)
    return None if block is None else block.for_gang(gang, permanent=True)


def _has_transient_constraints(nodes: node_constraints.NodeConstraints) -> bool:
    """Return whether node constraints exclude domains, or have a requirement that applies only for the time being."""
    return bool(nodes.closed) or any(requirement.passing for requirement in nodes.selector)


def without_transient_constraints(gang: gangs.Gang) -> gangs.Gang:
    """Return a copy of the gang that ignores transient node constraints: taints, excluded domains and inter-pod rules."""
    return gangs.map_node_constraints(gang, lambda nodes: nodes.permanent_constraints)


def list_free_and_needed_totals(
    snapshot: snapshots.Snapshot, role_requests: Sequence[demands.CompiledRequest], pods_per_role: Sequence[int]
) -> Iterator[tuple[reasons.Reason, str, Ints, int]]:
    """Yield ``(reason, unit, free amount per domain, total needed by all roles)`` for GPUs, CPU, memory and pod slots."""
    whole = [pod.gpus if pod.kind is requests.RequestKind.WHOLE else 0 for pod in role_requests]
    tree, up = snapshot.topology.tree, snapshot.up
    per_pod = (
        (reasons.Reason.GPUS, "GPUs", whole, np.bitwise_count(snapshot.free_mask).astype(np.int64)),
        (reasons.Reason.CPU, "milli-CPU", [pod.cpu_milli for pod in role_requests], snapshot.cpu_free),
        (reasons.Reason.MEMORY, "MiB of memory", [pod.memory_mib for pod in role_requests], snapshot.memory_free),
        (reasons.Reason.PODS, "pod slots", [1] * len(role_requests), snapshot.pods_free),
    )
    for reason, unit, each, free in per_pod:
        need = sum(count * units for count, units in zip(pods_per_role, each, strict=True))
        if need:
            yield reason, unit, tree.sum_by_domain(np.maximum(free, 0) * up), need


def minimum_pod_counts_by_role(gang: gangs.Gang) -> list[int]:
    """Return the pod count of each role at the gang's minimum size, rounded up to whole segments.

    A segment is a group of consecutive pods of a role that must share one domain.
    """
    counts: list[int] = []
    left = gang.min_pods_to_start
    for role in gang.roles:
        step = role.segment.size if role.segment else 1
        counts.append(min(role.count, -(-max(left, 0) // step) * step))
        left -= counts[-1]
    return counts


def list_partial_gang_sizes(gang: gangs.Gang) -> Iterator[list[int]]:
    """Yield the pod counts per role for each size to which a gang can be cut from its highest ranks, smallest first.

    A segment, a group of pods that must share one domain, is never split.
    """
    counts = [0] * len(gang.roles)
    for row, role in enumerate(gang.roles):
        step = role.segment.size if role.segment else 1
        for count in range(step, role.count + 1, step):
            counts[row] = count
            yield list(counts)


@fleet_caches.cache_per_topology(4096)
def _rejection_in_empty_cluster(
    fleet: topologies.Topology,
    roles: tuple[gangs.Role, ...],
    constraint: gangs.TopologyConstraint,
    min_member: int,
    balances: tuple[gangs.Balance, ...],
) -> reasons.Rejection | None:
    """Return why a gang does not fit the empty cluster, or None if counts do not rule it out."""
    gang = gangs.Gang("", roles, constraint=constraint, min_member=min_member, balances=balances)
    wanted = [demands.compile_pod_request(fleet, role.request) for role in gang.roles]
    block = _find_rejection_by_counts(node_capacity.empty_cluster_snapshot(fleet), gang, wanted)
    if block and not block.level and block.reason in reasons.COUNTABLE_SHORTAGES and block.resource != "pods":
        return replace(block, reason=reasons.Reason.TOO_LARGE)
    return block


def _find_rejection_by_counts(
    snapshot: snapshots.Snapshot,
    gang: gangs.Gang,
    role_requests: Sequence[demands.CompiledRequest],
    within_domain: int = 0,
) -> reasons.Rejection | None:
    """Return why the gang's minimum size does not fit the snapshot, or None if counts do not rule it out."""
    counts = minimum_pod_counts_by_role(gang)
    for role, pod, count in zip(gang.roles, role_requests, counts, strict=True):
        if not count:
            continue
        limit = domain_capacity.resolve_role_constraints(snapshot.topology.tree, gang.constraint, role)
        block = find_rejection_for_role(snapshot, pod, limit, count, within_domain)
        if block:
            all_roles = (
                _rejection_for_roles_together(snapshot, gang, role_requests, counts, within_domain)
                if len(gang.roles) > 1
                else None
            )
            if all_roles and _lacks_more_of_same_resource(all_roles, block):
                return all_roles.with_causes_prepended(ALL_ROLES)
            block = (
                block.with_causes_prepended(Cause.from_facts("Role", role=role.name)) if len(gang.roles) > 1 else block
            )
            return block.with_causes_appended(
                *unsuited_nodes.list_spread_rule_causes(snapshot.topology.tree, gang, pod)
            )
    if len(gang.roles) < 2:
        return None
    for group in gang.colocated_role_groups:
        rows = [gang.roles.index(role) for role in group]
        free = tuple(replace(role, constraint=gangs.TopologyConstraint()) for role in group)
        part = replace(
            gang,
            roles=free,
            min_member=0,
            constraint=domain_capacity.coarsest_constraint_of_roles(snapshot.topology.tree, group),
        )
        own = [role_requests[row] for row in rows], [counts[row] for row in rows]
        block = _rejection_for_roles_together(snapshot, part, *own, within_domain)
        if block:
            return block.with_causes_prepended(Cause.from_facts("Roles", roles=tuple(role.name for role in group)))
    block = _rejection_for_roles_together(snapshot, gang, role_requests, counts, within_domain)
    return block and block.with_causes_prepended(ALL_ROLES)


def _lacks_more_of_same_resource(rejection: reasons.Rejection, other: reasons.Rejection) -> bool:
    """Return whether `rejection` reports a larger shortfall than `other`, of the same resource in the same domain."""
    return rejection.missing > other.missing and replace(rejection, missing=other.missing, causes=other.causes) == other


def _rejection_for_roles_together(
    snapshot: snapshots.Snapshot,
    gang: gangs.Gang,
    role_requests: Sequence[demands.CompiledRequest],
    pods_per_role: Sequence[int],
    within_domain: int,
) -> reasons.Rejection | None:
    """Return why the roles do not fit in one domain together, or None if counts do not rule that out."""
    alike, summed = (
        block(snapshot, gang, role_requests, pods_per_role, within_domain)
        for block in (_rejection_for_identical_roles, _rejection_for_total_resources)
    )
    return summed if alike is None or (summed and _lacks_more_of_same_resource(summed, alike)) else alike


def _rejection_for_identical_roles(
    snapshot: snapshots.Snapshot,
    gang: gangs.Gang,
    role_requests: Sequence[demands.CompiledRequest],
    pods_per_role: Sequence[int],
    within_domain: int,
) -> reasons.Rejection | None:
    """Merge the unconstrained roles with identical requests, and return a rejection if their combined pods do not fit."""
    together: dict[gangs.Role, tuple[demands.CompiledRequest, int]] = {}
    for role, pod, count in zip(gang.roles, role_requests, pods_per_role, strict=True):
        unnamed = gangs.Role("", 1, role.request)
        if replace(role, name="", count=1) == unnamed and not role.request.caps:
            _, earlier_pods = together.get(unnamed, (pod, 0))
            together[unnamed] = pod, earlier_pods + count
    for role, (pod, need) in together.items():
        limit = domain_capacity.resolve_role_constraints(snapshot.topology.tree, gang.constraint, role)
        block = find_rejection_for_role(snapshot, pod, limit, need, within_domain) if need else None
        if block:
            return block
    return None


def find_rejection_for_role(
    snapshot: snapshots.Snapshot,
    pod: demands.CompiledRequest,
    constraints: domain_capacity.RoleConstraints,
    pods_needed: int,
    within_domain: int = 0,
    before: Ints | None = None,
) -> reasons.Rejection | None:
    """Return why `pods_needed` pods of one role do not fit in `within_domain`, or None if they do.

    Parameters
    ----------
    before : ndarray of int64, shape (N,), optional
        For each node, the number of identical pods that are placed there first.

    Notes
    -----
    The result is exact: the role on its own has a placement if and only if this returns None. The exception is an
    incomplete search for constrained devices, after which None means only that no shortage is proven.
    """
    fabric_tree = snapshot.topology.tree
    counts = node_capacity.count_fitting_pods_by_node(snapshot, pod, upper_bound=True)
    if within_domain:
        counts *= short_resources.node_mask_of_domain(snapshot, within_domain)
    if before is not None:
        counts = (counts - before).astype(np.int32)
    capacity = domain_capacity.count_fitting_pods_by_domain(fabric_tree, counts, constraints)
    vertex, most = domain_capacity.find_domain_fitting_most_pods(fabric_tree, capacity, within_domain)
    if most >= pods_needed:
        return None
    level = fabric_tree.levels[constraints.required] if constraints.required else ""
    if not pod.eligible.any():
        return unsuited_nodes.no_eligible_node_rejection(snapshot.topology, pod, level, pods_needed)
    nearest = fabric_tree.names[vertex] if vertex >= 0 else ""
    if int(counts.sum(dtype=np.int64)) < pods_needed:
        block = short_resources.resource_shortage_rejection(snapshot, pod, pods_needed, vertex, within_domain, before)
        block = block if block.level == level else replace(block, level=level)
    else:
        block = reasons.Rejection(
            "",
            _blocking_topology_reason(snapshot, counts, constraints, pods_needed),
            level,
            nearest,
            pods_needed - most,
        )
    return block.with_causes_appended(*unsuited_nodes.list_node_exclusion_causes(snapshot.topology, pod))


def _blocking_topology_reason(
    snapshot: snapshots.Snapshot,
    fitting_pods_by_node: node_capacity.Counts,
    constraints: domain_capacity.RoleConstraints,
    pods_needed: int,
) -> reasons.Reason:
    """Return which topology constraint blocks a role for which the cluster has enough total capacity.

    The required domain, the segments and the spread limit are added in that order, and the first that blocks is
    returned.
    """
    fabric_tree = snapshot.topology.tree

    def holds(without: domain_capacity.RoleConstraints) -> bool:
        return (
            domain_capacity.find_domain_fitting_most_pods(
                fabric_tree, domain_capacity.count_fitting_pods_by_domain(fabric_tree, fitting_pods_by_node, without)
            ).pods
            >= pods_needed
        )

    no_spread = constraints.without_pod_limits()
    if not holds(no_spread.with_segments(())):
        return reasons.Reason.DOMAIN
    if constraints.segment == domain_capacity.NO_LEVEL:
        return reasons.Reason.SPREAD
    if not constraints.pod_limits_by_level or not holds(no_spread):
        return reasons.Reason.SEGMENT
    return reasons.Reason.SPREAD


def _rejection_for_total_resources(
    snapshot: snapshots.Snapshot,
    gang: gangs.Gang,
    role_requests: Sequence[demands.CompiledRequest],
    pods_per_role: Sequence[int],
    within_domain: int,
) -> reasons.Rejection | None:
    """Return a rejection if no domain of the required level has enough of some resource for all roles together."""
    fabric_tree = snapshot.topology.tree
    end, top = int(fabric_tree.end[within_domain]), int(fabric_tree.level[within_domain])
    level = fabric_tree.level_index(gang.constraint.required) if gang.constraint.required else 0
    vertices = np.flatnonzero(fabric_tree.level[within_domain:end] == max(level or 0, top)) + within_domain
    for reason, unit, free, need in (
        list_free_and_needed_totals(snapshot, role_requests, pods_per_role) if len(vertices) else ()
    ):
        best = int(vertices[np.argmax(free[vertices])])
        lacking = need - int(free[best])
        if lacking > 0:
            names = gang.constraint.required, fabric_tree.names[best]
            return reasons.Rejection("", reason, *names, lacking, unit)
    return None
