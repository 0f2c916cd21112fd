"""Turns a draft into a proposal. A search for victims or moves makes the draft, and only shows that everybody fits."""

from collections.abc import Callable, Sequence
from dataclasses import replace

from scheduler.core.gang.constraints import one_gpu_model
from scheduler.core.gang.queries import placing
from scheduler.core.gang.queries.demands import Demand
from scheduler.core.gang.queries.trials import TrialState
from scheduler.core.gang.state_views import StateView
from scheduler.core.gang.strategies import checks
from scheduler.core.gang.strategies.checks import Objection
from scheduler.core.gang.strategies.proposals import Proposal
from scheduler.core.model import gangs, reasons

type SearchResult = Proposal | Objection | None
"""What a search ends with: a checked proposal, why its draft has failed, or None without a draft."""


def apply_preferences_and_check_proposal(state: StateView, draft: Proposal) -> Proposal | Objection:
    """Return the unchecked proposal `draft` with each gang on the nodes that it prefers, or else why it is invalid.

    A gang stays on the nodes that the search chose only if its preferred ones fail the check.
    """
    trial, everybody = draft.simulate_evictions(state), range(1 + len(draft.moves))
    if preferred := _try_preferred_placements(trial, draft, everybody):
        return preferred
    if objection := checks.find_objection(trial, draft):
        return objection
    for turn in everybody if draft.moves else ():  # What one gang prefers, another may need.
        draft = _try_preferred_placements(trial, draft, [turn]) or draft
    return draft


def _try_preferred_placements(trial: TrialState, draft: Proposal, gang_indexes: Sequence[int]) -> Proposal | None:
    """Place some of a draft's gangs again by their preferences, and return the result if it passes the check.

    Index 0 is the demand's gang, and the moved gangs follow.
    """
    before = [draft.placement, *(each.placement for each in draft.moves)]
    placed = {turn: each for turn, each in enumerate(before) if turn not in gang_indexes}
    for turn in gang_indexes:
        request = before[turn].gang if turn else draft.request
        taken = [grant for each in placed.values() for grant in each.grants]
        view = replace(trial, taken=taken).simulated_state if taken else trial.simulated_state
        answer = placing.place_demand(view, Demand(request) if turn else draft.demand, request)
        if isinstance(answer, reasons.Rejection) or (turn and len(answer.grants) < len(before[turn].grants)):
            return None
        placed[turn] = answer
    moves = [replace(each, placement=placed[turn]) for turn, each in enumerate(draft.moves, 1)]
    proposal = replace(draft, placement=placed[0], moves=moves)
    return None if checks.find_objection(trial, proposal) else proposal


def search_on_acceptable_gpu_models(
    state: StateView, request: gangs.Gang, search: Callable[[gangs.Gang], SearchResult]
) -> list[Proposal]:
    """Run a search and return its proposal, if any.

    If the gang declines a mix of GPU models, search on each model instead.
    """
    if isinstance(first := search(request), Proposal):
        return [first]
    # While a mix is free, a search for any models sees no need for evictions.
    refusal = entry.request_group.refusal if (entry := state.queue.waiting.get(request.name)) else None
    if not (
        (first and first.rule == checks.ONE_MODEL)
        or (refusal and refusal.message_argument_of_cause("OneModel", "models"))
    ):
        return []
    return [
        each
        for each in map(search, one_gpu_model.single_model_variants(state.scoring, request))
        if isinstance(each, Proposal)
    ]
