"""Parses Kueue's Workloads, ClusterQueues, ResourceFlavors and AdmissionChecks.

Both API versions are supported. v1beta1 stores a topology assignment as a plain list of domains, and v1beta2 compresses
it.
"""

import math
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from scheduler.common.apiserver import timestamps
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import gangs, names, node_constraints, quantities
from scheduler.inputs.objects import node_selection, pods

GROUP = "kueue.x-k8s.io"
VERSIONS = ("v1beta2", "v1beta1")
"""Kueue API versions in order of preference. The informer store watches the first one that is served."""

WORKLOADS, CHECKS, FLAVORS, TOPOLOGIES = "workloads", "admissionchecks", "resourceflavors", "topologies"
QUEUES = "clusterqueues"

FIELD_MANAGER = "muster-admission-check"
"""The field manager with which Muster applies its part of a Kueue status."""

WAIT, ADMIT, RETRY = "wait", "admit", "retry"
"""The values of the annotation `names.WITHOUT_CAPACITY`."""

MAX_DOMAINS = 100_000
"""The maximum number of domains in a topology assignment. Kueue applies this limit per slice, and Muster in total."""

LACKS_PODS = "WaitingForReplacementPods"
"""The Workload condition that Kueue sets when a pod group has lost pods."""

PREBUILT = f"{GROUP}/prebuilt-workload-name"
"""The annotation or label with which a job references a prebuilt Workload."""

ORIGIN = f"{GROUP}/multikueue-origin"
"""The label of the Workloads and jobs that MultiKueue has copied to a worker cluster."""

BLOCKED = "waiting for all admitted workloads to be in PodsReady condition"
"""The message of QuotaReserved on the Workload at which ``waitForPodsReady.blockAdmission`` has stopped Kueue."""

BY_MUSTER = "Muster has evicted the gang, and the Workload keeps its position in the queue"
"""The message of Evicted after an eviction by Muster. Kueue keeps it in the condition when it reserves quota again."""

_OF_A_JOB = frozenset((f"{GROUP}/job-uid", ORIGIN))
"""Labels showing that an ownerless Workload once had a job, or is a MultiKueue copy of one that does."""

_NO_DEVICE = re.compile(r"cpu|memory|pods|ephemeral-storage|hugepages-.*")

_PREEMPTOR = re.compile(r"\(UID: ([^,)]+)")

CHECK_CONTROLLER = "muster.dev/placement"
"""The ``controllerName`` of Muster's AdmissionChecks."""

MAX_RUN_TIME = "kueue.x-k8s.io/max-exec-time-seconds"
"""The label of a job that Kueue deactivates after some time. Kueue adds up all runs, so a restart does not reset it."""

SAFE_TO_DELETE = "kueue.x-k8s.io/safe-to-forcefully-delete"
"""The annotation that lets Kueue force-delete a pod from an unreachable node."""


@dataclass(frozen=True, slots=True)
class TopologyRequest:
    """The topology request of a Kueue pod set. Levels are node label keys, and "" or 0 means unset.

    Attributes
    ----------
    slice_level, slice_size : str, int
        Each run of `slice_size` consecutive pods, called a segment, must share a domain at `slice_level`.
    index_label : str
        The pod label that holds the pod's rank in the pod set.
    group : str
        Pod sets with the same group name share a domain.
    layers : tuple of (str, int)
        The (level, size) of nested segments, coarsest first.
    """

    required: str = ""
    preferred: str = ""
    unconstrained: bool = False
    slice_level: str = ""
    slice_size: int = 0
    index_label: str = ""
    group: str = ""
    layers: tuple[tuple[str, int], ...] = ()


@dataclass(frozen=True, slots=True)
class Domain:
    """A topology domain and the number of pods that Kueue assigned to it. `values` has one label value per level."""

    values: tuple[str, ...]
    count: int


@dataclass(frozen=True, slots=True)
class Assignment:
    """Where Kueue's topology-aware scheduling put a pod set; `levels` are node labels, coarse to fine."""

    levels: tuple[str, ...]
    domains: tuple[Domain, ...]

    @property
    def count(self) -> int:
        """Return the total number of pods assigned to all domains."""
        return sum(domain.count for domain in self.domains)


@dataclass(frozen=True, slots=True)
class PodSet:
    """A set of identical pods in a Kueue Workload.

    Attributes
    ----------
    count : int
        The admitted pod count. With partial admission it can be lower than requested.
    minimum : int
        The smallest pod count that the job accepts.
    template : Pod
        The pod template, named after the pod set.
    flavors : tuple of str
        The assigned ResourceFlavors, whose node labels will constrain the pods.
    assignment : Assignment or None
        None without topology-aware scheduling.
    """

    name: str
    count: int
    minimum: int
    template: pods.Pod
    request: TopologyRequest = TopologyRequest()
    flavors: tuple[str, ...] = ()
    assignment: Assignment | None = None


@dataclass(frozen=True, slots=True)
class Check:
    """An entry of a Workload's ``status.admissionChecks``.

    `state` is Pending, Ready, Retry or Rejected, since the Unix time `since_s`. `updates` are the ``podSetUpdates``,
    which are immutable while the state is Ready. `delay_s` is ``requeueAfterSeconds``, which Kueue does not clear after
    a Retry.
    """

    name: str
    state: str
    message: str = ""
    retries: int = 0
    since_s: float = 0.0
    updates: tuple[JsonObject, ...] = ()
    delay_s: int = 0


@dataclass(frozen=True, slots=True)
class ClusterQueue:
    """A parsed ClusterQueue. `nominal` has its quotas by (flavor, resource), in thousandths."""

    cohort: str = ""
    policy: gangs.QueuePolicy = gangs.QueuePolicy()
    nominal: Mapping[tuple[str, str], int] = field(default_factory=dict)
    is_strict_fifo: bool = False


@dataclass(frozen=True, slots=True)
class ReservedQuota:
    """What a Workload holds in the ClusterQueue `queue`, since the timestamp `since`. `queue` is "" if it holds nothing.

    `devices` has the amounts by (flavor, resource), in thousandths.
    """

    queue: str = ""
    since: str = ""
    devices: Mapping[tuple[str, str], int] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Workload:
    """A parsed Kueue Workload.

    Attributes
    ----------
    version : str
        The resourceVersion.
    owner : Owner
        The job that the Workload represents.
    true : frozenset of str
        The types of the conditions that are True.
    assigning : bool
        A topology assignment is pending (``delayedTopologyRequest: Pending``).
    preemptor : str
        The UID of the Workload that preempted this one, or "" once it has quota again.
    eviction : Mapping
        The Evicted condition while it is True.
    completed : frozenset of str
        Pod sets whose pods have all succeeded.
    unclaimed : bool
        The Workload is prebuilt and has no owning job yet.
    requeue_overruled : bool
        Kueue has set the Requeued condition to False, and Muster is still one of its field managers.
    ended : bool
        The job succeeded or failed. The Finished condition is also set when a job moves on to another Workload.
    judged : bool
        Kueue has written the QuotaReserved condition, with any status.
    refusal : str
        The message of QuotaReserved while it is False.
    conditions : tuple of Mapping
        All conditions as they are stored, but only while it is admitted or evicted.
    requeued_since_s : float
        The Unix time of its creation if its last eviction was Muster's, or else infinity.
    """

    namespace: str
    name: str
    uid: str
    version: str
    owner: pods.Owner = pods.Owner()
    queue: str = ""
    priority: int = 0
    active: bool = True
    deleting: bool = False
    podsets: tuple[PodSet, ...] = ()
    true: frozenset[str] = frozenset()
    checks: tuple[Check, ...] = ()
    assigning: bool = False
    labels: Mapping[str, str] = field(default_factory=dict)
    annotations: Mapping[str, str] = field(default_factory=dict)
    preemptor: str = ""
    eviction: JsonObject = field(default_factory=dict)
    completed: frozenset[str] = frozenset()
    unclaimed: bool = False
    requeue_overruled: bool = False
    ended: bool = False
    judged: bool = False
    refusal: str = ""
    quota: ReservedQuota = field(default_factory=ReservedQuota)
    conditions: tuple[JsonObject, ...] = ()
    requeued_since_s: float = math.inf

    @property
    def key(self) -> str:
        """Return ``namespace/name``."""
        return f"{self.namespace}/{self.name}"

    @property
    def is_copy(self) -> bool:
        """Return whether MultiKueue offers the Workload to this cluster. Its job follows only after the admission."""
        return ORIGIN in self.labels and not self.owner.uid

    @property
    def is_blocked(self) -> bool:
        """Return whether Kueue gives quota to no Workload until all that have quota have ready pods. It marks only one."""
        return self.refusal == BLOCKED

    @property
    def of_plain_pods(self) -> bool:
        """Return whether the Workload is for plain pods, which Kueue updates after the webhooks ran, not for a template."""
        return self.owner.kind == "Pod" or self.annotations.get(f"{GROUP}/is-group-workload") == "true"

    @property
    def reserved(self) -> bool:
        """Return whether the Workload has reserved quota and is not evicted, finished, deactivated or being deleted."""
        end_conditions = {"Evicted", "Finished", "DeactivationTarget"} & self.true
        return "QuotaReserved" in self.true and self.active and not self.deleting and not end_conditions

    @property
    def without_quota(self) -> bool:
        """Return whether new pods must wait for quota: the Workload is evicted, queued, or on hold with no replicas.

        A finished Workload does not count, because an elastic job continues with another Workload.
        """
        return "Evicted" in self.true or self.true.isdisjoint(("QuotaReserved", "Finished"))

    @property
    def additions(self) -> tuple[tuple[str, node_constraints.NodeConstraints], ...]:
        """Return (pod set name, node constraints) for the selectors and tolerations that Ready admission checks add to pods."""
        updates = (update for check in self.checks if check.state == "Ready" for update in check.updates)
        return tuple(
            (update["name"], _nodes(update.get("nodeSelector") or {}, update.get("tolerations") or ()))
            for update in updates
            if update.get("nodeSelector") or update.get("tolerations")
        )

    @property
    def admitted(self) -> bool:
        return "Admitted" in self.true


@dataclass(frozen=True, slots=True)
class AdmissionCheck:
    """A parsed Kueue AdmissionCheck. `active` is the status of its Active condition, or None if that is not set."""

    name: str
    controller: str
    generation: int = 0
    parameters: str = ""
    active: bool | None = None
    message: str = ""
    without_capacity: str = WAIT


@dataclass(frozen=True, slots=True)
class Flavor:
    """A parsed ResourceFlavor. `nodes` has the selector and tolerations that Kueue adds to pods. `topology` may be ""."""

    name: str
    labels: Mapping[str, str]
    topology: str = ""
    nodes: node_constraints.NodeConstraints = node_constraints.NodeConstraints()


def read_workload(item: JsonObject) -> Workload:
    """Parse a Kueue Workload. Raise ValueError for an invalid quantity or an inconsistent topology assignment."""
    metadata, spec, status = item["metadata"], item["spec"], item.get("status") or {}
    assigned = {
        assignment["name"]: assignment for assignment in (status.get("admission") or {}).get("podSetAssignments") or ()
    }
    where = f"Workload {metadata['namespace']}/{metadata['name']}"
    true = {each["type"]: each for each in status.get("conditions") or () if each["status"] == "True"}
    quota = [each for each in status.get("conditions") or () if each["type"] == "QuotaReserved"]
    done = {each["name"]: each["count"] for each in status.get("reclaimablePods") or ()}
    return Workload(
        namespace=metadata["namespace"],
        name=metadata["name"],
        uid=metadata["uid"],
        version=metadata.get("resourceVersion", ""),
        owner=pods.controller(metadata),
        queue=spec.get("queueName") or "",
        priority=spec.get("priority") or 0,
        active=spec.get("active") is not False,
        deleting="deletionTimestamp" in metadata,
        podsets=tuple(
            _podset(pod_set, assigned.get(pod_set["name"], {}), metadata, where) for pod_set in spec["podSets"]
        ),
        true=frozenset(true),
        checks=tuple(_check(admission_check) for admission_check in status.get("admissionChecks") or ()),
        assigning=any(assignment.get("delayedTopologyRequest") == "Pending" for assignment in assigned.values()),
        labels=metadata.get("labels") or {},
        annotations=metadata.get("annotations") or {},
        preemptor=_preemptor(true.get("Preempted", {})),
        eviction=true.get("Evicted", {}),
        completed=frozenset(each["name"] for each in spec["podSets"] if 0 < each["count"] <= done.get(each["name"], 0)),
        unclaimed=is_unclaimed(metadata),
        requeue_overruled="Requeued" not in true and _manages_requeued(metadata),
        ended=true.get("Finished", {}).get("reason") in ("Succeeded", "Failed"),
        judged=bool(quota),
        refusal=next((each.get("message") or "" for each in quota if each["status"] == "False"), ""),
        quota=ReservedQuota() if "Finished" in true else _reserved_quota(item, true.get("QuotaReserved", {}), done),
        conditions=tuple(status["conditions"]) if true.keys() & {"Admitted", "Evicted"} else (),
        requeued_since_s=timestamps.seconds(metadata["creationTimestamp"]) if _is_requeued(status) else math.inf,
    )


def _is_requeued(status: JsonObject) -> bool:
    evictions = (each for each in status.get("conditions") or () if each["type"] == "Evicted")
    return any(BY_MUSTER in (each.get("message") or "") for each in evictions)


def _reserved_quota(item: JsonObject, reserved: JsonObject, done: Mapping[str, int]) -> ReservedQuota:
    """Parse a Workload's admission, less the reclaimable pods in `done`. `reserved` is its QuotaReserved condition."""
    admission, devices = (item.get("status") or {}).get("admission") or {}, Counter[tuple[str, str]]()
    left = {each["name"]: each["count"] - done.get(each["name"], 0) for each in item["spec"]["podSets"]}
    for assigned in admission.get("podSetAssignments") or ():
        count, flavors = assigned.get("count") or 1, assigned.get("flavors") or {}
        active = min(count, left.get(assigned["name"], 0))
        for resource, amount in (assigned.get("resourceUsage") or {}).items():
            if not _NO_DEVICE.fullmatch(resource):
                devices[flavors.get(resource, ""), resource] += quantities.parse_as_milli(amount) * active // count
    return ReservedQuota(admission.get("clusterQueue") or "", reserved.get("lastTransitionTime") or "", +devices)


def read_queue(item: JsonObject) -> ClusterQueue:
    """Parse a ClusterQueue. v1beta1 calls its cohort ``cohort``, and v1beta2 ``cohortName``."""
    spec = item.get("spec") or {}
    preemption = spec.get("preemption") or {}
    borrowing = preemption.get("borrowWithinCohort") or {}
    policy = gangs.QueuePolicy(
        within_queue=preemption.get("withinClusterQueue") or "Never",
        reclaim=preemption.get("reclaimWithinCohort") or "Never",
        borrow=borrowing.get("policy") or "Never",
        max_priority=borrowing.get("maxPriorityThreshold"),
    )
    nominal = {
        (flavor["name"], resource["name"]): quantities.parse_as_milli(resource.get("nominalQuota") or 0)
        for group in spec.get("resourceGroups") or ()
        for flavor in group["flavors"]
        for resource in flavor["resources"]
    }
    cohort = spec.get("cohortName") or spec.get("cohort") or ""
    return ClusterQueue(cohort, policy, nominal, spec.get("queueingStrategy") == "StrictFIFO")


def _manages_requeued(metadata: JsonObject) -> bool:
    own = (entry for entry in metadata.get("managedFields") or () if entry.get("manager") == FIELD_MANAGER)
    statuses = (entry.get("fieldsV1", {}).get("f:status", {}) for entry in own)
    return any('k:{"type":"Requeued"}' in status.get("f:conditions", ()) for status in statuses)


def is_unclaimed(metadata: JsonObject) -> bool:
    """Return whether a Workload is prebuilt and has no owning job yet. Kueue admits such a Workload anyway."""
    return not metadata.get("ownerReferences") and _OF_A_JOB.isdisjoint(metadata.get("labels") or ())


def read_check(item: JsonObject) -> AdmissionCheck:
    metadata, spec = item["metadata"], item["spec"]
    conditions = [
        condition for condition in (item.get("status") or {}).get("conditions") or () if condition["type"] == "Active"
    ]
    parameters = spec.get("parameters")
    return AdmissionCheck(
        name=metadata["name"],
        controller=spec["controllerName"],
        generation=metadata.get("generation") or 0,
        parameters=f"{parameters['kind']} {parameters['name']}" if parameters else "",
        active=conditions[0]["status"] == "True" if conditions else None,
        message=conditions[0].get("message") or "" if conditions else "",
        without_capacity=(metadata.get("annotations") or {}).get(names.WITHOUT_CAPACITY, WAIT),
    )


def read_flavor(item: JsonObject) -> Flavor:
    spec = item.get("spec") or {}
    labels = spec.get("nodeLabels") or {}
    nodes = _nodes(labels, spec.get("tolerations") or ())
    return Flavor(item["metadata"]["name"], labels, spec.get("topologyName") or "", nodes)


def _nodes(labels: Mapping[str, str], tolerations: Iterable[JsonObject]) -> node_constraints.NodeConstraints:
    return node_constraints.NodeConstraints(
        node_selection.selector(labels), (), node_selection.tolerations(tolerations)
    )


def _podset(item: JsonObject, assigned: JsonObject, metadata: JsonObject, where: str) -> PodSet:
    template, count = item["template"], item["count"]
    named = {**(template.get("metadata") or {}), "name": item["name"], "namespace": metadata["namespace"]}
    assignment = assigned.get("topologyAssignment")
    return PodSet(
        name=item["name"],
        # The count is 0 if all pods of the set already finished. A scaled-down elastic job keeps its larger admission.
        count=min(assigned.get("count", count), count),
        minimum=item.get("minCount") or count,
        template=pods.read_template({"metadata": named, "spec": template["spec"]}, metadata["name"]),
        request=_request(item.get("topologyRequest") or {}),
        flavors=tuple(sorted(set((assigned.get("flavors") or {}).values()))),
        assignment=None if assignment is None else read_assignment(assignment, f"{where}, pod set {item['name']}"),
    )


def _request(item: JsonObject) -> TopologyRequest:
    return TopologyRequest(
        required=item.get("required") or "",
        preferred=item.get("preferred") or "",
        unconstrained=bool(item.get("unconstrained")),
        slice_level=item.get("podSetSliceRequiredTopology") or "",
        slice_size=item.get("podSetSliceSize") or 0,
        index_label=item.get("podIndexLabel") or "",
        group=item.get("podSetGroupName") or "",
        layers=tuple(
            (layer["topology"], layer["size"]) for layer in item.get("podsetSliceRequiredTopologyConstraints") or ()
        ),
    )


def _preemptor(preempted: JsonObject) -> str:
    """Extract the preemptor's UID from the message of a Preempted condition, the only place where Kueue records it."""
    named = _PREEMPTOR.search(preempted.get("message") or "")
    return named[1] if named else ""


def _check(item: JsonObject) -> Check:
    try:
        since_s = timestamps.seconds(item.get("lastTransitionTime") or "")
    except ValueError:
        since_s = 0.0
    updates = tuple(item.get("podSetUpdates") or ())
    retries, delay_s = item.get("retryCount") or 0, item.get("requeueAfterSeconds") or 0
    return Check(item["name"], item["state"], item.get("message") or "", retries, since_s, updates, delay_s)


def read_assignment(item: JsonObject, where: str) -> Assignment:
    """Decode a v1beta1 or v1beta2 topology assignment. `where` prefixes error messages.

    Raises
    ------
    ValueError
        The lists have different lengths, or there are more than `MAX_DOMAINS` domains.
    """
    levels = tuple(item["levels"])
    if "domains" in item:
        plain = (Domain(tuple(domain["values"]), domain["count"]) for domain in item["domains"])
        return Assignment(levels, tuple(plain))
    if sum(part["domainCount"] for part in item["slices"]) > MAX_DOMAINS:
        raise ValueError(f"{where}: the topology assignment has more than {MAX_DOMAINS} domains")
    try:
        return Assignment(levels, tuple(_domains(item["slices"])))
    except (ValueError, KeyError) as error:
        raise ValueError(f"{where}: the topology assignment contradicts itself: {error}") from None


def _domains(slices: Iterable[JsonObject]) -> Iterator[Domain]:
    for part in slices:
        size = part["domainCount"]
        columns = [_values(level, size) for level in part["valuesPerLevel"]]
        for values, count in zip(zip(*columns, strict=True), _counts(part["podCounts"], size), strict=True):
            yield Domain(values, count)


def _values(level: JsonObject, size: int) -> list[str]:
    if level.get("universal") is not None:
        return [level["universal"]] * size
    each = level["individual"]
    return [f"{each.get('prefix') or ''}{root}{each.get('suffix') or ''}" for root in each["roots"]]


def _counts(item: JsonObject, size: int) -> list[int]:
    return [item["universal"]] * size if item.get("universal") is not None else list(item["individual"])
