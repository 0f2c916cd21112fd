"""How the queue is served, as frozen values."""

import math
from dataclasses import dataclass
from typing import Literal, get_args

Mode = Literal["fifo", "skip", "easy", "quick"]
"""Which gangs may overtake the head of the queue.

`fifo` lets none, `skip` all that fit, `easy` those that fit and do not delay it. `quick` lets all that fit, those first that
are expected to end soon, and keeps nodes for the first gang that is due.
"""

Way = Literal["preempt", "defragment"]
"""How room is made for a gang: others go, or others move."""

EDITION = 24
"""Of the rules that this program follows by default."""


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
    preempt : bool
        Gangs of higher priority may evict gangs of lower priority, and tenants may reclaim what others borrowed.
    shrink : bool
        Elastic gangs give up pods above their minimum where that suffices, instead of leaving whole. For programs that can stop
        single pods, and ask for them again.
    awaits_pods : bool
        An evicted gang evicts nobody before a `GangChanged` says that it has pods again. For clusters, where no controller may
        make them.
    defragment : bool
        Gangs of the same or a lower priority may be put elsewhere where that makes room.
    offers : tuple of str
        What `Machine.offer` looks for: ``preempt``, ``defragment``. Nothing of it is carried out.
    move_after_s : float
        Gangs that have run for less are not put elsewhere.
    reservation_s : float
        Seconds within which a `Start` must be confirmed; 0 takes every start for confirmed at once.
    easy_depth : int
        Waiting gangs behind the head that EASY back-fill looks at in one pass.
    patience_s : float
        A gang that has waited so long for room gets nodes that drain for it: gangs behind it in the queue are kept out
        until it starts. One gang at a time; 0 for never. In mode ``quick`` every gang is due after so long, 0 for its own bound.
    least_bandwidth : int
        Percent of the bandwidth that a gang would have on the empty fleet: while it is not due, it does not start with less.
        0 for any. Only where nobody has to leave for others, in the modes ``skip`` and ``quick``.
    edition : int
        Of the rules by which gangs leave and quotas count. Decision logs need those by which they were written:

        - 1, which is that of release 0.1.0: the newest borrower leaves first, whatever its priority; a MIG partition counts as a
          whole GPU; a gang that has lost pods leaves also where it fits nowhere.
        - up to 2: victims are chosen by their GPUs and priorities instead of the work that they lose. 2 has shorter bounds on
          overtaking in mode ``quick``, which `patience_s` does not change, and gangs wait for a better place also where none is
          expected to get free.
        - up to 3: gangs that run grow beyond the quota of their tenant; what the first role wishes of nodes counts for all.
        - up to 4: two gangs wait for each other for ever where each has the devices that the other lacks. A gang counts with all
          its pods, also those beyond its minimum that have no devices. One that loses a node leaves whole also where it fits
          nowhere else. One that waits for the devices of those that leave for it does not yield them to a more important one.
          One that waits for quota is overtaken for ever by smaller ones of its tenant, and by those who borrow that quota. Nodes
          stay kept for a gang that can't start there any more. Pods without devices keep off also gangs that are more important.
          The least important gangs leave first, also where a disruption budget protects them.
        - up to 5: new leaders in the place of old ones go also where their followers have no room. No gang leaves for a more
          important one of its tenant whose quota is used up. Pods that are resized hold what they asked for at first. Devices
          stay kept for pods to come that need more than there is. A gang that has to borrow by now is kept out of the nodes that
          are kept for it. Nodes are kept for leaders alone, without their followers.
        - up to 6: only a tenant's newest gangs count as borrowed, also where they can't leave or their devices don't suit the
          owner. Borrowers do not leave together with less important gangs of the owner. Elastic gangs grow into the nodes
          and the quota that are kept for a gang that waits. Nobody leaves for a gang if the first choice of victims has devices
          that are tainted, or that foreign pods wait for.
          The least important gangs leave first also where they break a disruption budget together.
        - up to 7: a gang whose devices were kept before its pods came is placed anew if only its decision id is new. Nodes
          are kept for followers no longer once their leaders change in place.
        - up to 8: a gang that can't keep its roles apart holds up equal gangs without that rule. Nodes stay kept for
          followers that have moved to their new leader.
        - up to 9: roles that are together too large for the nodes that they may use wait, and hold up the queue.
        - up to 10: of many possible victims more may leave than have to, above all for shares, partitions, CPU and memory.
          Gangs of a tenant that takes back quota leave also where they borrow the same devices at once.
          Less important gangs take the first part of the room for which a gang waits while pods end, and are evicted then.
        - up to 13: a gang that is due, gets its quota and has no room gets no nodes kept before the next pass. With
          `patience_s`, busy nodes are kept in place of those whose pods end already.
        - up to 14: the same nodes are kept for the followers of several leaders, and are closed to all of these.
        - up to 15: gangs within their tenant's own quota move for a gang of another tenant that has to borrow.
        - up to 16: a wish to spread or to keep apart does not part the pods of a gang that start together.
        - up to 17: no wish counts among nodes that ask pods to go elsewhere, nor for nodes that are too few for a gang.
          A gang crowds in the last domains without its like. Roles do not change places to keep a rule over a label.
        - up to 18: missing pods are packed, also where their gang would be faster with other nodes or GPUs.
          Their topology spread does not count the pods of the gang together with those of others. A gang that lost
          all pods, or moves for a lost one, is placed without its spread and with roles together that have to be apart.
          Whole GPUs are taken whether or not they are in MIG mode. A tenant that asks for more than all tenants have is
          told that the others leave too little. A gang that is reconsidered asks in its place in the queue.
        - up to 19: missing pods that have no place within their topology spread take one outside it. They do not try the
          nodes of lost pods where the search role by role fails.
          Pods of different sizes wait where they fit only if they are not placed role by role.
        - up to 21: a wish to spread or to keep apart does not part the pods that join a gang together.
        - up to 22: a gang with a topology spread waits where an earlier role takes the only domains of a later one.
        - up to 23: an elastic one waits whose pods that are tied to a domain are too many for all to be even.
          A gang counts on kube-scheduler to evict the launcher of a less important gang that runs, and evicts no
          gang for the CPU or memory of such a pod alone. It evicts gangs for CPU that less important pods have.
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
    edition: int = EDITION
    shrink: bool = False
    awaits_pods: bool = False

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
