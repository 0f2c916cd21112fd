"""A cheap check, in one walk up the tenant tree, that rules out preemption for a waiting gang.

A victim search reads all running gangs. With a thousand waiting tenants, nearly all searches would find nothing.
"""

import itertools
import math
from collections.abc import Collection
from dataclasses import dataclass, field
from typing import NamedTuple

from scheduler.core.gang.parts import holdings, queues
from scheduler.core.gang.preemption import borrowers, rights
from scheduler.core.gang.tenant_specs import ANY
from scheduler.core.gang.tenants import quota_cover, quotas
from scheduler.core.gang.tenants.tenant_trees import ROOT
from scheduler.core.model import gangs


class _ShareAfterLoss(NamedTuple):
    """A borrowing tenant's share after its smallest possible loss, without and with its past usage."""

    present: float
    with_past: float
    tenant: str


@dataclass(slots=True, eq=False)
class Prospects:
    """A summary of the preemptible gangs, used to skip hopeless victim searches. Valid until a gang starts or finishes.

    Attributes
    ----------
    lowest_priorities : dict of tenant to float
        The lowest priority among each tenant's preemptible gangs.
    last_ranks : dict of tenant to Rank
        See `Preemptible.last_rank`.
    lowest_elastic, lowest_placeholder : float
        The lowest priority of any elastic gang, and of any placeholder.
    shares : dict of parent tenant to list of _ShareAfterLoss
        The share that each borrowing child would still have after its smallest loss.
    overrun : set of str
        The tenants that may have victims of any priority, such as a gang past its soft time limit, with `ROOT` for all.
    """

    ledger: quotas.Ledger
    now: float
    claimed_share: Collection[str]
    lowest: dict[str, float] = field(default_factory=dict)
    last_ranks: dict[str, quota_cover.Rank] = field(default_factory=dict)
    lowest_elastic: float = math.inf
    lowest_placeholder: float = math.inf
    shares: dict[str, list[_ShareAfterLoss]] = field(default_factory=dict)
    overrun: set[str] = field(default_factory=set)
    _answers: dict[tuple[str, int, bool], bool] = field(default_factory=dict)

    def may_have_victims(self, gang: gangs.Gang) -> bool:
        """Return False only if `gang` certainly has no preemption candidates."""
        ledger = self.ledger
        if self._has_weaker(gang.tenant, gang.priority):
            return True
        if (
            ledger.entitled(gang)
            or ledger.lacks_less_than_a_pod(gang)
            or self._outranks(gang.tenant, quota_cover.rank(gang, is_first=True))
        ):
            over_jobs = gang.serves and min(self.lowest.values(), default=math.inf) < gang.priority
            return bool(self.shares) or ledger.tree.by_model or over_jobs
        return self._may_claim(gang, later=False)

    def may_claim_later(self, gang: gangs.Gang) -> bool:
        """Return False only if `gang` cannot preempt for its fair share, however long today's imbalance lasts."""
        return not self.ledger.entitled(gang) and self._may_claim(gang, later=True)

    def _may_claim(self, gang: gangs.Gang, later: bool) -> bool:
        return borrowers.may_claim(self.ledger, gang, self.claimed_share) and self.is_below_share(gang, later)

    def is_below_share(self, gang: gangs.Gang, later: bool) -> bool:
        """Return whether a gang's tenant would stay below its fair share with the gang.

        Equivalent gangs get the same answer. With `later`, past usage and the size of the imbalance are ignored,
        because time can change them.
        """
        least = quotas.minimum(gang)
        return self._is_below_share(gang.tenant, self.ledger.dearest_model(least), quotas.gpu_milli(least), later)

    def may_any_have_victims(self, line: queues.Line, milli: int) -> bool:
        """Return False only if `may_have_victims` does for all gangs in a tenant's queue that need at least `milli`."""
        tenant, priority = line.tenant, line.priority
        if self._has_weaker(tenant, priority) or self.ledger.may_be_entitled(tenant, milli):
            return True
        if self._outranks(tenant, quota_cover.Rank(-priority, not line.serves, not line.serves, 0.0)):
            return True
        return any(self._is_below_share(tenant, model, milli) for model in (ANY, *self.ledger.tree.models.gpus))

    def _outranks(self, tenant: str, rank: quota_cover.Rank) -> bool:
        """Return whether a gang of this `rank` gets quota cover before some preemptible gang of its own tenant."""
        return rank < self.last_ranks.get(tenant, rank)

    def _has_weaker(self, tenant: str, priority: int) -> bool:
        """Return whether a placeholder or a gang of the tenant has a lower priority, or a gang is past a time limit."""
        lowest = min(self.lowest.get(tenant, math.inf), self.lowest_placeholder)
        return lowest < priority or tenant in self.overrun or ROOT in self.overrun

    def _is_below_share(self, name: str, model: str, milli: int, later: bool = False) -> bool:
        """Return whether a tenant or an ancestor could use `milli` more and still have no higher share than a sibling."""
        ledger, parent = self.ledger, self.ledger.tree[name].parent
        question = name, ledger.use.borrowed_with(name, model, milli), later  # Many models and sizes weigh the same.
        if question not in self._answers:
            present, with_past = ledger.shares.as_if(ledger.use, name, self.now, model, milli)

            def yields(theirs: float, theirs_with_past: float, sibling: str) -> bool:
                if sibling == name or not present:
                    return sibling != name
                if later or present > theirs:
                    return present <= theirs
                return with_past <= theirs_with_past and ledger.shares.is_far_behind(
                    ledger.use, name, sibling, self.now
                )

            self._answers[question] = any(itertools.starmap(yields, self.shares.get(parent, ())))
        return self._answers[question] or (parent != ROOT and self._is_below_share(parent, model, milli, later))


def of(
    ledger: quotas.Ledger,
    held: holdings.Holdings,
    now: float,
    claimed_share: Collection[str],
    exempt: Collection[str] = (),
) -> Prospects:
    """Summarize the preemptible gangs of all tenants. The gangs in `exempt` may not be preempted by another tenant."""
    found, tree, use = Prospects(ledger, now, claimed_share), ledger.tree, ledger.use
    for each in (held[name] for name in held.past_soft_or_idle_limit):
        found.overrun.add(ROOT if each.past_idle_limit or ledger.borrows(each.gang.tenant) else each.gang.tenant)
    if not rights.are_grounds_bounded():
        found.overrun.add(ROOT)
    least: dict[tuple[str, str], int] = {}
    for tenant in held.tenants():
        own, node = held.preemptible(tenant, ledger.on_models), tree[tenant]
        found.lowest[tenant], found.lowest_elastic = own.lowest, min(found.lowest_elastic, own.lowest_elastic)
        found.last_ranks[tenant] = own.last_rank
        if ledger.has_placeholders(tenant, own.lowest):
            found.lowest_placeholder = min(found.lowest_placeholder, own.lowest)
        for model, losses in own.losses.items() if node.has_children or use.borrows(tenant) else ():
            if (milli := next((milli for milli, gang in losses if gang not in exempt), None)) is not None:
                for name in node.path:
                    least[name, model] = min(milli, least.get((name, model), milli))
    for (name, model), milli in least.items():
        found.shares.setdefault(tree[name].parent, []).append(
            _ShareAfterLoss(*ledger.shares.as_if(use, name, now, model, -milli), name)
        )
    return found
