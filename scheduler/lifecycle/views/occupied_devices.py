"""Which claims still have the devices of a plan: what a gang gave back stays allocated until its last pod is gone."""

import math
from collections.abc import Iterable
from typing import NamedTuple

from scheduler.cluster import mirror, world
from scheduler.common.apiserver import timestamps
from scheduler.lifecycle.views import plugin_capacity
from scheduler.model import claims, devices, nodes
from scheduler.objects import pods
from scheduler.objects.claims import Claim
from scheduler.workloads import plans


class Holder(NamedTuple):
    """A claim that has devices of a node, as the mirror has it; or without a claim, a pod that has those of a plugin."""

    node: str
    key: mirror.Key
    claim: Claim | None


def holders(known: world.World, new: plans.Plan) -> list[Holder]:
    """Return the claims that have a device which a plan gives to another, and the pods that have to end before it fits."""
    ending = (pod for each in plugin_capacity.shortages(known, new) if each.passing for pod in each.holders)
    return [*_claims(known, new), *(Holder(pod.place, (pod.namespace, pod.name), None) for pod in ending)]


def _claims(known: world.World, new: plans.Plan) -> list[Holder]:
    own = {claim.uid for pod in new.pods for claim in pod.claims}
    wanted: dict[str, list[claims.Allocation]] = {}
    for pod in new.pods:
        wanted.setdefault(pod.node, []).extend(row for claim in pod.claims for row in claim.rows)
    others = []
    for node, allocations in wanted.items():
        machine = known.live.machine(node)
        if machine is None or not machine.driver:
            continue
        mine = claims.held(machine.topology, allocations)
        there = [Holder(node, key, claim) for key, claim in known.on_pool.get(node, {}).items() if claim.uid not in own]
        crowding = _crowding(known, allocations, there)
        for holder in there:
            if holder.key in crowding or overlap(mine, _held(_rows(holder), machine.topology)):
                others.append(holder)
    return others


def _crowding(known: world.World, wanted: list[claims.Allocation], there: list[Holder]) -> set[mirror.Key]:
    """Return the claims that have to go before some shares fit on their GPUs, beside all that stay.

    Those of pods that end, where that suffices. Otherwise the deletion of pods that have to leave was not seen yet.
    """
    crowding: set[mirror.Key] = set()
    for device in {row.device for row in wanted if row.share_id}:
        taken = {holder.key: _milli(_rows(holder), device) for holder in there}
        excess = sum(taken.values()) + _milli(wanted, device) - devices.WHOLE_GPU_MILLI
        if excess <= 0:
            continue
        ending, unplanned = set(), set()
        for holder in (holder for holder in there if taken[holder.key]):
            own = users(known, [holder])
            if all(pod.deleting or pod.finished for pod in own):
                ending.add(holder.key)
            elif not any(pod.uid in known.holders for pod in own):
                unplanned.add(holder.key)
        crowding |= ending if sum(taken[key] for key in ending) >= excess else ending | unplanned
    return crowding


def _rows(holder: Holder) -> tuple[claims.Allocation, ...]:
    return holder.claim.rows or () if holder.claim is not None else ()


def _milli(rows: Iterable[claims.Allocation], device: str) -> int:
    """Return what some rows have of a GPU as shares."""
    return sum(dict(row.consumed).get(claims.MILLI, 0) for row in rows if row.share_id and row.device == device)


def users(known: world.World, holding: list[Holder]) -> list[pods.Pod]:
    """Return the pods of some holders."""
    several = (known.gangs.users(holder.claim) if holder.claim else (holder.key,) for holder in holding)
    keys = dict.fromkeys(key for own in several for key in own)
    return [pod for pod in map(known.pod, keys) if pod is not None]


def overlap(held: claims.AllocatedHolding, other: claims.AllocatedHolding) -> bool:
    """Return whether two holders can't have their devices at the same time."""
    if held.nic_mask & other.nic_mask or set(held.accelerators) & set(other.accelerators):
        return True
    mine, theirs = held.by_gpu, other.by_gpu
    if any(mine[gpu] + theirs[gpu] > devices.WHOLE_GPU_MILLI for gpu in mine.keys() & theirs.keys()):
        return True
    cut, others_cut = {gpu for gpu, _ in held.partitions}, {gpu for gpu, _ in other.partitions}
    if cut & theirs.keys() or others_cut & mine.keys():
        return True
    return any(a == b and x & y for a, x in held.partitions for b, y in other.partitions)


def _held(allocated: tuple[claims.Allocation, ...], machine: nodes.NodeTopology) -> claims.AllocatedHolding:
    """Return what a claim has of a machine, devices that it does not publish any more left out."""
    known = claims.published(machine)
    return claims.held(machine, [row for row in allocated if row.pool == machine.name and row.device in known])


def free_at(known: world.World, new: plans.Plan) -> float:
    """Return when the last grace period ends of the pods that have devices of a plan, by the wall clock; infinite for never."""
    ends = (timestamps.seconds(pod.ends) if pod.ends else math.inf for pod in users(known, holders(known, new)))
    return max(ends, default=math.inf)
