"""`find_objection` is the one function that says whether a proposal may be committed.

What excludes a gang from a node is in its request already. The rules here concern a proposal as a whole.
"""

from collections.abc import Set
from dataclasses import replace
from typing import NamedTuple

from scheduler.core.gang import effects
from scheduler.core.gang.constraints import followed_gangs, gangs_with_companions, one_gpu_model, separate_roles
from scheduler.core.gang.parts import queues
from scheduler.core.gang.preemption import candidates, rights
from scheduler.core.gang.queries import added_nodes, competing_pods, demands, exclusions, placing, preferences
from scheduler.core.gang.queries.trials import TrialState
from scheduler.core.gang.reservations import endless_gangs, node_choice
from scheduler.core.gang.state_views import StateView
from scheduler.core.gang.strategies.proposals import Proposal, Strategy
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


def find_objection(trial: TrialState, proposal: Proposal) -> Objection | None:
    """Return why a proposal may not be committed, or None if it may. `trial` is from `Proposal.simulate_evictions`."""
    rules = (
        _find_quota_or_fairness_objection,
        _find_mixed_models_objection,
        _find_competing_pods_objection,
        _find_unfreed_capacity_objection,
        _find_inter_pod_rule_objection,
        _find_move_speed_or_budget_objection,
    )
    return next(filter(None, (rule(trial, proposal) for rule in rules)), None)


def _find_quota_or_fairness_objection(trial: TrialState, proposal: Proposal) -> Objection | None:
    """Object unless the gang has quota once its victims are gone, and it may preempt all of them together."""
    state, demand = trial.state, proposal.demand
    after = (
        TrialState(state, proposal.victims).simulated_state if proposal.moves else trial.simulated_state
    )  # Moved gangs keep their quota.
    if (
        refusal := after.ledger.find_quota_rejection(demand.gang)
        if demand.entry
        else exclusions.find_quota_rejection_for_growth(after, demand.gang)
    ):
        return Objection("quota", refusal=refusal)
    if proposal.strategy is not Strategy.PREEMPTION:
        return None
    context = demands.build_eviction_context(state, demand)
    if proposal.reason is not effects.Eviction.YIELDED:  # The victims must be fair for the reason that they are given.
        context = replace(context, is_much_longer_job=lambda _: False)
    if candidates.may_preempt_victims_together(proposal.request, proposal.victims, context):
        return None
    own = rights.PreemptionRights(proposal.request, context, shrink=True)
    rows = own.exchanges.nodes_to_avoid(
        proposal.victims, proposal.victims_within_nominal_quota(state), proposal.candidates
    )
    return Objection("quota", {state.scoring.topology.nodes[row].name for row in rows})


def _find_mixed_models_objection(trial: TrialState, proposal: Proposal) -> Objection | None:
    """Object if the gang should wait for a single GPU model, unless it would lose the capacity set aside for it."""
    entry = proposal.demand.entry
    if (
        entry is None
        or proposal.strategy is Strategy.HANDOVER
        or not should_decline_mixed_models(trial.state, entry, proposal.placement)
    ):
        return None
    return Objection(
        ONE_MODEL, refusal=one_gpu_model.build_one_model_wait_rejection(trial.state, entry, proposal.placement)
    )


def should_decline_mixed_models(state: StateView, entry: queues.QueueEntry, placement: placements.Placement) -> bool:
    """Return whether a placement mixes GPU models, and its gang fits on one once the gangs that end in time are gone."""
    if (
        not one_gpu_model.unwanted_model_mix(state, placement)
        or one_gpu_model.wait_deadline_for_one_model(state, entry) <= state.now
    ):
        return False
    if added_nodes.uses_autoscaled_node_type(state, placement):
        return False
    staying = endless_gangs.gangs_outlasting_gpu_model_wait(state, entry)
    free = node_choice.free_capacity_after_gangs_end(state, entry.gang, staying)
    later = preferences.PlacementContext(state, demands.build_for_waiting_gang(entry), free)
    request = placing.build_restricted_request(state, state.ledger.trimmed_to_quota(entry.gang))
    each_model = one_gpu_model.single_model_variants(
        state.scoring, followed_gangs.add_all_future_followers(request, state.scoring.topology)
    )
    return any(isinstance(later.place_under_hard_constraints(each), placements.Placement) for each in each_model)


def _find_competing_pods_objection(trial: TrialState, proposal: Proposal) -> Objection | None:
    """Object if the devices that the evictions free would go to other pending pods first."""
    state = trial.state
    if proposal.ignores_competitors or all(state.placed_gangs[each.gang.name].is_terminating for each in trial.victims):
        return None
    before, freed = (
        TrialState(state, removed_pods=proposal.removed_pods).simulated_state,
        victim_search.grants_of_victims(trial.victims),
    )
    lost = competing_pods.find_nodes_lost_to_competitors(before, proposal.request, freed, proposal.needed_grants)
    return Objection(COMPETITORS, lost) if lost else None


def _find_unfreed_capacity_objection(trial: TrialState, proposal: Proposal) -> Objection | None:
    """Object if what the victims leave will not be free: a tainted GPU, or a node that non-gang pods overcommit."""
    capacity = trial.state.capacity
    if not (trial.victims or proposal.strategy is Strategy.PREEMPTION) or is_needed_capacity_free(trial, proposal):
        return None
    contested = capacity.foreign.overcommitted_nodes | capacity.health.nodes_with_tainted_gpus_in_use()
    return Objection("capacity", contested.intersection(capacity.node_names_of(proposal.needed_grants)))


def is_needed_capacity_free(trial: TrialState, proposal: Proposal) -> bool:
    """Return whether all grants that a proposal needs are free in `trial`, and available to its gang."""
    return bulk.can_take_all(
        trial.simulated_state.capacity.free_capacity_for(proposal.demand.gang, proposal.demand.vacated),
        proposal.needed_grants,
    )


def _find_inter_pod_rule_objection(trial: TrialState, proposal: Proposal) -> Objection | None:
    """Object if moves break the gang's spread or affinity, or leave no node for its pods without devices.

    The search for moves knows neither of these.
    """
    state, gang, own = trial.state, proposal.request, proposal.placement
    if proposal.moves and gang.companions:
        after = replace(
            trial, taken=[grant for each in proposal.moves for grant in each.placement.grants]
        ).simulated_state
        if not gangs_with_companions.leaves_capacity_for_companions(after.capacity.free_capacity_for(gang), gang, own):
            return Objection("companions")
    is_broken = proposal.moves and separate_roles.violates_any_hard_rule(
        state.scoring.topology, gang, own, state.placed_gangs
    )
    return Objection("rules between pods") if is_broken else None


def _find_move_speed_or_budget_objection(trial: TrialState, proposal: Proposal) -> Objection | None:
    """Object if a moved gang would run slower, or if the moves together violate a shared disruption budget."""
    state = trial.state
    for new in (each.placement for each in proposal.moves):
        old = state.placed_gangs[new.gang.name].placement
        mixes_more = len(one_gpu_model.unwanted_model_mix(state, new)) > len(
            one_gpu_model.unwanted_model_mix(state, old)
        )
        if mixes_more or new.crossing > slowdowns.crossing_slowdown_of_gang(state.scoring, old.gang, old.grants):
            return Objection("speed")
    shared = (
        state.build_eviction_context(state.now).shared if proposal.strategy is Strategy.MOVE else None
    )  # Replicas take turns.
    return (
        Objection("budgets")
        if shared and shared.count_pods_over_budget(each.gang.name for each in trial.victims)
        else None
    )
