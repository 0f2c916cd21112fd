"""A cheap check, in one walk up the tenant tree, that rules out preemption for a waiting gang.

A victim search reads all running gangs. With a thousand waiting tenants, nearly all searches would find nothing.
"""

import math
from collections.abc import Collection
from dataclasses import dataclass, field

from scheduler.gang import holdings, quotas
from scheduler.gang.tenants.tenant_trees import ROOT
from scheduler.model import gangs


@dataclass(slots=True, eq=False)
class Prospects:
    """A summary of the preemptible gangs, used to skip hopeless victim searches. Valid until a gang starts or finishes.

    Attributes
    ----------
    lowest : dict of tenant to int
        The lowest priority among each tenant's preemptible gangs.
    lowest_elastic : float
        The lowest priority of any elastic gang.
    shares : dict of parent tenant to (float, float)
        The highest share that any child would still have after losing one borrowing gang, without and with history.
    """

    ledger: quotas.Ledger
    now: float
    claimed_share: Collection[str]
    lowest: dict[str, int] = field(default_factory=dict)
    lowest_elastic: float = math.inf
    shares: dict[str, tuple[float, float]] = field(default_factory=dict)
    _answers: dict[tuple[object, ...], bool] = field(default_factory=dict)
    _counted: set[tuple[object, ...]] = field(default_factory=set)

    def may_have_victims(self, gang: gangs.Gang) -> bool:
        """Return False only if `gang` certainly has no preemption candidates, apart from gangs past their soft time limit."""
        alike = (
            gang.tenant,
            gang.priority,
            gang.roles,
            gang.min_member,
            gang.guaranteed,
            gang.name in self.claimed_share,
        )
        answer = self._answers.get(alike)
        if answer is None:
            answer = self._answers[alike] = self._may_have_victims(gang)
        return answer

    def _may_have_victims(self, gang: gangs.Gang) -> bool:
        ledger, node = self.ledger, self.ledger.tree[gang.tenant]
        if self.lowest.get(gang.tenant, math.inf) < gang.priority:
            return True
        if ledger.entitled(gang):
            return ROOT in self.shares or ledger.tree.by_model
        if not node.is_object or gang.name in self.claimed_share:
            return False
        with_gang = ledger.trial()
        with_gang.charge(quotas.minimum(gang), +1)
        for name, parent in zip(node.path, (*node.path[1:], ROOT), strict=True):
            if best := self.shares.get(parent):
                present, with_past = self._shares(with_gang, name)
                if not present or (present <= best[0] and with_past <= best[1]):
                    return True
        return False

    def add(self, holding: holdings.Holding) -> None:
        """Add a running gang to the summary of preemption candidates.

        Shrinking an elastic gang is assumed not to lower its tenant's borrowing.
        """
        gang, ledger = holding.gang, self.ledger
        if gang.min_member:
            self.lowest_elastic = min(self.lowest_elastic, gang.priority)
        if holding.may_leave or gang.protected_pods:
            self.lowest[gang.tenant] = min(self.lowest.get(gang.tenant, gang.victim_priority), gang.victim_priority)
        if not holding.reclaimable:
            return
        alike = (
            gang.tenant,
            None if gang.min_member else ledger.need(holding.counted()),
            ledger.on_models.get(gang.name),
        )
        if alike in self._counted:
            return
        self._counted.add(alike)
        node = ledger.tree[gang.tenant]
        if not (node.has_children or ledger.borrows(gang.tenant)):
            return
        without = ledger.trial()
        if not gang.min_member:
            without.charge(holding.counted(), -1)
        for name, parent in zip(node.path, (*node.path[1:], ROOT), strict=True):
            before, (present, with_past) = self.shares.get(parent, (0.0, 0.0)), self._shares(without, name)
            self.shares[parent] = max(before[0], present), max(before[1], with_past)

    def _shares(self, trial: quotas.Ledger, name: str) -> tuple[float, float]:
        return self.ledger.shares.as_if(trial.use, name, self.now)


def of(ledger: quotas.Ledger, held: holdings.Holdings, now: float, claimed_share: Collection[str]) -> Prospects:
    """Build the summary of preemption candidates from all running gangs."""
    found = Prospects(ledger, now, claimed_share)
    for holding in held:
        found.add(holding)
    return found
