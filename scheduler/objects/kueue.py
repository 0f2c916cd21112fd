"""What is read of Kueue: Workloads with their pod sets and checks, topologies, flavours, admission checks.

Both served versions are read; v1beta1 writes a topology assignment as a plain list of domains, v1beta2 compressed.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from scheduler.common.apiserver import timestamps
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.model import node_admission
from scheduler.objects import node_selection, pods

GROUP = "kueue.x-k8s.io"
VERSIONS = ("v1beta2", "v1beta1")
"""Best first; a mirror takes the first that is served."""

WORKLOADS, CHECKS, FLAVORS, TOPOLOGIES = "workloads", "admissionchecks", "resourceflavors", "topologies"

FIELD_MANAGER = "muster-admission-check"
"""The name under which Muster applies its part of a status."""

MAX_DOMAINS = 100_000
"""Kueue's own limit of domains in one slice of an assignment; ours for all slices together."""

LACKS_PODS = "WaitingForReplacementPods"
"""The condition of the Workload of a pod group that has lost pods."""

PREBUILT = f"{GROUP}/prebuilt-workload-name"
"""Annotation or label by which a job names a Workload that Kueue has not made for it."""

_OF_A_JOB = frozenset((f"{GROUP}/job-uid", f"{GROUP}/multikueue-origin"))
"""Labels of a Workload without owner that has had a job, or is the copy of one that has."""

_PREEMPTOR = re.compile(r"\(UID: ([^,)]+)")


@dataclass(frozen=True, slots=True)
class TopologyRequest:
    """What a pod set asks of its place; level names are node labels, "" and 0 for none.

    Attributes
    ----------
    slice_level, slice_size : str, int
        Consecutive pods that share a domain: a segment.
    index_label : str
        Pod label that carries the rank in the pod set.
    group : str
        Pod sets of one group share a domain.
    layers : tuple of (str, int)
        Segments within segments, level and size, coarse to fine, where more than one is asked for.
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
    """A domain with the pods that Kueue put there; `values` has one entry for each level of the assignment."""

    values: tuple[str, ...]
    count: int


@dataclass(frozen=True, slots=True)
class Assignment:
    """Where Kueue's topology-aware scheduling put a pod set; `levels` are node labels, coarse to fine."""

    levels: tuple[str, ...]
    domains: tuple[Domain, ...]

    @property
    def count(self) -> int:
        """Return for how many pods it has places."""
        return sum(domain.count for domain in self.domains)


@dataclass(frozen=True, slots=True)
class PodSet:
    """Equal pods of a workload.

    Attributes
    ----------
    count : int
        As Kueue admits it; less than the job asked for where it allows partial admission.
    minimum : int
        The least that the job runs with.
    template : Pod
        Its requests, labels, annotations and claims; the name is that of the pod set.
    flavors : tuple of str
        ResourceFlavors whose node labels the pods will be tied to.
    assignment : Assignment or None
        None where topology-aware scheduling is not used.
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
    """An entry of ``status.admissionChecks``; `state` is Pending, Ready, Retry or Rejected, since `since_s` (of the epoch).

    `updates` are its ``podSetUpdates``, which Kueue lets nobody change while it is Ready. `delay_s` is its
    ``requeueAfterSeconds``, which Kueue leaves there after a Retry.
    """

    name: str
    state: str
    message: str = ""
    retries: int = 0
    since_s: float = 0.0
    updates: tuple[JsonObject, ...] = ()
    delay_s: int = 0


@dataclass(frozen=True, slots=True)
class Workload:
    """A Kueue Workload.

    Attributes
    ----------
    version : str
        resourceVersion.
    owner : Owner
        The job that it stands for.
    true : frozenset of str
        Types of the conditions that are True.
    assigning : bool
        A topology assignment is still to come (``delayedTopologyRequest: Pending``).
    preemptor : str
        UID of the Workload for which Kueue has taken its quota; "" once it has quota again.
    eviction : Mapping
        The condition Evicted while it is True.
    completed : frozenset of str
        Pod sets whose pods have all succeeded.
    unclaimed : bool
        See `is_unclaimed`.
    requeue_overruled : bool
        Kueue has turned the condition Requeued False, and Muster is still one of its field managers.
    ended : bool
        Its job has succeeded or failed. A Workload also finishes when its job goes on with another one.
    judged : bool
        Kueue has written the condition QuotaReserved, which says why there is no quota.
    refusal : str
        The message of that condition while it is False.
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

    @property
    def key(self) -> str:
        """Return ``namespace/name``."""
        return f"{self.namespace}/{self.name}"

    @property
    def of_plain_pods(self) -> bool:
        """Return whether Kueue writes into pods that have passed the webhooks, and not into a template."""
        return self.owner.kind == "Pod" or self.annotations.get(f"{GROUP}/is-group-workload") == "true"

    @property
    def reserved(self) -> bool:
        """Return whether it has quota and nothing is about to take that away."""
        ending = {"Evicted", "Finished", "DeactivationTarget"} & self.true
        return "QuotaReserved" in self.true and self.active and not self.deleting and not ending

    @property
    def without_quota(self) -> bool:
        """Return whether its next pods have to wait for quota: it is evicted, queued, or on hold with no replicas.

        A finished Workload says nothing of them: an elastic job goes on with its next one.
        """
        return "Evicted" in self.true or self.true.isdisjoint(("QuotaReserved", "Finished"))

    @property
    def additions(self) -> tuple[tuple[str, node_admission.Admission], ...]:
        """Return the node selectors and tolerations that checks have Kueue write into the pods, with their pod sets."""
        updates = (update for check in self.checks if check.state == "Ready" for update in check.updates)
        return tuple(
            (update["name"], _nodes(update.get("nodeSelector") or {}, update.get("tolerations") or ()))
            for update in updates
            if update.get("nodeSelector") or update.get("tolerations")
        )

    @property
    def admitted(self) -> bool:
        """Return whether its job may start."""
        return "Admitted" in self.true


@dataclass(frozen=True, slots=True)
class AdmissionCheck:
    """A check with its controller; `active` is its condition Active, None while it is not set."""

    name: str
    controller: str
    generation: int = 0
    parameters: str = ""
    active: bool | None = None
    message: str = ""


@dataclass(frozen=True, slots=True)
class Flavor:
    """A ResourceFlavor: `nodes` is what Kueue will write into the pods; `topology` names a Topology or is ""."""

    name: str
    labels: Mapping[str, str]
    topology: str = ""
    nodes: node_admission.Admission = node_admission.Admission()


def read_workload(item: JsonObject) -> Workload:
    """Project a Workload.

    Raises
    ------
    ValueError
        A quantity that no API server takes, or a topology assignment that contradicts itself.
    """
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
    )


def _manages_requeued(metadata: JsonObject) -> bool:
    own = (entry for entry in metadata.get("managedFields") or () if entry.get("manager") == FIELD_MANAGER)
    statuses = (entry.get("fieldsV1", {}).get("f:status", {}) for entry in own)
    return any('k:{"type":"Requeued"}' in status.get("f:conditions", ()) for status in statuses)


def is_unclaimed(metadata: JsonObject) -> bool:
    """Return whether a Workload is prebuilt, and Kueue has not yet made a job its owner; it admits one all the same."""
    return not metadata.get("ownerReferences") and _OF_A_JOB.isdisjoint(metadata.get("labels") or ())


def read_check(item: JsonObject) -> AdmissionCheck:
    """Project an AdmissionCheck."""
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
    )


def read_flavor(item: JsonObject) -> Flavor:
    """Project a ResourceFlavor."""
    spec = item.get("spec") or {}
    labels = spec.get("nodeLabels") or {}
    nodes = _nodes(labels, spec.get("tolerations") or ())
    return Flavor(item["metadata"]["name"], labels, spec.get("topologyName") or "", nodes)


def _nodes(labels: Mapping[str, str], tolerations: Iterable[JsonObject]) -> node_admission.Admission:
    return node_admission.Admission(node_selection.selector(labels), (), node_selection.tolerations(tolerations))


def _podset(item: JsonObject, assigned: JsonObject, metadata: JsonObject, where: str) -> PodSet:
    template, count = item["template"], item["count"]
    named = {**(template.get("metadata") or {}), "name": item["name"], "namespace": metadata["namespace"]}
    assignment = assigned.get("topologyAssignment")
    return PodSet(
        name=item["name"],
        # 0 where all pods of the set have ended before. An elastic job that is scaled down keeps its admission.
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
    """Return for whom a Workload is preempted, which Kueue says only in a message."""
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
    """Decode a topology assignment of either version; `where` is for the message.

    Raises
    ------
    ValueError
        Lists of different lengths, or more than `MAX_DOMAINS` domains.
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
