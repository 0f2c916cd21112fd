"""Groups the gangs that a preemptor may evict into sets, and checks the chosen victims together."""

import math
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from functools import cached_property
from typing import Literal

from scheduler.core.gang import effects
from scheduler.core.gang.parts import holdings
from scheduler.core.gang.preemption import borrowers, gpu_counts, rights
from scheduler.core.gang.preemption.eviction_contexts import EvictionContext
from scheduler.core.gang.preemption.rights import Ground
from scheduler.core.gang.tenant_specs import ANY
from scheduler.core.gang.tenants import quota_cover, quotas, tenant_trees
from scheduler.core.model import gangs
from scheduler.core.placement.evictions import victim_search
from scheduler.core.placement.feasibility import refusals
from scheduler.core.snapshot import node_masks, snapshots

Eviction = Literal[
    effects.Eviction.PREEMPTED,
    effects.Eviction.RECLAIMED,
    effects.Eviction.FAIR_SHARE,
    effects.Eviction.SHORTAGE,
    effects.Eviction.YIELDED,
]


Candidates = list[victim_search.Running]


def victim_sets(
    gang: gangs.Gang,
    context: EvictionContext,
    *,
    shrink: bool = False,
    without_preemption: bool = False,
    counts: gpu_counts.GpuCounts | None = None,
) -> Iterator[tuple[Eviction, Sequence[victim_search.Running]]]:
    """Yield sets of the gangs that `gang` has a right to preempt, each with its eviction reason, in the order to try them.

    Gangs past a time limit and backfillers come first, then placeholders. A gang that needs the quota of lower
    priorities in its own tenant takes it from them. Borrowers follow, one priority at a time, then the small
    covered jobs that can be exchanged for them, and then the tenant's other lower priorities. Much longer resumable
    jobs come last. The victims from a set must pass `is_fair`.

    With `shrink`, a candidate may have only some of the grants of a gang that must keep running. `without_preemption`
    yields only the first set, which may be evicted even if preemption is off. With `counts`, the sets that certainly
    free too few GPUs are left out.
    """
    able = _Candidates(rights.Rights(gang, context, shrink))
    if able.names and (counts is None or able.may_suffice(counts, able.names)):
        for reason, some in _in_order(able, gang, context, without_preemption):
            if counts is None or able.may_suffice(counts, [each.gang.name for each in some]):
                yield reason, some


def _in_order(
    able: _Candidates, gang: gangs.Gang, context: EvictionContext, without_preemption: bool
) -> Iterator[tuple[Eviction, Sequence[victim_search.Running]]]:
    """Yield the sets of `generate_candidate_sets`, including those that free too few GPUs."""
    if first := able.of(Ground.TIME_LIMIT) + able.of(Ground.BACKFILL):
        yield effects.Eviction.PREEMPTED, first
    if without_preemption:
        return
    if placeholders := able.of(Ground.PLACEHOLDER):
        yield effects.Eviction.PREEMPTED, (first := first + placeholders)
    lower = able.of(Ground.PRIORITY)
    if early := lower and able.before_borrowers(lower):
        if outside := able.outside_department():
            yield effects.Eviction.RECLAIMED, first + outside
        yield effects.Eviction.PREEMPTED, first + early
    leaving = early or [each for each in lower if context.held[each.gang.name].ending]
    for some in able.reclaim_sets():
        yield effects.Eviction.RECLAIMED, first + leaving + some
    for some in able.fair_share_sets():
        yield (
            effects.Eviction.FAIR_SHARE,
            [each for each in able.of(Ground.BACKFILL) if each.gang.tenant != gang.tenant] + some,
        )
    reclaimed, exchanged = able.of(Ground.RECLAIM), able.of(Ground.EXCHANGE)
    if exchanged:
        yield effects.Eviction.RECLAIMED, first + leaving + reclaimed + exchanged
    if reclaimed and len(lower) > len(leaving):
        yield effects.Eviction.RECLAIMED, first + lower + reclaimed
    if len(lower) > len(early):
        yield effects.Eviction.PREEMPTED, first + lower
    if exchanged and len(lower) > len(leaving):
        yield effects.Eviction.RECLAIMED, first + lower + reclaimed + exchanged
    if covered := able.in_shortage():
        every = {each.gang.name: each for each in first + lower + reclaimed + covered}
        yield effects.Eviction.SHORTAGE, list(every.values())
    if longer := able.longer():
        yield effects.Eviction.YIELDED, list({each.gang.name: each for each in first + lower + longer}.values())


class _Candidates:
    """The gangs that a preemptor has a right to evict, grouped by the ground for that, as inputs of the victim search."""

    def __init__(self, own: rights.Rights) -> None:
        self._rights, self._gang, self._context = own, own.gang, own.context
        self._by_ground = defaultdict[Ground, list[holdings.Holding]](list)
        self._keeps: dict[str, int] = {}
        self._described: dict[str, victim_search.Running | None] = {}
        for holding, right in own.every():
            self._by_ground[right.ground].append(holding)
            self._keeps[holding.gang.name] = right.keeps

    @property
    def names(self) -> Collection[str]:
        return self._keeps

    def may_suffice(self, counts: gpu_counts.GpuCounts, names: Iterable[str]) -> bool:
        """Return False only if no victims among the named gangs both free enough GPUs and pass `is_fair`."""
        return counts.may_fit(map(self._context.held.__getitem__, names), *self._exchanges)

    @cached_property
    def _exchanges(self) -> tuple[set[str], dict[str, int]]:
        """The covered gangs that may only be exchanged for borrowers, and the milli-GPUs each tenant may then lose.

        Both are empty for a service and under quotas by model, whose rights also depend on the nodes that a search is
        trying.
        """
        own, context = self._rights, self._context
        able = () if self._gang.serves or context.ledger.tree.by_model else self._by_ground[Ground.EXCHANGE]
        covered = [
            each.gang
            for each in able
            if own.cover.pods(each.gang) >= len(each.placement.grants) and not each.past_idle_limit
        ]
        tenants = {each.tenant for each in covered}
        return {each.name for each in covered}, {tenant: own.exchanges.most_loss(tenant) for tenant in tenants}

    def of(self, ground: Ground) -> Candidates:
        return self._named(each.gang.name for each in self._by_ground[ground])

    def before_borrowers(self, lower: Candidates) -> Candidates:
        """Return those of the tenant's own lower-priority gangs that are preempted before any other tenant's borrower."""
        gang, context, own = self._gang, self._context, self._rights.standing
        if context.quota_blocked is not None and context.scope.node == gang.tenant:
            return lower
        if own.is_covered if gang.name in context.held else context.ledger.entitled(gang):
            return []
        if not own.claims and context.ledger.guarantor(gang) != tenant_trees.ROOT:
            return []
        if own.claims and not own.is_covered:  # A small job spares the large ones to which it leaves the cover.
            need = quotas.least_milli(gang)
            large = (each.gang for each in lower if need <= quota_cover.most_displaced(quotas.gpu_milli(each.gang)))
            spared = {each.name for each in large}.intersection(own.covered_after)
            dearest = max((each.price for each in lower if each.gang.name not in spared), default=0)
            return [each for each in lower if each.price <= dearest]
        return lower

    def outside_department(self) -> Candidates:
        """Return the borrowers outside the department in whose unused quota the gang fits, if there is one."""
        ledger = self._context.ledger
        department = ledger.guarantor(self._gang)
        able = () if department == tenant_trees.ROOT else self._by_ground[Ground.RECLAIM]
        outside = (each for each in able if department not in ledger.tree[each.gang.tenant].path)
        return self._named(each.gang.name for each in outside if not each.user_protected)

    def reclaim_sets(self) -> Iterator[Candidates]:
        """Yield growing sets of borrowers, adding one priority at a time, and last the gangs that their users protect."""
        ranks = {
            each.gang.name: (each.user_protected and not self._keeps[each.gang.name], each.gang.victim_priority)
            for each in self._by_ground[Ground.RECLAIM]
        }
        for most in sorted(set(ranks.values())):
            if some := self._named(name for name, rank in ranks.items() if rank <= most):
                yield some

    def fair_share_sets(self) -> Iterator[Candidates]:
        """Yield growing sets of gangs whose tenants borrow more than their fair share."""
        context = self._context

        def weakest_first(each: holdings.Holding) -> tuple[bool, bool, int, bool, bool, float, int]:
            gang = each.gang
            protected = each.user_protected, bool(context.broken.get(gang.name))
            return *protected, gang.priority, not each.restarts, gang.serves, -each.started_at, -each.number

        if able := sorted(self._by_ground[Ground.FAIR_SHARE], key=weakest_first):
            claim = borrowers.Claim(context.ledger, self._gang, context.now, context.has_waited)
            sets = borrowers.victim_sets(claim, map(self._rights.least_loss, able))
            yield from filter(None, (self._named(other.name for other in some) for some in sets))

    def in_shortage(self) -> Candidates:
        """Return the gangs whose covered pods a service may preempt, since the cluster cannot honour all quotas."""
        partly = (each for each in self._by_ground[Ground.RECLAIM] if self._keeps[each.gang.name])
        limited = (*partly, *self._by_ground[Ground.EXCHANGE])
        further = (self._describe(each, right.keeps) for each in limited if (right := self._rights.in_shortage(each)))
        return [*self.of(Ground.SHORTAGE), *filter(None, further)]

    def longer(self) -> Candidates:
        """Return the much longer resumable jobs, including those that the gang may also preempt on another ground."""
        return self._named(name for name in self._keeps if self._context.is_longer(self._context.held[name]))

    def _named(self, names: Iterable[str]) -> Candidates:
        found = []
        for name in names:
            if name not in self._described:
                self._described[name] = self._describe(self._context.held[name], self._keeps[name])
            found.append(self._described[name])
        return list(filter(None, found))

    def _describe(self, holding: holdings.Holding, keeps: int) -> victim_search.Running | None:
        """Describe a gang as a candidate that keeps `kept_pod_count` pods, or return None if it cannot shrink now."""
        other, as_if = holding.gang, None
        if not other.preemptible or other.priority >= self._gang.priority:  # The engine would spare it.
            as_if = replace(other, priority=min(other.priority, self._gang.priority - 1), preemptible=True)
        whole = self._context.running(other, as_if)
        if not keeps:
            return whole
        divisible = self._context.divisible(replace(whole, least_pods=keeps))
        return divisible.most() if divisible else None


def is_fair(gang: gangs.Gang, victims: Sequence[victim_search.Running], context: EvictionContext) -> bool:
    """Return whether `gang` may preempt some of its candidates together.

    They must free the quota that it lacks. Only a department's last victim may bring it below its quota. A tenant that
    loses covered jobs must keep all of its quota in use. If `gang` has no claim on its own quota, the other tenants
    have to keep their fair share.
    """
    if not context.ledger.quotas:
        return True
    if context.quota_blocked is not None and not context.ledger_without(victims).allows(context.quota_blocked):
        return False
    own, held = rights.Rights(gang, context, shrink=True), context.held
    lent = [
        each for each in victims if context.is_others_work(each, gang) and not own.in_shortage(held[each.gang.name])
    ]
    if not lent:
        return True
    if own.exchanges.overdrawn(victims, own.exchanged(lent)):
        return False
    ledger = context.ledger_without(each for each in victims if not context.is_others_work(each, gang))
    others = sorted(map(context.parted, lent), key=lambda other: ledger.need(other.before) * (other.after is None))
    if any(held[other.name].expires == math.inf for other, _ in others):  # A plan makes no running gang a borrower.
        taken = {each.gang.name for each in victims}
        for plan in (each for each in held.unconfirmed() if each.gang.name not in taken):
            if plan.gang.tenant != gang.tenant:
                ledger.charge(plan.counted(), -1)
    if all(held[each.gang.name].past_soft_or_idle_limit for each in lent):
        return _are_borrowed(ledger, others, None, (ANY,))
    if all(own.may_reclaim(other) for other, _ in others):
        return _are_borrowed(ledger, others, gang.tenant, own.standing.claims)
    if all(context.is_longer(each := held[other.name]) or each.past_soft_or_idle_limit for other, _ in others):
        return _are_borrowed(ledger, others, gang.tenant, (ANY,))
    claim = borrowers.Claim(ledger, gang, context.now, context.has_waited)
    return all(each.gang.tenant != gang.tenant for each in victims) and all(claim.take(*other) for other in others)


def _are_borrowed(
    trial: quotas.Ledger, victims: Iterable[borrowers.VictimLoss], from_tenant: str | None, claims: Sequence[str]
) -> bool:
    """Take the victims out of a scratch ledger one by one, and return whether `Ledger.is_borrowed` holds for each."""
    for before, after in victims:
        if not trial.is_borrowed(before, from_tenant, claims):
            return False
        trial.charge(before, -1)
        if after is not None:
            trial.charge(after, +1)
    return True


def may_suffice_fairly(
    free: snapshots.Snapshot, gang: gangs.Gang, weaker: Sequence[victim_search.Running], context: EvictionContext
) -> bool:
    """Return False if counting whole GPUs proves that `gang` cannot fit without taking more than fair sharing allows."""
    ledger, pod = context.ledger, gang.roles[0].request
    models = {model for each in weaker for model, _ in ledger.on_models.get(each.gang.name, ())}
    grants = [(each.gang.tenant, grant) for each in weaker for grant in each.grants if grant.gpu_milli]
    in_parts = any(grant.partitions or grant.milli != quotas.WHOLE for _, grant in grants)
    if len(models) != 1 or in_parts or pod.alternatives or not (pod.total_gpu_milli and rights.are_grounds_bounded()):
        return True
    if (
        context.held.past_soft_or_idle_limit or context.backfillers or gang.apart or gang.balances
    ):  # Victims can be exempt, or open further nodes.
        return True
    claim, held, on_node = (
        borrowers.Claim(ledger, gang, context.now, context.has_waited),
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
