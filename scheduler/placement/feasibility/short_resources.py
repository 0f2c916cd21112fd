"""Which resource keeps a role out where the nodes as a whole have room for too few pods, and what is missing of it."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

import numpy as np
from numpy.typing import NDArray

from scheduler.model import reasons, requests
from scheduler.placement.feasibility import blocks, node_capacity
from scheduler.snapshot import demands, snapshots

Limits = Sequence[node_capacity.Limit]

DEVICES = (reasons.Reason.GPUS, reasons.Reason.PARTITION, reasons.Reason.SHAPE)

POD_SLOTS = reasons.Reason.PODS


def short(
    snapshot: snapshots.Snapshot,
    pod: demands.Demand,
    need: int,
    domain: int,
    within: int,
    before: NDArray[np.int64] | None = None,
) -> blocks.Block:
    """Return the resource that blocks, without the level.

    Parameters
    ----------
    need : int
        Pods, for which all of the domain `within` has too little room.
    domain : int
        The domain in it that comes nearest, -1 for none.
    before : ndarray of int64, shape (N,), optional
        Pods like them that go first to each node.

    Notes
    -----
    What a single pod needs more of than any node has. Else the resource that alone allows too few pods; if each alone allows
    enough, the one with which most pods would fit if all of it were free. GPUs are counted over the domain. Of any other
    resource that pods hold, the node is named that lacks least for one more pod.
    """
    tree = snapshot.topology.tree
    free_limits = _limits(snapshot, pod, within)
    if before is not None:
        free_limits = [
            replace(each, free=each.free - before * each.each, pods=(each.pods - before).astype(np.int32))
            for each in free_limits
        ]
    empty = _limits(node_capacity.empty_fleet(snapshot.topology), pod, within)
    if not within and (oversized := _oversized(snapshot, empty)):
        return oversized
    alone = [int(limit.pods.sum(dtype=np.int64)) for limit in free_limits]
    enough = min(alone) >= need
    row = _best_to_free(free_limits, empty) if enough else alone.index(min(alone))
    limit, nearest = free_limits[row], tree.names[domain] if domain >= 0 else ""
    held = None if limit.reason in DEVICES else _short_node(snapshot, free_limits, empty, row, domain)
    together = int(
        np.minimum.reduce([each.pods for each in free_limits])[inside(snapshot, domain) > 0].sum(dtype=np.int64)
    )
    if held is not None:
        more = f"for one more pod, and {reasons.counted(need - together, 'pod lacks', 'pods lack')} room"
        return replace(held, detail=more) if need - together > 1 else held
    if enough:
        others = ", ".join(other.unit for other in free_limits if (other.pods < limit.pods).any())
        detail = f"enough {limit.unit} in all, but not on nodes with enough {others}" if others else ""
        return blocks.Block(limit.reason, nearest=nearest, missing=need - together, detail=detail)
    free, pods = _amounts(snapshot, limit, domain)
    if limit.reason is reasons.Reason.GPUS and int(limit.free.sum()) >= need * limit.each:
        detail = "" if pods else _scattered(pod, limit)
        return blocks.Block(reasons.Reason.SHAPE, nearest=nearest, missing=need - pods, detail=detail)
    if free < need * limit.each:
        return blocks.Block(limit.reason, nearest=nearest, missing=need * limit.each - free, resource=limit.unit)
    return blocks.Block(limit.reason, nearest=nearest, missing=need - pods)


def decisive(snapshot: snapshots.Snapshot, pod: demands.Demand, need: int) -> Iterator[node_capacity.Limit]:
    """Yield each resource with which some pods that do not fit now would fit, if all of it were free."""
    now = list(node_capacity.limits(snapshot, pod))
    if np.minimum.reduce([limit.pods for limit in now]).sum(dtype=np.int64) >= need:
        return
    empty = list(node_capacity.limits(node_capacity.empty_fleet(snapshot.topology), pod))
    for name, limit in {called(limit.unit): limit for limit in now}.items():
        freed = [(idle if called(each.unit) == name else each).pods for each, idle in zip(now, empty, strict=True)]
        if (np.minimum.reduce(freed) * snapshot.up).sum(dtype=np.int64) >= need:
            yield limit


def called(unit: str) -> str:
    """Return a resource in the words of users, which are the same for the two that count one host port.

    >>> called("a node's port 80/TCP"), called("addresses for port 80/TCP")
    ('a free port 80/TCP', 'a free port 80/TCP')
    """
    return reasons.called(unit.replace(f"{requests.ONE_PER_NODE}port ", f"{requests.ADDRESSES}port "))


def _scattered(pod: demands.Demand, limit: node_capacity.Limit) -> str:
    """Say why no pod fits although enough is free in all."""
    if pod.parts and pod.gpus > 1:
        each = f"{pod.gpu_milli} GPU milli of each of " if pod.kind is requests.RequestKind.SHARE else ""
        return f"a pod needs {each}{pod.gpus} GPUs of one node that suit its requests, and no node has these free"
    if pod.kind is requests.RequestKind.SHARE:
        return f"a pod needs {limit.each} {limit.unit} of one GPU, and no GPU has that much free"
    return f"a pod needs {limit.each} GPUs of one node, and no node has more than {int(limit.free.max())} free"


def _oversized(snapshot: snapshots.Snapshot, empty: Limits) -> blocks.Block | None:
    """Return the resource of which one pod asks for more than the largest node has, None if there is none."""
    for limit in empty:
        node = int(limit.free.argmax())
        most = int(limit.free[node])
        if limit.reason is not reasons.Reason.SHAPE and 0 < most < limit.each:
            detail = f"one pod asks for {limit.each} {limit.unit}, and the largest node has {most}"
            name, reason = snapshot.topology.nodes[node].name, reasons.Reason.POD_TOO_LARGE
            return blocks.Block(reason, nearest=name, missing=limit.each - most, resource=limit.unit, detail=detail)
    return None


def inside(snapshot: snapshots.Snapshot, domain: int) -> NDArray[np.int32]:
    """Return 1 for the nodes of a domain and 0 for all others."""
    tree = snapshot.topology.tree
    mask = np.zeros(len(snapshot.up), dtype=np.int32)
    if domain >= 0:
        mask[tree.first_node[domain] : tree.last_node[domain]] = 1
    return mask


def _limits(snapshot: snapshots.Snapshot, pod: demands.Demand, domain: int) -> Limits:
    """Return what every resource alone allows on the nodes of a domain."""
    every = node_capacity.limits(snapshot, pod)
    if not domain:
        return list(every)
    mask = inside(snapshot, domain)
    return [replace(limit, free=limit.free * mask, pods=limit.pods * mask) for limit in every]


def _best_to_free(now: Limits, empty: Limits) -> int:
    """Return the resource with which most pods would fit if all of it were free, else without it; the first of equals."""
    totals = []
    for row, limit in enumerate(empty):
        others = np.minimum.reduce([other.pods for i, other in enumerate(now) if i != row])
        freed = np.minimum(others, np.maximum(limit.pods, now[row].pods))
        totals.append((int(freed.sum(dtype=np.int64)), int(others.sum(dtype=np.int64))))
    return totals.index(max(totals))


def _short_node(snapshot: snapshots.Snapshot, now: Limits, empty: Limits, row: int, domain: int) -> blocks.Block | None:
    """Return what the node lacks that lacks least of a resource for one more pod; None if pods hold nothing that counts."""
    limit = now[row]
    others = [other.pods for i, other in enumerate(now) if i != row]
    could = np.minimum.reduce([empty[row].pods, *others]) * inside(snapshot, domain)
    nodes = np.flatnonzero(could > limit.pods)
    if not len(nodes):
        return None
    missing = limit.each * (limit.pods[nodes].astype(np.int64) + 1) - limit.free[nodes]
    node = int(missing.argmin())
    name = snapshot.topology.nodes[int(nodes[node])].name
    return blocks.Block(limit.reason, nearest=name, missing=int(missing[node]), resource=limit.unit)


def _amounts(snapshot: snapshots.Snapshot, limit: node_capacity.Limit, domain: int) -> tuple[int, int]:
    """Return the units of a resource free in a domain, and the pods that it alone allows there."""
    part = inside(snapshot, domain) > 0
    return int(limit.free[part].sum()), int(limit.pods[part].sum(dtype=np.int64))
