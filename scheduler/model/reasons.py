"""Why a gang was refused: the words that Events, metrics and HTTP answers share."""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum

from scheduler.model import devices, requests

PARTITION_SETS = " partition sets"
"""Ends the `Rejection.resource` of several partitions that have to be on one GPU."""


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


@dataclass(frozen=True, slots=True)
class Rejection:
    """A refusal as a value: what blocked, where it came nearest, what is missing.

    Attributes
    ----------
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
    detail: str = ""
    confined: bool = False

    def __str__(self) -> str:
        return self.around(self._words())

    def around(self, words: str) -> str:
        """Return words between the reason and the details."""
        return f"{self.reason.value}: {words}" + (f" ({self.detail})" if self.detail else "")

    def _words(self) -> str:
        """Say that room lacks only where that is known: a gang may wait beside free devices."""
        match self.reason:
            case Reason.QUOTA:
                return self._of_quota()
            case Reason.QUEUED:
                return f"gang {self.gang} waits for its turn"
            case Reason.SLOW:
                return f"gang {self.gang} could start now, but on slow links"
            case Reason.SEARCH_LIMIT:
                return f"no place was found for gang {self.gang}, though there may be one"
        return self._of_room()

    def _of_quota(self) -> str:
        lacks = f"lacks {amount(self.missing, self.resource)}" if self.missing else "is too small"
        when = "even when unused" if self.permanent else "now"
        return f"the quota of {self.nearest or 'its tenant'} {lacks} for gang {self.gang} {when}"

    def _of_room(self) -> str:
        place = f"no {self.level} can" if self.level else "the fleet cannot"
        if self.confined:
            place = "the assigned places cannot"
        words = f"{place} hold gang {self.gang} {'even when empty' if self.permanent else 'now'}"
        if self.nearest:
            room = "room for " if self.resource == "pods" else ""
            words += f"; nearest is {self.nearest}, which lacks {room}{amount(self.missing, self.resource)}"
        return words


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
    if resource == "ephemeral-storage" or resource.startswith("hugepages-"):
        return f"{number} MiB of {resource}"
    if resource.startswith(f"{requests.ONE_PER_NODE}port "):
        return f"{resource.removeprefix(requests.ONE_PER_NODE)} on {counted(number, 'node')}"
    if resource.startswith((requests.ADDRESSES, requests.DISK_USES)):
        return called(resource)  # their numbers only serve to say who may share, and count nothing that users know
    if resource.startswith(requests.PARTS):
        percent = f"{max(0.1, round(100 * number / requests.DEVICE_PARTS, 1)):g} % of "
        return percent + called(resource) if called(resource).startswith("the ") else f"a share of {called(resource)}"
    if resource.endswith(PARTITION_SETS):
        return f"room for {counted(number, 'set')} of {_partitions(resource)} on one GPU"
    if resource.startswith(("sets of ", "devices of class ")):
        things, _, rest = resource.partition(" ")
        return f"{counted(number, things.removesuffix('s'))} {rest}"
    if resource.startswith(requests.VOLUMES):
        return counted(number, f"volume of {resource.removeprefix(requests.VOLUMES)}", resource)
    own = resource.rpartition(" ")[2] in ("pods", "GPUs", "NICs", "slots", "partitions")
    return counted(number, resource.removesuffix("s") if own else resource, resource)


def called(resource: str) -> str:
    """Return a `Rejection.resource` without a number, in the words of users.

    >>> called("addresses for port 80/TCP"), called("milli-CPU"), called("1g.10gb,4g.40gb partition sets")
    ('a free port 80/TCP', 'CPU', 'GPUs with room for the partitions 1g.10gb + 4g.40gb')
    """
    if resource == "milli-CPU":
        return "CPU"
    if resource.startswith(requests.ADDRESSES):
        return f"a free {resource.removeprefix(requests.ADDRESSES)}"
    if resource.startswith(requests.DISK_USES):
        return f"the use of disk {resource.removeprefix(requests.DISK_USES).rpartition(requests.ALIKE)[0]}"
    if resource.startswith(requests.PARTS):
        return resource.removeprefix(requests.PARTS).rpartition(requests.ALIKE)[0]
    return f"GPUs with room for {_partitions(resource)}" if resource.endswith(PARTITION_SETS) else resource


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
