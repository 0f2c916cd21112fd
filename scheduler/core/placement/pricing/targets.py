"""The target workload: the mix of pods that is expected, so that scoring can charge for capacity they could not use."""

from collections.abc import Iterable
from dataclasses import dataclass, replace

import numpy as np

from scheduler.core.model import requests

MAX_KINDS = 64
"""The most kinds of pod in a policy or in the learned mix. The time to score a node grows with their number."""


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
    def total_pod_count(self) -> int:
        """Return the number of pods."""
        return sum(item.count for item in self.items)

    def with_only_frequent_requests(self, kept_pods_per_mille: int = 950) -> TargetWorkload:
        """Return the expected workload reduced to its most frequent requests, which cover `kept_pods_per_mille` of its pods.

        Notes
        -----
        The published order (FGD, ATC'23): count, then CPU, then GPU milli, then GPUs, then GPU models, all descending.
        """
        ranked = sorted(self.items, key=_frequency_sort_key, reverse=True)
        kept, pods = [], 0
        for item in ranked:
            kept.append(item)
            pods += item.count
            if pods * 1000 >= kept_pods_per_mille * self.total_pod_count:
                break
        return TargetWorkload(tuple(kept))

    def with_rare_kinds_merged(self) -> TargetWorkload:
        """Return the mix with at most `MAX_KINDS` kinds, in which each rare kind counts as the most similar other one.

        Every set of GPU models and every size keeps a kind if possible, because dropping one would hide its demand.
        """
        if len(self.items) <= MAX_KINDS:
            return self
        ranked = sorted(self.items, key=lambda item: -item.count * max(1, item.pod.gpus))
        of_models = {(item.pod.gpu_models, item.pod.mig): item for item in reversed(ranked)}
        of_size = {(item.pod.gpus, item.pod.gpu_milli // 50): item for item in reversed(ranked)}
        needed = {*of_models.values(), *of_size.values()}
        ranked[MAX_KINDS // 4 :] = sorted(ranked[MAX_KINDS // 4 :], key=lambda item: item not in needed)
        counts = [item.count for item in ranked[:MAX_KINDS]]
        for item, similar in zip(
            ranked[MAX_KINDS:], _nearest_common_request_indices([item.pod for item in ranked]), strict=True
        ):
            counts[similar] += item.count
        return build_workload_from_requests(zip((item.pod for item in ranked), counts, strict=False))


def _nearest_common_request_indices(pods: list[requests.PodRequest]) -> list[int]:
    """Return, for each request after the first `MAX_KINDS`, the index of the most similar one among those first.

    GPU models matter most.
    """
    numbers: dict[object, int] = {}
    names = [[numbers.setdefault(name, len(numbers)) for name in (pod.mig, pod.gpu_models)] for pod in pods]
    traits = np.hstack([[(pod.cpu_milli, pod.gpu_milli, pod.gpus) for pod in pods], names]).T
    distances = np.abs(traits[:, MAX_KINDS:, None] - traits[:, None, :MAX_KINDS])
    distances[3:] = distances[3:] > 0
    return [int(index) for index in np.lexsort(distances)[:, 0]]


def _frequency_sort_key(item: TargetItem) -> tuple[int, int, int, int, str]:
    pod = item.pod
    return item.count, pod.cpu_milli, pod.gpu_milli if pod.gpus else 0, pod.gpus, "|".join(pod.gpu_models)


def build_workload_from_requests(pods: Iterable[tuple[requests.PodRequest, int]]) -> TargetWorkload:
    """Build the expected workload from (pod request, count) pairs, sorted, merging requests that differ at most in memory."""
    counts: dict[requests.PodRequest, int] = {}
    for pod, count in pods:
        key = replace(pod, memory_mib=0)
        counts[key] = counts.get(key, 0) + count
    return TargetWorkload(tuple(TargetItem(pod, count) for pod, count in sorted(counts.items())))
