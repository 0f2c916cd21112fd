"""The target workload: the mix of pods that is expected, so that scoring can charge for capacity they could not use."""

from collections.abc import Iterable
from dataclasses import dataclass, replace

from scheduler.model import requests


@dataclass(frozen=True, slots=True)
class TargetItem:
    """One kind of pod in the workload that the cluster expects, with how often it occurs.

    Attributes
    ----------
    pod : PodRequest
        Without its memory, which no score reads.
    count : int
        Pods of this kind.
    """

    pod: requests.PodRequest
    count: int


@dataclass(frozen=True, slots=True)
class TargetWorkload:
    """The mix of pods that the cluster is expected to run, as exact integer counts."""

    items: tuple[TargetItem, ...]

    @property
    def total(self) -> int:
        """Return the number of pods."""
        return sum(item.count for item in self.items)

    def popular(self, share_milli: int = 950) -> "TargetWorkload":
        """Return the expected workload reduced to its most frequent requests, which cover `share_milli` thousandths of pods.

        Notes
        -----
        The published order (FGD, ATC'23): count, then CPU, then GPU milli, then GPUs, then GPU models, all descending.
        """
        ranked = sorted(self.items, key=_popularity, reverse=True)
        kept, pods = [], 0
        for item in ranked:
            kept.append(item)
            pods += item.count
            if pods * 1000 >= share_milli * self.total:
                break
        return TargetWorkload(tuple(kept))


def _popularity(item: TargetItem) -> tuple[int, int, int, int, str]:
    pod = item.pod
    return item.count, pod.cpu_milli, pod.gpu_milli if pod.gpus else 0, pod.gpus, "|".join(pod.gpu_models)


def from_requests(pods: Iterable[tuple[requests.PodRequest, int]]) -> TargetWorkload:
    """Build the expected workload from (pod request, count) pairs, sorted, merging requests that differ at most in memory."""
    counts: dict[requests.PodRequest, int] = {}
    for pod, count in pods:
        key = replace(pod, memory_mib=0)
        counts[key] = counts.get(key, 0) + count
    return TargetWorkload(tuple(TargetItem(pod, count) for pod, count in sorted(counts.items())))
