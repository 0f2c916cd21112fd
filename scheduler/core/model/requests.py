"""A pod's resource and device requests, and synthetic resources that model ports, volumes and other node limits."""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from enum import Enum
from functools import lru_cache

from scheduler.core.model import devices, node_constraints
from scheduler.core.model.device_rules import DeviceRules


class RequestKind(Enum):
    """Whether a pod requests no GPU, a fraction of one, whole GPUs or MIG partitions."""

    CPU = "cpu"
    SHARE = "share"
    WHOLE = "whole"
    MIG = "mig"


@dataclass(frozen=True, slots=True, order=True)
class GpuPart:
    """A number of a pod's GPUs that have the same selection criteria.

    `shared` requires shareable GPUs, even if the pod's shares fill them. `models` are the accepted GPU models, sorted,
    or empty for any. `closed` lists excluded GPUs in the format of `node_constraints.format_device_exclusion`.
    """

    count: int
    shared: bool = False
    models: tuple[str, ...] = ()
    closed: tuple[str, ...] = ()


MAX_PARTS = 8
"""The maximum number of `GpuPart` entries in a pod. The fit check enumerates all their subsets."""

ONE_PER_NODE = "a node's "
"""The prefix of synthetic resources of which every node implicitly has one."""

OWN_NODE = f"{ONE_PER_NODE}pod of "
"""The prefix, followed by a gang's key, of the resource that keeps the gang's pods on separate nodes."""


def one_per_node_resource_name(name: str) -> str:
    """Return the name of a synthetic resource with one unit per node, so that pods which request it cannot share a node."""
    return f"{ONE_PER_NODE}{name}"


VOLUMES = "volumes of "
"""The prefix of volume attachment resources, which are unlimited unless a node declares a limit."""

UNBOUNDED = 1 << 30


def volume_attachment_resource_name(driver: str) -> str:
    """Return the name of the synthetic resource for a storage driver's volume attachments on a node."""
    return f"{VOLUMES}{driver}"


ADDRESSES = "addresses for "
"""The prefix of host port address resources. A node has `ADDRESSES_PER_PORT` per port, and a pod takes one or all."""

ADDRESSES_PER_PORT = 64


PER_NODE_SEPARATOR = ", of which each node has "
"""The separator in a synthetic resource name before the amount that every node implicitly has."""


def device_class_resource_name(name: str, per_node: int) -> str:
    """Return the name of the synthetic resource for another driver's DeviceClass, with `per_node` devices per node."""
    return f"devices of class {name}{PER_NODE_SEPARATOR}{per_node}"


PARTS = "parts of "
"""The prefix of resources for the capacity of shared devices, scaled so that the largest device has `DEVICE_PARTS`."""

DEVICE_PARTS = 1_000_000


def device_share_resource_name(device_or_capacity: str, per_node: int) -> str:
    """Return the name of the synthetic resource for shares of another driver's device or capacity."""
    return f"{PARTS}{device_or_capacity}{PER_NODE_SEPARATOR}{per_node}"


ONE_DEVICE = "device "
"""The prefix of resources for one device of another driver, or for one of its capacities or shared counters."""


def single_device_resource_name(device: str, size: int) -> str:
    """Return the name of the synthetic resource that stands for one device of another driver, or for a part of it."""
    return f"{ONE_DEVICE}{device}{PER_NODE_SEPARATOR}{size}"


DISK_USES = "uses of disk "

MAX_DISK_READERS = 1024
"""How many pods on one node may mount a disk read-only. It is more than any node can run."""


def inline_disk_resource_request(disk: str, shared: bool) -> tuple[str, int]:
    """Return the synthetic resource request for an inline disk volume: one unit if `shared`, or all to exclude other pods."""
    return f"{DISK_USES}{disk}{PER_NODE_SEPARATOR}{MAX_DISK_READERS}", 1 if shared else MAX_DISK_READERS


class ResourceKind(Enum):
    """The kinds of node resource, each with its name prefix as the value. Longer prefixes come first, for matching."""

    HOST_PORT = f"{ONE_PER_NODE}port "
    OWN_NODE = OWN_NODE
    ONE_PER_NODE = ONE_PER_NODE
    ADDRESSES = ADDRESSES
    VOLUMES = VOLUMES
    DISK_USES = DISK_USES
    CAPACITY = f"{PARTS}the "
    PARTS = PARTS
    DEVICES = "devices of class "
    ONE_DEVICE = ONE_DEVICE
    SETS = "sets of "
    HUGE_PAGES = "hugepages-"
    STORAGE = "ephemeral-storage"
    OTHER = ""


ONE_PER_NODE_KINDS = frozenset({ResourceKind.HOST_PORT, ResourceKind.OWN_NODE, ResourceKind.ONE_PER_NODE})
"""Kinds of which every node has one."""


@dataclass(frozen=True, slots=True)
class Resource:
    """A parsed resource name. `per_node` is the amount on every node, if the name encodes one."""

    kind: ResourceKind
    subject: str
    per_node: int | None = None

    @property
    def node_limit_message_suffix(self) -> str:
        """A message suffix that states how much of the resource a node has, or "" if its name does not encode that.

        It reads "at most", because placement assumes the largest count on all nodes.
        """
        return "" if self.per_node is None else f", of which a node has at most {self.per_node}"

    def __str__(self) -> str:
        return f"{self.kind.value}{self.subject}{self.node_limit_message_suffix}"


@lru_cache(maxsize=1024)
def parse_resource_name(name: str) -> Resource:
    """Decode the name of a resource. Names are keys in snapshots and in stored decision logs, so their form is fixed.

    >>> what = parse_resource_name(device_class_resource_name("nic", 2))
    >>> what.kind.name, what.subject, what.per_node
    ('DEVICES', 'nic', 2)
    """
    base, _, each = name.partition(PER_NODE_SEPARATOR)
    kind = next(kind for kind in ResourceKind if base.startswith(kind.value))
    return Resource(kind, base.removeprefix(kind.value), int(each) if each else None)


def normalize_host_port_resource(name: str) -> str:
    """Return one common name for the two synthetic resources that model a host port. Other names are unchanged.

    A port's one-per-node resource maps to the resource that counts the port's addresses, so both compare equal.
    """
    what = parse_resource_name(name)
    return f"{ADDRESSES}port {what.subject}" if what.kind is ResourceKind.HOST_PORT else name


SHARED_NIC_USERS = device_class_resource_name("shared NICs", 1 << 20)
"""The resource of a pod whose only devices are NICs that it shares. It limits nothing, but shows that the pod needs a plan."""


def default_node_capacity(resource: str) -> int:
    """Return the default amount of a resource on a node that does not declare it."""
    what = parse_resource_name(resource)
    by_kind = {ResourceKind.ADDRESSES: ADDRESSES_PER_PORT, ResourceKind.VOLUMES: UNBOUNDED}
    return by_kind.get(what.kind, int(what.kind in ONE_PER_NODE_KINDS)) if what.per_node is None else what.per_node


def host_port_resource_name(port: int, protocol: str = "TCP") -> str:
    """Return the name of the synthetic one-per-node resource for a host port."""
    return one_per_node_resource_name(f"port {port}/{protocol}")


def host_port_resource_requests(port: int, protocol: str = "TCP", address: str = "") -> tuple[tuple[str, int], ...]:
    """Return the synthetic resource requests that model a host port, bound to one address or to all."""
    addresses = f"{ADDRESSES}port {port}/{protocol}"
    if address in ("", "0.0.0.0"):
        return (host_port_resource_name(port, protocol), 1), (addresses, ADDRESSES_PER_PORT)
    return (f"{host_port_resource_name(port, protocol)} on {address}", 1), (addresses, 1)


@dataclass(frozen=True, slots=True, order=True)
class PodRequest:
    """The resources, devices and node constraints that one pod requests.

    Attributes
    ----------
    gpus : int
        The number of GPUs, or of MIG partitions if `mig` is set.
    gpu_milli : int
        The thousandths of each GPU. Below 1000 requires ``gpus == 1`` or `gpu_parts`, and no `mig`.
    mig : str
        A MIG profile, or "". Several profiles joined by `devices.PROFILE_SEPARATOR` share one GPU and count as one in `gpus`.
    nics : int
        The number of exclusive NICs, which are chosen nearest to the GPUs.
    gpu_models : tuple of str
        The accepted GPU models, sorted, or empty for any. Duplicates change nothing but are preserved, because the
        published measure of request popularity compares pods as they are written.
    accelerators : tuple of (str, int)
        Other accelerators by kind and count, sorted by kind.
    nodes : NodeConstraints
        The node constraints.
    resources : tuple of (str, int)
        Other resources in the nodes' units, sorted by name: ephemeral storage, huge pages, extended resources and host
        ports.
    caps : tuple of (str, int)
        By level, sorted, the maximum number of the role's pods in one domain.
    device_rules : tuple of DeviceRules
        For each type of node, which devices may serve the pod together. Empty if any of the matching GPUs and NICs may.
    device_tolerations : tuple of Toleration
        The tolerated device taints.
    alternatives : tuple of PodRequest
        Fallback requests in order of preference, for when this one does not fit.
    mixes : bool
        Whether free capacity decides how many pods get each alternative. Otherwise only a fixed list of combinations is
        tried, as older decision logs need.
    gpu_parts : tuple of GpuPart
        A breakdown of all `gpus` into distinct GPUs, if the pod has shares of several or they have different criteria.
    sharing : str
        The sharing mode of its shares, or "" for default time slices. Only shares of one mode can be on a GPU.
    no_mig_mode : bool
        Whether even a single whole GPU must not stay in MIG mode; see `mig_modes`.
    accepts_host_nics : bool
        Whether its NICs may be front-end or storage ports, because a request selects such ports.
    blocked_milli : int
        The milli-GPUs that a quota charges because of its CPU and memory, or 0 if it charges only the pod's devices.
        The decision machine derives it from the nodes, so it is not compared.

    Raises
    ------
    ValueError
        The fields are inconsistent. The message names the field.
    """

    cpu_milli: int = 0
    memory_mib: int = 0
    gpus: int = 0
    gpu_milli: int = devices.WHOLE_GPU_MILLI
    mig: str = ""
    nics: int = 0
    gpu_models: tuple[str, ...] = ()
    accelerators: tuple[tuple[str, int], ...] = ()
    nodes: node_constraints.NodeConstraints = node_constraints.NodeConstraints()
    resources: tuple[tuple[str, int], ...] = ()
    caps: tuple[tuple[str, int], ...] = ()
    device_rules: tuple[DeviceRules, ...] = ()
    device_tolerations: tuple[node_constraints.Toleration, ...] = ()
    alternatives: tuple[PodRequest, ...] = ()
    mixes: bool = False
    gpu_parts: tuple[GpuPart, ...] = ()
    sharing: str = ""
    no_mig_mode: bool = False
    accepts_host_nics: bool = False
    blocked_milli: int = field(default=0, compare=False, repr=False)

    def __post_init__(self) -> None:
        for name in ("cpu_milli", "memory_mib", "gpus", "nics"):
            if getattr(self, name) < 0:
                raise ValueError(f"{name} must not be negative, got {getattr(self, name)}")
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
        for listed in ("accelerators", "resources", "caps"):
            amounts = getattr(self, listed)
            if any(count < 1 for _, count in amounts):
                raise ValueError(f"{listed} must have counts of at least 1")
            names = tuple(name for name, _ in amounts)
            if tuple(sorted(set(names))) != names:
                raise ValueError(f"{listed} must be sorted and without duplicates")
        if any(other.alternatives for other in self.alternatives):
            raise ValueError("alternatives must have no alternatives of their own")

    @property
    def kind(self) -> RequestKind:
        if not self.gpus:
            return RequestKind.CPU
        if self.mig:
            return RequestKind.MIG
        return RequestKind.WHOLE if self.gpu_milli == devices.WHOLE_GPU_MILLI else RequestKind.SHARE

    @property
    def total_gpu_milli(self) -> int:
        """The total requested milli-GPUs, or 0 for MIG and CPU-only requests."""
        if self.mig or not self.gpus:
            return 0
        return self.gpus * self.gpu_milli

    def resources_with_devices_of(self, granted: tuple[tuple[str, int], ...]) -> tuple[tuple[str, int], ...]:
        """Return the pod's `resources`, and those of the `granted` ones that stand for the devices that it has got.

        A device stays the pod's even if it is no longer a candidate, for example because it has been tainted since. A pod
        that has the resources of one of its alternatives keeps them.
        """
        counted = tuple(each for each in granted if not each[0].startswith(ONE_DEVICE))
        if granted == self.resources or any(counted == each.resources for each in self.alternatives):
            return granted
        candidates = (each for rules in self.device_rules for asked in rules.requests for each in asked.candidates)
        names = {name for candidate in candidates for name, _ in candidate.takes}
        chosen = (each for each in granted if each[0] in names or each[0].startswith(ONE_DEVICE))
        return tuple(sorted((*self.resources, *chosen)))

    def map_node_constraints(
        self, change: Callable[[node_constraints.NodeConstraints], node_constraints.NodeConstraints]
    ) -> PodRequest:
        """Return a copy with `change` applied to the node constraints of this request and of all its alternatives."""
        alternatives = tuple(each.map_node_constraints(change) for each in self.alternatives)
        return replace(self, nodes=change(self.nodes), alternatives=alternatives)
