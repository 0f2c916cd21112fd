"""The one predicate that says who may preempt or move whom.

It is about a pair of gangs. `candidates.is_fair` checks what only holds for all victims together, and callers check
whether preemption is enabled.
"""

import enum
import math
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, replace
from functools import cached_property
from typing import NamedTuple

from scheduler.core.gang.constraints import pool_replicas
from scheduler.core.gang.parts import holdings, run_limits
from scheduler.core.gang.preemption import borrowers, exchanges, kueue_policies, standings
from scheduler.core.gang.preemption.eviction_contexts import EvictionContext
from scheduler.core.gang.tenants import quotas
from scheduler.core.model import gangs
from scheduler.core.placement.evictions import victim_search


class Ground(enum.Enum):
    """Why a gang may be preempted."""

    TIME_LIMIT = enum.auto()
    """It is past its soft or idle time limit."""
    BACKFILL = enum.auto()
    """It has started on the nodes of a starving gang, and the preemptor is starving; see `evictable_backfill`."""
    PLACEHOLDER = enum.auto()
    """It only fills idle GPUs; see `Ledger.has_placeholders`."""
    PRIORITY = enum.auto()
    """It has a lower priority and, with quotas, the preemptor's tenant."""
    RECLAIM = enum.auto()
    """It borrows, and the preemptor has a claim on its own tenant's quota."""
    EXCHANGE = enum.auto()
    """It is a small covered job, and a borrower of its tenant takes its place in the quota; see `exchanges`."""
    FAIR_SHARE = enum.auto()
    """It borrows more than its fair share; see `borrowers`."""
    SHORTAGE = enum.auto()
    """It is a job of a lower priority than a covered service, and the quotas exceed the usable GPUs."""
    LONGER = enum.auto()
    """It is resumable, and has much longer to run than the preemptor; see `longer_jobs`."""


BOUNDED = {
    "TIME_LIMIT",
    "BACKFILL",
    "PLACEHOLDER",
    "PRIORITY",
    "RECLAIM",
    "EXCHANGE",
    "FAIR_SHARE",
    "SHORTAGE",
    "LONGER",
}
"""The grounds that `prospects` and the other shortcuts allow for. Any further ground turns those shortcuts off."""


def are_grounds_bounded() -> bool:
    return BOUNDED.issuperset(Ground.__members__)


class Right(NamedTuple):
    """The right to preempt a gang, except for `keeps` of its pods."""

    ground: Ground
    keeps: int = 0


@dataclass(eq=False)
class Rights:
    """What a waiting gang, or a running one that adds pods, may preempt. Valid while the state does not change.

    With `shrink`, victims can lose single pods.
    """

    gang: gangs.Gang
    context: EvictionContext
    shrink: bool = False

    def __post_init__(self) -> None:
        self.standing = standings.Standing(self.gang, self.context)
        self.cover = self.standing.cover
        self.exchanges = exchanges.Exchanges(self.gang, self.context, self.cover)
        self._claimed: dict[object, bool] = {}

    def over(self, victim: holdings.Holding) -> Right | None:
        """Return the gang's right to preempt a running gang, or None."""
        other, ledger = victim.gang, self.context.ledger
        if (
            other.name == self.gang.name
            or not victim.reclaimable
            or self._is_barred
            or other.name in self._out_of_reach
        ):
            return None
        is_own = not ledger.quotas or other.tenant == self.gang.tenant
        if victim.past_soft_or_idle_limit and self._may_end(victim, is_own):
            right: Right | None = Right(Ground.TIME_LIMIT)
        elif other.name in self.context.backfillers:
            return Right(Ground.BACKFILL)
        elif is_own:
            # A borrower that has lost its GPUs must not pass that loss on to work that cannot restart.
            is_spared = other.name in self._warm or (self.context.was_evicted and self._is_covered_task(other))
            right = None if is_spared else self._by_priority(victim, Ground.PRIORITY)
        elif victim.may_leave and ledger.is_placeholder_for(other, self.gang):
            right = Right(Ground.PLACEHOLDER)
        else:
            right = self._as_borrower(victim) or self._in_exchange(victim) or self.in_shortage(victim)
        right = right or (Right(Ground.LONGER) if self.context.is_longer(victim) else None)
        return right and self._limited(victim, right)

    def over_hidden(self, other: gangs.Gang) -> bool:
        """Return whether the quotas let kube-scheduler preempt unplanned pods that count against a tenant."""
        ledger = self.context.ledger
        if other.tenant == self.gang.tenant or ledger.is_placeholder_for(other, self.gang):
            return True
        return self.standing.is_covered and not self.cover.pods(other) and self._uses_claimed_quota(other)

    def in_shortage(self, victim: holdings.Holding) -> Right | None:
        """Return a service's right over a covered job while the quotas exceed the usable GPUs.

        It can reach further than another right over the same gang.
        """
        if victim.gang.serves or not self.standing.is_short_service:
            return None
        right = self._by_priority(victim, Ground.SHORTAGE)
        return right and self._limited(victim, right)

    def every(self) -> Iterator[tuple[holdings.Holding, Right]]:
        """Yield all gangs that the gang may preempt, each with the right to do so."""
        held = self.context.held
        tenants = set(filter(self._may_lose, held.tenants()) if are_grounds_bounded() else held.tenants())
        tenants.update(held[name].gang.tenant for name in self.context.backfillers if name in held)
        resumable = (held[name] for name in held.resumable if held[name].gang.tenant not in tenants)
        tenants.update([each.gang.tenant for each in resumable if self.context.is_longer(each)])
        able = (each for each in held if each.gang.tenant in tenants or each.past_soft_or_idle_limit)
        return ((each, right) for each in able if (right := self.over(each)))

    def exchanged(self, victims: Iterable[victim_search.Running]) -> set[str]:
        """Return the names of those victims that the gang may preempt only in exchange for borrowers."""
        every = (self.context.held[each.gang.name] for each in victims)
        covered = (each for each in every if each.gang.tenant != self.gang.tenant and self.cover.pods(each.gang))
        return {each.gang.name for each in covered if (right := self.over(each)) and right.ground is Ground.EXCHANGE}

    def may_move(self, victim: holdings.Holding) -> bool:
        """Return whether a running gang may be restarted elsewhere for the gang.

        Moves never violate a disruption budget because, unlike a preemption, they can wait. A gang that must borrow
        moves none that another tenant's quota covers, unless that job has opted in.
        """
        other = victim.gang
        if other.victim_priority > self.gang.priority or not self._is_movable(victim):
            return False
        is_own = not self.context.ledger.quotas or other.tenant == self.gang.tenant
        return victim.resumable or is_own or self.standing.is_entitled or not self.cover.pods(other)

    def may_move_replica(self, victim: holdings.Holding) -> bool:
        """Return whether a replica may be moved for the gang, which must be larger and covered by its quota.

        Priority counts only within a tenant. The replica must be covered too, and its tenant within its limits, or the
        replacement might get no quota.
        """
        gang, other = self.gang, victim.gang
        if not self.standing.is_covered or self._is_barred or quotas.gpu_milli(other) >= quotas.least_milli(gang):
            return False
        if other.tenant == gang.tenant and other.victim_priority > gang.priority:
            return False
        if other.parents or other.roles_apart or not (self._is_movable(victim) and self.cover.pods(other)):
            return False
        without = self.context.ledger.trial()
        without.charge(victim.counted(), -1)
        return without.allows(other)

    def _is_covered_task(self, other: gangs.Gang) -> bool:
        return self.context.ledger.confines(other) and bool(self.cover.pods(other))

    def _is_movable(self, victim: holdings.Holding) -> bool:
        """Return whether a gang's protection, disruption budgets and constraints allow a move, whoever it is moved for."""
        other, ledger = victim.gang, self.context.ledger
        if not victim.may_move or self.context.broken.get(other.name):
            return False
        # These constraints depend on other gangs, which might move at the same time.
        if other.apart or other.later_roles or other.label_rules or any(not rule.soft for rule in other.balances):
            return False
        # A move must keep the GPU model, which cannot be enforced for a gang on several models.
        is_mixed = ledger.tree.by_model and len(ledger.on_models.get(other.name, ())) > 1
        return not (is_mixed or other.name in self._warm)

    def _may_lose(self, tenant: str) -> bool:
        """Return False if the gang may preempt none of a tenant's gangs that are within their time limits."""
        ledger = self.context.ledger
        if (
            not ledger.quotas
            or tenant == self.gang.tenant
            or self.standing.is_short_service
            or ledger.has_placeholders(tenant, -1)
        ):
            return True
        if not (ledger.tree.by_model or ledger.tree[tenant].has_children or ledger.borrows(tenant)):
            return False
        return bool(self.standing.claims) or (
            self.standing.share is not None and self.standing.share.is_ahead_of(tenant)
        )

    # The grounds.

    def _may_end(self, victim: holdings.Holding, is_own: bool) -> bool:
        """Return whether the gang may preempt one that is past its soft or idle time limit.

        Another tenant's gang must be borrowing, and others must have no higher priority, or they would return at once.
        A workload that has overrun itself may not preempt, or two long jobs would take turns for ever. Any other
        workload may preempt an idle gang, because that is then paused.
        """
        gang, other, workload = self.gang, victim.gang, run_limits.workload(self.gang)
        if victim.past_idle_limit:  # A service gains nothing if one of its replicas replaces another.
            return not (other.name in gang.parents or (gang.serves and run_limits.workload(other) == workload))
        if workload in self.context.overran:
            return False
        if is_own:
            return other.victim_priority <= gang.priority
        has_quota = self.context.quota_blocked is None or self.context.ledger.is_within_limits(
            self.context.quota_blocked
        )
        return has_quota and self.cover.pods(other) < len(victim.placement.grants)

    def _by_priority(self, victim: holdings.Holding, ground: Ground) -> Right | None:
        """Return the right over a gang of a lower priority, except for the pods that its user protects, or None."""
        other = victim.gang
        if other.victim_priority >= self.gang.priority:
            return None
        if not victim.user_protected:
            return Right(ground)
        return Right(ground, other.protected_pods) if other.protected_pods and not victim.cooldown else None

    def _as_borrower(self, victim: holdings.Holding) -> Right | None:
        """Return the right to preempt the borrowed pods of another tenant's gang, or None.

        Its user's protection does not count here: that only made the quota cover it before other gangs.
        """
        other = victim.gang
        covered = 0 if self._lacks_quota_for_model(other) else self._covered_pods(other)
        # A plan can shrink only once its pods have started.
        if covered >= len(victim.placement.grants) or (covered and victim.expires < math.inf):
            return None
        if covered and not self._can_shrink_to(victim, covered):
            covered = 0  # It cannot return its loan in any other way.
        if self.may_reclaim(other):
            return Right(Ground.RECLAIM, covered) if self._uses_claimed_quota(other) else None
        if self.standing.share is not None and self.standing.share.may_take(*self.least_loss(victim)):
            return Right(Ground.FAIR_SHARE, covered)
        return None

    def _in_exchange(self, victim: holdings.Holding) -> Right | None:
        """Return the right to evict a small covered job in exchange for a borrower, or None; see `exchanges`."""
        if not (self.standing.is_covered and self._uses_claimed_quota(victim.gang)):
            return None
        return Right(Ground.EXCHANGE) if self.exchanges.allows(victim) else None

    def _uses_claimed_quota(self, other: gangs.Gang) -> bool:
        """Return whether `other` borrows quota that the gang may reclaim.

        A tenant's gangs on equal devices share the answer.
        """
        ledger = self.context.ledger
        alike = other.tenant, ledger.on_models.get(other.name), ledger.on_cards.get(other.name)
        if alike not in self._claimed:
            self._claimed[alike] = ledger.is_borrowed(other, self.gang.tenant, self.standing.claims)
        return self._claimed[alike]

    def _covered_pods(self, other: gangs.Gang) -> int:
        """Return how many pods of `other` its quota protects from being reclaimed.

        If quotas exceed the usable GPUs, nearly covered pods count too. The preemptor then lacks GPUs that do not
        exist, and must not evict a large gang that borrows less than one pod.
        """
        return self.cover.nearly_covered_pods(other) if self.standing.is_oversubscribed else self.cover.pods(other)

    def _can_shrink_to(self, victim: holdings.Holding, pods: int) -> bool:
        context = self.context
        return self.shrink and context.divisible(replace(context.running(victim.gang), least_pods=pods)) is not None

    def may_reclaim(self, borrower: gangs.Gang) -> bool:
        """Return whether the gang may reclaim its tenant's quota from a borrower.

        One that will borrow itself needs a higher priority, or must be nearly covered while the other is not. Otherwise
        two such gangs would take turns. A gang that makes a job of a higher priority borrow spares nearly covered gangs
        too: one would reclaim from that job, which would then preempt the gang.
        """
        standing = self.standing
        if not standing.claims or (standing.is_covered and not standing.displaces_higher):
            return standing.is_covered
        if standing.is_covered or standing.is_nearly_covered:
            return self.cover.nearly_covered_pods(borrower) == self.cover.pods(borrower)
        return borrower.victim_priority < self.gang.priority

    def _lacks_quota_for_model(self, other: gangs.Gang) -> bool:
        """Return whether `other` uses a GPU model that the preemptor's quota names, and its own tenant's quota does not."""
        ledger = self.context.ledger
        if not ledger.tree.by_model:
            return False
        held = ledger.on_models.get(other.name, ())
        if other.name in ledger.on_cards and self._keeps_what_it_takes(other):
            held = (*held, *ledger.on_cards[other.name])
        return any(model in self.standing.claims and model not in ledger.tree[other.tenant].stated for model, _ in held)

    def _keeps_what_it_takes(self, other: gangs.Gang) -> bool:
        """Return whether `other` could not reclaim from the gang in turn. Pods with cards can be under two quotas."""
        ledger = self.context.ledger
        only_theirs = ledger.tree[other.tenant].stated - ledger.tree[self.gang.tenant].stated
        return self.standing.is_covered and only_theirs.isdisjoint(
            (*ledger.usable(self.gang), *ledger.cards(self.gang))
        )

    def _limited(self, victim: holdings.Holding, right: Right) -> Right | None:
        """Restrict a right by Kueue's policy, a rollout's surge and the victim's ability to shrink; None if it ends."""
        if victim.ending:
            return Right(right.ground)
        if right.ground is not Ground.TIME_LIMIT and not kueue_policies.allows(self.gang, victim.gang):
            return None
        pods = len(victim.placement.grants)
        if self._is_optional_surge and (has := quotas.gpu_milli(victim.counted())) > quotas.least_milli(self.gang):
            right = right._replace(keeps=max(right.keeps, pods - pods * quotas.least_milli(self.gang) // has))
        return right if not right.keeps or (self.shrink and right.keeps < pods) else None

    def least_loss(self, victim: holdings.Holding) -> borrowers.VictimLoss:
        """Return a victim as it is charged, and after the smallest possible preemption."""
        gang, context = victim.counted(), self.context
        divisible = context.divisible(context.running(gang)) if self.shrink and victim.can_shrink else None
        return context.parted(divisible.smallest()) if divisible else borrowers.VictimLoss(gang, None)

    # What restricts the preemptor, whoever the victim is.

    @cached_property
    def _is_barred(self) -> bool:
        """Whether the gang's workload was evicted as idle, or only its tenant's guaranteed gangs keep it waiting."""
        gang, context = self.gang, self.context
        waits = context.quota_blocked is not None and gang.name not in context.held
        return bool((waits and context.ledger.beyond_guarantee(gang)) or run_limits.paused_for(gang, context.paused))

    @cached_property
    def _is_optional_surge(self) -> bool:
        """Whether the gang is a new replica of a service that already has enough replicas for its rollout to proceed."""
        replica, held = self.gang.replica, self.context.held
        if replica is None or not replica.enough or any(name in held for name in (self.gang.name, *self.gang.parents)):
            return False
        every = [each.gang for each in held.of_tenant(self.gang.tenant)]
        every += (each.gang for each in self.context.hidden.values())
        peers = (each for each in every if each.replica and each.replica.service == replica.service)
        return sum(not any(name in held for name in each.parents) for each in peers) >= replica.enough

    @cached_property
    def _out_of_reach(self) -> Collection[str]:
        return self.context.out_of_reach(self.gang)

    @cached_property
    def _warm(self) -> frozenset[str]:
        return pool_replicas.warm(self.context.held)


def without_timers(victim: holdings.Holding) -> holdings.Holding:
    """Return a running gang as it will be after its minimum runtime and its cooldown."""
    is_exempt = victim.protected or victim.hangs or victim.cooldown
    return replace(victim, protected=False, hangs=False, cooldown=False) if is_exempt else victim


def without_protection(victim: holdings.Holding) -> holdings.Holding:
    """Return a running gang as if neither its user nor a timer protected it."""
    return replace(without_timers(victim), gang=replace(victim.gang, preemptible=True))


def may_take_unused(gang: gangs.Gang, holder: gangs.Gang) -> bool:
    """Return whether a gang has a right to devices that `holder` cannot use, because its pods are stuck or incomplete.

    As after an idle time limit, no quota covers such devices. A holder of higher priority would return at once.
    """
    return gang.priority >= holder.victim_priority and gang.name != holder.name
