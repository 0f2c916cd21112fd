"""Adds a gang's pods without devices to its request, and delays its other pods until those that go first are bound."""

import math
import re
from collections import Counter
from collections.abc import Hashable
from dataclasses import replace

import numpy as np

from scheduler.controller.lifecycle import patience
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.holds import outranked_gangs, unknown_schedulers
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views.binding import scheduler_signs
from scheduler.core.gang.constraints import companion_nodes
from scheduler.core.gang.diagnosis import preemptible_gangs
from scheduler.core.model import gangs, names, node_constraints
from scheduler.core.model.causes import Cause
from scheduler.core.snapshot import node_masks, snapshots
from scheduler.inputs.cluster import caches
from scheduler.inputs.node_rules import companion_ties, inter_pod_affinity
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import holds
from scheduler.inputs.workloads.holds import Verdict
from scheduler.inputs.workloads.observed_gangs import ObservedGang

VERDICT_S = 2.0
"""How long to wait for a third-party scheduler to bind or refuse a pod. Its gang plugin may be waiting for the others."""

MOST_PLANNED = 64
"""The maximum number of pods without devices in one search. Further ones are planned once these are bound."""

AGAIN_S = 30.0
"""The recheck interval for a gang whose member fits no node. No event arrives when preemptible pods take that capacity."""

FEW_NODES = 4
"""A member that fits on more nodes than this needs no look at what preemptions would free."""

NO_CAPACITY = re.compile(r"0/\d+ nodes are available: (\d+ |.*persistentvolumeclaim)", re.IGNORECASE)
"""Matches kube-scheduler's message when its filters have rejected all nodes, or the pod's volumes are missing.

Refusals before filtering, as from gang plugins, do not match, because they may be waiting for this very gang.
"""

SKEWED = "didn't match pod topology spread constraints"
"""Part of kube-scheduler's message about a pod that the rest of its gang may have to balance first."""

RETRIED = re.compile(r'running \w+ plugin|binding rejected|running "\w+" filter plugin')
"""Matches kube-scheduler's message after an error, such as a timeout of the API server. It tries the pod again."""


def plan_with_gang(ctx: Context, gang: TrackedGang, workload: ObservedGang, now: float) -> Verdict | None:
    """Add to a gang the pending pods without devices that it needs, so that its placement leaves them nodes."""
    if not (needed := _needed(ctx, gang, workload)):
        return None
    asked = {}
    with ctx.cache.unchanged():
        for pod in needed:
            try:
                asked[pod.uid] = ctx.view.submitted(pod, ctx.compiled)
            except ValueError as error:
                why = Cause.from_facts("MemberBlocked", pod=pod.name, what=str(error))
                return holds.wait(workload, why, now + patience.BEHIND_S, release=not ctx.cache.pending.fleet_changed)
        whole = companion_ties.add(workload, needed, lambda pod: asked[pod.uid], ctx.view.context(ctx.compiled))
    assert whole.gang is not None and whole.gang.companions is not None
    compared = node_constraints.NodeConstraints(
        tuple(node_constraints.Requirement(tie.label) for tie in whole.gang.companion_pod_rules)
    )
    if sum(map(ctx.awaits_labels, (compared, *(each.nodes for each in asked.values())))):
        return holds.wait(whole, Cause.from_facts("NodeLabelsPending", pod=needed[0].name), now + patience.LABELS_S)
    living = _living(ctx, gang)
    is_optional = sum(not (pod.has_devices or pod.node) for pod in living) <= _spare(workload, living)
    is_awaited = any(
        inter_pod_affinity.beside(pod, needed[0], ctx.cache) and not inter_pod_affinity.beside(pod, pod, ctx.cache)
        for pod in (member.pod for member in workload.members)
    )
    if is_optional and not (
        is_awaited or needed[0].uid in ctx.cache.plans.set_aside or _have_capacity(ctx, whole.gang)
    ):
        return None
    separable = not (whole.gang.companion_pod_rules or _may_evict(ctx, workload))
    companions = replace(whole.gang.companions, separable=separable)
    return Verdict(replace(whole, gang=replace(whole.gang, companions=companions)))


def _needed(ctx: Context, gang: TrackedGang, workload: ObservedGang) -> list[pods.Pod]:
    """Return the pods without devices that have no node in sight, as many as the gang's minimum needs.

    If it needs none, the first is still planned, because a minimum does not say that workers are useless without
    their head. Pods that others have an affinity to come first, refused ones last, and rare kinds before common ones.
    """
    living = _living(ctx, gang)
    every = [pod for pod in living if not (pod.has_devices or pod.deleting or set(pod.gates) - {names.GATE})]
    pending = [pod for pod in every if not (pod.node or pod.nominated or pod.uid in ctx.cache.plans.assumed)]
    if not pending:
        return []
    affine = {member.pod.affinity: member.pod for member in workload.members}.values()
    is_first = len(pending) == len(every) and not any(map(scheduler_signs.is_refused, pending))
    alike = Counter(map(_wants, pending))

    def order(pod: pods.Pod) -> tuple[bool, bool, int]:
        is_target = any(inter_pod_affinity.beside(other, pod, ctx.cache) for other in affine)
        return not is_target, scheduler_signs.is_refused(pod), alike[_wants(pod)]

    count = max(len(pending) - _spare(workload, living), int(is_first))
    return sorted(pending, key=order)[: min(count, MOST_PLANNED)]


def gets_own_answer(pod: pods.Pod) -> bool:
    """Return whether a pod's scheduler is known to bind or refuse it without waiting for the rest of its gang."""
    return pod.binds_directly or (pod.scheduler in unknown_schedulers.KNOWN and not pod.group)


def hold_for_late_pod(ctx: Context, gang: TrackedGang, workload: ObservedGang, now: float) -> Verdict | None:
    """Delay a gang briefly until its operator has created the last pod set, whose capacity other gangs might take."""
    living = _living(ctx, gang)
    late = {pod.annotations.get(names.LATE_POD, "") for pod in living} - {""}
    newest = pods.newest_created(living) if late and names.THIS_POD not in late else ""
    left_s = ctx.seconds_until(newest, patience.BEHIND_S) if newest else 0.0
    return holds.wait(workload, Cause.from_facts("LatePod", role=min(late)), now + left_s) if left_s > 0 else None


def hold_while_member_would_preempt(
    ctx: Context, gang: TrackedGang, workload: ObservedGang, now: float
) -> Verdict | None:
    """Keep a gang waiting if, to fit its members, kube-scheduler would preempt pods of a higher-priority gang."""
    assert workload.gang is not None
    unplaced, spare = _needing_nodes(ctx, gang, workload)
    member_holds = list(
        filter(None, (outranked_gangs.hold_member(ctx, gang, workload.gang, pod, now) for pod in unplaced))
    )
    if not member_holds:
        return None
    recheck_at = min(each.recheck_at for each in member_holds)
    return (
        holds.wait(workload, member_holds[0].cause, recheck_at, release=True)
        if len(member_holds) > spare
        else Verdict(workload, recheck_at)
    )


def hold_until_members_fit(ctx: Context, gang: TrackedGang, workload: ObservedGang, now: float) -> Verdict | None:
    """Keep a gang waiting if its devices would stand idle because members without devices have no node."""
    assert workload.gang is not None
    unplaced, spare = _needing_nodes(ctx, gang, workload)
    is_placed = gang.key in ctx.machine.placed_gangs
    may_evict = bool(unplaced) and _may_evict(ctx, workload)
    plans = ctx.cache.plans
    waiting = [pod for pod in unplaced if pod.uid not in plans.assumed and pod.uid not in plans.set_aside]
    if may_evict and waiting and not (workload.gang.companion_pod_rules or is_placed):
        if verdict := _beyond_evictions(ctx, workload, waiting, spare, now):
            return verdict
        if not _have_capacity(ctx, workload.gang):
            return None  # its victims free some
    refused = [pod for pod in waiting if _is_refused(ctx, workload.gang, pod)]
    if workload.identity in ctx.cache.plans.leaving.values():
        gang.victims_seen_at = now
    if len(refused) > spare:
        # kube-scheduler refuses a pod while the victims terminate, and tries again after its back-off.
        if is_placed and now < gang.victims_seen_at + patience.BACKOFF_S:
            return holds.wait(workload, Cause("MembersUnplaced"), now + patience.LOOK_S)
        first = refused[0]
        why = Cause.from_facts(
            "MemberRefused", pod=first.name, refusal=first.unbound, by=scheduler_signs.binder_of(first)
        )
        return holds.wait(workload, why, now + AGAIN_S, release=True)
    return _until_answered(ctx, gang, workload, unplaced, now)


def _until_answered(
    ctx: Context, gang: TrackedGang, workload: ObservedGang, unplaced: list[pods.Pod], now: float
) -> Verdict | None:
    """Keep a gang waiting for the members that are being scheduled. If that takes long, its devices go to others."""
    assumed = (pod for pod in ctx.view.companions(workload) if pod.uid in ctx.cache.plans.assumed)
    pending = [*assumed, *(pod for pod in unplaced if not pod.gates and _lacks_answer(pod))]
    awaited = list(filter(gets_own_answer, pending))
    deadline = gang.since("companions", bool(awaited), now) + ctx.patience.bind_s
    if awaited:
        why = Cause.from_facts("MemberUnbound", pod=awaited[0].name, by=scheduler_signs.binder_of(awaited[0]))
        return holds.wait(workload, why, deadline if now < deadline else math.inf, release=now >= deadline)
    left_s = _until_verdict_s(ctx, gang, pending, now)
    return holds.wait(workload, Cause("MembersUnplaced"), now + left_s) if left_s > 0 else None


def _lacks_answer(pod: pods.Pod) -> bool:
    """A nominated pod that needs no volume has its node, and waits for its gang in a Permit plugin."""
    if scheduler_signs.is_refused(pod):
        return bool(RETRIED.match(pod.unbound))
    return not pod.nominated or bool(pod.volumes)


def _is_refused(ctx: Context, gang: gangs.Gang, pod: pods.Pod) -> bool:
    """Return whether the pod's scheduler has no node for it. Muster's own refusal ends as soon as there is one."""
    if not pod.binds_directly:
        return bool(NO_CAPACITY.match(pod.unbound))
    return scheduler_signs.is_refused(pod) and not (gang.companion_pod_rules or _have_capacity(ctx, gang))


def _have_capacity(ctx: Context, gang: gangs.Gang) -> bool:
    """Return whether the gang's pending pods without devices fit somewhere without a further preemption."""
    return gang.companions is None or any(
        companion_nodes.iterate_assignments_without_workers(
            ctx.machine.capacity.free_capacity_after_terminations(gang), gang.companions
        )
    )


def _living(ctx: Context, gang: TrackedGang) -> list[pods.Pod]:
    return [pod for pod in ctx.members(gang.key) if not pod.is_finished_or_abandoned]


def _needing_nodes(ctx: Context, gang: TrackedGang, workload: ObservedGang) -> tuple[list[pods.Pod], int]:
    """Return the unbound members without devices (empty if the gang can start anyway), and how many pods are optional."""
    living = _living(ctx, gang)
    unplaced = [pod for pod in living if _waits_alone(pod, ctx.cache)]
    spare = _spare(workload, living) if unplaced else 0
    return unplaced if len(unplaced) > spare else [], spare


def _spare(workload: ObservedGang, living: list[pods.Pod]) -> int:
    return max(0, len(living) - _least(workload, living))


def _until_verdict_s(ctx: Context, gang: TrackedGang, pending: list[pods.Pod], now: float) -> float:
    """Return how many more seconds to wait for a third-party scheduler to bind or refuse the `pending` members."""
    if (placed := ctx.placed_gang(gang)) is not None:
        return placed.since + VERDICT_S - now if pending else 0.0
    newest = pods.newest_created(pod for pod in pending if not pod.gates)
    return ctx.seconds_until(newest, VERDICT_S) if newest and not ctx.machine.is_tracking_gang(gang.key) else 0.0


def _beyond_evictions(
    ctx: Context, workload: ObservedGang, unplaced: list[pods.Pod], spare: int, now: float
) -> Verdict | None:
    """Delay a preempting gang if more than `spare` of its `unplaced` members would fit no node even after preemption.

    Muster has to predict this, because kube-scheduler sees these pods only after the evictions.
    """
    asked = workload.gang
    assert asked is not None
    unplaced = [inter_pod_affinity.with_near_nodes(pod, ctx.cache) for pod in unplaced]
    alike = {_wants(pod): pod for pod in unplaced}
    nodeless = {wants for wants, pod in alike.items() if _has_no_node(ctx, asked, pod)}
    hopeless = [pod for pod in unplaced if _wants(pod) in nodeless]
    if len(hopeless) <= spare:
        return None
    why = Cause.from_facts(
        "MemberBeyondEvictions",
        pod=hopeless[0].name,
        refusal=hopeless[0].unbound,
        by=scheduler_signs.binder_of(hopeless[0]),
    )
    return holds.wait(workload, why, now + AGAIN_S, release=True)


def _wants(pod: pods.Pod) -> Hashable:
    return pod.nodes, pod.cpu_milli, pod.memory_mib, pod.priority


def _has_no_node(ctx: Context, gang: gangs.Gang, pod: pods.Pod) -> bool:
    """Return whether `pod` fits on no node by constraints, CPU and memory, even after all preemptions that `gang` may do."""
    machine, fleet = ctx.machine, ctx.compiled.topology
    if len(fleet.nodes) < len(ctx.cache.store["nodes"]):
        return False
    admitted = node_masks.find_eligible_nodes(fleet, pod.nodes).allowed_by_all_constraints.copy()
    admitted[[fleet.row[name] for name in ctx.cache.live.unfit(pod.nodes) if name in fleet.row]] = False

    def able(available: snapshots.Snapshot) -> list[int]:
        fitting = admitted & (available.cpu_free >= pod.cpu_milli) & (available.memory_free >= pod.memory_mib)
        return [int(row) for row in np.flatnonzero(fitting)[: FEW_NODES + 1]]

    rows = able(machine.snapshot)
    if not admitted.any() or len(rows) > FEW_NODES or not fleet.gpus[rows].all():
        return not admitted.any()
    below = (
        gang.kube_preemption_priority_threshold
        if pod.binds_directly
        else max(gang.kube_preemption_priority_threshold, pod.priority)
    )
    available = preemptible_gangs.capacity_after_all_preemptions(machine, gang, below, machine.foreign.nominated)
    return not able(available)


def has_member_on_overcommitted_node(ctx: Context, gang: TrackedGang) -> bool:
    """Return whether a node reserved for the gang is overcommitted and runs one of the gang's members without devices."""
    taken = set(
        filter(
            ctx.machine.foreign.are_non_device_resources_overcommitted,
            {pod.node for pod in ctx.view.companions(gang.workload)},
        )
    )
    grants = gang.placement.grants if taken and gang.placement else ()
    return any(ctx.compiled.topology.nodes[grant.node].name in taken for grant in grants)


def _may_evict(ctx: Context, workload: ObservedGang) -> bool:
    """Return whether preemption is enabled and has candidates, whose CPUs a member may need."""
    assert workload.gang is not None
    return ctx.machine.config.preempt and bool(
        preemptible_gangs.names_of_possible_victims(ctx.machine, workload.gang, partly=True)
    )


def _waits_alone(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether a pod without devices lacks a node, and can get one before the rest of its gang does."""
    if pod.has_devices or pod.node or set(pod.gates) - {names.GATE}:
        return False
    if (pod.group and not pod.binds_directly) or (pod.spread and SKEWED in pod.unbound):
        return False
    return inter_pod_affinity.beside(pod, pod, cache) or not inter_pod_affinity.follows_waiting(pod, cache)


def _least(workload: ObservedGang, living: list[pods.Pod]) -> int:
    """Return how many pods a gang needs, those without devices included."""
    gang = workload.gang
    assert gang is not None
    if workload.min_member or gang.min_pods_to_start < gang.size:
        return workload.min_member or gang.min_pods_to_start
    size = workload.members[0].pod.annotations.get(names.GANG_SIZE, "")
    return int(size) if size.isdecimal() else len(living)
