"""The strategies that evict no gang: place the demand, and check the result."""

from collections.abc import Callable, Set

from scheduler.core.gang.constraints.label_values import Answer
from scheduler.core.gang.queries import placing
from scheduler.core.gang.queries.demands import Demand
from scheduler.core.gang.queries.trials import TrialState
from scheduler.core.gang.state_views import StateView
from scheduler.core.gang.strategies import checks
from scheduler.core.gang.strategies.proposals import Proposal, Strategy
from scheduler.core.model import gangs, reasons
from scheduler.core.placement import placements


def propose_placement(
    state: StateView,
    strategy: Strategy,
    demand: Demand,
    request: gangs.Gang | None = None,
    removed_pods: Set[str] = frozenset(),
) -> Proposal | None:
    """Propose capacity that is free, or will be once the non-gang `removed_pods` are gone; return None if there is none.

    See `placing.place_demand` for `request`.
    """
    trial = TrialState(state, removed_pods=frozenset(removed_pods))
    found = _build_checked_proposal(
        trial, strategy, demand, placing.place_demand(trial.simulated_state, demand, request)
    )
    return found if isinstance(found, Proposal) else None


def propose_placement_or_reject(
    state: StateView,
    strategy: Strategy,
    demand: Demand,
    place: Callable[[StateView, Demand], Answer] = placing.place_demand,
) -> Proposal | reasons.Rejection:
    """Propose free devices, or return why there are none. `place` may add a cache.

    If necessary, the proposal counts on the CPUs of pods that kube-scheduler would preempt.
    """
    trial, answer = TrialState(state), place(state, demand)
    if isinstance(answer, reasons.Rejection) and (
        pods := state.capacity.preemptible_deviceless_pods(demand.gang, state.placed_gangs)
    ):
        trial = TrialState(state, removed_pods=pods)
        answer = (
            other
            if isinstance(other := placing.place_demand(trial.simulated_state, demand), placements.Placement)
            else answer
        )
    return _build_checked_proposal(trial, strategy, demand, answer)


def _build_checked_proposal(
    trial: TrialState, strategy: Strategy, demand: Demand, placement_or_rejection: Answer
) -> Proposal | reasons.Rejection:
    """Turn a placement into a proposal that has passed `checks.find_objection`, or return the rejection."""
    if isinstance(placement_or_rejection, reasons.Rejection):
        return placement_or_rejection
    proposal = Proposal(strategy, demand, placement_or_rejection.gang, placement_or_rejection, trial.removed_pods)
    if objection := checks.find_objection(trial, proposal):
        return objection.refusal or reasons.Rejection(demand.gang.name, reasons.Reason.QUEUED)
    return proposal
