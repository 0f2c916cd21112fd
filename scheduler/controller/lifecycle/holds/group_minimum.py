"""Starts several gangs at once when they reach the minimum of their PodGroup only together.

Each gang is queued separately. Its devices are reserved, but no plan is written until enough of the other gangs have
devices too. Two groups with partial reservations could deadlock, so only the first in `GroupOrder` keeps its
reservation for long.
"""

from collections import Counter
from dataclasses import replace

from scheduler.controller.lifecycle import patience, tracked_gangs
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.gang_registry import GroupOrder
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.core.gang.preemption import candidates
from scheduler.core.gang.queries import placing
from scheduler.core.model import gangs, requests
from scheduler.core.model.causes import Cause
from scheduler.core.placement import engine
from scheduler.core.snapshot import bulk
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import holds, operators
from scheduler.inputs.workloads.groups import group_rules
from scheduler.inputs.workloads.holds import Verdict
from scheduler.inputs.workloads.observed_gangs import ObservedGang

PAUSE_S = 60.0
"""How long a gang stays out of the queue after yielding its devices to another group. Both groups may fit by then."""


def hold_until_group_minimum(ctx: Context, gang: TrackedGang, workload: ObservedGang, now: float) -> Verdict | None:
    """Delay a gang's start until enough gangs of its PodGroup have devices."""
    ctx.registry.set_group_order(gang, None)
    share = workload.share
    if share is None or gang.plan is not None or not workload.complete or workload.gang is None:
        return None
    own = [member.pod for member in workload.members]
    beside = group_rules.beside(workload.identity.namespace, share.group, own, ctx.objects)
    others = [pod for pod in beside if not pod.deleting]
    if share.others <= sum(_is_certain(ctx, pod) for pod in others) or _is_hopeless(ctx, workload.gang):
        return None
    # Poll, because no event triggers a reconciliation when another gang gains or loses its reservation.
    return replace(_verdict(ctx, gang, workload, others, now), recheck_at=now + patience.BEHIND_S)


def _verdict(ctx: Context, gang: TrackedGang, workload: ObservedGang, others: list[pods.Pod], now: float) -> Verdict:
    share, asked = workload.share, workload.gang
    assert share is not None and asked is not None
    if (lacks := share.others - sum(_has_capacity(ctx, pod) for pod in others)) <= 0:
        return Verdict(workload)
    if (missing_count := share.others - sum(_may_start(ctx, pod) for pod in others)) > 0:
        return holds.wait(
            workload, Cause.from_facts("GroupBelowMinimum", count=missing_count, group=share.where), release=True
        )
    if limit := _too_small(ctx, asked, others, share.others):
        return holds.wait(workload, Cause.from_facts("GroupTooLarge", causes=(limit,), group=share.where), release=True)
    if _yields(ctx, gang, workload, others, now) or _takes_in_vain(ctx, workload, others, lacks, now):
        return holds.wait(
            workload, Cause.from_facts("GroupLacksCapacity", count=lacks, group=share.where), release=True
        )
    if ctx.placed_gang(gang) is None:
        in_vain = _evicts_in_vain(ctx, asked, others, lacks, now)
        return Verdict(replace(workload, gang=replace(asked, preempts=False)) if in_vain else workload)
    ctx.registry.set_group_order(gang, _turn(workload, others))
    return holds.wait(workload, Cause.from_facts("ReservedForGroup", count=lacks, group=share.where))


def _is_hopeless(ctx: Context, gang: gangs.Gang) -> bool:
    """Return whether the gang by itself can never fit its quota or the cluster.

    Such a gang is not held, so its status reports the rejection whichever gang is reconciled first.
    """
    refusal = ctx.machine.ledger.find_quota_rejection(ctx.machine.with_current_quota_charge(gang))
    return (refusal is not None and refusal.permanent) or ctx.machine.permanent_rejection(gang) is not None


def _too_small(ctx: Context, own: gangs.Gang, others: list[pods.Pod], needed: int) -> Cause | None:
    """Return a cause if the quota or the cluster is provably too small for `own` plus `needed` pods from `others`.

    Without this check, part of the group would keep its devices reserved forever.
    """
    asked = _asked(ctx, others)
    needed -= len(others) - len(asked)  # pods with unknown requests are assumed to need nothing
    if needed <= 0 or own.min_pods_to_start < own.size:
        return None
    least = sorted(asked, key=lambda each: each[0].gpus)[:needed]
    mine = [role.request for _, role, _ in own.pods_in_rank_order()]
    whole = ctx.machine.with_current_quota_charge(_sum(own, [*mine, *(request for request, _ in least)]))
    refusal = ctx.machine.ledger.find_quota_rejection(whole)
    if refusal is not None and refusal.permanent and all(tenant == own.tenant for _, tenant in asked):
        return (
            Cause("LargerFleet")
            if ctx.machine.ledger.find_unlent_gpus_rejection(whole)
            else Cause.from_facts("LargerQuota", tenant=own.tenant)
        )
    if needed < len(asked) and len({request for request, _ in asked}) > 1:
        return None  # other pods than the smallest might fit
    return Cause("LargerFleet") if engine.find_permanent_rejection(whole, ctx.compiled.scoring) is not None else None


def _asked(ctx: Context, others: list[pods.Pod]) -> list[tuple[requests.PodRequest, str]]:
    """Return the request and tenant of each pod in `others` whose gang is tracked and needs all its pods to start."""
    asked: list[tuple[requests.PodRequest, str]] = []
    present = {pod.uid for pod in others}
    for peer in dict.fromkeys(filter(None, (_gang_of(ctx, pod) for pod in others))):
        other = peer.workload.gang
        if other is not None and other.min_pods_to_start == other.size:
            pairs = zip(other.pods_in_rank_order(), peer.workload.members, strict=False)
            asked += ((role.request, other.tenant) for (_, role, _), each in pairs if each.pod.uid in present)
    return asked


def _evicts_in_vain(ctx: Context, own: gangs.Gang, others: list[pods.Pod], lacks: int, now: float) -> bool:
    """Return whether preemption is futile, because the PodGroup would not fit even with all possible victims evicted."""
    waiting = [pod for pod in others if not _has_capacity(ctx, pod)]
    victims = _victims(ctx, own, waiting, now)
    if not victims:
        return False
    # Also wait for peers that have not been read yet. Their requests will be available shortly.
    return None in _peers(ctx, waiting) or _lacks_capacity(ctx, own, waiting, lacks, victims)


def _takes_in_vain(ctx: Context, workload: ObservedGang, others: list[pods.Pod], lacks: int, now: float) -> bool:
    """Return whether the gang would reserve devices only to yield them to a preceding PodGroup, after every pause."""
    own, machine = workload.gang, ctx.machine
    if own is None or own.name in machine.placed_gangs or not _is_behind(ctx, workload, others):
        return False
    if not (
        machine.ledger.has_quota_for(machine.with_current_quota_charge(own))
        and placing.has_capacity(machine, machine.capacity.free_capacity_for(own), own)
    ):
        return False  # let it queue, so that its status reports what it lacks
    waiting = [pod for pod in others if not _has_capacity(ctx, pod)]
    return _lacks_capacity(ctx, own, waiting, lacks, _victims(ctx, own, waiting, now))


def _peers(ctx: Context, waiting: list[pods.Pod]) -> list[gangs.Gang | None]:
    """Return the distinct gangs of the `waiting` pods, with None for gangs that have not been read yet."""
    return [peer.workload.gang if peer else None for peer in dict.fromkeys(_gang_of(ctx, pod) for pod in waiting)]


def _victims(ctx: Context, own: gangs.Gang, waiting: list[pods.Pod], now: float) -> set[str]:
    """Return the names of the gangs that `own`, or the gangs of the `waiting` pods, may preempt."""
    machine = ctx.machine
    if not (machine.config.preempt and own.preempts):
        return set()
    context = machine.build_eviction_context(now)
    evicting = [own, *filter(None, _peers(ctx, waiting))]
    every = (candidates.generate_candidate_sets(each, context, shrink=machine.config.shrink) for each in evicting)
    return {victim.gang.name for sets in every for _, weaker in sets for victim in weaker}


def _lacks_capacity(ctx: Context, own: gangs.Gang, waiting: list[pods.Pod], lacks: int, victims: set[str]) -> bool:
    """Return whether `own` plus `lacks` of the `waiting` pods provably do not fit, even after `victims` are evicted."""
    machine = ctx.machine
    asked = sorted((request for request, _ in _asked(ctx, waiting)), key=lambda request: request.gpus)
    needed = lacks - (len(waiting) - len(asked))
    if needed <= 0 or own.min_pods_to_start < own.size or (needed < len(asked) and len(set(asked)) > 1):
        return False  # other pods than the smallest might fit
    whole = _sum(own, [*(role.request for _, role, _ in own.pods_in_rank_order()), *asked[:needed]])
    available = machine.capacity.free_capacity_for(whole).copy()
    bulk.release_all(
        available, [grant for key in sorted(victims) for grant in machine.placed_gangs[key].placement.grants]
    )
    return not placing.has_capacity(machine, available, whole)


def _yields(ctx: Context, gang: TrackedGang, workload: ObservedGang, others: list[pods.Pod], now: float) -> bool:
    """Return whether the gang must yield its capacity, and start its pause if it yields to another PodGroup.

    It yields to a peer that reaches the group's minimum alone, or to a group that comes earlier in `GroupOrder`.
    """
    peers = filter(None, (_gang_of(ctx, pod) for pod in others if not _has_capacity(ctx, pod)))
    if any(each.workload.share is None and ctx.machine.is_tracking_gang(each.key) for each in peers):
        return True
    placed = ctx.placed_gang(gang)
    if _is_behind(ctx, workload, others) and placed is not None and now >= placed.since + patience.BEHIND_S:
        ctx.yielding.start(gang.key, now + PAUSE_S)
    return ctx.yielding.until(gang.key, now) is not None


def _is_behind(ctx: Context, workload: ObservedGang, others: list[pods.Pod]) -> bool:
    """Return whether a higher-priority or older PodGroup has devices reserved for only some of its gangs."""
    partial = ctx.registry.partial_groups(lambda key: key in ctx.machine.placed_gangs)
    turn = _turn(workload, others)
    return any(other < turn and other[-1] != turn[-1] for other in partial)


def _has_capacity(ctx: Context, pod: pods.Pod) -> bool:
    """Return whether a pod of another gang in the PodGroup counts towards its minimum. Reserved devices suffice."""
    gang = _gang_of(ctx, pod)
    return _is_certain(ctx, pod) or (gang is not None and ctx.placed_gang(gang) is not None)


def _is_certain(ctx: Context, pod: pods.Pod) -> bool:
    """Return whether a pod of another gang in the PodGroup need not be waited for, as when it has a node already."""
    identity = ctx.gang_of(pod)
    # The gang of the group's remaining pods is complete only once its peers run, so they must not wait for it.
    return bool(pod.place) or not pod.has_devices or identity is None or operators.of(identity).is_group


def _may_start(ctx: Context, pod: pods.Pod) -> bool:
    gang = _gang_of(ctx, pod)
    return gang is None or _has_capacity(ctx, pod) or not (gang.withheld or gang.state is tracked_gangs.State.REJECTED)


def _gang_of(ctx: Context, pod: pods.Pod) -> TrackedGang | None:
    identity = ctx.gang_of(pod)
    return ctx.registry.gangs.get(identity.key) if identity is not None else None


def _sum(own: gangs.Gang, asked: list[requests.PodRequest]) -> gangs.Gang:
    """Combine pod requests into one gang with the name and tenant of `own`, and without gang-level constraints."""
    counts = Counter(replace(request, caps=()) for request in asked)
    roles = (gangs.Role(f"part-{turn}", count, request) for turn, (request, count) in enumerate(counts.items()))
    return gangs.Gang(own.name, tuple(roles), own.tenant)


def _turn(workload: ObservedGang, others: list[pods.Pod]) -> GroupOrder:
    assert workload.share is not None
    everyone = [*(member.pod for member in workload.members), *others]
    return -min(pod.priority for pod in everyone), min(pod.created for pod in everyone), workload.share.where
