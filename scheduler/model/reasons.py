"""Why a gang was refused: the reasons that Events, metrics and HTTP answers share, and how amounts are written."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from enum import Enum
from typing import Any

from scheduler.model import devices, gangs, requests
from scheduler.model.causes import SOON, Cause, Source, walk
from scheduler.model.requests import ResourceKind

PARTITION_SETS = " partition sets"
"""Ends the `Rejection.resource` of several partitions that have to be on one GPU."""

CALLED = {
    ResourceKind.ADDRESSES: "a free ",
    ResourceKind.DISK_USES: "the use of disk ",
    ResourceKind.CAPACITY: "the ",
    ResourceKind.PARTS: "",
}
"""What `called` puts before the subject of a resource."""


class Reason(Enum):
    """The constraint that blocked a gang; the value is the metric label and the Event reason."""

    TOO_LARGE = "GangLargerThanCluster"
    POD_TOO_LARGE = "PodLargerThanNode"
    NO_SUCH_DEVICE = "NoSuchDevice"
    NO_SUCH_LEVEL = "NoSuchLevel"
    NO_SUCH_NODE = "NoNodeMatchesSelector"
    TAINTS = "TaintsNotTolerated"
    CLOSED = "NodesClosed"
    GPUS = "InsufficientGPUs"
    SHAPE = "GPUsTooScattered"
    CPU = "InsufficientCPU"
    MEMORY = "InsufficientMemory"
    NICS = "InsufficientNICs"
    ACCELERATORS = "InsufficientAccelerators"
    PODS = "InsufficientPodSlots"
    RESOURCE = "InsufficientResource"
    PARTITION = "NoMIGPlacement"
    DOMAIN = "NoDomainLargeEnough"
    SEGMENT = "SegmentDoesNotFit"
    SPREAD = "SpreadLimit"
    QUOTA = "TenantQuotaExceeded"
    QUEUED = "BehindInQueue"
    SEARCH_LIMIT = "SearchLimitReached"
    SLOW = "WaitsForBetterPlace"


SCARCE = frozenset({Reason.GPUS, Reason.CPU, Reason.MEMORY, Reason.NICS, Reason.PODS, Reason.RESOURCE})
"""What a fleet that is too small has too little of."""

SHORTAGES = SCARCE | {Reason.SHAPE, Reason.PARTITION, Reason.ACCELERATORS}
"""Reasons which say that the fleet has too little free."""


@dataclass(frozen=True, slots=True)
class Rejection:
    """A refusal as a value: what blocked, where it came nearest, what is missing. `refusal_messages` words it.

    Attributes
    ----------
    gang : str
        Its name; "" until `of` gives a finding about some pods to their gang.
    level : str
        Level at which a domain had to be found, "" for the whole fleet.
    nearest : str
        The domain that comes nearest, "" when no domain has the device at all.
    missing : int
        How many units of `resource` the nearest domain lacks.
    resource : str
        What is missing: ``"pods"``, ``"GPUs"``, ``"milli-CPU"``, ...
    permanent : bool
        True when the empty fleet could not hold the gang either: waiting does not help.
    causes : tuple of Cause
        What else is known, in the order in which users read it.
    confined : bool
        True when only places count that were chosen for the gang beforehand: the fleet may have room elsewhere.
    """

    gang: str
    reason: Reason
    level: str = ""
    nearest: str = ""
    missing: int = 0
    resource: str = "pods"
    permanent: bool = False
    causes: tuple[Cause, ...] = ()
    confined: bool = False

    def of(self, gang: gangs.Gang, permanent: bool = False) -> "Rejection":
        """Return it as the refusal of a gang."""
        return Rejection(
            gang.name, self.reason, self.level, self.nearest, self.missing, self.resource, permanent, self.causes
        )

    def lacking_as(self, other: "Rejection") -> "Rejection":
        """Return it with the nearest domain of another one, and what is missing there."""
        return replace(self, nearest=other.nearest, missing=other.missing, resource=other.resource)

    def preceded_by(self, *causes: Cause) -> "Rejection":
        """Return it with more causes before its own."""
        return replace(self, causes=causes + self.causes) if causes else self

    def followed_by(self, *causes: Cause) -> "Rejection":
        """Return it with more causes after its own."""
        return replace(self, causes=self.causes + causes) if causes else self

    def replacing(self, old: Cause, *new: Cause) -> "Rejection":
        """Return it with other causes in the place of one, if it has that."""
        return replace(self, causes=tuple(each for own in self.causes for each in (new if own == old else (own,))))

    def without(self, *causes: Cause) -> "Rejection":
        """Return it without some causes."""
        return replace(self, causes=tuple(own for own in self.causes if own not in causes))

    def fact(self, reason: str, name: str) -> Any:
        """Return a fact of its first cause with a reason; None without such a cause."""
        return next((cause.fact(name) for cause in self.causes if cause.reason == reason), None)

    def comes_from(self, source: Source) -> bool:
        """Return whether one of its causes is a constraint from a source."""
        return any(cause.source is source for cause in walk(self.causes))

    @property
    def ends_soon(self) -> bool:
        """Return whether enough is about to be free."""
        return any(cause in SOON for cause in self.causes)


def amount(number: int, resource: str) -> str:
    """Return a number with a `Rejection.resource`; the names of extended resources stay as they are.

    >>> amount(1, "GPUs"), amount(1, "pod slots"), amount(1, "example.com/nics")
    ('1 GPU', '1 pod slot', '1 example.com/nics')
    >>> amount(1, "ephemeral-storage"), amount(1, "a node's port 80/TCP"), amount(2, "a node's port 80/TCP")
    ('1 MiB of ephemeral-storage', 'port 80/TCP on 1 node', 'port 80/TCP on 2 nodes')
    >>> amount(28000, "milli-CPU"), amount(1500, "milli-CPU")
    ('28 CPUs', '1500 milli-CPU')
    """
    if resource == "milli-CPU" and not number % 1000:
        return counted(number // 1000, "CPU")
    if resource.endswith(PARTITION_SETS):
        return f"room for {counted(number, 'set')} of {_partitions(resource)} on one GPU"
    what = requests.decoded(resource)
    match what.kind:
        case ResourceKind.HUGE_PAGES | ResourceKind.STORAGE:
            return f"{number} MiB of {resource}"
        case ResourceKind.HOST_PORT:
            return f"port {what.subject} on {counted(number, 'node')}"
        case ResourceKind.OWN_NODE:
            return f"{counted(number, 'node')} without another pod of it"
        case ResourceKind.ADDRESSES | ResourceKind.DISK_USES:
            return called(resource)  # their numbers only serve to say who may share, and count nothing that users know
        case ResourceKind.CAPACITY:
            return f"{max(0.1, round(100 * number / requests.DEVICE_PARTS, 1)):g} % of {called(resource)}"
        case ResourceKind.PARTS:
            return f"a share of {called(resource)}"
        case ResourceKind.SETS:
            return f"{counted(number, 'set')} of {what.subject}"
        case ResourceKind.DEVICES:
            return f"{counted(number, 'device')} of class {what.subject}{what.limit}"
        case ResourceKind.VOLUMES:
            return f"{counted(number, 'volume')} of {what.subject}"
    own = resource.rpartition(" ")[2] in ("pods", "GPUs", "NICs", "slots", "partitions")
    return counted(number, resource.removesuffix("s") if own else str(what), str(what))


def called(resource: str) -> str:
    """Return a `Rejection.resource` without a number, in the words of users.

    >>> called("addresses for port 80/TCP"), called("milli-CPU"), called("1g.10gb,4g.40gb partition sets")
    ('a free port 80/TCP', 'CPU', 'GPUs with room for the partitions 1g.10gb + 4g.40gb')
    """
    if resource == "milli-CPU":
        return "CPU"
    what = requests.decoded(resource)
    if what.kind in CALLED:
        return CALLED[what.kind] + what.subject
    return f"GPUs with room for {_partitions(resource)}" if resource.endswith(PARTITION_SETS) else str(what)


def _partitions(resource: str) -> str:
    return f"the partitions {resource.removesuffix(PARTITION_SETS).replace(devices.BESIDE, ' + ')}"


def first(names: Sequence[str], most: int) -> str:
    """Join the first of some names, where their number is said beside them or does not matter.

    >>> first(["a", "b", "c"], 2), first(["a", "b"], 2)
    ('a, b, ...', 'a, b')
    """
    return ", ".join([*names[:most], *["..."] * (len(names) > most)])


def some(names: Sequence[str], most: int) -> str:
    """Join the first of some names and count the others.

    >>> some(["a", "b", "c"], 2), some(["a", "b"], 2)
    ('a, b and 1 more', 'a, b')
    """
    return ", ".join(names[:most]) + (f" and {len(names) - most} more" if len(names) > most else "")


def counted(number: int, singular: str, plural: str = "") -> str:
    """Return a number with the words that follow it; without `plural`, several things get an "s".

    >>> counted(1, "pod"), counted(0, "pod"), counted(2, "pod runs", "pods run")
    ('1 pod', '0 pods', '2 pods run')
    """
    return f"{number} {singular if number == 1 else plural or f'{singular}s'}"
