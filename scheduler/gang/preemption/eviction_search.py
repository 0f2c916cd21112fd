"""Finds running gangs to preempt or move so that a waiting gang fits."""

import math
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field, replace
from typing import Literal

from scheduler.gang import effects, queue_config
from scheduler.gang.constraints import (
    blocking_gangs,
    followed_gangs,
    mixed_gangs,
    pool_replicas,
    separate_roles,
    spread_placement,
)
from scheduler.gang.parts import eviction_notices, holdings, run_limits, shared_budgets
from scheduler.gang.preemption import borrowers, protections
from scheduler.gang.tenants import accounts, quotas, tenant_trees
from scheduler.model import gangs, reasons
from scheduler.placement import engine, placements, searches
from scheduler.placement.evictions import defragmentation, least_loss, preemption, spare_pods, victim_search
from scheduler.placement.feasibility import refusals
from scheduler.snapshot import bulk, node_masks, snapshots, topologies

MOST_MOVED = 16
"""The maximum number of gangs that are moved for one waiting gang."""

TRIALS = 400
"""The maximum number of fit checks in one search for moves. They take tenths of a second on thousands of nodes."""

OFFER_TRIALS = 60
"""The maximum number of fit checks in a dry-run victim search, which blocks the loop that answers kube-scheduler."""

IMPORTANT = 1 << 20
"""Cost multiplier for the highest-priority victims, so that lower-priority gangs are preempted instead if possible."""

BUDGET_TRIES = 3
"""How often the victim search is retried when the chosen victims together violate a disruption budget."""

MOST_SHRUNK = 32
"""The maximum number of elastic gangs that are considered for shrinking instead of the victims, lowest priority first."""

SEARCH_REST_S = 30.0
"""The delay before a failed search for moves is repeated for the same gang."""

SETTLED_S = 1.0
"""The delay before preemption is retried when a victim can only shrink, and was allocated too recently to do so."""

SEARCHES = 2
"""The maximum number of searches for moves in one scheduling pass."""


@dataclass(frozen=True, slots=True)
class Offer:
    """A proposed preemption or defragmentation that would let a waiting gang start now. It has not been applied.

    Attributes
    ----------
    gone : tuple of Holding
        The gangs that would be evicted, or restarted elsewhere.
    moves : tuple of Move
        Their new placements, in the order of allocation. Empty for ``preempt``.
    placement : Placement
        The placement of the waiting gang.
    lost_gpu_s : tuple of int
        The unsaved work of each gang in `gone`; see `EvictionContext.lost_gpu_s`.
    keeps : tuple of int
        How many pods each gang in `gone` would keep, 0 for a full eviction. Empty if no gang keeps any.
    """

    way: queue_config.Way
    gone: tuple[holdings.Holding, ...]
    moves: tuple[defragmentation.Move, ...]
    placement: placements.Placement
    lost_gpu_s: tuple[int, ...] = ()
    keeps: tuple[int, ...] = ()


Eviction = Literal[effects.Eviction.PREEMPTED, effects.Eviction.RECLAIMED, effects.Eviction.FAIR_SHARE]


BUDGET_GPU_S = 1 << 32
"""The cost of violating a disruption budget, in GPU-seconds. It exceeds any real cost, so budgets take precedence."""


@dataclass(frozen=True, slots=True, eq=False)
class EvictionContext:
    """The input of a victim search: the gangs that hold devices, with their quotas and disruption budgets.

    Attributes
    ----------
    before : float
        Only gangs allocated at or before this time may be moved.
    broken : Mapping of str to int
        By gang, the number of disruption budgets that its eviction would violate. Zeros may be omitted.
    now : float
        The time up to which lost work is counted.
    held_back : Gang or None
        The preemptor, if it is blocked by quota. The victims must then free quota as well as capacity.
    beyond_nominal : Excess
        See `Ledger.beyond_nominal`. Only set for a waiting preemptor.
    scope : Excess
        Where victims free quota: `Ledger.scope` for a preemptor that is blocked by quota, else `beyond_nominal`.
    overran, paused
        See `DisruptionLimits`.
    claimed_share : collection of str
        The gangs that have preempted borrowers from beyond their own nominal quota, and may not do so again.
    out_of_reach : callable
        Returns the running gangs that a gang may not preempt, because it could not use their booked nodes.
    has_waited : bool
        Whether the preemptor has waited long enough to preempt for its fair share.
    """

    held: holdings.Holdings
    ledger: quotas.Ledger
    before: float = math.inf
    broken: Mapping[str, int] = field(default_factory=dict)
    _: KW_ONLY
    now: float = 0.0
    shared: shared_budgets.SharedBudgets = field(default_factory=shared_budgets.SharedBudgets)
    held_back: gangs.Gang | None = None
    beyond_nominal: accounts.Excess = accounts.NONE
    overran: Collection[str] = ()
    paused: Mapping[str, str] = field(default_factory=dict)
    claimed_share: Collection[str] = ()
    out_of_reach: Callable[[gangs.Gang], Collection[str]] = field(default=lambda _: ())
    notices: Mapping[str, eviction_notices.Notice] = field(default_factory=dict)
    has_waited: bool = True
    scope: accounts.Excess = field(init=False, default=accounts.NONE)

    def __post_init__(self) -> None:
        scope = self.beyond_nominal if self.held_back is None else self.ledger.scope(self.held_back)
        object.__setattr__(self, "scope", scope)

    def running(self, gang: gangs.Gang, as_if: gangs.Gang | None = None) -> victim_search.Running:
        """Describe a running gang as a preemption candidate, with its grants, eviction cost and the quota that it frees.

        `as_if` is a copy of the gang with the priority that the search should use instead.
        """
        broken = 0 if self.held[gang.name].ending else self.broken.get(gang.name, 0)
        cost = self.cost_gpu_s(gang.name) + broken * BUDGET_GPU_S
        own = victim_search.Running(gang, self.held[gang.name].placement.grants, cost, broken, self._gives_back(gang))
        if self.held[gang.name].past_soft_or_idle_limit:
            as_if = replace(as_if or gang, preemptible=True)
        return own if as_if is None else replace(own, gang=as_if, cost=own.price)

    def past_soft_or_idle_limit(self, gang: gangs.Gang) -> list[victim_search.Running]:
        """Return the running gangs that `gang` may preempt because they have exceeded their soft time limit.

        Another tenant's gangs must be borrowing, and other gangs must have no higher priority, or they would return at
        once. A workload that was itself preempted this way gets no candidates, or two long jobs would take turns forever.
        A gang past its idle time limit yields to any other workload, because it is then `paused`.
        """
        if not self.held.past_soft_or_idle_limit:
            return []
        workload = run_limits.workload(gang)
        ledger, staying = self.ledger, {gang.name, *self.out_of_reach(gang)}

        def yields(holding: holdings.Holding) -> bool:
            # A service gains nothing if one of its replicas replaces another.
            is_own = holding.gang.name in gang.parents or (
                gang.serves and run_limits.workload(holding.gang) == workload
            )
            if holding.past_idle_limit:
                return holding.may_leave and not is_own
            if workload in self.overran:
                return False
            if ledger.quotas and holding.gang.tenant != gang.tenant:
                return holding.may_leave and self.held_back is None and ledger.borrows(holding.gang.tenant)
            return holding.may_leave and holding.gang.victim_priority <= gang.priority

        able = filter(yields, (self.held[name] for name in sorted(self.held.past_soft_or_idle_limit - staying)))
        return [
            self.running(each.gang, replace(each.gang, priority=gang.priority - 1, top_priority=None)) for each in able
        ]

    def is_own_work(self, name: str, gang: gangs.Gang) -> bool:
        """Return whether preempting a running gang for `gang` would cost its own tenant work that a quota should protect."""
        holding = self.held[name]
        own = bool(self.ledger.quotas) and holding.gang.tenant == gang.tenant
        return own and not (holding.ending or holding.past_soft_or_idle_limit)

    def importance(self, name: str, gang: gangs.Gang) -> float:
        """Return `Holding.importance` as `gang` sees it: its own tenant's work comes after all borrowers."""
        return self.held[name].importance + holdings.BELOW_ALL * self.is_own_work(name, gang)

    def borrowed(self, ledger: quotas.Ledger, running: Sequence[gangs.Gang], by: gangs.Gang | None) -> list[gangs.Gang]:
        """Return `Ledger.borrowed`, except that a gang which has not started yet makes no other gang a borrower."""
        planned = [each for each in running if self.held[each.name].expires < math.inf]
        started = [each for each in running if self.held[each.name].expires == math.inf]
        without = ledger.trial()
        for holding in self.held.unconfirmed():
            if by is None or holding.gang.tenant != by.tenant:
                without.charge(holding.counted(), -1)
        return ledger.borrowed(planned, by) + without.borrowed(started, by)

    def _gives_back(self, gang: gangs.Gang) -> int:
        """Return how much quota the eviction of `gang` would free for the preemptor."""
        if self.scope is accounts.NONE:
            return 0
        # Among the tenants of a quota file, `scope` confines a borrower to its own gangs. Idle gangs are open to all.
        waits = self.held_back
        node = (self.ledger.excess(waits) if waits and self.held[gang.name].past_idle_limit else self.scope).node
        if node and node not in self.ledger.tree[gang.tenant].path:
            return 0
        return self.ledger.on_model(self.held[gang.name].counted(), self.scope.model)

    def elastic(self, victim: victim_search.Running) -> spare_pods.Elastic | None:
        """Return the smaller sizes that a preemption candidate can shrink to, or None if it cannot shrink.

        A gang whose devices have just changed, or are only reserved, cannot shrink, because its pods cannot be matched
        to its grants yet.
        """
        holding = self.held[victim.gang.name]
        gang, pods = holding.gang, len(holding.placement.grants)
        least = max(gang.minimum, gang.protected_pods)
        if pods <= least or holding.ending or holding.since >= self.now or holding.expires < math.inf:
            return None
        if len(victim.grants) < pods:
            victim = replace(victim, grants=holding.placement.grants, quota=self._gives_back(gang))
        if any(role.followers for role in gang.roles):
            return None
        sizes = tuple(size for size in map(sum, refusals.parts(gang)) if least <= size < pods)
        left = (victim.quota and self.ledger.on_model(gangs.first(gang, size), self.scope.model) for size in sizes)
        back = tuple(victim.quota - milli for milli in left)
        return spare_pods.Elastic(victim, sizes, back) if sizes else None

    def unprotected(self, gang: gangs.Gang) -> dict[str, victim_search.Running]:
        """Return, by gang name, the pods beyond each running gang's protected pod count, as a preemption candidate.

        The result is empty if `gang` has inter-pod constraints, because its placement then depends on which pods
        remain.
        """
        if gang.has_pod_rules:
            return {}
        partly = (
            holding.gang
            for holding in self.held
            if holding.gang.protected_pods and not (holding.hangs or holding.protected)
        )
        able = (self.elastic(self.running(replace(other, preemptible=True))) for other in partly)
        return {each.whole.gang.name: each.beyond(0) for each in able if each is not None}

    def lacking(self, weaker: Sequence[victim_search.Running]) -> int:
        """Return how much quota the victims must free for the preemptor.

        If any candidate belongs to another tenant and is not idle, the preemptor must fit in its own quota. If no
        limit blocks it, that applies only when it preempts both borrowers and gangs of its own tenant.
        """
        waits = self.held_back
        if waits is None:
            others = (self.held[each.gang.name] for each in weaker if each.gang.tenant != self.scope.node)
            both = victim_search.quota(weaker) and not all(
                each.past_soft_or_idle_limit
                or self.ledger.has_placeholders(each.gang.tenant, each.gang.victim_priority)
                for each in others
            )
            return self.scope.milli if both else 0
        return self.ledger.lacking(waits, own=any(self.is_others_work(victim, waits) for victim in weaker))

    def is_others_work(self, victim: victim_search.Running, gang: gangs.Gang) -> bool:
        """Return whether a victim is another tenant's, and neither idle nor a placeholder."""
        holding = self.held[victim.gang.name]
        exempt = holding.past_idle_limit or self.ledger.is_placeholder_for(holding.gang, gang)
        return victim.gang.tenant != gang.tenant and not exempt

    def pods_left(self, victim: victim_search.Running) -> int:
        """Return how many pods a victim keeps, or 0 if the whole gang is evicted."""
        return len(self.held[victim.gang.name].placement.grants) - len(victim.grants)

    def parted(self, victim: victim_search.Running) -> borrowers.Offer:
        """Return the victim's gang as charged to quota before and after preemption; the latter is None if no pod remains."""
        holding, pods = self.held[victim.gang.name], self.pods_left(victim)
        return holding.counted(), gangs.first(holding.gang, pods) if pods else None

    def ledger_without(self, victims: Iterable[victim_search.Running]) -> quotas.Ledger:
        """Return a scratch copy of the quota ledger as it would be after preempting `victims`."""
        trial = self.ledger.trial()
        for before, after in map(self.parted, victims):
            trial.charge(before, -1)
            if after is not None:
                trial.charge(after, +1)
        return trial

    def cost_gpu_s(self, name: str) -> int:
        """Return the cost by which victims and moves are compared: the GPU-seconds since the gang's start.

        Checkpoints do not count, or reporting them would make a gang the first victim.
        Once it has notice it is the cheapest, so that the choice does not wander from gang to gang.
        """
        holding = self.held[name]
        if name in self.notices:
            return 1 if self.notices[name].is_over(holding.saved_at, self.now) else 2
        return max(1, holding.gpu_s(holding.ran_s(self.now)))

    def lost_gpu_s(self, name: str) -> int:
        """Return the GPU-seconds of unsaved work that evicting the gang would lose, at least 1."""
        return max(1, self.held[name].unsaved_gpu_s(self.now))


def victim_sets(
    gang: gangs.Gang, holders: EvictionContext, widely: bool = False, shrink: bool = False
) -> Iterator[tuple[Eviction, Sequence[victim_search.Running]]]:
    """Yield sets of preemption candidates for a gang, each with its eviction reason, in the order to try them.

    Gangs past their soft time limit come first, then placeholders.
    A gang within a nominal quota then takes from borrowers, and from
    lower-priority gangs only what those cannot give. Any other gang tries lower-priority gangs first. With quotas,
    priority only applies within a tenant, because across tenants it could undo every reclaim. Each reclaim set adds the
    next higher priority, and protected gangs last. A gang that must borrow may only preempt tenants above their fair
    share; see `borrowers`. If lower-priority gangs of its tenant hold the nominal quota that it needs, it can reclaim
    by evicting those too.

    Parameters
    ----------
    widely : bool
        Add sets with all gangs of the borrowing tenants, because the newest may be on the wrong nodes, and with the
        lower-priority gangs of the same tenant too. Victims from these sets must pass `is_fair`.
    shrink : bool
        Include `EvictionContext.unprotected`. These candidates cover only some grants of a gang that must keep running.
    """
    if holders.held_back is not None and gang.name not in holders.held and holders.ledger.beyond_guarantee(gang):
        return
    if run_limits.paused_for(gang, holders.paused):
        return
    candidates = _Candidates(gang, holders, spare=holders.unprotected(gang) if shrink else {})
    lower = candidates.of_lower_priority()
    if overrun := holders.past_soft_or_idle_limit(gang):
        yield effects.Eviction.PREEMPTED, overrun
    first = {each.gang.name for each in overrun}
    if placeholders := [each for each in candidates.placeholders() if each.gang.name not in first]:
        overrun = overrun + placeholders
        yield effects.Eviction.PREEMPTED, overrun
    further = [each for each in lower if each.gang.name not in first]
    by_own_limit = holders.held_back is not None and holders.scope.node == gang.tenant
    reclaims_first = not by_own_limit and holders.ledger.guarantor(gang) != tenant_trees.ROOT
    if further and not reclaims_first:
        yield effects.Eviction.PREEMPTED, overrun + further
    leaving = lower if by_own_limit else [each for each in lower if holders.held[each.gang.name].ending]
    ledger = holders.ledger_without(leaving) if leaving and by_own_limit else holders.ledger
    if ledger.entitled(gang):
        for some in candidates.reclaim_sets(ledger, leaving, lower, widely):
            yield effects.Eviction.RECLAIMED, some
    elif (
        not by_own_limit and gang.name not in holders.held and borrowers.may_claim(ledger, gang, holders.claimed_share)
    ):
        for some in candidates.fair_share_sets(ledger, shrink):
            yield effects.Eviction.FAIR_SHARE, some
    if further and reclaims_first:
        yield effects.Eviction.PREEMPTED, overrun + further
    # Only once: its own victims may borrow afterwards, so two such gangs could reclaim from each other for ever.
    if lower and holders.beyond_nominal.milli and not by_own_limit and gang.name not in holders.claimed_share:
        ledger = holders.ledger_without(lower)
        for some in candidates.reclaim_sets(ledger, lower, lower, widely=False) if ledger.entitled(gang) else ():
            yield effects.Eviction.RECLAIMED, some


@dataclass(slots=True, eq=False)
class _Candidates:
    """Selects the preemption candidates for `gang`. `spare` has the unprotected pods of partly protected gangs."""

    gang: gangs.Gang
    holders: EvictionContext
    spare: Mapping[str, victim_search.Running]
    overridden: frozenset[str] = field(init=False)
    out_of_reach: Collection[str] = field(init=False)
    _described: dict[str, victim_search.Running] = field(init=False, default_factory=dict)

    def __post_init__(self) -> None:
        self.out_of_reach = self.holders.out_of_reach(self.gang)
        self.overridden = protections.overridden(self.holders.held, self.holders.ledger, self.gang)

    def of_lower_priority(self) -> list[victim_search.Running]:
        """Return the preemptible gangs of lower priority. With quotas, only the preemptor's tenant is considered."""
        gang, holders, spare = self.gang, self.holders, self.spare
        ledger, warm = holders.ledger, pool_replicas.warm(holders.held)
        return [
            spare.get(holding.gang.name) or holders.running(holding.gang)
            for holding in (holders.held.of_tenant(gang.tenant) if ledger.quotas else holders.held)
            if (holding.may_leave or holding.gang.name in spare)
            and holding.gang.name not in warm
            and holding.gang.name not in self.out_of_reach
            and holding.gang.victim_priority < gang.priority
        ]

    def placeholders(self) -> list[victim_search.Running]:
        """Return the gangs of other tenants that yield to the preemptor's priority."""
        held, ledger = self.holders.held, self.holders.ledger
        tenants = sorted(each for each in held.tenants() if ledger.has_placeholders(each, -1))
        able = (each.gang for tenant in tenants for each in held.of_tenant(tenant) if each.may_leave)
        return [
            self.holders.running(each)
            for each in able
            if ledger.is_placeholder_for(each, self.gang) and each.name not in self.out_of_reach
        ]

    def reclaim_sets(
        self,
        ledger: quotas.Ledger,
        leaving: list[victim_search.Running],
        lower: list[victim_search.Running],
        widely: bool,
    ) -> Iterator[list[victim_search.Running]]:
        """Yield `leaving` plus the gangs that run on borrowed quota, adding one priority at a time.

        With `widely`, a further set has every eligible gang of the borrowing tenants, and then `lower` joins both.
        """
        gang, ordered = self.gang, self._in_reclaim_order(lambda tenant: tenant != self.gang.tenant)
        others = [other for other in self.holders.borrowed(ledger, ordered, gang) if self._is_eligible(other)]
        smaller = [] if leaving else self._smaller_than_loan(ledger, ordered, others)
        for rank in sorted(set(map(self._rank, others))):
            if first := [self._as_candidate(other) for other in smaller if self._rank(other) <= rank]:
                yield first
            yield leaving + [self._as_candidate(other) for other in others if self._rank(other) <= rank]
        if widely and others:
            whose = gang.tenant, ledger.claims(gang)
            eligible = filter(self._is_eligible, ordered)
            every = [self._as_candidate(other) for other in eligible if ledger.is_borrowed(other, *whose)]
            wider = [every] if len(every) > len(others) else []
            yield from (leaving + some for some in wider)
            if len(lower) > len(leaving):
                yield from (lower + some for some in (list(map(self._as_candidate, others)), *wider))

    def _smaller_than_loan(
        self, ledger: quotas.Ledger, ordered: list[gangs.Gang], newest: list[gangs.Gang]
    ) -> list[gangs.Gang]:
        """Return other borrowers to try first, if one of `newest` is larger than all that its tenant borrows."""
        loans = {tenant: ledger.use.borrowed(tenant) for tenant in {each.tenant for each in newest}}
        held, broken = self.holders.held, self.holders.broken
        is_cheap = any(held[each.name].gang.minimum < each.size or held[each.name].ending for each in newest)
        if is_cheap or all(ledger.need(each) <= loans[each.tenant] for each in newest):
            return []
        smaller = (each for each in ordered if 0 < ledger.need(each) <= loans.get(each.tenant, 0))
        unprotected = (each for each in smaller if not (held[each.name].user_protected or broken.get(each.name)))
        instead = self.holders.borrowed(ledger, list(filter(self._is_eligible, unprotected)), self.gang)
        # Older gangs started within the quota, so they go instead only if their tenant then loses less work.
        saved = Counter[str]()
        for sign, some in ((+1, newest), (-1, instead)):
            for each in some:
                saved[each.tenant] += sign * self.holders.cost_gpu_s(each.name)
        return [each for each in instead if saved[each.tenant] >= 0]

    def fair_share_sets(self, ledger: quotas.Ledger, shrink: bool) -> Iterator[list[victim_search.Running]]:
        """Yield growing sets of gangs whose tenants borrow more than their fair share."""

        def offers(is_wanted: Callable[[str], bool]) -> list[borrowers.Offer]:
            eligible = filter(self._is_eligible, self._in_reclaim_order(is_wanted))
            return [(other, _least_loss(other, self.holders, shrink)) for other in eligible]

        claim = borrowers.Claim(ledger, self.gang, self.holders.now, self.holders.has_waited)
        for some in borrowers.victim_sets(claim, offers):
            yield [self._as_candidate(other) for other in some]

    def _in_reclaim_order(self, is_wanted: Callable[[str], bool]) -> list[gangs.Gang]:
        """Sort the gangs of some borrowing tenants by which counts as borrowing first: evictable, lowest priority, newest."""
        held, ledger, broken = self.holders.held, self.holders.ledger, self.holders.broken
        tree = ledger.tree
        borrowing = (
            each for each in held.tenants() if tree.by_model or tree[each].has_children or ledger.borrows(each)
        )
        tenants = set(filter(is_wanted, borrowing))

        def order(holding: holdings.Holding) -> tuple[int, ...]:
            # Attribute a tenant's own quota first to gangs that cannot be evicted, then to those that users protect.
            gang = holding.gang
            stays = not self._is_eligible(gang), holding.user_protected, bool(broken.get(gang.name))
            return *stays, gang.priority, -holding.decision

        return [each.counted() for each in sorted((each for each in held if each.gang.tenant in tenants), key=order)]

    def _is_eligible(self, other: gangs.Gang) -> bool:
        """Return whether a running gang belongs to another tenant, and can be preempted if that tenant borrows."""
        holding = self.holders.held[other.name]
        unprotected = not holding.user_protected or other.name in self.spare or other.name in self.overridden
        reachable = other.tenant != self.gang.tenant and other.name not in self.out_of_reach
        return reachable and holding.reclaimable and unprotected

    def _rank(self, other: gangs.Gang) -> tuple[bool, int]:
        return other.name in self.overridden, other.victim_priority

    def _as_candidate(self, other: gangs.Gang) -> victim_search.Running:
        if other.name not in self._described:
            self._described[other.name] = self._describe(other)
        return self._described[other.name]

    def _describe(self, other: gangs.Gang) -> victim_search.Running:
        # `preempt` only evicts preemptible gangs of lower priority, but every borrower must be eligible.
        priority = min(other.priority, self.gang.priority - 1)
        if other.name not in self.overridden and (part := self.spare.get(other.name)):
            return replace(part, gang=replace(part.gang, priority=priority), cost=part.price)
        return self.holders.running(other, replace(other, priority=priority, preemptible=True))


def _least_loss(gang: gangs.Gang, holders: EvictionContext, shrink: bool) -> gangs.Gang | None:
    """Return a victim's gang shrunk by the smallest possible step, or None if it cannot shrink."""
    elastic = holders.elastic(holders.running(gang)) if shrink and gang.min_member else None
    return gangs.first(gang, elastic.sizes[-1]) if elastic else None


def is_fair(gang: gangs.Gang, victims: Sequence[victim_search.Running], holders: EvictionContext) -> bool:
    """Return whether preempting `victims` takes only borrowed quota and idle GPUs from other tenants.

    Only a tenant's last victim may bring it below its quota. If `gang` must borrow too, the other tenants have to keep
    their fair share. In a tenant tree, the victims must also free all the quota that `gang` lacks.
    """
    ledger = holders.ledger
    if not ledger.quotas:
        return True
    if idle := [victim for victim in victims if holders.held[victim.gang.name].past_idle_limit]:
        if holders.held_back is not None and not holders.ledger_without(victims).allows(gang):
            return False
        ledger = holders.ledger_without(idle)
    others = [holders.parted(victim) for victim in victims if holders.is_others_work(victim, gang)]
    others.sort(key=lambda other: ledger.need(other[0]))
    taken = [other for other, _ in others]
    if ledger.tree.fair:
        if holders.held_back is not None and not holders.ledger_without(victims).allows(gang):
            return False
        if all(holders.held[other.name].past_soft_or_idle_limit for other, _ in others):  # Fair shares do not apply.
            return len(holders.borrowed(ledger, taken, None)) == len(others)
        ledger = holders.ledger_without(victim for victim in victims if not holders.is_others_work(victim, gang))
        if not ledger.entitled(gang):
            if not all(
                holders.borrowed(ledger, [other], None) or ledger.tree[other.tenant].has_children for other in taken
            ):
                return False
            claim = borrowers.Claim(ledger, gang, holders.now, holders.has_waited)
            return not any(victim.gang.tenant == gang.tenant for victim in victims) and all(
                claim.take(*other) for other in others
            )
    return len(holders.borrowed(ledger, taken, gang)) == len(others)


def may_suffice_fairly(
    free: snapshots.Snapshot, gang: gangs.Gang, weaker: Sequence[victim_search.Running], holders: EvictionContext
) -> bool:
    """Return False if counts of whole GPUs prove that no fair-share victims which let `gang` fit pass `is_fair` together."""
    ledger, pod = holders.ledger, gang.roles[0].request
    models = {model for each in weaker for model, _ in ledger.on_models.get(each.gang.name, ())}
    grants = [(each.gang.tenant, grant) for each in weaker for grant in each.grants if grant.gpu_milli]
    in_parts = any(grant.partitions or grant.milli != quotas.WHOLE for _, grant in grants)
    if len(models) != 1 or in_parts or pod.alternatives or not pod.total_gpu_milli:
        return True
    if (
        holders.held.past_soft_or_idle_limit or gang.apart or gang.balances
    ):  # Victims can be exempt, or open further nodes.
        return True
    claim, held, on_node = (
        borrowers.Claim(ledger, gang, holders.now, holders.has_waited),
        Counter[str](),
        Counter[tuple[int, str]](),
    )
    sides = {tenant: claim.side(tenant) for tenant, _ in grants}
    for tenant, grant in grants:
        held[tenant] += grant.mask.bit_count()
        on_node[grant.node, sides[tenant]] += grant.mask.bit_count()
    most = claim.most_gpus(held, models.pop())
    usable = node_masks.admitted(free.topology, replace(pod.nodes, selector=())).both
    milli, pods = free.gpu_free.sum(axis=1), refusals.smallest(gang)[0]
    if milli[usable].sum() + sum(most.values()) * quotas.WHOLE < pods * pod.total_gpu_milli:
        return False
    for (node, side), gpus in on_node.items():
        milli[node] += min(gpus, most[side]) * quotas.WHOLE
    return bool((milli[usable] // pod.total_gpu_milli).sum() >= pods)


def preempt(
    search: searches.Search,
    gang: gangs.Gang,
    weaker: Sequence[victim_search.Running],
    holders: EvictionContext,
    trials: int = victim_search.NO_LIMIT,
) -> preemption.Preemption | reasons.Rejection:
    """Choose victims among `weaker` so that `gang` fits, minimizing first their highest priority, then their cost.

    As in kube-scheduler, disruption budgets come before priority: protected gangs are spared if the others suffice.
    """
    free = [victim for victim in weaker if not victim.broken]
    if 0 < len(free) < len(weaker):
        plan = _least_important(search, gang, free, holders, trials)
        if not _excess(plan, holders.shared):
            return plan
    first = plan = _least_important(search, gang, weaker, holders, trials)
    for _ in range(BUDGET_TRIES):  # Victims that are each within a budget can violate it together.
        if isinstance(plan, reasons.Rejection) or not _excess(plan, holders.shared):
            break
        staying = holders.shared.breaking(victim.gang.name for victim in plan.victims)
        others = [victim for victim in free if victim.gang.name not in staying]
        if len(others) in (0, len(free)):
            break
        free, plan = others, _least_important(search, gang, others, holders, trials)
    return first if _excess(plan, holders.shared) else plan


def _least_important(
    search: searches.Search,
    gang: gangs.Gang,
    weaker: Sequence[victim_search.Running],
    holders: EvictionContext,
    trials: int,
) -> preemption.Preemption | reasons.Rejection:
    """Choose victims from the lowest priorities that free enough capacity and quota; disruption budgets break ties."""
    known = {victim.gang.name: victim for victim in weaker if victim.gang.preemptible}
    if not known:
        return preemption.preempt(search.snapshot, gang, search.score, weaker, search.tiers, trials)
    priority = {name: holders.importance(name, gang) for name in known}
    steps, quota = sorted(set(priority.values())), holders.lacking(weaker)
    low, high = 0, len(steps) - 1
    while low < high:
        middle = (low + high) // 2
        leaving = [known[name] for name in known if priority[name] <= steps[middle]]
        free = victim_search.without(search.snapshot, leaving)
        suffice = victim_search.quota(leaving) >= quota and engine.fits(free, gang, search.score, search.tiers)
        low, high = (low, middle) if suffice else (middle + 1, high)
    loses_own = any(holders.is_own_work(name, gang) for name in known if priority[name] == steps[low])

    def choose(protected: Collection[str]) -> preemption.Preemption | reasons.Rejection:
        """Run one victim search, adding the cost of a budget violation to the gangs named in `protected`."""
        able = []
        for name, victim in known.items():
            if priority[name] <= steps[low]:
                price = victim.price + (BUDGET_GPU_S if name in protected else 0)
                if loses_own and victim.gang.tenant != gang.tenant:  # A borrower's cost never outweighs the owner's.
                    price = 1 + price // BUDGET_GPU_S * BUDGET_GPU_S
                able.append(replace(victim, cost=price * (IMPORTANT if priority[name] == steps[low] else 1)))
        plan = preemption.preempt(search.snapshot, gang, search.score, able, search.tiers, trials)
        plan = preemption.with_quota(search, gang, able, plan, quota)
        if isinstance(plan, reasons.Rejection) or not plan.victims:
            return plan
        plan = least_loss.least(search, gang, able, plan, min(trials, least_loss.TRIALS), quota)
        victims = tuple(known[victim.gang.name] for victim in plan.victims)
        return replace(plan, victims=victims, cost=sum(victim.price for victim in victims))

    return _within_budgets(choose, holders.shared)


def _within_budgets(
    choose: Callable[[Collection[str]], preemption.Preemption | reasons.Rejection], shared: shared_budgets.SharedBudgets
) -> preemption.Preemption | reasons.Rejection:
    """Retry `choose` until its victims violate no shared disruption budget, or return the attempt that violates least."""
    best = latest = choose(())
    protected: set[str] = set()
    for _ in range(BUDGET_TRIES):
        if isinstance(latest, reasons.Rejection) or not _excess(latest, shared):
            break
        protected |= shared.breaking(victim.gang.name for victim in latest.victims)
        latest = choose(protected)
        best = latest if _excess(latest, shared) < _excess(best, shared) else best
    return best


def _excess(plan: preemption.Preemption | reasons.Rejection, shared: shared_budgets.SharedBudgets) -> float:
    """Return by how many pods a preemption exceeds the shared disruption budgets, or infinity for a rejection."""
    if isinstance(plan, reasons.Rejection):
        return math.inf
    return shared.excess(victim.gang.name for victim in plan.victims)


def lessened(
    search: searches.Search,
    gang: gangs.Gang,
    plan: preemption.Preemption,
    weaker: Sequence[victim_search.Running],
    holders: EvictionContext,
) -> preemption.Preemption:
    """Revise a preemption to shrink elastic gangs instead of evicting whole gangs, where that frees enough capacity.

    Other candidates may shrink too, unless they outrank the chosen victims or a disruption budget protects them. The
    plan is unchanged if `gang` has inter-pod constraints.
    """
    if not plan.victims or gang.has_pod_rules:
        return plan
    priority = {victim.gang.name: holders.importance(victim.gang.name, gang) for victim in weaker}
    chosen = [victim.gang.name for victim in plan.victims]
    highest = max(priority[name] for name in chosen)
    able: list[spare_pods.Elastic] = []
    for victim in sorted(weaker, key=lambda each: (priority[each.gang.name], each.burden, each.gang.name)):
        name, elastic = victim.gang.name, holders.elastic(victim)
        if elastic is None or priority[name] > highest:
            continue
        asked = {name, *(each.whole.gang.name for each in able)}
        if name in chosen or not (victim.broken or len(able) >= MOST_SHRUNK or holders.shared.excess(asked)):
            able.append(elastic)
    less = spare_pods.lessen(search, gang, plan, able[::-1], holders.lacking(weaker)) if able else plan
    return plan if _strands_companions(search, gang, less) else less


def borrowing(
    search: searches.Search, gang: gangs.Gang, plan: preemption.Preemption, holders: EvictionContext
) -> preemption.Preemption:
    """Remove from a preemption the victims of the preemptor's own tenant that can keep running on borrowed quota.

    They were chosen only to free the tenant's own quota, and would restart at once on the same devices.
    """
    if holders.scope is accounts.NONE or gang.has_pod_rules or holders.ledger.tree.by_model:
        return plan
    ledger, victims = holders.ledger_without(plan.victims), list(plan.victims)
    held = {victim.gang.name: holders.held[victim.gang.name] for victim in victims}
    need = ledger.need(gangs.first(gang, len(plan.placement.grants)))
    for own in sorted(plan.victims, key=lambda each: (-held[each.gang.name].importance, -each.burden, each.gang.name)):
        rest = [victim for victim in victims if victim is not own]
        allowed = own.quota and own.gang.tenant == gang.tenant and ledger.allows_more(gang.tenant, need + own.quota)
        if allowed and is_free(victim_search.without(search.snapshot, rest), plan.placement.grants):
            victims, need = rest, need + own.quota
    less = replace(plan, victims=tuple(victims), cost=sum(victim.price for victim in victims))
    return plan if _strands_companions(search, gang, less) else less


def _strands_companions(search: searches.Search, gang: gangs.Gang, plan: preemption.Preemption) -> bool:
    """Return whether the gang's pods without devices would have no nodes after a preemption."""
    if gang.companions is None:
        return False
    return not mixed_gangs.leaves_nodes(victim_search.without(search.snapshot, plan.victims), gang, plan.placement)


def is_free(free: snapshots.Snapshot, grants: Sequence[snapshots.Grant]) -> bool:
    """Return whether all `grants` can be allocated in the snapshot, without changing it."""
    try:
        bulk.take_all(free.copy(), grants)
    except snapshots.InvariantError:
        return False
    return not any(map(free.mixes_modes, grants))


def in_the_way(
    fleet: topologies.Topology, gang: gangs.Gang, weaker: Sequence[victim_search.Running]
) -> list[victim_search.Running]:
    """Return the preemption candidates that would free quota for `gang`, or that run on a node its pods can use."""
    usable = node_masks.of_any_pod(fleet, gang).lasting
    return [other for other in weaker if other.quota or any(usable[grant.node] for grant in other.grants)]


def spared(
    victim: str, leaving: Collection[str], weaker: Sequence[victim_search.Running], holders: EvictionContext
) -> str:
    """Return a keyword for why `victim` was preempted instead of cheaper gangs; "" if there were none.

    Those gangs have a disruption budget (``budget``), cannot start elsewhere (``resident``), hold no suitable devices
    (``place``), or have a higher priority (``priority``).
    """
    lost, own = holders.cost_gpu_s(victim), holders.held[victim].gang
    cheaper = [
        (holders.held[other.gang.name].gang, other.broken)
        for other in weaker
        if other.gang.name not in leaving and holders.cost_gpu_s(other.gang.name) < lost
    ]
    if any(broken > holders.broken.get(victim, 0) and other.priority <= own.priority for other, broken in cheaper):
        return "budget"
    rivals = [other for other, _ in cheaper if other.priority <= own.priority]
    if rivals:
        last = not own.resident and any(other.resident and other.priority == own.priority for other in rivals)
        return "resident" if last else "place"
    return "priority" if cheaper else ""


def is_uneven(
    search: searches.Search, gang: gangs.Gang, plan: preemption.Preemption | reasons.Rejection, holders: EvictionContext
) -> bool:
    """Return whether the placement in a preemption plan violates the gang's spread or pod (anti-)affinity constraints."""
    if isinstance(plan, reasons.Rejection) or not (gang.has_pod_rules or gang.companions):
        return False
    if _strands_companions(search, gang, plan):
        return True
    return separate_roles.is_broken(search.snapshot.topology, gang, plan.placement, _staying(plan.victims, holders))


def preempt_evenly(
    search: searches.Search,
    gang: gangs.Gang,
    weaker: Sequence[victim_search.Running],
    holders: EvictionContext,
    trials: int = victim_search.NO_LIMIT,
) -> preemption.Preemption | reasons.Rejection:
    """Choose victims for a gang with inter-pod constraints, such as topology spread.

    The gang is first placed as if all candidates were gone. Victims are then chosen on exactly those nodes.
    """
    free, emptied = search.snapshot, victim_search.without(search.snapshot, weaker)
    answer = separate_roles.place(search.on(emptied), gang, _staying(weaker, holders))
    if isinstance(answer, reasons.Rejection):
        return answer
    bound = spread_placement.bound_to(free.topology, gang, answer)
    whole = mixed_gangs.with_roles(free, emptied, bound, answer)
    plan = preemption.preempt(free, whole, search.score, weaker, search.tiers, trials)
    plan = preemption.with_quota(search, whole, weaker, plan, holders.lacking(weaker))
    if whole is not bound and isinstance(plan, preemption.Preemption):
        plan = replace(plan, placement=followed_gangs.leaders(bound, plan.placement, search.score, search.tiers))
    return reasons.Rejection(gang.name, reasons.Reason.SPREAD) if is_uneven(search, gang, plan, holders) else plan


def _staying(leaving: Sequence[victim_search.Running], holders: EvictionContext) -> list[holdings.Holding]:
    names = {victim.gang.name for victim in leaving}
    return [holding for holding in holders.held if holding.gang.name not in names]


def open_nodes(
    search: searches.Search,
    asked: blocking_gangs.Asked,
    weaker: Sequence[victim_search.Running],
    holders: EvictionContext,
) -> preemption.Preemption | None:
    """Choose victims whose pods exclude a gang from nodes by anti-affinity or spread; None if evicting them would not help."""
    priority = {victim.gang.name: holders.held[victim.gang.name].importance for victim in weaker}
    whole = [victim for victim in weaker if not holders.pods_left(victim)]
    return blocking_gangs.LeavingGangs(search, asked, holders.held, priority, holders.lacking(weaker)).find(whole)


def find_moves(
    search: searches.Search, gang: gangs.Gang, holders: EvictionContext
) -> defragmentation.Defragmentation | None:
    """Find running gangs to move to other nodes so that `gang` fits, or return None.

    A gang can move only as a whole, and only if it is preemptible, has no higher priority, and has a controller that
    recreates its pods. Moves never violate a disruption budget because, unlike a preemption, they can wait.
    """
    staying = {*pool_replicas.warm(holders.held), *_guaranteed_against(gang, holders)}
    ledger = holders.ledger
    if ledger.tree.by_model:  # A move must keep the GPU model, which cannot be enforced for a gang on several models.
        staying |= {name for name, held in ledger.on_models.items() if len(held) > 1}
    able = [
        holders.running(ledger.on_same_models(holding.counted()))  # A moved gang keeps its current size.
        for holding in holders.held
        if holding.gang.name not in staying
        and _is_movable(holding, gang)
        and holding.since <= holders.before
        and not holders.broken.get(holding.gang.name)
    ]
    plan = defragmentation.find_moves(search, gang, able, MOST_MOVED, TRIALS)
    if not (isinstance(plan, defragmentation.Defragmentation) and plan.moves):
        return None
    if gang.companions is None:
        return plan
    free = victim_search.without(search.snapshot, [move.running for move in plan.moves])
    for move in plan.moves:
        free = mixed_gangs.without(free, move.placement)
    return plan if mixed_gangs.assign(free, gang, plan.placement) else None


def _guaranteed_against(gang: gangs.Gang, holders: EvictionContext) -> set[str]:
    """If `gang` must borrow quota, return the names of other tenants' gangs that run within their own quota.

    These must not be moved for it, because a move loses their unsaved work.
    """
    if not holders.ledger.quotas or holders.ledger.entitled(gang):
        return set()
    newest = sorted(holders.held, key=lambda holding: -holding.decision)
    others = [holding.counted() for holding in newest if holding.gang.tenant != gang.tenant]
    return {other.name for other in others} - {other.name for other in holders.ledger.borrowed(others)}


def _is_movable(holding: holdings.Holding, gang: gangs.Gang) -> bool:
    """Return whether the running gang in `holding` may be moved to free capacity for `gang`."""
    own = holding.gang
    # These constraints depend on other gangs, which might move at the same time.
    bound = own.apart is not None or own.later_roles or any(not rule.soft for rule in own.balances)
    return holding.may_move and not (bound or own.label_rules) and own.victim_priority <= gang.priority


def find_offer(
    search: searches.Search,
    gang: gangs.Gang,
    holders: EvictionContext,
    way: queue_config.Way,
    asked: blocking_gangs.Asked | None = None,
    shrink: bool = False,
) -> Offer | None:
    """Propose a preemption or a defragmentation, according to `way`, that lets `gang` start; None if there is none.

    Without `asked`, nodes that the victims' pods exclude by anti-affinity or spread stay excluded. With `shrink`,
    elastic victims may lose some pods instead of all.
    """
    if way == "defragment":
        if holders.held_back is not None:
            return None
        plan = find_moves(search, gang, holders)
        if plan is None or separate_roles.is_broken(search.snapshot.topology, gang, plan.placement, holders.held):
            return None
        return _offer(way, [move.running for move in plan.moves], holders, plan)
    for _, weaker in victim_sets(gang, holders, widely=True, shrink=shrink):
        clearing = preempt(search, gang, weaker, holders, OFFER_TRIALS)
        if is_uneven(search, gang, clearing, holders):
            clearing = preempt_evenly(search, gang, weaker, holders, OFFER_TRIALS)
        if isinstance(clearing, preemption.Preemption) and clearing.victims:
            clearing = lessened(search, gang, clearing, weaker, holders) if shrink else clearing
            if is_fair(gang, clearing.victims, holders):
                clearing = borrowing(search, gang, clearing, holders)
                return _offer(way, clearing.victims, holders, clearing)
        opening = open_nodes(search, asked, weaker, holders) if asked is not None else None
        if opening is not None and is_fair(gang, opening.victims, holders):
            return _offer(way, opening.victims, holders, opening)
    return None


def _offer(
    way: queue_config.Way,
    gone: Sequence[victim_search.Running],
    holders: EvictionContext,
    plan: preemption.Preemption | defragmentation.Defragmentation,
) -> Offer:
    names = [leaving.gang.name for leaving in gone]
    moves = plan.moves if isinstance(plan, defragmentation.Defragmentation) else ()
    lost_gpu_s = tuple(map(holders.lost_gpu_s, names))
    held = tuple(holders.held[name] for name in names)
    keeps = tuple(map(holders.pods_left, gone))
    return Offer(way, held, moves, plan.placement, lost_gpu_s, keeps if any(keeps) else ())
