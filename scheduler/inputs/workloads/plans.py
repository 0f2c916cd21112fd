"""Plans express a placement in API terms: the node of each pod, and the devices of each of its claims."""

from dataclasses import dataclass, field, replace

from scheduler.core.model import claims
from scheduler.inputs.objects.claims import Claim, Spec
from scheduler.inputs.workloads import observed_gangs


@dataclass(frozen=True, slots=True)
class PlannedClaim:
    """One claim with the devices that it is to get, in the order in which the container sees them."""

    name: str
    uid: str
    rows: tuple[claims.Allocation, ...]

    def as_allocated(self) -> Claim:
        """Return a claim that has the planned devices. Its key is that of no real claim."""
        return Claim("", self.uid, self.uid, "", Spec(), rows=self.rows)


@dataclass(frozen=True, slots=True)
class PlannedPod:
    """One pod in a plan, with its node and claims.

    Unless it is `pinned`, only its claim's allocation ties it to the node.

    `group_terms`, `start`, `hosts`, `first_start` and `links` are the values of the annotations `names.PLANNED_GROUP`,
    `names.PLANNED_START`, `names.BACKFILLS_FOR`, `names.FIRST_START` and `names.PLANNED_LINKS`, or "". The GangPlacement
    stores the last four.
    """

    rank: int
    role: str
    name: str
    uid: str
    node: str
    claims: tuple[PlannedClaim, ...] = ()
    pinned: bool = True
    group_terms: str = field(default="", compare=False)
    start: str = field(default="", compare=False)
    hosts: str = field(default="", compare=False)
    first_start: str = field(default="", compare=False)
    links: str = field(default="", compare=False)


@dataclass(frozen=True, slots=True)
class Plan:
    """The exact nodes and devices for all pods of a gang, ready to be written to the API.

    Attributes
    ----------
    decision : int
        The decision machine's sequence number for this start.
    domain, level : str
        The smallest domain that contains all members, and its level.
    terms : tuple of (str, int)
        The score terms, in order of precedence.
    runners_up : tuple of str
        The next best domains, described in one sentence each.
    policy : str
        The name of the scoring policy that chose the placement.
    displaces : frozenset of str
        The UIDs of unplanned pods whose devices count as free, because kube-scheduler preempts among them. Not stored.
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
    displaces: frozenset[str] = field(default=frozenset(), compare=False)

    def started(self, start: str, hosts: str = "", first_start: str = "", links: str = "") -> Plan:
        return replace(
            self,
            pods=tuple(
                replace(pod, start=start, hosts=hosts, first_start=first_start, links=links) for pod in self.pods
            ),
        )
