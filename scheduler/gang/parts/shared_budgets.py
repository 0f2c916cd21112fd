"""PodDisruptionBudgets that cover several gangs, which may allow evicting each gang but not all of them together."""

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

Cover = tuple[tuple[str, int], ...]
"""The disruption budgets that cover a gang, each with the number of the gang's pods that it selects."""


@dataclass(slots=True, eq=False)
class SharedBudgets:
    """The disruptions that each PodDisruptionBudget allows (`allowed`), and the budgets of each gang (`covers`)."""

    allowed: Mapping[str, int] = field(default_factory=dict)
    covers: Mapping[str, Cover] = field(default_factory=dict)

    def excess(self, leaving: Iterable[str]) -> int:
        """Return by how many pods the eviction of the gangs in `leaving` would exceed the budgets, in total."""
        going: Counter[str] = Counter()
        for gang in leaving:
            going.update(dict(self.covers.get(gang, ())))
        return sum(max(0, pods - self.allowed.get(budget, pods)) for budget, pods in going.items())

    def breaking(self, leaving: Iterable[str]) -> set[str]:
        """Spend the budgets on the gangs in `leaving`, in order, and return all other gangs whose eviction no longer fits."""
        left, going = dict(self.allowed), set()
        for gang in leaving:
            cover = self.covers.get(gang, ())
            if all(pods <= left.get(budget, pods) for budget, pods in cover):
                going.add(gang)
                left.update({budget: left[budget] - pods for budget, pods in cover if budget in left})
        return {
            gang
            for gang, cover in self.covers.items()
            if gang not in going and any(pods > left.get(budget, pods) for budget, pods in cover)
        }
