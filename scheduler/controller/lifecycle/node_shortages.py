"""Shows autoscalers the pods of gangs that wait for nodes.

cluster-autoscaler and Karpenter add nodes for pods whose condition PodScheduled has the reason Unschedulable. They look at
the condition only, and kube-scheduler does not evaluate gated pods: so Muster writes it, and the pods keep their gate.

A gang asks at once, unless capacity is about to become free, its pool is full or no autoscaler is known. It then waits a
little, as it does for pods that are terminating, so that no node is bought in vain. A service's replica always asks at
once. A gang that waits for quota asks only for the pods that its tenant's limits allow.
"""

import math
from collections.abc import Mapping

from scheduler.controller.lifecycle import patience, wait_conditions
from scheduler.controller.lifecycle.actions import Condition, Requeue, SetCondition, Step, WakeAt
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.holds import self_affinity
from scheduler.controller.lifecycle.reports import Report, Topic
from scheduler.controller.lifecycle.tracked_gangs import State, TrackedGang
from scheduler.controller.lifecycle.views.binding import scheduler_signs
from scheduler.controller.lifecycle.views.capacity import node_demand, request_quotas, scale_up_hints
from scheduler.controller.lifecycle.views.planning import occupied_devices, other_devices
from scheduler.core.gang.queries import added_nodes
from scheduler.core.model import gangs, names, reasons
from scheduler.inputs.objects import node_selection, pods
from scheduler.inputs.workloads import well_known

SHOW_S = 30.0
"""How long a gang waits before its pods are marked unschedulable, if the end of another gang may start it meanwhile."""

RENEW_S = 0.5
"""The minimum interval between updates of the conditions, per pod of the gang. The total is at least `SHOW_S`.

A standalone pod's changed reason is written sooner, because it has no GangPlacement status to show it.
"""


def note_refusal(ctx: Context, gang: TrackedGang, rejection: reasons.Rejection, now: float) -> None:
    """Start or end the gang's request for nodes, depending on why the decision machine has not placed it."""
    asked = gang.workload.gang
    if ahead := ctx.registry.gangs.get(
        rejection.message_argument_of_cause("Behind", "gang")
    ):  # with enough nodes, both would start
        helps = ahead.lacks_nodes_since is not None and _is_within_quota(ctx, gang)
    else:
        helps = node_demand.would_end(rejection, ctx.compiled.topology.tree, asked, ctx.cache.live.level_labels)
    helps = helps or request_quotas.has_quota_for_some(ctx, gang, rejection)
    helps = helps and gang.key not in ctx.machine.notices.postponed
    gang.refused(helps, now)
    gang.scale_up.expected = helps and _expects_nodes(ctx, gang)


def _is_within_quota(ctx: Context, gang: TrackedGang) -> bool:
    asked = gang.workload.gang
    return asked is None or ctx.machine.ledger.is_within_tenant_limits(
        gangs.truncate_to_first_pods(asked, asked.min_pods_to_start)
    )


def _expects_nodes(ctx: Context, gang: TrackedGang) -> bool:
    """Return whether the gang has pods that request nodes, in a cluster that has an autoscaler or no devices at all."""
    if gang.reserver or gang.invalid:
        return False
    at_zero = not (ctx.compiled.topology.gpus.any() or ctx.machine.snapshot.accelerators_free or ctx.compiled.rejected)
    return bool(ctx.cache.admission.autoscaler or at_zero) and not self_affinity.is_beside_volumes(gang.workload)


def update_conditions(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Mark the pods that wait for nodes as unschedulable, and give the others the reason for their wait."""
    if gang.invalid:
        gang.refused(not gang.withheld and ctx.view.may_come(gang.workload, ctx.compiled), now)
    gated = [pod for pod in gang.pods if pod.gates == (names.GATE,) and not pod.deleting]
    gated = [pod for pod in gated if pod.has_devices or not pod.binds_directly]  # see `unplanned_pods` for the others
    refusal = gang.status.about.refusal
    if refusal is not None and gang.placement is None and gang.workload.complete:
        companions = (each.pod for each in gang.workload.companions if each.pod.gates)
        gated += (pod for pod in companions if pod.unbound or refusal.message_argument_of_cause("Companions", "count"))
    planned = gang.planned
    unplanned = [pod for pod in gated if pod.uid not in planned]
    yield from _ask_for_nodes(ctx, gang, gated, [*unplanned, *ctx.cache.gangs.surplus(gang.key)], now)
    if gang.status.conditions_at != now:  # Otherwise they are getting the message as unschedulable pods.
        yield from wait_conditions.explain(gang, gated if gang.key in ctx.writes.late else unplanned, now)


def _ask_for_nodes(
    ctx: Context, gang: TrackedGang, gated: list[pods.Pod], unplanned: list[pods.Pod], now: float
) -> Step[None]:
    if gang.key in ctx.writes.late:  # terminating pods still have its devices, and it would take those of a new node
        since = gang.start_late(now)
        left_s = occupied_devices.free_at(ctx.cache, gang.plan) - ctx.wall_clock() if gang.plan else 0.0
        if left_s <= other_devices.NEAR_S:  # they will be gone before a node can come, unless they hang
            since = max(since, now + left_s + patience.REPORT_S - SHOW_S)
        planned = gang.planned
        yield from _show(ctx, gang, [pod for pod in gated if pod.uid in planned], since, now)
    # For a pod confined to its peers' volumes, an autoscaler would add any node, which the peers then could not use.
    if gang.lacks_nodes_since is not None and not self_affinity.is_beside_volumes(gang.workload):
        if unplanned and gang.scale_up.delay_s is None:
            gang.scale_up.delay_s = _delay_s(ctx, gang, now)
        since = gang.lacks_nodes_since + (gang.scale_up.delay_s or 0.0) - SHOW_S
        if unplanned and now < since + SHOW_S:
            yield WakeAt(gang, since + SHOW_S)  # also if a previous leader has marked the pods
        elif unplanned:
            yield from _follow(ctx, gang, len(unplanned), now)
        if gang.scale_up.supply_when_paused is None and not gang.scale_up.over_quota:
            if (allotted := _allotted(ctx, gang)) is None:
                yield WakeAt(gang, now + patience.LOOK_S)
                return
            shown, unplanned = _split(unplanned, allotted)
            yield from _show(ctx, gang, shown, since, now)
    if marked := [pod for pod in unplanned if pod.unbound]:
        yield SetCondition(marked, Condition.GATED, gang.status.message)


def _delay_s(ctx: Context, gang: TrackedGang, now: float) -> float:
    """Return `SHOW_S`, or 0 if nodes can be added and too little can become free in that time.

    A service lacks capacity for its requests now, so its replica never waits for another gang to finish.
    """
    machine, asked = ctx.machine, gang.workload.gang
    if asked is not None and asked.serves:
        return 0.0
    if not ctx.cache.admission.autoscaler or (
        asked is not None and not added_nodes.can_autoscaler_add_nodes(machine, asked)
    ):
        return SHOW_S
    if asked is None or gang.state is State.REJECTED:
        return 0.0
    ranked = set(gang.ranked if gang.placement is not None else ())
    ranks = {rank for rank, uid in enumerate(gang.uids[: asked.size]) if uid not in ranked}
    ends = ctx.once(node_demand.freed_within, now, lambda: node_demand.freed_within(machine, SHOW_S, now))
    ends = [ctx.machine.placed_gangs[each.gang.name] for each in ends if each.gang.name in machine.placed_gangs]
    return SHOW_S if not ranks or node_demand.may_fit_after(machine, gangs.subset_by_ranks(asked, ranks), ends) else 0.0


def _allotted(ctx: Context, gang: TrackedGang) -> float | None:
    """Return for how many pods the gang may request nodes, or None until `node_allotments` has decided."""
    return gang.scale_up.allotted if request_quotas.is_limited(ctx, gang) else math.inf


def _split(pending: list[pods.Pod], allotted: float) -> tuple[list[pods.Pod], list[pods.Pod]]:
    """Return the pods that request nodes, and those beyond the first `allotted` with devices."""
    if allotted >= len(pending):
        return pending, []
    beyond = [pod for pod in pending if pod.has_devices][int(allotted) :]
    uids = {pod.uid for pod in beyond}
    return [pod for pod in pending if pod.uid not in uids], beyond


def _follow(ctx: Context, gang: TrackedGang, pending: int, now: float) -> Step[None]:
    """Check the progress of the gang's request for nodes, and report when it stalls, is paused or resumes."""
    asked, autoscaled, before = gang.workload.gang, bool(ctx.cache.admission.autoscaler), gang.scale_up.reported
    is_rejected = gang.state is State.REJECTED  # outside the queue, nothing wakes it when capacity or quota is freed
    allotted = _allotted(ctx, gang)
    if allotted is None and gang.scale_up.supply_when_paused is None:
        return
    if allotted == 0 or (is_rejected and not autoscaled and not _is_within_quota(ctx, gang)):
        gang.scale_up, next_at = gang.scale_up.withheld(), math.inf if autoscaled else now + patience.RENEW_S
    else:
        # A standalone pod takes the first node that suits it, and so leaves none empty.
        supply = node_demand.supply(ctx.machine, asked) if asked and not gang.lone else node_demand.Supply()
        gang.scale_up.over_quota = False
        next_at = gang.scale_up.advance(
            supply, int(min(pending, allotted or pending)), autoscaled, ctx.patience.scale_up_s, now
        )
        if is_rejected and supply.nodes and next_at < math.inf:
            next_at = min(next_at, now + patience.RENEW_S)
    gang.scale_up.expected = _expects_nodes(ctx, gang)
    yield WakeAt(gang, next_at)
    if gang.invalid or before == gang.scale_up.reported:
        return
    if is_rejected:
        gang.reopen()
        yield Requeue(gang)
    elif gang.plan is None:
        yield Report(gang, Topic.STILL_WAITING)
    elif refusal := gang.status.about.refusal:
        yield Report(gang, Topic.WAITING, rejection=refusal)


def _hints(ctx: Context, gang: TrackedGang) -> Mapping[str, node_selection.Terms]:
    """Choose where the gang's pods request their nodes. Pods that are not in the result keep their hints."""
    if ctx.cache.admission.autoscaler != well_known.KARPENTER or gang.scale_up.settles:
        return {}
    if gang.lone and not (ctx.machine.ledger.tree.by_model or ctx.machine.ledger.tree.withheld_models):
        return {}
    if any(pod.binds_directly for pod in gang.pods):  # without a real gate, the affinity is immutable
        return {}
    hints, gang.scale_up.domains = scale_up_hints.choose(ctx, gang)
    return hints


def _show(ctx: Context, gang: TrackedGang, gated: list[pods.Pod], since: float, now: float) -> Step[None]:
    """Mark `gated` pods unschedulable once they have waited long enough after `since`, or schedule a wake-up for then."""
    alone = len(ctx.members(gang.key)) == 1 and not gang.workload.missing
    fits = gang.status.about.reason is reasons.Reason.SLOW
    text, own_text = (
        scheduler_signs.no_nodes(gang.status.message, alone, has_gate, fits) for has_gate in (True, False)
    )
    hints = _hints(ctx, gang) if gated and now >= since + SHOW_S else {}
    stale = [
        pod
        for pod in gated
        if pod.unbound != (own_text if pod.binds_directly else text) or hints.get(pod.uid, pod.hints) != pod.hints
    ]
    show_at = max(since + SHOW_S, gang.status.retry_at + patience.BEHIND_S)
    if all(pod.unbound for pod in stale):
        news = gang.lone and gang.status.about.reason is not gang.status.conditions_reason
        pause_s = min(SHOW_S, patience.BEHIND_S) if news else max(SHOW_S, RENEW_S * len(stale))
        show_at = max(show_at, gang.status.conditions_at + pause_s)
    if stale and now >= show_at:
        gang.status.conditions_at, gang.status.conditions_reason = now, gang.status.about.reason
        condition = Condition.NO_FAST_NODE if fits else Condition.NO_NODE if alone else Condition.NO_NODES
        yield SetCondition(stale, condition, gang.status.message, hints=hints)
    elif stale:
        yield WakeAt(gang, show_at)
