"""Compare the current scoring policies with proposed ones, on the gangs that are running or queued."""

from collections.abc import Callable

import msgspec

from scheduler.common import document, saved_files
from scheduler.core.forecast import policy_trials
from scheduler.core.gang import decision_machine
from scheduler.endpoints.explain import answer_types, explain_gangs
from scheduler.inputs import policies
from scheduler.inputs.policies import proposals

FILE = "the request"

LISTED = 200
"""The maximum number of differing gangs in a response."""


def read(body: bytes) -> list[document.Document]:
    """Parse a request body into YAML documents. Raises `PolicyError` if it is malformed."""
    return document.parse_objects(FILE, saved_files.decode(body, FILE, policies.PolicyError), policies.PolicyError)


def proposal(sources: list[document.Document], machine: decision_machine.MachineView) -> proposals.Proposal:
    """Validate ScoringPolicy documents for a dry run, in which they overlay the scheduler's current policies.

    Raises `PolicyError`.
    """
    return proposals.Proposal.of(proposals.checked(sources, FILE), machine.scoring.assignment.named)


def job(explainer: explain_gangs.Explain, sources: list[document.Document]) -> Callable[[], answer_types.PolicyTrial]:
    """Return a callable that compares placements under the current and the proposed scoring policies.

    It works on a copy of the decision machine, so it can run in any thread.
    """
    machine, by = explainer.loop.machine.copy(explainer.loop.clock()), explainer.by()
    proposed = proposal(sources, machine)

    def answer() -> answer_types.PolicyTrial:
        found = policy_trials.of_present(machine, proposed.over)
        fields = {"before": found.before, "after": found.after, "differences": found.differences[:LISTED]}
        counts = {"gangs": found.gangs, "elsewhere": found.elsewhere, "differing": len(found.differences)}
        whole = {"by": by, "tried": proposed.in_words(), **counts, **fields}
        return msgspec.convert(whole, answer_types.PolicyTrial, from_attributes=True)

    return answer
