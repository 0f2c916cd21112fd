"""Applies the decision machine's effects, and the results of API writes, to tracked gangs."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from scheduler.controller.lifecycle import gang_phases, node_shortages, transitions
from scheduler.controller.lifecycle.actions import (
    Decide,
    Do,
    EvictGang,
    EvictPods,
    EvictUntracked,
    IndexPlan,
    Notify,
    RemoveLost,
    Requeue,
    Step,
    Task,
    UnindexPlan,
)
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.holds import stopped_jobs
from scheduler.controller.lifecycle.reports import Report, Topic
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views import allocated_devices, link_records, pod_access
from scheduler.controller.lifecycle.views.binding import refused_nodes
from scheduler.controller.lifecycle.views.eviction import retry_limits
from scheduler.controller.lifecycle.views.planning import plan_members, write_checks
from scheduler.core.gang import effects, events
from scheduler.core.gang.diagnosis import preemptible_gangs
from scheduler.core.gang.preemption import rights
from scheduler.core.model import causes, reasons
from scheduler.core.model.causes import Cause
from scheduler.inputs.cluster import shared_claims
from scheduler.inputs.workloads import interfaces, plans, replacements


def apply_effects(ctx: Context, decided: Sequence[effects.Effect], now: float) -> Step[None]:
    """Carry out, in order, the scheduling decisions (start, wait, evict and others) that resulted from one event."""
    last_decision, has_started = ctx.machine.decision_count, any(isinstance(each, effects.Start) for each in decided)
    for turn, effect in enumerate(_with_victims(decided)):
        if isinstance(effect, effects.EvictPods) and effect.reason.rule.untracked:
            present, spares_bound = filter(None, map(ctx.cache.pod_of, effect.pods)), effect.reason.rule.spares_bound
            yield EvictUntracked([pod for pod in present if not (spares_bound and pod.node)], effect.reason)
            continue
        gang = ctx.registry.gangs.get(effect.gang.name)
        if isinstance(effect, effects.EvictPods) and effect.reason.rule.by_force:
            yield RemoveLost(gang, list(filter(None, map(ctx.cache.pod_of, effect.pods))), effect.reason)
            continue
        if gang is None:
            continue
        if isinstance(effect, effects.Wait):
            if gang.decision > last_decision:
                continue  # An earlier effect has led to another event, which has started the gang.
            gang.status.is_reason_due = has_started and _depends_on_other_pods(ctx, gang, effect.rejection)
        if isinstance(effect, effects.Evict | effects.Expire):
            ctx.registry.mark_displaced(gang)
        preempted = isinstance(effect, effects.Evict) and not effect.requested
        if preempted or isinstance(effect, effects.Start | effects.Refill):
            yield from transitions.cancel_unbegun_write(ctx, gang)
        if preempted and gang.plan is not None:
            _note_preemptor(ctx, gang, decided[turn:])
        yield from _apply(ctx, gang, effect, now)


def _depends_on_other_pods(ctx: Context, gang: TrackedGang, rejection: reasons.Rejection) -> bool:
    """Return whether a queued gang was refused by node rules that the start of another gang may have changed.

    For example, a pod needs no disk of its own once another pod with the same volume has been placed.
    """
    is_queued = gang.plan is None and not gang.reserver and gang.key not in ctx.machine.placed_gangs
    return is_queued and rejection.reason is reasons.Reason.CLOSED and gang.key in ctx.cache.gangs.subscriptions


def _with_victims(decided: Sequence[effects.Effect]) -> Iterator[effects.Effect]:
    """Add `causes.PODS_TERMINATING` to a rejection that the same pass has overcome by evicting others for the gang."""
    evictions = (each for each in decided if isinstance(each, effects.Evict | effects.EvictPods))
    claimants = {each.by.gang for each in evictions if each.by}
    starts = {each.gang.name: turn for turn, each in enumerate(decided) if isinstance(each, effects.Start)}
    for turn, effect in enumerate(decided):
        joined = isinstance(effect, effects.Wait) and effect.rejection.message_argument_of_cause(
            "UnitStartsWhole", "replicas"
        )
        name = joined[0] if joined else effect.gang.name  # A unit of serving preempts under its first replica's name.
        is_overcome = name in claimants and turn < starts.get(name, 0)
        if isinstance(effect, effects.Wait) and is_overcome and not effect.rejection.is_capacity_free_soon:
            yield replace(effect, rejection=effect.rejection.with_causes_appended(causes.PODS_TERMINATING))
        else:
            yield effect


def write_succeeded(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Record and report that all pods of the gang's plan were ungated, and requeue the gang."""
    gang.mark_ungated(now)
    ctx.refused.mark_ungated(gang)
    yield Report(gang, Topic.UNGATED)
    # Changes observed during the write were deferred until now.
    yield Requeue(gang, when_bound=not isinstance(gang.phase, gang_phases.Writing))


def write_failed(
    ctx: Context, gang: TrackedGang, problem: str, stands: plans.Plan | None, still_gated: bool, now: float
) -> Step[None]:
    """Handle a failed plan write: fall back to the plan `stands`, if any, and arrange a retry.

    `still_gated` means that the scheduling gates could not be removed.
    """
    written = gang.plan
    assert written is not None
    gang.write_failed(stands, now, begun=stands is written)
    yield UnindexPlan(written)
    if stands is not None:
        yield IndexPlan(gang.key, stands)
    yield from transitions.after_failed_write(ctx, gang, problem, now)
    if still_gated or gang.failures >= refused_nodes.FAILURES:
        ctx.refused.hold_back(gang, now)
    yield Requeue(gang)


def may_stay(ctx: Context, gang: TrackedGang, by: effects.Claimant | None = None) -> bool:
    """Return whether a gang's preemption can be cancelled: nothing waits for its nodes any more, and it fits its quota.

    Beside the preemptor `by`, those gangs count that would get the nodes before it, or could reclaim them.
    """
    machine, asked = ctx.machine, gang.workload.gang
    nodes = frozenset(pod.node for pod in plan_members.evicted_with(ctx.cache, gang.workload))
    if asked is None or not nodes.isdisjoint(machine.foreign.overcommitted_nodes):
        return False
    keys = {*machine.queue.waiting, *ctx.registry.short} - {gang.key}
    lacking = (each.workload.gang for key, each in ctx.registry.gangs.items() if key in keys)
    rivals = (
        other
        for other in filter(None, lacking)
        if (by is not None and by.gang == other.name)
        or rights.has_priority_to_evict_stuck_holder(other, asked)
        or (
            other.tenant != asked.tenant
            and preemptible_gangs.preemption_rights_after_waiting(machine, other).may_reclaim_from_borrower(asked)
        )
    )
    rivals = (other for other in rivals if preemptible_gangs.can_use_any_of_nodes(machine, other, nodes))
    if any(
        other.name in machine.placed_gangs
        or preemptible_gangs.could_start_by_preempting_everything(machine, other, asked)
        for other in rivals
    ):
        return False
    return gang.key in machine.placed_gangs or machine.ledger.has_quota_for(asked)


def _apply(ctx: Context, gang: TrackedGang, effect: effects.Effect, now: float) -> Step[None]:
    match effect:
        case effects.Refill(keeps=(_, *_)):
            yield from _run_on(ctx, gang, effect)
        case effects.Start(_, placement, decision, because) | effects.Refill(_, placement, _, decision, because):
            since = gang.lacks_nodes_since
            links = link_records.compare_now(ctx.machine, gang.key, placement, isinstance(effect, effects.Refill))
            gang.placed(placement, decision, because, links)
            gang.access = pod_access.of_gang(ctx.cache, ctx.machine.scoring.topology, gang.workload, placement)
            if since is not None and len(placement.grants) < _count_asking(ctx, gang):
                gang.refused(True, since)  # its remaining pods still need nodes
            yield from _start(ctx, gang, now)
            yield from _evict_nodeless_pods(ctx, gang)
        case effects.Wait(_, rejection):
            node_shortages.note_refusal(ctx, gang, rejection, now)
            if gang.key not in ctx.machine.placed_gangs:  # else it keeps what it has, and waits for more
                gang.waits()
            yield Requeue(gang) if gang.status.is_reason_due else Report(gang, Topic.WAITING, rejection=rejection)
        case effects.Reject(_, rejection):
            yield from _reject(ctx, gang, rejection, now)
        case effects.Evict():
            yield from _evict(ctx, gang, effect, now)
        case effects.EvictPods():
            by_uid = {pod.uid: pod for pod in (*ctx.members(gang.key), *gang.pods)}
            some = [by_uid[uid] for uid in effect.pods]
            if effect.reason.rule.uses_budget:
                ctx.note_evicted(some)
            else:
                ctx.replaced.update(effect.pods)
            yield EvictPods(gang, some, effect.reason, effect.detail, by=effect.by)
        case effects.Notice() | effects.NoticeWithdrawn():
            yield Notify(gang, effect)
            yield Requeue(gang)  # it may have reported a checkpoint to an earlier leader
        case effects.Expire():
            gang.waits()
            yield Report(gang, Topic.RESERVATION_EXPIRED)
        case effects.Conflict(_, detail):
            if ctx.leads and any(map(ctx.cache.claim_index.has_double_allocation, gang.pods)):
                yield Do(Task.ABANDON_PLAN, gang)
            yield from transitions.drop_plan(ctx, gang)
            yield Report(gang, Topic.DEVICE_CONFLICT, detail=detail)


def _start(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Write the plan if the pods exist; else the devices stay reserved for them."""
    assert gang.placement is not None
    same = gang.workload.gang == gang.placement.gang
    if deferred := gang.plan is None and _is_start_deferred(ctx, gang):
        yield Requeue(gang)
    if same and gang.workload.complete and not deferred and write_checks.writable(ctx.view, gang, ctx.compiled):
        if write_checks.outdated(ctx.view, gang, ctx.compiled):
            gang.waits()
            yield Decide(events.BindFailed(gang.key), Cause("PlacementOutdated"))
            yield Requeue(gang)
        else:
            yield from transitions.write(ctx, gang, now)
    elif (
        same
        and gang.plan is not None
        and len(gang.uids) >= len(gang.placement.grants)
        and set(gang.uids) < gang.planned
    ):
        yield from transitions.narrow_plan(gang, gang.plan, gang.uids)  # terminating pods take no write, and need none
    elif gang.reserver:
        yield Report(gang, Topic.RESERVED_FOR_KUEUE)
        yield Decide(events.Bound(gang.key))  # no timeout: this lasts until pods appear or Kueue withdraws


def _is_start_deferred(ctx: Context, gang: TrackedGang) -> bool:
    """Return whether a gang has to be reconciled before its first plan is written."""
    if any(not pod.node for pod in ctx.view.companions(gang.workload)):
        return True  # pods without devices go first: kube-scheduler may have no capacity for them
    if gang.workload.surplus:
        return True  # the cluster may have grown, so that it has been given devices for those pods too
    if gang.workload.share is not None:
        return True  # it starts only with other gangs of its group
    # The capacity may come from a member of its own that has just gone, and the gang was not read since.
    return not gang.reserver and gang.key in ctx.cache.pending.gangs


def _run_on(ctx: Context, gang: TrackedGang, effect: effects.Refill) -> Step[None]:
    """Shrink the gang's plan to the pods in `effect.keeps`, evict surplus pods, and requeue it to place the missing ones."""
    before = gang.plan
    left = tuple(gang.ranked[rank] for rank in effect.keeps) if before is not None else ()
    if before is None or gang.planned.isdisjoint(left):
        # The devices were only reserved, and the pods that wait for them need the full set.
        yield from transitions.drop_plan(ctx, gang)
        gang.waits()
        yield Decide(events.Reconsidered(gang.key))
    else:
        unwritten = gang.unwritten
        links = link_records.compare_now(ctx.machine, gang.key, effect.placement, had_running_pods=True)
        gang.placed(effect.placement, effect.decision, effect.because, links)
        gang.access = pod_access.of_gang(ctx.cache, ctx.machine.scoring.topology, gang.workload, effect.placement)
        yield from _evict_nodeless_pods(ctx, gang)
        yield from transitions.narrow_plan(gang, before, left)
        if effect.shrunk is not None:
            space, others = before.identity.namespace, (pod for pod in before.pods if pod.uid not in left)
            spare = [pod for pod in plan_members.pods_of(ctx.cache, space, others) if not pod.finished]
            gang.shrinks(frozenset(pod.uid for pod in spare), unwritten)
            if spare:
                ctx.note_evicted(spare)
                yield EvictPods(gang, spare, effect.shrunk, surplus=True, by=effect.by)
    yield Requeue(gang)


def _reject(ctx: Context, gang: TrackedGang, rejection: reasons.Rejection, now: float) -> Step[None]:
    if gang.plan is None and not gang.reserver and ctx.view.awaits_devices(gang.workload.identity, ctx.compiled):
        gang.waits()  # the last node with such devices was removed
        yield Requeue(gang)
        return
    node_shortages.note_refusal(ctx, gang, rejection, now)
    gang.rejected()
    ctx.places.leave(gang.key)
    yield Report(gang, Topic.REJECTED, rejection=rejection)


def _evict(ctx: Context, gang: TrackedGang, effect: effects.Evict, now: float) -> Step[None]:
    """Take the devices from a gang, and delete its pods unless that would free nothing."""
    if effect.requested:
        stopped_jobs.note(ctx, gang, effect)
        ctx.note_evicted(
            retry_limits.deleted(gang, effect.reason, (pod for pod in gang.pods if not pod.is_finished_or_abandoned))
        )
        yield from _mark_evicted(ctx, gang, now)
        yield EvictGang(gang, effect)
        return
    # The capacity of a member without devices may have been given away with that of its gang.
    displaced = any(
        ctx.machine.foreign.are_non_device_resources_overcommitted(pod.node)
        for pod in ctx.view.companions(gang.workload)
    )
    if gang.plan is None and not displaced:
        gang.waits()  # its pods have nothing yet, and go on waiting
        yield Requeue(gang)
        yield Report(gang, Topic.PREEMPTED_BEFORE_START)
        return
    only_replacements = bool(gang.pods) and not any(pod.place or pod.uid in gang.ranked for pod in gang.pods)
    ends_anyway = replacements.of_terminating(gang.workload, ctx.objects) is interfaces.Replacement.UNKNOWN
    yield from _mark_evicted(ctx, gang, now)
    if ends_anyway or (only_replacements and not displaced):
        yield Requeue(gang)
        yield Report(gang, Topic.PREEMPTED_BEFORE_START)
    else:
        stopped_jobs.note(ctx, gang, effect)
        ctx.note_evicted(retry_limits.victims(ctx, gang, effect.reason))
        yield EvictGang(gang, effect)
    yield Report(gang, Topic.EVICTED)


def _mark_evicted(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    yield from transitions.drop_plan(ctx, gang)
    gang.evicted(now)


def _evict_nodeless_pods(ctx: Context, gang: TrackedGang) -> Step[None]:
    """Delete the pods whose nodes are gone, so that their owner recreates them for the devices reserved for them."""
    if gang.has_old_pods:
        return  # they are evicted with their whole gang
    lost = {pod.uid for pod in gang.planned_pods if pod.node not in ctx.compiled.topology.row}
    alive = (pod for pod in gang.pods if not (pod.is_finished_or_abandoned or pod.deleting))
    nodeless = [pod for pod in alive if pod.uid in lost or allocated_devices.unplugged(ctx.cache, pod, ctx.compiled)]
    if nodeless and retry_limits.against_replacement(ctx, nodeless):
        nodeless = [pod for pod in nodeless if ctx.cache.live.node(pod.place) is None]  # the others' nodes may recover
    if nodeless:
        yield EvictPods(gang, nodeless, effects.Eviction.NODE_REMOVED)


def _note_preemptor(ctx: Context, gang: TrackedGang, later: Sequence[effects.Effect]) -> None:
    """Record which gang the pods of `gang` are preempted for: the first gang that starts in the `later` effects."""
    starts = (ctx.registry.gangs.get(each.gang.name) for each in later if isinstance(each, effects.Start))
    # A moved replica restarts before the gang for which it moves.
    by = later[0].by if isinstance(later[0], effects.Evict) and later[0].reason is effects.Eviction.MOVED else None
    preemptor = ctx.registry.gangs.get(by.gang) if by else next(starts, None)
    if preemptor is not None and preemptor.pods and (identity := ctx.gang_of(preemptor.pods[0])) is not None:
        victims = *gang.pods, *shared_claims.guests(gang.workload, ctx.cache)
        ctx.cache.plans.add_victims(victims, identity)


def _count_asking(ctx: Context, gang: TrackedGang) -> int:
    """Count the gang's live pods that request devices, including those omitted from the workload during partial growth."""
    return sum(pod.has_devices and not (pod.is_finished_or_abandoned or pod.deleting) for pod in ctx.members(gang.key))
