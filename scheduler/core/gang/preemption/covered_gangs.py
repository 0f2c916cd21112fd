"""Applies `quota_cover` to the running gangs, and to a gang that wants to start or to add pods."""

import math
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Protocol, Self

from scheduler.core.gang.parts import gang_memory, holdings
from scheduler.core.gang.tenant_specs import ANY
from scheduler.core.gang.tenants import quota_cover, quotas
from scheduler.core.gang.tenants.quota_cover import Demand
from scheduler.core.model import gangs
from scheduler.core.placement.feasibility import refusals


class _State(Protocol):
    """The part of `state_views.StateView`, which imports this package, that decides what the quotas cover."""

    @property
    def held(self) -> holdings.Holdings: ...

    @property
    def ledger(self) -> quotas.Ledger: ...

    @property
    def records(self) -> gang_memory.GangMemory: ...


@dataclass(frozen=True, slots=True, eq=False)
class CoveredGangs:
    """Which gangs the nominal quotas cover, valid until a gang starts, changes or ends."""

    held: holdings.Holdings
    ledger: quotas.Ledger
    hidden: Mapping[str, gang_memory.Hidden]
    _by_tenant: dict[str, quota_cover.Assignment] = field(default_factory=dict)
    _nearly: dict[str, Mapping[str, int]] = field(default_factory=dict)

    @classmethod
    def from_state(cls, state: _State) -> Self:
        return cls(state.held, state.ledger, state.records.hidden)

    def pods(self, gang: gangs.Gang) -> int:
        """Return how many pods of a running gang its tenant's quota covers."""
        return self._of(gang.tenant).pods.get(gang.name, 0)

    def nearly_covered_pods(self, gang: gangs.Gang) -> int:
        """Return how many pods of a gang would be covered if small services and protected gangs borrowed instead."""
        if gang.tenant not in self._nearly:
            demands, nominal = self._of(gang.tenant).demands, self._nominal(gang.tenant)
            differs = not all(each.can_borrow for each in demands)
            self._nearly[gang.tenant] = quota_cover.assign(demands, nominal, any_gives_way=True) if differs else {}
        return max(self.pods(gang), self._nearly[gang.tenant].get(gang.name, 0))

    def is_open_to(self, tenant: str, victim: gangs.Gang) -> bool:
        """Return whether a running job belongs to `tenant`, or runs only on borrowed quota.

        A nearly covered job of another tenant does not count, because it would reclaim its GPUs at once.
        """
        if not self.ledger.quotas or victim.tenant == tenant:
            return True
        return self.ledger.is_borrowed(victim, tenant) and not self.nearly_covered_pods(victim)

    def is_provisional(self, tenant: str) -> bool:
        """Return whether a gang of the tenant is covered only until the pods of a planned gang have started."""
        return self._of(tenant).is_provisional

    def with_gang(self, gang: gangs.Gang, model: str, *, any_gives_way: bool = False) -> Mapping[str, int]:
        """Count the covered pods of each of the tenant's gangs, once `gang` runs with all its pods on a GPU model."""
        is_running = gang.name in self.held
        start = _start(self.held[gang.name]) if is_running else (math.inf, 0)
        # Protection gives a waiting gang no cover, or users could reclaim with it beyond their quota.
        own = self._demands(gang, start, is_running and self.held[gang.name].user_protected, model=model)
        others = (each for each in self._of(gang.tenant).demands if each.name != gang.name)
        return quota_cover.assign([*others, *own], self._nominal(gang.tenant), any_gives_way=any_gives_way)

    def has_turn(self, gang: gangs.Gang, model: str) -> bool:
        """Return whether a waiting gang fits in the quota beside all gangs of its tenant that it does not outrank.

        Borrowers among them count too. Otherwise each remainder of a quota would let a busy tenant reclaim.
        """
        trial, own = self.ledger.trial(), self._demands(gang, (math.inf, 0), protected=False)
        firsts = quota_cover.first_replicas([*self._of(gang.tenant).demands, *own]) if gang.serves else ()
        for each in self.held.of_tenant(gang.tenant):
            if quota_cover.may_claim_from(gang, each.gang, firsts) and not (
                each.user_protected or each.gang.guaranteed or self.ledger.confines(each.gang)
            ):
                trial.charge(each.counted(), -1)
        return trial.has_cover_for(gang, model, self.ledger.cards(gang).get(model) or quotas.gpu_milli(gang))

    def _nominal(self, tenant: str) -> dict[str, int]:
        node = self.ledger.tree[tenant]
        return {model: 0 if node.has_children else node.limit(model).nominal for model in (ANY, *node.stated)}

    def _of(self, tenant: str) -> quota_cover.Assignment:
        if tenant not in self._by_tenant:
            hidden = [each for each in self.hidden.values() if each.gang.tenant == tenant]
            inputs = self._nominal(tenant), hidden
            self._by_tenant[tenant] = self.held.cover(tenant, inputs, lambda: self._assign(tenant, hidden))
        return self._by_tenant[tenant]

    def _assign(self, tenant: str, hidden: Iterable[gang_memory.Hidden]) -> quota_cover.Assignment:
        """Decide which pods of a tenant's running gangs its nominal quota covers."""
        demands = [
            demand._replace(tier=quota_cover.FIXED, can_borrow=False)
            for each in hidden
            for demand in self._demands(each.gang, (each.started_at, 0), protected=False)
        ]
        for each in self.held.of_tenant(tenant):
            own = self._demands(each.counted(), _start(each), each.user_protected)
            yields = each.ending or each.past_soft_or_idle_limit
            demands += (demand._replace(tier=quota_cover.YIELDING) for demand in own) if yields else own
        nominal = self._nominal(tenant)
        if unchecked := {each.gang.name for each in self.held.of_tenant(tenant) if each.is_unchecked}:
            demands = quota_cover.without_unearned_cover(demands, unchecked, nominal)
        pods = final = quota_cover.assign(demands, nominal)
        # A gang that may never start makes no other gang a borrower.
        if planned := {each.gang.name for each in self.held.of_tenant(tenant) if each.expires < math.inf}:
            started = quota_cover.assign((each for each in demands if each.name not in planned), nominal)
            pods = final | {name: max(count, final.get(name, 0)) for name, count in started.items()}
        return quota_cover.Assignment(demands, pods, pods != final)

    def _demands(
        self, gang: gangs.Gang, start: tuple[float, int], protected: bool, model: str = ANY
    ) -> Iterator[Demand]:
        """Yield a demand for each size at which a gang can run. `model` is for a gang that has no GPUs yet."""
        rank, can_borrow = quota_cover.rank(gang), quota_cover.can_borrow_instead(gang) and not protected
        pod_milli, service = quotas.largest_pod_milli(gang), quota_cover.service_of(gang)
        cards = {
            name: each for name, each in self.ledger.cards(gang).items() if self.ledger.tree.names(gang.tenant, name)
        }
        is_fixed = gang.guaranteed or self.ledger.confines(gang)
        for step, (pods, milli) in enumerate(_sizes(gang)):
            is_protected = protected and (not step or pods <= (gang.protected_pods or pods))
            tier = quota_cover.PROTECTED if is_protected else quota_cover.ORDINARY
            amounts = {ANY: milli}
            if self.ledger.tree.by_model:
                whole = self.ledger.by_model(gang.name, milli)
                amounts |= whole or {model: milli}
                amounts |= {name: whole.get(name, 0) + each * pods // gang.size for name, each in cards.items()}
            tier = quota_cover.FIXED if is_fixed else tier
            yield Demand(
                tier, rank, step > 0, start, gang.name, pods, amounts, can_borrow, pod_milli, service, gang.parents
            )


def _start(holding: holdings.Holding) -> tuple[float, int]:
    # Rounding errors must not reorder gangs that started together.
    return round(holding.covered_from, 3), holding.number


def _sizes(gang: gangs.Gang) -> list[tuple[int, int]]:
    """Return the pods and the milli-GPUs of each size at which a gang works, beginning with the least for a start."""
    least = min(gang.minimum, gang.working_minimum)
    if least == gang.size or any(role.followers for role in gang.roles):
        return [(gang.size, quotas.gpu_milli(gang))]
    requests = [role.request for role in gang.roles]
    sizes = (
        (sum(counts), sum(map(quotas.pods_milli, counts, requests, strict=False))) for counts in refusals.parts(gang)
    )
    return sorted((each for each in sizes if each[0] >= least), key=lambda each: each[0] < gang.minimum)
