"""Builds a smaller gang from the running pods of a gang whose other pods are missing or have no devices yet.

The leader uses it to adopt those pods, so that their devices are not foreign usage, and to free the devices of missing
pods.
"""

import math
from collections.abc import Callable, Sequence
from dataclasses import replace

from scheduler.controller.lifecycle.views import allocated_devices, gang_views, large_jobs, workload_priorities
from scheduler.core.model import annotations, gangs, requests
from scheduler.inputs.cluster import fleet
from scheduler.inputs.workloads import (
    gang_builder,
    gang_specs,
    identities,
    observed_gangs,
    operators,
    recognition,
    roles,
)

type Holds = Callable[[observed_gangs.Member, requests.PodRequest | None], bool]
"""A predicate for whether a member has all its devices. If the request is None, the pod's own request applies."""


def remaining(
    view: gang_views.GangView, workload: observed_gangs.ObservedGang, compiled: fleet.Compiled
) -> observed_gangs.ObservedGang | None:
    """Return the gang restricted to the pods that hold devices, with ranks renumbered, or None if no pod runs."""

    def holds(member: observed_gangs.Member, asked: requests.PodRequest | None) -> bool:
        return allocated_devices.grant_of(view.cache, member.pod, asked or requests.PodRequest(), compiled) is not None

    return _part(view, workload, holds, compiled)


def allocated(
    view: gang_views.GangView, workload: observed_gangs.ObservedGang, compiled: fleet.Compiled
) -> observed_gangs.ObservedGang | None:
    """Return the gang restricted to pods with allocated claims, even for unpublished devices, or None if no pod runs."""

    def holds(member: observed_gangs.Member, _: requests.PodRequest | None) -> bool:
        return any(claim.rows for claim in allocated_devices.claims_of(view.cache, member.pod).values())

    return _part(view, workload, holds, compiled)


def present(
    view: gang_views.GangView, workload: observed_gangs.ObservedGang, compiled: fleet.Compiled
) -> observed_gangs.ObservedGang | None:
    """Return a running gang restricted to its existing pods, including those that await devices, or None if no pod runs.

    Pods that need no devices are omitted, as in a complete gang.
    """

    def there(member: observed_gangs.Member, asked: requests.PodRequest | None) -> bool:
        pod = member.pod
        claimed = all(view.cache.claim(pod.namespace, ref.claim) for ref in pod.claims)
        if not claimed or pod.deleting or pod.is_finished_or_abandoned or recognition.foreign_gate(pod):
            return False
        return roles.has_devices(asked or view.submitted(pod, compiled))

    part = _part(view, workload, there, compiled)
    if part is None or part.gang is None or not operators.of(workload.identity).is_group:
        return part and large_jobs.with_surplus(part, workload.surplus)
    least = workload.gang.min_pods_to_start if workload.gang is not None else workload.min_member or math.inf
    return part if part.gang.size >= least else None  # below the minimum, the pods would stay unbound or idle


def _part(
    view: gang_views.GangView, workload: observed_gangs.ObservedGang, holds: Holds, compiled: fleet.Compiled
) -> observed_gangs.ObservedGang | None:
    try:
        part = of(workload, holds, lambda member: view.wanted(member.pod, compiled), view.tenant(workload))
        if part is None or part.gang is None or workload.gang is not None:
            return part
        members = view.cache.gangs.members(identities.base(workload.identity).key)
        owner = view.owner(workload.identity)
        part = replace(part, gang=gang_builder.with_standing(part.gang, owner, members, view.objects))
        return workload_priorities.WorkloadPriorities(view.cache).apply(part)
    except gang_specs.NotYet, ValueError:
        return None


def of(
    workload: observed_gangs.ObservedGang,
    holds: Holds,
    request_of: Callable[[observed_gangs.Member], requests.PodRequest],
    tenant: str,
) -> observed_gangs.ObservedGang | None:
    """Return the gang restricted to the members that satisfy `holds`, with ranks renumbered.

    Return None if none of them is bound or ungated for a node. `tenant` is used if the gang must be derived from its
    pods alone.
    """
    if workload.problem:
        return None
    asked = {rank: role.request for rank, role, _ in workload.gang.pods_in_rank_order()} if workload.gang else {}
    left = [member for member in workload.members if holds(member, asked.get(member.rank))]
    if not any(member.pod.place for member in left):
        return None
    if workload.gang is None:
        gang = replace(
            _of_pods(workload.identity.key, left, request_of),
            tenant=tenant,
            parents=identities.parents(workload.identity),
        )
        return _closed_up(workload, gang, left)
    return _closed_up(
        workload, gangs.subset_without_topology_rules(workload.gang, {member.rank for member in left}), left
    )


def some(
    workload: observed_gangs.ObservedGang, members: Sequence[observed_gangs.Member]
) -> observed_gangs.ObservedGang:
    """Return the gang restricted to `members`, which are in rank order, keeping every constraint that can still apply."""
    assert workload.gang is not None
    return _closed_up(workload, gangs.subset_by_ranks(workload.gang, (member.rank for member in members)), members)


def _closed_up(
    workload: observed_gangs.ObservedGang, gang: gangs.Gang, left: Sequence[observed_gangs.Member]
) -> observed_gangs.ObservedGang:
    """Return a complete workload of `gang` and the members `left`, with ranks renumbered from 0."""
    names = [role.name for _, role, _ in gang.pods_in_rank_order()]
    members = tuple(
        replace(member, rank=rank, role=name, number=member.written_rank)
        for rank, (member, name) in enumerate(zip(left, names, strict=True))
    )
    return replace(
        workload, gang=gang, members=members, missing=0, surplus=0, waiting_for="", hold_cause=None, problem=""
    )


def _of_pods(
    name: str, left: list[observed_gangs.Member], request_of: Callable[[observed_gangs.Member], requests.PodRequest]
) -> gangs.Gang:
    """Build a gang from its pods alone, because its real roles are unknown until all its pods exist."""
    roles: list[gangs.Role] = []
    for member in left:
        request = request_of(member)
        if roles and roles[-1].request == request:
            roles[-1] = replace(roles[-1], count=roles[-1].count + 1)
        else:
            roles.append(gangs.Role(f"pods-{len(roles)}", 1, request))
    wishes = [annotations.parse_ignoring_errors(member.pod.annotations) for member in left]
    return gangs.Gang(
        name,
        tuple(roles),
        priority=min(member.pod.priority for member in left),
        preemptible=all(wish.preemptible is not False for wish in wishes),
        movable=all(gang_builder.is_replaceable(member.pod) for member in left),
        time_limit_s=next(filter(None, (each.time_limit_s for each in wishes)), 0.0),
        soft_limit_s=next(filter(None, (each.soft_limit_s for each in wishes)), 0.0),
        notice_s=next(filter(None, (each.notice_s for each in wishes)), 0.0),
        resumable=annotations.combine_resumable_values(each.resumable for each in wishes),
        decision_id=next((wish.decision_id for wish in wishes if wish.decision_id), ""),
    )
