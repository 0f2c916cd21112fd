"""Finds the claims and pods that still occupy a plan's devices. Freed devices stay allocated until their pods are gone."""

import math
from collections import Counter
from collections.abc import Iterable
from typing import NamedTuple

from scheduler.common.apiserver import timestamps
from scheduler.controller.lifecycle.views.planning import plugin_capacity
from scheduler.core.model import claims, devices, requests
from scheduler.inputs.cluster import caches, informer_store
from scheduler.inputs.objects import node_devices, pods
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
        planned = [row for row in allocations if row.driver == machine.driver_of(row.device)]
        mine = claims.devices_from_allocations(machine.topology, planned)
        pools = dict.fromkeys((node, *(row.pool for row in allocations)))
        on_pools = {key: claim for pool in pools for key, claim in cache.claim_index.on_pool.get(pool, {}).items()}
        there = [Holder(node, key, claim) for key, claim in on_pools.items() if claim.uid not in own]
        crowding = _crowding(cache, machine, allocations, there) | _in_other_modes(planned, there)
        for holder in there:
            if holder.key in crowding or overlap(mine, _allocated_devices(_rows(holder), machine)):
                others.append(holder)
    return others


def _crowding(
    cache: caches.ClusterCache, machine: node_devices.NodeDevices, wanted: list[claims.Allocation], there: list[Holder]
) -> set[informer_store.Key]:
    """Return the claims that must be deallocated before the `wanted` shares of GPUs and other drivers' devices fit.

    These are the claims of terminating pods if they free enough. Otherwise claims outside all plans are included,
    because the deletion of their evicted pods has not been observed yet.
    """
    crowding: set[informer_store.Key] = set()
    has_others = any(row.driver != machine.driver_of(row.device) for row in wanted)

    def amounts(rows: Iterable[claims.Allocation]) -> Counter[str]:
        rows = list(rows)
        own = Counter(cache.live.catalog().others.taken_by(machine.topology.name, rows) if has_others else {})
        for row in (row for row in rows if row.share_id and row.driver == machine.driver):
            resource = requests.single_device_resource_name(row.device, devices.WHOLE_GPU_MILLI)
            own[resource] += dict(row.consumed).get(claims.MILLI, 0)
        return own

    needed = amounts(wanted)
    held = {holder.key: amounts(_rows(holder)) for holder in there} if needed else {}
    for resource, amount in needed.items():
        taken = {key: own[resource] for key, own in held.items()}
        excess = sum(taken.values()) + amount - requests.default_node_capacity(resource)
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
    allocated: tuple[claims.Allocation, ...], machine: node_devices.NodeDevices
) -> claims.AllocatedDevices:
    """Return the devices that an allocation holds on a node, ignoring devices that the node no longer publishes."""
    known, node = machine.devices(), machine.topology.name
    own = (row for row in allocated if (row.driver, row.pool) == (machine.driver_of(row.device), node))
    return machine.allocated_devices([row for row in own if row.device in known])


def free_at(cache: caches.ClusterCache, new: plans.Plan) -> float:
    """Return the Unix time by which the pods that occupy the plan's devices should have terminated.

    The result is infinity if one of them is not terminating, or if there are none.
    """
    ends = (timestamps.seconds(pod.ends) if pod.ends else math.inf for pod in users(cache, holders(cache, new)))
    return max(ends, default=math.inf)
