"""Simulates the controller of an elastic job, which requests again the pods that a preemption has taken."""

from dataclasses import dataclass

from scheduler.core.gang import decision_machine, events
from scheduler.core.gang.queries import demands, exclusions
from scheduler.core.gang.strategies import repairs
from scheduler.core.model import gangs
from scheduler.core.placement import placements


@dataclass(slots=True)
class Run:
    """The current run of an elastic job, since its size last changed.

    Attributes
    ----------
    full : Placement
        What it started with. It works at full speed with as many GPUs.
    restart_s : float or None
        What was left of its restart when its size changed, or None if that has not changed.
    """

    full: placements.Placement
    placement: placements.Placement
    end_s: float = 0.0
    restart_s: float | None = None

    @property
    def is_shrunk(self) -> bool:
        return len(self.placement.grants) < len(self.full.grants)

    @property
    def slowdown(self) -> float:
        full, now = (sum(max(1, grant.gpu_milli) for grant in each.grants) for each in (self.full, self.placement))
        return max(1.0, full / now)

    def growth(self, machine: decision_machine.Machine) -> events.GangChanged | None:
        """Return the request for one more pod or segment that fits now, or None."""
        whole = self.full.gang
        if not self.is_shrunk or whole.name not in machine.placed_gangs:
            return None
        placed = machine.placed_gangs[whole.name]
        had = {
            (role.name, index): rank
            for rank, role, index in placed.gang_with_allocated_pods_only().pods_in_rank_order()
        }
        old = [had.get((role.name, index), -1) for _, role, index in whole.pods_in_rank_order()]
        for role in whole.roles:
            lost = [rank for rank, other, _ in self.full.members() if other is role and old[rank] < 0]
            new = lost[: role.segment.size if role.segment else 1]
            ranks = [rank for rank, was in enumerate(old) if was >= 0 or rank in new]
            gang, stays = gangs.subset_by_ranks(whole, ranks), tuple(old[rank] for rank in ranks)
            has_quota = new and exclusions.find_quota_rejection_for_growth(machine, gang) is None
            if has_quota and repairs.do_new_pods_fit(machine, demands.build_for_running_gang(machine, gang, stays)):
                return events.GangChanged(gang, stays)
        return None
