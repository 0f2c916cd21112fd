"""The strategies that evict no gang: place the demand, and check the result."""

from collections.abc import Callable, Set

from scheduler.core.gang.constraints.label_values import Answer
from scheduler.core.gang.queries import placing
from scheduler.core.gang.queries.demands import Demand
from scheduler.core.gang.queries.trials import Trial
from scheduler.core.gang.state_views import StateView
from scheduler.core.gang.ways import checks
from scheduler.core.gang.ways.proposals import Proposal, Way
from scheduler.core.model import gangs, reasons
from scheduler.core.placement import placements


def propose(
    state: StateView, way: Way, demand: Demand, request: gangs.Gang | None = None, pods: Set[str] = frozenset()
) -> Proposal | None:
    """Propose capacity that is free, or will be once the non-gang `removed_pods` are gone; return None if there is none.

    See `placing.place_demand` for `request`.
    """
    trial = Trial(state, gone_pods=frozenset(pods))
    found = _checked(trial, way, demand, placing.place(trial.view, demand, request))
    return found if isinstance(found, Proposal) else None


def propose_or_refuse(
    state: StateView, way: Way, demand: Demand, place: Callable[[StateView, Demand], Answer] = placing.place
) -> Proposal | reasons.Rejection:
    """Propose free devices, or return why there are none. `place` may add a cache.

    If necessary, the proposal counts on the CPUs of pods that kube-scheduler would preempt.
    """
    trial, answer = Trial(state), place(state, demand)
    if isinstance(answer, reasons.Rejection) and (pods := state.capacity.preemptible(demand.gang, state.held)):
        trial = Trial(state, gone_pods=pods)
        answer = other if isinstance(other := placing.place(trial.view, demand), placements.Placement) else answer
    return _checked(trial, way, demand, answer)


def _checked(trial: Trial, way: Way, demand: Demand, answer: Answer) -> Proposal | reasons.Rejection:
    """Turn a placement into a proposal that has passed `checks.find_objection`, or return the rejection."""
    if isinstance(answer, reasons.Rejection):
        return answer
    proposal = Proposal(way, demand, answer.gang, answer, trial.gone_pods)
    if objection := checks.check(trial, proposal):
        return objection.refusal or reasons.Rejection(demand.gang.name, reasons.Reason.QUEUED)
    return proposal
