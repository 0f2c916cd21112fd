"""Finds the cheapest set of whole gangs to preempt so that a higher-priority gang fits."""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache, partial

from scheduler.core.model import gangs, reasons
from scheduler.core.model.causes import Cause
from scheduler.core.placement import bandwidths, engine, placements, scorings, searches
from scheduler.core.placement.evictions import pod_counts, victim_search
from scheduler.core.snapshot import snapshots


@dataclass(frozen=True, slots=True)
class PreemptionPlan:
    """A gang's placement once its victims have been evicted.

    Attributes
    ----------
    victims : tuple of CandidateVictim
        Gangs or parts of them, all of lower priority; none can be spared. Empty when the gang fits as it is.
    placement : Placement
        Valid after all grants of the victims have been released.
    cost : int
        Sum of the victims' costs.
    """

    victims: tuple[victim_search.CandidateVictim, ...]
    placement: placements.Placement
    cost: int


def plan_preemption(
    snapshot: snapshots.Snapshot,
    gang: gangs.Gang,
    score: scorings.Scoring,
    running: Sequence[victim_search.CandidateVictim],
    tiers: bandwidths.Tiers = bandwidths.DEFAULT,
    max_fit_checks: int = victim_search.NO_LIMIT,
) -> PreemptionPlan | reasons.Rejection:
    """Choose the cheapest lower-priority gangs to preempt so that `gang` fits.

    Parameters
    ----------
    running : sequence of CandidateVictim
        The gangs allocated in `snapshot`. Only preemptible gangs of lower priority become victims.
    max_fit_checks : int
        After this many fit checks, the cheapest victims so far are returned, even if some are unnecessary. If none were
        found yet, the result is a rejection.

    Returns
    -------
    PreemptionPlan
        Only a plan. `snapshot` is not modified.
    Rejection
        The gang does not fit even without all possible victims.

    Notes
    -----
    The cheapest victim set of any domain in `victim_search.domains_where_eviction_may_help` wins. Ties go to fewer
    victims, then to the domain tried first. The set is always minimal, and optimal if a domain has at most
    `victim_search.MAX_EXHAUSTIVE_CANDIDATES` candidates.
    """
    # Explaining a rejection is slow, and the explanation is only needed if the search fails too.
    place = cache(partial(engine.place, snapshot, gang, score, tiers))

    def without_victims(*causes: Cause) -> PreemptionPlan | reasons.Rejection:
        answer = place()
        if isinstance(answer, placements.Placement):
            return PreemptionPlan((), answer, 0)
        return answer if answer.permanent else answer.with_causes_appended(*causes)

    if (
        not gangs.is_simple_single_role_gang(gang)
        or engine.find_permanent_rejection(gang, score)
        or engine.minimum_size_fits(snapshot, gang, score, tiers)
    ):
        plan = without_victims()
        if isinstance(plan, PreemptionPlan) or plan.permanent:
            return plan
    weaker = _preemptible_lower_priority_gangs(gang, running)
    weaker.sort(key=lambda victim: (victim.cost_with_pdb_tie_break, victim.gang.priority, victim.gang.name))
    emptied = victim_search.snapshot_without_victims(snapshot, weaker)
    if not weaker or not engine.minimum_size_fits(emptied, gang, score, tiers):
        return without_victims(_too_few_victims_cause(len(weaker), proven=True))
    movable = victim_search.build_victim_table(weaker)
    best: tuple[victim_search.CandidateVictim, ...] | None = None
    ceiling = sum(victim.cost_with_pdb_tie_break for victim in weaker) + 1
    budget = victim_search.FitCheckBudget(max_fit_checks)
    victims = tuple(weaker)
    least = (
        victim_search.VictimCostBounds(snapshot, movable, gang) if max_fit_checks == victim_search.NO_LIMIT else None
    )
    need = pod_counts.compute_minimum_gpu_need(snapshot, emptied, gang, score) if least else None
    try:
        for domain in victim_search.domains_where_eviction_may_help(snapshot, emptied, gang, score):
            if least and least.must_cost_at_least(domain, ceiling):
                continue
            fits = budget.with_call_limit(
                partial(engine.minimum_size_fits, gang=gang, score=score, tiers=tiers, within=domain)
            )
            cleared = victim_search.find_victims_in_domain(snapshot, movable, domain, fits, ceiling, need)
            if cleared is not None:
                best = victims = cleared
                ceiling = sum(victim.cost_with_pdb_tie_break for victim in cleared)
        # All victims are needed within their domain, but some may not be once the gang can use the whole cluster.
        anywhere = budget.with_call_limit(partial(engine.minimum_size_fits, gang=gang, score=score, tiers=tiers))
        victims = victim_search.drop_unneeded_victims(snapshot, victims, anywhere)
    except victim_search.SearchLimitReached:
        if best is None:
            return without_victims(_too_few_victims_cause(len(weaker), proven=False))
    return _build_plan_for_victims(searches.PlacementSearch(snapshot, score, tiers), gang, victims)


def add_victims_to_free_quota(
    search: searches.PlacementSearch,
    gang: gangs.Gang,
    running: Sequence[victim_search.CandidateVictim],
    plan: PreemptionPlan | reasons.Rejection,
    quota_milli_to_free: int,
) -> PreemptionPlan | reasons.Rejection:
    """Extend a preemption plan until its victims also free the given milli-GPUs of quota, or return a rejection.

    The gangs with the lowest cost per unit of quota are added first, and then unnecessary victims are dropped.
    """
    if isinstance(plan, reasons.Rejection) or victim_search.total_freed_quota(plan.victims) >= quota_milli_to_free:
        return plan
    names = {victim.gang.name for victim in plan.victims}
    others = [
        other
        for other in _preemptible_lower_priority_gangs(gang, running)
        if other.quota and other.gang.name not in names
    ]
    others.sort(key=lambda other: (other.cost_with_pdb_tie_break / other.quota, other.gang.name))
    victims = list(plan.victims)
    while victim_search.total_freed_quota(victims) < quota_milli_to_free:
        if not others:
            return reasons.Rejection(gang.name, reasons.Reason.QUOTA, nearest=f"tenant {gang.tenant}")
        victims.append(others.pop(0))
    for spared in sorted(victims, key=lambda victim: (-victim.cost_with_pdb_tie_break, victim.gang.name)):
        rest = [victim for victim in victims if victim is not spared]
        available = victim_search.snapshot_without_victims(search.snapshot, rest)
        if victim_search.total_freed_quota(rest) >= quota_milli_to_free and engine.minimum_size_fits(
            available, gang, search.score, search.tiers
        ):
            victims = rest
    return _build_plan_for_victims(search, gang, victims)


def _preemptible_lower_priority_gangs(
    gang: gangs.Gang, running: Sequence[victim_search.CandidateVictim]
) -> list[victim_search.CandidateVictim]:
    """Return the preemptible running gangs whose priority is lower than that of `gang`."""
    return [other for other in running if other.gang.preemptible and other.gang.priority < gang.priority]


def _build_plan_for_victims(
    search: searches.PlacementSearch, gang: gangs.Gang, victims: Sequence[victim_search.CandidateVictim]
) -> PreemptionPlan:
    """Build the `PreemptionPlan` for victims whose eviction has already been shown to let the gang fit."""
    final = engine.place(
        victim_search.snapshot_without_victims(search.snapshot, victims), gang, search.score, search.tiers
    )
    if not isinstance(final, placements.Placement):
        raise snapshots.InvariantError(f"gang {gang.name} fits without its victims by counts, but has no placement")
    return PreemptionPlan(tuple(victims), final, sum(victim.eviction_cost for victim in victims))


def _too_few_victims_cause(candidate_count: int, proven: bool) -> Cause:
    """Return the cause that there are no possible victims, or that evicting all of them would not be enough."""
    return (
        Cause.from_facts("TooFewVictims", count=candidate_count, proven=proven)
        if candidate_count
        else Cause("NoVictims")
    )
