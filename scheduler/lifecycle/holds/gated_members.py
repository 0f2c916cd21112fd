"""Ungates members without devices, such as an MPI launcher, once their gang has capacity or needs them to run first."""

from scheduler.lifecycle import patience
from scheduler.lifecycle.actions import Condition, SetCondition, Step, Ungate, WakeAt
from scheduler.lifecycle.context import Context
from scheduler.lifecycle.holds import outranked_gangs
from scheduler.model import names
from scheduler.model.causes import Cause
from scheduler.objects import pods
from scheduler.workloads import observed_gangs, operators, well_known
from scheduler.workloads.observed_gangs import ObservedGang

MOST_AVOIDED = 256
"""The maximum number of nodes that a member is steered away from. Each node adds a term to the pod's spec."""

KUEUE_GATES = frozenset({well_known.KUEUE_ADMISSION_GATE, well_known.KUEUE_TOPOLOGY_GATE})
"""Gates that Kueue removes whether or not other pods of the gang run. Other gates give no such guarantee."""


def is_gated(pod: pods.Pod) -> bool:
    """Return whether a live pod has Muster's gate and requests no devices, so that it needs no plan."""
    return names.GATE in pod.gates and not (pod.has_devices or pod.gone)


def ungate(ctx: Context, identity: observed_gangs.Identity, now: float) -> Step[None]:
    """Ungate a gang's members that request no devices, unless they would only sit idle until the rest is placed."""
    living = [pod for pod in ctx.members(identity.key) if not (pod.gone or pod.deleting)]
    gated = list(filter(is_gated, living))
    if not gated:
        return
    if not (identity.key in ctx.machine.held or any(pod.place for pod in living)):
        gang = ctx.registry.gangs.get(identity.key)
        workload = gang.workload if gang is not None and gang.workload.members else None
        if workload is not None and _can_wait(workload) and not _needs_them_first(workload):
            return
        # This member may create the other pods, as a Spark driver does, so it waits only while new pods still arrive.
        left_s = ctx.seconds_until(pods.newest_created(living), patience.BEHIND_S)
        if left_s > 0 and _is_forming(ctx, identity, workload, living):
            yield WakeAt(identity, now + min(left_s, patience.BEHIND_S))
            return
        gated = yield from _not_held(ctx, identity, gated, now)
    for pod in gated:
        yield from _ungate_unless_it_preempts(ctx, identity.key, pod, now)


def _not_held(
    ctx: Context, identity: observed_gangs.Identity, gated: list[pods.Pod], now: float
) -> Step[list[pods.Pod]]:
    """Return the pods that no operator-specific rule keeps gated, and report once why the others wait."""
    free = []
    for member in gated:
        verdicts = (hold(ctx, identity, member, now) for each in operators.registry().all for hold in each.pod_holds)
        if (held := next(filter(None, verdicts), None)) is None:
            free.append(member)
            continue
        yield WakeAt(identity, held.recheck_at)
        if held.message and member.uid not in ctx.reported_gates:
            ctx.reported_gates = {member.uid, *(uid for uid in ctx.reported_gates if uid in ctx.cache.by_uid)}
            yield SetCondition([member], Condition.HELD, held.message)
    return free


def _ungate_unless_it_preempts(ctx: Context, key: str, member: pods.Pod, now: float) -> Step[None]:
    """Ungate a member, unless kube-scheduler would preempt a higher-priority gang for it; autoscalers see it meanwhile."""
    gang = ctx.registry.gangs.get(key)
    asked = gang.workload.gang if gang is not None else None
    if not (gang and asked and (held := outranked_gangs.hold_member(ctx, gang, asked, member, now))):
        yield Ungate(member, _too_full(ctx, key, member))
        return
    yield WakeAt(gang, held.recheck_at)
    if not member.unbound and not ctx.cache.pending.fleet_changed:
        yield SetCondition([member], Condition.NO_NODE, cause=Cause.of("PodHeld", causes=(held.cause,)))


def _too_full(ctx: Context, key: str, member: pods.Pod) -> tuple[str, ...]:
    """Return the nodes reserved for gang `key` that lack spare CPU or memory for `member` besides the reserved pods."""
    if key not in ctx.machine.held:
        return ()
    available = ctx.machine.snapshot
    rows = sorted(set(ctx.machine.held[key].placement.nodes))
    full = [
        row
        for row in rows
        if available.cpu_free[row] < member.cpu_milli or available.memory_free[row] < member.memory_mib
    ]
    return tuple(available.topology.nodes[row].name for row in full[:MOST_AVOIDED])


def _can_wait(workload: ObservedGang) -> bool:
    """Return whether members without devices can stay gated because the gang does not need them in order to form.

    That is so if all its pods exist, or if it is a group below its minimum whose device pods are created by another
    controller.
    """
    if not (workload.missing or workload.problem) and any(KUEUE_GATES & {*each.pod.gates} for each in workload.members):
        return True
    others_made = operators.of(workload.identity).gates_members and any(
        member.pod.has_devices for member in workload.members
    )
    return workload.complete or (others_made and bool(workload.missing))


def _needs_them_first(workload: ObservedGang) -> bool:
    """Return whether a device pod has required pod affinity, so that members without devices may have to be bound first."""
    return any(member.pod.has_required_affinity for member in workload.members)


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
