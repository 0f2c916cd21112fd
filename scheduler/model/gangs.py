"""The all-or-nothing set of pods that JobSets, Kueue Workloads, PodGroups and annotated pods all become."""

import itertools
import math
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass, field, replace
from typing import Literal

from scheduler.model import causes, node_admission, requests

ATTRIBUTES = ("rail", "driverVersion", "cudaDriverVersion", "productName", "architecture", "nvlinkDomain")
"""Published attributes on which all devices of a gang can agree."""


@dataclass(frozen=True, slots=True)
class TopologyConstraint:
    """Levels of the fabric that pods must, or had better, share one domain of.

    `required` and `preferred` are level names of the fabric ("" for none). A required level is a promise: all
    pods in one domain of it. A preferred level only orders the candidates. Roles of a gang that name the same group in
    `together` ("" for none) share one domain.
    """

    required: str = ""
    preferred: str = ""
    together: str = ""


@dataclass(frozen=True, slots=True)
class Segment:
    """Groups of `size` consecutive ranks that must each share one domain of `level` (a tensor-parallel group).

    `inner` are smaller groups into which each of them is divided, in domains of a finer level.
    """

    size: int
    level: str
    inner: "Segment | None" = None

    def __str__(self) -> str:
        own = f"{self.size} pods in one {self.level}"
        return f"{own}, {self.inner}" if self.inner else own


def nested(layers: Iterable[tuple[str, int]]) -> Segment | None:
    """Return segments within segments, each given as level and size, the largest first; None without any."""
    segment = None
    for level, size in reversed(tuple(layers)):
        segment = Segment(size, level, segment)
    return segment


@dataclass(frozen=True, slots=True)
class Spread:
    """At most `max_pods` pods of a role in one domain of `level`."""

    level: str
    max_pods: int


@dataclass(frozen=True, slots=True)
class Followers:
    """Pods like their leader, `count` for each, that are made when it has a node, and go to its domain of `level`.

    With level "" they are `count` for the whole role, and go anywhere. The role may end before they come: it starts also
    where the fleet could never hold them all.

    With `asks`, those of a lone leader ask for that, on the nodes that are open to their leader. The leader then starts
    also where the fleet could never hold them.
    """

    level: str
    count: int
    asks: requests.PodRequest | None = None


@dataclass(frozen=True, slots=True)
class Apart:
    """No domain of `level` may hold pods of two gangs that name the same `group` here."""

    level: str
    group: str


DISKS = "disks of class "
"""Begins the `Balance.group` of pods that need storage of their node; messages quote such a group."""


@dataclass(frozen=True, slots=True, order=True)
class Balance:
    """The pods of all gangs that name one `group` here share the domains of `level` by a rule.

    Attributes
    ----------
    most : int
        Pods of the group in one domain; 0 for any number.
    skew : int
        How many more pods than the emptiest domain any other may have; 0 for any number.
    tainted : bool
        Domains count as empty ones also where the pods tolerate no node.
    soft : bool
        It is a wish: without another place the pods break it.
    there : tuple of (str, int)
        Domains with the pods that count too and are of no gang with the rule, sorted.
    counted : tuple of Admission
        Nodes whose domains count, as one value; () for those that the first role's pods may have.
    wanted : int
        Domains that have to be there. While there are fewer, the emptiest one counts as one without pods.
    for_roles : tuple of str
        The roles of its own gang whose pods it counts; () for all.
    source : Source
        `LOCAL_DISKS` where it stands for the free disks of each node, and no pod has asked for it.
    """

    level: str
    group: str
    most: int = 0
    skew: int = 0
    tainted: bool = True
    soft: bool = False
    there: tuple[tuple[str, int], ...] = ()
    counted: tuple[node_admission.Admission, ...] = ()
    wanted: int = 0
    for_roles: tuple[str, ...] = ()
    source: causes.Source = causes.Source.NONE

    def is_for(self, role: str) -> bool:
        """Return whether it counts the pods of a role."""
        return not self.for_roles or role in self.for_roles


@dataclass(frozen=True, slots=True, order=True)
class RolesApart:
    """No domain of `level` may hold pods of both `roles` of a gang."""

    level: str
    roles: tuple[str, str]


@dataclass(frozen=True, slots=True, order=True)
class LabelRule:
    """How the pods of some `roles` of a gang share the values of a node `label` that is no level.

    Attributes
    ----------
    kind : str
        ``apart``: no two pods of one role share a value, or no pods of two roles. ``together``: all have one value.
        ``even``: no value that gets pods has more than `skew` above the emptiest.
    there : tuple of (str, int)
        All values that ``even`` compares, sorted, with the pods of others that count too.
    wanted : int
        As in `Balance`.
    """

    label: str
    kind: Literal["apart", "together", "even"]
    roles: tuple[str, ...]
    skew: int = 0
    there: tuple[tuple[str, int], ...] = ()
    wanted: int = 0


@dataclass(frozen=True, slots=True, order=True)
class Replica:
    """What a gang serves that is one of the replicas of an inference pool.

    Attributes
    ----------
    pool : str
        The pool, as people read it: ``InferencePool ml/chat``.
    stage : str
        Part of the work that its pods do (``prefill``, ``decode``); "" for all of it.
    spread : bool
        Whether it is kept apart from others of its stage; not where its pods say themselves how they are spread.
    warm : int
        So many replicas of the stage, those that have run longest, never leave for gangs of higher priority, nor are they moved.
    unit : str
        Replicas with the same one hand their work to each other only; "" for all replicas without any.
    """

    pool: str
    stage: str = ""
    spread: bool = True
    warm: int = 0
    unit: str = ""


@dataclass(frozen=True, slots=True)
class Place:
    """A domain of the fleet, by name, that another program has chosen for `count` consecutive ranks of a role."""

    domain: str
    count: int


@dataclass(frozen=True, slots=True)
class Role:
    """A set of equal pods of a gang: same request, same constraint.

    `places` are for all pods of the role, in the order of ranks, or () if their places are ours to choose.
    """

    name: str
    count: int
    request: requests.PodRequest
    constraint: TopologyConstraint = TopologyConstraint()
    segment: Segment | None = None
    spread: Spread | None = None
    places: tuple[Place, ...] = ()
    followers: Followers | None = None

    @property
    def segments(self) -> tuple[Segment, ...]:
        """Return the segment and those in it, the largest first; () without any."""
        layers, segment = [], self.segment
        while segment is not None:
            layers.append(segment)
            segment = segment.inner
        return tuple(layers)

    def places_of(self, indices: Iterable[int]) -> tuple[Place, ...]:
        """Return the places of some pods of the role, by their index in it."""
        if not self.places:
            return ()
        each = [place.domain for place in self.places for _ in range(place.count)]
        return in_runs(each[index] for index in indices)


def in_runs(domains: Iterable[str]) -> tuple[Place, ...]:
    """Return the places of pods whose domains are given one by one."""
    return tuple(Place(domain, len(tuple(same))) for domain, same in itertools.groupby(domains))


@dataclass(frozen=True, slots=True)
class Gang:
    """Pods that start together or not at all.

    Attributes
    ----------
    roles : tuple of Role
        In rank order: ranks run through the first role's pods, then the second's.
    min_member : int
        Pods that must be placed for the gang to start; 0 means all of them. Pods above the minimum are taken from
        the end of the rank order when room is short.
    priority : int
        Higher goes first.
    expected_s : float
        Run time that the submitter declared, for back-fill; 0 when unknown.
    decision_id : str
        Ties every record of this gang together, from the gateway to the device.
    within : str
        Name of a domain of the fleet that all pods must be in, because another program has decided so; "" for any.
    movable : bool
        Its pods are made anew when they are deleted, so that it can be put elsewhere while it runs.
    apart : Apart or None
        Other gangs beside which it may not be.
    waits_in_place : bool
        It is not evicted now because it has lost pods: it has a grace period, or its controller decides whether it starts anew.
    restart_is_futile : bool
        A restart would not place the missing pods, whatever its requests say: those of running pods leave out
        their volumes and the anti-affinity of others.
    stateful : bool
        Each pod finds the volumes of the one that had its rank, which may tie it to that one's domain.
    separate_gpus : bool
        Its pods with shares would like GPUs that no other pod of it has.
    protected_pods : int
        Of a gang that is not `preemptible` only so many first pods have to stay, beside its minimum; 0 means all.
    preempts : bool
        Others may leave or move to make room for it.
    balances : tuple of Balance
        Rules that its pods share with those of other gangs, sorted.
    roles_apart : tuple of RolesApart
        Roles that share no domain, sorted.
    alike : tuple of str
        Attributes, of `ATTRIBUTES`, of which all its GPUs and NICs have the same value.
    template : str
        What other gangs of its tenant have in common with it that are made in the same way; "" if there is nothing.
    replica : Replica or None
        What it serves. Only wishes follow from that, so it starts wherever it would start without.
    pod_priority : int or None
        What its pods themselves say where another program gave the gang another priority: kube-scheduler reads the pods.
    top_priority : int or None
        That of its most important pod, one without devices too, where it is above `priority`.
    label_rules : tuple of LabelRule
        Sorted.
    serves : bool
        Whether it runs until somebody ends it, as a replica of a Deployment does. Other work says nothing of its run time.
    resident : bool
        Whether it is made for one node, as the pod of a DaemonSet is. It can't start elsewhere, so its equals leave first.
    guaranteed : bool
        Whether it may hold only what is its tenant's own: all such gangs together stay within the nominal quota.
    parents : tuple of str
        The gangs of its workload among whose `Followers` its pods may count, the nearest first. The followers of a later
        stage of a JobSet have two: that stage, and the first.
    time_limit_s, soft_limit_s : float
        The hard and the soft time limit that it sets itself; 0 for none. See `time_limits.TimeLimits`.
    policy : str
        The ScoringPolicy that its workload names; "" for that of its tenant, or of the cluster.

    Raises
    ------
    ValueError
        The gang contradicts itself; the message names gang, role and field.
    """

    name: str
    roles: tuple[Role, ...]
    tenant: str = "default"
    priority: int = 0
    constraint: TopologyConstraint = TopologyConstraint()
    min_member: int = 0
    preemptible: bool = True
    expected_s: float = 0.0
    decision_id: str = ""
    within: str = ""
    movable: bool = True
    apart: Apart | None = None
    preempts: bool = True
    balances: tuple[Balance, ...] = ()
    roles_apart: tuple[RolesApart, ...] = ()
    template: str = ""
    alike: tuple[str, ...] = ()
    replica: Replica | None = None
    pod_priority: int | None = field(default=None, compare=False)
    top_priority: int | None = field(default=None, compare=False)
    label_rules: tuple[LabelRule, ...] = ()
    serves: bool = field(default=False, compare=False)
    resident: bool = field(default=False, compare=False)
    guaranteed: bool = False
    waits_in_place: bool = False
    protected_pods: int = 0
    restart_is_futile: bool = False
    stateful: bool = field(default=False, compare=False)
    separate_gpus: bool = False
    parents: tuple[str, ...] = ()
    time_limit_s: float = 0.0
    soft_limit_s: float = 0.0
    policy: str = ""

    def __post_init__(self) -> None:
        for problem in _problems(self):
            raise ValueError(f"gang {self.name}: {problem}")

    def follows(self, leader: str) -> bool:
        """Return whether it is a later stage of the gang with that name."""
        return leader in self.parents

    @property
    def size(self) -> int:
        """Return the number of pods."""
        return sum(role.count for role in self.roles)

    @property
    def gpus(self) -> int:
        """Return the number of GPUs (or MIG partitions) over all pods."""
        return sum(role.count * role.request.gpus for role in self.roles)

    @property
    def groups(self) -> tuple[tuple[Role, ...], ...]:
        """Return the roles of each group that share a domain, without groups of one role."""
        names = dict.fromkeys(role.constraint.together for role in self.roles)
        each = (tuple(role for role in self.roles if role.constraint.together == name) for name in names if name)
        return tuple(roles for roles in each if len(roles) > 1)

    @property
    def has_pod_rules(self) -> bool:
        """Return whether its places depend on those of other pods, its own included. The engine does not know these rules."""
        return bool(self.balances or self.roles_apart or self.label_rules)

    @property
    def in_pods(self) -> int:
        """Return the priority that kube-scheduler sees."""
        return self.priority if self.pod_priority is None else self.pod_priority

    @property
    def as_victim(self) -> int:
        """Return the priority that another gang has to exceed for which this one leaves: all its pods leave with it."""
        return self.priority if self.top_priority is None else max(self.priority, self.top_priority)

    @property
    def minimum(self) -> int:
        """Return how many pods must be placed for the gang to start."""
        return self.min_member or self.size

    def ranks(self) -> Iterator[tuple[int, Role, int]]:
        """Yield ``(rank, role, index within the role)`` in rank order."""
        rank = 0
        for role in self.roles:
            for index in range(role.count):
                yield rank, role, index
                rank += 1


def _problems(gang: Gang) -> Iterator[str]:
    """Yield what is wrong with a gang, one sentence each."""
    if not gang.roles or any(role.count < 1 for role in gang.roles):
        yield "every gang needs roles, each with a count of at least 1"
    if len({role.name for role in gang.roles}) != len(gang.roles):
        yield "two roles have the same name"
    if not 0 <= gang.min_member <= gang.size:
        yield f"min_member {gang.min_member} is outside 0..{gang.size}"
    if not set(gang.alike) <= set(ATTRIBUTES):
        yield f"alike must be of {', '.join(ATTRIBUTES)}, got {', '.join(gang.alike)}"
    if not 0 <= gang.expected_s < math.inf:
        yield f"expected_s must be a number of seconds, got {gang.expected_s}"
    for role in gang.roles:
        yield from (f"role {role.name}: {problem}" for problem in _role_problems(role))


def _role_problems(role: Role) -> Iterator[str]:
    """Yield what is wrong with a role."""
    pods, whole = role.count, f"count {role.count}"
    for segment in role.segments:
        if segment.size < 1 or pods % segment.size:
            yield f"segment size must divide {whole}"
            break
        if not segment.level:
            yield "segment names no level"
        pods, whole = segment.size, f"the {segment.size} pods of the segment around it"
    if role.spread and (role.spread.max_pods < 1 or not role.spread.level):
        yield "spread needs a level and max_pods of at least 1"
    if role.places and sum(place.count for place in role.places) != role.count:
        yield f"places are for {sum(place.count for place in role.places)} pods, count is {role.count}"


def closed_to(gang: Gang, domains: Iterable[str], only: str = "") -> Gang:
    """Return a gang for which some domains of the fleet, by name, are closed beside those that were; `only` for one role."""
    names = frozenset(domains)
    if not names:
        return gang
    return replace(
        gang, roles=tuple(role if only not in ("", role.name) else _closed(role, names) for role in gang.roles)
    )


def _closed(role: Role, names: frozenset[str]) -> Role:
    def close(nodes: node_admission.Admission) -> node_admission.Admission:
        return replace(nodes, closed=tuple(sorted(names | set(nodes.closed))))

    return replace(role, request=role.request.with_nodes(close))


def with_nodes(gang: Gang, change: Callable[[node_admission.Admission], node_admission.Admission]) -> Gang:
    """Return a gang with other nodes for all its roles."""
    return replace(gang, roles=tuple(replace(role, request=role.request.with_nodes(change)) for role in gang.roles))


def first(gang: Gang, pods: int) -> Gang:
    """Return a gang with only so many of its pods, the first ones by rank."""
    roles, left = [], pods
    for role in gang.roles:
        count = min(role.count, left)
        left -= count
        if count:
            whole = role.segment is None or count % role.segment.size == 0
            places = role.places_of(range(count))
            roles.append(replace(role, count=count, segment=role.segment if whole else None, places=places))
    return replace(gang, roles=tuple(roles), min_member=min(gang.min_member, pods))


def left(gang: Gang, ranks: Collection[int]) -> Gang:
    """Return what runs of a gang: some of its pods, without the rules by which their places were chosen."""
    counts = Counter(role.name for rank, role, _ in gang.ranks() if rank in ranks)
    roles = tuple(
        replace(role, count=counts[role.name], segment=None, spread=None, places=())
        for role in gang.roles
        if counts[role.name]
    )
    return replace(gang, roles=roles, min_member=min(gang.min_member, len(ranks)))


def single(name: str, pod: requests.PodRequest, **gang_fields: object) -> Gang:
    """Return a gang of one pod, the form in which a lone pod is placed."""
    return Gang(name=name, roles=(Role("pod", 1, pod),), **gang_fields)  # type: ignore[arg-type]
