"""Kubernetes Events: their reasons, subjects, deduplication and rate limits. This module does no I/O.

Repeated Events are merged into a series (``events.k8s.io/v1``). Events beyond an object's rate limit are dropped and
counted.
"""

import collections
import enum
import hashlib
import math
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from scheduler.common.apiserver import timestamps
from scheduler.core.model import names
from scheduler.inputs.objects import claims, pods

API_VERSION = "events.k8s.io/v1"
NOTE_BYTES = 1024
"""Limit of the API for ``note``."""

WINDOW_S = 1800.0
"""A message that repeats after this long starts a new Event. The API server deletes Events after an hour."""

BURST, REFILL_S = 12, 20.0
"""The token bucket for the Events of one object: its size, and the seconds to refill one token."""

REMEMBERED = 4096
"""The maximum number of series, and of token buckets, in memory. The oldest are dropped first."""


class Reason(enum.Enum):
    """The reasons of Muster's Events. Each value holds the Event's `reason`, `type` and `action`."""

    GANG_PLANNED = ("GangPlanned", "Normal", "Planning")
    """The gang has a placement. The message gives its nodes, its topology domain and the predicted bandwidth. It also says
    how the devices are connected, and whether the cluster has a better place.

    Object: workload and pods
    """

    GANG_WAITING = ("GangWaiting", "Normal", "Planning")
    """The gang cannot start yet. The message says what it is waiting for, usually with a wait reason such as
    `InsufficientGPUs`.

    Object: workload and pods
    Remedy: Look up the reason, or run `kubectl muster explain`.
    """

    START_EXPECTED = ("StartExpected", "Normal", "Planning")
    """The estimated start time of a waiting gang is new, has changed or no longer applies. The GangPlacement has the
    current estimate in `status.starts`.

    Object: workload and pods
    """

    WORKLOAD_HELD = ("WorkloadHeld", "Normal", "Planning")
    """The workload was put on hold.

    Object: workload
    """

    WORKLOAD_RELEASED = ("WorkloadReleased", "Normal", "Planning")
    """The workload's hold was removed.

    Object: workload
    """

    PRIORITY_CHANGED = ("PriorityChanged", "Normal", "Planning")
    """An administrator has set, changed or removed the workload's PriorityOverride.

    Object: workload
    """

    QUEUE_STOPPED = ("StartsStopped", "Normal", "Planning")
    """A QueueStop has taken effect, so new gangs of its tenant, or of the whole cluster, do not start. The Event is in
    the namespace `kube-system`.

    Object: QueueStop
    """

    QUEUE_RESUMED = ("StartsResumed", "Normal", "Planning")
    """A QueueStop was removed, and no longer prevents gangs from starting. The Event is in the namespace `kube-system`.

    Object: QueueStop
    """

    ROOM_OFFERED = ("RoomOffered", "Normal", "Planning")
    """The gang could start if other gangs were preempted or moved. The message names them; nothing has been evicted.

    Object: workload and pods
    Remedy: Delete those gangs yourself, or let Muster act with `--preempt execute` or `--defragment execute`.
    """

    GANG_INCOMPLETE = ("GangIncomplete", "Warning", "Following")
    """The gang has been missing pods, claims or volumes for some time, or has lost pods, or its bound pods cannot
    start.

    Object: workload and pods
    Remedy: The message says what is missing. Read the Events of the pods and of their controller.
    """

    GANG_IDLE = ("GangIdle", "Warning", "Following")
    """The gang has used none of its GPUs for `--idle-after`. Its idle time limit, if it has one, counts from now.

    Object: workload and pods
    Remedy: Use the GPUs, or stop the workload.
    """

    GANG_HUNG = ("GangHung", "Warning", "Following")
    """The gang's GPUs have shown full utilisation at low power for `--idle-after`, as they do when a collective hangs.

    Object: workload and pods
    Remedy: Check the logs of all its pods, and restart the job if it makes no progress.
    """

    GANG_UNHEALTHY = ("GangUnhealthy", "Warning", "Following")
    """A pod of the gang is on a faulty GPU or node, or the node cannot start its container.

    Object: workload and pods
    Remedy: Delete the pod that the message names, or set `muster.dev/replace-unhealthy-pods: "true"`.
    """

    GANG_REJECTED = ("GangRejected", "Warning", "Planning")
    """The gang would not fit even if the cluster were empty, so it is not queued.

    Object: workload and pods
    Remedy: Look up the reason in the message, and change the workload or the cluster.
    """

    SCALE_UP_STALLED = ("ScaleUpStalled", "Warning", "Planning")
    """The gang is too large for the present nodes, and the autoscaler has added none for `--scale-up-s` seconds.

    Object: workload and pods
    Remedy: Check the limits of the node pool, the cloud's quota and the autoscaler's Events.
    """

    GANG_NOT_PLANNED = ("GangNotPlanned", "Warning", "Reading")
    """The pods request devices that Muster does not place, so kube-scheduler starts them one by one and not as a gang.

    Object: a pod and its controller
    Remedy: The message names the devices. For the GPUs of another DRA driver, add the driver to `--extra-drivers`.
    """

    GANG_INVALID = ("GangInvalid", "Warning", "Reading")
    """The workload contradicts itself or names an object that does not exist.

    Object: workload and pods
    Remedy: Correct the field that the message names.
    """

    GANG_ROLLED_BACK = ("GangRolledBack", "Warning", "Writing")
    """The gang's placement could not be written completely and was undone. The gang will be placed again.

    Object: workload and pods
    Remedy: If it repeats, correct the error that the message quotes.
    """

    GANG_NOT_BOUND = ("GangNotBound", "Warning", "Binding")
    """Pods of the gang have their devices, but could not be ungated or have not been bound to their nodes.

    Object: workload and pods
    Remedy: The message quotes the refusal of kube-scheduler or the API server. Check also that the pods'
        `schedulerName` names a running scheduler.
    """

    GANG_EVICTED = ("GangEvicted", "Warning", "Preempting")
    """Muster is evicting the gang's pods, and the message says why. The Event is recorded when the first pod begins to
    terminate.

    Object: workload and pods
    Remedy: Look up the eviction reason in the pods' condition `muster.dev/Evicted`. Pods without a controller must be
        applied again.
    """

    EVICTION_NOTICE = ("EvictionNotice", "Warning", "Preempting")
    """The gang has `muster.dev/notice-period`, and is about to be evicted. The message says when and why.

    Object: workload and pods
    Remedy: Save a checkpoint, and report it in `muster.dev/last-checkpoint`.
    """

    NOTICE_WITHDRAWN = ("EvictionNoticeWithdrawn", "Normal", "Preempting")
    """An eviction that an `EvictionNotice` had announced was cancelled.

    Object: workload and pods
    Remedy: None is needed.
    """

    EVICTION_BLOCKED = ("EvictionBlocked", "Warning", "Preempting")
    """The API server refuses both to evict and to delete the pod, so the pod keeps running. The message says whether Muster
    tries again, or has cancelled the eviction.

    Object: Pod
    Remedy: Allow Muster to delete pods in the admission policy or webhook that the message names.
    """

    EVICTION_FORCED = ("EvictionForced", "Warning", "Preempting")
    """The Eviction API refused to evict a pod, usually because of a PodDisruptionBudget, so Muster deleted the pod.

    Object: Pod
    Remedy: To protect a gang from preemption, set `muster.dev/preemptible: "false"`.
    """

    GANG_SHRUNK = ("GangShrunk", "Warning", "Preempting")
    """Muster deleted some pods of the gang: those whose capacity another gang needs, or those of a subgroup that
    is below its minimum. Muster leaves the other pods running. The message says so if the remaining pods are too few to
    work, or if the job has too few retries left.

    Object: workload and pods
    Remedy: Usually none: the gang grows again when capacity is free. If a Job lacks retries, give it a
        `podFailurePolicy` that ignores `DisruptionTarget`.
    """

    PODS_REPLACED = ("PodsReplaced", "Warning", "Following")
    """Muster deleted pods that could not run, so that their controller recreates them. Their node is gone or
    unreachable, their driver is gone, their claim was replaced, or they missed the webhook.

    Object: workload and pods
    Remedy: Check the node that the message names. Pods without a controller must be applied again.
    """

    STARTED_WITHOUT_MUSTER = ("StartedWithoutMuster", "Warning", "Reading")
    """kube-scheduler bound some pods of a job before its namespace was managed, or while Muster was down, and the other
    pods do not fit. If the job is older than the namespace's label, Muster does not manage it, so two such jobs can block
    each other. Otherwise Muster evicts it a minute later, and it waits in the queue as a whole.

    Object: the controller of the pending pods, or else one of the job's pods
    Remedy: If the job is older than the label and its pods need each other, suspend and resume it, or recreate it.
    """

    SET_ASIDE = ("SetAside", "Warning", "Reading")
    """Muster hit an internal error while processing this object, or cannot read it or something that it depends on.
    Running pods keep their devices.

    Object: a gang's first pod and its controller, or the node or other object
    Remedy: The scheduler's log has the error. A change to the object makes Muster try again.
    """

    SCHEDULER_ABSENT = ("SchedulerAbsent", "Warning", "Reading")
    """A pod of a managed namespace has waited for 30 seconds or more, and the scheduler in its `schedulerName` has
    neither bound nor refused it or a later pod. That scheduler is probably not installed, or down.

    Object: the pod, and its controller
    Remedy: Start that scheduler, or recreate the workload with `schedulerName: default-scheduler`.
    """

    ANNOTATION_NOT_READ = ("AnnotationNotRead", "Warning", "Reading")
    """An annotation or field has no effect: it is misspelt, has an unreadable value, or is a setting of another
    scheduler that Muster does not support.

    Object: workload and pods, or the object with the annotation
    Remedy: Correct or remove the annotation or field that the message names.
    """

    LEVEL_MISSING = ("LevelMissing", "Warning", "Reading")
    """A preferred level, a pod anti-affinity or a spread rule has no effect, because its label is on no node or is not
    a topology level.

    Object: workload and pods
    Remedy: Label the nodes, use another key, or set `--level-labels` to the labels of all levels, including this one.
    """

    NO_GANG = ("NoGang", "Warning", "Reading")
    """A pod seems to belong with other pods, but Muster does not recognise them as a gang. Some of them may hold GPUs
    while the others wait.

    Object: workload and pods
    Remedy: Set the annotations `muster.dev/gang-name` and `muster.dev/gang-size` on all of them.
    """

    WHOLE_GPU_ASKED = ("WholeGPUAsked", "Normal", "Reading")
    """A claim requests an amount of GPU memory without `milli`, so it gets a whole GPU that has that much memory.

    Object: workload and pods
    Remedy: For a fraction of a GPU, add `milli: "1"` to the request's `capacity.requests`.
    """

    EVICTIONS_COUNT = ("EvictionsCount", "Warning", "Following")
    """The Job may not survive an eviction, so by default it stays within its tenant's quota. For example, it is a work
    queue, has a deadline, or has a `podFailurePolicy` that fails it on the exit code of an evicted pod.

    Object: Job
    Remedy: Change the fields that the message names.
    """

    BORROWS_WITHOUT_RESTART = ("BorrowingWithoutRestart", "Warning", "Following")
    """The gang is borrowing GPUs, although it may not survive a reclaim. Usually its tenant has no quota that could hold
    it. It may also have started without Muster, or before the quota was lowered.

    Object: workload and pods
    Remedy: Raise the tenant's `nominal` quota, or change the workload as the message says. To accept the risk without
        this warning, set `muster.dev/may-borrow: "true"`.
    """

    BACKFILLS = ("BackfillStarted", "Normal", "Following")
    """The job has started on nodes that are reserved for a gang that has waited for a long time. Muster evicts the job
    with the reason `BackfillEnded` if that lets the other gang start.

    Object: workload and pods
    Remedy: None is needed, but save checkpoints if the job runs for long. With `muster.dev/preemptible: "false"`, a job
        is never evicted in this way, and may have to wait for other nodes instead.
    """

    QUOTA_EXCEEDED = ("QuotaExceeded", "Warning", "Following")
    """This pod takes its tenant above its quota. Either it bypassed Muster's queue, or a shared ResourceClaim is now
    charged to it, because the pod that first used the claim is gone. The message says if Muster is going to evict it.

    Object: Pod
    Remedy: Raise the tenant's quota, or delete some of its pods.
    """

    ROLLOUT_BLOCKED = ("RolloutBlocked", "Warning", "Following")
    """An updated replica of a service is waiting for capacity or quota, and the old replicas stay until it is ready.

    Object: Deployment, StatefulSet or LeaderWorkerSet
    Remedy: Set `maxSurge: 0` and `maxUnavailable: 1`, or add capacity or quota for one more replica.
    """

    QUOTA_NOT_APPLIED = ("QuotaNotApplied", "Warning", "Reading")
    """A ResourceQuota limits an extended resource such as `nvidia.com/gpu`, but the pods use claims, which it does not
    count.

    Object: ResourceQuota
    Remedy: Add a limit for the DeviceClass that the message names.
    """

    WORKLOAD_INADMISSIBLE = ("WorkloadInadmissible", "Warning", "Reading")
    """Kueue can never admit the Workload as it is configured, because it expects an extended resource where Muster's
    webhook creates claims.

    Object: Kueue Workload and its owner
    Remedy: Change Kueue's configuration as the message says.
    """

    DEVICE_CONFLICT = ("DeviceConflict", "Warning", "Verifying")
    """A device that cannot be shared is allocated to two claims, usually because another scheduler also allocates it.

    Object: ResourceClaims, their pods, or the workload
    Remedy: If Muster does not replace its own pod, delete one of the pods. Check that the ValidatingAdmissionPolicy
        `muster-device-fence` exists.
    """

    NODE_UNHEALTHY = ("NodeUnhealthy", "Warning", "Verifying")
    """The node reports a health problem, so Muster uses the node only as a last resort, or places no new gangs on it.

    Object: Node
    Remedy: Repair the node, or override a false signal with the node annotation `muster.dev/ignore-health-signals`.
    """

    NODE_LABELS_ABSENT = ("NodeLabelsAbsent", "Warning", "Verifying")
    """The node has lacked a label for its GPU model or topology for ten minutes or more. Muster uses the last value.

    Object: Node
    Remedy: Check the program that sets the label. To make Muster forget the label, set it to an empty value.
    """

    TOPOLOGY_MANAGER_REJECTED = ("TopologyManagerRejected", "Warning", "Verifying")
    """The kubelet rejected a pod because its GPUs could not be aligned, so Muster avoids such placements from now on.

    Object: Node
    Remedy: Publish NodeResourceTopology objects. After a change of the policy, set `muster.dev/faults-cleared` on the node.
    """

    HEALTH_SIGNAL_IGNORED = ("HealthSignalIgnored", "Warning", "Verifying")
    """So many GPU nodes report the same health problem that Muster treats it only as a hint, and does not exclude them.

    Object: one of the Nodes
    Remedy: Check the agent that sets the signal. If the nodes are really faulty, cordon them.
    """

    DEVICE_NOT_OWNED = ("DeviceNotOwned", "Warning", "Verifying")
    """Devices that only Muster should allocate lack the taint `muster.dev/owned`, so kube-scheduler can give them to
    any pod.

    Object: Node
    Remedy: Check the chart value `ownership`, and run `kubectl muster doctor`.
    """

    def __init__(self, word: str, severity: str, action: str) -> None:
        self.word, self.severity, self.action = word, severity, action


@dataclass(frozen=True, slots=True)
class Subject:
    """The object that an Event is about. `namespace` is empty for cluster-scoped objects."""

    api_version: str
    kind: str
    namespace: str
    name: str
    uid: str

    @classmethod
    def pod(cls, pod: pods.Pod) -> Subject:
        return cls("v1", "Pod", pod.namespace, pod.name, pod.uid)

    @classmethod
    def claim(cls, claim: claims.Claim) -> Subject:
        return cls("resource.k8s.io/v1", "ResourceClaim", claim.namespace, claim.name, claim.uid)

    @classmethod
    def owner(cls, namespace: str, owner: pods.Owner) -> Subject:
        return cls(owner.api_version, owner.kind, namespace, owner.name, owner.uid)

    @classmethod
    def placement(cls, namespace: str, name: str, uid: str) -> Subject:
        return cls(names.API_VERSION, names.KIND, namespace, name, uid)

    @property
    def place(self) -> str:
        """Return the namespace for the object's Events.

        Kubernetes allows two for cluster-scoped objects. A team may work in ``default``, and Muster's objects name tenants.
        """
        return self.namespace or ("kube-system" if self.api_version == names.API_VERSION else "default")

    @property
    def reference(self) -> dict[str, str]:
        """Return the ObjectReference for an Event's `regarding` field."""
        fields = {"apiVersion": self.api_version, "kind": self.kind, "name": self.name, "uid": self.uid}
        return fields | ({"namespace": self.namespace} if self.namespace else {})


@dataclass(frozen=True, slots=True)
class Series:
    """An Event with the number of times that it was recorded.

    Attributes
    ----------
    name : str
        The name of the Event object, which is the same for the whole series.
    first, last : float
        The Unix times of the first and the latest occurrence.
    """

    name: str
    subject: Subject
    reason: Reason
    note: str
    first: float
    last: float
    count: int = 1

    def body(self, instance: str) -> dict[str, Any]:
        """Return the Event object for a create request."""
        fields = {
            "apiVersion": API_VERSION,
            "kind": "Event",
            "metadata": {"name": self.name, "namespace": self.subject.place},
            "eventTime": timestamps.micro_timestamp(self.first),
            "reportingController": names.MANAGER,
            "reportingInstance": instance[:128],
            "action": self.reason.action,
            "reason": self.reason.word,
            "type": self.reason.severity,
            "regarding": self.subject.reference,
            "note": self.note,
        }
        return fields | (dict(self.change()) if self.count > 1 else {})

    def change(self) -> Mapping[str, Any]:
        """Return the merge patch that updates the Event's series count and last observed time."""
        return {"series": {"count": self.count, "lastObservedTime": timestamps.micro_timestamp(self.last)}}


class Ledger:
    """Deduplicates and rate-limits Events. Series are keyed by a hash, because subjects and notes would take megabytes."""

    def __init__(self, window_s: float = WINDOW_S, burst: int = BURST, refill_s: float = REFILL_S) -> None:
        self.window_s, self.burst, self.refill_s = window_s, burst, refill_s
        self.dropped = 0
        self._series: collections.OrderedDict[bytes, tuple[float, float, int]] = collections.OrderedDict()
        self._rates: collections.OrderedDict[Subject, tuple[float, float]] = collections.OrderedDict()

    def record(self, subject: Subject, reason: Reason, note: str, now: float) -> Series | None:
        """Count one occurrence of an Event, and return the series to write now, or None if it is rate-limited or skipped.

        A series is written only when its count reaches a power of two, so a repeating message costs few writes.
        """
        note = _cut(note)
        key = _digest(subject, reason, note)
        first, last, count = self._series.get(key, (now, -math.inf, 0))
        if now - last > self.window_s:
            if not self._affordable(subject, now):
                self.dropped += 1
                return None
            first, count = now, 0
        count += 1
        _remember(self._series, key, (first, now, count))
        if count & (count - 1):
            return None
        return Series(_name(subject, reason, note, first), subject, reason, note, first, now, count)

    def forget(self, series: Series) -> None:
        """Forget a series whose Event could not be written, so that the next Event starts a new one."""
        self._series.pop(_digest(series.subject, series.reason, series.note), None)

    def _affordable(self, subject: Subject, now: float) -> bool:
        """Take a token from the subject's rate limit bucket, and return whether one was available."""
        tokens, since = self._rates.get(subject, (float(self.burst), now))
        tokens = min(float(self.burst), tokens + (now - since) / self.refill_s)
        enough = tokens >= 1.0
        _remember(self._rates, subject, (tokens - enough, now))
        while next(iter(self._rates.values()))[1] < now - self.burst * self.refill_s:  # drop refilled buckets
            self._rates.popitem(last=False)
        return enough


def _remember(cache: collections.OrderedDict[Any, Any], key: object, value: object) -> None:
    cache[key] = value
    cache.move_to_end(key)
    while len(cache) > REMEMBERED:
        cache.popitem(last=False)


def _cut(note: str) -> str:
    """Truncate a note to `NOTE_BYTES` without splitting a UTF-8 character."""
    whole = note.encode()
    return note if len(whole) <= NOTE_BYTES else whole[: NOTE_BYTES - 3].decode(errors="ignore") + "..."


def _digest(subject: Subject, reason: Reason, note: str) -> bytes:
    text = "\0".join((*subject.reference.values(), reason.word, note))
    return hashlib.blake2b(text.encode(), digest_size=15).digest()


def _name(subject: Subject, reason: Reason, note: str, now: float) -> str:
    """Return a unique Event name, even if objects of different kinds have the same name."""
    text = "\0".join((subject.kind, subject.uid, reason.word, note, str(now)))
    return f"{subject.name[:200].rstrip('.-')}.{hashlib.sha256(text.encode()).hexdigest()[:16]}"
