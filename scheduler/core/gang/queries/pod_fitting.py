"""Fits the missing pods of a gang beside those that it keeps, under the hard constraints. Nothing is allocated."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial

from scheduler.core.gang import state_views
from scheduler.core.gang.constraints import (
    followed_gangs,
    one_gpu_model,
    replacements,
    separate_roles,
    spread_replacements,
)
from scheduler.core.gang.constraints.label_values import Answer
from scheduler.core.gang.constraints.replacements import RunningGrants
from scheduler.core.gang.parts import gang_allocations
from scheduler.core.model import gangs, reasons, requests
from scheduler.core.placement import placements
from scheduler.core.placement.feasibility import node_capacity
from scheduler.core.snapshot import bulk, snapshots


def grants_of_kept_pods(
    state: state_views.StateView, gang: gangs.Gang, previous_ranks: Sequence[int]
) -> dict[int, snapshots.Grant]:
    """Return the allocations of a changed gang's remaining pods, by new rank.

    `previous_ranks` has each pod's previous rank, or -1 for a new pod.
    """
    grants = state.placed_gangs[gang.name].placement.grants
    return {rank: grants[old] for rank, old in enumerate(previous_ranks) if 0 <= old < len(grants)}


def grants_of_followers(state: state_views.StateView, gang: gangs.Gang) -> tuple[snapshots.Grant, ...]:
    """Return the pod allocations of the gangs that were created to join this gang's leader pods."""
    if not any(role.followers for role in gang.roles):
        return ()
    own = (placed for placed in state.placed_gangs if placed.gang.is_follower_of(gang.name))
    return tuple(grant for placed in own for grant in placed.placement.grants)


def lost_ranks_not_fitting_own_node(
    state: state_views.StateView, placed: gang_allocations.PlacedGang, lost_ranks: Collection[int]
) -> tuple[int, ...]:
    """Return the `lost_ranks` whose replacements would not fit on their nodes, although other pods might.

    A node that is down, or has no usable device at all, is of no use to others either, and may come back whole.
    """
    grants, gang = placed.placement.grants, placed.gang
    free = state.capacity.free_capacity_after_terminations(gang, [grants[rank] for rank in lost_ranks])
    requested = {rank: role.request for rank, role, _ in gang.pods_in_rank_order()}
    alike = defaultdict(list)
    for rank in lost_ranks:
        alike[grants[rank].node, requested[rank]].append(rank)

    def count(row: int, options: Iterable[requests.PodRequest]) -> int:
        return sum(
            int(node_capacity.count_fitting_pods_by_node(free, state.scoring.compile_request(option), row, row + 1)[0])
            for option in options
        )

    surplus: list[int] = []
    for (row, pod), ranks in alike.items():
        accelerators = grants[ranks[0]].accelerators
        slices = (requests.PodRequest(accelerators=((kind, 1),), nodes=pod.nodes) for kind, _ in accelerators)
        if free.up[row] and (free.free_mask[row] or count(row, slices)):
            surplus += ranks[count(row, (pod, *pod.alternatives)) :]
    return tuple(sorted(surplus))


def place_missing_pods_with_followers(
    state: state_views.StateView,
    available: snapshots.Snapshot,
    gang: gangs.Gang,
    kept_grants: RunningGrants,
    chosen_alternatives: Mapping[int, int] = replacements.NO_CHOICES,
    evicted_gangs: Collection[str] = (),
) -> Answer:
    """Place a gang's missing pods under its hard constraints. A new leader pod also needs capacity for its followers.

    Followers are pods that a controller creates only after their leader pod is placed.
    """
    if gang.later_stage_roles and not kept_grants:
        return _place_with_later_stages(state, available, gang, evicted_gangs)
    if any(role.followers for role in gang.roles):
        free, own = available, grants_of_followers(state, gang)
        if own:
            free = available.copy()
            bulk.release_all(free, own)
        before = state.placed_gangs[gang.name].placement.grants
        answer = followed_gangs.pin_leaders_to_fitting_domains(
            free, gang, kept_grants, before, state.scoring, state.tiers
        )
        if isinstance(answer, reasons.Rejection):
            return answer
        gang = answer
    return place_missing_pods(state, available, gang, kept_grants, chosen_alternatives, evicted_gangs)


def _place_with_later_stages(
    state: state_views.StateView, available: snapshots.Snapshot, gang: gangs.Gang, evicted_gangs: Collection[str]
) -> Answer:
    """Place all pods of a gang again, where its later stages fit too, either on their own devices or on free ones."""
    whole, free = followed_gangs.add_all_future_followers(gang, state.scoring.topology), available.copy()
    if whole is gang:
        return place_missing_pods(state, available, gang, {}, evicted_gangs=evicted_gangs)
    theirs = grants_of_followers(state, gang)
    bulk.release_all(free, theirs)
    answer = place_missing_pods(state, free, whole, {}, evicted_gangs=evicted_gangs)
    if theirs and isinstance(answer, placements.Placement):  # Only the domain holds: their devices are not free yet.
        answer = place_missing_pods(
            state, available, replace(gang, within=answer.domain), {}, evicted_gangs=evicted_gangs
        )
    if isinstance(answer, reasons.Rejection):
        return answer
    return followed_gangs.remove_followers_from_placement(gang, answer, state.scoring, state.tiers)


def place_missing_pods(
    state: state_views.StateView,
    available: snapshots.Snapshot,
    gang: gangs.Gang,
    kept: replacements.RunningGrants,
    chosen: Mapping[int, int] = replacements.NO_CHOICES,
    evicted_gangs: Collection[str] = (),
) -> placements.Placement | reasons.Rejection:
    """Place a gang's pods that are not in `kept`, under spread rules that also count other gangs' pods.

    The `evicted_gangs` are not counted. See `replacements.place_missing_pods`.
    """
    others = (
        (placed for placed in state.placed_gangs if placed.gang.name not in evicted_gangs)
        if evicted_gangs
        else state.placed_gangs
    )
    if not kept:
        return separate_roles.place_under_all_hard_rules(
            state.placement_search_inputs.with_snapshot(available), gang, others
        )
    attempt = partial(
        replacements.place_missing_pods, available, kept=kept, score=state.scoring, tiers=state.tiers, chosen=chosen
    )
    first = one_gpu_model.place_missing_pods_preferring_same_model(state, gang, kept, attempt)
    if isinstance(first, reasons.Rejection) or not gang.balances:
        return first
    return spread_replacements.enforce_spread_on_new_pods(
        state.placement_search_inputs.with_snapshot(available), gang, kept, first, list(others)
    )
