"""The input of a victim search: the running gangs, and what the eviction of each would cost and free."""

import math
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field, replace

from scheduler.core.gang import effects
from scheduler.core.gang.parts import eviction_notices, gang_memory, holdings, shared_budgets
from scheduler.core.gang.preemption import borrowers
from scheduler.core.gang.tenants import accounts, quotas, tenant_trees
from scheduler.core.model import divisions, gangs
from scheduler.core.placement.evictions import spare_pods, victim_search

RESTART_GPU_S = 600
"""What each evicted pod costs besides its work, for its retry and its restart. Of similar losses, fewer pods win."""

BUDGET_GPU_S = 1 << 32
"""The cost of violating a disruption budget, in GPU-seconds. It exceeds any real cost, so budgets take precedence."""


@dataclass(frozen=True, slots=True, eq=False)
class EvictionContext:
    """The input of a victim search: the placed gangs, with their quotas and disruption budgets.

    Attributes
    ----------
    before : float
        Only gangs allocated at or before this time may be moved.
    broken : Mapping of str to int
        By gang, the number of disruption budgets that its eviction would violate. Zeros may be omitted.
    now : float
        The time up to which lost work is counted.
    quota_blocked : Gang or None
        The preemptor, if it is blocked by quota. The victims must then free quota as well as capacity.
    scope : Excess
        Where victims must free quota for `quota_blocked`, and how much; see `Ledger.scope`.
    hidden : Mapping of str to Hidden
        The running gangs that are charged, but whose devices are not tracked.
    is_oversubscribed : callable
        Returns whether the nominal quotas exceed the GPUs that a gang can expect, in total or for one of some GPU models.
    overran, paused
        See `DisruptionLimits`.
    claimed_share : collection of str
        The gangs that have preempted for their fair share or by `QuotaEntitlement.displaces_higher_priority`, and may not
        do so again.
    find_unreachable_gangs : callable
        Returns the running gangs that a gang may not preempt, because it could not use their booked nodes.
    has_waited : bool
        Whether the preemptor has waited long enough to preempt for its fair share.
    was_evicted : bool
        Whether Muster has evicted the preemptor before.
    backfillers : frozenset of str
        The jobs that have started on reserved nodes, and that the preemptor may evict; see `evictable_backfill`.
    is_much_longer_job : callable
        Returns whether a resumable job may be preempted because it has much longer to run; see `longer_jobs`.
    node_gpus : callable
        Returns the number of GPUs of the node in a row.
    """

    held: holdings.Holdings
    ledger: quotas.Ledger
    before: float = math.inf
    broken: Mapping[str, int] = field(default_factory=dict)
    _: KW_ONLY
    now: float = 0.0
    shared: shared_budgets.SharedBudgets = field(default_factory=shared_budgets.SharedBudgets)
    quota_blocked: gangs.Gang | None = None
    hidden: Mapping[str, gang_memory.Hidden] = field(default_factory=dict)
    is_oversubscribed: Callable[[gangs.Gang, Iterable[str]], bool] = field(default=lambda *_: False)
    overran: Collection[str] = ()
    paused: Mapping[str, str] = field(default_factory=dict)
    claimed_share: Collection[str] = ()
    out_of_reach: Callable[[gangs.Gang], Collection[str]] = field(default=lambda _: ())
    notices: Mapping[str, eviction_notices.Notice] = field(default_factory=dict)
    has_waited: bool = True
    was_evicted: bool = False
    backfillers: frozenset[str] = frozenset()
    is_longer: Callable[[holdings.Holding], bool] = field(default=lambda _: False)
    node_gpus: Callable[[int], int] = field(default=lambda _: 0)
    scope: accounts.Excess = field(init=False, default=accounts.NONE)
    _pool_lacks: int = field(init=False, default=0)
    _lacks_cover: bool = field(init=False, default=False)

    def __post_init__(self) -> None:
        scope = accounts.NONE if self.quota_blocked is None else self.ledger.scope(self.quota_blocked)
        object.__setattr__(self, "scope", scope)
        if (gang := self.quota_blocked) and (gang.avoids_borrowing or (gang.guaranteed and not scope.model)):
            beyond = self.ledger.beyond_cover(gang, scope.model, self.ledger.least(gang))
            object.__setattr__(self, "_lacks_cover", 0 < beyond == scope.milli)
        object.__setattr__(
            self, "_pool_lacks", self.ledger.beyond_pool(self.quota_blocked) if self.quota_blocked else 0
        )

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

    def reason_for(self, victim: gangs.Gang, gang: gangs.Gang, of_set: effects.Eviction) -> effects.Eviction:
        """Return why `gang` evicts one victim from a set of `candidates.victim_sets`."""
        if of_set is effects.Eviction.YIELDED and victim.name not in self.backfillers:
            return of_set if self.is_longer(self.held[victim.name]) else effects.Eviction.PREEMPTED
        return effects.Eviction.BACKFILL if victim.name in self.backfillers else of_set.between(victim, gang)

    def is_own_work(self, name: str, gang: gangs.Gang) -> bool:
        """Return whether preempting a running gang for `gang` would cost its own tenant work that a quota should protect."""
        holding = self.held[name]
        own = bool(self.ledger.quotas) and holding.gang.tenant == gang.tenant
        if not own or holding.ending or holding.past_soft_or_idle_limit:
            return False
        return gang.name in self.held or self.ledger.guarantor(gang) != tenant_trees.ROOT

    def importance(self, name: str, gang: gangs.Gang) -> float:
        """Return how reluctant `gang` is to preempt the named gang; lower values are preempted first.

        This is `Holding.importance`, raised above all borrowers if `is_own_quota_protected_work` holds.
        """
        return self.held[name].importance + holdings.BELOW_ALL * self.is_own_work(name, gang)

    def _gives_back(self, gang: gangs.Gang) -> int:
        """Return how much quota the eviction of `gang` would free for the preemptor."""
        if self.quota_blocked is None:
            return 0
        if self._lacks_cover and self.ledger.takes_cover_from(self.quota_blocked, gang):
            return 0
        node = tenant_trees.FILE if self._pool_lacks else self._giving_tenant()
        if node and node not in self.ledger.tree[gang.tenant].path:
            return 0
        return self._frees(self.held[gang.name].counted())

    def _frees(self, part: gangs.Gang) -> int:
        """Return the milli-GPUs that some running pods count for under the limit that blocks the preemptor."""
        milli = self.ledger.on_model(part, self.scope.model)
        lacks_devices = self._pool_lacks or (self.scope.milli and self.ledger.use.counts_devices(self.scope.node))
        return milli - quotas.blocked_part(part, milli) if lacks_devices else milli

    def _giving_tenant(self) -> str:
        """Return the tenant whose victims count towards the lacking quota.

        If a department's limit is exceeded by more than the tenant uses, its other tenants must free the rest.
        `candidates.is_fair` checks that the victims satisfy both limits.
        """
        milli, node, model = self.scope
        path = self.ledger.tree[node].path if node else ()
        return next((name for name in path if self.ledger.use.of(name, model) >= milli), node)

    def least_pods(self, victim: victim_search.Running) -> int:
        """Return how many pods a candidate must keep, unless it is evicted whole."""
        holding = self.held[victim.gang.name]
        return max(holding.min_pods, holding.gang.protected_pods, victim.least_pods)

    def divisible(self, victim: victim_search.Running) -> spare_pods.Divisible | None:
        """Return the pods that a candidate can lose while its others keep running, or None if it can only be evicted whole.

        A candidate with only some of its gang's grants may lose other pods instead, but never all.
        """
        holding = self.held[victim.gang.name]
        if not holding.can_shrink:
            return None
        gang, grants = holding.counted(), holding.placement.grants
        whole = (
            replace(self.running(holding.gang), gang=victim.gang, least_pods=victim.least_pods)
            if self.pods_left(victim)
            else victim
        )
        division = divisions.DEFAULT if holding.spares_retries else gang.division
        # A quota covers the first pods. Others can stand in for them only if they are as large.
        covered = victim.least_pods if len({grant.gpu_milli for grant in grants}) > 1 else 0
        divisible = spare_pods.Divisible(
            whole,
            gang,
            units=tuple(spare_pods.units(gang, max(gang.protected_pods, division.leaders, covered)))[::-1],
            spare=len(grants) - self.least_pods(victim),
            minimums=division.minimums,
            may_end=whole is victim and not victim.least_pods,
            stalls=len(grants) <= gang.working_minimum,
            quota_of=self._frees,
        )
        return divisible if divisible.affordable(divisible.units) else None

    def share_of(self, victim: victim_search.Running, gpu_s: int) -> int:
        """Return how much of the work `gpu_s` a victim loses: all, or the lost pods' share if the others continue."""
        holding = self.held[victim.gang.name]
        if self.pods_left(victim) < holding.gang.working_minimum:
            return gpu_s
        return spare_pods.share(gpu_s, victim.weight, replace(victim, grants=holding.placement.grants).weight)

    def lacking(self, weaker: Sequence[victim_search.Running]) -> int:
        """Return how many milli-GPUs of quota the victims must free, so that no limit blocks the preemptor."""
        from_pool = self._pool_lacks and any(each.gang.tenant != self.scope.node for each in weaker)
        return self._pool_lacks if from_pool else self.scope.milli

    def is_others_work(self, victim: victim_search.Running, gang: gangs.Gang) -> bool:
        """Return whether a victim is another tenant's, and is not idle, a placeholder or a backfiller."""
        holding = self.held[victim.gang.name]
        exempt = holding.past_idle_limit or self.ledger.is_placeholder_for(holding.gang, gang)
        return victim.gang.tenant != gang.tenant and not (exempt or victim.gang.name in self.backfillers)

    def pods_left(self, victim: victim_search.Running) -> int:
        """Return how many pods a victim keeps, or 0 if the whole gang is evicted."""
        return len(self.held[victim.gang.name].placement.grants) - len(victim.grants)

    def parted(self, victim: victim_search.Running) -> borrowers.VictimLoss:
        """Return the victim's gang as charged to quota before and after preemption; the latter is None if no pod remains."""
        holding = self.held[victim.gang.name]
        return borrowers.VictimLoss(
            holding.counted(), gangs.subset(holding.gang, victim.keeps) if victim.keeps else None
        )

    def ledger_without(self, victims: Iterable[victim_search.Running]) -> quotas.Ledger:
        """Return a scratch copy of the quota ledger as it would be after preempting `victims`."""
        trial = self.ledger.trial()
        for before, after in map(self.parted, victims):
            trial.charge(before, -1)
            if after is not None:
                trial.charge(after, +1)
        return trial

    def cost_gpu_s(self, name: str) -> int:
        """Return the cost by which victims and moves are compared: the gang's work, and the restarts of its pods."""
        return self.work_gpu_s(name) + self.restarts_gpu_s(name, len(self.held[name].placement.grants))

    def cost_of(self, victim: victim_search.Running) -> int:
        """Return `cost_gpu_s` for a victim that may keep some pods."""
        name = victim.gang.name
        return self.share_of(victim, self.work_gpu_s(name)) + self.restarts_gpu_s(name, len(victim.grants))

    def restarts_gpu_s(self, name: str, pods: int) -> int:
        """Return the cost of restarting some of a gang's pods. There is none before its start, or once it has notice."""
        holding = self.held[name]
        has_started = holding.expires == math.inf and holding.ran_s(self.now) > 0
        return RESTART_GPU_S * pods if has_started and name not in self.notices else 0

    def work_gpu_s(self, name: str) -> int:
        """Return the GPU-seconds since the gang's start.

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
