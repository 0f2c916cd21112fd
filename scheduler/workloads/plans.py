"""A placement in the terms of the API: which claim of which pod gets which devices."""

from dataclasses import dataclass, field

from scheduler.model import claims
from scheduler.workloads import observed_gangs


@dataclass(frozen=True, slots=True)
class PlannedClaim:
    """One claim with the devices that it is to get, in the order in which the container sees them."""

    name: str
    uid: str
    rows: tuple[claims.Allocation, ...]


@dataclass(frozen=True, slots=True)
class PlannedPod:
    """One member with its node; one that is not `pinned` there is led by its claim alone.

    `group_terms` is the value for `names.PLANNED_GROUP`, "" for none. The record does not have it.
    """

    rank: int
    role: str
    name: str
    uid: str
    node: str
    claims: tuple[PlannedClaim, ...] = ()
    pinned: bool = True
    group_terms: str = field(default="", compare=False)


@dataclass(frozen=True, slots=True)
class Plan:
    """A whole gang on exact devices, ready to be written.

    Attributes
    ----------
    decision : int
        The machine's number of this start.
    domain, level : str
        The tightest domain that holds all members, and its level.
    terms : tuple of (str, int)
        Score terms in the order in which they count.
    runners_up : tuple of str
        The next best domains, one sentence each.
    policy : str
        Name of the scoring policy that chose the place.
    """

    identity: observed_gangs.Identity
    pods: tuple[PlannedPod, ...]
    decision: int
    decision_id: str = ""
    domain: str = ""
    level: str = ""
    bandwidth_mb_s: int = 0
    terms: tuple[tuple[str, int], ...] = ()
    runners_up: tuple[str, ...] = ()
    because: str = ""
    links_assumed: bool = False
    policy: str = ""
