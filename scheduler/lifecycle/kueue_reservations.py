"""Reserves devices for gangs whose pods do not exist yet, as Kueue's admission check asks."""

from collections.abc import Iterator

from scheduler.gang import events, replacements
from scheduler.gang.constraints import growing_gangs
from scheduler.lifecycle import transitions
from scheduler.lifecycle.actions import Decide, Do, Requeue, Step, Task
from scheduler.lifecycle.context import Context
from scheduler.lifecycle.phases import gang_ends
from scheduler.lifecycle.tracked_gangs import TrackedGang
from scheduler.model import causes, gangs, reasons
from scheduler.placement import placements
from scheduler.placement.packing import assigned_domains
from scheduler.snapshot import admissions, snapshots
from scheduler.workloads.observed_gangs import ObservedGang


def prepare(ctx: Context, workload: ObservedGang, reserver: str, now: float) -> Step[tuple[TrackedGang, bool]]:
    """Return the tracked gang for a request, and whether it has given up devices that no longer suit."""
    gang = yield from transitions.track(ctx, workload)
    if _is_superseded(gang, workload) and gang.placement is not None and workload.gang is not None:
        # In one step, where there is capacity: gangs that wait would take what is given back first.
        gang.reserved_by(reserver)
        gang.see(workload)
        yield Decide(events.GangChanged(workload.gang))
        if holding := ctx.holding(gang):
            gang.placement = holding.placement
        yield Do(Task.DROP_ANSWER, gang)
    if not (_moves(ctx, gang, workload) or _is_superseded(gang, workload)):
        return gang, False
    yield from gang_ends.end(ctx, gang, now, keep_record=True)
    return (yield from transitions.track(ctx, workload)), True


def _moves(ctx: Context, gang: TrackedGang, workload: ObservedGang) -> bool:
    """Return whether the pods of a gang end, and the next ones can't have their places.

    Kueue admits an evicted Workload again while its pods still end, maybe for other nodes.
    """
    if gang.plan is None or gang.placement is None or workload.gang is None or gang.runs_in(gang.workload):
        return False
    holding = ctx.holding(gang)
    if holding is None or any(ctx.known.live.node(pod.node) is None for pod in gang.plan.pods):
        return True
    return not _suits(holding.placement, workload.gang, ctx.machine.open_to(workload.gang))


def count_growth(ctx: Context, gang: TrackedGang, workload: ObservedGang) -> int:
    """Return how many more pods are asked for than run; 0 for a gang that does not run."""
    holding = ctx.holding(gang)
    if gang.plan is None or holding is None or workload.gang is None:
        return 0
    return max(0, workload.gang.size - len(holding.placement.grants))


def refusal_to_grow(ctx: Context, gang: TrackedGang, workload: ObservedGang) -> reasons.Rejection | None:
    """Return why a gang that runs can't have as many pods as is asked; nothing is reserved for the new ones."""
    machine, asked = ctx.machine, workload.gang
    assert asked is not None
    beyond = machine.beyond_quota(asked)
    if beyond is not None:
        return beyond
    before = machine.held[gang.key].placement
    kept = dict(enumerate(before.grants))
    chosen = replacements.choices(before, kept)
    answer = machine.fill(machine.open_to(asked), machine.asked(asked), kept, chosen)
    if not isinstance(answer, reasons.Rejection):
        return None
    if machine.foreign.ending and growing_gangs.Growth(machine, asked, tuple(kept)).is_possible_soon():
        return answer.followed_by(causes.PODS_TERMINATING)
    return answer


def release(ctx: Context, gang: TrackedGang, now: float, keep_record: bool = False) -> Step[None]:
    """Keep nothing for a gang without pods any more; one with pods is looked at as any other.

    Parameters
    ----------
    keep_record : bool
        Its GangPlacement, which says why there is no room, stays for people to read.
    """
    gang.end_reservation()
    if gang.plan is None and all(member.pod.gone for member in gang.workload.members):
        yield from gang_ends.end(ctx, gang, now, keep_record)
        return
    if gang.plan is None and not gang.workload.complete and ctx.machine.knows(gang.key):
        gang.reopen()
        yield Decide(events.GangCancelled(gang.key))
    yield Requeue(gang)


def _is_superseded(gang: TrackedGang, workload: ObservedGang) -> bool:
    """Return whether another Workload of the job has asked for other pods, which have not come.

    Kueue gives the next Workload of an elastic job its quota before it ends the last one.
    """
    asked = gang.placement.gang if gang.placement is not None else gang.workload.gang
    return bool(gang.reserver) and gang.plan is None and asked != workload.gang


def _suits(held: placements.Placement, asked: gangs.Gang, room: snapshots.Snapshot) -> bool:
    """Return whether each rank of an admission may have the node and the devices that this rank holds.

    The two gangs can't be compared: pods name their places by node selectors, and an admission by flavours and domains.
    """
    fleet = room.topology
    if _devices(held.gang) != _devices(asked) or assigned_domains.broken(fleet, asked, held.grants):
        return False
    fit = {wanted: admissions.admitted(fleet, wanted).lasting & room.up for wanted in admissions.asked_by(asked)}
    picks = held.choices or (0,) * len(held.grants)
    for (_, role, _), grant, pick, place in zip(asked.ranks(), held.grants, picks, _places(asked), strict=False):
        request = (role.request, *role.request.alternatives)[pick]
        assigned = (admissions.rows_of(fleet, domain) for domain in (asked.within, place) if domain)
        if not (fit[request.nodes][grant.node] and all(at and at.start <= grant.node < at.stop for at in assigned)):
            return False
    return True


def _devices(gang: gangs.Gang) -> list[object]:
    """Return by rank which devices a pod asks for, in each of its alternatives."""
    ways = ((role.request, *role.request.alternatives) for _, role, _ in gang.ranks())
    return [[(way.gpus, way.gpu_milli, way.mig, way.nics) for way in own] for own in ways]


def _places(gang: gangs.Gang) -> Iterator[str]:
    """Yield by rank the domain that is assigned to a pod, "" for none."""
    for role in gang.roles:
        for place in role.places or (gangs.Place("", role.count),):
            yield from [place.domain] * place.count
