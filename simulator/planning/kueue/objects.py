"""Kueue's objects as values, in the units in which its quotas count: milli-CPU, bytes, numbers of devices."""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from scheduler.core.model import gangs, node_constraints

type Pair = tuple[str, str]
"""A flavor and a resource."""

type Amounts = Mapping[Pair, int]


@dataclass(frozen=True, slots=True)
class Quota:
    """Quota of one resource in one flavor; None for no limit."""

    nominal: int = 0
    borrowing: int | None = None
    lending: int | None = None


NO_QUOTA = Quota()


@dataclass(frozen=True, slots=True)
class ResourceGroup:
    """Resources that a pod gets in one flavor, and the flavors in the order in which they are tried."""

    resources: frozenset[str]
    flavors: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Preemption:
    """The preemption policy of a ClusterQueue, with the values of Kueue's API.

    Attributes
    ----------
    within : str
        ``withinClusterQueue``.
    reclaim : str
        ``reclaimWithinCohort``.
    borrows : bool
        A workload may evict others of the cohort and borrow none the less.
    threshold : int or None
        Highest priority of those that it may evict then.
    """

    within: str = "Never"
    reclaim: str = "Never"
    borrows: bool = False
    threshold: int | None = None


@dataclass(frozen=True, slots=True)
class Fungibility:
    """A ClusterQueue's ``flavorFungibility``: whether it tries the next flavor before it borrows or preempts."""

    next_before_borrowing: bool = False
    next_before_preempting: bool = True
    borrowing_is_better: bool = True


@dataclass(frozen=True, slots=True, eq=False)
class ClusterQueue:
    """A ClusterQueue.

    Attributes
    ----------
    strict : bool
        Nobody overtakes the first workload (``StrictFIFO``).
    closed : str
        Why it admits nobody, in Kueue's words; "" if it does.
    namespaces : tuple of Requirement or None
        Labels of the namespaces that may use it; None for no namespace.
    by_usage : bool
        LocalQueues that have used less go first (``admissionScope``).
    late_nodes : bool
        An admission check chooses the nodes after the quota is reserved.
    """

    name: str
    groups: tuple[ResourceGroup, ...]
    quotas: Mapping[Pair, Quota]
    cohort: str = ""
    strict: bool = False
    preemption: Preemption = Preemption()
    fungibility: Fungibility = Fungibility()
    weight: float = 1.0
    closed: str = ""
    namespaces: tuple[node_constraints.Requirement, ...] | None = ()
    by_usage: bool = False
    late_nodes: bool = False

    def group_of(self, resource: str) -> ResourceGroup | None:
        """Return the group with a resource."""
        return next((group for group in self.groups if resource in group.resources), None)


@dataclass(frozen=True, slots=True, eq=False)
class Cohort:
    """A Cohort with quotas of its own; the name of its parent is "" at the top."""

    name: str
    parent: str = ""
    quotas: Mapping[Pair, Quota] | None = None
    weight: float = 1.0


@dataclass(frozen=True, slots=True)
class Flavor:
    """A ResourceFlavor: the labels and taints of its nodes.

    Attributes
    ----------
    topology : str
        Kueue chooses the nodes by this Topology; "" if kube-scheduler does.
    levels : tuple of str or None
        Labels of the Topology's levels; None if nothing says them.
    """

    name: str
    labels: tuple[tuple[str, str], ...] = ()
    taints: tuple[node_constraints.Taint, ...] = ()
    tolerations: tuple[node_constraints.Toleration, ...] = ()
    topology: str = ""
    levels: tuple[str, ...] | None = None


@dataclass(frozen=True, slots=True)
class PodSet:
    """Equal pods of a workload.

    Attributes
    ----------
    least : int
        So many pods are enough; `count` where all are needed.
    requests : tuple of (str, int)
        Of one pod, sorted by resource.
    group : str
        Pod sets of one group get the same flavors and one domain; "" for a group of its own.
    levels : tuple of str or None
        Levels of a Topology that the pods ask for; None if they leave the nodes to kube-scheduler.
    """

    role: gangs.Role
    least: int
    requests: tuple[tuple[str, int], ...]
    group: str = ""
    levels: tuple[str, ...] | None = None

    def __post_init__(self) -> None:
        constraint = replace(self.role.constraint, together=self.group)  # where the engine reads it
        object.__setattr__(self, "role", replace(self.role, constraint=constraint))

    @property
    def count(self) -> int:
        """Return the number of pods."""
        return self.role.count


@dataclass(frozen=True, slots=True)
class Workload:
    """A Workload.

    Attributes
    ----------
    queue : str
        Its ClusterQueue.
    local : str
        Its LocalQueue, with the namespace.
    created_s : float
        Of two workloads of one priority the older goes first.
    uid : str
        Decides between workloads of the same second.
    labels : tuple of (str, str)
        Of its namespace.
    lasts_s : float
        From its admission on; infinite if nothing says when it ends.
    barred : str
        Why Kueue does not look at it; "" if it does.
    replaces : str
        Name of the smaller workload whose job it continues.
    """

    name: str
    queue: str
    pod_sets: tuple[PodSet, ...]
    local: str = ""
    priority: int = 0
    created_s: float = 0.0
    uid: str = ""
    labels: tuple[tuple[str, str], ...] = ()
    lasts_s: float = math.inf
    barred: str = ""
    replaces: str = ""

    @property
    def place(self) -> tuple[int, float, str]:
        """Return its place in a queue."""
        return -self.priority, self.created_s, self.uid


@dataclass(frozen=True, slots=True)
class Domain:
    """A domain that Kueue has chosen for `count` pods: the label and the value of each level, coarsest first."""

    labels: tuple[tuple[str, str], ...]
    count: int


@dataclass(frozen=True, slots=True, eq=False)
class Admitted:
    """A workload with quota.

    Attributes
    ----------
    flavors : tuple of mapping
        Flavor by resource, for each pod set.
    usage : Amounts
        What it counts against the quotas of its ClusterQueue.
    since_s : float
        When the quota was reserved; the newest is evicted first.
    domains : tuple of tuple of Domain
        For each pod set, where its pods are; empty where Kueue has not chosen that.
    """

    workload: Workload
    flavors: tuple[Mapping[str, str], ...]
    usage: Amounts
    counts: tuple[int, ...]
    since_s: float = 0.0
    domains: tuple[tuple[Domain, ...], ...] = ()


@dataclass(frozen=True, slots=True)
class UsageSharing:
    """How Kueue compares what LocalQueues have used (``admissionFairSharing`` of its Configuration).

    Attributes
    ----------
    half_life_s, sampling_s : float
        After the first, half of what was used counts; a new workload counts at once as if it had run for the second.
    weights : tuple of (str, float)
        Of resources; 1 without an entry.
    """

    half_life_s: float
    sampling_s: float = 300.0
    weights: tuple[tuple[str, float], ...] = ()


BOTH_STRATEGIES = ("LessThanOrEqualToFinalShare", "LessThanInitialShare")


@dataclass(frozen=True, slots=True)
class Configuration:
    """The settings of Kueue's Configuration object that affect admission.

    Attributes
    ----------
    strategies : tuple of str
        When fair sharing evicts (``preemptionStrategies``).
    usage_sharing : UsageSharing or None
        None if it is off.
    ignores_undeclared : bool
        Resources that a ClusterQueue does not name need no quota.
    """

    is_fair: bool = False
    strategies: tuple[str, ...] = BOTH_STRATEGIES
    usage_sharing: UsageSharing | None = None
    ignores_undeclared: bool = False


@dataclass(frozen=True, slots=True)
class LocalUsage:
    """What a LocalQueue has used, per resource in its own unit, and its weight."""

    weight: float = 1.0
    consumed: tuple[tuple[str, float], ...] = ()


@dataclass(frozen=True, slots=True, eq=False)
class Setup:
    """All Kueue objects of a cluster: queues, Cohorts, flavors, workloads and configuration.

    Attributes
    ----------
    admitted : tuple of Admitted
        Workloads that have quota already.
    notes : tuple of str
        What was left out.
    used : mapping of str to LocalUsage
        By LocalQueue.
    """

    queues: tuple[ClusterQueue, ...]
    cohorts: tuple[Cohort, ...]
    flavors: Mapping[str, Flavor]
    workloads: tuple[Workload, ...] = ()
    admitted: tuple[Admitted, ...] = ()
    notes: tuple[str, ...] = ()
    configuration: Configuration = Configuration()
    used: Mapping[str, LocalUsage] = field(default_factory=dict)
