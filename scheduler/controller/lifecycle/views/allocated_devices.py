"""Reconstructs which devices a gang's pods already hold, from their allocated claims or device plugin requests."""

from dataclasses import replace

from scheduler.core.model import device_rules, requests
from scheduler.core.model.resource_slices import vendors
from scheduler.core.snapshot import snapshots
from scheduler.inputs.cluster import caches, fleet, foreign_usage, ownership, shared_claims
from scheduler.inputs.node_rules import dynamic_resources
from scheduler.inputs.objects import claims, pods
from scheduler.inputs.workloads import observed_gangs, plans


def claims_of(cache: caches.ClusterCache, pod: pods.Pod) -> dict[str, claims.Claim]:
    """Return the pod's existing ResourceClaims by name, except shared claims that are accounted to another pod."""
    lent = shared_claims.borrowed(pod, cache)
    named = ((ref.claim, cache.claim(pod.namespace, ref.claim)) for ref in pod.claims if ref.claim)
    return {name: claim for name, claim in named if claim is not None and name not in lent}


def grants(
    cache: caches.ClusterCache, workload: observed_gangs.ObservedGang, compiled: fleet.Compiled
) -> tuple[snapshots.Grant, ...] | None:
    """Return the node and devices that each pod already has, in rank order, or None unless every pod has its devices."""
    if workload.gang is None or len(workload.members) < workload.gang.min_pods_to_start:
        return None
    asked = {rank: role.request for rank, role, _ in workload.gang.pods_in_rank_order()}
    grants = []
    for member in workload.members:
        grant = grant_of(cache, member.pod, asked[member.rank], compiled)
        if grant is None:
            return None
        grants.append(grant)
    return tuple(grants)


def grant_of(
    cache: caches.ClusterCache, pod: pods.Pod, asked: requests.PodRequest, compiled: fleet.Compiled
) -> snapshots.Grant | None:
    """Return the node and devices that a pod already holds, through fully allocated claims or a device plugin, or None."""
    if shared_claims.holder(pod, cache) is not None:
        return None  # the shared claim is accounted to the other pod
    if pod.plugin_devices and (of_plugin := _of_plugin(cache, pod, asked, compiled)) is not None:
        return of_plugin
    plans = cache.live.options.plans
    rows = [row for claim in _allocated_for(cache, pod) for row in claim.rows or ()]
    pools = foreign_usage.by_pool(row for row in rows if plans(row) or row.driver in vendors.NICS)
    planned = (cache.claim(pod.namespace, ref.claim) for ref in ownership.claims_muster_may_allocate(pod, cache))
    allocated = all(claim is not None and claim.rows is not None for claim in planned)
    node = pod.node or next(iter(pools), "")
    row, machine = compiled.topology.row.get(node), cache.live.machine(node)
    if not allocated or row is None or machine is None or not pools:
        return None
    allocated_devices = foreign_usage.devices(machine, pools.get(node, ()))
    if allocated_devices is None and all(each.is_shared_nic for each in rows):
        allocated_devices = snapshots.Grant(row)
    if allocated_devices is None:
        return None
    others = {} if all(map(plans, rows)) else cache.live.catalog().others.taken_by(node, rows)
    beside = sum(row.driver != machine.driver_of(row.device) for row in rows)
    resources = tuple(sorted((*_alternative_with(beside, asked).resources, *others.items())))
    return replace(
        allocated_devices, node=row, cpu_milli=asked.cpu_milli, memory_mib=asked.memory_mib, resources=resources, pods=1
    )


def _alternative_with(count: int, asked: requests.PodRequest) -> requests.PodRequest:
    """Return the first of a pod's alternatives that has so many devices of other drivers, or else the preferred one."""

    def matches(rules: device_rules.DeviceRules) -> bool:
        return count == sum(
            each.count for each in rules.requests if each.kind == device_rules.OTHER and each.candidates
        )

    return next(
        (each for each in (asked, *asked.alternatives) if count and any(map(matches, each.device_rules))), asked
    )


def _allocated_for(cache: caches.ClusterCache, pod: pods.Pod) -> list[claims.Claim]:
    """Return the allocated claims whose devices belong to the pod's grant, also if kube-scheduler has allocated some."""
    allocated = [claim for claim in claims_of(cache, pod).values() if claim.rows]
    others = {claim.name for claim in allocated if not any(map(cache.live.options.plans, claim.rows or ()))}
    if others:
        others.difference_update(dynamic_resources.claims_planned_for(pod, cache))
    return [claim for claim in allocated if claim.name not in others]


def _of_plugin(
    cache: caches.ClusterCache, pod: pods.Pod, asked: requests.PodRequest, compiled: fleet.Compiled
) -> snapshots.Grant | None:
    """Return a pod's allocation of device plugin resources on the node to which it is bound or tied by affinity, or None."""
    row, machine = compiled.topology.row.get(pod.place), cache.live.machine(pod.place)
    if pod.is_finished_or_abandoned or row is None or machine is None:
        return None
    use = snapshots.Grant(row, cpu_milli=asked.cpu_milli, memory_mib=asked.memory_mib, resources=asked.resources)
    allocated = foreign_usage.with_plugin_devices(use, machine, pod.plugin_devices)
    return allocated if allocated.mask or allocated.accelerators else None


def standing(cache: caches.ClusterCache, workload: observed_gangs.ObservedGang, compiled: fleet.Compiled) -> plans.Plan:
    """Reconstruct a gang's plan from its already allocated claims."""
    planned = []
    for member in workload.members:
        own, granted = claims_of(cache, member.pod).values(), {claim.uid for claim in _allocated_for(cache, member.pod)}
        had = tuple(
            plans.PlannedClaim(claim.name, claim.uid, claim.rows)
            for claim in own
            if claim.rows is not None and (claim.uid in granted or not _has_only_nics(claim))
        )
        node = member.pod.node or next((claim.node for claim in own if claim.node), member.pod.place)
        planned.append(plans.PlannedPod(member.written_rank, member.role, member.pod.name, member.pod.uid, node, had))
    return plans.Plan(workload.identity, tuple(planned), 0)


def _has_only_nics(claim: claims.Claim) -> bool:
    """Return whether a claim holds only NICs of a network driver. Outside a grant, it is accounted on its own."""
    return bool(claim.rows) and all(row.driver in vendors.NICS for row in claim.rows or ())


def unplugged(cache: caches.ClusterCache, pod: pods.Pod, compiled: fleet.Compiled) -> bool:
    """Return whether a pod's node was removed, or became unschedulable and lost the pod's devices before binding.

    The second case does not apply to a pod without a controller, which waits for the node to recover.
    """
    place = pod.place
    if not place or cache.live.node(place) is None:
        return bool(place) and place not in compiled.topology.row
    replaceable = not pod.node and bool(pod.owner.uid)
    return replaceable and compiled.closes(place, pod.nodes) and _unpublished(cache, pod, compiled)


def hidden(cache: caches.ClusterCache, workload: observed_gangs.ObservedGang, compiled: fleet.Compiled) -> str:
    """Return an existing node that no longer publishes the devices of a running or ungated pod of the gang, or ""."""
    there = (member.pod for member in workload.members if cache.live.node(member.pod.place))
    live_pods = (pod for pod in there if not (pod.finished or unplugged(cache, pod, compiled)))
    return next((pod.place for pod in live_pods if _unpublished(cache, pod, compiled)), "")


def _unpublished(cache: caches.ClusterCache, pod: pods.Pod, compiled: fleet.Compiled) -> bool:
    """Return whether a pod has devices that its node does not publish now."""
    plans = cache.live.options.plans
    allocations = [row for claim in claims_of(cache, pod).values() for row in claim.rows or () if plans(row)]
    machine = cache.live.machine(pod.place) if pod.place in compiled.topology.row else None
    return bool(allocations) and (machine is None or foreign_usage.devices(machine, allocations) is None)
