"""Submits the replicas of a service in the place of those that it has just lost.

A replica replaces one of its own size at once. A resize replaces several with several, so it briefly waits for all of them.
"""

import math
from collections.abc import Sequence
from typing import NamedTuple

from scheduler.controller.lifecycle import gang_phases, patience, tracked_gangs, transitions
from scheduler.controller.lifecycle.actions import Decide, Requeue, Step, WakeAt
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.phases import gang_ends
from scheduler.controller.lifecycle.services import bypassing_pods, replica_sizes, vacancies
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.core.gang import events
from scheduler.core.gang.constraints import followed_gangs
from scheduler.core.gang.queries import vacant_devices
from scheduler.core.gang.tenants import quotas
from scheduler.inputs.workloads import services
from scheduler.inputs.workloads.observed_gangs import ObservedGang


class Exchange(NamedTuple):
    """The gangs `new` take the place of those named in `ended`, but not before `due_at`."""

    ended: Sequence[str]
    new: Sequence[TrackedGang]
    due_at: float = -math.inf


def replace_ended(ctx: Context, gang: TrackedGang, now: float) -> Step[bool]:
    """Submit a new or queued replica as a replacement, now or shortly. Return False if it replaces nothing."""
    exchange = None if ctx.machine.handover else _exchange(ctx, gang, now)
    if exchange is None:
        return False
    if now < exchange.due_at:
        yield WakeAt(gang, min(exchange.due_at, now + patience.LOOK_S))
    elif exchange.ended:
        yield from hand_over(ctx, exchange.ended, _submit(ctx, exchange, now), now)
        yield from (Requeue(each) for each in exchange.new if each is not gang)
    return now < exchange.due_at or bool(exchange.ended)


def hand_over(ctx: Context, ended: Sequence[str], submit: Step[None], now: float, recreated: str = "") -> Step[None]:
    """End some replicas and `submit` their replacements, with no scheduling pass in between."""
    yield Decide(events.HandoverBegan(tuple(ended)))
    for key in ended:
        if old := ctx.registry.gangs.get(key):
            yield from gang_ends.end(ctx, old, now, keep_record=key == recreated)
        else:
            yield from bypassing_pods.forget(ctx, key)
    yield from submit
    yield Decide(events.HandoverEnded())


def grow(ctx: Context, workload: ObservedGang, ended: Sequence[str], submit: Step[None], now: float) -> Step[None]:
    """Hand the replicas of `absorbed_by` over. If the new one starts on other nodes, the next may need its old devices."""
    machine, key = ctx.machine, workload.identity.key
    old = machine.placed_gangs[key]

    def submit_and_reserve() -> Step[None]:
        yield from submit
        has_moved = key in machine.placed_gangs and set(machine.placed_gangs[key].placement.nodes).isdisjoint(
            old.placement.nodes
        )
        has_quota = machine.handover is not None and machine.handover.milli >= machine.ledger.full_cost_milli(old.gang)
        if has_moved and has_quota and replica_sizes.is_whole(old.gang):
            like = workload.members[0].pod
            yield from bypassing_pods.reserve_former_place(ctx, old.gang, old.placement.grants, like, now)

    yield from hand_over(ctx, ended, submit_and_reserve(), now, recreated=key)


def absorbed_by(ctx: Context, workload: ObservedGang) -> list[str]:
    """If a replica was recreated under its name with more devices, return it and the ended replicas that it needs."""
    new, key = workload.gang, workload.identity.key
    if not (ctx.services.vacancies and new and workload.complete and key in ctx.machine.placed_gangs):
        return []
    if replica_sizes.with_workers(new) <= replica_sizes.of_replica(ctx, key):
        return []
    if any(
        each.pod.place or services.is_terminating_or_finished(each.pod) or ctx.is_planned(each.pod)
        for each in workload.members
    ):
        return []
    own = _with_ended_workers(ctx, key)
    others = [name for name in vacancies.open_to(ctx, new, any_stage=True) if name not in own]
    if not (own and others):
        return []
    whole = followed_gangs.add_all_future_followers(new, ctx.compiled.topology)
    fitting, needed = vacant_devices.match_replacements_to_ended_replicas(ctx.machine, [whole], [*own, *others])
    if not (fitting or replica_sizes.is_whole(new)):
        return []  # The workers of the other groups are deleted only after their leaders.
    return list(dict.fromkeys([*own, *(needed or others)]))


def _with_ended_workers(ctx: Context, key: str) -> list[str]:
    """Return a gang and those of its later workers, or nothing while any of these workers is still running."""
    followers = [each.gang.name for each in ctx.machine.placed_gangs if each.gang.is_follower_of(key)]
    workers = filter(None, (ctx.cache.pod_of(uid) for name in followers for uid in ctx.registry.gangs[name].ranked))
    return [key, *followers] if all(map(services.is_terminating_or_finished, workers)) else []


def _submit(ctx: Context, exchange: Exchange, now: float) -> Step[None]:
    for gang in exchange.new:
        if gang.key in ctx.machine.queue.waiting:
            ctx.places.keep(gang.key, now, now + patience.LOOK_S)
            yield from transitions.withdraw(ctx, gang, now)
        yield from transitions.submit(ctx, gang.workload, now, instead_of=exchange.ended[0])


def _exchange(ctx: Context, gang: TrackedGang, now: float) -> Exchange | None:
    request = gang.workload.gang
    if not (ctx.services.vacancies and request and _may_replace(ctx, gang)):
        return None
    if not (ended := vacancies.open_to(ctx, request)):
        return None
    if not replica_sizes.is_whole(request):  # A leader starts only where its workers fit too.
        whole = next(filter(None, (_with_ended_workers(ctx, key) for key in ended)), None)
        return Exchange(whole, [gang]) if whole else None
    service, size = ctx.cache.services[ctx.services.vacancies[ended[0]].service], quotas.requested_gpu_milli(request)
    is_current = replica_sizes.of_template(ctx, service) in (0, size)
    old = vacant_devices.find_gang_by_name(ctx.machine, ended[0])
    is_alike = old and (quotas.requested_gpu_milli(old), quotas.gang_cost_milli(old)) == (
        size,
        quotas.gang_cost_milli(request),
    )
    if is_current and is_alike:
        return Exchange(ended[:1], [gang])

    new = [gang, *(each for each in _waiting(ctx, service) if each is not gang)]
    seen_s = ctx.wall_clock() - max(each.complete_at or 0.0 for each in new)
    due_at = max(now - seen_s, *(ctx.services.vacancies[key].since for key in ended)) + patience.BEHIND_S
    # A Deployment scales its old revision first, and deletes those pods again a moment later.
    if now < due_at and not (
        is_current and len(new) >= service.count_replicas_needing_devices(ctx.cache.plans.planned)
    ):
        return Exchange((), new, due_at)
    fitting, needed = vacant_devices.match_replacements_to_ended_replicas(
        ctx.machine, [each.workload.gang or request for each in new], ended
    )
    if fitting == len(new):
        return Exchange(needed, new)
    # What no later step of the rollout can complete must be free, or a replacement would preempt more than it needs.
    return Exchange(needed if fitting or replica_sizes.is_progressing(ctx, service) else ended, new, due_at)


def _waiting(ctx: Context, service: services.Service) -> list[TrackedGang]:
    identities = (ctx.gang_of(each.members[0]) for each in service.waiting_replicas(ctx.cache.plans.planned))
    tracked = (ctx.registry.gangs.get(key) for key in dict.fromkeys(each.key for each in identities if each))
    return [each for each in tracked if each and _may_replace(ctx, each)]


def _may_replace(ctx: Context, gang: TrackedGang) -> bool:
    """Return whether a gang is queued, or has passed all checks before its submission."""
    if (
        gang.workload.gang is None
        or gang.has_old_pods
        or gang.reserver
        or any(map(services.is_terminating_or_finished, gang.pods))
    ):
        return False
    if ctx.machine.is_tracking_gang(gang.key):
        return gang.key in ctx.machine.queue.waiting and gang.workload.complete
    is_checked = isinstance(gang.phase, gang_phases.New) and gang.complete_at is not None
    return is_checked and not gang.withheld and gang.state is not tracked_gangs.State.REJECTED
