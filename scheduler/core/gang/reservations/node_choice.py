"""Chooses the nodes that running gangs have to free for a waiting one."""

import bisect
import math
from collections.abc import Container, Iterable, Iterator, Sequence, Set
from dataclasses import replace
from typing import NamedTuple

from scheduler.core.gang import state_views
from scheduler.core.gang.constraints import gangs_with_companions, label_values, separate_roles
from scheduler.core.gang.queries import backfill
from scheduler.core.model import gangs, reasons
from scheduler.core.placement import engine, placements, searches
from scheduler.core.placement.evictions import preemption, victim_search
from scheduler.core.snapshot import bulk, snapshots

type End = tuple[float, Sequence[snapshots.Grant]]
"""A running gang's expected end time and its grants."""

MAX_FIT_CHECKS = 200
"""The maximum number of fit checks in one search for nodes."""


class NodesAndStart(NamedTuple):
    """The names of the nodes that were chosen for a gang, and when it is expected to start on them.

    `nodes` is empty if the gang fits nowhere.
    """

    nodes: frozenset[str]
    start: float


def running_gangs_with_grants(state: state_views.StateView) -> Iterator[tuple[gangs.Gang, tuple[snapshots.Grant, ...]]]:
    """Yield each running gang with the resources that its end will free."""
    yield from ((placed.gang, placed.placement.grants) for placed in state.placed_gangs)
    yield from untracked_gangs_with_grants(state)


def untracked_gangs_with_grants(
    state: state_views.StateView,
) -> Iterator[tuple[gangs.Gang, tuple[snapshots.Grant, ...]]]:
    """Yield each running gang whose devices cannot be tracked yet (a hidden gang), with the grants its end will free.

    A gang whose end frees nothing is left out.
    """
    counted: set[str] = set()
    for gang, holders, _ in state.gang_history.untracked_gangs.values():
        taken = [state.foreign.grant_charged_to(holder) for holder in holders if holder not in counted]
        counted.update(holders)
        if grants := tuple(grant for grant in taken if grant is not None):
            yield gang, grants


def free_capacity_after_releasing(
    state: state_views.StateView,
    gang: gangs.Gang,
    freed: Sequence[snapshots.Grant],
    removed_foreign_pods: Set[str] = frozenset(),
) -> snapshots.Snapshot:
    """Return the capacity open to a gang without the grants `freed`, `removed_foreign_pods` and terminating pods.

    Use it in every search that frees the grants of `running_gangs_with_grants`. Those grants include the pods of
    hidden gangs (running gangs whose devices cannot be tracked yet), so such a pod stays here until its gang's
    grants are freed, even if it is terminating. Otherwise it would be freed twice.
    """
    removed_pods = (
        state.foreign.terminating | removed_foreign_pods
    ) - state.gang_history.all_untracked_pods_and_claims()
    return state.capacity.free_capacity_without_pods(gang, removed_pods, freed)


def free_capacity_after_gangs_end(
    state: state_views.StateView,
    gang: gangs.Gang,
    staying_gangs: Container[str],
    removed_foreign_pods: Set[str] = frozenset(),
) -> snapshots.Snapshot:
    """Return the capacity open to a gang once all running gangs but `staying_gangs` have ended.

    `removed_foreign_pods` count as gone too.
    """
    freed = [
        grant
        for other, grants in running_gangs_with_grants(state)
        if other.name not in staying_gangs
        for grant in grants
    ]
    return free_capacity_after_releasing(state, gang, freed, removed_foreign_pods)


def find_nodes_with_earliest_start(
    search: searches.PlacementSearch, gang: gangs.Gang, ends: Sequence[End], now: float
) -> NodesAndStart:
    """Return the nodes on which a gang can start soonest, and that time; or no nodes and infinity."""
    ends = [(now, ()), *ends]  # It may fit already.

    def place(time: float) -> label_values.Answer:
        free = search.snapshot.copy()
        bulk.release_all(free, [grant for end, grants in ends if end <= time for grant in grants])
        return separate_roles.place_ignoring_other_gangs(search.with_snapshot(free), gang)

    if gang.label_rules or gang.roles_apart or gang.companions:  # The engine ignores the rules among a gang's pods.
        times = [*sorted({end for end, _ in ends if end < math.inf}), math.inf]
        first = bisect.bisect(times[:-1], False, key=lambda time: isinstance(place(time), placements.Placement))
        time = times[first]
        answer = place(time) if time < math.inf else None
    else:
        ahead = backfill.compute_head_reservation(search.snapshot, gang, ends, search.score, search.tiers)
        time = ahead.time
        answer = engine.place(ahead.free_at_start, gang, search.score, search.tiers) if time < math.inf else None
    if not isinstance(answer, placements.Placement):
        return NodesAndStart(frozenset(), math.inf)
    return NodesAndStart(_node_names_of_placement(search, answer), time)


def find_nodes_with_fewest_busy_gpus(
    search: searches.PlacementSearch,
    gang: gangs.Gang,
    running: Iterable[tuple[gangs.Gang, tuple[snapshots.Grant, ...]]],
) -> frozenset[str]:
    """Return the nodes on which a gang would fit after the fewest running GPUs are freed.

    The result is empty if the gang would not fit even without any running gang.
    """
    lower = gang.priority - 1  # This makes every running gang a possible victim.
    victims = [
        victim_search.CandidateVictim(replace(other, priority=lower, preemptible=True), grants, max(1, other.gpus))
        for other, grants in running
    ]
    plan = preemption.plan_preemption(search.snapshot, gang, search.score, victims, search.tiers, MAX_FIT_CHECKS)
    if isinstance(plan, reasons.Rejection):
        return frozenset()
    answer: label_values.Answer = plan.placement
    if label_values.violates_label_rules(search.snapshot.topology, gang, plan.placement):
        answer = label_values.place_under_label_rules(
            search.with_snapshot(victim_search.snapshot_without_victims(search.snapshot, victims)), gang
        )
    if gang.roles_apart and isinstance(answer, placements.Placement):
        answer = separate_roles.place_again_if_anti_affinity_broken(
            search.with_snapshot(victim_search.snapshot_without_victims(search.snapshot, victims)), gang, answer
        )
    if gang.companions and isinstance(answer, placements.Placement):
        emptied = victim_search.snapshot_without_victims(search.snapshot, victims)
        if not gangs_with_companions.leaves_capacity_for_companions(emptied, gang, answer):
            answer = separate_roles.place_ignoring_other_gangs(search.with_snapshot(emptied), gang)
    return _node_names_of_placement(search, answer) if isinstance(answer, placements.Placement) else frozenset()


def _node_names_of_placement(search: searches.PlacementSearch, placement: placements.Placement) -> frozenset[str]:
    return frozenset(search.snapshot.topology.nodes[node].name for node in placement.nodes)
