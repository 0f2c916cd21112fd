"""Lets an owner reclaim a tenant's small covered jobs in place of that tenant's small borrowers.

A quota covers the oldest jobs. In a stream of small jobs, every node soon runs one of them, and evicting only the
borrowers would free no whole node. But such jobs are interchangeable: if a covered one is evicted, a borrower takes its
place in the quota, and the tenant loses no more GPUs than it has borrowed.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field

from scheduler.core.gang.parts import gang_allocations
from scheduler.core.gang.preemption import covered_gangs
from scheduler.core.gang.preemption.eviction_contexts import EvictionContext
from scheduler.core.gang.tenant_specs import ANY
from scheduler.core.gang.tenants import quota_cover, quotas
from scheduler.core.model import gangs
from scheduler.core.placement.evictions import victim_search

type Victims = Sequence[victim_search.CandidateVictim]


@dataclass(eq=False)
class CoveredJobExchanges:
    """Decides which small covered jobs `owner` may evict in place of their tenants' borrowers.

    `owner` is a gang that its own quota will cover. The answers are valid while the state does not change.
    """

    owner: gangs.Gang
    context: EvictionContext
    cover: covered_gangs.CoveredGangs
    _small_borrowers_by_tenant: dict[str, list[gangs.Gang]] = field(default_factory=dict)
    _replaceable: dict[tuple[str, int], int] = field(default_factory=dict)

    def may_evict_instead_of_borrower(self, victim: gang_allocations.PlacedGang) -> bool:
        """Return whether another tenant's job may be evicted although it is within quota, if it is the only victim.

        This is an exchange: small borrowers of the same tenant take over the job's quota, so the tenant loses none.
        """
        job = victim.gang_with_allocated_pods_only()
        if not (victim.may_be_preempted and victim.survives_eviction and quota_cover.can_be_turned_into_borrower(job)):
            return False
        milli = quotas.gang_cost_milli(job)
        is_part_of_more = job.parents or any(role.followers for role in job.roles)
        if (
            is_part_of_more
            or milli >= quotas.minimum_size_cost_milli(self.owner)
            or not self._is_smaller_than_node(victim)
        ):
            return False
        return milli - _max_unusable_remainder_milli([job]) <= self._milli_replaceable_by_borrowers(
            job.tenant, job.priority_for_nominal_quota
        )

    def find_tenant_losing_guarantee(self, victims: Victims, within_quota_victims: Collection[str]) -> str | None:
        """Return a tenant that would lose the use of some of its nominal quota if all `victims` were evicted, or None.

        `within_quota_victims` are evicted in the place of their tenant's borrowers. Only their tenants are examined.
        """
        by_tenant = defaultdict[str, list[gangs.Gang]](list)
        for name in sorted(each.gang.name for each in victims if each.gang.name in within_quota_victims):
            job = self.context.placed_gangs[name].gang_with_allocated_pods_only()
            by_tenant[job.tenant].append(job)
        for tenant, jobs in sorted(by_tenant.items()):
            shortfall = max(
                self._quota_left_unused_milli(tenant, victims),
                self._unreplaced_exchanged_milli(tenant, victims, within_quota_victims),
            )
            if shortfall > _max_unusable_remainder_milli(jobs):
                return tenant
        return None

    def max_quota_loss_milli(self, tenant: str) -> int:
        """Return the most milli-GPUs that a tenant can lose and still use its nominal quota, to within one GPU.

        This applies if one of its jobs within quota is evicted in a borrower's place.
        """
        ledger = self.context.ledger
        return max(0, ledger.use.used_milli(tenant) - ledger.tree[tenant].quota_limit().nominal) + quotas.WHOLE - 1

    def nodes_to_avoid(self, victims: Victims, within_quota_victims: Collection[str], candidates: Victims) -> set[int]:
        """Return the rows of the nodes that the next search should leave out, because a tenant would lose its guarantee.

        The tenant can afford some of the chosen nodes. The next one is too much, and so is any other node on which it
        runs as much.
        """
        if (tenant := self.find_tenant_losing_guarantee(victims, within_quota_victims)) is None:
            return set()
        on_node = defaultdict[int, list[victim_search.CandidateVictim]](list)
        for each in (each for each in victims if each.gang.tenant == tenant):
            on_node[each.grants[0].node].append(each)
        runs = Counter[int]()
        for grant in victim_search.grants_of_victims(each for each in candidates if each.gang.tenant == tenant):
            runs[grant.node] += grant.gpu_milli
        affordable: list[int] = []
        for row in sorted(on_node, key=lambda row: (runs[row], row)):
            if self.find_tenant_losing_guarantee(
                [each for node in (*affordable, row) for each in on_node[node]], within_quota_victims
            ):
                return {node for node, milli in runs.items() if milli >= runs[row]}.difference(affordable)
            affordable.append(row)
        return set(affordable[-1:])  # The losses of several tenants together overdraw their department.

    def _milli_replaceable_by_borrowers(self, tenant: str, priority: int) -> int:
        """Return how many milli-GPUs of a tenant's jobs within quota, of one priority, its small borrowers could replace."""
        if (tenant, priority) not in self._replaceable:
            successors = (
                each for each in self._list_small_borrowers(tenant) if each.priority_for_nominal_quota >= priority
            )
            most = min(sum(map(quotas.gang_cost_milli, successors)), self.context.ledger.use.borrowed_milli(tenant))
            self._replaceable[tenant, priority] = most
        return self._replaceable[tenant, priority]

    def _is_smaller_than_node(self, placed: gang_allocations.PlacedGang) -> bool:
        """Return whether a gang counts for less than a whole node."""
        node_milli = self.context.node_gpus(placed.placement.grants[0].node) * quotas.WHOLE
        return quotas.gang_cost_milli(placed.gang_with_allocated_pods_only()) < node_milli

    def _list_small_borrowers(self, tenant: str) -> list[gangs.Gang]:
        """Return a tenant's wholly borrowing gangs that are smaller than a node, not terminating and not past a limit.

        The limits are the soft and the idle time limit.
        """
        if tenant not in self._small_borrowers_by_tenant:
            every = self.context.placed_gangs.of_tenant(tenant)
            lasting = (each for each in every if not (each.is_terminating or each.past_soft_or_idle_limit))
            self._small_borrowers_by_tenant[tenant] = [
                each.gang_with_allocated_pods_only()
                for each in lasting
                if not self.cover.count_pods_within_quota(each.gang) and self._is_smaller_than_node(each)
            ]
        return self._small_borrowers_by_tenant[tenant]

    def _quota_left_unused_milli(self, tenant: str, victims: Victims) -> int:
        """Return the most milli-GPUs of nominal quota that would become unused, of the tenant or of an ancestor."""
        before, after = self.context.ledger, self.context.ledger_after_preempting(victims)
        return max(
            min(before.use.used_milli(name, model), before.tree[name].quota_limit(model).nominal)
            - after.use.used_milli(name, model)
            for name in {tenant, *before.tree.paths_below_common_ancestor(self.owner.tenant, tenant).other}
            for model in {ANY, *before.tree[name].stated}
        )

    def _unreplaced_exchanged_milli(self, tenant: str, victims: Victims, within_quota_victims: Collection[str]) -> int:
        """Return how many milli-GPUs of the exchanged jobs no borrower of the same or a higher priority would replace.

        Such a job would preempt a lower priority of its tenant, and two jobs would lose their work.
        """
        balance = Counter[int]()
        for each in self._list_small_borrowers(tenant):
            balance[each.priority_for_nominal_quota] += quotas.gang_cost_milli(each)
        counted = {*within_quota_victims, *(each.name for each in self._list_small_borrowers(tenant))}
        for before, stays in map(self.context.gang_before_and_after_preemption, victims):
            if before.tenant == tenant and before.name in counted:
                balance[before.priority_for_nominal_quota] -= quotas.gang_cost_milli(before) - (
                    quotas.gang_cost_milli(stays) if stays else 0
                )
        return max(-sum(balance[each] for each in balance if each >= least) for least in balance)


def _max_unusable_remainder_milli(jobs: Iterable[gangs.Gang]) -> int:
    """Return the largest remainder of a quota that is less than a GPU, and too small for each of some jobs.

    Charges for blocked GPUs are rounded fractions, so such a remainder exists even if a tenant has all its nodes.
    """
    return min(quotas.WHOLE, *map(quotas.gang_cost_milli, jobs)) - 1
