"""PodDisruptionBudgets that cover several gangs, which may allow evicting each gang but not all of them together."""

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

type CoveringBudgets = tuple[tuple[str, int], ...]
"""The disruption budgets that cover a gang, each with the number of the gang's pods that it selects."""


@dataclass(slots=True, eq=False)
class SharedBudgets:
    """The disruptions that each PodDisruptionBudget allows (`allowed`), and the budgets of each gang (`covers`)."""

    allowed: Mapping[str, int] = field(default_factory=dict)
    covers: Mapping[str, CoveringBudgets] = field(default_factory=dict)

    def allowed_disruptions_of_gang(self, gang: str) -> int:
        """Return how many pods a gang can lose within the strictest of its budgets, or 0 if none is known."""
        return min((self.allowed.get(budget, 0) for budget, _ in self.covers.get(gang, ())), default=0)

    def count_pods_over_budget(
        self, evicted_gangs: Iterable[str], lost_pods_by_shrunk_gang: Mapping[str, int] | None = None
    ) -> int:
        """Return by how many pods the eviction of `evicted_gangs` would exceed the disruption budgets, in total.

        `lost_pods_by_shrunk_gang` covers the gangs that lose only some of their pods.
        """
        going: Counter[str] = Counter()
        for gang in evicted_gangs:
            for budget, pods in self.covers.get(gang, ()):
                going[budget] += (
                    min(pods, lost_pods_by_shrunk_gang.get(gang, pods)) if lost_pods_by_shrunk_gang else pods
                )
        return sum(max(0, pods - self.allowed.get(budget, pods)) for budget, pods in going.items())

    def gangs_protected_after_evicting(self, evicted_gangs: Iterable[str]) -> set[str]:
        """Return the gangs whose eviction would exceed a disruption budget once `evicted_gangs` have used the budgets.

        They use them in order. One that no longer fits uses nothing, and is in the result too. Nothing is changed.
        """
        left, going = dict(self.allowed), set()
        for gang in evicted_gangs:
            cover = self.covers.get(gang, ())
            if all(pods <= left.get(budget, pods) for budget, pods in cover):
                going.add(gang)
                left.update({budget: left[budget] - pods for budget, pods in cover if budget in left})
        return {
            gang
            for gang, cover in self.covers.items()
            if gang not in going and any(pods > left.get(budget, pods) for budget, pods in cover)
        }
