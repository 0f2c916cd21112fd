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
class Preemption:
    """A gang's placement once its victims have been evicted.

    Attributes
    ----------
    victims : tuple of Running
        Gangs or parts of them, all of lower priority; none can be spared. Empty when the gang fits as it is.
    placement : Placement
        Valid after all grants of the victims have been released.
    cost : int
        Sum of the victims' costs.
    """

    victims: tuple[victim_search.Running, ...]
    placement: placements.Placement
    cost: int


def preempt(
    snapshot: snapshots.Snapshot,
    gang: gangs.Gang,
    score: scorings.Scoring,
    running: Sequence[victim_search.Running],
    tiers: bandwidths.Tiers = bandwidths.DEFAULT,
    trials: int = victim_search.NO_LIMIT,
) -> Preemption | reasons.Rejection:
    """Choose the cheapest lower-priority gangs to preempt so that `gang` fits.

    Parameters
    ----------
    running : sequence of Running
        The gangs allocated in `snapshot`. Only preemptible gangs of lower priority become victims.
    trials : int
        After this many fit checks, the cheapest victims so far are returned, even if some are unnecessary. If none were
        found yet, the result is a rejection.

    Returns
    -------
    Preemption
        Only a plan. `snapshot` is not modified.
    Rejection
        The gang does not fit even without all possible victims.

    Notes
    -----
    The cheapest victim set of any domain in `victim_search.candidates` wins. Ties go to fewer victims, then to the
    domain tried first. The set is always minimal, and optimal if a domain has at most `victim_search.EXACT` candidates.
    """
    # Explaining a rejection is slow, and the explanation is only needed if the search fails too.
    place = cache(partial(engine.place, snapshot, gang, score, tiers))

    def without_victims(*causes: Cause) -> Preemption | reasons.Rejection:
        answer = place()
        if isinstance(answer, placements.Placement):
            return Preemption((), answer, 0)
        return answer if answer.permanent else answer.with_causes_appended(*causes)

    if (
        not gangs.is_simple_single_role_gang(gang)
        or engine.permanent_rejection(gang, score)
        or engine.fits(snapshot, gang, score, tiers)
    ):
        plan = without_victims()
        if isinstance(plan, Preemption) or plan.permanent:
            return plan
    weaker = _weaker(gang, running)
    weaker.sort(key=lambda victim: (victim.burden, victim.gang.priority, victim.gang.name))
    emptied = victim_search.without(snapshot, weaker)
    if not weaker or not engine.fits(emptied, gang, score, tiers):
        return without_victims(_too_few(len(weaker), proven=True))
    movable = victim_search.pool(weaker)
    best: tuple[victim_search.Running, ...] | None = None
    ceiling = sum(victim.burden for victim in weaker) + 1
    budget = victim_search.Budget(trials)
    victims = tuple(weaker)
    least = victim_search.LeastBurden(snapshot, movable, gang) if trials == victim_search.NO_LIMIT else None
    need = pod_counts.need(snapshot, emptied, gang, score) if least else None
    try:
        for domain in victim_search.candidates(snapshot, emptied, gang, score):
            if least and least.reaches(domain, ceiling):
                continue
            fits = budget.counting(partial(engine.fits, gang=gang, score=score, tiers=tiers, within=domain))
            cleared = victim_search.clear(snapshot, movable, domain, fits, ceiling, need)
            if cleared is not None:
                best = victims = cleared
                ceiling = sum(victim.burden for victim in cleared)
        # All victims are needed within their domain, but some may not be once the gang can use the whole cluster.
        anywhere = budget.counting(partial(engine.fits, gang=gang, score=score, tiers=tiers))
        victims = victim_search.prune(snapshot, victims, anywhere)
    except victim_search.SearchLimit:
        if best is None:
            return without_victims(_too_few(len(weaker), proven=False))
    return _placed(searches.Search(snapshot, score, tiers), gang, victims)


def with_quota(
    search: searches.Search,
    gang: gangs.Gang,
    running: Sequence[victim_search.Running],
    plan: Preemption | reasons.Rejection,
    quota: int,
) -> Preemption | reasons.Rejection:
    """Extend a preemption plan until its victims also free `quota` milli-GPUs of quota, or return a rejection.

    The gangs with the lowest cost per unit of quota are added first, and then unnecessary victims are dropped.
    """
    if isinstance(plan, reasons.Rejection) or victim_search.quota(plan.victims) >= quota:
        return plan
    names = {victim.gang.name for victim in plan.victims}
    others = [other for other in _weaker(gang, running) if other.quota and other.gang.name not in names]
    others.sort(key=lambda other: (other.burden / other.quota, other.gang.name))
    victims = list(plan.victims)
    while victim_search.quota(victims) < quota:
        if not others:
            return reasons.Rejection(gang.name, reasons.Reason.QUOTA, nearest=f"tenant {gang.tenant}")
        victims.append(others.pop(0))
    for spared in sorted(victims, key=lambda victim: (-victim.burden, victim.gang.name)):
        rest = [victim for victim in victims if victim is not spared]
        available = victim_search.without(search.snapshot, rest)
        if victim_search.quota(rest) >= quota and engine.fits(available, gang, search.score, search.tiers):
            victims = rest
    return _placed(search, gang, victims)


def _weaker(gang: gangs.Gang, running: Sequence[victim_search.Running]) -> list[victim_search.Running]:
    """Return the preemptible running gangs whose priority is lower than that of `gang`."""
    return [other for other in running if other.gang.preemptible and other.gang.priority < gang.priority]


def _placed(search: searches.Search, gang: gangs.Gang, victims: Sequence[victim_search.Running]) -> Preemption:
    """Build the `Preemption` for victims whose eviction has already been shown to let the gang fit."""
    final = engine.place(victim_search.without(search.snapshot, victims), gang, search.score, search.tiers)
    if not isinstance(final, placements.Placement):
        raise snapshots.InvariantError(f"gang {gang.name} fits without its victims by counts, but has no placement")
    return Preemption(tuple(victims), final, sum(victim.price for victim in victims))


def _too_few(victims: int, proven: bool) -> Cause:
    """Return the cause that there are no possible victims, or that evicting all of them would not be enough."""
    return Cause.from_facts("TooFewVictims", count=victims, proven=proven) if victims else Cause("NoVictims")
