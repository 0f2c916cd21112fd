"""Finds the running gangs that must end before a waiting gang has both quota and capacity."""

import bisect
import math
from collections.abc import Container, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import NamedTuple

from scheduler.core.gang import state_views
from scheduler.core.gang.constraints import followed_gangs, one_gpu_model
from scheduler.core.gang.parts import gang_allocations
from scheduler.core.gang.queries import exclusions, gang_times, placing, pod_fitting
from scheduler.core.gang.reservations import node_choice
from scheduler.core.model import gangs, reasons
from scheduler.core.placement import engine, placements
from scheduler.core.placement.evictions import victim_search
from scheduler.core.snapshot import snapshots, trees

MAX_SPARING_ATTEMPTS = 200
"""The most attempts to spare gangs. After them the result still suffices, but may name more gangs than it needs."""


class RunningGang(NamedTuple):
    """A running gang as its quota is charged, the grants that its end frees, and its known end time."""

    gang: gangs.Gang
    grants: tuple[snapshots.Grant, ...]
    ends_at: float = math.inf


class Blockers(NamedTuple):
    """The gangs that have to end, and where the blocked gang then fits."""

    running_gangs: tuple[RunningGang, ...]
    placement: placements.Placement

    @property
    def gang_names(self) -> tuple[str, ...]:
        return tuple(each.gang.name for each in self.running_gangs)


def find_blockers_for_rejection(
    state: state_views.StateView, gang: gangs.Gang, refusal: reasons.Rejection | None
) -> Blockers | None:
    """Return the running gangs that must end for a rejected gang to start, or None.

    If its preemption victims have been given notice, the gangs are chosen among those. Otherwise the domain that the
    rejection names is searched first, and then the whole cluster.
    """
    postponed = state.notices.postponed.get(gang.name)
    if postponed and (found := find_gangs_that_must_end(state, gang, {each.gang.name for each in postponed.victims})):
        return found
    tree = state.scoring.topology.tree
    named = trees.vertex_index_by_name(tree).get(refusal.nearest, 0) if refusal and refusal.level else 0
    others = (tree.names[each] for each in tree.domains_at_level(int(tree.level[named])).tolist() if each != named)
    return (
        find_gangs_that_must_end(state, gangs.with_excluded_domains(gang, others)) if named else None
    ) or find_gangs_that_must_end(state, gang)


def known_end_time(state: state_views.StateView, placed: gang_allocations.PlacedGang) -> float:
    """Return when a running gang ends by its known run time or its time limit, or infinity."""
    gang = placed.gang
    return placed.started_at + min(
        gang_times.longest_known_run_time_s(state, gang), gang_times.effective_time_limits(state, gang).limit_s
    )


def find_gangs_that_must_end(
    state: state_views.StateView, gang: gangs.Gang, candidate_names: Container[str] | None = None
) -> Blockers | None:
    """Return a minimal set of running gangs that must end for `gang` to fit; None if it fits already or no set helps.

    Gangs of a lower priority are preferred, then those whose known run time ends first, and then small ones.
    """

    def preference_key(each: RunningGang) -> tuple[object, ...]:
        other = each.gang
        priority = min(other.priority, gang.priority) if other.preemptible else gang.priority
        return priority, other.serves, other.resident, each.ends_at, other.gpus, other.name

    running = sorted((_running_gangs_among(state, candidate_names)), key=preference_key)
    check = FitCheck(state, gang, on_one_model=True)
    if check.find_placement_if_gangs_ended(running) is None:
        check = replace(check, on_one_model=False)
        if check.find_placement_if_gangs_ended(running) is None:
            return None
    count = bisect.bisect_left(
        range(len(running)), True, key=lambda first: bool(check.find_placement_if_gangs_ended(running[:first]))
    )
    found = check.find_placement_if_gangs_ended(running[:count]) if count else None
    return found and _minimize_blockers(check, found)


@dataclass
class FitCheck:
    """Checks a gang against the quotas and the nodes as they would be after the end of other gangs."""

    state: state_views.StateView
    gang: gangs.Gang
    on_one_model: bool = False

    @cached_property
    def _nodes_reserved_for_others(self) -> frozenset[str]:
        entry = self.state.queue.waiting.get(self.gang.name)
        return exclusions.find_exclusions(self.state, self.gang, entry.key if entry else None).nodes

    def find_placement_if_gangs_ended(self, ended_gangs: Sequence[RunningGang]) -> Blockers | None:
        """Return `ended_gangs` and the gang's placement if it has quota and capacity without them, else None."""
        state, ledger, names = self.state, self.state.ledger.what_if_copy(), {each.gang.name for each in ended_gangs}
        for each in ended_gangs if ledger.quotas else ():
            ledger.adjust_usage_by_gang(each.gang, -1)
        if not ledger.has_quota_for(self.gang):
            return None
        asked = placing.build_restricted_request(state, ledger.trimmed_to_quota(self.gang), evicted_gangs=names)
        asked = gangs.with_excluded_domains(asked, self._nodes_reserved_for_others)
        if self.gang.min_pods_to_start == self.gang.size:
            asked = followed_gangs.add_all_future_followers(asked, state.scoring.topology)
        listed = {
            holder
            for each in ended_gangs
            for holder in state.gang_history.untracked_gang_pods_and_claims(each.gang.name)
        }
        free = state.capacity.free_capacity_after_terminations(
            self.gang, [grant for each in ended_gangs for grant in each.grants], staying_pods=listed
        )
        if not engine.minimum_size_fits(free, asked, state.scoring, state.tiers):
            return None
        answer = one_gpu_model.place_preferring_one_gpu_model(
            state, asked, lambda variant: pod_fitting.place_missing_pods(state, free, variant, {}, evicted_gangs=names)
        )
        if not isinstance(answer, placements.Placement):
            return None
        return (
            None
            if self.on_one_model and one_gpu_model.unwanted_model_mix(state, answer)
            else Blockers(tuple(ended_gangs), answer)
        )


def _running_gangs_among(state: state_views.StateView, gang_names: Container[str] | None) -> Iterator[RunningGang]:
    """Yield the running gangs named in `gang_names`, or all for None, including those whose devices cannot be tracked."""
    for each in (each for each in state.placed_gangs if gang_names is None or each.gang.name in gang_names):
        yield RunningGang(each.gang_with_allocated_pods_only(), each.placement.grants, known_end_time(state, each))
    taken = {gang.name: grants for gang, grants in node_choice.untracked_gangs_with_grants(state)}
    for name, hidden in state.gang_history.untracked_gangs.items():
        if gang_names is None or name in gang_names:
            yield RunningGang(hidden.gang, taken.get(name, ()))


def _minimize_blockers(check: FitCheck, blockers: Blockers) -> Blockers:
    """Remove as many gangs as possible from `blockers` while the waiting gang still fits.

    All gangs on other nodes are tried first, and then ever smaller groups.
    """
    nodes, every = set(blockers.placement.nodes), blockers.running_gangs
    groups = (
        [each for each in every if nodes.isdisjoint(grant.node for grant in each.grants) is is_elsewhere]
        for is_elsewhere in (False, True)
    )
    return victim_search.drop_victims_by_bisection(
        every,
        groups,
        blockers,
        lambda rest, _: check.find_placement_if_gangs_ended(rest) if rest else None,
        MAX_SPARING_ATTEMPTS,
    )[1]
