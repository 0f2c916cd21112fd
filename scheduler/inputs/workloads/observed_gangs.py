"""Value types for a gang as observed in the cluster: its identity, its pods by rank, and what is still missing."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from scheduler.core.model import gangs
from scheduler.core.model.causes import Cause
from scheduler.inputs.objects import pods


def called(kind: str, namespace: str, name: str) -> str:
    """Format an object as ``Kind namespace/name`` for messages. The coscheduling kind is shown as PodGroup."""
    return f"{kind.removeprefix('Sigs')} {namespace}/{name}"


@dataclass(frozen=True, slots=True, order=True)
class Identity:
    """Identifies a gang.

    Attributes
    ----------
    name : str
        Name of the GangPlacement: ``jobset-x``, ``job-x``, ``lws-x-0``, ``podgroup-x``, ``gang-x``, ``pod-x``.
    kind : str
        The kind of the gang's operator. See `operators.of`.
    owner : str
        The name of the object that defines the gang, such as a JobSet.
    key : str
        ``namespace/name``, the gang's name in the decision machine. It is precomputed, because it is read 200 times per
        pod.
    """

    namespace: str
    name: str
    kind: str
    owner: str = ""
    key: str = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "key", f"{self.namespace}/{self.name}")

    @property
    def where(self) -> str:
        """Return the gang's owner as ``Kind namespace/name``, for messages."""
        return called(self.kind, self.namespace, self.owner)


@dataclass(frozen=True, slots=True)
class Member:
    """A pod with its role and rank in a gang.

    Attributes
    ----------
    rank : int
        The pod's position among the pods that must run now. The decision machine uses this rank.
    index : int
        The pod's position within its role.
    number : int
        The user-visible rank, which stays the same when lower-ranked pods finish. -1 means `rank`.
    """

    rank: int
    role: str
    index: int
    pod: pods.Pod
    number: int = -1

    @property
    def written_rank(self) -> int:
        """Return the user-visible rank, with which the pod is annotated when it is placed."""
        return self.rank if self.number < 0 else self.number


@dataclass(frozen=True, slots=True, order=True)
class AssignedDomain:
    """A topology domain that a role's pods must use, because Kueue assigned it or their leader runs there.

    Attributes
    ----------
    level : str
        A node label key, or a level name as the user wrote it.
    domain : str
        The label's value, or "" for the domain that contains `node`.
    count : int
        How many of the role's pods go there, or 0 for all. The lowest ranks go to the first domain.
    above : tuple of (str, str)
        Labels and values of coarser levels that must also match. A rack's name may be unique only within its block.
    """

    role: str
    level: str
    domain: str = ""
    node: str = ""
    count: int = 0
    above: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True, slots=True)
class Share:
    """A gang's dependence on other gangs to reach the minimum of a pod group that they share.

    Attributes
    ----------
    group, where : str
        The group's key from `group_rules.key_of`, and its display name.
    others : int
        The number of pods in other gangs that must be running or start at the same time.
    """

    group: str
    where: str
    others: int


@dataclass(frozen=True, slots=True)
class ObservedGang:
    """The current state of a gang, as derived from its pods and owner.

    Attributes
    ----------
    owner : Owner
        The object that owns the GangPlacement.
    gang : Gang or None
        None while the gang's requests are unknown, or if there is a `problem`.
    members : tuple of Member
        The existing pods in rank order. Only the newest pod of each rank is included.
    missing : int
        The number of pods that must still be created before the gang can be planned.
    waiting_for : str
        A description of what is missing, such as "3 of 8 pods" or "claims of pod ml/w-0".
    problem : str
        A validation error that names the object, the field and the remedy, or "".
    within : tuple of AssignedDomain
        Domains already fixed by Kueue's topology assignment or by the leader's node.
    min_member : int
        The owner's minimum, available even while `gang` is None. 0 means all pods.
    unbindable : bool
        Whether all pods exist but could not start even with devices, because kube-scheduler would not bind them or an
        earlier stage must start first.
    of_jobs : frozenset of str
        Roles that span several Jobs, each with its own affinity or spread through ``matchLabelKeys``.
    share : Share or None
        None if the gang can start independently of other gangs.
    role_is_short : bool
        Whether a role lacks pods for its own minimum or its last segment. No other pod may take their capacity.
    unpublished : tuple of str
        DeviceClasses that the gang waits for. Its only `problem` is that no node publishes their devices.
    is_part : bool
        Whether this is only part of a gang, because a ResourceQuota blocked the creation of pods or claims.
    error : ValueError or None
        The exception behind `waiting_for` or `problem`, if any. Code branches on its type and fields.
    hold_cause : Cause or None
        The reason why a life cycle hold blocks the gang, used instead of `waiting_for`.
    companions : tuple of Member
        The pods of `Gang.companions`, which have no rank.
    surplus : int
        The number of pods that are part of `gang` but not of `members`. They are gated, and rank behind more equal pods
        than the cluster could run.
    """

    identity: Identity
    owner: pods.Owner
    gang: gangs.Gang | None
    members: tuple[Member, ...] = ()
    missing: int = 0
    waiting_for: str = ""
    problem: str = ""
    within: tuple[AssignedDomain, ...] = ()
    min_member: int = 0
    unbindable: bool = False
    of_jobs: frozenset[str] = frozenset()
    share: Share | None = None
    role_is_short: bool = False
    unpublished: tuple[str, ...] = ()
    is_part: bool = False
    error: ValueError | None = field(default=None, compare=False, repr=False)
    hold_cause: Cause | None = None
    companions: tuple[Member, ...] = ()
    surplus: int = 0

    @property
    def present(self) -> int:
        """Return the number of existing pods."""
        return len(self.members) + self.surplus

    @property
    def lone(self) -> bool:
        """Return whether this is a standalone pod with at most one claim, whose plan is written without a GangPlacement."""
        pods = [member.pod for member in self.members]
        return self.identity.kind == "Pod" and len(pods) == 1 and len(pods[0].claims) <= 1

    @property
    def evicted(self) -> str:
        """Return the reason why Muster is evicting an unfinished pod of this gang, or "" if there is no eviction."""
        return next(
            (member.pod.evicted for member in self.members if member.pod.evicted and not member.pod.finished), ""
        )

    @property
    def needed(self) -> int:
        """Return the minimum number of pods that must run together, even while the gang is incomplete."""
        return self.gang.min_pods_to_start if self.gang else self.min_member or self.present + self.missing

    @property
    def complete(self) -> bool:
        """Return whether the gang can be planned: nothing is missing, no PreEnqueue-style check blocks it, and it is valid."""
        return self.gang is not None and not (self.missing or self.waiting_for or self.hold_cause or self.problem)

    def with_progress(self, newer: Mapping[str, pods.Pod]) -> ObservedGang:
        """Return a copy in which the members' status and placement fields are updated from `newer`, which is keyed by UID."""

        def renewed(member: Member) -> Member:
            fresh = {name: getattr(newer[member.pod.uid], name) for name in (*pods.STATUS, *pods.PLACEMENT)}
            return replace(member, pod=replace(member.pod, **fresh))

        return replace(self, members=tuple(renewed(each) if each.pod.uid in newer else each for each in self.members))
