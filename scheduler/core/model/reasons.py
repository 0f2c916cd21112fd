"""Rejections and their reason codes, shared by Events, metrics and HTTP responses, and helpers to format amounts."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from enum import Enum
from typing import Any

from scheduler.core.model import devices, gangs, requests
from scheduler.core.model.causes import CAPACITY_FREE_SOON, DEVICE_SEARCH_CUT_OFF, Cause, Source, flatten_nested_causes
from scheduler.core.model.requests import ResourceKind

PARTITION_SETS = " partition sets"
"""The suffix of `Rejection.resource` for several MIG partitions that must be on one GPU."""

DISPLAY_PREFIXES = {
    ResourceKind.ADDRESSES: "a free ",
    ResourceKind.DISK_USES: "the use of disk ",
    ResourceKind.CAPACITY: "the ",
    ResourceKind.PARTS: "",
}
"""The words that `resource_display_name` puts before each kind of resource."""


class Reason(Enum):
    """The constraint that blocks a gang. The value is the reason in its status and the label in metrics."""

    TOO_LARGE = "GangLargerThanCluster"
    """The gang requests more GPUs, CPU, memory or another resource than the nodes that it may use have in total. It
    would not fit even if they were empty.

    Remedy: Request fewer pods or devices, or add nodes. If the pods do not all have to start together, set the
        annotation `muster.dev/min-member`.
    """

    POD_TOO_LARGE = "PodLargerThanNode"
    """One pod requests more of a resource than the largest node has, for example 16 GPUs where every node has 8.

    Remedy: Split the work into more pods with smaller requests, or add a larger node.
    """

    NO_SUCH_DEVICE = "NoSuchDevice"
    """No node has the kind of device that a pod requests: the GPU model, the MIG profile, or an attribute on which the
    gang's devices must agree.

    Remedy: Check the DeviceClass and the selectors of the claim, and the annotation `muster.dev/match-attribute`. If
        the devices exist, check that their driver or device plugin runs: `kubectl muster doctor` reports that.
    """

    NO_SUCH_LEVEL = "NoSuchLevel"
    """The level that the gang requests is neither a topology level nor a label of any node. The message lists the
    levels that exist.

    Remedy: Use one of those levels or the full key of a node label, or label the nodes. `kubectl muster topology` shows
        the levels.
    """

    NO_SUCH_NODE = "NoNodeMatchesSelector"
    """No node with the requested devices matches the pod's `nodeSelector` or required node affinity.

    Remedy: Correct the selector or label the nodes. The message quotes the selector.
    """

    TAINTS = "TaintsNotTolerated"
    """The nodes on which the gang would fit have taints that its pods do not tolerate.

    Remedy: Add tolerations for the taints that the message names, or remove the taints from the nodes.
    """

    CLOSED = "NodesClosed"
    """The nodes on which the gang would fit are excluded for it at the moment. They may be unschedulable, reserved for
    another gang or by a Reservation, or ruled out by pod affinity or by the location of a volume.

    Remedy: The message names the nodes and why they are excluded. Uncordon or repair them, relax that rule, or wait
        until the reservation ends. `kubectl muster calendar` lists the Reservations.
    """

    GPUS = "InsufficientGPUs"
    """Too few GPUs are free on the nodes that the gang may use. The message says how many more it needs. GPUs that
    another tenant does not lend do not count as free.

    Remedy: Wait for running gangs to finish; `kubectl muster explain` shows the estimated start. To start sooner,
        request fewer GPUs, set `muster.dev/min-member`, or have an administrator run `kubectl muster priority`. To
        preempt, recreate the workload with a higher `priorityClassName`. That needs `--preempt execute`, and with
        quotas it preempts only gangs of the same tenant.
    """

    SHAPE = "GPUsTooScattered"
    """Enough GPUs are free in total, but they are spread over the nodes so that the pods do not fit. For example, a pod
    needs 8 GPUs and no node has more than 4 free. For a pod that requests a fraction of a GPU, no single GPU has that
    much free. For a claim with `matchAttribute` or `distinctAttribute`, the free devices of a node do not meet that
    constraint.

    Remedy: Wait, use more pods with fewer GPUs each, or relax the claim's constraint. If this is frequent, use the
        scoring preset `packing`, or let the scheduler move running gangs with `--defragment execute`.
    """

    CPU = "InsufficientCPU"
    """The nodes that have free GPUs for the gang have too little unrequested CPU.

    Remedy: Lower the pods' CPU requests, or keep CPU-only pods off the GPU nodes, for example with a taint.
    """

    MEMORY = "InsufficientMemory"
    """The nodes that have free GPUs for the gang have too little unrequested memory. This is the memory of the node,
    not of the GPU.

    Remedy: Lower the pods' memory requests, or move other pods off the GPU nodes.
    """

    NICS = "InsufficientNICs"
    """Too few of the NICs that the pods claim are free on the nodes that the gang may use.

    Remedy: Wait, or request fewer NICs. Check the ResourceSlices for NICs with the taint `gpu.muster.dev/link-down`.
    """

    ACCELERATORS = "InsufficientAccelerators"
    """Too few accelerators of the requested kind are free. This reason is for accelerators other than GPUs.

    Remedy: Wait for running gangs to finish, request fewer devices, or add nodes.
    """

    PODS = "InsufficientPodSlots"
    """The nodes that would fit the gang already run as many pods as their kubelets allow.

    Remedy: Move small pods off those nodes, or raise `maxPods` in the kubelet's configuration.
    """

    RESOURCE = "InsufficientResource"
    """There is too little of another resource that the pods need, such as an extended resource, huge pages, ephemeral
    storage, a host port, a volume attachment or a device of another DRA driver.

    Remedy: The message names the resource and the missing amount. Lower that request, or free or add the resource.
    """

    PARTITION = "NoMIGPlacement"
    """No GPU can hold the MIG partitions that the pods request. A MIG profile fits only at certain positions of a GPU,
    so a GPU with enough free memory may still be unable to hold it.

    Remedy: Wait until other partitions are released, request a smaller profile, or enable MIG mode on more GPUs.
    """

    DOMAIN = "NoDomainLargeEnough"
    """The gang must run inside one topology domain, such as one rack, and no domain of that level has enough free
    capacity. The message names the domain that comes closest to fitting, and what it lacks.

    Remedy: Wait, require a larger level, or use `muster.dev/preferred-level` instead of `muster.dev/required-level`. If
        the gang would not fit into an empty domain either, waiting does not help.
    """

    SEGMENT = "SegmentDoesNotFit"
    """The gang is divided into segments, each of which must run inside one domain, and the domains cannot hold enough
    whole segments.

    Remedy: Wait, lower `muster.dev/segment-size`, or choose a larger `muster.dev/segment-level`.
    """

    SPREAD = "SpreadLimit"
    """The gang would fit, but a rule that keeps its pods apart or spreads them evenly cannot be met. The rule is
    `muster.dev/spread-max-pods`, a topology spread constraint, or pod affinity or anti-affinity within the gang.

    Remedy: Relax the rule that the message names, or free capacity in more domains.
    """

    QUOTA = "TenantQuotaExceeded"
    """The gang would take its tenant, or a parent of that tenant, beyond its GPU quota and what it can borrow. A gang
    within its tenant's nominal quota never has this reason.

    Remedy: Wait for the tenant's other gangs to finish, or raise its `nominal` quota or `borrowingLimit`. If the
        message names a tenant that does not lend, raise that tenant's `lendingLimit`. `kubectl muster top` shows the
        quotas and their use.
    """

    QUEUED = "BehindInQueue"
    """Another gang is ahead in the queue and this one may not overtake it, or the free capacity or quota is reserved
    for that gang. A replica for prefill or decode also has this reason while it waits for one of the other role. GPUs
    can be idle while the gang is waiting.

    Remedy: Look at why the gang that the message names is waiting. An administrator can change the order with
        `kubectl muster priority`. With `--queue quick` or `easy`, a short job can start earlier if it declares
        `muster.dev/expected-seconds`.
    """

    SEARCH_LIMIT = "SearchLimitReached"
    """The scheduler stopped searching before it found a placement, although one may exist. Either each role of the
    gang fits by itself and no placement was found for all roles together, or the search for devices that meet the
    constraints of a pod's claims was cut off.

    Remedy: Wait: the scheduler searches again when capacity changes. Fewer different pod templates and fewer
        constraints between the roles make the search easier. So do fewer constraints or requests in the claims.
    """

    SLOW = "WaitsForBetterPlace"
    """The gang could start now, but would run more slowly: it would get slow links, slow GPUs or a distant NIC, cross a
    topology level that slows it down, or get a mix of GPU models. A better placement is expected to become free.

    Remedy: None is needed. A workload with `muster.dev/communicates: "false"` takes whatever is free. To make all gangs
        do that, set the scheduler's `--least-bandwidth` to 0.
    """


COUNTABLE_SHORTAGES = frozenset({Reason.GPUS, Reason.CPU, Reason.MEMORY, Reason.NICS, Reason.PODS, Reason.RESOURCE})
"""The reasons that report a shortage of a plain countable resource."""

SHORTAGES = COUNTABLE_SHORTAGES | {Reason.SHAPE, Reason.PARTITION, Reason.ACCELERATORS}
"""All reasons that report too little free capacity."""


@dataclass(frozen=True, slots=True)
class Rejection:
    """The reason why a gang cannot be placed, with the closest domain and its shortage. `refusal_messages` formats it.

    Attributes
    ----------
    gang : str
        The gang's name, or "" until `for_gang` sets it.
    level : str
        The level at which a domain was needed, or "" for the whole cluster.
    nearest : str
        The domain that comes closest to fitting, or "" if no domain has the device.
    missing : int
        How many units of `resource` that domain lacks.
    resource : str
        The unit of `missing`, such as ``"pods"``, ``"GPUs"`` or ``"milli-CPU"``.
    permanent : bool
        Whether the gang would not fit in an empty cluster either, so that waiting does not help.
    causes : tuple of Cause
        Further details, in the order in which they are shown.
    confined : bool
        Whether only preassigned domains were searched, so that the cluster may have capacity elsewhere.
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

    def for_gang(self, gang: gangs.Gang, permanent: bool = False) -> Rejection:
        """Return a copy with the name of `gang` and the given `permanent` flag."""
        return Rejection(
            gang.name, self.reason, self.level, self.nearest, self.missing, self.resource, permanent, self.causes
        )

    def with_shortage_from(self, other: Rejection) -> Rejection:
        """Return a copy of this rejection with the domain closest to fitting, and what it lacks, taken from `other`."""
        return replace(self, nearest=other.nearest, missing=other.missing, resource=other.resource)

    def with_causes_prepended(self, *causes: Cause) -> Rejection:
        """Return a copy with `causes` prepended."""
        return replace(self, causes=causes + self.causes) if causes else self

    def with_causes_appended(self, *causes: Cause) -> Rejection:
        """Return a copy with `causes` appended."""
        return replace(self, causes=self.causes + causes) if causes else self

    def with_cause_replaced(self, old: Cause, *new: Cause) -> Rejection:
        """Return a copy in which the cause `old`, if present, is replaced by `new`."""
        return replace(self, causes=tuple(each for own in self.causes for each in (new if own == old else (own,))))

    def without_causes(self, *causes: Cause) -> Rejection:
        """Return a copy with `causes` removed."""
        return replace(self, causes=tuple(own for own in self.causes if own not in causes))

    def message_argument_of_cause(self, reason: str, argument_name: str) -> Any:
        """Return the message argument `argument_name` of this rejection's first cause whose code is `reason`, or None."""
        return next((cause.get_fact(argument_name) for cause in self.causes if cause.reason == reason), None)

    def has_cause_from_source(self, source: Source) -> bool:
        """Return whether any cause, including nested ones, has the given constraint source."""
        return any(cause.source is source for cause in flatten_nested_causes(self.causes))

    @property
    def is_about_unit(self) -> bool:
        """Whether it is about one replica of each role of the gang's unit of serving, and not about the gang alone."""
        return any(cause.reason == "UnitStartsWhole" for cause in self.causes)

    def with_subject_of(self, other: Rejection) -> Rejection:
        """Return this rejection as one of the same gang as `other`, and of the same unit of serving."""
        unit = [cause for cause in other.causes if cause.reason == "UnitStartsWhole" and cause not in self.causes]
        return replace(self, gang=other.gang, causes=(*self.causes, *unit)) if unit else self

    @property
    def is_device_search_cut_off(self) -> bool:
        """Whether the gang may fit on devices that the search did not try."""
        return DEVICE_SEARCH_CUT_OFF in self.causes

    @property
    def is_capacity_free_soon(self) -> bool:
        """Whether a cause shows that enough capacity is about to become free, for example from terminating pods."""
        return any(cause in CAPACITY_FREE_SOON for cause in self.causes)


def format_resource_amount(number: int, resource: str) -> str:
    """Format an amount of a `Rejection.resource` for users. Extended resource names are not changed.

    >>> format_resource_amount(1, "GPUs"), format_resource_amount(1, "pod slots"), format_resource_amount(1, "example.com/nics")
    ('1 GPU', '1 pod slot', '1 example.com/nics')
    >>> format_resource_amount(1, "ephemeral-storage")
    '1 MiB of ephemeral-storage'
    >>> format_resource_amount(1, "a node's port 80/TCP")
    'port 80/TCP on 1 node'
    >>> format_resource_amount(2, "a node's port 80/TCP")
    'port 80/TCP on 2 nodes'
    >>> format_resource_amount(1000, "milli-CPU")
    '1 CPU'
    >>> format_resource_amount(1500, "milli-CPU")
    '1.5 CPUs'
    >>> format_resource_amount(462848, "MiB of memory")
    '452 GiB of memory'
    """
    if resource == "milli-CPU":
        return f"{number / 1000:.12g} CPU{'s' * (number != 1000)}"
    if resource == "GPU milli":
        return f"{number / 1000:.12g} GPU{'s' * (number != 1000)}"
    if resource == "MiB of memory":
        return f"{format_memory(number)} of memory"
    if resource.endswith(PARTITION_SETS):
        return f"capacity for {format_count(number, 'set')} of {_format_partition_set(resource)} on one GPU"
    what = requests.parse_resource_name(resource)
    match what.kind:
        case ResourceKind.HUGE_PAGES | ResourceKind.STORAGE:
            return f"{format_memory(number)} of {resource}"
        case ResourceKind.HOST_PORT:
            return f"port {what.subject} on {format_count(number, 'node')}"
        case ResourceKind.OWN_NODE:
            return f"{format_count(number, 'node')} without another pod of the same gang"
        case ResourceKind.ADDRESSES | ResourceKind.DISK_USES:
            return resource_display_name(resource)  # These counts only model sharing, and mean nothing to users.
        case ResourceKind.CAPACITY:
            return (
                f"{max(0.1, round(100 * number / requests.DEVICE_PARTS, 1)):g} % of {resource_display_name(resource)}"
            )
        case ResourceKind.PARTS:
            return f"a share of {resource_display_name(resource)}"
        case ResourceKind.SETS:
            return f"{format_count(number, 'set')} of {what.subject}"
        case ResourceKind.DEVICES:
            return f"{format_count(number, 'device')} of class {what.subject}{what.node_limit_message_suffix}"
        case ResourceKind.VOLUMES:
            return f"{format_count(number, 'volume')} of {what.subject}"
    own = resource.rpartition(" ")[2] in ("pods", "GPUs", "NICs", "slots", "partitions", "cards")
    return format_count(number, resource.removesuffix("s") if own else str(what), str(what))


def format_memory(mib: int) -> str:
    """Format an amount of memory or storage. It is never rounded, so that amounts which differ also read differently.

    >>> format_memory(512), format_memory(1536), format_memory(462848), format_memory(1025)
    ('512 MiB', '1.5 GiB', '452 GiB', '1025 MiB')
    """
    return f"{mib / 1024:.12g} GiB" if mib >= 1024 and not mib % 256 else f"{mib} MiB"


def resource_display_name(resource: str) -> str:
    """Return the user-facing name of a `Rejection.resource`, without an amount.

    >>> resource_display_name("addresses for port 80/TCP")
    'a free port 80/TCP'
    >>> resource_display_name("milli-CPU")
    'CPU'
    >>> resource_display_name("1g.10gb,4g.40gb partition sets")
    'GPUs with capacity for the partitions 1g.10gb + 4g.40gb'
    """
    if plain := {"milli-CPU": "CPU", "MiB of memory": "memory", "GPU milli": "GPU capacity"}.get(resource):
        return plain
    what = requests.parse_resource_name(resource)
    if what.kind in DISPLAY_PREFIXES:
        return DISPLAY_PREFIXES[what.kind] + what.subject
    return (
        f"GPUs with capacity for {_format_partition_set(resource)}" if resource.endswith(PARTITION_SETS) else str(what)
    )


def _format_partition_set(resource: str) -> str:
    return f"the partitions {resource.removesuffix(PARTITION_SETS).replace(devices.PROFILE_SEPARATOR, ' + ')}"


def abbreviate_names(names: Sequence[str], max_shown: int) -> str:
    """Join the first `max_shown` names, and add "..." if there are more.

    >>> abbreviate_names(["a", "b", "c"], 2), abbreviate_names(["a", "b"], 2)
    ('a, b, ...', 'a, b')
    """
    return ", ".join([*names[:max_shown], *["..."] * (len(names) > max_shown)])


def summarize_names(names: Sequence[str], max_shown: int) -> str:
    """Join the first `max_shown` names, and add the number of the others.

    >>> summarize_names(["a", "b", "c"], 2), summarize_names(["a", "b"], 2)
    ('a, b and 1 more', 'a, b')
    """
    return ", ".join(names[:max_shown]) + (f" and {len(names) - max_shown} more" if len(names) > max_shown else "")


def format_count(number: int, singular: str, plural: str = "") -> str:
    """Format a number with a singular or plural phrase. The default plural adds an "s".

    >>> format_count(1, "pod"), format_count(0, "pod"), format_count(2, "pod runs", "pods run")
    ('1 pod', '0 pods', '2 pods run')
    """
    return f"{number} {singular if number == 1 else plural or f'{singular}s'}"
