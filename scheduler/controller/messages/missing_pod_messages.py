"""Messages about gangs that are missing pods or terminating."""

from dataclasses import replace

from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.phases import missing_pods
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views.binding import unbound_pods
from scheduler.controller.lifecycle.views.capacity import used_quotas
from scheduler.controller.messages import gang_messages, group_minimums, lost_pod_messages, resource_quotas
from scheduler.core.model import reasons
from scheduler.core.model.levels import HOSTNAME
from scheduler.inputs.workloads import kueue_domains, operators

NAMED = 3
"""The maximum number of gangs listed in a ResourceQuota message."""


def incomplete(ctx: Context, gang: TrackedGang) -> str:
    """Return a message suffix on why the missing pods or claims of a gang that has not started are not created, or ""."""
    why = _clause(_lacks_quota(ctx, gang)) or lost_pod_messages.stuck(ctx, gang.pods)
    if gang.workload.missing and not why:
        why = blocked_names(ctx, gang) or remedy(ctx, gang)
        why = why or _clause(
            operators.of(gang.workload.identity).describe_conflicting_minimums(gang.workload, ctx.objects)
            or explain_pods_not_created(ctx, gang)
            or gang_messages.unmade(gang)
        )
    kept = "; devices are reserved for it meanwhile" if gang.reserver and gang.placement is not None else ""
    return (why or _clause(gang_messages.without_group(gang))) + kept


def _clause(words: str) -> str:
    return words and f"; {words}"


def missing(ctx: Context, gang: TrackedGang, lost: list[str], kept_s: float) -> str:
    """Format the status of a planned gang with missing pods, including why they are not being created."""
    hint = explain_pods_not_created(ctx, gang) or _vain_replacements(ctx, gang, lost)
    text = gang_messages.short(gang, lost, kept_s, _nodeless(ctx, gang), hint)
    full = used_quotas.Shortage() if gang.status.growth else used_quotas.shortage(ctx.view, gang.workload)
    cause = f"; {resource_quotas.advice(ctx.view, gang.workload, full)}" if full.cause else ""
    cause += lost_pod_messages.stuck(ctx, gang.pods) + blocked_names(ctx, gang)
    waiting = unbound_pods.ungated(gang)
    if lacks := unbound_pods.missing_quorum(ctx, gang, waiting):
        cause += f"; {gang_messages.unbound_count(waiting)}: they are waiting for {lacks}"
    if not cause and gang.workload.missing and missing_pods.count_new(gang):
        cause = remedy(ctx, gang)
    return text + cause


def lost_from_group(ctx: Context, gang: TrackedGang, lost: list[str], kept_s: float) -> str:
    """Format the status of a PodGroup that lost pods. They are counted here, because its gang looks complete."""
    lacking = reasons.format_count(missing_pods.count_lacking(ctx, gang), "more pod")
    with gang.seen_as(replace(gang.workload, waiting_for=lacking)):
        text = gang_messages.short(gang, lost, kept_s, _nodeless(ctx, gang))
    return text + group_minimums.new_pods(gang) + remedy(ctx, gang)


def below_minimum(ctx: Context, gang: TrackedGang) -> str:
    """Format the status of a PodGroup that runs below its minimum, or was deleted while a pod has failed, else ""."""
    everyone = ctx.members(gang.key)
    lacking = operators.of(gang.workload.identity).count_pods_short_of_minimum(
        gang.workload.identity, everyone, ctx.objects
    )
    if not lacking:
        return group_minimums.failed_without_group(gang, everyone, ctx.objects)
    living = sum(not pod.is_finished_or_abandoned for pod in everyone)
    text = f"the gang is running with {living} of {living + lacking} pods; more will join it when they are created"
    return text + _never_created(ctx, gang)


def describe_remaining_pods(ctx: Context, gang: TrackedGang) -> str:
    """Describe the remaining pods of a gang whose owner has finished, is suspended or was deleted."""
    identity = gang.workload.identity
    left = [pod for pod in gang.pods if pod.node and not pod.is_finished_or_abandoned]
    stays = [pod for pod in left if not pod.deleting]
    if stays and operators.of(identity).find_owner_object(identity, ctx.objects) is None:
        return f"the gang continues without {identity.where}, which is gone"
    if stays:
        return (
            f"{identity.where} no longer needs the gang, but has not deleted pod {stays[0].name}, which keeps its "
            "devices until it is deleted"
        )
    holders = reasons.format_count(sum(pod.has_devices for pod in left), "pod still has its", "pods still have their")
    why = operators.of(identity).describe_why_owner_stopped(identity, ctx.objects)
    why = why or ("it has lost its quota in Kueue" if missing_pods.has_lost_quota(ctx, gang.workload) else "")
    return f"the gang is terminating: {holders} devices{why and f'; {why}'}"


def kept_places(ctx: Context, gang: TrackedGang) -> str:
    """Return a message suffix on how long a gang with an invalid spec keeps its lost pods' devices for replacements, or ""."""
    nodeless = _nodeless(ctx, gang)
    lost_with_nodes = [name for name in missing_pods.lost_pods(gang) if name not in nodeless]
    return gang_messages.kept(gang, lost_with_nodes, missing_pods.unusable_s(ctx, gang))


def remedy(ctx: Context, gang: TrackedGang) -> str:
    """Return a message suffix with advice for a PodGroup that lacks pods, or "" for other workloads."""
    return _never_created(ctx, gang) or group_minimums.remedy(gang)


def _never_created(ctx: Context, gang: TrackedGang) -> str:
    return "".join(each.explain_missing_pods(gang.workload.identity, ctx.objects) for each in operators.registry().all)


def explain_pods_not_created(ctx: Context, gang: TrackedGang) -> str:
    """Explain what prevents a gang's owner from creating the missing pods, or return "" if unknown."""
    identity = gang.workload.identity
    text = operators.of(identity).describe_pod_creation_obstacle(identity, ctx.objects)
    return text or former_pods(ctx, gang)


def former_pods(ctx: Context, gang: TrackedGang) -> str:
    """Describe the pods of an earlier JobSet attempt that block the missing pods, and any stuck terminating, or ""."""
    identity = gang.workload.identity
    former = operators.of(identity).pods_blocking_restart(identity, ctx.objects) if gang.workload.missing else []
    return gang_messages.former_pods(former) + lost_pod_messages.stuck(ctx, former)


def blocked_names(ctx: Context, gang: TrackedGang) -> str:
    """Return a message suffix if terminated StatefulSet pods or a failed leader pod block the creation of pods, else ""."""
    if not gang.workload.missing:
        return ""
    return gang_messages.blocked_names(ctx.all_stages(gang)) + failed_leaders(ctx, gang)


def failed_leaders(ctx: Context, gang: TrackedGang) -> str:
    """Return a message suffix if a failed leader pod may prevent a JobSet from creating its Job's other pods, else ""."""
    identity, follower = gang.workload.identity, next(iter(gang.pods), gang.last_pod)
    return operators.of(identity).explain_missing_followers(identity, follower, ctx.objects) if follower else ""


def _vain_replacements(ctx: Context, gang: TrackedGang, lost: list[str]) -> str:
    """Explain that the nodes of lost pods are unschedulable, or that replacements failed while unbound, or return ""."""
    if gang.plan is None or gang.placement is None or gang.last_pod is None or not (lost and gang.workload.missing):
        return ""
    compiled, lost_with_nodes = ctx.compiled, set(lost) - _nodeless(ctx, gang)
    asked = {role.name: role.request.nodes for role in gang.placement.gang.roles}
    places = (
        (pod.node, asked[pod.role]) for pod in gang.plan.pods if pod.name in lost_with_nodes and pod.role in asked
    )
    closed = {node: compiled.closed[node] for node, wanted in places if compiled.closes(node, wanted)}
    everyone = ctx.all_stages(gang)
    failed = [pod for pod in everyone if pod.phase == "Failed" and not (pod.node or pod.ungated or pod.deleting)]
    assigned = kueue_domains.levels_of(gang.last_pod, ctx.objects)
    return gang_messages.futile_replacements(closed, failed, by_kueue=HOSTNAME in assigned)


def _nodeless(ctx: Context, gang: TrackedGang) -> set[str]:
    """Return the names of the planned pods whose nodes have left the cluster."""
    return {pod.name for pod in gang.planned_pods if ctx.cache.live.node(pod.node) is None}


def _lacks_quota(ctx: Context, gang: TrackedGang) -> str:
    """Name the ResourceQuota that blocks a gang's missing pods or claims, and other incomplete gangs using it, or ""."""
    space, shortage = gang.workload.identity.namespace, used_quotas.shortage(ctx.view, gang.workload)
    if not shortage.cause:
        return ""
    others = sorted(
        key
        for key, other in ctx.registry.gangs.items()
        if other is not gang and other.workload.identity.namespace == space
        if other.plan is None and not other.workload.complete
        if used_quotas.counts_in(ctx.view, other.workload, shortage.resource)
    )
    return resource_quotas.advice(ctx.view, gang.workload, shortage, ", ".join(others[:NAMED]))
