"""Decides for how long a service keeps the devices of a replica that has ended, and which of them a replacement gets."""

from collections.abc import Sequence
from dataclasses import replace

from scheduler.controller.lifecycle import patience, service_records
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.services import replica_sizes
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.core.model import gangs
from scheduler.inputs.objects import kueue, pods
from scheduler.inputs.workloads import identities, operators, replacements, services


def reserve_gang(ctx: Context, gang: TrackedGang, now: float) -> bool:
    """Like `reserve`, for a gang that has devices, or that was evicted and has its queue position."""
    identity, machine = gang.workload.identity, ctx.machine
    is_replica = identity.kind == identities.STANDALONE or operators.of(identity).is_service
    ran = (gang.plan is not None and gang.settled) or gang.evicted_at is not None
    if is_replica and ran and gang.last_pod and (gang.key in machine.placed_gangs or gang.key in machine.queue.waiting):
        members = ctx.all_stages(gang)
        if _is_lost_leader(ctx, gang.key):  # Workers that stay must not prolong the reservation.
            members = [pod for pod in members if services.is_terminating_or_finished(pod)]
        return reserve(ctx, gang.key, members or [gang.last_pod], now)
    release(ctx, gang.key)
    return False


def reserve(ctx: Context, key: str, members: Sequence[pods.Pod], now: float, partly: bool = False) -> bool:
    """Start, continue or end the reservation for a replica whose pods are terminating; return whether it applies.

    `partly` means that other pods of the replica still run, so that its service does not lack it yet.
    """
    own = services.service_membership_of_pod(members[0])
    if own is None or ctx.overdue.any_of(members) or needs_admission(members[0]):
        release(ctx, key)
        return False
    lineage = ctx.cache.services.lineage_of(own.service, members[0])
    service, planned = ctx.cache.services[lineage], ctx.cache.plans.planned
    is_new = key not in ctx.services.vacancies
    vacancy = ctx.services.vacancies.setdefault(key, service_records.Vacancy(lineage, own.replica, now))
    ahead = [*dict.fromkeys(ctx.services.vacancies[each].replica for each in ctx.services.vacancies_of(lineage))]
    turn = ahead.index(vacancy.replica)
    # Workers are deleted only after their leader, but their replica is lost with it.
    lost = {
        ctx.services.vacancies[each].replica
        for each in ctx.services.vacancies_of(lineage)
        if _is_lost_leader(ctx, each)
    }
    if lost:
        service = replace(service, replicas=[each for each in service.replicas if each.name not in lost])
    is_rolling = ctx.cache.services.has_other_revisions(own.service, members[0])
    # The StatefulSet of a group's workers is deleted with their leader, also if that is replaced.
    direct = (pod for pod in members if pod.owner.name == own.service.name)
    is_dropped = not is_rolling and any(replacements.is_scaled_away(pod, ctx.objects) for pod in direct)
    wanted = (partly or turn < service.count_replicas_needing_devices(planned)) and not is_dropped
    if not wanted and lineage != own.service:
        wanted = _may_grow_unannounced(ctx, key, service, now)
    # Which of the smaller replicas a larger one needs is known only when it is placed.
    awaited = replica_sizes.awaited(ctx, service, key)
    is_next = turn * replica_sizes.of_replica(ctx, key) < awaited and replica_sizes.is_progressing(ctx, service)
    if not (wanted or awaited) or _has_expired(ctx, vacancy, members, is_next, now):
        release(ctx, key)
        return False
    for replica in service.waiting_replicas(planned)[: turn + 1] if is_new else ():
        if identity := ctx.gang_of(replica.members[0]):
            ctx.registry.mark(identity)
    return True


def _is_lost_leader(ctx: Context, key: str) -> bool:
    """Return whether an ending gang is a leader whose workers are a gang of their own, and that is not recreated."""
    gang = ctx.registry.gangs.get(key)
    if gang is None or (placed := ctx.placed_gang(gang)) is None:
        return False
    return any(role.followers for role in placed.gang.roles) and not _returns(ctx, gang)


def _may_grow_unannounced(ctx: Context, key: str, service: services.Service, now: float) -> bool:
    """Return whether a lineage that has just shrunk may be about to grow, although its objects do not show that.

    Dynamo scales or creates the new object a moment after the old one.
    """
    if service.spec is None or service.spec.announced is not None:
        return False
    until = ctx.services.vacancies[key].since + patience.BEHIND_S
    if now < until and key in ctx.registry.gangs:
        ctx.registry.look_at(ctx.registry.gangs[key], until)
    return now < until


def needs_admission(pod: pods.Pod) -> bool:
    """Return whether Kueue has to admit a pod's replacement first, so that the quota may go to another Workload."""
    return pod.labels.get(f"{kueue.GROUP}/managed") == "true" or bool(identities.kueue_group_of(pod))


def release(ctx: Context, key: str) -> None:
    ctx.services.vacancies.pop(key, None)


def _has_expired(
    ctx: Context, vacancy: service_records.Vacancy, members: Sequence[pods.Pod], is_next: bool, now: float
) -> bool:
    """Advance a vacancy's timers, and return whether its devices have been idle for too long.

    The strategy Recreate waits for the last old pod to end, and a StatefulSet for the pod before to be ready. A resize
    waits for that too, and `is_next` means that one of its later steps needs these devices.
    """
    if any((pod := ctx.cache.pod_of(each.uid)) and not pod.is_finished_or_abandoned for each in members):
        vacancy.due_at = None
        return False
    service = ctx.cache.services[vacancy.service]
    in_order = service.spec is not None and service.spec.in_order
    starting = is_next or (
        in_order and not all(each.is_ready for each in service.placed_replicas(ctx.cache.plans.planned))
    )
    if vacancy.pods_removed_at is None:
        vacancy.pods_removed_at = now
    if vacancy.due_at is None or starting or (service.terminating and not ctx.overdue.any_of(service.terminating)):
        vacancy.due_at = now
    # An earlier pod waits just as long for its own devices, and only then asks for these.
    turns = 2 if in_order and service.waiting_replicas(ctx.cache.plans.planned) else 1
    return now >= min(vacancy.due_at + turns * patience.REMAKE_S, vacancy.pods_removed_at + patience.OWNER_S)


def open_to(ctx: Context, gang: gangs.Gang, any_stage: bool = False) -> list[str]:
    """Return the gangs whose place a waiting replica may take. Devices that can be used soonest go first."""
    if not (gang.replica and (service := gang.replica.lineage_or_service)):
        return []
    choices = []
    for key in ctx.services.vacancies_of(service):
        if old := ctx.registry.gangs.get(key):
            same_stage = any_stage or bool(identities.parents(old.workload.identity)) == bool(gang.parents)
            if key == gang.name or old.last_pod is None or not same_stage:
                continue
            if _returns(ctx, old) and not _waits_for(ctx, old, gang.name):
                continue
        members = [old.last_pod, *old.pods] if old and old.last_pod else ctx.services.bypassing[key].values()
        present = [pod for each in members if (pod := ctx.cache.pod_of(each.uid)) and not pod.is_finished_or_abandoned]
        if all(pod.deleting for pod in present):
            unusable = key in ctx.machine.queue.waiting or any(pod.node in ctx.compiled.closed for pod in members)
            choices.append((unusable, bool(present), key))
    return [key for *_, key in sorted(choices)]


def _returns(ctx: Context, gang: TrackedGang) -> bool:
    """Return whether a replica's pods are recreated as the same gang, which then uses its devices itself."""
    identity = gang.workload.identity
    if gang.last_pod and replacements.is_scaled_away(gang.last_pod, ctx.objects):
        return False
    return not gang.renamed if identity.kind == identities.STANDALONE else replacements.is_wanted(identity, ctx.objects)


def _waits_for(ctx: Context, ended: TrackedGang, other: str) -> bool:
    """Return whether a StatefulSet recreates a replica that has devices only when the `other` is ready."""
    spec = ctx.cache.services.spec(ctx.services.vacancies[ended.key].service)
    is_later = (len(ended.key), ended.key) > (len(other), other)  # They differ only in their ordinals.
    return spec is not None and spec.in_order and is_later and ended.key in ctx.machine.placed_gangs
