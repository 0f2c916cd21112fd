"""Groups the gangs that a preemptor may evict into sets, and checks the chosen victims together."""

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Literal

from scheduler.gang import effects
from scheduler.gang.constraints import (
    pool_replicas,
)
from scheduler.gang.parts import holdings, run_limits
from scheduler.gang.preemption import borrowers, protections
from scheduler.gang.preemption.eviction_contexts import EvictionContext
from scheduler.gang.tenants import quotas, tenant_trees
from scheduler.model import gangs
from scheduler.placement.evictions import victim_search
from scheduler.placement.feasibility import refusals
from scheduler.snapshot import node_masks, snapshots

Eviction = Literal[effects.Eviction.PREEMPTED, effects.Eviction.RECLAIMED, effects.Eviction.FAIR_SHARE]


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
