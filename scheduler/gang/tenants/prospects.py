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
    shares : dict of parent tenant to dict of priority to (float, float)
        The highest share that any child would still have after losing one borrowing gang, without and with history.
    """

    ledger: quotas.Ledger
    now: float
    claimed_share: Collection[str]
    lowest: dict[str, int] = field(default_factory=dict)
    lowest_elastic: float = math.inf
    shares: dict[str, dict[int, tuple[float, float]]] = field(default_factory=dict)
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
            return any(priority <= gang.priority for priority in self.shares.get(ROOT, ())) or ledger.tree.by_model
        if not node.is_object or gang.name in self.claimed_share:
            return False
        with_gang = ledger.trial()
        with_gang.charge(quotas.minimum(gang), +1)
        for name, parent in zip(node.path, (*node.path[1:], ROOT), strict=True):
            offers = [best for priority, best in self.shares.get(parent, {}).items() if priority <= gang.priority]
            present, with_past = self._shares(with_gang, name) if offers else (math.inf, math.inf)
            if not present or any(present <= theirs and with_past <= their_past for theirs, their_past in offers):
                return True
        return False

    def add(self, holding: holdings.Holding) -> None:
        """Add a running gang to the summary of preemption candidates.

        Shrinking an elastic gang is assumed not to lower its tenant's borrowing.
        """
        gang, ledger = holding.gang, self.ledger
        if gang.min_member:
            self.lowest_elastic = min(self.lowest_elastic, gang.priority)
        if not (holding.may_leave or gang.protected_pods):
            return
        alike = (
            gang.tenant,
            gang.victim_priority,
            None if gang.min_member else ledger.need(holding.counted()),
            ledger.on_models.get(gang.name),
        )
        if alike in self._counted:
            return
        self._counted.add(alike)
        self.lowest[gang.tenant] = min(self.lowest.get(gang.tenant, gang.victim_priority), gang.victim_priority)
        node = ledger.tree[gang.tenant]
        if not (node.has_children or ledger.borrows(gang.tenant)):
            return
        without = ledger.trial()
        if not gang.min_member:
            without.charge(holding.counted(), -1)
        for name, parent in zip(node.path, (*node.path[1:], ROOT), strict=True):
            offers = self.shares.setdefault(parent, {})
            before, (present, with_past) = offers.get(gang.victim_priority, (0.0, 0.0)), self._shares(without, name)
            offers[gang.victim_priority] = max(before[0], present), max(before[1], with_past)

    def _shares(self, trial: quotas.Ledger, name: str) -> tuple[float, float]:
        return self.ledger.shares.as_if(trial.use, name, self.now)


def of(ledger: quotas.Ledger, held: holdings.Holdings, now: float, claimed_share: Collection[str]) -> Prospects:
    """Build the summary of preemption candidates from all running gangs."""
    found = Prospects(ledger, now, claimed_share)
    for holding in held:
        found.add(holding)
    return found
