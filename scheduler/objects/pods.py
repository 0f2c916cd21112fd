"""The few fields of a pod by which it is recognised, placed and followed."""

import functools
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, TypedDict

import msgspec

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.model import gangs, names, node_admission, plugin_resources
from scheduler.objects import node_selection, pod_resources, pod_spreading, volumes

FINISHED = ("Succeeded", "Failed")

SANDBOX = "PodReadyToStartContainers"

FOREGROUND = "foregroundDeletion"
"""The finalizer that the garbage collector removes when the dependents of an object are gone."""

PROGRESS = ("phase", "started", "ready", "prepared", "preparing")
"""Fields of a `Pod` that change while its containers start."""

STATUS = ("version", *PROGRESS, "unbound", "nominated", "stalled")
"""Fields that say nothing about what a pod's gang is made of, until the pod ends."""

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
"""Why a container waits whose image the kubelet can't get; the first takes turns with the cause of a failed pull."""

RULES = ("nodeSelector", "tolerations", "affinity", "topologySpreadConstraints")
"""Fields of a pod's spec that say where it may run."""

OF_WORKLOAD = (
    "jobset.sigs.k8s.io/jobset-name",
    "jobset.sigs.k8s.io/jobset-uid",
    "leaderworkerset.sigs.k8s.io/group-key",
    "training.kubeflow.org/job-name",
    "ray.io/cluster",
)
"""Labels that controllers add, with one value on all pods that start together and on no others."""

OF_JOB = (
    "job-name",
    "controller-uid",
    "batch.kubernetes.io/job-name",
    "batch.kubernetes.io/controller-uid",
    "jobset.sigs.k8s.io/job-key",
)
"""The same for the pods of one Job."""


@dataclass(frozen=True, slots=True)
class Owner:
    """An owner reference; `kind` "" for none."""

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
    """

    name: str
    template: str = ""
    claim: str = ""


@dataclass(frozen=True, slots=True)
class Pod:
    """A pod as far as placement cares.

    Attributes
    ----------
    version : str
        resourceVersion.
    owner : Owner
        The controlling owner.
    node : str
        Where it is bound, "" before.
    nominated : str
        Where kube-scheduler makes room for it, "" for a pod that has a node or gets no room.
    pinned : str
        The only node that its affinity admits by ``matchFields metadata.name``, "" without such a term. Of a `loose` pod,
        the node for which it was released.
    affine : bool
        Whether it says on which nodes it must run by a required node affinity.
    group : str
        ``spec.schedulingGroup.podGroupName``.
    cpu_milli, memory_mib : int
        As kube-scheduler counts them: containers and restartable init containers together, or the largest plain init
        container where that is more, or what the pod asks for as a whole; overhead added.
    extended : tuple of (str, int)
        Extended resources (names with a "/"), whole numbers, sorted.
    claimed : frozenset of str
        Those for which kube-scheduler made a claim; a device plugin gave the others.
    resources : tuple of (str, int)
        What else nodes have a number of: ephemeral storage and huge pages in MiB, host ports; sorted.
    caps : tuple of (str, int)
        Node labels, and how many pods like this one may be on nodes with one value of it; see `pod_spreading`.
    shared_rules : tuple of Balance
        How pods with its labels share the nodes, whichever gang they are of.
    spread : tuple of AffinityTerm
        The pods that its topology spread counts, by the label of the domains; without mere wishes.
    affinity : tuple of AffinityTerm
        Its required affinity to other pods.
    volumes : tuple of Volume
        Those that may be tied to some nodes.
    disks : tuple of (str, str)
        Volumes that it names without a claim and that its node has to attach, with their storage drivers.
    features : tuple of str
        What the kubelet of its node has to declare.
    preempts : bool
        Whether others may be evicted for it; ``preemptionPolicy`` is not Never.
    started : str
        When the kubelet took it, "" before.
    ends : str
        By when it has to have ended, "" for a pod that is not being deleted.
    ended : str
        When the last container of a pod that succeeded ended, "" for other pods.
    evicted : str
        Why Muster evicts it, "" where it does not.
    nodes : Admission
        On which nodes it may run, without our own pin.
    ready : bool
        Whether it serves; read of pods with devices only, the others count as ready.
    rejected : bool
        Whether the kubelet did not admit it: it has failed, and none of its containers was ever there.
    unbound : str
        Why kube-scheduler could not bind it when it last tried, "" for a pod that it has not refused.
    spreads_of_others : tuple of (Balance, AffinityTerm)
        Its topology spreads whose selectors do not match the pod itself.
    disrupted : str
        The reason of its condition ``DisruptionTarget``, whoever wrote it, or Muster's once it ends; "" without one.
    prepared : bool
        Whether its kubelet has made its sandbox, which it does after the drivers have prepared the devices.
    preparing : bool
        Whether its kubelet says that it has not made that sandbox; read of pods with claims only.
    loose_rules : tuple of Balance
        What its `shared_rules` are if it gets no pin; () where a pin changes nothing.
    stalled : str
        Why its kubelet can't make a container of it, "" without such a cause; read of pods with devices only.
    retained : bool
        Whether it is being deleted and has finalizers other than that of a deletion in the foreground.
    wishes : tuple of (int, AffinityTerm)
        Its preferred affinity to other pods with the weights, without what `shared_rules` has.
    prefers_apart : tuple of (int, AffinityTerm)
        Its preferred anti-affinity to its like in that form: for labels that are no level, and for pods without that wish.
    soft_spreads : tuple of AffinityTerm
        Its topology spreads that do not bind, for labels that are no level.
    awaits_dependents : bool
        Whether it is being deleted in the foreground, as a LeaderWorkerSet deletes the leader of a group that restarts.
    has_label_keys : bool
        Whether a required rule of it selects pods by the values of its own labels.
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
    scheduler: str = "default-scheduler"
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
    nodes: node_admission.Admission = node_admission.Admission()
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
    wishes: tuple[tuple[int, pod_spreading.AffinityTerm], ...] = ()
    prefers_apart: tuple[tuple[int, pod_spreading.AffinityTerm], ...] = ()
    soft_spreads: tuple[pod_spreading.AffinityTerm, ...] = ()
    awaits_dependents: bool = False
    has_label_keys: bool = False

    @property
    def key(self) -> str:
        """Return ``namespace/name``."""
        return f"{self.namespace}/{self.name}"

    @property
    def plugin_devices(self) -> tuple[tuple[str, int], ...]:
        """Return the accelerators that it asks of device plugins."""
        if not self.extended:
            return ()
        return plugin_resources.accelerators(each for each in self.extended if each[0] not in self.claimed)

    @property
    def has_devices(self) -> bool:
        """Return whether it has claims, or asks a device plugin for accelerators."""
        return bool(self.claims or self.plugin_devices)

    @property
    def mounts(self) -> tuple[str, ...]:
        """Return the names of its PersistentVolumeClaims and of its `disks`."""
        if not (self.volumes or self.disks):
            return ()
        return (*(volume.claim for volume in self.volumes), *(name for name, _ in self.disks))

    @property
    def has_required_affinity(self) -> bool:
        """Return whether it has a required affinity to other pods."""
        return any(not term.apart for term in self.affinity)

    @property
    def unprepared(self) -> bool:
        """Return whether it is bound and needs the drivers of its devices to start; after a reboot its phase stays Running."""
        starts = not self.prepared if self.phase == "Pending" else self.preparing and not self.finished
        return bool(self.node and self.claims) and starts and not self.deleting

    @property
    def replaceable(self) -> bool:
        """Return whether it was planned, and a controller makes another pod in its place that may go to another node."""
        return self.released and bool(self.owner.uid) and self.owner.kind != "DaemonSet"

    @property
    def finished(self) -> bool:
        """Return whether its containers will not run again."""
        return self.phase in FINISHED

    @property
    def gone(self) -> bool:
        """Return whether it no longer counts as a member: finished, or deleted before it ever ran."""
        return self.finished or (self.deleting and not self.node)

    @property
    def released(self) -> bool:
        """Return whether it was released with devices: it has its place, and is not planned again."""
        return names.PLANNED_RANK in self.annotations and names.GATE not in self.gates

    @property
    def loose(self) -> bool:
        """Return whether it was released without a pin, and has no node yet."""
        return self.released and not self.node and names.PLANNED_NODE in self.annotations

    @property
    def place(self) -> str:
        """Return the node on which it runs, or for which it was released; "" for none."""
        return self.node or (self.pinned if self.released else "")


def read(item: JsonObject, largest_sum: bool = False) -> Pod:
    """Project a pod of the API; `largest_sum` as in `pod_resources.read`.

    Raises
    ------
    ValueError
        A quantity or a field that no API server would accept.
    """
    metadata, spec, status = item["metadata"], item.get("spec") or {}, item.get("status") or {}
    finalizers = (metadata.get("finalizers") or ()) if "deletionTimestamp" in metadata else ()
    made = {
        status_entry["name"]: status_entry.get("resourceClaimName") or ""
        for status_entry in status.get("resourceClaimStatuses") or ()
    }
    needed = pod_resources.read(spec, status, largest_sum)
    has_devices = bool(spec.get("resourceClaims") or plugin_resources.accelerators(needed.extended))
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
        nominated="" if spec.get("nodeName") else status.get("nominatedNodeName") or "",
        pinned=_pinned(spec) or _loose_node(metadata, spec),
        phase=status.get("phase") or "Pending",
        deleting="deletionTimestamp" in metadata,
        retained=any(finalizer != FOREGROUND for finalizer in finalizers),
        awaits_dependents=FOREGROUND in finalizers,
        priority=spec.get("priority") or 0,
        scheduler=spec.get("schedulerName") or "default-scheduler",
        group=(spec.get("schedulingGroup") or {}).get("podGroupName") or "",
        claims=tuple(_claim(claim, made) for claim in spec.get("resourceClaims") or ()),
        cpu_milli=needed.cpu_milli,
        memory_mib=needed.memory_mib,
        extended=needed.extended,
        claimed=_claimed(status),
        resources=needed.others,
        volumes=pod_resources.volumes(metadata["name"], spec),
        disks=volumes.inline_disks(spec),
        features=tuple(_features(spec)),
        preempts=spec.get("preemptionPolicy") != "Never",
        created=metadata.get("creationTimestamp") or "",
        started=status.get("startTime") or "",
        ends=metadata.get("deletionTimestamp") or "",
        ended=_ended(status) if status.get("phase") == "Succeeded" else "",
        evicted=_evicted(status),
        disrupted=_disrupted(status, "deletionTimestamp" in metadata),
        prepared=bool(spec.get("resourceClaims") and _true(status, SANDBOX)),
        preparing=bool(spec.get("resourceClaims")) and _is_false(status, SANDBOX),
        stalled=_stalled(status) if has_devices and "deletionTimestamp" not in metadata else "",
        ready=not has_devices or _is_ready(status),
        unbound="" if spec.get("nodeName") else _unbound(status),
        rejected=status.get("phase") == "Failed" and bool(status.get("reason")) and not status.get("containerStatuses"),
        **_rules(metadata, spec),
    )


def read_template(item: JsonObject, workload: str, job: str = "") -> Pod:
    """Project a template that has got a name, with the rules that all of its pods will have.

    Parameters
    ----------
    workload, job : str
        Stand for the values of the labels `OF_WORKLOAD` and `OF_JOB`; `job` is "" unless the pods are those of one Job.
    """
    pod = read(item)
    if not pod.has_label_keys:
        return pod
    later = dict.fromkeys(OF_WORKLOAD, workload) | dict.fromkeys(OF_JOB if job else (), job)
    labels, spec = pod_spreading.as_foreseen(pod.labels, item["spec"], later)
    return read({"metadata": {**item["metadata"], "labels": labels}, "spec": spec})


def like(template: Pod, name: str) -> Pod:
    """Return another pod of a template, which does not exist yet and has ephemeral volumes of its own."""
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
    nodeName: str
    affinity: msgspec.Raw
    schedulingGroup: msgspec.Raw


class Skimmed(TypedDict, total=False):
    """What is decoded of every change of a pod: its name, and what `can_wait` and `is_idle` read.

    Most changes of a burst are replaced before they are read. Decoded whole, they would also keep the garbage collector busy.
    """

    metadata: _SkimmedMetadata
    spec: _SkimmedSpec


def can_wait(item: JsonObject) -> bool:
    """Return whether a pod is in no hurry to be read: it has no claim, no gate and no annotation of Muster."""
    spec = item.get("spec") or {}
    if spec.get("resourceClaims") or spec.get("schedulingGates"):
        return False
    notes = item["metadata"].get("annotations")
    return not (notes and any(key.startswith(names.PREFIX) for key in notes))


def is_idle(item: JsonObject) -> bool:
    """Return whether a new pod takes no room before kube-scheduler binds or refuses it.

    A DaemonSet names the node of its pod by an affinity. The pod of a PodGroup may wait for ours without any change.
    """
    return (item.get("spec") or {}).keys().isdisjoint(("nodeName", "affinity", "schedulingGroup"))


def _rules(metadata: JsonObject, spec: JsonObject) -> Mapping[str, Any]:
    """Return the fields of a `Pod` that say where it may run."""
    rules = {key: spec[key] for key in RULES if key in spec}
    # Each ungated pod has a node affinity. With its labels in the key, it would never be found in the cache.
    about_pods = "topologySpreadConstraints" in spec or (spec.get("affinity") or {}).keys() - {"nodeAffinity"}
    compared = ("namespace", "labels") if about_pods else ()
    own = {key: metadata[key] for key in compared if key in metadata}
    return _read_rules(msgspec.json.encode((own, rules)), _planned(metadata, spec))


@functools.lru_cache(maxsize=pod_resources.KNOWN)
def _read_rules(trimmed: bytes, planned: bool) -> Mapping[str, Any]:
    """Read metadata and a spec as JSON: what is not in the key of the cache can't count."""
    metadata, spec = msgspec.json.decode(trimmed)
    shared, loose = (pod_spreading.shared_rules(metadata, spec, pinned) for pinned in (True, False))
    return {
        "affine": bool(_required(spec)),
        "has_label_keys": pod_spreading.has_label_keys(spec),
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
    }


def _features(spec: JsonObject) -> Iterator[str]:
    """Yield what kube-scheduler asks of kubelets for a pod: k8s.io/component-helpers, ``nodedeclaredfeatures``."""
    containers = (*(spec.get("containers") or ()), *(spec.get("initContainers") or ()))
    rules = [rule.get("action") for each in containers for rule in each.get("restartPolicyRules") or ()]
    if "RestartAllContainers" in rules:
        yield "RestartAllContainersOnContainerExits"
    if spec.get("hostNetwork") and spec.get("hostUsers") is False:
        yield "UserNamespacesHostNetworkSupport"
    if any(mount.get("bindMountOptions") for each in containers for mount in each.get("volumeMounts") or ()):
        yield "VolumeBindMountOptions"


def _claimed(status: JsonObject) -> frozenset[str]:
    mappings = (status.get("extendedResourceClaimStatus") or {}).get("requestMappings") or ()
    return frozenset(mapping["resourceName"] for mapping in mappings)


def _nodes(metadata: JsonObject, spec: JsonObject, planned: bool) -> node_admission.Admission:
    """Return which nodes take a pod by what it says of them, and by the labels that its rules about other pods compare."""
    nodes, compared = node_selection.read(spec, pinned=planned), pod_spreading.labels(metadata, spec)
    return replace(nodes, selector=tuple(sorted({*nodes.selector, *compared}))) if compared else nodes


def _evicted(status: JsonObject) -> str:
    """Return the reason of the condition with which Muster marks pods that it deletes."""
    for condition in status.get("conditions") or ():
        # Earlier releases wrote only the condition of Kubernetes.
        ours = condition["type"] in (names.EVICTED, names.DISRUPTED) and condition["status"] == "True"
        if ours and (condition.get("message") or "").startswith(names.EVICTED_BY):
            return str(condition.get("reason") or "")
    return ""


def _disrupted(status: JsonObject, deleting: bool) -> str:
    """Return why a pod has to leave. The Eviction API writes its own reason over Muster's before it deletes the pod."""
    ours = _true(status, names.EVICTED) if deleting else {}
    return str((ours or _true(status, names.DISRUPTED)).get("reason") or "")


def _ended(status: JsonObject) -> str:
    states = [entry.get("state") or {} for entry in status.get("containerStatuses") or ()]
    return max(((state.get("terminated") or {}).get("finishedAt") or "" for state in states), default="")


def _stalled(status: JsonObject) -> str:
    """Say why a container of a pod that has not started can't be made, in words that stay the same between tries."""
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
    """Return a condition that holds; empty for one that does not."""
    conditions = status.get("conditions") or ()
    return next((each for each in conditions if each["type"] == kind and each["status"] == "True"), {})


def _is_false(status: JsonObject, kind: str) -> bool:
    """Return whether a condition is there and does not hold."""
    return any(each["type"] == kind and each["status"] == "False" for each in status.get("conditions") or ())


def controller(metadata: JsonObject) -> Owner:
    """Return the controlling owner of an object."""
    for owner_reference in metadata.get("ownerReferences") or ():
        if owner_reference.get("controller"):
            return Owner(
                owner_reference["apiVersion"], owner_reference["kind"], owner_reference["name"], owner_reference["uid"]
            )
    return Owner()


def _claim(entry: JsonObject, made: Mapping[str, str]) -> ClaimRef:
    name = entry["name"]
    direct = entry.get("resourceClaimName") or ""
    return ClaimRef(name, entry.get("resourceClaimTemplateName") or "", direct or made.get(name, ""))


def _planned(metadata: JsonObject, spec: JsonObject) -> bool:
    """Return whether a plan has pinned a pod: it does so, and writes the rank, with the same write that ungates it."""
    if names.PLANNED_RANK not in (metadata.get("annotations") or {}):
        return False
    return bool(_pinned(spec)) and all(gate["name"] != names.GATE for gate in spec.get("schedulingGates") or ())


def _loose_node(metadata: JsonObject, spec: JsonObject) -> str:
    """Return the node for which a pod was released without a pin, "" for other pods."""
    notes = metadata.get("annotations") or {}
    released = names.PLANNED_RANK in notes and not spec.get("schedulingGates")
    return str(notes.get(names.PLANNED_NODE, "")) if released else ""


def _unbound(status: JsonObject) -> str:
    """Return the message of kube-scheduler's refusal, or of the error that kept it from binding the pod."""
    for condition in status.get("conditions") or ():
        if condition["type"] == "PodScheduled" and condition.get("reason") in ("Unschedulable", "SchedulerError"):
            return str(condition.get("message") or "")
    return ""


def _pinned(spec: JsonObject) -> str:
    """Return the node that a required affinity term of one name leaves."""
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
    """Return when the newest of some pods was created, "" for none."""
    return max((pod.created for pod in members), default="")
