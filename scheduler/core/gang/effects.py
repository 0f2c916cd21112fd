"""The decision machine's outputs. The control loop carries them out in order and makes no decisions itself."""

from dataclasses import dataclass, field
from enum import Enum

from scheduler.core.gang.eviction_rules import EvictionRule
from scheduler.core.model import gangs, reasons
from scheduler.core.placement import placements


class Eviction(Enum):
    """Why a gang, or some of its pods, are evicted.

    Each member is a row: the code for the pods' conditions and the metric's label, which is the member's value, the
    `rule`, and the text for the manual.
    """

    _value_: str
    rule: EvictionRule

    def __new__(cls, code: str, rule: EvictionRule) -> Eviction:
        reason = object.__new__(cls)
        reason._value_, reason.rule = code, rule
        return reason

    PREEMPTED = (
        "PreemptedByPriority",
        EvictionRule(
            "preempted by a higher-priority gang",
            because="that workload has a higher priority",
            chosen=True,
            preempts=True,
            for_capacity=True,
        ),
    )
    """The gang was preempted by a higher-priority gang, and is queued again.

    Remedy: To protect a gang, submit it with a higher `priorityClassName`, set `muster.dev/preemptible: "false"`, or
        give its tenant a `minRuntime`.
    """

    RECLAIMED = (
        "QuotaReclaimed",
        EvictionRule(
            "another tenant reclaimed the GPUs that its tenant had borrowed",
            because="{tenant} has borrowed GPUs beyond its quota, and {other} needs them back",
            caps_grace=True,
            chosen=True,
            preempts=True,
            for_capacity=True,
        ),
    )
    """The gang's tenant had borrowed GPUs, and the tenant that owns the quota needed them back. Usually the gang itself
    was borrowing. A small job within the quota can be evicted instead if it is on a node that the owner needs; another
    small job of the same tenant then takes its place in the quota.

    Remedy: Raise the `nominal` quota of the gang's tenant if its gangs must not depend on borrowing.
    """

    SHORTAGE = (
        "QuotasExceedCapacity",
        EvictionRule(
            "the tenants' quotas add up to more than the usable GPUs, and another tenant's service needs its GPUs",
            chosen=True,
            preempts=True,
            for_capacity=True,
        ),
    )
    """The tenants' quotas add up to more than the usable GPUs, and a service within its quota did not fit. Such a
    service may preempt lower-priority jobs of any tenant, even jobs that are within their tenant's quota.

    Remedy: Repair or uncordon nodes, lower the `nominal` quotas, or raise the job's priority to that of the service.
    """

    FAIR_SHARE = (
        "FairSharing",
        EvictionRule(
            "its tenant is borrowing more than its fair share, and another tenant is waiting",
            because="{tenant} is borrowing more than its fair share, and {other} is waiting",
            caps_grace=True,
            chosen=True,
            preempts=True,
            for_capacity=True,
        ),
    )
    """The gang's tenant was borrowing more than its fair share while another tenant was waiting.

    Remedy: Raise the tenant's `weight` or its `nominal` quota.
    """

    NODE_FAILED = "NodeFailed", EvictionRule("one of its nodes failed", in_metric=False)
    """A node of the gang failed. You see this reason only in the simulator. In a cluster, the reason is
    `NodeUnreachable`.

    Remedy: None is needed. The gang is queued again.
    """

    NODE_UNREACHABLE = (
        "NodeUnreachable",
        EvictionRule(
            "one of its nodes is unreachable",
            pod_condition="the node of this pod is unreachable, so Muster is removing the pod without waiting for its kubelet",
            pods_message="{workload} is losing {pods}, because node {nodes} is unreachable. {recreation}.",
            in_metric=False,
            uses_budget=False,
            by_force=True,
        ),
    )
    """The pod's node was off, or unreachable for at least `--dead-node-after`, so Muster deleted the pod by force. A Job
    does not count it as a failure.

    Remedy: Repair the node. If it is only cut off from the network, shut it down: the pod's containers may still be
        running there.
    """

    NOT_RECOVERED = (
        "NodeNotReplaced",
        EvictionRule("it has lost a node, and its other pods have been holding their GPUs in vain for several minutes"),
    )
    """The gang lost a node and could not be made whole within ten minutes, so its remaining pods released their GPUs.
    The gang is queued ahead of the others of its priority, and gets the node back if it returns.

    Remedy: Repair the node, or add another. If the lost pod is still `Terminating`, follow the gang's status.
    """

    DEVICE_FAILED = (
        "DeviceFailed",
        EvictionRule(
            "one of its devices failed",
            pod_condition="the driver on this pod's node is gone, so the pod can't start; its replacement gets other devices",
            pods_message=(
                "{workload} cannot start pods with claims, because no driver publishes the devices of node {nodes}. "
                "{some_deleted}, to be recreated."
            ),
            in_metric=False,
            uses_budget=False,
        ),
    )
    """A device of the gang failed, or its driver left the node before the pods had started.

    Remedy: Check the driver's pod and the Events of the node. The replacement pods get other devices.
    """

    UNHEALTHY = (
        "Unhealthy",
        EvictionRule(
            "a GPU or node is faulty, and the workload is annotated to have its unhealthy pods replaced",
            pod_condition="this pod's GPU or node is faulty; Muster keeps the rest of its gang running",
            in_metric=False,
            waits_for_budget=True,
        ),
    )
    """The pod's GPU or node was faulty, and its workload has the annotation `muster.dev/replace-unhealthy-pods`.

    Remedy: Repair the node that the gang's Event `GangUnhealthy` names.
    """

    NODE_REMOVED = (
        "NodeRemoved",
        EvictionRule(
            "one of its nodes or devices is no longer in the cluster",
            pod_condition="the node of this pod left the cluster; Muster keeps the rest of its gang running",
            pods_message="{workload} is losing {pods}, because {nodes} {left_or_closed}. {new_place}.",
            uses_budget=False,
        ),
    )
    """A node or a device of the gang has left the cluster, or the node of a pod that had not started can no longer
    start pods.

    Remedy: None is needed if a controller recreates the pods. Otherwise, apply them again.
    """

    MOVED = (
        "MovedToMakeRoom",
        EvictionRule(
            "it is being moved so that another gang fits, and its new devices are already reserved",
            gang_message="{workload} is being moved to free its nodes{for_whom}. {restart}.",
            chosen=True,
            for_capacity=True,
            waits_for_budget=True,
        ),
    )
    """The gang was moved so that another gang fits. Its new devices are already reserved.

    Remedy: To keep a gang in place, set `muster.dev/preemptible: "false"`. Without `--defragment execute`, Muster moves
        only gangs that can resume from a checkpoint. With `--preempt execute`, it also moves the replicas of a service,
        one at a time.
    """

    BACKFILL = (
        "BackfillEnded",
        EvictionRule(
            "it was running on nodes that are reserved for another gang, which can start now",
            chosen=True,
            preempts=True,
            for_capacity=True,
        ),
    )
    """The job can restart, so it was allowed to start on nodes that were reserved for a long-waiting gang. That gang can
    start now. The evicted job is queued again at its former position.

    Remedy: None is needed. With `muster.dev/preemptible: "false"`, a job waits for other nodes instead.
    """

    SPARE = (
        "SpareReplica",
        EvictionRule(
            "its unit of serving needs these GPUs for a role that has no replica, and cannot serve without that",
            for_capacity=True,
            waits_for_budget=True,
        ),
    )
    """The replica's unit of serving had no replica of another role, such as decode, and that did not fit otherwise.

    Remedy: None is needed. The replica starts again when there is capacity or quota for it.
    """

    YIELDED = (
        "YieldedToShorterJob",
        EvictionRule(
            "it can resume from a checkpoint, and was preempted for a job that is expected to be much shorter",
            because="it can resume from a checkpoint and is expected to keep running for much longer than that workload",
            caps_grace=True,
            chosen=True,
            preempts=True,
            for_capacity=True,
        ),
    )
    """The gang was preempted for a much shorter job that had no other way to start. This happens only to a gang that
    can resume from a checkpoint, has run for at least an hour since its last start, and is expected to keep running for
    at least three times as long as that job. Each eviction doubles that hour. The gang is queued again at its former
    position.

    Remedy: None is needed. To prevent it, set `muster.dev/resumable: "false"`, or give the gang a higher priority.
    """

    MEMBER_LOST = (
        "MemberNotReplaceable",
        EvictionRule("a pod was lost, and the gang's topology domain has no capacity for a replacement"),
    )
    """The gang lost a pod, and its replacement does not fit into the domain in which the other pods run. The whole gang
    is placed again.

    Remedy: Keep spare capacity in each domain, or set `muster.dev/min-member` so that the gang can run with fewer pods.
    """

    NOT_BOUND = (
        "NotBound",
        EvictionRule(
            "some of its pods were not bound",
            pod_condition="this pod was not bound to its planned node; Muster keeps the rest of its gang running",
            gang_event="GangNotBound",
            gang_message="{workload} could not start: {detail}. {given_up}.",
            pods_event="GangNotBound",
            pods_message="{workload} could not start: {detail}. {given_up}.",
            status="NotBound",
            uses_budget=False,
            with_companions=False,
        ),
    )
    """The gang's pods were ungated, but were not bound to their nodes within `--bind-s` seconds.

    Remedy: Read the gang's `GangNotBound` Events, which quote why kube-scheduler refused the pods.
    """

    CLAIM_REPLACED = (
        "ClaimReplaced",
        EvictionRule(
            "one of its claims was replaced",
            pod_condition="a claim of this bound pod has no devices, so the pod can't start; its replacement gets devices",
            pods_message="in {workload}, {claim_replaced}. {given_up}.",
            in_metric=False,
            uses_budget=False,
        ),
    )
    """The ResourceClaim of a bound pod was replaced by one without devices, so the pod could never start.

    Remedy: None is needed if a controller recreates the pod. Find out what deleted the claim.
    """

    CLAIM_REFUSED = (
        "ClaimRefused",
        EvictionRule(
            "the DRA driver refuses to prepare one of its ResourceClaims",
            pod_condition="the node's driver refuses this pod's claim, so the pod can't start; its replacement avoids the node",
            pods_message="{workload} could not start, because the driver keeps refusing a claim of a bound pod. {given_up}.",
            in_metric=False,
            uses_budget=False,
        ),
    )
    """Muster's driver has refused to prepare a claim of a bound pod for `--bind-s` seconds. The pod's replacement
    avoids the node.

    Remedy: Correct the error in the pod's Event `FailedPrepareDynamicResources`.
    """

    DEVICE_TAKEN = (
        "DeviceTaken",
        EvictionRule(
            "another scheduler has allocated one of its devices too",
            pod_condition="another scheduler has allocated this pod's device too; its replacement gets other devices",
            in_metric=False,
        ),
    )
    """Another scheduler allocated a device of a pod that Muster had ungated, but that had not started yet. Muster gives
    way, and the replacement gets other devices. A Job does not count this as a failure.

    Remedy: None is needed. If it happens often, check that the ValidatingAdmissionPolicy `muster-device-fence` exists.
    """

    STRANDED = (
        "MemberStranded",
        EvictionRule(
            "the gang does not fit next to its CPU-only pods, but fits elsewhere once those pods are recreated",
            pod_condition=(
                "the rest of the gang does not fit next to this pod; its replacement will be placed together with "
                "the gang"
            ),
            in_metric=False,
            waits_for_budget=True,
        ),
    )
    """A head or launcher pod had started, but its workers no longer fit on the nodes that their affinity to that pod
    allows. The whole gang would have fitted elsewhere for `--bind-s` seconds.

    Remedy: None is needed. The pod's controller recreates it, and the whole gang is placed again.
    """

    STALE_SUBGROUP = (
        "SubgroupBelowMinimum",
        EvictionRule(
            "a subgroup is below its minimum while other gangs are waiting",
            pod_condition="the subgroup of this pod is below its minimum; its gang continues without that subgroup",
            pods_event="GangShrunk",
            pods_message=(
                "{workload} is losing {pods}{for_whom}, because subgroup {detail} is below its minimum while other "
                "gangs are waiting. The subgroup rejoins when its pods exist and fit."
            ),
            in_metric=False,
        ),
    )
    """A subgroup of the gang was below its minimum size while other gangs were waiting, so its remaining pods were
    deleted.

    Remedy: Find out why the subgroup lost pods. It rejoins the gang once all its pods exist and fit.
    """

    WEBHOOK_MISSED = (
        "WebhookMissed",
        EvictionRule(
            "they were created without Muster's webhook",
            pod_condition="this pod was created without Muster's webhook; its replacement gets its devices",
            pods_message=(
                "pending pods were created without Muster's webhook (it was down, or the pods are older than the "
                "namespace's label or Muster's upgrade), so Muster is deleting them to have them recreated: {names}"
            ),
            in_metric=False,
            uses_budget=False,
            untracked=True,
        ),
    )
    """The pods were created without passing Muster's webhook, so they had neither the scheduling gate nor claims.
    Muster deleted them so that their controller recreates them.

    Remedy: None is needed after you label a namespace or upgrade Muster. Otherwise, check the webhook with `kubectl
        muster doctor`.
    """

    OVER_LIMIT = (
        "TenantLimitExceeded",
        EvictionRule(
            "it started without Muster, and its tenant is using more GPUs than its limit allows",
            pods_event="GangShrunk",
            caps_grace=True,
        ),
    )
    """The pods started without Muster, for example while it was down, and took their tenant above its limit. Muster
    evicts the newest such pods. If a controller recreates them, they wait in the queue.

    Remedy: Raise the tenant's `nominal` quota or its `borrowingLimit`. Apply pods without a controller again.
    """

    OTHER_SCHEDULER_OVER_LIMIT = (
        "OtherSchedulerOverLimit",
        EvictionRule(
            "they name another gang scheduler, and their tenant is using more GPUs than its limit allows",
            pods_event="GangEvicted",
            pod_condition="this pod bypassed Muster's queue, and its tenant is using more GPUs than its limit allows",
            pods_message="pods are being evicted, because {why}; use default-scheduler to queue them: {names}",
            in_metric=False,
            uses_budget=False,
            caps_grace=True,
            untracked=True,
            spares_bound=False,
        ),
    )
    """The pods were created in a managed namespace with the `schedulerName` of another gang scheduler, for example while
    Muster was down, and took their tenant above its limit. Muster evicts the newest such gangs, each as a whole.

    Remedy: Set `schedulerName` to `default-scheduler`, so that the pods wait in the queue, or raise the tenant's limit.
    """

    PARTLY_STARTED = (
        "PartlyStarted",
        EvictionRule("it started without Muster with too few pods to work, and its other pods cannot start"),
    )
    """Some of the gang's pods started without Muster, for example while it was down, and there was no quota or no
    capacity for the rest of its minimum. The running pods would have kept their GPUs idle.

    Remedy: The gang waits in the queue as a whole, and its status says what it lacks. Apply pods without a controller
    again.
    """

    PENDING_OVER_QUOTA = (
        "PendingOverQuota",
        EvictionRule(
            "they bypassed the queue, and their tenant has no quota for them",
            pod_condition="this pod bypassed Muster's queue, and its tenant has no quota for it; create it again",
            pods_message="pending pods are being deleted, because {why}; create them again to queue them: {names}",
            in_metric=False,
            uses_budget=False,
            untracked=True,
        ),
    )
    """The pod was created without Muster's gate, and no controller would recreate it. It had not started, and would have
    taken the next free GPUs, beyond its tenant's limit or from a tenant that was waiting within its quota.

    Remedy: Create the pod again. It then waits in the queue.
    """

    TIME_LIMIT = (
        "TimeLimitExceeded",
        EvictionRule(
            "it has reached its time limit",
            gang_message="{workload} is being evicted, because {why} of {detail}. {outlook}.",
            status="TimeLimitExceeded",
            requeues=False,
            caps_grace=True,
        ),
    )
    """The gang reached its hard time limit. A job fails with this reason, and does not start again.

    Remedy: Raise the limit (`muster.dev/time-limit`, the tenant's `timeLimit`, or `--time-limit`), and recreate the
        workload.
    """

    SOFT_LIMIT = (
        "SoftTimeLimitExceeded",
        EvictionRule("it is past its soft time limit, and another gang is waiting", for_capacity=True, caps_grace=True),
    )
    """The gang had run past its soft time limit, and another gang was waiting. It is queued again.

    Remedy: Raise the limit: `muster.dev/soft-time-limit`, the tenant's `softTimeLimit`, or `--soft-time-limit`.
    """

    IDLE = (
        "IdleTimeLimitExceeded",
        EvictionRule("its GPUs are idle, and another gang is waiting", for_capacity=True, caps_grace=True),
    )
    """The gang's GPUs stayed idle after a warning, and a waiting gang could start on them. The idle gang is queued
    again. It may neither reserve nodes nor preempt until the other gang ends, or for at most a day.

    Remedy: Stop workloads that do not use their GPUs, or raise the tenant's `idleTimeLimit` or `--idle-time-limit`.
    """

    RESERVED = (
        "NodesReserved",
        EvictionRule(
            "a Reservation has started on its nodes",
            gang_message=(
                "{workload} is being evicted{for_whom}, because {reservation} has started on its nodes. {outlook}."
            ),
            caps_grace=True,
            for_capacity=True,
        ),
    )
    """A Reservation for maintenance or for another tenant started on the gang's nodes. The gang is queued again.

    Remedy: Set `muster.dev/expected-seconds` or `muster.dev/time-limit`, so that the gang starts only on nodes where it
        can finish.
    """

    def as_preemption_if_same_tenant(self, victim: gangs.Gang, preemptor: gangs.Gang) -> Eviction:
        """Return `PREEMPTED` if both gangs belong to one tenant, which cannot reclaim from itself, and otherwise this reason."""
        return Eviction.PREEMPTED if victim.tenant == preemptor.tenant else self


REASONS_WITH_CHOSEN_VICTIM = tuple(reason for reason in Eviction if reason.rule.chosen)
"""The eviction reasons for which the victim is selected among several candidates, by least cost."""


@dataclass(frozen=True, slots=True)
class Start:
    """The decision to start a gang: allocate its devices, restrict each pod to its node, and remove the scheduling gates.

    `decision` is the sequence number of this start, and `because` describes the triggering event.
    """

    gang: gangs.Gang
    placement: placements.Placement
    decision: int
    because: str


@dataclass(frozen=True, slots=True)
class Wait:
    """Report why a gang waits. Emitted at the first rejection and when the reason changes; see `refusal_changes`."""

    gang: gangs.Gang
    rejection: reasons.Rejection
    because: str


@dataclass(frozen=True, slots=True)
class Reject:
    """Report that the gang can never run in this cluster. It is not queued."""

    gang: gangs.Gang
    rejection: reasons.Rejection
    because: str


@dataclass(frozen=True, slots=True)
class Claimant:
    """The gang, with its tenant, for which others are evicted. For a tenant's reservation, `gang` is "".

    `in_exchange` means that the victim is within its tenant's quota, and is evicted in place of a borrower. With
    `lost_stages`, it is evicted only because its unit of serving loses the last replica of these. Only messages use the
    two, so they are not in the decision log.
    """

    gang: str
    tenant: str
    in_exchange: bool = field(default=False, compare=False)
    lost_stages: tuple[str, ...] = field(default=(), compare=False)

    @classmethod
    def from_gang(cls, gang: gangs.Gang) -> Claimant:
        return cls(gang.name, gang.tenant)


@dataclass(frozen=True, slots=True)
class Evict:
    """The decision to evict all pods of a gang. Its devices already count as free, and it keeps its queue position.

    Attributes
    ----------
    lost_gpu_s : int
        GPU-seconds since the last checkpoint, if the victim was chosen by cost. Otherwise 0.
    spared : str
        Why gangs with less to lose were not chosen, or "" if there were none. They have a higher priority
        (``priority``), have a disruption budget (``budget``), cannot start elsewhere (``resident``), would not
        restart (``final``), or hold no suitable devices (``place``). Only gangs with quota or nodes that the preemptor
        can use are compared.
    requested : bool
        Whether this answers `events.EvictionRequested`. Such a gang backs off before it is requeued. So does a gang at
        its time limit, which the caller cancels meanwhile unless it is a service.
    detail : str
        The request's detail, the time limit, or the name of the advance reservation that needs the nodes.
    by : Claimant or None
        For whom the gang is evicted. None for a failure, a hard time limit or maintenance.
    """

    gang: gangs.Gang
    placement: placements.Placement
    reason: Eviction
    because: str
    lost_gpu_s: int = 0
    spared: str = ""
    requested: bool = False
    detail: str = ""
    by: Claimant | None = None


@dataclass(frozen=True, slots=True)
class GangName:
    """Names the gang whose pods are to be evicted.

    Only the name is given, because the scheduler may have neither queued nor allocated the gang, for example if its
    bound pods have no devices.
    """

    name: str


@dataclass(frozen=True, slots=True)
class EvictPods:
    """Evict some pods of a gang, given by UID. The gang keeps its allocation until an `events.GangChanged` updates it."""

    gang: GangName
    pods: tuple[str, ...]
    reason: Eviction
    because: str
    detail: str = ""
    by: Claimant | None = None


@dataclass(frozen=True, slots=True)
class Expire:
    """The decision to undo the API writes of a gang start that was not confirmed in time. The gang is queued again."""

    gang: gangs.Gang
    placement: placements.Placement
    because: str


@dataclass(frozen=True, slots=True)
class Refill:
    """Update a running gang's allocation: new pods get devices or some pods lose them, and the rest keep theirs.

    Attributes
    ----------
    placement : Placement
        The new placement of the whole gang.
    ranks : tuple of int
        The ranks of the new pods.
    keeps : tuple of int
        If the gang shrinks, the previous ranks of its remaining pods. Otherwise ().
    shrunk : Eviction or None
        The reason to evict the removed pods, if another gang gets their devices.
    by : Claimant or None
        That other gang.
    """

    gang: gangs.Gang
    placement: placements.Placement
    ranks: tuple[int, ...]
    decision: int
    because: str
    keeps: tuple[int, ...] = ()
    shrunk: Eviction | None = None
    by: Claimant | None = None


@dataclass(frozen=True, slots=True)
class Conflict:
    """Report that a gang found running cannot be tracked, because its devices are allocated to another gang or pod."""

    gang: gangs.Gang
    detail: str
    because: str


@dataclass(frozen=True, slots=True)
class Notice:
    """Notify a running gang's pods of an eviction in `left_s` seconds. It replaces any earlier notice."""

    gang: gangs.Gang
    reason: Eviction
    left_s: float
    because: str
    by: Claimant | None = None


@dataclass(frozen=True, slots=True)
class NoticeWithdrawn:
    """Remove the notice of eviction from the pods of a gang that keeps running."""

    gang: gangs.Gang
    because: str


Effect = Start | Wait | Reject | Evict | EvictPods | Expire | Refill | Conflict | Notice | NoticeWithdrawn
