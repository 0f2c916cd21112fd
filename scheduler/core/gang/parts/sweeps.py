"""Keeps one user's sweep from blocking the colleagues, without knowing who the users are.

A sweep is the waiting jobs of one tenant, priority and template. Its length is measured in rounds: how many times those
jobs would fill the tenant's quota, or the cluster. The sweeps that a gang finds at its submission scale the delay until
its starvation deadline:

- A job that joins a sweep of more than one round has its delay multiplied by the rounds.
- While another sweep of at least one round is waiting, the same holds for less than one round. So a job without waiting
  siblings has no delay. It goes before that sweep, and can reserve a node on which small jobs keep replacing each other.
"""

from dataclasses import dataclass, field

from scheduler.core.gang.tenants import quotas
from scheduler.core.model import gangs

USUAL_PERCENT = 100
"""The `Sweeps.deadline_delay_percent` of a gang that no sweep affects."""

LEAST_JOBS = 10
"""Fewer jobs of one template are no reason to put others first, however large they are."""

type Key = tuple[str, int, str]
"""A tenant, a priority and a template."""


@dataclass(slots=True, eq=False)
class Sweeps:
    """The number of waiting jobs of each sweep, and the milli-GPUs that they request."""

    _waiting: dict[Key, tuple[int, int]] = field(default_factory=dict)
    _numerous: set[Key] = field(default_factory=set)

    def copy(self) -> Sweeps:
        return Sweeps(dict(self._waiting), set(self._numerous))

    def adjust_waiting_count(self, gang: gangs.Gang, change: int) -> None:
        """Count a gang that enters the queue (`change` is +1) or leaves it (-1)."""
        if not gang.template or _is_exempt_from_sweeps(gang):
            return
        key = _sweep_key(gang)
        jobs, milli = self._waiting.pop(key, (0, 0))
        if jobs := jobs + change:
            self._waiting[key] = jobs, milli + change * quotas.minimum_size_cost_milli(gang)
        if jobs >= LEAST_JOBS:
            self._numerous.add(key)
        else:
            self._numerous.discard(key)

    def is_part_of_large_sweep(self, gang: gangs.Gang) -> bool:
        """Return whether enough jobs of a gang's template are waiting that jobs with other names go before them."""
        return _sweep_key(gang) in self._numerous

    def deadline_delay_percent(self, gang: gangs.Gang, round_milli: int, has_quotas: bool) -> int:
        """Return the delay until the starvation deadline of a gang that is submitted now, in percent of the usual delay.

        A sweep is many waiting jobs of one template. The delay grows by 100% for each `round_milli` milli-GPUs waiting
        in the gang's own sweep, and is below 100% only if a large other sweep competes with it. Where there are quotas,
        they protect a gang from the sweeps of other tenants.
        """
        if _is_exempt_from_sweeps(gang) or not round_milli:
            return USUAL_PERCENT
        own = _sweep_key(gang)
        _, own_milli = self._waiting.get(own, (0, 0))
        percent = USUAL_PERCENT * own_milli // round_milli
        for tenant, priority, template in self._numerous - {own}:
            competes = priority == gang.priority and (tenant == gang.tenant or not has_quotas)
            _, other_milli = self._waiting[tenant, priority, template]
            if competes and other_milli >= round_milli:
                return percent
        return max(USUAL_PERCENT, percent)


def _sweep_key(gang: gangs.Gang) -> Key:
    """Return the key shared by the jobs of one sweep: waiting jobs with the same tenant, priority and template."""
    return gang.tenant, gang.priority, gang.template


def _is_exempt_from_sweeps(gang: gangs.Gang) -> bool:
    """Return whether a gang is unaffected by sweeps, which are many waiting jobs of one template.

    That is so for a service's replica, and for a gang whose position Kueue has decided.
    """
    return gang.serves or gang.keeps_order
