"""Parses the Pod fields that Muster needs to group pods into gangs, place them and track their progress."""

import functools
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, TypedDict

import msgspec

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import gangs, names, node_constraints, plugin_resources
from scheduler.inputs.objects import (
    declared_features,
    images,
    node_selection,
    pod_health,
    pod_resources,
    pod_spreading,
    volumes,
)

FINISHED = ("Succeeded", "Failed")

SANDBOX = "PodReadyToStartContainers"

IMEX_CHANNELS = "NVIDIA_IMEX_CHANNELS"

DEFAULT_SCHEDULER = "default-scheduler"

JOB_TRACKING = "batch.kubernetes.io/job-tracking"
"""The finalizer of the pods that a Job has yet to count."""

FOREGROUND = "foregroundDeletion"
"""The finalizer that the garbage collector removes when the dependents of an object are gone."""

PROGRESS = ("phase", "started", "ready", "prepared", "preparing", "crashes", "template_digest")
"""Fields of a `Pod` that change while its containers start."""

STATUS = ("version", *PROGRESS, "unbound", "gate_message", "nominated", "hints", "stalled", "start_error", "unhealthy")
"""`Pod` fields that do not affect a gang's composition until the pod finishes."""

PLACEMENT = ("labels", "annotations", "gates", "affine", "pinned", "node")
"""Fields that change when a planned pod is ungated and bound."""

UNPULLED = (
    "ImagePullBackOff",
    "ErrImagePull",
    "RegistryUnavailable",
    "SignatureValidationFailed",
    "ImageInspectError",
    "ErrImageNeverPull",
    "InvalidImageName",
)
"""Container waiting reasons for image pull failures. ImagePullBackOff alternates with the underlying cause."""

RULES = ("nodeSelector", "tolerations", "affinity", "topologySpreadConstraints")
"""The pod spec fields that constrain where a pod may run."""

OF_WORKLOAD = (
    "jobset.sigs.k8s.io/jobset-name",
    "jobset.sigs.k8s.io/jobset-uid",
    "leaderworkerset.sigs.k8s.io/group-key",
    "training.kubeflow.org/job-name",
    "ray.io/cluster",
)
"""Controller-added labels whose value identifies the set of pods that start together."""

OF_JOB = (
    "job-name",
    "controller-uid",
    "batch.kubernetes.io/job-name",
    "batch.kubernetes.io/controller-uid",
    "jobset.sigs.k8s.io/job-key",
)
"""Controller-added labels whose value identifies the pods of one Job."""


@dataclass(frozen=True, slots=True)
class EvictionNotice:
    """The reason and the time of a pod's condition `names.NOTICED`."""

    reason: str
    since: str


@dataclass(frozen=True, slots=True)
class Owner:
    """An owner reference. An empty `kind` means that there is no owner."""

    api_version: str = ""
    kind: str = ""
    name: str = ""
    uid: str = ""


@dataclass(frozen=True, slots=True)
class ClaimRef:
    """An entry of ``spec.resourceClaims``.

    Attributes
    ----------
    template : str
        ResourceClaimTemplate, "" where the pod names a claim itself.
    claim : str
        The claim's name; "" until the claim controller has made it from the template.
    container : int
        The position of the first container that uses it, counting init containers last. It is 0 in a pod with fewer than
        three claims, where it decides nothing.
    """

    name: str
    template: str = ""
    claim: str = ""
    container: int = 0


@dataclass(frozen=True, slots=True)
class Pod:
    """The fields of a Pod that matter for scheduling. A string field is "" if it does not apply.

    Attributes
    ----------
    version : str
        The resourceVersion.
    owner : Owner
        The controlling owner.
    gates : tuple of str
        The scheduling gates. An unbound pod that `binds_directly` waits for Muster too, so it is read as having its gate.
    node : str
        The node that the pod is bound to.
    nominated : str
        The ``nominatedNodeName`` of an unbound pod, unless Muster has written it.
    pinned : str
        The single node that the pod's affinity allows through ``matchFields metadata.name``. For a `loose` pod, the
        node for which it was ungated.
    affine : bool
        Whether the pod has a required node affinity.
    group : str
        ``spec.schedulingGroup.podGroupName``.
    cpu_milli, memory_mib : int
        Effective requests as kube-scheduler computes them from containers, sidecars, init containers, pod-level
        resources and overhead.
    extended : tuple of (str, int)
        Extended resources (names with a "/"), as whole numbers, sorted.
    claimed : frozenset of str
        The extended resources for which kube-scheduler created a claim. Device plugins serve the others.
    resources : tuple of (str, int)
        Other countable resources, sorted: ephemeral storage and huge pages in MiB, and host ports.
    caps : tuple of (str, int)
        Topology keys with the maximum number of matching pods per domain. See `pod_spreading`.
    shared_rules : tuple of Balance
        Anti-affinity and spread rules that select the pod itself. They count matching pods across gangs.
    spread : tuple of AffinityTerm
        The topology key and selector of each DoNotSchedule spread constraint that selects the pod itself.
    affinity : tuple of AffinityTerm
        Required pod affinity and anti-affinity.
    volumes : tuple of Volume
        Claim-backed volumes, which may restrict the choice of node.
    disks : tuple of (str, str)
        Inline volumes that the node must attach, with their CSI drivers.
    features : tuple of str
        The features that the node's kubelet must declare.
    preempts : bool
        Whether the pod may preempt others, that is, ``preemptionPolicy`` is not Never.
    started : str
        ``status.startTime``.
    ends : str
        The ``deletionTimestamp``, by which the pod must have terminated.
    ended : str
        When the last container of a succeeded pod finished.
    evicted : str
        The reason why Muster is evicting the pod.
    nodes : NodeConstraints
        The pod's node constraints, without Muster's pin.
    ready : bool
        The Ready condition. Pods without devices always count as ready.
    rejected : bool
        Whether the kubelet rejected the pod: it failed without ever having a container.
    is_misaligned : bool
        Whether it was the kubelet's Topology Manager that rejected the pod.
    container_devices : tuple of (str, int)
        The requests of each container for device-plugin accelerators, or () unless several containers have one.
    unbound : str
        kube-scheduler's message from its last failed attempt to schedule the pod.
    spreads_of_others : tuple of (Balance, AffinityTerm)
        Spread constraints whose selectors do not match the pod itself.
    disrupted : str
        The reason of the ``DisruptionTarget`` condition. Muster's own reason takes precedence once the pod is
        terminating.
    prepared : bool
        Whether the kubelet has created the sandbox, which happens after the drivers have prepared the devices.
    preparing : bool
        Whether the kubelet reports that the sandbox is not ready. Only set for pods with claims.
    loose_rules : tuple of Balance
        The `shared_rules` that apply if the pod is not pinned, or () if pinning makes no difference.
    stalled : str
        Why the kubelet cannot create one of the containers. Only set for pods with devices.
    tracked : bool
        Whether the pod is neither finished nor terminating, and its Job will count its end.
    retained : bool
        Whether the pod is being deleted and has finalizers other than ``foregroundDeletion``.
    wishes : tuple of (int, AffinityTerm)
        Weighted preferred pod affinity and anti-affinity, without the terms in `shared_rules`.
    prefers_apart : tuple of (int, AffinityTerm)
        Weighted preferred anti-affinity that selects the pod itself. It is used for topology keys that are not levels,
        and against pods that lack the same preference.
    soft_spreads : tuple of AffinityTerm
        ScheduleAnyway spread constraints, used for topology keys that are not levels.
    awaits_dependents : bool
        Whether the pod is in foreground deletion, as the leader of a restarting LeaderWorkerSet group is.
    has_label_keys : bool
        Whether a required rule uses ``matchLabelKeys`` or ``mismatchLabelKeys``.
    grace_s : int
        ``spec.terminationGracePeriodSeconds``.
    start_error, unhealthy
        See `pod_health`. Only set for pods with devices.
    hints : Terms
        The preferred node affinity that Muster has added for an autoscaler. It is not part of `nodes`.
    image_names : tuple of str
        The images of an unbound pod with devices.
    crashes, template_digest
        See `pod_health`. Only set for pods with devices that have started, or have failed to.
    restarts : bool
        Whether ``restartPolicy`` is Always, so that the pod never completes.
    gate_message : str
        The PodScheduled message of a gated pod, unless that is in `unbound`.
    tolerates_unreachable_s : float or None
        See `node_selection.tolerates_unreachable_s`.
    is_privileged, names_imex_channel : bool
        Whether a container can open all devices of its node, and whether one asks NVIDIA's container runtime for an IMEX
        channel. Only set for pods with devices.
    """

    namespace: str
    name: str
    uid: str
    version: str
    labels: Mapping[str, str]
    annotations: Mapping[str, str]
    owner: Owner = Owner()
    gates: tuple[str, ...] = ()
    node: str = ""
    nominated: str = ""
    pinned: str = ""
    affine: bool = False
    phase: str = "Pending"
    deleting: bool = False
    priority: int = 0
    scheduler: str = DEFAULT_SCHEDULER
    group: str = ""
    claims: tuple[ClaimRef, ...] = ()
    cpu_milli: int = 0
    memory_mib: int = 0
    extended: tuple[tuple[str, int], ...] = ()
    claimed: frozenset[str] = frozenset()
    resources: tuple[tuple[str, int], ...] = ()
    caps: tuple[tuple[str, int], ...] = ()
    shared_rules: tuple[gangs.Balance, ...] = ()
    spread: tuple[pod_spreading.AffinityTerm, ...] = ()
    affinity: tuple[pod_spreading.AffinityTerm, ...] = ()
    volumes: tuple[pod_resources.ClaimedVolume, ...] = ()
    preempts: bool = True
    created: str = ""
    started: str = ""
    ends: str = ""
    ended: str = ""
    evicted: str = ""
    nodes: node_constraints.NodeConstraints = node_constraints.NodeConstraints()
    ready: bool = True
    unbound: str = ""
    rejected: bool = False
    features: tuple[str, ...] = ()
    disks: tuple[tuple[str, str], ...] = ()
    spreads_of_others: tuple[tuple[gangs.Balance, pod_spreading.AffinityTerm], ...] = ()
    disrupted: str = ""
    prepared: bool = False
    preparing: bool = field(default=False, kw_only=True)
    loose_rules: tuple[gangs.Balance, ...] = ()
    stalled: str = ""
    retained: bool = False
    tracked: bool = field(default=False, kw_only=True)
    wishes: tuple[tuple[int, pod_spreading.AffinityTerm], ...] = ()
    prefers_apart: tuple[tuple[int, pod_spreading.AffinityTerm], ...] = ()
    soft_spreads: tuple[pod_spreading.AffinityTerm, ...] = ()
    awaits_dependents: bool = False
    has_label_keys: bool = False
    grace_s: int = 0
    start_error: str = ""
    unhealthy: tuple[str, ...] = ()
    notice: EvictionNotice | None = None
    hints: node_selection.Terms = ()
    image_names: tuple[str, ...] = field(default=(), compare=False)
    crashes: int = 0
    template_digest: str = field(default="", compare=False)
    restarts: bool = False
    gate_message: str = ""
    tolerates_unreachable_s: float | None = None
    tolerates_out_of_service: bool = False
    is_misaligned: bool = False
    container_devices: tuple[tuple[str, int], ...] = ()
    is_privileged: bool = False
    names_imex_channel: bool = False

    @property
    def key(self) -> str:
        """Return ``namespace/name``."""
        return f"{self.namespace}/{self.name}"

    @property
    def binds_directly(self) -> bool:
        """Return whether the pod names Muster as its scheduler, so that Muster binds it instead of ungating it."""
        return self.scheduler == names.SCHEDULER

    @property
    def plugin_devices(self) -> tuple[tuple[str, int], ...]:
        """Return (resource, count) for the accelerators that the pod requests from device plugins."""
        if not self.extended:
            return ()
        return plugin_resources.filter_accelerator_amounts(
            each for each in self.extended if each[0] not in self.claimed
        )

    @property
    def has_devices(self) -> bool:
        """Return whether the pod has ResourceClaims or requests device-plugin accelerators."""
        return bool(self.claims or self.plugin_devices)

    @property
    def mounts(self) -> tuple[str, ...]:
        """Return the names of the pod's PersistentVolumeClaims and inline disks."""
        if not (self.volumes or self.disks):
            return ()
        return (*(volume.claim for volume in self.volumes), *(name for name, _ in self.disks))

    @property
    def has_required_affinity(self) -> bool:
        """Return whether the pod has required pod affinity. Anti-affinity does not count."""
        return any(not term.apart for term in self.affinity)

    @property
    def unprepared(self) -> bool:
        """Return whether a bound pod still waits for DRA drivers to prepare its devices.

        This includes a pod whose node rebooted, although its phase stays Running.
        """
        starts = not self.prepared if self.phase == "Pending" else self.preparing and not self.finished
        return bool(self.node and self.claims) and starts and not self.deleting

    @property
    def replaceable(self) -> bool:
        """Return whether Muster ungated the pod and its controller would create a replacement that can run on another node."""
        return self.ungated and bool(self.owner.uid) and self.owner.kind != "DaemonSet"

    @property
    def finished(self) -> bool:
        """Return whether the pod's phase is Succeeded or Failed."""
        return self.phase in FINISHED

    @property
    def is_finished_or_abandoned(self) -> bool:
        """Return whether the pod no longer counts as a gang member: it finished, or was deleted before being bound."""
        return self.finished or (self.deleting and not self.node)

    @property
    def ungated(self) -> bool:
        """Return whether Muster has planned and ungated the pod. Such a pod is not planned again."""
        return names.PLANNED_RANK in self.annotations and names.GATE not in self.gates

    @property
    def loose(self) -> bool:
        """Return whether the pod was ungated without a node-affinity pin and is not bound yet."""
        return self.ungated and not self.node and names.PLANNED_NODE in self.annotations

    @property
    def place(self) -> str:
        """Return the node that the pod is bound to or was ungated for, or "" if there is none."""
        return self.node or (self.pinned if self.ungated else "")


def read(item: JsonObject, largest_sum: bool = False) -> Pod:
    """Parse a Pod, raising ValueError for an invalid field. See `pod_resources.read` for `largest_sum`."""
    metadata, spec, status = item["metadata"], item.get("spec") or {}, item.get("status") or {}
    if awaits_binding(spec):
        metadata, spec = _as_gated(metadata, spec)
    finalizers = (metadata.get("finalizers") or ()) if "deletionTimestamp" in metadata else ()
    made = {
        status_entry["name"]: status_entry.get("resourceClaimName") or ""
        for status_entry in status.get("resourceClaimStatuses") or ()
    }
    needed = pod_resources.read(spec, status, largest_sum)
    has_devices = bool(spec.get("resourceClaims") or plugin_resources.filter_accelerator_amounts(needed.extended))
    start_error = pod_health.start_error(status) if has_devices else ""
    was_tried = has_devices and (start_error or status.get("phase") in ("Running", "Succeeded"))
    containers = (spec.get("containers") or ()) if has_devices else ()
    return Pod(
        namespace=metadata.get("namespace", ""),
        name=metadata["name"],
        uid=metadata.get("uid", ""),
        version=metadata.get("resourceVersion", ""),
        labels=metadata.get("labels") or {},
        annotations=metadata.get("annotations") or {},
        owner=controller(metadata),
        gates=tuple(gate["name"] for gate in spec.get("schedulingGates") or ()),
        node=spec.get("nodeName") or "",
        nominated="" if spec.get("nodeName") or awaits_binding(spec) else status.get("nominatedNodeName") or "",
        pinned=_pinned(spec) or _loose_node(metadata, spec),
        phase=status.get("phase") or "Pending",
        deleting="deletionTimestamp" in metadata,
        retained=any(finalizer != FOREGROUND for finalizer in finalizers),
        tracked=is_live(item) and JOB_TRACKING in (metadata.get("finalizers") or ()),
        awaits_dependents=FOREGROUND in finalizers,
        priority=spec.get("priority") or 0,
        scheduler=spec.get("schedulerName") or DEFAULT_SCHEDULER,
        group=(spec.get("schedulingGroup") or {}).get("podGroupName") or "",
        claims=tuple(_claim(claim, made, spec) for claim in spec.get("resourceClaims") or ()),
        cpu_milli=needed.cpu_milli,
        memory_mib=needed.memory_mib,
        extended=needed.extended,
        claimed=_claimed(status),
        resources=needed.others,
        volumes=pod_resources.volumes(metadata["name"], spec),
        disks=volumes.inline_disks(spec),
        features=declared_features.needed_by(spec),
        preempts=spec.get("preemptionPolicy") != "Never",
        restarts=(spec.get("restartPolicy") or "Always") == "Always",
        gate_message=_gate_message(status) if spec.get("schedulingGates") else "",
        created=metadata.get("creationTimestamp") or "",
        started=status.get("startTime") or "",
        grace_s=spec.get("terminationGracePeriodSeconds") or 0,
        ends=metadata.get("deletionTimestamp") or "",
        ended=_ended(status) if status.get("phase") == "Succeeded" else "",
        evicted=_evicted(status),
        notice=_notice(status),
        disrupted=_disrupted(status, "deletionTimestamp" in metadata),
        prepared=bool(spec.get("resourceClaims") and _true(status, SANDBOX)),
        preparing=bool(spec.get("resourceClaims")) and _is_false(status, SANDBOX),
        stalled=_stalled(status) if has_devices and "deletionTimestamp" not in metadata else "",
        start_error=start_error,
        crashes=pod_health.crashes(spec, status) if was_tried else 0,
        template_digest=pod_health.template_digest(metadata.get("namespace", ""), spec) if was_tried else "",
        unhealthy=pod_health.unhealthy(status) if has_devices and status.get("phase") not in FINISHED else (),
        ready=not has_devices or _is_ready(status),
        unbound="" if spec.get("nodeName") else _unbound(status),
        rejected=status.get("phase") == "Failed" and bool(status.get("reason")) and not status.get("containerStatuses"),
        is_misaligned=status.get("phase") == "Failed" and status.get("reason") == "TopologyAffinityError",
        container_devices=pod_resources.container_devices(spec) if has_devices else (),
        is_privileged=any((each.get("securityContext") or {}).get("privileged") for each in containers),
        names_imex_channel=any(
            row.get("name") == IMEX_CHANNELS for each in containers for row in each.get("env") or ()
        ),
        image_names=images.of_pod(spec) if has_devices and not spec.get("nodeName") else (),
        **_rules(metadata, spec),
    )


def awaits_binding(spec: JsonObject) -> bool:
    """Return whether a pod spec names Muster as its scheduler, and has no node yet."""
    return spec.get("schedulerName") == names.SCHEDULER and not spec.get("nodeName")


def _as_gated(metadata: JsonObject, spec: JsonObject) -> tuple[JsonObject, JsonObject]:
    """Add Muster's gate, and drop the rank, which an unbound pod can only have copied from another."""
    notes = {key: text for key, text in (metadata.get("annotations") or {}).items() if key != names.PLANNED_RANK}
    others = (gate for gate in spec.get("schedulingGates") or () if gate["name"] != names.GATE)
    return {**metadata, "annotations": notes}, {**spec, "schedulingGates": [*others, {"name": names.GATE}]}


def read_template(item: JsonObject, workload: str, job: str = "") -> Pod:
    """Parse a named pod template as a `Pod`, keeping only the affinity and spread rules that all its pods will share.

    Parameters
    ----------
    workload, job : str
        Placeholder values for the `OF_WORKLOAD` and `OF_JOB` labels. `job` is "" unless the pods belong to a single
        Job.
    """
    pod = read(item)
    if not pod.has_label_keys:
        return pod
    later = dict.fromkeys(OF_WORKLOAD, workload) | dict.fromkeys(OF_JOB if job else (), job)
    labels, spec = pod_spreading.as_foreseen(pod.labels, item["spec"], later)
    return read({"metadata": {**item["metadata"], "labels": labels}, "spec": spec})


def like(template: Pod, name: str) -> Pod:
    """Return a hypothetical pod called `name` from a template, with no UID and its own ephemeral volume claims."""
    own = (
        replace(each, claim=name + each.claim.removeprefix(template.name)) if each.coming else each
        for each in template.volumes
    )
    return replace(template, name=name, uid="", volumes=tuple(own))


class _SkimmedMetadata(TypedDict, total=False):
    namespace: str
    name: str
    resourceVersion: str
    annotations: dict[str, str]


class _SkimmedSpec(TypedDict, total=False):
    resourceClaims: list[object]
    schedulingGates: list[object]
    schedulerName: str
    nodeName: str
    affinity: msgspec.Raw
    schedulingGroup: msgspec.Raw


class Skimmed(TypedDict, total=False):
    """The minimal fields decoded from every pod watch event, to identify the pod and decide whether the event can wait.

    In a burst, most events are superseded before they are applied. Decoding them fully would also load the garbage
    collector.
    """

    metadata: _SkimmedMetadata
    spec: _SkimmedSpec


def can_wait(item: JsonObject) -> bool:
    """Return whether a pod's watch events may be deferred: it has no claims or gates, and does not mention Muster."""
    spec = item.get("spec") or {}
    if spec.get("resourceClaims") or spec.get("schedulingGates") or spec.get("schedulerName") == names.SCHEDULER:
        return False
    notes = item["metadata"].get("annotations")
    return not (notes and any(key.startswith(names.PREFIX) for key in notes))


def is_idle(item: JsonObject) -> bool:
    """Return whether a new pod can be ignored until kube-scheduler acts on it: it has no node name, affinity or PodGroup.

    A DaemonSet pod names its node through affinity. A PodGroup's pod may wait for Muster's pods without producing
    another event, and so may a pod whose scheduler is not running.
    """
    spec = item.get("spec") or {}
    is_default = spec.get("schedulerName", DEFAULT_SCHEDULER) == DEFAULT_SCHEDULER
    return is_default and spec.keys().isdisjoint(("nodeName", "affinity", "schedulingGroup"))


def _rules(metadata: JsonObject, spec: JsonObject) -> Mapping[str, Any]:
    """Parse a pod's node constraints, affinity and topology spread into keyword arguments for `Pod`."""
    rules = {key: spec[key] for key in RULES if key in spec}
    if spec.get("schedulerName") == names.SCHEDULER:
        rules["schedulerName"] = names.SCHEDULER
    # Every ungated pod has a node affinity. Including its labels in the key would always miss the cache.
    about_pods = "topologySpreadConstraints" in spec or (spec.get("affinity") or {}).keys() - {"nodeAffinity"}
    compared = ("namespace", "labels") if about_pods else ()
    own = {key: metadata[key] for key in compared if key in metadata}
    return _read_rules(msgspec.json.encode((own, rules)), _planned(metadata, spec))


@functools.lru_cache(maxsize=pod_resources.KNOWN)
def _read_rules(trimmed: bytes, planned: bool) -> Mapping[str, Any]:
    """Parse scheduling constraints into `Pod` fields from a JSON-encoded (metadata, spec), which is also the cache key."""
    metadata, spec = msgspec.json.decode(trimmed)
    shared, loose = (pod_spreading.shared_rules(metadata, spec, pinned) for pinned in (True, False))
    if spec.get("schedulerName") == names.SCHEDULER:  # it gets no pin
        shared = loose
    return {
        "affine": bool(_required(spec)),
        "has_label_keys": pod_spreading.has_label_keys(spec),
        "hints": node_selection.hints(spec),
        "caps": pod_spreading.caps(metadata, spec),
        "shared_rules": shared,
        "loose_rules": () if loose == shared else loose,
        "spread": pod_spreading.spread_terms(metadata, spec),
        "affinity": pod_spreading.terms(metadata, spec),
        "wishes": pod_spreading.wishes(metadata, spec),
        "prefers_apart": pod_spreading.prefers_apart(metadata, spec),
        "soft_spreads": pod_spreading.soft_spreads(metadata, spec),
        "spreads_of_others": pod_spreading.spreads_of_others(metadata, spec),
        "nodes": _nodes(metadata, spec, planned),
        "tolerates_unreachable_s": node_selection.tolerates_unreachable_s(spec.get("tolerations") or ()),
        "tolerates_out_of_service": node_selection.tolerates_out_of_service(spec.get("tolerations") or ()),
    }


def _claimed(status: JsonObject) -> frozenset[str]:
    mappings = (status.get("extendedResourceClaimStatus") or {}).get("requestMappings") or ()
    return frozenset(mapping["resourceName"] for mapping in mappings)


def _nodes(metadata: JsonObject, spec: JsonObject, planned: bool) -> node_constraints.NodeConstraints:
    """Return a pod's node constraints, also requiring the topology key labels that its affinity and spread rules use."""
    nodes, compared = node_selection.read(spec, pinned=planned), pod_spreading.labels(metadata, spec)
    return replace(nodes, selector=tuple(sorted({*nodes.selector, *compared}))) if compared else nodes


def _notice(status: JsonObject) -> EvictionNotice | None:
    condition = _true(status, names.NOTICED)
    since = condition.get("lastTransitionTime")
    return EvictionNotice(condition.get("reason") or "", since) if since else None


def is_live(item: JsonObject) -> bool:
    """Return whether a pod is neither finished nor terminating."""
    return "deletionTimestamp" not in item["metadata"] and (item.get("status") or {}).get("phase") not in FINISHED


def _evicted(status: JsonObject) -> str:
    """Return the reason of the eviction condition that Muster set on a pod, or "" if there is none."""
    for condition in status.get("conditions") or ():
        # Earlier Muster versions wrote only the `DisruptionTarget` condition.
        ours = condition["type"] in (names.EVICTED, names.DISRUPTED) and condition["status"] == "True"
        if ours and (condition.get("message") or "").startswith(names.EVICTED_BY):
            return str(condition.get("reason") or "")
    return ""


def _disrupted(status: JsonObject, deleting: bool) -> str:
    """Return the reason why a pod is being disrupted, or "".

    For a terminating pod, Muster's own condition wins, because the Eviction API overwrites the `DisruptionTarget`
    reason.
    """
    ours = _true(status, names.EVICTED) if deleting else {}
    return str((ours or _true(status, names.DISRUPTED)).get("reason") or "")


def _ended(status: JsonObject) -> str:
    states = [entry.get("state") or {} for entry in status.get("containerStatuses") or ()]
    return max(((state.get("terminated") or {}).get("finishedAt") or "" for state in states), default="")


def _stalled(status: JsonObject) -> str:
    """Return the image pull or config error that blocks a pending pod, or "". The text is stable across retries."""
    containers = (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ()))
    for container in containers if status.get("phase") == "Pending" else ():
        waiting = (container.get("state") or {}).get("waiting") or {}
        if waiting.get("reason") in UNPULLED:
            return f"image {container.get('image')} can't be pulled"
        if waiting.get("reason") == "CreateContainerConfigError":
            return str(waiting.get("message") or waiting["reason"])
    return ""


def _is_ready(status: JsonObject) -> bool:
    return bool(_true(status, "Ready"))


def _true(status: JsonObject, kind: str) -> JsonObject:
    """Return the condition of type `kind` if its status is True, or an empty mapping."""
    conditions = status.get("conditions") or ()
    return next((each for each in conditions if each["type"] == kind and each["status"] == "True"), {})


def _is_false(status: JsonObject, kind: str) -> bool:
    """Return whether the condition of type `kind` exists with status False."""
    return any(each["type"] == kind and each["status"] == "False" for each in status.get("conditions") or ())


def controller(metadata: JsonObject) -> Owner:
    """Return the controlling owner of an object."""
    for owner_reference in metadata.get("ownerReferences") or ():
        if owner_reference.get("controller"):
            return Owner(
                owner_reference["apiVersion"], owner_reference["kind"], owner_reference["name"], owner_reference["uid"]
            )
    return Owner()


def _claim(entry: JsonObject, made: Mapping[str, str], spec: JsonObject) -> ClaimRef:
    name = entry["name"]
    direct = entry.get("resourceClaimName") or ""
    container = _first_user(name, spec) if len(spec["resourceClaims"]) > 2 else 0
    return ClaimRef(name, entry.get("resourceClaimTemplateName") or "", direct or made.get(name, ""), container)


def _first_user(claim: str, spec: JsonObject) -> int:
    containers = (*(spec.get("containers") or ()), *(spec.get("initContainers") or ()))
    uses = ((container.get("resources") or {}).get("claims") or () for container in containers)
    return next((place for place, own in enumerate(uses) if any(each.get("name") == claim for each in own)), 0)


def _planned(metadata: JsonObject, spec: JsonObject) -> bool:
    """Return whether Muster has pinned a pod to a node with node affinity.

    The pin, the rank and the gate removal are a single write.
    """
    if names.PLANNED_RANK not in (metadata.get("annotations") or {}) or spec.get("schedulerName") == names.SCHEDULER:
        return False
    return bool(_pinned(spec)) and all(gate["name"] != names.GATE for gate in spec.get("schedulingGates") or ())


def _loose_node(metadata: JsonObject, spec: JsonObject) -> str:
    """Return the planned-node annotation of a pod that was ungated without node affinity to that node, or "" for other pods."""
    notes = metadata.get("annotations") or {}
    ungated = names.PLANNED_RANK in notes and not spec.get("schedulingGates")
    return str(notes.get(names.PLANNED_NODE, "")) if ungated else ""


def _unbound(status: JsonObject) -> str:
    """Return the PodScheduled message if its reason is Unschedulable or SchedulerError, else ""."""
    for condition in status.get("conditions") or ():
        if condition["type"] == "PodScheduled" and condition.get("reason") in ("Unschedulable", "SchedulerError"):
            return str(condition.get("message") or "")
    return ""


def _gate_message(status: JsonObject) -> str:
    messages = (each.get("message") for each in status.get("conditions") or () if each["type"] == "PodScheduled")
    return "" if _unbound(status) else str(next(messages, None) or "")


def _pinned(spec: JsonObject) -> str:
    """Return the single node name that all required node affinity terms select through ``matchFields``, or ""."""
    nodes = {_only(term) for term in _required(spec).get("nodeSelectorTerms") or () if any(term.values())}
    return nodes.pop() if len(nodes) == 1 else ""


def _required(spec: JsonObject) -> JsonObject:
    affinity = (spec.get("affinity") or {}).get("nodeAffinity") or {}
    required: JsonObject = affinity.get("requiredDuringSchedulingIgnoredDuringExecution") or {}
    return required


def _only(term: JsonObject) -> str:
    for match_field in term.get("matchFields") or ():
        if (
            match_field.get("key") == "metadata.name"
            and match_field.get("operator") == "In"
            and len(match_field.get("values") or ()) == 1
        ):
            return str(match_field["values"][0])
    return ""


def newest_created(members: Iterable[Pod]) -> str:
    """Return the latest creation timestamp among the pods, or "" if there are none."""
    return max((pod.created for pod in members), default="")
