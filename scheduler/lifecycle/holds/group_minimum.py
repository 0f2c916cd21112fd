"""Starts gangs together that reach the minimum of their group only together.

Each waits in the queue by itself. Its devices are kept, and not written, until enough of the others have theirs. Two groups
that each kept a part would wait for each other for ever: only the first of them keeps devices for long.
"""

from collections import Counter
from dataclasses import replace

from scheduler.gang import capacity_search
from scheduler.lifecycle import patience, tracked_gangs
from scheduler.lifecycle.context import Context, GroupOrder
from scheduler.lifecycle.tracked_gangs import TrackedGang
from scheduler.model import gangs, requests
from scheduler.model.causes import Cause
from scheduler.objects import pods
from scheduler.placement import engine
from scheduler.snapshot import bulk
from scheduler.workloads import holds, operators
from scheduler.workloads.groups import group_rules
from scheduler.workloads.holds import Verdict
from scheduler.workloads.observed_gangs import ObservedGang

PAUSE_S = 60.0
"""A gang that has left its devices to another group asks again after this: its own group may fit beside that one by then."""


def hold_until_group_minimum(ctx: Context, gang: TrackedGang, workload: ObservedGang, now: float) -> Verdict | None:
    """Hold a gang that has not started until enough gangs of its PodGroup have devices."""
    ctx.group_holders.pop(gang.key, None)
    share = workload.share
    if share is None or gang.plan is not None or not workload.complete or workload.gang is None:
        return None
    own = [member.pod for member in workload.members]
    beside = group_rules.beside(workload.identity.namespace, share.group, own, ctx.objects)
    others = [pod for pod in beside if not pod.deleting]
    if share.others <= sum(_is_certain(ctx, pod) for pod in others) or _is_hopeless(ctx, workload.gang):
        return None
    # Nothing wakes it when another gang gets devices, or gives back those that were reserved for it.
    return replace(_verdict(ctx, gang, workload, others, now), recheck_at=now + patience.BEHIND_S)


def _verdict(ctx: Context, gang: TrackedGang, workload: ObservedGang, others: list[pods.Pod], now: float) -> Verdict:
    share, asked = workload.share, workload.gang
    assert share is not None and asked is not None
    if (lacks := share.others - sum(_has_capacity(ctx, pod) for pod in others)) <= 0:
        return Verdict(workload)
    if (absent := share.others - sum(_may_start(ctx, pod) for pod in others)) > 0:
        return holds.wait(workload, Cause.of("GroupBelowMinimum", count=absent, group=share.where), release=True)
    if limit := _too_small(ctx, asked, others, share.others):
        return holds.wait(workload, Cause.of("GroupTooLarge", causes=(limit,), group=share.where), release=True)
    if _yields(ctx, gang, workload, others, now) or _takes_in_vain(ctx, workload, others, lacks, now):
        return holds.wait(workload, Cause.of("GroupLacksCapacity", count=lacks, group=share.where), release=True)
    if ctx.holding(gang) is None:
        in_vain = _evicts_in_vain(ctx, asked, others, lacks, now)
        return Verdict(replace(workload, gang=replace(asked, preempts=False)) if in_vain else workload)
    ctx.group_holders[gang.key] = _turn(workload, others)
    return holds.wait(workload, Cause.of("ReservedForGroup", count=lacks, group=share.where))


def _is_hopeless(ctx: Context, gang: gangs.Gang) -> bool:
    """Return whether a gang is rejected whatever the others do: its status then says so, whichever is seen first."""
    refusal = ctx.machine.ledger.refusal(gang)
    return (refusal is not None and refusal.permanent) or ctx.machine.never(gang) is not None


def _too_small(ctx: Context, own: gangs.Gang, others: list[pods.Pod], needed: int) -> Cause | None:
    """Return what has to become larger for a gang and so many pods of other gangs, if that is known.

    Otherwise a part of the group would keep its devices for ever.
    """
    asked = _asked(ctx, others)
    needed -= len(others) - len(asked)  # nothing is known of those, so they cost nothing
    if needed <= 0 or own.minimum < own.size:
        return None
    least = sorted(asked, key=lambda each: each[0].gpus)[:needed]
    mine = [role.request for _, role, _ in own.ranks()]
    whole = _sum(own, [*mine, *(request for request, _ in least)])
    refusal = ctx.machine.ledger.refusal(whole)
    if refusal is not None and refusal.permanent and all(tenant == own.tenant for _, tenant in asked):
        return Cause.of("LargerQuota", tenant=own.tenant)
    if needed < len(asked) and len({request for request, _ in asked}) > 1:
        return None  # other pods than the smallest might fit
    return Cause("LargerFleet") if engine.never(whole, ctx.compiled.scoring) is not None else None


def _asked(ctx: Context, others: list[pods.Pod]) -> list[tuple[requests.PodRequest, str]]:
    """Return request and tenant of those of some pods whose gangs are known, and start whole."""
    asked: list[tuple[requests.PodRequest, str]] = []
    present = {pod.uid for pod in others}
    for peer in dict.fromkeys(filter(None, (_gang_of(ctx, pod) for pod in others))):
        other = peer.workload.gang
        if other is not None and other.minimum == other.size:
            pairs = zip(other.ranks(), peer.workload.members, strict=False)
            asked += ((role.request, other.tenant) for (_, role, _), each in pairs if each.pod.uid in present)
    return asked


def _evicts_in_vain(ctx: Context, own: gangs.Gang, others: list[pods.Pod], lacks: int, now: float) -> bool:
    """Return whether a group would still lack room if all gangs had left that may be evicted for one of its own."""
    waiting = [pod for pod in others if not _has_capacity(ctx, pod)]
    victims = _victims(ctx, own, waiting, now)
    if not victims:
        return False
    # What the others ask for is known in a moment.
    return None in _peers(ctx, waiting) or _lacks_capacity(ctx, own, waiting, lacks, victims)


def _takes_in_vain(ctx: Context, workload: ObservedGang, others: list[pods.Pod], lacks: int, now: float) -> bool:
    """Return whether a gang would get devices only to leave them to a group before its own, and so again after each pause."""
    own, machine = workload.gang, ctx.machine
    if own is None or own.name in machine.held or not _is_behind(ctx, workload, others):
        return False
    if not (machine.ledger.allows(own) and engine.fits(machine.open_to(own), own, machine.scoring, machine.tiers)):
        return False  # in the queue it is told what it lacks
    waiting = [pod for pod in others if not _has_capacity(ctx, pod)]
    return _lacks_capacity(ctx, own, waiting, lacks, _victims(ctx, own, waiting, now))


def _peers(ctx: Context, waiting: list[pods.Pod]) -> list[gangs.Gang | None]:
    """Return the gangs of some pods, None for those that are not known yet."""
    return [peer.workload.gang if peer else None for peer in dict.fromkeys(_gang_of(ctx, pod) for pod in waiting)]


def _victims(ctx: Context, own: gangs.Gang, waiting: list[pods.Pod], now: float) -> set[str]:
    """Return who may be evicted for a gang, or for the gangs of some pods that wait with it."""
    machine = ctx.machine
    if not (machine.config.preempt and own.preempts):
        return set()
    holders = machine.holders(now)
    evicting = [own, *filter(None, _peers(ctx, waiting))]
    every = (capacity_search.victim_sets(each, holders, widely=True, shrink=machine.config.shrink) for each in evicting)
    return {victim.gang.name for sets in every for _, weaker in sets for victim in weaker}


def _lacks_capacity(ctx: Context, own: gangs.Gang, waiting: list[pods.Pod], lacks: int, victims: set[str]) -> bool:
    """Return whether a gang and so many of some pods certainly do not fit together once some gangs have left."""
    machine = ctx.machine
    asked = sorted((request for request, _ in _asked(ctx, waiting)), key=lambda request: request.gpus)
    needed = lacks - (len(waiting) - len(asked))
    if needed <= 0 or own.minimum < own.size or (needed < len(asked) and len(set(asked)) > 1):
        return False  # other pods than the smallest might fit
    whole = _sum(own, [*(role.request for _, role, _ in own.ranks()), *asked[:needed]])
    room = machine.open_to(whole).copy()
    bulk.release_all(room, [grant for key in sorted(victims) for grant in machine.held[key].placement.grants])
    return not engine.fits(room, whole, machine.scoring, machine.tiers)


def _yields(ctx: Context, gang: TrackedGang, workload: ObservedGang, others: list[pods.Pod], now: float) -> bool:
    """Return whether a gang leaves the room to one that has the minimum by itself, or to a group before its own."""
    peers = filter(None, (_gang_of(ctx, pod) for pod in others if not _has_capacity(ctx, pod)))
    if any(each.workload.share is None and ctx.machine.knows(each.key) for each in peers):
        return True
    holding = ctx.holding(gang)
    ctx.paused_until = {key: until for key, until in ctx.paused_until.items() if now < until}
    if _is_behind(ctx, workload, others) and holding is not None and now >= holding.since + patience.BEHIND_S:
        ctx.paused_until[gang.key] = now + PAUSE_S
    return gang.key in ctx.paused_until


def _is_behind(ctx: Context, workload: ObservedGang, others: list[pods.Pod]) -> bool:
    """Return whether a group keeps devices that goes before that of a gang."""
    ctx.group_holders = {key: turn for key, turn in ctx.group_holders.items() if key in ctx.machine.held}
    turn = _turn(workload, others)
    return any(other < turn and other[-1] != turn[-1] for other in ctx.group_holders.values())


def _has_capacity(ctx: Context, pod: pods.Pod) -> bool:
    """Return whether a pod of another gang counts for the minimum, also by devices that are only kept for it."""
    gang = _gang_of(ctx, pod)
    return _is_certain(ctx, pod) or (gang is not None and ctx.holding(gang) is not None)


def _is_certain(ctx: Context, pod: pods.Pod) -> bool:
    """Return whether a pod of another gang has its place, or nobody waits until it has."""
    identity = ctx.gang_of(pod)
    # A gang of the group's other pods is whole only when the gangs beside it run, so nobody waits for it.
    return bool(pod.place) or not pod.has_devices or identity is None or operators.of(identity).is_group


def _may_start(ctx: Context, pod: pods.Pod) -> bool:
    gang = _gang_of(ctx, pod)
    return gang is None or gang.state is not tracked_gangs.State.REJECTED


def _gang_of(ctx: Context, pod: pods.Pod) -> TrackedGang | None:
    identity = ctx.gang_of(pod)
    return ctx.registry.gangs.get(identity.key) if identity is not None else None


def _sum(own: gangs.Gang, asked: list[requests.PodRequest]) -> gangs.Gang:
    """Return pods as one gang without the rules of their own gangs."""
    counts = Counter(replace(request, caps=()) for request in asked)
    roles = (gangs.Role(f"part-{turn}", count, request) for turn, (request, count) in enumerate(counts.items()))
    return gangs.Gang(own.name, tuple(roles), own.tenant)


def _turn(workload: ObservedGang, others: list[pods.Pod]) -> GroupOrder:
    assert workload.share is not None
    everyone = [*(member.pod for member in workload.members), *others]
    return -min(pod.priority for pod in everyone), min(pod.created for pod in everyone), workload.share.where
