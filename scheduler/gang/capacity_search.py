"""Capacity for a gang that does not fit: which gangs could go, which could move, and what that comes to as a plan."""

import math
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field, replace
from typing import Literal

from scheduler.gang import effects, holdings, queue_config, quotas, run_limits, shared_budgets
from scheduler.gang.constraints import blocking_gangs, pool_replicas, separate_roles, spread_placement
from scheduler.gang.tenants import accounts, borrowers
from scheduler.model import gangs, reasons
from scheduler.placement import engine, placements, searches
from scheduler.placement.evictions import defragmentation, least_loss, preemption, spare_pods, victim_search
from scheduler.placement.feasibility import refusals
from scheduler.snapshot import admissions, bulk, snapshots, topologies

MOST_MOVED = 16
"""No more gangs than that move for one."""

TRIALS = 400
"""Questions whether the gang fits in one search for moves: some tenths of a second on a fleet of thousands of nodes."""

OFFER_TRIALS = 60
"""The same in one search for victims that are only named: the loop that answers kube-scheduler stands still meanwhile."""

IMPORTANT = 1 << 20
"""What the most important victims lose counts so many times: lower-priority ones leave in their place where they can."""

BUDGET_TRIES = 3
"""Other victims that are looked for where the first ones break a budget together."""

MOST_SHRUNK = 32
"""Elastic gangs beside the victims that are asked for pods in their place, the least important first."""

SEARCH_REST_S = 30.0
"""A gang for which no moves were found is not searched for again before."""

SETTLED_S = 1.0
"""A gang that has just got its devices gives up no pods. One that can't leave whole instead is asked again after so long."""

SEARCHES = 2
"""Searches for moves in one pass over the queue."""


@dataclass(frozen=True, slots=True)
class Offer:
    """What would let a waiting gang start now. Nothing of it is done.

    Attributes
    ----------
    way : str
        ``preempt``, or ``defragment``.
    gone : tuple of Holding
        Gangs that would be evicted: for good, or to be started elsewhere at once.
    moves : tuple of Move
        Where each of them would run then, in the order in which devices have to be taken; empty for ``preempt``.
    placement : Placement
        Of the gang itself.
    lost_gpu_s : tuple of int
        What each gang would lose, as `Holders.lost_gpu_s` has it.
    keeps : tuple of int
        The pods with which each gang would run on, 0 for one that would leave whole; empty where all would.
    """

    way: queue_config.Way
    gone: tuple[holdings.Holding, ...]
    moves: tuple[defragmentation.Move, ...]
    placement: placements.Placement
    lost_gpu_s: tuple[int, ...] = ()
    keeps: tuple[int, ...] = ()


Eviction = Literal[effects.Eviction.PREEMPTED, effects.Eviction.RECLAIMED, effects.Eviction.FAIR_SHARE]


BUDGET_GPU_S = 1 << 32
"""Lost work that a broken disruption budget outweighs: more than any gang has done, so budgets come first."""


@dataclass(frozen=True, slots=True, eq=False)
class Holders:
    """Who holds devices, and who of them may be asked to leave.

    Attributes
    ----------
    before : float
        Only gangs that hold their devices since then or earlier are moved.
    broken : Mapping of str to int
        Disruption budgets that evicting a gang would break; those that would break none may be missing.
    now : float
        Up to when the work counts that a gang loses.
    shared : SharedBudgets
    held_back : Gang or None
        The gang for which capacity is looked for, if its tenant's quota is used up: lower-priority ones of the tenant leave.
    scope : Excess
        See `Ledger.scope`.
    overran : collection of str
        See `MachineState.overran`.
    """

    held: holdings.Holdings
    ledger: quotas.Ledger
    before: float = math.inf
    broken: Mapping[str, int] = field(default_factory=dict)
    _: KW_ONLY
    now: float = 0.0
    shared: shared_budgets.SharedBudgets = field(default_factory=shared_budgets.SharedBudgets)
    held_back: gangs.Gang | None = None
    overran: Collection[str] = ()
    scope: accounts.Excess = field(init=False, default=accounts.NONE)

    def __post_init__(self) -> None:
        if self.held_back is not None:
            object.__setattr__(self, "scope", self.ledger.scope(self.held_back))

    def running(self, gang: gangs.Gang, as_if: gangs.Gang | None = None) -> victim_search.Running:
        """Return a gang that holds devices as a possible victim; `as_if` has the priority by which it is eligible."""
        broken = 0 if self.held[gang.name].ending else self.broken.get(gang.name, 0)
        cost = self.lost_gpu_s(gang.name) + broken * BUDGET_GPU_S
        own = victim_search.Running(gang, self.held[gang.name].placement.grants, cost, broken, self._gives_back(gang))
        if self.held[gang.name].past_soft_limit:
            as_if = replace(as_if or gang, preemptible=True)
        return own if as_if is None else replace(own, gang=as_if, cost=own.price)

    def past_soft_limit(self, gang: gangs.Gang) -> list[victim_search.Running]:
        """Return the gangs past their soft time limit that yield to one: of no higher priority, and within no other's quota.

        A gang that had to yield so itself gets none, or two long ones would evict each other for ever.
        """
        if not self.held.past_soft_limit or run_limits.workload(gang) in self.overran:
            return []
        ledger, staying = self.ledger, {gang.name, *pool_replicas.warm(self.held)}

        def yields(holding: holdings.Holding) -> bool:
            tenant = holding.gang.tenant
            open_ = not ledger.quotas or tenant == gang.tenant or (self.held_back is None and ledger.borrows(tenant))
            return open_ and holding.may_leave and holding.gang.as_victim <= gang.priority

        able = filter(yields, (self.held[name] for name in sorted(self.held.past_soft_limit - staying)))
        return [
            self.running(each.gang, replace(each.gang, priority=gang.priority - 1, top_priority=None)) for each in able
        ]

    def _gives_back(self, gang: gangs.Gang) -> int:
        """Return the quota that a gang gives back to the one that is held back."""
        if self.held_back is None or (self.scope.node and self.scope.node not in self.ledger.tree[gang.tenant].path):
            return 0
        return self.ledger.on_model(self.held[gang.name].counted(), self.scope.model)

    def elastic(self, victim: victim_search.Running) -> spare_pods.Elastic | None:
        """Return how a possible victim can run on with fewer pods, None if it can't.

        One whose devices have changed just now, or are only reserved, has no pods on all of them that could be told apart.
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
        """Return by name what the gangs can give up for another one of which only some pods are protected.

        They give up nothing for a gang whose places depend on which pods stay.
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
        """Return the quota that victims have to give back; who takes devices back from other tenants borrows nothing."""
        waits = self.held_back
        if waits is None:
            return 0
        return self.ledger.lacking(waits, own=any(victim.gang.tenant != waits.tenant for victim in weaker))

    def pods_left(self, victim: victim_search.Running) -> int:
        """Return with how many pods a victim runs on; 0 if it is evicted whole."""
        return len(self.held[victim.gang.name].placement.grants) - len(victim.grants)

    def parted(self, victim: victim_search.Running) -> borrowers.Offer:
        """Return what a victim counts for its quota, and what it would count afterwards."""
        holding, pods = self.held[victim.gang.name], self.pods_left(victim)
        return holding.counted(), gangs.first(holding.gang, pods) if pods else None

    def ledger_without(self, victims: Iterable[victim_search.Running]) -> quotas.Ledger:
        """Return a trial ledger in which some victims have left."""
        trial = self.ledger.trial()
        for before, after in map(self.parted, victims):
            trial.charge(before, -1)
            if after is not None:
                trial.charge(after, +1)
        return trial

    def lost_gpu_s(self, name: str) -> int:
        """Return what a gang loses that has to leave, at least 1."""
        return max(1, self.held[name].unsaved_gpu_s(self.now))


def victim_sets(
    gang: gangs.Gang, holders: Holders, widely: bool = False, shrink: bool = False
) -> Iterator[tuple[Eviction, Sequence[victim_search.Running]]]:
    """Yield who may be evicted for a gang: those past their soft limit, lower priorities, then what others borrowed.

    With quotas priority counts inside a tenant only: across tenants it could undo a reclaim for ever. What was borrowed is
    taken back from the least important gangs first: each set has the gangs of one more priority, up to the gang's own.
    A gang that is held back can take it only once its own tenant's gangs have left. One that has to borrow itself gets the
    borrowers that exceed their fair share, see `borrowers`.

    Parameters
    ----------
    widely : bool
        The last set has all gangs of the tenants that borrow, and the lower-priority ones of the gang's own: the newest may
        not be where capacity is needed. Victims of this set have to pass `is_fair`.
    shrink : bool
        The sets also have `Holders.unprotected`: such victims have only some grants of their gang, which has to stay.
    """
    if holders.held_back is not None and gang.name not in holders.held and holders.ledger.beyond_guarantee(gang):
        return
    held, ledger, staying = holders.held, holders.ledger, pool_replicas.warm(holders.held)
    spare = holders.unprotected(gang) if shrink else {}
    lower = [
        spare.get(holding.gang.name) or holders.running(holding.gang)
        for holding in held
        if (holding.may_leave or holding.gang.name in spare)
        and holding.gang.name not in staying
        and holding.gang.as_victim < gang.priority
        and (not ledger.quotas or holding.gang.tenant == gang.tenant)
    ]
    if overrun := holders.past_soft_limit(gang):
        yield effects.Eviction.PREEMPTED, overrun
    first = {each.gang.name for each in overrun}
    if further := [each for each in lower if each.gang.name not in first]:
        yield effects.Eviction.PREEMPTED, overrun + further
    by_own_limit = holders.held_back is not None and holders.scope.node == gang.tenant
    leaving = lower if by_own_limit else []
    if leaving:
        ledger = holders.ledger_without(leaving)
    entitled = ledger.entitled(gang)
    if not entitled and (by_own_limit or gang.name in held or not borrowers.may_claim(ledger, gang)):
        return
    newest = [holding.counted() for holding in sorted(held, key=lambda holding: -holding.decision)]

    def yields(other: gangs.Gang) -> bool:
        able = held[other.name].may_leave or other.name in spare
        return other.tenant != gang.tenant and able and other.as_victim <= gang.priority

    def running(other: gangs.Gang) -> victim_search.Running:
        # `preempt` takes lower priorities only, and a borrower of the same priority yields too.
        priority = min(other.priority, gang.priority - 1)
        if part := spare.get(other.name):
            return replace(part, gang=replace(part.gang, priority=priority), cost=part.price)
        return holders.running(other, replace(other, priority=priority))

    newest.sort(key=lambda other: other.priority)
    # What can't leave is within its tenant's own quota, and then what budgets protect.
    newest.sort(key=lambda other: (not yields(other), other.name in spare, bool(holders.broken.get(other.name))))
    if not entitled:
        able = [(other, _least_loss(other, holders, shrink)) for other in newest if yields(other)]
        for some in borrowers.victim_sets(ledger, gang, able, holders.now):
            yield effects.Eviction.FAIR_SHARE, [running(other) for other in some]
        return
    others = [other for other in ledger.borrowed(newest, by=gang) if yields(other)]
    for priority in sorted({other.as_victim for other in others}):
        yield effects.Eviction.RECLAIMED, leaving + [running(other) for other in others if other.as_victim <= priority]
    if widely and others:
        whose = gang.tenant, ledger.claims(gang)
        every = lower + [running(other) for other in newest if yields(other) and ledger.is_borrowed(other, *whose)]
        if len(every) > len(leaving) + len(others):
            yield effects.Eviction.RECLAIMED, every


def _least_loss(gang: gangs.Gang, holders: Holders, shrink: bool) -> gangs.Gang | None:
    """Return the most with which a victim can run on, None if it can only leave whole."""
    elastic = holders.elastic(holders.running(gang)) if shrink and gang.min_member else None
    return gangs.first(gang, elastic.sizes[-1]) if elastic else None


def is_fair(gang: gangs.Gang, victims: Sequence[victim_search.Running], holders: Holders) -> bool:
    """Return whether other tenants lose only gangs without which they still borrow, and one more.

    For a gang that borrows itself, they keep their fair share. In a tree, the victims also free all quota that it lacks.
    """
    ledger = holders.ledger
    if not ledger.quotas:
        return True
    others = [holders.parted(victim) for victim in victims if victim.gang.tenant != gang.tenant]
    others.sort(key=lambda other: ledger.need(other[0]))
    if ledger.tree.fair:
        if holders.held_back is not None and not holders.ledger_without(victims).allows(gang):
            return False
        if all(holders.held[other.name].past_soft_limit for other, _ in others):  # they yield whatever the shares
            return len(ledger.borrowed(other for other, _ in others)) == len(others)
        ledger = holders.ledger_without(victim for victim in victims if victim.gang.tenant == gang.tenant)
        if not ledger.entitled(gang):
            claim = borrowers.Claim(ledger, gang, holders.now)
            return not any(victim.gang.tenant == gang.tenant for victim in victims) and all(
                claim.take(*other) for other in others
            )
    return len(ledger.borrowed((other for other, _ in others), by=gang)) == len(others)


def preempt(
    search: searches.Search,
    gang: gangs.Gang,
    weaker: Sequence[victim_search.Running],
    holders: Holders,
    trials: int = victim_search.NO_LIMIT,
) -> preemption.Preemption | reasons.Rejection:
    """Choose victims of which the most important is as unimportant as can be, and which lose the least work.

    Those that a disruption budget protects stay if the others suffice, however important these are: kube-scheduler looks at the
    budgets first too.
    """
    free = [victim for victim in weaker if not victim.broken]
    if 0 < len(free) < len(weaker):
        plan = _least_important(search, gang, free, holders, trials)
        if not _excess(plan, holders.shared):
            return plan
    first = plan = _least_important(search, gang, weaker, holders, trials)
    for _ in range(BUDGET_TRIES):  # gangs that may each leave can break a budget together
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
    holders: Holders,
    trials: int,
) -> preemption.Preemption | reasons.Rejection:
    """Choose among the gangs of the lowest priorities that suffice; budgets decide between equally important ones."""
    known = {victim.gang.name: victim for victim in weaker if victim.gang.preemptible}
    if not known:
        return preemption.preempt(search.snapshot, gang, search.score, weaker, search.tiers, trials)
    priority = {name: holders.held[name].importance for name in known}
    steps, quota = sorted(set(priority.values())), holders.lacking(weaker)
    low, high = 0, len(steps) - 1
    while low < high:
        middle = (low + high) // 2
        leaving = [known[name] for name in known if priority[name] <= steps[middle]]
        free = victim_search.without(search.snapshot, leaving)
        suffice = victim_search.quota(leaving) >= quota and engine.fits(free, gang, search.score, search.tiers)
        low, high = (low, middle) if suffice else (middle + 1, high)

    def choose(protected: Collection[str]) -> preemption.Preemption | reasons.Rejection:
        """Choose among the gangs of the lowest priorities that suffice; some count as if a budget protected them."""
        able = []
        for name, victim in known.items():
            if priority[name] <= steps[low]:
                price = victim.price + (BUDGET_GPU_S if name in protected else 0)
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
    """Choose victims that together break no budget, or of some tries those that take the fewest pods too many."""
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
    """Return how many pods more than budgets allow would go; infinite for no plan."""
    if isinstance(plan, reasons.Rejection):
        return math.inf
    return shared.excess(victim.gang.name for victim in plan.victims)


def lessened(
    search: searches.Search,
    gang: gangs.Gang,
    plan: preemption.Preemption,
    weaker: Sequence[victim_search.Running],
    holders: Holders,
) -> preemption.Preemption:
    """Return a plan in which elastic gangs give up only pods above their minimum, where that frees enough capacity.

    Beside the victims those are asked that are no more important than these, and that no disruption budget protects. Nobody
    is for a gang whose places depend on which pods stay.
    """
    if not plan.victims or gang.has_pod_rules:
        return plan
    priority = {victim.gang.name: holders.held[victim.gang.name].importance for victim in weaker}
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
    return spare_pods.lessen(search, gang, plan, able[::-1], holders.lacking(weaker)) if able else plan


def borrowing(
    search: searches.Search, gang: gangs.Gang, plan: preemption.Preemption, holders: Holders
) -> preemption.Preemption:
    """Return a plan in which the gangs of the own tenant stay that could borrow their quota once the others have left.

    They were chosen so that the gang may take back what is its tenant's own. They would start again at once, on the same devices.
    """
    if holders.held_back is None or gang.has_pod_rules or holders.ledger.tree.by_model:
        return plan
    ledger, victims = holders.ledger_without(plan.victims), list(plan.victims)
    held = {victim.gang.name: holders.held[victim.gang.name] for victim in victims}
    need = ledger.need(gangs.first(gang, len(plan.placement.grants)))
    for own in sorted(plan.victims, key=lambda each: (-held[each.gang.name].importance, -each.burden, each.gang.name)):
        rest = [victim for victim in victims if victim is not own]
        allowed = own.quota and own.gang.tenant == gang.tenant and ledger.allows_more(gang.tenant, need + own.quota)
        if allowed and is_free(victim_search.without(search.snapshot, rest), plan.placement.grants):
            victims, need = rest, need + own.quota
    return replace(plan, victims=tuple(victims), cost=sum(victim.price for victim in victims))


def is_free(free: snapshots.Snapshot, grants: Sequence[snapshots.Grant]) -> bool:
    """Return whether some grants could be taken."""
    try:
        bulk.take_all(free.copy(), grants)
    except snapshots.InvariantError:
        return False
    return True


def in_the_way(
    fleet: topologies.Topology, gang: gangs.Gang, weaker: Sequence[victim_search.Running]
) -> list[victim_search.Running]:
    """Return those of some possible victims that have quota for a gang, or a node which its pods select and tolerate."""
    usable = admissions.of_any_pod(fleet, gang).lasting
    return [other for other in weaker if other.quota or any(usable[grant.node] for grant in other.grants)]


def spared(victim: str, leaving: Collection[str], weaker: Sequence[victim_search.Running], holders: Holders) -> str:
    """Return why a gang leaves, with others or alone, and not one that would lose less; see `effects.Evict`."""
    lost, own = holders.lost_gpu_s(victim), holders.held[victim].gang
    cheaper = [
        (holders.held[other.gang.name].gang, other.broken)
        for other in weaker
        if other.gang.name not in leaving and holders.lost_gpu_s(other.gang.name) < lost
    ]
    if any(broken > holders.broken.get(victim, 0) and other.priority <= own.priority for other, broken in cheaper):
        return "budget"
    rivals = [other for other, _ in cheaper if other.priority <= own.priority]
    if rivals:
        last = not own.resident and any(other.resident and other.priority == own.priority for other in rivals)
        return "resident" if last else "place"
    return "priority" if cheaper else ""


def is_uneven(
    search: searches.Search, gang: gangs.Gang, plan: preemption.Preemption | reasons.Rejection, holders: Holders
) -> bool:
    """Return whether a plan breaks a rule between the pods of a gang, or between them and those that stay."""
    if isinstance(plan, reasons.Rejection) or not gang.has_pod_rules:
        return False
    return separate_roles.is_broken(search.snapshot.topology, gang, plan.placement, _staying(plan.victims, holders))


def preempt_evenly(
    search: searches.Search,
    gang: gangs.Gang,
    weaker: Sequence[victim_search.Running],
    holders: Holders,
    trials: int = victim_search.NO_LIMIT,
) -> preemption.Preemption | reasons.Rejection:
    """Return who leaves for a gang that has to be even: those on the nodes that it would have if all had left."""
    free = search.snapshot
    answer = separate_roles.place(search.on(victim_search.without(free, weaker)), gang, _staying(weaker, holders))
    if isinstance(answer, reasons.Rejection):
        return answer
    bound = spread_placement.bound_to(free.topology, gang, answer)
    plan = preemption.preempt(free, bound, search.score, weaker, search.tiers, trials)
    plan = preemption.with_quota(search, bound, weaker, plan, holders.lacking(weaker))
    return reasons.Rejection(gang.name, reasons.Reason.SPREAD) if is_uneven(search, gang, plan, holders) else plan


def _staying(leaving: Sequence[victim_search.Running], holders: Holders) -> list[holdings.Holding]:
    names = {victim.gang.name for victim in leaving}
    return [holding for holding in holders.held if holding.gang.name not in names]


def open_nodes(
    search: searches.Search, asked: blocking_gangs.Asked, weaker: Sequence[victim_search.Running], holders: Holders
) -> preemption.Preemption | None:
    """Choose victims without which nodes are open that are closed to a gang because of them; None where there are none."""
    priority = {victim.gang.name: holders.held[victim.gang.name].importance for victim in weaker}
    whole = [victim for victim in weaker if holders.held[victim.gang.name].gang.preemptible]
    return blocking_gangs.LeavingGangs(search, asked, holders.held, priority, holders.lacking(weaker)).find(whole)


def find_moves(search: searches.Search, gang: gangs.Gang, holders: Holders) -> defragmentation.Defragmentation | None:
    """Find gangs to put elsewhere so that a gang fits, None if there are none.

    Notes
    -----
    They are preemptible, of no higher priority, whole, and their controller recreates deleted pods. No disruption budget
    keeps them where they are: unlike a preemption, a move can wait.
    """
    staying = {*pool_replicas.warm(holders.held), *_guaranteed_against(gang, holders)}
    ledger = holders.ledger
    if ledger.tree.by_model:  # a gang moves only within its model, which one of several models can't be held to
        staying |= {name for name, held in ledger.on_models.items() if len(held) > 1}
    able = [
        holders.running(ledger.on_same_models(holding.counted()))  # elsewhere it has as many pods as here
        for holding in holders.held
        if holding.gang.name not in staying
        and _is_movable(holding, gang)
        and holding.since <= holders.before
        and not holders.broken.get(holding.gang.name)
    ]
    plan = defragmentation.find_moves(search, gang, able, MOST_MOVED, TRIALS)
    return plan if isinstance(plan, defragmentation.Defragmentation) and plan.moves else None


def _guaranteed_against(gang: gangs.Gang, holders: Holders) -> set[str]:
    """Return the gangs within the quotas of other tenants, if a gang has to borrow: a move costs them their unsaved work."""
    if not holders.ledger.quotas or holders.ledger.entitled(gang):
        return set()
    newest = sorted(holders.held, key=lambda holding: -holding.decision)
    others = [holding.counted() for holding in newest if holding.gang.tenant != gang.tenant]
    return {other.name for other in others} - {other.name for other in holders.ledger.borrowed(others)}


def _is_movable(holding: holdings.Holding, gang: gangs.Gang) -> bool:
    """Return whether a gang may be put elsewhere for another one."""
    own = holding.gang
    bound = own.apart is not None or any(
        not rule.soft for rule in own.balances
    )  # by the places of gangs that would move at the same time
    return holding.may_leave and own.movable and not (bound or own.label_rules) and own.as_victim <= gang.priority


def find_offer(
    search: searches.Search,
    gang: gangs.Gang,
    holders: Holders,
    way: queue_config.Way,
    asked: blocking_gangs.Asked | None = None,
    shrink: bool = False,
) -> Offer | None:
    """Return what would free capacity for a gang in one way, None if nothing would.

    Parameters
    ----------
    asked : callable, optional
        Without it, nodes that are closed to the gang because of others stay closed when these leave.
    shrink : bool
        See `QueueConfig.shrink`.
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
    holders: Holders,
    plan: preemption.Preemption | defragmentation.Defragmentation,
) -> Offer:
    names = [leaving.gang.name for leaving in gone]
    moves = plan.moves if isinstance(plan, defragmentation.Defragmentation) else ()
    lost_gpu_s = tuple(map(holders.lost_gpu_s, names))
    held = tuple(holders.held[name] for name in names)
    keeps = tuple(map(holders.pods_left, gone))
    return Offer(way, held, moves, plan.placement, lost_gpu_s, keeps if any(keeps) else ())
