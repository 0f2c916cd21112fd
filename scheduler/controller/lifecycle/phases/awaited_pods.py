"""Requests devices for the pods that a placed gang's owner has yet to recreate, if none that they could use are reserved.

The request follows from the owner's spec and the pods that exist, so a new leader makes the same one. It evicts nobody.
"""

from scheduler.controller.lifecycle import patience
from scheduler.controller.lifecycle.actions import Decide, Step
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.tracked_gangs import NO_POD, TrackedGang
from scheduler.core.gang import events
from scheduler.core.gang.parts import gang_allocations
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.queries import pod_fitting
from scheduler.core.model import names
from scheduler.inputs.workloads import gang_specs, replacements


def request(ctx: Context, gang: TrackedGang) -> Step[None]:
    """Reserve devices for the gang's missing pods, or have them wait ahead of the queued gangs of their priority."""
    placed, ranked = ctx.placed_gang(gang), gang.ranked
    event = None
    if placed is not None and _expects_pods(ctx, gang, placed) and not _is_tied_to_workers(ctx, placed):
        event = _without_devices(gang, placed) if gang.workload.missing else None
        event = event or _on_unusable_devices(ctx, gang, placed)
    if placed is None or event is None:
        yield from withdraw(ctx, gang)
        return
    yield Decide(event)
    if gang.plan is not None and (after := ctx.placed_gang(gang)) is not None and after.decision != placed.decision:
        gang.ranked = tuple(ranked[old] if old >= 0 else NO_POD for old in event.stays)[: len(after.placement.grants)]
    else:
        ctx.registry.set_short(gang, True)


def restore(ctx: Context, gang: TrackedGang, nodes: tuple[str, ...]) -> Step[None]:
    """Reserve again what an earlier leader kept for the lost pods of an adopted gang. `nodes` are those of its plan."""
    placed, ranked = ctx.placed_gang(gang), gang.ranked
    if placed is None or not (lost := _without_devices(gang, placed)) or not _expects_pods(ctx, gang, placed):
        return
    gang.startup.was_drained = any(node in ctx.compiled.closed for node in nodes)
    replacing = (pod for pod in gang.pods if pod.uid not in ranked and not pod.is_finished_or_abandoned)
    if any(pod.place or ctx.seconds_until(pod.created, patience.OWNER_S) < 0 for pod in replacing):
        return
    yield Decide(events.LostPodsRestored(lost.gang, lost.stays, nodes))
    if (after := ctx.placed_gang(gang)) is not None and len(after.placement.grants) == len(lost.stays):
        gang.placement, gang.ranked = after.placement, tuple(ranked[old] if old >= 0 else NO_POD for old in lost.stays)


def withdraw(ctx: Context, gang: TrackedGang) -> Step[None]:
    """End the wait of missing pods that have got no devices."""
    reserved = ctx.machine.reservations.with_purpose(Purpose.MISSING_PODS).get(gang.key)
    if reserved is not None and reserved.awaits_new_pods:
        yield Decide(events.PodsAwaited(reserved.owner))


def _expects_pods(ctx: Context, gang: TrackedGang, placed: gang_allocations.PlacedGang) -> bool:
    is_written = gang.plan is not None and gang.settled and not gang.unwritten
    if not is_written or len(gang.ranked) != len(placed.placement.grants) or gang.workload.evicted:
        return False
    ends = placed.is_terminating or gang.renamed or replacements.is_unwanted(gang.workload.identity, ctx.objects)
    # The workers of a group go wherever their recreated leader does.
    follows = bool(placed.gang.parents) and not gang.runs_in(gang.workload)
    return placed.gang.movable and not (ends or follows)


def _is_tied_to_workers(ctx: Context, placed: gang_allocations.PlacedGang) -> bool:
    """Return whether a leader can leave its domain only by evicting running workers, which waits until it exists."""
    if not any(role.followers and role.followers.level for role in placed.gang.roles):
        return False
    workers = (
        each
        for each in ctx.registry.gangs.values()
        if each.workload.gang and each.workload.gang.is_follower_of(placed.gang.name)
    )
    return any(pod.node and not (pod.deleting or pod.is_finished_or_abandoned) for each in workers for pod in each.pods)


def _without_devices(gang: TrackedGang, placed: gang_allocations.PlacedGang) -> events.PodsAwaited | None:
    """Return the request of a gang that was placed whole and now holds less than its minimum, as after an adoption."""
    whole = gang.workload.gang
    if whole is None or len(placed.placement.grants) >= whole.min_pods_to_start:
        return None
    if all(pod.annotations.get(names.PLANNED_SIZE) != str(whole.size) for pod in gang.pods):
        return None
    stays = dict(zip((member.rank for member in gang.workload.members), gang.stays(gang.uids), strict=True))
    return events.PodsAwaited(whole, tuple(stays.get(rank, -1) for rank in range(whole.size)))


def _on_unusable_devices(
    ctx: Context, gang: TrackedGang, placed_gang: gang_allocations.PlacedGang
) -> events.PodsAwaited | None:
    """Return the request of a gang whose lost or terminating pods were on a drained node or a failed GPU."""
    by_rank = enumerate(map(ctx.cache.pod_of, gang.ranked))
    lost = {
        rank
        for rank, pod in by_rank
        if not pod or ((pod.deleting or pod.is_finished_or_abandoned) and not gang_specs.has_succeeded(pod))
    }
    placed, nodes = placed_gang.gang_with_allocated_pods_only(), ctx.compiled.topology.nodes
    unusable = set(pod_fitting.lost_ranks_not_fitting_own_node(ctx.machine, placed_gang, lost) if lost else ())
    for (rank, role, _), grant in zip(placed.pods_in_rank_order(), placed_gang.placement.grants, strict=True):
        if rank in lost and ctx.compiled.closes(nodes[grant.node].name, role.request.nodes):
            unusable.add(rank)
    stays = tuple(-1 if rank in unusable else rank for rank in range(placed.size))
    return events.PodsAwaited(placed, stays) if unusable else None
