"""Queues what a new leader finds in the middle of being recreated, before the gangs that only wait.

The demand comes from the owners' specs. From then on the usual steps pass it to the new pods, or let it expire.
"""

import contextlib
from collections.abc import Iterable
from dataclasses import replace
from typing import NamedTuple

from scheduler.common.apiserver import timestamps
from scheduler.controller.lifecycle import gang_histories, patience, transitions, withheld_gangs
from scheduler.controller.lifecycle.actions import Decide, Step
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.services import replica_positions
from scheduler.controller.lifecycle.views import expected_gangs
from scheduler.core.gang import effects, events
from scheduler.core.gang.queries import vacant_devices
from scheduler.core.gang.tenants import quotas
from scheduler.core.model import names
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import identities, operators, replacements, services
from scheduler.inputs.workloads.observed_gangs import Identity, ObservedGang

MOST_REPLICAS = 256
"""The most missing replicas that are queued for one service."""


class GangAwaitingPods(NamedTuple):
    """A gang that waits for its pods. `pod` stands for those of a replica. `start` is that of a run that goes on."""

    workload: ObservedGang
    had_devices: bool
    pod: pods.Pod | None = None
    start: str = ""


def of_workloads(ctx: Context, recorded: Iterable[gang_histories.Recorded], now: float) -> Iterable[GangAwaitingPods]:
    """Yield the gangs that have a GangPlacement, but no pod, or a plan and only new pods."""
    for each in recorded:
        identity, had_plan = each.identity, bool(each.nodes)
        if identity.kind not in operators.registry().workloads or identity != identities.base(identity):
            continue
        alive = [pod for pod in ctx.members(identity.key) if not pod.is_finished_or_abandoned]
        if ctx.machine.is_tracking_gang(identity.key) or any(pod.place or not had_plan for pod in alive):
            continue
        if replacements.is_wanted(identity, ctx.objects) and (workload := expected_gangs.of_owner(ctx, identity)):
            ctx.places.discard_if_stale(workload, now)
            if ctx.places.is_inherited(identity.key) and not ctx.stopped.get(identity.key, workload.owner.uid):
                yield GangAwaitingPods(ctx.priorities.overridden(workload), had_plan, start=each.start)


def of_service(ctx: Context, service: services.Service, now: float) -> Iterable[GangAwaitingPods]:
    """Yield a gang for each replica that a service lacks, unless a terminating or queued pod already stands for it."""
    planned, spec = ctx.cache.plans.planned, service.spec
    if (
        spec is None
        or not (lacking := service.count_replicas_needing_devices(planned))
        or any(replica_positions.queued(service, planned))
    ):
        return
    created = pods.newest_created(each.members[0] for each in service.waiting_replicas(planned))
    if created and timestamps.seconds(created) < spec.created + patience.BEHIND_S:
        return  # These are its first pods.
    if spec.in_order:
        lacking = int(all(each.is_ready for each in service.placed_replicas(planned)))
    keys = (identity.key for identity in map(ctx.gang_of, service.terminating) if identity)
    old = next(filter(None, (vacant_devices.find_gang_by_name(ctx.machine, key) for key in keys)), None)
    for number in range(len(service.terminating), MOST_REPLICAS):
        pod = expected_gangs.replica_pod(ctx, service, number)
        workload = expected_gangs.of_replica(ctx, pod) if pod else None
        if workload is None or workload.gang is None:
            return
        # While a resize waits for the last old pods, what the others have left has their size.
        gang = replace(workload.gang, roles=(old or workload.gang).roles, preempts=False, notice_s=0.0)
        if number * (quotas.requested_gpu_milli(gang) or 1) >= lacking * (
            quotas.requested_gpu_milli(workload.gang) or 1
        ):
            return
        position = spec.created + number / 1e6, frozenset[str](), None
        ctx.places.restore({gang.name: position}, now + patience.OWNER_S)
        yield GangAwaitingPods(replace(workload, gang=gang), True, pod)


def of_new_revision(ctx: Context, service: services.Service, now: float) -> Iterable[GangAwaitingPods]:
    """Yield the groups that a rollout has created in a new object, unless the earlier leader had left them waiting."""
    planned = ctx.cache.plans.planned
    if service.spec is None or not ctx.cache.services.has_other_revisions(service.name):
        return
    queued = {pod.uid for pod in replica_positions.queued(service, planned)}
    new = [each.members[0] for each in service.waiting_replicas(planned) if each.members[0].uid not in queued]
    for number, pod in enumerate(new[: service.count_replicas_needing_devices(planned)]):
        identity = ctx.gang_of(pod)
        if identity and identity.kind != identities.STANDALONE and (workload := expected_gangs.of_owner(ctx, identity)):
            position = service.spec.created + number / 1e6, frozenset[str](), None
            ctx.places.restore({identity.key: position}, now + patience.OWNER_S)
            yield GangAwaitingPods(ctx.priorities.overridden(workload), True)


def of_evicted(ctx: Context, workload: ObservedGang) -> Iterable[GangAwaitingPods]:
    """Yield a gang whose eviction has been carried out, and whose old pods are still terminating."""
    old = [member.pod for member in workload.members if member.pod.node and not member.pod.is_finished_or_abandoned]
    is_stopped = ctx.stopped.get(workload.identity.key, workload.owner.uid)
    if workload.gang and workload.gang.movable and old and all(pod.deleting for pod in old) and not is_stopped:
        yield GangAwaitingPods(workload, False)


def only_waits(ctx: Context, identity: Identity) -> bool:
    """Return whether a gang was queued under the previous leader, and its pods show that there is nothing to adopt."""

    def is_unplanned(pod: pods.Pod) -> bool:
        if (
            pod.gates != (names.GATE,)
            or pod.place
            or pod.is_finished_or_abandoned
            or pod.deleting
            or pod.evicted
            or pod.group
        ):
            return False
        claims = (ctx.cache.claim(pod.namespace, ref.claim) if ref.template else None for ref in pod.claims)
        return all(claim is not None and claim.rows is None for claim in claims)

    return ctx.places.is_inherited(identity.key) and all(map(is_unplanned, ctx.members(identity.key)))


def has_yielded(ctx: Context, identity: Identity) -> bool:
    """Return whether a gang was evicted for one that need not have a higher priority, and that must be queued first.

    Its old pods show that, also if they have been replaced already and so are no members any more.
    """
    reasons = effects.Eviction.MOVED.value, effects.Eviction.BACKFILL.value, effects.Eviction.YIELDED.value
    return any(pod.evicted in reasons and not pod.finished for pod in ctx.members(identity.key))


def queue(ctx: Context, awaiting: GangAwaitingPods, now: float) -> Step[None]:
    """Queue a gang as if it had just been evicted. It gets free devices, but preempts nobody until it has pods."""
    if ctx.machine.is_tracking_gang(awaiting.workload.identity.key):
        return
    gang = yield from transitions.track(ctx, awaiting.workload)
    gang.see(awaiting.workload)
    gang.awaits_pods(now, awaiting.had_devices, awaiting.pod)
    withheld_gangs.observe(ctx, gang, awaiting.workload, now)
    if gang.withheld and not (awaiting.had_devices or awaiting.workload.evicted == effects.Eviction.MOVED.value):
        yield from withheld_gangs.wait(ctx, gang, now)
        return
    yield from transitions.submit(ctx, awaiting.workload, now, awaits_new_pods=True)
    yield from withheld_gangs.withdraw(ctx, [gang], now)
    if awaiting.pod and gang.placement:
        yield Decide(events.Bound(gang.key))  # `vacancies` has the timeout.
    if gang.placement:
        with contextlib.suppress(ValueError):
            yield Decide(
                events.StartRestored(gang.key, max(0.0, ctx.epoch_s + now - timestamps.seconds(awaiting.start)))
            )
