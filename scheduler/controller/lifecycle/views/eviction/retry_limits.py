"""Keeps the deletions that Muster chooses for a gang's own good within the retry limits of the gang's owners."""

from collections.abc import Iterable

from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views.planning import plan_members
from scheduler.core.gang import effects
from scheduler.core.model import names
from scheduler.core.model.causes import Cause
from scheduler.inputs.objects.pods import Pod
from scheduler.inputs.workloads import identities, operators, replacements

ALL_RETRIES = 2**31
"""More than any retry limit, which is an int32."""


def against_replacement(ctx: Context, stuck: Iterable[Pod]) -> Cause | None:
    """Return why pods that can't start must not be deleted, or None. Replacing them is worth a job's last retry."""
    return replacements.retry_limit(_with_siblings(ctx, stuck), ctx.objects, spare=0)


def against_restart(ctx: Context, *stages: TrackedGang) -> Cause | None:
    """Return why whole gangs must not be evicted, or None. A restart leaves a job one retry for its own next failure."""
    return against_fresh_start(ctx, (pod for gang in stages for pod in _restarted(ctx, gang)))


def against_fresh_start(ctx: Context, failing: Iterable[Pod]) -> Cause | None:
    """Return why pods that could also go on where they are must not be deleted, or None."""
    return replacements.retry_limit(_with_siblings(ctx, failing), ctx.objects, spare=1)


def against_move(ctx: Context, gang: TrackedGang) -> Cause | None:
    """Return why a running gang must not be restarted on other nodes, or None."""
    if bare := next(
        (pod for pod in gang.pods if pod.node and not (pod.owner.uid or pod.is_finished_or_abandoned)), None
    ):
        return Cause.from_facts("NoController", pod=bare.name)
    # One decision can move many independent pods, and their job's other pods can use up its retries at any time.
    spare = ALL_RETRIES if identities.is_independent(gang.workload, ctx.objects) else 1
    return replacements.retry_limit(_restarted(ctx, gang), ctx.objects, spare)


def victims(ctx: Context, gang: TrackedGang, reason: effects.Eviction) -> list[Pod]:
    """Return the pods to delete when the whole gang is evicted."""
    if not reason.rule.with_companions:
        return deleted(gang, reason, (pod for pod in gang.pods if not pod.is_finished_or_abandoned))
    if reason.rule.preempts:
        return deleted(
            gang,
            reason,
            plan_members.preempted_with(
                ctx.cache, gang.workload, ctx.machine.foreign.are_non_device_resources_overcommitted
            ),
        )
    surplus = () if reason.rule.requeues else ctx.cache.gangs.surplus(gang.key)
    return deleted(gang, reason, (*plan_members.evicted_with(ctx.cache, gang.workload), *surplus))


def deleted(gang: TrackedGang, reason: effects.Eviction, members: Iterable[Pod]) -> list[Pod]:
    """Return those of `members` that are deleted when the whole gang is evicted."""
    return [pod for pod in members if not (reason.rule.requeues and _outlasts_restart(gang, pod))]


def _restarted(ctx: Context, gang: TrackedGang) -> list[Pod]:
    return victims(ctx, gang, effects.Eviction.MEMBER_LOST)


def _with_siblings(ctx: Context, some: Iterable[Pod]) -> Iterable[Pod]:
    """Add the pods of the same owners that Muster is deleting already. A Job may have a gang for each of its pods."""
    by_uid = {pod.uid: pod for pod in some}
    owners = {pod.owner for pod in by_uid.values()}
    leaving = map(ctx.cache.pod_of, ctx.victims | ctx.replaced)
    return (by_uid | {pod.uid: pod for pod in leaving if pod and pod.owner in owners}).values()


def _outlasts_restart(gang: TrackedGang, pod: Pod) -> bool:
    """Return whether a pod can wait for the gang's next plan, so that deleting it would waste a retry.

    A follower can't, because it may have a node selector for the domain of its old leader.
    """
    is_unplaced = names.GATE in pod.gates and pod.uid not in gang.ranked
    operator = operators.registry().workloads.get(pod.owner.kind)
    costs_retry = operator is not None and operator.counts_deleted_pods
    return is_unplaced and costs_retry and not identities.parents(gang.workload.identity)
