"""How the queue is served, as frozen values."""

import math
from dataclasses import KW_ONLY, dataclass
from typing import Literal, get_args

from scheduler.gang.tenants import specs
from scheduler.model import time_limits

Mode = Literal["fifo", "skip", "easy", "quick", "backfill"]
"""Which gangs may overtake the head of the queue.

`fifo` lets none, `skip` all that fit, `easy` those that fit and do not delay it. `quick` lets all that fit, those first that
are expected to end soon, and reserves nodes for the first gang past its starvation deadline. `backfill` is Slurm's kind: it lets
those that delay no gang ahead of them. Only the simulator offers it, to replay clusters that run Slurm.
"""

Way = Literal["preempt", "defragment"]
"""How capacity is freed for a gang: others go, or others move."""


@dataclass(frozen=True, slots=True)
class Quota:
    """GPUs of one tenant.

    Attributes
    ----------
    nominal : int
        GPUs that the tenant can always get back.
    borrow : int
        GPUs beyond `nominal` that it may use while other tenants leave theirs idle.
    """

    tenant: str
    nominal: int
    borrow: int = 0

    def __post_init__(self) -> None:
        if self.nominal < 0 or self.borrow < 0:
            raise ValueError(f"quota of tenant {self.tenant}: nominal and borrow must not be negative")


@dataclass(frozen=True, slots=True)
class QueueConfig:
    """How gangs wait and who yields.

    Attributes
    ----------
    quotas : tuple of Quota
        Empty for no quotas at all; otherwise a tenant that is not named has none and waits.
    tenants : tuple of Tenant
        The Tenant objects, which form one tree with `quotas`.
    preempt : bool
        Gangs of higher priority may evict gangs of lower priority, and tenants may reclaim what others borrowed.
    shrink : bool
        Elastic gangs give up pods above their minimum where that suffices, instead of leaving whole. For programs that can stop
        single pods, and ask for them again.
    awaits_pods : bool
        An evicted gang evicts nobody before a `GangChanged` says that it has pods again. For clusters, where no controller may
        make them.
    defragment : bool
        Gangs of the same or a lower priority may be put elsewhere where that frees capacity.
    offers : tuple of str
        What `Machine.offer` looks for: ``preempt``, ``defragment``. Nothing of it is carried out.
    move_after_s : float
        Gangs that have run for less are not put elsewhere.
    reservation_s : float
        Seconds within which a `Start` must be confirmed; 0 takes every start for confirmed at once.
    easy_depth : int
        Waiting gangs behind the head that ``easy`` and ``backfill`` look at in one pass.
    patience_s : float
        A gang that has waited so long gets nodes reserved for it: gangs behind it in the queue are excluded
        until it starts. One gang at a time; 0 for never. In mode ``quick`` the latest starvation deadline, 0 for the default.
    least_bandwidth : int
        Percent of the bandwidth that a gang would have on the empty fleet: it waits for that until its starvation deadline.
        0 for any. Only where nobody has to leave for others, in the modes ``skip`` and ``quick``.
    limits : TimeLimits
        For the gangs of tenants that have none of their own.
    """

    mode: Mode = "skip"
    quotas: tuple[Quota, ...] = ()
    preempt: bool = False
    defragment: bool = False
    offers: tuple[Way, ...] = ()
    move_after_s: float = 0.0
    reservation_s: float = 0.0
    easy_depth: int = 100
    patience_s: float = 0.0
    least_bandwidth: int = 0
    _: KW_ONLY
    shrink: bool = False
    awaits_pods: bool = False
    tenants: tuple[specs.Tenant, ...] = ()
    limits: time_limits.TimeLimits = time_limits.NONE

    def __post_init__(self) -> None:
        if self.mode not in get_args(Mode):
            raise ValueError(f"queue mode {self.mode!r} is unknown; known are {', '.join(get_args(Mode))}")
        if self.reservation_s < 0 or self.easy_depth < 1:
            raise ValueError("reservation_s must not be negative, easy_depth must be at least 1")
        for field in ("move_after_s", "patience_s"):
            if not 0 <= getattr(self, field) < math.inf:
                raise ValueError(f"{field} must be a number of seconds, got {getattr(self, field)}")
        if not 0 <= self.least_bandwidth <= 100:
            raise ValueError(f"least_bandwidth must be 0..100, got {self.least_bandwidth}")
        if not set(self.offers) <= {"preempt", "defragment"}:
            raise ValueError(f"offers must be of preempt and defragment, got {', '.join(self.offers)}")
        if len({quota.tenant for quota in self.quotas}) != len(self.quotas):
            raise ValueError("a tenant has two quotas")
