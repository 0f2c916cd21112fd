"""`find_objection` is the one function that says whether a proposal may be committed.

What excludes a gang from a node is in its request already. The rules here concern a proposal as a whole.
"""

from collections.abc import Set
from dataclasses import replace
from typing import NamedTuple

from scheduler.core.gang import effects
from scheduler.core.gang.constraints import followed_gangs, mixed_gangs, one_model, separate_roles
from scheduler.core.gang.parts import queues
from scheduler.core.gang.preemption import candidates, rights
from scheduler.core.gang.queries import added_nodes, competing_pods, demands, exclusions, placing, preferences
from scheduler.core.gang.queries.trials import Trial
from scheduler.core.gang.reservations import endless_gangs, node_choice
from scheduler.core.gang.state_views import StateView
from scheduler.core.gang.ways.proposals import Proposal, Way
from scheduler.core.model import reasons
from scheduler.core.placement import placements, slowdowns
from scheduler.core.placement.evictions import victim_search
from scheduler.core.snapshot import bulk


class Objection(NamedTuple):
    """Why a proposal fails. Another may pass if it avoids the `nodes`. `refusal` is set if the gang should report it."""

    rule: str
    nodes: Set[str] = frozenset()
    refusal: reasons.Rejection | None = None


ONE_MODEL, COMPETITORS = "one model", "competitors"
"""The rules to which searches react."""


def check(trial: Trial, proposal: Proposal) -> Objection | None:
    """Return why a proposal may not be committed, or None if it may. `trial` is from `Proposal.simulate_evictions`."""
    rules = _quota, _one_model, _competitors, _capacity, _rules_between_pods, _moved_gangs
    return next(filter(None, (rule(trial, proposal) for rule in rules)), None)


def _quota(trial: Trial, proposal: Proposal) -> Objection | None:
    """Object unless the gang has quota once its victims are gone, and it may preempt all of them together."""
    state, demand = trial.state, proposal.demand
    after = Trial(state, proposal.victims).view if proposal.moves else trial.view  # Moved gangs keep their quota.
    if refusal := after.ledger.refusal(demand.gang) if demand.entry else exclusions.beyond_quota(after, demand.gang):
        return Objection("quota", refusal=refusal)
    if proposal.way is not Way.PREEMPTION:
        return None
    context = demands.eviction_context(state, demand)
    if proposal.reason is not effects.Eviction.YIELDED:  # The victims must be fair for the reason that they are given.
        context = replace(context, is_longer=lambda _: False)
    if candidates.is_fair(proposal.request, proposal.victims, context):
        return None
    own = rights.Rights(proposal.request, context, shrink=True)
    rows = own.exchanges.nodes_to_avoid(proposal.victims, proposal.exchanged_victims(state), proposal.candidates)
    return Objection("quota", {state.scoring.topology.nodes[row].name for row in rows})


def _one_model(trial: Trial, proposal: Proposal) -> Objection | None:
    """Object if the gang should wait for a single GPU model, unless it would lose the capacity set aside for it."""
    entry = proposal.demand.entry
    if entry is None or proposal.way is Way.HANDOVER or not declines_mix(trial.state, entry, proposal.placement):
        return None
    return Objection(ONE_MODEL, refusal=one_model.refusal(trial.state, entry, proposal.placement))


def declines_mix(state: StateView, entry: queues.Waiting, placement: placements.Placement) -> bool:
    """Return whether a placement mixes GPU models, and its gang fits on one once the gangs that end in time are gone."""
    if not one_model.unwanted(state, placement) or one_model.waits_until(state, entry) <= state.now:
        return False
    if added_nodes.are_in(state, placement):
        return False
    staying = endless_gangs.outlasting(state, entry)
    free = node_choice.free_after_gangs_end(state, entry.gang, staying)
    later = preferences.Choice(state, demands.of_waiting(entry), free)
    request = placing.restricted_request(state, state.ledger.trimmed_to_quota(entry.gang))
    each_model = one_model.ways(state.scoring, followed_gangs.with_followers(request, state.scoring.topology))
    return any(isinstance(later.fit(each), placements.Placement) for each in each_model)


def _competitors(trial: Trial, proposal: Proposal) -> Objection | None:
    """Object if the devices that the evictions free would go to other pending pods first."""
    state = trial.state
    if proposal.insists or all(state.held[each.gang.name].ending for each in trial.victims):
        return None
    before, freed = Trial(state, gone_pods=proposal.gone_pods).view, victim_search.grants_of(trial.victims)
    lost = competing_pods.lost_nodes(before, proposal.request, freed, proposal.needed)
    return Objection(COMPETITORS, lost) if lost else None


def _capacity(trial: Trial, proposal: Proposal) -> Objection | None:
    """Object if what the victims leave will not be free: a tainted GPU, or a node that non-gang pods overcommit."""
    capacity = trial.state.capacity
    if not (trial.victims or proposal.way is Way.PREEMPTION) or is_free(trial, proposal):
        return None
    contested = capacity.foreign.short | capacity.health.tainted_nodes()
    return Objection("capacity", contested.intersection(capacity.nodes_of(proposal.needed)))


def is_free(trial: Trial, proposal: Proposal) -> bool:
    """Return whether all grants that a proposal needs are free in `trial`, and available to its gang."""
    return bulk.are_free(trial.view.capacity.open_to(proposal.demand.gang, proposal.demand.vacated), proposal.needed)


def _rules_between_pods(trial: Trial, proposal: Proposal) -> Objection | None:
    """Object if moves break the gang's spread or affinity, or leave no node for its pods without devices.

    The search for moves knows neither of these.
    """
    state, gang, own = trial.state, proposal.request, proposal.placement
    if proposal.moves and gang.companions:
        after = replace(trial, taken=[grant for each in proposal.moves for grant in each.placement.grants]).view
        if not mixed_gangs.leaves_nodes(after.capacity.open_to(gang), gang, own):
            return Objection("companions")
    is_broken = proposal.moves and separate_roles.is_broken(state.scoring.topology, gang, own, state.held)
    return Objection("rules between pods") if is_broken else None


def _moved_gangs(trial: Trial, proposal: Proposal) -> Objection | None:
    """Object if a moved gang would run slower, or if the moves together violate a shared disruption budget."""
    state = trial.state
    for new in (each.placement for each in proposal.moves):
        old = state.held[new.gang.name].placement
        mixes_more = len(one_model.unwanted(state, new)) > len(one_model.unwanted(state, old))
        if mixes_more or new.crossing > slowdowns.of_gang(state.scoring, old.gang, old.grants):
            return Objection("speed")
    shared = state.eviction_context(state.now).shared if proposal.way is Way.MOVE else None  # Replicas take turns.
    return Objection("budgets") if shared and shared.excess(each.gang.name for each in trial.victims) else None
