"""How many pods of one request the devices of every node allow: GPUs, shares, partitions, and sets of devices that agree."""

import itertools
from dataclasses import replace

import numpy as np
from numpy.typing import NDArray

from scheduler.model import requests
from scheduler.placement.feasibility import partitions
from scheduler.snapshot import demands, snapshots, topologies

Counts = NDArray[np.int32]

Part = slice | NDArray[np.int64]
"""Some nodes: an interval, or one by one."""

UNLIMITED = 1 << 30
"""Pods that a resource allows which the pod does not ask for."""

ALL = slice(None)


def devices_that_fit(snapshot: snapshots.Snapshot, pod: demands.Demand, part: Part = ALL) -> Counts:
    """Return the pods that the GPUs alone allow on every node; nodes that are down may count here.

    Returns
    -------
    ndarray of int32, shape of `part`
    """
    if pod.parts:
        return parts_that_fit(snapshot.gpu_free[part] // np.int32(pod.gpu_milli), pod, part)
    match pod.kind:
        case requests.RequestKind.CPU:
            return np.full(len(snapshot.up[part]), UNLIMITED, dtype=np.int32)
        case requests.RequestKind.WHOLE:
            free = np.bitwise_count(snapshot.free_mask[part] & pod.eligible[part])
            return np.asarray(free // np.uint8(pod.gpus), dtype=np.int32)
        case requests.RequestKind.SHARE:
            shares = snapshot.gpu_free[part] // np.int32(pod.gpu_milli)
            if not _all_eligible(snapshot.topology, pod, part):
                shares *= usable_gpus(pod, snapshot.topology.width, part)
            return np.asarray(shares.sum(axis=1, dtype=np.int32))
        case requests.RequestKind.MIG:
            return np.asarray(partitions_that_fit(snapshot, pod, part) // np.int32(pod.gpus))


def parts_that_fit(places: NDArray[np.integer], pod: demands.Demand, part: Part) -> Counts:
    """Return the pods that find a GPU of its own for each one of their parts.

    Parameters
    ----------
    places : ndarray, shape (n, G)
        How many pods each GPU has room for: of the nodes of `part`, or in several states of its one node.

    Notes
    -----
    Exact, by Hall's theorem: p pods fit if and only if, for every set of parts with k GPUs in all, the GPUs that suit any of
    them have p times k places, where no GPU counts for more than p. So without its j roomiest GPUs a node needs p times
    k - j places, for every j below k.
    """
    columns = np.arange(places.shape[1], dtype=np.uint32)
    fit = np.full(len(places), UNLIMITED if pod.gpus <= len(columns) else 0, dtype=np.int32)
    for some in (some for size in range(len(pod.parts)) for some in itertools.combinations(pod.parts, size + 1)):
        suiting = np.bitwise_or.reduce([mask[part] for _, mask in some]) & pod.eligible[part]
        sums = np.sort(places * (suiting[:, None] >> columns & np.uint32(1)), axis=1).cumsum(axis=1)[:, ::-1]
        needed = np.arange(sum(count for count, _ in some), 0, -1)[: len(columns)]
        fit = np.minimum(fit, (sums[:, : len(needed)] // needed).min(axis=1, initial=UNLIMITED))
    return fit.astype(np.int32)


def partitions_that_fit(snapshot: snapshots.Snapshot, pod: demands.Demand, part: Part = ALL) -> Counts:
    """Return how many more partitions of the pod's profile every node holds, in the best order of placing them."""
    used = snapshot.slices_used[part]
    usable = (used > 0) | (snapshot.gpu_free[part] == snapshots.FULL)
    usable &= usable_gpus(pod, snapshot.topology.width, part)
    room = partitions.room_left(pod, snapshot.topology.shape[part], used)
    return np.asarray(np.where(usable, room, 0).sum(axis=1, dtype=np.int32))


def usable_gpus(pod: demands.Demand, width: int, part: Part = ALL) -> NDArray[np.bool_]:
    """Return the eligible GPUs of every node as a row of flags, shape (N, width)."""
    columns = np.arange(width, dtype=np.uint32)
    return (pod.eligible[part, None] >> columns & np.uint32(1)).astype(np.bool_)


def _all_eligible(fleet: topologies.Topology, pod: demands.Demand, part: Part) -> bool:
    """Return whether every GPU suits the pod, as in most fleets; then no flags are needed."""
    return bool((pod.eligible[part] == fleet.all_gpus[part]).all())


def sets_that_fit(snapshot: snapshots.Snapshot, pod: demands.Demand, part: Part = ALL) -> Counts:
    """Return the pods that find devices which fulfil the pod's constraints; nodes that are down may count here.

    Notes
    -----
    Exact. The groups of devices that agree do not share any, so what they hold adds up. Pods whose devices differ: p pods
    find g devices each if and only if the groups, each with at most p devices, have p times g.
    """
    assert pod.groups is not None
    if pod.groups.parts_kinds:
        return pods_apart(*devices_by_group(snapshot, pod, part), pod.gpus, pod.nics)
    held = sets_by_group(snapshot, pod, part)
    if not pod.groups.rule.distinct:
        return np.asarray(held.sum(axis=1, dtype=np.int32) // np.int32(pod.groups.rule.sets))
    each = pod.gpus if pod.groups.rule.gpus else pod.nics
    fit = np.zeros(len(held), dtype=np.int32)
    for pods in range(1, int(held.sum(axis=1).max(initial=0)) // each + 1):
        fit[np.minimum(held, pods).sum(axis=1) >= pods * each] = pods
    return fit


def pods_apart(gpus: Counts, nics: Counts, own_gpus: int, own_nics: int) -> Counts:
    """Return for how many pods some GPUs and NICs by node and group suffice, if no pod may have two devices of a group.

    Notes
    -----
    Exact. A group serves each of p pods once at most. The three sums are the cuts of the flow from both kinds to the groups,
    and an equitable colouring of its edges deals that flow out to the pods.
    """
    fit = np.zeros(len(gpus), dtype=np.int32)
    cuts = (gpus, own_gpus), (nics, own_nics), (gpus + nics, own_gpus + own_nics)
    for pods in range(1, int(gpus.sum(axis=1).max(initial=0)) // own_gpus + 1):
        fit[np.all([np.minimum(held, pods).sum(axis=1) >= pods * each for held, each in cuts], axis=0)] = pods
    return fit


def devices_by_group(snapshot: snapshots.Snapshot, pod: demands.Demand, part: Part) -> tuple[Counts, Counts]:
    """Return `sets_by_group` of the GPUs and of the NICs of a pod whose devices all have to differ."""
    assert pod.groups is not None
    rules = replace(pod.groups.rule, nics=False), replace(pod.groups.rule, gpus=False)
    gpus, nics = (sets_by_group(snapshot, replace(pod, groups=replace(pod.groups, rule=rule)), part) for rule in rules)
    return gpus, nics


def sets_by_group(snapshot: snapshots.Snapshot, pod: demands.Demand, part: Part = ALL) -> Counts:
    """Return the sets that each group of devices that agree can give now, single devices where they have to differ.

    Returns
    -------
    ndarray of int32, shape (nodes of `part`, J)
    """
    assert pod.groups is not None
    rule, shape = pod.groups.rule, snapshot.topology.shape[part]
    held = np.zeros((len(shape), pod.groups.gpus.shape[1]), dtype=np.int32)
    for group in range(held.shape[1]):
        sets = np.full(len(shape), UNLIMITED, dtype=np.int32)
        if rule.gpus and pod.gpus:
            eligible = np.zeros_like(pod.eligible)
            eligible[part] = pod.eligible[part] & pod.groups.gpus[shape, group]
            gpus = 1 if rule.distinct else pod.gpus // rule.sets
            sets = np.minimum(sets, devices_that_fit(snapshot, replace(pod, gpus=gpus, eligible=eligible), part))
        if rule.nics and pod.nics:
            nics = 1 if rule.distinct else pod.nics // rule.sets
            suiting = pod.suiting_nics(snapshot.nic_mask, part) & pod.groups.nics[shape, group]
            free = np.bitwise_count(suiting).astype(np.int32)
            sets = np.minimum(sets, free // np.int32(nics))
        held[:, group] = sets
    return held


def spelled(pod: demands.Demand) -> str:
    """Say which sets of devices a pod's constraints ask for."""
    rules = pod.request.device_constraints
    verb = "differ" if rules[0].distinct else "agree"
    return f"sets of devices that {verb} in {' and '.join(rule.attribute for rule in rules)}"
