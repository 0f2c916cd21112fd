"""Ranks the causes of a gang's wait, so that its message shows the most important one, and gives each cause a remedy.

A message shows one cause, the deciding one. A cause that lasts until somebody acts ranks above one that ends by itself,
because the gang cannot start until the former is removed. A cause without a row here appears only in `kubectl muster
explain`.
"""

from collections.abc import Container, Iterable
from typing import NamedTuple

from scheduler.core.model import causes, names, reasons
from scheduler.core.model.causes import Cause, Source
from scheduler.core.model.reasons import Reason, Rejection
from scheduler.inputs.workloads import observed_gangs, operators

ANY = frozenset(Reason)
OF_NODES = ANY - {Reason.QUOTA, Reason.QUEUED, Reason.SLOW}
OF_CAPACITY = reasons.SHORTAGES | {Reason.DOMAIN, Reason.SEGMENT, Reason.SEARCH_LIMIT}
OF_USE = OF_CAPACITY | {Reason.QUOTA}

OWN = ""
"""The wording of the cause includes its remedy, or the time at which it ends."""

WAIT = "wait for running workloads to end"
WAIT_FOR_PROTECTED = "wait until the workloads that it cannot preempt have ended"

MOVE_AHEAD = "have an administrator reorder the queue with kubectl muster priority"
AFTER_IT = f"wait for that workload, or {MOVE_AHEAD}"
AFTER_OWNER = "wait for that workload, or have an administrator raise the nominal quota of your tenant"


class Rule(NamedTuple):
    """How a cause appears in a message.

    The cause can be the deciding one only for the rejection reasons in `among`. With `alone`, the message omits which
    resources the gang lacks. If `remedy` is None, the remedy of the rejection reason is used. With `or_wait`, waiting
    for running gangs to end is offered as an alternative to the cause's own remedy.
    """

    among: Container[Reason] = OF_NODES
    remedy: str | None = OWN
    alone: bool = False
    or_wait: bool = False


RULES = {
    # A search has proved that these remedies start the gang.
    "Offer": Rule(ANY),
    "NotMoved": Rule(ANY),
    "RestartForbidden": Rule(ANY),
    # The gang runs in part, and that part needs attention first.
    "PodUnhealthy": Rule(ANY),
    # The gang starts next, unless the pods that it waits for are stuck.
    "NoticeGiven": Rule(ANY),
    "AwaitedPodsStuck": Rule(ANY, alone=True),
    "PodsTerminating": Rule(ANY, "it will start when they are gone"),
    "AffinityToTerminating": Rule(alone=True),
    "DaemonsExpected": Rule(ANY),
    "VolumesDetaching": Rule(ANY),
    "NodesBeforeReclaim": Rule(),
    # Waiting does not help.
    "UnknownTenant": Rule(ANY, alone=True),
    "TenantLabelIgnored": Rule({Reason.QUOTA}),
    "NoQuota": Rule(ANY, alone=True),
    "TenantHasChildren": Rule(ANY, alone=True),
    "ScaleUpStalled": Rule(ANY),
    "NodesBeyondLimit": Rule(),
    "UnseenTopology": Rule(),
    "OlderPods": Rule(ANY),
    "EmptyTerm": Rule(alone=True),
    "PluginBesideDriver": Rule(alone=True),
    "NoDevicePlugin": Rule(alone=True),
    "SelectedWithoutGPUs": Rule(alone=True),
    "SelectedWithoutDriver": Rule(alone=True),
    "SelectedWithoutAttribute": Rule(alone=True),
    "PinnedSpread": Rule(alone=True),
    "TooFewDomains": Rule(remedy="lower minDomains, or add nodes", alone=True),
    "NeverEnoughDevices": Rule(remedy="correct the claims' selectors, or add such devices", alone=True),
    # The gang needs nodes that it may not use. Their finders check that.
    "NodesUnschedulable": Rule(alone=True),
    "GPUsUnschedulable": Rule(alone=True),
    "OwnDomainTooSmall": Rule(alone=True),
    "DomainsTooSmall": Rule(alone=True),
    "UnusableDomains": Rule(alone=True),
    "VolumeNotProvisioned": Rule(alone=True),
    "PodsKeptApart": Rule({Reason.RESOURCE}),
    "NodesRefused": Rule(remedy="see the Events of its pods"),
    "AdvanceReservation": Rule(alone=True),
    "OwnerWaits": Rule(remedy=AFTER_OWNER, alone=True),
    "ReservedForGang": Rule(remedy=AFTER_IT, alone=True),
    "ReservedForPreemptor": Rule(remedy=AFTER_IT, alone=True),
    "ReservedForMissingPods": Rule(remedy=AFTER_IT, alone=True),
    "ReservedForFollowers": Rule(remedy=AFTER_IT, alone=True),
    # Capacity exists, but somebody has to free it.
    "Advice": Rule(),
    "RolloutLacksCapacity": Rule(OF_USE, alone=True),
    "OlderReplicas": Rule(),
    "RolloutBlocked": Rule(),
    "PlacedOneByOne": Rule(),
    "IdleSparkDrivers": Rule(),
    "PodsStuck": Rule(OF_CAPACITY | {Reason.CLOSED}),
    "UnusedClaim": Rule(),
    "UnreleasedClaim": Rule(),
    "OwnPodOnNode": Rule(),
    "DevicePluginNodes": Rule(alone=True),
    "InstanceTypeWithGPUs": Rule(),
    "NodesUnread": Rule({Reason.TOO_LARGE, Reason.NO_SUCH_DEVICE}),
    "IgnoredNodes": Rule({Reason.TOO_LARGE, Reason.NO_SUCH_DEVICE, Reason.NO_SUCH_NODE}, "correct these nodes"),
    "GPUsInMigMode": Rule(),
    "OtherSharingMode": Rule(),
    "FitsOnUnschedulable": Rule(or_wait=True),
    "FitsOnUnschedulableGPUs": Rule(or_wait=True),
    "QueueBypassed": Rule(OF_CAPACITY, "wait, or have that workload recreated in a managed namespace"),
    "QueuePolicyForbids": Rule(OF_USE),
    "HeldByUnplannedPods": Rule(),
    "QuotaOfUnplannedPods": Rule({Reason.QUOTA}),
    "NoProspect": Rule(OF_USE),
    # The gang's own rules.
    "AntiAffinityToTerminating": Rule(),
    "FullDomains": Rule(remedy="free capacity there, or relax the topologySpreadConstraints", alone=True),
    "FullLabelValues": Rule(remedy="free capacity there"),
    "TopologyKeyMissing": Rule(remedy="label the nodes, or change that key"),
    "OnePodPerDomain": Rule(remedy="add or free nodes with other values of that label, or relax the rule", alone=True),
    "TiedToDomain": Rule(),
    "TiedToCompanion": Rule(),
    # Why it does not preempt, and what happens meanwhile.
    "PodPriorityTooLow": Rule(),
    "OnlyGangsPreempted": Rule(),
    "NoPreemptionAboveMinimum": Rule(OF_USE),
    "NoPreemptionWhileStalled": Rule(OF_USE),
    "PreemptionFutile": Rule(remedy=None),
    "MinRuntime": Rule(OF_USE),
    "Cooldown": Rule(OF_USE),
    "LongerJobsYield": Rule(OF_USE),
    "PreemptionContested": Rule(OF_USE),
    "ClaimOfSeveralGangs": Rule(remedy=WAIT_FOR_PROTECTED),
    "LowerPriorityStays": Rule(OF_USE, WAIT_FOR_PROTECTED),
    "BorrowersStay": Rule(OF_USE, WAIT_FOR_PROTECTED),
    "EvictedAsIdle": Rule(OF_USE),
    "HeldByPodsWithoutGPUs": Rule(remedy="move those pods and taint the GPU nodes, or request less CPU or memory"),
    "ReservedGPUs": Rule(remedy="wait until that workload uses or releases them"),
    "ReservedSlices": Rule(remedy="wait until that workload uses or releases them"),
    "ShareRoundedUp": Rule(remedy=None),
    "FewSuitableGPUs": Rule(remedy="wait, or relax its selector"),
    "TerminatingCounted": Rule(),
    "NextPodHasQuota": Rule({Reason.QUOTA}, "wait, or add nodes"),
    "ChargedForBlocked": Rule({Reason.QUOTA}, remedy=None),
    "QuotaOfBlocked": Rule({Reason.QUOTA}, remedy=None),
    "BlockedByRequests": Rule(OF_USE),
    "QuotaLent": Rule(OF_USE, remedy=None),
    "CoveredInTheWay": Rule(OF_USE, WAIT_FOR_PROTECTED),
    "MustBorrow": Rule({Reason.GPUS, Reason.QUOTA}, remedy=None),
    "NodesReserved": Rule(OF_CAPACITY),
    "QuotaReserved": Rule({Reason.QUOTA}, remedy=None),
    "ReservationDebt": Rule(OF_USE),
    "BehindLaterJob": Rule({Reason.QUEUED}, remedy=None),
    "OverFairShare": Rule({Reason.QUEUED}, alone=True),
    "BehindUnusedQuota": Rule({Reason.QUEUED}, alone=True),
}

RANKS = {reason: rank for rank, reason in enumerate(RULES)}

CONTINUES = {
    "NoticeEnds": "NoticeGiven",
    "HigherPriorityFirst": "NodesReserved",
    "BehindLaterJob": "ReservedForGang",
    "TooFewRetries": "NotMoved",
    "NoPreemptionBeforeRetry": "NodesRefused",
    "OneAttempt": "NotMoved",
    "NoController": "NotMoved",
}
"""Causes that are no causes of their own, and the cause whose sentence each continues."""

IN_PART = f"if the pods of the Job need not start together, set {names.MIN_MEMBER} on it"
LEVEL = f"use {names.PREFERRED_LEVEL} instead of a required level"

LESS = {"GPUs": "fewer GPUs", "milli-CPU": "less CPU", "MiB of memory": "less memory", "pods": "fewer pods"}
"""What "{less}" stands for in a remedy, by the resource that a gang lacks."""

REMEDIES = {
    Reason.TOO_LARGE: "request {less}, or add nodes",
    Reason.POD_TOO_LARGE: "request {less} for each pod, or add a larger node",
    Reason.NO_SUCH_DEVICE: "correct the request, or check the nodes' driver or device plugin",
    Reason.NO_SUCH_LEVEL: "check the level's spelling, or add it to the nodes as a label",
    Reason.NO_SUCH_NODE: "correct its nodeSelector or affinity, or label nodes",
    Reason.TAINTS: "add a toleration, or remove the taint",
    Reason.CLOSED: "free or add nodes that it may use, or relax that rule",
    Reason.SHAPE: f"{WAIT}, or use smaller pods",
    Reason.PARTITION: f"{WAIT}, or request a smaller MIG profile",
    Reason.PODS: "move other pods off these nodes, or raise the kubelet's maxPods",
    Reason.DOMAIN: f"wait, or {LEVEL}",
    Reason.SEGMENT: f"{WAIT}, or use smaller segments or groups",
    Reason.SPREAD: "relax that rule, or free or add nodes in other domains",
    Reason.QUOTA: f"{WAIT}, or raise the quota",
    Reason.QUEUED: f"wait, or {MOVE_AHEAD}",
    Reason.SEARCH_LIMIT: "Muster will search again when capacity changes",
    Reason.SLOW: "no action is needed",
}

PERMANENT_REMEDIES = REMEDIES | {
    Reason.SHAPE: "use smaller pods, or add nodes",
    Reason.PARTITION: "request fewer or smaller MIG partitions, or add GPUs",
    Reason.DOMAIN: f"request {{less}}, or {LEVEL}",
    Reason.SEGMENT: "use smaller segments or groups, or a larger level",
    Reason.SPREAD: "relax that rule, or add nodes in other domains",
    Reason.QUOTA: "raise the quota, or request {less}",
}

ON_NODES = "if this persists, correct it on those nodes"

OF_SOURCES = {
    Source.EXISTING_ANTI_AFFINITY: "wait for those pods to end, or move them",
    Source.EXCLUSIVE_PLACEMENT: "wait for that workload to end, or add nodes in another domain",
    Source.VOLUMES: "if this persists, check its volumes and their storage driver",
    Source.NODE_FEATURES: ON_NODES,
    Source.OWNERSHIP: ON_NODES,
    Source.HOST_PROGRAMS: ON_NODES,
    Source.ABSENT_LABELS: ON_NODES,
    Source.TOPOLOGY_MANAGER: "wait for pods on those nodes to end, or request fewer GPUs for each container",
}
"""The remedies for exclusions that the gang's own user cannot relax."""


def choose(refusal: Rejection, found: Iterable[Cause]) -> Cause | None:
    """Return the highest-ranking cause among those `found` that applies to the rejection, or None if none applies."""
    able = (each for each in found if each.reason in RULES and refusal.reason in RULES[each.reason].among)
    return min(able, key=lambda each: RANKS[each.reason], default=None)


def could_start_in_part(refusal: Rejection, workload: observed_gangs.ObservedGang) -> bool:
    """Return whether a Job is too large only as a gang. Without Muster its pods would start separately."""
    gang = workload.gang if operators.of(workload.identity).uniform else None
    return refusal.reason is Reason.TOO_LARGE and gang is not None and gang.min_pods_to_start == gang.size > 1


def remedy(refusal: Rejection, workload: observed_gangs.ObservedGang | None = None) -> str:
    """Return the advice that tells a user how to get a waiting or rejected gang started."""
    is_of_one_pod = refusal.reason is Reason.POD_TOO_LARGE and refusal.resource == "pods"
    return _template(refusal, workload).format(less="less" if is_of_one_pod else LESS.get(refusal.resource, "less"))


def without_waiting(remedy: str, instead: str) -> str:
    """If a remedy begins with the advice to wait for running gangs, replace that with `instead`, which may be ""."""
    first, *others = remedy.split(", or ")
    return ", or ".join(filter(None, (instead, *others))) if first in (WAIT, WAIT_FOR_PROTECTED, "wait") else remedy


def _template(refusal: Rejection, workload: observed_gangs.ObservedGang | None) -> str:
    """Return the remedy for a rejection, in which "{less}" has yet to be filled in."""
    if refusal.get_fact_of_cause("Companions", "count"):
        return OWN
    if workload is not None and could_start_in_part(refusal, workload):
        return f"{REMEDIES[Reason.TOO_LARGE]}, or {IN_PART}"
    if refusal.permanent:
        return PERMANENT_REMEDIES.get(refusal.reason, REMEDIES[Reason.TOO_LARGE])
    if (
        workload
        and workload.gang
        and refusal.get_fact_of_cause("BehindQuota", "tenant") not in (None, workload.gang.tenant)
    ):
        return AFTER_OWNER  # No priority takes another tenant's quota.
    if refusal.reason is Reason.CLOSED:
        return _of_exclusion(refusal)
    return REMEDIES.get(refusal.reason, f"{WAIT}, or request {{less}}")


def _of_exclusion(refusal: Rejection) -> str:
    if causes.TOO_FEW_NODES in refusal.causes:
        return "restore or add nodes"
    if not any(cause.reason in ("Excluded", "AllExcluded") for cause in refusal.causes):
        return "wait, or free capacity on the nodes that it may use"
    by_source = (words for source, words in OF_SOURCES.items() if refusal.has_cause_from_source(source))
    return next(by_source, REMEDIES[Reason.CLOSED])
