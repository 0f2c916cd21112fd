"""The preemptions that a demand can try. They differ in the non-gang pods that the victim search takes to be gone."""

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial

from scheduler.core.gang.preemption import eviction_search
from scheduler.core.gang.queries import placing, unplanned_victims
from scheduler.core.gang.queries.trials import Trial
from scheduler.core.gang.state_views import StateView
from scheduler.core.gang.ways import checks, contested_starts, free_capacity
from scheduler.core.gang.ways.proposals import Proposal, Way
from scheduler.core.gang.ways.victims import CONTESTED_SEARCHES, Candidates, VictimSearch
from scheduler.core.model import gangs, reasons
from scheduler.core.placement import placements
from scheduler.core.placement.evictions import victim_search


def propose(search: VictimSearch) -> Proposal | None:
    """Propose to preempt gangs or, if that is not enough, gangs together with non-gang pods."""
    return of_gangs(search) or with_other_pods(search)


def of_gangs(search: VictimSearch) -> Proposal | None:
    """Propose to preempt gangs.

    If non-gang pods of a lower priority can replace the highest victims, they are chosen.
    """
    state, found = search.state, _uncontested(search.state, search.propose())
    if found is None or not found.victims:
        return found
    top = max(each.gang.victim_priority for each in found.victims)
    if (other := of_unplanned_pods(search, below=top)) or state.foreign.least >= top:
        return other or found
    pods = _preemptible(search) & state.foreign.preemptible(state.scoring.topology.row, top)
    other = _uncontested(state, replace(search, gone_pods=pods).propose()) if pods else None
    return other if other and max((each.gang.victim_priority for each in other.victims), default=top) < top else found


def with_other_pods(search: VictimSearch) -> Proposal | None:
    """Propose a preemption for which the devices of gangs are not enough, and non-gang pods have to go too."""
    if not search.state.config.preempt or search.fits_soon or search.ending_gangs_suffice:
        return None
    return next(filter(None, (_uncontested(search.state, each) for each in _with_ever_more_pods(search))), None)


def _uncontested(state: StateView, found: Proposal | None) -> Proposal | None:
    """Return the proposal, or None if another waiting gang would at once evict the gang that it starts."""
    return None if contested_starts.next_taker(state, found) else found


def _with_ever_more_pods(search: VictimSearch) -> Iterator[Proposal | None]:
    """Yield the results of victim searches that count on the removal of more and more kinds of non-gang pods."""
    state, demand = search.state, search.demand
    if pods := _preemptible(search):
        yield VictimSearch(state, demand, pods).propose()
    if state.foreign.members and not search.has_followers:
        weaker = {each.gang.name for _, able in search.candidate_sets() for each in able if not each.keeps}
        if members := {pod: name for pod, name in state.foreign.members.items() if name in weaker}:
            yield _WithMembers(state, demand, pods, members).propose()
            yield _ForMembers(state, demand, pods, members).propose()
    if unplanned_victims.are_possible(state, demand.gang):
        yield of_unplanned_pods(search)
        yield _OverUnplanned(state, demand).propose()


def _preemptible(search: VictimSearch) -> frozenset[str]:
    return search.state.capacity.preemptible(search.request, search.state.held, everywhere=True)


def of_unplanned_pods(search: VictimSearch, below: float = math.inf) -> Proposal | None:
    """Propose nodes on which kube-scheduler will preempt unplanned pods with devices. No gang is evicted."""
    if (
        not unplanned_victims.are_possible(search.state, search.request)
        or search.context.quota_blocked
        or search.ending_gangs_suffice
    ):
        return None
    pods = _fewest_unplanned(search, (), below)
    return free_capacity.propose(search.state, Way.UNPLANNED, search.demand, pods=pods) if pods else None


def _fewest_unplanned(search: VictimSearch, victims: Candidates, below: float = math.inf) -> frozenset[str]:
    demand = search.demand

    def attempt(view: StateView) -> object:
        fits = search.fits(view.capacity.open_to(demand.gang, demand.vacated))  # A rejection takes long to explain.
        return fits and placing.place(view, demand, search.request if victims else None)

    return unplanned_victims.fewest(Trial(search.state, victims).view, demand.gang, attempt, below)


def of_terminating_pods(search: VictimSearch) -> Proposal | None:
    """Propose to claim now the capacity that terminating pods will free, if lower priorities are waiting.

    They would otherwise take each piece of it, only to be preempted. Running elastic gangs count among them, because
    the scheduling pass does not see their pending pods.
    """
    state, request = search.state, search.request
    elastic = (each for each in state.held if each.gang.min_member or each.gang.division.min_pods)
    lowest = min([state.queue.lowest_priority(), *(each.gang.priority for each in elastic)])
    is_wanted = state.now < state.notices.takes_ending_until or (state.config.preempt and lowest < request.priority)
    if not is_wanted or search.has_followers or search.context.quota_blocked:
        return None
    return free_capacity.propose(state, Way.TERMINATING, search.demand, request, state.foreign.ending)


def _on_nodes_of(state: StateView, draft: Proposal, pods: Iterable[str]) -> set[str]:
    rows = {grant.node for grant in draft.needed}
    return {pod for pod in pods if (taken := state.foreign.taken(pod)) and taken.node in rows}


@dataclass(eq=False)
class _WithMembers(VictimSearch):
    """A victim search that also counts on the removal of the victims' pods without devices.

    Victims are still chosen only for their GPUs. `gang_by_pod` has the gang of each pod without devices.
    """

    members: Mapping[str, str] = field(default_factory=dict)

    def draft(self, request: gangs.Gang, weaker: Candidates, pods: frozenset[str]) -> Proposal | None:
        hoped = set(self.members)
        for _ in range(CONTESTED_SEARCHES):
            if (found := super().draft(request, weaker, pods | hoped)) is None:
                break
            found = replace(found, gone_pods=self.with_terminating(pods) | self.members_of(found.victims))
            staying = _on_nodes_of(self.state, found, hoped - found.gone_pods)
            if not staying or checks.is_free(found.trial(self.state), found):
                return found
            hoped -= staying
        return None

    def members_of(self, victims: Candidates) -> set[str]:
        whole = {each.gang.name for each in victims if not each.keeps}
        return {pod for pod, name in self.members.items() if name in whole}


class _ForMembers(_WithMembers):
    """A victim search that also evicts gangs just to remove their pods without devices."""

    def draft(self, request: gangs.Gang, weaker: Candidates, pods: frozenset[str]) -> Proposal | None:
        state, theirs, pods = self.state, defaultdict(list), self.with_terminating(pods)
        for pod, name in self.members.items():
            if pod not in pods and (taken := state.foreign.taken(pod)):
                theirs[name].append(taken)
        whole = {each.gang.name: each for each in weaker if not each.keeps}
        larger = [replace(each, grants=(*each.grants, *theirs[name])) for name, each in whole.items()]
        plan = eviction_search.preempt(state.search.on(self.free(pods)), self.new_pods(request), larger, self.context)
        if isinstance(plan, reasons.Rejection):
            return None
        gone, chosen = self.members_of(plan.victims), [whole[each.gang.name] for each in plan.victims]
        if (found := VictimSearch.draft(self, request, chosen, pods | gone)) is None:
            return None
        # The others may shrink, but a pod without devices goes only with its whole gang.
        owners = {self.members[pod] for pod in _on_nodes_of(state, found, gone)}
        victims = [each for each in found.victims if each.gang.name not in owners] + [
            whole[name] for name in sorted(owners)
        ]
        return replace(found, victims=victims, gone_pods=pods | self.members_of(victims))


class _OverUnplanned(VictimSearch):
    """A victim search on nodes where kube-scheduler also preempts unplanned pods with devices."""

    def counts(self) -> None:
        return None  # Which of those pods go depends on the candidates.

    def draft(self, request: gangs.Gang, weaker: Candidates, pods: frozenset[str]) -> Proposal | None:
        pods = self._unplanned_without(weaker)
        for _ in range(CONTESTED_SEARCHES):
            if not pods or (found := super().draft(request, weaker, pods)) is None:
                break
            if victims := self._with_neighbours(found, weaker):
                return replace(
                    found, victims=victims, gone_pods=_fewest_unplanned(self, victims) | self.state.foreign.ending
                )
            pods -= _on_nodes_of(self.state, found, pods)
        return None

    def _unplanned_without(self, victims: Candidates) -> frozenset[str]:
        return frozenset(unplanned_victims.candidates(self.state, self.request, set(victim_search.grants_of(victims))))

    def _with_neighbours(self, found: Proposal, weaker: Candidates) -> Candidates:
        """Return the victims, with the gangs on the same nodes that kube-scheduler might preempt instead of unplanned pods.

        Returns none if even these free too little.
        """

        def suffice(*some: victim_search.Running) -> bool:
            free = self.free(self._unplanned_without(some) | self.state.foreign.ending, victim_search.grants_of(some))
            may_fit = victim_search.quota(some) >= self.context.lacking(weaker) and self.fits(free)
            return may_fit and isinstance(self.fit(found.request, free), placements.Placement)

        if suffice(*found.victims):
            return found.victims
        rows = {grant.node for grant in found.needed}
        near = [each for each in weaker if any(grant.node in rows for grant in each.grants)]
        victims = {each.gang.name: each for each in (*found.victims, *near)}
        if not suffice(*victims.values()):
            return ()
        for each in near:
            del victims[each.gang.name]
            if not suffice(*victims.values()):
                parts = self.context.divisible(each) if self.state.config.shrink else None
                victims[each.gang.name] = (parts and parts.least_loss(partial(suffice, *victims.values()))) or each
        return [*victims.values()]
