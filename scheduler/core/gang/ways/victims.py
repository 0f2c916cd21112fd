"""The one search for a demand's victims. A new gang, a missing pod, growth and an offer all use it."""

from collections.abc import Collection, Iterator, Sequence, Set
from dataclasses import dataclass, replace
from functools import cached_property, partial

from scheduler.core.gang import effects
from scheduler.core.gang.constraints import blocking_gangs, one_model, replacements, spread_placement
from scheduler.core.gang.constraints.label_values import Answer
from scheduler.core.gang.parts import holdings
from scheduler.core.gang.preemption import candidates, eviction_search, gpu_counts, partial_victims, standings
from scheduler.core.gang.queries import added_nodes, competing_pods, demands, placing, preferences, unlent_swaps
from scheduler.core.gang.queries.demands import Demand
from scheduler.core.gang.queries.trials import Trial
from scheduler.core.gang.reservations import unlent_nodes
from scheduler.core.gang.state_views import StateView
from scheduler.core.gang.ways import checks, drafts
from scheduler.core.gang.ways.proposals import Proposal, Way
from scheduler.core.model import gangs, reasons
from scheduler.core.placement import placements, searches
from scheduler.core.placement.evictions import preemption, victim_search
from scheduler.core.snapshot import snapshots

CONTESTED_SEARCHES = 8
"""The maximum number of victim searches for one gang. Each retry excludes the nodes on which the last one failed."""

Candidates = Sequence[victim_search.Running]
Plan = preemption.Preemption


@dataclass(eq=False)
class VictimSearch:
    """Finds the gangs to preempt for a demand, as if the non-gang `removed_pods` were gone.

    It is valid while the state does not change.
    """

    state: StateView
    demand: Demand
    gone_pods: frozenset[str] = frozenset()

    def __post_init__(self) -> None:
        self.request = self.request_without(())
        self.context = demands.eviction_context(self.state, self.demand)
        self.has_followers = self.request.size > self.demand.gang.size

    def propose(self) -> Proposal | None:
        """Propose the cheapest victims from the first set of candidates that has enough."""
        for reason, weaker in () if self.fits_soon else self.candidate_sets(self.counts()):
            if self.ending_gangs_suffice:
                weaker = [each for each in weaker if self.state.held[each.gang.name].ending]
            if not (weaker and self._may_suffice(reason, weaker)):
                continue
            if (found := self._best_among(reason, weaker)) is None:
                continue
            if not self.lacks_unlent:
                return self._beside_larger_victims(found)
            found = self._beside_unlent(found, reason)
            if (entry := self.demand.entry) is None or not self._leaves_victims_idle(found):
                return found
            if standings.Standing(self.request, self.context).is_covered:
                return found if self.state.now >= unlent_swaps.allowed_from(self.state, entry) else None
        return None

    def takes_covered_jobs(self, proposal: Proposal) -> bool:
        """Return whether a proposal evicts covered jobs in exchange for borrowers. Moves are then tried first."""
        is_reclaim = proposal.reason is effects.Eviction.RECLAIMED and not self.ending_gangs_suffice
        return is_reclaim and bool(proposal.exchanged_victims(self.state))

    def _best_among(self, reason: effects.Eviction, weaker: Candidates) -> Proposal | None:
        """Return the proposal with the least loss among some candidates, over all acceptable GPU models, or None."""
        found = drafts.on_accepted_models(self.state, self.request, partial(self._as_preferred, reason, weaker))
        return min(found, key=self._loss, default=None)

    def candidate_sets(
        self, counts: gpu_counts.GpuCounts | None = None
    ) -> Iterator[tuple[effects.Eviction, Candidates]]:
        """Yield the sets of gangs that the demand may preempt, each with its eviction reason, in the order to try them."""
        config = self.state.config
        sets = candidates.victim_sets(
            self.request, self.context, shrink=config.shrink, without_preemption=not config.preempt, counts=counts
        )
        return (
            ((reason, some) for reason, some in sets if reason is effects.Eviction.PREEMPTED)
            if self.awaits_nodes
            else sets
        )

    def counts(self) -> gpu_counts.GpuCounts | None:
        """Return the check that rules out hopeless candidates by counting GPUs, or None if it does not apply.

        It must know all GPUs that `draft_preemption` takes to be free.
        """
        if self.demand.entry is None:
            return None
        return gpu_counts.GpuCounts(
            self.request,
            lambda: self.free(self.with_terminating(self.gone_pods)),
            self.state.scoring,
            blocking_gangs.are_possible(self.demand.gang),
        )

    def _as_preferred(self, reason: effects.Eviction, weaker: Candidates, request: gangs.Gang) -> drafts.Result:
        """Choose victims among some candidates.

        Of those that lose exactly as much, take the ones on preferred nodes.
        """
        found = self._among(reason, weaker, request)
        if not (isinstance(found, Proposal) and (rivals := self._as_cheap(found))):
            return found
        choice = preferences.Choice(
            self.state, self.demand, self.free(found.gone_pods, victim_search.grants_of(rivals))
        )
        for preference in (*preferences.PREFERENCES, preferences.faster_nodes):
            narrower, better = preference(choice, request, found.placement)
            if narrower is not request and better.nodes != found.placement.nodes:
                other = self._among(reason, weaker, narrower)
                if not (isinstance(other, Proposal) and self._loss(other) == self._loss(found)):
                    break  # A weaker preference might choose against this one.
                found = other
            request = narrower
        return found

    def _as_cheap(self, found: Proposal) -> Candidates:
        """Return the candidates that could lose as little as a proposal's victims, or none without an alternative."""
        (_, highest, cost), held = self._loss(found), self.state.held
        cheap = (each for each in found.candidates if each.price <= cost or held[each.gang.name].can_shrink)
        able = [each for each in cheap if self._importance(each) <= highest]
        return able if len(victim_search.grants_of(able)) > len(victim_search.grants_of(found.victims)) > 0 else ()

    def _among(self, reason: effects.Eviction, weaker: Candidates, request: gangs.Gang) -> drafts.Result:
        """Choose victims among some candidates.

        If the check objects, search again without the nodes to which it objects.
        """
        state, excluded = self.state, set[str]()
        last_resort: drafts.Result = None
        for _ in range(CONTESTED_SEARCHES):
            if (draft := self.draft(gangs.closed_to(request, excluded), weaker, self.gone_pods)) is None:
                break
            found = drafts.finish(state, draft := replace(draft, reason=reason, candidates=weaker))
            if isinstance(found, Proposal) or found.rule == checks.ONE_MODEL:
                return found
            if found.nodes <= excluded:
                break
            if found.rule == checks.COMPETITORS:
                if not isinstance(last_resort, Proposal) and self._may_insist(draft):
                    last_resort = drafts.finish(state, replace(draft, insists=True))
                if excluded:  # Other victims may free too little for those pods too, so avoid all their nodes.
                    excluded |= competing_pods.wanted_nodes(state, self.request)
            excluded |= found.nodes
        return last_resort

    def draft(self, request: gangs.Gang, weaker: Candidates, pods: frozenset[str]) -> Proposal | None:
        """Return an unchecked proposal with victims among some candidates, or None.

        It assumes that the `removed_pods` are gone, and that everything allocated to the victims becomes free.
        """
        pods = self.with_terminating(pods)
        search = self.state.search.on(self.free(pods))
        plan = self.cheapest(search, request, weaker)
        # Victims may also keep the gang off nodes by anti-affinity or spread. A narrowed request has tried that already.
        may_open = request is self.request and blocking_gangs.are_possible(self.demand.gang)
        whole = [each for each in weaker if not each.keeps] if may_open else []
        opening = self._by_fit(search, self.request_without, whole).find(whole) if whole else None
        if opening and not (plan and self._loss(plan) <= self._loss(opening)):
            plan, request = opening, self.request_without({each.gang.name for each in opening.victims})
        return Proposal(Way.PREEMPTION, self.demand, request, plan.placement, pods, plan.victims) if plan else None

    def cheapest(self, search: searches.Search, request: gangs.Gang, weaker: Candidates) -> Plan | None:
        """Choose the victims that lose least, so that the demand's new pods fit."""
        new = self.new_pods(request)
        plan = eviction_search.preempt(search, new, weaker, self.context)
        if eviction_search.is_uneven(search, new, plan, self.context):
            plan = eviction_search.preempt_evenly(search, new, weaker, self.context)
        least = self._lessened(search, new, plan, weaker)
        if least is None or self.demand.entry:
            return least
        if whole := self._beside_kept_pods(search, request, least):
            return whole
        # The new pods are tied to the others in a way that the engine does not know, as by a segment or a spread.
        if (tied := self._by_fit(search, lambda _: request, weaker).fewest(weaker)) is None:
            return None
        pinned = self.new_pods(spread_placement.bound_to(search.snapshot.topology, request, tied.placement))
        return self._beside_kept_pods(search, request, self._lessened(search, pinned, tied, weaker) or tied) or tied

    def _lessened(
        self, search: searches.Search, new: gangs.Gang, plan: Plan | reasons.Rejection, weaker: Candidates
    ) -> Plan | None:
        """Return a plan whose victims lose only the pods that are needed, if shrinking is enabled.

        None for a rejection.
        """
        less = partial_victims.lessened(search, new, plan, weaker, self.context) if self.state.config.shrink else plan
        return less if isinstance(less, Plan) else None

    def _beside_kept_pods(self, search: searches.Search, request: gangs.Gang, plan: Plan) -> Plan | None:
        """Return a plan with a placement for the whole gang, including the pods that it keeps, or None if there is none."""
        gone = {each.gang.name for each in plan.victims if not each.keeps}
        answer = self.fit(request, victim_search.without(search.snapshot, plan.victims), gone)
        return replace(plan, placement=answer) if isinstance(answer, placements.Placement) else None

    def _by_fit(
        self, search: searches.Search, asked: blocking_gangs.Asked, weaker: Candidates
    ) -> blocking_gangs.LeavingGangs:
        """Prepare a victim search that tries full placements, for constraints that the engine's search does not know.

        Gangs with a disruption budget come last.
        """
        last = 4 * holdings.BELOW_ALL
        order = {each.gang.name: self._importance(each) + last * bool(each.broken) for each in weaker}
        return blocking_gangs.LeavingGangs(
            search, asked, self.state.held, order, self.context.lacking(weaker), self.fit
        )

    def _importance(self, victim: victim_search.Running) -> float:
        return self.context.importance(victim.gang.name, self.request)

    def _loss(self, found: Plan | Proposal) -> eviction_search.Loss:
        return eviction_search.loss(found.victims, self.request, self.context)

    def _may_suffice(self, reason: effects.Eviction, weaker: Candidates) -> bool:
        """Return False if a search is futile. Near their fair shares, tenants have many candidates and can lose few."""
        return reason is not effects.Eviction.FAIR_SHARE or candidates.may_suffice_fairly(
            self.free(self.gone_pods | self.state.foreign.ending), self.request, weaker, self.context
        )

    def _may_insist(self, draft: Proposal) -> bool:
        """Return whether a gang may reclaim its quota although pending pods may take the freed devices.

        It must have waited long enough, and be able to reclaim again for each node that those pods take.
        """
        if draft.reason is not effects.Eviction.RECLAIMED or not competing_pods.has_waited(
            self.state, self.demand.entry
        ):
            return False
        victims = {each.gang.name: each for each in draft.victims}
        on_node: dict[int, dict[str, victim_search.Running]] = {}
        for each in draft.candidates:
            for grant in each.grants:
                on_node.setdefault(grant.node, {})[each.gang.name] = each
        for row in sorted(on_node.keys() - set(draft.placement.nodes))[: competing_pods.SPARE_NODES]:
            if candidates.is_fair(self.request, [*(victims | on_node[row]).values()], self.context):
                victims |= on_node[row]
        freed = victim_search.grants_of(victims.values())
        return not competing_pods.lost_nodes(self.state, self.request, freed, draft.needed)

    def _beside_unlent(self, found: Proposal, reason: effects.Eviction) -> Proposal:
        """Search again as in a cluster without the unlent GPUs, so that they stay free while the victims terminate.

        If that fails, breaks a budget or takes a higher priority, the gang uses them, and those of its victims become
        the unlent ones.
        """
        smaller = Trial(self.state, taken=unlent_nodes.least_useful(self.state, self.request)).view
        other = replace(self, state=smaller)._best_among(reason, found.candidates)
        return other if other and self._loss(other).severity <= self._loss(found).severity else found

    def _leaves_victims_idle(self, found: Proposal) -> bool:
        """Return whether a victim is evicted only so that its GPUs become the unlent ones; see `unlent_swaps`."""
        taken, held = {grant.node for grant in found.needed}, self.state.held
        running = (each for each in found.victims if not held[each.gang.name].ending)
        return any(taken.isdisjoint(grant.node for grant in each.grants) for each in running)

    def _beside_larger_victims(self, found: Proposal) -> Proposal:
        """Move a gang that only lacks quota off the nodes of larger victims if possible, so that they can return there."""
        needs = sum(grant.gpu_milli for grant in found.needed)
        is_smaller = any(sum(grant.gpu_milli for grant in each.grants) > needs for each in found.victims)
        if not (self.context.quota_blocked and is_smaller) or self.request.has_pod_rules:
            return found
        answer = placing.place(self.state, self.demand, self.request)
        if isinstance(answer, reasons.Rejection) or one_model.unwanted(self.state, answer):
            return found
        other = replace(found, placement=answer)
        return found if checks.check(other.trial(self.state), other) else other

    # The fit test, which knows the pods that the demand keeps.

    def request_without(self, gone: Collection[str]) -> gangs.Gang:
        """Return the request once the named gangs are gone. A preemptor borrows nothing for its optional pods."""
        request = placing.request_of(self.state, self.demand, gone)
        return self.state.ledger.trimmed_to_quota(request, own=True) if self.demand.entry else request

    def new_pods(self, request: gangs.Gang) -> gangs.Gang:
        """Return the part of a request that needs devices, without the pods that the demand keeps."""
        kept = self.demand.kept
        return replacements.missing(self.state.scoring.topology, request, kept) if kept else request

    def free(self, pods: Set[str], freed: Sequence[snapshots.Grant] = ()) -> snapshots.Snapshot:
        """Return the capacity that the demand may use once the `removed_pods` are gone, and the grants `freed` are free."""
        return self.state.capacity.open_without(self.demand.gang, pods, (*self.demand.vacated, *freed))

    def fit(self, request: gangs.Gang, free: snapshots.Snapshot, gone: Collection[str] = ()) -> Answer:
        return preferences.Choice(self.state, self.demand, free, gone).fit(request)

    def fits(self, free: snapshots.Snapshot) -> bool:
        """Return whether the demand has a placement in `free` that it would accept."""
        state, entry, request = self.state, self.demand.entry, self.request
        if entry is None:
            return isinstance(self.fit(request, free), placements.Placement)
        fits = placing.fits(state, free, request)
        if not (fits and one_model.is_required(state.config, free.topology, request)):
            return fits
        answer = one_model.place(state, request, partial(self.fit, free=free))
        return isinstance(answer, placements.Placement) and not checks.declines_mix(state, entry, answer)

    def with_terminating(self, pods: frozenset[str]) -> frozenset[str]:
        """Return `pods` with the terminating pods added, unless the gang fits without that, or has followers."""
        ending = self.state.foreign.ending
        return pods if not ending or self.has_followers or self.fits(self.free(pods)) else pods | ending

    @cached_property
    def awaits_nodes(self) -> bool:
        """Whether the demand takes nothing from other tenants yet, because new nodes may serve it. They add no quota."""
        state = self.state
        if not (state.supply.autoscaled and state.ledger.quotas):
            return False
        if self.context.quota_blocked and (not self.lacks_unlent or self.fits(self.free(self.gone_pods))):
            return False
        return added_nodes.are_awaited(state, self.new_pods(self.request))

    @cached_property
    def lacks_unlent(self) -> bool:
        """Whether the demand has quota, but the free GPUs are too few without those that other tenants do not lend."""
        return bool(self.context.quota_blocked and self.context.ledger.refusal_for_unlent(self.context.quota_blocked))

    @cached_property
    def fits_soon(self) -> bool:
        """Whether the demand fits once the terminating pods are gone. False if it fits now and only lacks quota."""
        ending = self.state.foreign.ending
        if not ending or self.lacks_unlent or (self.context.quota_blocked and self.fits(self.free(self.gone_pods))):
            return False
        return self.fits(self.free(self.gone_pods | ending))

    @cached_property
    def ending_gangs_suffice(self) -> bool:
        """Whether gangs that are already terminating free enough, so that no other may be evicted."""
        context = self.context
        ending = [each for each in self.state.held if each.ending and each.gang.name != self.request.name]
        if ending and context.quota_blocked:
            after = context.ledger_without(context.running(each.gang) for each in ending)
            if not (self.lacks_unlent and after.allows(context.quota_blocked)):
                return False
        freed = [grant for each in ending for grant in each.placement.grants]
        return bool(freed) and self.fits(self.free(self.gone_pods | self.state.foreign.ending, freed))
