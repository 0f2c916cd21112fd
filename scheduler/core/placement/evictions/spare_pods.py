"""Divides a victim into the units that it can lose while its other pods keep running."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from scheduler.core.model import divisions, gangs
from scheduler.core.placement.evictions import victim_search


class EvictionUnit(NamedTuple):
    """The pods that can only be evicted together: one pod, or the pods of one segment."""

    role: str
    ranks: range


def list_evictable_pod_groups(gang: gangs.Gang, protected_pod_count: int) -> Iterator[EvictionUnit]:
    """Yield the groups of a gang's pods that can only be evicted together, in rank order.

    A group (an `EvictionUnit`) is a segment or a single pod, or a whole role that does not divide into segments.
    Groups that contain one of the gang's first `protected_pod_count` pods are left out.
    """
    first, sizes = 0, dict(gang.division.segments)
    for role in gang.roles:
        step = role.segment.size if role.segment else sizes.get(role.name, 1)
        if role.count % step:  # Pods are missing, so the borders of its segments are unknown.
            step = role.count
        starts = range(first, first + role.count, step)
        yield from (
            EvictionUnit(role.name, range(start, start + step)) for start in starts if start >= protected_pod_count
        )
        first += role.count


@dataclass(frozen=True, slots=True, eq=False)
class ShrinkableVictim:
    """A candidate victim that can keep running with fewer pods.

    Attributes
    ----------
    whole : CandidateVictim
        The candidate with all its grants.
    gang : Gang
        Its pods that have grants.
    units : tuple of EvictionUnit
        What it can lose, highest ranks first.
    spare : int
        How many pods it can lose in all.
    may_end : bool
        Whether it may be evicted whole instead.
    stalls : bool
        Whether its other pods cannot work without the lost ones, so that any part costs as much as the whole.
    quota_of : callable
        Returns `CandidateVictim.quota` for some of its pods.
    """

    whole: victim_search.CandidateVictim
    gang: gangs.Gang
    units: tuple[EvictionUnit, ...]
    spare: int
    minimums: tuple[divisions.RoleMinimum, ...]
    may_end: bool
    stalls: bool
    quota_of: Callable[[gangs.Gang], int]

    def evictable_subset_of_groups(self, pod_groups: Iterable[EvictionUnit]) -> list[EvictionUnit]:
        """Return those of `pod_groups` that can be evicted together while the gang keeps its minimum sizes.

        Earlier groups take precedence.
        """
        counts = Counter({role.name: role.count for role in self.gang.roles})
        minimums = {role: each for each in self.minimums for role in each.roles}
        left = {each: sum(counts[role] for role in each.roles) for each in self.minimums}
        taken, spare = [], self.spare
        for unit in pod_groups:
            pods, minimum = len(unit.ranks), minimums.get(unit.role)
            if pods > spare:
                continue
            if minimum is not None:
                if left[minimum] - pods < minimum.pods and not (minimum.optional and left[minimum] == pods):
                    continue
                left[minimum] -= pods
            taken.append(unit)
            spare -= pods
        return taken

    def can_evict_only_groups(self, evicted_groups: Sequence[EvictionUnit]) -> bool:
        """Return whether these pod groups, highest ranks first, can be evicted without ending any further pod.

        They can if the gang keeps its minimum sizes without them, or if they are all its pods and it `may_end`.
        """
        is_all = sum(len(unit.ranks) for unit in evicted_groups) == len(self.whole.grants)
        return self.may_end if is_all else len(self.evictable_subset_of_groups(evicted_groups)) == len(evicted_groups)

    def victim_losing_pod_groups(self, evicted_groups: Iterable[EvictionUnit]) -> victim_search.CandidateVictim:
        """Return a victim for evicting only these pod groups, with their grants, eviction cost and freed quota."""
        whole, ranks = self.whole, {rank for unit in evicted_groups for rank in unit.ranks}
        keeps = tuple(rank for rank in range(len(whole.grants)) if rank not in ranks)
        if not keeps:
            return whole
        part = replace(whole, grants=tuple(whole.grants[rank] for rank in sorted(ranks)), kept_ranks=keeps)
        cost = (
            whole.eviction_cost
            if self.stalls
            else proportional_share_rounded_up(whole.eviction_cost, part.freed_gpu_milli, whole.freed_gpu_milli)
        )
        return replace(
            part,
            cost=cost,
            quota=whole.quota
            and whole.quota - self.quota_of(gangs.subset_without_topology_rules(self.gang, set(keeps))),
        )

    def victim_losing_most_pods(self) -> victim_search.CandidateVictim:
        """Return the victim that loses as many pods as it can, from its highest rank down."""
        return self.victim_losing_pod_groups(self.evictable_subset_of_groups(self.units))

    def victim_losing_last_pod_group(self) -> victim_search.CandidateVictim:
        """Return a victim for evicting only the gang's last pod group that it can run without."""
        return self.victim_losing_pod_groups(self.evictable_subset_of_groups(self.units)[:1])

    def find_smallest_sufficient_loss(
        self, suffices: Callable[[victim_search.CandidateVictim], bool]
    ) -> victim_search.CandidateVictim | None:
        """Return a victim for evicting only the pod groups needed to make `suffices` true.

        Return None if no eviction suffices, or if the gang cannot run without those groups.
        """

        def needed(certain: list[EvictionUnit], some: list[EvictionUnit]) -> list[EvictionUnit]:
            """Halving takes few checks if few units are needed. `certain` suffices with `some`, and not without."""
            if len(some) == 1:
                return some
            high, low = some[: len(some) // 2], some[len(some) // 2 :]
            if suffices(self.victim_losing_pod_groups(certain + high)):
                return needed(certain, high)
            low = needed(certain + high, low)
            return low if suffices(self.victim_losing_pod_groups(certain + low)) else needed(certain + low, high) + low

        if not suffices(self.victim_losing_pod_groups(self.units)):
            return None
        lost = needed([], list(self.units))
        if not self.can_evict_only_groups(lost):
            others = self.evictable_subset_of_groups(dict.fromkeys((*lost, *self.units)))
            lost = needed([], others) if suffices(self.victim_losing_pod_groups(others)) else []
        return self.victim_losing_pod_groups(lost) if lost and self.can_evict_only_groups(lost) else None


def proportional_share_rounded_up(amount: int, part: int, whole: int) -> int:
    """Return the share `part` / `whole` of an amount, rounded up."""
    return -(-amount * part // whole)
