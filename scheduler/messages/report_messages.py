"""Format the user-facing message for each `Report` that a gang's life cycle emits."""

from collections.abc import Callable

from scheduler.cluster import ownership
from scheduler.common.apiserver import timestamps
from scheduler.gang.reservations import reserved_capacity
from scheduler.gang.reservations.reserved_capacity import Purpose
from scheduler.lifecycle import patience
from scheduler.lifecycle.context import Context
from scheduler.lifecycle.holds import unknown_schedulers
from scheduler.lifecycle.phases import inherited_claims
from scheduler.lifecycle.reports import Report, Topic
from scheduler.lifecycle.views.binding import scheduler_signs, unbound_pods
from scheduler.messages import (
    gang_messages,
    kueue_messages,
    missing_pod_messages,
    overdue_messages,
    plugin_messages,
    step_messages,
)
from scheduler.model import names, reasons
from scheduler.objects import pods

NO_WORKERS = (
    "the leader pod runs without its workers, and no capacity is reserved for them any more; they are created when "
    "it is ready; for other causes, see the Events of its StatefulSet and its LeaderWorkerSet"
)


def describe(ctx: Context, report: Report) -> str:
    """Format a report's message by its topic. Topics without a formatter use the report's `detail` or `cause`."""
    words = _WORDS.get(report.topic)
    return words(ctx, report) if words else report.detail or step_messages.text(report.cause)


def _unknown_scheduler(ctx: Context, report: Report) -> str:
    scheduler = report.pods[0].scheduler
    is_unknown = bool(unknown_schedulers.ignored_pods(ctx, scheduler))
    return f"; they hold their devices, but {step_messages.unknown_scheduler(scheduler)}" if is_unknown else ""


def claim_replaced(lost: list[pods.Pod]) -> str:
    """Format the message that the first pod in `lost` is bound with an unallocated claim and must be recreated."""
    return f"pod {lost[0].name} is bound and has a claim without devices, so it can't start and has to be recreated"


def quota_exceeded(excess: inherited_claims.Excess) -> str:
    """Format the warning that a tenant exceeds its quota because one of its pods inherited a shared claim."""
    quota = excess.quota
    return (
        f"ResourceClaim {excess.claim.key} counts for tenant {quota.tenant}, since {excess.pod.name} is its first pod "
        f"now; the tenant uses {excess.used_gpus:g} of {quota.nominal}+{quota.borrow} GPUs, and its further gangs "
        "wait for quota: raise the quota, or delete some of its pods"
    )


def _not_bound(report: Report, why: str) -> str:
    return f"{gang_messages.unbound_count(report.pods)}: {why}"


def _volumes(ctx: Context, report: Report) -> str:
    unmade = unbound_pods.unprovisioned(ctx, report.pods)
    return gang_messages.unprovisioned(unmade) if unmade else ""


def _with_volumes(ctx: Context, report: Report, text: str) -> str:
    """Append to `text` the PVCs still being provisioned. A shared PVC makes its pods unschedulable on all other nodes."""
    volumes = _volumes(ctx, report)
    return f"{text}; {volumes}" if volumes else text


def _quorum(ctx: Context, report: Report) -> str:
    lacks = unbound_pods.missing_quorum(ctx, report.gang, report.pods)
    return lacks and f"they wait for {lacks}"


def _refused(ctx: Context, report: Report) -> str:
    refused = list(filter(scheduler_signs.is_refused, report.pods))
    which = f"{refused[0].name} is refused: " if len(refused) < len(report.pods) else ""
    verdict = refused[0].unbound.removesuffix(".") if _volumes(ctx, report) else refused[0].unbound
    return _with_volumes(ctx, report, _not_bound(report, which + verdict))


def _gated_member(_: Context, report: Report) -> str:
    return _not_bound(
        report,
        f"they wait for pod {report.names[0]} to be ungated, since kube-scheduler binds no pod of its PodGroup before "
        f"that; Muster ungates a pod that does not fit only if the taint {ownership.TAINT} keeps that pod off all "
        "devices",
    )


def _unbound(report: Report, cause: str) -> str:
    return gang_messages.unbound(report.pods, report.seconds, cause=cause)


def _timeout(ctx: Context, report: Report) -> str:
    if gated := [pod for pod in report.pods if names.GATE in pod.gates]:
        return gang_messages.not_ungated(gated, report.seconds, report.gang.status.message)
    cause = step_messages.text(report.cause or unbound_pods.first_exclusion(ctx, report.gang, report.pods))
    if cause or any(map(scheduler_signs.is_refused, report.pods)):
        return _with_volumes(ctx, report, _unbound(report, cause))
    return _unbound(report, _volumes(ctx, report))


def _stranded(ctx: Context, report: Report) -> str:
    cause = step_messages.text(unbound_pods.first_exclusion(ctx, report.gang, report.pods))
    return _with_volumes(ctx, report, _unbound(report, cause))


def _immovable(ctx: Context, report: Report) -> str:
    bind_s = ctx.patience.bind_s
    follows = gang_messages.staying(report.pods, bind_s if report.topic is Topic.IMMOVABLE_ON_LOST_NODE else None)
    if any(scheduler_signs.is_refused(pod) and not pod.loose for pod in report.pods):
        follows += (
            f"; one that is refused for {bind_s:.0f} s more while another gang waits for its node is deleted, unless "
            "that gang has a lower priority or would still not fit"
        )
    return f"{_timeout(ctx, report)}; {follows}"


def _stalled(_: Context, report: Report) -> str:
    count = reasons.counted(len(report.pods), "pod is bound and can't start", "pods are bound and can't start")
    remedy = "the gang keeps its devices until that is fixed or it is deleted, and preempts no gang for its other pods"
    return f"{count}, {report.pods[0].name}: {report.pods[0].stalled}; {remedy}"


def _followers(ctx: Context, report: Report) -> str:
    kept = ctx.machine.reservations.of(Purpose.FOLLOWERS)[report.gang.key]
    follow = reasons.counted(kept.pods, "more pod follows", "more pods follow")
    nodes = reasons.some(sorted(kept.nodes), reserved_capacity.NAMED)
    until = timestamps.timestamp(ctx.wall_clock() + report.seconds)
    return f"the gang runs, and {follow} it; capacity is reserved on {nodes} until {until}"


def _ending(ctx: Context, report: Report) -> str:
    return missing_pod_messages.ending(ctx, report.gang) + overdue_messages.text(ctx.overdue, report.gang.pods)


_WORDS: dict[Topic, Callable[[Context, Report], str]] = {
    Topic.INVALID: lambda ctx, r: r.detail + missing_pod_messages.kept_places(ctx, r.gang),
    Topic.CLASS_UNPUBLISHED: lambda ctx, r: (
        missing_pod_messages.kept_places(ctx, r.gang) + gang_messages.left_out(ctx.compiled)
    ),
    Topic.INCOMPLETE: lambda ctx, r: gang_messages.incomplete(r.gang) + missing_pod_messages.incomplete(ctx, r.gang),
    Topic.PLAN_DROPPED: lambda _, r: gang_messages.incomplete(r.gang),
    Topic.HELD_BY_KUEUE: lambda ctx, r: kueue_messages.not_admitted(ctx, r.gang),
    Topic.NO_VERDICT: lambda ctx, r: gang_messages.unjudged(r.pods[0].scheduler) + _unknown_scheduler(ctx, r),
    Topic.REFUSED: _refused,
    Topic.BELOW_QUORUM: lambda ctx, r: _not_bound(r, _quorum(ctx, r)),
    Topic.GROUP_MEMBER_GATED: _gated_member,
    Topic.DEVICES_UNATTACHED: lambda ctx, r: gang_messages.unattached(
        r.pods, *unbound_pods.unattached(ctx, r.gang, r.pods)
    ),
    Topic.VOLUMES_UNPROVISIONED: lambda ctx, r: _not_bound(r, _volumes(ctx, r)),
    Topic.SCHEDULER_SILENT: lambda ctx, r: (
        gang_messages.unheard(r.pods, ctx.patience.bind_s) + _unknown_scheduler(ctx, r)
    ),
    Topic.BIND_TIMEOUT: _timeout,
    Topic.QUORUM_TIMEOUT: lambda ctx, r: _unbound(r, _quorum(ctx, r)),
    Topic.STRANDED: _stranded,
    Topic.DEVICES_TAKEN: lambda ctx, r: plugin_messages.outrun(ctx.cache, r.pods),
    Topic.KUBELET_REJECTED: lambda _, r: plugin_messages.rejected(r.pods),
    Topic.NOT_REPLACED: lambda _, r: plugin_messages.not_replaced(r.pods),
    Topic.IMMOVABLE: _immovable,
    Topic.IMMOVABLE_ON_LOST_NODE: _immovable,
    Topic.DISPLACED: lambda _, r: (
        f"{_unbound(r, step_messages.text(r.cause))}; its devices were freed, and it is planned again"
    ),
    Topic.NODES_DELETED: lambda ctx, r: gang_messages.absent(r.names, ctx.cache.store.missing_s),
    Topic.NODES_GONE: lambda _, r: gang_messages.departed(r.names),
    Topic.DRIVER_GONE: lambda ctx, r: gang_messages.driverless(r.pods, ctx.patience.bind_s),
    Topic.CLAIM_REPLACED: lambda _, r: claim_replaced(r.pods),
    Topic.SOME_STALLED: _stalled,
    Topic.ALL_STALLED: _stalled,
    Topic.NO_SANDBOX: lambda _, r: gang_messages.without_sandbox(r.pods, patience.SANDBOX_S),
    Topic.COMPANIONS_REFUSED: lambda _, r: gang_messages.runs_without(r.pods),
    Topic.FOLLOWERS_RESERVED: _followers,
    Topic.FOLLOWERS_MISSING: lambda _, r: NO_WORKERS,
    Topic.PODS_MISSING: lambda ctx, r: missing_pod_messages.missing(ctx, r.gang, r.names, r.seconds),
    Topic.GROUP_PODS_LOST: lambda ctx, r: missing_pod_messages.lost_from_group(ctx, r.gang, r.names, r.seconds),
    Topic.BELOW_MINIMUM: lambda ctx, r: missing_pod_messages.below_minimum(ctx, r.gang),
    Topic.JOB_ENDED: lambda ctx, r: gang_messages.JOB_ENDED + overdue_messages.text(ctx.overdue, r.gang.pods),
    Topic.VANISHED: lambda ctx, r: gang_messages.vanished(r.seconds) + missing_pod_messages.failed_leaders(ctx, r.gang),
    Topic.TERMINATING: _ending,
    Topic.LINGERING: _ending,
}
