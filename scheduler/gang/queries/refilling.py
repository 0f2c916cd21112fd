"""Computes placements for the missing pods of a running gang. Nothing is allocated."""

import functools
import itertools
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace

from scheduler.gang import events, state_views
from scheduler.gang.constraints import (
    faster_placements,
    followed_gangs,
    joining_pods,
    label_values,
    one_model,
    plain_gpus,
    replacements,
    separate_roles,
    soft_constraints,
    spread_placement,
    spread_replacements,
)
from scheduler.gang.constraints.label_values import Answer
from scheduler.gang.constraints.replacements import Kept
from scheduler.gang.parts import holdings
from scheduler.gang.parts.reserved_capacity import Purpose
from scheduler.gang.queries import healthy_nodes, placing, replicas
from scheduler.model import gangs, reasons, requests
from scheduler.placement import engine, placements
from scheduler.placement.feasibility import node_capacity
from scheduler.snapshot import bulk, snapshots


def staying(state: state_views.StateView, gang: gangs.Gang, stays: Sequence[int]) -> dict[int, snapshots.Grant]:
    """Return the allocations of a changed gang's remaining pods, by new rank.

    `stays` has each pod's previous rank, or -1 for a new pod.
    """
    grants = state.held[gang.name].placement.grants
    return {rank: grants[old] for rank, old in enumerate(stays) if 0 <= old < len(grants)}


def held_by_followers(state: state_views.StateView, gang: gangs.Gang) -> tuple[snapshots.Grant, ...]:
    """Return the pod allocations of the gangs that were created to join this gang's leader pods."""
    if not any(role.followers for role in gang.roles):
        return ()
    own = (holding for holding in state.held if holding.gang.follows(gang.name))
    return tuple(grant for holding in own for grant in holding.placement.grants)


def fits_without(state: state_views.StateView, gang: gangs.Gang, stays: tuple[int, ...], gone: Collection[str]) -> bool:
    """Return whether all pods of `gang` would fit if the gangs named in `gone` freed their devices. Changes nothing.

    `gone` names gangs that were created to join its leader pods, or the gang itself, which is then placed from scratch.
    `stays` has each pod's previous rank, or -1 for a new pod.
    """
    own = state.held[gang.name].placement.grants if gang.name in state.held else ()
    kept = staying(state, gang, stays) if own and gang.name not in gone else {}
    if kept:
        return isinstance(place_missing(state, gang, kept, replacements.NO_CHOICES), placements.Placement)
    others = (state.held[name].placement.grants for name in gone if name != gang.name and name in state.held)
    return fits_elsewhere(state, gang, dict(enumerate(itertools.chain(own, *others))))


def fits_now(state: state_views.StateView, holding: holdings.Holding, gang: gangs.Gang, kept: Kept) -> bool:
    """Return whether a running gang's missing pods fit now, counting the devices of its lost pods as free."""
    free = state.capacity.open_to(gang, not_kept(holding.placement, kept))
    return isinstance(fill_in(state, free, placing.restricted_request(state, gang), kept), placements.Placement)


def nodes_for_replacements(
    state: state_views.StateView, holding: holdings.Holding, ranks: Collection[int], but: Iterable[str]
) -> list[str]:
    """Return the nodes whose free capacity would hold replacements for some running pods, or none if not all fit."""
    gang, grants = holding.counted(), holding.placement.grants
    kept, closed = {rank: grant for rank, grant in enumerate(grants) if rank not in ranks}, set(but)
    gone = () if kept else (gang.name,)
    if gone:  # The replacements may form a new gang, which has to respect what is reserved for those that wait.
        closed.update(*(each.nodes for each in state.reservations if each.purpose is not Purpose.CALENDAR))
    asked = gangs.closed_to(placing.restricted_request(state, gang, gone=gone), closed)
    answer = fill_in(state, state.capacity.open_to(gang).copy(), asked, kept, gone=gone)
    if isinstance(answer, reasons.Rejection) or len(answer.grants) < len(grants):
        return []
    return state.capacity.nodes_of([grant for rank, grant in enumerate(answer.grants) if rank not in kept])


def fits_elsewhere(state: state_views.StateView, gang: gangs.Gang, kept: Kept) -> bool:
    """Return whether the whole gang could be placed from scratch if the grants in `kept` were freed."""
    if engine.permanent_rejection(gang, state.scoring):  # `engine.fits` raises for a level that the cluster lacks.
        return False
    free, asked = state.capacity.open_to(gang).copy(), placing.restricted_request(state, gang)
    bulk.release_all(free, tuple(kept.values()))
    extend = followed_gangs.with_followers if asked.later_roles else followed_gangs.beside_leaders
    asked = extend(asked, state.scoring.topology)
    if len(asked.roles) > 1 or asked.balances or asked.roles_apart:
        return isinstance(separate_roles.place(state.search.on(free), asked, state.held), placements.Placement)
    if asked.label_rules:
        return isinstance(label_values.place(state.search.on(free), asked), placements.Placement)
    return engine.fits(free, asked, state.scoring, state.tiers)


def should_move(state: state_views.StateView, gang: gangs.Gang, kept: Kept) -> bool:
    """Return whether a gang with missing pods should restart elsewhere as a whole.

    It has to fit there, and must either allow a restart or have no running pods to lose.
    """
    stays = gang.restart_is_futile or gang.waits_in_place or state.held[gang.name].lacks_retries
    return not (kept and stays) and fits_elsewhere(state, gang, kept)


def unusable(state: state_views.StateView, holding: holdings.Holding, lost: Collection[int]) -> tuple[int, ...]:
    """Return the ranks among `lost` whose replacements would not fit on their nodes, although other pods might.

    A node that is down, or has no usable device at all, is of no use to others either, and may come back whole.
    """
    grants, gang = holding.placement.grants, holding.gang
    free = state.capacity.open_soon(gang, [grants[rank] for rank in lost])
    requested = {rank: role.request for rank, role, _ in gang.ranks()}
    alike = defaultdict(list)
    for rank in lost:
        alike[grants[rank].node, requested[rank]].append(rank)

    def count(row: int, ways: Iterable[requests.PodRequest]) -> int:
        return sum(int(node_capacity.pods_that_fit(free, state.scoring.demand(way), row, row + 1)[0]) for way in ways)

    surplus: list[int] = []
    for (row, pod), ranks in alike.items():
        held = grants[ranks[0]].accelerators
        slices = (requests.PodRequest(accelerators=((kind, 1),), nodes=pod.nodes) for kind, _ in held)
        if free.up[row] and (free.free_mask[row] or count(row, slices)):
            surplus += ranks[count(row, (pod, *pod.alternatives)) :]
    return tuple(sorted(surplus))


def place_missing(state: state_views.StateView, gang: gangs.Gang, kept: Kept, chosen: Mapping[int, int]) -> Answer:
    """Place the gang's pods that are not in `kept` on the capacity available to it, without allocating anything."""
    answer = _fill_as_preferred(state, state.capacity.open_to(gang), gang, kept, chosen)
    return replace(answer, gang=gang) if isinstance(answer, placements.Placement) else answer


def fill_as_before(
    state: state_views.StateView,
    before: placements.Placement,
    gang: gangs.Gang,
    kept: Kept,
    gone: Sequence[snapshots.Grant],
) -> placements.Placement | None:
    """Try to place replacement pods on the nodes of the lost pods, since the role-by-role search can miss a tight fit."""
    if not kept or len(kept) + len(gone) != gang.size or any(role.places or role.followers for role in gang.roles):
        return None
    if {role.request.caps for role in gang.roles} != {role.request.caps for role in before.gang.roles}:
        return None  # Pinning the pods would override the changed caps.
    lost = iter(gone)
    former = replace(before, grants=tuple(kept[rank] if rank in kept else next(lost) for rank in range(gang.size)))
    bound = spread_placement.bound_to(state.scoring.topology, placing.restricted_request(state, gang), former)
    answer = fill(state, state.capacity.open_to(gang), bound, kept, replacements.choices(before, kept))
    return replace(answer, gang=gang) if isinstance(answer, placements.Placement) else None


def fill_beside(
    state: state_views.StateView, before: placements.Placement, event: events.GangChanged, kept: Kept
) -> placements.Placement | None:
    """Place replacement pods on other devices while the pods that they replace are still terminating.

    Returns None if the gang would span a larger domain, so that it waits for its old devices unless
    `event.overdue`. If it would only lose bandwidth, a faster placement that needs the terminating pods' devices is
    preferred.
    """
    busy = [before.grants[rank] for rank in event.ending if rank < len(before.grants)]
    free = state.capacity.open_to(event.gang).copy() if busy else state.snapshot
    if not busy or replacements.hold_all(free, busy):
        return None
    answer = _fill_as_preferred(state, free, event.gang, kept, replacements.choices(before, kept))
    levels = state.scoring.topology.tree.levels
    if isinstance(answer, reasons.Rejection):
        return None
    near = event.overdue or levels.index(answer.level) >= levels.index(before.level)
    if near and not event.overdue and faster_placements.is_faster(state.search, before, answer):
        later = place_missing(state, event.gang, kept, replacements.choices(before, kept))
        if isinstance(later, placements.Placement) and faster_placements.is_faster(state.search, later, answer):
            return later
    return replace(answer, gang=event.gang) if near else None


def _fill_as_preferred(
    state: state_views.StateView, free: snapshots.Snapshot, gang: gangs.Gang, kept: Kept, chosen: Mapping[int, int]
) -> Answer:
    """Place a gang's missing pods in `free`, applying its soft constraints both to running pods and among the new ones."""
    answer = _fill_beside_own(state, free, gang, kept, chosen)
    if not kept or isinstance(answer, reasons.Rejection):
        return answer
    parted = joining_pods.parted(functools.partial(_fill_beside_own, state), free, gang, kept, chosen, answer)
    others = (holding for holding in state.held if holding.gang.name != gang.name)
    return (
        answer
        if parted is answer or spread_placement.violated(state.scoring.topology, gang, parted, others)
        else parted
    )


def _fill_beside_own(
    state: state_views.StateView, free: snapshots.Snapshot, gang: gangs.Gang, kept: Kept, chosen: Mapping[int, int]
) -> Answer:
    """Place a gang's missing pods in `free`, with soft constraints that count only the pods that are already placed."""
    asked = placing.restricted_request(state, gang)
    answer = fill_in(state, free, asked, kept, chosen)
    if isinstance(answer, reasons.Rejection) or len(kept) == len(answer.grants):
        return answer
    asked, answer = healthy_nodes.preferred(
        state, (asked, answer), lambda own: fill_in(state, free, own, kept, chosen), kept
    )
    others = [holding for holding in state.held if holding.gang.name != gang.name] if gang.balances else []
    for roles in dict.fromkeys(((), *(rule.for_roles for rule in gang.balances if rule.soft))):
        if roles and all(rank in kept for rank, role, _ in gang.ranks() if role.name in roles):
            continue
        preferring = soft_constraints.beside_own(gang, kept, state.scoring.topology, roles)
        for narrower in soft_constraints.avoiding(asked, preferring, others, state.scoring.topology):
            better = fill_in(state, free, narrower, kept, chosen)
            if not isinstance(better, placements.Placement) or len(better.grants) != len(answer.grants):
                continue
            if _is_as_even(state, kept, better, answer):
                asked, answer = narrower, better
                break
    if gang.replica and not kept:
        place = functools.partial(fill_in, state, free, kept=kept, chosen=chosen)
        answer = replicas.preferred(state, state.search.on(free), asked, answer, place)
        asked = spread_placement.bound_to(state.scoring.topology, asked, answer) if answer.wish else asked
    return _improved(state, free, asked, kept, chosen, answer)


def _is_as_even(
    state: state_views.StateView, kept: Kept, other: placements.Placement, answer: placements.Placement
) -> bool:
    return spread_replacements.is_no_worse(state.scoring.topology, kept, other, answer, state.held)


def _improved(
    state: state_views.StateView,
    free: snapshots.Snapshot,
    asked: gangs.Gang,
    kept: Kept,
    chosen: Mapping[int, int],
    answer: placements.Placement,
) -> placements.Placement:
    """Improve a placement of missing pods by avoiding MIG-enabled GPUs and by raising bandwidth, where possible."""
    if plain := plain_gpus.kept_to(state.scoring.topology, asked, answer, kept):
        other = fill_in(state, free, plain, kept, chosen)
        if plain_gpus.is_as_good(other, answer, state.scoring.topology) and _is_as_even(state, kept, other, answer):
            asked, answer = plain, other
    if kept and len(answer.grants) == asked.size:
        for narrow, bound in faster_placements.trials(state.search.on(free), asked, kept, answer):
            better = fill_in(state, narrow, bound, kept, chosen)
            if isinstance(better, placements.Placement) and faster_placements.is_faster(state.search, better, answer):
                return better if better.choices == answer.choices else answer
    return answer


def fill_in(
    state: state_views.StateView,
    available: snapshots.Snapshot,
    asked: gangs.Gang,
    kept: Kept,
    chosen: Mapping[int, int] = replacements.NO_CHOICES,
    gone: Collection[str] = (),
) -> Answer:
    """Place a gang's missing pods under its hard constraints. A new leader pod also needs capacity for its followers.

    Followers are pods that a controller creates only after their leader pod is placed.
    """
    if asked.later_roles and not kept:
        return _with_later_stages(state, available, asked, gone)
    if any(role.followers for role in asked.roles):
        free, own = available, held_by_followers(state, asked)
        if own:
            free = available.copy()
            bulk.release_all(free, own)
        before = state.held[asked.name].placement.grants
        answer = followed_gangs.bound(free, asked, kept, before, state.scoring, state.tiers)
        if isinstance(answer, reasons.Rejection):
            return answer
        asked = answer
    return fill(state, available, asked, kept, chosen, gone)


def _with_later_stages(
    state: state_views.StateView, available: snapshots.Snapshot, asked: gangs.Gang, gone: Collection[str]
) -> Answer:
    """Place all pods of a gang again, where its later stages fit too, either on their own devices or on free ones."""
    whole, free = followed_gangs.with_followers(asked, state.scoring.topology), available.copy()
    if whole is asked:
        return fill(state, available, asked, {}, gone=gone)
    theirs = held_by_followers(state, asked)
    bulk.release_all(free, theirs)
    answer = fill(state, free, whole, {}, gone=gone)
    if theirs and isinstance(answer, placements.Placement):  # Only the domain holds: their devices are not free yet.
        answer = fill(state, available, replace(asked, within=answer.domain), {}, gone=gone)
    if isinstance(answer, reasons.Rejection):
        return answer
    return followed_gangs.leaders(asked, answer, state.scoring, state.tiers)


def fill(
    state: state_views.StateView,
    available: snapshots.Snapshot,
    asked: gangs.Gang,
    kept: replacements.Kept,
    chosen: Mapping[int, int] = replacements.NO_CHOICES,
    gone: Collection[str] = (),
) -> placements.Placement | reasons.Rejection:
    """Place a gang's pods that are not in `kept`, under spread rules that also count other gangs' pods.

    The gangs named in `gone` are not counted. See `replacements.fill`.
    """
    others = (holding for holding in state.held if holding.gang.name not in gone)
    if not kept:
        return separate_roles.place(state.search.on(available), asked, others)
    first = replacements.fill(available, asked, kept, state.scoring, state.tiers, chosen)
    wants_one = one_model.is_wanted(state.config, available.topology, asked)
    if wants_one and isinstance(first, placements.Placement) and one_model.mixed(state.scoring, first):
        way = one_model.beside(state.scoring, asked, kept)
        other = replacements.fill(available, way, kept, state.scoring, state.tiers, chosen)
        if isinstance(other, placements.Placement) and len(other.grants) == len(first.grants):
            first = replace(other, gang=first.gang)
    if isinstance(first, reasons.Rejection) or not asked.balances:
        return first
    return spread_replacements.rebalance(state.search.on(available), asked, kept, first, list(others))


def not_kept(placement: placements.Placement, kept: Kept) -> list[snapshots.Grant]:
    """Return the placement's grants that are not in `kept`, compared by identity because two pods can have equal grants."""
    stays = {id(grant) for grant in kept.values()}
    return [grant for grant in placement.grants if id(grant) not in stays]
