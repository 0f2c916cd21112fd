"""Ungates the members without devices that `companion_starts` does not: those that run before or after their gang's start."""

from collections import Counter
from dataclasses import replace

from scheduler.controller.lifecycle import node_shortages, patience
from scheduler.controller.lifecycle.actions import Condition, SetAside, SetCondition, Step, Ungate, WakeAt
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.holds import outranked_gangs, unplaced_members
from scheduler.controller.lifecycle.tracked_gangs import State, TrackedGang
from scheduler.controller.lifecycle.views.binding import scheduler_signs
from scheduler.core.model import names
from scheduler.core.model.causes import Cause
from scheduler.inputs.node_rules import inter_pod_affinity, shared_volumes
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs, operators, well_known
from scheduler.inputs.workloads.observed_gangs import ObservedGang

MOST_AVOIDED = 256
"""The maximum number of nodes that a member is steered away from. Each node adds a term to the pod's spec."""

LAGS = 10
"""The extra wait for a gang's next pod, in multiples of the delay with which one arrived. Timestamps are whole seconds."""

KUEUE_GATES = frozenset({well_known.KUEUE_ADMISSION_GATE, well_known.KUEUE_TOPOLOGY_GATE})
"""Gates that Kueue removes whether or not other pods of the gang run. Other gates give no such guarantee."""


def is_gated(pod: pods.Pod) -> bool:
    """Return whether a live pod has Muster's gate and requests no devices, so that it needs no plan."""
    return names.GATE in pod.gates and not (pod.has_devices or pod.is_finished_or_abandoned)


def ungate(ctx: Context, identity: observed_gangs.Identity, now: float) -> Step[None]:
    """Ungate a gang's members that request no devices, unless they would only sit idle until the rest is placed."""
    living = [pod for pod in ctx.members(identity.key) if not (pod.is_finished_or_abandoned or pod.deleting)]
    gated = list(filter(is_gated, living))
    if not gated:
        return
    if identity.key not in ctx.machine.placed_gangs:
        yield from free_nodes(ctx, identity.key)
    elif any(pod.uid in ctx.cache.plans.set_aside for pod in gated):
        yield WakeAt(identity, now + patience.BEHIND_S)  # a placement can expire without a reconciliation
    gang = ctx.registry.gangs.get(identity.key)
    workload = gang.workload if gang is not None and gang.workload.members else None
    if gang is not None and gang.plan is not None:
        gated = [pod for pod in gated if _may_follow(gang, pod)]
    elif not any(pod.place and (pod.has_devices or workload is None) for pod in living):
        if gang and workload and _can_wait(workload, living) and not (yield from _needs_them_first(ctx, gang, now)):
            return
        gated = _blocking(workload, gated)
        # This member may create the other pods, as a Spark driver does, so it waits only while new pods still arrive.
        left_s = ctx.seconds_until(pods.newest_created(living), _forming_s(ctx, identity, living))
        if left_s > 0 and _is_forming(ctx, identity, workload, living):
            yield WakeAt(identity, now + min(left_s, patience.BEHIND_S))
            return
        if identity.key not in ctx.machine.placed_gangs and not any(pod.place for pod in living):
            gated = yield from _pods_free_to_ungate(ctx, identity, gated, now)
    for pod in gated:
        expected = ctx.cache.plans.set_aside.get(pod.uid, "")
        action = Ungate(pod, () if expected else too_full(ctx, identity.key, pod), expected=expected)
        yield from ungate_unless_it_preempts(ctx, identity.key, action, now)


def free_nodes(ctx: Context, key: str) -> Step[None]:
    """Give back the capacity that is set aside for a gang's members, which would be in the way of its next placement."""
    if own := [(pod, "") for pod in ctx.members(key) if pod.uid in ctx.cache.plans.set_aside]:
        yield SetAside(own)


def _blocking(workload: ObservedGang | None, gated: list[pods.Pod]) -> list[pods.Pod]:
    """If the gang is held for one member, return only the members like it. The others would run without their gang."""
    if workload is None or workload.hold_cause is None or not (name := dict(workload.hold_cause.facts).get("pod")):
        return gated
    roles = {each.role for each in workload.companions if each.pod.name == name}
    alike = {name, *(each.pod.name for each in workload.companions if each.role in roles)}
    return [pod for pod in gated if pod.name in alike]


def _forming_s(ctx: Context, identity: observed_gangs.Identity, living: list[pods.Pod]) -> float:
    """Return how long members wait for their gang's next pod.

    That is longer if their nodes would decide where it can go, or if the API server was slow with the earlier pods.
    """

    def decides(pod: pods.Pod) -> bool:
        has_new_volume = any(shared_volumes.topology_keys(pod.namespace, each.claim, ctx.cache) for each in pod.volumes)
        may_wait = not pod.binds_directly or operators.of(identity).should_gate_pod_without_claims(
            identity, pod, (), ctx.objects
        )
        creates_peers = any(each.pod_creates_rest_of_gang(pod) for each in operators.registry().all)
        return bool(pod.affinity or pod.spread or has_new_volume) and may_wait and not creates_peers

    if any(decides(pod) for pod in living if is_gated(pod) or pod.has_devices):
        return patience.INCOMPLETE_S
    lags = [ctx.arrival_lags.setdefault(pod.uid, -ctx.seconds_until(pod.created, 1.0)) for pod in living if pod.created]
    return min(patience.BEHIND_S + LAGS * max((0.0, *lags)), patience.INCOMPLETE_S)


def _may_follow(gang: TrackedGang, member: pods.Pod) -> bool:
    """Return whether a member can no longer take what the planned pods of its gang need, or they may be waiting for it."""
    if gang.has_pod_from_earlier_start:
        return True
    planned = gang.planned
    unbound = (pod for pod in gang.pods if pod.uid in planned and not (pod.node or pod.is_finished_or_abandoned))
    answered = all(pod.nominated or scheduler_signs.is_refused(pod) for pod in unbound)
    return gang.state is State.RUNNING and (answered or not unplaced_members.gets_own_answer(member))


def _pods_free_to_ungate(
    ctx: Context, identity: observed_gangs.Identity, gated: list[pods.Pod], now: float
) -> Step[list[pods.Pod]]:
    """Return the pods that no operator-specific rule keeps gated, and report once why the others wait."""
    free = []
    for member in gated:
        verdicts = (hold(ctx, identity, member, now) for each in operators.registry().all for hold in each.pod_holds)
        if (member_hold := next(filter(None, verdicts), None)) is None:
            free.append(member)
            continue
        yield WakeAt(identity, member_hold.recheck_at)
        if member_hold.message and member.uid not in ctx.reported_gates:
            ctx.reported_gates = {member.uid, *(uid for uid in ctx.reported_gates if uid in ctx.cache.by_uid)}
            yield SetCondition([member], Condition.HELD, member_hold.message)
    return free


def ungate_unless_it_preempts(ctx: Context, key: str, action: Ungate, now: float) -> Step[None]:
    """Ungate a member, unless kube-scheduler would preempt a higher-priority gang for it; autoscalers see it meanwhile."""
    gang, member = ctx.registry.gangs.get(key), action.pod
    asked = gang.workload.gang if gang is not None else None
    if not (gang and asked and (hold := outranked_gangs.hold_member(ctx, gang, asked, member, now))):
        yield action if unplaced_members.gets_own_answer(member) else replace(action, expected="")
        return
    yield WakeAt(gang, hold.recheck_at)
    if not member.unbound and not ctx.cache.pending.fleet_changed:
        yield SetCondition([member], Condition.NO_NODE, cause=Cause.from_facts("PodHeld", causes=(hold.cause,)))


def too_full(ctx: Context, key: str, member: pods.Pod) -> tuple[str, ...]:
    """Return the nodes reserved for gang `key` that lack spare CPU or memory for `member` besides the reserved pods."""
    if key not in ctx.machine.placed_gangs:
        return ()
    available = ctx.machine.snapshot
    rows = sorted(set(ctx.machine.placed_gangs[key].placement.nodes))
    full = [
        row
        for row in rows
        if available.cpu_free[row] < member.cpu_milli or available.memory_free[row] < member.memory_mib
    ]
    return tuple(available.topology.nodes[row].name for row in full[:MOST_AVOIDED])


def _can_wait(workload: ObservedGang, living: list[pods.Pod]) -> bool:
    """Return whether members without devices can stay gated because the gang does not need them in order to form.

    That is so if all its pods exist, or if it is a group below its minimum whose device pods are created by another
    controller. Pods that may be tied to each other wait for a common plan as soon as all exist.
    """
    if workload.hold_cause is not None and workload.gang is not None:
        return bool(workload.gang.companion_pod_rules) or not workload.unbindable
    claims = Counter(volume.claim for pod in living for volume in pod.volumes)
    tied = any(pod.affinity or pod.spread for pod in living) or max(claims.values(), default=0) > 1
    if (
        tied
        and any(each.pod.has_devices for each in workload.members)
        and not (workload.missing or workload.problem or workload.within)
    ):
        return True
    if not (workload.missing or workload.problem) and any(KUEUE_GATES & {*each.pod.gates} for each in workload.members):
        return True
    others_made = operators.of(workload.identity).gates_members and any(
        member.pod.has_devices for member in workload.members
    )
    return workload.complete or (others_made and bool(workload.missing))


def _needs_them_first(ctx: Context, gang: TrackedGang, now: float) -> Step[bool]:
    """Return whether the gang requests nodes, which no autoscaler adds before the target of its pod affinity is bound."""
    if gang.lacks_nodes_since is None or not gang.scale_up.expected:
        return False
    if all(inter_pod_affinity.beside(pod, pod, ctx.cache) for pod in gang.pods if pod.has_required_affinity):
        return False
    if now < (due := gang.lacks_nodes_since + node_shortages.SHOW_S):
        yield WakeAt(gang, due)
    return now >= due


def _is_forming(
    ctx: Context,
    identity: observed_gangs.Identity,
    workload: ObservedGang | None,
    living: list[pods.Pod],
) -> bool:
    """Return whether some of the gang's pods or claims have not been created yet."""
    if workload is None:
        return ctx.view.misses_pods(identity, living)
    return not (workload.complete or workload.problem)
