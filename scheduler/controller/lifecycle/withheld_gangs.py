"""Keeps a gang out of the decision machine while its workload is held, or a QueueStop applies to it.

The machine does not know such a gang, so it reserves, preempts and forecasts nothing for it. `QueuePlaces` keeps its
position. A gang that has devices keeps them, and only does not grow.
"""

from collections.abc import Iterable

from scheduler.common.apiserver import timestamps
from scheduler.controller.lifecycle import patience
from scheduler.controller.lifecycle.actions import Decide, Step
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.reports import Report, Topic
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views import running_parts
from scheduler.core.gang import events
from scheduler.core.model.causes import Cause
from scheduler.core.model.queue_controls import HELD, QueueStop
from scheduler.inputs.cluster import control_targets
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, identities, services
from scheduler.inputs.workloads.observed_gangs import ObservedGang


def cause(ctx: Context, gang: TrackedGang, workload: ObservedGang) -> Cause | None:
    """Return what withholds a waiting gang, or the further pods of a running one."""
    if gang.plan is not None:
        if set(gang.ranked).issuperset(each.pod.uid for each in workload.members):
            return None
    elif (
        gang.key in ctx.machine.placed_gangs
    ):  # It is starting or being moved, and others may have been evicted for it.
        return None
    on_hold = next(
        (each for each in control_targets.of_gang(ctx.cache, workload.identity) if each.hold == "true"), None
    )
    stops = _stops(ctx, workload)
    if not (on_hold or stops) or (gang.plan is None and _has_started(ctx, gang)):
        return None
    pod = workload.members[0].pod if workload.members else gang.last_pod
    if pod and _is_running_service(ctx, gang, pod):
        return None
    if on_hold:
        return Cause.from_facts("Held", target=on_hold.target)
    return next(
        (Cause.from_facts("QueueStopped", stop=each) for each in stops if not (pod and _served_before(ctx, pod, each))),
        None,
    )


def _stops(ctx: Context, workload: ObservedGang) -> list[QueueStop]:
    if not (stops := ctx.cache.admission.stops):
        return []
    try:
        lineage = ctx.machine.tenant_and_ancestors(workload.gang.tenant if workload.gang else ctx.view.tenant(workload))
    except ValueError:  # The gang is invalid, and reports that.
        lineage = ()
    return [each for each in stops if each.applies_to(lineage)]


def _has_started(ctx: Context, gang: TrackedGang) -> bool:
    """Return whether a part of the workload has devices, which would be idle without this gang."""
    staying = (pod for pod in ctx.all_stages(gang) if not (pod.is_finished_or_abandoned or pod.deleting or pod.evicted))
    return any(key in ctx.machine.placed_gangs for key in identities.parents(gang.workload.identity)) or any(
        pod.has_devices and pod.place and pod.uid not in ctx.victims for pod in staying
    )


def _is_running_service(ctx: Context, gang: TrackedGang, pod: pods.Pod) -> bool:
    if (own := services.service_membership_of_pod(pod)) is None:
        return gang.plan is not None and services.is_serving_pod(pod, ctx.objects)
    lineage = ctx.cache.services.lineage_of(own.service, pod)
    service = ctx.cache.services[lineage]
    was_placed = any(each.node for each in service.terminating) or any(ctx.services.vacancies_of(lineage))
    return was_placed or any(each.is_placed(ctx.cache.plans.planned) for each in service.replicas)


def _served_before(ctx: Context, pod: pods.Pod, stop: QueueStop) -> bool:
    """Return whether a pod's service, which has no replica now, may have run before a stop.

    Nothing records that, so only a service that is newer than the stop, or still has its first pods, has not. A job never
    counts, because its user can suspend it and declare it a service.
    """
    if pod.owner.kind in services.PER_NODE_OWNER_KINDS:
        return True
    if services.is_owned_by_finite_job(pod, ctx.objects) or not (
        pod.owner.uid and services.is_serving_pod(pod, ctx.objects)
    ):
        return False
    own = services.service_membership_of_pod(pod)
    if own and (spec := ctx.cache.services.spec(own.service)):
        created = spec.created
    elif owner := ctx.objects.get(pod.owner.kind, pod.namespace, pod.owner.name):
        created = timestamps.seconds(owner["metadata"]["creationTimestamp"])
    else:
        return True
    is_first = bool(pod.created) and timestamps.seconds(pod.created) < created + patience.BEHIND_S
    return created < stop.created and not is_first


def observe(ctx: Context, gang: TrackedGang, workload: ObservedGang, now: float) -> None:
    """Update what withholds a gang. If nothing does any more, it has the usual time to take its position again."""
    gang.withheld = cause(ctx, gang, workload)
    if gang.withheld is None:
        ctx.places.release(gang.key, now + patience.OWNER_S)


def withdraw(ctx: Context, gangs: Iterable[TrackedGang], now: float) -> Step[None]:
    """Take the withheld ones among some gangs out of the queue, at once, or one would get what another has reserved."""
    waiting = [each for each in gangs if each.withheld and each.key not in ctx.machine.placed_gangs]
    if queued := [each for each in waiting if ctx.machine.is_tracking_gang(each.key)]:
        for gang in queued:
            yield from wait(ctx, gang, now)
        yield Decide(events.GangsWithheld(tuple(each.key for each in queued)))
        ctx.capacity_appeared = True


def wait(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Keep the position of a withheld gang, end its request for nodes, and report why it waits."""
    assert gang.withheld is not None
    lasts_s = ctx.machine.gang_history.history_of(gang.key).lasts_s
    ctx.places.withhold(gang.workload, now, lasts_s, is_hold=gang.withheld.reason == HELD)
    gang.waits()
    gang.refused(False, now)
    yield Report(gang, Topic.WITHHELD, cause=gang.withheld)


def allowed_part(ctx: Context, gang: TrackedGang, wanted: ObservedGang) -> ObservedGang | None:
    """Return what a running gang may have of `wanted`, or None if all pods that it was allowed have succeeded.

    A withheld gang replaces the pods that it has lost, and regains its minimum.
    """
    if gang.withheld is None or gang.plan is None or wanted.gang is None:
        return wanted
    ranked = set(gang.ranked)
    count = sum(not (pod and gang_specs.has_succeeded(pod)) for pod in map(ctx.cache.pod_of, gang.ranked))
    if not count:
        return None
    count = max(count, wanted.gang.min_pods_to_start, gang.count_ranked(wanted))
    if count >= wanted.present:
        return wanted
    chosen = sorted(wanted.members, key=lambda each: each.pod.uid not in ranked)[:count]
    return running_parts.some(wanted, sorted(chosen, key=lambda each: each.rank))
