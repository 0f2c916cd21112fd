"""Compare the current scoring policies with proposed ones, on the gangs that are running or queued."""

import contextlib
from collections.abc import Callable, Sequence

import msgspec
import yaml

from scheduler.common import document, saved_files, yaml_limits
from scheduler.core.forecast import policy_trials
from scheduler.core.gang import decision_machine
from scheduler.endpoints.explain import answer_types, explain_gangs, time_budgets
from scheduler.inputs import policies
from scheduler.inputs.policies import proposals
from scheduler.inputs.policies.scoring_documents import Scoped

FILE = "the request"

MAX_POLICIES = 64

LISTED = 200
"""The maximum number of differing gangs in a response."""


def read(body: bytes) -> tuple[Scoped, ...]:
    """Parse the ScoringPolicies of a request body. Raises `PolicyError` if it is malformed or too large."""
    text = saved_files.decode(body, FILE, policies.PolicyError)
    with contextlib.suppress(yaml.YAMLError):  # The parser below names the line.
        yaml_limits.check(text, FILE, policies.PolicyError)
    return checked(document.parse_objects(FILE, text, policies.PolicyError))


def checked(sources: Sequence[document.Document]) -> tuple[Scoped, ...]:
    """Validate ScoringPolicy documents for a dry run. Raises `PolicyError`."""
    if len(sources) > MAX_POLICIES:
        raise policies.PolicyError(f"has {len(sources)} policies", file=FILE, remedy=f"send at most {MAX_POLICIES}")
    return tuple(proposals.checked(sources, FILE))


def proposal(proposed: Sequence[Scoped], machine: decision_machine.MachineView) -> proposals.Proposal:
    """Return policies as an overlay on the scheduler's current ones."""
    return proposals.Proposal.of(proposed, machine.scoring.assignment.named)


def job(explainer: explain_gangs.Explain, sources: Sequence[Scoped]) -> Callable[[], answer_types.PolicyTrial]:
    """Return a callable that compares placements under the current and the proposed scoring policies.

    It works on a copy of the decision machine, so it can run in any thread.
    """
    machine, by = explainer.loop.machine.copy(explainer.loop.clock()), explainer.by()
    proposed = proposal(sources, machine)

    def answer() -> answer_types.PolicyTrial:
        budget = time_budgets.TimeBudget(time_budgets.IN_THREAD_S, "compare the policies offline, on the decision log")
        found = policy_trials.compare_policies_on_current_workload(machine, proposed.over, budget.check)
        fields = {"before": found.before, "after": found.after, "differences": found.differences[:LISTED]}
        counts = {"gangs": found.gangs, "elsewhere": found.elsewhere, "differing": len(found.differences)}
        whole = {"by": by, "tried": proposed.in_words(), **counts, **fields}
        return msgspec.convert(whole, answer_types.PolicyTrial, from_attributes=True)

    return answer
