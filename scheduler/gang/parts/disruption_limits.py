"""The limits on preemption that do not end with one gang."""

from dataclasses import dataclass, field

from scheduler.gang import run_limits
from scheduler.model import gangs


@dataclass(slots=True, eq=False)
class DisruptionLimits:
    """What disruption budgets allow, and which workloads may not preempt gangs past a soft time limit.

    Attributes
    ----------
    allowed : dict of str to int
        The number of disruptions that each PodDisruptionBudget allows.
    overran : dict of str to None
        The latest workloads that were preempted past their soft time limit and have not finished since.
    """

    allowed: dict[str, int] = field(default_factory=dict)
    overran: dict[str, None] = field(default_factory=dict)

    def copy(self) -> "DisruptionLimits":
        return DisruptionLimits(dict(self.allowed), dict(self.overran))

    def allow(self, budget: str, pods: int) -> None:
        self.allowed[budget] = pods

    def add_overrun(self, gang: gangs.Gang) -> None:
        self.overran[run_limits.workload(gang)] = None
        if len(self.overran) > run_limits.REMEMBERED:
            del self.overran[next(iter(self.overran))]

    def forget_overrun(self, gang: gangs.Gang) -> None:
        self.overran.pop(run_limits.workload(gang), None)
