"""Fits the missing pods of a gang beside those that it keeps, under the hard constraints. Nothing is allocated."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial

from scheduler.core.gang import state_views
from scheduler.core.gang.constraints import followed_gangs, one_model, replacements, separate_roles, spread_replacements
from scheduler.core.gang.constraints.label_values import Answer
from scheduler.core.gang.constraints.replacements import Kept
from scheduler.core.gang.parts import holdings
from scheduler.core.model import gangs, reasons, requests
from scheduler.core.placement import placements
from scheduler.core.placement.feasibility import node_capacity
from scheduler.core.snapshot import bulk, snapshots


def staying(state: state_views.StateView, gang: gangs.Gang, stays: Sequence[int]) -> dict[int, snapshots.Grant]:
    """Return the allocations of a changed gang's remaining pods, by new rank.

    `previous_ranks` has each pod's previous rank, or -1 for a new pod.
    """
    grants = state.held[gang.name].placement.grants
    return {rank: grants[old] for rank, old in enumerate(stays) if 0 <= old < len(grants)}


def held_by_followers(state: state_views.StateView, gang: gangs.Gang) -> tuple[snapshots.Grant, ...]:
    """Return the pod allocations of the gangs that were created to join this gang's leader pods."""
    if not any(role.followers for role in gang.roles):
        return ()
    own = (holding for holding in state.held if holding.gang.follows(gang.name))
    return tuple(grant for holding in own for grant in holding.placement.grants)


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

    The `evicted_gangs` are not counted. See `replacements.fill`.
    """
    others = (holding for holding in state.held if holding.gang.name not in gone) if gone else state.held
    if not kept:
        return separate_roles.place(state.search.on(available), asked, others)
    attempt = partial(replacements.fill, available, kept=kept, score=state.scoring, tiers=state.tiers, chosen=chosen)
    first = one_model.place_beside(state, asked, kept, attempt)
    if isinstance(first, reasons.Rejection) or not asked.balances:
        return first
    return spread_replacements.rebalance(state.search.on(available), asked, kept, first, list(others))
