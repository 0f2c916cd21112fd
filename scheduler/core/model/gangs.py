"""The all-or-nothing set of pods that JobSets, Kueue Workloads, PodGroups and annotated pods all become."""

import bisect
import itertools
import math
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass, field, replace
from typing import Literal, NamedTuple

from scheduler.core.model import causes, divisions, eviction_risks, node_constraints, requests

MATCHABLE_ATTRIBUTES = ("rail", "driverVersion", "cudaDriverVersion", "productName", "architecture", "nvlinkDomain")
"""The device attributes that can be required to match across all devices of a gang."""


@dataclass(frozen=True, slots=True)
class TopologyConstraint:
    """The topology levels at which pods must, or should, share one domain.

    With `required`, all pods must be in one domain of that level. `preferred` only orders the candidates. Roles with
    the same group name in `together` share one domain. "" means unset.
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
    inner: Segment | None = None

    def __str__(self) -> str:
        own = f"{self.size} pods in one {self.level}"
        return f"{own}, {self.inner}" if self.inner else own


def build_nested_segment(levels_and_sizes: Iterable[tuple[str, int]]) -> Segment | None:
    """Build a nested `Segment` from (level, size) pairs, outermost first; return None if there are none.

    A segment is a group of consecutive pods of a role that must share one domain.
    """
    segment = None
    for level, size in reversed(tuple(levels_and_sizes)):
        segment = Segment(size, level, segment)
    return segment


@dataclass(frozen=True, slots=True)
class Spread:
    """At most `max_pods` pods of a role in one domain of `level`."""

    level: str
    max_pods: int


@dataclass(frozen=True, slots=True)
class Followers:
    """Pods that a controller creates only after a leader pod has a node, and for which capacity must be planned.

    Each leader gets `count` followers in its domain of `level`. With level "", `count` is for the whole role, and the
    followers are the pods of later stages, which share the gang's topology constraint. The gang may finish before they
    arrive, so unless it requires a level, it starts even if the cluster could never hold both.

    Followers have the leader's request, unless a single leader sets another in `asks`. They then use the leader's node
    constraints, and the leader starts even if the cluster could never hold them. Later stages bring their own
    `roles`, named as they will be in their gangs.

    `are_running` is whether some followers have outlived an earlier leader. The decision machine derives it, so it is
    not compared.
    """

    level: str
    count: int
    asks: requests.PodRequest | None = None
    roles: tuple[Role, ...] = ()
    are_running: bool = field(default=False, compare=False, repr=False)


@dataclass(frozen=True, slots=True)
class Apart:
    """Anti-affinity between gangs: no domain of `level` may hold pods of two gangs with the same `group`."""

    level: str
    group: str


LOCAL_DISK_GROUP_PREFIX = "disks of class "
"""The prefix of `Balance.group` for pods that need node-local storage. Messages quote such a group."""


@dataclass(frozen=True, slots=True, order=True)
class Balance:
    """A topology spread or anti-affinity rule over `level`, which counts the pods of all gangs with the same `group`.

    Attributes
    ----------
    most : int
        The maximum number of matching pods in one domain, or 0 for no limit.
    skew : int
        ``maxSkew``, or 0 for no limit.
    tainted : bool
        Whether nodes with untolerated taints count too, as with ``nodeTaintsPolicy: Ignore``.
    soft : bool
        Whether the rule is only a preference.
    there : tuple of (str, int)
        By domain, sorted, the number of matching pods that belong to no gang with this rule.
    counted : tuple of NodeConstraints
        One value that selects the eligible nodes, or () for the nodes that the first role may use.
    wanted : int
        ``minDomains``. With fewer eligible domains, the global minimum is 0.
    for_roles : tuple of str
        The roles of this gang that the rule matches, or () for all.
    source : Source
        `LOCAL_DISKS` if the rule models the nodes' free disks and was not written by a user.
    """

    level: str
    group: str
    most: int = 0
    skew: int = 0
    tainted: bool = True
    soft: bool = False
    there: tuple[tuple[str, int], ...] = ()
    counted: tuple[node_constraints.NodeConstraints, ...] = ()
    wanted: int = 0
    for_roles: tuple[str, ...] = ()
    source: causes.Source = causes.Source.NONE

    def applies_to_role(self, role: str) -> bool:
        """Return whether this rule applies to the pods of a role."""
        return not self.for_roles or role in self.for_roles


@dataclass(frozen=True, slots=True, order=True)
class RolesApart:
    """No domain of `level` may hold pods of both `roles` of a gang."""

    level: str
    roles: tuple[str, str]


@dataclass(frozen=True, slots=True, order=True)
class LabelRule:
    """An affinity, anti-affinity or spread rule among a gang's `roles`, over a node label that is not a topology level.

    Attributes
    ----------
    kind : str
        ``apart``: no two pods of the single role, or no pods of the two different roles, share a label value.
        ``together``: all pods share one value. ``even``: topology spread with a ``maxSkew`` of `skew`.
        ``segments``: each run of `size` consecutive pods of the single role shares one value.
    there : tuple of (str, int)
        For ``even``, all eligible values, sorted, each with its number of matching pods outside the gang.
    wanted : int
        ``minDomains``.
    size : int
        The pods of a segment. For ``apart`` within one role, how many pods may share a value.
    values : tuple of str
        For ``segments``, the value of each, or () if they are not fixed.
    """

    label: str
    kind: Literal["apart", "together", "even", "segments"]
    roles: tuple[str, ...]
    skew: int = 0
    there: tuple[tuple[str, int], ...] = ()
    wanted: int = 0
    size: int = 1
    values: tuple[str, ...] = ()


class ServiceName(NamedTuple):
    """The object that defines a service, such as a Deployment."""

    namespace: str
    kind: str
    name: str

    def __str__(self) -> str:
        return f"{self.kind} {self.namespace}/{self.name}"

    @property
    def namespaced_key(self) -> str:
        """The service's name in the format of gang names, such as ``ml/deployment-chat``."""
        return f"{self.namespace}/{self.kind.lower()}-{self.name}"


@dataclass(frozen=True, slots=True, order=True)
class Replica:
    """A gang's membership in a service, in an inference pool, or in both.

    Attributes
    ----------
    pool : str
        The pool's display name, such as ``InferencePool ml/chat``, or "" for a service that is in no pool.
    stage : str
        The part of the work that it does, such as ``prefill`` or ``decode``, or "" for all of it.
    spread : bool
        Whether Muster spreads the replicas of this stage. False if the pods have their own spread rules.
    warm : int
        How many of the stage's longest-running replicas are neither moved nor preempted by priority.
    unit, unit_revision : str
        Replicas pass work only to others for which both are the same. `unit` is a display name, or "" for the pool.
    awaits : tuple of str
        Stages that its unit has to start with, even if none of their replicas is queued.
    unit_sizes : tuple of (str, int)
        How many replicas each stage of its unit is to have, as far as that is known.
    level : str
        The level or node label at which its pods' affinity confines the whole unit to one domain, or "".
    starts_alone : bool
        Whether it neither waits for another stage nor is waited for, because that could last for ever.
    revision : str
        Set if a rollout replaces the service's gangs with others. Replicas of another revision then do not count for
        spread.
    image_nodes : tuple of str
        The nodes that had its container images when it was submitted.
    created : float
        When its service was created, in seconds since 1970, or 0 if unknown. A rollout does not change it.
    enough : int
        With this many placed replicas a rollout proceeds, so that further ones are optional. 0 if it needs its surge.
    lineage : ServiceName or None
        Set if a rollout replaces its service with another object. All of those have the same lineage.
    """

    pool: str
    stage: str = ""
    spread: bool = True
    warm: int = 0
    unit: str = ""
    service: ServiceName | None = None
    revision: str = ""
    image_nodes: tuple[str, ...] = field(default=(), compare=False)
    created: float = field(default=0.0, compare=False)
    enough: int = field(default=0, compare=False)
    unit_revision: str = ""
    awaits: tuple[str, ...] = field(default=(), compare=False)
    unit_sizes: tuple[tuple[str, int], ...] = field(default=(), compare=False)
    level: str = field(default="", compare=False)
    starts_alone: bool = field(default=False, compare=False)
    lineage: ServiceName | None = None

    @property
    def lineage_or_service(self) -> ServiceName | None:
        """What the replicas that can replace each other have in common."""
        return self.lineage or self.service

    @property
    def unit_name(self) -> str:
        """The display name of its unit of serving, or "" if it is in none."""
        return self.unit or self.pool

    @property
    def pool_or_service_name(self) -> str:
        """The display name of its pool, or else of its service."""
        return self.pool or str(self.service)


@dataclass(frozen=True, slots=True)
class Place:
    """Pins `count` consecutive pods of a role to the named domain, for example as assigned by Kueue."""

    domain: str
    count: int


@dataclass(frozen=True, slots=True)
class Role:
    """A group of identical pods in a gang, with one request and one set of constraints.

    `places` pins all of them to domains, in rank order, or is () if the scheduler chooses.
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
    def nested_segments(self) -> tuple[Segment, ...]:
        """The role's nested segments, outermost first, or ().

        A segment is a group of consecutive pods of a role that must share one domain.
        """
        layers, segment = [], self.segment
        while segment is not None:
            layers.append(segment)
            segment = segment.inner
        return tuple(layers)

    def pinned_domains_of_pods(self, indices: Iterable[int]) -> tuple[Place, ...]:
        """Return the domains to which the role's pods at `indices` are assigned, or () if the scheduler may choose."""
        if not self.places:
            return ()
        each = [place.domain for place in self.places for _ in range(place.count)]
        return run_length_encode_domains(each[index] for index in indices)


def run_length_encode_domains(domains: Iterable[str]) -> tuple[Place, ...]:
    """Run-length encode one domain name per pod into (domain, pod count) entries."""
    return tuple(Place(domain, len(tuple(same))) for domain, same in itertools.groupby(domains))


@dataclass(frozen=True, slots=True)
class Tie:
    """A required rule of the pods of `role` about the pods of the roles `others`, over the node label `label`.

    Attributes
    ----------
    kind : str
        ``near``: each pod shares its value with one of the others. ``apart``: with none. ``even``: topology spread.
    spread : Balance or None
        For ``even``, the constraint. Its `there` has every eligible value of the label.
    """

    kind: Literal["near", "apart", "even"]
    role: str
    label: str
    others: tuple[str, ...]
    spread: Balance | None = None


@dataclass(frozen=True, slots=True)
class Companions:
    """A gang's pending pods without devices. They need nodes, but have no rank, and its topology level does not apply.

    Attributes
    ----------
    ties : tuple of Tie
        All rules within the gang that involve one of these `roles`.
    separable : bool
        Whether the gang is placed without them if one fits nowhere even alone. Its scheduler then gets that pod, so
        that it can preempt for it or have a node added.
    """

    roles: tuple[Role, ...]
    ties: tuple[Tie, ...] = ()
    separable: bool = False

    @property
    def size(self) -> int:
        return sum(role.count for role in self.roles)


@dataclass(frozen=True, slots=True)
class QueuePolicy:
    """The ``preemption`` of a Kueue ClusterQueue, with Kueue's values and defaults.

    Attributes
    ----------
    within_queue, reclaim : str
        ``withinClusterQueue`` and ``reclaimWithinCohort``.
    borrow, max_priority
        The ``policy`` and ``maxPriorityThreshold`` of ``borrowWithinCohort``.
    """

    within_queue: str = "Never"
    reclaim: str = "Never"
    borrow: str = "Never"
    max_priority: int | None = None


@dataclass(frozen=True, slots=True)
class QueueAdmission:
    """The Kueue ClusterQueue in which a gang's Workload has quota. `queue` is "" while it has none.

    `borrows` is whether the Workload's devices exceed what earlier admissions have left of the nominal quota.
    `is_strict_fifo` is whether the queue promises an order. `is_timed` is whether the Workload is admitted, from when on
    Kueue's timeouts run.
    """

    queue: str
    cohort: str = ""
    policy: QueuePolicy = QueuePolicy()
    borrows: bool = False
    is_strict_fifo: bool = False
    is_timed: bool = False


@dataclass(frozen=True, slots=True)
class Gang:
    """A set of pods that start together or not at all.

    Attributes
    ----------
    roles : tuple of Role
        In rank order. Ranks number the first role's pods, then the second's, and so on.
    min_member : int
        The number of pods needed to start, or 0 for all. If capacity is short, the highest ranks are left out.
    priority : int
        Higher goes first.
    expected_s : float
        The declared run time, or 0 if unknown.
    decision_id : str
        A correlation ID for all records of this gang, from the gateway to the device.
    within : str
        A domain to which another program has confined all pods, or "".
    movable : bool
        Whether a controller recreates deleted pods, so that the gang can be restarted elsewhere.
    apart : Apart or None
        Anti-affinity to other gangs.
    waits_in_place : bool
        Do not evict it for having lost pods: it is in a grace period, or its controller decides about restarts.
    restart_is_futile : bool
        A restart would not place the missing pods, even if the requests suggest so. The requests of running pods omit
        their volumes and other pods' anti-affinity.
    stateful : bool
        A replacement pod inherits the volumes of its rank, which may tie it to the old pod's domain.
    separate_gpus : bool
        Its pods with fractional GPUs prefer not to share a GPU with each other.
    communicates : bool
        Whether its pods exchange data, so that distance slows it down and the slowest GPU sets its pace.
    mixes_models : bool
        Whether a role accepts several GPU models rather than wait for one.
    protected_pods : int
        If it is not `preemptible`, only this many first pods, and at least its minimum, are protected. 0 means all.
    preempts : bool
        Whether other gangs may be preempted or moved for it.
    balances : tuple of Balance
        Spread and anti-affinity rules that also count other gangs' pods, sorted.
    roles_apart : tuple of RolesApart
        Anti-affinity between its roles, sorted.
    alike : tuple of str
        The `MATCHABLE_ATTRIBUTES` that must be equal on all its GPUs and NICs.
    template : str
        Identifies the tenant's gangs that are created in the same way, for run time estimates, or "".
    replica : Replica or None
        Its service and its inference pool. These never prevent a start.
    binds_directly : bool
        Whether Muster binds the pods, so that kube-scheduler preempts no other pods for them.
    pod_priority : int or None
        The priority in its pod specs, which kube-scheduler uses, if another program gave the gang a different one.
    top_priority : int or None
        The highest priority of any of its pods, including those without devices, if that is above `priority`.
    label_rules : tuple of LabelRule
        Inter-pod rules over labels that are not topology levels, sorted.
    serves : bool
        Whether it runs until it is deleted, like a Deployment's replica. Other jobs' run times do not predict its own.
    resident : bool
        Whether it is tied to one node, like a DaemonSet's pod. Other gangs of its priority are preempted first.
    guaranteed : bool
        Whether it may not borrow. A tenant's guaranteed gangs together must fit in its nominal quota.
    parents : tuple of str
        The gangs of its workload whose `Followers` it may be, nearest first. The followers of a later JobSet stage have
        two: that stage and the first.
    time_limit_s, soft_limit_s : float
        Its own hard and soft time limits, or 0 for none. See `time_limits.TimeLimits`.
    notice_s : float
        The notice that it requests before a planned eviction, or 0 for none.
    policy : str
        The ScoringPolicy that its workload selects, or "" for the tenant's or the cluster's.
    keeps_order : bool
        Whether a ``StrictFIFO`` queue of Kueue has decided its turn. Its starvation deadline is then its submission,
        and no gang backfills on the nodes that are reserved for it.
    admitted_by : QueueAdmission or None
        None outside Kueue. It is not compared, because it does not affect a placement; `AdmissionChanged` updates it.
    companions : Companions or None
        Its pods without devices that have no node yet. They are not compared: a placement stays valid as they are bound.
    division : Division
        Which pods a preemption can take while the others keep running.
    resumable : bool or None
        Whether it continues from a checkpoint, so that it may be moved, and may backfill on reserved nodes. None
        leaves that to its tenant.
    own_priority : int or None
        The workload's own priority, if an administrator has overridden it with `priority`.
    avoids_borrowing : bool
        Whether an eviction would end its work, and its user has not said whether it may borrow. See
        `Ledger.must_stay_within_nominal_quota`.
    eviction_risk : Risk
        Why an eviction may end it or lose a part of its work, even if it is `movable`.

    Raises
    ------
    ValueError
        The fields are inconsistent. The message names the gang, the role and the field.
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
    keeps_order: bool = field(default=False, compare=False)
    notice_s: float = 0.0
    binds_directly: bool = False
    companions: Companions | None = field(default=None, compare=False)
    admitted_by: QueueAdmission | None = field(default=None, compare=False)
    division: divisions.Division = field(default=divisions.DEFAULT, compare=False)
    resumable: bool | None = None
    communicates: bool = True
    mixes_models: bool = False
    own_priority: int | None = None
    avoids_borrowing: bool = False
    eviction_risk: eviction_risks.Risk = eviction_risks.Risk.NONE

    def __post_init__(self) -> None:
        for problem in _gang_validation_errors(self):
            raise ValueError(f"gang {self.name}: {problem}")

    def is_follower_of(self, leader: str) -> bool:
        """Return whether this gang's pods are created after, and planned for by, the gang `leader` of the same workload."""
        return leader in self.parents

    @property
    def survives_eviction(self) -> bool:
        """Whether an eviction only delays the gang's work. A record of jobs has `avoids_borrowing`, but no risk."""
        return self.movable and not (self.eviction_risk or self.avoids_borrowing)

    @property
    def later_stage_roles(self) -> tuple[Role, ...]:
        """The roles of the workload's later stages: pods that are created after this gang's, and then run with them.

        Its first role carries them.
        """
        followers = self.roles[0].followers
        return followers.roles if followers else ()

    @property
    def size(self) -> int:
        """Return the number of pods."""
        return self.roles[0].count if len(self.roles) == 1 else sum(role.count for role in self.roles)

    @property
    def gpus(self) -> int:
        """Return the number of GPUs (or MIG partitions) over all pods."""
        return sum(role.count * role.request.gpus for role in self.roles)

    @property
    def colocated_role_groups(self) -> tuple[tuple[Role, ...], ...]:
        """The groups of two or more roles that must share a domain, by `TopologyConstraint.together`."""
        names = dict.fromkeys(role.constraint.together for role in self.roles)
        each = (tuple(role for role in self.roles if role.constraint.together == name) for name in names if name)
        return tuple(roles for roles in each if len(roles) > 1)

    @property
    def companion_pod_rules(self) -> tuple[Tie, ...]:
        """The affinity, anti-affinity and spread rules that involve the gang's pending pods without devices."""
        return self.companions.ties if self.companions else ()

    @property
    def has_inter_pod_rules(self) -> bool:
        """Whether the gang has spread, affinity or anti-affinity rules between pods, which the engine does not enforce."""
        return bool(self.balances or self.roles_apart or self.label_rules or self.companion_pod_rules)

    @property
    def kube_scheduler_priority(self) -> int:
        """The priority in the gang's pod specs, which kube-scheduler uses and which may differ from `priority`."""
        return self.priority if self.pod_priority is None else self.pod_priority

    @property
    def kube_preemption_priority_threshold(self) -> int:
        """The priority below which kube-scheduler preempts pods outside Muster's gangs for this gang."""
        return -(2**31) if self.binds_directly else self.kube_scheduler_priority

    @property
    def priority_for_nominal_quota(self) -> int:
        """The priority that decides whether the gang counts as within its tenant's nominal quota.

        It ignores an administrator's lowering of the priority, so that this does not turn the gang into a borrower.
        """
        return self.priority if self.own_priority is None else max(self.priority, self.own_priority)

    @property
    def priority_as_victim(self) -> int:
        """The priority that a preemptor must exceed: the highest of the gang and its pods, as all are evicted together."""
        return self.priority if self.top_priority is None else max(self.priority, self.top_priority)

    @property
    def min_pods_to_start(self) -> int:
        """Return how many pods must be placed for the gang to start."""
        return self.min_member or self.size

    @property
    def min_pods_to_keep_running(self) -> int:
        """The fewest pods with which the gang works once it has started."""
        return min(self.division.min_pods or self.min_pods_to_start, self.min_pods_to_start)

    def pods_in_rank_order(self) -> Iterator[tuple[int, Role, int]]:
        """Yield ``(rank, role, index within the role)`` in rank order."""
        rank = 0
        for role in self.roles:
            for index in range(role.count):
                yield rank, role, index
                rank += 1

    def pods_at_ranks(self, ranks: Iterable[int]) -> Iterator[tuple[int, Role, int]]:
        """Yield ``(rank, role, index within the role)`` for each of `ranks`, without visiting all pods."""
        ordered, start = sorted(ranks), 0
        for role in self.roles:
            own = ordered[bisect.bisect_left(ordered, start) : bisect.bisect_left(ordered, start + role.count)]
            yield from ((rank, role, rank - start) for rank in own)
            start += role.count


def _gang_validation_errors(gang: Gang) -> Iterator[str]:
    """Yield a message for each validation error in a gang."""
    if not gang.roles or any(role.count < 1 for role in gang.roles):
        yield "every gang needs roles, each with a count of at least 1"
    if len({role.name for role in gang.roles}) != len(gang.roles):
        yield "two roles have the same name"
    if not 0 <= gang.min_member <= gang.size:
        yield f"min_member {gang.min_member} is outside 0..{gang.size}"
    if not set(gang.alike) <= set(MATCHABLE_ATTRIBUTES):
        yield f"alike must be of {', '.join(MATCHABLE_ATTRIBUTES)}, got {', '.join(gang.alike)}"
    if not 0 <= gang.expected_s < math.inf:
        yield f"expected_s must be a number of seconds, got {gang.expected_s}"
    for role in gang.roles:
        yield from (f"role {role.name}: {problem}" for problem in _role_validation_errors(role))


def _role_validation_errors(role: Role) -> Iterator[str]:
    """Yield a message for each validation error in a role."""
    pods, whole = role.count, f"count {role.count}"
    for segment in role.nested_segments:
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


def with_later_stage_roles(gang: Gang, roles: Iterable[Role]) -> Gang:
    """Return a copy of `gang` with `roles` as its later stages: pods created after its own, which run with them."""
    later = tuple(roles)
    if later == gang.later_stage_roles:
        return gang
    followers = Followers("", sum(role.count for role in later), roles=later) if later else None
    return replace(gang, roles=(replace(gang.roles[0], followers=followers), *gang.roles[1:]))


def is_simple_single_role_gang(gang: Gang) -> bool:
    """Return whether a gang has one role, a fixed size, and no placement rules beyond node selection and one domain."""
    role = gang.roles[0]
    pod = role.request
    bound = (role.segment, role.spread, role.places, role.followers, pod.caps, pod.alternatives, pod.gpu_parts)
    others = (
        gang.apart,
        gang.balances,
        gang.roles_apart,
        gang.within,
        gang.alike,
        gang.label_rules,
        gang.companion_pod_rules,
    )
    return len(gang.roles) == 1 and gang.min_pods_to_start == gang.size and not any((*bound, *others))


def with_excluded_domains(gang: Gang, domains: Iterable[str], only_role: str = "") -> Gang:
    """Return `gang` with the named nodes or domains added to its exclusions, for all roles or just `only_role`."""
    names = frozenset(domains)
    if not names:
        return gang
    if gang.later_stage_roles and not only_role:
        gang = with_later_stage_roles(
            gang, (_role_with_excluded_domains(role, names) for role in gang.later_stage_roles)
        )
    return replace(
        gang,
        roles=tuple(
            role if only_role not in ("", role.name) else _role_with_excluded_domains(role, names)
            for role in gang.roles
        ),
    )


def _role_with_excluded_domains(role: Role, domains: frozenset[str]) -> Role:
    def close(nodes: node_constraints.NodeConstraints) -> node_constraints.NodeConstraints:
        return replace(nodes, closed=tuple(sorted(domains | set(nodes.closed))))

    return replace(role, request=role.request.map_node_constraints(close))


def map_node_constraints(
    gang: Gang, change: Callable[[node_constraints.NodeConstraints], node_constraints.NodeConstraints]
) -> Gang:
    """Return `gang` with `change` applied to the node constraints of every role."""
    return replace(
        gang, roles=tuple(replace(role, request=role.request.map_node_constraints(change)) for role in gang.roles)
    )


def truncate_to_first_pods(gang: Gang, pod_count: int) -> Gang:
    """Return `gang` reduced to its first `pod_count` pods by rank."""
    roles, left = [], pod_count
    for role in gang.roles:
        count = min(role.count, left)
        left -= count
        if count:
            whole = role.segment is None or count % role.segment.size == 0
            places = role.pinned_domains_of_pods(range(count))
            roles.append(replace(role, count=count, segment=role.segment if whole else None, places=places))
    return replace(gang, roles=tuple(roles), min_member=min(gang.min_member, pod_count))


def subset_without_topology_rules(gang: Gang, ranks: Collection[int]) -> Gang:
    """Return `gang` reduced to the pods in `ranks`, without its roles' segments, spread limits and assigned domains.

    A segment is a group of consecutive pods of a role that must share one domain.
    """
    counts = Counter(role.name for rank, role, _ in gang.pods_in_rank_order() if rank in ranks)
    roles = tuple(
        replace(role, count=counts[role.name], segment=None, spread=None, places=())
        for role in gang.roles
        if counts[role.name]
    )
    return replace(gang, roles=roles, min_member=min(gang.min_member, len(ranks)))


def subset_by_ranks(gang: Gang, ranks: Iterable[int]) -> Gang:
    """Return `gang` reduced to the pods in `ranks`. A role keeps its segments if its remaining pods fill whole ones."""
    wanted, roles = set(ranks), []
    for role, own in itertools.groupby(gang.pods_at_ranks(wanted), key=lambda each: each[1]):
        indices = [index for _, _, index in own]
        segment = None if role.segment and len(indices) % role.segment.size else role.segment
        roles.append(replace(role, count=len(indices), segment=segment, places=role.pinned_domains_of_pods(indices)))
    return replace(gang, roles=tuple(roles), min_member=min(gang.min_member, len(wanted)))


def with_priority_override(gang: Gang, priority: int) -> Gang:
    """Return a gang with the priority that an administrator has given it.

    A higher priority acts like a PriorityClass. A lower one gives nobody the right to preempt the gang.
    """
    return replace(
        gang,
        priority=priority,
        own_priority=gang.priority,
        pod_priority=gang.kube_scheduler_priority,
        top_priority=gang.priority_as_victim,
    )


def gang_after_shrinking(gang: Gang, kept_ranks: tuple[int, ...]) -> Gang:
    """Return the gang that describes a placement after it has shrunk to the ascending `kept_ranks`.

    That is `gang` itself if the kept ranks start at 0 without gaps and reach its minimum. Otherwise it is a gang of
    only those pods, because a placement has no gaps in its ranks.
    """
    return (
        gang if gang.min_pods_to_start <= len(kept_ranks) == kept_ranks[-1] + 1 else subset_by_ranks(gang, kept_ranks)
    )


def build_single_pod_gang(name: str, pod: requests.PodRequest, **gang_fields: object) -> Gang:
    """Build the one-pod gang that represents a standalone pod."""
    return Gang(name=name, roles=(Role("pod", 1, pod),), **gang_fields)  # type: ignore[arg-type]
