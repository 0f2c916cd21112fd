"""Takes over gangs that have their devices already: after a change of leader, or from kube-scheduler."""

from collections.abc import Iterator

from scheduler.cluster import double_allocation, foreign_usage
from scheduler.gang import events
from scheduler.lifecycle import overdue_pods, patience, transitions
from scheduler.lifecycle.actions import Decide, IndexPlan, Postpone, Step, UnindexPlan, WakeAt
from scheduler.lifecycle.context import Context
from scheduler.lifecycle.reports import Report, Topic
from scheduler.lifecycle.tracked_gangs import TrackedGang
from scheduler.lifecycle.views import held_devices, plan_members, running_parts
from scheduler.model import devices, names
from scheduler.objects import claims
from scheduler.snapshot import snapshots
from scheduler.workloads import observed_gangs, plans
from scheduler.workloads.observed_gangs import ObservedGang


def adopt(ctx: Context, gang: TrackedGang, now: float) -> Step[bool]:
    """Take over a gang whose claims are allocated, or what runs of one; return whether it was one.

    Pods that have no devices yet are asked for in the next turn. A gang with a pod on devices that are not published now
    is left alone until they are.
    """
    running, view, compiled = gang.workload, ctx.view, ctx.compiled
    _note_nodeless(ctx, gang)
    if _stays_foreign(ctx, running):
        return False
    grants = held_devices.grants(view.known, running, compiled) if running.complete else None
    if grants is None:
        if node := held_devices.hidden(view.known, running, compiled):
            yield from _wait_for(ctx, gang, node)
            return True
        ctx.registry.hidden.discard(gang.key)
        if gang.key in ctx.machine.hidden:
            yield Decide(events.GangCancelled(gang.key))
        running = running_parts.remaining(view, running, compiled) or running
        grants = held_devices.grants(view.known, running, compiled) if running is not gang.workload else None
    if grants is None or running.gang is None or _has_left(ctx, running):
        return False
    if (pods := _kept_pods(running)) < len(running.members):
        running, grants = running_parts.some(running, running.members[:pods]), grants[:pods]
    yield from _take_over(ctx, gang, running, grants, now)
    return True


def _take_over(
    ctx: Context, gang: TrackedGang, running: ObservedGang, grants: tuple[snapshots.Grant, ...], now: float
) -> Step[None]:
    """Give a gang the plan that the claims of its `running` part amount to."""
    assert running.gang is not None
    workload, crowded = gang.workload, _is_crowded(ctx, running)
    if crowded and gang.plan is None and not any(map(_is_ours, running.members)):
        return  # its claims go on counting as foreign, with what Muster's pods leave
    if now < ctx.conflicts.get(gang.key, now):
        yield WakeAt(gang, ctx.conflicts[gang.key])
        return
    gated = ctx.leads and any(names.GATE in member.pod.gates for member in running.members)
    plan = held_devices.standing(ctx.known, running, ctx.compiled)
    if gang.plan is not None:
        ctx.places.keep(gang.key, now, now + patience.LOOK_S)
        yield UnindexPlan(gang.plan)
    gang.adopted(plan, now, gated)
    yield IndexPlan(gang.key, plan)
    holders = tuple(name for pod in plan.pods for name in _vacated(ctx, workload.identity.namespace, pod))
    crippled = any(held_devices.unplugged(ctx.known, pod, ctx.compiled) for pod in gang.pods)
    lasts_s = transitions.expected_s(ctx, running, now)
    place = ctx.places.take(workload, now), lasts_s
    times = _ran_s(ctx, running), ctx.places.waited_s(gang.key)
    yield Decide(events.Adopted(running.gang, grants, True, holders, crippled, *times, *place, crowded))
    if (holding := ctx.holding(gang)) is not None:
        gang.placement = holding.placement
        yield Report(gang, Topic.ADOPTED)
    _note_conflict(ctx, gang.key, holding is None, now)
    if gated or running is not workload:
        yield Postpone(gang, now)  # to ungate the rest, or to place it
    elif any(not pod.node for pod in gang.pods):
        yield WakeAt(gang, now)  # from then on it is watched whether they are bound


def is_in_conflict(ctx: Context, key: str, now: float) -> bool:
    """Return whether others held the devices of a gang at its last try; its status says so."""
    return key in ctx.conflicts and now <= ctx.conflicts[key]


def _note_conflict(ctx: Context, key: str, refused: bool, now: float) -> None:
    """Pause from the second refusal in a row on: after the first, a mirror may only have been behind."""
    ctx.conflicts = {other: at for other, at in ctx.conflicts.items() if now < at + patience.BEHIND_S}
    again = ctx.conflicts.pop(key, None) is not None
    if refused:
        ctx.conflicts[key] = now + (patience.BEHIND_S if again else 0.0)


def adopt_returned(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Adopt a gang anew if a pod that it had lost with a node is back, or has a plugin's devices outside the plan."""
    _note_nodeless(ctx, gang)
    workload, view, compiled = gang.workload, ctx.view, ctx.compiled
    if gang.plan is None or not gang.settled or workload.evicted or not (outside := gang.nodeless | _strayed(gang)):
        return
    running = (
        None
        if held_devices.hidden(view.known, workload, compiled)
        else running_parts.remaining(view, workload, compiled)
    )
    if running is not None and any(member.pod.uid in outside for member in running.members):
        yield from adopt(ctx, gang, now)


def _strayed(gang: TrackedGang) -> set[str]:
    """Return the pods, by UID, that kube-scheduler has bound where no plan has them: no claim leads a pod without a pin."""
    bound = [pod for pod in gang.pods if pod.node and pod.plugin_devices and not (pod.gone or pod.deleting)]
    planned = {pod.uid: pod.node for pod in gang.planned_pods} if bound else {}
    return {pod.uid for pod in bound if planned.get(pod.uid) != pod.node and not pod.disrupted}


def withdraw_if_bound(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Take a gang without a plan out of the queue if a pod of it runs on devices, so that it is adopted.

    kube-scheduler binds a pod that has missed the gate as soon as its claim is written, also if the plan fails then.
    """
    workload, bound = gang.workload, (member.pod for member in gang.workload.members if member.pod.node)
    if gang.plan is not None or gang.reserver or gang.has_old_pods or workload.evicted:
        return
    staying = {pod.uid for pod in bound if not (pod.gone or pod.deleting)}
    if not (staying and gang.settled and ctx.machine.knows(gang.key)):
        return
    running = running_parts.remaining(ctx.view, workload, ctx.compiled)
    if running is not None and any(member.pod.uid in staying for member in running.members):
        yield from transitions.withdraw(ctx, gang, now)


def _note_nodeless(ctx: Context, gang: TrackedGang) -> None:
    """Remember the pods whose nodes have left, until they are in the plan again or leave too.

    Other pods outside the plan may have devices as well, but those may be promised to another gang.
    """
    bound = [pod for pod in gang.pods if pod.node and not (pod.gone or pod.deleting)]
    lost = {pod.uid for pod in bound if held_devices.unplugged(ctx.known, pod, ctx.compiled)}
    if lost or gang.nodeless:
        gang.nodeless = frozenset(lost | (gang.nodeless - gang.planned) & {pod.uid for pod in bound})


def _stays_foreign(ctx: Context, workload: ObservedGang) -> bool:
    """Return whether kube-scheduler has given a pod unequal shares.

    As a gang it would hold the largest of each GPU, but kube-scheduler gives the difference to other pods.
    """
    if not workload.members or workload.members[0].pod.released or not ctx.view.left_alone(workload):
        return False
    own = held_devices.claims_of(ctx.known, workload.members[0].pod).values()
    pools = foreign_usage.by_pool(row for claim in own for row in claim.rows or ())
    machine = ctx.known.live.machine
    return any(foreign_usage.has_unequal_shares(machine(pool), rows) for pool, rows in pools.items())


def _is_crowded(ctx: Context, running: ObservedGang) -> bool:
    """Return whether a gang shares a device that has room for all its claims, but not for all that plans would hold.

    A plan holds a whole partition, and one part of all capacities of all GPUs of a pod. kube-scheduler gives out what
    the claims do not consume.
    """
    known = ctx.known
    own = (claim for member in running.members for claim in held_devices.claims_of(ctx.known, member.pod).values())
    shares = foreign_usage.by_pool(row for claim in own for row in claim.rows or () if row.share_id)
    for pool, rows in shares.items():
        places = {(row.driver, pool, row.device) for row in rows}
        users: dict[double_allocation.Place, list[claims.Claim]] = {}
        for claim in known.on_pool.get(pool, {}).values():
            for place in places.intersection((row.driver, row.pool, row.device) for row in claim.rows or ()):
                users.setdefault(place, []).append(claim)
        for several in (several for several in users.values() if len(several) > 1):
            held = sum(dict(_held_milli(ctx, claim, pool) for claim in several).values())
            if held > devices.WHOLE_GPU_MILLI and not double_allocation.conflicts(several, known.live):
                return True
    return False


def _held_milli(ctx: Context, claim: claims.Claim, pool: str) -> tuple[frozenset[str], int]:
    """Return the UIDs of a claim and the others of its pod, and what a plan holds of each of their devices in a pool."""
    known = ctx.known
    pod = next(filter(None, map(known.pod, sorted(known.gangs.users(claim)))), None)
    together = {each.uid: each for each in (claim, *(held_devices.claims_of(ctx.known, pod).values() if pod else ()))}
    machine, rows = known.live.machine(pool), (row for each in together.values() for row in each.rows or ())
    held = foreign_usage.devices(machine, rows) if machine else None
    return frozenset(together), 0 if held is None else held.milli or devices.WHOLE_GPU_MILLI


def _has_left(ctx: Context, running: ObservedGang) -> bool:
    """Return whether all pods count as ending already: others may have been given their devices."""
    if not all(member.pod.deleting for member in running.members):
        return False
    ending = {uid for holder in ctx.foreign.ending for uid in ctx.foreign.users_of(holder)}
    return all(member.pod.uid in ending for member in running.members)


def _wait_for(ctx: Context, gang: TrackedGang, node: str) -> Step[None]:
    """Have a gang count for its tenant's quota, and its end for kept nodes, until a node publishes its devices again."""
    running = running_parts.allocated(ctx.view, gang.workload, ctx.compiled)
    if running is not None and running.gang is not None:
        machine, pods = ctx.machine, [member.pod for member in running.members]
        own = (claim for pod in pods for claim in held_devices.claims_of(ctx.known, pod).values())
        held_as = foreign_usage.holders(pods, own)
        if machine.hidden.get(gang.key) != running.gang or machine.hidden_as[gang.key][0] != held_as:
            yield Decide(events.GangHidden(running.gang, held_as, _ran_s(ctx, running)))
    ctx.registry.hidden.add(gang.key)
    yield Report(gang, Topic.DEVICES_UNPUBLISHED, detail=node)


def _vacated(ctx: Context, namespace: str, planned: plans.PlannedPod) -> Iterator[str]:
    """Yield the names under which a pod and its claims were counted as foreign: what they hold is the gang's now."""
    own = plan_members.pods_of(ctx.known, namespace, [planned])
    gone = [event for pod in own for event in ctx.foreign.pod(pod, ours=True)]
    for claim in plan_members.claims_of(ctx.known, namespace, [planned]):
        gone += ctx.foreign.claim(claim, True, ctx.known.live)
    yield from (event.holder for event in gone if isinstance(event, events.Vacated))


def _is_ours(member: observed_gangs.Member) -> bool:
    """Return whether it is Muster that has given a pod its devices."""
    return member.pod.released or names.GATE in member.pod.gates


def _kept_pods(running: ObservedGang) -> int:
    """Return how many pods a gang has without the last ones above its minimum that are being deleted.

    The leader before may have given their devices to another gang, for which this one would have to leave once more.
    """
    staying = [turn for turn, member in enumerate(running.members, 1) if not member.pod.deleting]
    if not staying or running.gang is None:
        return len(running.members)
    # A gang that lacks pods does not show its minimum, but only pods above that are evicted alone to make room.
    spare = all(member.pod.disrupted in overdue_pods.FOR_ROOM for member in running.members[staying[-1] :])
    return staying[-1] if spare or staying[-1] >= running.gang.minimum else len(running.members)


def _ran_s(ctx: Context, workload: ObservedGang) -> float:
    """Return for how long the kubelets have run a gang's pods, the first of them."""
    return max([0.0, *(-ctx.seconds_until(each.pod.started) for each in workload.members if each.pod.started)])
