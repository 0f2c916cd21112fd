"""The published scoring formulas, written plainly to compare with."""

from decimal import Decimal, localcontext

from scheduler.core.model import requests
from scheduler.core.placement.pricing import targets
from scheduler.core.snapshot import snapshots


def fragment(snapshot: snapshots.Snapshot, row: int, pod: requests.PodRequest) -> int:
    """Return the free GPU of a node that one pod can't use, as the study defines it."""
    node = snapshot.topology.nodes[row]
    residual = [int(r) for r in snapshot.gpu_free[row][: len(node.gpus)]]
    if pod.gpus == 0:
        return sum(residual)
    if pod.gpu_models and (not node.gpus or node.gpus[0].model.name not in pod.gpu_models):
        return sum(residual)
    if sum(r >= pod.gpu_milli for r in residual) < pod.gpus or snapshot.cpu_free[row] < pod.cpu_milli:
        return sum(residual)
    return sum(r for r in residual if r < pod.gpu_milli)


def expected(snapshot: snapshots.Snapshot, row: int, wanted: targets.TargetWorkload) -> int:
    """Return a node's fragmentation over a target, times the target's pods."""
    return sum(item.count * fragment(snapshot, row, item.pod) for item in wanted.items)


def published(fall: int, total: int) -> int:
    """Return ``trunc(100 / (1 + exp(-fall / (1000 total))))`` with sixty digits."""
    with localcontext() as context:
        context.prec = 60
        return int(100 / (1 + (-Decimal(fall) / (1000 * total)).exp()))


def sizes(snapshot: snapshots.Snapshot, row: int) -> list[int]:
    """Return the free milli of every GPU of a node."""
    return [int(r) for r in snapshot.gpu_free[row][: len(snapshot.topology.nodes[row].gpus)]]


def able(snapshot: snapshots.Snapshot, row: int, pod: requests.PodRequest) -> list[int]:
    """Return the GPUs that one GPU's worth of the pod fits on."""
    node = snapshot.topology.nodes[row]
    suits = [not pod.gpu_models or gpu.model.name in pod.gpu_models for gpu in node.gpus]
    return [g for g, free in enumerate(sizes(snapshot, row)) if suits[g] and free >= pod.gpu_milli]


def is_share(pod: requests.PodRequest) -> bool:
    return pod.gpus == 1 and pod.gpu_milli < 1000
