"""Evicts the pods that are on a faulty GPU or node, if their workload requests it and gains from it."""

from collections.abc import Sequence

from scheduler.controller.lifecycle import actions
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views import faulty_pods
from scheduler.core.gang import effects
from scheduler.core.gang.constraints import pool_replicas
from scheduler.core.gang.strategies import repairs
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import replacements, services

TIMER = "unhealthy"

PERSIST_S = 30.0
"""How long a fault must last. A false alarm has time to end, or to turn out to be widespread."""

RETRY_S = 10.0

RECREATE_S = 60.0
"""The time after a pod's grace period within which its controller is expected to have replaced it."""


def detect(ctx: Context, gang: TrackedGang, now: float) -> actions.Step[None]:
    fatal = (each for each in faulty_pods.of(ctx, gang) if each.fatal)
    faults = [each for each in fatal if each.pod.replaceable and each.pod.uid not in ctx.victims]
    due = gang.since(TIMER, bool(faults) and faulty_pods.wants_replacements(ctx, gang), now) + PERSIST_S
    if now < due:
        yield actions.WakeAt(gang, due)
        return
    broken = [each.pod for each in faults if not each.works]
    leaving = broken or [each.pod for each in faults]
    if replacements.retry_limit(leaving, ctx.objects, spare=0) is not None:
        return
    if broken or (_is_its_turn(ctx, leaving[0], now - due + PERSIST_S) and _claim_capacity(ctx, gang, leaving, now)):
        gang.since(TIMER, False, now)
        yield actions.request_eviction(gang, effects.Eviction.UNHEALTHY, only=leaving)
    else:
        yield actions.WakeAt(gang, now + RETRY_S)


def _is_its_turn(ctx: Context, pod: pods.Pod, faulty_s: float) -> bool:
    """Return whether no other replica of the pod's service is being replaced. One that was long unready is not."""

    def is_in_flux(other: pods.Pod) -> bool:
        is_starting = (
            not (other.ready or other.node in ctx.compiled.closed)
            and ctx.seconds_until(other.created, max(faulty_s, pool_replicas.STARTUP_S)) > 0
        )
        return is_starting or other.uid in ctx.victims

    if (own := services.service_membership_of_pod(pod)) is None:
        return True
    service = ctx.cache.services[own.service]
    others = (each for each in service.replicas if each.name != own.replica)
    complete = len(service.replicas) >= service.spec.wanted if service.spec else not service.terminating
    return complete and not any(is_in_flux(other) for each in others for other in each.members)


def _claim_capacity(ctx: Context, gang: TrackedGang, leaving: Sequence[pods.Pod], now: float) -> bool:
    """Return whether replacements for some pods fit now, and keep other workloads from counting on the same nodes."""
    placed, own, uids = (
        ctx.placed_gang(gang),
        services.service_membership_of_pod(leaving[0]),
        {pod.uid for pod in leaving},
    )
    if placed is None or not ctx.victims.isdisjoint(gang.ranked):
        return False
    workload = own.service.namespaced_key if own else gang.key
    claims = ctx.replacement_nodes = {node: each for node, each in ctx.replacement_nodes.items() if now < each[1]}
    taken = [node for node, (other, _) in claims.items() if other != workload]
    ranks = [rank for rank, uid in enumerate(gang.ranked) if uid in uids]
    nodes = repairs.find_nodes_for_replacements(ctx.machine, placed, ranks, taken)
    claims.update(dict.fromkeys(nodes, (workload, now + max(pod.grace_s for pod in leaving) + RECREATE_S)))
    return bool(nodes)
