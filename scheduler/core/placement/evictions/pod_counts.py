"""Counts by GPUs alone the pods that would fit after evictions, which is far cheaper than a question to the engine."""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from scheduler.core.model import gangs
from scheduler.core.placement import scorings
from scheduler.core.placement.feasibility import node_capacity, refusals
from scheduler.core.snapshot import snapshots


@dataclass(frozen=True, slots=True)
class MinimumGpuNeed:
    """A necessary condition for a gang to fit: `pods` pods of `milli` milli-GPUs each.

    By node, `free` has the free milli-GPUs, and `most` the pods that fit if all candidate victims are evicted.
    """

    pods: int
    milli: int
    free: Sequence[int]
    most: Sequence[int]

    def max_pods_after_freeing(self, node: int, freed_gpu_milli: int) -> int:
        """Return an upper bound on the pods that fit on a node once evictions have freed so many milli-GPUs there."""
        return min(self.most[node], (self.free[node] + freed_gpu_milli) // self.milli)


def compute_minimum_gpu_need(
    snapshot: snapshots.Snapshot, without_all_candidates: snapshots.Snapshot, gang: gangs.Gang, score: scorings.Scoring
) -> MinimumGpuNeed | None:
    """Return the pod count and the GPUs per pod that a gang needs at least.

    The result is None if the gang has several roles, or if a count of GPUs does not tell whether it fits.
    """
    counts, pod = refusals.minimum_pod_counts_by_role(gang), gang.roles[0].request
    # The last partition of a GPU frees all of it.
    frees_partitions = (snapshot.slices_used != without_all_candidates.slices_used).any()
    if any(counts[1:]) or pod.alternatives or pod.mig or not pod.total_gpu_milli or frees_partitions:
        return None
    most = node_capacity.count_fitting_pods_by_node(without_all_candidates, score.compile_request(pod))
    return MinimumGpuNeed(counts[0], pod.total_gpu_milli, snapshot.gpu_free.sum(axis=1).tolist(), most.tolist())


@dataclass(slots=True)
class MissingPodCounter:
    """Counts the pods that do not fit yet on some `nodes`, while a search adds and removes victims."""

    need: MinimumGpuNeed
    nodes: range
    missing_pods: int = field(init=False)
    _freed: dict[int, int] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.missing_pods = self.need.pods - sum(self.need.max_pods_after_freeing(node, 0) for node in self.nodes)

    def record_grants_as_freed(self, grants: Iterable[snapshots.Grant], sign: int = 1) -> None:
        """Count grants as free, or with a `sign` of -1 as taken again."""
        for grant in grants:
            if grant.node in self.nodes:
                before = self._freed.get(grant.node, 0)
                after = self._freed[grant.node] = before + sign * grant.gpu_milli
                self.missing_pods -= self.need.max_pods_after_freeing(
                    grant.node, after
                ) - self.need.max_pods_after_freeing(grant.node, before)

    def would_fit_after_freeing(self, grants: Sequence[snapshots.Grant]) -> bool:
        """Return whether all pods would fit if these grants were free too."""
        more = Counter[int]()
        for grant in grants:
            if grant.node in self.nodes:
                more[grant.node] += grant.gpu_milli
        gained = 0
        for node, milli in more.items():
            before = self._freed.get(node, 0)
            gained += self.need.max_pods_after_freeing(node, before + milli) - self.need.max_pods_after_freeing(
                node, before
            )
        return gained >= self.missing_pods
