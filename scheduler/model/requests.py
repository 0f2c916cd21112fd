"""What one pod asks of one node."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from enum import Enum
from functools import lru_cache

from scheduler.model import devices, node_admission


class RequestKind(Enum):
    """How the GPUs of a pod are cut."""

    CPU = "cpu"
    SHARE = "share"
    WHOLE = "whole"
    MIG = "mig"


DEVICE_ATTRIBUTES = ("gpu", "model", "numa", "pcie_root")
"""Attributes by which a constraint compares devices: physical GPU (of partitions), GPU model, NUMA node, PCIe root."""


@dataclass(frozen=True, slots=True, order=True)
class DeviceConstraint:
    """What the devices of one pod have to share, or must not share; a device without the attribute never suits.

    Attributes
    ----------
    attribute : str
        One of `DEVICE_ATTRIBUTES`.
    distinct : bool
        All devices differ in the attribute, instead of agreeing.
    gpus, nics : bool
        Kinds of devices that it is about.
    sets : int
        The devices are dealt to so many equal sets, and those of one set agree: four GPUs and four NICs in four sets are
        four pairs.
    """

    attribute: str
    distinct: bool = False
    gpus: bool = True
    nics: bool = True
    sets: int = 1


@dataclass(frozen=True, slots=True, order=True)
class GpuPart:
    """Some of the GPUs of a pod, all chosen among the same.

    Attributes
    ----------
    shared : bool
        Only GPUs that can be divided suit, also where the pod's shares fill them.
    models : tuple of str
        Accepted GPU models, sorted; empty accepts any.
    closed : tuple of str
        GPUs that do not suit, as `node_admission.gpus_of` names them.
    """

    count: int
    shared: bool = False
    models: tuple[str, ...] = ()
    closed: tuple[str, ...] = ()


MAX_PARTS = 8
"""Of one pod. What fits on a node is counted for every set of them."""

ONE_PER_NODE = "a node's "
"""Resources whose names begin so: every node has one of each without saying so."""

OWN_NODE = f"{ONE_PER_NODE}pod of "
"""Before the key of a gang whose pods get nodes of their own."""


def one_per_node(name: str) -> str:
    """Return the name of a resource of which every node has one, for pods that do not share a node with each other."""
    return f"{ONE_PER_NODE}{name}"


VOLUMES = "volumes of "
"""Resources whose names begin so: a node takes any number, unless it says how many."""

UNBOUNDED = 1 << 30


def volumes(driver: str) -> str:
    """Return the name of the volumes that a storage driver can attach to a node, as a resource."""
    return f"{VOLUMES}{driver}"


ADDRESSES = "addresses for "
"""Resources whose names begin so: every node has `MOST_ADDRESSES` for each port, of which a pod takes one or all."""

MOST_ADDRESSES = 64


ALIKE = ", of which each node has "
"""Resources whose names end so, with a number: every node has that many."""


def devices_of_class(name: str, each: int) -> str:
    """Return the name of devices that another driver publishes, equally many on each node, as a resource."""
    return f"devices of class {name}{ALIKE}{each}"


PARTS = "parts of "
"""Resources whose names begin so: the capacity of devices that pods share, of which the largest has `DEVICE_PARTS`."""

DEVICE_PARTS = 1_000_000


def parts_of(what: str, each: int) -> str:
    """Return the name of a capacity of another driver's devices, or of such a device, as a resource."""
    return f"{PARTS}{what}{ALIKE}{each}"


DISK_USES = "uses of disk "

READERS = 1024
"""Pods of one node that may read a disk together: more than any node has."""


def disk_use(disk: str, shared: bool) -> tuple[str, int]:
    """Return what a pod takes of a disk that it names without a claim, as a resource; one that writes is alone on its node."""
    return f"{DISK_USES}{disk}{ALIKE}{READERS}", 1 if shared else READERS


class ResourceKind(Enum):
    """What a resource counts, with the prefix of its name; the longer of two prefixes comes first."""

    HOST_PORT = f"{ONE_PER_NODE}port "
    OWN_NODE = OWN_NODE
    ONE_PER_NODE = ONE_PER_NODE
    ADDRESSES = ADDRESSES
    VOLUMES = VOLUMES
    DISK_USES = DISK_USES
    CAPACITY = f"{PARTS}the "
    PARTS = PARTS
    DEVICES = "devices of class "
    SETS = "sets of "
    HUGE_PAGES = "hugepages-"
    STORAGE = "ephemeral-storage"
    OTHER = ""


SINGLE = frozenset({ResourceKind.HOST_PORT, ResourceKind.OWN_NODE, ResourceKind.ONE_PER_NODE})
"""Kinds of which every node has one."""


@dataclass(frozen=True, slots=True)
class Resource:
    """What the name of a resource stands for; `per_node` is what every node has, where the name says so."""

    kind: ResourceKind
    subject: str
    per_node: int | None = None

    @property
    def limit(self) -> str:
        """Return `per_node` in words: the engine counts as if each node had as many as the richest."""
        return "" if self.per_node is None else f", of which a node has at most {self.per_node}"

    def __str__(self) -> str:
        return f"{self.kind.value}{self.subject}{self.limit}"


@lru_cache(maxsize=1024)
def decoded(name: str) -> Resource:
    """Decode the name of a resource. Names are keys in snapshots and in stored decision logs, so their form is fixed.

    >>> what = decoded(devices_of_class("nic", 2))
    >>> what.kind.name, what.subject, what.per_node
    ('DEVICES', 'nic', 2)
    """
    base, _, each = name.partition(ALIKE)
    kind = next(kind for kind in ResourceKind if base.startswith(kind.value))
    return Resource(kind, base.removeprefix(kind.value), int(each) if each else None)


def canonical(name: str) -> str:
    """Return the same name for the two resources that count one host port."""
    what = decoded(name)
    return f"{ADDRESSES}port {what.subject}" if what.kind is ResourceKind.HOST_PORT else name


def unstated(resource: str) -> int:
    """Return how much of a resource a node has that says nothing of it."""
    what = decoded(resource)
    by_kind = {ResourceKind.ADDRESSES: MOST_ADDRESSES, ResourceKind.VOLUMES: UNBOUNDED}
    return by_kind.get(what.kind, int(what.kind in SINGLE)) if what.per_node is None else what.per_node


def host_port(port: int, protocol: str = "TCP") -> str:
    """Return the name of a host port as a resource."""
    return one_per_node(f"port {port}/{protocol}")


def listening(port: int, protocol: str = "TCP", address: str = "") -> tuple[tuple[str, int], ...]:
    """Return what a pod takes that listens on a host port: on one address of its node, or on all of them."""
    addresses = f"{ADDRESSES}port {port}/{protocol}"
    if address in ("", "0.0.0.0"):
        return (host_port(port, protocol), 1), (addresses, MOST_ADDRESSES)
    return (f"{host_port(port, protocol)} on {address}", 1), (addresses, 1)


@dataclass(frozen=True, slots=True, order=True)
class PodRequest:
    """Resources and devices of one pod.

    Attributes
    ----------
    cpu_milli, memory_mib : int
    gpus : int
        Number of GPUs, or of MIG partitions where `mig` is set.
    gpu_milli : int
        Share of each GPU in milli; below 1000 only with ``gpus == 1`` or `gpu_parts`, and without `mig`.
    mig : str
        MIG profile name, "" for none. Several, joined by `devices.BESIDE`, are on one GPU and count as one in `gpus`.
    nics : int
        NICs held exclusively, chosen nearest to the GPUs.
    gpu_models : tuple of str
        Accepted GPU models, sorted; empty accepts any. A model named twice means the same as once, but makes another
        request: the published measure of popularity compares pods as they are written.
    accelerators : tuple of (str, int)
        Other accelerators by kind and count, sorted by kind.
    nodes : Admission
        On which nodes it may be.
    resources : tuple of (str, int)
        Whatever else nodes have a number of, sorted by name, in the unit that the nodes use: ephemeral storage, huge
        pages, extended resources, and a `host_port` each.
    caps : tuple of (str, int)
        Levels, sorted, and how many pods of one role may be in one domain of each.
    device_constraints : tuple of DeviceConstraint
    device_tolerations : tuple of Toleration
        Taints of devices that it puts up with; every other tainted device is closed to it.
    alternatives : tuple of PodRequest
        What will do as well, in the order of preference, when this request does not fit now.
    mixes : bool
        Whether what is free may decide how many pods of a gang get each of the alternatives. Without it only
        a fixed list of combinations is tried, as for the gangs of older decision logs.
    gpu_parts : tuple of GpuPart
        All of its `gpus`, where it has shares of several or not the same ones suit for each. No two are the same GPU.

    Raises
    ------
    ValueError
        Names the field when the request contradicts itself.
    """

    cpu_milli: int = 0
    memory_mib: int = 0
    gpus: int = 0
    gpu_milli: int = devices.WHOLE_GPU_MILLI
    mig: str = ""
    nics: int = 0
    gpu_models: tuple[str, ...] = ()
    accelerators: tuple[tuple[str, int], ...] = ()
    nodes: node_admission.Admission = node_admission.Admission()
    resources: tuple[tuple[str, int], ...] = ()
    caps: tuple[tuple[str, int], ...] = ()
    device_constraints: tuple[DeviceConstraint, ...] = ()
    device_tolerations: tuple[node_admission.Toleration, ...] = ()
    alternatives: "tuple[PodRequest, ...]" = ()
    mixes: bool = False
    gpu_parts: tuple[GpuPart, ...] = ()

    def __post_init__(self) -> None:
        for field in ("cpu_milli", "memory_mib", "gpus", "nics"):
            if getattr(self, field) < 0:
                raise ValueError(f"{field} must not be negative, got {getattr(self, field)}")
        if not 0 < self.gpu_milli <= devices.WHOLE_GPU_MILLI:
            raise ValueError(f"gpu_milli must be 1..{devices.WHOLE_GPU_MILLI}, got {self.gpu_milli}")
        if self.gpu_milli < devices.WHOLE_GPU_MILLI and ((self.gpus != 1 and not self.gpu_parts) or self.mig):
            raise ValueError("gpu_milli below 1000 needs gpus == 1 and no mig profile, or gpu_parts")
        counts = [part.count for part in self.gpu_parts]
        if counts and (self.mig or min(counts) < 1 or sum(counts) != self.gpus or len(counts) > MAX_PARTS):
            raise ValueError(f"gpu_parts must be at most {MAX_PARTS}, add up to gpus, and have no mig profile")
        if self.mig and not self.gpus:
            raise ValueError("mig needs gpus >= 1 (the number of partitions)")
        if tuple(sorted(self.gpu_models)) != self.gpu_models:
            raise ValueError("gpu_models must be sorted")
        for field in ("accelerators", "resources", "caps"):
            amounts = getattr(self, field)
            if any(count < 1 for _, count in amounts):
                raise ValueError(f"{field} must have counts of at least 1")
            names = tuple(name for name, _ in amounts)
            if tuple(sorted(set(names))) != names:
                raise ValueError(f"{field} must be sorted and without duplicates")
        if any(other.alternatives for other in self.alternatives):
            raise ValueError("alternatives must have no alternatives of their own")
        for problem in _constraint_problems(self):
            raise ValueError(f"device_constraints: {problem}")

    @property
    def kind(self) -> RequestKind:
        """Return how this request cuts GPUs."""
        if not self.gpus:
            return RequestKind.CPU
        if self.mig:
            return RequestKind.MIG
        return RequestKind.WHOLE if self.gpu_milli == devices.WHOLE_GPU_MILLI else RequestKind.SHARE

    @property
    def total_gpu_milli(self) -> int:
        """Return GPU milli asked for in whole or in shares; 0 for MIG and CPU-only requests."""
        return 0 if self.mig else self.gpus * self.gpu_milli if self.gpus else 0

    def with_nodes(self, change: Callable[[node_admission.Admission], node_admission.Admission]) -> "PodRequest":
        """Return it with other nodes, in each alternative too: what is said of a pod's node holds whichever it gets."""
        alternatives = tuple(each.with_nodes(change) for each in self.alternatives)
        return replace(self, nodes=change(self.nodes), alternatives=alternatives)


def _constraint_problems(pod: PodRequest) -> Iterator[str]:
    """Yield what can't be planned of a pod's device constraints, one sentence each."""
    matching = [rule for rule in pod.device_constraints if not rule.distinct]
    for rule in pod.device_constraints:
        if rule.attribute not in DEVICE_ATTRIBUTES:
            yield f"attribute {rule.attribute!r} is unknown; known are {', '.join(DEVICE_ATTRIBUTES)}"
        if not ((rule.gpus and pod.gpus) or (rule.nics and pod.nics)):
            yield f"{rule.attribute} is about no device of the pod"
        if rule.sets < 1 or (rule.gpus and pod.gpus % rule.sets) or (rule.nics and pod.nics % rule.sets):
            yield f"{pod.gpus} GPUs and {pod.nics} NICs can't be dealt to {rule.sets} equal sets"
        if rule.sets > 1 and (rule.distinct or pod.kind is not RequestKind.WHOLE):
            yield "sets are of whole GPUs that agree in an attribute"
        if rule.distinct and len(pod.device_constraints) > 1:
            yield "distinct values are planned only without another constraint: select a value in each request instead"
        if rule.distinct and rule.gpus and rule.nics and not (pod.gpus and pod.nics):
            yield "distinct values of GPUs and NICs together need a pod with both"
        if rule.distinct and rule.gpus and pod.kind is not RequestKind.WHOLE:
            yield "distinct values are planned for whole GPUs"
        if pod.gpu_parts and rule.gpus and (rule.distinct or rule.sets > 1):
            yield "several shares, or requests for different GPUs, are planned to agree in an attribute all together"
    if len({(rule.gpus, rule.nics, rule.sets) for rule in matching}) > 1:
        yield "all of them must be about the same devices"
