"""A gang as it is found in the cluster: the model's gang, its pods by rank, and what is still missing."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from scheduler.model import gangs
from scheduler.model.causes import Cause
from scheduler.objects import pods


def called(kind: str, namespace: str, name: str) -> str:
    """Return an object as users call it: both kinds of PodGroup have one name."""
    return f"{kind.removeprefix('Sigs')} {namespace}/{name}"


@dataclass(frozen=True, slots=True, order=True)
class Identity:
    """Which gang a pod belongs to, read from the pod alone.

    Attributes
    ----------
    name : str
        Name of the GangPlacement: ``jobset-x``, ``job-x``, ``lws-x-0``, ``podgroup-x``, ``gang-x``, ``pod-x``.
    kind : str
        That of its operator, see `operators.of`.
    owner : str
        Name of the object that describes the gang (the JobSet, say).
    key : str
        Name of the model's gang: ``namespace/name``. It is stored, since it is read 200 times on the way of a pod.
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
        """Return the object that describes the gang as users call it."""
        return called(self.kind, self.namespace, self.owner)


@dataclass(frozen=True, slots=True)
class Member:
    """A pod with its place in the gang.

    Attributes
    ----------
    rank : int
        Its place among the pods that have to run now, by which the machine counts.
    index : int
        The same within the role.
    number : int
        Its rank for users, which it keeps when pods of lower ranks finish; -1 for `rank`.
    """

    rank: int
    role: str
    index: int
    pod: pods.Pod
    number: int = -1

    @property
    def written_rank(self) -> int:
        """Return the rank that plans write on the pod."""
        return self.rank if self.number < 0 else self.number


@dataclass(frozen=True, slots=True, order=True)
class AssignedDomain:
    """A domain that pods of a role must be in, because Kueue has chosen it, or its leader is there.

    Attributes
    ----------
    level : str
        Node label, or level name as the user wrote it.
    domain : str
        Value of that label; "" for the domain that `node` is in.
    count : int
        How many of the role's pods go there, those of the lowest ranks to the first domain; 0 for all.
    above : tuple of (str, str)
        Labels of coarser levels and their values, which hold too: a rack's name may be unique only in its block.
    """

    role: str
    level: str
    domain: str = ""
    node: str = ""
    count: int = 0
    above: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True, slots=True)
class Share:
    """What a gang lacks of the minimum of a group that it shares with other gangs.

    Attributes
    ----------
    group, where : str
        The group as `group_rules.key_of` says it, and as users call it.
    others : int
        So many pods of other gangs have to start with it, or run.
    """

    group: str
    where: str
    others: int


@dataclass(frozen=True, slots=True)
class ObservedGang:
    """What is known of a gang now.

    Attributes
    ----------
    owner : Owner
        The object that the GangPlacement belongs to and goes with.
    gang : Gang or None
        None while too little is known to say what it asks for, and where `problem` says why it can't be planned.
    members : tuple of Member
        The pods that exist, by rank; at most one of each rank, the newest.
    missing : int
        Pods still to come before the gang may be planned.
    waiting_for : str
        What is missing, in plain words: "3 of 8 pods", "claims of pod ml/w-0".
    problem : str
        A contradiction, naming object, field and remedy; "" for none.
    within : tuple of AssignedDomain
        Domains that are decided already: by Kueue's topology assignment, or by where the leader runs.
    min_member : int
        The owner's minimum, also while the gang is not known; 0 for all pods.
    unbindable : bool
        Whether all its pods are there, and those that wait could not start, whatever they got: kube-scheduler would not
        bind them, or an earlier stage has to start first.
    of_jobs : frozenset of str
        Roles of several Jobs, each of which has its own affinity or spread by ``matchLabelKeys``.
    share : Share or None
        None for a gang that may start by itself.
    role_is_short : bool
        Whether it waits for pods that a role lacks for its own minimum or its last segment: no other pod may take their room.
    unpublished : tuple of str
        Its `problem` is only that no node publishes a device of these classes, so it waits for them.
    is_part : bool
        Whether it stands for a larger gang, of which a ResourceQuota has kept pods or claims from being made.
    error : ValueError or None
        What `waiting_for` or `problem` was made from, if reading the gang raised; code goes by its type and fields.
    held : Cause or None
        What a hold of the life cycle has it wait for, in place of `waiting_for`.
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
    held: Cause | None = None

    @property
    def lone(self) -> bool:
        """Return whether it is one pod of its own with one claim at most, whose plan is written without a record."""
        pods = [member.pod for member in self.members]
        return self.identity.kind == "Pod" and len(pods) == 1 and len(pods[0].claims) <= 1

    @property
    def evicted(self) -> str:
        """Return why a leader evicts it: a pod of it is marked so, and has not ended; "" for no eviction."""
        return next(
            (member.pod.evicted for member in self.members if member.pod.evicted and not member.pod.finished), ""
        )

    @property
    def needed(self) -> int:
        """Return how many pods have to run together, also while too few exist to know the gang."""
        return self.gang.minimum if self.gang else self.min_member or len(self.members) + self.missing

    @property
    def complete(self) -> bool:
        """Return whether the gang may be planned."""
        return self.gang is not None and not (self.missing or self.waiting_for or self.held or self.problem)

    def with_progress(self, newer: Mapping[str, pods.Pod]) -> "ObservedGang":
        """Return the gang with the `pods.STATUS` and `pods.PLACEMENT` of some of its pods, by UID."""

        def renewed(member: Member) -> Member:
            fresh = {name: getattr(newer[member.pod.uid], name) for name in (*pods.STATUS, *pods.PLACEMENT)}
            return replace(member, pod=replace(member.pod, **fresh))

        return replace(self, members=tuple(renewed(each) if each.pod.uid in newer else each for each in self.members))
