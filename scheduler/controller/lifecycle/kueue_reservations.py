"""Reserves devices on behalf of Kueue's admission check for gangs whose pods do not exist yet."""

from collections.abc import Iterator

from scheduler.controller.lifecycle import transitions
from scheduler.controller.lifecycle.actions import Decide, Do, Requeue, Step, Task
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.phases import gang_ends
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views import pod_access
from scheduler.core.gang import events
from scheduler.core.gang.queries import demands, exclusions
from scheduler.core.gang.strategies import free_capacity, repairs
from scheduler.core.gang.strategies.proposals import Strategy
from scheduler.core.model import causes, gangs, reasons
from scheduler.core.placement import placements
from scheduler.core.placement.packing import assigned_domains
from scheduler.core.snapshot import node_masks, snapshots
from scheduler.inputs.workloads.observed_gangs import ObservedGang


def prepare(ctx: Context, workload: ObservedGang, reserver: str, now: float) -> Step[tuple[TrackedGang, bool]]:
    """Track the gang for which Kueue's admission check wants devices reserved.

    Return it, and whether an unsuitable earlier allocation was dropped.
    """
    gang = yield from transitions.track(ctx, workload)
    if gang.reserver == reserver and gang.key in ctx.machine.queue.waiting and workload.gang is not None:
        yield from _update_queued(ctx, gang, workload)
        return gang, False
    if _is_superseded(gang, workload) and gang.placement is not None and workload.gang is not None:
        # Swap the reservation in one step if possible. Waiting gangs would take any devices that were freed first.
        gang.reserved_by(reserver)
        gang.see(workload)
        yield Decide(events.GangChanged(workload.gang))
        if placed := ctx.placed_gang(gang):
            if gang.placement is None or gang.placement.grants != placed.placement.grants:
                gang.links = None
            gang.placement = placed.placement
            gang.access = pod_access.of_gang(ctx.cache, ctx.machine.scoring.topology, workload, placed.placement)
        yield Do(Task.DROP_ANSWER, gang)
    if not (_moves(ctx, gang, workload) or _is_superseded(gang, workload)):
        return gang, False
    yield from gang_ends.end(ctx, gang, now, keep_record=True)
    return (yield from transitions.track(ctx, workload)), True


def _update_queued(ctx: Context, gang: TrackedGang, workload: ObservedGang) -> Step[None]:
    """Tell the decision machine what has changed about a queued gang without pods. It keeps its position."""
    queued, asked = ctx.machine.queue.waiting[gang.key].submitted_gang, workload.gang
    assert asked is not None
    if queued != asked:
        gang.see(workload)
        yield Decide(events.GangChanged(asked))
    elif queued.admitted_by != asked.admitted_by:
        yield Decide(events.AdmissionChanged(gang.key, asked.admitted_by))


def _moves(ctx: Context, gang: TrackedGang, workload: ObservedGang) -> bool:
    """Return whether the gang's old pods are terminating and the newly admitted `workload` can't reuse their placement.

    Kueue may readmit an evicted Workload, possibly to other nodes, while its pods are still terminating.
    """
    if gang.plan is None or gang.placement is None or workload.gang is None or gang.runs_in(gang.workload):
        return False
    placed = ctx.placed_gang(gang)
    if placed is None or any(ctx.cache.live.node(pod.node) is None for pod in gang.plan.pods):
        return True
    return not _suits(placed.placement, workload.gang, ctx.machine.capacity.free_capacity_for(workload.gang))


def count_growth(ctx: Context, gang: TrackedGang, workload: ObservedGang) -> int:
    """Return how many more pods `workload` requests than the gang has placed, or 0 if the gang is not running."""
    placed = ctx.placed_gang(gang)
    if gang.plan is None or placed is None or workload.gang is None:
        return 0
    return max(0, workload.gang.size - len(placed.placement.grants))


def refusal_to_grow(ctx: Context, gang: TrackedGang, workload: ObservedGang) -> reasons.Rejection | None:
    """Return why a running gang can't grow to the size of `workload`, or None if it can. Nothing is reserved."""
    machine, asked = ctx.machine, workload.gang
    assert asked is not None
    beyond = exclusions.find_quota_rejection_for_growth(machine, asked)
    if beyond is not None:
        return beyond
    demand = demands.build_for_running_gang(machine, asked, range(len(machine.placed_gangs[gang.key].placement.grants)))
    answer = free_capacity.propose_placement_or_reject(machine, Strategy.REPAIR, demand)
    if not isinstance(answer, reasons.Rejection):
        return None
    if machine.foreign.terminating and repairs.fits_after_pods_terminate(machine, demand):
        return answer.with_causes_appended(causes.PODS_TERMINATING)
    return answer


def release(ctx: Context, gang: TrackedGang, now: float, keep_record: bool = False) -> Step[None]:
    """End a gang's Kueue reservation. A gang without pods is dropped, and a gang with pods is reconciled as usual.

    With `keep_record`, the GangPlacement stays, so that users can read why the gang did not fit.
    """
    gang.end_reservation()
    if gang.plan is None and all(member.pod.is_finished_or_abandoned for member in gang.workload.members):
        yield from gang_ends.end(ctx, gang, now, keep_record)
        return
    if gang.plan is None and not gang.workload.complete and ctx.machine.is_tracking_gang(gang.key):
        gang.reopen()
        yield Decide(events.GangCancelled(gang.key))
    yield Requeue(gang)


def _is_superseded(gang: TrackedGang, workload: ObservedGang) -> bool:
    """Return whether the gang has a still unused reservation for a different request than `workload`.

    Kueue reserves quota for the next Workload of an elastic job before it finishes the previous Workload.
    """
    asked = gang.placement.gang if gang.placement is not None else gang.workload.gang
    return bool(gang.reserver) and gang.plan is None and asked != workload.gang


def _suits(placement: placements.Placement, asked: gangs.Gang, available: snapshots.Snapshot) -> bool:
    """Return whether the existing `placement` satisfies the newly admitted gang, pod by pod.

    The two gangs can't be compared directly, because pods use node selectors while a Kueue admission uses flavors and
    domains.
    """
    fleet = available.topology
    if _devices(placement.gang) != _devices(asked) or assigned_domains.find_constraint_violation(
        fleet, asked, placement.grants
    ):
        return False
    fit = {
        wanted: node_masks.find_eligible_nodes(fleet, wanted).allowed_by_permanent_constraints & available.up
        for wanted in node_masks.node_constraints_of_gang(asked)
    }
    picks = placement.choices or (0,) * len(placement.grants)
    for (_, role, _), grant, pick, place in zip(
        asked.pods_in_rank_order(), placement.grants, picks, _places(asked), strict=False
    ):
        request = (role.request, *role.request.alternatives)[pick]
        assigned = (node_masks.node_rows_of_domain(fleet, domain) for domain in (asked.within, place) if domain)
        if not (fit[request.nodes][grant.node] and all(at and at.start <= grant.node < at.stop for at in assigned)):
            return False
    return True


def _devices(gang: gangs.Gang) -> list[object]:
    """Return the device requests of each pod in rank order, including all alternatives."""
    options_by_rank = ((role.request, *role.request.alternatives) for _, role, _ in gang.pods_in_rank_order())
    return [[(option.gpus, option.gpu_milli, option.mig, option.nics) for option in own] for own in options_by_rank]


def _places(gang: gangs.Gang) -> Iterator[str]:
    """Yield by rank the domain that is assigned to a pod, "" for none."""
    for role in gang.roles:
        for place in role.places or (gangs.Place("", role.count),):
            yield from [place.domain] * place.count
