"""Proves from counts of GPUs that some candidates cannot free enough for a gang, which saves a search among them.

In a full cluster, most waiting gangs may preempt somebody, but on no node all the gangs that block them.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

from scheduler.core.gang.parts import gang_allocations
from scheduler.core.gang.tenants import quotas
from scheduler.core.model import gangs
from scheduler.core.placement import scorings
from scheduler.core.placement.feasibility import refusals
from scheduler.core.snapshot import snapshots


class _Shortage(NamedTuple):
    """A role's `pods` that find too few free GPUs. Each needs `milli` milli-GPUs on a node that `is_usable`."""

    pods: int
    milli: int
    is_usable: list[bool]


@dataclass(eq=False)
class GpuCountCheck:
    """Counts the GPUs that `request` would find in the snapshot `free()` after evictions. Valid for one search.

    With `may_open_nodes`, an eviction can lift the request's node constraints, so all nodes count.
    """

    request: gangs.Gang
    free: Callable[[], snapshots.Snapshot]
    scoring: scorings.Scoring
    may_open_nodes: bool

    def may_fit_after_evictions(
        self,
        candidates: Iterable[gang_allocations.PlacedGang],
        within_quota_victims: Collection[str],
        max_loss_milli_by_tenant: Mapping[str, int],
    ) -> bool:
        """Return False only if, by a count of GPUs, no victims among `candidates` let the request fit.

        The gangs named in `within_quota_victims` may be evicted in the place of their tenant's borrowers. If one of
        them is a victim, its tenant may lose at most the quota in `max_loss_milli_by_tenant`.
        """
        free, shortages = self._free_milli_and_role_shortages
        if not shortages:
            return True
        freed = _max_freed_milli_by_node(candidates, within_quota_victims, max_loss_milli_by_tenant)
        return all(
            sum((free[node] + more) // milli - free[node] // milli for node, more in freed.items() if is_usable[node])
            >= pods
            for pods, milli, is_usable in shortages
        )

    @cached_property
    def _free_milli_and_role_shortages(self) -> tuple[list[int], list[_Shortage]]:
        """The free milli-GPUs of each node, and the roles that they cannot hold."""
        snapshot, found = self.free(), []
        free = snapshot.gpu_free.sum(axis=1)
        for role, count in zip(self.request.roles, refusals.minimum_pod_counts_by_role(self.request), strict=True):
            pod, usable = role.request, snapshot.up
            if not (milli := min(each.total_gpu_milli for each in (pod, *pod.alternatives))):
                continue
            if not (self.may_open_nodes or pod.alternatives):
                usable = usable & (self.scoring.compile_request(pod).eligible > 0)
            if (pods := count - int((free // milli) @ usable)) > 0:
                found.append(_Shortage(pods, milli, usable.tolist()))
        return free.tolist(), found


def _max_freed_milli_by_node(
    candidates: Iterable[gang_allocations.PlacedGang],
    within_quota_victims: Collection[str],
    max_loss_milli_by_tenant: Mapping[str, int],
) -> Mapping[int, int]:
    """Return the most milli-GPUs that victims can free on each node. A gang that shrinks might lose any of its pods."""
    freed = defaultdict[int, int](int)
    with_exchanges, without = (defaultdict[tuple[int, str], int](int) for _ in range(2))
    for each in candidates:
        tenant, grants = each.gang.tenant, each.placement.grants
        is_limited = tenant in max_loss_milli_by_tenant and not each.can_shrink
        is_limited = is_limited and sum(map(_max_milli_freed_by_grant, grants)) <= quotas.gang_cost_milli(
            each.gang_with_allocated_pods_only()
        )
        for grant in grants:
            if not is_limited:
                freed[grant.node] += _max_milli_freed_by_grant(grant)
                continue
            with_exchanges[grant.node, tenant] += _max_milli_freed_by_grant(grant)
            if each.gang.name not in within_quota_victims:
                without[grant.node, tenant] += _max_milli_freed_by_grant(grant)
    for (node, tenant), milli in with_exchanges.items():
        freed[node] += max(min(milli, max_loss_milli_by_tenant[tenant]), without[node, tenant])
    return freed


def _max_milli_freed_by_grant(grant: snapshots.Grant) -> int:
    """Return the most that the end of a pod frees. The last partition of a GPU frees all of it."""
    return grant.mask.bit_count() * (snapshots.FULL if grant.partitions else grant.milli)
