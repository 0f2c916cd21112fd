"""Finds the claims and pods that still occupy a plan's devices. Freed devices stay allocated until their pods are gone."""

import math
from collections.abc import Iterable
from typing import NamedTuple

from scheduler.common.apiserver import timestamps
from scheduler.controller.lifecycle.views.planning import plugin_capacity
from scheduler.core.model import claims, devices, nodes
from scheduler.core.model.resource_slices import vendors
from scheduler.inputs.cluster import caches, informer_store
from scheduler.inputs.objects import pods
from scheduler.inputs.objects.claims import Claim
from scheduler.inputs.workloads import plans


class Holder(NamedTuple):
    """An occupant of devices on a node: a claim, or a pod with device plugin resources if `claim` is None."""

    node: str
    key: informer_store.Key
    claim: Claim | None


def holders(cache: caches.ClusterCache, new: plans.Plan) -> list[Holder]:
    """Return the other claims, and the terminating device plugin pods, that still occupy devices which the plan needs."""
    terminating = (pod for each in plugin_capacity.shortages(cache, new) if each.passing for pod in each.holders)
    return [*_claims(cache, new), *(Holder(pod.place, (pod.namespace, pod.name), None) for pod in terminating)]


def _claims(cache: caches.ClusterCache, new: plans.Plan) -> list[Holder]:
    own = {claim.uid for pod in new.pods for claim in pod.claims}
    wanted: dict[str, list[claims.Allocation]] = {}
    for pod in new.pods:
        wanted.setdefault(pod.node, []).extend(row for claim in pod.claims for row in claim.rows)
    others = []
    for node, allocations in wanted.items():
        machine = cache.live.machine(node)
        if machine is None or not machine.driver:
            continue
        mine = claims.devices_from_allocations(
            machine.topology, [row for row in allocations if row.driver != vendors.CPUS]
        )
        there = [
            Holder(node, key, claim)
            for key, claim in cache.claim_index.on_pool.get(node, {}).items()
            if claim.uid not in own
        ]
        crowding = _crowding(cache, allocations, there) | _in_other_modes(allocations, there)
        for holder in there:
            if holder.key in crowding or overlap(mine, _allocated_devices(_rows(holder), machine.topology)):
                others.append(holder)
    return others


def _crowding(
    cache: caches.ClusterCache, wanted: list[claims.Allocation], there: list[Holder]
) -> set[informer_store.Key]:
    """Return the claims that must be deallocated before the `wanted` shares of GPUs and CPUs fit.

    These are the claims of terminating pods if they free enough. Otherwise claims outside all plans are included,
    because the deletion of their evicted pods has not been observed yet.
    """
    crowding: set[informer_store.Key] = set()
    for device, (name, capacity) in {row.device: _capacity(cache, row) for row in wanted if row.share_id}.items():
        taken = {holder.key: _consumed(_rows(holder), device, name) for holder in there}
        excess = sum(taken.values()) + _consumed(wanted, device, name) - capacity
        if excess <= 0:
            continue
        terminating, unplanned = set(), set()
        for holder in (holder for holder in there if taken[holder.key]):
            own = users(cache, [holder])
            if all(pod.deleting or pod.finished for pod in own):
                terminating.add(holder.key)
            elif not any(pod.uid in cache.plans.holders for pod in own):
                unplanned.add(holder.key)
        crowding |= terminating if sum(taken[key] for key in terminating) >= excess else terminating | unplanned
    return crowding


def _in_other_modes(wanted: list[claims.Allocation], there: list[Holder]) -> set[informer_store.Key]:
    """Return the claims that share a GPU of the `wanted` shares in another mode."""
    modes = {row.device: row.sharing for row in wanted if row.sharing is not None}
    shares = ((holder, row) for holder in there for row in _rows(holder) if row.device in modes)
    return {holder.key for holder, row in shares if row.sharing not in (None, modes[row.device])}


def _rows(holder: Holder) -> tuple[claims.Allocation, ...]:
    return holder.claim.rows or () if holder.claim is not None else ()


def _capacity(cache: caches.ClusterCache, row: claims.Allocation) -> tuple[str, int]:
    """Return the name and size of the capacity that limits the shares of an allocation result's device."""
    if row.driver != vendors.CPUS:
        return claims.MILLI, devices.WHOLE_GPU_MILLI
    groups = (each for each in cache.live.catalog().foreign if row.device in each.divided and row.pool in each.nodes)
    sizes = (size.value for group in groups for size in group.divided[row.device].values())
    return row.consumed[0][0], int(next(sizes, 0))


def _consumed(rows: Iterable[claims.Allocation], device: str, capacity: str) -> int:
    """Return how much of one capacity of `device` the allocation results `rows` consume."""
    return sum(dict(row.consumed).get(capacity, 0) for row in rows if row.share_id and row.device == device)


def users(cache: caches.ClusterCache, device_holders: list[Holder]) -> list[pods.Pod]:
    """Return the existing pods that use the devices of the given claims or device plugin allocations."""
    several = (cache.gangs.users(holder.claim) if holder.claim else (holder.key,) for holder in device_holders)
    keys = dict.fromkeys(key for own in several for key in own)
    return [pod for pod in map(cache.pod, keys) if pod is not None]


def overlap(allocated: claims.AllocatedDevices, other: claims.AllocatedDevices) -> bool:
    """Return whether two allocations on one node conflict over a GPU, partition, NIC or accelerator."""
    if allocated.nic_mask & other.nic_mask or set(allocated.accelerators) & set(other.accelerators):
        return True
    mine, theirs = allocated.milli_by_gpu, other.milli_by_gpu
    if any(mine[gpu] + theirs[gpu] > devices.WHOLE_GPU_MILLI for gpu in mine.keys() & theirs.keys()):
        return True
    cut, others_cut = {gpu for gpu, _ in allocated.partitions}, {gpu for gpu, _ in other.partitions}
    if cut & theirs.keys() or others_cut & mine.keys():
        return True
    return any(a == b and x & y for a, x in allocated.partitions for b, y in other.partitions)


def _allocated_devices(
    allocated: tuple[claims.Allocation, ...], machine: nodes.NodeTopology
) -> claims.AllocatedDevices:
    """Return the devices that an allocation holds on a node, ignoring devices that the node no longer publishes."""
    known = claims.devices_by_any_published_name(machine)
    return claims.devices_from_allocations(
        machine, [row for row in allocated if row.pool == machine.name and row.device in known]
    )


def free_at(cache: caches.ClusterCache, new: plans.Plan) -> float:
    """Return the Unix time by which the pods that occupy the plan's devices should have terminated.

    The result is infinity if one of them is not terminating, or if there are none.
    """
    ends = (timestamps.seconds(pod.ends) if pod.ends else math.inf for pod in users(cache, holders(cache, new)))
    return max(ends, default=math.inf)
