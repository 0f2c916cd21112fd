"""Applies `quota_cover` to the running gangs, and to a gang that wants to start or to add pods."""

import math
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Protocol, Self

from scheduler.core.gang.parts import gang_allocations, scheduling_histories
from scheduler.core.gang.tenant_specs import ANY
from scheduler.core.gang.tenants import quota_cover, quotas
from scheduler.core.gang.tenants.quota_cover import QuotaDemand
from scheduler.core.model import gangs
from scheduler.core.placement.feasibility import refusals


class _State(Protocol):
    """The part of `state_views.StateView`, which imports this package, that decides what the quotas cover."""

    @property
    def placed_gangs(self) -> gang_allocations.PlacedGangs: ...

    @property
    def ledger(self) -> quotas.Ledger: ...

    @property
    def gang_history(self) -> scheduling_histories.SchedulingHistories: ...


@dataclass(frozen=True, slots=True, eq=False)
class CoveredGangs:
    """Which gangs the nominal quotas cover, valid until a gang starts, changes or ends."""

    placed_gangs: gang_allocations.PlacedGangs
    ledger: quotas.Ledger
    hidden: Mapping[str, scheduling_histories.HiddenGang]
    _by_tenant: dict[str, quota_cover.CoverAssignment] = field(default_factory=dict)
    _nearly_covered_by_tenant: dict[str, Mapping[str, int]] = field(default_factory=dict)

    @classmethod
    def from_state(cls, state: _State) -> Self:
        return cls(state.placed_gangs, state.ledger, state.gang_history.untracked_gangs)

    def count_pods_within_quota(self, gang: gangs.Gang) -> int:
        """Return how many pods of a running gang are within its tenant's nominal quota. Its other pods borrow."""
        return self._get_quota_assignment(gang.tenant).pods.get(gang.name, 0)

    def count_pods_in_quota_ignoring_protection(self, gang: gangs.Gang) -> int:
        """Return how many pods of a gang are within nominal quota, or would be if any gang could be made to borrow.

        That is, even small services and protected gangs would borrow to make room for it.
        """
        if gang.tenant not in self._nearly_covered_by_tenant:
            demands, nominal = (
                self._get_quota_assignment(gang.tenant).demands,
                self._nominal_quota_by_model(gang.tenant),
            )
            differs = not all(each.can_borrow for each in demands)
            self._nearly_covered_by_tenant[gang.tenant] = (
                quota_cover.count_pods_within_nominal_quota(demands, nominal, may_displace_any_gang=True)
                if differs
                else {}
            )
        return max(self.count_pods_within_quota(gang), self._nearly_covered_by_tenant[gang.tenant].get(gang.name, 0))

    def is_own_or_borrowing_job(self, tenant: str, victim: gangs.Gang) -> bool:
        """Return whether a running job belongs to `tenant`, or runs only on borrowed quota.

        Another tenant's job that is nearly within its nominal quota does not count: it would reclaim its GPUs at once.
        """
        if not self.ledger.quotas or victim.tenant == tenant:
            return True
        return self.ledger.runs_on_borrowed_quota(victim, tenant) and not self.count_pods_in_quota_ignoring_protection(
            victim
        )

    def is_quota_assignment_provisional(self, tenant: str) -> bool:
        """Return whether a gang of the tenant is within nominal quota only until a planned gang's pods have started."""
        return self._get_quota_assignment(tenant).is_provisional

    def pods_within_quota_after_start(
        self, gang: gangs.Gang, model: str, *, may_displace_any_gang: bool = False
    ) -> Mapping[str, int]:
        """Return, by gang of the tenant, how many pods are within nominal quota once all of `gang` runs on a GPU model."""
        is_running = gang.name in self.placed_gangs
        start = _start_order_key(self.placed_gangs[gang.name]) if is_running else (math.inf, 0)
        # Protection gives a waiting gang no cover, or users could reclaim with it beyond their quota.
        own = self._generate_quota_demands(
            gang, start, is_running and self.placed_gangs[gang.name].is_protected_by_user, model=model
        )
        others = (each for each in self._get_quota_assignment(gang.tenant).demands if each.name != gang.name)
        return quota_cover.count_pods_within_nominal_quota(
            [*others, *own], self._nominal_quota_by_model(gang.tenant), may_displace_any_gang=may_displace_any_gang
        )

    def fits_quota_without_outranked_gangs(self, gang: gangs.Gang, model: str) -> bool:
        """Return whether a waiting gang fits in the quota beside all gangs of its tenant that it does not outrank.

        Borrowers among them count too. Otherwise each remainder of a quota would let a busy tenant reclaim.
        """
        trial, own = self.ledger.what_if_copy(), self._generate_quota_demands(gang, (math.inf, 0), protected=False)
        firsts = (
            quota_cover.first_replica_of_each_service([*self._get_quota_assignment(gang.tenant).demands, *own])
            if gang.serves
            else ()
        )
        for each in self.placed_gangs.of_tenant(gang.tenant):
            if quota_cover.outranks_for_nominal_quota(gang, each.gang, firsts) and not (
                each.is_protected_by_user
                or each.gang.guaranteed
                or self.ledger.must_stay_within_nominal_quota(each.gang)
            ):
                trial.adjust_usage_by_gang(each.gang_with_allocated_pods_only(), -1)
        return trial.could_get_nominal_quota(
            gang,
            model,
            self.ledger.charged_accelerator_milli_by_product(gang).get(model) or quotas.gang_cost_milli(gang),
        )

    def _nominal_quota_by_model(self, tenant: str) -> dict[str, int]:
        node = self.ledger.tree[tenant]
        return {model: 0 if node.has_children else node.quota_limit(model).nominal for model in (ANY, *node.stated)}

    def _get_quota_assignment(self, tenant: str) -> quota_cover.CoverAssignment:
        """Return which pods of a tenant's running gangs are within its nominal quota. The result is cached."""
        if tenant not in self._by_tenant:
            hidden = [each for each in self.hidden.values() if each.gang.tenant == tenant]
            inputs = self._nominal_quota_by_model(tenant), hidden
            self._by_tenant[tenant] = self.placed_gangs.cached_gangs_within_nominal_quota(
                tenant, inputs, lambda: self._compute_quota_assignment(tenant, hidden)
            )
        return self._by_tenant[tenant]

    def _compute_quota_assignment(
        self, tenant: str, untracked_gangs: Iterable[scheduling_histories.HiddenGang]
    ) -> quota_cover.CoverAssignment:
        """Decide which pods of a tenant's running gangs are within its nominal quota, and so which ones borrow."""
        demands = [
            demand._replace(tier=quota_cover.FIXED, can_borrow=False)
            for each in untracked_gangs
            for demand in self._generate_quota_demands(each.gang, (each.started_at, 0), protected=False)
        ]
        for each in self.placed_gangs.of_tenant(tenant):
            own = self._generate_quota_demands(
                each.gang_with_allocated_pods_only(), _start_order_key(each), each.is_protected_by_user
            )
            yields = each.is_terminating or each.past_soft_or_idle_limit
            demands += (demand._replace(tier=quota_cover.YIELDING) for demand in own) if yields else own
        nominal = self._nominal_quota_by_model(tenant)
        if unchecked := {each.gang.name for each in self.placed_gangs.of_tenant(tenant) if each.is_unchecked}:
            demands = quota_cover.demote_gangs_started_as_borrowers(demands, unchecked, nominal)
        pods = final = quota_cover.count_pods_within_nominal_quota(demands, nominal)
        # A gang that may never start makes no other gang a borrower.
        if planned := {each.gang.name for each in self.placed_gangs.of_tenant(tenant) if each.expires < math.inf}:
            started = quota_cover.count_pods_within_nominal_quota(
                (each for each in demands if each.name not in planned), nominal
            )
            pods = final | {name: max(count, final.get(name, 0)) for name, count in started.items()}
        return quota_cover.CoverAssignment(demands, pods, pods != final)

    def _generate_quota_demands(
        self, gang: gangs.Gang, start_order_key: tuple[float, int], protected: bool, model: str = ANY
    ) -> Iterator[QuotaDemand]:
        """Yield a demand for each size at which a gang can run. `model` is for a gang that has no GPUs yet."""
        rank, can_borrow = (
            quota_cover.nominal_quota_order_key(gang),
            quota_cover.can_be_turned_into_borrower(gang) and not protected,
        )
        pod_milli, service = quotas.largest_pod_cost_milli(gang), quota_cover.service_identity(gang)
        cards = {
            name: each
            for name, each in self.ledger.charged_accelerator_milli_by_product(gang).items()
            if self.ledger.tree.has_quota_naming_model(gang.tenant, name)
        }
        is_fixed = gang.guaranteed or self.ledger.must_stay_within_nominal_quota(gang)
        for step, (pods, milli) in enumerate(_list_viable_pods_and_milli(gang)):
            is_protected = protected and (not step or pods <= (gang.protected_pods or pods))
            tier = quota_cover.PROTECTED if is_protected else quota_cover.ORDINARY
            amounts = {ANY: milli}
            if self.ledger.tree.by_model:
                whole = self.ledger.split_milli_by_gang_models(gang.name, milli)
                amounts |= whole or {model: milli}
                amounts |= {name: whole.get(name, 0) + each * pods // gang.size for name, each in cards.items()}
            tier = quota_cover.FIXED if is_fixed else tier
            yield QuotaDemand(
                tier,
                rank,
                step > 0,
                start_order_key,
                gang.name,
                pods,
                amounts,
                can_borrow,
                pod_milli,
                service,
                gang.parents,
            )


def _start_order_key(placed: gang_allocations.PlacedGang) -> tuple[float, int]:
    # Rounding errors must not reorder gangs that started together.
    return round(placed.start_time_for_quota_order, 3), placed.submission_number


def _list_viable_pods_and_milli(gang: gangs.Gang) -> list[tuple[int, int]]:
    """Return the pods and the milli-GPUs of each size at which a gang works, beginning with the least for a start."""
    least = min(gang.min_pods_to_start, gang.min_pods_to_keep_running)
    if least == gang.size or any(role.followers for role in gang.roles):
        return [(gang.size, quotas.gang_cost_milli(gang))]
    requests = [role.request for role in gang.roles]
    sizes = (
        (sum(counts), sum(map(quotas.pods_cost_milli, counts, requests, strict=False)))
        for counts in refusals.list_partial_gang_sizes(gang)
    )
    return sorted((each for each in sizes if each[0] >= least), key=lambda each: each[0] < gang.min_pods_to_start)
